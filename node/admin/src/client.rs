//! Asks the admin API of a node on this machine.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Method, Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;
use trellis_env::boxed;

use crate::refusal::Refused;
use crate::socket::{self, SOCKET_FILE};

/// How long a node may take to answer; longer than any operation of its store takes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// Nothing listens there.
    #[error(
        "no node is running in {folder}; start it with `trellis server --config FILE` or `trellis dev`, \
         or specify the data directory of a running node with --data"
    )]
    NotRunning {
        /// The data folder.
        folder: PathBuf,
    },
    /// It is no folder.
    #[error("{path} is a file; use --data for the data directory of a node, or --config for its configuration file")]
    NoFolder {
        /// What was named.
        path: PathBuf,
    },
    /// The caller is neither root nor the node's user.
    #[error("only root and the user that runs the node in {folder} can administer it; try sudo")]
    NotAllowed {
        /// The data folder.
        folder: PathBuf,
    },
    /// The node answered that it will not, or cannot.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// The connection failed, or the other side does not speak our language. A change may or may not have been made.
    #[error("the node in {folder} did not return a valid response: {problem}")]
    NoAnswer {
        /// The data folder.
        folder: PathBuf,
        /// What happened.
        problem: String,
    },
}

/// A connection to the admin API of a node.
pub struct Client {
    folder: PathBuf,
    sender: SendRequest<Full<Bytes>>,
}

impl Client {
    /// Connects to the node whose data folder that is, or to the first running one of the cluster in that folder.
    #[boxed]
    pub async fn connect(folder: &Path) -> Result<Self, ClientError> {
        let mut failure = None;
        let candidates = candidates(folder).map_err(|error| not_connected(folder.to_owned(), &error))?;
        for candidate in candidates {
            match Self::connect_to(&candidate).await {
                Ok(client) => return Ok(client),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        Err(failure.unwrap_or(ClientError::NotRunning {
            folder: folder.to_owned(),
        }))
    }

    async fn connect_to(folder: &Path) -> Result<Self, ClientError> {
        let folder = folder.to_owned();
        let stream = match socket::connect(&folder).await {
            Ok(stream) => stream,
            Err(error) => return Err(not_connected(folder, &error)),
        };
        match http1::handshake(TokioIo::new(stream)).await {
            Ok((sender, connection)) => {
                drop(tokio::runtime::Handle::current().spawn(connection));
                Ok(Client { folder, sender })
            }
            Err(error) => Err(no_answer(folder, &error)),
        }
    }

    /// Asks for something.
    pub async fn get<T: DeserializeOwned>(&mut self, path: &str) -> Result<T, ClientError> {
        self.ask(Method::GET, path, Bytes::new()).await
    }

    /// Creates something.
    pub async fn post<T: DeserializeOwned>(&mut self, path: &str, body: &impl Serialize) -> Result<T, ClientError> {
        self.post_within(ANSWER_TIMEOUT, path, body).await
    }

    /// Sends a POST request that can take longer than other requests.
    pub async fn post_within<T: DeserializeOwned>(
        &mut self,
        timeout: Duration,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        let body = serde_json::to_vec(body).map_err(|error| no_answer(self.folder.clone(), &error))?;
        self.ask_within(timeout, Method::POST, path, body.into()).await
    }

    /// Deletes something.
    pub async fn delete(&mut self, path: &str) -> Result<(), ClientError> {
        self.delete_for(path).await
    }

    /// Deletes something, and is told what.
    pub async fn delete_for<T: DeserializeOwned>(&mut self, path: &str) -> Result<T, ClientError> {
        self.ask(Method::DELETE, path, Bytes::new()).await
    }

    /// Sends a DELETE request that can take longer than other requests.
    pub async fn delete_within(&mut self, timeout: Duration, path: &str) -> Result<(), ClientError> {
        self.ask_within(timeout, Method::DELETE, path, Bytes::new()).await
    }

    async fn ask<T: DeserializeOwned>(&mut self, method: Method, path: &str, body: Bytes) -> Result<T, ClientError> {
        self.ask_within(ANSWER_TIMEOUT, method, path, body).await
    }

    async fn ask_within<T: DeserializeOwned>(
        &mut self,
        timeout: Duration,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<T, ClientError> {
        let folder = self.folder.clone();
        let answer = tokio::time::timeout(timeout, self.exchange(method, path, body)).await;
        let answer = answer.map_err(|_| no_answer(folder.clone(), &format!("timed out after {timeout:?}")))?;
        let (status, bytes) = answer.map_err(|error| no_answer(folder.clone(), &*error))?;
        let json = |error| no_answer(folder.clone(), &error);
        if status.is_success() {
            return serde_json::from_slice(&bytes).map_err(json);
        }
        let mut refused: Refused = serde_json::from_slice(&bytes).map_err(json)?;
        refused.status = status.as_u16();
        Err(refused.into())
    }

    #[boxed]
    async fn exchange(
        &mut self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), Box<dyn std::error::Error + Send + Sync>> {
        let request = Request::builder().method(method).uri(path).header(header::HOST, "node");
        // The connection is a task of its own, which may not be done with the answer before.
        self.sender.ready().await?;
        let response = self.sender.send_request(request.body(Full::new(body))?).await?;
        let status = response.status();
        Ok((status, response.into_body().collect().await?.to_bytes()))
    }
}

/// The folder itself, or the folders of the nodes in it. Fails where the caller may not look.
fn candidates(folder: &Path) -> io::Result<Vec<PathBuf>> {
    if folder.join(SOCKET_FILE).try_exists()? {
        return Ok(vec![folder.to_owned()]);
    }
    let entries = std::fs::read_dir(folder)?.flatten();
    let mut nodes: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    // Nodes where it may not look are tried, and say so.
    let is_named_so = |path: &Path| {
        path.file_name()
            .is_some_and(|name| name.as_encoded_bytes().starts_with(b"node-"))
    };
    nodes.retain(|path| {
        let is_running = path.join(SOCKET_FILE).try_exists();
        path.is_dir() && is_running.unwrap_or_else(|_| is_named_so(path))
    });
    nodes.sort();
    Ok(nodes)
}

fn not_connected(folder: PathBuf, error: &io::Error) -> ClientError {
    let is = |kinds: &[io::ErrorKind]| kinds.contains(&error.kind());
    if is(&[io::ErrorKind::NotFound, io::ErrorKind::ConnectionRefused]) {
        ClientError::NotRunning { folder }
    } else if is(&[io::ErrorKind::PermissionDenied]) {
        ClientError::NotAllowed { folder }
    } else if is(&[io::ErrorKind::NotADirectory]) {
        ClientError::NoFolder { path: folder }
    } else {
        no_answer(folder, error)
    }
}

fn no_answer(folder: PathBuf, problem: &(impl ToString + ?Sized)) -> ClientError {
    let problem = problem.to_string();
    ClientError::NoAnswer { folder, problem }
}
