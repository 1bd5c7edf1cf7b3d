//! Settles the rows of a sharded bucket during a sync or a repair ([`ShardMap::repair_route`]).
//!
//! The replicas of one partition cannot settle such a row among themselves, because another shard may serve it. The row
//! is settled like a client's request instead, and the chosen value is then copied here.
//!
//! To *settle* a row is to have a quorum accept its newest value again under a new ballot. A *fence* is the row that
//! records a shard's key range and the version of its shard map (`docs/design/sharding.md`). A *place* is a partition
//! with its replicas in the active layouts.

use std::collections::BTreeMap;
use std::sync::Arc;

use trellis_env::seeded::NodeRules;
use trellis_spec::layout::GatedRow;
use trellis_spec::peer::CallReply;
use trellis_spec::register::SettleOutcome;
use trellis_spec::row::{BucketId, RowKey};
use trellis_spec::shard::{ShardId, ShardMap, object_key_of, relocate, shard_of_row};
use trellis_spec::stamp::Stamp;

use super::{Interrupted, PartitionSync, Scope};
use crate::coordinator::Contention;
use crate::coordinator::routing::place::Spread;
use crate::replica::rows::pull::CopyOutcome;

/// The information about shards that one sync has collected.
#[derive(Default)]
pub(super) struct Shards {
    /// The buckets of the shards whose fences have rejected a request. This node may not have those fences yet.
    buckets: BTreeMap<ShardId, BucketId>,
    /// The maps that were read after the current page had been pulled.
    maps: BTreeMap<BucketId, Arc<ShardMap>>,
}

impl Shards {
    pub(super) fn start_page(&mut self) {
        self.maps.clear();
    }

    /// Whether the reply shows that the row which is being settled belongs to a shard.
    pub(super) fn redirects(&mut self, settling: Option<&RowKey>, reply: &CallReply) -> bool {
        let CallReply::Resharded { bucket, shard, .. } = *reply else {
            return false;
        };
        self.buckets.insert(shard, bucket);
        settling.is_some_and(|row| shard_of_row(row) == Some(shard))
    }
}

impl<S: Scope> PartitionSync<'_, S> {
    /// Handles an unsettled row if it is known to belong to a shard, and returns whether it did.
    pub(super) async fn settle_sharded(
        &self,
        shards: &mut Shards,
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
        let local = || Some(coordinator.local_fence(self.place.partition, stored_key)?.bucket);
        let Some(bucket) = shards.buckets.get(&shard).copied().or_else(local) else {
            return Ok(false);
        };
        // A rolled-back map would skip rows that the shard serves, and the previous owners would then drop them.
        if !coordinator.allows_deletion() && self.place.view.lo < coordinator.recovery.metadata_lost() {
            return Err(Interrupted::Unreached);
        }
        let map = match shards.maps.get(&bucket) {
            Some(map) => map.clone(),
            None => (coordinator.read_shard_map(bucket).await).map_err(|_| Interrupted::Unreached)?,
        };
        shards.maps.insert(bucket, map.clone());
        let (object, mut row) = (object_key_of(stored_key), stored_key.clone());
        if map.repair_route::<NodeRules>(shard, &object).is_none() {
            return Ok(true);
        }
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
