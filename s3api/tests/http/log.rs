//! The records of the access log.

use std::sync::Arc;

use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use trellis_locks::Mutex;
use trellis_s3api::front::{RequestRecord, S3ServerConfig, WallTime};

use crate::common::{KEY, NOW, Request, Server};
use crate::connections::addresses::send_to;
use crate::forms::signed_form;
use crate::settings::websites::{INDEX, Site};

async fn start_server() -> (Server, UnboundedReceiver<RequestRecord>) {
    let (sender, mut records) = unbounded_channel();
    let sender = Mutex::new(sender);
    let config = S3ServerConfig {
        log_request: Some(Arc::new(move |record| sender.lock().send(record).unwrap())),
        ..S3ServerConfig::default()
    };
    let server = Server::start_with(config).await;
    server.put("/bucket", "").await.expect(200, "");
    assert_eq!(records.recv().await.unwrap().operation, "CreateBucket");
    (server, records)
}

#[tokio::test]
async fn record_identifies_the_caller_and_the_operation() {
    let (server, mut records) = start_server().await;
    let put = Request::new("PUT", "/a%0Ab").body("hello").unsigned("user-agent", "program/1");
    let response = send_to("bucket.localhost", put.unsigned("x-forwarded-for", "192.0.2.1"), &server).await;
    let record = records.recv().await.unwrap();
    let expected = RequestRecord {
        began: WallTime::from_seconds(NOW),
        took: record.took,
        address: Some(server.address.ip()),
        forwarded_for: Some("192.0.2.1".to_owned()),
        access_key: Some(KEY.to_owned()),
        signing_key: None,
        session: None,
        method: "PUT".to_owned(),
        path: "/bucket/a%0Ab".to_owned(),
        protocol: "HTTP/1.1".to_owned(),
        operation: "PutObject",
        bucket: Some("bucket".to_owned()),
        key: Some("a\nb".to_owned()),
        status: 200,
        error: None,
        received_bytes: 5,
        sent_bytes: 0,
        request_id: response.header("x-amz-request-id").unwrap().to_owned(),
        user_agent: Some("program/1".to_owned()),
    };
    assert_eq!(record, expected);

    server.get("/bucket/a%0Ab").await.expect(200, "");
    assert_eq!(records.recv().await.unwrap().sent_bytes, 5);
    signed_form(&[("key", "form")], "", "hello").send(&server).await.expect(204, "");
    let form = records.recv().await.unwrap();
    assert_eq!((form.operation, form.access_key.as_deref()), ("PostObject", Some(KEY)));
    assert_eq!(form.key.as_deref(), Some("form"));
}

#[tokio::test]
async fn record_has_the_error_code_but_no_signature() {
    let (server, mut records) = start_server().await;
    let presigned = Request::new("GET", "/bucket/none").presigned(&server, 60);
    presigned.clone().send(&server).await.expect(404, "NoSuchKey");
    let record = records.recv().await.unwrap();
    assert_eq!((record.status, record.error), (404, Some("NoSuchKey")));
    assert_eq!((record.path.as_str(), record.access_key.as_deref()), ("/bucket/none", Some(KEY)));

    // A request with an invalid signature is not attributed to its access key.
    let forged = presigned.with(|request| request.path = request.path.replace("/none", "/other"));
    forged.send(&server).await.expect(403, "SignatureDoesNotMatch");
    let record = records.recv().await.unwrap();
    assert_eq!((record.operation, record.access_key, record.status), ("none", None, 403));
    assert_eq!(record.key.as_deref(), Some("other"));
    let health = Request::new("GET", "/health").anonymous().send(&server).await;
    assert_eq!((health.status, records.try_recv().ok()), (200, None));
}

#[tokio::test]
async fn website_record_identifies_the_bucket_and_key() {
    let (server, mut records) = start_server().await;
    let site = Site::on(server, INDEX).await;
    for operation in ["PutBucketWebsite", "PutObject"] {
        assert_eq!(records.recv().await.unwrap().operation, operation);
    }
    for host in ["bucket.localhost", "bucket"] {
        site.send("GET", host, "/a%20b?x=1", &[]).await;
        let record = records.recv().await.unwrap();
        assert_eq!((record.operation, record.access_key, record.status), ("Website", None, 404));
        assert_eq!(record.bucket.as_deref(), Some("bucket"), "{host}");
        assert_eq!((record.path.as_str(), record.key.as_deref()), ("/bucket/a%20b", Some("a b")));
    }
}
