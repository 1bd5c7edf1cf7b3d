//! A client for the admin API: through the socket of a node on this machine, or through the admin port of any node.

mod remote;

use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Method, StatusCode, header};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use trellis_env::{audit, boxed};

use crate::api::to_json;
use crate::audit::SUDO_USER_HEADER;
use crate::error::AdminError;
use crate::socket::{self, SOCKET_FILE};
pub use remote::AdminUrl;
use remote::Remote;

/// The timeout for a response. It is longer than the deadline of any store operation.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The error of an admin request.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No node listens on the socket.
    #[error(
        "no node is running in {directory}; start it with `trellis server --config FILE` or `trellis dev` (a service with \
         `sudo systemctl start trellis`), or specify the data directory of a running node with --data"
    )]
    NotRunning {
        /// The data directory.
        directory: PathBuf,
    },
    /// The path is not a directory.
    #[error("{path} is a file; use --data for the data directory of a node, or --config for its configuration file")]
    NoFolder {
        /// The path that was given.
        path: PathBuf,
    },
    /// The caller is neither root nor the node's user.
    #[error("only root and the user that runs the node in {directory} can administer it; try sudo")]
    NotAllowed {
        /// The data directory.
        directory: PathBuf,
    },
    /// The node returned an error response.
    #[error(transparent)]
    Refused(#[from] AdminError),
    /// The connection failed or timed out, or the response was malformed. A requested change may or may not have taken
    /// effect.
    #[error("the node {place} did not return a valid response: {problem}")]
    NoResponse {
        /// `in DIRECTORY` or `at URL`.
        place: String,
        /// A description of the failure.
        problem: String,
    },
    /// The URL, its files or the route do not allow the request. A retry does not help.
    #[error("{0}")]
    Remote(String),
}

/// One of the [`routes`](crate::routes), with the values of its parameters.
pub trait Route {
    /// The body of the request, or `()` if it has none.
    type Body;
    type Response;
    const METHOD: Method;
    /// The path, with `{name}` in place of each parameter.
    const PATH: &'static str;

    /// The path with the percent-encoded values of the parameters.
    fn path(&self) -> String;
}

/// An encoded request whose response is a `T`. It can be kept, and sent later.
#[derive(Clone, PartialEq)]
pub struct Request<T = IgnoredAny> {
    pub method: Method,
    pub path: String,
    /// JSON, or empty if the route has no body.
    pub body: Bytes,
    timeout: Duration,
    response: PhantomData<fn() -> T>,
}

impl<T> Request<T> {
    pub fn new<R: Route<Body: Serialize, Response = T>>(route: R, body: &R::Body) -> Self {
        let json = to_json(body);
        let body = if json == to_json(&()) { Bytes::new() } else { json };
        Request { method: R::METHOD, path: route.path(), body, timeout: RESPONSE_TIMEOUT, response: PhantomData }
    }

    /// Sets the timeout of a request that can take longer than others.
    #[must_use]
    pub fn within(self, timeout: Duration) -> Self {
        Request { timeout, ..self }
    }

    /// Converts the request to the type that the requests of all routes can have.
    pub fn ignoring_response(self) -> Request {
        let Request { method, path, body, timeout, .. } = self;
        Request { method, path, body, timeout, response: PhantomData }
    }
}

/// Omits the body, which can contain a secret.
impl<T> fmt::Debug for Request<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.method, self.path)
    }
}

/// Percent-encodes the value of a parameter. The names that the node does not decode have only the characters that stay.
pub(crate) fn encode_segment(value: &str) -> impl fmt::Display {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    utf8_percent_encode(value, ENCODED)
}

/// A connection to the admin API of a node.
pub struct Client(Transport);

enum Transport {
    Socket { data_dir: PathBuf, sender: SendRequest<Full<Bytes>> },
    Port(Remote),
}

impl Client {
    /// Creates a client for an admin port, which authenticates with the token in a file. It trusts the authorities in `ca_pem`,
    /// or else those of the system. It needs a runtime, and connects with its first request.
    pub fn remote(url: &AdminUrl, token_file: &Path, ca_pem: Option<&str>) -> Result<Self, ClientError> {
        let remote = Remote::new(url, token_file, ca_pem).map_err(ClientError::Remote)?;
        Ok(Client(Transport::Port(remote)))
    }

    /// Connects to the node in a data directory. If the directory holds a development cluster, connects to the first of
    /// its nodes that is running.
    #[boxed]
    pub async fn connect(data_dir: &Path) -> Result<Self, ClientError> {
        let mut first_error = None;
        let candidates = candidate_directories(data_dir).map_err(|error| connect_error(data_dir.to_owned(), &error))?;
        for candidate in candidates {
            match Self::connect_to(&candidate).await {
                Ok(client) => return Ok(client),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or(ClientError::NotRunning { directory: data_dir.to_owned() }))
    }

    async fn connect_to(data_dir: &Path) -> Result<Self, ClientError> {
        let data_dir = data_dir.to_owned();
        let stream = match socket::connect(&data_dir).await {
            Ok(stream) => stream,
            Err(error) => return Err(connect_error(data_dir, &error)),
        };
        match http1::handshake(TokioIo::new(stream)).await {
            Ok((sender, connection)) => {
                drop(tokio::runtime::Handle::current().spawn(connection));
                Ok(Client(Transport::Socket { data_dir, sender }))
            }
            Err(error) => Err(response_error(&data_dir, &error)),
        }
    }

    /// Sends a request without a body.
    pub async fn send<R>(&mut self, route: R) -> Result<R::Response, ClientError>
    where
        R: Route<Body = (), Response: DeserializeOwned>,
    {
        self.call(route, &()).await
    }

    /// Sends a request with a body.
    pub async fn call<R>(&mut self, route: R, body: &R::Body) -> Result<R::Response, ClientError>
    where
        R: Route<Body: Serialize, Response: DeserializeOwned>,
    {
        self.execute(&Request::new(route, body)).await
    }

    /// Sends a request that was encoded earlier.
    pub async fn execute<T: DeserializeOwned>(&mut self, request: &Request<T>) -> Result<T, ClientError> {
        let bytes = self.fetch(request.timeout, request.method.clone(), &request.path, request.body.clone()).await?;
        self.decode(StatusCode::OK, &bytes)
    }

    fn decode<T: DeserializeOwned>(&self, status: StatusCode, bytes: &[u8]) -> Result<T, ClientError> {
        serde_json::from_slice(bytes).map_err(|error| match &self.0 {
            Transport::Socket { data_dir, .. } => response_error(data_dir, &error),
            Transport::Port(remote) => remote.foreign_response(status, &error.to_string()),
        })
    }

    /// Returns the body of a successful response. This function is not generic, so that it is compiled once.
    #[boxed]
    async fn fetch(
        &mut self,
        timeout: Duration,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Bytes, ClientError> {
        let timed_out = || format!("timed out after {timeout:?}");
        let (status, bytes) = match &mut self.0 {
            Transport::Socket { data_dir, sender } => {
                let response = tokio::time::timeout(timeout, exchange(sender, method, path, body)).await;
                let response = response.map_err(|_| response_error(data_dir, &timed_out()))?;
                response.map_err(|error| response_error(data_dir, &*error))?
            }
            Transport::Port(remote) => {
                let response = tokio::time::timeout(timeout, remote.exchange(method, path, body)).await;
                response.map_err(|_| remote.no_response(timed_out()))??
            }
        };
        if status.is_success() {
            return Ok(bytes);
        }
        let mut error: AdminError = self.decode(status, &bytes)?;
        error.status = status.as_u16();
        Err(error.into())
    }
}

/// Sends a request through the admin socket.
async fn exchange(
    sender: &mut SendRequest<Full<Bytes>>,
    method: Method,
    path: &str,
    body: Bytes,
) -> Result<(StatusCode, Bytes), Box<dyn std::error::Error + Send + Sync>> {
    let mut request = hyper::Request::builder().method(method).uri(path).header(header::HOST, "node");
    if let Some(name) = audit::sudo_user() {
        request = request.header(SUDO_USER_HEADER, utf8_percent_encode(&name, NON_ALPHANUMERIC).to_string());
    }
    // The connection runs in a separate task, which may still be finishing the previous response.
    sender.ready().await?;
    let response = sender.send_request(request.body(Full::new(body))?).await?;
    let status = response.status();
    Ok((status, response.into_body().collect().await?.to_bytes()))
}

/// The directories to try: `data_dir` itself if it has a socket, or else the node directories in it. Fails if the
/// caller may not read `data_dir`.
fn candidate_directories(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    if data_dir.join(SOCKET_FILE).try_exists()? {
        return Ok(vec![data_dir.to_owned()]);
    }
    let entries = std::fs::read_dir(data_dir)?.flatten();
    let mut nodes: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    // Inaccessible node directories are included, so that connecting to them reports the permission error.
    let has_node_name =
        |path: &Path| path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"node-"));
    nodes.retain(|path| {
        let is_running = path.join(SOCKET_FILE).try_exists();
        path.is_dir() && is_running.unwrap_or_else(|_| has_node_name(path))
    });
    nodes.sort();
    Ok(nodes)
}

fn connect_error(data_dir: PathBuf, error: &io::Error) -> ClientError {
    let is_any_of = |kinds: &[io::ErrorKind]| kinds.contains(&error.kind());
    if is_any_of(&[io::ErrorKind::NotFound, io::ErrorKind::ConnectionRefused]) {
        ClientError::NotRunning { directory: data_dir }
    } else if is_any_of(&[io::ErrorKind::PermissionDenied]) {
        ClientError::NotAllowed { directory: data_dir }
    } else if is_any_of(&[io::ErrorKind::NotADirectory]) {
        ClientError::NoFolder { path: data_dir }
    } else {
        response_error(&data_dir, error)
    }
}

fn response_error(data_dir: &Path, problem: &(impl ToString + ?Sized)) -> ClientError {
    ClientError::NoResponse { place: format!("in {}", data_dir.display()), problem: problem.to_string() }
}
