//! Access control lists (ACLs) of buckets and objects, and the ownership controls that disable them.

use super::policies::{anonymous, by_guest, guest, with_acl, xml};
use crate::common::{GUEST, KEY, Request, Server};

const ALL_USERS: &str = "http://acs.amazonaws.com/groups/global/AllUsers";

#[tokio::test]
async fn new_bucket_rejects_public_acls_and_names_both_remedies() {
    let server = Server::with_new_bucket().await;
    let block = "/bucket?publicAccessBlock";
    with_acl("PUT", "/bucket/key", "private").send(&server).await.expect(200, "");
    let everyone = format!("uri=\"{ALL_USERS}\"");
    for request in [
        with_acl("PUT", "/bucket/key", "public-read"),
        with_acl("PUT", "/bucket/key", "authenticated-read"),
        with_acl("PUT", "/bucket/key?acl", "public-read").body(""),
        with_acl("PUT", "/bucket?acl", "public-read").body(""),
        with_acl("POST", "/bucket/key?uploads", "public-read").body(""),
        Request::new("PUT", "/bucket/key").header("x-amz-grant-read", &everyone),
    ] {
        let response = request.send(&server).await;
        let message = response.text();
        response.expect(403, "AccessDenied");
        for remedy in ["only IgnorePublicAcls", "DeletePublicAccessBlock"] {
            assert!(message.contains(remedy), "{message}");
        }
    }

    let ignoring = xml("PublicAccessBlockConfiguration", "<IgnorePublicAcls>true</IgnorePublicAcls>");
    server.put(block, ignoring).await.expect(200, "");
    with_acl("PUT", "/bucket/key", "public-read").send(&server).await.expect(200, "");
    anonymous(&server, "GET", "/bucket/key").await.expect(403, "AccessDenied");
    server.delete(block).await.expect(204, "");
    anonymous(&server, "GET", "/bucket/key").await.expect(200, "");

    // Creating the bucket again does not bring the block back.
    server.put("/bucket", "").await.expect(200, "");
    anonymous(&server, "GET", "/bucket/key").await.expect(200, "");
}

#[tokio::test]
async fn upload_is_not_completed_with_a_public_acl_that_is_blocked_by_then() {
    let server = Server::start().await;
    let created = with_acl("POST", "/bucket/key?uploads", "public-read").body("");
    let upload = created.send(&server).await.element("UploadId").unwrap();
    let path = format!("/bucket/key?uploadId={upload}");
    let part = server.put(&format!("{path}&partNumber=1"), "part").await;
    let etag = part.header("etag").unwrap();
    let parts = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
    let document = xml("CompleteMultipartUpload", &parts);
    let block = xml("PublicAccessBlockConfiguration", "<BlockPublicAcls>true</BlockPublicAcls>");
    server.put("/bucket?publicAccessBlock", block).await.expect(200, "");
    server.post(&path, document.clone()).await.expect(403, "AccessDenied");
    server.get("/bucket/key").await.expect(404, "NoSuchKey");

    // The parts are not lost.
    server.delete("/bucket?publicAccessBlock").await.expect(204, "");
    server.post(&path, document).await.expect(200, "");
    anonymous(&server, "GET", "/bucket/key").await.expect(200, "");
}

#[tokio::test]
async fn bucket_is_not_created_with_a_public_acl() {
    let server = Server::start().await;
    let create = |acl| with_acl("PUT", "/new", acl).body("");
    for acl in ["public-read", "public-read-write", "authenticated-read"] {
        let response = create(acl).send(&server).await;
        response.expect(400, "InvalidBucketAclWithBlockPublicAccessError");
        server.get("/new").await.expect(404, "NoSuchBucket");
    }
    create("private").send(&server).await.expect(200, "");
}

#[tokio::test]
async fn object_acl_publishes_only_that_object() {
    let server = Server::start().await;
    with_acl("PUT", "/bucket/public", "public-read").send(&server).await.expect(200, "");
    server.put("/bucket/private", "hello").await.expect(200, "");
    assert_eq!(anonymous(&server, "GET", "/bucket/public").await.text(), "hello");
    assert_eq!(anonymous(&server, "HEAD", "/bucket/public").await.status, 200);
    for path in ["/bucket/private", "/bucket/none", "/bucket", "/bucket/public?acl", "/bucket/public?tagging"] {
        anonymous(&server, "GET", path).await.expect(403, "AccessDenied");
    }
    let acl_response = server.get("/bucket/public?acl").await;
    assert_eq!(acl_response.elements("Permission"), ["READ", "FULL_CONTROL"]);
    assert_eq!(acl_response.element("URI").as_deref(), Some(ALL_USERS));

    // A copy or an overwrite is private unless the request sets an ACL.
    let copy = |request: Request| request.header("x-amz-copy-source", "/bucket/public");
    copy(Request::new("PUT", "/bucket/copy")).send(&server).await.expect(200, "");
    anonymous(&server, "GET", "/bucket/copy").await.expect(403, "AccessDenied");
    copy(with_acl("PUT", "/bucket/copy", "public-read").body("")).send(&server).await.expect(200, "");
    anonymous(&server, "GET", "/bucket/copy").await.expect(200, "");
    server.put("/bucket/copy", "new").await.expect(200, "");
    anonymous(&server, "GET", "/bucket/copy").await.expect(403, "AccessDenied");

    with_acl("PUT", "/bucket/public?acl", "private").body("").send(&server).await.expect(200, "");
    anonymous(&server, "GET", "/bucket/public").await.expect(403, "AccessDenied");
    with_acl("PUT", "/bucket/private?acl", "authenticated-read").body("").send(&server).await.expect(200, "");
    anonymous(&server, "GET", "/bucket/private").await.expect(403, "AccessDenied");
    guest(&server, "GET", "/bucket/private").await.expect(200, "");
}

#[tokio::test]
async fn grants_are_accepted_in_headers_and_documents() {
    let server = Server::start().await;
    let grant = |header: &str, grantee: &str| Request::new("PUT", "/bucket/key").body("hello").header(header, grantee);
    let id = format!("id=\"{GUEST}\"");
    grant("x-amz-grant-read", &id).send(&server).await.expect(200, "");
    guest(&server, "GET", "/bucket/key").await.expect(200, "");
    guest(&server, "GET", "/bucket/key?acl").await.expect(403, "AccessDenied");
    let both = format!("{id}, uri=\"{ALL_USERS}\"");
    grant("x-amz-grant-full-control", &both).send(&server).await.expect(200, "");
    let acl_response = guest(&server, "GET", "/bucket/key?acl").await;
    assert_eq!(acl_response.elements("Permission"), ["FULL_CONTROL", "FULL_CONTROL"]);

    // The returned document is valid input, with or without changes.
    let acl_response = acl_response.text();
    server.put("/bucket/key?acl", acl_response.clone()).await.expect(200, "");
    assert_eq!(server.get("/bucket/key?acl").await.text(), acl_response);
    server.put("/bucket/key?acl", acl_response.replace("FULL_CONTROL", "READ_ACP")).await.expect(200, "");
    anonymous(&server, "GET", "/bucket/key").await.expect(403, "AccessDenied");
    anonymous(&server, "GET", "/bucket/key?acl").await.expect(200, "");
    let wrong_owner = acl_response.replace(&format!("<Owner><ID>{KEY}"), "<Owner><ID>somebody");
    server.put("/bucket/key?acl", wrong_owner).await.expect(403, "AccessDenied");
    let unknown_grantee = acl_response.replace(GUEST, "nobody");
    server.put("/bucket/key?acl", unknown_grantee).await.expect(400, "InvalidArgument");
    server.put("/bucket/key?acl", "<x").await.expect(400, "MalformedACLError");
    server.put("/bucket/key?acl", "").await.expect(400, "MissingSecurityHeader");
    server.get("/bucket/none?acl").await.expect(404, "NoSuchKey");
    for (header, grantee, code) in [
        ("x-amz-grant-read", "id=nobody", "InvalidArgument"),
        ("x-amz-grant-read", "uri=http://example.com", "InvalidArgument"),
        ("x-amz-grant-read", "GUEST", "InvalidArgument"),
        ("x-amz-grant-read", "emailAddress=a@example.com", "UnresolvableGrantByEmailAddress"),
        ("x-amz-acl", "publik", "InvalidArgument"),
        // A policy that denies `public-read` would not match this spelling.
        ("x-amz-acl", "Public-Read", "InvalidArgument"),
    ] {
        grant(header, grantee).send(&server).await.expect(400, code);
    }
    let repeated_grant = |number: usize| vec![id.as_str(); number].join(",");
    grant("x-amz-grant-read", &repeated_grant(100)).send(&server).await.expect(200, "");
    let too_many = grant("x-amz-grant-read", &repeated_grant(101)).send(&server).await;
    too_many.expect(400, "InvalidRequest");
    let acl_response = server.get("/bucket/key?acl").await.text();
    let (start, end) = acl_response.split_once("</AccessControlList>").unwrap();
    let (_, last_grant) = start.rsplit_once("<Grant>").unwrap();
    let one_grant_too_many = format!("{start}<Grant>{last_grant}</AccessControlList>{end}");
    server.put("/bucket/key?acl", acl_response.clone()).await.expect(200, "");
    server.put("/bucket/key?acl", one_grant_too_many).await.expect(400, "InvalidRequest");
    let conflicting = grant("x-amz-grant-read", &id).header("x-amz-acl", "public-read");
    conflicting.send(&server).await.expect(400, "InvalidRequest");
}

#[tokio::test]
async fn bucket_acl_is_independent_of_object_acls() {
    let server = Server::start().await;
    server.put("/public", "").await.expect(200, "");
    server.delete("/public?publicAccessBlock").await.expect(204, "");
    with_acl("PUT", "/public", "public-read").body("").send(&server).await.expect(200, "");
    anonymous(&server, "GET", "/public").await.expect(200, "");
    anonymous(&server, "PUT", "/public/key").await.expect(403, "AccessDenied");
    let open = with_acl("PUT", "/public?acl", "public-read-write").body("");
    open.send(&server).await.expect(200, "");
    anonymous(&server, "PUT", "/public/key").await.expect(200, "");
    // The object belongs to the owner of the bucket, and is private like any other.
    anonymous(&server, "GET", "/public/key").await.expect(403, "AccessDenied");
    server.get("/public/key").await.expect(200, "");
    // A writer can set the ACL with the PUT, but not afterwards.
    let public_put = with_acl("PUT", "/public/shown", "public-read").anonymous();
    public_put.send(&server).await.expect(200, "");
    anonymous(&server, "GET", "/public/shown").await.expect(200, "");
    let later = with_acl("PUT", "/public/key?acl", "public-read").anonymous().body("");
    later.send(&server).await.expect(403, "AccessDenied");
    anonymous(&server, "DELETE", "/public").await.expect(403, "AccessDenied");
    with_acl("PUT", "/public?acl", "private").body("").send(&server).await.expect(200, "");
    anonymous(&server, "GET", "/public").await.expect(403, "AccessDenied");
}

#[tokio::test]
async fn recreating_a_bucket_obeys_its_policy_and_public_access_block() {
    let server = Server::start().await;
    let recreate = || with_acl("PUT", "/bucket", "public-read").body("");
    let enforced = || Request::new("PUT", "/bucket").header("x-amz-object-ownership", "BucketOwnerEnforced");
    let policy = |action| {
        format!(
            "{{\"Version\": \"2012-10-17\", \"Statement\": {{\"Effect\": \"Deny\", \"Principal\": \"*\",
              \"Action\": \"s3:{action}\", \"Resource\": \"arn:aws:s3:::bucket\"}}}}"
        )
    };
    let denied = policy("PutBucketAcl");
    server.put("/bucket?policy", denied).await.expect(204, "");
    recreate().send(&server).await.expect(403, "AccessDenied");
    let denied = policy("PutBucketOwnershipControls");
    server.put("/bucket?policy", denied).await.expect(204, "");
    enforced().send(&server).await.expect(403, "AccessDenied");
    let block = "<BlockPublicAcls>true</BlockPublicAcls>";
    let block = xml("PublicAccessBlockConfiguration", block);
    server.put("/bucket?publicAccessBlock", block).await.expect(200, "");
    recreate().send(&server).await.expect(403, "AccessDenied");
    server.put("/bucket", "").await.expect(200, "");
    anonymous(&server, "GET", "/bucket").await.expect(403, "AccessDenied");
    server.delete("/bucket?publicAccessBlock").await.expect(204, "");
    recreate().send(&server).await.expect(200, "");
    anonymous(&server, "GET", "/bucket").await.expect(200, "");
}

#[tokio::test]
async fn bucket_owner_enforced_disables_acls() {
    let server = Server::start().await;
    let rule = |value| xml("OwnershipControls", &format!("<Rule><ObjectOwnership>{value}</ObjectOwnership></Rule>"));
    let path = "/bucket?ownershipControls";
    server.get(path).await.expect(404, "OwnershipControlsNotFoundError");
    with_acl("PUT", "/bucket/key", "public-read").send(&server).await.expect(200, "");
    with_acl("PUT", "/bucket?acl", "public-read").body("").send(&server).await.expect(200, "");
    let enforced = rule("BucketOwnerEnforced");
    server.put(path, enforced.clone()).await.expect(400, "InvalidBucketAclWithObjectOwnership");
    with_acl("PUT", "/bucket?acl", "private").body("").send(&server).await.expect(200, "");
    server.put(path, enforced).await.expect(200, "");
    assert_eq!(server.get(path).await.element("ObjectOwnership").as_deref(), Some("BucketOwnerEnforced"));

    anonymous(&server, "GET", "/bucket/key").await.expect(403, "AccessDenied");
    assert_eq!(server.get("/bucket/key?acl").await.elements("Permission"), ["FULL_CONTROL"]);
    for path in ["/bucket/key", "/bucket/key?acl", "/bucket?acl"] {
        let body = if path.ends_with("acl") { "" } else { "hello" };
        for acl in ["public-read", "private"] {
            let request = with_acl("PUT", path, acl).body(body);
            request.send(&server).await.expect(400, "AccessControlListNotSupported");
        }
    }
    with_acl("PUT", "/bucket/key", "bucket-owner-full-control").send(&server).await.expect(200, "");
    server.put(path, rule("BucketOwnerPreferred")).await.expect(200, "");
    with_acl("PUT", "/bucket/key", "public-read").send(&server).await.expect(200, "");
    server.put(path, rule("Somebody")).await.expect(400, "MalformedXML");
    server.delete(path).await.expect(204, "");
    server.get(path).await.expect(404, "OwnershipControlsNotFoundError");

    let create =
        |acl| with_acl("PUT", "/enforced", acl).body("").header("x-amz-object-ownership", "BucketOwnerEnforced");
    create("public-read").send(&server).await.expect(400, "InvalidBucketAclWithObjectOwnership");
    server.get("/enforced").await.expect(404, "NoSuchBucket");
    create("private").send(&server).await.expect(200, "");
    let response = server.get("/enforced?ownershipControls").await;
    assert_eq!(response.element("ObjectOwnership").as_deref(), Some("BucketOwnerEnforced"));
}

/// The guest may write objects, but may read only those that it owns.
#[tokio::test]
async fn ownership_controls_determine_the_object_owner() {
    const FULL: &str = "bucket-owner-full-control";
    let server = Server::start().await;
    let policy = "{\"Version\": \"2012-10-17\", \"Statement\": {\"Effect\": \"Allow\", \"Principal\": \"*\", \
                  \"Action\": [\"s3:PutObject\", \"s3:PutObjectAcl\"], \"Resource\": \"arn:aws:s3:::bucket/*\"}}";
    server.put("/bucket?policy", policy).await.expect(204, "");
    let cases = [
        ("", "private", KEY),
        ("BucketOwnerEnforced", FULL, KEY),
        ("BucketOwnerPreferred", "private", GUEST),
        ("BucketOwnerPreferred", FULL, KEY),
        ("ObjectWriter", FULL, GUEST),
    ];
    for (ownership, acl, owner) in cases {
        if !ownership.is_empty() {
            let rule = format!("<Rule><ObjectOwnership>{ownership}</ObjectOwnership></Rule>");
            let response = server.put("/bucket?ownershipControls", xml("OwnershipControls", &rule));
            response.await.expect(200, "");
        }
        let put = by_guest(with_acl("PUT", "/bucket/key", acl)).send(&server).await;
        put.expect(200, "");
        let acl_response = server.get("/bucket/key?acl").await;
        assert_eq!(acl_response.element("ID").as_deref(), Some(owner), "{ownership} {acl}");
        // The bucket owner keeps its permissions.
        server.get("/bucket/key").await.expect(200, "");
        anonymous(&server, "GET", "/bucket/key").await.expect(403, "AccessDenied");
        let guest_read = guest(&server, "GET", "/bucket/key").await;
        assert_eq!(guest_read.status == 200, owner == GUEST, "{ownership} {acl}");

        let upload = by_guest(with_acl("POST", "/bucket/parts?uploads", acl).body("")).send(&server).await;
        let upload = upload.element("UploadId").unwrap();
        let parts = server.get(&format!("/bucket/parts?uploadId={upload}")).await;
        assert_eq!(parts.elements("ID"), [GUEST, owner], "initiator and owner: {ownership} {acl}");
    }
    let acl_response = server.get("/bucket/key?acl").await;
    assert_eq!(acl_response.elements("ID"), [GUEST, GUEST, KEY]);
    assert_eq!(acl_response.elements("Permission"), ["FULL_CONTROL", "FULL_CONTROL"]);
    let publish = by_guest(with_acl("PUT", "/bucket/key?acl", "public-read").body(""));
    publish.send(&server).await.expect(200, "");
    anonymous(&server, "GET", "/bucket/key").await.expect(200, "");
    // The writer still owns the object.
    guest(&server, "GET", "/bucket/key?acl").await.expect(200, "");
}
