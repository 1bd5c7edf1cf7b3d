//! The client traffic of the whole cluster during the last hour.

use serde::Serialize;
use trellis_cluster::folder::NodeName;
use trellis_cluster::{INTERVAL_MS, INTERVALS, NodeHistory, Sample, traffic_of_peers};

use crate::context::AdminContext;
use crate::error::AdminError;

/// The S3 and K2V requests of the last hour, summed over all nodes that reported them.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Traffic {
    /// The start of the first interval, in milliseconds since the Unix epoch.
    start_ms: u64,
    /// The time of this report, in milliseconds since the Unix epoch. It is within the last interval.
    end_ms: u64,
    /// The length of an interval.
    interval_ms: u64,
    /// Consecutive intervals, oldest first. The last one is still in progress.
    intervals: Vec<TrafficTotals>,
    /// The totals of all intervals.
    total: TrafficTotals,
    /// This node and the other nodes of the layout.
    nodes: Vec<TrafficSource>,
}

/// The requests whose responses started during a period.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct TrafficTotals {
    /// The number of requests, including failed ones.
    requests: u64,
    /// The number of responses with a 4xx status, other than the expected results of the console's checks.
    client_errors: u64,
    /// The number of responses with a 5xx status.
    server_errors: u64,
    /// The size of the request bodies.
    received_bytes: u64,
    /// The size of the response bodies.
    sent_bytes: u64,
    /// The estimated median time until the response headers, in microseconds. Null if there were no requests.
    latency_p50_us: Option<u64>,
    /// The estimated 99th percentile of that time, in microseconds. Null if there were no requests.
    latency_p99_us: Option<u64>,
}

/// A node that was queried for its traffic.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct TrafficSource {
    /// The node ID.
    id: String,
    /// Whether the traffic of the node is included.
    state: TrafficSourceState,
    /// The version of Trellis on the node. Null unless its traffic is included.
    version: Option<String>,
}

/// Whether the traffic of a node is included.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
enum TrafficSourceState {
    /// The requests since the node's last start are included.
    Included,
    /// The node did not respond in time.
    Unreachable,
}

impl From<&Sample> for TrafficTotals {
    fn from(sample: &Sample) -> Self {
        let latency_us = |percentile| u64::try_from(sample.latency(percentile)?.as_micros()).ok();
        TrafficTotals {
            requests: sample.requests(),
            client_errors: sample.client_errors,
            server_errors: sample.server_errors,
            received_bytes: sample.received_bytes,
            sent_bytes: sample.sent_bytes,
            latency_p50_us: latency_us(50),
            latency_p99_us: latency_us(99),
        }
    }
}

pub(crate) async fn show(context: &AdminContext) -> Result<Traffic, AdminError> {
    let coordinator = context.coordinator();
    // The end time is read before the peers are queried. Otherwise a slow peer would make the last interval appear
    // longer than the period that its samples cover.
    let end_ms = context.now_ms();
    let local_reply = Some(NodeHistory::of(&coordinator.replica));
    let peers = traffic_of_peers(coordinator).await.into_iter();
    let peers = peers.map(|(member, reply)| (NodeName::of(&member).to_string(), reply));
    Ok(combine(end_ms, [(context.name().to_string(), local_reply)].into_iter().chain(peers)))
}

fn combine(end_ms: u64, replies: impl Iterator<Item = (String, Option<NodeHistory>)>) -> Traffic {
    let first_interval = (end_ms / INTERVAL_MS + 1).saturating_sub(INTERVALS);
    let mut sums = vec![Sample::default(); INTERVALS as usize];
    let mut total = Sample::default();
    let mut nodes = Vec::new();
    for (id, reply) in replies {
        let (state, version, samples) = match reply {
            Some(history) => (TrafficSourceState::Included, Some(history.version), history.samples),
            None => (TrafficSourceState::Unreachable, None, Vec::new()),
        };
        for (interval, sample) in samples {
            let index = interval.checked_sub(first_interval).and_then(|index| usize::try_from(index).ok());
            if let Some(sum) = index.and_then(|index| sums.get_mut(index)) {
                sum.add(&sample);
                total.add(&sample);
            }
        }
        nodes.push(TrafficSource { id, state, version });
    }
    Traffic {
        start_ms: first_interval * INTERVAL_MS,
        end_ms,
        interval_ms: INTERVAL_MS,
        intervals: sums.iter().map(TrafficTotals::from).collect(),
        total: TrafficTotals::from(&total),
        nodes,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn history(intervals: &[u64]) -> Option<NodeHistory> {
        let samples: Vec<_> = intervals.iter().map(|at| json!([at, { "sent_bytes": 1 }])).collect();
        Some(from_value(json!({ "version": "1", "samples": samples })).unwrap())
    }

    #[test]
    fn samples_of_the_last_hour_are_added_and_all_others_ignored() {
        let first_interval = 1001 - INTERVALS;
        let last_interval = 1000;
        let replies = [
            history(&[first_interval - 1, first_interval, last_interval]),
            history(&[last_interval, last_interval + 1]),
            None,
        ];
        let replies = replies.into_iter().map(|reply| (String::new(), reply));
        let traffic = combine(last_interval * INTERVAL_MS + 1, replies);
        let sent: Vec<u64> = traffic.intervals.iter().map(|totals| totals.sent_bytes).collect();
        assert_eq!((sent.first(), sent.last()), (Some(&1), Some(&2)));
        assert_eq!((traffic.total.sent_bytes, traffic.start_ms), (3, first_interval * INTERVAL_MS));
        let states: Vec<_> = traffic.nodes.iter().map(|node| &node.state).collect();
        assert_eq!(json!(states), json!(["included", "included", "unreachable"]));
    }
}
