//! The client of the throughput measurements.
//!
//! It shares its cores with the store, so any work in the client would lower all rates and bring their ratios closer
//! to 1. It therefore repeats requests that were signed and encoded in advance, and only counts the bytes of each
//! response. Little remains except for the system calls.

use std::io;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Buf;
use hyper::{Method, StatusCode};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::latencies::Latencies;
use super::system::{RESPONSE_TIMEOUT, System};
use crate::clock::Clock;
use crate::s3client::Request;

/// The number of requests that all clients together prepare, and the minimum for one client.
const STEPS: usize = 1280;
const CLIENT_STEPS_MIN: usize = 40;
/// Requests are signed again after this time, because stores accept a signature for only 15 minutes.
const SIGNING_INTERVAL: Duration = Duration::from_secs(300);
const RECEIVE_BUFFER_BYTES: usize = 256 << 10;
/// Every chunk of this size that is uploaded is unique and incompressible, so deduplication and compression gain
/// nothing.
const CHUNK_BYTES: usize = 4096;
/// Uploads repeat their random content at this distance, which exceeds the blocks that stores compress.
const RANDOM_BYTES: usize = 16 << 20;

/// A request, and the response with which it succeeds. A PUT must have an empty, unsigned body, which the client
/// replaces with new content each time.
pub(super) struct Step {
    pub(super) request: Request,
    pub(super) status: StatusCode,
    pub(super) body_min_bytes: usize,
}

/// Clients that are ready to start. Each has one request in flight.
pub(super) struct Clients(Vec<Client>);

struct Client {
    system: System,
    number: u32,
    steps: Vec<Step>,
    /// The encoded request of each step, and the number of bytes of `upload` that follow it.
    messages: Vec<(Vec<u8>, usize)>,
    upload: Vec<u8>,
    stream: Option<BufReader<TcpStream>>,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Response {
    status: u16,
    body_bytes: usize,
    closes_connection: bool,
}

impl Clients {
    /// Prepares the clients. `step` receives the number of a client and that of its request.
    pub(super) fn new(system: &System, count: u32, upload_bytes: usize, step: impl Fn(u32, usize) -> Step) -> Self {
        let client = |number| {
            let steps = (STEPS / count as usize).max(1).next_multiple_of(CLIENT_STEPS_MIN);
            let mut client = Client {
                system: system.clone(),
                number,
                steps: (0..steps).map(|index| step(number, index)).collect(),
                messages: Vec::new(),
                upload: random_body(upload_bytes),
                stream: None,
            };
            client.sign();
            client
        };
        Clients((0..count).map(client).collect())
    }

    /// Starts requests for this time, and waits for their responses.
    pub(super) async fn run(self, duration: Duration) -> Latencies {
        let tasks: JoinSet<Latencies> = self.0.into_iter().map(|client| client.run(duration)).collect();
        Latencies::merge(tasks.join_all().await)
    }
}

impl Client {
    fn sign(&mut self) {
        let encode = |Step { request, .. }: &Step| {
            let signed = request.sign(&self.system.endpoint(self.number).0, self.system.credentials());
            let signed = signed.expect("these credentials have already signed a request");
            let upload_bytes = if signed.method() == Method::PUT { self.upload.len() } else { 0 };
            let mut message = format!("{} {} HTTP/1.1\r\n", signed.method(), signed.uri()).into_bytes();
            for (name, value) in signed.headers() {
                message.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
            }
            if signed.method() != Method::GET {
                message.extend(format!("content-length: {}\r\n", request.body().len() + upload_bytes).bytes());
            }
            ([&message[..], b"\r\n", &request.body()[..]].concat(), upload_bytes)
        };
        self.messages = self.steps.iter().map(encode).collect();
    }

    async fn run(mut self, duration: Duration) -> Latencies {
        let mut latencies = Latencies::default();
        let clock = Clock::start();
        let requests = async {
            let mut index = 0;
            let mut signed_at = Duration::ZERO;
            while clock.elapsed() < duration {
                let started_at = clock.elapsed();
                let has_succeeded = self.exchange(index).await.unwrap_or(false);
                latencies.add(has_succeeded.then(|| clock.elapsed() - started_at));
                index = (index + 1) % self.steps.len();
                if started_at > signed_at + SIGNING_INTERVAL {
                    self.sign();
                    signed_at = started_at;
                }
            }
        };
        let has_timed_out = tokio::time::timeout(duration + RESPONSE_TIMEOUT, requests).await.is_err();
        latencies.failed += u64::from(has_timed_out);
        latencies
    }

    /// Sends the request of a step, and returns whether it received the expected response.
    async fn exchange(&mut self, index: usize) -> io::Result<bool> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => {
                let stream = TcpStream::connect(&self.system.endpoint(self.number).0).await?;
                stream.set_nodelay(true)?;
                BufReader::with_capacity(RECEIVE_BUFFER_BYTES, stream)
            }
        };
        let step = &self.steps[index];
        let (message, upload_bytes) = &self.messages[index];
        make_unique(&mut self.upload[..*upload_bytes]);
        let mut bytes = Buf::chain(&message[..], &self.upload[..*upload_bytes]);
        stream.get_mut().write_all_buf(&mut bytes).await?;
        let response = read_response(&mut stream).await?;
        self.stream = (!response.closes_connection).then_some(stream);
        Ok(response.status == step.status.as_u16() && response.body_bytes >= step.body_min_bytes)
    }
}

/// An incompressible body. Its content is generated once, because that would otherwise take longer than a round.
pub(super) fn random_body(bytes: usize) -> Vec<u8> {
    static RANDOM: LazyLock<Vec<u8>> = LazyLock::new(|| super::load::body(0, RANDOM_BYTES));
    let mut body = vec![0; bytes];
    for part in body.chunks_mut(RANDOM_BYTES) {
        let length = part.len();
        part.copy_from_slice(&RANDOM[fastrand::usize(..=RANDOM_BYTES - length)..][..length]);
    }
    body
}

/// Makes a body unique by overwriting a few bytes of each chunk.
pub(super) fn make_unique(body: &mut [u8]) {
    for chunk in body.chunks_mut(CHUNK_BYTES) {
        let nonce = fastrand::u128(..).to_le_bytes();
        let length = chunk.len().min(nonce.len());
        chunk[..length].copy_from_slice(&nonce[..length]);
    }
}

async fn read_response(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Response> {
    let mut response = Response::default();
    let mut is_chunked = false;
    let mut line = Vec::with_capacity(256);
    read_line(stream, &mut line).await?;
    response.status = parse_number(line.get(9..12).unwrap_or_default(), 10)? as u16;
    while read_line(stream, &mut line).await? {
        // Most headers start with another letter than those below.
        if !matches!(line[0], b'c' | b'C' | b't' | b'T') {
            continue;
        }
        if let Some(value) = header_value(&line, b"content-length:") {
            response.body_bytes = parse_number(value, 10)?;
        }
        is_chunked |= header_value(&line, b"transfer-encoding:").is_some();
        response.closes_connection |= header_value(&line, b"connection:").is_some_and(|value| value == b"close");
    }
    skip(stream, response.body_bytes).await?;
    while is_chunked {
        read_line(stream, &mut line).await?;
        let chunk_bytes = parse_number(line.trim_ascii(), 16)?;
        skip(stream, chunk_bytes).await?;
        // This reads the line break after a chunk, or the trailers after the last one.
        while read_line(stream, &mut line).await? {}
        response.body_bytes += chunk_bytes;
        is_chunked = chunk_bytes > 0;
    }
    Ok(response)
}

/// Replaces `line` with the next line, and returns whether that has any text.
async fn read_line(stream: &mut (impl AsyncBufRead + Unpin), line: &mut Vec<u8>) -> io::Result<bool> {
    line.clear();
    stream.read_until(b'\n', line).await?;
    let text = line.strip_suffix(b"\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(!text.is_empty())
}

async fn skip(stream: &mut (impl AsyncBufRead + Unpin), mut bytes: usize) -> io::Result<()> {
    while bytes > 0 {
        let received = stream.fill_buf().await?.len().min(bytes);
        if received == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        stream.consume(received);
        bytes -= received;
    }
    Ok(())
}

fn header_value<'l>(line: &'l [u8], name: &[u8]) -> Option<&'l [u8]> {
    let (start, value) = line.split_at_checked(name.len())?;
    start.eq_ignore_ascii_case(name).then(|| value.trim_ascii())
}

fn parse_number(text: &[u8], radix: u32) -> io::Result<usize> {
    usize::from_str_radix(&String::from_utf8_lossy(text), radix).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn response_is_read_exactly_to_its_end_and_fails_if_truncated() {
        let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\na\r\n0123456789\r\n1\r\nx\r\n0\r\n\r\n";
        for (text, status, body_bytes, closes_connection) in [
            ("HTTP/1.1 206 Partial Content\r\nContent-Length: 3\r\n\r\nabc", 206, 3, false),
            ("HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n", 204, 0, true),
            (chunked, 200, 11, false),
        ] {
            let twice = text.repeat(2);
            let mut stream = BufReader::with_capacity(7, twice.as_bytes());
            for _ in 0..2 {
                let expected = Response { status, body_bytes, closes_connection };
                assert_eq!(read_response(&mut stream).await.unwrap(), expected);
            }
            for length in 0..text.len() {
                assert!(read_response(&mut &text.as_bytes()[..length]).await.is_err());
            }
        }
    }
}
