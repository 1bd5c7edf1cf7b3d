//! A node's configuration, and its [`membership`] in a cluster.
//!
//! Every limit and timeout has its unit in its name, a default, and a line in `deploy/trellis.example.toml`. An unknown
//! key is an error that reports the key and its line, so that a misspelt limit never silently keeps its default.
//!
//! The first paragraph of a key's doc comment is its description in `docs/reference/configuration.md`, so its links are
//! relative to that page. A paragraph that starts with `Values:` replaces the type or range that the page would show.
//!
//! This crate is internal: its interface can change in any release.

pub(crate) mod access_log;
pub(crate) mod address;
mod admin;
pub mod credentials;
mod encryption;
mod error;
mod file;
pub mod generate;
mod initial_layout;
mod limits;
mod listen;
pub mod membership;
pub mod partitions;
mod quantities;
mod redundancy;
#[cfg(feature = "schema")]
mod schema;
pub mod settings;
pub mod shared;
pub mod stored_layout;
pub mod variables;
pub mod web;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use trellis_cluster::Limits;
use trellis_cluster::events::WebhookConfig;
use trellis_cluster::trace::{TRACE_MAX_BYTES, TRACE_PERCENT, TraceSettings};
use trellis_env::logging::{self, LogFormat};
use trellis_link::{ClusterSecret, Timing};
use trellis_s3api::access::rate::{Rate, Rates};
use trellis_s3api::front::{ANY_REGION, S3ServerConfig};
use trellis_s3api::network::Network;
use trellis_s3api::proxy::{Proxies, ProxyHeader};
use trellis_storage::{BlockDirectoryConfig, BlocksConfig, RowsConfig};
use trellis_store::NewKey;

use crate::access_log::AccessLog;
use address::is_address;
pub use admin::{ADMIN_PORT, AdminConfig, AdminListen, parse_admin_listen};
pub use encryption::{DefaultEncryption, EncryptionConfig};
pub use error::ConfigError;
pub(crate) use error::{BadValue, bad_value};
pub use file::{BandwidthConfig, HttpsConfig, K2vConfig};
pub(crate) use generate::random_key;
pub use generate::{
    GenerateError, Generated, Generation, HostsGeneration, K2V_ENDPOINTS_FILE, generate, generate_for_hosts,
    write_cluster_secret,
};
pub use initial_layout::{InitialLayout, LayoutNode};
pub use listen::{NotAnAddress, parse_listen};
pub use redundancy::{NotARedundancy, Redundancy};
use settings::Settings;
use variables::Variables;
pub use web::{CertificateConfig, WebsiteConfig};

/// The environment variable that can hold the cluster secret.
pub const SECRET_VARIABLE: &str = "TRELLIS_CLUSTER_SECRET";

/// The configuration of one node.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The node's data directory, created by `trellis node init`.
    pub data_dir: PathBuf,
    /// File that contains the cluster secret. It must be owned by the node's user and have mode 600, unless its whole
    /// directory is handed to a group of that user, as by `fsGroup` in Kubernetes. Set either this key or the
    /// environment variable `TRELLIS_CLUSTER_SECRET`, not both.
    pub cluster_secret_file: Option<PathBuf>,
    /// File (mode 600) with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY` of an [access
    /// key](../use/access-keys.md#provision-the-first-key) to create when the cluster first starts.
    pub first_access_key_file: Option<PathBuf>,
    /// Directory for a [protocol trace](failures.md#record-a-protocol-trace). Tracing is disabled if unset.
    pub trace: Option<PathBuf>,
    /// Maximum size of the trace. The oldest files are deleted first.
    #[serde(default = "trace_max_bytes")]
    pub trace_max_bytes: u64,
    /// Percentage of rows, listing pages, blocks and partition syncs that are traced.
    #[serde(default = "trace_percent")]
    pub trace_percent: u8,
    /// The S3 server.
    #[serde(default)]
    pub s3: S3Config,
    /// The additional S3 listener for TLS.
    #[serde(default)]
    pub https: HttpsConfig,
    /// The K2V API.
    #[serde(default)]
    pub k2v: K2vConfig,
    /// Server-side encryption.
    #[serde(default)]
    pub encryption: EncryptionConfig,
    /// Static website hosting.
    #[serde(default)]
    pub website: WebsiteConfig,
    /// TLS certificates for S3 and websites, selected by SNI. Without any, both use plain HTTP.
    #[serde(default)]
    pub certificate: Vec<CertificateConfig>,
    /// The console and the admin API.
    #[serde(default)]
    pub admin: AdminConfig,
    /// Prometheus metrics.
    #[serde(default)]
    pub metrics: MetricsConfig,
    /// The targets of event notifications.
    #[serde(default)]
    pub webhook: Vec<WebhookConfig>,
    /// Connections between nodes.
    #[serde(default)]
    pub links: LinksConfig,
    /// The use of bandwidth between nodes.
    #[serde(default)]
    pub bandwidth: BandwidthConfig,
    /// Logging.
    #[serde(default)]
    pub log: LogConfig,
    /// Limits and timeouts of requests and background work.
    #[serde(default)]
    pub limits: Limits,
    /// The row store.
    #[serde(default)]
    pub storage: RowsConfig,
    /// The storage format of blocks.
    #[serde(default)]
    pub blocks: BlocksConfig,
    /// Directories for blocks, each on a separate disk. Without any, blocks are stored in the data directory.
    #[serde(default, rename = "block_dir")]
    pub block_dirs: Vec<BlockDirectoryConfig>,
    /// The cluster's first layout.
    pub initial_layout: InitialLayout,
}

/// The `[s3]` section.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct S3Config {
    /// Address of the S3 server. With a [certificate](#certificates), it serves plain HTTP only to [local
    /// clients](../deploy/tls.md#local-clients).
    ///
    /// The default is the loopback interface, because the server uses plain HTTP unless it has a certificate.
    #[serde(deserialize_with = "listen::deserialize")]
    pub listen: SocketAddr,
    /// Region that clients must sign requests for. With `"*"`, any region is accepted, and responses name `us-east-1`.
    pub region: String,
    /// Enables virtual-hosted-style requests to `BUCKET.DOMAIN`. Path-style requests always work. A scheme, a port, a
    /// leading `*.` or `.`, and a trailing dot or slash are ignored. A list, a path, an IP address, any other wildcard
    /// or a non-ASCII name (use Punycode) is an error.
    ///
    /// Values: host name
    pub domain: Option<String>,
    /// Address at which users reach the S3 server, if it differs from `s3.listen`. The console uses it in presigned
    /// URLs.
    ///
    /// Values: URL
    pub public_url: Option<String>,
    /// [Reverse proxies](../deploy/reverse-proxy.md#preserve-client-addresses) whose forwarding headers are trusted.
    ///
    /// Values: addresses or networks
    pub trusted_proxies: Vec<Network>,
    /// Header in which trusted proxies report the client's address.
    ///
    /// Values: `"x-forwarded-for"`, `"forwarded"`
    pub proxy_header: ProxyHeader,
    /// Maximum size of a request line and its headers.
    pub header_max_bytes: usize,
    /// Maximum size of an XML request body.
    pub xml_max_bytes: u64,
    /// Timeout for receiving the request headers.
    pub header_read_timeout_ms: u64,
    /// Maximum time that a client may pause while it sends a request body.
    pub body_idle_timeout_ms: u64,
    /// Keep-alive timeout between requests. It must exceed the idle timeout of any reverse proxy.
    pub idle_timeout_ms: u64,
    /// Time for which a stopping node keeps serving while `/health` already returns 503.
    pub shutdown_delay_ms: u64,
    /// Time that requests in progress get to finish when the node stops.
    pub shutdown_grace_ms: u64,
    /// Number of keys in one DeleteObjects request that are deleted concurrently. Raise it only if the data directories
    /// are on SSDs: a hard disk's queue rejects the excess with `SlowDown`.
    pub delete_parallelism: usize,
    /// Default [rate limit](../use/access-keys.md#rate-limits) per access key and node, in requests. 0 means unlimited.
    pub key_requests_per_s: u64,
    /// Default rate limit per access key and node, in bytes of request and response bodies. 0 means unlimited.
    pub key_bytes_per_s: u64,
    /// Format of the [access log](access-log.md) on standard output.
    ///
    /// Values: `"off"`, `"text"`, `"json"`
    pub access_log: AccessLog,
}

/// The `[metrics]` section, for Prometheus.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MetricsConfig {
    /// Address of the Prometheus [metrics](metrics.md) endpoint. Disabled if unset.
    #[serde(deserialize_with = "listen::deserialize_optional")]
    pub listen: Option<SocketAddr>,
    /// Serve metrics over TLS. Requires a [certificate](#certificates), which the listener shares with S3.
    pub tls: bool,
}

/// The `[links]` section, for connections between nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LinksConfig {
    /// Address for connections from other nodes. `"[::]:3901"` accepts IPv6 and IPv4. See [IPv6](networking.md#ipv6).
    #[serde(deserialize_with = "listen::deserialize")]
    pub listen: SocketAddr,
    /// Address that other nodes connect to. If unset, they try the node's address in `[initial_layout]`, then
    /// `links.listen`. In both cases they also try the [source address](../deploy/home-networks.md#changing-addresses)
    /// of the node's connections.
    ///
    /// Values: `HOST:PORT`
    pub advertise: Option<String>,
    /// Timeouts and intervals.
    pub timing: Timing,
}

/// The `[log]` section.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogConfig {
    /// Log level (`error`, `warn`, `info`, `debug`, `trace`), globally or per module, as in
    /// `"info,trellis_node::link=debug"`. Names such as `warning` and `critical` also work. `--log` and `RUST_LOG` also
    /// set it. The [audit trail](audit-trail.md) needs `info` for `trellis_node::audit`.
    ///
    /// Values: filter
    pub filter: String,
    /// Log format. `"json"` writes one object per line.
    ///
    /// Values: `"human"`, `"json"`
    pub format: LogFormat,
}

impl Config {
    /// The directories whose disks provide the node's capacity.
    pub fn disks(&self) -> Vec<&Path> {
        match self.block_dirs.as_slice() {
            [] => vec![&self.data_dir],
            dirs => dirs.iter().map(|dir| dir.path.as_path()).collect(),
        }
    }

    fn resolve_paths(&mut self, dir: &Path) {
        self.data_dir = dir.join(&self.data_dir);
        let optional = [&mut self.cluster_secret_file, &mut self.first_access_key_file, &mut self.trace];
        for path in optional.into_iter().flatten() {
            *path = dir.join(&*path);
        }
        for certificate in &mut self.certificate {
            certificate.resolve_paths(dir);
        }
        self.webhook.iter_mut().for_each(|webhook| webhook.resolve_paths(dir));
        for block_dir in &mut self.block_dirs {
            block_dir.path = dir.join(&block_dir.path);
        }
    }

    fn check(&self) -> Result<(), BadValue> {
        limits::check(self)?;
        logging::check(&self.log.filter).map_err(|error| bad_value("log.filter", error))?;
        let has_capacity = |dir: &BlockDirectoryConfig| dir.capacity.0 > 0;
        if !self.block_dirs.is_empty() && !self.block_dirs.iter().any(has_capacity) {
            return Err(bad_value("block_dir.capacity", "is 0 for every directory; at least one must accept blocks"));
        }
        if self.s3.region.is_empty() {
            return Err(bad_value("s3.region", "must not be empty; remove the key to accept any region"));
        }
        if let Some(url) = self.s3.public_url.as_deref().filter(|url| !web::is_base_url(url)) {
            let problem = format!("{url:?} is not a URL such as \"https://s3.example.org\"");
            return Err(bad_value("s3.public_url", problem));
        }
        if self.metrics.tls && self.certificate.is_empty() {
            return Err(bad_value("metrics.tls", "requires a [[certificate]], but none is configured"));
        }
        for (index, webhook) in self.webhook.iter().enumerate() {
            webhook.check().map_err(|problem| bad_value("webhook", problem))?;
            if self.webhook[..index].iter().any(|other| other.name == webhook.name) {
                return Err(bad_value("webhook.name", format!("{} is defined twice", webhook.name)));
            }
        }
        let advertised = self.links.advertise.as_deref();
        if let Some(address) = advertised.filter(|address| !is_address(address)) {
            let problem = format!("{address:?} is not host:port, such as \"garden.example.org:3901\"");
            return Err(bad_value("links.advertise", problem));
        }
        self.initial_layout.layout()?;
        self.https.check(self)?;
        self.bandwidth.check()
    }

    /// Loads the cluster secret from its file or variable. `path` is the configuration file, for error messages.
    pub fn cluster_secret(&self, path: &Path) -> Result<ClusterSecret, ConfigError> {
        let path = path.to_owned();
        let variables = Variables::from_environment();
        let variable = variables.text(SECRET_VARIABLE)?;
        match (&self.cluster_secret_file, variable) {
            (Some(_), Some(_)) => Err(ConfigError::Secrets { path, found: 2 }),
            (None, None) => Err(ConfigError::Secrets { path, found: 0 }),
            (None, Some(text)) => ClusterSecret::parse(text).ok_or(ConfigError::BadVariable),
            (Some(file), None) => ClusterSecret::load(file)?.ok_or_else(|| ConfigError::NoFile {
                path,
                key: "cluster_secret_file",
                file: file.clone(),
            }),
        }
    }

    /// Loads the access key that is created when the cluster first starts, if one is configured.
    pub fn first_access_key(&self, path: &Path) -> Result<Option<NewKey>, ConfigError> {
        let Some(file) = &self.first_access_key_file else {
            return Ok(None);
        };
        let missing =
            || ConfigError::NoFile { path: path.to_owned(), key: "first_access_key_file", file: file.clone() };
        Ok(Some(credentials::read(file)?.ok_or_else(missing)?))
    }

    /// Builds the node's runtime settings, and starts the access log if it is enabled.
    pub fn settings(&self) -> Settings {
        let s3 = &self.s3;
        Settings {
            limits: self.limits.clone(),
            timing: self.links.timing,
            bandwidth: self.bandwidth.clone(),
            rows: self.storage.clone(),
            block_dirs: self.block_dirs.clone(),
            blocks: self.blocks.clone(),
            front: S3ServerConfig {
                region: s3.region.clone(),
                domain: s3.domain.clone(),
                proxies: Proxies { trusted: s3.trusted_proxies.clone(), header: s3.proxy_header },
                header_max_bytes: s3.header_max_bytes,
                xml_max_bytes: s3.xml_max_bytes,
                header_read_timeout_ms: s3.header_read_timeout_ms,
                body_idle_timeout_ms: s3.body_idle_timeout_ms,
                idle_timeout_ms: s3.idle_timeout_ms,
                shutdown_delay_ms: s3.shutdown_delay_ms,
                shutdown_grace_ms: s3.shutdown_grace_ms,
                delete_parallelism: s3.delete_parallelism,
                rates: Arc::new(Rates::new(Rate {
                    requests: Some(s3.key_requests_per_s),
                    bytes: Some(s3.key_bytes_per_s),
                })),
                log_request: s3.access_log.open(),
                default_encryption: self.encryption.default.0.clone(),
                customer_keys_over_http: self.encryption.customer_keys_over_http,
                ..S3ServerConfig::default()
            },
            public_url: s3.public_url.clone(),
            trace: self.trace.clone().map(|dir| TraceSettings {
                directory: dir,
                max_bytes: self.trace_max_bytes,
                percent: self.trace_percent,
            }),
            lifecycle_day_ms: None,
            webhooks: self.webhook.clone(),
        }
    }
}

fn trace_percent() -> u8 {
    TRACE_PERCENT
}

fn trace_max_bytes() -> u64 {
    TRACE_MAX_BYTES
}

impl Default for S3Config {
    fn default() -> Self {
        let server = S3ServerConfig::default();
        S3Config {
            listen: SocketAddr::from(([127, 0, 0, 1], 3900)),
            region: ANY_REGION.to_owned(),
            domain: server.domain,
            public_url: None,
            trusted_proxies: server.proxies.trusted,
            proxy_header: server.proxies.header,
            header_max_bytes: server.header_max_bytes,
            xml_max_bytes: server.xml_max_bytes,
            header_read_timeout_ms: server.header_read_timeout_ms,
            body_idle_timeout_ms: server.body_idle_timeout_ms,
            idle_timeout_ms: server.idle_timeout_ms,
            shutdown_delay_ms: server.shutdown_delay_ms,
            shutdown_grace_ms: server.shutdown_grace_ms,
            delete_parallelism: server.delete_parallelism,
            key_requests_per_s: 0,
            key_bytes_per_s: 0,
            access_log: AccessLog::default(),
        }
    }
}

impl Default for LinksConfig {
    fn default() -> Self {
        LinksConfig { listen: SocketAddr::from(([0, 0, 0, 0], 3901)), advertise: None, timing: Timing::default() }
    }
}

impl Default for LogConfig {
    fn default() -> Self {
        LogConfig { filter: logging::DEFAULT_FILTER.to_owned(), format: LogFormat::default() }
    }
}

#[cfg(test)]
mod tests;
