//! Copies: what names their source, what may be copied onto itself, and how long work is answered.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use trellis_s3api::front::FrontDoorConfig;

use crate::common::{Answer, Call, Server};

const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";

fn copy(source: &str, target: &str) -> Call {
    Call::new("PUT", target).header("x-amz-copy-source", source)
}

#[tokio::test]
async fn a_plus_in_a_source_is_a_space_unless_it_is_a_plus() {
    let server = Server::start().await;
    server.put("/bucket/a%20b", "space").await.expect(200, "");
    copy("bucket/a+b", "/bucket/copy").send(&server).await.expect(200, "");
    assert_eq!(server.get("/bucket/copy").await.text(), "space");
    server.put("/bucket/a%2Bb", "plus").await.expect(200, "");
    for source in ["bucket/a+b", "bucket/a%2Bb"] {
        copy(source, "/bucket/copy").send(&server).await.expect(200, "");
        assert_eq!(server.get("/bucket/copy").await.text(), "plus");
    }
    copy("bucket/c+d", "/bucket/copy")
        .send(&server)
        .await
        .expect(404, "NoSuchKey");
}

#[tokio::test]
async fn a_copy_onto_itself_must_change_something() {
    let server = Server::start().await;
    let first = Call::new("PUT", "/bucket/key")
        .header("x-amz-meta-a", "1")
        .body("hello");
    first.send(&server).await.expect(200, "");
    let onto_itself = || copy("bucket/key", "/bucket/key");
    onto_itself().send(&server).await.expect(400, "InvalidRequest");
    let same = onto_itself().header("x-amz-storage-class", "STANDARD");
    same.send(&server).await.expect(200, "");
    assert_eq!(server.get("/bucket/key").await.header("x-amz-meta-a"), Some("1"));
    let replaced = onto_itself().header("x-amz-metadata-directive", "REPLACE");
    replaced.send(&server).await.expect(200, "");
    assert_eq!(server.get("/bucket/key").await.header("x-amz-meta-a"), None);
}

/// A server that begins to answer long work soon, with an object to copy.
async fn impatient() -> Server {
    let config = FrontDoorConfig {
        early_answer_ms: 20,
        ..FrontDoorConfig::default()
    };
    let server = Server::start_with(config).await;
    server.put("/bucket", "").await.expect(200, "");
    server.put("/bucket/source", "hello").await.expect(200, "");
    server
}

/// Sends a request whose work takes until the client has seen `sign`, and reads the rest.
async fn send_slowly(server: &Server, request: &[u8], sign: &str) -> String {
    let held = server.door.store().hold().await;
    let mut stream = server.connect().await;
    stream.write_all(request).await.unwrap();
    let mut answer = Vec::new();
    while !String::from_utf8_lossy(&answer).contains(sign) {
        let read = timeout(Duration::from_secs(20), stream.read_buf(&mut answer)).await;
        assert_ne!(read.expect("the answer begins").unwrap(), 0, "{answer:?}");
    }
    drop(held);
    stream.read_to_end(&mut answer).await.unwrap();
    String::from_utf8(answer).unwrap()
}

/// What chunked transfer coding carries.
fn unchunked(answer: &str) -> Answer {
    let mut parsed = Answer::parse(answer.as_bytes());
    assert_eq!(parsed.header("transfer-encoding"), Some("chunked"));
    let (text, mut body) = (parsed.text(), String::new());
    let mut rest = text.as_str();
    while let Some((size, after)) = rest.split_once("\r\n") {
        let size = usize::from_str_radix(size, 16).unwrap();
        body.push_str(&after[..size]);
        rest = &after[size + 2..];
    }
    parsed.body = body.into_bytes();
    parsed
}

#[tokio::test]
async fn long_work_is_answered_early_and_ends_with_its_result() {
    let server = impatient().await;
    let host = server.address.to_string();
    let slow = async |call: Call| {
        let answer = send_slowly(&server, &call.unsigned("connection", "close").bytes(&host), DECLARATION).await;
        let answer = unchunked(&answer);
        assert_eq!(
            (answer.status, answer.header("content-type")),
            (200, Some("application/xml"))
        );
        assert!(answer.text().starts_with(DECLARATION), "{}", answer.text());
        assert_eq!(answer.text().matches("<?xml").count(), 1);
        answer
    };
    let copied = slow(copy("bucket/source", "/bucket/copy")).await;
    assert!(
        copied.text().trim_end().ends_with("</CopyObjectResult>"),
        "{}",
        copied.text()
    );
    assert_eq!(server.get("/bucket/copy").await.text(), "hello");

    let upload = server
        .post("/bucket/parts?uploads", "")
        .await
        .element("UploadId")
        .unwrap();
    let part = slow(copy(
        "bucket/source",
        &format!("/bucket/parts?partNumber=1&uploadId={upload}"),
    ))
    .await;
    let tag = part.element("ETag").unwrap();
    let list = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{tag}</ETag></Part></CompleteMultipartUpload>"
    );
    let complete = Call::new("POST", &format!("/bucket/parts?uploadId={upload}"));
    let completed = slow(complete.clone().body(list.clone())).await;
    assert_eq!(completed.element("Key").as_deref(), Some("parts"));
    assert_eq!(server.get("/bucket/parts").await.text(), "hello");

    // What goes wrong late is an error in an answer that began well; what goes wrong soon has a status.
    let unwanted = || copy("bucket/source", "/bucket/copy").header("if-none-match", "*");
    let refused = slow(unwanted()).await;
    assert_eq!(refused.error(), (200, "PreconditionFailed".to_owned()));
    assert_eq!(
        refused.element("RequestId").as_deref(),
        refused.header("x-amz-request-id")
    );
    unwanted().send(&server).await.expect(412, "PreconditionFailed");
}

#[tokio::test]
async fn an_early_answer_waits_for_the_request_and_suits_http_1_0() {
    let server = impatient().await;
    let host = server.address.to_string();
    let upload = server
        .post("/bucket/key?uploads", "")
        .await
        .element("UploadId")
        .unwrap();
    let complete = Call::new("POST", &format!("/bucket/key?uploadId={upload}")).body("<CompleteMultipartUpload/>");
    let bytes = complete.bytes(&host);
    let mut slow: TcpStream = server.connect().await;
    slow.write_all(&bytes[..bytes.len() - 1]).await.unwrap();
    let waiting = timeout(Duration::from_millis(100), slow.readable()).await;
    assert!(waiting.is_err(), "an answer before the request was sent");
    slow.write_all(b">").await.unwrap();
    let mut status = [0; 12];
    slow.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 400");

    let request = copy("bucket/source", "/bucket/copy").bytes(&host);
    let request = String::from_utf8(request).unwrap().replace("HTTP/1.1", "HTTP/1.0");
    let space = format!("{DECLARATION} ");
    let answer = Answer::parse(send_slowly(&server, request.as_bytes(), &space).await.as_bytes());
    assert_eq!((answer.status, answer.header("transfer-encoding")), (200, None));
    assert!(answer.text().starts_with(&space), "{}", answer.text());
    assert!(answer.text().ends_with("</CopyObjectResult>"), "{}", answer.text());
}
