//! Buckets in the compatibility mode for applications of MinIO and Garage.

use std::sync::Arc;

use serde_json::json;
use trellis_s3api::access::identity::IdentityPolicy;

use super::identity::{set_identity, statement, with_policies};
use super::policies::by_guest;
use crate::common::{GUEST, KEY, Request, Server};
use crate::forms::signed_form;

fn set_mode(mode: &str) -> Request {
    let tag = format!("<Tag><Key>trellis-compatibility</Key><Value>{mode}</Value></Tag>");
    Request::new("PUT", "/bucket?tagging").body(format!("<Tagging><TagSet>{tag}</TagSet></Tagging>"))
}

/// A bucket in which the guest can read and write all objects but those in `secret/`.
async fn in_mode(mode: &str) -> Server {
    let server = Server::start().await;
    set_mode(mode).send(&server).await.expect(204, "");
    let statements = [
        statement("Allow", "GetObject PutObject DeleteObject PutBucketTagging", "*"),
        statement("Deny", "*", "bucket/secret/*"),
        statement("Deny", "PutObjectTagging", "bucket/untagged"),
    ];
    set_identity(&server, with_policies(GUEST, &statements));
    server
}

fn put(path: &str, header: &str, value: &str) -> Request {
    Request::new("PUT", path).header(header, value)
}

#[tokio::test]
async fn put_object_covers_tags_and_discarded_acls() {
    for (mode, status) in [("minio", 200), ("garage", 200), ("off", 403)] {
        let server = in_mode(mode).await;
        put("/bucket/a", "x-amz-tagging", "a=b").send(&server).await.expect(200, "");
        for (request, status) in [
            (put("/bucket/b", "x-amz-tagging", "a=b"), status),
            (put("/bucket/b", "x-amz-copy-source", "bucket/a"), status),
            (put("/bucket/b", "x-amz-grant-read", &format!("id={GUEST}")), status),
            (put("/bucket/a", "x-amz-acl", "public-read"), status),
            (put("/bucket/a?acl", "x-amz-acl", "public-read"), if mode == "off" { 403 } else { 501 }),
            (put("/bucket/secret/a?acl", "x-amz-acl", "public-read"), 403),
            (put("/bucket/untagged", "x-amz-tagging", "a=b"), 403),
            (Request::new("GET", "/bucket/a?tagging"), 403),
            (Request::new("PUT", "/bucket/a?tagging"), 403),
        ] {
            assert_eq!(by_guest(request).send(&server).await.status, status, "{mode}");
        }
        assert_eq!(server.get("/bucket/a?acl").await.elements("Permission"), ["FULL_CONTROL"]);
    }
}

#[tokio::test]
async fn harmless_requests_are_tolerated_and_publish_nothing() {
    for (mode, is_tolerant) in [("garage", true), ("off", false)] {
        let server = in_mode(mode).await;
        let status = |tolerated, rejected| if is_tolerant { tolerated } else { rejected };
        let with_unsigned = |path: &str, header: &str| {
            let presigned = Request::new("PUT", path).presigned(&server, 60);
            presigned.header(header, "public-read")
        };
        let anonymous = |path: &str| Request::new("GET", path).anonymous();
        server.put("/bucket/a", "").await.expect(200, "");
        for (request, expected) in [
            (with_unsigned("/bucket/a", "x-amz-acl"), status(200, 403)),
            (with_unsigned("/bucket/a?acl", "x-amz-acl"), 403),
            (with_unsigned("/bucket/a", "x-amz-meta-acl"), 403),
            (anonymous("/bucket/a"), 403),
        ] {
            assert_eq!(request.send(&server).await.status, expected, "{mode}");
        }

        let ownership = "<OwnershipControls><Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule></OwnershipControls>";
        server.put("/bucket?ownershipControls", ownership).await.expect(200, "");
        let change = put("/bucket/a?acl", "x-amz-acl", "public-read");
        assert_eq!(change.send(&server).await.status, status(501, 400));

        let policy = json!({"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bucket/*"}});
        server.put("/bucket?policy", policy.to_string()).await.expect(204, "");
        let link = anonymous("/bucket/a?response-content-disposition=attachment%3B%20filename%3Da.exe");
        let download = link.send(&server).await;
        assert_eq!(download.status, status(200, 400));
        assert_eq!(download.header("content-disposition"), is_tolerant.then_some("attachment"));
        for query in ["response-content-disposition=inline", "response-content-type=attachment"] {
            assert_eq!(anonymous(&format!("/bucket/a?{query}")).send(&server).await.status, 400);
        }
    }
}

#[tokio::test]
async fn empty_session_token_is_no_token() {
    let server = Server::start().await;
    let request = Request::new("GET", "/bucket").header("x-amz-security-token", "");
    request.send(&server).await.expect(200, "");
}

#[tokio::test]
async fn leading_slashes_are_dropped_wherever_a_request_names_a_key() {
    for (mode, keys) in [("minio", ["a/b", "copy"]), ("garage", ["a//b", "copy"]), ("off", ["//a//b", "/copy"])] {
        let server = in_mode(mode).await;
        server.put("/bucket///a//b", "").await.expect(200, "");
        let form = signed_form(&[("key", "/form")], "[\"starts-with\",\"$key\",\"\"]", "content");
        form.send(&server).await.expect(204, "");
        put("/bucket//copy", "x-amz-copy-source", "bucket//form").send(&server).await.expect(200, "");
        server.post("/bucket?delete", "<Delete><Object><Key>/form</Key></Object></Delete>").await.expect(200, "");
        assert_eq!(server.get("/bucket").await.elements("Key"), keys);
        assert_eq!(server.get("/bucket//copy").await.text(), "content");
    }
}

#[tokio::test]
async fn key_that_is_stored_with_its_leading_slash_never_addresses_the_other_object() {
    let by_mirror = |method| Request::new(method, "/bucket//a").header("user-agent", "trellis-mirror/0.3.0");
    for has_delete_marker in [false, true] {
        let server = in_mode("minio").await;
        server.put("/bucket/a", "other").await.expect(200, "");
        by_mirror("PUT").send(&server).await.expect(200, "");
        if has_delete_marker {
            let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
            server.put("/bucket?versioning", enabled).await.expect(200, "");
            by_mirror("DELETE").send(&server).await.expect(204, "");
        }
        let requests = || {
            [
                Request::new("GET", "/bucket//a"),
                Request::new("PUT", "/bucket//a"),
                Request::new("DELETE", "/bucket//a"),
                Request::new("DELETE", "/bucket//a?versionId=null"),
                put("/bucket/copy", "x-amz-copy-source", "bucket//a"),
                Request::new("POST", "/bucket?delete").body("<Delete><Object><Key>/a</Key></Object></Delete>"),
            ]
        };
        for request in requests() {
            assert_eq!(request.send(&server).await.elements("Code"), ["InvalidBucketState"]);
        }
        // The guest may not list the bucket.
        for request in requests() {
            assert_eq!(by_guest(request).send(&server).await.elements("Code"), ["AccessDenied"]);
        }
        assert_eq!(server.get("/bucket/a").await.text(), "other");
    }
}

#[tokio::test]
async fn missing_key_is_reported_to_a_caller_that_may_read_it() {
    for (mode, key, status) in [("minio", "a", 404), ("minio", "secret/a", 403), ("off", "a", 403)] {
        let request = by_guest(Request::new("GET", &format!("/bucket/{key}")));
        assert_eq!(request.send(&in_mode(mode).await).await.status, status);
    }
}

#[tokio::test]
async fn leading_slash_does_not_bypass_a_denial() {
    let server = in_mode("minio").await;
    server.put("/bucket/secret/a", "").await.expect(200, "");
    for request in [
        Request::new("GET", "/bucket//secret/a"),
        Request::new("PUT", "/bucket/%2Fsecret/a"),
        put("/bucket/copy", "x-amz-copy-source", "bucket//secret/a"),
        Request::new("POST", "/bucket?delete").body("<Delete><Object><Key>/secret/a</Key></Object></Delete>"),
    ] {
        assert_eq!(by_guest(request).send(&server).await.elements("Code"), ["AccessDenied"]);
    }
}

#[tokio::test]
async fn permission_to_set_tags_neither_changes_nor_removes_the_mode() {
    let server = in_mode("minio").await;
    for (request, status) in
        [(set_mode("off"), 403), (set_mode("minio"), 204), (Request::new("DELETE", "/bucket?tagging"), 204)]
    {
        assert_eq!(by_guest(request).send(&server).await.status, status);
        assert_eq!(server.get("/bucket?tagging").await.elements("Value"), ["minio"]);
    }
}

#[tokio::test]
async fn imported_key_creates_buckets_without_acls_and_leaves_existing_ones_unchanged() {
    let server = Server::start().await;
    let statements = [statement("Allow", "*", "*")];
    let policy = json!({ "Id": "trellis-compatibility=minio", "Statement": statements });
    let mut identity = with_policies(KEY, &statements);
    identity.policies[0].policy = Some(Arc::new(IdentityPolicy::parse(&policy.to_string()).unwrap()));
    set_identity(&server, identity);
    let plain = put("/plain", "x-amz-object-ownership", "ObjectWriter");
    for (request, bucket, tagging_status, rejects_acls) in [
        (put("/new", "x-amz-acl", "public-read"), "new", 200, Some("false")),
        (plain, "plain", 404, Some("true")),
        (Request::new("PUT", "/bucket"), "bucket", 404, None),
    ] {
        request.send(&server).await.expect(200, "");
        assert_eq!(server.get(&format!("/{bucket}?tagging")).await.status, tagging_status);
        let block = server.get(&format!("/{bucket}?publicAccessBlock")).await;
        assert_eq!(block.element("BlockPublicAcls").as_deref(), rejects_acls);
        assert_eq!(block.element("IgnorePublicAcls").as_deref(), rejects_acls.and(Some("true")));
    }
    assert!(server.get("/new?ownershipControls").await.text().contains("BucketOwnerEnforced"));
    for (path, acl, status) in [
        ("/new/a", "private", 200),
        ("/new/a", "public-read", 200),
        ("/new/a?acl", "private", 200),
        ("/new/a?acl", "public-read", 501),
    ] {
        assert_eq!(put(path, "x-amz-acl", acl).send(&server).await.status, status);
    }
}

#[tokio::test]
async fn mode_is_rejected_while_a_key_has_a_leading_slash() {
    for (method, path) in [("PUT", "/bucket//a"), ("POST", "/bucket//a?uploads")] {
        let server = Server::start().await;
        Request::new(method, path).send(&server).await.expect(200, "");
        set_mode("minio").send(&server).await.expect(409, "InvalidBucketState");
        let tags = "<Tags><Tag><Key>trellis-compatibility</Key><Value>minio</Value></Tag></Tags>";
        let document = format!("<CreateBucketConfiguration>{tags}</CreateBucketConfiguration>");
        let recreate = Request::new("PUT", "/bucket").body(document);
        recreate.send(&server).await.expect(409, "InvalidBucketState");
        set_mode("off").send(&server).await.expect(204, "");
    }
}
