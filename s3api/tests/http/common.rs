//! The shared fixtures: an S3 server on an in-memory store, and a client that writes raw HTTP, so that it can also send
//! malformed requests.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use trellis_s3api::bucket::BucketCreation;
use trellis_s3api::front::{S3Server, S3ServerConfig, WallTime};
use trellis_s3api_testing::memory::MemoryStore;
use trellis_testkit::sign::{Message, Signer, sha256_hex};

/// The fixed time of the server's clock: 2013-05-24 00:00:00 UTC.
pub(crate) const NOW: i64 = 1_369_353_600;
pub(crate) const NOW_COMPACT: &str = "20130524T000000Z";
pub(crate) const KEY: &str = "AKIAIOSFODNN7EXAMPLE";
pub(crate) const SECRET: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
/// A second key, which may not create buckets.
pub(crate) const GUEST: &str = "GUEST";

/// The API that a server provides, or that a request is signed for. K2V is the key-value API (`docs/use/k2v.md`).
#[derive(Clone, Copy)]
pub(crate) enum Service {
    S3,
    K2v,
}

pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    pub(crate) api: S3Server,
    pub(crate) store: Arc<MemoryStore>,
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<()>,
}

impl Server {
    /// A server with a bucket named `bucket`.
    pub(crate) async fn start() -> Server {
        let server = Server::with_new_bucket().await;
        // Without the block, only the rule under test can reject a public ACL.
        assert_eq!(server.delete("/bucket?publicAccessBlock").await.status, 204);
        server
    }

    /// A server with the bucket `bucket` as it is created, which blocks public ACLs.
    pub(crate) async fn with_new_bucket() -> Server {
        let server = Server::start_with(S3ServerConfig::default()).await;
        assert_eq!(server.put("/bucket", "").await.status, 200);
        server
    }

    pub(crate) async fn start_with(config: S3ServerConfig) -> Server {
        let store = Arc::new(MemoryStore::new().with_key(KEY, SECRET));
        store.add_key(GUEST, SECRET, BucketCreation::Denied);
        let config = S3ServerConfig { clock: Arc::new(|| WallTime::from_seconds(NOW)), ..config };
        Server::listen(S3Server::new(store.clone(), config), store, Service::S3).await
    }

    /// A K2V server for the same store.
    pub(crate) async fn k2v(&self) -> Server {
        Server::listen(self.api.clone(), self.store.clone(), Service::K2v).await
    }

    async fn listen(api: S3Server, store: Arc<MemoryStore>, service: Service) -> Server {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let (stop, stopped) = oneshot::channel();
        let task_api = api.clone();
        #[expect(clippy::disallowed_methods, reason = "this test runs on the real runtime")]
        let task = tokio::spawn(async move {
            let shutdown = async { _ = stopped.await };
            match service {
                Service::S3 => task_api.serve(vec![listener], shutdown).await,
                Service::K2v => task_api.serve_k2v(vec![listener.into()], shutdown).await,
            }
        });
        Server { address, api, store, stop: Some(stop), task }
    }

    /// Shuts the server down gracefully, and waits until it has stopped.
    pub(crate) async fn stop(mut self) {
        self.start_shutdown();
        self.task.await.unwrap();
    }

    /// Starts a graceful shutdown without waiting for it.
    pub(crate) fn start_shutdown(&mut self) {
        self.stop.take().unwrap().send(()).unwrap();
    }

    pub(crate) async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    pub(crate) async fn put(&self, path: &str, body: impl Into<Vec<u8>>) -> Response {
        Request::new("PUT", path).body(body).send(self).await
    }

    pub(crate) async fn get(&self, path: &str) -> Response {
        Request::new("GET", path).send(self).await
    }

    pub(crate) async fn head(&self, path: &str) -> Response {
        Request::new("HEAD", path).send(self).await
    }

    pub(crate) async fn delete(&self, path: &str) -> Response {
        Request::new("DELETE", path).send(self).await
    }

    pub(crate) async fn post(&self, path: &str, body: impl Into<Vec<u8>>) -> Response {
        Request::new("POST", path).body(body).send(self).await
    }
}

/// A request builder. The request is signed when it is sent, unless it is anonymous.
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) method: String,
    pub(crate) path: String,
    pub(crate) headers: Vec<(String, String)>,
    /// Headers that are sent but not signed.
    pub(crate) unsigned: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
    pub(crate) hash: Option<String>,
    pub(crate) key: String,
    pub(crate) secret: String,
    pub(crate) region: String,
    pub(crate) service: Service,
    /// The canonical path, if it is not the path that is sent.
    pub(crate) signed_path: Option<String>,
    pub(crate) date: String,
    pub(crate) anonymous: bool,
}

impl Request {
    pub(crate) fn new(method: &str, path: &str) -> Request {
        Request {
            method: method.to_owned(),
            path: path.to_owned(),
            headers: Vec::new(),
            unsigned: Vec::new(),
            body: Vec::new(),
            hash: None,
            key: KEY.to_owned(),
            secret: SECRET.to_owned(),
            region: "us-east-1".to_owned(),
            service: Service::S3,
            signed_path: None,
            date: NOW_COMPACT.to_owned(),
            anonymous: false,
        }
    }

    pub(crate) fn header(mut self, name: &str, value: impl Into<String>) -> Request {
        self.headers.push((name.to_owned(), value.into()));
        self
    }

    /// Adds a header that the signature does not cover.
    pub(crate) fn unsigned(mut self, name: &str, value: impl Into<String>) -> Request {
        self.unsigned.push((name.to_owned(), value.into()));
        self
    }

    pub(crate) fn body(mut self, body: impl Into<Vec<u8>>) -> Request {
        self.body = body.into();
        self
    }

    /// Sets the payload hash, which by default is the SHA-256 of the body.
    pub(crate) fn hash(mut self, hash: &str) -> Request {
        self.hash = Some(hash.to_owned());
        self
    }

    pub(crate) fn anonymous(mut self) -> Request {
        self.anonymous = true;
        self
    }

    /// Applies an arbitrary change to the request, before it is signed.
    pub(crate) fn with(mut self, change: impl FnOnce(&mut Request)) -> Request {
        change(&mut self);
        self
    }

    pub(crate) fn signer(&self) -> Signer<'_> {
        Signer {
            key_id: &self.key,
            secret: &self.secret,
            region: &self.region,
            service: match self.service {
                Service::S3 => "s3",
                Service::K2v => "k2v",
            },
            time: &self.date,
        }
    }

    /// The parts to sign. Tests must write the query with canonical percent-encoding.
    fn message<'a>(&'a self, headers: &'a [(String, String)], payload_hash: &'a str) -> Message<'a> {
        let (path, query) = self.path.split_once('?').unwrap_or((&self.path, ""));
        Message {
            method: &self.method,
            path: self.signed_path.as_deref().unwrap_or(path),
            query,
            headers,
            payload_hash,
        }
    }

    /// Returns all headers to send, including `authorization`, and the signature.
    pub(crate) fn signed(&self, host: &str) -> (Vec<(String, String)>, String) {
        let mut headers: Vec<(String, String)> =
            self.headers.iter().map(|(name, value)| (name.to_lowercase(), value.clone())).collect();
        headers.push(("host".to_owned(), host.to_owned()));
        if self.anonymous {
            headers.extend(self.unsigned.clone());
            return (headers, String::new());
        }
        let hash = self.hash.clone().unwrap_or_else(|| sha256_hex(&self.body));
        headers.push(("x-amz-date".to_owned(), self.date.clone()));
        headers.push(("x-amz-content-sha256".to_owned(), hash.clone()));
        headers.sort();
        let signer = self.signer();
        let message = self.message(&headers, &hash);
        let authorization = signer.authorization(&message);
        let signature = signer.signature(&message);
        headers.push(("authorization".to_owned(), authorization));
        headers.extend(self.unsigned.clone());
        (headers, signature)
    }

    /// Turns the request into a presigned one, with its signature in the query string.
    pub(crate) fn presigned(mut self, server: &Server, expires_seconds: i64) -> Request {
        let headers = vec![("host".to_owned(), server.address.to_string())];
        let separator = if self.path.contains('?') { '&' } else { '?' };
        let credential = self.signer().credential().replace('/', "%2F");
        self.path = format!(
            "{}{separator}X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={credential}&X-Amz-Date={}\
             &X-Amz-Expires={expires_seconds}&X-Amz-SignedHeaders=host",
            self.path, self.date
        );
        let signature = self.signer().signature(&self.message(&headers, "UNSIGNED-PAYLOAD"));
        self.path = format!("{}&X-Amz-Signature={signature}", self.path);
        self.anonymous()
    }

    /// Encodes the body as `aws-chunked`, followed by `trailer`. The chunks are signed if the payload hash requires it.
    pub(crate) fn chunked(mut self, server: &Server, chunk_size: usize, trailer: Option<(&str, &str)>) -> Request {
        let signed = self.hash.as_ref().is_some_and(|hash| hash.starts_with("STREAMING-AWS4"));
        let body = std::mem::take(&mut self.body);
        self = self.header("x-amz-decoded-content-length", body.len().to_string());
        self = self.header("content-encoding", "aws-chunked");
        if let Some((name, _)) = trailer {
            self = self.header("x-amz-trailer", name);
        }
        let mut previous = self.signed(&server.address.to_string()).1;
        let chunks = body.chunks(chunk_size).chain(std::iter::once(&body[..0]));
        for chunk in chunks {
            previous = self.signer().chunk_signature(&previous, chunk);
            let extension = if signed { format!(";chunk-signature={previous}") } else { String::new() };
            self.body.extend_from_slice(format!("{:x}{extension}\r\n", chunk.len()).as_bytes());
            self.body.extend_from_slice(chunk);
            self.body.extend_from_slice(if chunk.is_empty() { b"" } else { b"\r\n" });
        }
        if let Some((name, value)) = trailer {
            let line = format!("{name}:{value}");
            self.body.extend_from_slice(format!("{line}\r\n").as_bytes());
            if signed {
                let signature = self.signer().trailer_signature(&previous, &line);
                self.body.extend_from_slice(format!("x-amz-trailer-signature:{signature}\r\n").as_bytes());
            }
        }
        self.body.extend_from_slice(b"\r\n");
        self
    }

    /// Serialises the request. Adds `content-length` unless that header or `transfer-encoding` is set.
    pub(crate) fn bytes(&self, host: &str) -> Vec<u8> {
        let (headers, _) = self.signed(host);
        let mut text = format!("{} {} HTTP/1.1\r\n", self.method, self.path);
        let lengths = ["content-length", "transfer-encoding"];
        if !headers.iter().any(|(name, _)| lengths.contains(&name.as_str())) {
            text.push_str(&format!("content-length: {}\r\n", self.body.len()));
        }
        for (name, value) in headers {
            text.push_str(&format!("{name}: {value}\r\n"));
        }
        [format!("{text}\r\n").into_bytes(), self.body.clone()].concat()
    }

    pub(crate) async fn send(self, server: &Server) -> Response {
        let mut stream = server.connect().await;
        let request = self.unsigned("connection", "close");
        // The server may respond and close the connection before it has read the entire request.
        let _ = stream.write_all(&request.bytes(&server.address.to_string())).await;
        Response::read(&mut stream).await
    }
}

/// A parsed HTTP response.
#[derive(Debug, Clone)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
}

impl Response {
    /// Reads a response that ends when the server closes the connection.
    pub(crate) async fn read(stream: &mut TcpStream) -> Response {
        let mut bytes = Vec::new();
        // A connection reset after the response is harmless.
        let _ = stream.read_to_end(&mut bytes).await;
        Response::parse(&bytes)
    }

    pub(crate) fn parse(bytes: &[u8]) -> Response {
        let end = bytes.windows(4).position(|window| window == b"\r\n\r\n");
        let end = end.unwrap_or_else(|| panic!("no response: {:?}", String::from_utf8_lossy(bytes)));
        let head = String::from_utf8(bytes[..end].to_vec()).unwrap();
        let mut lines = head.split("\r\n");
        let status = lines.next().unwrap().split(' ').nth(1).unwrap().parse().unwrap();
        let headers = lines.map(|line| line.split_once(": ").unwrap());
        let headers = headers.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
        Response { status, headers, body: bytes[end + 4..].to_vec() }
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(header_name, _)| header_name == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The content of the first XML element with this name.
    pub(crate) fn element(&self, name: &str) -> Option<String> {
        let text = self.text();
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        rest.split_once(&format!("</{name}>")).map(|(content, _)| content.to_owned())
    }

    /// The text of all XML elements with this name, each up to the first closing tag.
    pub(crate) fn elements(&self, name: &str) -> Vec<String> {
        let text = self.text();
        let tag = format!("<{name}>");
        text.split(&tag).skip(1).map(|part| part.split("</").next().unwrap().to_owned()).collect()
    }

    /// The HTTP status and the S3 error code, which is empty if there is none.
    pub(crate) fn error(&self) -> (u16, String) {
        (self.status, self.element("Code").unwrap_or_default())
    }

    /// Asserts the status and the S3 error code, which is empty for a success, and the fields that every response has.
    #[track_caller]
    pub(crate) fn expect(&self, status: u16, code: &str) {
        assert_eq!(self.error(), (status, code.to_owned()), "{}", self.text());
        assert!(self.header("x-amz-request-id").is_some());
        if status >= 400 {
            assert_eq!(self.element("RequestId").as_deref(), self.header("x-amz-request-id"));
            assert!(self.element("Resource").is_some() && self.element("Message").is_some());
        }
    }
}
