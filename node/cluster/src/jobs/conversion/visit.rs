//! Brings the files of queued blocks into the form that this node should have.

use bytes::Bytes;
use futures_util::future::join_all;
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::layout::Layout;
use trellis_spec::peer::CallReply;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{BlockName, BlockReference};
use trellis_spec::share::{Confirmations, Pieces, REFERENCES_MAX, Share, is_convertible};

use super::settings::Settings;
use super::{local_failure, offline_owner};
use crate::blocks::block_store::{BlockState, BlockStoreError};
use crate::common::job::Job;
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Place;
use crate::coordinator::shares::Storage;
use crate::inventory::conversion::ConversionPause;
use crate::permit::{Permit, Removal};
use crate::replica::shares::{CHANGE_TIMEOUTS, ShareRequest, Trim};

/// Visits the blocks of one partition under one view.
pub(super) struct Visitor<'a> {
    pub(super) coordinator: &'a Coordinator,
    pub(super) settings: &'a Settings,
    pub(super) place: Place,
}

/// Why a block stays in the queue.
enum Deferral {
    /// Only this block is affected. There is no pause to report if no node is at fault.
    Block(Option<ConversionPause>),
    /// The following blocks would probably fail too, after as much work.
    Partition(ConversionPause),
    Local(BlockStoreError),
}

impl From<BlockStoreError> for Deferral {
    fn from(error: BlockStoreError) -> Self {
        Deferral::Local(error)
    }
}

impl Visitor<'_> {
    /// Fails if blocks remain queued.
    #[boxed]
    pub(super) async fn visit_queue(&self) -> Result<(), Option<ConversionPause>> {
        /// A few failures are tolerated, so that one unreadable block does not hold up the others.
        const FAILURES_MAX: usize = 4;
        let coordinator = self.coordinator;
        let snapshot = self.coordinator.layouts().now();
        let layout = snapshot.peer.knowledge.layout(self.place.view.hi).ok_or(None)?;
        let queue = coordinator.replica.block_store().conversions();
        let mut after = None;
        let mut failures = 0;
        let mut result = Ok(());
        loop {
            let page = queue.page(self.place.partition, after).await;
            let page = page.map_err(|error| local_failure(coordinator, &error.into()))?;
            after = page.last().copied();
            for name in page {
                let permit =
                    coordinator.permit(Job::Conversion, Removal::Pieces(self.place.partition, self.place.view));
                let permit = permit.ok_or(Some(ConversionPause::LayoutChange))?;
                let (pause, is_failure) = match self.visit(&permit, layout, name).await {
                    Ok(()) => continue,
                    Err(Deferral::Block(pause)) => (pause, false),
                    Err(Deferral::Partition(pause)) => (Some(pause), true),
                    Err(Deferral::Local(error)) => (Some(local_failure(coordinator, &error)), true),
                };
                result = Err(result.err().flatten().or(pause));
                failures += usize::from(is_failure);
                if failures == FAILURES_MAX {
                    return result;
                }
            }
            if after.is_none() {
                return result;
            }
        }
    }

    async fn visit(&self, permit: &Permit, layout: &Layout, name: BlockName) -> Result<(), Deferral> {
        let coordinator = self.coordinator;
        let store = self.coordinator.replica.block_store();
        let disk = coordinator.replica.disk_permit().await;
        let state = store.state(name).await?;
        drop(disk);
        let share = layout.share(coordinator.me(), self.place.partition);
        // Unreferenced data is left to the garbage collector, and missing data to the repair, which queues it again.
        let Some(share) = share.filter(|share| !state.references.is_empty() && state.pieces.covers(*share)) else {
            return Ok(store.dequeue(name, state).await?);
        };
        let is_listable = state.references.len() <= REFERENCES_MAX;
        let storage = match share {
            Share::Fragment(_) if is_listable => self.settings.storage_of(coordinator, &state.references).await,
            Share::Fragment(_) | Share::Copy | Share::Nothing => Storage::Copies,
        };
        let needed = share.needed(storage == Storage::Coded);
        let pieces = if storage == Storage::Unknown {
            return Err(Deferral::Block(offline_owner(coordinator, &self.place).map(ConversionPause::Offline)));
        } else if storage == Storage::Deleted || state.pieces == needed.into() {
            state.pieces
        } else if needed == Share::Copy {
            self.return_to_copy(permit, name, state.pieces).await?
        } else if is_listable && is_convertible::<NodeRules>(layout, storage == Storage::Coded) {
            self.check_owners(layout, name, &state.references).await?;
            self.convert(permit, name, &state.references).await.map_err(Deferral::Partition)?;
            needed.into()
        } else {
            state.pieces
        };
        Ok(store.dequeue(name, BlockState { pieces, ..state }).await?)
    }

    /// Replaces this node's fragments with a copy. Returns the pieces that it should have afterwards.
    async fn return_to_copy(&self, permit: &Permit, name: BlockName, pieces: Pieces) -> Result<Pieces, Deferral> {
        let coordinator = self.coordinator;
        let store = self.coordinator.replica.block_store();
        if !pieces.has_copy() {
            // Avoids fetching data that cannot be stored. Other blocks may still be converted, which frees space.
            store.check_open()?;
            if store.is_full().await {
                return Err(Deferral::Block(Some(ConversionPause::Full(coordinator.me()))));
            }
            let _memory = coordinator.scheduler.reserve_sync_memory(coordinator.limits.block_bytes).await;
            let block = coordinator.rebuild_if_possible(&self.place, name, 0).await;
            let (block, _) = block.map_err(|shortfall| {
                let offline = offline_owner(coordinator, &self.place).map(ConversionPause::Offline);
                let unavailable = shortfall.silent.iter().chain(&shortfall.failing).next();
                match unavailable {
                    Some(node) => Deferral::Partition(offline.unwrap_or(ConversionPause::Behind(*node))),
                    // The other owners repair the block, or report it as lost.
                    None => Deferral::Block(None),
                }
            })?;
            coordinator.scheduler.record_block_bytes(block.data().len() as u64);
            let _disk = coordinator.replica.disk_permit().await;
            store.restore(block).await?;
        }
        // The copy is durable by now, and is verified again under the block's lock before the fragments are deleted.
        let _disk = coordinator.replica.disk_permit().await;
        store.discard_fragments(permit, name, self.place.view).await?;
        Ok(Pieces::COPY)
    }

    /// Fails if some owner would reject the conversion, before the others have read and written any data for it.
    async fn check_owners(&self, layout: &Layout, name: BlockName, listed: &[BlockReference]) -> Result<(), Deferral> {
        if let Some(node) = offline_owner(self.coordinator, &self.place) {
            return Err(Deferral::Block(Some(ConversionPause::Offline(node))));
        }
        let checks = layout.shares(self.place.partition).map(|(node, share)| async move {
            match self.coordinator.inspect_block(node, &self.place, name).await {
                Some(state) if state.pieces.covers(share) && state.references == listed => Ok(()),
                // The references of a failed upload differ until they are repaired or collected.
                Some(state) if state.pieces.covers(share) => Err(Deferral::Block(None)),
                Some(_) => Err(Deferral::Block(Some(ConversionPause::Behind(node)))),
                None => Err(Deferral::Partition(ConversionPause::Behind(node))),
            }
        });
        join_all(checks).await.into_iter().collect()
    }

    /// Replaces the copies of all owners with their shares.
    async fn convert(
        &self,
        permit: &Permit,
        name: BlockName,
        listed: &[BlockReference],
    ) -> Result<(), ConversionPause> {
        permit.assert_for(Removal::Pieces(self.place.partition, self.place.view));
        assert!(
            (1..=REFERENCES_MAX).contains(&listed.len()),
            "a conversion lists all references, so that each owner can detect one that needs its copy"
        );
        let mut confirmations = Confirmations::new(self.place.sets.members());
        let mut pause = ConversionPause::Behind(self.coordinator.me());
        for (node, reply) in self.request_all(name, ShareRequest::Cut(listed.to_vec())).await {
            match reply {
                Ok(hashes) => confirmations.on_cut(node, hashes),
                Err(cause) => pause = cause,
            }
        }
        if !confirmations.may_trim::<NodeRules>() {
            if !confirmations.agree() {
                tracing::error!(%name, "replicas computed different fragments of a block, so its copies are kept; check their memory");
            }
            self.request_all(name, ShareRequest::Undo).await;
            return Err(pause);
        }
        // Every owner has persisted its share before the first one deletes its copy, so any subset of the trims leaves
        // the block readable. Each owner rejects its trim if the view or its references have changed since.
        let trim = Trim::new(permit, self.place.partition, self.place.view, listed.to_vec(), self.settings.hash);
        let replies = self.request_all(name, ShareRequest::Trim(trim)).await;
        replies.into_iter().try_for_each(|(_, reply)| reply.map(drop))
    }

    async fn request_all(
        &self,
        name: BlockName,
        request: ShareRequest,
    ) -> Vec<(NodeId, Result<Bytes, ConversionPause>)> {
        let coordinator = self.coordinator;
        let timeout = self.coordinator.block_timeout() * CHANGE_TIMEOUTS;
        let requests = self.place.sets.members().into_iter().map(|node| {
            let call = coordinator.call_share(node, &self.place, name, request.clone(), Bytes::new());
            async move {
                if !coordinator.is_connected(node) {
                    return (node, Err(ConversionPause::Offline(node)));
                }
                match coordinator.calls.transfer(node, Lane::Bulk, timeout, call).await {
                    Some((CallReply::Stored, body)) => (node, Ok(body)),
                    Some((CallReply::Full, _)) => (node, Err(ConversionPause::Full(node))),
                    Some(_) | None => (node, Err(ConversionPause::Behind(node))),
                }
            }
        });
        join_all(requests).await
    }
}
