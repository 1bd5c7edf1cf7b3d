//! Drives [`trellis_spec::block::Pulling`], which copies one partition of blocks to this node from its *sources*, the
//! other replicas. The references are [pulled](listing) one range at a time, and each is then [adopted](adoption).
//!
//! A version is *dead* if no row refers to it and none ever can.

mod adoption;
mod listing;
mod search;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt;
use trellis_spec::block::{Data, PulledReference};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{BlockName, BlockReference, VersionId};
use trellis_storage::BlocksError;

use super::checkpoints::Checkpoint;
use super::unavailable::UnavailableBlock;
use super::{Interrupted, PartitionSync, Purpose, Scope};
use crate::blocks::block_store::BlockStoreError;
use crate::coordinator::Coordinator;
use crate::coordinator::quorum::recorded;
use crate::inventory::lost::{LostBlocks, UnavailableBlocks};
pub(super) use listing::Position;
use listing::{Listing, Range};

/// The number of blocks that each partition's sync fetches concurrently.
const CONCURRENT_BLOCKS: usize = 4;
/// A repair of small blocks is bound by round trips, so it fetches up to this many times more.
const SMALL_BLOCKS_FACTOR_MAX: u64 = 4;

/// A reference that a source has reported, and the sources that have its data.
struct PendingReference {
    reference: BlockReference,
    holders: Vec<NodeId>,
}

/// The blocks that a pass has failed to copy so far.
struct Findings {
    missing_blocks: usize,
    first_unavailable: Option<UnavailableBlock>,
    lost: LostBlocks,
    unreadable: UnavailableBlocks,
    /// The error for a local disk that is missing.
    missing_disk: Option<Interrupted>,
    /// Whether the protocol has accepted every range as synced.
    is_synced: bool,
    /// The number of block partitions on this node, which share the memory for lost references.
    partitions: usize,
}

impl Findings {
    fn new(coordinator: &Coordinator) -> Self {
        let partitions = coordinator.replica.partitions_of_blocks().len();
        Findings {
            missing_blocks: 0,
            first_unavailable: None,
            lost: LostBlocks::for_one_of(partitions),
            unreadable: UnavailableBlocks::new(),
            missing_disk: None,
            is_synced: true,
            partitions,
        }
    }

    fn add(&mut self, coordinator: &Coordinator, unavailable: UnavailableBlock) {
        let holders = unavailable.possible_holders(coordinator);
        if holders.is_empty() {
            self.lost.add(&unavailable.reference);
        } else if unavailable.is_live {
            let group = self.unreadable.entry(holders);
            let blocks = group.or_insert_with(|| LostBlocks::for_one_of(self.partitions));
            blocks.add(&unavailable.reference);
        }
        self.first_unavailable.get_or_insert(unavailable);
    }

    fn is_empty(&self) -> bool {
        self.is_synced && self.first_unavailable.is_none() && self.missing_disk.is_none()
    }
}

impl<S: Scope> PartitionSync<'_, S> {
    /// Pulls the references that follow `from`, and fetches the missing blocks.
    pub(super) async fn sync_blocks(&self, from: Position) -> Result<S::Outcome, Interrupted> {
        let mut listing = Listing::new(self, from);
        let mut findings = Findings::new(self.coordinator);
        while let Some(range) = listing.next_range().await? {
            let end = range.end;
            let has_timed_out = tokio::select! {
                biased;
                adopted = self.adopt_range(range, &mut findings) => adopted?,
                never = listing.prefetch() => match never {},
            };
            let is_finished = match S::PURPOSE {
                // The announcement will cover everything before the checkpoint.
                Purpose::Transition => findings.is_empty(),
                // A resumed repair proves nothing, so it can leave gaps to the next one.
                Purpose::Repair => !has_timed_out,
            };
            if is_finished && end != Position::End {
                self.save_checkpoint(Checkpoint::Blocks(end));
            }
        }
        drop(listing);
        let copies = &self.coordinator.replica.repairs().copies;
        copies.record_unavailable(self.place.partition, findings.unreadable);
        if let Some(error) = findings.missing_disk {
            return Err(error);
        }
        if let Some(unavailable) = findings.first_unavailable {
            let explanation = unavailable.explain(self.coordinator, findings.missing_blocks).await;
            let lost = findings.lost;
            return Err(Interrupted::BlockMissing { explanation, lost });
        }
        if !findings.is_synced {
            return Err(Interrupted::NoQuorum);
        }
        self.check_view()?;
        Ok(self.scope.outcome(self.sources.announcement()))
    }

    /// Runs the protocol for one range. Returns whether a block is missing because a node has not replied.
    async fn adopt_range(&self, range: Range, findings: &mut Findings) -> Result<bool, Interrupted> {
        let recorder = self.coordinator.replica.recorder();
        let mut pulling = recorded::pulling(recorder, &self.place, self.sources.pulled_sets());
        let reporters: Vec<NodeId> = range.replies.iter().map(|(node, _)| *node).collect();
        let blocks = group_by_block(&range.replies);
        for reply in range.replies {
            pulling.on(reply);
        }
        let mut missing = BTreeSet::new();
        let mut has_timed_out = false;
        let mut fetches = futures_util::stream::iter(blocks)
            .map(|references| self.adopt_all(references, &reporters))
            .buffer_unordered(self.concurrent_blocks());
        while let Some(adopted) = fetches.next().await {
            let adopted = match adopted {
                // The pass continues without transferring data, to find the objects that only the missing disk has.
                Err(error @ Interrupted::BlockStore(BlockStoreError::Blocks(BlocksError::Offline { .. }))) => {
                    findings.missing_disk = Some(error);
                    continue;
                }
                adopted => adopted?,
            };
            for unavailable in adopted {
                missing.insert(unavailable.reference.block);
                has_timed_out |= !unavailable.unreachable.is_empty();
                findings.add(self.coordinator, unavailable);
            }
            self.check_view()?;
        }
        self.coordinator.replica.limit_suspects();
        findings.missing_blocks += missing.len();
        findings.is_synced &= findings.missing_disk.is_none() && pulling.on(&missing);
        Ok(has_timed_out)
    }

    fn concurrent_blocks(&self) -> usize {
        let factor = self.coordinator.limits.small_block_bytes() as u64
            / self.coordinator.scheduler.expected_block_bytes().max(1);
        match S::PURPOSE {
            Purpose::Repair => CONCURRENT_BLOCKS * factor.clamp(1, SMALL_BLOCKS_FACTOR_MAX) as usize,
            Purpose::Transition => CONCURRENT_BLOCKS,
        }
    }

    /// Adopts the references of one block one after another, so that only the first fetches its data.
    async fn adopt_all(
        &self,
        references: Vec<PendingReference>,
        reporters: &[NodeId],
    ) -> Result<Vec<UnavailableBlock>, Interrupted> {
        let mut unavailable = Vec::new();
        for pending in references {
            unavailable.extend(self.adopt(pending, reporters).await?);
            self.check_view()?;
        }
        Ok(unavailable)
    }
}

/// Merges the replies of the sources, and returns the references of each block.
fn group_by_block(replies: &[(NodeId, Vec<PulledReference>)]) -> Vec<Vec<PendingReference>> {
    let mut merged: BTreeMap<(BlockName, VersionId), PendingReference> = BTreeMap::new();
    for (node, references) in replies {
        for PulledReference { reference, data } in references {
            let entry = merged.entry((reference.block, reference.version));
            let pending =
                entry.or_insert_with(|| PendingReference { reference: reference.clone(), holders: Vec::new() });
            if *data == Data::Verified {
                pending.holders.push(*node);
            }
        }
    }
    let mut blocks: Vec<Vec<PendingReference>> = Vec::new();
    for pending in merged.into_values() {
        match blocks.last_mut() {
            Some(block) if block[0].reference.block == pending.reference.block => block.push(pending),
            Some(_) | None => blocks.push(vec![pending]),
        }
    }
    blocks
}
