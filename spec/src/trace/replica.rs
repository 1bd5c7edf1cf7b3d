//! The [trace](super) record of the [replica's step](crate::replica): the request, everything that the step loaded, and
//! its outcome.

use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::values::{ValueRef, Values, accepted, cell, reply, request};
use super::{Replacement, RowCommit};
use crate::gate::GateState;
use crate::local::{Ledger, Report};
use crate::register::{self, Accepted, Cell, Fetch};
use crate::replica::{
    Change, Changes, Clock, Fencing, GateRef, Loaded, Openness, Operation, Outcome, Reply, Request, RowRef, Served,
    Store, Transaction, VersionPage,
};
use crate::row::{Object, Row, RowKey};
use crate::shard::{Fence, Header, ShardId};
use crate::stamp::Stamp;
use crate::version::{self, Body, Response, Snapshot, Version, Window};

/// One call of [`serve`](crate::replica::serve). Its frame starts with [`ReplicaRecord::TAG`].
///
/// The payload of a version is recorded as the row of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaRecord {
    /// The log position of the last change to the node's knowledge of layouts; zero if that was before the process
    /// started.
    pub known_at: u64,
    /// The inputs of epoch fencing.
    pub fencing: Fencing,
    /// The sender's state of the shard, including its version of the shard map.
    pub header: Option<Header>,
    /// The key of the row that the request addressed; for a versioned key, that of its current row.
    pub key: RowKey,
    /// The gate that the request named.
    pub gate_key: Option<RowKey>,
    /// The requested operation.
    pub operation: RecordedOperation,
    /// The state that was loaded, in order.
    pub loads: Vec<Load>,
    /// The outcome of the step.
    pub outcome: Outcome<ValueRef, ValueRef>,
    /// Whether the transaction was stored.
    pub commit: RowCommit,
    /// The values that the record refers to.
    pub values: Values,
}

/// The recorded form of an [`Operation`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordedOperation {
    /// [`Operation::Enter`].
    Enter,
    /// [`Operation::Row`].
    Row(register::Request<ValueRef>),
    /// [`Operation::Key`].
    Key(GateState, version::Request<ValueRef>),
    /// [`Operation::Report`].
    Report(Fetch),
    /// [`Operation::Copy`], with the value. If it comes from another shard, the sender's shard ID and map version
    /// follow.
    Copy(Accepted<ValueRef>, Option<(ShardId, u64)>),
}

/// One call of a [`Store`], with its arguments and its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Load {
    /// [`Store::openness`].
    Openness(Loaded<Openness>),
    /// [`Store::watermark`].
    Watermark(Loaded<Stamp>),
    /// [`Store::fence`].
    Fence(ShardId, Loaded<Option<Fence>>),
    /// [`Store::gate`].
    Gate(GateRef, Loaded<GateState>),
    /// [`Store::row`].
    Row(RowRef, Fetch, Loaded<Cell<ValueRef>>),
    /// [`Store::mark`].
    Mark(Loaded<bool>),
    /// [`Store::newest_version`].
    NewestVersion(Stamp, Option<Stamp>, Loaded<Option<(Stamp, Cell<ValueRef>)>>),
    /// [`Store::window`].
    Window(Window, Loaded<VersionPage<ValueRef>>),
    /// [`Store::ceiling`].
    Ceiling(RowRef, Loaded<Stamp>),
    /// [`Store::is_sole_replica`].
    SoleReplica(bool),
    /// [`Store::clock`].
    Clock(Clock),
    /// [`Store::ledger_ms`].
    LedgerTime(u64),
    /// The [excerpt](Ledger::excerpt) of [`Store::ledger`] for the loaded rows.
    Ledger(Box<Ledger>),
}

impl ReplicaRecord {
    /// The first byte of the record's frame. The frame of a [`Record`](super::Record) starts with a lower one.
    pub const TAG: u8 = 0x40;
}

/// A [`Store`] that can record what the step loads from another one.
pub struct RecordingStore<'a, S> {
    store: &'a mut S,
    log: Option<(Vec<Load>, Values)>,
}

impl<'a, S: Store<Value = Row, Payload = Object>> RecordingStore<'a, S> {
    /// Wraps a store. Unless `is_traced`, it only forwards the calls.
    pub fn new(store: &'a mut S, is_traced: bool) -> Self {
        let log = is_traced.then(Default::default);
        RecordingStore { store, log }
    }

    /// The store that is wrapped.
    pub fn inner(&self) -> &S {
        self.store
    }

    /// The record of the step that has run on this store, if it is traced. The caller updates its `commit` if the
    /// transaction is stored.
    pub fn finish(
        mut self,
        known_at: u64,
        (key, gate_key): (&[u8], Option<&[u8]>),
        request: &Request<'_, Row, Object>,
        outcome: &Outcome<Row, Object>,
    ) -> Option<ReplicaRecord> {
        let (loads, _) = self.log.as_ref()?;
        let is_missing = |load: &Load| matches!(load, Load::Row(_, _, Ok(cell)) if cell.accepted.is_none());
        if loads.iter().any(is_missing) && !loads.iter().any(|load| matches!(load, Load::Watermark(_))) {
            // A replay needs the purge watermark to distinguish a purged row from a lost one.
            let _ = self.watermark();
        }
        let (mut loads, mut values) = self.log?;
        if let (Operation::Report(_), Some(ledger)) = (&request.operation, self.store.ledger()) {
            let rows = loads.iter().filter_map(|load| {
                let Load::Row(row, _, Ok(cell)) = load else { return None };
                let ballot = cell.accepted.as_ref().map_or(Stamp::ZERO, |accepted| accepted.ballot);
                Some((self.store.row_key(*row).into_owned(), ballot))
            });
            let excerpt = ledger.excerpt(&rows.collect::<Vec<_>>());
            loads.push(Load::Ledger(Box::new(excerpt)));
        }
        let kept = if outcome.as_ref().is_ok_and(|served| served.transaction.is_some()) {
            Replacement::NotTaken
        } else {
            Replacement::AsItWas
        };
        Some(ReplicaRecord {
            known_at,
            fencing: request.fencing,
            header: request.header.cloned(),
            key: key.to_vec(),
            gate_key: gate_key.map(<[u8]>::to_vec),
            operation: values.intern_operation(&request.operation),
            loads,
            outcome: values.intern_outcome(outcome),
            commit: RowCommit { kept, durable: 0 },
            values,
        })
    }

    fn logged<T>(&mut self, result: T, load: impl FnOnce(&T, &mut Values) -> Load) -> T {
        if let Some((loads, values)) = &mut self.log {
            loads.push(load(&result, values));
        }
        result
    }
}

/// Converts a loaded value without consuming it.
fn map_loaded<T, U>(loaded: &Loaded<T>, convert: impl FnOnce(&T) -> U) -> Loaded<U> {
    loaded.as_ref().map(convert).map_err(|unreadable| *unreadable)
}

impl<S: Store<Value = Row, Payload = Object>> Store for RecordingStore<'_, S> {
    type Value = Row;
    type Payload = Object;

    fn version_of(&self, value: Row) -> Option<Version<Object>> {
        self.store.version_of(value)
    }

    fn value_of(&self, version: Version<Object>) -> Row {
        self.store.value_of(version)
    }

    fn row_key(&self, row: RowRef) -> Cow<'_, [u8]> {
        self.store.row_key(row)
    }

    fn openness(&mut self) -> Loaded<Openness> {
        let loaded = self.store.openness();
        self.logged(loaded, |loaded, _| Load::Openness(*loaded))
    }

    fn watermark(&mut self) -> Loaded<Stamp> {
        let loaded = self.store.watermark();
        self.logged(loaded, |loaded, _| Load::Watermark(*loaded))
    }

    fn fence(&mut self, shard: ShardId) -> Loaded<Option<Fence>> {
        let loaded = self.store.fence(shard);
        self.logged(loaded, |loaded, _| Load::Fence(shard, loaded.clone()))
    }

    fn gate(&mut self, gate: GateRef) -> Loaded<GateState> {
        let loaded = self.store.gate(gate);
        self.logged(loaded, |loaded, _| Load::Gate(gate, *loaded))
    }

    fn row(&mut self, row: RowRef, fetch: Fetch) -> Loaded<Cell<Row>> {
        let loaded = self.store.row(row, fetch);
        self.logged(loaded, |loaded, values| Load::Row(row, fetch, map_loaded(loaded, |cell| values.intern_cell(cell))))
    }

    fn mark(&mut self) -> Loaded<bool> {
        let loaded = self.store.mark();
        self.logged(loaded, |loaded, _| Load::Mark(*loaded))
    }

    fn newest_version(&mut self, above: Stamp, below: Option<Stamp>) -> Loaded<Option<(Stamp, Cell<Row>)>> {
        let loaded = self.store.newest_version(above, below);
        self.logged(loaded, |loaded, values| {
            let found =
                map_loaded(loaded, |found| found.as_ref().map(|(stamp, cell)| (*stamp, values.intern_cell(cell))));
            Load::NewestVersion(above, below, found)
        })
    }

    fn window(&mut self, window: Window) -> Loaded<VersionPage<Row>> {
        let loaded = self.store.window(window);
        self.logged(loaded, |loaded, values| {
            let page = map_loaded(loaded, |page| {
                let rows = page.rows.iter().map(|(stamp, cell)| (*stamp, values.intern_cell(cell)));
                let rows = rows.collect();
                let bound = page.bound;
                VersionPage { rows, bound }
            });
            Load::Window(window, page)
        })
    }

    fn ceiling(&mut self, row: RowRef) -> Loaded<Stamp> {
        let loaded = self.store.ceiling(row);
        self.logged(loaded, |loaded, _| Load::Ceiling(row, *loaded))
    }

    fn is_sole_replica(&mut self) -> bool {
        let is_sole = self.store.is_sole_replica();
        self.logged(is_sole, |is_sole, _| Load::SoleReplica(*is_sole))
    }

    fn clock(&mut self) -> Clock {
        let clock = self.store.clock();
        self.logged(clock, |clock, _| Load::Clock(*clock))
    }

    fn ledger(&self) -> Option<&Ledger> {
        self.store.ledger()
    }

    fn ledger_ms(&mut self) -> u64 {
        let now_ms = self.store.ledger_ms();
        self.logged(now_ms, |now_ms, _| Load::LedgerTime(*now_ms))
    }
}

impl Values {
    /// The recorded form of a step's outcome. Values that are new are added.
    pub fn intern_outcome(&mut self, outcome: &Outcome<Row, Object>) -> Outcome<ValueRef, ValueRef> {
        let served = outcome.as_ref().map_err(Clone::clone)?;
        let transaction = served.transaction.as_ref().map(|transaction| Transaction {
            changes: match &transaction.changes {
                Changes::Row(change) => Changes::Row(self.intern_change(change)),
                Changes::Key(changes) => {
                    Changes::Key(changes.iter().map(|change| self.intern_change(change)).collect())
                }
            },
            mark: transaction.mark,
            replaces_corrupt_row: transaction.replaces_corrupt_row,
        });
        let reply = self.intern_reply(&served.reply);
        Ok(Served { reply, transaction })
    }

    fn intern_operation(&mut self, operation: &Operation<'_, Row, Object>) -> RecordedOperation {
        match *operation {
            Operation::Enter => RecordedOperation::Enter,
            Operation::Row(original) => RecordedOperation::Row(request(original, &mut |row| self.intern(row))),
            Operation::Key(gate, original) => {
                RecordedOperation::Key(gate, key_request(original, &mut |object| self.intern_object(object)))
            }
            Operation::Report(fetch) => RecordedOperation::Report(fetch),
            Operation::Copy { value, mover } => {
                RecordedOperation::Copy(accepted(value, &mut |row| self.intern(row)), mover)
            }
        }
    }

    fn intern_reply(&mut self, original: &Reply<Row, Object>) -> Reply<ValueRef, ValueRef> {
        match original {
            Reply::Entered => Reply::Entered,
            Reply::Row(original, gate) => Reply::Row(reply(original, &mut |row| self.intern(row)), *gate),
            Reply::Key(response, gate) => Reply::Key(self.intern_response(response), *gate),
            Reply::Report { report, is_legacy } => Reply::Report {
                report: Report {
                    accepted: (report.accepted.as_ref()).map(|value| accepted(value, &mut |row| self.intern(row))),
                    is_confirmed: report.is_confirmed,
                    staleness_ms: report.staleness_ms,
                    gate: report.gate,
                    agrees: report.agrees,
                },
                is_legacy: *is_legacy,
            },
            Reply::Copied(outcome) => Reply::Copied(*outcome),
        }
    }

    fn intern_response(&mut self, response: &Response<Object>) -> Response<ValueRef> {
        let intern = &mut |original: &Version<Object>| map_version(original, &mut |object| self.intern_object(object));
        match response {
            Response::Current { reply: original, agrees, null } => Response::Current {
                reply: reply(original, intern),
                agrees: *agrees,
                null: null.as_ref().map(|null| accepted(null, intern)),
            },
            Response::Version { reply: original, clock_ms } => {
                Response::Version { reply: reply(original, intern), clock_ms: *clock_ms }
            }
            Response::Scan(snapshot) => Response::Scan(Snapshot {
                current: snapshot.current.as_ref().map(|current| accepted(current, intern)),
                versions: (snapshot.versions.iter().map(|(id, row)| (*id, accepted(row, intern)))).collect(),
                agrees: snapshot.agrees,
                bound: snapshot.bound,
            }),
        }
    }

    fn intern_change(&mut self, change: &Change<Row>) -> Change<ValueRef> {
        Change { row: change.row, before: self.intern_cell(&change.before), after: self.intern_cell(&change.after) }
    }

    fn intern_cell(&mut self, original: &Cell<Row>) -> Cell<ValueRef> {
        cell(original, &mut |row| self.intern(row))
    }

    fn intern_object(&mut self, object: &Object) -> ValueRef {
        self.intern(&Row::Object(object.clone()))
    }
}

/// Maps the payload in a request of the versioning protocol with `replace`.
pub fn key_request<P, Q>(original: &version::Request<P>, replace: &mut impl FnMut(&P) -> Q) -> version::Request<Q> {
    match original {
        version::Request::Row(row, original) => {
            version::Request::Row(*row, request(original, &mut |version| map_version(version, replace)))
        }
        version::Request::Scan(window) => version::Request::Scan(*window),
    }
}

fn map_version<P, Q>(original: &Version<P>, replace: &mut impl FnMut(&P) -> Q) -> Version<Q> {
    Version {
        id: original.id,
        stamp: original.stamp,
        state: original.state,
        body: match &original.body {
            Body::Object(payload) => Body::Object(replace(payload)),
            Body::DeleteMarker => Body::DeleteMarker,
        },
        lock: original.lock,
        revision: original.revision,
    }
}
