//! Rate limits of access keys.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;
use trellis_s3api::access::rate::Rates;
use trellis_s3api::bucket::Rate;
use trellis_s3api::front::S3ServerConfig;

use crate::common::{GUEST, KEY, Request, Response, Server};

/// One byte per second, so that a single transfer exhausts the limit for the rest of a test.
const SLOW: Rate = Rate { requests: None, bytes: Some(1) };

fn assert_slow_down(response: &Response) {
    response.expect(503, "SlowDown");
    let wait = response.header("retry-after").and_then(|wait| wait.parse::<u64>().ok());
    assert!(wait.is_some_and(|wait| wait > 1000), "{wait:?}");
}

#[tokio::test]
async fn key_over_its_limit_is_rejected_before_the_body_is_read() {
    let server = Server::start().await;
    let store = &*server.store;
    store.limit_key(KEY, SLOW);
    server.put("/bucket/key", "x".repeat(5000)).await.expect(200, "");
    assert_slow_down(&server.get("/bucket/key").await);
    let upload = Request::new("PUT", "/bucket/other").body("x".repeat(1 << 20));
    let head = upload.header("expect", "100-continue").bytes(&server.address.to_string());
    let mut stream = server.connect().await;
    stream.write_all(&head[..head.len() - (1 << 20)]).await.unwrap();
    assert_slow_down(&Response::read(&mut stream).await);
    // Other keys are unaffected, and this key is served again once its limit is removed.
    let other = Request::new("GET", "/").with(|request| request.key = GUEST.to_owned());
    other.send(&server).await.expect(200, "");
    store.limit_key(KEY, Rate::default());
    server.get("/bucket/key").await.expect(200, "");
}

#[tokio::test]
async fn default_limit_applies_to_all_keys_and_counts_response_bytes() {
    let rates = Arc::new(Rates::new(SLOW));
    let config = S3ServerConfig { rates: Arc::clone(&rates), ..S3ServerConfig::default() };
    let server = Server::start_with(config).await;
    // The response to `ListBuckets` is large enough to exhaust the limit.
    server.get("/").await.expect(200, "");
    server.get("/").await.expect(503, "SlowDown");
    let anonymous = Request::new("GET", "/").anonymous().send(&server).await;
    anonymous.expect(403, "AccessDenied");
    let rejections = rates.rejections();
    assert_eq!(rejections.len(), 1);
    assert_eq!((rejections[0].0.as_str(), rejections[0].1), (KEY, 1));
}

#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "this test runs on the real runtime")]
async fn transfers_beyond_the_limit_are_slowed_and_succeed() {
    let server = Server::start().await;
    let rate = Rate { requests: Some(8), bytes: Some(2 << 20) };
    server.store.limit_key(KEY, rate);
    let start = Instant::now();
    let body = "x".repeat(256 << 10);
    let transfer = async |number: u32| {
        let path = format!("/bucket/{number}");
        server.put(&path, body.clone()).await.expect(200, "");
        assert!(server.get(&path).await.text() == body);
    };
    join_all((0..10).map(transfer)).await;
    // The transfers total 5 MiB, of which 2 MiB are the burst. CPU load can only increase the duration.
    assert!(start.elapsed() > Duration::from_secs(1));
}
