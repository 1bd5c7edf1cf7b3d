//! Versioned buckets: version IDs and delete markers in every operation.

mod locks;
mod permissions;

use crate::common::{Request, Response, Server};

const VERSION: &str = "x-amz-version-id";
const MARKER: &str = "x-amz-delete-marker";
const TAGS: &str = "<Tagging><TagSet><Tag><Key>color</Key><Value>red</Value></Tag></TagSet></Tagging>";

async fn set_versioning(server: &Server, content: &str) -> Response {
    let document = format!("<VersioningConfiguration>{content}</VersioningConfiguration>");
    server.put("/bucket?versioning", document).await
}

/// A versioned bucket, and the IDs of the versions `old` and `new` of `key`.
async fn versioned() -> (Server, String, String) {
    let server = Server::start().await;
    set_versioning(&server, "<Status>Enabled</Status>").await.expect(200, "");
    let old = version_id(&server.put("/bucket/key", "old").await);
    let new = version_id(&server.put("/bucket/key", "new").await);
    (server, old, new)
}

#[track_caller]
fn version_id(response: &Response) -> String {
    assert!(response.status < 300, "{}", response.text());
    response.header(VERSION).unwrap().to_owned()
}

fn copy(to: &str, version: &str) -> Request {
    Request::new("PUT", to).header("x-amz-copy-source", format!("/bucket/key?versionId={version}"))
}

fn delete_many(versions: &[&str]) -> Request {
    let entry = |version: &&str| match *version {
        "" => "<Object><Key>key</Key></Object>".to_owned(),
        _ => format!("<Object><Key>key</Key><VersionId>{version}</VersionId></Object>"),
    };
    let entries: String = versions.iter().map(entry).collect();
    Request::new("POST", "/bucket?delete").body(format!("<Delete>{entries}</Delete>"))
}

#[tokio::test]
async fn versioning_is_configured_and_suspension_writes_null_versions() {
    let server = Server::start().await;
    assert_eq!(server.get("/bucket?versioning").await.element("Status"), None);
    let mfa = "<Status>Enabled</Status><MfaDelete>Enabled</MfaDelete>";
    set_versioning(&server, mfa).await.expect(501, "NotImplemented");
    for malformed in ["", "<Status>Disabled</Status>"] {
        set_versioning(&server, malformed).await.expect(400, "MalformedXML");
    }
    server.put("/bucket/key", "plain").await.expect(200, "");
    assert_eq!(server.get("/bucket/key").await.header(VERSION), None);
    server.get("/bucket/none?versionId=null").await.expect(404, "NoSuchKey");
    let suspend = "<Status>Suspended</Status><MFADelete>Disabled</MFADelete>";
    set_versioning(&server, suspend).await.expect(200, "");
    assert_eq!(server.get("/bucket?versioning").await.elements("Status"), ["Suspended"]);
    assert_eq!(server.put("/bucket/key", "new").await.header(VERSION), None);
    assert_eq!(version_id(&server.get("/bucket/key").await), "null");
    assert_eq!(version_id(&server.delete("/bucket/key").await), "null");
    server.delete("/bucket").await.expect(409, "BucketNotEmpty");
}

#[tokio::test]
async fn an_empty_version_id_is_rejected() {
    let (server, _, new) = versioned().await;
    for method in ["GET", "DELETE"] {
        let response = Request::new(method, "/bucket/key?versionId=").send(&server).await;
        response.expect(400, "InvalidArgument");
    }
    assert_eq!(version_id(&server.get("/bucket/key").await), new);
}

#[tokio::test]
async fn a_delete_marker_is_404_as_the_current_version_and_405_by_id() {
    let (server, old, new) = versioned().await;
    let deleted = server.delete("/bucket/key").await;
    let marker = version_id(&deleted);
    assert_eq!((deleted.status, deleted.header(MARKER)), (204, Some("true")));
    for (method, query, status) in [
        ("GET", String::new(), 404),
        ("HEAD", String::new(), 404),
        ("GET", "?acl".to_owned(), 404),
        ("GET", "?annotation".to_owned(), 404),
        ("GET", "?tagging".to_owned(), 405),
        ("GET", format!("?versionId={marker}"), 405),
        ("HEAD", format!("?versionId={marker}"), 405),
        ("GET", format!("?acl&versionId={marker}"), 405),
    ] {
        let response = Request::new(method, &format!("/bucket/key{query}")).send(&server).await;
        let actual = (response.status, response.header(MARKER), response.header(VERSION));
        assert_eq!(actual, (status, Some("true"), Some(marker.as_str())), "{method} {query}");
        assert_eq!(response.header("last-modified").is_some(), status == 405);
    }
    copy("/bucket/copy", &marker).send(&server).await.expect(400, "InvalidRequest");
    let if_any = |path: &str| Request::new("DELETE", path).header("if-match", "*");
    if_any("/bucket/key").send(&server).await.expect(412, "PreconditionFailed");
    if_any("/bucket/none").send(&server).await.expect(404, "NoSuchKey");

    let undeleted = server.delete(&format!("/bucket/key?versionId={marker}")).await;
    assert_eq!(undeleted.header(MARKER), Some("true"));
    assert_eq!(version_id(&server.get("/bucket/key").await), new);
    let path = format!("/bucket/key?versionId={old}");
    assert_eq!(server.get(&path).await.text(), "old");
    for _ in 0..2 {
        let deleted = if_any(&path).send(&server).await;
        assert_eq!((version_id(&deleted), deleted.header(MARKER)), (old.clone(), None));
    }
    server.get(&path).await.expect(404, "NoSuchVersion");
    server.get("/bucket/key?versionId=a%2Fb").await.expect(400, "InvalidArgument");
}

#[tokio::test]
async fn subresources_belong_to_the_addressed_version() {
    let (server, old, new) = versioned().await;
    let version_path = |query: &str| format!("/bucket/key?{query}&versionId={old}");
    assert_eq!(version_id(&server.put(&version_path("tagging"), TAGS).await), old);
    assert_eq!(server.get(&version_path("tagging")).await.elements("Value"), ["red"]);
    let current = server.get("/bucket/key?tagging").await;
    assert_eq!((version_id(&current), current.element("Value")), (new.clone(), None));

    let share = Request::new("PUT", &version_path("acl")).header("x-amz-acl", "public-read");
    assert_eq!(version_id(&share.send(&server).await), old);
    assert!(server.get(&version_path("acl")).await.text().contains("AllUsers"));
    assert!(!server.get("/bucket/key?acl").await.text().contains("AllUsers"));

    let note = version_path("annotation&annotationName=note");
    let annotated = server.put(&note, "text").await;
    assert_eq!(annotated.header("x-amz-object-version-id"), Some(old.as_str()));
    assert_eq!(server.get(&note).await.text(), "text");
    let current = server.get("/bucket/key?annotation").await;
    assert_eq!(current.elements("AnnotationCount"), ["0"]);
    assert_eq!(current.header("x-amz-object-version-id"), Some(new.as_str()));

    let attributes = Request::new("GET", &version_path("attributes")).header("x-amz-object-attributes", "ETag");
    assert_eq!(version_id(&attributes.send(&server).await), old);
}

#[tokio::test]
async fn copies_read_a_version_and_write_a_new_one() {
    let (server, old, new) = versioned().await;
    let restored = copy("/bucket/key", &old).send(&server).await;
    assert_eq!(restored.header("x-amz-copy-source-version-id"), Some(old.as_str()));
    assert!(![&old, &new].contains(&&version_id(&restored)));
    assert_eq!(server.get("/bucket/key").await.text(), "old");

    server.put("/plain", "").await.expect(200, "");
    copy("/plain/key", &new).send(&server).await.expect(200, "");
    assert_eq!(server.get("/plain/key").await.header(VERSION), None);

    let upload = server.post("/bucket/big?uploads", "").await.element("UploadId").unwrap();
    let part = copy(&format!("/bucket/big?partNumber=1&uploadId={upload}"), &new).send(&server).await;
    assert_eq!(part.header("x-amz-copy-source-version-id"), Some(new.as_str()));
    let etag = part.element("ETag").unwrap();
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    );
    let completed = version_id(&server.post(&format!("/bucket/big?uploadId={upload}"), parts).await);
    assert_eq!(server.get(&format!("/bucket/big?versionId={completed}")).await.text(), "new");
}

#[tokio::test]
async fn listings_and_batch_deletes_report_versions_and_markers() {
    let (server, old, new) = versioned().await;
    let deleted = delete_many(&[""]).send(&server).await;
    let marker = deleted.element("DeleteMarkerVersionId").unwrap();
    assert_eq!(deleted.element("VersionId"), None);
    let first = server.get("/bucket?max-keys=2&versions").await;
    assert_eq!(first.elements("VersionId"), [&*marker, &new]);
    assert_eq!(first.elements("IsLatest"), ["true", "false"]);
    assert!(!first.element("DeleteMarker").unwrap().contains("ETag"));
    assert_eq!(first.elements("NextVersionIdMarker"), [&*new]);

    let deleted = delete_many(&[&marker, &new, "?"]).send(&server).await;
    assert_eq!(deleted.elements("VersionId"), [&*marker, &new, "?"]);
    assert_eq!(deleted.elements("DeleteMarkerVersionId"), [marker]);
    assert_eq!(deleted.elements("Code"), ["InvalidArgument"]);
    let rest = server.get(&format!("/bucket?key-marker=key&version-id-marker={new}&versions")).await;
    assert_eq!(rest.elements("VersionId"), [old]);
}

#[tokio::test]
async fn a_listing_continues_after_a_null_version_that_was_deleted() {
    let (server, old, new) = versioned().await;
    set_versioning(&server, "<Status>Suspended</Status>").await.expect(200, "");
    server.put("/bucket/key", "null").await.expect(200, "");
    let first = server.get("/bucket?max-keys=1&versions").await;
    assert_eq!(first.elements("VersionId"), ["null"]);
    let marker = first.element("NextVersionIdMarker").unwrap();
    server.delete("/bucket/key?versionId=null").await.expect(204, "");
    let rest = format!("/bucket?key-marker=key&version-id-marker={marker}&versions");
    assert_eq!(server.get(&rest).await.elements("VersionId"), [new, old]);
}

#[tokio::test]
async fn only_the_current_version_reports_an_expiration() {
    let (server, old, _) = versioned().await;
    let rule = "<Rule><Filter/><Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>";
    let rules = format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>");
    server.put("/bucket?lifecycle", rules).await.expect(200, "");
    assert!(server.head("/bucket/key").await.header("x-amz-expiration").is_some());
    let noncurrent = server.head(&format!("/bucket/key?versionId={old}")).await;
    assert_eq!((noncurrent.status, noncurrent.header("x-amz-expiration")), (200, None));
}
