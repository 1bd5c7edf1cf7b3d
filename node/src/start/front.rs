//! Where clients dial a node: the front door for S3, K2V, websites, and the admin port.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use trellis_admin::metrics::Metrics;
use trellis_admin::{AdminPages, Observer};
use trellis_env::Env;
use trellis_s3api::front::{FrontDoor, FrontDoorConfig, Health, WallTime};
use trellis_s3api::port::Port;
use trellis_s3api::portal::Portal;
use trellis_s3api::tls::Certificates;
use trellis_store::ClusterStore;

/// With the clock, the health and the metrics of the node.
pub(crate) fn configure(front: FrontDoorConfig, env: &Env, observer: &Observer, counted: Metrics) -> FrontDoorConfig {
    let (clock, observer) = (env.clock.clone(), observer.clone());
    let recorder = observer.clone();
    let served = move |served| {
        recorder
            .coordinator()
            .replica
            .traffic
            .record(recorder.now_ms(), &served);
        counted.count(served);
    };
    FrontDoorConfig {
        clock: Arc::new(move || WallTime::from_seconds((clock.wall_us() / 1_000_000).cast_signed())),
        health: Arc::new(move || Box::pin(health(observer.clone()))),
        served: Arc::new(served),
        downloads: super::runtime::downloads(),
        ..front
    }
}

async fn health(observer: Observer) -> Health {
    let report = observer.health_report().await;
    let mut json = serde_json::to_string(&report).expect("what /health says has only texts as keys");
    json.push('\n');
    match report.serving {
        true => Health::Well(json),
        false => Health::Unwell(json),
    }
}

/// Where clients dial.
pub struct Ports {
    /// For S3.
    pub s3: Port,
    /// For websites, if there is one.
    pub websites: Option<Port>,
    /// For the console and the admin API, if there is one.
    pub admin: Option<AdminPort>,
    /// In front of which names of buckets are names of websites.
    pub domain: Option<String>,
    /// What the ports speak TLS with; their files are watched.
    pub certificates: Option<Certificates>,
}

impl Ports {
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
    /// Where it is found on this machine.
    pub url: String,
}

impl AdminPort {
    /// It speaks TLS if there are certificates.
    pub fn new(listener: TcpListener, certificates: Option<Certificates>) -> Self {
        let scheme = if certificates.is_some() { "https" } else { "http" };
        let url = url(scheme, &listener);
        let port = Port::new(listener, certificates);
        AdminPort { port, url }
    }
}

/// Where clients on this machine find a listener.
pub(crate) fn url(scheme: &str, listener: &TcpListener) -> String {
    let mut address = bound(listener);
    if address.ip().is_unspecified() {
        address.set_ip(match address.ip() {
            IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::LOCALHOST),
            IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::LOCALHOST),
        });
    }
    format!("{scheme}://{address}")
}

pub(crate) fn bound(listener: &TcpListener) -> SocketAddr {
    listener.local_addr().expect("a socket that listens has an address")
}

/// Plain HTTP, and nothing but S3.
impl From<TcpListener> for Ports {
    fn from(s3: TcpListener) -> Ports {
        Ports {
            s3: s3.into(),
            websites: None,
            admin: None,
            domain: None,
            certificates: None,
        }
    }
}

/// Where clients are served.
pub(crate) struct Door {
    serving: JoinHandle<()>,
    stop: CancellationToken,
}

impl Door {
    /// Takes no more requests, and lets those at work end.
    pub(crate) async fn close(self) {
        self.stop.cancel();
        if let Err(error) = self.serving.await {
            tracing::error!(%error, "server task failed during shutdown");
        }
    }
}

/// Serves clients until the node stops.
#[expect(
    clippy::disallowed_methods,
    reason = "the front door serves real sockets and is no part of a simulation"
)]
pub(crate) fn open(
    store: ClusterStore,
    config: FrontDoorConfig,
    observer: &Observer,
    ports: Ports,
    k2v: Option<Port>,
    stop: CancellationToken,
) -> Door {
    let clock = config.clock.clone();
    let portal = Portal::new(store.clone(), config.clone(), AdminPages::new(observer.clone()));
    let door = FrontDoor::new(store, config);
    let websites = door.websites(ports.domain);
    let until = stop.clone();
    let serving = tokio::spawn(async move {
        let watching = async {
            if let Some(certificates) = ports.certificates {
                let _ = until.run_until_cancelled(certificates.watch(|| clock())).await;
            }
        };
        let pages = ports.websites.into_iter().collect();
        let admin = ports.admin.into_iter().map(|admin| admin.port).collect();
        tokio::join!(
            door.serve_ports(vec![ports.s3], until.cancelled()),
            door.serve_k2v(k2v.into_iter().collect(), until.cancelled()),
            websites.serve(pages, until.cancelled()),
            portal.serve_with_k2v(admin, until.cancelled()),
            watching
        );
    });
    Door { serving, stop }
}
