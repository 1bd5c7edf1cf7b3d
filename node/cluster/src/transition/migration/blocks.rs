//! Drives [`trellis_spec::block::Pulling`] for one partition of blocks.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use trellis_link::Lane;
use trellis_spec::block::{Data, PulledReference};
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{BlockName, BlockReference, VersionId};
use trellis_storage::{Block, BlocksError};

use super::unavailable::UnavailableBlock;
use super::{Interrupted, PartitionSync, Purpose, Scope};
use crate::blocks::block_store::{BlockStore, BlockStoreError};
use crate::common::amount::Amount;
use crate::coordinator::quorum::recorded::{self, RecordedPulling};
use crate::gc::blocks::is_dead;
use crate::health::missing_blocks::is_live_reference;
use crate::inventory::lost::LostBlocks;
use crate::replica::Payload;

/// The number of references in one page.
const PAGE_REFERENCES: u32 = 500;
/// The number of blocks that each partition's sync fetches concurrently.
const CONCURRENT_BLOCKS: usize = 4;

/// A reference that a source has reported, and the sources that have its data.
struct PendingReference {
    reference: BlockReference,
    holders: Vec<NodeId>,
}

impl<S: Scope> PartitionSync<'_, S> {
    /// Pulls the references, and fetches the missing blocks.
    pub(super) async fn blocks(&self) -> Result<S::Outcome, Interrupted> {
        let (mut pulling, pending) = self.pull_references().await?;
        let (mut missing, mut lost, mut first) = (BTreeSet::new(), LostBlocks::default(), None);
        let mut fetches = futures_util::stream::iter(pending.into_values())
            .map(|pending| self.adopt(pending))
            .buffer_unordered(CONCURRENT_BLOCKS);
        while let Some(adopted) = fetches.next().await {
            if let Some(unavailable) = adopted? {
                missing.insert(unavailable.reference.block);
                if unavailable.unreachable.is_empty() && unavailable.failing.is_empty() {
                    lost.add(&unavailable.reference);
                }
                first = first.or(Some(unavailable));
            }
            self.check_view()?;
        }
        let is_synced = pulling.on(&missing);
        if let Some(unavailable) = first {
            let why = unavailable.explain(self.coordinator, S::PURPOSE, missing.len()).await;
            return Err(Interrupted::BlockMissing { why, lost });
        }
        if !is_synced {
            return Err(Interrupted::Unreached);
        }
        self.check_view()?;
        Ok(self.scope.outcome(self.sources.announcement()))
    }

    /// The references of a majority of every older active set, all under one view.
    async fn pull_references(
        &self,
    ) -> Result<(RecordedPulling<'_>, BTreeMap<(BlockName, VersionId), PendingReference>), Interrupted> {
        let recorder = self.coordinator.replica.recorder();
        let mut pulling = recorded::pulling(recorder, &self.place, self.sources.pulled_sets());
        let mut pending: BTreeMap<(BlockName, VersionId), PendingReference> = BTreeMap::new();
        let pulls = self.sources.pulled().into_iter();
        let mut pulls: FuturesUnordered<_> = pulls.map(|node| self.pull_all_of(node)).collect();
        while !pulling.is_complete() {
            let (node, pulled) = pulls.next().await.ok_or(Interrupted::Unreached)?;
            let Some(pulled) = pulled else {
                self.check_view()?;
                continue;
            };
            for PulledReference { reference, data } in &pulled {
                let known = pending
                    .entry((reference.block, reference.version))
                    .or_insert_with(|| PendingReference {
                        reference: reference.clone(),
                        holders: Vec::new(),
                    });
                if *data == Data::Verified {
                    known.holders.push(node);
                }
            }
            pulling.on((node, pulled));
        }
        Ok((pulling, pending))
    }

    /// Pulls all references of one source; `None` if it does not reply.
    async fn pull_all_of(&self, node: NodeId) -> (NodeId, Option<Vec<PulledReference>>) {
        let (mut all, mut after) = (Vec::new(), None);
        loop {
            let call = Call::PullReferences {
                extent: self.scope.extent(),
                after,
                limit: PAGE_REFERENCES,
            };
            match self.request(node, call).await {
                Some((CallReply::References { found, next }, _)) => {
                    all.extend(found);
                    match next.filter(|next| after.as_ref().is_none_or(|after| after < next)) {
                        Some(next) => after = Some(next),
                        None => return (node, Some(all)),
                    }
                }
                Some(_) | None => return (node, None),
            }
        }
    }

    /// Stores a reference, and fetches its data if necessary. Returns the block if it is needed and unavailable.
    async fn adopt(&self, pending: PendingReference) -> Result<Option<UnavailableBlock>, Interrupted> {
        let PendingReference { reference, holders } = pending;
        let (block_store, partition, name) = (self.block_store(), self.place.partition, reference.block);
        // The reference is checked first, because referenced data cannot be deleted before the second check.
        let refers = block_store.refers(partition, &reference)?;
        let is_here = block_store.data(name).await == Data::Verified;
        if refers && is_here || !refers && self.is_dead_in_repair(&reference).await {
            return Ok(None);
        }
        // Data from an earlier layout may be deleted before the reference is stored, and is then fetched.
        if is_here && block_store.keep(partition, reference.clone(), None).await? == CallReply::Stored {
            return Ok(None);
        }
        // Avoids fetching data that cannot be stored.
        block_store.check_open()?;
        if !block_store.may_fetch() {
            return Err(Interrupted::Full);
        }
        // A holder's copy may be corrupt, so the other sources are tried next, except those known to be unreachable.
        let mut others = self.sources.pulled();
        others.retain(|node| *node != self.coordinator.me() && !holders.contains(node));
        let mut unreachable = self
            .coordinator
            .replica
            .repairs()
            .contact
            .away(|node| others.contains(&node));
        others.retain(|node| !unreachable.contains(node));
        let (nearest, others) = (
            self.coordinator.nearest_first(holders),
            self.coordinator.nearest_first(others),
        );
        let (has_holders, mut failing) = (!nearest.is_empty(), Vec::new());
        for holder in nearest.into_iter().chain(others) {
            let data = match self.request(holder, Call::FetchBlock(name)).await {
                Some((CallReply::Block, data)) => data,
                Some((CallReply::NoBlock, _)) => continue,
                Some(_) => {
                    failing.push(holder);
                    continue;
                }
                None => {
                    unreachable.push(holder);
                    continue;
                }
            };
            let bytes = data.len();
            let kept = block_store
                .keep(partition, reference.clone(), Some(Block::received(name, data)))
                .await;
            match kept {
                Ok(CallReply::Stored) => {
                    self.copied(Amount::block(bytes as u64)).await;
                    return Ok(None);
                }
                Ok(CallReply::Full) => return Err(Interrupted::Full),
                Ok(_) => {}
                // The next holder's copy could not be stored either.
                Err(error @ BlockStoreError::Blocks(BlocksError::Away { .. } | BlocksError::Closed(_))) => {
                    return Err(Interrupted::BlockStore(error));
                }
                Err(error) => tracing::warn!(%error, ?holder, "cannot store a block fetched from a peer"),
            }
        }
        // The holders may have deleted the data since they reported their references.
        if is_dead(self.coordinator, &reference).await {
            return Ok(None);
        }
        // A reference without data is valid. Data that no node of a majority has was never acknowledged, unless a disk
        // lost it. In that case the row refers to it, and an unreachable node may still have it. A repair must detect
        // every such loss.
        block_store.keep(partition, reference.clone(), None).await?;
        let may_others_have_it = !unreachable.is_empty() || !failing.is_empty();
        let is_missing = has_holders
            || match S::PURPOSE {
                Purpose::Repair => may_others_have_it || is_live_reference(self.coordinator, &reference).await,
                Purpose::Transition => may_others_have_it && is_live_reference(self.coordinator, &reference).await,
            };
        if is_missing && !has_holders {
            tracing::warn!(
                %name, owner = ?reference.owner,
                "no reachable node has a referenced block; waiting until the other nodes respond or are declared \
                 lost, or the object is deleted or overwritten"
            );
        }
        Ok(is_missing.then_some(UnavailableBlock {
            reference,
            unreachable,
            failing,
        }))
    }

    /// Whether a repair must skip this missing reference, because its version is dead.
    async fn is_dead_in_repair(&self, reference: &BlockReference) -> bool {
        S::PURPOSE == Purpose::Repair && is_dead(self.coordinator, reference).await
    }

    async fn request(&self, node: NodeId, call: Call) -> Option<(CallReply, Bytes)> {
        let envelope = self.place.envelope(call);
        let called = self.coordinator.call(node, Lane::Bulk, envelope, Payload::Nothing);
        self.coordinator.env.timeout(self.step_timeout(), called).await.ok()
    }

    fn block_store(&self) -> BlockStore {
        self.coordinator.replica.block_store().clone()
    }
}
