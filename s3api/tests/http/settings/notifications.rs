//! Setting and reading the event notification configuration of a bucket.

use trellis_s3api::front::S3ServerConfig;

use crate::common::Server;

fn configuration(webhook: &str) -> String {
    format!(
        "<NotificationConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><QueueConfiguration>\
         <Queue>arn:minio:sqs::{webhook}:webhook</Queue><Event>s3:ObjectCreated:*</Event>\
         </QueueConfiguration></NotificationConfiguration>"
    )
}

#[tokio::test]
async fn notification_configuration_accepts_only_configured_webhooks() {
    let config = S3ServerConfig { webhooks: vec!["audit".to_owned()], ..S3ServerConfig::default() };
    let server = Server::start_with(config).await;
    let path = "/bucket?notification";
    server.put("/bucket", "").await.expect(200, "");
    let empty = server.get(path).await.text();
    server.put(path, configuration("nobody")).await.expect(400, "InvalidArgument");
    assert_eq!(server.get(path).await.text(), empty);
    server.put(path, configuration("audit")).await.expect(200, "");
    let stored = server.get(path).await;
    assert_eq!(stored.element("Queue").as_deref(), Some("arn:minio:sqs::audit:webhook"));
    assert_eq!(stored.element("Event").as_deref(), Some("s3:ObjectCreated:*"));
    assert!(stored.element("Id").is_some_and(|id| !id.is_empty()));
    server.put(path, "<NotificationConfiguration/>").await.expect(200, "");
    assert_eq!(server.get(path).await.text(), empty);
}
