//! The recent throughput of this node's links, from samples of their byte counters.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trellis_link::Traffic;
use trellis_spec::quorum::NodeId;

/// Throughput is averaged over this time, because limited traffic consists of single blocks with pauses between them.
const WINDOW: Duration = Duration::from_secs(20);

/// The traffic with one peer, including that for client requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Throughput {
    /// The average rate of the data sent to the peer during the last 20 seconds.
    pub sent_bytes_per_s: u64,
    /// The average rate of the data received from the peer during the last 20 seconds.
    pub received_bytes_per_s: u64,
    /// The data sent to the peer since the process started, without the overhead of TLS and TCP.
    pub sent_bytes: u64,
    /// The data received from the peer since the process started, without the overhead of TLS and TCP.
    pub received_bytes: u64,
    /// The rate at which blocks were last sent to the peer, excluding pauses. Null until it has been measured.
    pub send_capacity_bytes_per_s: Option<u64>,
}

/// Samples of the traffic with each peer, oldest first, with their monotonic times.
#[derive(Debug, Default)]
pub struct Samples(VecDeque<(Duration, BTreeMap<NodeId, Traffic>)>);

impl Samples {
    /// Adds a sample, and discards those that have left the window.
    pub fn record(&mut self, sampled_at: Duration, traffic: BTreeMap<NodeId, Traffic>) {
        self.0.retain(|(at, _)| sampled_at.saturating_sub(*at) <= WINDOW);
        self.0.push_back((sampled_at, traffic));
    }

    /// The throughput of each link, as of the last sample.
    pub fn throughput(&self) -> Vec<(NodeId, Throughput)> {
        let (Some((from, first)), Some((to, last))) = (self.0.front(), self.0.back()) else {
            return Vec::new();
        };
        let span_ms = u64::try_from(to.saturating_sub(*from).as_millis()).unwrap_or(u64::MAX);
        let rate = |current: u64, before: u64| current.saturating_sub(before).saturating_mul(1000).checked_div(span_ms);
        let peer_throughput = |(node, current): (&NodeId, &Traffic)| {
            let before = first.get(node).copied().unwrap_or_default();
            let throughput = Throughput {
                sent_bytes_per_s: rate(current.sent.total_bytes, before.sent.total_bytes).unwrap_or(0),
                received_bytes_per_s: rate(current.received.total_bytes, before.received.total_bytes).unwrap_or(0),
                sent_bytes: current.sent.total_bytes,
                received_bytes: current.received.total_bytes,
                send_capacity_bytes_per_s: current.sent.bytes_per_second,
            };
            (*node, throughput)
        };
        last.iter().map(peer_throughput).collect()
    }
}
