//! Layout syncs and repairs. Both are a [`Sync`], which pulls from the older layout or, if there is none, from its own.
//!
//! A node stores the rows of a page in any order, so the fence and the gate are stored after the object row of their
//! page. A sync whose view is rejected stops, and can start again.

use std::sync::Arc;

use trellis_spec::layout::{Health, Sources, Sync, SyncInput, SyncStep};
use trellis_spec::machine::Machine;
use trellis_spec::register::{Accepted, Settle, SettleOutcome};
use trellis_spec::stamp::Stamp;
use trellis_spec::trace;
use trellis_spec::version::{Request, Response};

use super::actor::{Event, Turn, shard_id};
use super::replica::{Call, Replica, Reply, Row, Value, View};
use super::slot::{GATES, Slot, Stored};
use crate::worlds::rules::{MutantRules, PARTITION};
use crate::worlds::versions::Sender;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Repair {
    pub(super) replica: usize,
    shard: usize,
    view: View,
    sync: Sync<Slot, Stored, MutantRules>,
    phase: Phase,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Phase {
    /// The sync pulls a page, or settles a row without a header.
    Syncing,
    /// With the rows that remain to be stored, and those that a promise has kept out.
    Copying(Vec<(Slot, Accepted<Stored>)>, Vec<(Slot, Stamp)>),
    /// About to settle the sync's row through the map, above this stamp.
    ReadingMap(Row, Stamp),
    Settling(Row, Settle<Value, MutantRules>),
    Storing(Row, Accepted<Value>),
    Finishing,
}

impl Repair {
    pub(super) fn new(turn: &mut Turn<'_>, replica: usize) -> Self {
        let shard = turn.state.replicas[replica].shard;
        let (partition, view) = (&turn.world.partitions[shard], turn.link.views[shard]);
        let me = partition.node(replica);
        Arc::make_mut(&mut turn.state.replicas[replica]).view = view;
        turn.link.repairs = Some(shard);
        let sources = Sources::of::<MutantRules>(partition.knowledge(view), me, PARTITION, Health::Whole);
        Repair {
            replica,
            shard,
            view,
            sync: match turn.state.replicas[replica].is_open() {
                true => Sync::new(sources),
                false => Sync::entering(sources, GATES),
            },
            phase: Phase::Syncing,
        }
    }

    pub(super) fn has_local_step(&self) -> bool {
        !matches!(self.phase, Phase::Syncing | Phase::Settling(..))
    }

    pub(super) fn is_finishing(&self) -> bool {
        self.phase == Phase::Finishing
    }

    /// Handles an event, and returns whether the repair has stopped.
    pub(super) fn on(&mut self, turn: &mut Turn<'_>, event: Event) -> bool {
        if matches!(event, Event::Crash) || turn.link.views[self.shard] != self.view {
            return true;
        }
        let input = match (&mut self.phase, event) {
            (_, Event::Start) => SyncInput::Start,
            (Phase::Syncing, Event::Reply(from, Reply::Page(page))) => SyncInput::Pulled(turn.link.round, from, page),
            (
                Phase::Syncing,
                Event::Reply(from, Reply::Key(Response::Current { reply, .. } | Response::Version { reply, .. }, _)),
            ) => SyncInput::Reply(turn.link.round, from, trace::reply(&reply, &mut Stored::of_object)),
            (Phase::Syncing, Event::Timeout) => SyncInput::Patience,
            (Phase::Syncing, Event::NewMap) => return self.reroute(turn, Stamp::ZERO),
            (Phase::Copying(rows, blocked), Event::Advance) => {
                let (mut rows, mut blocked) = (std::mem::take(rows), std::mem::take(blocked));
                let first_object = rows.iter().position(|(slot, _)| !GATES.contains(slot));
                for (slot, value) in rows.split_off(first_object.unwrap_or(0)) {
                    blocked.extend(self.local(turn).store(slot, &value).err().map(|above| (slot, above)));
                }
                if !rows.is_empty() {
                    return self.pause(turn, Phase::Copying(rows, blocked));
                }
                SyncInput::Copied(blocked)
            }
            (&mut Phase::ReadingMap(row, above), Event::Advance) => {
                turn.read_map();
                match turn.map().repair_route::<MutantRules>(shard_id(self.shard), row.name()) {
                    Some(_) => return self.settle(turn, row, above),
                    None => SyncInput::Rerouted,
                }
            }
            (Phase::Settling(row, settle), event) => match turn.drive(settle, *row, event) {
                Some(SettleOutcome::Settled(value)) => {
                    let phase = Phase::Storing(*row, value);
                    return self.pause(turn, phase);
                }
                outcome => return outcome.is_some(),
            },
            (Phase::Storing(row, value), Event::Advance) => {
                let (row, value) = (*row, trace::accepted(&*value, &mut Stored::of_object));
                match self.local(turn).store(Slot::Object(row), &value) {
                    Ok(()) => SyncInput::Rerouted,
                    Err(promised) => return self.settle(turn, row, promised),
                }
            }
            (Phase::Finishing, Event::Advance) => {
                self.local(turn).synced = self.sync.sources().view().hi;
                return true;
            }
            _ => return false,
        };
        self.drive(turn, input)
    }

    fn drive(&mut self, turn: &mut Turn<'_>, mut input: SyncInput<Slot, Stored>) -> bool {
        self.phase = Phase::Syncing;
        loop {
            input = match self.sync.on(input) {
                SyncStep::Wait => return false,
                SyncStep::Pull { round, from } => {
                    turn.link.round = round;
                    turn.send(self.shard, &self.sync.sources().pulled(), None, Call::PullAll(from));
                    return false;
                }
                SyncStep::Raise(floor) => {
                    let local = self.local(turn);
                    (local.floor, local.raised) = (local.floor.max(floor), local.entered);
                    SyncInput::Raised
                }
                SyncStep::Copy(rows) => return self.pause(turn, Phase::Copying(rows, Vec::new())),
                SyncStep::Again { above } if self.local(turn).fence.is_some() => return self.reroute(turn, above),
                SyncStep::Again { above } => match turn.stamp(above) {
                    Some(stamp) => SyncInput::Again(stamp),
                    None => return true,
                },
                SyncStep::Ask(slot, ask) => {
                    let (row, request) = (slot.object(), trace::request(&ask.request, &mut Stored::object));
                    turn.link.round = ask.round;
                    let call = Call::Key(row.key, Sender::Unversioned, Request::Row(row.id, request));
                    turn.send(self.shard, &self.sync.sources().settled(), None, call);
                    return false;
                }
                SyncStep::Gated(_) => return true,
                SyncStep::Done(_) => return self.pause(turn, Phase::Finishing),
            };
        }
    }

    fn reroute(&mut self, turn: &mut Turn<'_>, above: Stamp) -> bool {
        let row = self.sync.settling().expect("only a settle is rerouted").object();
        self.pause(turn, Phase::ReadingMap(row, above))
    }

    fn pause(&mut self, turn: &mut Turn<'_>, phase: Phase) -> bool {
        turn.end_round();
        self.phase = phase;
        false
    }

    fn settle(&mut self, turn: &mut Turn<'_>, row: Row, above: Stamp) -> bool {
        let mut settle = Settle::new(turn.quorum(row.name()), 0);
        let outcome = turn.begin(&mut settle, row, Some(above));
        self.phase = Phase::Settling(row, settle);
        outcome.is_some()
    }

    fn local<'a>(&self, turn: &'a mut Turn<'_>) -> &'a mut Replica {
        Arc::make_mut(&mut turn.state.replicas[self.replica])
    }
}
