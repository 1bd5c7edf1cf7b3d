//! Authentication, and the error for each way in which it can fail.

use trellis_s3api::bucket::{Access, AccessKey, BucketName};
use trellis_s3api::front::S3ServerConfig;

use crate::common::{GUEST, Request, Response, Server};

#[tokio::test]
async fn each_authentication_failure_has_its_error_code() {
    let server = Server::start().await;
    let get = || Request::new("GET", "/bucket");
    get().send(&server).await.expect(200, "");
    get().anonymous().send(&server).await.expect(403, "AccessDenied");
    get().with(|request| request.secret.push('x')).send(&server).await.expect(403, "SignatureDoesNotMatch");
    get().with(|request| request.key = "nobody".to_owned()).send(&server).await.expect(403, "InvalidAccessKeyId");
    let wrong_region = get().with(|request| request.region = "eu-west-1".to_owned()).send(&server).await;
    wrong_region.expect(400, "AuthorizationHeaderMalformed");
    assert_eq!(wrong_region.element("Region").as_deref(), Some("us-east-1"));
    get().header("x-amz-security-token", "token").send(&server).await.expect(400, "InvalidToken");
    get().hash("nonsense").send(&server).await.expect(400, "InvalidArgument");
    get().hash("STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD").send(&server).await.expect(501, "NotImplemented");
    get().unsigned("x-amz-acl", "private").send(&server).await.expect(403, "AccessDenied");
    let scheme = |value: &str| get().anonymous().unsigned("authorization", value);
    scheme("Digest key").send(&server).await.expect(400, "InvalidRequest");
    scheme("AWS key").send(&server).await.expect(400, "InvalidArgument");
    // A request without a date could be replayed at any time.
    scheme("AWS key:signature").send(&server).await.expect(403, "AccessDenied");
    scheme("AWS4-HMAC-SHA256 nonsense").send(&server).await.expect(400, "AuthorizationHeaderMalformed");
    let no_scope = "AWS4-HMAC-SHA256 Credential=key, SignedHeaders=host, Signature=00";
    scheme(no_scope).send(&server).await.expect(400, "AuthorizationHeaderMalformed");
}

#[tokio::test]
async fn clock_skew_is_limited_to_15_minutes() {
    let server = Server::start().await;
    let signed_at = |date: &str| Request::new("GET", "/bucket").with(|request| request.date = date.to_owned());
    signed_at("20130524T001500Z").send(&server).await.expect(200, "");
    signed_at("20130523T234500Z").send(&server).await.expect(200, "");
    signed_at("20130524T001501Z").send(&server).await.expect(403, "RequestTimeTooSkewed");
    let late = signed_at("20130523T234459Z").send(&server).await;
    late.expect(403, "RequestTimeTooSkewed");
    assert_eq!(late.element("MaxAllowedSkewMilliseconds").as_deref(), Some("900000"));
    signed_at("20130524Tnonsense").send(&server).await.expect(403, "AccessDenied");
}

#[tokio::test]
async fn presigned_requests_expire() {
    let server = Server::start().await;
    server.put("/bucket/key", "hello").await.expect(200, "");
    let get = |path: &str| Request::new("GET", path);
    let response = get("/bucket/key").presigned(&server, 60).send(&server).await;
    assert_eq!((response.status, response.text().as_str()), (200, "hello"));
    let typed = "/bucket/key?response-content-type=text%2Fx&response-cache-control=none";
    let response = get(typed).presigned(&server, 604_800).send(&server).await;
    assert_eq!((response.header("content-type"), response.header("cache-control")), (Some("text/x"), Some("none")));
    let over_a_week = get("/bucket/key").presigned(&server, 604_801).send(&server).await;
    over_a_week.expect(400, "AuthorizationQueryParametersError");
    let negative = get("/bucket/key").presigned(&server, -1).send(&server).await;
    negative.expect(400, "AuthorizationQueryParametersError");
    let old = || get("/bucket/key").with(|request| request.date = "20130523T235000Z".to_owned());
    let zero_lifetime = get("/bucket/key").presigned(&server, 0).send(&server).await;
    zero_lifetime.expect(403, "AccessDenied");
    old().presigned(&server, 600).send(&server).await.expect(200, "");
    let expired = old().presigned(&server, 599).send(&server).await;
    expired.expect(403, "AccessDenied");
    assert_eq!(expired.element("Message").as_deref(), Some("Request has expired"));
    let early = get("/bucket/key").with(|request| request.date = "20130524T010000Z".to_owned());
    early.presigned(&server, 600).send(&server).await.expect(403, "AccessDenied");
    let put = Request::new("PUT", "/bucket/new").body("new").presigned(&server, 60).send(&server).await;
    put.expect(200, "");
    assert_eq!(server.get("/bucket/new").await.text(), "new");
    // The signature covers the method and every parameter.
    let altered = get("/bucket/key").presigned(&server, 60).with(|request| request.method = "DELETE".to_owned());
    altered.send(&server).await.expect(403, "SignatureDoesNotMatch");
    let extra_parameter =
        get("/bucket/key").presigned(&server, 60).with(|request| request.path.push_str("&versionId=null"));
    extra_parameter.send(&server).await.expect(403, "SignatureDoesNotMatch");
    let signed_twice = get("/bucket/key").presigned(&server, 60).unsigned("authorization", "AWS4-HMAC-SHA256 x");
    signed_twice.send(&server).await.expect(400, "InvalidArgument");
}

#[tokio::test]
async fn headers_in_a_presigned_query_count_as_headers() {
    let server = Server::start().await;
    let put = |path: &str| Request::new("PUT", path).body("hello").presigned(&server, 60);
    put("/bucket/key?x-amz-object-lock-event-hold=ON").send(&server).await.expect(501, "NotImplemented");
    put("/bucket/key?x-amz-checksum-crc32=AAAAAQ%3D%3D").send(&server).await.expect(400, "BadDigest");
    // SDKs presign the checksum of an empty body when they do not know the body, so that value is ignored.
    put("/bucket/key?x-amz-checksum-crc32=AAAAAA%3D%3D&x-amz-sdk-checksum-algorithm=CRC32")
        .send(&server)
        .await
        .expect(200, "");
    put("/bucket/key?x-amz-meta-colour=green").send(&server).await.expect(200, "");
    assert_eq!(server.head("/bucket/key").await.header("x-amz-meta-colour"), Some("green"));
}

/// Signs a request and replaces `from` with `to` before sending it, as a proxy might.
pub(crate) async fn send_modified(server: &Server, request: Request, from: &str, to: &str) -> Response {
    let bytes = request.unsigned("connection", "close").bytes(&server.address.to_string());
    let text = String::from_utf8(bytes).unwrap();
    assert!(text.contains(from), "{text}");
    let mut stream = server.connect().await;
    let text = text.replacen(from, to, 1);
    tokio::io::AsyncWriteExt::write_all(&mut stream, text.as_bytes()).await.unwrap();
    Response::read(&mut stream).await
}

#[tokio::test]
async fn proxy_may_strip_a_signed_expect_header() {
    let server = Server::start().await;
    let put = || Request::new("PUT", "/bucket/key").header("expect", "100-continue").body("hello");
    let proxied = send_modified(&server, put(), "expect: 100-continue\r\n", "").await;
    proxied.expect(200, "");
    let altered = put().header("x-other", "1");
    let proxied = send_modified(&server, altered, "x-other: 1\r\n", "").await;
    proxied.expect(403, "SignatureDoesNotMatch");
}

#[tokio::test]
async fn signature_normalises_white_space_in_headers() {
    let server = Server::start().await;
    let get = |value: &str| Request::new("GET", "/bucket").header("x-given", value);
    for sent in ["a b c", "  a  b   c ", "a\tb \t c", "\ta b\tc\t"] {
        let response = send_modified(&server, get("a b c"), "x-given: a b c", &format!("x-given: {sent}")).await;
        assert_eq!(response.status, 200, "{sent:?}: {}", response.text());
    }
    // The AWS SDK for Go does not normalise tabs when it signs.
    get("a\tb").send(&server).await.expect(200, "");
    let response = send_modified(&server, get("a b c"), "x-given: a b c", "x-given: ab c").await;
    response.expect(403, "SignatureDoesNotMatch");
}

#[tokio::test]
async fn only_the_owner_and_grantees_can_access_a_bucket() {
    let server = Server::start().await;
    server.put("/bucket/key", "hello").await.expect(200, "");
    let as_guest = |method: &str, path: &str| Request::new(method, path).with(|request| request.key = GUEST.to_owned());
    for (method, path) in [("GET", "/bucket"), ("GET", "/bucket/key"), ("PUT", "/bucket/key"), ("DELETE", "/bucket")] {
        as_guest(method, path).send(&server).await.expect(403, "AccessDenied");
    }
    as_guest("PUT", "/other").send(&server).await.expect(403, "AccessDenied");
    assert!(as_guest("GET", "/").send(&server).await.elements("Name").is_empty());
    let name = BucketName::parse("bucket").unwrap();
    let guest = AccessKey(GUEST.to_owned());
    server.store.grant(&name, &guest, Access::Read).unwrap();
    assert_eq!(as_guest("GET", "/bucket/key").send(&server).await.text(), "hello");
    assert_eq!(as_guest("GET", "/").send(&server).await.elements("Name"), ["bucket"]);
    as_guest("PUT", "/bucket/key").send(&server).await.expect(403, "AccessDenied");
    let expecting_owner = |owner: &str| Request::new("GET", "/bucket").header("x-amz-expected-bucket-owner", owner);
    expecting_owner(crate::common::KEY).send(&server).await.expect(200, "");
    expecting_owner("somebody").send(&server).await.expect(403, "AccessDenied");
}

#[tokio::test]
async fn configured_region_and_domain_apply() {
    let config = S3ServerConfig {
        region: "garden".to_owned(),
        domain: Some("s3.example.com".to_owned()),
        ..S3ServerConfig::default()
    };
    let server = Server::start_with(config).await;
    let request =
        |method: &str, path: &str| Request::new(method, path).with(|request| request.region = "garden".to_owned());
    request("PUT", "/bucket").send(&server).await.expect(200, "");
    request("PUT", "/bucket").send(&server).await.expect(409, "BucketAlreadyOwnedByYou");
    let location = request("GET", "/bucket?location").send(&server).await;
    assert!(location.text().contains(">garden</LocationConstraint>"), "{}", location.text());
    assert_eq!(request("HEAD", "/bucket").send(&server).await.header("x-amz-bucket-region"), Some("garden"));
    let other_region =
        "<CreateBucketConfiguration><LocationConstraint>eu</LocationConstraint></CreateBucketConfiguration>";
    let rejected = request("PUT", "/other").body(other_region).send(&server).await;
    rejected.expect(400, "IllegalLocationConstraintException");
    let bytes = request("PUT", "/key").body("hello").unsigned("connection", "close").bytes("bucket.s3.example.com");
    let mut stream = server.connect().await;
    tokio::io::AsyncWriteExt::write_all(&mut stream, &bytes).await.unwrap();
    Response::read(&mut stream).await.expect(200, "");
    assert_eq!(request("GET", "/bucket/key").send(&server).await.text(), "hello");
}
