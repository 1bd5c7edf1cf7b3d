//! Copies: the syntax of the source, copies onto the same key, and early responses to slow operations.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use trellis_s3api::front::S3ServerConfig;

use crate::common::{Request, Response, Server};

const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";

fn copy(source: &str, target: &str) -> Request {
    Request::new("PUT", target).header("x-amz-copy-source", source)
}

#[tokio::test]
async fn plus_in_a_copy_source_is_a_space_unless_the_literal_key_exists() {
    let server = Server::start().await;
    server.put("/bucket/a%20b", "space").await.expect(200, "");
    copy("bucket/a+b", "/bucket/copy").send(&server).await.expect(200, "");
    assert_eq!(server.get("/bucket/copy").await.text(), "space");
    server.put("/bucket/a%2Bb", "plus").await.expect(200, "");
    for source in ["bucket/a+b", "bucket/a%2Bb"] {
        copy(source, "/bucket/copy").send(&server).await.expect(200, "");
        assert_eq!(server.get("/bucket/copy").await.text(), "plus");
    }
    copy("bucket/c+d", "/bucket/copy").send(&server).await.expect(404, "NoSuchKey");
}

#[tokio::test]
async fn a_copy_onto_itself_must_change_something() {
    let server = Server::start().await;
    let first = Request::new("PUT", "/bucket/key").header("x-amz-meta-a", "1").body("hello");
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

/// A server that starts its response to a slow operation after 20 ms, and has an object to copy.
async fn server_with_early_responses() -> Server {
    let config = S3ServerConfig { early_response_ms: 20, ..S3ServerConfig::default() };
    let server = Server::start_with(config).await;
    server.put("/bucket", "").await.expect(200, "");
    server.put("/bucket/source", "hello").await.expect(200, "");
    server
}

/// Sends a request and blocks the store until the response contains the text `marker`. Returns the complete response.
async fn send_while_blocked(server: &Server, request: &[u8], marker: &str) -> String {
    send_around(server, request, marker, async {}).await
}

/// Like [`send_while_blocked`], and runs `interference` before the store continues.
async fn send_around(server: &Server, request: &[u8], marker: &str, interference: impl Future<Output = ()>) -> String {
    let store_lock = server.store.pause_slow_operations().await;
    let mut stream = server.connect().await;
    stream.write_all(request).await.unwrap();
    let mut response = Vec::new();
    while !String::from_utf8_lossy(&response).contains(marker) {
        let read = timeout(Duration::from_secs(20), stream.read_buf(&mut response)).await;
        assert_ne!(read.expect("the response starts").unwrap(), 0, "{response:?}");
    }
    interference.await;
    drop(store_lock);
    stream.read_to_end(&mut response).await.unwrap();
    String::from_utf8(response).unwrap()
}

/// Parses a response and decodes its chunked body.
fn parse_chunked(response: &str) -> Response {
    let mut parsed = Response::parse(response.as_bytes());
    assert_eq!(parsed.header("transfer-encoding"), Some("chunked"));
    let text = parsed.text();
    let mut body = String::new();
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
async fn slow_operation_responds_early_and_sends_its_result_in_the_body() {
    let server = server_with_early_responses().await;
    let host = server.address.to_string();
    let slow = async |request: Request| {
        let response =
            send_while_blocked(&server, &request.unsigned("connection", "close").bytes(&host), DECLARATION).await;
        let response = parse_chunked(&response);
        assert_eq!((response.status, response.header("content-type")), (200, Some("application/xml")));
        assert!(response.text().starts_with(DECLARATION), "{}", response.text());
        assert_eq!(response.text().matches("<?xml").count(), 1);
        response
    };
    let copied = slow(copy("bucket/source", "/bucket/copy")).await;
    assert!(copied.text().trim_end().ends_with("</CopyObjectResult>"), "{}", copied.text());
    assert_eq!(server.get("/bucket/copy").await.text(), "hello");

    let upload = server.post("/bucket/parts?uploads", "").await.element("UploadId").unwrap();
    let part = slow(copy("bucket/source", &format!("/bucket/parts?partNumber=1&uploadId={upload}"))).await;
    let etag = part.element("ETag").unwrap();
    let list = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    );
    let complete = Request::new("POST", &format!("/bucket/parts?uploadId={upload}"));
    let completed = slow(complete.clone().body(list.clone())).await;
    assert_eq!(completed.element("Key").as_deref(), Some("parts"));
    assert_eq!(server.get("/bucket/parts").await.text(), "hello");

    // An error after the early `200 OK` is reported in the body. An earlier error has its usual status.
    let conditional = || copy("bucket/source", "/bucket/copy").header("if-none-match", "*");
    let rejected = slow(conditional()).await;
    assert_eq!(rejected.error(), (200, "PreconditionFailed".to_owned()));
    assert_eq!(rejected.element("RequestId").as_deref(), rejected.header("x-amz-request-id"));
    conditional().send(&server).await.expect(412, "PreconditionFailed");
}

#[tokio::test]
async fn early_response_waits_for_the_request_body_and_supports_http_1_0() {
    let server = server_with_early_responses().await;
    let host = server.address.to_string();
    let upload = server.post("/bucket/key?uploads", "").await.element("UploadId").unwrap();
    let complete = Request::new("POST", &format!("/bucket/key?uploadId={upload}")).body("<CompleteMultipartUpload/>");
    let bytes = complete.bytes(&host);
    let mut slow: TcpStream = server.connect().await;
    slow.write_all(&bytes[..bytes.len() - 1]).await.unwrap();
    let waiting = timeout(Duration::from_millis(100), slow.readable()).await;
    assert!(waiting.is_err(), "the server responded to an incomplete request");
    slow.write_all(b">").await.unwrap();
    let mut status = [0; 12];
    slow.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 400");

    let request = copy("bucket/source", "/bucket/copy").bytes(&host);
    let request = String::from_utf8(request).unwrap().replace("HTTP/1.1", "HTTP/1.0");
    let space = format!("{DECLARATION} ");
    let response = Response::parse(send_while_blocked(&server, request.as_bytes(), &space).await.as_bytes());
    assert_eq!((response.status, response.header("transfer-encoding")), (200, None));
    assert!(response.text().starts_with(&space), "{}", response.text());
    assert!(response.text().ends_with("</CopyObjectResult>"), "{}", response.text());
}

const VERSION: &str = "x-amz-version-id";

async fn set_versioning(server: &Server, status: &str) {
    let document = format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
    server.put("/bucket?versioning", document).await.expect(200, "");
}

/// Sends a request whose response starts early, and runs `interference` after that.
async fn send_slowly(server: &Server, request: Request, interference: impl Future<Output = ()>) -> Response {
    let bytes = request.unsigned("connection", "close").bytes(&server.address.to_string());
    parse_chunked(&send_around(server, &bytes, DECLARATION, interference).await)
}

#[tokio::test]
async fn early_response_has_the_headers_of_a_fast_one() {
    let server = server_with_early_responses().await;
    set_versioning(&server, "Enabled").await;
    let rule = "<LifecycleConfiguration><Rule><ID>large</ID><Status>Enabled</Status><Filter><ObjectSizeGreaterThan>4\
        </ObjectSizeGreaterThan></Filter><Expiration><Date>2100-01-01T00:00:00Z</Date></Expiration></Rule>\
        </LifecycleConfiguration>";
    server.put("/bucket?lifecycle", rule).await.expect(200, "");
    let source = server.put("/bucket/source", "hello").await;
    let encryption = "x-amz-server-side-encryption";
    let source_version = "x-amz-copy-source-version-id";
    let assert_describes = async |response: &Response, path: &str| {
        assert_eq!(response.element("Code"), None, "{}", response.text());
        let stored = server.get(path).await;
        for name in [VERSION, encryption, "x-amz-expiration"] {
            assert!(stored.header(name).is_some(), "{name}");
            assert_eq!(response.header(name), stored.header(name), "{name}");
        }
    };

    let request = copy("bucket/source", "/bucket/copy").header(encryption, "AES256");
    let response = send_slowly(&server, request, async {}).await;
    assert_describes(&response, "/bucket/copy").await;
    assert_eq!(response.header(source_version), source.header(VERSION));

    let create = Request::new("POST", "/bucket/parts?uploads").header(encryption, "AES256");
    let upload = create.send(&server).await.element("UploadId").unwrap();
    let target = format!("/bucket/parts?partNumber=1&uploadId={upload}");
    let part = send_slowly(&server, copy("bucket/source", &target), async {}).await;
    assert_eq!(part.header(source_version), source.header(VERSION));
    assert_eq!((part.header(encryption), part.header(VERSION)), (Some("AES256"), None));

    let etag = part.element("ETag").unwrap();
    let list = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    );
    let complete = Request::new("POST", &format!("/bucket/parts?uploadId={upload}")).body(list);
    let response = send_slowly(&server, complete.clone(), async {}).await;
    assert_describes(&response, "/bucket/parts").await;
    assert_describes(&complete.send(&server).await, "/bucket/parts").await;
}

#[tokio::test]
async fn early_response_fails_unless_its_version_id_is_right() {
    let server = server_with_early_responses().await;
    let request = || copy("bucket/source", "/bucket/copy");
    // Each change of the versioning state determines anew whether the copy has a version ID, so the headers that were
    // sent early become wrong.
    for status in ["Enabled", "Suspended", "Enabled"] {
        let response = send_slowly(&server, request(), set_versioning(&server, status)).await;
        assert_eq!(response.error(), (200, "SlowDown".to_owned()), "{status}");
        let retry = send_slowly(&server, request(), async {}).await;
        assert_eq!(retry.element("Code"), None);
        let stored = server.get("/bucket/copy").await;
        assert_eq!(retry.header(VERSION), stored.header(VERSION).filter(|id| *id != "null"));
    }

    let overwrite = async {
        server.put("/bucket/copy", "newer").await.expect(200, "");
    };
    let response = send_slowly(&server, request(), overwrite).await;
    assert!(response.element("Code").is_some(), "{}", response.text());
    assert_eq!(server.get("/bucket/copy").await.text(), "newer");
}
