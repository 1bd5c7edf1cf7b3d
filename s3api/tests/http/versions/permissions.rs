//! The permissions that versions and Object Lock require.

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use trellis_s3api::bucket::{Access, EVERYONE};

use super::locks::{BYPASS, FUTURE, HOLD, MODE, put_hold, put_retained, put_retention, with_object_lock};
use super::{MARKER, TAGS, copy, delete_many, set_versioning, version_id, versioned};
use crate::common::{GUEST, Request, Response, Server};
use crate::permissions::condition_keys::{set_policy, statement};
use crate::permissions::grant;
use crate::permissions::policies::by_guest;

fn rule(effect: &str, actions: &[&str], condition: Value) -> Value {
    let mut statement = statement(effect, condition);
    statement["Action"] = actions.iter().map(|action| format!("s3:{action}")).collect();
    statement
}

async fn allow(server: &Server, actions: &[&str]) {
    set_policy(server, rule("Allow", actions, json!({}))).await;
}

async fn is_allowed(server: &Server, request: Request) -> bool {
    let response = by_guest(request).send(server).await;
    let is_denied = response.elements("Code") == ["AccessDenied"];
    assert!(is_denied || response.status < 300, "{}", response.text());
    !is_denied
}

#[tokio::test]
async fn a_version_needs_the_version_action_and_only_that() {
    let (server, old, new) = versioned().await;
    let to_old_version = |method, query: &str| Request::new(method, &format!("/bucket/key?{query}versionId={old}"));
    for (request, object_action, version_action) in [
        (to_old_version("GET", ""), "GetObject", "GetObjectVersion"),
        (copy("/bucket/copy", &old), "GetObject", "GetObjectVersion"),
        (to_old_version("GET", "acl&"), "GetObjectAcl", "GetObjectVersionAcl"),
        (to_old_version("GET", "tagging&"), "GetObjectTagging", "GetObjectVersionTagging"),
        (to_old_version("PUT", "tagging&").body(TAGS), "PutObjectTagging", "PutObjectVersionTagging"),
        (to_old_version("DELETE", ""), "DeleteObject", "DeleteObjectVersion"),
        (delete_many(&[&new]), "DeleteObject", "DeleteObjectVersion"),
    ] {
        allow(&server, &["PutObject", object_action]).await;
        assert!(!is_allowed(&server, request.clone()).await, "{object_action}");
        allow(&server, &["PutObject", version_action]).await;
        assert!(is_allowed(&server, request).await, "{version_action}");
    }
}

#[tokio::test]
async fn a_public_bucket_exposes_neither_old_versions_nor_markers() {
    let (server, old, _) = versioned().await;
    grant(&server, EVERYONE, Access::Read);
    let get = |path: &str| Request::new("GET", path).anonymous().send(&server);
    get("/bucket/key").await.expect(200, "");
    get(&format!("/bucket/key?versionId={old}")).await.expect(403, "AccessDenied");
    let marker = version_id(&server.delete("/bucket/key").await);
    for path in ["/bucket/key".to_owned(), format!("/bucket/key?versionId={marker}")] {
        let response = get(&path).await;
        assert_eq!((response.status, response.header(MARKER)), (403, None));
    }
}

#[tokio::test]
async fn acls_tags_and_ids_are_those_of_the_addressed_version() {
    let (server, old, new) = versioned().await;
    let version_path = |query: &str, version: &str| format!("/bucket/key?{query}versionId={version}");
    server.put(&version_path("tagging&", &old), TAGS).await.expect(200, "");
    for condition in [json!({"s3:ExistingObjectTag/color": "red"}), json!({"s3:VersionId": old})] {
        let actions = ["GetObjectVersion", "GetObjectVersionTagging"];
        set_policy(&server, rule("Allow", &actions, json!({"StringEquals": condition}))).await;
        for query in ["", "tagging&"] {
            assert!(is_allowed(&server, Request::new("GET", &version_path(query, &old))).await);
            assert!(!is_allowed(&server, Request::new("GET", &version_path(query, &new))).await);
        }
    }
    server.delete("/bucket?policy").await.expect(204, "");
    let share = Request::new("PUT", "/bucket/key?acl").header("x-amz-acl", "public-read");
    share.send(&server).await.expect(200, "");
    assert!(is_allowed(&server, Request::new("GET", &version_path("", &new))).await);
    assert!(!is_allowed(&server, Request::new("GET", &version_path("", &old))).await);
}

#[tokio::test]
async fn a_writer_deletes_objects_but_needs_a_policy_to_delete_versions() {
    for status in ["Enabled", "Suspended"] {
        let server = Server::start().await;
        server.put("/bucket/key", "null").await.expect(200, "");
        set_versioning(&server, "<Status>Enabled</Status>").await.expect(200, "");
        let version = version_id(&server.put("/bucket/key", "new").await);
        grant(&server, GUEST, Access::ReadWrite);
        let acl = Request::new("PUT", "/bucket?acl").header("x-amz-grant-write", format!("id={GUEST}"));
        acl.send(&server).await.expect(200, "");
        let marker = version_id(&by_guest(Request::new("DELETE", "/bucket/key")).send(&server).await);
        set_versioning(&server, &format!("<Status>{status}</Status>")).await.expect(200, "");

        let ids = ["null", version.as_str(), marker.as_str()];
        for id in ids {
            let delete = Request::new("DELETE", &format!("/bucket/key?versionId={id}"));
            for request in [delete, delete_many(&[id])] {
                assert!(!is_allowed(&server, request).await, "{status} {id}");
            }
        }
        assert_eq!(server.get("/bucket?versions").await.elements("VersionId").len(), 3);
        allow(&server, &["DeleteObjectVersion"]).await;
        assert!(is_allowed(&server, delete_many(&ids)).await);
        assert!(server.get("/bucket?versions").await.elements("VersionId").is_empty());
    }
}

#[tokio::test]
async fn a_writer_deletes_the_null_version_in_a_bucket_without_versioning() {
    let server = Server::start().await;
    grant(&server, GUEST, Access::ReadWrite);
    server.put("/bucket/key", "text").await.expect(200, "");
    let delete = by_guest(Request::new("DELETE", "/bucket/key?versionId=null"));
    assert_eq!(version_id(&delete.send(&server).await), "null");
    server.get("/bucket/key").await.expect(404, "NoSuchKey");
}

#[tokio::test]
async fn a_writer_deletes_no_version_with_a_request_that_started_before_versioning() {
    let server = Server::start().await;
    grant(&server, GUEST, Access::ReadWrite);
    server.put("/bucket/key", "null").await.expect(200, "");
    // The body is unsigned and padded, so that it can name a version that does not exist yet.
    let request = by_guest(Request::new("POST", "/bucket?delete")).body([b' '; 1000]);
    let request = request.hash("UNSIGNED-PAYLOAD").header("expect", "100-continue");
    let bytes = request.unsigned("connection", "close").bytes(&server.address.to_string());
    let mut stream = server.connect().await;
    stream.write_all(&bytes[..bytes.len() - 1000]).await.unwrap();
    // `100 Continue` shows that the server has read the bucket's settings.
    stream.read_exact(&mut [0; 25]).await.unwrap();

    set_versioning(&server, "<Status>Enabled</Status>").await.expect(200, "");
    let version = version_id(&server.put("/bucket/key", "new").await);
    let mut body = delete_many(&["null", &version]).body;
    body.resize(1000, b' ');
    stream.write_all(&body).await.unwrap();
    assert_eq!(Response::read(&mut stream).await.elements("Code"), ["AccessDenied"]);
    for (id, content) in [("null", "null"), (version.as_str(), "new")] {
        assert_eq!(server.get(&format!("/bucket/key?versionId={id}")).await.text(), content);
    }
}

#[tokio::test]
async fn a_writer_sets_locks_but_needs_a_policy_to_bypass_them() {
    let server = with_object_lock().await;
    grant(&server, GUEST, Access::ReadWrite);
    let version = version_id(&by_guest(put_retained("GOVERNANCE", FUTURE)).send(&server).await);
    for request in [put_hold("ON"), put_retention("GOVERNANCE", "2201-01-01T00:00:00Z")] {
        assert!(is_allowed(&server, request).await);
    }
    for request in [put_hold("OFF"), put_hold("OFF").header(HOLD, "ON")] {
        assert!(!is_allowed(&server, request).await);
    }
    assert_eq!(server.head("/bucket/key").await.header(HOLD), Some("ON"));
    allow(&server, &["PutObjectLegalHold", "DeleteObjectVersion"]).await;
    assert!(is_allowed(&server, put_hold("OFF")).await);
    let bypassing =
        [put_retention("GOVERNANCE", FUTURE), delete_many(&[&version])].map(|request| request.header(BYPASS, "true"));
    let configuring = ["/bucket?versioning", "/bucket?object-lock"].map(|path| Request::new("PUT", path));
    for request in bypassing.clone().into_iter().chain(configuring) {
        assert!(!is_allowed(&server, request).await);
    }
    allow(&server, &["BypassGovernanceRetention", "DeleteObjectVersion"]).await;
    for request in bypassing {
        assert!(is_allowed(&server, request).await);
    }
}

#[tokio::test]
async fn lock_headers_need_their_own_permissions() {
    let server = with_object_lock().await;
    let put = || put_retained("GOVERNANCE", FUTURE).header(HOLD, "ON");
    for missing in ["PutObjectRetention", "PutObjectLegalHold"] {
        set_policy(&server, json!([statement("Allow", json!({})), rule("Deny", &[missing], json!({}))])).await;
        assert!(!is_allowed(&server, put()).await, "{missing}");
    }
    let mut public = statement("Allow", json!({}));
    public["Principal"] = json!("*");
    set_policy(&server, public).await;
    put().anonymous().send(&server).await.expect(400, "InvalidArgument");
    assert!(is_allowed(&server, put()).await);
    for (action, expected_headers) in [("GetObjectRetention", [true, false]), ("GetObjectLegalHold", [false, true])] {
        allow(&server, &["GetObject", action]).await;
        let head = by_guest(Request::new("HEAD", "/bucket/key")).send(&server).await;
        assert_eq!([MODE, HOLD].map(|name| head.header(name).is_some()), expected_headers);
    }
}

#[tokio::test]
async fn lock_conditions_apply_to_headers_and_documents() {
    // The server's clock shows 2013-05-24, so this is 10 days ahead.
    let soon = "2013-06-03T00:00:00Z";
    let later = "2013-06-03t00:00:01z";
    for (condition, mode, until) in [
        (json!({"StringEquals": {"s3:object-lock-mode": "COMPLIANCE"}}), "COMPLIANCE", soon),
        (json!({"NumericGreaterThan": {"s3:object-lock-remaining-retention-days": "10"}}), "GOVERNANCE", later),
        (json!({"DateGreaterThan": {"s3:object-lock-retain-until-date": soon}}), "GOVERNANCE", later),
    ] {
        let server = with_object_lock().await;
        set_policy(&server, json!([statement("Allow", json!({})), statement("Deny", condition)])).await;
        for request in [put_retained, put_retention] {
            assert!(is_allowed(&server, request("GOVERNANCE", soon)).await);
            assert!(!is_allowed(&server, request(mode, until)).await, "{mode} {until}");
        }
    }
    let server = with_object_lock().await;
    server.put("/bucket/key", "text").await.expect(200, "");
    let only_on = json!({"StringEquals": {"s3:object-lock-legal-hold": "ON"}});
    set_policy(&server, rule("Allow", &["PutObjectLegalHold"], only_on)).await;
    assert!(is_allowed(&server, put_hold("ON")).await);
    assert!(!is_allowed(&server, put_hold("OFF").header(HOLD, "ON")).await);
}

#[tokio::test]
async fn changing_an_annotation_of_a_retained_version_needs_the_bypass() {
    let server = with_object_lock().await;
    grant(&server, GUEST, Access::ReadWrite);
    put_retained("GOVERNANCE", FUTURE).send(&server).await.expect(200, "");
    let path = "/bucket/key?annotation&annotationName=note";
    let put = Request::new("PUT", path).body("text");
    let delete = Request::new("DELETE", path);
    assert!(is_allowed(&server, put.clone()).await);
    for (request, status) in [(put, 200), (delete, 204)] {
        request.clone().send(&server).await.expect(403, "AccessDenied");
        let bypassing = request.header(BYPASS, "true");
        assert!(!is_allowed(&server, bypassing.clone()).await);
        bypassing.send(&server).await.expect(status, "");
    }
}

#[tokio::test]
async fn annotations_of_a_version_need_the_version_action_and_obey_a_deny_of_either() {
    let (server, old, _) = versioned().await;
    let annotation = format!("/bucket/key?annotation&annotationName=note&versionId={old}");
    let list = format!("/bucket/key?annotation&versionId={old}");
    for (request, object_action) in [
        (Request::new("PUT", &annotation).body("text"), "PutObjectAnnotation"),
        (Request::new("GET", &annotation), "GetObjectAnnotation"),
        (Request::new("GET", &list), "ListObjectAnnotations"),
        (Request::new("DELETE", &annotation), "DeleteObjectAnnotation"),
    ] {
        let version_action = &*object_action.replace("Object", "ObjectVersion");
        let only = |effect, action| rule(effect, &[action], json!({}));
        let mut all_others = statement("Allow", json!({}));
        all_others.as_object_mut().unwrap().remove("Action");
        all_others["NotAction"] = json!(format!("s3:{object_action}"));
        for statements in [
            only("Allow", object_action),
            all_others,
            json!([only("Allow", "*"), only("Deny", object_action)]),
            json!([only("Allow", "*"), only("Deny", version_action)]),
        ] {
            set_policy(&server, statements.clone()).await;
            assert!(!is_allowed(&server, request.clone()).await, "{statements}");
        }
        allow(&server, &[version_action]).await;
        assert!(is_allowed(&server, request).await, "{version_action}");
    }
}

#[tokio::test]
async fn a_response_warns_when_a_bucket_gets_both_versioning_and_a_deny_without_the_version_action() {
    const WARNING: &str = "x-trellis-warning";
    let server = Server::start().await;
    let denial_warns = async |actions: &[&str]| {
        let policy = json!({"Statement": rule("Deny", actions, json!({}))});
        let response = server.put("/bucket?policy", policy.to_string()).await;
        response.expect(204, "");
        response.header(WARNING).is_some()
    };
    assert!(!denial_warns(&["DeleteObject"]).await);
    for status in ["<Status>Suspended</Status>", "<Status>Enabled</Status>"] {
        assert!(set_versioning(&server, status).await.header(WARNING).is_some());
    }
    assert!(denial_warns(&["GetObject"]).await);
    assert!(!denial_warns(&["DeleteObject", "DeleteObjectVersion"]).await);
}
