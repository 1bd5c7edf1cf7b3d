use serde_json::{Value, json};

use super::*;
use crate::http::error::Code;

fn configuration(queue: &str) -> Vec<u8> {
    let root_tag = "<NotificationConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">";
    format!("{root_tag}{queue}</NotificationConfiguration>").into_bytes()
}

fn queue(arn: &str, event: &str, filters: &[(&str, &str)]) -> String {
    let rule =
        |(name, value): &(&str, &str)| format!("<FilterRule><Name>{name}</Name><Value>{value}</Value></FilterRule>");
    let filters: String = filters.iter().map(rule).collect();
    format!(
        "<QueueConfiguration><Filter><S3Key>{filters}</S3Key></Filter><Queue>{arn}</Queue><Event>{event}</Event>\
         </QueueConfiguration>"
    )
}

fn accept_document(document: &[u8]) -> Result<Option<String>, Code> {
    accept(document, &["audit".to_owned(), "index".to_owned()]).map_err(|error| error.code)
}

#[test]
fn each_target_is_notified_once_of_matching_events() {
    let images = [("Prefix", "images/"), ("suffix", ".jpg")];
    let rules = [
        queue("arn:minio:sqs::audit:webhook", "s3:ObjectCreated:*", &images),
        queue("arn:trellis:sqs:us-east-1:audit:webhook", "s3:ObjectCreated:Put", &[]),
        queue("arn:minio:sqs::index:webhook", "s3:ObjectRemoved:Delete", &[]),
    ];
    let stored = accept_document(&configuration(&rules.concat())).unwrap().unwrap();
    assert_eq!(
        accept_document(stored.as_bytes()).unwrap().as_ref(),
        Some(&stored),
        "a stored document is accepted unchanged"
    );
    let notifications = Notifications::parse(&stored);
    let recipients = |event_type, key| {
        let recipients = notifications.targets(event_type, key).into_iter();
        recipients.map(|recipient| recipient.target).collect::<Vec<_>>()
    };
    assert_eq!(recipients(EventType::Put, "images/cat.jpg"), ["audit"]);
    assert_eq!(recipients(EventType::Copied, "images/cat.jpg"), ["audit"]);
    assert_eq!(recipients(EventType::Put, "cat.png"), ["audit"]);
    assert!(recipients(EventType::Copied, "cat.png").is_empty());
    assert_eq!(recipients(EventType::Deleted, "cat.png"), ["index"]);
    assert!(recipients(EventType::Expired, "cat.png").is_empty());
}

#[test]
fn unsupported_targets_events_and_filters_are_rejected() {
    let put = "s3:ObjectCreated:Put";
    assert_eq!(accept_document(&configuration("")), Ok(None));
    for (arn, event, filters) in [
        ("arn:minio:sqs::nobody:webhook", put, &[][..]),
        ("arn:aws:sqs:us-east-1:123456789012:queue", put, &[]),
        ("arn:minio:sqs::audit:webhook", "s3:ObjectAccessed:Get", &[]),
        ("arn:minio:sqs::audit:webhook", put, &[("middle", "x")]),
        ("arn:minio:sqs::audit:webhook", put, &[("prefix", "x"), ("prefix", "y")]),
    ] {
        let rejected = accept_document(&configuration(&queue(arn, event, filters)));
        assert_eq!(rejected, Err(Code::InvalidArgument), "{arn} {event} {filters:?}");
    }
    let topic = "<TopicConfiguration><Topic>arn:aws:sns:us-east-1:1:t</Topic><Event>s3:ObjectCreated:*</Event>\
                 </TopicConfiguration>";
    assert_eq!(accept_document(&configuration(topic)), Err(Code::NotImplemented));
}

#[test]
fn message_has_the_fields_of_aws_and_minio() {
    let event = Event {
        event_type: EventType::Put,
        time_ms: 1_766_579_696_007,
        bucket: "photos".to_owned(),
        owner: "OWNER".to_owned(),
        key: "my cats/a+b ü.jpg".to_owned(),
        size: Some(5),
        etag: Some("5d41402abc4b2a76b9719d911017c592".to_owned()),
        sequencer: "0005".to_owned(),
        cause: Cause::default(),
    };
    let message: Value = serde_json::from_str(&event.message("rule", "us-east-1", None, None)).unwrap();
    assert_eq!(message["EventName"], "s3:ObjectCreated:Put");
    assert_eq!(message["Key"], "photos/my cats/a+b ü.jpg");
    let record = &message["Records"][0];
    assert_eq!(record["eventName"], "ObjectCreated:Put");
    assert_eq!(record["eventTime"], "2025-12-24T12:34:56.007Z");
    assert_eq!(record["s3"]["configurationId"], "rule");
    let object = json!({
        "key": "my+cats/a%2Bb+%C3%BC.jpg", "size": 5, "eTag": "5d41402abc4b2a76b9719d911017c592", "sequencer": "0005"
    });
    assert_eq!(record["s3"]["object"], object);
    let stored = serde_json::to_string(&event).unwrap();
    assert_eq!(serde_json::from_str::<Event>(&stored).unwrap(), event);

    let metadata = ObjectMetadata::from(crate::object::Metadata {
        content_type: Some("image/png".to_owned()),
        user: [("photo-album".to_owned(), "7 \"ü\"".to_owned())].into(),
        internal: [("x-amz-tagging".to_owned(), "private=yes".to_owned())].into(),
        ..Default::default()
    });
    let message = event.message("rule", "us-east-1", Some(&metadata), None);
    assert!(!message.contains("private"), "{message}");
    let message: Value = serde_json::from_str(&message).unwrap();
    let object = &message["Records"][0]["s3"]["object"];
    assert_eq!(object["contentType"], "image/png");
    let expected = json!({"content-type": "image/png", "X-Amz-Meta-Photo-Album": "7 \"ü\""});
    assert_eq!(object["userMetadata"], expected);
}

#[test]
fn filters_match_in_the_spellings_of_aws_and_minio() {
    for (name, value, matching, other) in [
        ("prefix", "my cats/", "my cats/a", "my+cats/a"),
        ("prefix", "my+cats/", "my cats/a", "my-cats/a"),
        ("prefix", "c++/", "c++/a", "c/a"),
        ("Prefix", "day%3D1/", "day=1/a", "a/day=1/"),
        ("prefix", "100%25", "100%25", "100"),
        ("prefix", "%C3%BC%2B", "ü+a", "ü a"),
        ("prefix", "a%2A", "a*b", "ab"),
        ("prefix", "images/*", "images/a", "old/images/a"),
        ("prefix", "users/*/inbox/", "users/a/b/inbox/c", "users/inbox/c"),
        ("suffix", "*.jpg", "a/b.jpg", "a.jpg.tmp"),
        ("suffix", "/thumb*.jpg", "a/thumb-1.jpg", "a.jpg/thumb"),
        ("suffix", "a*a", "aa", "a"),
        ("Suffix", "+%281%29.jpg", "cat (1).jpg", "cat(1).jpg"),
        ("prefix", "*cat*", "a/cats", "a/dogs"),
    ] {
        let rule = queue("arn:minio:sqs::audit:webhook", "s3:ObjectCreated:*", &[(name, value)]);
        let notifications = Notifications::parse(&accept_document(&configuration(&rule)).unwrap().unwrap());
        let targets = |key| notifications.targets(EventType::Put, key).len();
        assert_eq!((targets(matching), targets(other)), (1, 0), "{name} {value}");
    }
}
