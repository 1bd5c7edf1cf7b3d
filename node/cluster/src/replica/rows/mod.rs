//! The replica's side of the protocols on rows: registers, listings, searches, local reads, purges and syncs.
//!
//! A *view* is the range of layout versions that are active for a partition. A *gate* is the row that rejects writes
//! while a bucket is being deleted, and records whether it has versioning. A replica's *ceiling* is a durable upper
//! bound on the ballots that it has promised or accepted in a partition.
//!
//! A partition's *epoch* is the layout in which this node last became its replica. A *cell* is a replica's state for
//! one row: its promise and its accepted value.

pub(crate) mod corrupt;
pub(crate) mod floors;
pub(crate) mod local;
pub(crate) mod pull;
pub(crate) mod scan;
pub(crate) mod search;
pub mod tombstone_runs;
pub(crate) mod usage;

use trellis_env::seeded::{NodeFlaw, NodeRules, lacks};
use trellis_spec::peer::{CallReply, StoredRow, newest_stamp, serve_row};
use trellis_spec::register::corrupt::{abstains, substitute};
use trellis_spec::register::{Fetch, Reply, Request};
use trellis_spec::row::Row;
use trellis_spec::trace::RowContext;
use trellis_storage::{Position, Versioned};

use super::cells::reserve;
use super::cells::writer::{Mark, RowChange};
use super::fencing::{ReplicaError, RequestContext};
use super::{Replica, versions};
use crate::common::keyspace::PartitionEpoch;

/// Serves the requests about a replica's rows.
pub struct RowReplica<'a> {
    pub(super) replica: &'a Replica,
}

impl RowReplica<'_> {
    pub(super) async fn serve_row(
        &self,
        context: RequestContext,
        key: &[u8],
        gate: Option<&[u8]>,
        request: &Request<Row>,
    ) -> Result<CallReply, ReplicaError> {
        if !matches!(request, Request::Read(_)) {
            self.replica.cells.ready().await?;
        }
        let (call_reply, position) = self.transact(context, key, gate, request)?;
        // Clients read objects through their gate. A read without it is a repair, or follows a failed authentication.
        if let (None, Request::Read(Fetch::Full), CallReply::Row { reply, .. }) = (gate, request, &call_reply)
            && let Reply::Row {
                accepted: Some(accepted),
            } = reply
        {
            self.replica.row_repair().verify_body(context.partition, key, accepted);
        }
        self.replica.durable(position).await?;
        if let Some(recorder) = &self.replica.recorder {
            recorder.record_durable(position);
        }
        Ok(call_reply)
    }

    /// The transaction of a row request: checks the view, reads the row and the gate, applies the rule, and makes the
    /// change visible.
    fn transact(
        &self,
        context: RequestContext,
        key: &[u8],
        gate: Option<&[u8]>,
        request: &Request<Row>,
    ) -> Result<(CallReply, Position), ReplicaError> {
        // The view is checked under the lock, so a pull under a newer view waits for this change and cannot miss it.
        let is_read = matches!(request, Request::Read(_));
        let _shared = is_read.then(|| self.replica.cells.lock_shared(context.partition));
        let mut rows = (!is_read).then(|| self.replica.cells.lock(context.partition));
        let (fencing_input, admitted) = self.replica.admit_for_row(context, key)?;
        let epoch = PartitionEpoch::of(&admitted);
        self.replica.shards().check_row_fence(context, epoch, key)?;
        let gate_key = gate;
        let gate = self.replica.gate(epoch, gate_key)?;
        let versioned = rows
            .as_ref()
            .and_then(|_| versions::versioned_row(key, gate.value.gate));
        if let Some((rows, (key, row))) = rows.as_mut().zip(versioned.as_ref())
            && let Some(served) =
                self.replica
                    .versions()
                    .serve_versioned_row(rows, epoch, (key, *row), gate.value.gate, request)?
        {
            let (reply, position) = (served.value, served.written_at.max(gate.written_at));
            let gate = gate.value.gate;
            return Ok((CallReply::Row { reply, gate }, position));
        }
        let (cell, is_corrupt) = match self.replica.row_repair().load_for(epoch, key, request) {
            Err(error) if error.is_corrupt() && !abstains::<Row, NodeRules>(request) => {
                let ceiling = rows
                    .as_mut()
                    .map(|rows| rows.ceiling_of(epoch, key, self.replica.env.clock.wall_us()));
                let value = substitute::<Row, NodeRules>(ceiling.transpose()?.unwrap_or_default());
                let written_at = Position::default();
                (Versioned { value, written_at }, true)
            }
            loaded => (loaded?, false),
        };
        let floor = self.floor_under(epoch, key, &cell.value, request)?;
        let stored = StoredRow {
            cell: cell.value,
            floor: floor.value,
            gate: gate.value,
        };
        let (now_us, skew_us) = (self.replica.now_us(), self.replica.skew_us());
        let served = serve_row::<Row, NodeRules>(&admitted, &stored, now_us, skew_us, request);
        let row_context = RowContext {
            admitted,
            shown: fencing_input,
            key,
            gate_key,
            now_us,
            skew_us,
        };
        let recorder = self.replica.recorder.as_ref();
        let mut step = recorder.and_then(|recorder| recorder.start_step(row_context, &stored, request, &served));
        let mut position = cell.written_at.max(gate.written_at).max(floor.written_at);
        if let Some(changed) = served.changed.filter(|_| !self.drops_change(request)) {
            let space_class = reserve::for_request(request, &stored.cell);
            let rows = rows.as_mut().expect("a read changes nothing");
            let replaced = match &versioned {
                None => rows.replace(epoch, key, &stored.cell, changed, space_class)?,
                // The row belongs to a versioned key, but was served separately because some row of that key is
                // corrupt.
                Some((versioned, _)) => {
                    let change = RowChange::new(key, stored.cell, changed);
                    rows.replace_all(epoch, vec![change], Some(Mark::disagreeing(versioned)), space_class)?
                }
            };
            if is_corrupt {
                rows.clean_up_corrupt(epoch, key)?;
                self.replica.repairs.report_loss(&[epoch.partition]);
            }
            step.iter_mut().for_each(|step| step.stored(replaced));
            position = position.max(replaced);
            self.replica.record_stamp(newest_stamp(request).unwrap_or_default());
        }
        Ok((
            CallReply::Row {
                reply: served.reply,
                gate: gate.value.gate,
            },
            position,
        ))
    }

    /// Whether a seeded defect drops this change. Only test builds have such defects.
    fn drops_change(&self, request: &Request<Row>) -> bool {
        let drops_promise = matches!(request, Request::Prepare { .. }) && lacks(NodeFlaw::PromisesForgotten);
        drops_promise || lacks(NodeFlaw::ChangesLost) && self.replica.env.random_u64().is_multiple_of(50)
    }
}
