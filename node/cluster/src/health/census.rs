//! How much there is of partitions now.
//!
//! A replica knows how much it held when it last compared itself with others, and not what clients wrote since. It counts
//! again whenever it is asked for its digest.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::time::Duration;

use futures_util::StreamExt;
use trellis_link::Lane;
use trellis_spec::digest::comparison::Summed;
use trellis_spec::layout::Partition;
use trellis_spec::peer::{Answer, Call};

use super::redundancy::{Redundancy, assess_redundancy};
use crate::common::amount::{Amount, Count};
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Spread;

/// How long replicas may take to count all. Of what takes longer they tell what they counted before.
const ALL_WITHIN: Duration = Duration::from_secs(3);
/// How long one partition may take, so that one whose replicas are away does not use up the time of the others.
const ONE_WITHIN: Duration = Duration::from_secs(1);
/// Partitions that are counted at a time. Few: a replica that is slow goes on when nobody waits for it any more, and clients
/// wait for it then.
const COUNTED_AT_A_TIME: usize = 4;

/// Has the replicas count these partitions, and returns the latest counts of all partitions that have been counted.
pub async fn census(coordinator: &Coordinator, mut partitions: Vec<Partition>) -> BTreeMap<Partition, Count> {
    // Those first of which least is known: there may be no time for all.
    let known = assess_redundancy(coordinator).await;
    partitions.sort_by_key(|partition| most(&known, *partition).map_or(0, |count| count.at_us));
    let counting = futures_util::stream::iter(partitions).map(|partition| request_count(coordinator, partition));
    let counted = counting.buffer_unordered(COUNTED_AT_A_TIME).for_each(|()| ready(()));
    let _ = coordinator.env.timeout(ALL_WITHIN, counted).await;
    let told = assess_redundancy(coordinator).await;
    let held = told.nodes.values().flat_map(|evidence| evidence.held.keys().copied());
    let held: BTreeSet<Partition> = held.collect();
    let most = |partition| Some((partition, most(&told, partition)?));
    held.into_iter().filter_map(most).collect()
}

/// Has the replicas of a partition count; the first that is done is enough.
async fn request_count(coordinator: &Coordinator, partition: Partition) {
    let place = coordinator.place_of(partition, Spread::Majorities);
    let members = place.sets.members().into_iter();
    let ask = members.map(|node| (node, Call::Digest(Summed::ALL_ROWS)));
    let is_counted = |answer| matches!(answer, Answer::Digest { .. }).then_some(());
    coordinator
        .poll(&place, Lane::Bulk, ask, ONE_WITHIN, is_counted, |told| !told.is_empty())
        .await;
}

/// The most that a node holds of a partition, and when the last of them counted.
fn most(told: &Redundancy, partition: Partition) -> Option<Count> {
    let counts = told.nodes.values().filter_map(|evidence| evidence.held.get(&partition));
    counts.copied().reduce(|one, other| Count {
        amount: Amount::max(one.amount, other.amount),
        at_us: one.at_us.max(other.at_us),
        layout: one.layout.max(other.layout),
    })
}
