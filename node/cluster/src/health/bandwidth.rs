//! The worker that samples throughput and reads the bandwidth limits, and the query for the throughput of all nodes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use trellis_env::{CollectTree, boxed};
use trellis_link::fanout::until_tick;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, Row};

use super::local::read_stale;
use crate::bandwidth::limit::{BandwidthLimits, LIMITS_ENTRY};
use crate::bandwidth::{UplinkQuery, UplinkReport};
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Target;

/// The interval between two samples of the byte counters.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// The time after which a node's report is left out.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Samples the throughput of links and workers, and reads the limits when they are needed. Never returns.
#[boxed]
pub async fn watch_bandwidth(coordinator: Arc<Coordinator>) {
    let coordinator = &*coordinator;
    // The local replica is the best guess until a quorum is reachable.
    let initial = parse(read_stale(coordinator, &limits_address()).flatten()).unwrap_or_default();
    let limits = &coordinator.replica.bandwidth.limits;
    let refreshing = limits.serve(&coordinator.env, initial, || read_limits(coordinator));
    join(refreshing, sample_forever(coordinator)).await;
}

async fn sample_forever(coordinator: &Coordinator) {
    let calls = &coordinator.calls;
    let replica = &coordinator.replica;
    let clock = &coordinator.env.clock;
    loop {
        let nodes = calls.other_nodes().into_iter();
        let traffic = nodes.map(|node| (node, calls.traffic(node))).collect_tree();
        replica.bandwidth.samples().record(clock.monotonic(), traffic);
        replica.repairs().workers.sample(clock.monotonic());
        clock.sleep(until_tick(clock.monotonic(), SAMPLE_INTERVAL)).await;
    }
}

fn limits_address() -> Address {
    Address::entry(LIMITS_ENTRY.0, LIMITS_ENTRY.1)
}

/// Reads the limits from a quorum.
async fn read_limits(coordinator: &Coordinator) -> Option<BandwidthLimits> {
    let limits_row = coordinator.read_row(&Target::of(limits_address()), Fetch::Metadata).await;
    parse(limits_row.ok()?.into_live())
}

/// The limits in the row of their entry; `None` if it cannot be parsed.
fn parse(row: Option<Row>) -> Option<BandwidthLimits> {
    match row {
        Some(Row::Entry(entry)) => serde_json::from_slice(&entry.text).ok(),
        Some(_) | None => Some(BandwidthLimits::default()),
    }
}

/// Queries these nodes for their links. A report is `None` if the node does not reply.
pub async fn uplink_reports(coordinator: &Coordinator, nodes: Vec<NodeId>) -> Vec<Option<UplinkReport>> {
    let query = |node| coordinator.calls.query(node, UplinkQuery, REPLY_TIMEOUT);
    join_all(nodes.into_iter().map(query)).await
}
