//! The configuration of an S3 server, including its callbacks into the embedding application.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::Response;
use hyper::body::Body as _;
use hyper::header::CONTENT_LENGTH;
use tokio::time::Instant;

use crate::access::rate::Rates;
use crate::auth::region;
use crate::http::clock::{self, WallTime};
use crate::http::connection::now;
use crate::http::connection::proxy::Proxies;
use crate::http::raw_body::RawBody;
use crate::http::request_log::RequestRecord;
use crate::http::response::ResponseBody;
use crate::settings::encryption::Defaults;

/// The configuration of an S3 server.
#[derive(Clone)]
pub struct S3ServerConfig {
    /// The region that requests must be signed for, or [`ANY_REGION`](crate::front::ANY_REGION).
    pub region: String,
    /// The base domain for virtual-hosted-style requests, without a leading dot, in addition to `localhost` and
    /// `s3.localhost`. Path-style requests always work.
    pub domain: Option<String>,
    /// A prefix of every path, such as `/s3`, if S3 is served as part of a larger site. Signatures cover the prefix. It
    /// disables virtual-hosted-style requests.
    pub prefix: Option<String>,
    /// The proxies that are trusted to report the client's address.
    pub proxies: Proxies,
    /// The maximum number of connections per listener. Beyond it, the longest-idle connections are closed.
    pub connections_max: usize,
    /// The maximum size of a request's headers.
    pub header_max_bytes: usize,
    /// The maximum size of an XML request body.
    pub xml_max_bytes: u64,
    /// The timeout for receiving a request's headers.
    pub header_read_timeout_ms: u64,
    /// How long a client may send nothing in the middle of a body.
    pub body_idle_timeout_ms: u64,
    /// How long a connection may be idle between requests.
    ///
    /// A request is lost if it is sent just as the server closes the connection, so the client should close first. This
    /// timeout must therefore exceed those of clients and proxies: 60 s for .NET and AWS load balancers, 90 s for Go,
    /// and 120 s for older .NET and Caddy.
    pub idle_timeout_ms: u64,
    /// How long a copy or a multipart completion may run before its response starts, with white space that keeps the
    /// connection alive. As on AWS, a later error is reported in the body of the `200` response. The response starts
    /// later if its headers are not known yet.
    pub early_response_ms: u64,
    /// The encryption of objects for which neither the request nor the bucket specifies one.
    pub default_encryption: Option<Defaults>,
    /// Whether SSE-C keys are accepted from other machines without TLS, which exposes them to eavesdropping.
    pub customer_keys_over_http: bool,
    /// How long the server keeps serving after shutdown starts, while [`health`](Self::health) already reports it as
    /// unhealthy.
    pub shutdown_delay_ms: u64,
    /// How long requests in progress may take to finish at shutdown.
    pub shutdown_grace_ms: u64,
    /// How many keys of one DeleteObjects request are deleted concurrently.
    pub delete_parallelism: usize,
    /// The rate limits and the recent usage of access keys.
    pub rates: Arc<Rates>,
    /// The names of the configured webhooks, to which buckets can send event notifications.
    pub webhooks: Vec<String>,
    /// The wall clock that signatures are compared with.
    pub clock: Arc<dyn Fn() -> WallTime + Send + Sync>,
    /// Supplies the result of `GET /health` and the other readiness probes.
    pub health: Arc<dyn Fn() -> HealthFuture + Send + Sync>,
    /// Called for every request except health probes, when its response starts.
    pub served: Arc<dyn Fn(RequestMetrics) + Send + Sync>,
    /// Called with the access log record of each such request, when its response has been sent completely.
    pub log_request: Option<Arc<dyn Fn(RequestRecord) + Send + Sync>>,
    /// A runtime, with timers enabled, that sends large HTTP/1 bodies so that they do not delay other requests.
    pub downloads: Option<tokio::runtime::Handle>,
}

impl S3ServerConfig {
    /// The region that responses name.
    pub fn reported_region(&self) -> &str {
        region::reported_region(&self.region)
    }
}

impl Default for S3ServerConfig {
    fn default() -> S3ServerConfig {
        S3ServerConfig {
            region: "us-east-1".to_owned(),
            domain: None,
            prefix: None,
            proxies: Proxies::default(),
            connections_max: 4096,
            header_max_bytes: 64 << 10,
            xml_max_bytes: 4 << 20,
            header_read_timeout_ms: 30_000,
            body_idle_timeout_ms: 60_000,
            idle_timeout_ms: 180_000,
            early_response_ms: 2_000,
            default_encryption: None,
            customer_keys_over_http: false,
            shutdown_delay_ms: 0,
            // The service and the Compose files allow 60 s, which must also cover closing the store.
            shutdown_grace_ms: 45_000,
            // A replica with a slow disk rejects requests once 64 are waiting, and other clients need some of these places.
            delete_parallelism: 32,
            rates: Arc::default(),
            webhooks: Vec::new(),
            clock: Arc::new(clock::system),
            health: Arc::new(|| Box::pin(std::future::ready(Health::Well("{\"serving\":true}\n".to_owned())))),
            served: Arc::new(|_| {}),
            log_request: None,
            downloads: None,
        }
    }
}

/// The metrics of a request whose response has started. The response body may still be in transit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestMetrics {
    /// The name of the S3 operation, or `none` if the request was rejected before it was routed.
    pub operation: &'static str,
    /// The HTTP status of the response.
    pub status: u16,
    /// The time from the request's headers to the response's headers.
    pub took: Duration,
    /// The bytes of the request body that were received in that time.
    pub received_bytes: u64,
    /// The declared length of the response body, or 0 if it is not known yet.
    pub sent_bytes: u64,
}

impl RequestMetrics {
    /// The metrics of a request that started at `started`.
    pub(crate) fn new(raw_body: &RawBody, response: &Response<ResponseBody>, started: Instant) -> RequestMetrics {
        // A streamed body has no size hint, but its `Content-Length` gives the length.
        let declared = || response.headers().get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok();
        let sent_bytes = response.body().size_hint().exact().or_else(declared);
        RequestMetrics {
            operation: raw_body.details.operation_name(),
            status: response.status().as_u16(),
            took: now().saturating_duration_since(started),
            received_bytes: raw_body.received_bytes(),
            sent_bytes: sent_bytes.unwrap_or_default(),
        }
    }
}

/// What [`S3ServerConfig::health`] returns.
pub type HealthFuture = Pin<Box<dyn Future<Output = Health> + Send>>;

/// The health of the node behind the server, with details in JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    /// The node can serve requests; the probe returns `200`.
    Well(String),
    /// The node cannot serve requests; the probe returns `503`.
    Unwell(String),
}
