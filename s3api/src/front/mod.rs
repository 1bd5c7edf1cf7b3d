//! The HTTP servers for S3, K2V, websites and the admin port, on top of an [`ObjectStore`].
//!
//! An S3 request gets an ID and then passes through three stages. `auth` identifies the caller. `routing` selects the
//! operation and rejects unsupported features. A handler in `s3/ops` parses the remaining input, calls the store and
//! builds the response. The request body is not read until the handler needs it.

mod closing;
mod cors;
pub mod document;
pub mod fuzzing;
mod k2v;
pub mod portal;
mod probes;
mod protocol;
pub mod query_protocol;
mod serve;
mod unknown_domain;
pub mod website;

pub use crate::auth::region::{ANY_REGION, reported_region};
pub use crate::http::clock::WallTime;
pub use crate::http::connection::yielding::record_small_request;
pub use crate::http::request_log::RequestRecord;
pub use crate::routing::operation::{Handler, Operation, Scope, Support};
pub use crate::routing::surface::surface;
pub use crate::routing::table::TABLE;
pub use crate::s3::changes::{BucketChange, ChangeLog};
pub use crate::s3::config::{Health, HealthFuture, RequestMetrics, S3ServerConfig};

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONNECTION, HOST, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response};

use crate::auth;
use crate::auth::source::UnreadBody;
use crate::bucket::Caller;
use crate::http::connection::activity::Activity;
use crate::http::connection::now;
use crate::http::delayed;
use crate::http::error::{Code, S3Error};
use crate::http::raw_body::{KeepAlive, RawBody};
use crate::http::request_log::LogEntry;
use crate::http::response::{ResponseBody, ResponseContext, S3Response, respond};
use crate::http::uri::{self, Query, Target};
use crate::reads::offline::{self, Offline};
use crate::reads::tentative;
use crate::routing::minio;
use crate::s3::caching;
use crate::s3::changes;
use crate::s3::consistency;
use crate::s3::context::RequestContext;
use crate::s3::ops;
use crate::s3::request::{self, S3Request};
use crate::s3::server::ServerState;
use crate::settings::cors::CorsRequest;
use crate::store::ObjectStore;
use crate::store::reservation::Reservation;
use crate::task_context::TaskContext;
use probes::Probe;

/// An S3 server for a store. Clones share all state.
#[derive(Clone)]
pub struct S3Server {
    state: Arc<ServerState>,
}

impl S3Server {
    /// Creates a server for `store`.
    pub fn new(store: Arc<dyn ObjectStore>, config: S3ServerConfig) -> S3Server {
        let state = Arc::new(ServerState::new(store, config));
        S3Server { state }
    }

    /// Sets the function that supplies the result of `GET /health/serving`: whether the server can serve at least some
    /// requests. Without one, that probe uses [`S3ServerConfig::health`]. Only the first call has an effect.
    #[must_use]
    pub fn with_serving_check(self, check: Arc<dyn Fn() -> HealthFuture + Send + Sync>) -> S3Server {
        self.state.serving_check.get_or_init(|| check);
        self
    }

    /// Like [`S3Server::with_serving_check`], for `GET /health/strict`: whether no problem of any severity is known.
    #[must_use]
    pub fn with_strict_check(self, check: Arc<dyn Fn() -> HealthFuture + Send + Sync>) -> S3Server {
        self.state.strict_check.get_or_init(|| check);
        self
    }

    /// Sets the callback for requests that change a bucket. Only the first call has an effect.
    #[must_use]
    pub fn with_change_log(self, log: ChangeLog) -> S3Server {
        self.state.change_log.get_or_init(|| log);
        self
    }
}

impl ServerState {
    /// Handles one request. Its future is allocated and copied for every request, so rare branches are boxed.
    async fn handle(self: &Arc<Self>, request: Request<Incoming>, activity: &Activity) -> Response<ResponseBody> {
        let (mut parts, incoming) = request.into_parts();
        let mut raw_body = RawBody::new(incoming, &parts, activity);
        raw_body.details.peer = parts.extensions.get().copied().unwrap_or_default();
        let request_id = self.request_id();
        raw_body.details.request_id = request_id.as_str().into();
        let response_context = ResponseContext {
            method: parts.method.clone(),
            resource: parts.uri.path().to_owned(),
            request_id,
            details: raw_body.details.clone(),
        };
        let version = parts.version;
        let is_signed_read = parts.method.is_safe() && parts.headers.contains_key(AUTHORIZATION);
        let started = now();
        let probe = self.probe(&parts).await;
        let is_health_check = probe.is_some();
        let log_entry = (!is_health_check).then(|| self.begin_log_entry(&parts, &raw_body)).flatten();
        let cors_request =
            CorsRequest::from_request(&parts.method, &parts.headers).filter(|_| parts.method != Method::OPTIONS);
        let cors_request =
            cors_request.and_then(|cors_request| Some(Box::new((cors_request, self.target(&parts).ok()?))));
        // The host is needed for the CORS headers of an error that occurs before the bucket is known.
        let host = parts.headers.get(HOST).cloned();
        let (mut result, cors_headers) = {
            let response = pin!(self.dispatch(probe, &mut parts, &raw_body));
            match cors_request.as_deref() {
                None => (response.await, None),
                // The lookup runs concurrently, so that an unreachable store does not cause two successive timeouts.
                Some((request, target)) => Box::pin(join(response, self.cors_headers(request, target))).await,
            }
        };
        if let Err(error) = &mut result {
            let host = host.as_ref().and_then(|host| host.to_str().ok()).or(parts.uri.host());
            Box::pin(self.explain_addressing(error, host.unwrap_or_default())).await;
        }
        let keep_alive = raw_body.discard_remainder(version).await;
        let has_cors = match (raw_body.details.has_cors(), &result) {
            (None, Err(error)) => Box::pin(self.has_cors_after_error(error, parts.uri.clone(), host)).await,
            (has_cors, _) => has_cors.unwrap_or(false),
        };
        let mut response = raw_body.charge_response(respond(result, response_context));
        if has_cors {
            cors::vary_by_origin(response.headers_mut());
        }
        if let Some(cors_headers) = cors_headers {
            response.headers_mut().extend(cors_headers);
        }
        if is_signed_read {
            caching::vary_by_authorization(response.headers_mut());
        }
        if !is_health_check {
            (self.config.served)(RequestMetrics::new(&raw_body, &response, started));
        }
        if keep_alive == KeepAlive::Close {
            activity.mark_body_unread();
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        match log_entry {
            Some(log_entry) => log_entry.attach_to(response),
            None => response,
        }
    }

    async fn dispatch(
        self: &Arc<Self>,
        probe: Option<Probe>,
        parts: &mut Parts,
        raw_body: &RawBody,
    ) -> Result<S3Response, S3Error> {
        if let Some(probe) = probe {
            return Ok(self.probe_response(probe).await);
        }
        if parts.method == Method::OPTIONS {
            let target = self.target(parts);
            let bucket_names = target.as_ref().ok().and_then(Target::bucket).cloned();
            let preflight = Box::pin(self.preflight(parts, target));
            return Box::pin(offline::scope(bucket_names.into_iter().collect(), preflight)).await;
        }
        if let Some(service) = minio::service(parts.uri.path()) {
            Box::pin(self.reject_minio_service(service, parts)).await?;
        }
        let query = Query::parse(parts.uri.query().unwrap_or_default())?;
        let target = self.target(parts)?;
        if target == Target::Service {
            if let Some(call) = query_protocol::Call::new(self, parts, &query, raw_body) {
                return Ok(Box::pin(call.respond()).await);
            }
            Box::pin(self.check_service_request(&parts.method, host(parts), &query)).await?;
        } else if let Target::Bucket(bucket) = &target {
            Box::pin(self.check_bucket_request(parts, bucket, &query)).await?;
        }
        minio::check_event_stream(&target, &query)?;
        let begin_change = |log| changes::PendingChange::begin(log, parts, &target, &query, &raw_body.details);
        let change = self.change_log.get().and_then(begin_change).map(Box::new);
        let is_read = [Method::GET, Method::HEAD].contains(&parts.method);
        let context = task_context_for(parts, &target, &query);
        let result = {
            let serve = pin!(self.serve(parts, target, query, raw_body));
            context.scope(tentative::attempt(is_read, serve)).await
        };
        let result = match result {
            Some(result) => result,
            None => Box::pin(self.serve_again(parts, raw_body)).await,
        };
        if let Some(mut change) = change {
            change.record_result(&result);
        }
        result
    }

    /// Repeats a request whose [tentative] attempt has been abandoned.
    async fn serve_again(self: &Arc<Self>, parts: &mut Parts, raw_body: &RawBody) -> Result<S3Response, S3Error> {
        raw_body.details.reset();
        let query = Query::parse(parts.uri.query().unwrap_or_default())?;
        let target = self.target(parts)?;
        let context = task_context_for(parts, &target, &query);
        context.scope(self.serve(parts, target, query, raw_body)).await
    }

    /// Authenticates, rate-limits, routes and runs a request, and records its details for the access log and metrics.
    async fn serve(
        self: &Arc<Self>,
        parts: &mut Parts,
        target: Target,
        query: Query,
        raw_body: &RawBody,
    ) -> Result<S3Response, S3Error> {
        let had_unsigned_acl = ops::compatibility::take_unsigned_acl(&mut parts.headers, &query);
        let path = uri::full_path(self.path(parts), self.host(parts), self.config.domain.as_deref());
        let now = (self.config.clock)();
        let is_logged = self.config.log_request.is_some() || changes::is_change(&parts.method, &target);
        let record_caller = |caller: &Caller| {
            if is_logged {
                raw_body.details.record_request(&target, caller);
            }
        };
        record_caller(&Caller::Anonymous);
        if let Some(bucket) = target.bucket() {
            self.store.prefetch_bucket(bucket);
        }
        let identity =
            auth::authenticate(parts, &query, &path, auth::Service::S3, &self.config.region, now, |key, token| {
                offline::mark_signed();
                self.verifier(key, token)
            })
            .await?;
        record_caller(&identity.caller);
        let credential = identity.credential.as_ref();
        raw_body.details.record_signer(credential, identity.session.as_ref());
        let parent = self.rate_limit_parent(&identity.caller, credential).await?;
        let metered = self
            .config
            .rates
            .admit(parent.as_ref().unwrap_or(&identity.caller), credential, &parts.headers, raw_body)
            .await?;
        // Only a request that may have to be repeated pays for a copy of its headers.
        let headers =
            if tentative::end_if_unused() { parts.headers.clone() } else { std::mem::take(&mut parts.headers) };
        let mut headers = request::with_query_headers(headers, &query)?;
        // The response to a POST can have the object's URL, and HTTP/2 has the host only in the request's target.
        if parts.method == Method::POST
            && let Some(authority) = parts.uri.authority()
            && let Ok(host) = HeaderValue::from_str(authority.as_str())
        {
            headers.entry(HOST).or_insert(host);
        }
        let operation = Operation::from_request(&parts.method, &target, &query, &headers)?;
        raw_body.details.record_operation(operation.name);
        raw_body.open_account(parent.as_ref().unwrap_or(&identity.caller), operation.name);
        let context = RequestContext::new(operation, parts.extensions.get(), now);
        if identity.caller == Caller::Anonymous && operation.support == Support::Refused && !operation.is_form() {
            return Err(Code::AccessDenied.into());
        }
        let idle_timeout = Duration::from_millis(self.config.body_idle_timeout_ms);
        let body = UnreadBody { raw_body: raw_body.clone(), payload: identity.payload, idle_timeout };
        let request = S3Request {
            target,
            query,
            headers,
            caller: identity.caller,
            credential: identity.credential,
            identity: identity.identity,
            body,
            context,
        };
        if had_unsigned_acl {
            Box::pin(ops::compatibility::check_unsigned_acl(self, &request)).await?;
        }
        if !may_be_slow(operation) {
            let response = ops::run(self, operation, request).await?;
            return Ok(match metered {
                Some(metered) => metered.pace(response),
                None => response,
            });
        }
        let server = Arc::clone(self);
        let wait = Duration::from_millis(self.config.early_response_ms);
        Box::pin(delayed::respond(wait, |early_response| {
            // The operation can outlive this call, so it has its own task context.
            let context = TaskContext {
                early_response: Some(early_response),
                reservation: Some(Reservation::default()),
                ..TaskContext::default()
            };
            Box::pin(context.scope(async move { ops::run(&server, operation, request).await }))
        }))
        .await
    }

    /// Starts the request's access log entry, if the log is enabled.
    fn begin_log_entry(&self, parts: &Parts, raw_body: &RawBody) -> Option<LogEntry> {
        let log = Arc::clone(self.config.log_request.as_ref()?);
        let path = uri::full_path(self.path(parts), self.host(parts), self.config.domain.as_deref());
        let now = (self.config.clock)();
        Some(LogEntry::begin(parts, &path, now, raw_body.clone(), log))
    }

    /// The service, bucket or object that the request addresses.
    fn target(&self, parts: &Parts) -> Result<Target, S3Error> {
        Target::parse(self.path(parts), self.host(parts), self.config.domain.as_deref())
    }

    /// The request's path without the configured prefix.
    fn path<'p>(&self, parts: &'p Parts) -> &'p str {
        let path = parts.uri.path();
        let stripped = self.config.prefix.as_deref().and_then(|prefix| path.strip_prefix(prefix));
        stripped.map_or(path, |stripped| if stripped.is_empty() { "/" } else { stripped })
    }

    /// The request's host, or an empty string if virtual-hosted-style requests are disabled.
    fn host<'p>(&self, parts: &'p Parts) -> &'p str {
        match self.config.prefix {
            Some(_) => "",
            None => host(parts),
        }
    }
}

fn task_context_for(parts: &Parts, target: &Target, query: &Query) -> TaskContext {
    let bucket_names = consistency::offline_bucket(parts, target, query);
    TaskContext { offline: Offline::for_buckets(bucket_names.into_iter().collect()), ..TaskContext::default() }
}

/// The host that the request names.
pub(crate) fn host(parts: &Parts) -> &str {
    let host = parts.headers.get(HOST).and_then(|host| host.to_str().ok());
    host.or(parts.uri.host()).unwrap_or_default()
}

impl fmt::Debug for S3Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3Server").field("region", &self.state.config.region).finish_non_exhaustive()
    }
}

/// Whether the operation can be slow, and SDKs check the body of its `200` response for an error.
fn may_be_slow(operation: &Operation) -> bool {
    use Handler::{CompleteMultipartUpload, CopyObject, UploadPartCopy};
    [CompleteMultipartUpload, CopyObject, UploadPartCopy]
        .into_iter()
        .any(|handler| operation.support == Support::Full(handler))
}
