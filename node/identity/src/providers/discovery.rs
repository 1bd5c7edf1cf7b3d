//! Fetches what a provider publishes: its discovery document and its signing keys.

use http_body_util::Full;
use hyper::header::{ACCEPT, AUTHORIZATION};
use hyper::{Request, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use trellis_env::Env;
use trellis_env::http::check_url;

use super::ProviderSettings;
use super::transport::{self, Transport};
use crate::jwt::{KeySet, quoted};

const URL_MAX_BYTES: usize = 1024;
const AUTH_METHODS: [&str; 3] = ["client_secret_basic", "client_secret_post", "none"];

/// The part of a discovery document that console sign-in needs. A URL that is unsafe to use is left out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Endpoints {
    /// The page on which users sign in.
    pub authorization_endpoint: Option<String>,
    /// The URL at which the node redeems an authorization code.
    pub token_endpoint: Option<String>,
    /// The URL that returns further claims.
    pub userinfo_endpoint: Option<String>,
    /// The ways in which the token endpoint accepts a client secret, or no secret.
    pub token_endpoint_auth_methods_supported: Vec<String>,
    /// Whether the redirect after a sign-in names the issuer (RFC 9207).
    pub authorization_response_iss_parameter_supported: bool,
}

/// What a provider publishes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Published {
    /// Empty if the settings contain the keys.
    pub(super) keys: KeySet,
    pub(super) endpoints: Endpoints,
}

/// One fetch from a provider. It contacts only the URLs in the settings, and those that the issuer publishes.
pub(super) struct Discovery<'d> {
    pub(super) env: &'d Env,
    pub(super) transport: &'d dyn Transport,
    pub(super) settings: &'d ProviderSettings,
    pub(super) bearer_token: Option<String>,
}

impl Discovery<'_> {
    pub(super) async fn fetch(&self) -> Result<Published, String> {
        let settings = self.settings;
        let document = if settings.uses_discovery() { self.document().await? } else { Value::Null };
        let url = |name: &str| {
            let url = document[name].as_str().filter(|url| self.may_contact(url));
            url.map(str::to_owned)
        };
        let keys = match (&settings.keys, settings.keys_url.clone().or_else(|| url("jwks_uri"))) {
            (Some(_), _) => KeySet::default(),
            (None, Some(url)) => {
                KeySet::parse(&self.get(&url).await?).map_err(|problem| format!("{url}: {problem}"))?
            }
            (None, None) => return Err("the discovery document has no \"jwks_uri\" that uses HTTPS".to_owned()),
        };
        let methods = document["token_endpoint_auth_methods_supported"].as_array();
        let is_listed = |method: &&str| methods.is_some_and(|methods| methods.iter().any(|listed| listed == *method));
        let endpoints = Endpoints {
            authorization_endpoint: url("authorization_endpoint"),
            token_endpoint: url("token_endpoint"),
            userinfo_endpoint: url("userinfo_endpoint"),
            token_endpoint_auth_methods_supported: AUTH_METHODS
                .into_iter()
                .filter(is_listed)
                .map(str::to_owned)
                .collect(),
            authorization_response_iss_parameter_supported: document["authorization_response_iss_parameter_supported"]
                == true,
        };
        Ok(Published { keys, endpoints })
    }

    async fn document(&self) -> Result<Value, String> {
        let issuer = self.settings.issuer.as_str();
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let document = self.get(&url).await?;
        match document["issuer"].as_str().unwrap_or_default() {
            published if published == issuer => Ok(document),
            published => Err(format!(
                "{url} names the issuer {} instead of {issuer:?}; the two must be identical",
                quoted(published)
            )),
        }
    }

    /// An issuer that uses HTTPS cannot direct the node to plain HTTP on its loopback interface.
    fn may_contact(&self, url: &str) -> bool {
        let is_secure_enough = url.starts_with("https://") || self.settings.issuer.starts_with("http://");
        url.len() <= URL_MAX_BYTES && check_url(url).is_ok() && is_secure_enough
    }

    async fn get(&self, url: &str) -> Result<Value, String> {
        let mut request = Request::get(url).header(ACCEPT, "application/json, application/jwk-set+json");
        if let Some(token) = &self.bearer_token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request.body(Full::default()).map_err(|error| format!("{url}: {error}"))?;
        let response = transport::send(self.env, self.transport, request, transport::FETCH_TIMEOUT).await;
        let response = response.map_err(|problem| format!("{url}: {problem}"))?;
        let advice = match response.status {
            StatusCode::OK => {
                return serde_json::from_slice(&response.body).map_err(|_| format!("{url}: the response is not JSON"));
            }
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                "; set a valid bearer token, or set the keys from a file"
            }
            status if status.is_redirection() => "; redirects are not followed",
            _ => "",
        };
        Err(format!("{url}: the response has the status {}{advice}", response.status))
    }
}
