//! Sends requests over HTTP, and distinguishes a request that was not sent from one that got no response.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{HeaderMap, Method, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::sign::{self, Credentials, Service, Unsigned};
use crate::clock;
use crate::history::{Condition, Entry, Outcome};

/// An address as `host:port`, for plain HTTP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint(pub String);

impl Endpoint {
    /// Parses a URL such as `http://127.0.0.1:3900`.
    pub fn from_url(url: &str) -> Option<Self> {
        let uri: Uri = url.trim().parse().ok()?;
        (uri.scheme_str() == Some("http")).then(|| uri.authority().map(|authority| Endpoint(authority.to_string())))?
    }
}

/// A request before it is signed.
#[derive(Clone, Debug)]
pub struct Request {
    method: Method,
    path: String,
    query: Vec<(String, String)>,
    headers: Vec<(String, String)>,
    body: Bytes,
    payload: Payload,
    service: Service,
}

/// Whether a signature covers the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Payload {
    /// The body is signed, which costs a SHA-256 pass on both the client and the server.
    Signed,
    /// The body is not signed.
    Unsigned,
    /// The body is not signed, and is sent in chunks with a trailer.
    UnsignedChunks,
}

impl Request {
    /// A request for an object, or for the bucket if the key is empty.
    pub fn new(method: Method, bucket: &str, key: &str) -> Self {
        let path = if key.is_empty() { format!("/{bucket}") } else { format!("/{bucket}/{key}") };
        Request {
            method,
            path,
            query: Vec::new(),
            headers: Vec::new(),
            body: Bytes::new(),
            payload: Payload::Signed,
            service: Service::S3,
        }
    }

    /// A K2V request for a partition key, or for the bucket if the key is empty.
    pub fn k2v(method: Method, bucket: &str, partition: &str) -> Self {
        Request { service: Service::K2v, ..Request::new(method, bucket, partition) }
    }

    /// Adds a query parameter.
    pub fn with_query(mut self, name: &str, value: &str) -> Self {
        self.query.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Adds a header, whose name must be in lower case.
    pub fn with_header(mut self, name: &str, value: String) -> Self {
        self.headers.push((name.to_owned(), value));
        self
    }

    /// Sets the body.
    pub fn with_body(mut self, body: Bytes) -> Self {
        self.body = body;
        self
    }

    /// Sets a body that the signature does not cover.
    pub fn with_unsigned_body(mut self, body: Bytes) -> Self {
        self.payload = Payload::Unsigned;
        self.with_body(body)
    }

    /// Adds the header of a condition.
    pub fn with_condition(self, condition: &Condition) -> Self {
        match condition {
            Condition::Always => self,
            Condition::Absent => self.with_header("if-none-match", "*".to_owned()),
            Condition::Present => self.with_header("if-match", "*".to_owned()),
            Condition::Is(etag) => self.with_header("if-match", format!("\"{etag}\"")),
            Condition::IsNot(etag) => self.with_header("if-none-match", format!("\"{etag}\"")),
        }
    }

    pub(crate) fn body(&self) -> &Bytes {
        &self.body
    }

    pub(crate) fn sign(
        &self,
        host: &str,
        credentials: &Credentials,
    ) -> Result<hyper::Request<Full<Bytes>>, hyper::http::Error> {
        let mut headers = self.headers.clone();
        headers.push(("host".to_owned(), host.to_owned()));
        let method = self.method.as_str();
        let path = &self.path;
        let query = &self.query;
        let body = &self.body;
        let signature_headers = sign::sign_for(
            self.service,
            &Unsigned { method, path, query, headers: &headers, body, payload: self.payload },
            credentials,
            clock::date(),
        );
        let uri = match sign::escape_query(query) {
            query if query.is_empty() => sign::escape_path(path),
            query => format!("{}?{query}", sign::escape_path(path)),
        };
        let builder = hyper::Request::builder().method(self.method.clone()).uri(uri);
        let all_headers = headers.iter().chain(&signature_headers);
        all_headers.fold(builder, |request, (name, value)| request.header(name, value)).body(Full::new(body.clone()))
    }
}

/// The method and the path.
impl Display for Request {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.method, self.path)
    }
}

/// A complete response.
#[derive(Debug)]
pub struct Reply {
    /// Its status.
    pub status: StatusCode,
    /// Its headers.
    pub headers: HeaderMap,
    /// Its body.
    pub body: Bytes,
}

impl Reply {
    /// The ETag without quotes.
    pub fn etag(&self) -> Option<String> {
        Some(self.headers.get("etag")?.to_str().ok()?.trim_matches('"').to_owned())
    }

    /// Whether the body contains this S3 error code.
    pub fn has_code(&self, code: &str) -> bool {
        String::from_utf8_lossy(&self.body).contains(&format!("<Code>{code}</Code>"))
    }

    /// The status and the S3 error code, for messages.
    pub fn describe(&self) -> String {
        let body = String::from_utf8_lossy(&self.body);
        let code = body.split("<Code>").nth(1).and_then(|rest| rest.split("</Code>").next()).unwrap_or("");
        format!("{} {code}", self.status.as_u16()).trim_end().to_owned()
    }
}

/// Why there is no response.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The request did not reach the server, so it had no effect.
    #[error("not sent: {0}")]
    NotSent(String),
    /// The server may have executed the request, or may still do so.
    #[error("no response: {0}")]
    NoResponse(String),
}

impl Failure {
    /// The corresponding outcome in a history.
    pub fn outcome(&self) -> Outcome {
        match self {
            Failure::NotSent(reason) => Outcome::Failed { reason: reason.clone() },
            Failure::NoResponse(reason) => Outcome::Unknown { reason: reason.clone() },
        }
    }
}

/// A connection to one endpoint, which is opened on demand and reused until it fails.
pub struct Connection {
    endpoint: Endpoint,
    open: Option<OpenConnection>,
}

struct OpenConnection {
    sender: SendRequest<Full<Bytes>>,
    /// The task that drives the connection. It is aborted when this is dropped.
    _driver: JoinSet<()>,
}

/// Whether the body of a response is kept.
#[derive(Clone, Copy)]
enum BodyHandling {
    Collect,
    Discard,
}

impl Connection {
    /// Creates a connection, without opening it yet.
    pub fn new(endpoint: Endpoint) -> Self {
        Connection { endpoint, open: None }
    }

    /// Sends one request and waits for the complete response.
    pub async fn exchange(
        &mut self,
        request: &Request,
        credentials: &Credentials,
        timeout: Duration,
    ) -> Result<Reply, Failure> {
        self.send(request, credentials, timeout, BodyHandling::Collect).await
    }

    /// Like [`Connection::exchange`], but discards the body of the response as it arrives.
    pub async fn exchange_unread(
        &mut self,
        request: &Request,
        credentials: &Credentials,
        timeout: Duration,
    ) -> Result<Reply, Failure> {
        self.send(request, credentials, timeout, BodyHandling::Discard).await
    }

    async fn send(
        &mut self,
        request: &Request,
        credentials: &Credentials,
        timeout: Duration,
        body_handling: BodyHandling,
    ) -> Result<Reply, Failure> {
        let not_sent = |error: &dyn Display| Failure::NotSent(error.to_string());
        let signed = request.sign(&self.endpoint.0, credentials).map_err(|error| not_sent(&error))?;
        let mut open = match self.open.take() {
            Some(open) if open.sender.is_ready() => open,
            Some(_) | None => connect(&self.endpoint, timeout).await?,
        };
        open.sender.ready().await.map_err(|error| not_sent(&error))?;
        let exchange = tokio::time::timeout(timeout, receive(&mut open.sender, signed, body_handling)).await;
        let reply = exchange.map_err(|_| Failure::NoResponse(format!("after {} ms", timeout.as_millis())))??;
        self.open = Some(open);
        Ok(reply)
    }
}

async fn connect(endpoint: &Endpoint, timeout: Duration) -> Result<OpenConnection, Failure> {
    let not_sent = |error: &dyn Display| Failure::NotSent(error.to_string());
    let stream =
        tokio::time::timeout(timeout, TcpStream::connect(&endpoint.0)).await.map_err(|error| not_sent(&error))?;
    let stream = stream.map_err(|error| not_sent(&error))?;
    stream.set_nodelay(true).map_err(|error| not_sent(&error))?;
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(|error| not_sent(&error))?;
    let mut driver = JoinSet::new();
    driver.spawn(async {
        // An error here also fails the request.
        let _ = connection.await;
    });
    Ok(OpenConnection { sender, _driver: driver })
}

async fn receive(
    sender: &mut SendRequest<Full<Bytes>>,
    request: hyper::Request<Full<Bytes>>,
    body_handling: BodyHandling,
) -> Result<Reply, Failure> {
    let response = sender.try_send_request(request).await.map_err(|mut error| match error.take_message() {
        Some(_) => Failure::NotSent(error.into_error().to_string()),
        None => Failure::NoResponse(error.into_error().to_string()),
    })?;
    let (head, mut body) = response.into_parts();
    let no_response = |error: hyper::Error| Failure::NoResponse(error.to_string());
    let body = match body_handling {
        BodyHandling::Collect => body.collect().await.map_err(no_response)?.to_bytes(),
        BodyHandling::Discard => {
            while let Some(frame) = body.frame().await {
                frame.map_err(no_response)?;
            }
            Bytes::new()
        }
    };
    Ok(Reply { status: head.status, headers: head.headers, body })
}

/// Requests `/health`, and returns the status and the body.
pub async fn health(endpoint: &Endpoint, timeout: Duration) -> Result<(StatusCode, String), Failure> {
    let request = hyper::Request::get("/health").header("host", &endpoint.0).body(Full::new(Bytes::new()));
    let request = request.map_err(|error| Failure::NotSent(error.to_string()))?;
    let mut open = connect(endpoint, timeout).await?;
    let response = tokio::time::timeout(timeout, receive(&mut open.sender, request, BodyHandling::Collect)).await;
    response
        .map_err(|_| Failure::NoResponse("the health check timed out".to_owned()))?
        .map(|reply| (reply.status, String::from_utf8_lossy(&reply.body).into_owned()))
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListBucketResult {
    #[serde(default)]
    contents: Vec<Contents>,
    is_truncated: bool,
    next_continuation_token: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Contents {
    key: String,
    #[serde(rename = "ETag")]
    etag: String,
}

/// Parses a listing page, and returns it with the token of the next one.
pub(crate) fn parse_page(reply: &Reply, after: &str) -> (Outcome, Option<String>) {
    let text = String::from_utf8_lossy(&reply.body);
    let result: ListBucketResult = match quick_xml::de::from_str(&text) {
        Ok(result) => result,
        Err(error) => {
            return (Outcome::Unknown { reason: format!("invalid listing page: {error}") }, None);
        }
    };
    let entry = |contents: Contents| Entry { key: contents.key, value: contents.etag.trim_matches('"').to_owned() };
    let entries: Vec<Entry> = result.contents.into_iter().map(entry).collect();
    let last = entries.last().map_or_else(|| after.to_owned(), |entry| entry.key.clone());
    let until = result.is_truncated.then_some(last);
    (Outcome::Page { entries, until }, result.next_continuation_token)
}
