//! The policies of access keys and sessions, on S3 requests.

mod grammar;
mod properties;
mod users;

use std::sync::Arc;

use serde_json::{Value, json};
use trellis_s3api::access::identity::{Attached, Identity, IdentityPolicy, Session};
use trellis_s3api::bucket::AccessKey;

use super::condition_keys::set_policy;
use super::policies::by_guest;
use crate::common::{GUEST, KEY, Request, Response, Server};
use crate::forms::signed_form;

/// A statement. Actions and resources are separated by spaces, and lack `s3:` and `arn:aws:s3:::`.
pub(crate) fn statement(effect: &str, actions: &str, resources: &str) -> Value {
    let list = |prefix: &str, names: &str| Vec::from_iter(names.split(' ').map(|name| format!("{prefix}{name}")));
    json!({"Effect": effect, "Action": list("s3:", actions), "Resource": list("arn:aws:s3:::", resources)})
}

fn when(mut statement: Value, condition: Value) -> Value {
    statement["Condition"] = condition;
    statement
}

fn document(statements: &[Value]) -> String {
    json!({"Version": "2012-10-17", "Statement": statements}).to_string()
}

fn parsed(statements: &[Value]) -> Arc<IdentityPolicy> {
    Arc::new(IdentityPolicy::parse(&document(statements)).unwrap())
}

fn attached(statements: &[Value]) -> Attached {
    Attached { source: "the policy \"test\"".to_owned(), policy: Some(parsed(statements)) }
}

/// A key named `anna` that has one policy for each statement.
pub(crate) fn with_policies(key: &str, statements: &[Value]) -> Identity {
    Identity {
        id: key.to_owned(),
        name: "anna".to_owned(),
        policies: statements.chunks(1).map(attached).collect(),
        ..Identity::default()
    }
}

/// A session of a key without policies.
pub(crate) fn with_session_policy(key: &str, statements: &[Value]) -> Identity {
    with_policies(key, &[]).with_session(Session { policy: Some(parsed(statements)), ..Session::default() })
}

pub(crate) fn set_identity(server: &Server, identity: Identity) {
    let key = AccessKey(identity.id.clone());
    server.store.set_identity(&key, identity);
}

async fn guest(server: &Server, method: &str, path: &str) -> Response {
    by_guest(Request::new(method, path)).send(server).await
}

async fn with_objects(keys: &[&str]) -> Server {
    let server = Server::start().await;
    for key in keys {
        let request = Request::new("PUT", &format!("/bucket/{key}")).header("x-amz-tagging", "project=moon");
        request.body("content").send(&server).await.expect(200, "");
    }
    server
}

#[tokio::test]
async fn policy_opens_a_home_folder_and_yields_to_the_bucket_policy() {
    let server = with_objects(&["anna/a", "ben/b"]).await;
    server.put("/others", "").await.expect(200, "");
    let in_home = json!({"StringLike": {"s3:prefix": "${aws:username}/*"}});
    let statements = [
        statement("Allow", "*Object", "bucket/${aws:username}/*"),
        when(statement("Allow", "ListBucket", "bucket"), in_home),
    ];
    set_identity(&server, with_policies(GUEST, &statements));
    for (method, path, status) in [
        ("GET", "/bucket/anna/a", 200),
        ("PUT", "/bucket/anna/new", 200),
        ("GET", "/bucket/anna/missing", 404),
        ("GET", "/bucket?prefix=anna%2F", 200),
        ("GET", "/bucket/ben/b", 403),
        ("GET", "/bucket/ben/missing", 403),
        ("GET", "/bucket", 403),
        // Clients such as rclone continue after this status.
        ("PUT", "/bucket", 409),
        ("PUT", "/others", 403),
        ("PUT", "/new", 403),
    ] {
        assert_eq!(guest(&server, method, path).await.status, status, "{method} {path}");
    }
    assert_eq!(guest(&server, "GET", "/").await.elements("Name"), ["bucket"]);

    let mut denial = statement("Deny", "GetObject", "bucket/*");
    denial["Principal"] = json!({"AWS": GUEST});
    set_policy(&server, json!([denial])).await;
    guest(&server, "GET", "/bucket/anna/a").await.expect(403, "AccessDenied");
}

#[tokio::test]
async fn inherited_allow_yields_to_a_bucket_policy_that_denies_the_parent() {
    let server = with_objects(&["open", "secret/a"]).await;
    let upload = server.post("/bucket/b?uploads", "").await.element("UploadId").unwrap();
    let mut statements = [
        statement("Deny", "GetObject GetObjectTagging", "bucket/secret/*"),
        statement("Deny", "AbortMultipartUpload", "bucket/*"),
    ];
    for statement in &mut statements {
        statement["Principal"] = json!({"AWS": KEY});
    }
    set_policy(&server, json!(statements)).await;
    let parent = with_policies(KEY, &[statement("Allow", "Get* List* PutObject", "*")]);
    let service_account = |statements: &[Value]| Identity {
        parent: Some(Arc::new(parent.clone())),
        inherits: true,
        ..with_policies(GUEST, statements)
    };
    set_identity(&server, service_account(&[]));
    for (method, path, status) in [
        ("GET", "/bucket/open", 200),
        ("GET", "/bucket/secret/a", 403),
        ("DELETE", format!("/bucket/b?uploadId={upload}").as_str(), 403),
    ] {
        assert_eq!(guest(&server, method, path).await.status, status, "{method} {path}");
    }
    let search = Request::new("GET", "/bucket?list-type=2").header("x-trellis-query", "tags.project = 'moon'");
    assert_eq!(by_guest(search).send(&server).await.elements("Key"), ["open"]);

    set_identity(&server, service_account(&[statement("Allow", "GetObject", "*")]));
    guest(&server, "GET", "/bucket/secret/a").await.expect(200, "");
}

#[tokio::test]
async fn deny_binds_the_owner_in_copies_forms_batches_and_searches() {
    let server = with_objects(&["open", "secret/a"]).await;
    let statements = [statement("Deny", "*", "bucket/secret/*"), statement("Deny", "PutBucketPolicy", "bucket")];
    set_identity(&server, with_policies(KEY, &statements));
    let copy = |from: &str, to: &str| Request::new("PUT", to).header("x-amz-copy-source", from);
    for request in [
        Request::new("GET", "/bucket/secret/a"),
        Request::new("GET", "/bucket/secret/a?versionId=null"),
        Request::new("GET", "/bucket/secret/a?annotation"),
        Request::new("GET", "/bucket/secret/a").presigned(&server, 60),
        Request::new("POST", "/bucket/secret/b?uploads"),
        Request::new("PUT", "/bucket?policy"),
        copy("/bucket/secret/a", "/bucket/copy"),
        copy("/bucket/open", "/bucket/secret/copy"),
        signed_form(&[("key", "secret/form")], "[\"starts-with\",\"$key\",\"\"]", "content"),
    ] {
        request.send(&server).await.expect(403, "AccessDenied");
    }
    let search = Request::new("GET", "/bucket?list-type=2").header("x-trellis-query", "tags.project = 'moon'");
    assert_eq!(search.send(&server).await.elements("Key"), ["open"]);
    let delete = "<Delete><Object><Key>secret/a</Key></Object><Object><Key>open</Key></Object></Delete>";
    let response = server.post("/bucket?delete", delete).await;
    assert_eq!(response.elements("Code"), ["AccessDenied"]);
    assert_eq!(server.get("/bucket").await.elements("Key"), ["secret/a"]);
}

#[tokio::test]
async fn conditions_see_tags_locks_and_the_headers_of_an_upload() {
    let server = with_objects(&["tagged"]).await;
    server.put("/bucket/plain", "").await.expect(200, "");
    let deny = |action, condition| when(statement("Deny", action, "*"), condition);
    let statements = [
        deny("GetObject", json!({"StringEquals": {"s3:ExistingObjectTag/project": "moon"}})),
        // These conditions are at the same position of their policies, and must not share a cached result.
        deny("PutObject", json!({"StringEquals": {"aws:username": "ben"}})),
        deny("PutObject", json!({"Null": {"s3:x-amz-storage-class": "true"}})),
        deny("PutObjectTagging", json!({"StringEquals": {"s3:RequestObjectTag/project": "mars"}})),
        deny("PutObjectLegalHold", json!({"StringEquals": {"s3:object-lock-legal-hold": "OFF"}})),
    ];
    set_identity(&server, with_policies(KEY, &statements));
    server.get("/bucket/tagged").await.expect(403, "AccessDenied");
    server.get("/bucket/plain").await.expect(200, "");
    server.put("/bucket/new", "").await.expect(403, "AccessDenied");
    let tags = "<Tagging><TagSet><Tag><Key>project</Key><Value>mars</Value></Tag></TagSet></Tagging>";
    let hold = "<LegalHold><Status>OFF</Status></LegalHold>";
    for (path, body) in [("/bucket/plain?tagging", tags), ("/bucket/plain?legal-hold", hold)] {
        server.put(path, body).await.expect(403, "AccessDenied");
    }
    let create = Request::new("POST", "/bucket/new?uploads").header("x-amz-storage-class", "STANDARD");
    let upload = create.send(&server).await.element("UploadId").unwrap();
    let part = format!("/bucket/new?partNumber=1&uploadId={upload}");
    server.put(&part, "part").await.expect(200, "");
}

#[tokio::test]
async fn bucket_creation_and_listing_follow_the_policies() {
    let server = Server::start().await;
    let statements = [statement("Allow", "CreateBucket", "anna-*"), statement("Deny", "PutBucketAcl", "*")];
    set_identity(&server, with_policies(GUEST, &statements));
    let public = Request::new("PUT", "/anna-public").header("x-amz-acl", "public-read");
    by_guest(public).send(&server).await.expect(403, "AccessDenied");
    guest(&server, "PUT", "/ben-photos").await.expect(403, "AccessDenied");
    guest(&server, "PUT", "/anna-photos").await.expect(200, "");
    assert_eq!(guest(&server, "GET", "/").await.elements("Name"), ["anna-photos"]);

    set_identity(&server, with_policies(GUEST, &[statement("Allow", "*", "*")]));
    assert_eq!(guest(&server, "GET", "/").await.elements("Name"), ["anna-photos", "bucket"]);
    guest(&server, "PUT", "/bucket").await.expect(409, "BucketAlreadyOwnedByYou");

    let denial = statement("Deny", "CreateBucket ListAllMyBuckets", "*");
    set_identity(&server, with_policies(KEY, &[denial]));
    server.get("/").await.expect(403, "AccessDenied");
    server.put("/new", "").await.expect(403, "AccessDenied");
}

#[tokio::test]
async fn session_policy_narrows_even_what_the_bucket_allows() {
    let server = with_objects(&["a"]).await;
    let upload = server.post("/bucket/a?uploads", "").await.element("UploadId").unwrap();
    let everyone = |effect, action| {
        let mut statement = statement(effect, action, "bucket/*");
        statement["Principal"] = json!("*");
        statement
    };
    let statements = json!([everyone("Allow", "*Object"), everyone("Deny", "AbortMultipartUpload")]);
    set_policy(&server, statements).await;
    set_identity(&server, with_session_policy(KEY, &[statement("Allow", "PutObject", "*")]));
    server.put("/bucket/b", "").await.expect(200, "");
    let with_acl = Request::new("PUT", "/bucket/b").header("x-amz-acl", "public-read");
    with_acl.send(&server).await.expect(403, "AccessDenied");
    // `s3:PutObject` implies the permission to abort, but must not override the Deny of the bucket.
    let abort = format!("/bucket/a?uploadId={upload}");
    server.delete(&abort).await.expect(403, "AccessDenied");
    for path in ["/bucket/a", "/bucket?policy", "/"] {
        server.get(path).await.expect(403, "AccessDenied");
    }
}

#[tokio::test]
async fn missing_policy_denies_everything() {
    let server = with_objects(&["a"]).await;
    let mut identity = with_policies(KEY, &[statement("Allow", "*", "*")]);
    identity.policies.push(Attached { source: "the policy \"lost\"".to_owned(), policy: None });
    assert!(identity.is_restricted());
    set_identity(&server, identity);
    for path in ["/", "/bucket/a", "/bucket?policy"] {
        server.get(path).await.expect(403, "AccessDenied");
    }
    for path in ["/bucket", "/new"] {
        server.put(path, "").await.expect(403, "AccessDenied");
    }
}
