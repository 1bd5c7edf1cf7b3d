//! Errors for requests that the client is still sending. The client must receive the error even if it reads nothing
//! until it has written the entire request.

use bytes::Bytes;
use futures_util::stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use crate::common::{Request, Response, Server};

/// More than the socket buffers of the client and the server hold together.
const LARGE_BYTES: usize = 20 << 20;

/// Writes the entire request before it reads any of the response.
async fn write_then_read(server: &Server, bytes: &[u8]) -> Response {
    let mut stream = server.connect().await;
    stream.write_all(bytes).await.expect("the server keeps reading");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.expect("the connection closes cleanly");
    Response::parse(&response)
}

#[tokio::test]
async fn client_that_writes_before_reading_receives_the_error() {
    let server = Server::start().await;
    let host = server.address.to_string();
    let upload = |path| Request::new("PUT", path).body(vec![0; LARGE_BYTES]);
    let response = write_then_read(&server, &upload("/nothing-here/key").bytes(&host)).await;
    assert_eq!(response.error(), (404, "NoSuchBucket".to_owned()));
    assert_eq!(response.header("connection"), Some("close"));
    let bad_signature = upload("/bucket/key").with(|request| request.secret.push('x'));
    let response = write_then_read(&server, &bad_signature.bytes(&host)).await;
    assert_eq!(response.error(), (403, "SignatureDoesNotMatch".to_owned()));
    // A body of unknown length.
    let chunks = format!("{LARGE_BYTES:x}\r\n{}\r\n0\r\n\r\n", "x".repeat(LARGE_BYTES));
    let chunked = Request::new("PUT", "/nothing-here/key").header("transfer-encoding", "chunked");
    let response = write_then_read(&server, &chunked.body(chunks).bytes(&host)).await;
    assert_eq!(response.error(), (404, "NoSuchBucket".to_owned()));
    // `hyper` rejects this request before it reaches the S3 server.
    let head = format!("GET / HTTP/1.1\r\nhost: x\r\na: {}\r\n\r\n", "x".repeat(LARGE_BYTES));
    assert_eq!(write_then_read(&server, head.as_bytes()).await.status, 431);
}

#[tokio::test]
async fn endless_rejected_body_closes_the_connection() {
    let server = Server::start().await;
    let request = Request::new("PUT", "/nothing-here/key").header("content-length", (1_u64 << 40).to_string());
    let mut stream = server.connect().await;
    stream.write_all(&request.bytes(&server.address.to_string())).await.unwrap();
    let chunk = vec![0; 1 << 20];
    let mut written = 0;
    while stream.write_all(&chunk).await.is_ok() {
        written += chunk.len();
    }
    assert!((LARGE_BYTES..1 << 30).contains(&written), "{written}");
}

#[tokio::test]
async fn http_2_body_is_drained_after_the_error_response() {
    let server = Server::start().await;
    let stream = TcpStream::connect(server.address).await.unwrap();
    let (mut client, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    let (chunks, receiver) = mpsc::channel::<Bytes>(1);
    let body = stream::unfold(receiver, async |mut receiver| {
        let chunk = receiver.recv().await?;
        Some((Ok::<_, std::convert::Infallible>(Frame::data(chunk)), receiver))
    });
    let uri = format!("http://{}/nothing-here/key", server.address);
    let request = hyper::Request::put(uri).body(StreamBody::new(Box::pin(body))).unwrap();
    let exchange = async {
        chunks.send(Bytes::from_static(b"a beginning")).await.unwrap();
        let response = client.send_request(request).await.unwrap();
        assert_eq!(response.status(), 404);
        let document = response.into_body().collect().await.unwrap().to_bytes();
        assert!(String::from_utf8_lossy(&document).contains("NoSuchBucket"));
        for _ in 0..20 {
            let chunk = Bytes::from(vec![0; LARGE_BYTES / 20]);
            chunks.send(chunk).await.expect("the stream is still open");
        }
    };
    tokio::select! {
        _ = connection => panic!("the connection ended"),
        () = exchange => {}
    }
}
