//! Fuzzes the complete S3 server, with raw bytes on a connection and with correctly signed requests.

use std::sync::Arc;

use futures_util::future::join;
use percent_encoding::percent_decode_str;
use time::OffsetDateTime;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio::runtime::{Builder, Runtime};
use trellis_s3api::front::{S3Server, S3ServerConfig, WallTime};
use trellis_s3api_testing::memory::MemoryStore;

use crate::s3client::Credentials;
use crate::s3client::sign::{Unsigned, sign};
use crate::s3client::transport::Payload;

/// The fixed time of the server's clock.
const NOW_SECONDS: i64 = 1_369_353_600;
const KEY: &str = "KEY";
const SECRET: &str = "SECRET";
/// Headers that are removed from the input, because they control framing or are generated when signing.
const GENERATED_HEADERS: [&str; 7] =
    ["authorization", "connection", "content-length", "expect", "host", "transfer-encoding", "upgrade"];

/// What the client does after it has sent its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AfterSending {
    /// Closes its half of the connection. The server may treat that as a disconnect and not respond.
    Disconnect,
    /// Waits until the server closes the connection, after its response or when it reaches a limit.
    Wait,
}

/// Sends bytes on one connection, and returns the bytes that were received.
fn exchange(runtime: &Runtime, server: &S3Server, sent: &[u8], after_sending: AfterSending) -> Vec<u8> {
    let (mut client_end, server_end) = duplex(1 << 20);
    let client = async move {
        let mut received = Vec::new();
        // The server may close the connection before it has read everything.
        let _ = client_end.write_all(sent).await;
        if after_sending == AfterSending::Disconnect {
            let _ = client_end.shutdown().await;
        }
        let _ = client_end.read_to_end(&mut received).await;
        received
    };
    let serve = server.serve_connection(server_end, std::future::pending());
    runtime.block_on(join(client, serve)).0
}

fn runtime() -> Runtime {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime without I/O cannot fail to build")
}

fn server() -> S3Server {
    let config =
        S3ServerConfig { clock: Arc::new(|| WallTime::from_seconds(NOW_SECONDS)), ..S3ServerConfig::default() };
    S3Server::new(Arc::new(MemoryStore::new().with_key(KEY, SECRET)), config)
}

/// Sends arbitrary bytes, as an unauthenticated client can.
pub(super) fn connections(data: &[u8]) {
    exchange(&runtime(), &server(), data, AfterSending::Disconnect);
}

/// Signs and sends requests that are separated by lines with a single dash. A request consists of the method and
/// target, headers, an empty line and a body. `ID` stands for the last upload ID that was returned. The body is chunked
/// if a header announces a trailer.
pub(super) fn requests(data: &[u8]) {
    let runtime = runtime();
    let server = server();
    let mut upload_id = String::new();
    let setup: [&[u8]; 3] = [b"PUT /bkt", b"PUT /bkt/k\n\nhello", b"POST /bkt/k?uploads"];
    for request in setup.into_iter().chain(split_requests(data)) {
        let Some(signed) = signed_request(request, &upload_id) else {
            return;
        };
        let response = exchange(&runtime, &server, &signed, AfterSending::Wait);
        let response = String::from_utf8_lossy(&response);
        assert!(!response.starts_with("HTTP/1.1 500"), "no request may cause an internal error: {response}");
        if let Some(id) = response.split("<UploadId>").nth(1).and_then(|rest| rest.split('<').next()) {
            id.clone_into(&mut upload_id);
        }
    }
}

fn split_requests(data: &[u8]) -> impl Iterator<Item = &[u8]> {
    const REQUESTS_MAX: usize = 8;
    let mut rest = Some(data);
    let requests = std::iter::from_fn(move || {
        let remaining = rest?;
        let end = remaining.windows(3).position(|window| window == b"\n-\n");
        rest = end.map(|end| &remaining[end + 3..]);
        Some(&remaining[..end.unwrap_or(remaining.len())])
    });
    requests.take(REQUESTS_MAX)
}

/// The bytes of a correctly signed request, or `None` if the input cannot be signed.
fn signed_request(request: &[u8], upload_id: &str) -> Option<Vec<u8>> {
    let end = request.windows(2).position(|window| window == b"\n\n");
    let (head, body) = end.map_or((request, &b""[..]), |end| (&request[..end], &request[end + 2..]));
    let head = std::str::from_utf8(head).ok()?.replace("ID", upload_id);
    let mut lines = head.lines();
    let (method, target) = lines.next()?.split_once(' ')?;
    let mut headers: Vec<(String, String)> = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
        .filter(|(name, _)| !GENERATED_HEADERS.contains(&name.as_str()) && !name.starts_with("x-amz-content-sha"))
        .collect();
    headers.push(("host".to_owned(), "localhost".to_owned()));
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let decode = |text: &str| Some(percent_decode_str(text).decode_utf8().ok()?.into_owned());
    let decode_pair = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Some((decode(&name.replace('+', " "))?, decode(&value.replace('+', " "))?))
    };
    let pairs: Option<Vec<(String, String)>> =
        query.split('&').filter(|pair| !pair.is_empty()).map(decode_pair).collect();
    let unsigned = Unsigned {
        method,
        path: &decode(path)?,
        query: &pairs?,
        headers: &headers,
        body,
        payload: if headers.iter().any(|(name, _)| name == "x-amz-trailer") {
            Payload::UnsignedChunks
        } else {
            Payload::Unsigned
        },
    };
    let credentials = Credentials {
        access_key_id: KEY.to_owned(),
        secret_access_key: SECRET.to_owned(),
        region: "us-east-1".to_owned(),
    };
    let now = OffsetDateTime::from_unix_timestamp(NOW_SECONDS).ok()?;
    let signature_headers = sign(&unsigned, &credentials, now);
    let mut text = format!("{method} {target} HTTP/1.1\r\nconnection: close\r\ncontent-length: {}\r\n", body.len());
    for (name, value) in headers.iter().chain(&signature_headers) {
        text.push_str(&format!("{name}: {value}\r\n"));
    }
    text.push_str("\r\n");
    Some([text.as_bytes(), body].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNKED: &str = "PUT /bkt/chunked\nx-amz-trailer: x-amz-checksum-crc32\nx-amz-decoded-content-length: 5\n\n\
                           5\r\nhello\r\n0\r\nx-amz-checksum-crc32:SUM\r\n\r\n";

    #[test]
    fn server_accepts_the_generated_signatures() {
        let runtime = runtime();
        let server = server();
        for (request, status) in [
            ("PUT /bkt", "200"),
            ("PUT /bkt/a%20b?x-id=PutObject\ncontent-type: text/plain\n\nhello", "200"),
            ("GET /bkt/a%20b\nRange: bytes=1-2", "206"),
            (&CHUNKED.replace("SUM", "NhCmhg=="), "200"),
            (&CHUNKED.replace("SUM", "AAAAAA=="), "400"),
            ("GET /bkt/c", "404"),
        ] {
            let response =
                exchange(&runtime, &server, &signed_request(request.as_bytes(), "").unwrap(), AfterSending::Wait);
            let response = String::from_utf8_lossy(&response);
            assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{request}: {response}");
        }
    }
}
