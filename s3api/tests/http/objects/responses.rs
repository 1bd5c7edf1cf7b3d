//! The details of errors that programs parse, and uploads that must not be misread.

use super::send;
use crate::common::{Request, Server};

#[tokio::test]
async fn failed_condition_is_named_in_the_wording_of_s3() {
    let server = Server::start().await;
    server.put("/bucket/key", "hello").await.expect(200, "");
    server.put("/bucket/source", "hello").await.expect(200, "");
    let other = "\"other\"";
    let past = "Sun, 06 Nov 1994 08:49:37 GMT";
    let source = ("x-amz-copy-source", "/bucket/source");
    let cases: &[(&str, &[(&str, &str)])] = &[
        ("GET", &[("If-Match", other)]),
        ("GET", &[("If-Unmodified-Since", past)]),
        ("PUT", &[("If-Match", other)]),
        ("PUT", &[("If-None-Match", "*")]),
        ("PUT", &[("If-None-Match", "*"), ("If-Match", "*")]),
        ("PUT", &[("If-None-Match", "*"), source]),
        ("PUT", &[("x-amz-copy-source-If-Match", other), ("If-Match", "*"), source]),
        ("PUT", &[("x-amz-copy-source-If-None-Match", "*"), source]),
        ("DELETE", &[("If-Match", other)]),
        ("DELETE", &[("x-amz-if-match-size", "1"), ("If-Match", "*")]),
    ];
    for (method, headers) in cases {
        let request = headers.iter().fold(Request::new(method, "/bucket/key"), |request, (name, value)| {
            request.header(&name.to_lowercase(), *value)
        });
        let response = request.body("").send(&server).await;
        response.expect(412, "PreconditionFailed");
        assert_eq!(response.elements("Condition"), [headers[0].0], "{method}");
        let message = "At least one of the pre-conditions you specified did not hold";
        assert_eq!(response.element("Message").unwrap(), message);
    }
}

#[tokio::test]
async fn put_of_a_piece_of_a_file_is_rejected() {
    let server = Server::start().await;
    let put = async |range: &str, body: &str| {
        let request = Request::new("PUT", "/bucket/key").header("content-range", range);
        request.body(body).send(&server).await
    };
    put("bytes */0", "").await.expect(200, "");
    put("bytes 0-9/10", "0123456789").await.expect(200, "");
    for range in ["bytes 6-9/10", "bytes 0-3/10", "bytes 0-3/*", "bytes 1-4/4", "nonsense"] {
        put(range, "6789").await.expect(400, "InvalidRequest");
    }
    assert_eq!(send(&server, "GET", "/bucket/key", &[]).await.text(), "0123456789");
}
