//! The redirects of a website.

use super::{ERROR, INDEX, Site, outcome};

const REDIRECT: &str = "x-amz-website-redirect-location";

#[tokio::test]
async fn redirect_takes_precedence_over_ranges_and_conditions() {
    let site = Site::start(INDEX).await;
    site.put("latest", "", &[(REDIRECT, "/")]).await;
    for header in [("range", "bytes=0-"), ("if-none-match", "*"), ("if-match", "\"other\"")] {
        for method in ["GET", "HEAD"] {
            let response = site.send(method, "bucket.localhost", "/latest", &[header]).await;
            assert_eq!((response.status, response.header("location")), (301, Some("/")), "{header:?}");
        }
    }
}

#[tokio::test]
async fn error_document_redirects_unless_that_would_loop() {
    let site = Site::start(&format!("{INDEX}{ERROR}")).await;
    site.put("oops.html", "oops", &[(REDIRECT, "/")]).await;
    assert_eq!(site.visit("/none").await, outcome(301, "/"));
    site.put("oops.html", "oops", &[(REDIRECT, "/missing")]).await;
    assert_eq!(site.visit("/none").await, outcome(404, "oops"));
}

#[tokio::test]
async fn redirects_keep_the_port_and_never_loop() {
    let rule = |condition: &str, redirect: &str| {
        format!("<RoutingRule><Condition>{condition}</Condition><Redirect>{redirect}</Redirect></RoutingRule>")
    };
    let under = |prefix: &str, redirect: &str| rule(&format!("<KeyPrefixEquals>{prefix}</KeyPrefixEquals>"), redirect);
    let moved = |from: &str, to: &str| under(from, &format!("<ReplaceKeyPrefixWith>{to}</ReplaceKeyPrefixWith>"));
    let rules = [
        moved("index.html", ""),
        moved("docs/", "docs/v2/"),
        moved("ping", "pong"),
        moved("pong", "ping"),
        moved("old/i", "new/"),
        under("tls/", "<Protocol>https</Protocol>"),
        rule(
            "<KeyPrefixEquals>app/</KeyPrefixEquals><HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals>",
            "<ReplaceKeyWith>app/missing</ReplaceKeyWith>",
        ),
    ];
    let site = Site::start(&format!("{INDEX}<RoutingRules>{}</RoutingRules>", rules.concat())).await;
    for key in ["docs/v2/a", "ping", "old/index.html", "tls/a"] {
        site.put(key, key, &[]).await;
    }
    for (key, target) in [("self", "http://bucket.localhost:3902/self"), ("a", "/b"), ("b", "/a?x")] {
        site.put(key, key, &[("x-amz-website-redirect-location", target)]).await;
    }
    for (path, expected) in [
        ("/index.html", outcome(301, "/")),
        ("/", outcome(200, "home")),
        ("/docs/a", outcome(301, "/docs/v2/a")),
        ("/docs/v2/a", outcome(200, "docs/v2/a")),
        ("/ping", outcome(200, "ping")),
        ("/old/", outcome(200, "old/index.html")),
        ("/tls/a", outcome(301, "https://bucket.localhost:3902/tls/a")),
        ("/app/x", outcome(301, "/app/missing")),
        ("/self", outcome(200, "self")),
        ("/a", outcome(200, "a")),
    ] {
        assert_eq!(site.visit(path).await, expected, "{path}");
    }
    assert_eq!(site.get("/app/missing").await.status, 404);
    let tls = [("x-forwarded-proto", "https")];
    assert_eq!(site.send("GET", "bucket.localhost", "/tls/a", &tls).await.text(), "tls/a");
    let default_port = site.send("GET", "bucket.localhost:80", "/tls/a", &[]).await;
    assert_eq!(default_port.header("location"), Some("https://bucket.localhost/tls/a"));

    site.set("<RedirectAllRequestsTo><HostName>bucket.localhost</HostName></RedirectAllRequestsTo>").await;
    assert_eq!(site.send("GET", "bucket.localhost", "/", &[]).await.status, 400);
    assert_eq!(site.send("GET", "bucket.web.example", "/", &[]).await.status, 301);
}
