//! Reads the uses of blocks from all replicas of all rows, and restores the references that this node is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use trellis_env::seeded::NodeRules;
use trellis_env::{CollectTree, boxed};
use trellis_locks::Mutex;
use trellis_spec::block::usage::{BlockUse, UsageScan};
use trellis_spec::derived;
use trellis_spec::layout::{Layout, Partition};
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::row::{Block, BlockName, Placement, RowKey, VersionId};
use trellis_storage::SpaceClass;
use trellis_storage::fragment::common_prefix;

use crate::bandwidth::ReadKind;
use crate::blocks::block_store::BlockStoreError;
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::{Place, Spread};
use crate::replica::handover::HandoverRequest;
use crate::replica::usage::{RelocationCount, UsagePage};
use crate::wire::decode;

const CONCURRENT_PARTITIONS: usize = 4;
/// The delays before the repetitions of a failed request. Without its page, the entire scan may have to be repeated.
const RETRY_DELAYS_S: [u64; 6] = [1, 2, 4, 8, 16, 32];

pub(super) struct Scan<'a> {
    coordinator: &'a Coordinator,
    /// The block partitions whose uses are checked.
    wanted: BTreeSet<Partition>,
    /// The local files without references, in order.
    files: &'a [BlockName],
    /// The nodes whose failed requests are repeated: those that replied at the start, until all repetitions of one fail.
    responsive: Mutex<BTreeSet<NodeId>>,
    has_unreadable_row: AtomicBool,
    /// Whether one of `files` is used, but its reference could not be stored.
    has_unrestored_file: AtomicBool,
}

fn row_partitions(coordinator: &Coordinator) -> Vec<Partition> {
    let snapshot = coordinator.layouts().now();
    let newest = snapshot.newest_layout();
    newest.into_iter().flat_map(Layout::row_partitions).collect()
}

/// The replicas of all row partitions in the active layouts.
pub(super) fn row_replicas(coordinator: &Coordinator) -> BTreeSet<NodeId> {
    let members = |partition| coordinator.place_of(partition, Spread::Majorities).sets.members();
    row_partitions(coordinator).into_iter().flat_map(members).collect_tree()
}

impl<'a> Scan<'a> {
    pub(super) fn new(coordinator: &'a Coordinator, wanted: BTreeSet<Partition>, files: &'a [BlockName]) -> Self {
        Scan {
            coordinator,
            wanted,
            files,
            responsive: Mutex::default(),
            has_unreadable_row: AtomicBool::new(false),
            has_unrestored_file: AtomicBool::new(false),
        }
    }

    /// Returns the evidence, and whether every used file has its reference.
    #[boxed]
    pub(super) async fn run(&self) -> (UsageScan<RelocationCount>, bool) {
        let counts = self.relocation_counts().await;
        self.responsive.lock().extend(counts.keys());
        let mut evidence = UsageScan::new(counts);
        let partitions = stream::iter(row_partitions(self.coordinator));
        let mut scans =
            (partitions.map(|partition| self.scan_partition(partition))).buffer_unordered(CONCURRENT_PARTITIONS);
        while let Some((sets, scanned)) = scans.next().await {
            evidence.on_partition(sets, scanned);
        }
        for (node, count) in self.relocation_counts().await {
            evidence.on_final_count(node, &count);
        }
        if self.has_unreadable_row.load(Ordering::Relaxed) {
            evidence.on_unreadable_row();
        }
        (evidence, !self.has_unrestored_file.load(Ordering::Relaxed))
    }

    async fn relocation_counts(&self) -> BTreeMap<NodeId, RelocationCount> {
        let coordinator = self.coordinator;
        let place = &self.coordinator.place(&Placement::System);
        let query = |node| async move {
            let reply = coordinator.call_handover(node, place, HandoverRequest::Relocations, Bytes::new());
            Some((node, decode(&reply.await?).ok()?))
        };
        let counts = join_all(row_replicas(coordinator).into_iter().map(query)).await;
        counts.into_iter().flatten().collect_tree()
    }

    /// Returns the replicas of a partition under one view, and those that were read completely.
    #[boxed]
    async fn scan_partition(&self, partition: Partition) -> (ReplicaSets, BTreeSet<NodeId>) {
        loop {
            let place = self.coordinator.place_of(partition, Spread::Majorities);
            let mut scanned = BTreeSet::new();
            // The replicas have the same uses, so only the first one causes work.
            for node in self.coordinator.nearest_first(place.sets.members()) {
                scanned.extend(self.scan_replica(&place, node).await.map(|()| node));
            }
            if self.coordinator.changed_place(&place).is_none() {
                return (place.sets, scanned);
            }
        }
    }

    async fn scan_replica(&self, place: &Place, node: NodeId) -> Option<()> {
        let mut next = Some(RowKey::new());
        while let Some(from) = next {
            let page = self.request_page(place, node, from).await?;
            self.has_unreadable_row.fetch_or(page.has_unreadable_row, Ordering::Relaxed);
            for usage in &page.uses {
                for block in &usage.blocks {
                    if let Err(error) = self.check(usage, *block).await {
                        tracing::warn!(%error, name = %block.name, "cannot restore the reference of a block");
                        return None;
                    }
                }
            }
            next = page.next;
            if next.is_some() {
                self.coordinator.throttle_steps(1).await;
            }
            if self.coordinator.throttle.is_busy() {
                let rest = self.coordinator.report_reads(node, ReadKind::Row, 0).await;
                self.coordinator.env.clock.sleep(rest).await;
            }
        }
        Some(())
    }

    async fn request_page(&self, place: &Place, node: NodeId, from: RowKey) -> Option<UsagePage> {
        let coordinator = self.coordinator;
        let mut delays_s = RETRY_DELAYS_S.into_iter();
        loop {
            let request = HandoverRequest::Usage(from.clone(), self.wanted.clone());
            if let Some(reply) = coordinator.call_handover(node, place, request, Bytes::new()).await {
                return decode(&reply).ok();
            }
            if coordinator.changed_place(place).is_some() || !self.responsive.lock().contains(&node) {
                return None;
            }
            let Some(delay_s) = delays_s.next() else {
                self.responsive.lock().remove(&node);
                return None;
            };
            coordinator.env.clock.sleep(Duration::from_secs(delay_s)).await;
        }
    }

    /// Restores the reference for one use, if this node is missing it and could delete a file of the block.
    async fn check(&self, usage: &BlockUse, block: Block) -> Result<(), BlockStoreError> {
        let replica = &self.coordinator.replica;
        let store = self.coordinator.replica.block_store();
        let search = (self.files).binary_search_by(|file| common_prefix(file).cmp(common_prefix(&block.name)));
        let was_unreferenced = search.is_ok();
        let permanent =
            || derived::reference::<NodeRules>(block.name, VersionId::default()).filter(|_| was_unreferenced);
        let Some(reference) = usage.reference(&block).or_else(permanent) else {
            return Ok(());
        };
        let place = self.coordinator.place(&Placement::Block(block.name));
        let is_stored = match replica.read(|| store.refers(place.partition, &reference)).await {
            // The repair of corrupt rows restores it.
            Err(error) if error.is_corrupt() => true,
            is_stored => is_stored?,
        };
        if is_stored || !was_unreferenced && !store.has_record_of(block.name).await? {
            return Ok(());
        }
        self.coordinator.throttle_steps(1).await;
        let reference = self.coordinator.restore_reference_of_owners(reference, block.length).await;
        // Deletions wait for the references of known blocks, so those may use the whole reserve. A file without a record is
        // safe until it is proven unused.
        let class = if was_unreferenced { SpaceClass::Migration } else { SpaceClass::Upkeep };
        match store.store_within(place.partition, reference, None, class).await {
            Err(error) if error.is_full() && was_unreferenced => {
                self.has_unrestored_file.store(true, Ordering::Relaxed)
            }
            stored => _ = stored?,
        }
        Ok(())
    }
}
