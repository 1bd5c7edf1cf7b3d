//! `trellis server`: starts one node of a cluster from its configuration.

use std::path::Path;

use tokio::net::TcpListener;
use trellis_admin::metrics::MetricsPort;
use trellis_cluster::first_layout::FirstLayoutState;
use trellis_cluster::folder::{NodeDirectory, NodeName, read_name};
use trellis_config::shared::{ListenAddresses, SharedSettings};
use trellis_config::{ADMIN_PORT, AdminListen, Config, ConfigError, stored_layout};
use trellis_env::{Boxed, Env, audit};
use trellis_s3api::port::Port;
use trellis_s3api::tls::UnusableCertificate;

use crate::first_start::FirstStart;
use crate::front::{AdminPort, Ports};
use crate::node::{Node, Setup, StartError, listen};
use crate::{peer_listener, preflight, secret_catch_up};

/// Why the node did not start.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The configuration cannot be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A certificate cannot be used.
    #[error(transparent)]
    Certificate(#[from] UnusableCertificate),
    /// The node cannot be started.
    #[error(transparent)]
    Start(#[from] StartError),
}

/// The bound sockets of a node.
#[derive(Debug)]
pub struct Listeners {
    s3: TcpListener,
    https: Option<TcpListener>,
    websites: Option<TcpListener>,
    k2v: Option<TcpListener>,
    link: TcpListener,
    metrics: Option<TcpListener>,
    admin: Option<TcpListener>,
}

impl Listeners {
    /// Listens on every address that `config` names.
    pub async fn open(config: &Config) -> Result<Self, StartError> {
        Ok(Listeners {
            s3: listen(config.s3.listen, "S3").await?,
            websites: match config.website.listen {
                Some(address) => Some(listen(address, "websites").await?),
                None => None,
            },
            k2v: match config.k2v.listen {
                Some(address) => Some(listen(address, "K2V").await?),
                None => None,
            },
            link: peer_listener::open(config.links.listen, own_address(config).as_deref()).await?,
            metrics: match config.metrics.listen {
                Some(address) => Some(listen(address, "Prometheus").await?),
                None => None,
            },
            https: match config.https.listen {
                Some(address) => Some(listen(address, "HTTPS").await?),
                None => None,
            },
            // Bound last, so that the default admin port cannot take a port that was configured for something else.
            admin: listen_for_admin(config).await?,
        })
    }
}

/// The address at which peers dial this node, if the configuration has one.
fn own_address(config: &Config) -> Option<String> {
    config.links.advertise.clone().or_else(|| {
        let name = read_name(&config.data_dir).ok()?;
        let this_node = config.initial_layout.nodes.iter().find(|node| node.id == name)?;
        Some(this_node.address.clone())
    })
}

async fn listen_for_admin(config: &Config) -> Result<Option<TcpListener>, StartError> {
    const PURPOSE: &str = "the console and the admin API";
    const NO_CONSOLE: &str =
        "the console is disabled on this node; to enable it, set `listen` in the [admin] section of the configuration";
    match config.admin.listen {
        Some(AdminListen::At(address)) => listen(address, PURPOSE).await.map(Some),
        None if config.may_bind_default_admin_port() => {
            let listener = listen(ADMIN_PORT, PURPOSE).await;
            if let Err(error) = &listener {
                tracing::info!(%error, "{NO_CONSOLE}");
            }
            Ok(listener.ok())
        }
        None => {
            tracing::info!("several nodes share this machine, so {NO_CONSOLE}");
            Ok(None)
        }
        Some(AdminListen::Off) => Ok(None),
    }
}

/// Starts the node that `config`, read from `path`, describes. It becomes ready once the first access key and its
/// buckets exist, if any are configured.
pub async fn start(env: &Env, config: &Config, path: &Path) -> Result<Node, ServerError> {
    let error = match try_start(env, config, path).await {
        Err(ServerError::Start(StartError::Directory(error))) if secret_catch_up::may_resolve(&error) => {
            ServerError::Start(StartError::Directory(error))
        }
        result => return result,
    };
    secret_catch_up::run(env, config, path).await.ok_or(error)?;
    tracing::info!("the cluster secret was rotated while this node was offline; a peer has sent the earlier secrets");
    try_start(env, config, path).await
}

async fn try_start(env: &Env, config: &Config, path: &Path) -> Result<Node, ServerError> {
    let report = preflight::run(env.clock.wall_us(), config, path)?;
    report.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    let first_start = FirstStart::of(config, path)?;
    let data_dir = NodeDirectory::open(&config.data_dir).map_err(StartError::from)?;
    let Listeners { s3, https, websites, k2v, link, metrics, admin } = Listeners::open(config).await?;
    if report.beginning == FirstLayoutState::Corrected {
        let corrected = data_dir.correct_first_layout(&report.layout.hash(), env, config.storage.clone());
        corrected.map_err(StartError::from)?;
        tracing::info!("initial layout replaced, because no data was stored yet and no other node had joined");
        audit::automatic("initial_layout", "replace the initial layout", serde_json::Value::Null);
    }
    let peer_address = link.local_addr().unwrap_or(config.links.listen);
    let admin = admin.map(|listener| AdminPort::new(listener, report.certificates.clone()));
    let console = admin.as_ref().map(|admin| admin.url.clone());
    let setup = Setup {
        directory: data_dir,
        layout: report.layout,
        addresses: config.initial_layout.addresses(),
        advertise: config.links.advertise.clone(),
        cluster_secret: report.cluster_secret,
        link,
        metrics: metrics.map(|listener| MetricsPort {
            listener,
            certificates: report.certificates.clone().filter(|_| config.metrics.tls),
        }),
        s3: Ports {
            s3: Port::new(s3, report.certificates.clone()),
            https: https.map(|listener| Port::new(listener, report.certificates.clone())),
            k2v: k2v.map(|listener| Port::new(listener, report.certificates.clone())),
            websites: websites.map(|listener| Port::new(listener, report.certificates.clone())),
            admin,
            domain: config.website.domain.clone(),
            certificates: report.certificates,
        },
        settings: config.settings(),
        shared_settings: SharedSettings::of(config),
        listen_addresses: ListenAddresses::of(config),
    };
    let node = Node::start(env, setup)?;
    if let Err(error) = stored_layout::save(&config.data_dir, &config.initial_layout) {
        tracing::warn!(%error, "cannot save a reference copy of the initial layout; retrying at the next start");
    }
    if let Some(address) = config.https.listen {
        tracing::info!(%address, "serving S3 over HTTPS");
    }
    if let Some(address) = config.website.listen {
        tracing::info!(%address, "serving websites");
    }
    if let Some(address) = config.k2v.listen {
        tracing::info!(%address, "serving K2V");
    }
    if let Some(url) = console {
        tracing::info!(%url, "serving the console and the admin API");
    }
    tracing::info!(s3 = %config.s3.listen, links = %peer_address, "listening");
    match first_start.key {
        None => node.mark_ready(),
        Some(_) => env.spawner.spawn("first-key", run_first_start(env, &node, report.name, first_start)),
    }
    Ok(node)
}

fn run_first_start(env: &Env, node: &Node, name: NodeName, first_start: FirstStart) -> Boxed<'static, ()> {
    let env = env.clone();
    let store = node.store().clone();
    let context = node.admin_context().clone();
    Box::pin(async move {
        let deferred = first_start.create(&env, &store, &name.to_string()).await;
        context.enter_serving();
        deferred.finish(&env, &store).await;
    })
}
