//! K2V polls, which wait until an item or a range changes, and the connections on which they wait.

use bytes::Bytes;
use http_body_util::Empty;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::yield_now;
use trellis_s3api::bucket::{Access, BucketCreation};

use super::{ITEM, k2v_request, post, servers, write};
use crate::common::{GUEST, Request, Response, Server};
use crate::permissions::grant;
use crate::permissions::identity::{set_identity, statement, with_policies};
use crate::permissions::policies::by_guest;

/// A poll for any write after the one with this number. The in-memory store uses write numbers as tokens.
fn poll_after(token: u64) -> Request {
    k2v_request("GET", &format!("{ITEM}&causality_token={token}"))
}

async fn wait_for_polls(server: &Server, polls: usize) {
    while server.store.waiting_polls() != polls {
        yield_now().await;
    }
}

/// Sends the requests on a new connection, and returns when one of them waits.
async fn start_polls(server: &Server, requests: &[Request]) -> TcpStream {
    let mut stream = server.connect().await;
    let waiting = server.store.waiting_polls();
    let bytes: Vec<_> = requests.iter().map(|request| request.bytes("host")).collect();
    stream.write_all(&bytes.concat()).await.unwrap();
    wait_for_polls(server, waiting + 1).await;
    stream
}

#[tokio::test]
async fn connection_serves_pipelined_requests_around_waiting_polls() {
    let (_s3, k2v) = servers().await;
    let mut stream = start_polls(&k2v, &[k2v_request("GET", ITEM), poll_after(0), poll_after(1)]).await;
    let last = k2v_request("GET", "/bucket").unsigned("connection", "close");
    stream.write_all(&last.bytes("host")).await.unwrap();
    write(&k2v, Some("a"), "").await;
    let mut received = Vec::new();
    while !received.ends_with(br#"["YQ=="]"#) {
        received.push(stream.read_u8().await.unwrap());
    }
    wait_for_polls(&k2v, 1).await;
    write(&k2v, Some("b"), "1").await;
    stream.read_to_end(&mut received).await.unwrap();
    let received = String::from_utf8(received).unwrap();
    let responses: Vec<&str> = received.split("HTTP/1.1 ").skip(1).collect();
    assert_eq!(responses.len(), 4, "{received}");
    for (response, part) in responses.into_iter().zip(["NoSuchKey", "YQ==", "Yg==", "partitionKeys"]) {
        assert!(response.contains(part), "{received}");
    }
}

#[tokio::test]
async fn poll_that_a_policy_allows_returns_no_data_after_the_policy_has_changed() {
    for (action, status) in [("GetObject", 200), ("PutObject", 503)] {
        let (s3, k2v) = servers().await;
        set_identity(&s3, with_policies(GUEST, &[statement("Allow", "GetObject", "*")]));
        let poll = by_guest(poll_after(0)).unsigned("connection", "close");
        let mut stream = start_polls(&k2v, &[poll]).await;
        set_identity(&s3, with_policies(GUEST, &[statement("Allow", action, "*")]));
        write(&k2v, Some("a"), "").await;
        assert_eq!(Response::read(&mut stream).await.status, status);
    }
}

#[tokio::test]
async fn range_poll_returns_everything_and_then_only_changes() {
    let (_s3, k2v) = servers().await;
    let insert = async |key: &str| post(&k2v, "/bucket", json!([{"pk": "p", "sk": key, "v": ""}])).await;
    insert("a").await;
    insert("b1").await;
    let initial = post(&k2v, "/bucket/p?poll_range", json!({"prefix": "b"})).await.json();
    assert_eq!(initial["items"], json!([{"sk": "b1", "ct": "2", "v": [""]}]));
    let query = json!({"prefix": "b", "seenMarker": initial["seenMarker"]});
    let poll = k2v_request("SEARCH", "/bucket/p?poll_range").body(query.to_string());
    let mut stream = start_polls(&k2v, &[poll.unsigned("connection", "close")]).await;
    insert("c").await;
    insert("b2").await;
    let changes = Response::read(&mut stream).await.json();
    assert_eq!(changes["items"], json!([{"sk": "b2", "ct": "4", "v": [""]}]));
    let outside = post(&k2v, "/bucket/p?poll_range", json!({"prefix": "b", "start": "a"})).await;
    outside.expect_error(400, "InvalidRequest", "prefix");
}

#[tokio::test]
async fn poll_outlasts_the_connection_timeouts_and_ends_with_304() {
    let (_s3, k2v) = servers().await;
    let poll = k2v_request("GET", &format!("{ITEM}&causality_token=0&timeout=600"));
    let mut stream = start_polls(&k2v, &[poll.unsigned("connection", "close")]).await;
    tokio::time::pause();
    tokio::time::advance(std::time::Duration::from_secs(599)).await;
    assert_eq!(k2v.store.waiting_polls(), 1);
    tokio::time::advance(std::time::Duration::from_secs(2)).await;
    tokio::time::resume();
    assert_eq!(Response::read(&mut stream).await.status, 304);
}

#[tokio::test]
async fn poll_is_dropped_on_disconnect_and_returns_304_on_shutdown() {
    let (_s3, k2v) = servers().await;
    let abandoned = start_polls(&k2v, &[poll_after(0)]).await;
    let mut open = start_polls(&k2v, &[poll_after(0).unsigned("connection", "close")]).await;
    drop(abandoned);
    wait_for_polls(&k2v, 1).await;
    k2v.stop().await;
    assert_eq!(Response::read(&mut open).await.status, 304);
}

#[tokio::test]
async fn poll_works_over_http_2() {
    let (_s3, k2v) = servers().await;
    let io = TokioIo::new(k2v.connect().await);
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
    let poll = poll_after(0);
    let mut request = hyper::Request::get(format!("http://host{}", poll.path));
    for (name, value) in poll.signed("host").0 {
        request = request.header(name, value);
    }
    let response = sender.send_request(request.body(Empty::<Bytes>::new()).unwrap());
    let exchange = async {
        wait_for_polls(&k2v, 1).await;
        write(&k2v, Some("a"), "").await;
        response.await.unwrap()
    };
    tokio::select! {
        response = exchange => assert_eq!(response.headers()[super::TOKEN], "1"),
        ended = connection => panic!("the connection ended: {ended:?}"),
    }
}

#[tokio::test]
async fn poll_returns_no_change_after_its_key_was_rotated() {
    let (s3, k2v) = servers().await;
    grant(&s3, GUEST, Access::Read);
    let poll = poll_after(0).with(|request| request.key = GUEST.to_owned());
    let mut stream = start_polls(&k2v, &[poll.unsigned("connection", "close")]).await;
    s3.store.add_key(GUEST, "new secret", BucketCreation::Denied);
    write(&k2v, Some("secret"), "").await;
    (Response::read(&mut stream).await).expect_error(403, "AccessDenied", "while the poll was waiting");
}

#[tokio::test]
async fn poll_ends_when_its_bucket_is_replaced() {
    let (s3, k2v) = servers().await;
    let poll = k2v_request("POST", "/bucket/p?poll_range").body(r#"{"seenMarker":"0"}"#);
    let mut stream = start_polls(&k2v, &[poll.unsigned("connection", "close")]).await;
    s3.delete("/bucket").await.expect(204, "");
    s3.put("/bucket", "").await.expect(200, "");
    Response::read(&mut stream).await.expect_error(404, "NoSuchBucket", "");
}
