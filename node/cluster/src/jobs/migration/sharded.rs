//! Settles the rows of a sharded bucket during a sync or a repair, as its [`RepairRouter`] directs.

use trellis_env::seeded::NodeRules;
use trellis_spec::layout::GatedRow;
use trellis_spec::peer::CallReply;
use trellis_spec::register::SettleOutcome;
use trellis_spec::replica::CopyOutcome;
use trellis_spec::row::{BucketId, RowKey};
use trellis_spec::shard::{RepairRoute, RepairRouter, object_key_of, relocate, shard_of_row};
use trellis_spec::stamp::Stamp;

use super::set_aside::Obstacle;
use super::{Interrupted, PartitionSync, Scope};
use crate::coordinator::Contention;
use crate::coordinator::routing::place::{Place, Spread};
use crate::permit::is_reconciled;

/// Where an unsettled row is settled.
pub(super) enum Routed {
    /// By the sync itself, in this bucket's shard if the row is in one.
    Here(Option<(BucketId, Place)>),
    /// It has been settled through the shard map, or need not be.
    Handled,
    /// It cannot be settled now. The obstacle, if there is one, is on this node.
    Failed(Option<Obstacle>),
}

/// Passes a reply to the router, and returns whether it shows that the row which is being settled belongs to a shard.
pub(super) fn redirects(router: &mut RepairRouter, settling: Option<&RowKey>, reply: &CallReply) -> bool {
    let CallReply::Resharded { bucket, shard, .. } = *reply else {
        return false;
    };
    router.on_resharded(shard, bucket);
    settling.is_some_and(|row| shard_of_row(row) == Some(shard))
}

impl<S: Scope> PartitionSync<'_, S> {
    /// Routes an unsettled row. If it is moving or `is_redirected`, the coordinator settles it, and follows the map.
    pub(super) async fn route_sharded(
        &self,
        router: &mut RepairRouter,
        stored_key: &RowKey,
        mut above: Stamp,
        is_redirected: bool,
    ) -> Result<Routed, Interrupted> {
        let coordinator = self.coordinator;
        let Some(shard) = shard_of_row(stored_key) else {
            return Ok(Routed::Here(None));
        };
        if !coordinator.allows_settle(self.place.partition) {
            return Err(Interrupted::NoQuorum);
        }
        let fence = coordinator.local_fence(self.place.partition, stored_key);
        let object = object_key_of(stored_key);
        let mut row = stored_key.clone();
        let bucket = loop {
            match router.route::<NodeRules>(shard, &object, fence.as_ref()) {
                RepairRoute::InPartition => return Ok(Routed::Here(None)),
                // A forced layout may have rolled back the shard map. Such a map would make the sync skip rows that the
                // shard serves, and the previous owners would then drop them.
                _ if !is_reconciled(coordinator) && self.place.view.lo < coordinator.recovery.metadata_lost() => {
                    return Err(Interrupted::NoQuorum);
                }
                RepairRoute::ReadMap(bucket) => {
                    let map = coordinator.read_shard_map(bucket).await;
                    router.on_map(bucket, map.map_err(|_| Interrupted::NoQuorum)?);
                }
                RepairRoute::Skip => return Ok(Routed::Handled),
                RepairRoute::ThroughMap(bucket) => break bucket,
            }
        };
        relocate(&mut row, bucket);
        let place = coordinator.place_key(bucket, &object, Spread::Majorities);
        if !is_redirected && !place.is_joint() && place.stored_key(&row) == *stored_key {
            // The view was current before the place was determined too, so the place has the same one.
            self.check_view()?;
            return Ok(Routed::Here(Some((bucket, place))));
        }
        loop {
            let place = coordinator.place_key(bucket, &object, Spread::Majorities);
            let chosen = match coordinator.settle(place.for_sync(), &row, above, Contention::Expected).await {
                SettleOutcome::Settled(chosen) => chosen,
                SettleOutcome::NoQuorum if self.has_no_quorum() => return Err(Interrupted::NoQuorum),
                SettleOutcome::NoQuorum => return Ok(Routed::Failed(None)),
                SettleOutcome::Gated => match self.job.gatekeeper.behind_gate(bucket).await {
                    GatedRow::BucketGone => return Ok(Routed::Handled),
                    GatedRow::BucketThere => return Err(Interrupted::Gated),
                },
            };
            match self.store_locally(stored_key, &chosen).await {
                Ok(CopyOutcome::AlreadyStored | CopyOutcome::Stored) => break,
                Ok(CopyOutcome::Promised(promise)) => above = promise,
                Ok(CopyOutcome::NeedsBody) => return Ok(Routed::Failed(None)),
                Err(error) if error.is_full() => return Ok(Routed::Failed(Some(Obstacle::Full))),
                Err(Interrupted::Refused(error)) if error.is_corrupt() => {
                    return Ok(Routed::Failed(Some(Obstacle::Corrupt)));
                }
                Err(error) => return Err(error),
            }
        }
        coordinator.replica.rows().copies_durable().await?;
        Ok(Routed::Handled)
    }
}
