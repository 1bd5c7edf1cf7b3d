//! Replicas, which serve requests with the [step](trellis_spec::replica) of `spec`, and the normalisation of states.
//!
//! [`rows`](crate::worlds::rows) defines *column* and *seat*.

use std::sync::Arc;

use trellis_spec::digest::comparison::Summary;
use trellis_spec::digest::leaves::Tree;
use trellis_spec::gate::{Gate, GateState};
use trellis_spec::layout::{Pulled, Refusal, View, pulled_rows, row_digest};
use trellis_spec::listing::Scanned;
use trellis_spec::peer::StoredRow;
use trellis_spec::register::{Accepted, Audience, Cell, Fetch, Reply, Request, Served};
use trellis_spec::replica::{self, CopyOutcome, Fencing, Operation, Rejection};
use trellis_spec::stamp::Stamp;

use super::corruption::{ceiling, is_corrupt, pulled_cell};
use super::full::{NO_SPACE, fits};
use crate::operations::coordinator::{Call, CallReply, Outcome, Pull, PullReply};
use crate::operations::operation::gate_row;
use crate::operations::value::{Body, Key, RowValue};
use crate::worlds::key_store::single_layout;
use crate::worlds::row_store::RowStore;
use crate::worlds::rows::{
    AntiEntropy, Collection, Column, Disk, Faults, Op, Progress, Snapshots, State, Verdict, World,
};
use crate::worlds::rules::MutantRules;

impl World {
    /// Serves the current request of an operation on a replica. The first such step starts the operation.
    pub(crate) fn serve_current_request(&self, state: &mut State, op: u8, column: u8) -> CallReply {
        let definite = self.definite_operations(state);
        let newest_returned = state.answered;
        let running = state.running_mut(op.into()).expect("only running operations are served");
        if running.after.is_none() {
            running.after = Some(definite);
            running.watermark = newest_returned;
        }
        let view = running.view;
        let audience = running.audience;
        let call = running.call.clone().expect("an operation that is served has a request");
        if self.votes_unstored(op.into(), &state.columns[usize::from(column)], view) {
            return self.serve_unstored(column.into(), state.column(column.into()), view, call);
        }
        let with_body = audience != Audience::All || column == 0;
        self.serve_call(column.into(), state.column(column.into()), view, call, with_body)
    }

    /// Serves a request that was sent under `view`.
    pub(super) fn serve_call(
        &self,
        index: usize,
        replica: &mut Column,
        view: View,
        call: Call,
        with_body: bool,
    ) -> CallReply {
        let reply = match &call {
            Call::Row(key, request) => {
                // A coordinator requests the body from one replica, and only the metadata from the others.
                let is_head = matches!(request, Request::Read(_)) && !with_body && self.body != Body::Absent;
                let request = if is_head { &Request::Read(Fetch::Metadata) } else { request };
                self.serve_row(index, replica, view, *key, request).map(CallReply::Row)
            }
            Call::Scan(from) => (self.fence_request(index, replica, view, &call))
                .map(|()| CallReply::Scanned(self.scan(replica, *from))),
            Call::Pull(pull) => self.fence_request(index, replica, view, &call).map(|()| {
                CallReply::Pulled(match pull {
                    Pull::Rows(from) => PullReply::Rows(self.pull_page(replica, *from)),
                    Pull::Summary => PullReply::Summary(Summary {
                        tree: self.digest_tree(index, replica),
                        watermark: replica.watermark,
                    }),
                })
            }),
        };
        reply.unwrap_or_else(|rejection| match rejection {
            Rejection::Refused(refusal) => CallReply::Refused(refusal),
            // A replica sends no reply about a corrupt row. `Refusal::Entering` models that, because it also leaves the
            // request open.
            Rejection::Unreadable(_) => CallReply::Refused(Refusal::Entering),
            Rejection::OtherLayouts
            | Rejection::Resharded(_)
            | Rejection::UnversionedGate
            | Rejection::NotSynced
            | Rejection::NotAVersion => unreachable!("this world has no rival layouts, shards or versions"),
        })
    }

    /// Serves a request of a finished round.
    pub(super) fn serve_late(
        &self,
        index: usize,
        replica: &mut Column,
        view: View,
        key: Key,
        request: Request<RowValue>,
    ) {
        let _ = self.serve_row(index, replica, view, key, &request);
    }

    /// The digest of a replica's rows.
    pub(super) fn digest_tree(&self, index: usize, replica: &Column) -> Tree {
        let mut tree = Tree::default();
        let mut unsettled = Tree::default();
        for (key, cell) in (0_u8..).zip(replica.snapshot.as_ref().unwrap_or(&replica.rows)) {
            if let Some(value) = &cell.accepted {
                tree.add(&[key], &[&row_digest(value)]);
            }
            if self.protocol.is_set_apart(cell) {
                unsettled.add(&[key], &[]);
            }
        }
        tree.salt_leaves(&unsettled, World::node(index));
        tree
    }

    fn pull_page(&self, replica: &Column, from: Key) -> Pulled<Key, RowValue> {
        let snapshot = replica.snapshot.as_ref().filter(|_| self.snapshots == Snapshots::BeforeFence);
        let rows = snapshot.unwrap_or(&replica.rows);
        let is_excluded = |key: &Key| !self.gates_are_pulled && *key == gate_row(self.script.keys());
        let rows = (0..).map(Key).zip(rows.iter().cloned());
        let rows = rows.map(|(key, cell)| {
            if self.pulls_corrupt_rows && is_corrupt(replica, key) { (key, pulled_cell()) } else { (key, cell) }
        });
        let requested = rows.filter(|(key, _)| *key >= from && !is_excluded(key));
        pulled_rows(requested, replica.watermark, self.page_limit)
    }

    /// The operations that have a definite result, as a bit set.
    pub(crate) fn definite_operations(&self, state: &State) -> u16 {
        let is_definite = |op: &Op| match &op.progress {
            Progress::Responded { outcome, .. } => !matches!(outcome, Outcome::Unknown | Outcome::Nothing),
            Progress::Waiting | Progress::Running(_) => false,
        };
        let bits = state.ops.iter().enumerate().filter(|(_, op)| is_definite(op));
        bits.fold(0, |bits, (index, _)| bits | 1 << index)
    }

    /// Serves a request for one row that was sent under `view`.
    pub(super) fn serve_row(
        &self,
        index: usize,
        replica: &mut Column,
        view: View,
        key: Key,
        request: &Request<RowValue>,
    ) -> Result<Reply<RowValue>, Rejection> {
        if self.script.is_election() {
            self.fence_request(index, replica, view, &Call::Row(key, request.clone()))?;
            let row = &mut replica.rows[usize::from(key.0)];
            let served = self.protocol.serve_elector(row, request);
            served.changed.into_iter().for_each(|changed| *row = changed);
            return Ok(served.reply);
        }
        let step = |replica: &Column, fencing| self.call_step(replica, fencing, key, Operation::Row(request));
        let served = self.with_view(index, replica, (view, true), step)?;
        if served.transaction.is_some() && !fits(replica, request) {
            return Err(NO_SPACE);
        }
        let replica::Reply::Row(reply, _) = commit(replica, key, served) else {
            unreachable!("the request is for a single row");
        };
        Ok(reply)
    }

    /// Stores a chosen value that the replica's own sync has pulled.
    pub(super) fn copy_row(
        &self,
        index: usize,
        replica: &mut Column,
        key: Key,
        value: &Accepted<RowValue>,
    ) -> Result<CopyOutcome, Rejection> {
        let view = replica.layout_state.view;
        let operation = Operation::Copy { value, mover: None };
        let step = |replica: &Column, fencing| self.call_step(replica, fencing, key, operation);
        let served = self.with_view(index, replica, (view, false), step)?;
        if served.transaction.is_some() && !fits(replica, &Request::Write(value.clone())) {
            // The sync settles the row instead, and then sets it aside.
            return Ok(CopyOutcome::Promised(value.ballot));
        }
        let replica::Reply::Copied(outcome) = commit(replica, key, served) else {
            unreachable!("the request is a copy");
        };
        Ok(outcome)
    }

    fn call_step(
        &self,
        replica: &Column,
        fencing: Fencing,
        key: Key,
        operation: Operation<'_, RowValue, RowValue>,
    ) -> replica::Outcome<RowValue, RowValue> {
        let store = RowStore {
            cell: &replica.rows[usize::from(key.0)],
            gate: self.gate_of_row(replica, key),
            openness: self.openness(replica),
            watermark: replica.watermark,
            corrupt_ceiling: is_corrupt(replica, key).then(|| ceiling(replica)),
            has_corrupt_body: false,
            is_sole_replica: self.replicas == 1,
        };
        store.serve::<MutantRules>(fencing, operation)
    }

    /// Applies only the register's rule to a row, without the replica's other checks. The search uses the result to
    /// discard requests that would change nothing.
    pub(crate) fn evaluate(&self, stored: &StoredRow<RowValue>, request: &Request<RowValue>) -> Served<RowValue> {
        if self.script.is_election() {
            self.protocol.serve_elector(&stored.cell, request)
        } else {
            self.protocol.serve(&self.admitted, stored, request)
        }
    }

    pub(crate) fn stored_row(&self, replica: &Column, key: Key) -> StoredRow<RowValue> {
        StoredRow {
            cell: replica.rows[usize::from(key.0)].clone(),
            watermark: replica.watermark,
            gate: self.gate_of_row(replica, key),
        }
    }

    /// The gate that a request for this row names. Only objects have one.
    pub(super) fn gate_of_row(&self, replica: &Column, key: Key) -> GateState {
        if key.0 < self.script.keys() { self.gate(replica) } else { GateState::default() }
    }

    pub(crate) fn gate(&self, replica: &Column) -> GateState {
        let row = replica.rows.get(usize::from(gate_row(self.script.keys()).0));
        let value = row.and_then(|cell| cell.accepted.as_ref());
        value.map_or_else(GateState::default, |value| GateState {
            gate: match value.content.live() {
                Some(RowValue::Gate(gate)) => *gate,
                Some(RowValue::Object(..) | RowValue::Bucket(_)) | None => Gate::Open,
            },
            ballot: value.ballot,
        })
    }

    pub(crate) fn scan(&self, replica: &Column, from: Key) -> Scanned<Key, RowValue> {
        let objects = replica.rows.iter().take(self.script.keys().into());
        let mut rows: Vec<_> = (0..)
            .map(Key)
            .zip(objects)
            .filter(|(key, _)| *key >= from)
            .filter_map(|(key, cell)| Some((key, cell.accepted.as_ref()?.head())))
            .collect();
        let bound = rows.get(self.page_limit).map(|(key, _)| *key);
        rows.truncate(self.page_limit);
        Scanned { rows, bound, gate: self.gate(replica) }
    }

    pub(crate) fn repair(&self, state: &mut State, from: usize, to: usize, row: Key) {
        let Some(value) = state.columns[from].rows[usize::from(row.0)].accepted.clone() else {
            return;
        };
        let replica = state.column(to);
        if self.entropy == AntiEntropy::Raw {
            replica.rows[usize::from(row.0)].accepted = Some(value);
            return;
        }
        let request = Request::WriteBack(value);
        if let Ok(served) = self.call_step(replica, single_layout(), row, Operation::Row(&request)) {
            commit(replica, row, served);
        }
    }

    /// Updates the syncs, drops obsolete reports and requests, and sorts the columns if they are interchangeable.
    pub(crate) fn normalize(&self, state: &mut State) {
        self.protocol.activate();
        self.update_syncs(state);
        self.drop_obsolete_reports(state);
        self.record_tombstones(state);
        // Once all operations have returned, delayed requests can only raise stamps, so they are dropped.
        let drops_all_late = state.has_finished() || self.faults == Faults::Delays;
        for (index, column) in state.columns.iter_mut().enumerate() {
            let is_kept =
                |late: &&(View, Key, Request<RowValue>)| !drops_all_late && self.may_matter(index, column, late);
            let mut late: Vec<_> = column.late.iter().filter(is_kept).cloned().collect();
            late.sort();
            late.dedup();
            if late != column.late {
                Arc::make_mut(column).late = late;
            }
        }
        if self.body != Body::Absent && state.columns.iter().any(|column| has_bodiless_row(column)) {
            state.verdict = Verdict::Bodiless;
        }
        if self.sorted {
            state.columns.sort();
        }
    }

    /// Whether a delayed request can still change the replica. A gate can reopen, but views and durable promises and
    /// ballots never decrease.
    pub(super) fn may_matter(&self, index: usize, column: &Column, late: &(View, Key, Request<RowValue>)) -> bool {
        let (view, key, request) = late;
        let (rows, mut watermark) = if column.durable.is_empty() {
            (&column.rows, column.watermark)
        } else {
            (&column.durable, column.durable_watermark)
        };
        let mut cell = rows[usize::from(key.0)].clone();
        if self.has_transitions() {
            let layout_state = column.durable_layout_state.unwrap_or(column.layout_state);
            let mut future = column.clone();
            future.layout_state = layout_state;
            let admission = self.fence_request(index, &mut future, *view, &Call::Row(*key, request.clone()));
            if admission.is_err_and(|rejection| rejection != Rejection::Refused(Refusal::Entering)) {
                return false;
            }
            if future.layout_state.entered != layout_state.entered {
                (cell, watermark) = (Cell::default(), future.watermark);
            }
            if self.script.keys() > 1 || self.collection == Collection::OthersToo {
                // Other rows may have raised the purge watermark, and a sync can still copy in a value below it. The
                // watermark is therefore ignored.
                watermark = Stamp::ZERO;
            }
        }
        let changes_row = |cell: Cell<RowValue>, watermark| {
            let gate = GateState::default();
            self.evaluate(&StoredRow { cell, watermark, gate }, request).changed.is_some()
        };
        let after_purge = self.after_purge(column, *key);
        changes_row(cell, watermark) || after_purge.is_some_and(|(cell, watermark)| changes_row(cell, watermark))
    }
}

/// Stores the change that the step has made to a row, and returns its reply.
fn commit(
    replica: &mut Column,
    key: Key,
    served: replica::Served<RowValue, RowValue>,
) -> replica::Reply<RowValue, RowValue> {
    if let Some(transaction) = served.transaction {
        if transaction.replaces_corrupt_row {
            replica.layout_state.standing = Disk::Whole;
        }
        for change in transaction.changes.as_slice() {
            replica.rows[usize::from(key.0)] = change.after.clone();
        }
    }
    served.reply
}

fn has_bodiless_row(column: &Column) -> bool {
    let is_bodiless = |cell: &Cell<RowValue>| cell.accepted.as_ref().is_some_and(|value| !value.content.is_whole());
    column.rows.iter().any(is_bodiless)
}
