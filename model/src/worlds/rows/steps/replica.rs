//! Replicas, which serve requests with the code of `spec`, and the normalisation of states.

use std::sync::Arc;

use trellis_spec::digest::comparison::Summary;
use trellis_spec::digest::leaves::Tree;
use trellis_spec::gate::{Gate, GateState};
use trellis_spec::layout::{Pulled, Refusal, View, pulled_rows, row_digest};
use trellis_spec::listing::Scanned;
use trellis_spec::peer::StoredRow;
use trellis_spec::register::{Audience, Cell, Fetch, Reply, Request, Served};
use trellis_spec::stamp::Stamp;

use super::corruption::is_abstaining;
use crate::operations::coordinator::{Call, CallReply, Outcome, Pull, PullReply};
use crate::operations::operation::gate_row;
use crate::operations::value::{Body, Key, RowValue};
use crate::worlds::rows::{AntiEntropy, Collection, Column, Disk, Faults, Progress, Snapshots, State, Verdict, World};

impl World {
    /// Serves the current request of an operation on a replica. The first such step starts the operation.
    pub(crate) fn handle(&self, state: &mut State, op: u8, column: u8) -> CallReply {
        let known = self.known(state);
        let answered = state.answered;
        let running = state
            .running_mut(op.into())
            .expect("only running operations are served");
        if running.after.is_none() {
            running.after = Some(known);
            running.floor = answered;
        }
        let (view, audience) = (running.view, running.audience);
        let call = running.call.clone().expect("an operation that is served has a request");
        let with_body = audience != Audience::All || column == 0;
        self.serve_call(column.into(), state.column(column.into()), view, call, with_body)
    }

    /// Serves a request that was sent under `view`.
    pub(super) fn serve_call(
        &self,
        index: usize,
        at: &mut Column,
        view: View,
        call: Call,
        with_body: bool,
    ) -> CallReply {
        if let Err(refusal) = self.enter(index, at, view, &call) {
            return CallReply::Refused(refusal);
        }
        match call {
            Call::Row(key, Request::Read(fetch)) => {
                // A coordinator requests the body from one replica, and only the metadata from the others.
                let fetch = if with_body || self.body == Body::Absent {
                    fetch
                } else {
                    Fetch::Head
                };
                CallReply::Row(self.serve(at, key, &Request::Read(fetch)))
            }
            Call::Row(key, request) => CallReply::Row(self.serve(at, key, &request)),
            Call::Scan(from) => CallReply::Scanned(self.scan(at, from)),
            Call::Pull(Pull::Rows(from)) => CallReply::Pulled(PullReply::Rows(self.pulled(at, from))),
            Call::Pull(Pull::Summary) => CallReply::Pulled(PullReply::Summary(Summary {
                tree: self.digest_tree(index, at),
                floor: at.floor,
            })),
        }
    }

    /// Serves a request of a finished round.
    pub(super) fn serve_late(&self, index: usize, at: &mut Column, view: View, key: Key, request: Request<RowValue>) {
        let call = Call::Row(key, request);
        if !is_abstaining(at, &call) {
            self.serve_call(index, at, view, call, true);
        }
    }

    /// The digest of a replica's rows.
    pub(super) fn digest_tree(&self, index: usize, at: &Column) -> Tree {
        let (mut tree, mut apart) = (Tree::default(), Tree::default());
        for (key, cell) in (0_u8..).zip(at.snapshot.as_ref().unwrap_or(&at.rows)) {
            if let Some(held) = &cell.accepted {
                tree.add(&[key], &[&row_digest(held)]);
            }
            if self.protocol.is_set_apart(cell) {
                apart.add(&[key], &[]);
            }
        }
        tree.set_apart(&apart, World::node(index));
        tree
    }

    fn pulled(&self, at: &Column, from: Key) -> Pulled<Key, RowValue> {
        let snapshot = at
            .snapshot
            .as_ref()
            .filter(|_| self.snapshots == Snapshots::BeforeFence);
        let rows = snapshot.unwrap_or(&at.rows);
        let left_out = |key: &Key| !self.gates_are_pulled && *key == gate_row(self.script.keys());
        let rows = (0..).map(Key).zip(rows.iter().cloned());
        let wanted = rows.filter(|(key, _)| *key >= from && !left_out(key));
        pulled_rows(wanted, at.floor, self.page_limit)
    }

    /// The operations that have a definite result, as a bit set.
    pub(crate) fn known(&self, state: &State) -> u16 {
        let known = |op: &crate::worlds::rows::Op| match &op.progress {
            Progress::Told { outcome, .. } => !matches!(outcome, Outcome::Unknown | Outcome::Nothing),
            Progress::Waiting | Progress::Running(_) => false,
        };
        let bits = state.ops.iter().enumerate().filter(|(_, op)| known(op));
        bits.fold(0, |bits, (index, _)| bits | 1 << index)
    }

    pub(super) fn serve(&self, at: &mut Column, key: Key, request: &Request<RowValue>) -> Reply<RowValue> {
        let served = self.served(&self.stored(at, key), request);
        if let Some(changed) = served.changed {
            if at.seat.standing == Disk::CorruptRow && key == Key(0) {
                at.seat.standing = Disk::Whole;
            }
            at.rows[usize::from(key.0)] = changed;
        }
        served.reply
    }

    pub(crate) fn served(&self, stored: &StoredRow<RowValue>, request: &Request<RowValue>) -> Served<RowValue> {
        if self.script.is_election() {
            self.protocol.serve_elector(&stored.cell, request)
        } else {
            self.protocol.serve(&self.admitted, stored, request)
        }
    }

    pub(crate) fn stored(&self, at: &Column, key: Key) -> StoredRow<RowValue> {
        let gate = if key.0 < self.script.keys() {
            self.gate(at)
        } else {
            GateState::default()
        };
        StoredRow {
            cell: at.rows[usize::from(key.0)].clone(),
            floor: at.floor,
            gate,
        }
    }

    pub(crate) fn gate(&self, at: &Column) -> GateState {
        let row = at.rows.get(usize::from(gate_row(self.script.keys()).0));
        let held = row.and_then(|cell| cell.accepted.as_ref());
        held.map_or_else(GateState::default, |held| GateState {
            gate: match held.content.live() {
                Some(RowValue::Gate(gate)) => *gate,
                Some(RowValue::Object(..) | RowValue::Bucket(_)) | None => Gate::Open,
            },
            ballot: held.ballot,
        })
    }

    pub(crate) fn scan(&self, at: &Column, from: Key) -> Scanned<Key, RowValue> {
        let objects = at.rows.iter().take(self.script.keys().into());
        let mut rows: Vec<_> = (0..)
            .map(Key)
            .zip(objects)
            .filter(|(key, _)| *key >= from)
            .filter_map(|(key, cell)| Some((key, cell.accepted.as_ref()?.head())))
            .collect();
        let bound = rows.get(self.page_limit).map(|(key, _)| *key);
        rows.truncate(self.page_limit);
        Scanned {
            rows,
            bound,
            gate: self.gate(at),
        }
    }

    pub(crate) fn repair(&self, state: &mut State, from: usize, to: usize, row: Key) {
        let Some(held) = state.columns[from].rows[usize::from(row.0)].accepted.clone() else {
            return;
        };
        let at = state.column(to);
        if self.entropy == AntiEntropy::Raw {
            at.rows[usize::from(row.0)].accepted = Some(held);
        } else {
            self.serve(at, row, &Request::WriteBack(held));
        }
    }

    /// Updates the syncs, drops obsolete reports and requests, and sorts the columns if they are interchangeable.
    pub(crate) fn normalize(&self, state: &mut State) {
        self.protocol.take_effect();
        self.update_syncs(state);
        self.drop_obsolete_reports(state);
        self.record_tombstones(state);
        // Once all operations have returned, delayed requests can only raise stamps, so they are dropped.
        let over = state.is_over() || self.faults == Faults::Delays;
        for (index, shared) in state.columns.iter_mut().enumerate() {
            let keeps = |late: &&(View, Key, Request<RowValue>)| !over && self.may_matter(index, shared, late);
            let mut late: Vec<_> = shared.late.iter().filter(keeps).cloned().collect();
            late.sort();
            late.dedup();
            if late != shared.late {
                Arc::make_mut(shared).late = late;
            }
        }
        if self.body != Body::Absent && state.columns.iter().any(|column| holds_head(column)) {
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
        let (rows, mut floor) = if column.durable.is_empty() {
            (&column.rows, column.floor)
        } else {
            (&column.durable, column.durable_floor)
        };
        let mut cell = rows[usize::from(key.0)].clone();
        if self.has_transitions() {
            let seat = column.durable_seat.unwrap_or(column.seat);
            let mut future = column.clone();
            future.seat = seat;
            let entered = self.enter(index, &mut future, *view, &Call::Row(*key, request.clone()));
            if entered.is_err_and(|refusal| refusal != Refusal::Entering) {
                return false;
            }
            if future.seat.entered != seat.entered {
                (cell, floor) = (Cell::default(), future.floor);
            }
            if self.script.keys() > 1 || self.collection == Collection::OthersToo {
                // A sync can copy a value from below a watermark that other rows have raised.
                floor = Stamp::ZERO;
            }
        }
        let matters = |cell: Cell<RowValue>, floor| {
            let gate = GateState::default();
            self.served(&StoredRow { cell, floor, gate }, request).changed.is_some()
        };
        let forgotten = self.after_purge(column, *key);
        matters(cell, floor) || forgotten.is_some_and(|(cell, floor)| matters(cell, floor))
    }
}

fn holds_head(column: &Column) -> bool {
    let head = |cell: &Cell<RowValue>| cell.accepted.as_ref().is_some_and(|held| !held.content.is_whole());
    column.rows.iter().any(head)
}
