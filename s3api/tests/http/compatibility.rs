//! The S3 compatibility page and the table of operations match the server's behaviour, and unsupported requests are
//! logged.

use std::io::Write;
use std::sync::Arc;

use trellis_locks::Mutex;
use trellis_s3api::front::surface;
use trellis_s3api::front::{Scope, Support, TABLE};

use crate::common::{GUEST, Request, Server};

#[test]
fn compatibility_page_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/s3-compatibility.md");
    let checked_in = std::fs::read_to_string(path).unwrap_or_default();
    let command = "cargo run -p trellis-s3api --example surface > docs/reference/s3-compatibility.md";
    assert!(
        checked_in == surface(),
        "docs/reference/s3-compatibility.md is out of date; regenerate it with\n{command}"
    );
}

/// Sends a request for every operation. Exactly the unsupported operations must return `501`.
#[tokio::test]
async fn every_operation_is_supported_as_the_table_states() {
    let server = Server::start().await;
    for row in TABLE {
        server.put("/bucket/key", "hello").await.expect(200, "");
        let path = match row.scope {
            Scope::Service => "/",
            Scope::Bucket => "/bucket",
            Scope::Object => "/bucket/key",
        };
        let parameters: Vec<&str> =
            row.selectors.iter().copied().filter(|selector| !selector.starts_with('@')).collect();
        let mut request = Request::new(row.method, &format!("{path}?{}", parameters.join("&")));
        if row.selectors.contains(&"@x-amz-copy-source") {
            request = request.header("x-amz-copy-source", "/bucket/key");
        }
        let response = request.send(&server).await;
        assert_ne!(response.status, 500, "{}", row.name);
        assert_eq!(response.status == 501, row.support == Support::Refused, "{}: {}", row.name, response.text());
    }
}

/// Applications routinely set defaults explicitly, and delete configurations that they never set.
#[tokio::test]
async fn setting_a_default_or_deleting_an_unset_configuration_succeeds() {
    let server = Server::start().await;
    server.put("/bucket/key", "hello").await.expect(200, "");
    let xml = |root: &str, content: &str| {
        format!("<{root} xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{content}</{root}>")
    };
    let status = |value| format!("<Status>{value}</Status>");
    let accelerate = "AccelerateConfiguration";
    let payment = "RequestPaymentConfiguration";
    // The path, a document with the default configuration, its status, and a document that would change the default.
    let cases = [
        ("/bucket?accelerate", xml(accelerate, &status("Suspended")), 200, xml(accelerate, &status("Enabled"))),
        (
            "/bucket?requestPayment",
            xml(payment, "<Payer>BucketOwner</Payer>"),
            200,
            xml(payment, "<Payer>Requester</Payer>"),
        ),
        (
            "/bucket?logging",
            xml("BucketLoggingStatus", ""),
            200,
            xml(
                "BucketLoggingStatus",
                "<LoggingEnabled><TargetBucket>b</TargetBucket><TargetPrefix/></LoggingEnabled>",
            ),
        ),
        (
            "/bucket?notification",
            xml("NotificationConfiguration", ""),
            200,
            xml("NotificationConfiguration", "<EventBridgeConfiguration></EventBridgeConfiguration>"),
        ),
    ];
    for (path, default_document, status, changed_document) in cases {
        let response = server.put(path, default_document).await;
        assert_eq!(response.status, status, "{path}: {}", response.text());
        server.put(path, changed_document).await.expect(501, "NotImplemented");
        server.put(path, "<x").await.expect(400, "MalformedXML");
    }
    for name in ["cors", "encryption", "lifecycle", "ownershipControls", "policy", "publicAccessBlock", "replication"] {
        server.delete(&format!("/bucket?{name}")).await.expect(204, "");
    }
    for path in ["/bucket?tagging", "/bucket?website", "/bucket/key?tagging"] {
        server.delete(path).await.expect(204, "");
    }
    server.delete("/bucket?metrics&id=1").await.expect(404, "NoSuchConfiguration");
    server.delete("/none?policy").await.expect(404, "NoSuchBucket");
    server.delete("/bucket/none?tagging").await.expect(404, "NoSuchKey");
    let by_guest = |request: Request| request.with(|request| request.key = GUEST.to_owned());
    let response = by_guest(Request::new("DELETE", "/bucket?policy")).send(&server).await;
    response.expect(403, "AccessDenied");
    assert_eq!(server.get("/bucket/key").await.text(), "hello");
}

#[tokio::test]
async fn storage_classes_are_kept_and_shown() {
    let server = Server::start().await;
    let class = |method: &str, path: &str, value: &str| Request::new(method, path).header("x-amz-storage-class", value);
    class("PUT", "/bucket/put", "GLACIER").send(&server).await.expect(200, "");
    class("PUT", "/bucket/standard", "STANDARD").send(&server).await.expect(200, "");
    let unknown = class("PUT", "/bucket/x", "PAPER").send(&server).await;
    unknown.expect(400, "InvalidStorageClass");
    // A copy does not inherit the storage class of its source. Specifying a class permits a copy onto the same key.
    let copy = |path, value| class("PUT", path, value).header("x-amz-copy-source", "/bucket/put");
    copy("/bucket/copy", "ONEZONE_IA").send(&server).await.expect(200, "");
    let plain = Request::new("PUT", "/bucket/plain").header("x-amz-copy-source", "/bucket/put");
    plain.send(&server).await.expect(200, "");
    copy("/bucket/put", "STANDARD_IA").send(&server).await.expect(200, "");
    let upload = class("POST", "/bucket/parts?uploads", "DEEP_ARCHIVE").send(&server).await;
    let upload = upload.element("UploadId").unwrap();
    let uploads = server.get("/bucket?uploads").await;
    assert_eq!(uploads.elements("StorageClass"), ["DEEP_ARCHIVE"]);
    let path = format!("/bucket/parts?uploadId={upload}");
    assert_eq!(server.get(&path).await.element("StorageClass").as_deref(), Some("DEEP_ARCHIVE"));
    let part = server.put(&format!("{path}&partNumber=1"), "part").await;
    let etag = part.header("etag").unwrap();
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    );
    server.post(&path, parts).await.expect(200, "");
    for path in ["/bucket", "/bucket?list-type=2"] {
        let classes = server.get(path).await.elements("StorageClass");
        // The keys are `copy`, `parts`, `plain`, `put` and `standard`.
        assert_eq!(classes, ["ONEZONE_IA", "DEEP_ARCHIVE", "STANDARD", "STANDARD_IA", "STANDARD"]);
    }
    for (path, class) in [("put", Some("STANDARD_IA")), ("parts", Some("DEEP_ARCHIVE")), ("standard", None)] {
        let response = server.head(&format!("/bucket/{path}")).await;
        assert_eq!(response.header("x-amz-storage-class"), class, "{path}");
    }
    server.post("/bucket/put?restore", "").await.expect(501, "NotImplemented");
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, text: &[u8]) -> std::io::Result<usize> {
        self.0.lock().extend(text);
        Ok(text.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn each_unsupported_feature_is_logged_once_with_the_user_agent() {
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).finish();
    // Other tests share this global subscriber. A call site that they reached before it was installed is cached as
    // disabled, so the cache has to be rebuilt.
    tracing::subscriber::set_global_default(subscriber).unwrap();
    tracing::callsite::rebuild_interest_cache();
    let server = Server::start().await;
    let put = |path: &str, user_agent: &str| Request::new("PUT", path).unsigned("user-agent", user_agent);
    let unsupported_put = |user_agent| put("/bucket/key", user_agent).header("x-amz-write-offset-bytes", "3");
    for user_agent in ["first/1.0", "second/1.0"] {
        unsupported_put(user_agent).send(&server).await.expect(501, "NotImplemented");
    }
    put("/bucket?analytics", "third/1.0").send(&server).await.expect(501, "NotImplemented");
    put("/bucket?replication", "stranger/1.0").anonymous().send(&server).await.expect(403, "AccessDenied");
    put("/bucket/key?x%0AERROR", "fourth/1.0").send(&server).await.expect(501, "NotImplemented");
    let text = String::from_utf8(log.0.lock().clone()).unwrap();
    let lines: Vec<&str> = text.lines().filter(|line| line.contains("/1.0\"")).collect();
    assert_eq!(lines.len(), 3, "{text}");
    for (line, expected) in lines.iter().zip([
        "program=\"first/1.0\" refusal=\"The header x-amz-write-offset-bytes of PutObject is not implemented.\"",
        "program=\"third/1.0\" refusal=\"PutBucketAnalyticsConfiguration is not implemented.\"",
        "program=\"fourth/1.0\" refusal=\"The parameter x\\nERROR of PutObject is not implemented.\"",
    ]) {
        assert!(line.contains(" WARN ") && line.contains(expected), "{line}");
    }
}
