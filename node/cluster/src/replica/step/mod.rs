//! Runs the [replica's step](trellis_spec::replica) on the row store: locks the partition, calls the step, persists its
//! result and traces it. The step makes every decision.
//!
//! A request carries its sender's fence in its *header* (`docs/design/sharding.md`). See `docs/concepts/glossary.md`
//! for the terms.

mod reservations;
mod stored;

pub(super) use stored::Location;

use std::ops::ControlFlow;

use futures_util::FutureExt;
use trellis_env::seeded::{NodeFlaw, NodeRules, has_flaw};
use trellis_spec::gate::Gate;
use trellis_spec::local;
use trellis_spec::peer::CallReply;
use trellis_spec::register::{self, Accepted};
use trellis_spec::replica::{
    self, Adoption, Change, Changes, GateRef, Interruption, Operation, Reply, Request, RowRef, Transaction,
};
use trellis_spec::reservation::Effect;
use trellis_spec::row::{Address, Object, Row, VersionedKey};
use trellis_spec::shard::{Fence, Header};
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::{RecordingStore, Replacement};
use trellis_storage::{Position, Versioned, cold};

use super::Replica;
use super::cells::writer::{Mark, RowChange, Writer};
use super::cells::{body_digest, reserve};
use super::fencing::{ReplicaError, RequestContext, epoch_under};
use super::shards::row_of;
use super::versions::gate_row;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use stored::{Keys, Lock, StoredKey};

/// The number of *adoptions* after which a request fails. An adoption stores newer state that the request carries. A
/// request can need one each for its view, its purge watermark, its fence and two gates. More mean that a malformed row
/// is in the way.
const ADOPTIONS_MAX: usize = 5;

/// A request about one row or one object key.
#[derive(Clone, Copy)]
pub(super) struct StepRequest<'a> {
    pub(super) context: RequestContext,
    pub(super) header: Option<&'a Header>,
    pub(super) location: Location<'a>,
    /// The key of the gate that the request names.
    pub(super) gate_key: Option<&'a [u8]>,
    pub(super) operation: Operation<'a, Row, Object>,
}

/// A reply, and the log position that must be durable before it is sent.
type PendingReply = Versioned<Reply<Row, Object>>;

/// What must happen before the step is called again.
enum Prerequisite {
    Adoption(Adoption),
    /// The reservations below this ballot must end.
    Reservations(Stamp),
}

impl Replica {
    /// Serves a request, and waits until the state that the reply reports is durable.
    pub(super) async fn serve_step(&self, request: StepRequest<'_>) -> Result<CallReply, ReplicaError> {
        let served = self.step(request).await;
        // The value is visible by now, so the requests that waited for it can share its flush.
        if let Some(Effect::Writes(stamp)) = request.effect().filter(|_| request.context.is_offer) {
            self.held_keys.unreserve(stamp);
        }
        let Versioned { value, written_at } = served?;
        // A reservation states only that the row has no higher ballot, which a crash cannot make false.
        if request.reserved_kind().is_none() {
            self.durable(written_at).await?;
            if let Some(recorder) = self.recorder() {
                recorder.record_durable(written_at);
            }
        }
        Ok(match value {
            Reply::Row(reply, gate) => CallReply::Row { reply, gate },
            Reply::Key(response, gate) => CallReply::Key { response, gate },
            Reply::Report { report, is_legacy } => CallReply::Local(local::Response::Report { report, is_legacy }),
            Reply::Entered | Reply::Copied(_) => unreachable!("no peer receives these replies"),
        })
    }

    /// Serves a read or a reservation from this node's own coordinator, if that needs no waiting. Otherwise, and for
    /// every failure, it returns `None`, and the caller sends an ordinary request. Neither changes a row, so both can be
    /// repeated.
    pub(crate) fn try_serve_row(
        &self,
        context: RequestContext,
        key: &[u8],
        gate_key: Option<&[u8]>,
        row_request: &register::Request<Row>,
    ) -> Option<(register::Reply<Row>, Gate)> {
        // A trace must contain each request once.
        let is_traced = self.recorder().is_some_and(|recorder| recorder.is_traced(key));
        if is_traced || self.held_keys.has_holds() || !self.may_serve_here().now_or_never()? {
            return None;
        }
        let request = StepRequest {
            context,
            header: None,
            location: Location::Row(key),
            gate_key,
            operation: Operation::Row(row_request),
        };
        let Some(Ok(ControlFlow::Break(Versioned { value: Reply::Row(reply, gate), written_at }))) =
            cold::Attempts::default().run(|| self.transact(&request))
        else {
            return None;
        };
        if request.reserved_kind().is_some() {
            return Some((reply, gate));
        }
        self.durable(written_at).now_or_never()?.ok()?;
        matches!(reply, register::Reply::Row { .. }).then_some((reply, gate))
    }

    /// Runs the step until it serves or rejects the request. Its changes are then visible, but may not be durable.
    pub(super) async fn step(&self, request: StepRequest<'_>) -> Result<PendingReply, ReplicaError> {
        let mut adoptions = 0;
        while adoptions <= ADOPTIONS_MAX {
            if !request.operation.is_read() {
                self.cells.ready().await?;
            }
            let prerequisite = match self.serve_read(|| self.transact(&request)).await? {
                ControlFlow::Break(reply) => return Ok(reply),
                ControlFlow::Continue(prerequisite) => prerequisite,
            };
            adoptions += usize::from(matches!(prerequisite, Prerequisite::Adoption(_)));
            Box::pin(self.fulfil(&request, prerequisite)).await?;
        }
        Err(ReplicaError::Declined)
    }

    async fn fulfil(&self, request: &StepRequest<'_>, prerequisite: Prerequisite) -> Result<(), ReplicaError> {
        match prerequisite {
            Prerequisite::Adoption(adoption) => self.adopt(request, adoption).await?,
            Prerequisite::Reservations(ballot) => self.held_keys.await_reservations(&request.hold_key(), ballot).await,
        }
        Ok(())
    }

    /// Stores state that a request carries. The next call of the step loads it, so the reply waits until it is durable.
    async fn adopt(&self, request: &StepRequest<'_>, adoption: Adoption) -> Result<(), ReplicaError> {
        let context = request.context;
        let (key, value) = match adoption {
            Adoption::View(view) => return Ok(self.layouts.adopt_view(context.partition, view)?),
            Adoption::Watermark(watermark) => return self.rows().raise_watermark(context, watermark).await,
            Adoption::Gate(GateRef::Named, gate) => {
                (request.gate_key.ok_or(ReplicaError::Declined)?.to_vec(), gate_row(gate))
            }
            Adoption::Gate(GateRef::OfShard(shard), gate) => (Address::gate(shard, 0).key, gate_row(gate)),
            Adoption::Fence(fence) => (Fence::key(fence.shard), row_of(&fence)),
        };
        self.cells.ready().await?;
        // A write-back of a missing row would be rejected forever once the purge watermark had passed its ballot. Gates
        // and fences are never purged, so they can be copied regardless.
        let copy = StepRequest::copy(context.without_fence(), &key, None, &value);
        self.serve_read(|| self.transact(&copy).map(drop)).await
    }

    /// One call of the step, under the partition's lock.
    fn transact(&self, request: &StepRequest<'_>) -> Result<ControlFlow<PendingReply, Prerequisite>, ReplicaError> {
        let partition = request.context.partition;
        let lock = if request.operation.is_read() {
            Lock::Shared(self.cells.lock_shared(partition))
        } else {
            Lock::Exclusive(self.cells.lock(partition))
        };
        if let Some(ballot) = self.blocked_ballot(request) {
            return Ok(ControlFlow::Continue(Prerequisite::Reservations(ballot)));
        }
        // The view is read under the lock, so a pull under a newer view waits for this change and cannot miss it.
        let snapshot = self.layouts.now();
        let step_request = Request {
            fencing: request.context.fencing(&snapshot),
            header: request.header,
            target: request.location.target(),
            operation: request.operation,
        };
        let epoch = epoch_under(&step_request.fencing);
        let keys = Keys::new(request.location, request.gate_key);
        let mut stored = StoredKey::new(self, &snapshot, epoch, &keys, lock);
        let recorder = self.recorder().filter(|recorder| recorder.records_step(&keys.row(RowRef::Target)));
        let mut store = RecordingStore::new(&mut stored, recorder.is_some());
        let outcome = replica::serve::<_, NodeRules>(&mut store, &step_request);
        cold::check().map_err(CellsError::from)?;
        let mut written_at = store.inner().written_at;
        let mut record = recorder.and_then(|recorder| {
            let row_keys = (&keys.row(RowRef::Target)[..], request.gate_key);
            let record = store.finish(snapshot.written_at.0, row_keys, &step_request, &outcome)?;
            Some(recorder.start_step(record))
        });
        let served = match outcome {
            Ok(served) => served,
            Err(Interruption::Adopt(adoption)) => return Ok(ControlFlow::Continue(Prerequisite::Adoption(adoption))),
            Err(Interruption::Reject(rejection)) => return Err(ReplicaError::of(rejection, stored.failure.take())),
        };
        if let Some(transaction) = served.transaction {
            let writer = stored.writer().expect("a read changes nothing");
            if self.drops_change(request.operation, &transaction) {
                record.iter_mut().for_each(|record| record.set(Replacement::AsItWas));
            } else {
                let corrupt_row = transaction.replaces_corrupt_row.then(|| {
                    let change = &transaction.changes.as_slice()[0];
                    (change.row, body_digest(&change.after).is_some())
                });
                let position = match self.commit(writer, epoch, &keys, request, transaction) {
                    Ok(position) => position,
                    Err(error) => return Err(unstored(error, request.context, served.reply, written_at)),
                };
                (record.iter_mut()).for_each(|record| record.set(Replacement::Replaced(position.0)));
                written_at = written_at.max(position);
                if let Some((row, has_body)) = corrupt_row {
                    // The row has changed, so the reply must not name a cause that shows that nothing was stored.
                    let cleanup = writer.clean_up_corrupt(epoch, &keys.row(row), has_body);
                    cleanup.map_err(|_| ReplicaError::Declined)?;
                    self.repairs.report_loss(&[partition]);
                }
            }
        }
        let mut value = served.reply;
        self.reserve(request, &mut value)?;
        Ok(ControlFlow::Break(Versioned { value, written_at }))
    }

    /// Stores a transaction in one batch.
    fn commit(
        &self,
        writer: &mut Writer<'_>,
        epoch: PartitionEpoch,
        keys: &Keys<'_>,
        request: &StepRequest<'_>,
        transaction: Transaction<Row>,
    ) -> Result<Position, CellsError> {
        let row = match request.location {
            Location::Row(key) => Some(key),
            Location::Key(_) => None,
        };
        // The proposal of a sync looks like that of a conditional write, so it is recognised by the running sync.
        let is_syncing = || self.active_pulls.includes(epoch.partition) && self.is_syncing(epoch.partition);
        let space_class = reserve::space_class(request.operation, row, &transaction, is_syncing);
        let Transaction { changes, mark, .. } = transaction;
        let new_rows = changes.as_slice().iter().map(|change| &change.after);
        let newest = new_rows.clone().map(|after| after.promised).max();
        let mut values = new_rows.filter_map(|after| after.accepted.as_ref()?.content.live());
        let has_fence = values.any(|row| row.fence().is_some());
        let mark = mark.map(|disagrees| Mark { key: keys.versioned(), disagrees });
        let keyed =
            |Change { row, before, after }: Change<Row>| RowChange { key: keys.row(row).into_owned(), before, after };
        let position = match (changes, mark) {
            (Changes::Row(Change { row, before, after }), None) => {
                writer.replace(epoch, &keys.row(row), &before, after, space_class)?
            }
            (Changes::Row(change), mark) => writer.replace_all(epoch, vec![keyed(change)], mark, space_class)?,
            (Changes::Key(changes), mark) => {
                writer.replace_all(epoch, changes.into_iter().map(keyed).collect(), mark, space_class)?
            }
        };
        self.record_stamp(newest.unwrap_or_default());
        if has_fence {
            self.shards.fences.changed();
        }
        Ok(position)
    }

    /// Whether a seeded defect drops this change. Only test builds have such defects.
    fn drops_change(&self, operation: Operation<'_, Row, Object>, transaction: &Transaction<Row>) -> bool {
        let (Operation::Row(request), Changes::Row(_)) = (operation, &transaction.changes) else {
            return false;
        };
        let drops_promise =
            matches!(request, register::Request::Prepare { .. }) && has_flaw(NodeFlaw::PromisesForgotten);
        drops_promise || has_flaw(NodeFlaw::ChangesLost) && self.env.random_u64().is_multiple_of(50)
    }

    /// Whether the current row of a key agrees with its version rows. The caller holds the partition's lock.
    pub(super) fn key_agrees(&self, epoch: PartitionEpoch, key: &VersionedKey) -> Result<Versioned<bool>, CellsError> {
        let snapshot = self.layouts.now();
        let keys = Keys::new(Location::Key(key), None);
        let mut stored = StoredKey::new(self, &snapshot, epoch, &keys, Lock::HeldByCaller);
        let value = replica::key_agrees::<_, NodeRules>(&mut stored).map_err(|rejection| stored.error(&rejection))?;
        let written_at = stored.written_at;
        Ok(Versioned { value, written_at })
    }
}

impl<'a> StepRequest<'a> {
    /// The request that stores a settled value. It comes from a mover if `context` has a fence.
    pub(super) fn copy(
        context: RequestContext,
        key: &'a [u8],
        gate_key: Option<&'a [u8]>,
        value: &'a Accepted<Row>,
    ) -> Self {
        let mover = context.fence;
        StepRequest {
            context,
            header: None,
            location: Location::Row(key),
            gate_key,
            operation: Operation::Copy { value, mover },
        }
    }
}

/// The error for a vote that could not be stored. During a transition, a sync can still [count
/// it](trellis_spec::layout::SyncInput::Unstored).
fn unstored(
    error: CellsError,
    context: RequestContext,
    vote: Reply<Row, Object>,
    written_at: Position,
) -> ReplicaError {
    if let Reply::Row(reply, _) = vote
        && error.is_full()
        && context.view.lo < context.view.hi
    {
        return ReplicaError::Unstored(Box::new(reply), written_at);
    }
    error.into()
}
