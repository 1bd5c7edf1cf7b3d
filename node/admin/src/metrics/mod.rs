//! Numbers for Prometheus: what clients asked and how long it took, and how the node, its disks, its links and its copies
//! are. What is counted while requests are served is [`Metrics`]; all else is looked up when Prometheus asks.

mod buckets;
mod certificates;
pub mod copies;
mod gauges;
pub mod layout;
mod nodes;
mod process;
mod serving;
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

use futures_util::future::{join, join3};
use prometheus_client::encoding::{EncodeLabelSet, prometheus_text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};
use trellis_cluster::events::WebhookStatus;
use trellis_cluster::{self as cluster, DiskSeen, Evidence, WorkerReport};
use trellis_s3api::access::rate::Rates;
use trellis_s3api::front::Served;
use trellis_storage::Inodes;

use crate::layout::{self as layouts, LayoutReport};
use crate::{Assessment, HealthReport, NodeStatus, Observer, StorageStatus, UploadsStatus};
use gauges::Gauges;
pub use serving::MetricsPort;
pub use serving::serve;

/// What is counted while requests are served. Clones count together.
#[derive(Clone, Debug)]
pub struct Metrics {
    requests: Family<Answered, Counter>,
    durations: Family<Asked, Histogram, fn() -> Histogram>,
    received: Family<Asked, Counter>,
    sent: Family<Asked, Counter>,
    rates: Arc<Rates>,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Asked {
    operation: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Answered {
    operation: &'static str,
    code: u16,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Slowed {
    key: String,
}

fn slowed_key((key, count): &(String, u64)) -> (Slowed, u64) {
    (Slowed { key: key.clone() }, *count)
}

impl Metrics {
    /// Of a node where access keys may ask for this much.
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

    /// A request was answered.
    pub fn count(&self, served: Served) {
        let Served {
            operation,
            status: code,
            took,
            received_bytes,
            sent_bytes,
        } = served;
        let asked = Asked { operation };
        self.requests.get_or_create(&Answered { operation, code }).inc();
        self.durations.get_or_create(&asked).observe(took.as_secs_f64());
        for (bytes, family) in [(received_bytes, &self.received), (sent_bytes, &self.sent)] {
            if bytes > 0 {
                family.get_or_create(&asked).inc_by(bytes);
            }
        }
    }

    /// Everything, as Prometheus reads it.
    fn text(&self, seen: &Seen) -> String {
        let mut registry = Registry::with_prefix("trellis");
        let requests = "Completed S3 and K2V requests";
        registry.register("s3_requests", requests, self.requests.clone());
        let durations = "Time from the request headers to the response headers";
        registry.register_with_unit("s3_request_duration", durations, Unit::Seconds, self.durations.clone());
        let received = "Request body bytes received before the response";
        registry.register("s3_received_bytes", received, self.received.clone());
        let sent = "Response body bytes sent";
        registry.register("s3_sent_bytes", sent, self.sent.clone());
        let version = vec![("version", env!("CARGO_PKG_VERSION"))];
        registry.register("build", "Version of Trellis", Info::new(version));
        let mut gauges = Gauges(&mut registry);
        gauges.one("uptime_seconds", "Time since the node started", seen.uptime.as_secs());
        verdict::register(&mut gauges, &seen.overall);
        copies::tell(&mut gauges, &seen.health);
        copies::tell_repairs(&mut gauges, &seen.evidence);
        storage::tell(&mut gauges, &seen.storage, &seen.data_folder);
        storage::tell_disks(&mut gauges, &seen.disks);
        storage::register_inodes(&mut gauges, &seen.inodes);
        storage::tell_uploads(&mut gauges, seen.uploads.as_ref());
        gauges.one(
            "layout_version",
            "Latest layout version known to this node",
            seen.layout_version,
        );
        if let Some(layout) = &seen.layout {
            layout::tell(&mut gauges, layout);
        }
        nodes::tell(&mut gauges, &seen.nodes);
        workers::tell(&mut gauges, &seen.workers);
        buckets::tell(&mut gauges, &seen.buckets);
        webhooks::tell(&mut gauges, &seen.webhooks);
        let slowed = "Requests rejected because their access key exceeded its rate limit";
        gauges.each_total("s3_slowed_requests", slowed, seen.slowed.iter().map(slowed_key));
        certificates::register(&mut gauges, &seen.certificates);
        let corrupt = "Corrupt rows on this node that have not been repaired";
        gauges.one("corrupt_rows", corrupt, seen.corrupt_rows);
        let [ended, rounds] = seen.lifecycle;
        gauges.total(
            "lifecycle_ended",
            "Objects expired and multipart uploads aborted by lifecycle rules on this node",
            ended,
        );
        gauges.total("lifecycle_rounds", "Completed runs of lifecycle rules", rounds);
        let mut text = String::new();
        for registry in [registry, process::registry()] {
            prometheus_text::encode(&mut text, &registry).expect("writing to a string cannot fail");
        }
        text
    }
}

/// The node, its disks, its links and its copies, when Prometheus asked.
struct Seen {
    uptime: Duration,
    overall: Assessment,
    health: HealthReport,
    evidence: Evidence,
    data_folder: PathBuf,
    storage: StorageStatus,
    disks: Vec<DiskSeen>,
    inodes: Vec<(String, Inodes)>,
    uploads: Option<UploadsStatus>,
    layout_version: u64,
    /// Nothing where what is staged cannot be read.
    layout: Option<LayoutReport>,
    nodes: Vec<NodeStatus>,
    workers: Vec<WorkerReport>,
    buckets: buckets::BucketFigures,
    webhooks: Vec<WebhookStatus>,
    /// Access keys that asked for too much, and how often they were refused.
    slowed: Vec<(String, u64)>,
    /// What lifecycle rules ended, and rounds of that.
    lifecycle: [u64; 2],
    certificates: certificates::CertificateFigures,
    corrupt_rows: u64,
}

impl Seen {
    async fn of(observer: &Observer, metrics: &Metrics) -> Self {
        let cluster = async {
            // The status refreshes the survey that the other two use.
            let status = observer.recent_status().await;
            (status, join(observer.health_report(), layouts::show(observer)).await)
        };
        let ((status, (health, layout)), buckets, inodes) =
            join3(cluster, buckets::look(observer), observer.inodes()).await;
        let own = status.disks.into_iter().filter(|node| node.id == status.id);
        let lifecycle = observer.store().lifecycle_work();
        let refused = metrics.rates.refused().into_iter();
        Seen {
            uptime: observer.uptime(),
            overall: status.overall,
            health,
            evidence: observer.evidence(),
            data_folder: observer.data_folder().to_owned(),
            storage: status.storage,
            disks: own.flat_map(|node| node.disks).collect(),
            inodes,
            uploads: observer.uploads(),
            layout_version: observer.layouts().newest().0,
            layout: layout.ok(),
            nodes: status.nodes,
            workers: cluster::worker_reports(observer.coordinator()),
            buckets,
            webhooks: observer.webhooks(),
            slowed: refused.map(|(key, count)| (key.0, count)).collect(),
            lifecycle: [&lifecycle.ended, &lifecycle.rounds].map(|count| count.load(Ordering::Relaxed)),
            certificates: certificates::look(observer),
            corrupt_rows: observer.coordinator().replica.repairs().corrupt.get().count,
        }
    }
}
