//! The replica's side of [range shards](trellis_spec::shard): stores fences, and applies their rules to requests.
//!
//! Each request carries its sender's [fence](trellis_spec::shard::Fence) in a shard *header*
//! (`docs/design/sharding.md`). A row has *departed* once its range has moved to another shard, which a *mover* node
//! drives.
//!
//! See `docs/concepts/glossary.md` for the terms.

pub(crate) mod lost;
mod moves;
mod removal;
pub mod sizes;

use std::collections::BTreeMap;

use trellis_env::seeded::NodeRules;
use trellis_locks::Mutex;
use trellis_spec::register::{Accepted, Content, Fetch};
use trellis_spec::replica::Operation;
use trellis_spec::row::Row;
use trellis_spec::shard::{Fence, Header, ShardId, object_key_of, shard_of_row};
use trellis_storage::{Position, Versioned, cold};

use super::Replica;
use super::fencing::{ReplicaError, RequestContext};
use super::step::{Location, StepRequest};
use super::versions::GATE_OP;
use crate::changes::Signal;
use crate::common::keyspace::{CellsError, PartitionEpoch, unconditional};
use crate::wire::SINCE_SHARDS;

/// What a replica keeps in memory about its shards.
#[derive(Default)]
pub struct ShardState {
    /// Signals that a fence was stored.
    pub fences: Signal,
    /// Signals that an operator has started a move.
    pub(crate) requested_moves: Signal,
    /// The version of each fence whose departed rows have been removed since the process started.
    clean: Mutex<BTreeMap<(PartitionEpoch, ShardId), u64>>,
}

impl RequestContext {
    /// The version of the fence that the request carries for a shard.
    fn fence_version(&self, shard: ShardId) -> u64 {
        let carried = self.fence.filter(|(carried, _)| *carried == shard);
        carried.map_or(0, |(_, version)| version)
    }
}

/// Serves the requests about a replica's shards, and checks other requests against their fences.
pub struct ShardReplica<'a> {
    pub(super) replica: &'a Replica,
}

impl ShardReplica<'_> {
    /// Makes everything in a request's header durable, and returns the context in which to serve the request.
    pub(super) async fn enter_shard(
        &self,
        mut context: RequestContext,
        header: &Header,
    ) -> Result<RequestContext, ReplicaError> {
        // The request addresses the fence's own row, which belongs to no shard, so the fence rejects nothing yet. A
        // scan checks the fence after it has read its rows.
        let fence_key = Fence::key(header.fence.shard);
        let request = StepRequest {
            context,
            header: Some(header),
            location: Location::Row(&fence_key),
            gate_key: None,
            operation: Operation::Enter,
        };
        let written_at = self.replica.step(request).await?.written_at;
        self.replica.durable(written_at).await?;
        context.fence = Some((header.fence.shard, header.fence.version));
        Ok(context)
    }

    /// The local fence of a shard. It may be out of date, or missing.
    pub fn fence(&self, epoch: PartitionEpoch, shard: ShardId) -> Result<Option<Fence>, CellsError> {
        Ok(self.stored_fence(epoch, shard)?.value)
    }

    /// All local fences of a partition, except corrupt ones.
    pub fn fences(&self, epoch: PartitionEpoch) -> Result<Vec<Fence>, CellsError> {
        if self.replica.rows_format() < SINCE_SHARDS {
            return Ok(Vec::new());
        }
        let rows = self.replica.cells.keys(epoch, b"f", b"g", usize::MAX)?;
        let shards = rows.iter().filter_map(|row| Fence::shard_of(row));
        let fences = shards.filter_map(|shard| self.fence(epoch, shard).ok()?).collect();
        cold::check()?;
        Ok(fences)
    }

    pub(super) fn stored_fence(
        &self,
        epoch: PartitionEpoch,
        shard: ShardId,
    ) -> Result<Versioned<Option<Fence>>, CellsError> {
        // The format is raised before the first fence is stored, so a node without shards needs no lookup.
        if self.replica.rows_format() < SINCE_SHARDS {
            let value = None;
            let written_at = Position::default();
            return Ok(Versioned { value, written_at });
        }
        let Versioned { value, written_at } = self.replica.cells.load(epoch, &Fence::key(shard), Fetch::Metadata)?;
        let value = match value.accepted.map(|accepted| accepted.content) {
            Some(Content::Value(Row::Fence(fence))) => Some(fence),
            Some(Content::Value(_) | Content::Tombstone) | None => None,
        };
        Ok(Versioned { value, written_at })
    }

    /// Rejects a request under an older shard map. The caller holds the partition's lock, or has already read its rows.
    pub(super) fn check_fence(
        &self,
        context: RequestContext,
        epoch: PartitionEpoch,
        shard: ShardId,
    ) -> Result<(), ReplicaError> {
        match self.fence(epoch, shard)? {
            Some(fence) if fence.rejects::<NodeRules>(context.fence_version(shard)) => {
                Err(ReplicaError::Resharded(fence.into()))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Like [`Self::check_fence`], for the shard of a row, if it has one.
    pub(super) fn check_row_fence(
        &self,
        context: RequestContext,
        epoch: PartitionEpoch,
        row: &[u8],
    ) -> Result<(), ReplicaError> {
        shard_of_row(row).map_or(Ok(()), |shard| self.check_fence(context, epoch, shard))
    }

    /// Whether the row's shard allows its tombstone to be reported or purged.
    pub(super) fn allows_purge(
        &self,
        context: RequestContext,
        epoch: PartitionEpoch,
        row: &[u8],
    ) -> Result<bool, ReplicaError> {
        let fence = self.fence_of_row(epoch, row)?;
        Ok(fence.is_none_or(|fence| {
            fence.allows_purge::<NodeRules>(context.fence_version(fence.shard), &object_key_of(row))
        }))
    }

    /// The local fence of the shard that a stored row belongs to.
    pub(crate) fn fence_of_row(&self, epoch: PartitionEpoch, row: &[u8]) -> Result<Option<Fence>, CellsError> {
        shard_of_row(row).map_or(Ok(None), |shard| self.fence(epoch, shard))
    }
}

/// The row that stores a fence. It is identical on all replicas, so that their digests agree.
pub(crate) fn row_of(fence: &Fence) -> Accepted<Row> {
    unconditional(fence.ballot(), GATE_OP, Content::Value(Row::Fence(fence.clone())))
}
