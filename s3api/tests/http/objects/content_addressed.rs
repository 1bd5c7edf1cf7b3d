//! Writes to content-addressed buckets, in which every key ends in the SHA-256 of its object
//! (`docs/use/content-addressed-buckets.md`). The tests check that a successful GET returns bytes that hash to the key
//! (claim A1 in `docs/design/claims.md`).

use base64_simd::STANDARD;
use serde_json::json;
use sha2::{Digest, Sha256};
use trellis_s3api::checksum::{Algorithm, Checksum};
use trellis_s3api::front::S3ServerConfig;
use trellis_s3api::object::hex;

use super::send;
use crate::common::{GUEST, Request, Response, Server};
use crate::forms;
use crate::permissions::condition_keys::set_policy;
use crate::settings::websites::Site;

const HEADER: &str = "x-trellis-content-addressed";
const SHARED: &str = "max-age=31536000, immutable";
const PRIVATE: &str = "private, max-age=31536000, immutable";
const DELETE: &str = "<Delete><Object><Key>KEY</Key></Object></Delete>";

/// A server with a content-addressed bucket named `bucket`.
async fn start(kind: &str) -> Server {
    let server = Server::start_with(S3ServerConfig::default()).await;
    let created = create(&server, "/bucket", kind).await;
    assert_eq!((created.status, created.header(HEADER)), (200, Some(kind)));
    server
}

async fn create(server: &Server, path: &str, kind: &str) -> Response {
    send(server, "PUT", path, &[(HEADER, kind)]).await
}

fn hash(content: impl AsRef<[u8]>) -> String {
    hex(&Sha256::digest(content))
}

fn path_of(content: impl AsRef<[u8]>) -> String {
    format!("/bucket/blobs/{}", hash(content))
}

/// Requests that upload `content` to `path`, each of which is valid in an ordinary bucket.
fn uploads(server: &Server, path: &str, content: &str) -> Vec<Request> {
    let put = Request::new("PUT", path).body(content);
    let unsigned = put.clone().hash("UNSIGNED-PAYLOAD");
    let checksum = |algorithm| Checksum::of(algorithm, content.as_bytes()).to_base64();
    let crc = checksum(Algorithm::Crc32);
    let streaming = |kind: &str, trailer| put.clone().hash(kind).chunked(server, 10_000, trailer);
    vec![
        put.clone(),
        unsigned.clone(),
        unsigned.clone().header("content-md5", checksum(Algorithm::Md5)),
        unsigned.clone().header("x-amz-checksum-sha256", checksum(Algorithm::Sha256)),
        unsigned.header("x-amz-server-side-encryption", "AES256"),
        streaming("STREAMING-AWS4-HMAC-SHA256-PAYLOAD", None),
        streaming("STREAMING-UNSIGNED-PAYLOAD-TRAILER", Some(("x-amz-checksum-crc32", &crc))),
        put.clone().presigned(server, 60),
        forms::signed_form(&[("key", path.strip_prefix("/bucket/").unwrap())], "", content),
    ]
}

#[tokio::test]
async fn every_kind_of_upload_must_hash_to_its_key() {
    let server = start("allow-delete").await;
    for content in [String::new(), "hello".to_owned(), "large ".repeat(30_000)] {
        let path = path_of(&content);
        let other = format!("{content}!");
        for (matching, mismatched) in uploads(&server, &path, &content).into_iter().zip(uploads(&server, &path, &other))
        {
            let rejected = mismatched.clone().send(&server).await;
            rejected.expect(400, "BadDigest");
            assert!(rejected.text().contains(&hash(&other)));
            assert_eq!(server.head(&path).await.status, 404);

            let accepted = matching.send(&server).await;
            assert!(accepted.status < 300, "{}", accepted.text());
            mismatched.send(&server).await.expect(400, "BadDigest");
            assert!(server.get(&path).await.text() == content);
            assert_eq!(server.delete(&path).await.status, 204);
        }
    }
}

#[tokio::test]
async fn declared_hash_does_not_replace_verification() {
    let server = start("true").await;
    let put = Request::new("PUT", &path_of("hello")).body("forged");
    let signed = put.clone().hash(&hash("hello")).send(&server).await;
    signed.expect(400, "XAmzContentSHA256Mismatch");
    let declared = put.header("x-amz-checksum-sha256", STANDARD.encode_to_string(Sha256::digest("hello")));
    declared.send(&server).await.expect(400, "BadDigest");
    assert_eq!(server.head(&path_of("hello")).await.status, 404);
}

#[tokio::test]
async fn impossible_key_is_rejected_before_the_body_is_requested() {
    let server = start("true").await;
    for key in ["hello.txt".to_owned(), hash("hello").to_uppercase(), hash("hello") + ".txt"] {
        let put = Request::new("PUT", &format!("/bucket/{key}")).hash("UNSIGNED-PAYLOAD");
        let waiting = put.unsigned("content-length", "5").unsigned("expect", "100-continue");
        waiting.send(&server).await.expect(400, "InvalidArgument");
    }
}

#[tokio::test]
async fn creation_is_reported_and_cannot_be_changed_by_repeating_it() {
    let server = start("true").await;
    server.put("/plain", "").await.expect(200, "");
    create(&server, "/bucket", "TRUE").await.expect(200, "");
    server.put("/bucket", "").await.expect(200, "");
    for (path, kind) in [("/bucket", "allow-delete"), ("/plain", "true")] {
        create(&server, path, kind).await.expect(409, "BucketAlreadyOwnedByYou");
    }
    assert_eq!(server.head("/bucket").await.header(HEADER), Some("true"));
    assert_eq!(server.head("/plain").await.header(HEADER), None);

    create(&server, "/new", "yes").await.expect(400, "InvalidArgument");
    let locked = [(HEADER, "true"), ("x-amz-bucket-object-lock-enabled", "true")];
    send(&server, "PUT", "/new", &locked).await.expect(409, "InvalidBucketState");
    assert_eq!(server.head("/new").await.status, 404);
}

#[tokio::test]
async fn copy_needs_a_verified_source_with_the_same_hash() {
    let server = start("true").await;
    create(&server, "/second", "allow-delete").await.expect(200, "");
    server.put("/plain", "").await.expect(200, "");
    let hello = hash("hello");
    let other = hash("other");
    server.put(&format!("/bucket/{hello}"), "hello").await.expect(200, "");
    server.put(&format!("/plain/{hello}"), "forged").await.expect(200, "");
    for (from, to, status, code) in [
        ("plain", format!("/bucket/a/{hello}"), 400, "InvalidRequest"),
        ("bucket", format!("/bucket/{other}"), 400, "BadDigest"),
        ("bucket", format!("/second/{other}"), 400, "BadDigest"),
        ("bucket", "/bucket/name".to_owned(), 400, "InvalidArgument"),
        ("bucket", format!("/bucket/a/{hello}"), 200, ""),
        ("bucket", format!("/second/{hello}"), 200, ""),
        ("bucket", "/plain/name".to_owned(), 200, ""),
    ] {
        let source = format!("{from}/{hello}");
        let copied = send(&server, "PUT", &to, &[("x-amz-copy-source", &source)]).await;
        copied.expect(status, code);
        assert_eq!(server.get(&to).await.text() == "hello", status == 200, "{to}");
    }
}

#[tokio::test]
async fn customer_key_cannot_lock_out_other_readers() {
    let server = start("true").await;
    let path = path_of("hello");
    server.put(&path, "hello").await.expect(200, "");
    let put = Request::new("PUT", &path).body("hello");
    let copy = Request::new("PUT", &path).header("x-amz-copy-source", &path);
    for request in [put, copy] {
        let prefix = "x-amz-server-side-encryption-customer";
        let md5 = Checksum::of(Algorithm::Md5, &[7; 32]).to_base64();
        let request = request
            .header(&format!("{prefix}-algorithm"), "AES256")
            .header(&format!("{prefix}-key"), STANDARD.encode_to_string([7; 32]))
            .header(&format!("{prefix}-key-md5"), md5);
        let rejected = request.send(&server).await;
        rejected.expect(400, "InvalidRequest");
        assert!(rejected.text().contains("SSE-C"));
    }
    assert_eq!(server.get(&path).await.text(), "hello");
}

#[tokio::test]
async fn multipart_uploads_versioning_and_object_lock_are_rejected() {
    let server = start("allow-delete").await;
    let upload = server.post(&format!("{}?uploads", path_of("hello")), "").await;
    upload.expect(400, "InvalidRequest");
    assert!(upload.text().contains("multipart_threshold"));
    let versioning = |status| format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
    for (path, document) in [
        ("/bucket?versioning", versioning("Enabled")),
        ("/bucket?versioning", versioning("Suspended")),
        ("/bucket?object-lock", lock.to_owned()),
    ] {
        let rejected = server.put(path, document).await;
        rejected.expect(409, "InvalidBucketState");
        assert!(rejected.text().contains("content-addressed"));
    }
}

#[tokio::test]
async fn deletion_and_expiration_need_allow_delete() {
    let rule = |action: &str| {
        format!(
            "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/>{action}</Rule></LifecycleConfiguration>"
        )
    };
    let expire = rule("<Expiration><Days>1</Days></Expiration>");
    let abort = rule(
        "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>",
    );
    let path = path_of("hello");
    let batch = DELETE.replace("KEY", &format!("blobs/{}", hash("hello")));

    let server = start("true").await;
    server.put(&path, "hello").await.expect(200, "");
    for target in [path.clone(), format!("{path}?versionId=null")] {
        let denied = server.delete(&target).await;
        denied.expect(403, "AccessDenied");
        assert!(denied.text().contains("does not allow deletion"));
    }
    let by_guest = Request::new("DELETE", &path).with(|request| request.key = GUEST.to_owned());
    assert!(!by_guest.send(&server).await.text().contains("content-addressed"));
    let denied = server.post("/bucket?delete", batch.clone()).await;
    assert_eq!(denied.elements("Code"), ["AccessDenied"]);
    let expiring = server.put("/bucket?lifecycle", expire.clone()).await;
    expiring.expect(409, "InvalidBucketState");
    server.put("/bucket?lifecycle", abort).await.expect(200, "");
    server.delete("/bucket").await.expect(409, "BucketNotEmpty");
    assert_eq!(server.get(&path).await.text(), "hello");

    let server = start("allow-delete").await;
    server.put(&path, "hello").await.expect(200, "");
    server.put("/bucket?lifecycle", expire).await.expect(200, "");
    assert!(server.post("/bucket?delete", batch).await.elements("Code").is_empty());
    assert_eq!(server.delete("/bucket").await.status, 204);
}

#[tokio::test]
async fn shared_caches_may_store_only_what_every_anonymous_caller_gets() {
    let server = start("true").await;
    let path = path_of("hello");
    server.put(&path, "hello").await.expect(200, "");
    let caching = async |request: Request| {
        let response = request.send(&server).await;
        response.expect(200, "");
        response.header("cache-control").unwrap().to_owned()
    };
    for method in ["GET", "HEAD"] {
        assert_eq!(caching(Request::new(method, &path)).await, PRIVATE);
        assert_eq!(caching(Request::new(method, &path).presigned(&server, 60)).await, PRIVATE);
    }
    for (condition, expected) in [
        (json!({}), SHARED),
        (json!({"Bool": {"aws:SecureTransport": "false"}}), SHARED),
        (json!({"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}), PRIVATE),
        (json!({"DateLessThan": {"aws:CurrentTime": "2200-01-01"}}), PRIVATE),
    ] {
        let statement = json!({"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
            "Resource": "arn:aws:s3:::bucket/*", "Condition": condition});
        set_policy(&server, statement).await;
        assert_eq!(caching(Request::new("GET", &path).anonymous()).await, expected, "{condition}");
    }
}

#[tokio::test]
async fn a_website_marks_a_page_as_immutable_only_under_its_hash() {
    let server = start("true").await;
    let key = hash("page");
    server.put(&format!("/bucket/{key}"), "page").await.expect(200, "");
    let documents =
        format!("<IndexDocument><Suffix>{key}</Suffix></IndexDocument><ErrorDocument><Key>{key}</Key></ErrorDocument>");
    let site = Site::without_pages(server, &documents).await;
    for (path, status, expected) in [
        (format!("/{key}"), 200, SHARED),
        ("/".to_owned(), 200, "no-cache"),
        (format!("/{}", hash("not uploaded yet")), 404, "no-cache"),
    ] {
        let response = site.send("GET", "bucket.localhost", &path, &[]).await;
        assert_eq!((response.status, response.header("cache-control")), (status, Some(expected)));
        assert_eq!(response.text(), "page");
    }
}
