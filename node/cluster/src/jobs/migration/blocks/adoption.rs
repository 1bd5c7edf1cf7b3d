//! Adopts one pulled reference: stores it with the data that this node needs, or determines whether the sync must wait.

use trellis_env::seeded::NodeRules;
use trellis_spec::peer::CallReply;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::BlockReference;
use trellis_spec::share::{Pieces, Repliers, Share, is_synced_with, must_wait_for_block};
use trellis_storage::{Block, SpaceClass};

use super::PendingReference;
use super::search::Search;
use crate::blocks::block_store::{BlockStore, BlockStoreError};
use crate::coordinator::shares::Storage;
use crate::health::losses::blocks::is_live_reference;
use crate::jobs::collector::is_dead;
use crate::jobs::migration::unavailable::UnavailableBlock;
use crate::jobs::migration::{Interrupted, PartitionSync, Purpose, Scope};

impl<S: Scope> PartitionSync<'_, S> {
    /// Stores a reference, and fetches its data if necessary. Returns the block if it is needed and unavailable.
    pub(super) async fn adopt(
        &self,
        pending: PendingReference,
        reporters: &[NodeId],
    ) -> Result<Option<UnavailableBlock>, Interrupted> {
        let PendingReference { reference, holders } = pending;
        let block_store = self.block_store();
        // The reference is checked before the data, because data that has a reference cannot be deleted between the two
        // checks.
        let permit = self.coordinator.replica.disk_permit().await;
        let refers = block_store.refers(self.place.partition, &reference)?;
        let pieces = block_store.pieces(reference.block).await;
        drop(permit);
        let Some(needed) = self.missing_share(&reference, pieces, refers).await? else {
            return Ok(None);
        };
        // Avoids fetching data that cannot be stored. A reference without data, such as that of an upload that full
        // disks rejected, needs no space for a block.
        // If the other holders are too few, the search transfers little, and finds the objects that need this node's disk.
        let other_holders = holders.iter().filter(|node| **node != self.coordinator.me());
        if other_holders.count() >= pieces_for(needed) {
            block_store.check_open()?;
        }
        let has_holders = !holders.is_empty();
        if has_holders && (self.is_repair_without_space() || block_store.is_full().await) {
            return Err(Interrupted::Full);
        }
        let mut search = Search::new(self, &reference, needed);
        if search.fetch(holders, reporters).await? {
            return Ok(None);
        }
        let found = search.may_be_coded.then_some(search.found);
        let repliers = repliers(&search, reporters);
        let must_wait = |is_live| must_wait_for_block::<NodeRules>(has_holders, found, repliers, is_live);
        let Search { unreachable, failing, .. } = search;
        let unavailable = UnavailableBlock { reference, unreachable, failing, is_live: false };
        self.adopt_without_data(unavailable, refers, must_wait).await
    }

    /// The data that must be fetched for a reference, given the pieces that this node has and whether it `refers` to
    /// the block for that version. If none must be, the reference is stored or dead when this returns.
    async fn missing_share(
        &self,
        reference: &BlockReference,
        pieces: Pieces,
        refers: bool,
    ) -> Result<Option<Share>, Interrupted> {
        let Some(needed) = self.needed(reference, pieces, refers).await else {
            return Ok(None);
        };
        let is_here = is_synced_with::<NodeRules>(pieces, needed);
        if refers && is_here || !refers && self.is_dead_in_repair(reference).await {
            return Ok(None);
        }
        // Data from an earlier layout may be deleted before the reference is stored, and is then fetched.
        let is_complete = is_here
            && (self.store_reference(reference, None).await? == CallReply::Stored
                || needed != Share::Copy && self.block_store().has_verified_share(reference.block).await);
        Ok((!is_complete).then_some(needed))
    }

    /// Stores the reference of a block that no node has supplied, and returns the block if the sync must wait for it.
    /// `must_wait` decides that for a transition, given whether a row uses the block.
    async fn adopt_without_data(
        &self,
        mut block: UnavailableBlock,
        refers: bool,
        must_wait: impl Fn(bool) -> bool,
    ) -> Result<Option<UnavailableBlock>, Interrupted> {
        let reference = &block.reference;
        // The holders may have deleted the data since they reported their references.
        if is_dead(self.coordinator, reference).await {
            return Ok(None);
        }
        // A reference without data is valid.
        match self.store_reference(reference, None).await {
            Err(error) if refers && error.is_full() => {}
            stored => _ = stored?,
        }
        let may_others_have_it = !block.unreachable.is_empty() || !block.failing.is_empty();
        let is_repair = S::PURPOSE == Purpose::Repair;
        block.is_live = (is_repair || may_others_have_it) && is_live_reference(self.coordinator, reference).await;
        // A repair announces nothing, and must report every block that may be lost.
        let is_missing = must_wait(block.is_live) || is_repair && (block.is_live || may_others_have_it);
        if is_missing && !must_wait(false) {
            tracing::warn!(
                name = %reference.block, owner = ?reference.owner,
                "no reachable node has a referenced block; `trellis repair lost` lists the affected objects"
            );
        }
        Ok(is_missing.then_some(block))
    }

    /// The data that this node needs for a reference, given the pieces that it has and whether it `refers` to the block
    /// for that version. Returns `None` if the version turns out to be dead.
    async fn needed(&self, reference: &BlockReference, pieces: Pieces, refers: bool) -> Option<Share> {
        let coordinator = self.coordinator;
        let snapshot = self.coordinator.layouts().now();
        let layout = snapshot.peer.knowledge.layout(self.place.view.hi);
        let share = layout.and_then(|layout| layout.share(coordinator.me(), self.place.partition));
        let Some(share @ Share::Fragment(_)) = share else {
            return Some(share.unwrap_or(Share::Copy));
        };
        // A copy satisfies any bucket. An unreadable one is rewritten, because it would prevent the conversion.
        if pieces.has_copy() || self.block_store().has_unreadable_copy(reference.block).await {
            return Some(Share::Copy);
        }
        // A repair announces nothing, so it can leave the return to copies to the conversion.
        if S::PURPOSE == Purpose::Repair && refers && pieces.contains(share) {
            return Some(share);
        }
        match coordinator.storage_of(reference).await {
            Storage::Unknown if is_dead(coordinator, reference).await => None,
            Storage::Unknown | Storage::Copies => Some(share.needed(false)),
            Storage::Deleted | Storage::Coded => Some(share.needed(true)),
        }
    }

    /// Stores a reference, and its data if it is supplied. Only a transition may use the reserve of the row store.
    pub(super) async fn store_reference(
        &self,
        reference: &BlockReference,
        block: Option<Block>,
    ) -> Result<CallReply, BlockStoreError> {
        let class = match S::PURPOSE {
            Purpose::Transition => SpaceClass::Migration,
            Purpose::Repair => SpaceClass::New,
        };
        let block_store = self.block_store();
        block_store.store_within(self.place.partition, reference.clone(), block, class).await
    }

    /// Whether a repair must skip this missing reference, because its version is dead.
    async fn is_dead_in_repair(&self, reference: &BlockReference) -> bool {
        S::PURPOSE == Purpose::Repair && is_dead(self.coordinator, reference).await
    }

    fn block_store(&self) -> BlockStore {
        self.coordinator.replica.block_store().clone()
    }
}

/// The number of other nodes that can be needed to supply this share.
fn pieces_for(needed: Share) -> usize {
    match needed {
        Share::Fragment(fragment) => fragment.code().data().into(),
        Share::Copy | Share::Nothing => 1,
    }
}

/// The nodes that have replied to a failed search. `reporters` are the sources from which the sync has pulled.
fn repliers<S: Scope>(search: &Search<'_, S>, reporters: &[NodeId]) -> Repliers {
    let mut silent = search.unreachable.iter().chain(&search.failing).peekable();
    if silent.peek().is_none() {
        Repliers::All
    } else if silent.any(|node| reporters.contains(node)) {
        Repliers::Fewer
    } else {
        Repliers::Sources
    }
}
