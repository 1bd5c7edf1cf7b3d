//! Setting and enforcing bucket policies and Block Public Access.

use base64_simd::STANDARD;
use trellis_s3api::bucket::{Access, AccessKey, BucketName};
use trellis_testkit::sign::sign_version_2;

use crate::common::{GUEST, KEY, Request, Response, SECRET, Server};
use crate::forms::{form, signed_form};

pub(crate) async fn guest(server: &Server, method: &str, path: &str) -> Response {
    by_guest(Request::new(method, path)).send(server).await
}

pub(crate) fn by_guest(request: Request) -> Request {
    request.with(|request| request.key = GUEST.to_owned())
}

pub(crate) async fn anonymous(server: &Server, method: &str, path: &str) -> Response {
    Request::new(method, path).anonymous().send(server).await
}

pub(crate) fn with_acl(method: &str, path: &str, acl: &str) -> Request {
    Request::new(method, path).body("hello").header("x-amz-acl", acl)
}

/// A policy with one statement that applies to all principals, the bucket and its objects.
fn policy(effect: &str, actions: &str, condition: &str) -> String {
    format!(
        "{{\"Version\": \"2012-10-17\", \"Statement\": {{\"Effect\": \"{effect}\", \"Principal\": \"*\", \"Action\": {actions},
          \"Resource\": [\"arn:aws:s3:::bucket\", \"arn:aws:s3:::bucket/*\"], \"Condition\": {{{condition}}}}}}}"
    )
}

pub(crate) fn xml(root: &str, content: &str) -> String {
    format!("<{root} xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{content}</{root}>")
}

#[tokio::test]
async fn policy_grants_access_and_is_returned_verbatim() {
    let server = Server::start().await;
    server.put("/bucket/key", "hello").await.expect(200, "");
    server.get("/bucket?policy").await.expect(404, "NoSuchBucketPolicy");
    server.get("/bucket?policyStatus").await.expect(404, "NoSuchBucketPolicy");
    let text = format!("\u{feff}{}", policy("Allow", "\"s3:GetObject\"", "").replace('\n', "\r\n"));
    server.put("/bucket?policy", text.clone()).await.expect(204, "");
    assert_eq!(server.get("/bucket?policy").await.text(), text);
    let status = server.get("/bucket?policyStatus").await;
    assert_eq!(status.element("IsPublic").as_deref(), Some("true"));
    assert_eq!(anonymous(&server, "GET", "/bucket/key").await.text(), "hello");
    for (method, path) in [
        ("GET", "/bucket/none"),
        ("GET", "/bucket"),
        ("GET", "/bucket?policy"),
        ("PUT", "/bucket/key"),
        ("DELETE", "/bucket/key"),
        ("DELETE", "/bucket?policy"),
    ] {
        anonymous(&server, method, path).await.expect(403, "AccessDenied");
    }
    server.delete("/bucket?policy").await.expect(204, "");
    anonymous(&server, "GET", "/bucket/key").await.expect(403, "AccessDenied");
}

#[tokio::test]
async fn invalid_policy_is_rejected_and_changes_nothing() {
    let server = Server::start().await;
    let valid = policy("Allow", "\"s3:GetObject\"", "");
    server.put("/bucket?policy", valid.clone()).await.expect(204, "");
    for (invalid, cause) in [
        (valid.replace("GetObject", "GetObjekt"), "s3:GetObjekt"),
        (valid.replace("\"*\"", "{\"AWS\": \"arn:aws:iam::1:user/nobody\"}"), "nobody"),
        (valid.replace("bucket/*", "other/*"), "other/*"),
        (valid.replace("2012-10-17", "2012-10-18"), "2012-10-18"),
        ("{".to_owned(), "JSON"),
        (String::new(), "JSON"),
    ] {
        let response = server.put("/bucket?policy", invalid).await;
        response.expect(400, "MalformedPolicy");
        assert!(response.element("Message").unwrap().contains(cause), "{}", response.text());
    }
    assert_eq!(server.get("/bucket?policy").await.text(), valid);
}

#[tokio::test]
async fn policy_can_refer_to_an_access_key_by_name() {
    let server = Server::start().await;
    server.put("/bucket/key", "hello").await.expect(200, "");
    let store = &*server.store;
    store.name_key(GUEST, "anna b");
    let policy_for =
        |name: &str| policy("Allow", "\"s3:GetObject\"", "").replace("\"*\"", &format!("{{\"AWS\": \"{name}\"}}"));
    let policy_by_name = policy_for("arn:aws:iam:::user/anna b");
    server.put("/bucket?policy", policy_by_name.clone()).await.expect(204, "");
    assert_eq!(server.get("/bucket?policy").await.text(), policy_by_name);
    guest(&server, "GET", "/bucket/key").await.expect(200, "");
    // A name in a policy refers to the access key that had that name when the policy was set.
    store.name_key(KEY, "anna b");
    guest(&server, "GET", "/bucket/key").await.expect(200, "");
    server.put("/bucket?policy", policy_by_name).await.expect(400, "MalformedPolicy");
    // Names have no effect once the policy no longer uses them.
    server.put("/bucket?policy", policy_for(KEY)).await.expect(204, "");
    guest(&server, "GET", "/bucket/key").await.expect(403, "AccessDenied");
}

#[tokio::test]
async fn policy_with_key_ids_is_set_only_if_its_names_have_them() {
    let server = Server::start().await;
    server.store.name_key(GUEST, "anna");
    let text = policy("Allow", "\"s3:GetObject\"", "").replace("\"*\"", "{\"AWS\": \"anna\"}");
    let document = |id: &str| serde_json::json!({"policy": text, "key_ids": {"anna": id}});
    let inspecting = |method| Request::new(method, "/bucket?policy").header("x-trellis-inspect", "true");
    for rejected in [document(KEY).to_string(), text.clone()] {
        let response = inspecting("PUT").body(rejected).send(&server).await;
        response.expect(400, "MalformedPolicy");
    }
    server.get("/bucket?policy").await.expect(404, "NoSuchBucketPolicy");
    let response = inspecting("PUT").body(document(GUEST).to_string()).send(&server).await;
    response.expect(204, "");
    assert_eq!(server.get("/bucket?policy").await.text(), text);
    let reported = inspecting("GET").send(&server).await.text();
    assert_eq!(reported.parse::<serde_json::Value>().unwrap(), document(GUEST));
    by_guest(inspecting("GET")).send(&server).await.expect(403, "AccessDenied");
}

#[tokio::test]
async fn conditions_are_evaluated_on_the_received_request() {
    let server = Server::start().await;
    server.put("/bucket/public/a", "hello").await.expect(200, "");
    let set = async |text: String| server.put("/bucket?policy", text).await.expect(204, "");
    let matching_conditions = "\"IpAddress\": {\"aws:SourceIp\": \"127.0.0.0/8\"}, \"Bool\": {\"aws:SecureTransport\": \"false\"},
                \"DateLessThan\": {\"aws:CurrentTime\": \"2013-05-25\"}, \"StringEquals\": {\"s3:authType\": \"REST-HEADER\"}";
    set(policy("Allow", "\"s3:*\"", matching_conditions)).await;
    guest(&server, "GET", "/bucket/public/a").await.expect(200, "");
    anonymous(&server, "GET", "/bucket/public/a").await.expect(403, "AccessDenied");
    let presigned = by_guest(Request::new("GET", "/bucket/public/a")).presigned(&server, 60);
    presigned.send(&server).await.expect(403, "AccessDenied");
    set(policy("Allow", "\"s3:*\"", &matching_conditions.replace("127.", "10."))).await;
    guest(&server, "GET", "/bucket/public/a").await.expect(403, "AccessDenied");

    // Permission to list a prefix reveals which keys are missing under that prefix, but not elsewhere.
    set(policy("Allow", "\"s3:ListBucket\"", "\"StringLike\": {\"s3:prefix\": \"public/*\"}")).await;
    guest(&server, "GET", "/bucket?prefix=public%2F").await.expect(200, "");
    guest(&server, "GET", "/bucket?prefix=private%2F").await.expect(403, "AccessDenied");
    assert_eq!(guest(&server, "HEAD", "/bucket/public/none").await.status, 404);
    assert_eq!(guest(&server, "HEAD", "/bucket/private/none").await.status, 403);
    assert_eq!(guest(&server, "HEAD", "/bucket/public/a").await.status, 403);

    // A `Deny` also applies to the owner, who can always delete the policy.
    set(policy("Deny", "\"s3:*\"", "\"Bool\": {\"aws:SecureTransport\": false}")).await;
    server.get("/bucket/public/a").await.expect(403, "AccessDenied");
    server.delete("/bucket").await.expect(403, "AccessDenied");
    server.delete("/bucket?policy").await.expect(204, "");
    server.get("/bucket/public/a").await.expect(200, "");
}

#[tokio::test]
async fn each_object_of_a_batch_or_copy_is_authorised_separately() {
    let server = Server::start().await;
    for key in ["in/a", "in/b", "out/a"] {
        server.put(&format!("/bucket/{key}"), "hello").await.expect(200, "");
    }
    let policy_allowing = |actions| policy("Allow", actions, "").replace("bucket/*", "bucket/in/*");
    server.put("/bucket?policy", policy_allowing("\"s3:DeleteObject\"")).await.expect(204, "");
    let keys = "<Object><Key>in/a</Key></Object><Object><Key>out/a</Key></Object>";
    let delete = by_guest(Request::new("POST", "/bucket?delete")).body(xml("Delete", keys));
    let response = delete.send(&server).await;
    assert_eq!((response.status, response.elements("Key")), (200, vec!["in/a".to_owned(), "out/a".to_owned()]));
    assert_eq!(response.elements("Code"), ["AccessDenied"]);
    server.get("/bucket/out/a").await.expect(200, "");

    server.put("/guests", "").await.expect(200, "");
    let guests = BucketName::parse("guests").unwrap();
    let key = AccessKey(GUEST.to_owned());
    server.store.grant(&guests, &key, Access::ReadWrite).unwrap();
    let copy = async |from: &str, to: &str| {
        by_guest(Request::new("PUT", to).header("x-amz-copy-source", from)).send(&server).await
    };
    copy("/bucket/in/b", "/guests/b").await.expect(403, "AccessDenied");
    server.put("/bucket?policy", policy_allowing("[\"s3:GetObject\"]")).await.expect(204, "");
    copy("/bucket/in/b", "/guests/b").await.expect(200, "");
    copy("/bucket/out/a", "/guests/b").await.expect(403, "AccessDenied");
    copy("/guests/b", "/bucket/in/c").await.expect(403, "AccessDenied");
    server.put("/bucket?policy", policy_allowing("\"s3:PutObject\"")).await.expect(204, "");
    copy("/guests/b", "/bucket/in/c").await.expect(200, "");

    // Permission to write an object includes listing the parts of the caller's own uploads, and aborting them.
    let upload = guest(&server, "POST", "/bucket/in/d?uploads").await.element("UploadId").unwrap();
    let path = format!("/bucket/in/d?uploadId={upload}");
    guest(&server, "GET", &path).await.expect(200, "");
    guest(&server, "DELETE", &path).await.expect(204, "");
    guest(&server, "DELETE", &path).await.expect(404, "NoSuchUpload");
    let foreign = server.post("/bucket/in/d?uploads", "").await;
    let path = format!("/bucket/in/d?uploadId={}", foreign.element("UploadId").unwrap());
    for method in ["GET", "DELETE"] {
        guest(&server, method, &path).await.expect(403, "AccessDenied");
    }
    guest(&server, "GET", "/bucket?uploads").await.expect(403, "AccessDenied");
}

#[tokio::test]
async fn public_access_is_blocked_in_four_ways() {
    let server = Server::start().await;
    let path = "/bucket?publicAccessBlock";
    let set = async |name: &str| {
        let block = xml("PublicAccessBlockConfiguration", &format!("<{name}>true</{name}>"));
        server.put(path, block).await.expect(200, "");
        assert_eq!(server.get(path).await.element(name).as_deref(), Some("true"));
    };
    let read = policy("Allow", "\"s3:GetObject\"", "");
    server.get(path).await.expect(404, "NoSuchPublicAccessBlockConfiguration");
    server.put("/bucket/by-policy", "hello").await.expect(200, "");
    server.put("/bucket?policy", read.replace("bucket/*", "bucket/by-policy")).await.expect(204, "");
    with_acl("PUT", "/bucket/by-list", "public-read").send(&server).await.expect(200, "");
    let anonymous_statuses = async || {
        let by_policy = anonymous(&server, "GET", "/bucket/by-policy").await.status;
        (by_policy, anonymous(&server, "GET", "/bucket/by-list").await.status)
    };
    assert_eq!(anonymous_statuses().await, (200, 200));

    set("BlockPublicAcls").await;
    assert_eq!(anonymous_statuses().await, (200, 200));
    with_acl("PUT", "/bucket/new", "public-read").send(&server).await.expect(403, "AccessDenied");
    with_acl("PUT", "/bucket?acl", "public-read").body("").send(&server).await.expect(403, "AccessDenied");
    with_acl("PUT", "/bucket/new", "private").send(&server).await.expect(200, "");

    set("IgnorePublicAcls").await;
    assert_eq!(anonymous_statuses().await, (200, 403));
    with_acl("PUT", "/bucket/new", "public-read").send(&server).await.expect(200, "");

    set("BlockPublicPolicy").await;
    assert_eq!(anonymous_statuses().await, (200, 200));
    server.put("/bucket?policy", read.clone()).await.expect(403, "AccessDenied");
    let narrow = policy("Allow", "\"s3:GetObject\"", "\"IpAddress\": {\"aws:SourceIp\": \"127.0.0.1\"}");
    server.put("/bucket?policy", narrow).await.expect(204, "");
    assert_eq!(server.get("/bucket?policyStatus").await.element("IsPublic").as_deref(), Some("false"));
    server.delete(path).await.expect(204, "");
    server.put("/bucket?policy", read).await.expect(204, "");

    set("RestrictPublicBuckets").await;
    assert_eq!(anonymous_statuses().await, (403, 200));
    guest(&server, "GET", "/bucket/by-policy").await.expect(403, "AccessDenied");
    server.get("/bucket/by-policy").await.expect(200, "");
}

#[tokio::test]
async fn create_only_policy_prevents_overwrites() {
    let server = Server::start().await;
    let condition = "\"Null\": {\"s3:if-none-match\": \"true\"}, \"Bool\": {\"s3:ObjectCreationOperation\": \"true\"}";
    server.put("/bucket?policy", policy("Deny", "\"s3:PutObject\"", condition)).await.expect(204, "");
    let put = async |etag: &str| {
        let request = Request::new("PUT", "/bucket/key").header("if-none-match", etag);
        request.body("hello").send(&server).await
    };
    put("\"other\"").await.expect(403, "AccessDenied");
    put("*").await.expect(200, "");
    put("\"other\"").await.expect(403, "AccessDenied");
    put("*").await.expect(412, "PreconditionFailed");
}

#[tokio::test]
async fn deny_statements_cannot_be_bypassed() {
    let server = Server::start().await;
    let put = Request::new("PUT", "/bucket/key").header("x-amz-tagging", "hide=key");
    put.body("hello").send(&server).await.expect(200, "");
    let set = async |text: String| server.put("/bucket?policy", text).await.expect(204, "");

    // Addressing the null version does not bypass a `Deny`.
    set(policy("Deny", "[\"s3:GetObject\", \"s3:DeleteObject\", \"s3:PutObjectAcl\"]", "")).await;
    for (method, path) in [
        ("GET", "/bucket/key?versionId=null"),
        ("DELETE", "/bucket/key?versionId=null"),
        ("PUT", "/bucket/key?acl&versionId=null"),
    ] {
        let request = Request::new(method, path).send(&server).await;
        request.expect(403, "AccessDenied");
    }
    set(policy("Deny", "\"s3:DeleteObjectVersion\"", "")).await;
    let version = xml("Delete", "<Object><Key>key</Key><VersionId>null</VersionId></Object>");
    let response = Request::new("POST", "/bucket?delete").body(version).send(&server).await;
    assert_eq!(response.elements("Code"), ["AccessDenied"]);

    // A `Deny` also applies if it refers to object tags through a policy variable.
    let hidden = policy("Deny", "\"s3:GetObject\"", "");
    set(hidden.replace("bucket/*", "bucket/${s3:ExistingObjectTag/hide}")).await;
    server.get("/bucket/key").await.expect(403, "AccessDenied");
    let condition = "\"StringEquals\": {\"aws:UserAgent\": \"${s3:ExistingObjectTag/hide}\"}";
    set(policy("Deny", "\"s3:GetObject\"", condition)).await;
    server.get("/bucket/key").await.expect(200, "");
    let with_user_agent = Request::new("GET", "/bucket/key").header("user-agent", "key");
    with_user_agent.send(&server).await.expect(403, "AccessDenied");

    // A header that is too long to evaluate in bounded time causes a denial.
    let long = |length| Request::new("GET", "/bucket/key").header("user-agent", "a".repeat(length));
    long(8 << 10).send(&server).await.expect(200, "");
    long((8 << 10) + 1).send(&server).await.expect(403, "AccessDenied");
    let delete = Request::new("DELETE", "/bucket?policy").header("user-agent", "a".repeat(9 << 10));
    delete.send(&server).await.expect(204, "");
    long(9 << 10).send(&server).await.expect(200, "");
}

#[tokio::test]
async fn copy_is_authorised_by_its_source_and_tags() {
    let server = Server::start().await;
    let put = Request::new("PUT", "/bucket/in/a%20b").header("x-amz-tagging", "secret=yes");
    put.body("hello").send(&server).await.expect(200, "");
    server.put("/guests", "").await.expect(200, "");
    let guests = BucketName::parse("guests").unwrap();
    let key = AccessKey(GUEST.to_owned());
    server.store.grant(&guests, &key, Access::ReadWrite).unwrap();
    let copy = |directive: &str| {
        let request = Request::new("PUT", "/guests/copy").header("x-amz-copy-source", "/bucket/in/a+b?versionId=null");
        by_guest(request.header("x-amz-tagging-directive", directive))
    };

    // A copy needs permission to read the source's tags, unless it replaces them.
    let set = async |text: String| server.put("/bucket?policy", text).await.expect(204, "");
    set(policy("Allow", "\"s3:GetObject\"", "")).await;
    copy("COPY").send(&server).await.expect(403, "AccessDenied");
    copy("REPLACE").send(&server).await.expect(200, "");
    set(policy("Allow", "[\"s3:GetObject\", \"s3:GetObjectTagging\"]", "")).await;
    copy("COPY").send(&server).await.expect(200, "");

    // The destination's policy can deny a copy by its tags or by its source.
    let deny = async |action: &str, condition: &str| {
        let text = policy("Deny", action, condition).replace(":::bucket", ":::guests");
        server.put("/guests?policy", text).await.expect(204, "");
    };
    deny("\"s3:PutObjectTagging\"", "").await;
    copy("COPY").send(&server).await.expect(403, "AccessDenied");
    copy("REPLACE").send(&server).await.expect(200, "");
    let secret = "\"StringEquals\": {\"s3:RequestObjectTag/secret\": \"yes\"}";
    deny("\"s3:PutObject\"", secret).await;
    copy("COPY").send(&server).await.expect(403, "AccessDenied");
    copy("REPLACE").send(&server).await.expect(200, "");
    let other_source = "\"StringNotEquals\": {\"s3:x-amz-copy-source\": \"bucket/in/a b\"}";
    deny("\"s3:PutObject\"", other_source).await;
    copy("COPY").send(&server).await.expect(200, "");
    deny("\"s3:PutObject\"", &other_source.replace("a b", "a+b")).await;
    copy("COPY").send(&server).await.expect(403, "AccessDenied");
}

#[tokio::test]
async fn policy_can_deny_a_form_by_its_signature_version() {
    let server = Server::start().await;
    let document =
        "{\"expiration\": \"2013-05-24T01:00:00Z\", \"conditions\": [{\"bucket\": \"bucket\"}, {\"key\": \"a\"}]}";
    let document = STANDARD.encode_to_string(document);
    let fields = [
        ("key", "a"),
        ("AWSAccessKeyId", KEY),
        ("signature", &sign_version_2(SECRET, &document)),
        ("policy", &document),
    ];
    let version_2 = || form(&fields, b"hello");
    let version_4 = || signed_form(&[("key", "a")], "", "hello");
    let deny = async |version: &str| {
        let condition = format!("\"StringEquals\": {{\"s3:signatureversion\": \"{version}\"}}");
        let text = policy("Deny", "\"s3:PutObject\"", &condition);
        server.put("/bucket?policy", text).await.expect(204, "");
    };
    deny("AWS").await;
    version_2().send(&server).await.expect(403, "AccessDenied");
    version_4().send(&server).await.expect(204, "");
    deny("AWS4-HMAC-SHA256").await;
    version_2().send(&server).await.expect(204, "");
    version_4().send(&server).await.expect(403, "AccessDenied");
}

#[tokio::test]
async fn shared_caches_can_reuse_only_public_responses() {
    let server = Server::start().await;
    server.put("/bucket/a", "hello").await.expect(200, "");
    let get = || Request::new("GET", "/bucket/a");
    let by_address = r#""IpAddress": {"aws:SourceIp": "127.0.0.0/8"}"#;
    for (condition, request, expected) in [
        ("", get().anonymous(), [None, None]),
        ("", get(), [Some("Authorization"), None]),
        ("", Request::new("GET", "/bucket"), [Some("Authorization"), None]),
        ("", get().presigned(&server, 60), [None, Some("private")]),
        (by_address, get().anonymous(), [None, Some("private")]),
    ] {
        let policy = policy("Allow", "\"s3:GetObject\"", condition);
        server.put("/bucket?policy", policy).await.expect(204, "");
        let response = request.send(&server).await;
        response.expect(200, "");
        assert_eq!(["vary", "cache-control"].map(|name| response.header(name)), expected);
    }
}
