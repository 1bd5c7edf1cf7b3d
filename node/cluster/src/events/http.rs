//! The HTTP client for webhooks.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, USER_AGENT};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use trellis_env::Env;

use super::Webhook;
use super::config::split_credentials;

/// The time limit for one attempt.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum size of a response body that is read. After a longer one, the connection is not reused.
const RESPONSE_MAX_BYTES: usize = 64 << 10;
/// The usual locations of the system's CA bundle. The first one that exists is used.
const SYSTEM_AUTHORITIES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A connection to a webhook, which is opened on demand and reused.
pub(super) struct Connection {
    env: Env,
    webhook: Webhook,
    open: Option<SendRequest<Full<Bytes>>>,
}

impl Connection {
    pub(super) fn new(env: Env, webhook: &Webhook) -> Self {
        Connection {
            env,
            webhook: webhook.clone(),
            open: None,
        }
    }

    /// Posts a message. Returns the reason if the webhook did not accept it.
    pub(super) async fn post(&mut self, message: Bytes) -> Result<(), String> {
        let reused = self.open.take().filter(|open| !open.is_closed());
        let was_open = reused.is_some();
        let env = self.env.clone();
        let posted = env.timeout(TIMEOUT, self.try_on(reused, message.clone())).await;
        let posted = match posted {
            // The server may have closed the idle connection just as it was reused.
            Ok(Err(_)) if was_open => env.timeout(TIMEOUT, self.try_on(None, message)).await,
            posted => posted,
        };
        match posted {
            Ok(Ok(status)) if status.is_success() => Ok(()),
            Ok(Ok(status)) => Err(format!("the webhook returned {status}")),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("no response within {} s", TIMEOUT.as_secs())),
        }
    }

    async fn try_on(&mut self, open: Option<SendRequest<Full<Bytes>>>, message: Bytes) -> Result<StatusCode, Failure> {
        let mut sender = match open {
            Some(sender) => sender,
            None => self.dial().await?,
        };
        sender.ready().await?;
        let response = sender.send_request(self.request(message)?).await?;
        let status = response.status();
        if Limited::new(response.into_body(), RESPONSE_MAX_BYTES)
            .collect()
            .await
            .is_ok()
        {
            self.open = Some(sender);
        }
        Ok(status)
    }

    fn request(&self, message: Bytes) -> Result<Request<Full<Bytes>>, Failure> {
        let url = &self.webhook.url;
        let path = url.path_and_query().map_or("/", |path| path.as_str());
        let authority = url.authority().map(|authority| authority.as_str()).unwrap_or_default();
        let (_, host) = split_credentials(authority);
        let mut request = Request::post(path)
            .header(HOST, host)
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, concat!("trellis/", env!("CARGO_PKG_VERSION")));
        if let Some(authorization) = &self.webhook.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        Ok(request.body(Full::new(message))?)
    }

    async fn dial(&self) -> Result<SendRequest<Full<Bytes>>, Failure> {
        let url = &self.webhook.url;
        let is_secure = url.scheme_str() == Some("https");
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = url.port_u16().unwrap_or(if is_secure { 443 } else { 80 });
        let stream = TcpStream::connect((host, port)).await;
        let stream = stream.map_err(|error| format!("{host}:{port}: {error}"))?;
        stream.set_nodelay(true)?;
        if !is_secure {
            return self.handshake(stream).await;
        }
        let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(authorities(self.webhook.ca_file.as_deref())?)
            .with_no_client_auth();
        let name = ServerName::try_from(host.to_owned())?;
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
        self.handshake(stream).await
    }

    async fn handshake<S>(&self, stream: S) -> Result<SendRequest<Full<Bytes>>, Failure>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let driving = async move { drop(connection.await) };
        self.env.spawner.spawn("webhook", Box::pin(driving));
        Ok(sender)
    }
}

/// Loads the certificate authorities from `file`, or else from the system's bundle.
fn authorities(file: Option<&Path>) -> Result<RootCertStore, Failure> {
    let known = || SYSTEM_AUTHORITIES.into_iter().map(Path::new).find(|path| path.exists());
    let file = file.or_else(known);
    let file = file.ok_or("no system certificate authorities were found; set ca_file for this webhook")?;
    let mut store = RootCertStore::empty();
    let unusable = |error| format!("{}: {error}", file.display());
    for certificate in CertificateDer::pem_file_iter(file).map_err(unusable)? {
        // Some system bundles contain obsolete certificates that cannot be parsed.
        let _ = store.add(certificate.map_err(unusable)?);
    }
    Ok(store)
}
