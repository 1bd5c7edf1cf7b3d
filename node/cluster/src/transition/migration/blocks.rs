//! Drives [`trellis_spec::block::Pulling`], which copies one partition of blocks to this node from its *sources*, the
//! other replicas.
//!
//! A *reference* is the record, stored with a block, that an object version uses the block. A version is *dead* if no
//! row refers to it and none ever can. A *place* is a partition with its replicas in the active layouts.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use trellis_env::blocking;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::block::{Data, PulledReference};
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{BlockName, BlockReference, VersionId};
use trellis_spec::share::{Pieces, Share, is_lost, is_remnant, is_synced_with};
use trellis_storage::{Block, BlocksError, SpaceClass, Urgency, fragment};

use super::unavailable::UnavailableBlock;
use super::{Interrupted, PartitionSync, Purpose, Scope};
use crate::bandwidth::ReadKind;
use crate::blocks::block_store::{BlockStore, BlockStoreError};
use crate::common::amount::Amount;
use crate::coordinator::quorum::recorded::{self, RecordedPulling};
use crate::coordinator::shares::Storage;
use crate::gc::blocks::is_dead;
use crate::health::missing_blocks::is_live_reference;
use crate::inventory::lost::LostBlocks;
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
        let (mut missing, mut lost, mut first_unavailable) = (BTreeSet::new(), LostBlocks::default(), None);
        let mut fetches = futures_util::stream::iter(by_block.into_values())
            .map(|references| self.adopt_all(references, &reporters))
            .buffer_unordered(self.concurrent_blocks());
        while let Some(adopted) = fetches.next().await {
            for unavailable in adopted? {
                missing.insert(unavailable.reference.block);
                if unavailable.unreachable.is_empty() && unavailable.failing.is_empty() {
                    lost.add(&unavailable.reference);
                }
                first_unavailable = first_unavailable.or(Some(unavailable));
            }
            self.check_view()?;
        }
        let is_synced = pulling.on(&missing);
        if let Some(unavailable) = first_unavailable {
            let explanation = unavailable.explain(self.coordinator, S::PURPOSE, missing.len()).await;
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

    /// Stores a reference, and fetches its data if necessary. Returns the block if it is needed and unavailable.
    async fn adopt(
        &self,
        pending: PendingReference,
        reporters: &[NodeId],
    ) -> Result<Option<UnavailableBlock>, Interrupted> {
        let PendingReference { reference, mut holders } = pending;
        let (block_store, partition, name) = (self.block_store(), self.place.partition, reference.block);
        // The reference is checked before the data, because data that has a reference cannot be deleted between the two
        // checks.
        let permit = self.coordinator.replica.disk_permit().await;
        let refers = block_store.refers(partition, &reference)?;
        let pieces = block_store.pieces(name).await;
        drop(permit);
        let Some(needed) = self.needed(&reference, pieces, refers).await else {
            return Ok(None);
        };
        let is_here = is_synced_with::<NodeRules>(pieces, needed);
        if refers && is_here || !refers && self.is_dead_in_repair(&reference).await {
            return Ok(None);
        }
        // Data from an earlier layout may be deleted before the reference is stored, and is then fetched.
        if is_here
            && (self.store_reference(&reference, None).await? == CallReply::Stored
                || needed != Share::Copy && block_store.has_verified_share(name).await)
        {
            return Ok(None);
        }
        // Avoids fetching data that cannot be stored. A reference without data, such as that of an upload that full
        // disks rejected, needs no space for a block.
        block_store.check_open()?;
        if !block_store.may_fetch() && !holders.is_empty() {
            return Err(Interrupted::Full);
        }
        // The hash makes any source safe, so those outside the first majority are used too, unless they are known to be
        // unreachable. Sources that reported no data come last, in case the holders' copies are corrupt.
        let mut others = self.sources.pull_nodes();
        others.retain(|node| *node != self.coordinator.me() && !holders.contains(node));
        let mut unreachable = self
            .coordinator
            .replica
            .repairs()
            .contact
            .unreachable(|node| others.contains(&node));
        others.retain(|node| !unreachable.contains(node));
        let (coordinator, mut has_holders, mut failing) = (self.coordinator, !holders.is_empty(), Vec::new());
        let may_be_coded = coordinator
            .layouts()
            .now()
            .peer
            .knowledge
            .newest_first()
            .any(|layout| layout.code().is_some());
        if may_be_coded {
            // A converted block has no copy, so the search for one would wait for each of these nodes.
            for nodes in [&mut holders, &mut others] {
                unreachable.extend(nodes.extract_if(.., |node| !coordinator.is_connected(*node)));
            }
        }
        let mut found = Pieces::NONE;
        let is_likely = |node| holders.contains(&node) || !reporters.contains(&node);
        let former_owners = self.former_owners();
        let sources = coordinator.rank_sources([holders.as_slice(), &others, &former_owners].concat(), is_likely);
        let memory = coordinator
            .scheduler
            .reserve_sync_memory(coordinator.limits.block_bytes)
            .await;
        let expected_bytes = coordinator.scheduler.expected_block_bytes();
        let mut fetch = coordinator
            .fetch_in_background(sources, expected_bytes, |node| {
                coordinator.request_data(&self.place, node, Call::FetchBlock(name))
            })
            .await;
        // Larger blocks may have arrived while this fetch waited for the limit.
        fetch
            .expect_at_least(coordinator.scheduler.expected_block_bytes())
            .await;
        while let Some((holder, (reply, data))) = fetch.next_reply().await {
            if reply != CallReply::Block {
                failing.extend((reply != CallReply::NoBlock && !former_owners.contains(&holder)).then_some(holder));
                continue;
            }
            found = Pieces::COPY;
            if let Some(bytes) = self
                .store_needed(&reference, Block::received(name, data), needed)
                .await?
            {
                drop((fetch, memory));
                self.record_fetch(&[holder], bytes).await;
                return Ok(None);
            }
        }
        unreachable.extend(
            fetch
                .silent_sources()
                .into_iter()
                .filter(|node| !former_owners.contains(node)),
        );
        drop(fetch);
        // Fragments are requested after copies, so a concurrent conversion cannot hide the block.
        if may_be_coded {
            match coordinator.rebuild_block(&self.place, name, Vec::new()).await {
                Ok((block, suppliers)) => {
                    let bytes = self
                        .store_needed(&reference, block, needed)
                        .await?
                        .ok_or(Interrupted::Unreached)?;
                    drop(memory);
                    self.record_fetch(&suppliers, bytes).await;
                    return Ok(None);
                }
                Err(shortfall) => {
                    found = found | shortfall.found;
                    for (nodes, more) in [(&mut unreachable, shortfall.silent), (&mut failing, shortfall.failing)] {
                        nodes.extend(more);
                        nodes.sort();
                        nodes.dedup();
                    }
                }
            }
            // The owners keep their fragments, and the repair reports the block as lost.
            has_holders &= !is_lost::<NodeRules>(found, unreachable.is_empty() && failing.is_empty());
            // A repair can spread fragments of a failed upload, which must not make a transition wait for a minority.
            // If a disk has lost a fragment instead, the row is live, and the check below still waits.
            let have_sources_replied = !unreachable.iter().chain(&failing).any(|node| reporters.contains(node));
            has_holders &= !is_remnant::<NodeRules>(found, have_sources_replied);
        }
        drop(memory);
        // The holders may have deleted the data since they reported their references.
        if is_dead(self.coordinator, &reference).await {
            return Ok(None);
        }
        // A reference without data is valid. Data that no node of a majority has was never acknowledged, unless a disk
        // lost it. In that case the row refers to it, and an unreachable node may still have it. A repair must detect
        // every such loss.
        match self.store_reference(&reference, None).await {
            Err(error) if refers && error.is_full() => {}
            stored => _ = stored?,
        }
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

    /// The data that this node needs for a reference, given the pieces that it has and whether it `refers` to the block
    /// for that version. Returns `None` if the version turns out to be dead.
    async fn needed(&self, reference: &BlockReference, pieces: Pieces, refers: bool) -> Option<Share> {
        let (coordinator, snapshot) = (self.coordinator, self.coordinator.layouts().now());
        let layout = snapshot.peer.knowledge.layout(self.place.view.hi);
        let share = layout.and_then(|layout| layout.share(coordinator.me(), self.place.partition));
        let Some(share @ Share::Fragment(_)) = share else {
            return Some(share.unwrap_or(Share::Copy));
        };
        // A copy satisfies any bucket. An unreadable one is rewritten, because it would prevent the conversion.
        if pieces.has_copy() || self.block_store().has_unreadable_copy(reference.block).await {
            return Some(Share::Copy);
        }
        // A repair announces nothing, so it can leave the return to copies to the converter.
        if S::PURPOSE == Purpose::Repair && refers && pieces.contains(share) {
            return Some(share);
        }
        match coordinator.storage_of(reference).await {
            Storage::Unknown if is_dead(coordinator, reference).await => None,
            Storage::Unknown | Storage::Copies => Some(share.needed(false)),
            Storage::Deleted | Storage::Coded => Some(share.needed(true)),
        }
    }

    /// Stores a reference with the needed part of its block. Returns the size of that part, or `None` if the data of
    /// another source should be tried.
    async fn store_needed(
        &self,
        reference: &BlockReference,
        mut block: Block,
        needed: Share,
    ) -> Result<Option<u64>, Interrupted> {
        let (coordinator, block_bytes) = (self.coordinator, block.data().len() as u64);
        if let Share::Fragment(piece) = needed {
            match coordinator.hash_block(block.into_data(), Urgency::Now).await {
                Ok(hashed) if hashed.name() == reference.block => {
                    block = blocking::run(|| fragment::cut(&hashed, piece))
                }
                Ok(_) | Err(_) => return Ok(None),
            }
        }
        let stored_bytes = block.data().len() as u64;
        let _permit = coordinator.replica.disk_permit().await;
        match self.store_reference(reference, Some(block)).await {
            Ok(CallReply::Stored) => {
                coordinator.scheduler.record_block_bytes(block_bytes);
                Ok(Some(stored_bytes))
            }
            Ok(CallReply::Full) => Err(Interrupted::Full),
            Err(error) if error.is_full() => Err(Interrupted::Full),
            Ok(_) => Ok(None),
            // The local disks are unavailable, so another holder's copy could not be stored either.
            Err(error @ BlockStoreError::Blocks(BlocksError::Away { .. } | BlocksError::Closed(_))) => {
                Err(Interrupted::BlockStore(error))
            }
            Err(error) => {
                tracing::warn!(%error, "cannot store a block fetched from a peer");
                Ok(None)
            }
        }
    }

    /// Counts a stored block, and waits until the limits allow the next one.
    async fn record_fetch(&self, sources: &[NodeId], bytes: u64) {
        for source in sources.iter().filter(|source| **source != self.coordinator.me()) {
            self.rate_limiter
                .record_read(self.coordinator, *source, ReadKind::Block)
                .await;
        }
        self.record_copy_and_wait(Amount::block(bytes)).await;
    }

    /// Stores a reference, and its data if it is supplied. Only a transition may use the reserve of the row store.
    async fn store_reference(
        &self,
        reference: &BlockReference,
        block: Option<Block>,
    ) -> Result<CallReply, BlockStoreError> {
        let class = match S::PURPOSE {
            Purpose::Transition => SpaceClass::Migration,
            Purpose::Repair => SpaceClass::New,
        };
        let block_store = self.block_store();
        block_store
            .store_within(self.place.partition, reference.clone(), block, class)
            .await
    }

    /// Whether a repair must skip this missing reference, because its version is dead.
    async fn is_dead_in_repair(&self, reference: &BlockReference) -> bool {
        S::PURPOSE == Purpose::Repair && is_dead(self.coordinator, reference).await
    }

    async fn request(&self, node: NodeId, call: Call) -> Option<CallReply> {
        let envelope = self.place.envelope(call);
        let pending_reply = self.coordinator.call(node, Lane::Bulk, envelope, Payload::Nothing);
        let pending_reply = (self.coordinator.calls).transfer(node, Lane::Bulk, self.step_timeout(), pending_reply);
        Some(pending_reply.await?.0)
    }

    fn block_store(&self) -> BlockStore {
        self.coordinator.replica.block_store().clone()
    }
}
