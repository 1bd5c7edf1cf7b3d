//! Authentication and authorisation. This file tests grants to other access keys, and public buckets.

pub(crate) mod acls;
pub(crate) mod auth;
mod compatibility;
pub(crate) mod condition_keys;
pub(crate) mod identity;
pub(crate) mod ignored_input;
pub(crate) mod policies;
pub(crate) mod portal;
pub(crate) mod presigned;
pub(crate) mod rates;

use serde_json::json;
use trellis_s3api::bucket::{Access, AccessKey, BucketName, EVERYONE};

use crate::common::{GUEST, Request, Response, Server};

const PUBLIC_READ: (&str, &str) = ("x-amz-acl", "public-read");

pub(crate) fn grant(server: &Server, key: &str, access: Access) {
    let bucket = BucketName::parse("bucket").unwrap();
    let key = AccessKey(key.to_owned());
    server.store.grant(&bucket, &key, access).unwrap();
}

async fn guest(server: &Server, method: &str, path: &str) -> Response {
    let request = Request::new(method, path).with(|request| request.key = GUEST.to_owned());
    request.send(server).await
}

async fn anonymous(server: &Server, method: &str, path: &str) -> Response {
    Request::new(method, path).anonymous().send(server).await
}

#[tokio::test]
async fn access_key_has_only_the_granted_permissions() {
    let server = Server::start().await;
    server.put("/bucket/key", "hello").await.expect(200, "");
    guest(&server, "GET", "/bucket/key").await.expect(403, "AccessDenied");
    assert!(!guest(&server, "GET", "/").await.text().contains("bucket</Name>"));

    grant(&server, GUEST, Access::Read);
    assert_eq!(guest(&server, "GET", "/bucket/key").await.text(), "hello");
    guest(&server, "GET", "/bucket").await.expect(200, "");
    assert!(guest(&server, "GET", "/").await.text().contains("bucket</Name>"));
    guest(&server, "PUT", "/bucket/new").await.expect(403, "AccessDenied");
    guest(&server, "DELETE", "/bucket/key").await.expect(403, "AccessDenied");

    grant(&server, GUEST, Access::ReadWrite);
    guest(&server, "PUT", "/bucket/new").await.expect(200, "");
    guest(&server, "DELETE", "/bucket/new").await.expect(204, "");
    guest(&server, "DELETE", "/bucket").await.expect(403, "AccessDenied");
}

#[tokio::test]
async fn public_bucket_allows_only_reading_objects() {
    let server = Server::start().await;
    server.put("/bucket/key", "hello").await.expect(200, "");
    anonymous(&server, "GET", "/bucket/key").await.expect(403, "AccessDenied");

    grant(&server, EVERYONE, Access::Read);
    assert_eq!(anonymous(&server, "GET", "/bucket/key").await.text(), "hello");
    assert_eq!(anonymous(&server, "HEAD", "/bucket/key").await.status, 200);
    assert_eq!(guest(&server, "GET", "/bucket/key").await.text(), "hello");
    for (method, path) in [
        ("GET", "/"),
        ("GET", "/bucket"),
        ("GET", "/bucket?versions"),
        ("GET", "/bucket?acl"),
        ("GET", "/bucket/key?acl"),
        ("GET", "/bucket/none"),
        ("PUT", "/bucket/key"),
        ("DELETE", "/bucket/key"),
        ("DELETE", "/bucket"),
        ("POST", "/bucket/key?uploads"),
    ] {
        let response = anonymous(&server, method, path).await;
        response.expect(403, "AccessDenied");
    }
    guest(&server, "GET", "/bucket").await.expect(403, "AccessDenied");
    assert!(!guest(&server, "GET", "/").await.text().contains("bucket</Name>"));
    server.get("/bucket/none").await.expect(404, "NoSuchKey");

    // The same applies to the source of a copy.
    let guest_key = AccessKey(GUEST.to_owned());
    server.put("/guests", "").await.expect(200, "");
    let guests = BucketName::parse("guests").unwrap();
    server.store.grant(&guests, &guest_key, Access::ReadWrite).unwrap();
    for (source, status, code) in [("/bucket/key", 200, ""), ("/bucket/none", 403, "AccessDenied")] {
        let copy = Request::new("PUT", "/guests/copy").header("x-amz-copy-source", source);
        let response = copy.with(|request| request.key = GUEST.to_owned()).send(&server).await;
        response.expect(status, code);
    }
}

#[tokio::test]
async fn objects_of_a_public_bucket_are_shown_as_public() {
    let server = Server::start().await;
    let put = |path: &str| Request::new("PUT", path).header(PUBLIC_READ.0, PUBLIC_READ.1);
    grant(&server, EVERYONE, Access::Read);
    put("/bucket/key").send(&server).await.expect(200, "");
    put("/bucket/key?acl").send(&server).await.expect(200, "");
    let acl = server.get("/bucket/key?acl").await.text();
    assert!(acl.contains("global/AllUsers") && acl.contains("<Permission>READ</Permission>"), "{acl}");
    server.put("/bucket/key?acl", acl).await.expect(200, "");
    // Public read access does not allow writes.
    let guests = put("/bucket/key").with(|request| request.key = GUEST.to_owned());
    guests.send(&server).await.expect(403, "AccessDenied");
}

#[tokio::test]
async fn creating_a_shared_bucket_returns_409_to_a_writer_and_changes_nothing() {
    let server = Server::start().await;
    let create = async || {
        let request = Request::new("PUT", "/bucket").header(PUBLIC_READ.0, PUBLIC_READ.1);
        policies::by_guest(request).send(&server).await
    };
    grant(&server, GUEST, Access::Read);
    create().await.expect(403, "AccessDenied");
    let inbox = json!({"Effect": "Allow", "Principal": {"AWS": GUEST}, "Action": "s3:PutObject",
        "Resource": "arn:aws:s3:::bucket/inbox/*"});
    condition_keys::set_policy(&server, inbox).await;
    create().await.expect(409, "BucketAlreadyOwnedByYou");
    server.delete("/bucket?policy").await.expect(204, "");
    grant(&server, GUEST, Access::Write);
    create().await.expect(409, "BucketAlreadyOwnedByYou");
    anonymous(&server, "GET", "/bucket").await.expect(403, "AccessDenied");
    anonymous(&server, "PUT", "/bucket").await.expect(403, "AccessDenied");
    guest(&server, "PUT", "/other").await.expect(403, "AccessDenied");
}

#[tokio::test]
async fn a_policy_exported_from_minio_is_accepted_and_enforced() {
    let server = Server::start().await;
    let set = async |effect: &str, actions: &[&str]| {
        let policy = json!({"ID": "pictures", "Version": "", "Statement": [{"Sid": "", "Effect": effect,
            "Principal": {"AWS": ["*"]}, "Action": actions, "Resource": ["arn:aws:s3:::bucket"]}]});
        server.put("/bucket?policy", policy.to_string()).await.expect(204, "");
    };
    set("Allow", &["s3:HeadBucket", "s3:ListAllMyBuckets", "s3:ListenBucketNotification"]).await;
    assert_eq!(anonymous(&server, "HEAD", "/bucket").await.status, 200);
    anonymous(&server, "GET", "/bucket").await.expect(403, "AccessDenied");
    anonymous(&server, "GET", "/").await.expect(403, "AccessDenied");
    set("Deny", &["s3:HeadBucket"]).await;
    assert_eq!(server.head("/bucket").await.status, 403);
    server.get("/bucket").await.expect(200, "");
}

#[tokio::test]
async fn an_oversized_policy_is_rejected() {
    let server = Server::start().await;
    let response = server.put("/bucket?policy", " ".repeat(20_481)).await;
    response.expect(400, "MalformedPolicy");
    assert!(response.text().contains("20480"));
}
