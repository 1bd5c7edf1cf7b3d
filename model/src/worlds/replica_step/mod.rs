//! One key on one replica, which receives a fixed set of requests in every order, through the [replica's
//! step](trellis_spec::replica).
//!
//! The other worlds check the step's effect on clients. This one checks what concerns only the replica: that its
//! *marks* cover every key whose current row disagrees with its version rows, that loading some rows gives the same
//! result as loading all, and that it rejects input which no correct coordinator of those worlds sends.

mod events;

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::flaw::{Flaw, Sound};
use trellis_spec::gate::GateState;
use trellis_spec::layout::LayoutMark;
use trellis_spec::register::{self, Cell};
use trellis_spec::replica::{Clock, CopyOutcome, Fencing, Operation, Outcome, Reply, Request, RowRef, Target};
use trellis_spec::shard::{Fence, is_frozen_version, row_bound};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::watermark_after_purge;
use trellis_spec::version::{self, KeyRows, RowId, Version, VersionId};

use self::events::{Event, OBJECT_KEY, SHARD, describe_cell};
use super::key_store::{KeyStore, commit, single_layout};
use super::rules::select_rules;
use crate::operations::value::RowValue;
use crate::story::elements::{self, Party};
use crate::story::narrated::{Lifeline, Narrated};

type Value = Version<RowValue>;

/// Stamps up to the time 20 are acceptable.
const CLOCK: Clock = Clock { now_us: 10, skew_us: 10, due_ms: 0 };
/// The durable upper bound on the replica's ballots. It lies between the ballots of the versions and those of their
/// repairs.
const CEILING: Stamp = Stamp::new(5, 9);

/// The events of a script, and the guard that is missing, if any.
#[derive(Clone, Debug)]
pub struct ReplicaStepWorld {
    events: Vec<Event>,
    missing_guard: Option<Flaw>,
}

/// The replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// The rows, including the true content of a corrupt one.
    rows: KeyRows<RowValue>,
    is_marked: bool,
    gate: GateState,
    watermark: Stamp,
    fence: Option<Fence>,
    lost_head: Option<RowId>,
    violated: Option<&'static str>,
}

/// The event with this index in the script happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Action(pub usize);

impl ReplicaStepWorld {
    /// `script` is `marks`, `corruption` or `input`.
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>) -> Self {
        let events = events::of_script(script);
        ReplicaStepWorld { events, missing_guard }
    }
}

impl State {
    fn cell(&self, row: RowId) -> Cell<Value> {
        match row {
            RowId::Current => self.rows.current.clone(),
            RowId::Version(id) => self.rows.versions.get(&id).cloned().unwrap_or_default(),
        }
    }

    /// The state after an event.
    fn after(&self, event: &Event) -> State {
        let mut next = self.clone();
        let mut fencing = single_layout();
        let (row, operation) = match event {
            Event::Key(gate, request) => (RowId::Current, Operation::Key(*gate, request)),
            Event::Row(row, request) => (*row, Operation::Row(request)),
            &Event::Copy(row, ref value, mover) => {
                let mover = mover.map(|version| (SHARD, version));
                (row, Operation::Copy { value, mover })
            }
            Event::RivalLayout => {
                fencing.sender_newest = LayoutMark(1);
                (RowId::Current, Operation::Enter)
            }
            Event::Fence(fence) => {
                next.fence = Some(fence.clone());
                return next;
            }
            Event::LoseHead(row) => {
                next.lost_head = self.lost_head.or(Some(*row));
                return next;
            }
            Event::Purge(row) => {
                next.purge(*row);
                return next;
            }
        };
        let outcome = next.serve(self, fencing, row, operation);
        next.violated = next.violation(self, event, row, &outcome);
        next
    }

    fn purge(&mut self, row: RowId) {
        let cell = self.cell(row);
        if let Some(watermark) = watermark_after_purge::<_, Sound>(&cell, self.watermark, cell.ballot()) {
            self.watermark = watermark;
            match row {
                RowId::Current => self.rows.current = Cell::default(),
                RowId::Version(id) => _ = self.rows.versions.remove(&id),
            }
        }
    }

    /// Calls the step on `last`, and stores the result in this state.
    fn serve(
        &mut self,
        last: &State,
        fencing: Fencing,
        row: RowId,
        operation: Operation<'_, Value, RowValue>,
    ) -> Outcome<Value, RowValue> {
        let mut store = KeyStore {
            gate: last.gate,
            watermark: last.watermark,
            fence: last.fence.as_ref().map(Cow::Borrowed),
            clock: CLOCK,
            mark: Some(last.is_marked),
            lost_head: last.lost_head.map(|row| (row, CEILING)),
            is_sole_replica: true,
            row_key: &|_| row_bound(b'o', SHARD, OBJECT_KEY),
            ..KeyStore::new(&last.rows, row)
        };
        let target = Target { shard: Some(SHARD), row: Some(row) };
        let outcome = store.serve(&Request { fencing, header: None, target, operation });
        self.gate = store.gate;
        if let Some(transaction) = outcome.as_ref().ok().and_then(|served| served.transaction.as_ref()) {
            commit(&mut self.rows, row, transaction);
            self.is_marked = transaction.mark.unwrap_or(last.is_marked);
            self.lost_head = last.lost_head.filter(|_| !transaction.replaces_corrupt_row);
        }
        outcome
    }

    /// The property that the step from `last` to this state has violated. Its request addressed `row`.
    fn violation(
        &self,
        last: &State,
        event: &Event,
        row: RowId,
        outcome: &Outcome<Value, RowValue>,
    ) -> Option<&'static str> {
        let Ok(served) = outcome else {
            let is_prepare = matches!(event, Event::Row(RowId::Current, register::Request::Prepare { .. }));
            return (is_prepare && last.lost_head != Some(RowId::Current))
                .then_some("an intact current row takes part in the repair of other replicas");
        };
        let changes = (served.transaction.as_ref()).map_or(&[][..], |transaction| transaction.changes.as_slice());
        // Until the replica has recorded that the bucket is versioned, the null version's row is that of an ordinary
        // object.
        let is_versioned = |changed: RowRef| {
            changed != RowRef::Target || row != RowId::Version(VersionId::Null) || self.gate.gate.is_versioned()
        };
        let needs_mark = changes.iter().any(|change| is_versioned(change.row)) && !self.rows.agrees::<Sound>();
        let departed = self.fence.as_ref().and_then(Fence::removable_keys::<Sound>);
        let is_promised = matches!(served.reply, Reply::Copied(CopyOutcome::Promised(_)));
        let mut new_values = changes.iter().filter_map(|change| change.after.accepted.as_ref());
        let properties = [
            ("a key that disagrees after a change is marked", !needs_mark || self.is_marked),
            (
                "loading some rows gives the same result as loading all",
                self.matches_all_rows(last, event, &served.reply),
            ),
            ("a request under a rival layout is rejected", *event != Event::RivalLayout),
            (
                "a replica that serves a versioned request has a versioned gate",
                !matches!(event, Event::Key(..)) || self.gate.gate.is_versioned(),
            ),
            (
                "no stamp is far ahead of the clock",
                (changes.iter()).all(|change| change.after.promised.time <= CLOCK.now_us + CLOCK.skew_us),
            ),
            (
                "a row that has departed is not stored again",
                changes.is_empty() || departed.is_none_or(|keys| !keys.contains(OBJECT_KEY)),
            ),
            ("a value is stored with its inline body", new_values.all(|value| value.content.is_whole())),
            (
                "no promise blocks a copy into a frozen shard",
                !(is_promised && matches!(event, Event::Copy(_, _, Some(version)) if is_frozen_version(*version))),
            ),
        ];
        properties.into_iter().find(|(_, holds)| !holds).map(|(name, _)| name)
    }

    /// Whether the versioning rules give the same response and rows when all rows of `last` are loaded in advance.
    fn matches_all_rows(&self, last: &State, event: &Event, reply: &Reply<Value, RowValue>) -> bool {
        if let (Event::Row(row, request), Reply::Row(register::Reply::Promise { .. }, _)) = (event, reply) {
            let mut rows = last.rows.clone();
            rows.serve::<Sound>(last.watermark, CLOCK.due_ms, &version::Request::Row(*row, request.clone()));
            return rows == self.rows;
        }
        let (Event::Key(_, request), Reply::Key(response, _), None) = (event, reply, last.lost_head) else {
            return true;
        };
        let is_ahead = |new: &register::Accepted<Value>| new.ballot.time > CLOCK.now_us + CLOCK.skew_us;
        if event.written().is_some_and(is_ahead) {
            return true;
        }
        let mut rows = last.rows.clone();
        rows.serve::<Sound>(last.watermark, CLOCK.due_ms, request).response == *response && rows == self.rows
    }
}

impl Model for ReplicaStepWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend((0..self.events.len()).map(Action).filter(|_| state.violated.is_none()));
    }

    fn next_state(&self, last: &State, Action(index): Action) -> Option<State> {
        select_rules(self.missing_guard);
        let next = last.after(&self.events[index]);
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("the step keeps the replica consistent", |_, state: &State| state.violated.is_none()),
            Property::sometimes("a key is marked", |_, state: &State| state.is_marked),
            Property::sometimes("a key with a current version is not marked", |_, state: &State| {
                !state.is_marked && state.rows.current.accepted.is_some()
            }),
        ]
    }
}

impl Narrated for ReplicaStepWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let versions = state.rows.versions.iter().map(|(id, cell)| (RowId::Version(*id), cell));
        let rows = [(RowId::Current, &state.rows.current)].into_iter().chain(versions);
        let replica = Lifeline::node(0, "replica")
            .with_facts(rows.map(|(row, cell)| describe_cell(row, cell)))
            .with_facts(state.is_marked.then_some("the key is marked"))
            .with_facts(state.gate.gate.is_versioned().then_some("the gate is versioned"));
        vec![Lifeline::new(Party::client(0), "other nodes"), replica]
    }

    fn messages(&self, _: &State, Action(index): Action) -> Vec<elements::Event> {
        let event = &self.events[index];
        vec![match event {
            Event::Fence(_) | Event::LoseHead(_) | Event::Purge(_) => Party::node(0).note(event.to_string()),
            Event::Key(..) | Event::Row(..) | Event::Copy(..) | Event::RivalLayout => {
                Party::client(0).sends(Party::node(0), event.to_string())
            }
        }]
    }

    fn remarks(&self, state: &State) -> Vec<String> {
        Vec::from_iter(state.violated.map(|property| format!("violated: {property}")))
    }
}
