//! The document about the surface says what the code does, and so does every refusal.

use std::io::Write;
use std::sync::{Arc, Mutex};

use trellis_s3api::front::surface;
use trellis_s3api::front::{Scope, Support, TABLE};

use crate::common::{Call, GUEST, Server};

#[test]
fn the_document_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/s3-compatibility.md");
    let written = std::fs::read_to_string(path).unwrap_or_default();
    let command = "cargo run -p trellis-s3api --example surface > docs/reference/s3-compatibility.md";
    assert!(
        written == surface(),
        "docs/reference/s3-compatibility.md is not what the code does; write it again with\n{command}"
    );
}

/// Every row is asked over the wire: refused ones answer `501`, the others anything else.
#[tokio::test]
async fn every_operation_is_as_far_as_the_table_says() {
    let server = Server::start().await;
    for row in TABLE {
        server.put("/bucket/key", "hello").await.expect(200, "");
        let path = match row.scope {
            Scope::Service => "/",
            Scope::Bucket => "/bucket",
            Scope::Object => "/bucket/key",
        };
        let parameters: Vec<&str> = row
            .selectors
            .iter()
            .copied()
            .filter(|selector| !selector.starts_with('@'))
            .collect();
        let mut call = Call::new(row.method, &format!("{path}?{}", parameters.join("&")));
        if row.selectors.contains(&"@x-amz-copy-source") {
            call = call.header("x-amz-copy-source", "/bucket/key");
        }
        let answer = call.send(&server).await;
        assert_ne!(answer.status, 500, "{}", row.name);
        assert_eq!(
            answer.status == 501,
            row.support == Support::Refused,
            "{}: {}",
            row.name,
            answer.text()
        );
    }
}

/// Applications ask for this unasked, and clean up what they never set.
#[tokio::test]
async fn asking_for_what_is_so_already_succeeds() {
    let server = Server::start().await;
    server.put("/bucket/key", "hello").await.expect(200, "");
    let xml = |root: &str, content: &str| {
        format!("<{root} xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{content}</{root}>")
    };
    let status = |value| format!("<Status>{value}</Status>");
    let speed = "AccelerateConfiguration";
    let payment = "RequestPaymentConfiguration";
    // What succeeds, with which status, and what of the same kind would change something.
    let cases = [
        (
            "/bucket?accelerate",
            xml(speed, &status("Suspended")),
            200,
            xml(speed, &status("Enabled")),
        ),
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
            xml(
                "NotificationConfiguration",
                "<EventBridgeConfiguration></EventBridgeConfiguration>",
            ),
        ),
    ];
    for (path, same, status, change) in cases {
        let answer = server.put(path, same).await;
        assert_eq!(answer.status, status, "{path}: {}", answer.text());
        server.put(path, change).await.expect(501, "NotImplemented");
        server.put(path, "<x").await.expect(400, "MalformedXML");
    }
    for name in [
        "cors",
        "encryption",
        "lifecycle",
        "ownershipControls",
        "policy",
        "publicAccessBlock",
        "replication",
    ] {
        server.delete(&format!("/bucket?{name}")).await.expect(204, "");
    }
    for path in ["/bucket?tagging", "/bucket?website", "/bucket/key?tagging"] {
        server.delete(path).await.expect(204, "");
    }
    server
        .delete("/bucket?metrics&id=1")
        .await
        .expect(404, "NoSuchConfiguration");
    server.delete("/none?policy").await.expect(404, "NoSuchBucket");
    server.delete("/bucket/none?tagging").await.expect(404, "NoSuchKey");
    let stranger = |call: Call| call.with(|call| call.key = GUEST.to_owned());
    let answer = stranger(Call::new("DELETE", "/bucket?policy")).send(&server).await;
    answer.expect(403, "AccessDenied");
    assert_eq!(server.get("/bucket/key").await.text(), "hello");
}

#[tokio::test]
async fn storage_classes_are_kept_and_shown() {
    let server = Server::start().await;
    let class = |method: &str, path: &str, value: &str| Call::new(method, path).header("x-amz-storage-class", value);
    class("PUT", "/bucket/put", "GLACIER")
        .send(&server)
        .await
        .expect(200, "");
    class("PUT", "/bucket/standard", "STANDARD")
        .send(&server)
        .await
        .expect(200, "");
    let unknown = class("PUT", "/bucket/x", "PAPER").send(&server).await;
    unknown.expect(400, "InvalidStorageClass");
    // A copy has the class that it is given, not that of its source; a new class is reason enough to copy onto itself.
    let copy = |path, value| class("PUT", path, value).header("x-amz-copy-source", "/bucket/put");
    copy("/bucket/copy", "ONEZONE_IA").send(&server).await.expect(200, "");
    let plain = Call::new("PUT", "/bucket/plain").header("x-amz-copy-source", "/bucket/put");
    plain.send(&server).await.expect(200, "");
    copy("/bucket/put", "STANDARD_IA").send(&server).await.expect(200, "");
    let upload = class("POST", "/bucket/parts?uploads", "DEEP_ARCHIVE")
        .send(&server)
        .await;
    let upload = upload.element("UploadId").unwrap();
    let uploads = server.get("/bucket?uploads").await;
    assert_eq!(uploads.elements("StorageClass"), ["DEEP_ARCHIVE"]);
    let path = format!("/bucket/parts?uploadId={upload}");
    assert_eq!(
        server.get(&path).await.element("StorageClass").as_deref(),
        Some("DEEP_ARCHIVE")
    );
    let part = server.put(&format!("{path}&partNumber=1"), "part").await;
    let tag = part.header("etag").unwrap();
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{tag}</ETag></Part></CompleteMultipartUpload>"
    );
    server.post(&path, parts).await.expect(200, "");
    for path in ["/bucket", "/bucket?list-type=2"] {
        let classes = server.get(path).await.elements("StorageClass");
        // Of the keys copy, parts, plain, put and standard.
        assert_eq!(
            classes,
            ["ONEZONE_IA", "DEEP_ARCHIVE", "STANDARD", "STANDARD_IA", "STANDARD"]
        );
    }
    for (path, class) in [
        ("put", Some("STANDARD_IA")),
        ("parts", Some("DEEP_ARCHIVE")),
        ("standard", None),
    ] {
        let answer = server.head(&format!("/bucket/{path}")).await;
        assert_eq!(answer.header("x-amz-storage-class"), class, "{path}");
    }
    server
        .post("/bucket/put?restore", "")
        .await
        .expect(501, "NotImplemented");
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, text: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend(text);
        Ok(text.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn each_refusal_is_logged_once_with_the_program() {
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(move || writer.clone())
        .finish();
    // Other tests write into this log too, and may have been the first to come by a place that logs; without a subscriber
    // such a place stays silent until it is asked again.
    tracing::subscriber::set_global_default(subscriber).unwrap();
    tracing::callsite::rebuild_interest_cache();
    let server = Server::start().await;
    let put = |path: &str, program: &str| Call::new("PUT", path).unsigned("user-agent", program);
    let lock = |program| put("/bucket/key", program).header("x-amz-write-offset-bytes", "3");
    for program in ["first/1.0", "second/1.0"] {
        lock(program).send(&server).await.expect(501, "NotImplemented");
    }
    put("/bucket?analytics", "third/1.0")
        .send(&server)
        .await
        .expect(501, "NotImplemented");
    put("/bucket?replication", "stranger/1.0")
        .anonymous()
        .send(&server)
        .await
        .expect(403, "AccessDenied");
    put("/bucket/key?x%0AERROR", "fourth/1.0")
        .send(&server)
        .await
        .expect(501, "NotImplemented");
    let text = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    let lines: Vec<&str> = text.lines().filter(|line| line.contains("/1.0\"")).collect();
    assert_eq!(lines.len(), 3, "{text}");
    for (line, words) in lines.iter().zip([
        "program=\"first/1.0\" refusal=\"The header x-amz-write-offset-bytes of PutObject is not implemented.\"",
        "program=\"third/1.0\" refusal=\"PutBucketAnalyticsConfiguration is not implemented.\"",
        "program=\"fourth/1.0\" refusal=\"The parameter x\\nERROR of PutObject is not implemented.\"",
    ]) {
        assert!(line.contains(" WARN ") && line.contains(words), "{line}");
    }
}
