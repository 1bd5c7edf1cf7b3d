//! CORS: the configuration, preflight requests and response headers.

use trellis_s3api::bucket::{Access, AccessKey, BucketName, EVERYONE};

use crate::common::{GUEST, Request, Response, Server};
use crate::connections::addresses::send_to;

const VARY: &str = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method";

fn rule(origin: &str, methods: &[&str], extra_elements: &str) -> String {
    let methods: String = methods.iter().map(|method| format!("<AllowedMethod>{method}</AllowedMethod>")).collect();
    format!("<CORSRule><AllowedOrigin>{origin}</AllowedOrigin>{methods}{extra_elements}</CORSRule>")
}

async fn set_rules(server: &Server, rules: &[String]) {
    let document = format!("<CORSConfiguration>{}</CORSConfiguration>", rules.concat());
    server.put("/bucket?cors", document).await.expect(200, "");
}

async fn preflight(server: &Server, path: &str, headers: &[(&str, &str)]) -> Response {
    let request = Request::new("OPTIONS", path).anonymous();
    let request = headers.iter().fold(request, |request, (name, value)| request.unsigned(name, *value));
    request.send(server).await
}

fn origin(method: &str, path: &str, origin: &str) -> Request {
    Request::new(method, path).unsigned("origin", origin)
}

#[tokio::test]
async fn cors_rules_are_stored_validated_and_deleted() {
    let server = Server::start().await;
    server.get("/bucket?cors").await.expect(404, "NoSuchCORSConfiguration");
    server.delete("/bucket?cors").await.expect(204, "");
    let extra_elements =
        "<AllowedHeader>x-AMZ-a</AllowedHeader><ExposeHeader>ETag</ExposeHeader><MaxAgeSeconds>3000</MaxAgeSeconds>";
    set_rules(&server, &[rule("*", &["GET", "PUT"], extra_elements), rule("https://b", &["HEAD"], "")]).await;
    let stored = server.get("/bucket?cors").await;
    assert_eq!(stored.elements("AllowedMethod"), ["GET", "PUT", "HEAD"]);
    assert_eq!(stored.elements("AllowedOrigin"), ["*", "https://b"]);
    assert_eq!(stored.element("AllowedHeader").as_deref(), Some("x-AMZ-a"));
    assert_eq!(stored.element("MaxAgeSeconds").as_deref(), Some("3000"));

    server.put("/bucket?cors", "<x/>").await.expect(400, "MalformedXML");
    let invalid = format!("<CORSConfiguration>{}</CORSConfiguration>", rule("*", &["PATCH"], ""));
    server.put("/bucket?cors", invalid).await.expect(400, "InvalidRequest");
    assert_eq!(server.get("/bucket?cors").await.text(), stored.text());
    let guest = Request::new("DELETE", "/bucket?cors").with(|request| request.key = GUEST.to_owned());
    guest.send(&server).await.expect(403, "AccessDenied");
    server.delete("/bucket?cors").await.expect(204, "");
    server.get("/bucket?cors").await.expect(404, "NoSuchCORSConfiguration");
}

#[tokio::test]
async fn preflight_needs_no_signature() {
    let server = Server::start().await;
    let put = [("origin", "https://a"), ("access-control-request-method", "PUT")];
    preflight(&server, "/bucket/key", &[]).await.expect(400, "BadRequest");
    preflight(&server, "/bucket/key", &put).await.expect(403, "AccessForbidden");
    preflight(&server, "/none/key", &put).await.expect(403, "AccessForbidden");

    set_rules(&server, &[rule("https://a", &["PUT"], "<AllowedHeader>*</AllowedHeader>")]).await;
    let headers = [("access-control-request-headers", "Content-Type,x-amz-date")];
    let response = preflight(&server, "/bucket/key?X-Amz-Signature=00", &[&put[..], &headers[..]].concat()).await;
    response.expect(200, "");
    for (name, value) in [
        ("access-control-allow-origin", "https://a"),
        ("access-control-allow-methods", "PUT"),
        ("access-control-allow-headers", "content-type, x-amz-date"),
        ("access-control-allow-credentials", "true"),
        ("vary", VARY),
        ("content-length", "0"),
    ] {
        assert_eq!(response.header(name), Some(value), "{name}");
    }
    preflight(&server, "/bucket/key", &put[..1]).await.expect(400, "BadRequest");
    let other = [("origin", "https://b"), put[1]];
    let rejected = preflight(&server, "/bucket/key", &other).await;
    rejected.expect(403, "AccessForbidden");
    assert_eq!(rejected.element("Method").as_deref(), Some("PUT"));
    assert_eq!(rejected.header("access-control-allow-origin"), None);
}

#[tokio::test]
async fn responses_have_the_cors_headers_of_the_matching_rule() {
    let server = Server::start().await;
    let bucket = BucketName::parse("bucket").unwrap();
    let everyone = AccessKey(EVERYONE.to_owned());
    server.store.grant(&bucket, &everyone, Access::Read).unwrap();
    server.put("/bucket/key", "hello").await.expect(200, "");
    set_rules(&server, &[rule("https://a", &["GET", "PUT"], ""), rule("*", &["GET"], "")]).await;

    let read = origin("GET", "/bucket/key", "https://a").anonymous().send(&server).await;
    assert_eq!((read.text().as_str(), read.header("vary")), ("hello", Some(VARY)));
    assert_eq!(read.header("access-control-allow-origin"), Some("https://a"));
    let read = origin("GET", "/bucket/key", "https://b").send(&server).await;
    assert_eq!(read.header("access-control-allow-origin"), Some("*"));
    // Errors also have CORS headers, so that a page can read them.
    for (request, code) in [
        (origin("PUT", "/bucket/key", "https://a").anonymous(), "AccessDenied"),
        (origin("PUT", "/bucket/key", "https://a").with(|request| request.secret.clear()), "SignatureDoesNotMatch"),
    ] {
        let rejected = request.send(&server).await;
        rejected.expect(403, code);
        assert_eq!(rejected.header("access-control-allow-origin"), Some("https://a"));
    }
    for request in [
        origin("PUT", "/bucket/key", "https://b"),
        origin("HEAD", "/bucket/key", "https://a"),
        Request::new("GET", "/bucket/key"),
    ] {
        let vary = if request.method == "PUT" { "Origin" } else { "Origin, Authorization" };
        let response = request.send(&server).await;
        assert_eq!(response.status, 200);
        assert_eq!((response.header("access-control-allow-origin"), response.header("vary")), (None, Some(vary)));
    }
    for (request, status) in [
        (Request::new("GET", "/bucket/key").header("if-none-match", "*"), 304),
        (Request::new("GET", "/bucket/none"), 404),
        (Request::new("GET", "/bucket/key").with(|request| request.secret.clear()), 403),
        (Request::new("OPTIONS", "/bucket/key").anonymous(), 400),
    ] {
        let response = request.send(&server).await;
        let vary = if status == 400 { "Origin" } else { "Origin, Authorization" };
        assert_eq!((response.status, response.header("vary")), (status, Some(vary)));
    }
    server.put("/plain", "").await.expect(200, "");
    assert_eq!(server.get("/plain").await.header("vary"), Some("Authorization"));
    // A change of the rules applies immediately.
    set_rules(&server, &[rule("https://b", &["PUT"], "")]).await;
    let written = origin("PUT", "/bucket/key", "https://b").send(&server).await;
    assert_eq!(written.header("access-control-allow-origin"), Some("https://b"));
}

#[tokio::test]
async fn cors_rules_apply_to_virtual_hosted_requests() {
    let server = Server::start().await;
    set_rules(&server, &[rule("https://a", &["GET"], "")]).await;
    for method in ["OPTIONS", "GET"] {
        let request = origin(method, "/key", "https://a").anonymous();
        let request = request.unsigned("access-control-request-method", "GET");
        let response = send_to("bucket.localhost", request, &server).await;
        assert_eq!(response.header("access-control-allow-origin"), Some("https://a"), "{method}");
    }
}
