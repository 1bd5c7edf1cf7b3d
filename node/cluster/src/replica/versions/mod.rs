//! The replica's side of versioning, other than the [step](trellis_spec::replica) that serves a single key: listings,
//! and the repair of corrupt rows.
//!
//! In a versioned bucket, each key has one row per version, and a *current row* that points to the newest one
//! (`docs/design/versioning.md`).

pub(crate) mod convert;
pub(crate) mod corrupt;
pub(crate) mod keys;
mod listing;

use trellis_env::seeded::NodeRules;
use trellis_spec::gate::GateState;
use trellis_spec::peer::{CallReply, KeyRange};
use trellis_spec::register::{Accepted, Content, OpId};
use trellis_spec::replica::Operation;
use trellis_spec::row::{Address, Object, Row, VersionedKey};
use trellis_spec::shard::Header;
use trellis_spec::version::Request;
use trellis_storage::Versioned;

use super::Replica;
use super::fencing::{ReplicaError, RequestContext};
use super::step::{Location, StepRequest};
use crate::common::keyspace::{PartitionEpoch, unconditional};

/// The operation ID of every versioned gate. Digests include it, and any coordinator or replica may write the same
/// gate.
pub const GATE_OP: OpId = OpId([0; 16]);

/// The row that stores an adopted gate.
pub(super) fn gate_row(gate: GateState) -> Accepted<Row> {
    unconditional(gate.ballot, GATE_OP, Content::Value(Row::Gate(gate.gate)))
}

/// Serves the requests about a replica's versioned keys.
pub struct VersionReplica<'a> {
    pub(super) replica: &'a Replica,
}

impl VersionReplica<'_> {
    /// Serves a request about one key.
    pub(super) async fn serve_key(
        &self,
        context: RequestContext,
        header: Option<&Header>,
        key: &VersionedKey,
        carried: GateState,
        request: &Request<Object>,
    ) -> Result<CallReply, ReplicaError> {
        let gate_key = Address::gate(key.bucket, key.shard).key;
        let request = StepRequest {
            context,
            header,
            location: Location::Key(key),
            gate_key: Some(&gate_key),
            operation: Operation::Key(carried, request),
        };
        self.replica.serve_step(request).await
    }

    /// Stores the gate that a request about a range carries if it is newer than this replica's. Returns the epoch and
    /// the resulting gate, which may not be durable yet.
    pub(super) async fn enter_range(
        &self,
        context: RequestContext,
        range: &KeyRange,
    ) -> Result<(PartitionEpoch, Versioned<GateState>), ReplicaError> {
        let gate_key = Address::gate(range.bucket, range.shard).key;
        let read_gate = || {
            let epoch = PartitionEpoch::of(&self.replica.admit(context)?);
            Ok((epoch, self.replica.gate(epoch, Some(&gate_key))?))
        };
        let (epoch, stored) = self.replica.serve_read(read_gate).await?;
        let adopted = stored.value.adopted::<NodeRules>(range.gate);
        let Some(adopted) = adopted.filter(|_| range.gate.gate.is_versioned()) else {
            return Ok((epoch, stored));
        };
        Box::pin(self.replica.rows().copy(context.without_fence(), &gate_key, &gate_row(adopted))).await?;
        self.replica.serve_read(read_gate).await
    }

    /// Fails if a newer view or fence has taken effect, because the rows that were read since then must not be sent
    /// under the older one.
    pub(super) fn leave_range(
        &self,
        context: RequestContext,
        epoch: PartitionEpoch,
        range: &KeyRange,
    ) -> Result<(), ReplicaError> {
        self.replica.admit(context)?;
        self.replica.shards().check_fence(context, epoch, range.bucket)
    }
}
