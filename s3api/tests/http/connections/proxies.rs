//! Requests that a proxy has changed, and responses that it must not change.

use crate::common::{Request, Server};
use crate::permissions::auth::send_modified;

fn get() -> Request {
    Request::new("GET", "/bucket/a")
}

#[tokio::test]
async fn proxy_may_replace_or_remove_a_signed_accept_encoding() {
    let server = Server::start().await;
    for signed in ["identity", "gzip"] {
        for received in ["accept-encoding: gzip, br\r\n", ""] {
            let line = format!("accept-encoding: {signed}\r\n");
            let put = Request::new("PUT", "/bucket/a").header("accept-encoding", signed);
            let put = put.hash("STREAMING-AWS4-HMAC-SHA256-PAYLOAD").body(signed);
            let put = put.chunked(&server, 8192, None);
            send_modified(&server, put, &line, received).await.expect(200, "");
            let get = get().header("accept-encoding", signed);
            assert_eq!(send_modified(&server, get.clone(), &line, received).await.text(), signed);
            let wrong_secret = get.with(|request| request.secret.push('x'));
            let response = send_modified(&server, wrong_secret, &line, received).await;
            response.expect(403, "SignatureDoesNotMatch");
            assert!(!response.text().contains("proxy"), "{}", response.text());
        }
    }
}

#[tokio::test]
async fn other_changes_are_rejected_with_their_cause() {
    let server = Server::start().await;
    let host = server.address.to_string();
    let port = server.address.port().to_string();
    let host = host.as_str();
    let proven = "a proxy changed the Host header";
    let range = || get().header("range", "bytes=0-0");
    for (request, from, to, cause) in [
        (Request::new("HEAD", "/bucket/a"), "HEAD", "GET", "arrived as GET"),
        (get(), host, "127.0.0.1", "may have removed a port"),
        (get().unsigned("x-forwarded-port", port), host, "127.0.0.1", proven),
        (get().unsigned("x-forwarded-host", host), host, "node:1", proven),
        (get().unsigned("via", "1.1 a"), host, "node:1", "may have changed the Host"),
        (range(), "range: bytes=0-0\r\n", "", "the header range,"),
        (range(), "bytes=0-0", "bytes=0-2", "Check your secret"),
    ] {
        // The proxy also extends `Accept-Encoding`, which must not hide the cause.
        let request = request.header("accept-encoding", "gzip").unsigned("accept-encoding", "br");
        let response = send_modified(&server, request, from, to).await;
        response.expect(403, "SignatureDoesNotMatch");
        assert!(response.text().contains(cause), "{}", response.text());
    }
}

#[tokio::test]
async fn compression_is_forbidden_only_if_the_client_would_not_undo_it() {
    let server = Server::start().await;
    let raw = |request: Request| request.header("accept-encoding", "gzip");
    let proxied = |method| Request::new(method, "/bucket/a").unsigned("x-forwarded-for", "192.0.2.7");
    let decoding = || proxied("GET").unsigned("accept-encoding", "gzip");
    let text = ("content-type", "text/plain");
    let marked = ["identity", "no-transform"];
    let unmarked = ["", ""];
    for ((name, value), request, expected) in [
        (text, raw(proxied("GET")), marked),
        (text, decoding().unsigned("user-agent", "rclone/v1.73"), marked),
        (("content-encoding", "br"), raw(proxied("GET")), ["br", "no-transform"]),
        (("cache-control", "public"), raw(proxied("GET")), ["identity", "public, no-transform"]),
        (("cache-control", "no-transform"), raw(proxied("GET")), marked),
        (text, raw(get()), unmarked),
        (text, raw(proxied("HEAD")), unmarked),
        (text, decoding(), unmarked),
        (text, proxied("GET").header("accept-encoding", "identity"), unmarked),
        (text, raw(proxied("GET")).header("user-agent", "trellis-mirror/1"), unmarked),
    ] {
        let put = Request::new("PUT", "/bucket/a").header(name, value);
        put.send(&server).await.expect(200, "");
        let response = request.clone().send(&server).await;
        response.expect(200, "");
        let headers = ["content-encoding", "cache-control"].map(|name| response.header(name).unwrap_or_default());
        assert_eq!(headers, expected, "{value} {:?} {:?}", request.headers, request.unsigned);
    }
}
