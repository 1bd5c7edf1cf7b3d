//! Prometheus metrics: client requests and their latency, and the state of the node, its disks, its peer connections
//! and its replicas.
//!
//! [`Metrics`] is updated as requests are served. All other values are read at scrape time. `docs/reference/metrics.md`
//! is generated from the help texts.

mod backups;
mod buckets;
mod certificates;
pub mod copies;
mod gauges;
mod healing;
pub mod layout;
#[cfg(test)]
mod manual;
mod nodes;
mod process;
mod serving;
mod shares;
mod storage;
#[cfg(test)]
mod tests;
mod verdict;
mod webhooks;
mod workers;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{join, join4};
use prometheus_client::encoding::{EncodeLabelSet, prometheus_text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};
use trellis_cluster::events::WebhookStatus;
use trellis_cluster::{self as cluster, DiskReport, ReplicaReport, WorkerReport};
use trellis_s3api::access::rate::Rates;
use trellis_s3api::front::RequestMetrics;
use trellis_storage::Inodes;

use crate::layout::{self as layouts, LayoutReport};
use crate::{
    AdminContext, Assessment, HealingReport, HealthReport, LinkStatus, NodeStatus, SharesStatus, StorageStatus,
    UploadsStatus,
};
use gauges::Gauges;
pub use serving::{MetricsPort, serve};

/// How long the settings of automatic re-replication are cached, so that most scrapes do not read them.
const HEALING_SETTINGS_MAX_AGE: Duration = Duration::from_secs(60);

/// The counters and histograms of client requests. Clones share them.
#[derive(Clone, Debug)]
pub struct Metrics {
    requests: Family<ResponseLabels, Counter>,
    durations: Family<OperationLabels, Histogram, fn() -> Histogram>,
    received: Family<OperationLabels, Counter>,
    sent: Family<OperationLabels, Counter>,
    rates: Arc<Rates>,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct OperationLabels {
    operation: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ResponseLabels {
    operation: &'static str,
    code: u16,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct KeyLabels {
    key: String,
}

fn key_sample((key, count): &(String, u64)) -> (KeyLabels, u64) {
    (KeyLabels { key: key.clone() }, *count)
}

impl Metrics {
    /// Creates the metrics. `rates` supplies the number of requests that were rejected by rate limits.
    pub fn new(rates: Arc<Rates>) -> Self {
        // From 0.5 ms to 16 s.
        let buckets: fn() -> Histogram = || Histogram::new(exponential_buckets(0.000_5, 2.0, 16));
        Metrics {
            requests: Family::default(),
            durations: Family::new_with_constructor(buckets),
            received: Family::default(),
            sent: Family::default(),
            rates,
        }
    }

    /// Records a completed request.
    pub fn record(&self, request: RequestMetrics) {
        let RequestMetrics { operation, status: code, took: duration, received_bytes, sent_bytes } = request;
        let labels = OperationLabels { operation };
        self.requests.get_or_create(&ResponseLabels { operation, code }).inc();
        self.durations.get_or_create(&labels).observe(duration.as_secs_f64());
        for (bytes, family) in [(received_bytes, &self.received), (sent_bytes, &self.sent)] {
            if bytes > 0 {
                family.get_or_create(&labels).inc_by(bytes);
            }
        }
    }

    /// Encodes all metrics in the Prometheus text format.
    fn encode(&self, snapshot: &Snapshot) -> String {
        let mut registry = Registry::with_prefix("trellis");
        let help = "Requests that this node served, by S3, K2V, STS or IAM operation, and HTTP status";
        registry.register("s3_requests", help, self.requests.clone());
        let help = "Time from the request headers to the response headers. For `PollItem` and `PollRange`, this includes \
            the wait";
        registry.register_with_unit("s3_request_duration", help, Unit::Seconds, self.durations.clone());
        let help = "Bytes of request bodies that were received before the response";
        registry.register("s3_received_bytes", help, self.received.clone());
        let help = "Bytes sent in response bodies, except for streamed K2V ranges";
        registry.register("s3_sent_bytes", help, self.sent.clone());
        let version = vec![("version", env!("CARGO_PKG_VERSION"))];
        registry.register("build", "Version of Trellis", Info::new(version));
        let mut gauges = Gauges(&mut registry);
        gauges.gauge("uptime_seconds", "Time since the node started", snapshot.uptime.as_secs());
        verdict::register(&mut gauges, &snapshot.overall);
        copies::register(&mut gauges, &snapshot.health);
        copies::register_repairs(&mut gauges, &snapshot.replica_report);
        storage::register(&mut gauges, &snapshot.storage, &snapshot.data_dir);
        storage::register_disks(&mut gauges, &snapshot.disks);
        storage::register_inodes(&mut gauges, &snapshot.inodes);
        storage::register_uploads(&mut gauges, snapshot.uploads.as_ref());
        gauges.gauge("layout_version", "Latest layout version known to this node", snapshot.layout_version);
        if let Some(layout) = &snapshot.layout {
            layout::register(&mut gauges, layout);
        }
        if let Some(healing) = &snapshot.healing {
            healing::register(&mut gauges, healing);
        }
        if let Some(shares) = &snapshot.shares {
            shares::register(&mut gauges, shares);
        }
        nodes::register(&mut gauges, &snapshot.nodes, &snapshot.links, snapshot.background_limit_bytes_per_s);
        workers::register(&mut gauges, &snapshot.workers);
        buckets::register(&mut gauges, &snapshot.buckets);
        if let Some(backups) = &snapshot.backups {
            backups::register(&mut gauges, backups);
        }
        webhooks::register(&mut gauges, &snapshot.webhooks);
        let help = "Requests rejected because their access key exceeded its rate limit";
        gauges.counter_family("s3_slowed_requests", help, snapshot.rate_limited.iter().map(key_sample));
        certificates::register(&mut gauges, &snapshot.certificates);
        let help = "Corrupt rows on this node that have not been repaired";
        gauges.gauge("corrupt_rows", help, snapshot.corrupt_rows);
        let help = "Size of the blocks that this node retains after a forced layout";
        gauges.gauge("retained_bytes", help, snapshot.retained_bytes);
        let [expired, runs] = snapshot.lifecycle;
        gauges.counter(
            "lifecycle_ended",
            "Objects expired and multipart uploads aborted by lifecycle rules on this node",
            expired,
        );
        gauges.counter("lifecycle_rounds", "Completed hourly lifecycle scans", runs);
        let help = "Lines of the log and the access log that were dropped because their output was blocked";
        gauges.counter("log_lines_dropped", help, trellis_env::logging::dropped_lines());
        let mut text = String::new();
        for registry in [registry, process::registry()] {
            prometheus_text::encode(&mut text, &registry).expect("writing to a string cannot fail");
        }
        text
    }
}

/// The state of the node, its disks, its peer connections and its replicas at the time of a scrape.
struct Snapshot {
    uptime: Duration,
    overall: Assessment,
    health: HealthReport,
    replica_report: ReplicaReport,
    data_dir: PathBuf,
    storage: StorageStatus,
    disks: Vec<DiskReport>,
    inodes: Vec<(String, Inodes)>,
    uploads: Option<UploadsStatus>,
    layout_version: u64,
    /// `None` if the file with the unapplied layout changes cannot be read.
    layout: Option<LayoutReport>,
    /// `None` if the node has not been able to read the settings.
    healing: Option<HealingReport>,
    shares: Option<SharesStatus>,
    nodes: Vec<NodeStatus>,
    links: Vec<LinkStatus>,
    background_limit_bytes_per_s: Option<u64>,
    workers: Vec<WorkerReport>,
    buckets: buckets::BucketFigures,
    /// `None` if the records cannot be read.
    backups: Option<Vec<backups::BackupFigures>>,
    webhooks: Vec<WebhookStatus>,
    /// The number of rate-limited requests of each access key.
    rate_limited: Vec<(String, u64)>,
    /// The number of objects and uploads that lifecycle rules have expired or aborted, and the number of completed
    /// runs.
    lifecycle: [u64; 2],
    certificates: certificates::CertificateFigures,
    corrupt_rows: u64,
    retained_bytes: u64,
}

impl Snapshot {
    async fn of(context: &AdminContext, metrics: &Metrics) -> Self {
        let cluster = async {
            // Computing the status refreshes the cached replica reports of all nodes, which the health report and the
            // layout report then reuse.
            let status = context.recent_status().await.status;
            (status, join(context.health_report(), layouts::show(context)).await)
        };
        let ((status, (health, layout)), (buckets, backups), inodes, (background_limit_bytes_per_s, healing)) = join4(
            cluster,
            join(buckets::collect_figures(context), backups::collect_figures(context)),
            context.inodes(),
            join(context.background_limit(), context.healing(HEALING_SETTINGS_MAX_AGE)),
        )
        .await;
        let local_disks = status.disks.into_iter().filter(|node| node.id == status.id);
        let lifecycle = context.store().lifecycle_counters();
        let rate_limited = metrics.rates.rejections().into_iter();
        Snapshot {
            uptime: context.uptime(),
            overall: status.overall,
            health,
            replica_report: context.replica_report(),
            data_dir: context.data_dir().to_owned(),
            storage: status.storage,
            disks: local_disks.flat_map(|node| node.disks).collect(),
            inodes,
            uploads: context.uploads(),
            layout_version: context.layouts().newest().0,
            layout: layout.ok(),
            healing,
            shares: status.shares,
            nodes: status.nodes,
            links: context.links(),
            background_limit_bytes_per_s,
            workers: cluster::worker_reports(context.coordinator()),
            buckets,
            backups,
            webhooks: context.webhooks(),
            rate_limited: rate_limited.map(|(key, count)| (key.0, count)).collect(),
            lifecycle: [&lifecycle.expirations, &lifecycle.rounds].map(|count| count.load(Ordering::Relaxed)),
            certificates: certificates::collect_figures(context),
            corrupt_rows: context.coordinator().replica.repairs().corrupt.get().count,
            retained_bytes: cluster::retained_bytes(&context.coordinator().replica).unwrap_or(0),
        }
    }
}
