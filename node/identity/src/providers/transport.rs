//! HTTP requests to providers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{HeaderValue, USER_AGENT};
use hyper::{Request, StatusCode};
use trellis_env::http::{Authorities, HttpClient, HttpError};
use trellis_env::{Boxed, Env, blocking};
use trellis_locks::Mutex;

use super::ProviderSettings;

/// The limit for fetching a published document, from connecting to the end of the response.
pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit for each request of a sign-in. On slow hardware, a provider takes seconds to hash the client secret.
pub(super) const SIGN_IN_TIMEOUT: Duration = Duration::from_secs(20);
const RESPONSE_MAX_BYTES: usize = 256 << 10;

/// The response of a provider.
#[derive(Debug, Clone)]
pub struct Fetched {
    /// The HTTP status. Redirects are not followed.
    pub status: StatusCode,
    /// The complete body.
    pub body: Bytes,
}

/// Sends requests to one provider. Tests in simulated time supply their own implementation.
pub trait Transport: Send + Sync {
    /// Sends a request to its absolute URL. The caller sets the time limit.
    fn send(&self, request: Request<Full<Bytes>>) -> Boxed<'_, Result<Fetched, String>>;
}

/// Creates the transport for a provider with these settings.
pub type Connector = Arc<dyn Fn(&ProviderSettings) -> Arc<dyn Transport> + Send + Sync>;

/// The connector for real providers.
pub(crate) fn http_connector(env: Env) -> Connector {
    Arc::new(move |settings: &ProviderSettings| -> Arc<dyn Transport> {
        let urls = [Some(&settings.issuer), settings.keys_url.as_ref()];
        Arc::new(HttpTransport {
            env: env.clone(),
            ca: settings.ca.clone(),
            uses_tls: urls.into_iter().flatten().any(|url| !url.starts_with("http://")),
            client: Mutex::new(None),
        })
    })
}

/// Checks that PEM text contains a certificate.
pub(super) fn check_ca(env: &Env, text: &str) -> Result<(), HttpError> {
    HttpClient::new(env, Authorities::Pem(text)).map(drop)
}

/// Sends a request within the time limit.
pub(super) async fn send(
    env: &Env,
    transport: &dyn Transport,
    request: Request<Full<Bytes>>,
    timeout: Duration,
) -> Result<Fetched, String> {
    let response = env.timeout(timeout, transport.send(request)).await;
    response.unwrap_or_else(|_| Err(format!("no complete response within {} s", timeout.as_secs())))
}

struct HttpTransport {
    env: Env,
    ca: Option<String>,
    uses_tls: bool,
    /// Created on first use, because loading the authorities of the system reads files and can fail.
    client: Mutex<Option<Arc<HttpClient>>>,
}

impl HttpTransport {
    fn client(&self) -> Result<Arc<HttpClient>, HttpError> {
        let slot = || self.client.lock();
        if let Some(client) = slot().clone() {
            return Ok(client);
        }
        let authorities = match (&self.ca, self.uses_tls) {
            (Some(text), _) => Authorities::Pem(text),
            (None, true) => Authorities::System,
            (None, false) => Authorities::None,
        };
        let client = Arc::new(blocking::run(|| HttpClient::new(&self.env, authorities))?);
        *slot() = Some(client.clone());
        Ok(client)
    }
}

impl Transport for HttpTransport {
    fn send(&self, mut request: Request<Full<Bytes>>) -> Boxed<'_, Result<Fetched, String>> {
        // Some web application firewalls reject requests without this header.
        (request.headers_mut()).insert(USER_AGENT, HeaderValue::from_static("trellis"));
        Box::pin(async move {
            let client = self.client().map_err(|error| error.to_string())?;
            let response = client.send(request).await.map_err(|error| error.to_string())?;
            let status = response.status();
            let body = read_body(response.into_body()).await?;
            Ok(Fetched { status, body })
        })
    }
}

async fn read_body(body: hyper::body::Incoming) -> Result<Bytes, String> {
    match Limited::new(body, RESPONSE_MAX_BYTES).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) => Err(format!("the response is incomplete, or larger than {RESPONSE_MAX_BYTES} bytes: {error}")),
    }
}
