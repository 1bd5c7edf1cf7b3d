//! Idle and stalled connections time out, and never prevent other clients from connecting.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use trellis_s3api::front::S3ServerConfig;

use crate::common::{Request, Response, Server};

const HEADER_TIMEOUT_MS: u64 = 50;
const IDLE_TIMEOUT_MS: u64 = 600;
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// An empty HTTP/2 `SETTINGS` frame, followed by an acknowledgement of the server's.
const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 4, 1, 0, 0, 0, 0];

async fn start_server() -> Server {
    Server::start_with(S3ServerConfig {
        header_read_timeout_ms: HEADER_TIMEOUT_MS,
        idle_timeout_ms: IDLE_TIMEOUT_MS,
        ..S3ServerConfig::default()
    })
    .await
}

/// Reads until the server closes the connection, and returns the elapsed time.
#[expect(clippy::disallowed_methods, reason = "this test runs on the real clock")]
async fn time_until_closed(stream: &mut TcpStream) -> Duration {
    let start = Instant::now();
    let mut received = Vec::new();
    let end = stream.read_to_end(&mut received);
    // Either a clean close or a reset is acceptable.
    let _ = timeout(Duration::from_secs(20), end).await.expect("the server closes the connection");
    start.elapsed()
}

#[tokio::test]
async fn connection_without_a_complete_request_times_out() {
    let server = start_server().await;
    let with_settings = [PREFACE, SETTINGS].concat();
    let prefixes = [
        ("nothing", &b""[..]),
        ("one byte", b"G"),
        ("a byte of HTTP/2", b"P"),
        ("incomplete headers", b"GET / HTTP/1.1\r\nhost:"),
        ("the preface of HTTP/2", PREFACE),
        ("HTTP/2 without a request", &with_settings),
    ];
    let closures = prefixes.map(async |(case, prefix)| {
        let mut stream = server.connect().await;
        stream.write_all(prefix).await.unwrap();
        assert!(time_until_closed(&mut stream).await < Duration::from_secs(10), "{case}");
    });
    join_all(closures).await;
}

#[tokio::test]
async fn idle_timeout_applies_between_requests() {
    let server = start_server().await;
    let health = Request::new("GET", "/health").anonymous();
    let mut stream = server.connect().await;
    stream.write_all(&health.bytes(&server.address.to_string())).await.unwrap();
    assert_ne!(stream.read(&mut [0; 4096]).await.unwrap(), 0);
    assert!(time_until_closed(&mut stream).await >= Duration::from_millis(IDLE_TIMEOUT_MS / 2));
}

/// Sends a health check and returns the open connection.
async fn open_idle_connection(server: &Server) -> TcpStream {
    let mut stream = server.connect().await;
    let health = Request::new("GET", "/health").anonymous();
    stream.write_all(&health.bytes(&server.address.to_string())).await.unwrap();
    let mut chunk = [0; 4096];
    let read = timeout(Duration::from_secs(20), stream.read(&mut chunk)).await;
    assert!(chunk.starts_with(b"HTTP/1.1 200"), "{read:?}");
    stream
}

#[tokio::test]
async fn new_connections_evict_idle_ones_at_the_limit() {
    let server = Server::start_with(S3ServerConfig { connections_max: 3, ..S3ServerConfig::default() }).await;
    assert_eq!(server.put("/bucket", "").await.status, 200);
    // One connection has a request in progress, and two are idle.
    let mut busy = server.connect().await;
    let upload = Request::new("PUT", "/bucket/key").body("hello");
    let upload = upload.header("expect", "100-continue").unsigned("connection", "close");
    let bytes = upload.bytes(&server.address.to_string());
    busy.write_all(&bytes[..bytes.len() - 5]).await.unwrap();
    busy.read_exact(&mut [0; 25]).await.unwrap();
    let mut silent = server.connect().await;
    let mut idle = open_idle_connection(&server).await;
    let _first = open_idle_connection(&server).await;
    assert_eq!(silent.read(&mut [0; 1]).await.unwrap(), 0);
    let _second = open_idle_connection(&server).await;
    assert_eq!(idle.read(&mut [0; 1]).await.unwrap(), 0);
    busy.write_all(b"hello").await.unwrap();
    assert_eq!(Response::read(&mut busy).await.status, 200);
}

#[tokio::test]
async fn slow_upload_finishes_within_the_default_shutdown_grace() {
    let server = Server::start().await;
    let request = Request::new("PUT", "/bucket/key").body("hello").bytes("localhost");
    let (mut client, connection) = tokio::io::duplex(1 << 16);
    client.write_all(&request[..request.len() - 5]).await.unwrap();
    tokio::time::pause();
    let after = |seconds| tokio::time::sleep(Duration::from_secs(seconds));
    let upload = async move {
        after(40).await;
        tokio::time::resume();
        client.write_all(b"hello").await.unwrap();
        let mut status = [0; 12];
        client.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
    };
    tokio::join!(server.api.serve_connection(connection, after(1)), upload);
}
