//! The K2V key-value API ([`crate::store::items`]), which shares access keys, permissions, rate limits, CORS, the
//! access log and metrics with S3.
//!
//! [`route`] selects the operation, [`input`] validates its parameters and body, and [`authorization`] authorises it.
//! [`item`], [`range`] and [`batch`] call the store, and [`json`] formats the results. [`waiting`] ends polls early,
//! and [`connection`] minimises their memory.

mod authorization;
mod batch;
pub(super) mod connection;
mod input;
mod item;
mod json;
mod range;
mod revocation;
mod route;
mod search;
mod waiting;

use std::ops::Deref;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderMap, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::probes::{HEALTH_PATH, Probe, SERVING_PATH};
use super::serve::{RequestHandler, ResponseFuture, serve};
use super::{S3Server, cors};
use crate::access::rate::Metered;
use crate::auth::source::UnreadBody;
use crate::auth::{self, Service};
use crate::bucket::Caller;
use crate::http::connection::activity::Activity;
use crate::http::connection::now;
use crate::http::connection::port::Port;
use crate::http::error::{Code, S3Error};
use crate::http::raw_body::{KeepAlive, RawBody};
use crate::http::request_log::LogEntry;
use crate::http::response::{ResponseBody, ResponseContext, S3Response, respond_with};
use crate::http::uri::{Query, Target};
use crate::s3::caching;
use crate::s3::config::{RequestMetrics, S3ServerConfig};
use crate::s3::context::RequestContext;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::cors::CorsRequest;
use revocation::Grants;
use route::Route;
use waiting::Shutdown;

/// The K2V port accepts this many times the connections of the S3 port, because each waiting poll occupies one.
const CONNECTIONS_FACTOR: usize = 4;

/// The K2V API of a store. Clones share everything.
#[derive(Clone)]
pub(super) struct K2v(Arc<Shared>);

/// The state of the S3 server, with that of the K2V server.
struct Backend {
    state: Arc<ServerState>,
    grants: Grants,
}

impl Deref for Backend {
    type Target = ServerState;

    fn deref(&self) -> &ServerState {
        &self.state
    }
}

struct Shared {
    server: Arc<Backend>,
    /// The S3 server's configuration, with the limits of K2V connections.
    config: S3ServerConfig,
    /// The prefix of every path.
    prefix: &'static str,
    /// Whether the server is shutting down, so that polls must not wait.
    stopping: watch::Sender<bool>,
}

/// The result of an operation, or a poll that will return it.
enum Outcome {
    Response(S3Response),
    Poll(BoxFuture<'static, Result<S3Response, S3Error>>),
}

/// The state of a request after it has been read and authorised.
enum Progress {
    Done(Response<ResponseBody>),
    /// A poll. The future does not refer to the buffers of the connection.
    Waiting(BoxFuture<'static, Response<ResponseBody>>),
}

/// The data that is needed to build and record the response to a request.
struct Exchange {
    response_context: ResponseContext,
    raw_body: RawBody,
    started: Instant,
    is_health_check: bool,
    log_entry: Option<Box<LogEntry>>,
    metered: Option<Metered>,
    cors_headers: Option<HeaderMap>,
}

impl S3Server {
    /// Serves the K2V API on the ports until `shutdown` ends, as [`S3Server::serve`] does. When the server stops,
    /// waiting polls end within a second.
    pub async fn serve_k2v(&self, ports: Vec<Port>, shutdown: impl Future<Output = ()>) {
        let k2v = K2v::new(self, "");
        k2v.serve_with_handler(Arc::new(k2v.clone()), ports, shutdown).await;
    }
}

impl K2v {
    pub(super) fn new(server: &S3Server, prefix: &'static str) -> K2v {
        let mut config = server.state.config.clone();
        config.connections_max = config.connections_max.saturating_mul(CONNECTIONS_FACTOR);
        config.header_max_bytes = config.header_max_bytes.saturating_add(input::TOKEN_MAX_BYTES);
        K2v(Arc::new(Shared {
            server: Arc::new(Backend { state: Arc::clone(&server.state), grants: Grants::default() }),
            config,
            prefix,
            stopping: watch::Sender::new(false),
        }))
    }

    /// Serves the ports with a handler that includes this API, and ends the polls when the ports stop accepting
    /// connections. If they ended during the shutdown delay, their clients would reconnect in a tight loop.
    pub(super) async fn serve_with_handler(
        &self,
        handler: Arc<dyn RequestHandler>,
        ports: Vec<Port>,
        shutdown: impl Future<Output = ()>,
    ) {
        let shutdown = shutdown.shared();
        let end_polls = async {
            shutdown.clone().await;
            sleep(Duration::from_millis(self.config().shutdown_delay_ms)).await;
            self.0.stopping.send_replace(true);
        };
        join(serve(handler, ports, shutdown.clone()), end_polls).await;
    }

    /// Handles a request up to the point at which a poll would wait.
    async fn start(&self, request: Request<Incoming>, activity: &Activity) -> Progress {
        let (parts, incoming) = request.into_parts();
        let server = &self.0.server;
        let version = parts.version;
        let mut exchange = self.begin_exchange(&parts, incoming, activity);
        let path = parts.uri.path();
        let target = route::target(path.strip_prefix(self.0.prefix).unwrap_or(path));
        let cors_request =
            CorsRequest::from_request(&parts.method, &parts.headers).filter(|_| parts.method != Method::OPTIONS);
        let (outcome, cors_headers) = {
            let outcome = pin!(self.run(parts, &target, &mut exchange));
            let cors_headers = pin!(async { server.cors_headers(cors_request.as_ref()?, target.as_ref().ok()?).await });
            join(outcome, cors_headers).await
        };
        exchange.cors_headers = cors_headers;
        let keep_alive = exchange.raw_body.discard_remainder(version).await;
        let result = match outcome {
            Ok(Outcome::Poll(poll)) if keep_alive == KeepAlive::Reuse => {
                return Progress::Waiting(self.clone().wait(poll, Box::new(exchange)).boxed());
            }
            Ok(Outcome::Poll(poll)) => poll.await,
            Ok(Outcome::Response(response)) => Ok(response),
            Err(error) => Err(error),
        };
        let mut response = exchange.finish(result, self.config());
        if keep_alive == KeepAlive::Close {
            activity.mark_body_unread();
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(CONNECTION, close);
        }
        Progress::Done(response)
    }

    fn begin_exchange(&self, parts: &Parts, incoming: Incoming, activity: &Activity) -> Exchange {
        let config = self.config();
        let path = parts.uri.path();
        let mut raw_body = RawBody::new(incoming, parts, activity);
        raw_body.details.peer = parts.extensions.get().copied().unwrap_or_default();
        let is_health_check = [HEALTH_PATH, SERVING_PATH].contains(&path) && Probe::from_request(parts).is_some();
        let log = config.log_request.clone().filter(|_| !is_health_check);
        let logged_path = path.strip_prefix(self.0.prefix).unwrap_or(path);
        Exchange {
            response_context: ResponseContext {
                method: parts.method.clone(),
                resource: path.to_owned(),
                request_id: self.0.server.request_id(),
                details: raw_body.details.clone(),
            },
            log_entry: log
                .map(|log| Box::new(LogEntry::begin(parts, logged_path, (config.clock)(), raw_body.clone(), log))),
            raw_body,
            started: now(),
            is_health_check,
            metered: None,
            cors_headers: None,
        }
    }

    /// Authenticates a request and runs its operation.
    async fn run(
        &self,
        parts: Parts,
        target: &Result<Target, S3Error>,
        exchange: &mut Exchange,
    ) -> Result<Outcome, S3Error> {
        let server = &self.0.server;
        let config = self.config();
        let raw_body = &exchange.raw_body;
        if exchange.is_health_check {
            let probe = Probe::from_request(&parts).unwrap_or(Probe::Readiness);
            return Ok(Outcome::Response(server.probe_response(probe).await));
        }
        if parts.method == Method::OPTIONS {
            return server.preflight(&parts, target.clone()).await.map(Outcome::Response);
        }
        let query = Query::parse(parts.uri.query().unwrap_or_default())?;
        let target = target.clone()?;
        let record_caller = |caller: &Caller| {
            if config.log_request.is_some() {
                raw_body.details.record_request(&target, caller);
            }
        };
        record_caller(&Caller::Anonymous);
        if let Some(bucket) = target.bucket() {
            server.store.prefetch_bucket(bucket);
        }
        let now = (config.clock)();
        let identity =
            auth::authenticate(&parts, &query, parts.uri.path(), Service::K2v, &config.region, now, |key, token| {
                server.verifier(key, token)
            })
            .await?;
        if identity.caller == Caller::Anonymous {
            let message = "K2V does not allow anonymous access. Sign the request for the service \"k2v\".";
            return Err(S3Error::with(Code::AccessDenied, message));
        }
        record_caller(&identity.caller);
        let credential = identity.credential.as_ref();
        raw_body.details.record_signer(credential, identity.session.as_ref());
        let parent = server.rate_limit_parent(&identity.caller, credential).await?;
        let rate_limited_caller = parent.as_ref().unwrap_or(&identity.caller);
        exchange.metered = config.rates.admit(rate_limited_caller, credential, &parts.headers, raw_body).await?;
        let route = Route::from_request(&parts.method, &target, &query)?;
        raw_body.details.record_operation(route.operation().name);
        raw_body.open_account(rate_limited_caller, route.operation().name);
        let request = S3Request {
            context: RequestContext::new(route.operation(), parts.extensions.get(), now),
            target,
            query,
            headers: parts.headers,
            caller: identity.caller,
            credential: identity.credential,
            identity: identity.identity,
            body: UnreadBody {
                raw_body: raw_body.clone(),
                payload: identity.payload,
                idle_timeout: Duration::from_millis(config.body_idle_timeout_ms),
            },
        };
        dispatch(server, route, request, &self.0.stopping).await
    }

    async fn wait(
        self,
        poll: BoxFuture<'static, Result<S3Response, S3Error>>,
        exchange: Box<Exchange>,
    ) -> Response<ResponseBody> {
        exchange.finish(poll.await, self.config())
    }
}

/// Starts the handler of an operation. Each is boxed, so that a request takes only the memory of its own handler.
fn dispatch<'a>(
    server: &'a Arc<Backend>,
    route: Route,
    request: S3Request,
    stopping: &watch::Sender<bool>,
) -> BoxFuture<'a, Result<Outcome, S3Error>> {
    match route {
        Route::ReadItem => Box::pin(item::read(server, request)),
        Route::PollItem => Box::pin(item::poll(server, request, Shutdown(stopping.subscribe()))),
        Route::InsertItem => Box::pin(item::insert(server, request)),
        Route::DeleteItem => Box::pin(item::delete(server, request)),
        Route::ReadIndex => Box::pin(range::read_index(server, request)),
        Route::PollRange => Box::pin(range::poll(server, request, Shutdown(stopping.subscribe()))),
        Route::InsertBatch => Box::pin(batch::insert(server, request)),
        Route::ReadBatch => Box::pin(batch::read(server, request)),
        Route::DeleteBatch => Box::pin(batch::delete(server, request)),
    }
}

impl Exchange {
    fn finish(self, result: Result<S3Response, S3Error>, config: &S3ServerConfig) -> Response<ResponseBody> {
        let result = result.map_err(json::with_k2v_code).map(|response| match self.metered {
            Some(metered) => metered.pace(response),
            None => response,
        });
        let format_error =
            |error, response_context: &ResponseContext| json::error(&error, response_context, config.reported_region());
        let response = respond_with(result, self.response_context, format_error);
        let mut response = self.raw_body.charge_response(response);
        if self.raw_body.details.has_cors() == Some(true) {
            cors::vary_by_origin(response.headers_mut());
        }
        response.headers_mut().extend(self.cors_headers.into_iter().flatten());
        if !self.is_health_check {
            caching::vary_by_authorization(response.headers_mut());
            (config.served)(RequestMetrics::new(&self.raw_body, &response, self.started));
        }
        match self.log_entry {
            Some(log_entry) => log_entry.attach_to(response),
            None => response,
        }
    }
}

impl RequestHandler for K2v {
    fn config(&self) -> &S3ServerConfig {
        &self.0.config
    }

    fn respond_to<'a>(&'a self, request: Request<Incoming>, activity: &'a Activity) -> ResponseFuture<'a> {
        Box::pin(async move {
            let progress = Box::pin(self.start(request, activity)).await;
            match progress {
                Progress::Done(response) => response,
                Progress::Waiting(response) => response.await,
            }
        })
    }

    fn as_k2v(&self) -> Option<&K2v> {
        Some(self)
    }
}
