//! Posting events to a webhook.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, USER_AGENT};
use hyper::{Request, Response};
use trellis_env::Env;
use trellis_env::http::{Authorities, HttpClient};

use super::Webhook;
use super::config::split_credentials;

/// The time limit for the status of a response. A webhook may process the event first, and would repeat that work after
/// every timeout.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The time limit for the body of a response. After a slower one, the connection is not reused.
const BODY_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum size of a response body that is read. After a longer one, the connection is not reused.
const RESPONSE_MAX_BYTES: usize = 64 << 10;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A connection to a webhook, which is opened on demand and reused.
pub(super) struct Connection {
    env: Env,
    webhook: Webhook,
    /// The client, if its last request got a response. A new client reads the certificate authorities again.
    client: Option<HttpClient>,
}

impl Connection {
    pub(super) fn new(env: Env, webhook: &Webhook) -> Self {
        Connection { env, webhook: webhook.clone(), client: None }
    }

    /// Posts a message. Returns the reason if the webhook did not accept it.
    pub(super) async fn post(&mut self, message: Bytes) -> Result<(), String> {
        let env = self.env.clone();
        let was_open = self.client.is_some();
        let result = match env.timeout(TIMEOUT, self.send(message.clone())).await {
            // The server may have closed the idle connection just as it was reused.
            Ok(Err(_)) if was_open => env.timeout(TIMEOUT, self.send(message)).await,
            result => result,
        };
        let response = result
            .map_err(|_| format!("no response within {} s", TIMEOUT.as_secs()))?
            .map_err(|error| error.to_string())?;
        let status = response.status();
        // Only the status decides. The body is read so that the connection can be reused.
        let body = Limited::new(response.into_body(), RESPONSE_MAX_BYTES).collect();
        let _ = env.timeout(BODY_TIMEOUT, body).await;
        if status.is_success() { Ok(()) } else { Err(format!("the webhook returned {status}")) }
    }

    async fn send(&mut self, message: Bytes) -> Result<Response<Incoming>, Failure> {
        let client = match self.client.take() {
            Some(client) => client,
            None => HttpClient::new(&self.env, self.authorities())?,
        };
        let response = client.send(self.request(message)?).await?;
        self.client = Some(client);
        Ok(response)
    }

    fn authorities(&self) -> Authorities<'_> {
        match (self.webhook.url.scheme_str(), &self.webhook.ca_file) {
            (Some("https"), Some(file)) => Authorities::File(file),
            (Some("https"), None) => Authorities::System,
            _ => Authorities::None,
        }
    }

    fn request(&self, message: Bytes) -> Result<Request<Full<Bytes>>, Failure> {
        let url = &self.webhook.url;
        let (_, host) = split_credentials(url.authority().map_or("", |authority| authority.as_str()));
        // The HTTP library logs the authority of a URL at the levels `debug` and `trace`.
        let mut without_credentials = url.clone().into_parts();
        without_credentials.authority = Some(host.parse()?);
        let mut request = Request::post(without_credentials)
            .header(HOST, host)
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, concat!("trellis/", env!("CARGO_PKG_VERSION")));
        if let Some(authorization) = &self.webhook.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        Ok(request.body(Full::new(message))?)
    }
}
