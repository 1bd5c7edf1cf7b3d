//! Reads the fences and gates that have survived a forced layout, from all partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use trellis_env::boxed;
use trellis_link::Lane;
use trellis_spec::gate::GateState;
use trellis_spec::layout::{Layout, Partition};
use trellis_spec::listing::Scanned;
use trellis_spec::peer::{Call, CallReply, scanned_rows};
use trellis_spec::register::Accepted;
use trellis_spec::row::{Address, BucketId, Row, RowKey};
use trellis_spec::shard::{Fence, ShardId};

use crate::coordinator::Coordinator;
use crate::coordinator::quorum::poll::Replies;
use crate::coordinator::routing::place::Spread;
use crate::inventory::recovery::RecoveryStage;

/// The key range of the tables of fences and of gates, which are adjacent.
const FIRST_KEY: &[u8] = b"f";
const END_KEY: &[u8] = b"h";
const CONCURRENT_PARTITIONS: usize = 32;

/// A partition without a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("too few replicas of partition {} respond", .0.0)]
pub struct NoQuorum(Partition);

/// Every fence and gate that some replica reported.
#[derive(Debug, Default)]
pub struct Survey {
    fences: BTreeMap<BucketId, BTreeSet<Fence>>,
    gates: BTreeMap<RowKey, BTreeSet<GateState>>,
}

impl Survey {
    /// Reads a quorum of every partition, all other replicas that are reachable, and this node's own rows.
    #[boxed]
    pub async fn read(coordinator: &Coordinator) -> Result<Self, NoQuorum> {
        let snapshot = coordinator.layouts().now();
        let newest = snapshot.newest_layout();
        let partitions: Vec<Partition> = newest.into_iter().flat_map(Layout::row_partitions).collect();
        let progress = &coordinator.replica.repairs().recovery;
        progress.begin(RecoveryStage::Survey, partitions.len());
        let reads: Vec<_> = partitions.into_iter().map(|partition| read_partition(coordinator, partition)).collect();
        let mut reads = stream::iter(reads).buffer_unordered(CONCURRENT_PARTITIONS);
        let mut survey = Survey::default();
        while let Some(rows) = reads.next().await {
            rows?.into_iter().for_each(|(key, accepted)| survey.add(key, &accepted));
            progress.step();
        }
        Ok(survey)
    }

    /// The buckets that have a fence.
    pub fn split_buckets(&self) -> impl Iterator<Item = BucketId> + '_ {
        self.fences.keys().copied()
    }

    pub fn fences(&self, bucket: BucketId) -> Vec<Fence> {
        self.fences.get(&bucket).into_iter().flatten().cloned().collect()
    }

    pub fn shard_gates(&self, shard: ShardId) -> Vec<GateState> {
        self.gates_at(&Address::gate(shard, 0))
    }

    pub fn item_gates(&self, bucket: BucketId) -> Vec<GateState> {
        self.gates_at(&Address::item_gate(bucket, 0))
    }

    fn gates_at(&self, address: &Address) -> Vec<GateState> {
        self.gates.get(&address.key).into_iter().flatten().copied().collect()
    }

    fn add(&mut self, key: RowKey, accepted: &Accepted<Row>) {
        let row = accepted.content.live();
        let ballot = accepted.ballot;
        if let Some(fence) = row.and_then(Row::fence) {
            self.fences.entry(fence.bucket).or_default().insert(fence.clone());
        } else if let Some(&gate) = row.and_then(Row::gate) {
            self.gates.entry(key).or_default().insert(GateState { gate, ballot });
        }
    }
}

#[boxed]
async fn read_partition(
    coordinator: &Coordinator,
    partition: Partition,
) -> Result<Vec<(RowKey, Accepted<Row>)>, NoQuorum> {
    let timeout = Duration::from_millis(coordinator.limits.request_deadline_ms);
    let limit = u32::try_from(coordinator.limits.scan_max_rows).unwrap_or(u32::MAX);
    let mut rows = Vec::new();
    let mut next = Some(FIRST_KEY.to_vec());
    while let Some(from) = next.take() {
        let place = coordinator.place_of(partition, Spread::Majorities);
        let members = place.sets.members();
        let scan = Call::Scan { from: from.clone(), to: END_KEY.to_vec(), limit, gate: None };
        let requests: Vec<_> = members.iter().map(|node| (*node, scan.clone())).collect();
        let page_in = |response| {
            let CallReply::Scanned(page) = response else {
                return None;
            };
            Some(page)
        };
        let has_quorum =
            |pages: &Replies<Scanned<RowKey, Row>>| place.sets.has_quorum(|node| pages.contains_key(&node));
        let is_complete = |pages: &Replies<Scanned<RowKey, Row>>| {
            let absent = coordinator.replica.unreachable(|node| members.contains(&node));
            has_quorum(pages) && members.iter().all(|node| pages.contains_key(node) || absent.contains(node))
        };
        let polled = coordinator.poll(&place, Lane::Bulk, requests.into_iter(), timeout, page_in, is_complete);
        let pages = polled.await;
        if !has_quorum(&pages) {
            coordinator.changed_place(&place).ok_or(NoQuorum(partition))?;
            next = Some(from);
            continue;
        }
        let mut bounds = Vec::new();
        for page in pages.into_values() {
            rows.extend(page.rows);
            bounds.extend(page.bound);
        }
        // The local rows are read directly, because this replica returns no page until its peers trust it. An error is
        // ignored, because a corrupt row is repaired from the other replicas.
        if let Ok(local_rows) = coordinator.replica.rows().scan_local(partition, &from, END_KEY, usize::MAX) {
            rows.extend(scanned_rows(local_rows.cells));
            bounds.extend(local_rows.bound);
        }
        next = bounds.into_iter().min();
    }
    Ok(rows)
}
