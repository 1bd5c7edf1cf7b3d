//! Request bodies in every encoding, and the rejection of bodies that do not match their signature, checksum or length.

use tokio::io::AsyncWriteExt;
use trellis_s3api::checksum::{Algorithm, Checksum};
use trellis_s3api::front::S3ServerConfig;

use crate::common::{Request, Response, Server};

const SIGNED: &str = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD";
const SIGNED_TRAILER: &str = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER";
const UNSIGNED_TRAILER: &str = "STREAMING-UNSIGNED-PAYLOAD-TRAILER";

fn put(body: impl Into<Vec<u8>>) -> Request {
    Request::new("PUT", "/bucket/key").body(body)
}

fn large_body() -> Vec<u8> {
    (0..300_000_u32).flat_map(|n| n.to_le_bytes()).collect()
}

/// Asserts that the object `key` does not exist.
async fn assert_nothing_stored(server: &Server) {
    server.get("/bucket/key").await.expect(404, "NoSuchKey");
}

#[tokio::test]
async fn every_body_encoding_stores_the_same_bytes() {
    let server = Server::start().await;
    let body = large_body();
    let crc = Checksum::of(Algorithm::Crc32, &body).to_base64();
    let sha = Checksum::of(Algorithm::Sha256, &body).to_base64();
    let trailer = Some(("x-amz-checksum-crc32", crc.as_str()));
    let requests = [
        put(&*body),
        put(&*body).hash("UNSIGNED-PAYLOAD"),
        put(&*body).hash("UNSIGNED-PAYLOAD").header("x-amz-checksum-crc32", &*crc),
        put(&*body).hash(SIGNED).chunked(&server, 65_536, None),
        put(&*body).hash(SIGNED).chunked(&server, 8192, None),
        put(&*body).hash(SIGNED_TRAILER).chunked(&server, 65_536, trailer),
        put(&*body).hash(UNSIGNED_TRAILER).chunked(&server, 65_536, trailer),
        // Some clients send the whole body as one chunk.
        put(&*body).hash(UNSIGNED_TRAILER).chunked(&server, usize::MAX, trailer),
        put(&*body).hash(UNSIGNED_TRAILER).chunked(&server, 100_000, Some(("x-amz-checksum-sha256", &sha))),
    ];
    for (index, request) in requests.into_iter().enumerate() {
        let response = request.send(&server).await;
        assert_eq!(response.status, 200, "{index}: {}", response.text());
        let stored = server.get("/bucket/key").await;
        assert_eq!(stored.body.len(), body.len(), "{index}");
        assert!(stored.body == body, "{index}");
        assert_eq!(stored.header("content-encoding"), None, "{index}");
        server.delete("/bucket/key").await.expect(204, "");
    }
    for encoding in [SIGNED, UNSIGNED_TRAILER] {
        put("").hash(encoding).chunked(&server, 10, None).send(&server).await.expect(200, "");
        assert_eq!(server.head("/bucket/key").await.header("content-length"), Some("0"));
    }
}

#[tokio::test]
async fn chunk_framing_is_never_stored_as_content() {
    let server = Server::start().await;
    let crc = Checksum::of(Algorithm::Crc32, b"hello").to_base64();
    let trailer = Some(("x-amz-checksum-crc32", crc.as_str()));
    let framed = |trailer| put("hello").hash("UNSIGNED-PAYLOAD").chunked(&server, 3, trailer);
    let without =
        |header: &'static str| move |request: &mut Request| request.headers.retain(|(name, _)| name != header);
    let compressed = framed(None).with(without("content-encoding"));
    let decoded = [
        (framed(None), None),
        (framed(trailer), None),
        (framed(None).with(without("content-encoding")), None),
        // A body whose length equals its decoded length is not framed, whatever its headers claim.
        (framed(None).with(|request| request.body = b"hello".to_vec()), None),
        (compressed.clone().header("content-encoding", "AWS-Chunked, gzip"), Some("gzip")),
        (compressed.unsigned("content-encoding", "aws-chunked").unsigned("content-encoding", "gzip"), Some("gzip")),
    ];
    for (index, (request, encoding)) in decoded.into_iter().enumerate() {
        request.send(&server).await.expect(200, "");
        let stored = server.get("/bucket/key").await;
        assert_eq!((stored.text().as_str(), stored.header("content-encoding")), ("hello", encoding), "{index}");
        server.delete("/bucket/key").await.expect(204, "");
    }
    let hash = |request: Request| {
        let hash = hex_sha256(&request.body);
        request.hash(&hash)
    };
    hash(framed(None)).send(&server).await.expect(400, "InvalidRequest");
    let without_length = put("hello").hash(UNSIGNED_TRAILER).chunked(&server, 3, None);
    let without_length = without_length.with(without("x-amz-decoded-content-length"));
    without_length.send(&server).await.expect(411, "MissingContentLength");
    framed(None)
        .with(|request| request.body = b"hello\r\nworld\r\n".to_vec())
        .send(&server)
        .await
        .expect(400, "InvalidRequest");
    assert_nothing_stored(&server).await;
    // An empty body is not framed.
    for hash in ["UNSIGNED-PAYLOAD", &hex_sha256(b"")] {
        let empty = put("").hash(hash).header("content-encoding", "aws-chunked");
        empty.send(&server).await.expect(200, "");
        assert_eq!(server.head("/bucket/key").await.header("content-encoding"), None);
    }
}

/// Clients send this header when they copy metadata from a store that kept `aws-chunked` as the object's encoding.
#[tokio::test]
async fn aws_chunked_header_alone_does_not_enable_decoding() {
    let server = Server::start().await;
    for hash in ["UNSIGNED-PAYLOAD", &hex_sha256(b"hello")] {
        let copied = put("hello").hash(hash).header("content-encoding", "aws-chunked");
        copied.send(&server).await.expect(200, "");
        let stored = server.get("/bucket/key").await;
        assert_eq!((stored.text().as_str(), stored.header("content-encoding")), ("hello", None));
        server.delete("/bucket/key").await.expect(204, "");
    }
}

#[tokio::test]
async fn altered_bodies_are_not_stored() {
    let server = Server::start().await;
    let flip = |request: &mut Request| {
        let middle = request.body.len() / 2;
        request.body[middle] ^= 1;
    };
    let crc = Checksum::of(Algorithm::Crc32, &large_body()).to_base64();
    let trailer = Some(("x-amz-checksum-crc32", crc.as_str()));
    let hash = hex_sha256(&large_body());
    let altered = [
        (put(large_body()).hash(&hash), "XAmzContentSHA256Mismatch"),
        (put(large_body()).hash("UNSIGNED-PAYLOAD").header("x-amz-checksum-crc32", &*crc), "BadDigest"),
        (put(large_body()).hash(SIGNED).chunked(&server, 65_536, None), "SignatureDoesNotMatch"),
        (put(large_body()).hash(SIGNED_TRAILER).chunked(&server, 65_536, trailer), "SignatureDoesNotMatch"),
        (put(large_body()).hash(UNSIGNED_TRAILER).chunked(&server, 65_536, trailer), "BadDigest"),
    ];
    for (request, code) in altered {
        let status = if code == "SignatureDoesNotMatch" { 403 } else { 400 };
        request.with(flip).send(&server).await.expect(status, code);
        assert_nothing_stored(&server).await;
    }
    let md5 = |value: &str| put("hello").header("content-md5", value);
    md5("AAAAAAAAAAAAAAAAAAAAAA==").send(&server).await.expect(400, "BadDigest");
    md5("nonsense").send(&server).await.expect(400, "InvalidDigest");
    assert_nothing_stored(&server).await;
    md5("XUFAKrxLKna5cZ2REBfFkg==").send(&server).await.expect(200, "");
}

fn hex_sha256(bytes: &[u8]) -> String {
    trellis_s3api::object::hex(&Checksum::of(Algorithm::Sha256, bytes).to_bytes())
}

#[tokio::test]
async fn trailers_must_be_signed_and_present() {
    let server = Server::start().await;
    let crc = Checksum::of(Algorithm::Crc32, b"hello").to_base64();
    let trailer = Some(("x-amz-checksum-crc32", crc.as_str()));
    let swap = |from: &'static str, to: &'static str| {
        move |request: &mut Request| {
            request.body = String::from_utf8_lossy(&request.body).replace(from, to).into_bytes()
        }
    };
    let signed = || put("hello").hash(SIGNED_TRAILER).chunked(&server, 10, trailer);
    signed().with(swap("x-amz-trailer-signature:", "x-other:")).send(&server).await.expect(400, "InvalidRequest");
    signed()
        .with(swap("trailer-signature:", "trailer-signature:0"))
        .send(&server)
        .await
        .expect(403, "SignatureDoesNotMatch");
    let unsigned = || put("hello").hash(UNSIGNED_TRAILER).chunked(&server, 10, trailer);
    unsigned()
        .with(swap("x-amz-checksum-crc32", "x-amz-checksum-crc33"))
        .send(&server)
        .await
        .expect(400, "InvalidRequest");
    let unknown = put("hello").hash(UNSIGNED_TRAILER).chunked(&server, 10, Some(("x-amz-other", "1")));
    unknown.send(&server).await.expect(400, "InvalidRequest");
    let no_chunk_signature = put("hello").hash(SIGNED).chunked(&server, 10, None);
    no_chunk_signature.with(swap(";chunk-signature", ";other")).send(&server).await.expect(400, "InvalidRequest");
    let without_checksum = put("hello").header("x-amz-sdk-checksum-algorithm", "CRC32");
    without_checksum.send(&server).await.expect(400, "InvalidRequest");
    assert_nothing_stored(&server).await;
}

#[tokio::test]
async fn truncated_bodies_are_not_stored() {
    let server = Server::start().await;
    let requests = [
        put(large_body()),
        put(large_body()).hash("UNSIGNED-PAYLOAD"),
        put(large_body()).hash(SIGNED).chunked(&server, 65_536, None),
        put(large_body()).hash(UNSIGNED_TRAILER).chunked(&server, 65_536, None),
    ];
    for request in requests {
        let bytes = request.bytes(&server.address.to_string());
        let mut stream = server.connect().await;
        stream.write_all(&bytes[..bytes.len() - 10]).await.unwrap();
        stream.shutdown().await.unwrap();
        // The server has finished with the request by the time that it closes its side of the connection.
        let mut rest = Vec::new();
        let _ = tokio::io::AsyncReadExt::read_to_end(&mut stream, &mut rest).await;
        assert_nothing_stored(&server).await;
    }
    // The HTTP body is complete, but its final `aws-chunked` chunk is missing.
    let truncated = put("hello").hash(UNSIGNED_TRAILER).chunked(&server, 10, None);
    truncated.with(|request| request.body.truncate(10)).send(&server).await.expect(400, "IncompleteBody");
    let long = put("hello").hash(UNSIGNED_TRAILER).chunked(&server, 10, None);
    let understate_length = |request: &mut Request| {
        request.headers.retain(|(name, _)| name != "x-amz-decoded-content-length");
        *request = request.clone().header("x-amz-decoded-content-length", "4");
    };
    long.with(understate_length).send(&server).await.expect(400, "IncompleteBody");
    assert_nothing_stored(&server).await;
}

#[tokio::test]
async fn missing_or_invalid_lengths_are_rejected() {
    let server = Server::start().await;
    let unknown = put("0\r\n\r\n").hash("UNSIGNED-PAYLOAD").header("transfer-encoding", "chunked");
    unknown.send(&server).await.expect(411, "MissingContentLength");
    // A body of 1 TiB is rejected before any of it is read.
    let huge = put("").hash("UNSIGNED-PAYLOAD").header("content-length", "1099511627776");
    huge.send(&server).await.expect(400, "EntityTooLarge");
    let no_decoded_length = put("0\r\n\r\n").hash(UNSIGNED_TRAILER);
    no_decoded_length.send(&server).await.expect(411, "MissingContentLength");
    let invalid = put("0\r\n\r\n").hash(UNSIGNED_TRAILER).header("x-amz-decoded-content-length", "-1");
    invalid.send(&server).await.expect(400, "InvalidArgument");
    assert_nothing_stored(&server).await;
}

#[tokio::test]
async fn batch_delete_reports_1000_keys_and_rejects_1001() {
    let server = Server::start().await;
    let keys: Vec<String> = (0..1001).map(|number| format!("{number:01024}")).collect();
    let delete = |keys: &[String]| {
        let objects: String = keys.iter().map(|key| format!("<Object><Key>{key}</Key></Object>")).collect();
        Request::new("POST", "/bucket?delete").body(format!("<Delete>{objects}</Delete>"))
    };
    let report = delete(&keys[..1000]).send(&server).await;
    assert!(report.status == 200 && report.elements("Key") == keys[..1000]);
    let rejected = delete(&keys).send(&server).await;
    rejected.expect(400, "MalformedXML");
    assert!(rejected.text().contains("Object may occur at most 1000 times"));
}

#[tokio::test]
async fn oversized_malformed_or_corrupt_xml_is_rejected() {
    let server = Server::start_with(S3ServerConfig { xml_max_bytes: 1000, ..S3ServerConfig::default() }).await;
    server.put("/bucket", "").await.expect(200, "");
    let delete = |body: &str| Request::new("POST", "/bucket?delete").body(body);
    delete(&"x".repeat(1001)).send(&server).await.expect(400, "MaxMessageLengthExceeded");
    let endless =
        Request::new("POST", "/bucket?delete").hash("UNSIGNED-PAYLOAD").header("transfer-encoding", "chunked");
    let endless = endless.body(format!("7d0\r\n{}\r\n0\r\n\r\n", "x".repeat(2000)));
    endless.send(&server).await.expect(400, "MaxMessageLengthExceeded");
    for invalid in ["", "<", "<Delete>", "<Delete></Delete>", "<Other/>", "\u{0}", "<Delete><Object></Object></Delete>"]
    {
        delete(invalid).send(&server).await.expect(400, "MalformedXML");
    }
    let valid = "<Delete><Object><Key>a</Key></Object></Delete>";
    delete(valid).send(&server).await.expect(200, "");
    delete(valid).header("content-md5", "AAAAAAAAAAAAAAAAAAAAAA==").send(&server).await.expect(400, "BadDigest");
    delete(valid).header("x-amz-checksum-crc32", "AAAAAA==").send(&server).await.expect(400, "BadDigest");
    delete(valid).hash(&hex_sha256(b"other")).send(&server).await.expect(400, "XAmzContentSHA256Mismatch");
}

#[tokio::test]
async fn stalled_body_times_out() {
    let config = S3ServerConfig { body_idle_timeout_ms: 50, ..S3ServerConfig::default() };
    let server = Server::start_with(config).await;
    server.put("/bucket", "").await.expect(200, "");
    let bytes = put("hello").unsigned("connection", "close").bytes(&server.address.to_string());
    let mut stream = server.connect().await;
    stream.write_all(&bytes[..bytes.len() - 1]).await.unwrap();
    Response::read(&mut stream).await.expect(400, "RequestTimeout");
    assert_nothing_stored(&server).await;
}
