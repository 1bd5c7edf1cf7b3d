//! Settles the rows of a sharded bucket during a sync or a repair, as its [`RepairRouter`] directs.
//!
//! A *place* is a partition with its replicas in the active layouts.

use trellis_env::seeded::NodeRules;
use trellis_spec::layout::GatedRow;
use trellis_spec::peer::CallReply;
use trellis_spec::register::SettleOutcome;
use trellis_spec::replica::CopyOutcome;
use trellis_spec::row::RowKey;
use trellis_spec::shard::{RepairRoute, RepairRouter, object_key_of, relocate, shard_of_row};
use trellis_spec::stamp::Stamp;

use super::{Interrupted, PartitionSync, Scope};
use crate::coordinator::Contention;
use crate::coordinator::routing::place::Spread;

/// Passes a reply to the router, and returns whether it shows that the row which is being settled belongs to a shard.
pub(super) fn redirects(router: &mut RepairRouter, settling: Option<&RowKey>, reply: &CallReply) -> bool {
    let CallReply::Resharded { bucket, shard, .. } = *reply else {
        return false;
    };
    router.on_resharded(shard, bucket);
    settling.is_some_and(|row| shard_of_row(row) == Some(shard))
}

impl<S: Scope> PartitionSync<'_, S> {
    /// Handles an unsettled row if it is known to belong to a shard, and returns whether it did.
    pub(super) async fn settle_sharded(
        &self,
        router: &mut RepairRouter,
        stored_key: &RowKey,
        mut above: Stamp,
    ) -> Result<bool, Interrupted> {
        let coordinator = self.coordinator;
        let Some(shard) = shard_of_row(stored_key) else {
            return Ok(false);
        };
        if !coordinator.allows_settle(self.place.partition) {
            return Err(Interrupted::Unreached);
        }
        let fence = coordinator.local_fence(self.place.partition, stored_key);
        let (object, mut row) = (object_key_of(stored_key), stored_key.clone());
        let bucket = loop {
            match router.route::<NodeRules>(shard, &object, fence.as_ref()) {
                RepairRoute::InPartition => return Ok(false),
                // A forced layout may have rolled back the shard map. Such a map would make the sync skip rows that the
                // shard serves, and the previous owners would then drop them.
                _ if !coordinator.allows_deletion() && self.place.view.lo < coordinator.recovery.metadata_lost() => {
                    return Err(Interrupted::Unreached);
                }
                RepairRoute::ReadMap(bucket) => {
                    let map = coordinator.read_shard_map(bucket).await;
                    router.on_map(bucket, map.map_err(|_| Interrupted::Unreached)?);
                }
                RepairRoute::Skip => return Ok(true),
                RepairRoute::ThroughMap(bucket) => break bucket,
            }
        };
        relocate(&mut row, bucket);
        loop {
            let place = coordinator.place_key(bucket, &object, Spread::Majorities);
            let chosen = match coordinator.settle(place, &row, above, Contention::Expected).await {
                SettleOutcome::Settled(chosen) => chosen,
                SettleOutcome::Unreached => return Err(Interrupted::Unreached),
                SettleOutcome::Gated => match self.gatekeeper.behind_gate(bucket).await {
                    GatedRow::BucketGone => return Ok(true),
                    GatedRow::BucketThere => return Err(Interrupted::Gated),
                },
            };
            match self.store_locally(stored_key, &chosen).await? {
                CopyOutcome::AlreadyStored | CopyOutcome::Stored => break,
                CopyOutcome::Promised(promise) => above = promise,
                CopyOutcome::NeedsBody => return Err(Interrupted::Unreached),
            }
        }
        coordinator.replica.rows().copies_durable().await?;
        Ok(true)
    }
}
