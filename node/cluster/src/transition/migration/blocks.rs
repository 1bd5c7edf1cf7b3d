//! Drives [`trellis_spec::block::Pulling`], which copies one partition of blocks to this node from its *sources*, the
//! other replicas. Each pulled reference is then [adopted](adoption).
//!
//! A *reference* is the record, stored with a block, that an object version uses the block. A version is *dead* if no
//! row refers to it and none ever can. A *place* is a partition with its replicas in the active layouts.

mod adoption;
mod search;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use trellis_link::Lane;
use trellis_spec::block::{Data, PulledReference};
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{BlockName, BlockReference, VersionId};
use trellis_storage::BlocksError;

use super::unavailable::UnavailableBlock;
use super::{Interrupted, PartitionSync, Purpose, Scope};
use crate::blocks::block_store::BlockStoreError;
use crate::coordinator::quorum::recorded::{self, RecordedPulling};
use crate::inventory::lost::{LostBlocks, UnavailableBlocks};
use crate::replica::Payload;
use crate::replica::references::LOOKUP_LIMIT;
use crate::wire::encode;

/// The number of references in one page.
const PAGE_REFERENCES: u32 = 500;
const _: () = assert!(PAGE_REFERENCES > LOOKUP_LIMIT);
/// The number of blocks that each partition's sync fetches concurrently.
const CONCURRENT_BLOCKS: usize = 4;
/// A repair of small blocks is bound by round trips, so it fetches up to this many times more.
const SMALL_BLOCKS_FACTOR_MAX: u64 = 4;

/// The references that the sources have reported.
#[derive(Default)]
struct Listing {
    by_block: BTreeMap<BlockName, BTreeMap<VersionId, PendingReference>>,
    /// The sources that have reported all their references.
    reporters: Vec<NodeId>,
}

/// A reference that a source has reported, and the sources that have its data.
struct PendingReference {
    reference: BlockReference,
    holders: Vec<NodeId>,
}

impl<S: Scope> PartitionSync<'_, S> {
    /// Pulls the references, and fetches the missing blocks.
    pub(super) async fn sync_blocks(&self) -> Result<S::Outcome, Interrupted> {
        let (mut pulling, Listing { by_block, reporters }) = self.pull_references().await?;
        let mut missing = BTreeSet::new();
        let mut lost = LostBlocks::default();
        let mut unreadable = UnavailableBlocks::new();
        let mut first_unavailable = None;
        let mut missing_disk = None;
        let mut fetches = futures_util::stream::iter(by_block.into_values())
            .map(|references| self.adopt_all(references, &reporters))
            .buffer_unordered(self.concurrent_blocks());
        while let Some(adopted) = fetches.next().await {
            let adopted = match adopted {
                // The pass continues without transferring data, to find the objects that only the missing disk has.
                Err(error @ Interrupted::BlockStore(BlockStoreError::Blocks(BlocksError::Away { .. }))) => {
                    missing_disk = Some(error);
                    continue;
                }
                adopted => adopted?,
            };
            for unavailable in adopted {
                missing.insert(unavailable.reference.block);
                let holders = unavailable.possible_holders(self.coordinator);
                if holders.is_empty() {
                    lost.add(&unavailable.reference);
                } else if unavailable.is_live {
                    unreadable.entry(holders).or_default().add(&unavailable.reference);
                }
                first_unavailable = first_unavailable.or(Some(unavailable));
            }
            self.check_view()?;
        }
        let copies = &self.coordinator.replica.repairs().copies;
        copies.record_unavailable(self.place.partition, unreadable);
        if let Some(error) = missing_disk {
            return Err(error);
        }
        let is_synced = pulling.on(&missing);
        if let Some(unavailable) = first_unavailable {
            let explanation = unavailable.explain(self.coordinator, missing.len()).await;
            return Err(Interrupted::BlockMissing { explanation, lost });
        }
        if !is_synced {
            return Err(Interrupted::Unreached);
        }
        self.check_view()?;
        Ok(self.scope.outcome(self.sources.announcement()))
    }

    fn concurrent_blocks(&self) -> usize {
        let factor = self.coordinator.limits.small_block_bytes() as u64
            / self.coordinator.scheduler.expected_block_bytes().max(1);
        match S::PURPOSE {
            Purpose::Repair => CONCURRENT_BLOCKS * factor.clamp(1, SMALL_BLOCKS_FACTOR_MAX) as usize,
            Purpose::Transition => CONCURRENT_BLOCKS,
        }
    }

    /// The references of a majority of every older active set, all under one view.
    async fn pull_references(&self) -> Result<(RecordedPulling<'_>, Listing), Interrupted> {
        let recorder = self.coordinator.replica.recorder();
        let mut pulling = recorded::pulling(recorder, &self.place, self.sources.pulled_sets());
        let mut listing = Listing::default();
        let pulls = self.sources.pull_nodes().into_iter();
        let mut pulls: FuturesUnordered<_> = pulls.map(|node| self.pull_all_of(node)).collect();
        while !pulling.is_complete() {
            let (node, pulled) = pulls.next().await.ok_or(Interrupted::Unreached)?;
            let Some(pulled) = pulled else {
                self.check_view()?;
                continue;
            };
            for PulledReference { reference, data } in &pulled {
                let by_version = listing.by_block.entry(reference.block).or_default();
                let pending = by_version.entry(reference.version).or_insert_with(|| PendingReference {
                    reference: reference.clone(),
                    holders: Vec::new(),
                });
                if *data == Data::Verified {
                    pending.holders.push(node);
                }
            }
            listing.reporters.push(node);
            pulling.on((node, pulled));
        }
        Ok((pulling, listing))
    }

    /// Pulls all references of one source; `None` if it does not reply.
    async fn pull_all_of(&self, node: NodeId) -> (NodeId, Option<Vec<PulledReference>>) {
        let (mut references, mut after) = (Vec::new(), None);
        loop {
            let call = Call::PullReferences {
                extent: self.scope.extent(),
                after,
                limit: PAGE_REFERENCES,
            };
            match self.request(node, call).await {
                Some(CallReply::References { found: page, next }) => {
                    self.coordinator.pace_background(node, encode(&page).len() as u64).await;
                    references.extend(page);
                    match next.filter(|next| after.as_ref().is_none_or(|after| after < next)) {
                        Some(next) => after = Some(next),
                        None => return (node, Some(references)),
                    }
                }
                Some(_) | None => return (node, None),
            }
        }
    }

    /// Adopts the references of one block one after another, so that only the first fetches its data.
    async fn adopt_all(
        &self,
        references: BTreeMap<VersionId, PendingReference>,
        reporters: &[NodeId],
    ) -> Result<Vec<UnavailableBlock>, Interrupted> {
        let mut unavailable = Vec::new();
        for pending in references.into_values() {
            unavailable.extend(self.adopt(pending, reporters).await?);
            self.check_view()?;
        }
        Ok(unavailable)
    }

    async fn request(&self, node: NodeId, call: Call) -> Option<CallReply> {
        let envelope = self.place.envelope(call);
        let pending_reply = self.coordinator.call(node, Lane::Bulk, envelope, Payload::Nothing);
        let pending_reply = (self.coordinator.calls).transfer(node, Lane::Bulk, self.step_timeout(), pending_reply);
        Some(pending_reply.await?.0)
    }
}
