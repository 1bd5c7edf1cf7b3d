//! The *portal*: a port that serves S3 below `/s3`, optionally K2V below `/k2v`, and the API and pages of the embedding
//! application on all other paths. A Trellis node uses it for its admin API and web console.
//!
//! Application requests are authenticated like S3 requests, by Signature Version 4 in the `Authorization` header.
//! Presigned URLs are not accepted: they are given to third parties, who could misuse a URL for a bucket that has this
//! host's name. Bearer tokens are passed to the application unchecked.

use std::fmt;
use std::future::Future;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use hyper::body::Incoming;
use hyper::header::{
    AUTHORIZATION, CONNECTION, CONTENT_SECURITY_POLICY, HeaderMap, HeaderName, HeaderValue, X_CONTENT_TYPE_OPTIONS,
};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode, Uri};

use super::S3Server;
use super::k2v::K2v;
use super::query_protocol::QueryHandler;
use super::serve::{RequestHandler, ResponseFuture};
use crate::access::identity::{Identity, Signer};
use crate::auth::source::UnreadBody;
use crate::auth::{self, Payload, Verifier};
use crate::bucket::{AccessKey, Caller, Credential, UserKey};
use crate::checksum::sha256;
use crate::error::StoreError;
use crate::http::budget::account::Account;
use crate::http::budget::meter;
use crate::http::connection::activity::Activity;
use crate::http::connection::peer::Peer;
use crate::http::connection::port::Port;
use crate::http::error::{Code, S3Error};
use crate::http::misconfiguration;
use crate::http::raw_body::{KeepAlive, RawBody};
use crate::http::rejected_tokens;
use crate::http::response::{Content, ResponseBody, ResponseContext, S3Response, respond};
use crate::http::uri::Query;
use crate::object::hex;
use crate::s3::changes::ChangeLog;
use crate::s3::config::S3ServerConfig;
use crate::session::Session;
use crate::store::ObjectStore;

/// The path prefix of the S3 API.
const S3_PREFIX: &str = "/s3";
const K2V_PREFIX: &str = "/k2v";
const HASH_HEADER: &str = "x-amz-content-sha256";
/// The field in which an error carries [`PortalError::rejected_key`] through the authentication.
const REJECTED_KEY: &str = "RejectedKey";
/// The maximum body size of an application request.
pub const BODY_MAX_BYTES: u64 = 256 << 10;

/// The sender of an application request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PortalCaller {
    /// The request is anonymous.
    Stranger,
    /// The request has a valid signature of this access key, of a [key of this user](RequestHead::user_key), or of a
    /// [session](RequestHead::session) of either.
    Key(AccessKey),
    /// The request has this bearer token, which the application must verify.
    Bearer(String),
}

/// A request for the application, as opposed to S3 or K2V.
#[derive(Debug, Clone)]
pub struct PortalRequest {
    /// The HTTP method.
    pub method: Method,
    /// The request's URI.
    pub uri: Uri,
    /// The request's headers.
    pub headers: HeaderMap,
    /// The complete body. It is empty for an anonymous request, unless [`PortalHandler::anonymous_body_max_bytes`]
    /// accepts it.
    pub body: Bytes,
    /// The sender.
    pub visitor: PortalCaller,
}

/// The part of an application request that is known even if its authentication fails.
#[derive(Debug, Clone, Copy)]
pub struct RequestHead<'a> {
    /// The HTTP method.
    pub method: &'a Method,
    /// The percent-encoded path.
    pub path: &'a str,
    /// The address of the client, if it is known.
    pub address: Option<IpAddr>,
    /// Whether the client uses TLS.
    pub is_secure: bool,
    /// The policies and the session of the caller, if it has any. The application must enforce them with
    /// [`authorize_admin`](crate::access::identity::authorize_admin).
    pub identity: Option<&'a Arc<Identity>>,
    /// The session, if the request was signed with temporary credentials.
    pub session: Option<&'a Arc<Session>>,
    /// The access key that signed the request or obtained its session, if it signs as a user.
    pub user_key: Option<&'a Arc<UserKey>>,
}

/// The reason why an application request could not be authenticated or read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortalError {
    /// The HTTP status to respond with.
    pub status: StatusCode,
    /// The S3 error code.
    pub code: &'static str,
    /// A human-readable description.
    pub message: String,
    /// The access key, if the application has [rejected](CredentialError::Rejected) it. Its signature was not verified.
    pub rejected_key: Option<String>,
}

/// Why the application provides no credential for an access key.
#[derive(Debug, thiserror::Error)]
pub enum CredentialError {
    /// The key may not sign this request, for this reason.
    #[error("{0}")]
    Rejected(String),
    /// The key could not be read.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The application's handler for requests outside the S3 and K2V prefixes.
pub trait PortalHandler: Clone + Send + Sync + 'static {
    /// Returns the response to a request, or to its failed authentication. If memory is scarce, the future for a GET
    /// can be dropped and the call repeated.
    fn answer(
        &self,
        portal_request: Result<PortalRequest, PortalError>,
    ) -> impl Future<Output = Response<Bytes>> + Send;

    /// The method that the portal calls for each request. By default it calls [`PortalHandler::answer`].
    fn reply_with_metadata(
        &self,
        _head: RequestHead<'_>,
        portal_request: Result<PortalRequest, PortalError>,
    ) -> impl Future<Output = Response<Bytes>> + Send {
        self.answer(portal_request)
    }

    /// The maximum body size of this anonymous request. With `None`, the default, its body is not read.
    fn anonymous_body_max_bytes(&self, _request: &Parts) -> Option<u64> {
        None
    }

    /// Whether temporary credentials are accepted. If so, the application must enforce [`RequestHead::identity`].
    fn accepts_sessions(&self) -> bool {
        false
    }

    /// The credential that verifies the signature of an application request. By default it is `stored`, the result of
    /// looking the key up in the object store.
    fn credential(
        &self,
        _request: &Parts,
        _key: &AccessKey,
        stored: impl Future<Output = Result<Option<Credential>, StoreError>> + Send,
    ) -> impl Future<Output = Result<Option<Credential>, CredentialError>> + Send {
        async { Ok(stored.await?) }
    }
}

fn with_prefix(config: S3ServerConfig) -> S3ServerConfig {
    S3ServerConfig { prefix: Some(S3_PREFIX.to_owned()), ..config }
}

/// A server for S3 and an application on the same port. Clones share all state.
pub struct Portal<P> {
    server: S3Server,
    handler: P,
}

impl<P: PortalHandler> Portal<P> {
    /// Serves `store` below `/s3`, and `handler` on all other paths.
    pub fn new(store: Arc<dyn ObjectStore>, config: S3ServerConfig, handler: P) -> Portal<P> {
        let server = S3Server::new(store, with_prefix(config));
        Portal { server, handler }
    }

    /// Sets the callback for S3 requests that change a bucket, as [`S3Server::with_change_log`] does.
    #[must_use]
    pub fn with_change_log(self, log: ChangeLog) -> Portal<P> {
        let server = self.server.with_change_log(log);
        Portal { server, ..self }
    }

    /// Serves STS and IAM below `/s3`, as [`S3Server::with_query_handler`] does.
    #[must_use]
    pub fn with_query_handler(self, handler: Arc<dyn QueryHandler>) -> Portal<P> {
        let server = self.server.with_query_handler(handler);
        Portal { server, ..self }
    }

    /// Calls the application. An authenticated GET can read any amount from the store, so its reads are charged to the
    /// memory budget.
    async fn respond(
        &self,
        parts: &Parts,
        request: Result<PortalRequest, S3Error>,
        account: Account,
    ) -> Response<Bytes> {
        let head = RequestHead {
            method: &parts.method,
            path: parts.uri.path(),
            address: parts.extensions.get::<Peer>().and_then(|peer| peer.address),
            is_secure: parts.extensions.get::<Peer>().is_some_and(|peer| peer.secure),
            identity: parts.extensions.get(),
            session: parts.extensions.get(),
            user_key: parts.extensions.get(),
        };
        let unmetered = match request {
            Ok(request) if request.method == Method::GET && request.visitor != PortalCaller::Stranger => {
                let attempt = || self.handler.reply_with_metadata(head, Ok(request.clone())).map(Ok::<_, S3Error>);
                match meter::respond(account, attempt).await {
                    Ok(response) => return response,
                    Err(error) => Err(error),
                }
            }
            request => request,
        };
        self.handler.reply_with_metadata(head, unmetered.map_err(portal_error)).await
    }

    /// Authenticates an application request and reads its body.
    async fn read_request(&self, parts: &mut Parts, raw_body: &RawBody) -> Result<PortalRequest, S3Error> {
        let (caller, body) = match parts.headers.get(AUTHORIZATION) {
            None => (PortalCaller::Stranger, self.anonymous_body(parts, raw_body).await?),
            Some(authorization) => match bearer(authorization) {
                Some(token) => (PortalCaller::Bearer(token), self.body(parts, raw_body, Payload::Unsigned).await?),
                None => self.read_signed(parts, raw_body).await?,
            },
        };
        // Requests to the application count as one key, so that they do not share memory with anonymous clients.
        if caller != PortalCaller::Stranger {
            raw_body.open_account(&Caller::Key(AccessKey(String::new())), "");
        }
        Ok(PortalRequest {
            method: parts.method.clone(),
            uri: parts.uri.clone(),
            headers: parts.headers.clone(),
            body,
            visitor: caller,
        })
    }

    /// Verifies the signature and reads the body. Signers for services other than S3 sign the body's hash without
    /// sending it in a header.
    async fn read_signed(&self, parts: &mut Parts, raw_body: &RawBody) -> Result<(PortalCaller, Bytes), S3Error> {
        if parts.headers.contains_key(HASH_HEADER) {
            let (caller, payload) = self.authenticate(parts).await?;
            let body = self.body(parts, raw_body, payload).await?;
            // A client can delay its body until after its key has been rotated.
            if parts.method != Method::GET {
                self.authenticate(parts).await?;
            }
            return Ok((caller, body));
        }
        let body = self.body(parts, raw_body, Payload::Unsigned).await?;
        let hash = HeaderValue::try_from(hex(&sha256(&body))).map_err(|_| Code::InternalError)?;
        parts.headers.insert(HASH_HEADER, hash);
        let (caller, _) = self.authenticate(parts).await?;
        Ok((caller, body))
    }

    /// Verifies the signature, and records the caller's identity among the extensions of the request.
    async fn authenticate(&self, parts: &mut Parts) -> Result<(PortalCaller, Payload), S3Error> {
        let query = Query::parse(parts.uri.query().unwrap_or_default())?;
        let head = &*parts;
        let path = head.uri.path();
        let now = (self.config().clock)();
        let identity =
            auth::authenticate(head, &query, path, auth::Service::S3, &self.config().region, now, |key, token| {
                self.verifier(head, key, token)
            })
            .await?;
        match identity.identity {
            Some(identity) => _ = parts.extensions.insert(identity),
            None => _ = parts.extensions.remove::<Arc<Identity>>(),
        }
        if let Some(session) = identity.session {
            parts.extensions.insert(session);
        }
        if let Some(user_key) = identity.credential.and_then(|credential| credential.user_key) {
            parts.extensions.insert(user_key);
        }
        let caller = match identity.caller {
            Caller::Key(key) => PortalCaller::Key(key),
            Caller::Anonymous => PortalCaller::Stranger,
        };
        Ok((caller, identity.payload))
    }

    async fn verifier(&self, head: &Parts, key: AccessKey, token: Option<&str>) -> Result<Option<Verifier>, S3Error> {
        if token.is_some() {
            return if self.handler.accepts_sessions() {
                self.server.state.verifier(key, token).await
            } else {
                Err(Code::InvalidToken.into())
            };
        }
        let found_identity = OnceLock::new();
        let stored = self.server.state.store.signer(&key).map(|signer| {
            signer.map(|signer| {
                let Signer { credential, identity } = signer?;
                let _ = found_identity.set(identity);
                Some(credential)
            })
        });
        let credential = self.handler.credential(head, &key, stored).await.map_err(|error| match error {
            CredentialError::Rejected(reason) => {
                S3Error::with(Code::AccessDenied, reason).field(REJECTED_KEY, key.as_str())
            }
            CredentialError::Store(error) => error.into(),
        })?;
        let identity = found_identity.get().cloned().flatten();
        let signer = credential.map(|credential| Signer { credential, identity });
        Ok(signer.map(|signer| Verifier { signer, session: None }))
    }

    async fn body(&self, parts: &Parts, raw_body: &RawBody, payload: Payload) -> Result<Bytes, S3Error> {
        let unread_body = self.unread_body(raw_body, payload);
        unread_body.document(&parts.headers, BODY_MAX_BYTES).await
    }

    async fn anonymous_body(&self, parts: &Parts, raw_body: &RawBody) -> Result<Bytes, S3Error> {
        let Some(max_bytes) = self.handler.anonymous_body_max_bytes(parts) else {
            return Ok(Bytes::new());
        };
        let unread_body = self.unread_body(raw_body, Payload::Unsigned);
        unread_body.document(&parts.headers, max_bytes).await
    }

    fn unread_body(&self, raw_body: &RawBody, payload: Payload) -> UnreadBody {
        UnreadBody {
            raw_body: raw_body.clone(),
            payload,
            idle_timeout: Duration::from_millis(self.config().body_idle_timeout_ms),
        }
    }
}

/// The token in an `Authorization` header, if it has one.
fn bearer(authorization: &HeaderValue) -> Option<String> {
    let (scheme, token) = authorization.to_str().ok()?.trim().split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim().to_owned())
}

impl<P: PortalHandler> RequestHandler for Portal<P> {
    fn config(&self) -> &S3ServerConfig {
        &self.server.state.config
    }

    fn respond_to<'a>(&'a self, request: Request<Incoming>, activity: &'a Activity) -> ResponseFuture<'a> {
        Box::pin(self.handle(request, activity))
    }
}

impl<P: PortalHandler> Portal<P> {
    async fn handle(&self, request: Request<Incoming>, activity: &Activity) -> Response<ResponseBody> {
        if is_below(S3_PREFIX, request.uri().path()) {
            let mut response = self.server.state.respond_to(request, activity).await;
            sandbox(response.headers_mut());
            return response;
        }
        let (mut parts, incoming) = request.into_parts();
        let raw_body = RawBody::new(incoming, &parts, activity);
        let response_context = ResponseContext {
            method: parts.method.clone(),
            resource: parts.uri.path().to_owned(),
            request_id: self.server.state.request_id(),
            details: raw_body.details.clone(),
        };
        let portal_request = self.read_request(&mut parts, &raw_body).await;
        if let Err(error) = &portal_request {
            let address = parts.extensions.get::<Peer>().and_then(|peer| peer.address);
            misconfiguration::log(error, &response_context.request_id, address);
            rejected_tokens::log(error, &response_context.request_id, address);
        }
        let (response, body) = self.respond(&parts, portal_request, raw_body.account()).await.into_parts();
        let content = match parts.method {
            Method::HEAD => Content::Absent(body.len() as u64),
            _ => Content::Short(body),
        };
        let response = S3Response { status: response.status, headers: response.headers, content };
        let keep_alive = raw_body.discard_remainder(parts.version).await;
        let mut response = raw_body.charge_response(respond(Ok(response), response_context));
        if let Ok(region) = HeaderValue::from_str(self.config().reported_region()) {
            let name = HeaderName::from_static("x-amz-bucket-region");
            response.headers_mut().insert(name, region);
        }
        if keep_alive == KeepAlive::Close {
            activity.mark_body_unread();
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(CONNECTION, close);
        }
        response
    }
}

impl<P: PortalHandler> Portal<P> {
    /// Serves the ports until `shutdown` ends, as [`S3Server::serve`] does, with the K2V API below `/k2v`. Signatures
    /// cover that prefix.
    pub async fn serve(&self, ports: Vec<Port>, shutdown: impl Future<Output = ()>) {
        let k2v = K2v::new(&self.server, K2V_PREFIX);
        let handler = WithK2v(self.clone(), k2v.clone());
        k2v.serve_with_handler(Arc::new(handler), ports, shutdown).await;
    }
}

/// A portal that also serves K2V.
struct WithK2v<P>(Portal<P>, K2v);

impl<P: PortalHandler> RequestHandler for WithK2v<P> {
    fn config(&self) -> &S3ServerConfig {
        self.0.config()
    }

    fn respond_to<'a>(&'a self, request: Request<Incoming>, activity: &'a Activity) -> ResponseFuture<'a> {
        Box::pin(self.handle(request, activity))
    }
}

impl<P: PortalHandler> WithK2v<P> {
    async fn handle(&self, request: Request<Incoming>, activity: &Activity) -> Response<ResponseBody> {
        if !is_below(K2V_PREFIX, request.uri().path()) {
            return self.0.respond_to(request, activity).await;
        }
        let mut response = self.1.respond_to(request, activity).await;
        sandbox(response.headers_mut());
        response
    }
}

/// Adds headers that stop browsers from running a stored object with the privileges of the application, whose origin it
/// shares.
fn sandbox(headers: &mut HeaderMap) {
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
}

fn is_below(prefix: &str, path: &str) -> bool {
    let rest = path.strip_prefix(prefix);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn portal_error(error: S3Error) -> PortalError {
    let rejected_key = error.fields.into_iter().find(|(name, _)| *name == REJECTED_KEY).map(|(_, key)| key);
    PortalError {
        status: error.code.status(),
        code: error.code.name(),
        message: error.message.into_owned(),
        rejected_key,
    }
}

impl<P: Clone> Clone for Portal<P> {
    fn clone(&self) -> Portal<P> {
        Portal { server: self.server.clone(), handler: self.handler.clone() }
    }
}

impl<P> fmt::Debug for Portal<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Portal").field("server", &self.server).finish_non_exhaustive()
    }
}
