//! Annotations of objects.

use crate::common::{GUEST, Request, Response, Server};

const PATH: &str = "/bucket/key?annotation&annotationName=labels";

async fn server_with_annotation() -> Server {
    let server = Server::start().await;
    server.put("/bucket/key", "hello").await.expect(200, "");
    server.put(PATH, "{\"cat\": 0.9}").await.expect(200, "");
    server
}

async fn annotation_names(server: &Server, path: &str) -> Vec<String> {
    let listing = server.get(&format!("{path}?annotation")).await;
    listing.expect(200, "");
    let names = listing.elements("AnnotationName");
    assert_eq!(listing.element("AnnotationCount"), Some(names.len().to_string()));
    names
}

#[tokio::test]
async fn an_annotation_is_written_read_listed_and_deleted() {
    let server = server_with_annotation().await;
    let before = server.get("/bucket/key").await;
    let put = Request::new("PUT", PATH).header("x-amz-checksum-crc32", "NhCmhg==");
    let put = put.body("hello").send(&server).await;
    put.expect(200, "");
    assert_eq!(put.header("x-amz-checksum-crc32"), Some("NhCmhg=="));
    assert_eq!(
        (put.element("Key"), put.element("AnnotationName")),
        (Some("key".to_owned()), Some("labels".to_owned()))
    );
    let get = Request::new("GET", PATH).header("x-amz-checksum-mode", "ENABLED");
    let get = get.send(&server).await;
    assert_eq!((get.status, get.text().as_str()), (200, "hello"));
    assert_eq!(get.header("x-amz-checksum-crc32"), Some("NhCmhg=="));
    assert_eq!(get.header("etag"), put.header("etag"));
    assert!(get.header("last-modified").is_some());
    let listing = server.get("/bucket/key?annotation").await;
    assert_eq!(listing.elements("AnnotationName"), ["labels"]);
    assert_eq!(
        (listing.element("Size"), listing.element("ChecksumAlgorithm")),
        (Some("5".to_owned()), Some("CRC32".to_owned()))
    );
    let after = server.get("/bucket/key").await;
    assert_eq!((after.header("etag"), after.text()), (before.header("etag"), before.text()));
    for _ in 0..2 {
        server.delete(PATH).await.expect(204, "");
    }
    server.get(PATH).await.expect(404, "NoSuchAnnotation");
    assert!(annotation_names(&server, "/bucket/key").await.is_empty());
    server.get("/bucket/none?annotation").await.expect(404, "NoSuchKey");
}

#[tokio::test]
async fn annotation_limits_match_s3() {
    let server = server_with_annotation().await;
    let put = |name: String, text: Vec<u8>| {
        let path = format!("/bucket/key?annotation&annotationName={name}");
        let server = &server;
        async move { server.put(&path, text).await }
    };
    let mib = 1 << 20;
    for (name, text, status, code) in [
        ("a".repeat(512), vec![b'x'; mib], 200, ""),
        ("a".repeat(513), vec![b'x'], 400, "AnnotationNameTooLong"),
        ("Aws-x".to_owned(), vec![b'x'], 400, "InvalidAnnotationName"),
        ("a%2Fb".to_owned(), vec![b'x'], 400, "InvalidAnnotationName"),
        (String::new(), vec![b'x'], 400, "InvalidAnnotationName"),
        ("a".to_owned(), vec![b'x'; mib + 1], 400, "EntityTooLarge"),
        ("a".to_owned(), Vec::new(), 400, "InvalidRequest"),
        ("a".to_owned(), vec![0xff], 415, "UnsupportedMediaType"),
    ] {
        put(name, text).await.expect(status, code);
    }
    for number in 2..1000 {
        assert_eq!(put(format!("n{number}"), vec![b'x']).await.status, 200);
    }
    put("one-more".to_owned(), vec![b'x']).await.expect(400, "AnnotationLimitExceeded");
    put("labels".to_owned(), vec![b'y']).await.expect(200, "");
    let list = |query: &str| {
        let path = format!("/bucket/key?annotation&{query}");
        let server = &server;
        async move { server.get(&path).await }
    };
    list("annotation-prefix=a%20b").await.expect(400, "InvalidPrefix");
    list("max-annotation-results=1001").await.expect(400, "InvalidArgument");
    list("continuation-token=%25").await.expect(400, "InvalidArgument");
    let mut count = 0;
    let mut token = String::new();
    loop {
        let page: Response =
            list(&format!("annotation-prefix=n&continuation-token={token}&max-annotation-results=400")).await;
        count += page.elements("AnnotationEntry").len();
        match page.element("NextContinuationToken") {
            Some(next) => token = next,
            None => break,
        }
    }
    assert_eq!(count, 998);
}

#[tokio::test]
async fn annotation_condition_is_evaluated_on_the_object() {
    let server = server_with_annotation().await;
    let etag = server.head("/bucket/key").await.header("etag").unwrap().to_owned();
    for (etag, put, delete) in [("\"other\"", 412, 412), (etag.as_str(), 200, 204)] {
        for (method, status) in [("PUT", put), ("DELETE", delete)] {
            let request = Request::new(method, PATH).header("x-amz-object-if-match", etag).body("x");
            assert_eq!(request.send(&server).await.status, status, "{method} {etag}");
        }
    }
}

#[tokio::test]
async fn copy_inherits_annotations_unless_they_are_excluded() {
    let server = server_with_annotation().await;
    let copy = |directive: &str| {
        let request = Request::new("PUT", "/bucket/copy").header("x-amz-copy-source", "/bucket/key");
        request.header("x-amz-object-annotation-directive", directive)
    };
    for (directive, expected) in [("COPY", vec!["labels"]), ("EXCLUDE", Vec::new()), ("", vec!["labels"])] {
        copy(directive).send(&server).await.expect(200, "");
        assert_eq!(annotation_names(&server, "/bucket/copy").await, expected, "{directive:?}");
    }
    copy("REPLACE").send(&server).await.expect(400, "InvalidArgument");
    // Overwriting an object removes its annotations.
    server.put("/bucket/copy", "new").await.expect(200, "");
    assert!(annotation_names(&server, "/bucket/copy").await.is_empty());
}

#[tokio::test]
async fn annotations_need_their_own_policy_actions() {
    let server = server_with_annotation().await;
    server.put("/bucket/plain", "hello").await.expect(200, "");
    let policy = |actions: &str| {
        format!(
            r#"{{"Statement": [{{"Effect": "Allow", "Principal": {{"AWS": "{GUEST}"}}, "Action": [{actions}],
                "Resource": "arn:aws:s3:::bucket/*"}}]}}"#
        )
    };
    let guest = |request: Request| request.with(|request| request.key = GUEST.to_owned());
    let copy = |from: &str| {
        let copy = Request::new("PUT", "/bucket/copy").header("x-amz-copy-source", from);
        guest(copy)
    };
    let objects = r#""s3:GetObject", "s3:PutObject""#;
    server.put("/bucket?policy", policy(objects)).await.expect(204, "");
    for method in ["GET", "PUT", "DELETE"] {
        let request = guest(Request::new(method, PATH)).body("x");
        request.send(&server).await.expect(403, "AccessDenied");
    }
    copy("/bucket/key").send(&server).await.expect(403, "AccessDenied");
    copy("/bucket/plain").send(&server).await.expect(200, "");
    let all = policy(&format!(r#"{objects}, "s3:GetObjectAnnotation", "s3:PutObjectAnnotation""#));
    server.put("/bucket?policy", all).await.expect(204, "");
    guest(Request::new("GET", PATH)).send(&server).await.expect(200, "");
    guest(Request::new("DELETE", PATH)).send(&server).await.expect(403, "AccessDenied");
    guest(Request::new("GET", "/bucket/key?annotation")).send(&server).await.expect(403, "AccessDenied");
    copy("/bucket/key").send(&server).await.expect(200, "");
    assert_eq!(annotation_names(&server, "/bucket/copy").await, ["labels"]);
}

#[tokio::test]
async fn annotations_are_encrypted_like_their_object() {
    let server = Server::start().await;
    let put = Request::new("PUT", "/bucket/key").header("x-amz-server-side-encryption", "AES256");
    put.body("hello").send(&server).await.expect(200, "");
    let put = server.put(PATH, "secret").await;
    assert_eq!(put.header("x-amz-server-side-encryption"), Some("AES256"));
    let get = server.get(PATH).await;
    assert_eq!((get.text().as_str(), get.header("x-amz-server-side-encryption")), ("secret", Some("AES256")));
    let copy = Request::new("PUT", "/bucket/copy").header("x-amz-copy-source", "/bucket/key");
    copy.send(&server).await.expect(200, "");
    let copied = server.get("/bucket/copy?annotation&annotationName=labels").await;
    assert_eq!((copied.text().as_str(), copied.header("x-amz-server-side-encryption")), ("secret", None));
}
