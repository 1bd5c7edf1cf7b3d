//! Determines what a sync can skip, because this node already has it.
//!
//! A replica rejects a request for its digest while another request is checking its block files, which takes minutes on
//! a full disk. The sync waits for that check, because it would otherwise make every source look up every block again.

use std::time::Duration;

use trellis_env::seeded::NodeRules;
use trellis_spec::digest::comparison::DigestScope;
use trellis_spec::layout::DigestComparison;
use trellis_spec::share::may_compare_digests;

use super::{Interrupted, PartitionSync, Scope};
use crate::common::amount::Amount;
use crate::differences::compare_to_sync;
use crate::replica::fencing::ReplicaError;

/// The time for pulling a reference and finding its block on a full hard disk.
const PULL_TIME_MS: u64 = 30;
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl<S: Scope> PartitionSync<'_, S> {
    /// Counts the local data of the partition, from which the status estimates how much is missing.
    pub(super) async fn measure(&self) {
        let replica = &self.coordinator.replica;
        let place = &self.place;
        let is_measured = || {
            let size = replica.repairs().copies.size_of(place.partition);
            size.is_some_and(|size| size.layout == place.view.hi)
        };
        while !is_measured() {
            let context = place.sync_context();
            let tree = replica.digests().tree(context, DigestScope::ALL_ROWS).await;
            // That rejection follows a wait. Any other error also fails the sync, which reports it.
            if !matches!(tree, Err(ReplicaError::ScanRunning)) {
                return;
            }
        }
    }

    /// Compares digests with the sources, and adopts their purge watermarks. Returns the leaves to pull, or `None` if
    /// the comparison fails or this node has no data yet.
    pub(super) async fn compare(&self) -> Result<Option<DigestComparison>, Interrupted> {
        let coordinator = self.coordinator;
        let place = &self.place;
        let snapshot = coordinator.layouts().now();
        let me = coordinator.me();
        let knowledge = &snapshot.peer.knowledge;
        let synced = snapshot.synced(place.partition, me);
        if coordinator.replica.is_block_partition(place.partition)
            && !may_compare_digests::<NodeRules>(knowledge, me, place.partition, synced)
        {
            // The last scan has looked for the previous share, so later comparisons must not rely on it either.
            coordinator.replica.discard_block_scans(&[place.partition]);
            return Ok(None);
        }
        let size = coordinator.replica.repairs().copies.size_of(place.partition);
        let Some(size) = size.filter(|size| size.amount != Amount::default()) else {
            return Ok(None);
        };
        let compared = self.compare_with_retries(size.amount.blocks).await?;
        if let Some(compared) = &compared
            && !coordinator.replica.is_block_partition(place.partition)
        {
            self.raise(compared.watermark()).await?;
        }
        Ok(compared)
    }

    /// Repeats a failed comparison for at most the time that a pull of this many blocks would take.
    async fn compare_with_retries(&self, blocks: u64) -> Result<Option<DigestComparison>, Interrupted> {
        let clock = &self.coordinator.env.clock;
        let deadline = clock.monotonic() + Duration::from_millis(PULL_TIME_MS.saturating_mul(blocks));
        loop {
            let compared = compare_to_sync(self.coordinator, &self.place, &self.sources).await;
            self.check_view()?;
            if compared.is_some() || self.has_no_quorum() || clock.monotonic() + RETRY_DELAY > deadline {
                return Ok(compared);
            }
            clock.sleep(RETRY_DELAY).await;
        }
    }
}
