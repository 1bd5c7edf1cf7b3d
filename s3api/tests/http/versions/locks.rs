//! Object Lock: its configuration, retention and legal holds.

use super::{copy, delete_many, set_versioning, version_id};
use crate::common::{Request, Server};
use crate::forms::signed_form;

pub(super) const MODE: &str = "x-amz-object-lock-mode";
pub(super) const UNTIL: &str = "x-amz-object-lock-retain-until-date";
pub(super) const HOLD: &str = "x-amz-object-lock-legal-hold";
pub(super) const BYPASS: &str = "x-amz-bypass-governance-retention";
pub(super) const FUTURE: &str = "2200-01-01T00:00:00.250Z";

fn create_bucket() -> Request {
    Request::new("PUT", "/bucket").header("x-amz-bucket-object-lock-enabled", "True")
}

pub(super) async fn with_object_lock() -> Server {
    let server = Server::start_with(Default::default()).await;
    create_bucket().send(&server).await.expect(200, "");
    server
}

pub(super) fn put_retained(mode: &str, until: &str) -> Request {
    Request::new("PUT", "/bucket/key").header(MODE, mode).header(UNTIL, until)
}

pub(super) fn put_retention(mode: &str, until: &str) -> Request {
    let document = format!("<Retention><Mode>{mode}</Mode><RetainUntilDate>{until}</RetainUntilDate></Retention>");
    Request::new("PUT", "/bucket/key?retention").body(document)
}

pub(super) fn put_hold(status: &str) -> Request {
    Request::new("PUT", "/bucket/key?legal-hold").body(format!("<LegalHold><Status>{status}</Status></LegalHold>"))
}

fn configure(period: &str) -> Request {
    let rule = format!("<Rule><DefaultRetention><Mode>GOVERNANCE</Mode>{period}</DefaultRetention></Rule>");
    let document = format!(
        "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}</ObjectLockConfiguration>"
    );
    Request::new("PUT", "/bucket?object-lock").body(document)
}

#[tokio::test]
async fn a_bucket_without_object_lock_rejects_locks() {
    let server = Server::start().await;
    server.put("/bucket/key", "text").await.expect(200, "");
    for request in [
        put_retained("GOVERNANCE", FUTURE),
        Request::new("POST", "/bucket/key?uploads").header(HOLD, "ON"),
        copy("/bucket/copy", "null").header(HOLD, "ON"),
        put_retention("GOVERNANCE", FUTURE),
        put_hold("ON"),
        Request::new("GET", "/bucket/key?retention"),
        Request::new("GET", "/bucket/key?legal-hold"),
    ] {
        request.send(&server).await.expect(400, "InvalidRequest");
    }
    server.get("/bucket?object-lock").await.expect(404, "ObjectLockConfigurationNotFoundError");
    configure("<Days>1</Days>").send(&server).await.expect(409, "InvalidBucketState");
}

#[tokio::test]
async fn the_configuration_is_validated_and_survives_recreating_the_bucket() {
    let server = with_object_lock().await;
    assert_eq!(server.get("/bucket?versioning").await.elements("Status"), ["Enabled"]);
    set_versioning(&server, "<Status>Suspended</Status>").await.expect(409, "InvalidBucketState");
    for (period, code) in [
        ("", "MalformedXML"),
        ("<Days>1</Days><Years>1</Years>", "MalformedXML"),
        ("<Days>0</Days>", "InvalidArgument"),
        ("<Years>101</Years>", "InvalidArgument"),
    ] {
        configure(period).send(&server).await.expect(400, code);
    }
    configure("<Years>2</Years>").send(&server).await.expect(200, "");
    create_bucket().send(&server).await.expect(200, "");
    assert_eq!(server.get("/bucket?object-lock").await.elements("Years"), ["2"]);
    server.put("/bucket/key", "text").await.expect(200, "");
    assert_eq!(server.head("/bucket/key").await.header(MODE), Some("GOVERNANCE"));
}

#[tokio::test]
async fn recreating_a_bucket_that_has_objects_does_not_enable_object_lock() {
    let server = Server::start().await;
    server.put("/bucket/key", "text").await.expect(200, "");
    let response = create_bucket().send(&server).await;
    response.expect(409, "BucketAlreadyOwnedByYou");
    assert_eq!(server.get("/bucket?versioning").await.element("Status"), None);
}

#[tokio::test]
async fn invalid_locks_are_rejected() {
    let server = with_object_lock().await;
    server.put("/bucket/key", "text").await.expect(200, "");
    let put = |name, value| Request::new("PUT", "/bucket/key").header(name, value);
    for (request, code) in [
        (put(MODE, "GOVERNANCE"), "InvalidArgument"),
        (put(UNTIL, FUTURE), "InvalidArgument"),
        (put(HOLD, "on"), "InvalidArgument"),
        (put_retained("governance", FUTURE), "InvalidArgument"),
        (put_retained("GOVERNANCE", "tomorrow"), "InvalidArgument"),
        (put_retained("GOVERNANCE", "2013-05-24T00:00:00Z"), "InvalidArgument"),
        (put_retention("GOVERNANCE", "2013-05-24T00:00:00Z"), "InvalidArgument"),
        (put_retention("governance", FUTURE), "MalformedXML"),
        (put_hold("abc"), "MalformedXML"),
    ] {
        request.send(&server).await.expect(400, code);
    }
    server.get("/bucket/key?retention").await.expect(404, "NoSuchObjectLockConfiguration");
}

#[tokio::test]
async fn retention_and_legal_hold_protect_a_version() {
    let server = with_object_lock().await;
    let version = version_id(&put_retained("GOVERNANCE", FUTURE).header(HOLD, "ON").send(&server).await);
    let head = server.head("/bucket/key").await;
    assert_eq!([MODE, UNTIL, HOLD].map(|name| head.header(name)), ["GOVERNANCE", FUTURE, "ON"].map(Some));
    assert_eq!(server.get("/bucket/key?retention").await.elements("RetainUntilDate"), [FUTURE]);
    copy("/bucket/copy", &version).send(&server).await.expect(200, "");
    let of_copy = server.head("/bucket/copy").await;
    assert_eq!((of_copy.header(MODE), of_copy.header(HOLD)), (None, None));

    let delete = || Request::new("DELETE", &format!("/bucket/key?versionId={version}"));
    delete().header(BYPASS, "true").send(&server).await.expect(403, "AccessDenied");
    put_hold("OFF").send(&server).await.expect(200, "");
    assert_eq!(server.get("/bucket/key?legal-hold").await.elements("Status"), ["OFF"]);
    delete().send(&server).await.expect(403, "AccessDenied");
    assert_eq!(delete_many(&[&version]).send(&server).await.elements("Code"), ["AccessDenied"]);

    let remove = Request::new("PUT", "/bucket/key?retention").body("<Retention/>");
    remove.clone().send(&server).await.expect(403, "AccessDenied");
    remove.header(BYPASS, "true").send(&server).await.expect(200, "");
    delete().send(&server).await.expect(204, "");
}

#[tokio::test]
async fn a_form_upload_creates_a_locked_version() {
    let server = with_object_lock().await;
    let conditions = format!(r#"{{"key": "key"}}, {{"{HOLD}": "ON"}}"#);
    let posted = signed_form(&[("key", "key"), (HOLD, "ON")], &conditions, "text").send(&server).await;
    let head = server.head(&format!("/bucket/key?versionId={}", version_id(&posted))).await;
    assert_eq!(head.header(HOLD), Some("ON"));
}

#[tokio::test]
async fn retention_date_without_a_zone_means_utc() {
    let server = with_object_lock().await;
    let in_header = put_retained("GOVERNANCE", "2060-01-01T00:00:00");
    let in_document = put_retention("GOVERNANCE", "2061-01-01T00:00:00.25");
    for (request, stored) in [(in_header, "2060-01-01T00:00:00.000Z"), (in_document, "2061-01-01T00:00:00.250Z")] {
        request.send(&server).await.expect(200, "");
        assert_eq!(server.head("/bucket/key").await.header(UNTIL), Some(stored));
    }
}
