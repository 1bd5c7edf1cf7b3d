//! The admin API and the console on the admin port. API requests are authenticated with an access key, a session or a
//! token.

use std::sync::Arc;

use bytes::Bytes;
use hyper::header::{CACHE_CONTROL, HeaderValue, LOCATION, WWW_AUTHENTICATE};
use hyper::http::request::Parts;
use hyper::{Method, Response, StatusCode};
use trellis_env::audit::Via;
use trellis_env::boxed;
use trellis_locks::Mutex;
use trellis_s3api::access::identity::{AdminAccess, Context, authorize_admin};
use trellis_s3api::bucket::{AccessKey, Credential};
use trellis_s3api::error::StoreError;
use trellis_s3api::front::ChangeLog;
use trellis_s3api::portal::{CredentialError, PortalCaller, PortalError, PortalHandler, PortalRequest, RequestHead};
use trellis_s3api::session::{self, Session};
use trellis_s3api::store::ObjectStore;
use trellis_store::{Arrival, KeySummary};

use crate::api::access::tokens;
use crate::api::actor::Actor;
use crate::api::dispatch::{Call, dispatch, unknown_route_error};
use crate::api::rules::{Access, unauthenticated_error};
use crate::api::{response, routes};
use crate::audit::{PendingRequest, PortAudit};
use crate::client::Route;
use crate::console;
use crate::context::AdminContext;
use crate::error::AdminError;
use crate::outage::{OperatorKeyCache, is_diagnostic};
use crate::sign_in::{self, SignIn};

const CONSOLE: &str = "/console/";

/// The handler for all requests on the admin port other than S3 requests.
#[derive(Clone)]
pub struct AdminPages(AdminContext, Arc<OperatorKeyCache>, PortAudit, SignIn);

/// The part of a [`Call`] that exists only on the admin port.
pub(crate) struct PortCall<'a> {
    pub(crate) head: Option<RequestHead<'a>>,
    pub(crate) sign_in: &'a SignIn,
    /// The entry of the request in the audit trail. A read has none.
    pub(crate) audit: &'a Mutex<Option<PendingRequest>>,
}

impl PortCall<'_> {
    /// The access key that signed the request or obtained its session, if it signs as a user.
    pub(crate) fn user_key(&self) -> Option<&AccessKey> {
        self.head?.user_key.map(|user_key| &user_key.id)
    }

    /// The values of the condition keys that describe the request.
    pub(crate) fn facts(&self, now_ms: u64) -> Context {
        let (address, is_secure) = self.head.map_or((None, false), |head| (head.address, head.is_secure));
        Context::of_request(address, is_secure, now_ms)
    }
}

impl PortalHandler for AdminPages {
    fn accepts_sessions(&self) -> bool {
        true
    }

    fn anonymous_body_max_bytes(&self, request: &Parts) -> Option<u64> {
        let is_sign_in = request.method == routes::SignIn::METHOD && request.uri.path() == routes::SignIn::PATH;
        is_sign_in.then_some(sign_in::BODY_MAX_BYTES)
    }

    async fn credential(
        &self,
        request: &Parts,
        key: &AccessKey,
        stored: impl Future<Output = Result<Option<Credential>, StoreError>> + Send,
    ) -> Result<Option<Credential>, CredentialError> {
        if !is_diagnostic(&request.method, request.uri.path()) {
            let credential = stored.await?;
            // This is checked for the very secret that verifies the signature, because the key may be rotated at any
            // time.
            if let Some(credential) = credential.as_ref().filter(|_| request.method != Method::GET)
                && self.0.store().is_exposed_key(key, Some(&credential.secret)).await?
            {
                return Err(CredentialError::Rejected(exposed_key_error(key.as_str()).message));
            }
            return Ok(credential);
        }
        let local_lookup = || self.1.find(&self.0, key).map(|(_, credential)| credential);
        Ok(self.or_local(stored, local_lookup).await?)
    }

    async fn answer(&self, request: Result<PortalRequest, PortalError>) -> Response<Bytes> {
        self.respond(None, request, &Mutex::new(None)).await
    }

    async fn reply_with_metadata(
        &self,
        head: RequestHead<'_>,
        request: Result<PortalRequest, PortalError>,
    ) -> Response<Bytes> {
        let body = request.as_ref().map(|request| request.body.clone()).unwrap_or_default();
        let audit = Mutex::new(self.2.begin(head.address, head.method, head.path, &body));
        let response = self.respond(Some(head), request, &audit).await;
        if let Some(audit) = audit.lock().take() {
            audit.finish(&response);
        }
        response
    }
}

impl AdminPages {
    pub fn new(context: AdminContext) -> Self {
        let audit = PortAudit::new(context.clone());
        let sign_in = SignIn::new(context.clone());
        AdminPages(context, Arc::default(), audit, sign_in)
    }

    /// The callback that writes the S3 requests which change a bucket to the audit trail.
    pub fn change_log(&self, via: Via) -> ChangeLog {
        self.2.change_log(via)
    }

    async fn respond(
        &self,
        head: Option<RequestHead<'_>>,
        request: Result<PortalRequest, PortalError>,
        audit: &Mutex<Option<PendingRequest>>,
    ) -> Response<Bytes> {
        let request = match request {
            Ok(request) => request,
            Err(error) => return response(Err(authentication_error(error, &mut audit.lock()))),
        };
        let method = &request.method;
        let path = request.uri.path();
        if path.starts_with("/v1/") {
            let revocation = self.last_revocation();
            let arrival = self.0.store().remote_arrival();
            let port = PortCall { head, sign_in: &self.3, audit };
            let mut result = self.call(port, &request, arrival).await;
            // The caller was checked before the revocation, but a credential in the result may count as created after it.
            if result.is_ok()
                && method != Method::GET
                && path != routes::RotateClusterSecret::PATH
                && self.last_revocation() != revocation
            {
                result = Err(concurrent_revocation_error());
            }
            let is_unauthenticated = matches!(&result, Err(error) if error.status == StatusCode::UNAUTHORIZED);
            let mut response = response(result);
            let headers = response.headers_mut();
            headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
            if is_unauthenticated {
                headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("AWS4-HMAC-SHA256, Bearer"));
            }
            return response;
        }
        if ![Method::GET, Method::HEAD].contains(method) {
            return response(Err(unknown_route_error(method, path)));
        }
        if ["/", "/console"].contains(&path) {
            return redirect_to_console();
        }
        let page = path.strip_prefix(CONSOLE);
        let page = page.and_then(|page| console::serve(page, &request.headers));
        page.unwrap_or_else(|| response(Err(unknown_route_error(method, path))))
    }

    fn last_revocation(&self) -> u32 {
        self.0.store().keychain().state().history().last_revocation()
    }

    /// The result of a quorum read or, during an outage, the local value.
    async fn or_local<T>(
        &self,
        read: impl Future<Output = Result<Option<T>, StoreError>>,
        local_lookup: impl Fn() -> Option<T>,
    ) -> Result<Option<T>, StoreError> {
        // If some partition has no quorum, the read might fail only at its deadline, so the local value is used at
        // once.
        if let Some(value) = self.0.stuck().and_then(|_| local_lookup()) {
            return Ok(Some(value));
        }
        match read.await {
            Err(error @ StoreError::Unavailable(_)) => local_lookup().map(Some).ok_or(error),
            result => result,
        }
    }

    /// The access key that signed a request, or its user, unless either is deleted, disabled or expired.
    async fn signer(&self, request: &PortalRequest, id: &AccessKey) -> Result<Option<KeySummary>, StoreError> {
        let AdminPages(context, operators, ..) = self;
        if !is_diagnostic(&request.method, request.uri.path()) {
            return context.access_keys().signer_uncached(id).await;
        }
        let read = async {
            let key = context.access_keys().signer_uncached(id).await?;
            // Policies cannot be read during an outage, so a key that has any is not recorded.
            let signer = context.store().signer(id).await?.filter(|signer| signer.identity.is_none());
            let secret = signer.map(|signer| signer.credential.secret);
            operators.record(id, key.clone().zip(secret), context.uptime());
            Ok(key)
        };
        let local_lookup = || operators.find(context, id).map(|(key, _)| key);
        self.or_local(read, local_lookup).await
    }

    /// Fails if a revoked node may know the secrets behind a request.
    async fn check_not_exposed(&self, key: &AccessKey, session: Option<&Session>) -> Result<(), AdminError> {
        let store = self.0.store();
        match session {
            None if store.is_exposed_key(key, None).await? => Err(exposed_key_error(key.as_str())),
            Some(session) if store.is_exposed_session(session).await? => Err(exposed_session_error()),
            None | Some(_) => Ok(()),
        }
    }

    #[boxed]
    async fn call(&self, port: PortCall<'_>, request: &PortalRequest, arrival: Arrival) -> Result<Bytes, AdminError> {
        let path = request.uri.path();
        let needs_credentials = Access::of(&request.method, path) != Access::Anyone;
        let actor = if needs_credentials { self.authenticate(&port, request).await? } else { Actor::Anonymous };
        let call = Call { context: &self.0, actor, arrival, port: Some(port) };
        dispatch(&call, &request.method, path, &request.body).await
    }

    /// Identifies the sender of a request. Fails if its credentials are invalid, or if its policies deny the request.
    async fn authenticate(&self, port: &PortCall<'_>, request: &PortalRequest) -> Result<Actor, AdminError> {
        let set_actor = |actor: String| {
            if let Some(audit) = port.audit.lock().as_mut() {
                audit.set_actor(actor);
            }
        };
        match &request.visitor {
            PortalCaller::Stranger => Ok(Actor::Anonymous),
            PortalCaller::Key(principal) => {
                // A revocation or an exposure concerns the key whose secret was used, and not its user.
                let key = port.user_key().unwrap_or(principal);
                let session = port.head.and_then(|head| head.session).map(Arc::as_ref);
                set_actor(session::actor(principal, key, session));
                let caller = self.signer(request, key).await?.ok_or_else(unauthenticated_error)?;
                // A node may have been revoked between the check of the signature and the end of the body.
                if request.method != Method::GET {
                    self.check_not_exposed(key, session).await?;
                }
                let identity = port.head.and_then(|head| head.identity).map(Arc::as_ref);
                let access = match (&request.method, request.uri.path()) {
                    (&Method::GET, path) if path == routes::GetMe::PATH => AdminAccess::OwnIdentity,
                    (&Method::GET, _) => AdminAccess::Read,
                    (_, _) => AdminAccess::Change,
                };
                authorize_admin(identity, access, caller.operator).map_err(AdminError::forbidden)?;
                Ok(Actor::of_key(caller))
            }
            PortalCaller::Bearer(token) => {
                let token = tokens::find(&self.0, token).await?.ok_or_else(invalid_token_error)?;
                set_actor(format!("token {}", token.name));
                Ok(Actor::Token(token))
            }
        }
    }
}

fn exposed_key_error(id: &str) -> AdminError {
    AdminError::forbidden(format!(
        "a revoked node may know the secret of the access key {id}, so it can only read; run `trellis key rotate {id}` on a node"
    ))
}

fn exposed_session_error() -> AdminError {
    let message = "the role or the access key of this session predates the revocation of a node, so the session can only \
                   read; run `trellis role revoke` or `trellis key rotate` on a node, and obtain a new session";
    AdminError::forbidden(message)
}

/// Converts a failed authentication.
fn authentication_error(error: PortalError, audit: &mut Option<PendingRequest>) -> AdminError {
    if ["ExpiredToken", "InvalidToken"].contains(&error.code) {
        return AdminError::new(StatusCode::UNAUTHORIZED, error.message);
    }
    // The signature of such a key cannot be verified, so the caller is not told which of the causes applies.
    if error.code == "InvalidAccessKeyId" {
        let message = "the access key is disabled, has expired or does not exist; check it, or ask an operator";
        return AdminError::new(error.status, message);
    }
    if let Some((audit, key)) = audit.as_mut().zip(error.rejected_key) {
        audit.set_claimed_key(&key);
    }
    AdminError::new(error.status, error.message)
}

fn concurrent_revocation_error() -> AdminError {
    let message =
        "a node was revoked during this request, so its result is withheld; check whether the change took effect";
    AdminError::unavailable(message)
}

fn invalid_token_error() -> AdminError {
    let message = "the token is unknown or has expired; create one with `trellis token create` on a node";
    AdminError::new(StatusCode::UNAUTHORIZED, message)
}

fn redirect_to_console() -> Response<Bytes> {
    let mut response = Response::new(Bytes::new());
    *response.status_mut() = StatusCode::FOUND;
    response.headers_mut().insert(LOCATION, HeaderValue::from_static(CONSOLE));
    response
}
