//! The requests to a provider's token and userinfo endpoints.

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use hyper::http::request::Builder;
use hyper::{Request, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::Value;

use super::{SignInRequest, no_endpoint, request_failed};
use crate::{Claims, Endpoints, Fetched, Identity, IdentityError, Provider};

/// Everything but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const ERROR_CODE_MAX_BYTES: usize = 40;

/// The requests of one sign-in.
pub(super) struct Exchange<'e> {
    pub(super) identity: &'e Identity,
    pub(super) provider: &'e Provider,
    pub(super) client_id: &'e str,
    pub(super) endpoints: Endpoints,
}

/// The provider's tokens. They are neither logged nor passed on to the browser.
#[derive(Deserialize)]
pub(super) struct Tokens {
    pub(super) id_token: String,
    access_token: String,
}

impl Exchange<'_> {
    /// Redeems the authorization code. It can be used only once, so the request is never retried.
    pub(super) async fn tokens(&self, sign_in: &SignInRequest) -> Result<Tokens, IdentityError> {
        let url = self.endpoints.token_endpoint.as_deref();
        let url = url.ok_or_else(|| no_endpoint(self.provider, "token"))?;
        let mut request = Request::post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let secret = self.identity.client_secret(self.provider)?;
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", sign_in.code.as_str()),
            ("redirect_uri", sign_in.redirect_uri.as_str()),
            ("code_verifier", sign_in.verifier.as_str()),
        ];
        match secret.as_deref() {
            None => fields.push(("client_id", self.client_id)),
            Some(secret) if self.needs_secret_in_body() => {
                fields.extend([("client_id", self.client_id), ("client_secret", secret)]);
            }
            Some(secret) => {
                let credentials = format!("{}:{}", escape(self.client_id), escape(secret));
                let credentials = base64_simd::STANDARD.encode_to_string(credentials);
                request = request.header(AUTHORIZATION, format!("Basic {credentials}"));
            }
        }
        let pairs: Vec<String> = (fields.iter()).map(|(name, value)| format!("{name}={}", escape(value))).collect();
        let response = self.send(request, pairs.join("&")).await?;
        if response.status != StatusCode::OK {
            return Err(self.token_error(&response));
        }
        serde_json::from_slice(&response.body).map_err(|_| self.fault("did not return an ID token and an access token"))
    }

    /// The claims of the userinfo endpoint about the subject of an ID token; none if there is no such endpoint.
    pub(super) async fn user_info(&self, tokens: &Tokens, id_claims: &Claims) -> Result<Claims, IdentityError> {
        let Some(url) = self.endpoints.userinfo_endpoint.as_deref() else {
            return Ok(Claims::new());
        };
        let request = Request::get(url).header(AUTHORIZATION, format!("Bearer {}", tokens.access_token));
        let Fetched { status, body } = self.send(request, String::new()).await?;
        if status != StatusCode::OK {
            return Err(self.fault(&format!("responded to the userinfo request with the status {status}")));
        }
        let claims: Claims = serde_json::from_slice(&body)
            .map_err(|_| self.fault("did not return its userinfo as JSON, and signed userinfo is not supported"))?;
        if claims.get("sub") == id_claims.get("sub") {
            Ok(claims)
        } else {
            Err(self.fault("returned the userinfo of another subject (\"sub\")"))
        }
    }

    /// HTTP basic authentication is the default of OpenID Connect.
    fn needs_secret_in_body(&self) -> bool {
        let methods = &self.endpoints.token_endpoint_auth_methods_supported;
        let supports = |name: &str| methods.iter().any(|method| method == name);
        supports("client_secret_post") && !supports("client_secret_basic")
    }

    async fn send(&self, request: Builder, body: String) -> Result<Fetched, IdentityError> {
        let request = request.header(ACCEPT, "application/json");
        let request = request.body(Full::new(Bytes::from(body)));
        let request = request.map_err(|_| self.fault("returned a token that is not valid in an HTTP header"))?;
        self.identity
            .send(self.provider, request)
            .await
            .map_err(|error| request_failed(self.provider, &error.to_string()))
    }

    /// Only the error code is used, because the description can quote the request.
    fn token_error(&self, response: &Fetched) -> IdentityError {
        let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let is_error_code = |text: &&str| {
            text.len() <= ERROR_CODE_MAX_BYTES && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_')
        };
        match body["error"].as_str().filter(is_error_code) {
            Some("invalid_grant") => IdentityError::InvalidToken(format!(
                "the provider {} rejected the authorization code, which may have expired or been used; sign in again",
                self.provider.name
            )),
            Some(code @ ("invalid_client" | "unauthorized_client")) => {
                self.fault(&format!("rejected the client ID or the client secret ({code})"))
            }
            Some(code) => self.fault(&format!("rejected the token request ({code})")),
            None if response.status.is_server_error() => request_failed(
                self.provider,
                &format!("its token endpoint responded with the status {}", response.status),
            ),
            None => self.fault(&format!("responded to the token request with the status {}", response.status)),
        }
    }

    fn fault(&self, problem: &str) -> IdentityError {
        IdentityError::Provider(format!(
            "the provider {} {problem}; an operator must check its configuration",
            self.provider.name
        ))
    }
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}
