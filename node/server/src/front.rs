//! The client-facing listeners of a node: S3, K2V, websites and the admin port.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use serde::Serialize;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use trellis_admin::metrics::Metrics;
use trellis_admin::{AdminContext, AdminPages, Endpoints, Verdict};
use trellis_env::Env;
use trellis_env::audit::Via;
use trellis_s3api::front::{Health, RequestMetrics, S3Server, S3ServerConfig, WallTime};
use trellis_s3api::port::Port;
use trellis_s3api::portal::Portal;
use trellis_s3api::tls::Certificates;
use trellis_store::ClusterStore;

/// Adds the node's clock, health check and metrics to the configuration of the S3 server.
pub(crate) fn configure(config: S3ServerConfig, env: &Env, context: &AdminContext, metrics: Metrics) -> S3ServerConfig {
    let clock = env.clock.clone();
    let context = context.clone();
    S3ServerConfig {
        clock: Arc::new(move || WallTime::from_seconds((clock.wall_us() / 1_000_000).cast_signed())),
        health: Arc::new(move || Box::pin(health(context.clone()))),
        served: Arc::new(move |request| metrics.record(request)),
        downloads: super::runtime::downloads(),
        ..config
    }
}

/// Adds the requests of a server to the node's traffic history. A response for which `is_expected` holds is not an error
/// there. The metrics always record the real status.
fn with_traffic_history(
    config: &S3ServerConfig,
    context: &AdminContext,
    is_expected: fn(&RequestMetrics) -> bool,
) -> S3ServerConfig {
    let context = context.clone();
    let record_metrics = config.served.clone();
    let on_request = move |request: RequestMetrics| {
        let status = if is_expected(&request) { 200 } else { request.status };
        let traffic = &context.coordinator().replica.traffic;
        traffic.record(context.now_ms(), &RequestMetrics { status, ..request });
        record_metrics(request);
    };
    S3ServerConfig { served: Arc::new(on_request), ..config.clone() }
}

/// Whether a response is the negative result of a check that the console makes: whether an object exists or is public,
/// or whether an optional setting is present. S3 has no way to report such a result without an error status.
fn is_console_check(request: &RequestMetrics) -> bool {
    matches!(
        (request.operation, request.status),
        ("HeadObject", 403 | 404) | ("GetBucketEncryption" | "GetObjectLockConfiguration" | "GetObjectRetention", 404)
    )
}

async fn health(context: AdminContext) -> Health {
    let report = context.health_report().await;
    probe_result(report.serving, &report)
}

async fn serving_health(context: AdminContext) -> Health {
    let report = context.serving_report().await;
    probe_result(report.serving, &report)
}

async fn strict_health(context: AdminContext) -> Health {
    let state = context.recent_verdict().await;
    probe_result(state == Verdict::Healthy, &serde_json::json!({ "state": state }))
}

fn probe_result(is_serving: bool, report: &impl Serialize) -> Health {
    let mut json = serde_json::to_string(report).expect("a health report has only string keys");
    json.push('\n');
    if is_serving { Health::Well(json) } else { Health::Unwell(json) }
}

/// The listeners for clients.
pub struct Ports {
    /// The S3 listener.
    pub s3: Port,
    /// The additional S3 listener for TLS, if there is one.
    pub https: Option<Port>,
    /// The K2V listener, if there is one.
    pub k2v: Option<Port>,
    /// The website listener, if there is one.
    pub websites: Option<Port>,
    /// The listener for the console and the admin API, if there is one.
    pub admin: Option<AdminPort>,
    /// The domain of websites: a bucket is served at `BUCKET.DOMAIN`.
    pub domain: Option<String>,
    /// The TLS certificates of the listeners. Their files are watched for changes.
    pub certificates: Option<Certificates>,
}

impl Ports {
    /// The settings for a client on this machine.
    pub(crate) fn endpoints(&self, region: &str) -> Endpoints {
        Endpoints { s3: plain_url(&self.s3), k2v: self.k2v.as_ref().map(plain_url), region: region.to_owned() }
    }

    /// The URL of a bucket's website, with `{bucket}` in place of its name. `None` if websites are not served.
    pub(crate) fn website_url(&self) -> Option<String> {
        let listener = self.websites.as_ref()?.url();
        let (scheme, address) = listener.split_once("://")?;
        let port = match (scheme, address.rsplit_once(':')?.1) {
            ("http", "80") | ("https", "443") => String::new(),
            (_, port) => format!(":{port}"),
        };
        // Browsers reject a wildcard certificate directly below `localhost`.
        let local = if scheme == "https" { "s3.localhost" } else { "localhost" };
        let domain = self.domain.as_deref().unwrap_or(local);
        Some(format!("{scheme}://{{bucket}}.{domain}{port}/"))
    }
}

/// The port of the console and the admin API.
pub struct AdminPort {
    port: Port,
    /// The URL for clients on this machine.
    pub url: String,
}

impl AdminPort {
    /// Wraps a listener, with TLS if there are certificates.
    pub fn new(listener: TcpListener, certificates: Option<Certificates>) -> Self {
        let scheme = if certificates.is_some() { "https" } else { "http" };
        let url = url(scheme, &listener);
        let port = Port::new(listener, certificates);
        AdminPort { port, url }
    }
}

/// The URL at which clients on this machine reach a listener.
pub(crate) fn url(scheme: &str, listener: &TcpListener) -> String {
    local_url(scheme, local_address(listener))
}

fn local_url(scheme: &str, mut address: SocketAddr) -> String {
    if address.ip().is_unspecified() {
        address.set_ip(match address.ip() {
            IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::LOCALHOST),
            IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::LOCALHOST),
        });
    }
    format!("{scheme}://{address}")
}

/// The URL of a port for plain HTTP, which this machine may use even if the port has certificates.
fn plain_url(port: &Port) -> String {
    let url = port.url();
    let address = url.split_once("://").and_then(|(_, address)| address.parse().ok());
    address.map_or(url, |address| local_url("http", address))
}

pub(crate) fn local_address(listener: &TcpListener) -> SocketAddr {
    listener.local_addr().expect("a listening socket has an address")
}

/// A handle to the task that serves all client listeners.
pub(crate) struct ServerTask {
    serving: JoinHandle<()>,
    stop: CancellationToken,
}

impl ServerTask {
    /// Stops accepting requests, and waits for those in flight.
    pub(crate) async fn close(self) {
        self.stop.cancel();
        if let Err(error) = self.serving.await {
            tracing::error!(%error, "server task failed during shutdown");
        }
    }
}

/// Serves clients until the node stops.
#[expect(clippy::disallowed_methods, reason = "the S3 server uses real sockets and never runs in a simulation")]
pub(crate) fn open(
    store: ClusterStore,
    config: S3ServerConfig,
    context: &AdminContext,
    ports: Ports,
    stop: CancellationToken,
) -> ServerTask {
    let clock = config.clock.clone();
    let pages = AdminPages::new(context.clone());
    let probe_context = context.clone();
    let strict_context = context.clone();
    let store = Arc::new(store);
    let server = S3Server::new(store.clone(), with_traffic_history(&config, context, |_| false))
        .with_change_log(pages.change_log(Via::S3))
        .with_query_handler(Arc::new(context.identity().clone()))
        .with_strict_check(Arc::new(move || Box::pin(strict_health(strict_context.clone()))))
        .with_serving_check(Arc::new(move || Box::pin(serving_health(probe_context.clone()))));
    let portal_config = with_traffic_history(&config, context, is_console_check);
    let portal = Portal::new(store, portal_config, pages.clone())
        .with_change_log(pages.change_log(Via::AdminPort))
        .with_query_handler(Arc::new(context.identity().clone()));
    let websites = server.websites(ports.domain);
    let stop_signal = stop.clone();
    let serving = tokio::spawn(async move {
        let watch_certificates = async {
            if let Some(certificates) = ports.certificates {
                let _ = stop_signal.run_until_cancelled(certificates.watch(|| clock())).await;
            }
        };
        let s3_ports = [ports.s3].into_iter().chain(ports.https).collect();
        let website_ports = ports.websites.into_iter().collect();
        let admin = ports.admin.into_iter().map(|admin| admin.port).collect();
        tokio::join!(
            server.serve_ports(s3_ports, stop_signal.cancelled()),
            server.serve_k2v(ports.k2v.into_iter().collect(), stop_signal.cancelled()),
            websites.serve(website_ports, stop_signal.cancelled()),
            portal.serve(admin, stop_signal.cancelled()),
            watch_certificates
        );
    });
    ServerTask { serving, stop }
}
