//! Health probes and the other paths below `/minio/`, which share the S3 port with buckets.

use std::time::Duration;

use hyper::header::{AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, USER_AGENT};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};

use crate::bucket::BucketName;
use crate::error::StoreError;
use crate::http::error::S3Error;
use crate::http::response::{Content, S3Response};
use crate::http::uri;
use crate::routing::minio::Service;
use crate::s3::config::Health;
use crate::s3::server::ServerState;

pub(super) const HEALTH_PATH: &str = "/health";
pub(super) const SERVING_PATH: &str = "/health/serving";
/// The bucket that takes precedence over the paths of MinIO's probes, if it exists.
const MINIO_BUCKET: &str = "minio";
/// Looking up a bucket needs a quorum, but a probe must get a response without one. Kubernetes allows 1 s by default.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Probe {
    /// Whether the process responds. A restart does not help a node that has no quorum.
    Liveness,
    /// Whether the node can serve all requests.
    Readiness,
    /// Whether the node can serve some requests, and should therefore stay in a load balancer's pool.
    Serving,
    /// Whether no problem is known, for uptime monitors.
    Strict,
}

impl Probe {
    /// The probe with this method and path. A signed request refers to a bucket or an object instead.
    pub(super) fn from_request(request: &Parts) -> Option<Probe> {
        let path = request.uri.path();
        let probe = match path {
            "/health/live" | "/minio/health/live" => Probe::Liveness,
            SERVING_PATH => Probe::Serving,
            "/health/strict" => Probe::Strict,
            HEALTH_PATH | "/health/ready" | "/minio/health/ready" => Probe::Readiness,
            "/minio/health/cluster" | "/minio/health/cluster/read" => Probe::Readiness,
            _ => return None,
        };
        // `HEAD /health` is HeadBucket.
        let is_read = request.method == Method::GET || (request.method == Method::HEAD && path != HEALTH_PATH);
        let is_signed = request.headers.contains_key(AUTHORIZATION) || request.uri.query().is_some();
        (is_read && !is_signed).then_some(probe)
    }
}

impl ServerState {
    /// The probe that a request asks for; `None` if the request addresses an existing bucket. The host name alone does
    /// not show that, because a node's own name can also be below the domain for virtual-hosted buckets.
    pub(super) async fn probe(&self, parts: &Parts) -> Option<Probe> {
        let probe = Probe::from_request(parts)?;
        (!Box::pin(self.is_in_bucket(probe, parts)).await).then_some(probe)
    }

    async fn is_in_bucket(&self, probe: Probe, parts: &Parts) -> bool {
        match uri::bucket_in_host(self.host(parts), self.config.domain.as_deref()) {
            Some(name) if probe != Probe::Readiness => self.has_bucket_in_time(&name).await,
            Some(name) => self.has_bucket(&name).await,
            // These paths never address a bucket. Otherwise any access key could disable the probes by creating a
            // bucket named `health`.
            None if parts.uri.path().starts_with(HEALTH_PATH) => false,
            None => self.has_bucket_in_time(MINIO_BUCKET).await,
        }
    }

    /// Rejects a request for a path of one of MinIO's APIs, unless it addresses an object in an existing bucket.
    pub(super) async fn reject_minio_service(&self, service: &Service, parts: &Parts) -> Result<(), S3Error> {
        let contains = |name: HeaderName, text: &str| {
            let value = parts.headers.get(name).and_then(|value| value.to_str().ok());
            value.is_some_and(|value| value.contains(text))
        };
        // An admin client signs for an empty region. Its request must not be stored as an object in a bucket named
        // `minio`, which would report success.
        let is_admin_client = contains(AUTHORIZATION, "//s3/aws4_request") || contains(USER_AGENT, "madmin");
        let bucket = uri::bucket_in_host(self.host(parts), self.config.domain.as_deref());
        let is_missing = match BucketName::parse(bucket.as_deref().unwrap_or(MINIO_BUCKET)) {
            Ok(name) => matches!(self.store.bucket(&name).await, Err(StoreError::NoSuchBucket)),
            Err(_) => true,
        };
        if is_missing || (is_admin_client && bucket.is_none()) { Err(service.error()) } else { Ok(()) }
    }

    async fn has_bucket_in_time(&self, name: &str) -> bool {
        tokio::time::timeout(LOOKUP_TIMEOUT, self.has_bucket(name)).await == Ok(true)
    }

    async fn has_bucket(&self, name: &str) -> bool {
        match BucketName::parse(name) {
            Ok(name) => self.store.bucket(&name).await.is_ok(),
            Err(_) => false,
        }
    }

    pub(super) async fn probe_response(&self, probe: Probe) -> S3Response {
        let health = match probe {
            Probe::Liveness => Health::Well("{\"alive\":true}\n".to_owned()),
            Probe::Readiness => (self.config.health)().await,
            Probe::Serving => self.serving_check.get().unwrap_or(&self.config.health)().await,
            Probe::Strict => self.strict_check.get().unwrap_or(&self.config.health)().await,
        };
        let (status, text) = match health {
            Health::Well(text) => (StatusCode::OK, text),
            Health::Unwell(text) => (StatusCode::SERVICE_UNAVAILABLE, text),
        };
        S3Response {
            status,
            headers: HeaderMap::from_iter([
                (CONTENT_TYPE, HeaderValue::from_static("application/json")),
                (CACHE_CONTROL, HeaderValue::from_static("no-store")),
            ]),
            content: Content::Short(text.into()),
        }
    }
}
