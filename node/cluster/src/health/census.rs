//! Counts the current size of partitions.
//!
//! A replica knows its size as of its last digest comparison, which excludes later writes. A digest request makes it
//! count again.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::time::Duration;

use futures_util::StreamExt;
use trellis_env::{CollectTree, boxed};
use trellis_link::Lane;
use trellis_spec::digest::comparison::DigestScope;
use trellis_spec::layout::Partition;
use trellis_spec::peer::{Call, CallReply};

use super::redundancy::{Redundancy, assess_redundancy};
use crate::common::amount::{Amount, Count};
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Spread;

/// The timeout of the entire census. Partitions that take longer are reported with their previous count.
const CENSUS_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout per partition, so that one with unreachable replicas does not use up the time of the others.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of partitions that are counted concurrently. It is small because a slow replica continues to count after
/// the timeout, which delays client requests.
const CONCURRENT_COUNTS: usize = 4;

/// Has the replicas count these partitions, and returns the latest counts of all partitions that have been counted.
#[boxed]
pub async fn census(coordinator: &Coordinator, mut partitions: Vec<Partition>) -> BTreeMap<Partition, Count> {
    // The oldest counts are refreshed first, because there may not be time for all.
    let previous = assess_redundancy(coordinator).await;
    partitions.sort_by_key(|partition| largest_count(&previous, *partition).map_or(0, |count| count.at_us));
    let counting = futures_util::stream::iter(partitions).map(|partition| request_count(coordinator, partition));
    let counted = counting.buffer_unordered(CONCURRENT_COUNTS).for_each(|()| ready(()));
    let _ = coordinator.env.timeout(CENSUS_TIMEOUT, counted).await;
    let report = assess_redundancy(coordinator).await;
    let counted_partitions = report.nodes.values().flat_map(|node_report| node_report.held.keys().copied());
    let counted_partitions: BTreeSet<Partition> = counted_partitions.collect_tree();
    let largest_count = |partition| Some((partition, largest_count(&report, partition)?));
    counted_partitions.into_iter().filter_map(largest_count).collect_tree()
}

/// Requests a count from all replicas of a partition, and waits for the first reply.
async fn request_count(coordinator: &Coordinator, partition: Partition) {
    let place = coordinator.place_of(partition, Spread::Majorities);
    let members = place.sets.members().into_iter();
    let requests = members.map(|node| (node, Call::Digest(DigestScope::ALL_ROWS)));
    let is_counted = |reply| matches!(reply, CallReply::Digest { .. }).then_some(());
    coordinator.poll(&place, Lane::Bulk, requests, PARTITION_TIMEOUT, is_counted, |replies| !replies.is_empty()).await;
}

/// The largest count of a partition on any node, with the time of the latest count.
fn largest_count(report: &Redundancy, partition: Partition) -> Option<Count> {
    let counts = report.nodes.values().filter_map(|node_report| node_report.held.get(&partition));
    counts.copied().reduce(|left, right| Count {
        amount: Amount::max(left.amount, right.amount),
        at_us: left.at_us.max(right.at_us),
        layout: left.layout.max(right.layout),
    })
}
