//! The replica's side of [local reads](trellis_spec::local): reports about rows, and the ledger that they rest on.
//!
//! The *ledger* is a replica's record of the rows that it may serve without a quorum (`docs/design/local-reads.md`). A
//! *gate* is the row that rejects writes while a bucket is being deleted, and records whether it has versioning. A
//! *fence* is the row that records a shard's key range and the version of its shard map (`docs/design/sharding.md`).
//!
//! A partition's *epoch* is the layout in which this node last became its replica. A *cell* is a replica's state for
//! one row: its promise and its accepted value.

use trellis_env::seeded::NodeRules;
use trellis_spec::digest::leaves::LeafSet;
use trellis_spec::layout::Partition;
use trellis_spec::local::{Fences, Ledger, Report, Request, Response};
use trellis_spec::peer::CallReply;
use trellis_spec::register::{Cell, Fetch};
use trellis_spec::row::{Row, VersionedKey};
use trellis_spec::version::{RowId, VersionId};
use trellis_storage::{Position, Versioned};

use super::RowReplica;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::inventory::due::Priority;
use crate::replica::fencing::{ReplicaError, RequestContext};
use crate::replica::versions::loaded::LoadedKey;

/// An anti-entropy comparison that the ledger knows to be in progress.
pub(crate) struct StartedComparison {
    epoch: PartitionEpoch,
    started_ms: u64,
}

/// The part of a report that depends on the kind of row.
struct LocalValue {
    cell: Cell<Row>,
    is_confirmed: bool,
    agrees: Option<bool>,
    is_legacy: bool,
}

impl RowReplica<'_> {
    pub(in crate::replica) async fn serve_local(
        &self,
        context: RequestContext,
        request: Request,
    ) -> Result<CallReply, ReplicaError> {
        match request {
            Request::Read {
                key,
                gate,
                fetch,
                max_stale_ms,
            } => {
                let (response, position) = self.report_row(context, &key, gate.as_deref(), fetch)?;
                // The next comparison should end before this one is too old for the reader.
                if let Response::Report { report, .. } = &response
                    && report.staleness_ms.is_none_or(|ms| ms > max_stale_ms / 2)
                {
                    self.replica.repairs.due.add([context.partition], Priority::Routine);
                }
                self.replica.durable(position).await?;
                Ok(CallReply::Local(response))
            }
            Request::Confirm { key, ballot } => {
                let mut rows = self.replica.cells.lock(context.partition);
                let epoch = PartitionEpoch::of(&self.replica.admit(context)?);
                rows.state.ledgers.entry(epoch).or_default().confirm(key, ballot);
                Ok(CallReply::Local(Response::Confirmed))
            }
        }
    }

    /// Reads the row, its gate, its fence and the ledger in one snapshot.
    fn report_row(
        &self,
        context: RequestContext,
        key: &[u8],
        gate: Option<&[u8]>,
        fetch: Fetch,
    ) -> Result<(Response, Position), ReplicaError> {
        let state = self.replica.cells.lock_shared(context.partition);
        let epoch = PartitionEpoch::of(&self.replica.admit(context)?);
        self.replica.shards().check_row_fence(context, epoch, key)?;
        let (gate, fence) = (
            self.replica.gate(epoch, gate)?,
            self.replica.shards().fence_of_row(epoch, key)?,
        );
        let empty = Ledger::default();
        let ledger = state.ledgers.get(&epoch).map_or(&empty, |ledger| ledger);
        let local_value = match VersionedKey::of_row(key, 0) {
            Some((key, RowId::Current)) => self.local_version(epoch, &key, fetch, ledger)?,
            Some((_, RowId::Version(_))) | None => self.local_row(epoch, key, fetch, ledger)?,
        };
        let report = Report {
            accepted: local_value.value.cell.accepted,
            is_confirmed: local_value.value.is_confirmed,
            staleness_ms: ledger.staleness_ms::<NodeRules>(key, fence.as_ref(), self.ledger_ms()),
            gate: gate.value.gate,
            agrees: local_value.value.agrees,
        };
        let is_legacy = local_value.value.is_legacy;
        let position = local_value.written_at.max(gate.written_at);
        Ok((Response::Report { report, is_legacy }, position))
    }

    fn local_row(
        &self,
        epoch: PartitionEpoch,
        key: &[u8],
        fetch: Fetch,
        ledger: &Ledger,
    ) -> Result<Versioned<LocalValue>, CellsError> {
        let Versioned { value, written_at } = self.replica.cells.load(epoch, key, fetch)?;
        let value = LocalValue {
            is_confirmed: is_row_confirmed(ledger, key, &value),
            cell: value,
            agrees: None,
            is_legacy: false,
        };
        Ok(Versioned { value, written_at })
    }

    fn local_version(
        &self,
        epoch: PartitionEpoch,
        key: &VersionedKey,
        fetch: Fetch,
        ledger: &Ledger,
    ) -> Result<Versioned<LocalValue>, CellsError> {
        let body = (fetch == Fetch::Full).then_some(RowId::Current);
        let mut loaded = LoadedKey::load(&self.replica.cells, epoch, key, body)?;
        let agrees = Some(loaded.agrees()?);
        let is_legacy = loaded.rows.current.accepted.is_none();
        let row = match is_legacy {
            true => RowId::Version(VersionId::Null),
            false => RowId::Current,
        };
        let (cell, stored_key) = (loaded.stored_form(row), key.row(row).key);
        let version = loaded.current().map(|version| RowId::Version(version.id));
        let is_confirmed = match version {
            Some(version) => {
                let ballot = loaded.cell(version).map(Cell::ballot).unwrap_or_default();
                ledger.is_version_confirmed::<NodeRules>((&stored_key, cell.ballot()), (&key.row(version).key, ballot))
            }
            None => is_row_confirmed(ledger, &stored_key, &cell),
        };
        let value = LocalValue {
            cell,
            is_confirmed,
            agrees,
            is_legacy,
        };
        let written_at = loaded.written_at;
        Ok(Versioned { value, written_at })
    }

    /// Records the start of a comparison in the ledger. Returns `None` for a partition of blocks, which has no ledger.
    pub(crate) fn start_comparison(&self, partition: Partition) -> Option<StartedComparison> {
        let mut rows = (!self.replica.is_block_partition(partition)).then(|| self.replica.cells.lock(partition))?;
        let (epoch, started_ms) = (self.replica.epoch(partition)?, self.ledger_ms());
        let fences = self.replica.shards().fences(epoch).ok()?.into_iter();
        let fences = fences.map(|fence| (fence.shard, fence.version)).collect();
        let ledger = rows.state.ledgers.entry(epoch).or_default();
        ledger.start_comparison(started_ms, fences);
        Some(StartedComparison { epoch, started_ms })
    }

    /// Whether this replica has purged a tombstone of the partition since its comparison started.
    pub(crate) fn has_purged_during_comparison(&self, partition: Partition) -> bool {
        let rows = self.replica.cells.lock(partition);
        let ledger = self
            .replica
            .epoch(partition)
            .and_then(|epoch| rows.state.ledgers.get(&epoch));
        ledger.is_some_and(|ledger| ledger.has_purged_during_comparison())
    }

    /// Records a successful comparison in the ledger; see [`Ledger::finish_comparison`].
    pub(crate) fn finish_comparison(&self, started: &StartedComparison, differing: LeafSet, newest: &Fences) {
        let mut rows = self.replica.cells.lock(started.epoch.partition);
        if let Some(ledger) = rows.state.ledgers.get_mut(&started.epoch) {
            ledger.finish_comparison::<NodeRules>(started.started_ms, self.ledger_ms(), differing, newest);
        }
    }

    /// The clock that measures staleness. Writes continue elsewhere while this machine is suspended.
    fn ledger_ms(&self) -> u64 {
        u64::try_from(self.replica.env.clock.monotonic_with_suspend().as_millis()).unwrap_or(u64::MAX)
    }
}

fn is_row_confirmed(ledger: &Ledger, key: &[u8], cell: &Cell<Row>) -> bool {
    match &cell.accepted {
        Some(row) => ledger.is_confirmed::<Row, NodeRules>(key, row),
        None => ledger.is_absence_confirmed(key),
    }
}
