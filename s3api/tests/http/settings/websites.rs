//! Static website hosting, tested with the anonymous requests that browsers send.

mod redirects;

use std::net::{Ipv4Addr, SocketAddr};

use serde_json::json;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use trellis_s3api::bucket::{Access, AccessKey, BucketName, EVERYONE};
use trellis_s3api::port::Port;
use trellis_s3api::settings::access::is_public;
use trellis_s3api::store::ObjectStore as _;

use crate::common::{GUEST, KEY, Request, Response, Server};
use crate::permissions::condition_keys::set_policy;
use crate::permissions::grant;

pub(crate) const INDEX: &str = "<IndexDocument><Suffix>index.html</Suffix></IndexDocument>";
const ERROR: &str = "<ErrorDocument><Key>oops.html</Key></ErrorDocument>";

/// An S3 server, and the address of its website endpoint.
pub(crate) struct Site {
    server: Server,
    address: SocketAddr,
}

fn document(content: &str) -> String {
    format!("<WebsiteConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{content}</WebsiteConfiguration>")
}

impl Site {
    /// A website in the bucket `bucket`, which everyone may read.
    async fn start(content: &str) -> Site {
        Site::on(Server::start().await, content).await
    }

    /// A website in a bucket without any public access.
    async fn private(content: &str) -> Site {
        let site = Site::listen(Server::start().await, content).await;
        site.put("index.html", "home", &[]).await;
        site
    }

    pub(crate) async fn on(server: Server, content: &str) -> Site {
        let site = Site::without_pages(server, content).await;
        site.put("index.html", "home", &[("content-type", "text/html")]).await;
        site
    }

    pub(crate) async fn without_pages(server: Server, content: &str) -> Site {
        grant(&server, EVERYONE, Access::Read);
        Site::listen(server, content).await
    }

    async fn listen(server: Server, content: &str) -> Site {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let websites = server.api.websites(Some("web.example".to_owned()));
        #[expect(clippy::disallowed_methods, reason = "this test runs on the real runtime")]
        tokio::spawn(async move { websites.serve(vec![Port::from(listener)], std::future::pending()).await });
        let site = Site { server, address };
        site.set(content).await;
        site
    }

    async fn set(&self, content: &str) {
        let put = self.server.put("/bucket?website", document(content)).await;
        put.expect(200, "");
    }

    async fn put(&self, key: &str, body: &str, headers: &[(&str, &str)]) {
        let mut request = Request::new("PUT", &format!("/bucket/{key}")).body(body);
        for (name, value) in headers {
            request = request.header(name, *value);
        }
        request.send(&self.server).await.expect(200, "");
    }

    pub(crate) async fn send(&self, method: &str, host: &str, path: &str, headers: &[(&str, &str)]) -> Response {
        let mut request = Request::new(method, path).anonymous().unsigned("connection", "close");
        for (name, value) in headers {
            request = request.unsigned(name, *value);
        }
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(&request.bytes(host)).await.unwrap();
        Response::read(&mut stream).await
    }

    async fn get(&self, path: &str) -> Response {
        self.send("GET", "bucket.localhost:3902", path, &[]).await
    }

    /// Gets `path`, and returns the status with the redirect target or else the body.
    async fn visit(&self, path: &str) -> (u16, String) {
        let response = self.get(path).await;
        let location = response.header("location").map(str::to_owned);
        (response.status, location.unwrap_or_else(|| response.text()))
    }
}

fn outcome(status: u16, text: &str) -> (u16, String) {
    (status, text.to_owned())
}

#[tokio::test]
async fn host_header_selects_the_bucket() {
    let site = Site::start(INDEX).await;
    site.server.put("/www.example.org", "").await.expect(200, "");
    for host in ["bucket.localhost", "Bucket.Localhost.:3902", "bucket.web.example:80"] {
        assert_eq!(site.send("GET", host, "/", &[]).await.text(), "home", "{host}");
    }
    for (host, code) in [
        ("www.example.org", "NoSuchWebsiteConfiguration"),
        ("elsewhere.example", "NoSuchBucket"),
        ("127.0.0.1:3902", "NoSuchBucket"),
        ("<script>", "NoSuchBucket"),
    ] {
        let response = site.send("GET", host, "/", &[]).await;
        assert_eq!((response.status, response.header("x-amz-error-code")), (404, Some(code)), "{host}");
        assert_eq!(response.header("content-type"), Some("text/html; charset=utf-8"));
        assert!(response.text().contains(&format!("<li>Code: {code}</li>")), "{}", response.text());
        assert!(!response.text().contains("<script>"));
    }
    site.server.put("/www.example.org?website", document(INDEX)).await.expect(200, "");
    site.server.put("/www.example.org/index.html", "whole name").await.expect(200, "");
    let name = BucketName::parse("www.example.org").unwrap();
    let everyone = AccessKey(EVERYONE.to_owned());
    site.server.store.grant(&name, &everyone, Access::Read).unwrap();
    assert_eq!(site.send("GET", "www.example.org", "/", &[]).await.text(), "whole name");
}

#[tokio::test]
async fn website_serves_index_documents_redirects_and_ranges() {
    let site = Site::start(&format!("{INDEX}{ERROR}")).await;
    site.put("a%20b/index.html", "folder", &[]).await;
    site.put("oops.html", "oops", &[]).await;
    site.put("moved", "", &[("x-amz-website-redirect-location", "/a%20b/")]).await;
    for (path, expected) in [
        ("/?x=1", outcome(200, "home")),
        ("/index.html", outcome(200, "home")),
        ("/a%20b/", outcome(200, "folder")),
        ("/a%20b?x=1", outcome(302, "/a%20b/?x=1")),
        ("/moved", outcome(301, "/a%20b/")),
        ("/none", outcome(404, "oops")),
        ("/none/", outcome(404, "oops")),
    ] {
        assert_eq!(site.visit(path).await, expected, "{path}");
    }
    let page = site.get("/").await;
    assert_eq!(page.header("content-type"), Some("text/html"));
    let etag = page.header("etag").unwrap();
    let host = "bucket.localhost";
    let not_modified = site.send("GET", host, "/", &[("if-none-match", etag)]).await;
    assert_eq!((not_modified.status, not_modified.body.len()), (304, 0));
    let part = site.send("GET", host, "/", &[("range", "bytes=1-2")]).await;
    assert_eq!((part.status, part.text().as_str()), (206, "om"));
    let beyond = site.send("GET", host, "/", &[("range", "bytes=9-")]).await;
    assert_eq!((beyond.status, beyond.header("content-range")), (416, Some("bytes */4")));
    // The requested range does not apply to the error document.
    let missing = site.send("GET", host, "/none", &[("range", "bytes=1-2")]).await;
    assert_eq!((missing.status, missing.text().as_str()), (404, "oops"));
    let head = site.send("HEAD", host, "/", &[]).await;
    assert_eq!((head.status, head.header("content-length"), head.body.len()), (200, Some("4"), 0));
    let put = site.send("PUT", host, "/index.html", &[]).await;
    assert_eq!((put.status, put.header("allow")), (405, Some("GET, HEAD, OPTIONS")));
    assert_eq!(site.visit("/").await, outcome(200, "home"));
}

#[tokio::test]
async fn error_pages_escape_html() {
    let site = Site::start(&format!("{INDEX}{ERROR}")).await;
    let response = site.get("/%3Cb%3E%22").await;
    let text = response.text();
    assert_eq!(response.status, 404);
    assert!(text.contains("<h1>404 Not Found</h1>") && text.contains("Key: &lt;b&gt;&quot;"), "{text}");
    assert!(text.contains("Custom Error Document") && text.contains("Key: oops.html"), "{text}");
    let head = site.send("HEAD", "bucket.localhost", "/none", &[]).await;
    assert_eq!((head.status, head.body.len()), (404, 0));
    assert_ne!(head.header("content-length"), Some("0"));
    for path in ["/%ff", "/a%0D%0Ab"] {
        let response = site.get(path).await;
        assert!([400, 404].contains(&response.status) && response.header("b").is_none());
    }
}

#[tokio::test]
async fn routing_rule_serves_a_single_page_application_on_every_path() {
    let rule = "<RoutingRules><RoutingRule><Condition><HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals></Condition>\
                <Redirect><ReplaceKeyWith>index.html</ReplaceKeyWith><HttpRedirectCode>200</HttpRedirectCode></Redirect>\
                </RoutingRule></RoutingRules>";
    let site = Site::start(&format!("{INDEX}{rule}")).await;
    site.put("app.js", "code", &[]).await;
    assert_eq!(site.visit("/users/7?tab=1").await, outcome(200, "home"));
    assert_eq!(site.visit("/app.js").await, outcome(200, "code"));
    site.set(
        "<RedirectAllRequestsTo><HostName>new.example</HostName><Protocol>https</Protocol></RedirectAllRequestsTo>",
    )
    .await;
    assert_eq!(site.visit("/users/7?tab=1").await, outcome(301, "https://new.example/users/7?tab=1"));
}

#[tokio::test]
async fn only_the_owner_manages_the_website_configuration() {
    let site = Site::start(INDEX).await;
    let server = &site.server;
    let stored = server.get("/bucket?website").await;
    assert_eq!(stored.element("Suffix").as_deref(), Some("index.html"));
    let guest = |method: &str| Request::new(method, "/bucket?website").with(|request| request.key = GUEST.to_owned());
    guest("GET").send(server).await.expect(403, "AccessDenied");
    let put = guest("PUT").body(document(INDEX)).send(server).await;
    put.expect(403, "AccessDenied");
    let put = server.put("/bucket?website", document("")).await;
    put.expect(400, "InvalidArgument");
    server.put("/bucket?website", "<Website").await.expect(400, "MalformedXML");
    assert_eq!(site.visit("/").await, outcome(200, "home"), "a rejected configuration changes nothing");
    server.delete("/bucket?website").await.expect(204, "");
    server.get("/bucket?website").await.expect(404, "NoSuchWebsiteConfiguration");
    assert_eq!(site.get("/").await.header("x-amz-error-code"), Some("NoSuchWebsiteConfiguration"));
}

#[tokio::test]
async fn website_does_not_serve_objects_denied_to_anonymous_users() {
    let site = Site::start(INDEX).await;
    site.put("photo", "photo", &[]).await;
    site.put("staff/index.html", "staff", &[]).await;
    let policy = format!(
        r#"{{"Version": "2012-10-17", "Statement": [
            {{"Effect": "Deny", "NotPrincipal": {{"AWS": "{KEY}"}}, "Action": "s3:GetObject",
              "Resource": "arn:aws:s3:::bucket/staff/*"}},
            {{"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bucket/photo",
              "Condition": {{"StringNotLike": {{"aws:Referer": "https://blog.example/*"}}}}}}]}}"#
    );
    site.server.put("/bucket?policy", policy).await.expect(204, "");
    assert_eq!(site.visit("/").await, outcome(200, "home"));
    assert_eq!(site.get("/staff/").await.status, 403);
    assert_eq!(site.get("/staff").await.status, 404, "a redirect must not reveal the directory");
    for (page, status) in [("https://blog.example/1", 200), ("https://elsewhere.example/", 403)] {
        let response = site.send("GET", "bucket.localhost", "/photo", &[("referer", page)]).await;
        assert_eq!(response.status, status, "{page}");
    }
    assert_eq!(site.get("/photo").await.status, 403);
}

#[tokio::test]
async fn public_access_block_disables_the_website() {
    let site = Site::start(INDEX).await;
    let store = &*site.server.store;
    let counts_as_public = async || {
        let bucket = store.bucket(&BucketName::parse("bucket").unwrap()).await.unwrap();
        is_public(&bucket, &store.settings(&bucket).await.unwrap())
    };
    assert!(counts_as_public().await);
    let block = "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true</RestrictPublicBuckets>\
                 </PublicAccessBlockConfiguration>";
    let put = site.server.put("/bucket?publicAccessBlock", block).await;
    put.expect(200, "");
    assert!(!counts_as_public().await);
    assert_eq!(site.get("/").await.header("x-amz-error-code"), Some("AccessDenied"));
    let put = site.server.delete("/bucket?publicAccessBlock").await;
    put.expect(204, "");
    assert_eq!(site.visit("/").await, outcome(200, "home"));
}

#[tokio::test]
async fn website_applies_the_cors_rules_of_the_bucket() {
    let site = Site::start(INDEX).await;
    let host = "bucket.localhost";
    let origin = [("origin", "https://app.example"), ("access-control-request-method", "GET")];
    assert_eq!(site.send("OPTIONS", host, "/", &origin).await.status, 403);
    let rules = "<CORSConfiguration><CORSRule><AllowedOrigin>https://app.example</AllowedOrigin>\
                 <AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>";
    site.server.put("/bucket?cors", rules).await.expect(200, "");
    for (method, path, status) in [("OPTIONS", "/", 200), ("GET", "/", 200), ("GET", "/none", 404)] {
        let response = site.send(method, host, path, &origin).await;
        let allowed = response.header("access-control-allow-origin");
        assert_eq!((response.status, allowed), (status, Some("https://app.example")), "{method} {path}");
    }
    for path in ["/", "/none"] {
        assert_eq!(site.get(path).await.header("vary"), Some("Origin"), "{path}");
    }
    let other = [("origin", "https://other.example"), origin[1]];
    assert_eq!(site.send("OPTIONS", host, "/", &other).await.status, 403);
}

#[tokio::test]
async fn website_serves_only_what_a_policy_grants_to_anonymous_users() {
    let site = Site::private(INDEX).await;
    site.put("docs/index.html", "docs", &[]).await;
    let from = |network: &str| json!({"IpAddress": {"aws:SourceIp": network}});
    let guest_only = json!({"StringEquals": {"aws:userid": GUEST}});
    // The statuses of `/`, `/docs`, `/docs/` and `/docs/none`.
    let all_served = [200, 302, 200, 404];
    let all_denied = [403; 4];
    for (principal, action, resource, condition, expected) in [
        (json!("*"), "s3:GetObject", "bucket/docs/*", json!({}), [403, 302, 200, 404]),
        (json!("*"), "s3:*", "bucket/*", from("192.0.2.0/24"), all_denied),
        (json!("*"), "s3:*", "bucket/*", from("127.0.0.0/8"), all_served),
        // The following cases grant no anonymous reads.
        (json!({"AWS": GUEST}), "s3:GetObject", "bucket/docs/*", json!({}), all_denied),
        (json!("*"), "s3:PutObject", "bucket/docs/*", json!({}), all_denied),
        // A visitor who may list the bucket learns which keys are missing, as through S3.
        (json!("*"), "s3:*", "bucket", json!({}), [403, 404, 403, 404]),
        (json!("*"), "s3:GetObject", "bucket/${aws:username}/*", json!({}), all_denied),
        (json!("*"), "s3:GetObject", "bucket/docs/*", guest_only, all_denied),
    ] {
        let statement = json!({"Effect": "Allow", "Principal": principal, "Action": action,
            "Resource": format!("arn:aws:s3:::{resource}"), "Condition": condition});
        set_policy(&site.server, statement.clone()).await;
        for (path, status) in ["/", "/docs", "/docs/", "/docs/none"].into_iter().zip(expected) {
            assert_eq!(site.get(path).await.status, status, "{path} under {statement}");
        }
    }
    site.server.delete("/bucket?policy").await.expect(204, "");
    for path in ["/", "/docs", "/docs/", "/docs/none"] {
        assert_eq!(site.get(path).await.status, 403, "{path} without a policy");
    }
}

#[tokio::test]
async fn website_of_a_private_bucket_serves_only_objects_with_a_public_acl() {
    let site = Site::private(&format!("{INDEX}{ERROR}")).await;
    site.server.delete("/bucket?publicAccessBlock").await.expect(204, "");
    let public = [("x-amz-acl", "public-read")];
    site.put("docs/index.html", "docs", &public).await;
    site.put("oops.html", "secret", &[]).await;
    site.put("moved", "", &[("x-amz-website-redirect-location", "/secret")]).await;
    assert_eq!(site.visit("/docs").await, outcome(302, "/docs/"));
    assert_eq!(site.visit("/docs/").await, outcome(200, "docs"));
    for path in ["/", "/oops.html", "/moved", "/none"] {
        let (status, text) = site.visit(path).await;
        assert!(status == 403 && !text.contains("secret"), "{path}: {status} {text}");
    }
    site.put("oops.html", "oops", &public).await;
    assert_eq!(site.visit("/").await, outcome(403, "oops"));
}

#[tokio::test]
async fn a_website_serves_only_current_versions_and_hides_locks() {
    const HOLD: &str = "x-amz-object-lock-legal-hold";
    let server = Server::start().await;
    let create = Request::new("PUT", "/bucket").header("x-amz-bucket-object-lock-enabled", "true");
    create.send(&server).await.expect(200, "");
    let site = Site::on(server, INDEX).await;
    let old = site.server.put("/bucket/docs/index.html", "old").await;
    site.put("docs/index.html", "new", &[(HOLD, "ON")]).await;
    let page = site.get(&format!("/docs/?versionId={}", old.header("x-amz-version-id").unwrap())).await;
    assert_eq!((page.text().as_str(), page.header(HOLD)), ("new", None));
    site.server.delete("/bucket/docs/index.html").await.expect(204, "");
    for path in ["/docs/", "/docs"] {
        assert_eq!(site.get(path).await.status, 404, "{path}");
    }
}
