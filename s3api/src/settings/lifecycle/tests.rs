use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

use super::*;
use crate::http::error::{Code, S3Error};

const HOUR_MS: u64 = 60 * 60 * 1000;
/// 2014-01-15 00:00 UTC.
const JANUARY_15: u64 = 16_085 * DAY_MS;

fn configuration(rules: &str) -> String {
    format!(
        "<LifecycleConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{rules}</LifecycleConfiguration>"
    )
}

/// An enabled rule with these elements.
fn rule(elements: &str) -> String {
    format!("<Rule><Status>Enabled</Status>{elements}</Rule>")
}

fn lifecycle(rules: &str) -> Lifecycle {
    let stored = accept(configuration(rules).as_bytes()).unwrap();
    Lifecycle::parse(&stored).unwrap()
}

fn error_code(rules: &str) -> Code {
    let rejected: Result<String, S3Error> = accept(configuration(rules).as_bytes());
    rejected.expect_err(rules).code
}

fn object<'o>(key: &'o str, size: u64, tags: &'o Tags) -> Subject<'o> {
    Subject::Object { key, size, modified: Timestamp::from_ms(JANUARY_15), tags }
}

/// The example of the AWS documentation: an object created on 1/15/2014 10:30 AM UTC, with an expiration of 3 days,
/// expires on 1/19/2014 00:00 UTC.
#[test]
fn expiration_by_days_rounds_up_to_midnight() {
    let rules = lifecycle(&rule("<Prefix/><Expiration><Days>3</Days></Expiration>"));
    let no_tags = Tags::default();
    let written_at = |ms| Subject::Object { key: "key", size: 1, modified: Timestamp::from_ms(ms), tags: &no_tags };
    let expires_at = |ms| rules.expiration_time(written_at(ms), DAY_MS).unwrap().0.ms();
    assert_eq!(expires_at(JANUARY_15 + 10 * HOUR_MS + HOUR_MS / 2), JANUARY_15 + 4 * DAY_MS);
    assert_eq!(expires_at(JANUARY_15), JANUARY_15 + 4 * DAY_MS);
    assert_eq!(expires_at(JANUARY_15 - 1), JANUARY_15 + 3 * DAY_MS);
    let due = |now| rules.due(written_at(JANUARY_15), Timestamp::from_ms(now), DAY_MS).is_some();
    assert!(!due(JANUARY_15 + 4 * DAY_MS - 1));
    assert!(due(JANUARY_15 + 4 * DAY_MS));
}

proptest! {
    /// Nothing expires early, or more than one day late.
    #[test]
    fn expiration_is_never_early_and_at_most_a_day_late(written in 0..u64::from(u32::MAX) * 1000, days in 1..100_000_u32, day_ms in 1..DAY_MS) {
        let expires_at = days_after(Timestamp::from_ms(written), days, day_ms).ms();
        let days_ms = u64::from(days) * day_ms;
        prop_assert!((written + days_ms..=written + days_ms + day_ms).contains(&expires_at));
        prop_assert_eq!(expires_at % day_ms, 0);
    }

    #[test]
    fn arbitrary_documents_are_rejected_without_a_panic(text in any::<String>(), days in any::<i64>()) {
        prop_assert!(accept(configuration(&text).as_bytes()).is_err());
        let days = configuration(&rule(&format!("<Prefix/><Expiration><Days>{days}</Days></Expiration>")));
        if let Ok(stored) = accept(days.as_bytes()) {
            prop_assert!(Lifecycle::parse(&stored).is_some());
        }
    }
}

#[test]
fn enabled_rule_with_the_earliest_expiration_applies() {
    let rules = lifecycle(&format!(
        "{}{}{}",
        rule("<ID>long</ID><Prefix/><Expiration><Days>9</Days></Expiration>"),
        rule("<ID>short</ID><Prefix>logs/</Prefix><Expiration><Days>2</Days></Expiration>"),
        "<Rule><ID>off</ID><Status>Disabled</Status><Prefix/><Expiration><Days>1</Days></Expiration></Rule>",
    ));
    let no_tags = Tags::default();
    let id = |key| rules.expiration_time(object(key, 1, &no_tags), DAY_MS).map(|(_, rule)| rule.id.as_str());
    assert_eq!((id("logs/a"), id("else")), (Some("short"), Some("long")));
    assert_eq!(rules.rules().len(), 3);
}

#[test]
fn expiration_by_date_applies_from_that_midnight_on() {
    let date = |text| format!("<Filter/><Expiration><Date>{text}</Date></Expiration>");
    for text in ["2014-01-16T00:00:00Z", "2014-01-16T00:00:00.000Z", "2014-01-16T02:00:00+02:00"] {
        let rules = lifecycle(&rule(&date(text)));
        let due = |now| {
            let no_tags = Tags::default();
            rules.due(object("key", 1, &no_tags), Timestamp::from_ms(now), DAY_MS).is_some()
        };
        assert!(!due(JANUARY_15 + DAY_MS - 1), "{text}");
        assert!(due(JANUARY_15 + DAY_MS) && due(JANUARY_15 + 99 * DAY_MS), "{text}");
    }
    assert_eq!(error_code(&rule(&date("2014-01-16T01:00:00Z"))), Code::InvalidArgument);
    assert_eq!(error_code(&rule(&date("tomorrow"))), Code::MalformedXML);
}

#[test]
fn filters_select_objects_by_prefix_tags_and_size() {
    let tag = |key, value| format!("<Tag><Key>{key}</Key><Value>{value}</Value></Tag>");
    let larger = "<ObjectSizeGreaterThan>10</ObjectSizeGreaterThan>";
    let smaller = "<ObjectSizeLessThan>20</ObjectSizeLessThan>";
    // Each object is a key, a size and tags. Each case is a filter and whether it matches each object.
    let objects = [("a/1", 10, "x=1"), ("a/2", 15, "x=1&y=2"), ("b", 20, "x=2")];
    let cases = [
        (String::new(), [true, true, true]),
        ("<Prefix>a/</Prefix>".to_owned(), [true, true, false]),
        (tag("x", "1"), [true, true, false]),
        (larger.to_owned(), [false, true, true]),
        (smaller.to_owned(), [true, true, false]),
        (format!("<And>{larger}{smaller}</And>"), [false, true, false]),
        (format!("<And><Prefix>a/</Prefix>{}{}</And>", tag("x", "1"), tag("y", "2")), [false, true, false]),
        (format!("<And><Prefix>b</Prefix>{}</And>", tag("x", "1")), [false, false, false]),
    ];
    for (filter, expected) in cases {
        let rules = lifecycle(&rule(&format!("<Filter>{filter}</Filter><Expiration><Days>1</Days></Expiration>")));
        let actual = objects.map(|(key, size, tags)| {
            let tags = Tags::decode(tags).unwrap();
            rules.expiration_time(object(key, size, &tags), DAY_MS).is_some()
        });
        assert_eq!(actual, expected, "{filter}");
    }
}

#[test]
fn uploads_expire_only_by_abort_rules() {
    let abort =
        "<AbortIncompleteMultipartUpload><DaysAfterInitiation>2</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
    let rules = lifecycle(&format!(
        "{}{}",
        rule(&format!("<Filter><Prefix>a</Prefix></Filter>{abort}")),
        rule("<Filter/><Expiration><Days>1</Days></Expiration>"),
    ));
    let upload = |key| Subject::Upload { key, initiated: Timestamp::from_ms(JANUARY_15) };
    let expires_at = |key| rules.expiration_time(upload(key), DAY_MS).map(|(expires_at, _)| expires_at.ms());
    assert_eq!((expires_at("a"), expires_at("b")), (Some(JANUARY_15 + 3 * DAY_MS), None));
    let tag = "<Filter><Tag><Key>a</Key><Value/></Tag></Filter>";
    assert_eq!(error_code(&rule(&format!("{tag}{abort}"))), Code::InvalidRequest);
}

#[test]
fn rules_without_an_id_get_a_stable_one() {
    let rules = configuration(&rule("<Prefix/><Expiration><Days>1</Days></Expiration>").repeat(2));
    let stored = accept(rules.as_bytes()).unwrap();
    assert_eq!(accept(rules.as_bytes()).unwrap(), stored);
    assert_eq!(accept(stored.as_bytes()).unwrap(), stored);
    let lifecycle = Lifecycle::parse(&stored).unwrap();
    let ids: Vec<&str> = lifecycle.rules().iter().map(|rule| rule.id.as_str()).collect();
    assert!(ids[0] != ids[1] && ids.iter().all(|id| id.len() == 32), "{ids:?}");
}

#[test]
fn invalid_configurations_are_rejected_with_the_codes_of_s3() {
    let days = "<Expiration><Days>1</Days></Expiration>";
    let named = |id: &str| rule(&format!("<ID>{id}</ID><Prefix/>{days}"));
    let cases = [
        (String::new(), Code::MalformedXML),
        (named("").repeat(RULES_MAX + 1), Code::MalformedXML),
        (rule(&format!("<Prefix>a</Prefix><Filter><Prefix>b</Prefix></Filter>{days}")), Code::MalformedXML),
        (
            rule(&format!("<Filter><Prefix>a</Prefix><ObjectSizeLessThan>1</ObjectSizeLessThan></Filter>{days}")),
            Code::MalformedXML,
        ),
        (rule("<Prefix/><Expiration/>"), Code::MalformedXML),
        (rule("<Prefix/><NoncurrentVersionExpiration/>"), Code::MalformedXML),
        (rule(&format!("<Prefix/><Soon/>{days}")), Code::MalformedXML),
        (format!("<Rule><Status>enabled</Status><Prefix/>{days}</Rule>"), Code::MalformedXML),
        (rule("<Prefix/>"), Code::InvalidRequest),
        (rule("<Prefix/><Expiration><Days>0</Days></Expiration>"), Code::InvalidArgument),
        (named("a").repeat(2), Code::InvalidArgument),
        (named(&"a".repeat(256)), Code::InvalidArgument),
        (
            rule(&format!(
                "<Prefix/>{days}<Transition><Days>1</Days><StorageClass>GLACIER</StorageClass></Transition>"
            )),
            Code::InvalidArgument,
        ),
        (
            rule(&format!(
                "<Prefix/>{days}<Transition><Date>2022-09-27T01:00:00Z</Date><StorageClass>GLACIER</StorageClass></Transition>"
            )),
            Code::InvalidArgument,
        ),
        (
            rule(
                "<Prefix/><NoncurrentVersionExpiration><NoncurrentDays>0</NoncurrentDays></NoncurrentVersionExpiration>",
            ),
            Code::InvalidArgument,
        ),
    ];
    for (rules, code) in cases {
        assert_eq!(error_code(&rules), code, "{rules:.200}");
    }
    assert!(accept(configuration(&named("").repeat(RULES_MAX)).as_bytes()).is_ok());
    assert_eq!(Lifecycle::parse("<LifecycleConfiguration/>"), None);
}

#[test]
fn version_actions_are_stored_and_expire_no_current_object() {
    let all = [
        "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>",
        "<NoncurrentVersionTransition><NoncurrentDays>1</NoncurrentDays><StorageClass>GLACIER</StorageClass>\
         </NoncurrentVersionTransition>",
        "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>",
    ];
    for action in all {
        let stored = accept(configuration(&rule(&format!("<Prefix/>{action}"))).as_bytes()).unwrap();
        assert!(stored.contains(action), "{stored}");
        let rules = Lifecycle::parse(&stored).unwrap();
        assert_eq!((rules.rules().len(), rules.expiration_time(object("a", 1, &Tags::default()), DAY_MS)), (1, None));
    }
}

/// The document is in the form that earlier releases stored, including counts that they did not validate.
#[test]
fn rules_stored_by_an_earlier_release_load_and_keep_their_form() {
    let stored = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n".to_owned()
        + &configuration(
            "<Rule><Expiration><Date>2014-01-15T00:00:00.000Z</Date></Expiration><Filter><And>\
             <ObjectSizeLessThan>9</ObjectSizeLessThan><Prefix> &apos;&#x0;&#xd;</Prefix><Tag><Key>k</Key><Value></Value></Tag>\
             </And></Filter><ID>a</ID><NoncurrentVersionExpiration><NewerNoncurrentVersions>-1</NewerNoncurrentVersions>\
             <NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>\
             <NoncurrentVersionTransition></NoncurrentVersionTransition><Status>Enabled</Status></Rule>",
        );
    let (document, _) = document::parse(stored.as_bytes(), document::Source::Stored).unwrap();
    assert_eq!(document.to_document(), stored);
    assert!(accept(stored.as_bytes()).is_err());
    let rules = Lifecycle::parse(&stored).unwrap();
    let rule = &rules.rules()[0];
    assert_eq!((rule.filter.prefix.as_str(), rule.filter.smaller_than), (" '\0\r", Some(9)));
    assert_eq!(rule.expiration, Some(Expiration::From(Timestamp::from_ms(JANUARY_15))));
}

const CURRENT: Position = Position::Current { is_only_version: false };
const ONLY: Position = Position::Current { is_only_version: true };
const LARGE: Option<(u64, Option<&str>)> = Some((128 << 10, None));

/// Noncurrent since 20 January.
fn noncurrent(newer_noncurrent: usize) -> Position {
    let since = Timestamp::from_ms(JANUARY_15 + 5 * DAY_MS);
    Position::Noncurrent { since, newer_noncurrent }
}

/// The action for a version of 15 January with a size and a storage class, `days` days later.
fn action(rules: &Lifecycle, object: Option<(u64, Option<&str>)>, position: Position, days: u64) -> Option<Action> {
    let tags = Tags::default();
    let subject = VersionSubject {
        key: "key",
        modified: Timestamp::from_ms(JANUARY_15),
        object: object.map(|(size, class)| (size, &tags, class)),
        position,
    };
    let now = Timestamp::from_ms(JANUARY_15 + days * DAY_MS);
    rules.action(subject, now, DAY_MS).map(|(action, _)| action)
}

fn transition(days: i32, class: &str) -> String {
    format!("<Transition><Days>{days}</Days><StorageClass>{class}</StorageClass></Transition>")
}

#[test]
fn noncurrent_versions_expire_by_age_and_count() {
    let rules = lifecycle(&rule(
        "<Filter/><NoncurrentVersionExpiration><NoncurrentDays>2</NoncurrentDays>\
         <NewerNoncurrentVersions>3</NewerNoncurrentVersions></NoncurrentVersionExpiration>",
    ));
    for object in [LARGE, None] {
        assert_eq!(action(&rules, object, noncurrent(3), 8), Some(Action::DeleteVersion));
        assert_eq!(action(&rules, object, noncurrent(3), 7), None);
        assert_eq!(action(&rules, object, noncurrent(2), 99), None);
        assert_eq!(action(&rules, object, ONLY, 99), None);
    }
    assert!(!rules.needs_tags());
}

#[test]
fn noncurrent_versions_beyond_a_count_expire_at_once_if_the_rule_has_no_days() {
    let keeping = |count: usize| {
        let count = format!("<NewerNoncurrentVersions>{count}</NewerNoncurrentVersions>");
        rule(&format!("<NoncurrentVersionExpiration>{count}</NoncurrentVersionExpiration>"))
    };
    let rules = lifecycle(&keeping(500));
    assert_eq!(action(&rules, LARGE, noncurrent(500), 5), Some(Action::DeleteVersion));
    assert_eq!(action(&rules, LARGE, noncurrent(499), 999), None);
    assert_eq!(action(&rules, LARGE, CURRENT, 999), None);
    assert_eq!(error_code(&keeping(0)), Code::MalformedXML);
}

#[test]
fn a_delete_marker_expires_only_as_the_only_version() {
    let expiration = |content: &str| lifecycle(&rule(&format!("<Filter/><Expiration>{content}</Expiration>")));
    let markers = expiration("<ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker>");
    assert_eq!(action(&markers, None, ONLY, 0), Some(Action::DeleteVersion));
    assert_eq!(action(&markers, None, CURRENT, 99), None);
    assert_eq!(action(&markers, LARGE, ONLY, 99), None);
    let days = expiration("<Days>2</Days>");
    assert_eq!(action(&days, None, ONLY, 2), None);
    assert_eq!(action(&days, None, ONLY, 3), Some(Action::DeleteVersion));
    assert_eq!(action(&days, None, CURRENT, 3), None);
    assert_eq!(action(&days, LARGE, CURRENT, 3), Some(Action::Expire));
    assert_eq!(action(&days, LARGE, noncurrent(0), 99), None);
}

#[test]
fn transitions_choose_the_coldest_class_and_respect_the_minimum_size() {
    let actions = [transition(30, "STANDARD_IA"), transition(90, "GLACIER")].concat();
    let all = rule(&format!("<Filter/>{actions}<Expiration><Days>365</Days></Expiration>"));
    let rules = lifecycle(&all);
    let infrequent = Some(Action::Transition("STANDARD_IA"));
    let glacier = Some(Action::Transition("GLACIER"));
    for (days, expected) in [(30, None), (31, infrequent), (91, glacier), (366, Some(Action::Expire))] {
        assert_eq!(action(&rules, LARGE, CURRENT, days), expected, "{days}");
    }
    assert_eq!(action(&rules, LARGE, noncurrent(0), 91), None);
    for class in ["GLACIER", "DEEP_ARCHIVE"] {
        assert_eq!(action(&rules, Some((1 << 20, Some(class))), CURRENT, 91), None);
    }
    let small = Some(((128 << 10) - 1, None));
    assert_eq!(action(&rules, small, CURRENT, 91), None);
    let varies = MinimumSize::VariesByStorageClass.append_to(accept(configuration(&all).as_bytes()).unwrap());
    let varies = Lifecycle::parse(&varies).unwrap();
    assert_eq!([31, 91].map(|days| action(&varies, small, CURRENT, days)), [None, glacier]);
    assert_eq!(action(&varies, None, CURRENT, 91), None);
    let filtered =
        lifecycle(&rule(&format!("<Filter><ObjectSizeGreaterThan>1</ObjectSizeGreaterThan></Filter>{actions}")));
    assert_eq!(action(&filtered, small, CURRENT, 31), infrequent);
}

#[test]
fn contradictory_transitions_are_rejected() {
    let date = "<Expiration><Date>2040-01-01T00:00:00Z</Date></Expiration>";
    for (actions, code) in [
        (transition(1, "STANDARD"), Code::MalformedXML),
        (transition(-1, "GLACIER"), Code::InvalidArgument),
        (transition(1, "GLACIER") + &transition(2, "GLACIER"), Code::InvalidRequest),
        (transition(1, "GLACIER") + &transition(40, "STANDARD_IA"), Code::InvalidArgument),
        (transition(1, "GLACIER") + date, Code::InvalidRequest),
    ] {
        assert_eq!(error_code(&rule(&format!("<Filter/>{actions}"))), code, "{actions}");
    }
}
