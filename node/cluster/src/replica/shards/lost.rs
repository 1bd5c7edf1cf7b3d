//! Copies a row whose inline body is lost into a *frozen* shard, which rejects all clients while its map is rebuilt.
//!
//! An ordinary move settles such a row, but a frozen shard only accepts copies. The mover declares the loss by sending
//! the row's metadata twice in a request without other rows.

use trellis_env::boxed;
use trellis_spec::register::{Accepted, Copied, Fetch};
use trellis_spec::row::{Row, RowKey, VersionedKey, gate_of};
use trellis_spec::shard::is_frozen_version;
use trellis_storage::{Position, SpaceClass, cold};

use super::ShardReplica;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::replica::cells::writer::{Mark, RowChange};
use crate::replica::fencing::{ReplicaError, RequestContext};

/// The rows of a copy request that declares the body of `row` lost.
pub(crate) fn declaring_lost(row: (RowKey, Accepted<Row>)) -> Vec<(RowKey, Accepted<Row>)> {
    vec![row; 2]
}

/// Whether a copy request was built by [`declaring_lost`], for a frozen shard.
pub(super) fn declares_lost(context: RequestContext, rows: &[(RowKey, Accepted<Row>)]) -> bool {
    let is_frozen = context.fence.is_some_and(|(_, version)| is_frozen_version(version));
    is_frozen && matches!(rows, [first, second] if first == second)
}

impl ShardReplica<'_> {
    /// Stores metadata that the replica's step has rejected only for its missing body. The row is then listed as corrupt.
    #[boxed]
    pub(super) async fn merge_without_body(
        &self,
        context: RequestContext,
        key: &[u8],
        head: &Accepted<Row>,
    ) -> Result<(), ReplicaError> {
        let replica = self.replica;
        let merge = || -> Result<Position, ReplicaError> {
            let mut rows = replica.cells.lock(context.partition);
            let epoch = PartitionEpoch::of(&replica.admit(context)?);
            self.check_row_fence(context, epoch, key)?;
            let before = replica.cells.load(epoch, key, Fetch::Metadata)?;
            let gate = replica.gate(epoch, gate_of(key).as_deref())?.value.gate;
            cold::check().map_err(CellsError::from)?;
            let Copied::Taken(after) = before.value.merge(head) else {
                return Ok(before.written_at);
            };
            let versioned = VersionedKey::of_row(key, 0).filter(|_| gate.is_versioned() || !key.starts_with(b"o"));
            let mark = versioned.as_ref().map(|(key, _)| Mark::disagreeing(key));
            replica.record_replacement(epoch, key);
            replica.record_stamp(after.promised);
            let change = RowChange::new(key, before.value, after);
            Ok(rows.replace_all(epoch, vec![change], mark, SpaceClass::Migration)?)
        };
        let written_at = replica.read(merge).await?;
        replica.durable(written_at).await
    }
}
