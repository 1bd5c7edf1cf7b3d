//! Every condition key, in an `Allow` and in a `Deny`.

use base64_simd::STANDARD;
use md5::{Digest as _, Md5};
use serde_json::{Value, json};
use trellis_s3api::bucket::{Access, BucketName};

use super::grant;
use super::policies::{by_guest, guest, xml};
use crate::common::{GUEST, NOW, Request, Server};

const SSE: &str = "x-amz-server-side-encryption";
const KEY_ID: &str = "x-amz-server-side-encryption-aws-kms-key-id";

/// A statement that applies to the guest, all actions, the bucket and its objects.
pub(crate) fn statement(effect: &str, condition: Value) -> Value {
    json!({"Effect": effect, "Principal": {"AWS": GUEST}, "Action": "s3:*",
        "Resource": ["arn:aws:s3:::bucket", "arn:aws:s3:::bucket/*"], "Condition": condition})
}

pub(crate) async fn set_policy(server: &Server, statements: Value) {
    let policy = json!({"Version": "2012-10-17", "Statement": statements});
    server.put("/bucket?policy", policy.to_string()).await.expect(204, "");
}

/// A server with the object `key`, on which the guest is named `anna`. For the effect `Deny`, the guest has full
/// access.
pub(crate) async fn server_for(effect: &str) -> Server {
    let server = Server::start().await;
    server.store.name_key(GUEST, "anna");
    let put = Request::new("PUT", "/bucket/key").header("x-amz-tagging", "color=red");
    put.body("hello").send(&server).await.expect(200, "");
    if effect == "Deny" {
        grant(&server, GUEST, Access::Full);
    }
    server
}

fn put(name: &str, value: &str) -> Request {
    Request::new("PUT", "/bucket/new").header(name, value)
}

fn tagging(key: &str, value: &str) -> Request {
    let tags = format!("<TagSet><Tag><Key>{key}</Key><Value>{value}</Value></Tag></TagSet>");
    Request::new("PUT", "/bucket/key?tagging").body(xml("Tagging", &tags))
}

fn with_customer_key(request: Request) -> Request {
    request
        .header(&format!("{SSE}-customer-algorithm"), "AES256")
        .header(&format!("{SSE}-customer-key"), STANDARD.encode_to_string([7; 32]))
        .header(&format!("{SSE}-customer-key-md5"), STANDARD.encode_to_string(Md5::digest([7; 32])))
}

/// Asserts that the request satisfies the condition with the first value and not with the second, under both effects.
async fn assert_condition(operator: &str, key: &str, [matching, other]: [&str; 2], request: &Request) {
    for (effect, value, is_allowed) in
        [("Allow", matching, true), ("Allow", other, false), ("Deny", matching, false), ("Deny", other, true)]
    {
        let server = server_for(effect).await;
        let mut statements = vec![statement(effect, json!({operator: {key: value}}))];
        if request.headers.iter().any(|(name, _)| name == "x-amz-copy-source") {
            let mut source = statement("Allow", json!({}));
            source["Action"] = json!("s3:GetObject*");
            statements.push(source);
        }
        set_policy(&server, json!(statements)).await;
        let response = by_guest(request.clone()).send(&server).await;
        let is_denied = response.text().contains("<Code>AccessDenied</Code>");
        let context = format!("{effect} {operator} {key} {value}: {}", response.text());
        assert_eq!(is_denied, !is_allowed, "{context}");
        assert!(is_denied || response.status < 300, "{context}");
    }
}

#[tokio::test]
async fn every_condition_key_applies_in_an_allow_and_in_a_deny() {
    let get = || Request::new("GET", "/bucket/key");
    let list = || Request::new("GET", "/bucket?delimiter=%2F&max-keys=5&prefix=a");
    let copy = || put("x-amz-copy-source", "/bucket/key");
    let delete = |entry: &str| {
        Request::new("POST", "/bucket?delete").body(xml("Delete", &format!("<Object><Key>key</Key>{entry}</Object>")))
    };
    let kms = |id: &str| put(SSE, "aws:kms").header(KEY_ID, id);
    let old = get().with(|request| request.date = "20130523T235900Z".to_owned());
    let now = NOW.to_string();
    let later = (NOW + 1).to_string();
    let arn = "arn:aws:iam::1:user/otto";
    let default_key = "arn:aws:kms:us-east-1:1:key/default";
    let equals = "StringEquals";
    let kms_key = format!("s3:{KEY_ID}");
    #[rustfmt::skip] // One line for each case.
    let cases = [
        ("DateLessThan", "aws:CurrentTime", ["2013-05-25", "2013-05-23"], get()),
        ("NumericEquals", "aws:EpochTime", [&now, &later], get()),
        ("ArnEquals", "aws:PrincipalArn", ["arn:aws:iam::1:user/anna", arn], get()),
        ("ArnEquals", "aws:PrincipalArn", ["arn:aws:iam::1:user/GUEST", arn], get()),
        ("ArnEquals", "aws:PrincipalArn", ["arn:aws:iam::anna:root", "arn:aws:iam::otto:root"], get()),
        ("ArnNotLike", "aws:PrincipalArn", [arn, "arn:aws:iam::*:user/an*"], get()),
        ("Bool", "aws:PrincipalIsAWSService", ["false", "true"], get()),
        (equals, "aws:PrincipalType", ["User", "Anonymous"], get()),
        ("Bool", "aws:SecureTransport", ["false", "true"], get()),
        ("IpAddress", "aws:SourceIp", ["127.0.0.0/8", "10.0.0.0/8"], get()),
        ("Bool", "aws:ViaAWSService", ["false", "true"], get()),
        (equals, "aws:userid", [GUEST, "anna"], get()),
        (equals, "aws:username", ["anna", "otto"], get()),
        (equals, "aws:username", [GUEST, "otto"], get()),
        ("StringNotEquals", "aws:username", ["otto", "anna"], get()),
        ("StringNotEquals", "aws:username", ["otto", GUEST], get()),
        (equals, "aws:Referer", ["a", "b"], get().header("referer", "a")),
        (equals, "aws:UserAgent", ["a", "b"], get().header("user-agent", "a")),
        // The TLS tests cover the values of this key.
        ("Null", "s3:TlsVersion", ["true", "false"], get()),
        (equals, "s3:authType", ["REST-HEADER", "POST"], get()),
        ("NumericGreaterThan", "s3:signatureAge", ["59000", "60000"], old),
        (equals, "s3:signatureversion", ["AWS4-HMAC-SHA256", "AWS"], Request::new("GET", "/bucket/key?AWSAccessKeyId=a")),
        (equals, "s3:x-amz-content-sha256", ["UNSIGNED-PAYLOAD", "x"], get().hash("UNSIGNED-PAYLOAD")),
        ("Bool", "s3:ObjectCreationOperation", ["true", "false"], Request::new("PUT", "/bucket/new")),
        ("Bool", "s3:ObjectCreationOperation", ["false", "true"], Request::new("POST", "/bucket/new?uploads")),
        (equals, "s3:ExistingObjectTag/color", ["red", "blue"], get()),
        (equals, "s3:ExistingObjectTag/color", ["red", "blue"], tagging("color", "blue")),
        (equals, "s3:RequestObjectTag/color", ["blue", "red"], put("x-amz-tagging", "color=blue")),
        (equals, "s3:RequestObjectTag/color", ["blue", "red"], tagging("color", "blue").header("x-amz-tagging", "color=red")),
        ("ForAnyValue:StringEquals", "s3:RequestObjectTagKeys", ["size", "color"], put("x-amz-tagging", "size=1")),
        ("ForAllValues:StringEquals", "s3:RequestObjectTagKeys", ["size", "color"], tagging("size", "1")),
        (equals, "s3:delimiter", ["/", "-"], list()),
        ("NumericLessThan", "s3:max-keys", ["6", "5"], list()),
        (equals, "s3:prefix", ["a", "b"], list()),
        (equals, "s3:prefix", ["a", "b"], Request::new("GET", "/bucket?prefix=a&versions")),
        (equals, "s3:versionid", ["null", "1"], Request::new("GET", "/bucket/key?versionId=null")),
        (equals, "s3:object-lock-legal-hold", ["OFF", "ON"], put("x-amz-object-lock-legal-hold", "OFF")),
        // The Object Lock tests cover the values of this key.
        ("Null", "s3:object-lock-mode", ["true", "false"], Request::new("PUT", "/bucket/new")),
        (equals, "s3:if-match", ["*", "x"], Request::new("PUT", "/bucket/key").header("if-match", "*")),
        (equals, "s3:if-match", ["*", "x"], Request::new("DELETE", "/bucket/key").header("if-match", "*")),
        (equals, "s3:if-match", ["*", "x"], delete("<ETag>*</ETag>").header("if-match", "x")),
        ("Null", "s3:if-none-match", ["false", "true"], put("if-none-match", "*")),
        (equals, "s3:x-amz-acl", ["public-read", "private"], put("x-amz-acl", "public-read").header("x-amz-tagging", "a=b")),
        (equals, "s3:x-amz-acl", ["private", "public-read"], Request::new("PUT", "/bucket?acl").header("x-amz-acl", "private")),
        ("StringLike", "s3:x-amz-copy-source", ["/bucket/k*", "other/*"], copy()),
        (equals, "s3:x-amz-grant-full-control", ["id=GUEST", "x"], put("x-amz-grant-full-control", "id=GUEST")),
        (equals, "s3:x-amz-grant-read", ["id=GUEST", "x"], put("x-amz-grant-read", "id=GUEST")),
        (equals, "s3:x-amz-grant-read-acp", ["id=GUEST", "x"], put("x-amz-grant-read-acp", "id=GUEST")),
        (equals, "s3:x-amz-grant-write", ["id=GUEST", "x"], Request::new("PUT", "/bucket?acl").header("x-amz-grant-write", "id=GUEST")),
        (equals, "s3:x-amz-grant-write-acp", ["id=GUEST", "x"], put("x-amz-grant-write-acp", "id=GUEST")),
        (equals, "s3:x-amz-metadata-directive", ["REPLACE", "COPY"], copy().header("x-amz-metadata-directive", "REPLACE")),
        (equals, "s3:x-amz-server-side-encryption", ["AES256", "aws:kms"], put(SSE, "AES256")),
        ("ArnEquals", &kms_key, [default_key, "arn:aws:kms:us-east-1:1:key/other"], kms(default_key)),
        ("ArnNotEquals", &kms_key, ["arn:aws:kms:us-east-1:1:key/other", default_key], kms("alias/default")),
        ("ArnLike", &kms_key, ["arn:aws:kms:*:1:key/*", "arn:aws:kms:*:2:key/*"], kms(default_key)),
        (equals, &kms_key, ["default", "other"], kms(default_key)),
        ("Null", "s3:x-amz-server-side-encryption-customer-algorithm", ["false", "true"], with_customer_key(Request::new("PUT", "/bucket/new"))),
        (equals, "s3:x-amz-storage-class", ["STANDARD_IA", "STANDARD"], put("x-amz-storage-class", "STANDARD_IA")),
        (equals, "s3:x-amz-website-redirect-location", ["/a", "/b"], put("x-amz-website-redirect-location", "/a")),
    ];
    for (operator, key, values, request) in &cases {
        assert_condition(operator, key, *values, request).await;
    }
}

#[tokio::test]
async fn object_ownership_condition_applies_when_a_bucket_is_recreated() {
    let server = Server::start().await;
    let condition = json!({"StringEquals": {"s3:x-amz-object-ownership": "ObjectWriter"}});
    let create = |ownership| Request::new("PUT", "/bucket").header("x-amz-object-ownership", ownership);
    let mut deny = statement("Deny", condition.clone());
    deny["Principal"] = json!("*");
    set_policy(&server, deny).await;
    create("ObjectWriter").send(&server).await.expect(403, "AccessDenied");
    create("BucketOwnerPreferred").send(&server).await.expect(200, "");
    let mut allow = statement("Allow", condition);
    allow["Action"] = json!("s3:CreateBucket");
    set_policy(&server, allow).await;
    let by_policy = by_guest(create("ObjectWriter")).send(&server).await;
    by_policy.expect(409, "BucketAlreadyOwnedByYou");
    let other = by_guest(create("BucketOwnerPreferred")).send(&server).await;
    other.expect(403, "AccessDenied");
}

#[tokio::test]
async fn username_variable_matches_both_the_key_name_and_the_key_id() {
    for (effect, element, own_status) in
        [("Allow", "Resource", 200), ("Deny", "Resource", 403), ("Deny", "NotResource", 200)]
    {
        let server = server_for(effect).await;
        let statement = json!({"Effect": effect, "Principal": "*", "Action": "s3:PutObject",
            element: "arn:aws:s3:::bucket/of/${aws:username}/*"});
        set_policy(&server, statement).await;
        // Another user's prefix gets the opposite status: 403 for 200, and 200 for 403.
        for (user, status) in [("anna", own_status), (GUEST, own_status), ("otto", 603 - own_status)] {
            let response = guest(&server, "PUT", &format!("/bucket/of/{user}/a")).await;
            assert_eq!(response.status, status, "{effect} {element} {user}");
        }
    }
}

#[tokio::test]
async fn existing_tags_grant_no_delete_but_still_protect_an_object() {
    for effect in ["Allow", "Deny"] {
        let server = server_for(effect).await;
        let condition = json!({"StringEquals": {"s3:ExistingObjectTag/color": "red"}});
        set_policy(&server, statement(effect, condition)).await;
        for method in ["PUT", "DELETE"] {
            guest(&server, method, "/bucket/key").await.expect(403, "AccessDenied");
        }
    }
}

#[tokio::test]
async fn parts_are_authorised_with_the_headers_of_their_upload() {
    let default_encryption = xml(
        "ServerSideEncryptionConfiguration",
        "<Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule>",
    );
    for (key, header, value) in [
        ("s3:x-amz-server-side-encryption", SSE, "AES256"),
        ("s3:x-amz-acl", "x-amz-acl", "private"),
        ("s3:x-amz-acl", "x-amz-acl", "public-read"),
        ("s3:x-amz-grant-read", "x-amz-grant-read", "id=\"GUEST\""),
        ("s3:x-amz-storage-class", "x-amz-storage-class", "STANDARD"),
        ("s3:x-amz-storage-class", "x-amz-storage-class", "STANDARD_IA"),
        ("s3:RequestObjectTag/color", "x-amz-tagging", "color=blue"),
    ] {
        for (effect, operator) in [("Allow", "StringEquals"), ("Deny", "StringNotEquals")] {
            let server = server_for(effect).await;
            // The bucket's default encryption does not satisfy a condition on the header.
            let encrypt = server.put("/bucket?encryption", default_encryption.clone()).await;
            encrypt.expect(200, "");
            let plain = server.post("/bucket/new?uploads", "").await.element("UploadId").unwrap();
            let mut writes = statement(effect, json!({operator: {key: value.trim_start_matches("color=")}}));
            writes["Action"] = json!("s3:Put*");
            let mut reads = statement("Allow", json!({}));
            reads["Action"] = json!("s3:GetObject");
            set_policy(&server, json!([writes, reads])).await;
            let send = async |request: Request| by_guest(request).send(&server).await;

            let forged = Request::new("PUT", &format!("/bucket/new?partNumber=1&uploadId={plain}"));
            send(forged.header(header, value)).await.expect(403, "AccessDenied");
            let created = send(Request::new("POST", "/bucket/new?uploads").header(header, value)).await;
            let id = created.element("UploadId").unwrap();
            let part = Request::new("PUT", &format!("/bucket/new?partNumber=1&uploadId={id}"));
            let copied = send(part.clone().header("x-amz-copy-source", "/bucket/key")).await;
            copied.expect(200, "");
            let stored = send(part.body("hello")).await;
            stored.expect(200, "");
            let etag = stored.header("etag").unwrap();
            let parts = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
            let complete = Request::new("POST", &format!("/bucket/new?uploadId={id}"));
            let complete = complete.body(xml("CompleteMultipartUpload", &parts));
            // Clients repeat a completion whose response was lost.
            for _ in 0..2 {
                send(complete.clone()).await.expect(200, "");
            }
            let object = server.get("/bucket/new").await;
            assert_eq!(object.text(), "hello");
            assert!(object.headers.iter().all(|(name, _)| !name.starts_with("x-trellis")));
        }
    }
}

#[tokio::test]
async fn a_key_that_applies_to_no_action_of_its_statement_is_rejected() {
    let server = Server::start().await;
    let mut deny = statement("Deny", json!({"StringLike": {"s3:prefix": "secret/*"}}));
    deny["Action"] = json!("s3:GetObject");
    let response = server.put("/bucket?policy", json!({"Statement": deny}).to_string()).await;
    response.expect(400, "MalformedPolicy");
    let message = response.element("Message").unwrap();
    assert!(message.contains("s3:prefix") && message.contains("s3:ListBucket"), "{message}");
}

#[tokio::test]
async fn an_alias_does_not_evade_a_deny_on_the_copy_source() {
    let server = server_for("Deny").await;
    let [bucket, alias] = ["bucket", "alias"].map(|name| BucketName::parse(name).unwrap());
    server.store.add_alias(&bucket, alias);
    let deny = |source: &str| statement("Deny", json!({"StringLike": {"s3:x-amz-copy-source": source}}));
    for (denied, status) in [("bucket/other", 200), ("bucket/k*", 403)] {
        set_policy(&server, deny(denied)).await;
        for source in ["/bucket/key", "/alias/key", "alias%2Fkey"] {
            let response = by_guest(put("x-amz-copy-source", source)).send(&server).await;
            assert_eq!(response.status, status, "{source}");
        }
    }
    let policy = json!({"Statement": deny("alias/*")}).to_string();
    server.put("/bucket?policy", policy).await.expect(400, "MalformedPolicy");
}
