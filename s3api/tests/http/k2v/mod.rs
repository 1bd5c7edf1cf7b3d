//! The K2V API: its fixture, and the operations on single items.
//!
//! K2V is Garage's key-value API (`docs/use/k2v.md`). An *item* has a partition key, a sort key and possibly several
//! concurrent values. A write replaces the values that its *causality token* covers.

mod access;
mod polls;
mod ranges;

use serde_json::{Value, json};

use crate::common::{Request, Response, Server, Service};

const ITEM: &str = "/bucket/p?sort_key=s";
const TOKEN: &str = "x-garage-causality-token";
const BINARY: &str = "application/octet-stream";
const JSON: &str = "application/json";

/// An S3 server with a bucket named `bucket`, and the K2V server for the same store.
async fn servers() -> (Server, Server) {
    let s3 = Server::start().await;
    let k2v = s3.k2v().await;
    (s3, k2v)
}

/// A request that is signed for K2V. The path must be percent-encoded.
pub(crate) fn k2v_request(method: &str, path: &str) -> Request {
    let signed_path = path.split('?').next().unwrap().replace('%', "%25");
    Request::new(method, path)
        .with(|request| (request.service, request.signed_path) = (Service::K2v, Some(signed_path)))
}

async fn post(server: &Server, path: &str, body: Value) -> Response {
    k2v_request("POST", path).body(body.to_string()).send(server).await
}

/// Inserts a value into [`ITEM`], or deletes it.
async fn write(server: &Server, value: Option<&str>, token: &str) {
    let request = k2v_request(value.map_or("DELETE", |_| "PUT"), ITEM).header(TOKEN, token);
    assert_eq!(request.body(value.unwrap_or_default()).send(server).await.status, 204);
}

async fn read(server: &Server, accept: &str) -> Response {
    k2v_request("GET", ITEM).header("accept", accept).send(server).await
}

impl Response {
    #[track_caller]
    fn json(&self) -> Value {
        assert_eq!(self.header("content-type"), Some(JSON), "{self:?}");
        if self.header("transfer-encoding").is_none() {
            return serde_json::from_slice(&self.body).unwrap();
        }
        // JSON without white space contains no line ends, so every second line is a chunk.
        let text: String = self.text().split("\r\n").skip(1).step_by(2).collect();
        serde_json::from_str(&text).unwrap()
    }

    fn token(&self) -> String {
        self.header(TOKEN).unwrap().to_owned()
    }

    #[track_caller]
    fn expect_error(&self, status: u16, code: &str, message: &str) {
        let error = self.json();
        assert_eq!((self.status, &error["code"]), (status, &json!(code)), "{error}");
        assert!(error["message"].as_str().unwrap().contains(message), "{error}");
        assert!(error["region"] == "us-east-1" && error["path"].is_string(), "{error}");
    }
}

#[tokio::test]
async fn write_replaces_only_the_values_that_its_token_covers() {
    let (s3, k2v) = servers().await;
    read(&k2v, JSON).await.expect_error(404, "NoSuchKey", "");
    write(&k2v, Some("A"), "").await;
    let first = read(&k2v, JSON).await.token();
    for value in [Some("B"), Some("C"), None, Some("C")] {
        write(&k2v, value, &first).await;
    }
    let siblings = read(&k2v, JSON).await;
    assert_eq!(siblings.json(), json!(["Qg==", "Qw==", null]));
    s3.delete("/bucket").await.expect(409, "BucketNotEmpty");
    write(&k2v, None, &siblings.token()).await;
    assert_eq!(read(&k2v, JSON).await.json(), json!([null]));
    s3.delete("/bucket").await.expect(204, "");
    read(&k2v, JSON).await.expect_error(404, "NoSuchBucket", "");
}

#[tokio::test]
async fn accept_selects_the_format_of_an_item() {
    let (_s3, k2v) = servers().await;
    for accept in ["text/plain", "*/*;q=0"] {
        read(&k2v, accept).await.expect_error(406, "NotAcceptable", "Accept");
    }
    let check = async |expected: [(u16, &str); 3]| {
        let formats = [
            ["", JSON, "*/*, application/octet-stream; q=0.0"],
            [BINARY, "Application/Octet-Stream;q=0.5", "application/*, application/json;q=0"],
            ["*/*", "application/*", "application/json, application/octet-stream"],
        ];
        for (accepts, (status, body)) in formats.into_iter().zip(expected) {
            for accept in accepts {
                let response = read(&k2v, accept).await;
                assert_eq!((response.status, response.text().as_str()), (status, body), "{accept}");
                assert!(!response.token().is_empty());
            }
        }
    };
    write(&k2v, Some("a"), "").await;
    check([(200, r#"["YQ=="]"#), (200, "a"), (200, "a")]).await;
    assert_eq!(read(&k2v, BINARY).await.header("content-type"), Some(BINARY));
    write(&k2v, Some(""), "").await;
    check([(200, r#"["YQ==",""]"#), (409, ""), (200, r#"["YQ==",""]"#)]).await;
    write(&k2v, None, &read(&k2v, JSON).await.token()).await;
    check([(200, "[null]"), (204, ""), (204, "")]).await;
}

#[tokio::test]
async fn keys_are_decoded_once_and_repeated_without_escapes() {
    let (_s3, k2v) = servers().await;
    for path in ["/bucket//a/%C3%A9%2540", "/bucket/%2Fx"] {
        let response = k2v_request("PUT", &format!("{path}?sort_key=s")).send(&k2v).await;
        assert_eq!(response.status, 204, "{}", response.text());
    }
    let index = k2v_request("GET", "/bucket").send(&k2v).await.text();
    assert!(index.contains(r#""pk":"/x""#) && index.contains(r#""pk":"a/é%40""#), "{index}");
}

#[tokio::test]
async fn malformed_item_request_is_rejected_and_writes_nothing() {
    let (_s3, k2v) = servers().await;
    let long = "k".repeat(1025);
    for (request, message) in [
        (k2v_request("PUT", "/bucket/p"), "sort_key is required"),
        (k2v_request("PUT", "/bucket/p?sort_key="), "must not be empty"),
        (k2v_request("PUT", "/bucket/?sort_key=s"), "No K2V operation"),
        (k2v_request("PATCH", ITEM), "No K2V operation"),
        (k2v_request("PUT", "/bucket/p?sort_key=a&sort_key=b"), "repeated"),
        (k2v_request("PUT", "/bucket/%FF?sort_key=s"), "URI"),
        (k2v_request("PUT", &format!("/bucket/{long}?sort_key=s")), "limit is 1024"),
        (k2v_request("PUT", &format!("/bucket/p?sort_key={long}")), "limit is 1024"),
        (k2v_request("PUT", ITEM).header(TOKEN, "wrong"), "token"),
        (k2v_request("PUT", ITEM).header(TOKEN, "1".repeat(65_537)), "limit is 65536"),
        (k2v_request("PUT", ITEM).header("content-length", "1048577"), "1048576 bytes"),
        (k2v_request("GET", &format!("{ITEM}&causality_token=0&timeout=1.5")), "whole number"),
        (k2v_request("GET", &format!("{ITEM}&causality_token=wrong")), "token"),
        (k2v_request("GET", "/"), "bucket"),
    ] {
        request.send(&k2v).await.expect_error(400, "InvalidRequest", message);
    }
    let altered = k2v_request("PUT", ITEM).hash(&"0".repeat(64)).body("a");
    altered.send(&k2v).await.expect_error(400, "InvalidDigest", "");
    let mode = k2v_request("GET", ITEM).header("x-garage-non-monotonic-read", "yes");
    mode.send(&k2v).await.expect_error(400, "InvalidNonMonotonicRead", "");
    assert_eq!(k2v_request("GET", "/bucket").send(&k2v).await.json()["partitionKeys"], json!([]));
}
