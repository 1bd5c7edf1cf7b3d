//! Virtual-hosted-style addressing, and its interaction with bucket creation and health checks.

use tokio::io::AsyncWriteExt as _;

use crate::common::{Request, Response, Server};

/// Sends the request to the test server with `host` as its `Host` header.
pub(crate) async fn send_to(host: &str, request: Request, server: &Server) -> Response {
    let mut stream = server.connect().await;
    let bytes = request.unsigned("connection", "close").bytes(host);
    stream.write_all(&bytes).await.unwrap();
    Response::read(&mut stream).await
}

#[tokio::test]
async fn subdomains_of_localhost_address_buckets() {
    let server = Server::start().await;
    server.put("/my.bucket", "").await.expect(200, "");
    let hosts = [
        ("bucket.localhost", "bucket"),
        ("bucket.localhost:3900", "bucket"),
        ("bucket.s3.localhost:3900", "bucket"),
        ("Bucket.S3.LocalHost.", "bucket"),
        ("my.bucket.localhost", "my.bucket"),
        ("my.bucket.s3.localhost:80", "my.bucket"),
    ];
    for (host, bucket) in hosts {
        let path = format!("/{bucket}/a%20b/c");
        let put = Request::new("PUT", "/a%20b/c").body(host);
        send_to(host, put, &server).await.expect(200, "");
        assert_eq!(server.get(&path).await.text(), host);
        let list = send_to(host, Request::new("GET", "/?prefix=a"), &server).await;
        assert_eq!(list.elements("Key"), ["a b/c"], "{host}");
        server.delete(&path).await.expect(204, "");
    }
    for host in ["localhost", "localhost:3900", "s3.localhost:3900", "127.0.0.1", "[::1]:3900", "store.example"] {
        let put = Request::new("PUT", "/bucket/key").body(host);
        send_to(host, put, &server).await.expect(200, "");
        assert_eq!(server.get("/bucket/key").await.text(), host);
    }
}

#[tokio::test]
async fn virtual_hosted_requests_to_an_unknown_domain_name_the_setting() {
    let server = Server::start().await;
    server.put("/my.files", "").await.expect(200, "");
    for (bucket, method, path, status, code) in [
        ("bucket", "GET", "/?list-type=2", 400, "InvalidRequest"),
        ("bucket", "GET", "/?prefix=a", 400, "InvalidRequest"),
        ("bucket", "GET", "/?versioning", 400, "InvalidRequest"),
        ("my.files", "GET", "/?delimiter=%2F", 400, "InvalidRequest"),
        ("new", "PUT", "/", 400, "InvalidRequest"),
        ("bucket", "GET", "/photos/a", 404, "NoSuchBucket"),
        ("bucket", "GET", "/a", 400, "InvalidBucketName"),
        // The same host names can be endpoints for path-style requests.
        ("bucket", "GET", "/", 200, ""),
        ("bucket", "GET", "/?max-buckets=5&prefix=b", 200, ""),
        ("bucket", "GET", "/bucket?list-type=2", 200, ""),
        ("store", "GET", "/?delimiter=%2F", 200, ""),
    ] {
        let response = send_to(&format!("{bucket}.example.org:3900"), Request::new(method, path), &server).await;
        response.expect(status, code);
        let names_setting = response.text().contains("set s3.domain to example.org ");
        assert_eq!(names_setting, status != 200, "{}", response.text());
    }
}

#[tokio::test]
async fn put_object_to_an_unknown_bucket_does_not_create_a_bucket() {
    let server = Server::start().await;
    let put = || Request::new("PUT", "/hello");
    for host in ["mybucket.localhost", "mybucket.s3.localhost:3900"] {
        send_to(host, put(), &server).await.expect(404, "NoSuchBucket");
        send_to(host, put().body("world"), &server).await.expect(404, "NoSuchBucket");
    }
    send_to("my_bucket.localhost", put(), &server).await.expect(400, "InvalidBucketName");
    assert_eq!(server.get("/").await.elements("Name"), ["bucket"]);
    // SDKs create a bucket with this request.
    send_to("mybucket.localhost", Request::new("PUT", "/"), &server).await.expect(200, "");
    send_to("mybucket.localhost", put(), &server).await.expect(200, "");
    assert_eq!(server.get("/").await.elements("Name"), ["bucket", "mybucket"]);
}

#[tokio::test]
async fn health_checks_work_on_any_host_that_is_not_a_bucket() {
    let server = Server::start().await;
    server.put("/bucket/health", "an object").await.expect(200, "");
    for host in ["localhost", "node-1.localhost", "nobody.s3.localhost:3900", "[::1]:3900"] {
        let health = send_to(host, Request::new("GET", "/health").anonymous(), &server).await;
        assert_eq!((health.status, health.text().trim()), (200, "{\"serving\":true}"), "{host}");
    }
    let object = send_to("bucket.localhost", Request::new("GET", "/health"), &server).await;
    assert_eq!(object.text(), "an object");
    let get = || Request::new("GET", "/health").anonymous();
    send_to("bucket.localhost", get(), &server).await.expect(403, "AccessDenied");
    let publish = Request::new("PUT", "/bucket/health?acl").header("x-amz-acl", "public-read");
    publish.send(&server).await.expect(200, "");
    assert_eq!(send_to("bucket.localhost", get(), &server).await.text(), "an object");
    // MinIO's health check paths work, unless a bucket named `minio` exists.
    let probe = || Request::new("GET", "/minio/health/live").anonymous();
    probe().send(&server).await.expect(200, "");
    server.put("/minio", "").await.expect(200, "");
    probe().send(&server).await.expect(403, "AccessDenied");
}

#[tokio::test]
async fn bucket_named_health_does_not_disable_the_probes() {
    let server = Server::start().await;
    server.put("/health", "").await.expect(200, "");
    for path in ["/health/live", "/health/ready", "/health/serving"] {
        server.put(path, "an object").await.expect(200, "");
        assert_eq!(server.get(path).await.text(), "an object");
        for method in ["GET", "HEAD"] {
            let response = Request::new(method, path).anonymous().send(&server).await;
            assert_eq!(response.status, 200, "{method} {path}");
        }
    }
}

#[tokio::test]
async fn object_requests_to_an_unknown_domain_neither_create_nor_delete_buckets() {
    let server = Server::start().await;
    let host = "bucket.example.org";
    let put = |path: &str| Request::new("PUT", path);
    for request in [
        put("/folder/?x-id=PutObject"),
        put("/empty.txt").header("x-amz-sdk-checksum-algorithm", "CRC32"),
        put("/empty.txt").header("x-amz-meta-mtime", "1"),
        put("/copy").header("x-amz-copy-source", "bucket/a"),
        Request::new("DELETE", "/bucket/?x-id=DeleteObject"),
        Request::new("GET", "/bucket?x-id=GetObject"),
    ] {
        let response = send_to(host, request, &server).await;
        response.expect(400, "InvalidRequest");
        assert!(response.text().contains("set s3.domain to example.org "));
    }
    for path in ["/bucket", "/other/", "/other/a?x-id=PutObject"] {
        send_to(host, put(path), &server).await.expect(200, "");
    }
    assert_eq!(server.get("/").await.elements("Name"), ["bucket", "other"]);
}
