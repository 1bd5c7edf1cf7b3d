//! Console sign-in: the node's part of the authorization code flow of OpenID Connect.
//!
//! The browser keeps the state, the nonce and the PKCE verifier, so nodes store nothing. The callers are anonymous, and
//! so an error reveals only what they may know; the log has the rest.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use hyper::http::request::Builder;
use hyper::{Request, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use trellis_s3api::access::identity::Context;
use trellis_s3api::session::DURATION_MAX_S;

use crate::error::DenialKind;
use crate::trust::Applicant;
use crate::{Claims, Endpoints, Fetched, Identity, IdentityError, Provider, SessionOptions, arn, jwt};

const DEFAULT_SCOPES: [&str; 2] = ["profile", "email"];
/// The claims that can supply the name that the console shows, in order of preference.
const NAME_CLAIMS: [&str; 3] = ["preferred_username", "name", "email"];
const CODE_MAX_BYTES: usize = 4096;
const NONCE_MAX_BYTES: usize = 256;
/// As RFC 7636 requires.
const VERIFIER_BYTES: std::ops::RangeInclusive<usize> = 43..=128;

/// A provider that the sign-in page offers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SignInChoice {
    /// The name of the provider.
    pub name: String,
    /// The console URLs at which sign-in with this provider works.
    pub redirect_uris: Vec<String>,
}

/// The parameters of an authorization request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SignInParameters {
    /// The name of the provider.
    pub name: String,
    /// The issuer, which the parameter `iss` of the provider's response must equal.
    pub issuer: String,
    /// Whether the response must have the parameter `iss` (RFC 9207).
    pub sends_issuer: bool,
    /// The page on which the user signs in.
    pub authorization_endpoint: String,
    /// The client ID of the console.
    pub client_id: String,
    /// The scopes to request.
    pub scopes: Vec<String>,
}

/// A request to redeem an authorization code.
#[derive(Clone, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SignInRequest {
    /// The name of the provider.
    pub provider: String,
    /// The authorization code.
    pub code: String,
    /// The PKCE code verifier.
    pub verifier: String,
    /// The nonce of the authorization request.
    pub nonce: String,
    /// The redirect URI of the authorization request.
    pub redirect_uri: String,
}

/// The temporary credentials of a user who has signed in.
#[derive(Clone, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SignInSession {
    /// The access key ID.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: String,
    /// The value for `x-amz-security-token`.
    pub session_token: String,
    /// The expiry time, in milliseconds since the Unix epoch.
    pub expires_ms: u64,
    /// The name of the role.
    pub role: String,
    /// The claim `sub`, which identifies the user at the provider.
    pub subject: String,
    /// A display name. It is not a unique or verified identifier.
    pub name: String,
}

impl SignInRequest {
    /// Checks everything that does not depend on the provider.
    pub fn validate(&self) -> Result<(), String> {
        let is_unreserved = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
        if !VERIFIER_BYTES.contains(&self.verifier.len()) || !self.verifier.bytes().all(is_unreserved) {
            return Err("`verifier` must have 43 to 128 letters, digits, `-`, `.`, `_` and `~`".to_owned());
        }
        for (field, text, max_bytes) in [("code", &self.code, CODE_MAX_BYTES), ("nonce", &self.nonce, NONCE_MAX_BYTES)]
        {
            if !(1..=max_bytes).contains(&text.len()) {
                return Err(format!("`{field}` must have 1 to {max_bytes} bytes"));
            }
        }
        Ok(())
    }
}

impl Identity {
    /// The providers that have a client ID. None of them is contacted.
    pub async fn sign_in_choices(&self) -> Result<Vec<SignInChoice>, IdentityError> {
        let providers = self.providers().await?;
        let offered = providers.iter().filter(|provider| provider.settings.client_id.is_some());
        let choices = offered.map(|provider| SignInChoice {
            name: provider.name.clone(),
            redirect_uris: provider.settings.redirect_uris.clone(),
        });
        Ok(choices.collect())
    }

    /// What a browser needs to start a sign-in.
    pub async fn sign_in_parameters(&self, name: &str) -> Result<SignInParameters, IdentityError> {
        let (provider, client_id) = self.sign_in_provider(name).await?;
        let endpoints = self.endpoints(&provider).await.map_err(|error| public(&provider, error))?;
        let authorization_endpoint = endpoints.authorization_endpoint;
        let mut scopes = match provider.settings.scopes.as_slice() {
            [] => DEFAULT_SCOPES.map(str::to_owned).to_vec(),
            configured => configured.to_vec(),
        };
        if !scopes.iter().any(|scope| scope == "openid") {
            scopes.insert(0, "openid".to_owned());
        }
        Ok(SignInParameters {
            name: provider.name.clone(),
            issuer: provider.settings.issuer.clone(),
            sends_issuer: endpoints.authorization_response_iss_parameter_supported,
            authorization_endpoint: authorization_endpoint.ok_or_else(|| no_endpoint(&provider, "authorization"))?,
            client_id,
            scopes,
        })
    }

    /// Redeems an authorization code for a session of the mapped or default role. Each call contacts the provider, so
    /// the caller must limit their rate. `context` is for the conditions of the trust policy.
    pub async fn sign_in(&self, request: &SignInRequest, context: Context) -> Result<SignInSession, IdentityError> {
        request.validate().map_err(IdentityError::Invalid)?;
        let (provider, client_id) = self.sign_in_provider(&request.provider).await?;
        let result = self.redeem(&provider, &client_id, request, context).await;
        result
            .inspect_err(|error| tracing::warn!(provider = provider.name, reason = error.to_string(), "sign-in failed"))
    }

    async fn redeem(
        &self,
        provider: &Arc<Provider>,
        client_id: &str,
        request: &SignInRequest,
        context: Context,
    ) -> Result<SignInSession, IdentityError> {
        let settings = &provider.settings;
        if !settings.redirect_uris.contains(&request.redirect_uri) {
            return Err(IdentityError::Invalid(format!(
                "this address is not a redirect URI of the provider {}; open the console at {}",
                provider.name,
                settings.redirect_uris.join(" or ")
            )));
        }
        let conceal = |error| public(provider, error);
        let exchange = Exchange {
            identity: self,
            provider,
            client_id,
            endpoints: self.endpoints(provider).await.map_err(conceal)?,
        };
        let tokens = exchange.tokens(request).await?;
        let mut claims = self.verify(provider, &tokens.id_token).await.map_err(conceal)?;
        check_binding(&claims, client_id, &request.nonce)?;
        let is_incomplete = self.lacks_claims(provider, &claims).await.map_err(conceal)?;
        let token_claims = claims.clone();
        if is_incomplete || !claims.contains_key(settings.groups_claim()) {
            match exchange.user_info(&tokens, &claims).await {
                Ok(user_info) => add_user_info(&mut claims, user_info),
                // A claim that is left out could have matched a `Deny`.
                Err(error) if is_incomplete => return Err(error),
                Err(error) => tracing::debug!(provider = provider.name, %error, "optional userinfo request failed"),
            }
        }
        let role = settings.role_for(&claims).unwrap_or_default();
        (self.check_token_denials(provider, &role, token_claims, &context).await)
            .inspect_err(|error| self.log_rejection("sign-in", &provider.name, None, error))
            .map_err(conceal)?;
        let options = SessionOptions {
            // The maximum of the role applies.
            duration_s: Some(DURATION_MAX_S),
            context,
            ..SessionOptions::default()
        };
        let session = self.issue(provider, &claims, options).await.map_err(conceal)?;
        let mut names = NAME_CLAIMS.iter().filter_map(|name| claims.get(*name)?.as_str());
        Ok(SignInSession {
            name: names.find(|name| !name.is_empty()).unwrap_or(&session.subject).to_owned(),
            access_key_id: session.access_key_id,
            secret_access_key: session.secret_access_key,
            session_token: session.session_token,
            expires_ms: session.expires_ms,
            role: session.role,
            subject: session.subject,
        })
    }

    /// Applies each `Deny` of the trust policy to an ID token that has the groups and all kept claims. The userinfo
    /// adds claims to such a token, which must not lift a `Deny` that the token alone meets.
    async fn check_token_denials(
        &self,
        provider: &Provider,
        role: &str,
        mut claims: Claims,
        context: &Context,
    ) -> Result<(), IdentityError> {
        let settings = &provider.settings;
        if !claims.contains_key(settings.groups_claim())
            || settings.claims.iter().any(|name| !claims.contains_key(name))
        {
            return Ok(());
        }
        let audiences = settings.accepted_audiences(&claims)?;
        claims.insert("aud".to_owned(), audiences.into());
        let policy = self.requested_role(role).await?.policy()?;
        let applicant = Applicant::WebIdentity { issuer: arn::issuer_name(&settings.issuer), claims: &claims };
        policy.check_denials(applicant, &context.values).map_err(IdentityError::Denied)
    }

    /// Whether an ID token lacks a claim that is kept, mapped, or tested by the trust policy of the user's role.
    async fn lacks_claims(&self, provider: &Provider, claims: &Claims) -> Result<bool, IdentityError> {
        let settings = &provider.settings;
        let lacks = |name: &str| {
            jwt::find_claim(claims, name).is_none() || (name == jwt::EMAIL && !claims.contains_key(jwt::EMAIL_VERIFIED))
        };
        let has_mappings = !settings.groups.is_empty() || !settings.roles.is_empty();
        if (has_mappings && lacks(settings.groups_claim())) || settings.claims.iter().any(|name| lacks(name)) {
            return Ok(true);
        }
        let role = self.requested_role(&settings.role_for(claims).unwrap_or_default()).await;
        let policy = role.and_then(|role| role.policy());
        let policy = policy.inspect_err(|error| self.log_rejection("sign-in", &provider.name, None, error))?;
        Ok(policy.claims_of(arn::issuer_name(&settings.issuer)).iter().any(|name| lacks(name)))
    }

    /// A provider that offers sign-in, and its client ID. The error does not reveal the providers for workloads.
    async fn sign_in_provider(&self, name: &str) -> Result<(Arc<Provider>, String), IdentityError> {
        let provider = self.providers().await?.into_iter().find(|provider| provider.name == name);
        let found = provider.and_then(|provider| Some((provider.clone(), provider.settings.client_id.clone()?)));
        found.ok_or_else(|| {
            IdentityError::NotFound(
                "no provider with this name offers sign-in; reload the page to see the current ones".to_owned(),
            )
        })
    }
}

/// Adds the claims that the ID token lacks. `email_verified` counts only for the address that it came with.
fn add_user_info(claims: &mut Claims, mut user_info: Claims) {
    let is_kept = |name: &String, value: &mut Value| {
        name != jwt::EMAIL_VERIFIED || value.as_bool() == Some(false) || *value == "false"
    };
    if !claims.contains_key(jwt::EMAIL) && user_info.contains_key(jwt::EMAIL) {
        claims.retain(is_kept);
    } else if claims.get(jwt::EMAIL) != user_info.get(jwt::EMAIL) {
        user_info.retain(is_kept);
    }
    for (name, value) in user_info {
        claims.entry(name).or_insert(value);
    }
}

/// Checks that an ID token was issued to the console, and for this very sign-in.
fn check_binding(claims: &Claims, client_id: &str, nonce: &str) -> Result<(), IdentityError> {
    let is_audience = match claims.get("aud") {
        Some(Value::Array(audiences)) => audiences.iter().any(|audience| audience == client_id),
        audience => audience.is_some_and(|audience| audience == client_id),
    };
    let problem = if !is_audience || claims.get("azp").is_some_and(|party| party != client_id) {
        "the ID token was issued to another client (\"aud\" or \"azp\"); an operator must check the client ID"
    } else if claims.get("nonce").is_none_or(|claimed| claimed != nonce) {
        "the ID token belongs to another sign-in (\"nonce\"); sign in again"
    } else {
        return Ok(());
    };
    Err(IdentityError::InvalidToken(problem.to_owned()))
}

fn no_endpoint(provider: &Provider, kind: &str) -> IdentityError {
    IdentityError::Provider(format!(
        "the provider {} publishes no {kind} endpoint that uses HTTPS; an operator must check its configuration",
        provider.name
    ))
}

/// Replaces the reasons that only operators may see.
fn public(provider: &Provider, error: IdentityError) -> IdentityError {
    let name = &provider.name;
    if let IdentityError::Denied(denial) = &error {
        let cause = match denial.kind {
            DenialKind::UnverifiedEmail => jwt::UNVERIFIED_EMAIL,
            DenialKind::TrustPolicy => "the trust policy of its role does not admit it",
            DenialKind::Other => "its role does not exist, is disabled or has expired",
        };
        return IdentityError::Denied(denial.kind.because(format!(
            "your account at {name} may not use this cluster, because {cause}; an operator finds the details in the \
             node's log"
        )));
    }
    if let IdentityError::Provider(reason) = &error {
        // The other URLs are public.
        let is_private = provider.settings.keys_url.as_ref().is_some_and(|url| reason.contains(url.as_str()));
        return request_failed(provider, if is_private { "its signing keys could not be fetched" } else { reason });
    }
    error
}

fn request_failed(provider: &Provider, cause: &str) -> IdentityError {
    IdentityError::Provider(format!(
        "a request to the provider {0} failed ({cause}); retry later, or sign in with an access key. An operator can run \
         `trellis provider test {0}`",
        provider.name
    ))
}

// The requests to a provider's token and userinfo endpoints.

/// Everything but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const ERROR_CODE_MAX_BYTES: usize = 40;

/// The requests of one sign-in.
struct Exchange<'e> {
    identity: &'e Identity,
    provider: &'e Provider,
    client_id: &'e str,
    endpoints: Endpoints,
}

/// The provider's tokens. They are neither logged nor passed on to the browser.
#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    access_token: String,
}

impl Exchange<'_> {
    /// Redeems the authorization code. It can be used only once, so the request is never retried.
    async fn tokens(&self, sign_in: &SignInRequest) -> Result<Tokens, IdentityError> {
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
    async fn user_info(&self, tokens: &Tokens, id_claims: &Claims) -> Result<Claims, IdentityError> {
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
