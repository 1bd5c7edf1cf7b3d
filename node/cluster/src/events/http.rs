//! Posting to a webhook, over one connection after the other.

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

/// How long one attempt may take.
const TIMEOUT: Duration = Duration::from_secs(15);
/// What is read of an answer; a longer one costs the connection.
const ANSWER_MAX_BYTES: usize = 64 << 10;
/// Where systems keep the authorities that they trust; the first that is there counts.
const SYSTEM_AUTHORITIES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A connection to a webhook, if there is one just now.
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

    /// Posts a message, or says why it was not taken.
    pub(super) async fn post(&mut self, message: Bytes) -> Result<(), String> {
        let kept = self.open.take().filter(|open| !open.is_closed());
        let was_open = kept.is_some();
        let env = self.env.clone();
        let posted = env.timeout(TIMEOUT, self.try_on(kept, message.clone())).await;
        let posted = match posted {
            // The other side may have closed it just when this one was to use it again.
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
        if Limited::new(response.into_body(), ANSWER_MAX_BYTES)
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
            return self.shake_hands(stream).await;
        }
        let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(authorities(self.webhook.ca_file.as_deref())?)
            .with_no_client_auth();
        let name = ServerName::try_from(host.to_owned())?;
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
        self.shake_hands(stream).await
    }

    async fn shake_hands<S>(&self, stream: S) -> Result<SendRequest<Full<Bytes>>, Failure>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let driving = async move { drop(connection.await) };
        self.env.spawner.spawn("webhook", Box::pin(driving));
        Ok(sender)
    }
}

/// Those that the operator names, or else those that the system trusts.
fn authorities(file: Option<&Path>) -> Result<RootCertStore, Failure> {
    let known = || SYSTEM_AUTHORITIES.into_iter().map(Path::new).find(|path| path.exists());
    let file = file.or_else(known);
    let file = file.ok_or("no system certificate authorities were found; set ca_file for this webhook")?;
    let mut store = RootCertStore::empty();
    let unusable = |error| format!("{}: {error}", file.display());
    for certificate in CertificateDer::pem_file_iter(file).map_err(unusable)? {
        // Some systems trust certificates that nobody can use any more.
        let _ = store.add(certificate.map_err(unusable)?);
    }
    Ok(store)
}
