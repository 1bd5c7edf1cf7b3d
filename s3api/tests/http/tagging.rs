//! Tags of objects and buckets.

use crate::common::{Request, Server};

fn tagging(tags: &[(&str, &str)]) -> String {
    let tag = |(key, value): &(&str, &str)| format!("<Tag><Key>{key}</Key><Value>{value}</Value></Tag>");
    let tags: String = tags.iter().map(tag).collect();
    format!("<Tagging xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><TagSet>{tags}</TagSet></Tagging>")
}

/// The tags of a bucket or object, as `key=value`.
async fn tags(server: &Server, path: &str) -> Vec<String> {
    let response = server.get(&format!("{path}?tagging")).await;
    response.expect(200, "");
    let pairs = response.elements("Key").into_iter().zip(response.elements("Value"));
    pairs.map(|(key, value)| format!("{key}={value}")).collect()
}

/// Terraform sends a bucket's tags with its `CreateBucket` request.
#[tokio::test]
async fn a_bucket_is_created_with_its_tags() {
    let server = Server::start().await;
    let create = |tags: &str| {
        let document = format!("<CreateBucketConfiguration><Tags>{tags}</Tags></CreateBucketConfiguration>");
        server.put("/tagged", document)
    };
    server
        .put("/tagged", "<CreateBucketConfiguration><Region>x</Region></CreateBucketConfiguration>")
        .await
        .expect(400, "MalformedXML");
    create("<Tag><Key>team</Key></Tag>").await.expect(400, "MalformedXML");
    create("<Tag><Key>team</Key><Value>x</Value></Tag>").await.expect(200, "");
    let tags = server.get("/tagged?tagging").await;
    assert_eq!((tags.elements("Key"), tags.elements("Value")), (vec!["team".to_owned()], vec!["x".to_owned()]));
}

#[tokio::test]
async fn tags_of_an_object_change_without_the_object() {
    let server = Server::start().await;
    let put = Request::new("PUT", "/bucket/key").header("x-amz-tagging", "b=1&a=dark%20red&c");
    put.body("hello").send(&server).await.expect(200, "");
    assert_eq!(tags(&server, "/bucket/key").await, ["a=dark red", "b=1", "c="]);
    let before = server.get("/bucket/key").await;
    assert_eq!(before.header("x-amz-tagging-count"), Some("3"));
    assert_eq!(server.head("/bucket/key").await.header("x-amz-tagging-count"), Some("3"));

    let changed = server.put("/bucket/key?tagging", tagging(&[("x", " y ")])).await;
    changed.expect(200, "");
    assert_eq!(tags(&server, "/bucket/key").await, ["x= y "]);
    let after = server.get("/bucket/key").await;
    assert_eq!((after.text(), after.header("etag")), (before.text(), before.header("etag")));

    server.delete("/bucket/key?tagging").await.expect(204, "");
    assert!(tags(&server, "/bucket/key").await.is_empty());
    assert_eq!(server.get("/bucket/key").await.header("x-amz-tagging-count"), None);
    // Deleting tags that do not exist succeeds.
    server.delete("/bucket/key?tagging").await.expect(204, "");
    for method in ["GET", "DELETE"] {
        let missing = Request::new(method, "/bucket/missing?tagging").send(&server).await;
        missing.expect(404, "NoSuchKey");
    }
}

#[tokio::test]
async fn a_new_object_has_none_of_the_old_tags() {
    let server = Server::start().await;
    let put = Request::new("PUT", "/bucket/key").header("x-amz-tagging", "a=1");
    put.send(&server).await.expect(200, "");
    server.put("/bucket/key", "new").await.expect(200, "");
    assert!(tags(&server, "/bucket/key").await.is_empty());
}

#[tokio::test]
async fn multipart_upload_keeps_its_tags() {
    let server = Server::start().await;
    let create = Request::new("POST", "/bucket/key?uploads").header("x-amz-tagging", "a=1&b=2");
    let upload = create.send(&server).await.element("UploadId").unwrap();
    let part = server.put(&format!("/bucket/key?partNumber=1&uploadId={upload}"), "hello").await;
    let part = format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", part.header("etag").unwrap());
    let document = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
    let completed = server.post(&format!("/bucket/key?uploadId={upload}"), document).await;
    completed.expect(200, "");
    assert_eq!(tags(&server, "/bucket/key").await, ["a=1", "b=2"]);
}

/// The headers of a copy request, and the expected tags of the copy.
type Case = (&'static [(&'static str, &'static str)], &'static [&'static str]);

#[tokio::test]
async fn copy_inherits_tags_unless_the_directive_replaces_them() {
    let server = Server::start().await;
    let put = Request::new("PUT", "/bucket/key").header("x-amz-tagging", "a=1");
    put.send(&server).await.expect(200, "");
    let copy = |headers: &[(&str, &str)]| {
        let request = Request::new("PUT", "/bucket/copy").header("x-amz-copy-source", "bucket/key");
        let add = |request: Request, (name, value): &(&str, &str)| request.header(name, *value);
        headers.iter().fold(request, add)
    };
    const REPLACED: (&str, &str) = ("x-amz-tagging-directive", "REPLACE");
    const OTHER: (&str, &str) = ("x-amz-tagging", "b=2");
    let cases: [Case; 6] = [
        (&[], &["a=1"]),
        (&[("x-amz-tagging-directive", "COPY"), OTHER], &["a=1"]),
        (&[("x-amz-metadata-directive", "REPLACE"), OTHER], &["a=1"]),
        (&[REPLACED, OTHER], &["b=2"]),
        (&[REPLACED], &[]),
        (&[("x-amz-metadata-directive", "REPLACE"), REPLACED, OTHER], &["b=2"]),
    ];
    for (headers, expected) in cases {
        copy(headers).send(&server).await.expect(200, "");
        assert_eq!(tags(&server, "/bucket/copy").await, expected, "{headers:?}");
    }
    let invalid = copy(&[("x-amz-tagging-directive", "MOVE")]).send(&server).await;
    invalid.expect(400, "InvalidArgument");
}

#[tokio::test]
async fn putting_bucket_tags_replaces_all_of_them() {
    let server = Server::start().await;
    server.get("/bucket?tagging").await.expect(404, "NoSuchTagSet");
    let response = server.put("/bucket?tagging", tagging(&[("a", "1"), ("b", "")])).await;
    response.expect(204, "");
    assert_eq!(tags(&server, "/bucket").await, ["a=1", "b="]);
    server.put("/bucket?tagging", tagging(&[("c", "3")])).await.expect(204, "");
    assert_eq!(tags(&server, "/bucket").await, ["c=3"]);
    for _ in 0..2 {
        server.delete("/bucket?tagging").await.expect(204, "");
        server.get("/bucket?tagging").await.expect(404, "NoSuchTagSet");
    }
}

#[tokio::test]
async fn invalid_tags_are_rejected() {
    let server = Server::start().await;
    server.put("/bucket/key", "hello").await.expect(200, "");
    let names: Vec<String> = (0..51).map(|number| number.to_string()).collect();
    let many: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), "")).collect();
    let cases = [
        ("/bucket/key", tagging(&many[..11]), "BadRequest"),
        ("/bucket", tagging(&many), "BadRequest"),
        ("/bucket/key", tagging(&[("a", "1"), ("a", "2")]), "InvalidTag"),
        ("/bucket/key", tagging(&[("", "1")]), "InvalidTag"),
        ("/bucket/key", tagging(&[("a", "?")]), "InvalidTag"),
        ("/bucket", tagging(&[("aws:a", "1")]), "InvalidTag"),
        ("/bucket", "<Tagging/>".to_owned(), "MalformedXML"),
        ("/bucket", "<Tagging><TagSet><Tag><Key>a</Key></Tag></TagSet></Tagging>".to_owned(), "MalformedXML"),
    ];
    for (path, document, code) in cases {
        let rejected = server.put(&format!("{path}?tagging"), document.clone()).await;
        assert_eq!(rejected.error(), (400, code.to_owned()), "{document:.80}");
    }
    assert!(tags(&server, "/bucket/key").await.is_empty());
    server.put("/bucket?tagging", tagging(&many[1..])).await.expect(204, "");
    for (header, code) in [("a=1&a=2", "InvalidArgument"), ("a=%ff", "InvalidArgument"), ("a=%3F", "InvalidTag")] {
        let put = Request::new("PUT", "/bucket/key").header("x-amz-tagging", header);
        put.send(&server).await.expect(400, code);
    }
}
