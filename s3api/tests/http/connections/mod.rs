//! Connection handling: keep-alive, `100 Continue`, malformed requests, limits and graceful shutdown.

pub(crate) mod addresses;
pub(crate) mod proxies;
pub(crate) mod timeouts;
pub(crate) mod tls;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use trellis_s3api::front::S3ServerConfig;

use crate::common::{Request, Response, Server};

/// Reads one response from a connection that stays open.
async fn read_response(stream: &mut TcpStream) -> Response {
    let mut bytes = Vec::new();
    loop {
        if let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") {
            let response = Response::parse(&bytes[..end + 4]);
            let length = response.header("content-length").map_or(0, |length| length.parse().unwrap());
            if bytes.len() >= end + 4 + length {
                return Response::parse(&bytes);
            }
        }
        let mut chunk = [0; 4096];
        let read = stream.read(&mut chunk).await.unwrap();
        assert_ne!(read, 0, "the connection ended: {}", String::from_utf8_lossy(&bytes));
        bytes.extend_from_slice(&chunk[..read]);
    }
}

#[tokio::test]
async fn header_names_are_spelled_as_on_aws_and_bodies_are_unchanged() {
    let server = Server::start().await;
    let body = "HTTP/1.1 200 OK\r\netag: a\r\ncontent-length: 0\r\n\r\n".repeat(20);
    let put = Request::new("PUT", "/bucket/a").header("x-amz-meta-etag", "dark-red");
    put.body(body.as_str()).send(&server).await.expect(200, "");
    let request = |method| Request::new(method, "/bucket/a");
    let mut requests = ["HEAD", "HEAD", "GET", "GET", "HEAD"].map(|method| request(method).bytes("node")).concat();
    requests.extend(request("GET").unsigned("connection", "close").bytes("node"));
    // The requests are pipelined, and a short buffer splits the responses at arbitrary positions.
    for buffer_bytes in [1, 7, 300, 1 << 16] {
        let (mut input, reader) = tokio::io::duplex(requests.len());
        let (mut output, writer) = tokio::io::duplex(buffer_bytes);
        input.write_all(&requests).await.unwrap();
        let serving = server.api.serve_connection(tokio::io::join(reader, writer), std::future::pending());
        let receiving = async move {
            let mut received = String::new();
            output.read_to_string(&mut received).await.unwrap();
            drop(input);
            received
        };
        let ((), received) = tokio::join!(serving, receiving);
        assert_eq!(received.matches(&body).count(), 3, "{received}");
        for start in ["ETag:", "Content-Length:", "Last-Modified:", "Date:", "x-amz-meta-etag: dark-red"] {
            assert_eq!(received.matches(&format!("\r\n{start}")).count(), 6, "{start} {received}");
        }
    }
}

#[tokio::test]
async fn connection_serves_several_requests() {
    let server = Server::start().await;
    let mut stream = server.connect().await;
    let host = server.address.to_string();
    let mut ids = Vec::new();
    for round in 0..20 {
        let body = format!("round {round}");
        stream.write_all(&Request::new("PUT", "/bucket/key").body(&*body).bytes(&host)).await.unwrap();
        let put = read_response(&mut stream).await;
        assert_eq!(put.status, 200);
        stream.write_all(&Request::new("GET", "/bucket/key").bytes(&host)).await.unwrap();
        assert_eq!(read_response(&mut stream).await.text(), body);
        ids.push(put.header("x-amz-request-id").unwrap().to_owned());
    }
    ids.sort();
    ids.dedup();
    assert_eq!(ids.len(), 20);
}

#[tokio::test]
async fn continue_is_sent_only_if_the_body_is_needed() {
    let server = Server::start().await;
    let host = server.address.to_string();
    let send_headers = async |request: Request| {
        let bytes = request.header("expect", "100-continue").bytes(&host);
        let mut stream = server.connect().await;
        stream.write_all(&bytes[..bytes.len() - 5]).await.unwrap();
        stream
    };
    let mut stream = send_headers(Request::new("PUT", "/bucket/key").body("hello")).await;
    let mut interim = [0; 25];
    stream.read_exact(&mut interim).await.unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
    stream.write_all(b"hello").await.unwrap();
    assert_eq!(read_response(&mut stream).await.status, 200);
    // An empty body gets no `100 Continue`. Some clients would then hang on this connection, so the server closes it.
    let mut stream = server.connect().await;
    let empty = Request::new("PUT", "/bucket/key").header("expect", "100-continue");
    stream.write_all(&empty.bytes(&host)).await.unwrap();
    let response = read_response(&mut stream).await;
    assert_eq!((response.status, response.header("connection")), (200, Some("close")));
    // An unauthorised write is rejected without `100 Continue`.
    let mut stream = send_headers(Request::new("PUT", "/bucket/key").body("hello").anonymous()).await;
    assert_eq!(read_response(&mut stream).await.error(), (403, "AccessDenied".to_owned()));
}

/// Asserts that the connection serves another request.
async fn assert_usable(stream: &mut TcpStream, server: &Server, case: &str) {
    let next = Request::new("GET", "/health").anonymous();
    stream.write_all(&next.bytes(&server.address.to_string())).await.unwrap();
    assert_eq!(read_response(stream).await.status, 200, "{case}");
}

#[tokio::test]
async fn small_unread_body_leaves_the_connection_usable() {
    let server = Server::start().await;
    let host = server.address.to_string();
    let to_missing_bucket = |body: &str| Request::new("PUT", "/nothing-here/key").body(body);
    let body_200_kib = "x".repeat(200 << 10);
    let chunks = "5\r\nhello\r\n0\r\n\r\n";
    let corrupt = Request::new("PUT", "/bucket/key")
        .body(&*body_200_kib)
        .hash("STREAMING-AWS4-HMAC-SHA256-PAYLOAD")
        .chunked(&server, 8192, None)
        // Corrupt one byte of the first chunk after it was signed.
        .with(|request| request.body[100] ^= 1);
    let cases = [
        ("an unknown bucket", to_missing_bucket("hello"), 404),
        ("no body", to_missing_bucket(""), 404),
        ("a body near the limit", to_missing_bucket(&body_200_kib), 404),
        ("a wrong signature", to_missing_bucket("hello").with(|request| request.secret.push('x')), 403),
        ("no operation", Request::new("PUT", "/bucket/key?encryption").body("<a/>"), 501),
        ("a read with a body", Request::new("GET", "/bucket").body("hello"), 200),
        ("a corrupt first chunk", corrupt, 403),
        ("a body of unknown length", to_missing_bucket(chunks).header("transfer-encoding", "chunked"), 404),
    ];
    let mut stream = server.connect().await;
    for (case, request, status) in cases {
        stream.write_all(&request.bytes(&host)).await.unwrap();
        let response = read_response(&mut stream).await;
        assert_eq!((response.status, response.header("connection")), (status, None), "{case}");
        assert_usable(&mut stream, &server, case).await;
    }
    // The request arrives one byte at a time.
    for byte in to_missing_bucket("hello").bytes(&host) {
        stream.write_all(&[byte]).await.unwrap();
    }
    assert_eq!(read_response(&mut stream).await.error(), (404, "NoSuchBucket".to_owned()));
    assert_usable(&mut stream, &server, "byte by byte").await;
}

/// Asserts that the response has `connection: close`, and that no data follows it.
async fn assert_last_response(mut stream: TcpStream, case: &str) {
    let response = read_response(&mut stream).await;
    assert_eq!(response.error(), (404, "NoSuchBucket".to_owned()), "{case}");
    assert_eq!(response.header("connection"), Some("close"), "{case}");
    // The connection may be reset, because the server has not read all of the request.
    assert!(!matches!(stream.read(&mut [0; 1]).await, Ok(1..)), "{case}");
}

#[tokio::test]
async fn error_before_the_body_arrives_closes_the_connection() {
    let server = Server::start().await;
    let host = server.address.to_string();
    let to_missing_bucket = |len: usize| Request::new("PUT", "/nothing-here/key").body(vec![0; len]);
    let send = async |bytes: &[u8]| {
        let mut stream = server.connect().await;
        stream.write_all(bytes).await.unwrap();
        stream
    };
    // A client that waits for `100 Continue` will never send the body.
    let expecting = to_missing_bucket(5).header("expect", "100-continue").bytes(&host);
    assert_last_response(send(&expecting[..expecting.len() - 5]).await, "expecting").await;
    // A stalled body delays the response only briefly.
    let stalled = to_missing_bucket(5).bytes(&host);
    assert_last_response(send(&stalled[..stalled.len() - 1]).await, "stalled").await;
    let large = to_missing_bucket(8 << 20).bytes(&host);
    assert_last_response(send(&large[..large.len() - (7 << 20)]).await, "large").await;
}

#[tokio::test]
async fn malformed_requests_are_rejected_and_the_server_stays_available() {
    let server = Server::start().await;
    let long = "x".repeat(10 << 20);
    let huge_header = format!("GET / HTTP/1.1\r\nhost: x\r\nx-amz-meta-a: {long}\r\n\r\n");
    let many_headers = format!("GET / HTTP/1.1\r\nhost: x\r\n{}\r\n", "a: b\r\n".repeat(1000));
    let huge_path = format!("GET /{long} HTTP/1.1\r\nhost: x\r\n\r\n");
    let requests: Vec<&[u8]> = vec![
        huge_header.as_bytes(),
        many_headers.as_bytes(),
        huge_path.as_bytes(),
        b"\x00\x01\x02\r\n\r\n",
        b"GET\r\n\r\n",
        b"GET / HTTP/9.9\r\n\r\n",
        b"GET bucket HTTP/1.1\r\nhost: x\r\n\r\n",
        b"GET /%zz/%ff?%ff=%fe&=&&&a=b=c HTTP/1.1\r\nhost: x\r\n\r\n",
        b"GET /bucket/a?X-Amz-Signature=&X-Amz-Credential=//// HTTP/1.1\r\nhost: x\r\n\r\n",
        b"GET /bucket/a?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=a/b/c/d/aws4_request&X-Amz-Date=20130524T000000Z&X-Amz-SignedHeaders=host&X-Amz-Signature=zz&X-Amz-Expires=99999999999999999999 HTTP/1.1\r\nhost: x\r\n\r\n",
        b"PUT /bucket/a HTTP/1.1\r\nhost: x\r\ncontent-length: 18446744073709551616\r\n\r\n",
        b"PUT /bucket/a HTTP/1.1\r\nhost: x\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\n",
        b"PUT /bucket/a HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\nzz\r\n",
        b"PUT /bucket/a HTTP/1.1\r\nhost: \xff\xfe\r\nauthorization: AWS4-HMAC-SHA256 \xff\r\n\r\n",
        b"PUT /bucket/a HTTP/1.1\r\nhost: x\r\nauthorization: AWS4-HMAC-SHA256 Credential=a/b/c/s3/aws4_request,SignedHeaders=;;;,Signature=\xc3\xa9\r\n\r\n",
    ];
    for request in requests {
        let mut stream = server.connect().await;
        // The server may close before it has read everything.
        let _ = stream.write_all(request).await;
        let _ = stream.shutdown().await;
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response).await;
        let request_start = String::from_utf8_lossy(&request[..request.len().min(80)]).into_owned();
        assert!(!response.starts_with(b"HTTP/1.1 2") && !response.starts_with(b"HTTP/1.1 500"), "{request_start}");
    }
    server.get("/bucket").await.expect(200, "");
}

#[tokio::test]
async fn graceful_shutdown_finishes_requests_in_progress() {
    let server = Server::start().await;
    let address = server.address;
    let mut idle = server.connect().await;
    idle.write_all(&Request::new("GET", "/bucket").bytes(&address.to_string())).await.unwrap();
    read_response(&mut idle).await;
    let mut busy = server.connect().await;
    let bytes =
        Request::new("PUT", "/bucket/key").body("hello").header("expect", "100-continue").bytes(&address.to_string());
    busy.write_all(&bytes[..bytes.len() - 5]).await.unwrap();
    let mut interim = [0; 25];
    busy.read_exact(&mut interim).await.unwrap();
    // The server is now waiting for the body.
    let api = server.api.clone();
    let finish = async {
        assert_eq!(idle.read(&mut [0; 1]).await.unwrap(), 0, "the idle connection is closed");
        busy.write_all(b"hello").await.unwrap();
        let put = Response::read(&mut busy).await;
        assert_eq!((put.status, put.header("connection")), (200, Some("close")));
    };
    tokio::join!(server.stop(), finish);
    assert!(TcpStream::connect(address).await.is_err());
    assert!(format!("{api:?}").contains("us-east-1"));
}

#[tokio::test]
async fn open_connections_are_served_once_after_shutdown_starts() {
    let server = Server::start().await;
    let address = server.address;
    let get = Request::new("GET", "/bucket").bytes(&address.to_string());
    let mut used = server.connect().await;
    let mut fresh = server.connect().await;
    used.write_all(&get).await.unwrap();
    assert_eq!(read_response(&mut used).await.header("connection"), None);
    let exchange = async {
        while TcpStream::connect(address).await.is_ok() {}
        for stream in [&mut used, &mut fresh] {
            stream.write_all(&get).await.unwrap();
            let last = Response::read(stream).await;
            assert_eq!((last.status, last.header("connection")), (200, Some("close")));
        }
    };
    tokio::join!(server.stop(), exchange);
}

#[tokio::test]
async fn server_keeps_serving_but_closes_connections_during_the_shutdown_delay() {
    let mut server =
        Server::start_with(S3ServerConfig { shutdown_delay_ms: 3_600_000, ..S3ServerConfig::default() }).await;
    let health = Request::new("GET", "/health").anonymous().bytes(&server.address.to_string());
    let mut existing = server.connect().await;
    existing.write_all(&health).await.unwrap();
    assert_eq!(read_response(&mut existing).await.header("connection"), None);
    server.start_shutdown();
    let exchange = async |mut stream: TcpStream| {
        stream.write_all(&health).await.unwrap();
        read_response(&mut stream).await
    };
    // New connections are still accepted, but are closed after one request.
    while exchange(server.connect().await).await.header("connection") != Some("close") {}
    assert_eq!(exchange(existing).await.header("connection"), Some("close"));
}

#[tokio::test]
async fn health_needs_no_signature() {
    let server = Server::start().await;
    let response = Request::new("GET", "/health").anonymous().send(&server).await;
    assert_eq!((response.status, response.text().as_str()), (200, "{\"serving\":true}\n"));
    assert_eq!(response.header("content-type"), Some("application/json"));
}

#[tokio::test]
async fn connections_are_limited() {
    let config = S3ServerConfig { connections_max: 1, ..S3ServerConfig::default() };
    let server = Server::start_with(config).await;
    let first = server.connect().await;
    let health = Request::new("GET", "/health").anonymous().unsigned("connection", "close");
    let mut second = server.connect().await;
    second.write_all(&health.bytes(&server.address.to_string())).await.unwrap();
    let waiting = tokio::time::timeout(std::time::Duration::from_millis(50), second.readable()).await;
    assert!(waiting.is_err(), "the second connection waits for the first one");
    drop(first);
    assert_eq!(Response::read(&mut second).await.status, 200);
}
