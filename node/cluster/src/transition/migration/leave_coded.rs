//! Drops the block references of a partition that this node has left, if it can have fragments there.
//!
//! A sync finishes without a block that has too few fragments, so an announcement does not show that the owners have
//! every block. This node therefore inspects them before it [releases](may_release) each fragment.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::{self, FuturesUnordered, StreamExt};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_locks::Mutex;
use trellis_spec::layout::Partition;
use trellis_spec::row::BlockReference;
use trellis_spec::share::{Pieces, may_release};

use super::{Interrupted, Migrator};
use crate::coordinator::routing::place::{Place, Spread};
use crate::gc::blocks::is_dead;

const PAGE_REFERENCES: usize = 64;
const CONCURRENT_BLOCKS: usize = 4;
/// Each kept reference delays the next check of its partition by this much, which bounds the cost of a large loss.
const RECHECK_DELAY: Duration = Duration::from_secs(10);

/// The monotonic time before which each partition is not checked again.
pub(super) type Rechecks = Mutex<BTreeMap<Partition, Duration>>;

impl Migrator {
    /// Drops all references but those of lost blocks. `possible` are the pieces that this node can have.
    #[boxed]
    pub(super) async fn leave_coded(
        &self,
        partition: Partition,
        possible: Pieces,
        may_leave: impl Fn() -> bool + Clone + Send + Sync + 'static,
    ) -> Result<(), Interrupted> {
        let (replica, clock) = (&self.coordinator.replica, &self.coordinator.env.clock);
        if self
            .rechecks
            .lock()
            .get(&partition)
            .is_some_and(|due| clock.monotonic() < *due)
        {
            return Ok(());
        }
        let (store, place) = (
            replica.block_store(),
            &self.coordinator.place_of(partition, Spread::Majorities),
        );
        let (mut after, mut kept) = (None, 0);
        loop {
            // The syncs for a newer layout are more urgent.
            if self.coordinator.changed_place(place).is_some() {
                return Err(Interrupted::ViewChanged);
            }
            let page = || store.references().page_after(partition, after, PAGE_REFERENCES);
            let (references, next, _) = replica.read(page).await?;
            let mut checks = stream::iter(references)
                .map(|reference| async move { (self.is_redundant(place, &reference, possible).await, reference) })
                .buffer_unordered(CONCURRENT_BLOCKS);
            let mut redundant = Vec::new();
            while let Some((is_redundant, reference)) = checks.next().await {
                match is_redundant? {
                    true => redundant.push(reference),
                    false => kept += 1,
                }
            }
            let Some(now_us) = replica.grace_start_us() else { break };
            if !store.release(partition, redundant, now_us, may_leave.clone()).await? || next.is_none() {
                break;
            }
            after = next;
        }
        if kept > 0
            && self
                .rechecks
                .lock()
                .insert(partition, clock.monotonic() + RECHECK_DELAY * kept)
                .is_none()
        {
            tracing::warn!(
                ?partition,
                references = kept,
                "keeping fragments of blocks that the partition's owners cannot decode; `trellis repair import-blocks` \
                 needs this node or its directories to restore them"
            );
        }
        Ok(())
    }

    /// Whether a reference can be dropped. Fails if too few owners reply to decode any block.
    async fn is_redundant(
        &self,
        place: &Place,
        reference: &BlockReference,
        possible: Pieces,
    ) -> Result<bool, Interrupted> {
        let (coordinator, name) = (&self.coordinator, reference.block);
        let permit = coordinator.replica.disk_permit().await;
        // An unavailable disk can have any piece.
        let stored = (coordinator.replica.block_store().state(name).await).map_or(possible, |state| state.pieces);
        drop(permit);
        let (snapshot, mut found, mut reachable) = (coordinator.layouts().now(), Pieces::NONE, Pieces::NONE);
        let layout = snapshot
            .peer
            .knowledge
            .layout(place.view.hi)
            .ok_or(Interrupted::ViewChanged)?;
        let mut states: FuturesUnordered<_> = layout
            .shares(place.partition)
            .filter(|(node, _)| coordinator.is_connected(*node))
            .map(|(node, share)| async move { (share, coordinator.inspect_block(node, place, name).await) })
            .collect();
        while !may_release::<NodeRules>(stored, found) {
            match states.next().await {
                Some((share, Some(state))) => {
                    reachable = reachable | share.into();
                    // Unreferenced files are about to be collected.
                    if !state.references.is_empty() {
                        found = found | state.pieces;
                    }
                }
                Some((_, None)) => {}
                None if reachable.decodes() => return Ok(is_dead(coordinator, reference).await),
                None => return Err(Interrupted::Unreached),
            }
        }
        Ok(true)
    }
}
