//! Layout syncs and repairs. Both are a [`Sync`], which copies rows from the replicas of the older layout or, if there
//! is none, of the current layout. If it cannot copy a row, it *settles* the row with a Paxos round.
//!
//! A node stores the rows of a page in any order, so the fence and the gate are stored after the object row of their
//! page. A sync whose view is rejected stops, and can start again.
//!
//! [`shards`](crate::worlds::shards) defines *map* and *header*.

use std::ops::ControlFlow;
use std::sync::Arc;

use trellis_spec::layout::{Health, Sources, Sync, SyncInput, SyncStep};
use trellis_spec::machine::Machine;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Accepted, Attempt, Settle, SettleOutcome};
use trellis_spec::shard::{JointRepair, RepairRoute, RepairRouter, UnstoredVote};
use trellis_spec::stamp::Stamp;
use trellis_spec::trace;
use trellis_spec::version::{Request, Response};

use super::actor::{Event, StepContext, shard_id, shard_index};
use super::replica::{Call, Replica, Reply, Row, Value, View};
use super::slot::{CONTROL_SLOTS, Slot, Stored};
use crate::worlds::rules::{MutantRules, PARTITION};
use crate::worlds::versions::Sender;

/// A sync or repair that one replica is running.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Repair {
    pub(super) replica: usize,
    shard: usize,
    view: View,
    sync: Sync<Slot, Stored, MutantRules>,
    router: RepairRouter,
    /// Set if disks can be full, and the row is settled in the joint stage.
    joint: Option<JointRepair>,
    has_counted_unstored: bool,
    phase: Phase,
}

/// The progress of a repair. `Settling` and `Storing` concern a row that is settled on the shards to which the map
/// routes it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Phase {
    /// The sync pulls a page, or settles a row without a header.
    Syncing,
    /// Storing a page, with the rows that remain and those that a promise has blocked.
    Copying(Vec<(Slot, Accepted<Stored>)>, Vec<(Slot, Stamp)>),
    /// About to read the map, and then to settle the sync's row above this stamp.
    ReadingMap(Stamp),
    Settling(Row, Settle<Value, MutantRules>),
    Storing(Row, Accepted<Value>),
    Finishing,
}

impl Repair {
    pub(super) fn new(context: &mut StepContext<'_>, replica: usize) -> Self {
        let shard = context.state.replicas[replica].shard;
        let partition = &context.world.partitions[shard];
        let view = context.endpoint.views[shard];
        let node = partition.node(replica);
        Arc::make_mut(&mut context.state.replicas[replica]).view = view;
        context.endpoint.repaired_shard = Some(shard);
        let sources = Sources::of::<MutantRules>(partition.knowledge(view), node, PARTITION, Health::Whole);
        Repair {
            replica,
            shard,
            view,
            sync: if context.state.replicas[replica].is_open() {
                Sync::new(sources)
            } else {
                Sync::entering(sources, CONTROL_SLOTS)
            },
            router: RepairRouter::default(),
            joint: None,
            has_counted_unstored: false,
            phase: Phase::Syncing,
        }
    }

    pub(super) fn has_local_step(&self) -> bool {
        !matches!(self.phase, Phase::Syncing | Phase::Settling(..))
    }

    pub(super) fn is_finishing(&self) -> bool {
        self.phase == Phase::Finishing
    }

    pub(super) fn is_settling(&self) -> bool {
        matches!(self.phase, Phase::Settling(..))
    }

    pub(super) fn counts_unstored(&self) -> bool {
        self.joint.is_some() && self.is_settling()
    }

    pub(super) fn has_settled_unstored(&self) -> bool {
        self.has_counted_unstored && self.joint.is_some() && !self.is_settling()
    }

    /// Handles an event, and returns whether the repair has stopped.
    pub(super) fn on(&mut self, context: &mut StepContext<'_>, event: Event) -> bool {
        if matches!(event, Event::Crash) || context.endpoint.views[self.shard] != self.view {
            return true;
        }
        if matches!(event, Event::NewMap | Event::NewView) {
            self.joint = None;
        }
        let input = match (&mut self.phase, event) {
            (_, Event::Start) => SyncInput::Start,
            (Phase::Syncing, Event::Reply(from, Reply::Page(page))) => {
                SyncInput::Pulled(context.endpoint.round, from, page)
            }
            (
                Phase::Syncing,
                Event::Reply(from, Reply::Key(Response::Current { reply, .. } | Response::Version { reply, .. }, _)),
            ) => SyncInput::Reply(context.endpoint.round, from, trace::reply(&reply, &mut Stored::of_object)),
            (Phase::Syncing, Event::Timeout) => SyncInput::StragglerTimeout,
            (Phase::Syncing, Event::NewMap) => {
                self.router.on_resharded(shard_id(self.shard), shard_id(0));
                match self.route(context, Stamp::ZERO) {
                    ControlFlow::Continue(input) => input,
                    ControlFlow::Break(has_stopped) => return has_stopped,
                }
            }
            (Phase::Copying(rows, blocked), Event::Advance) => {
                let mut rows = std::mem::take(rows);
                let mut blocked = std::mem::take(blocked);
                let first_object = rows.iter().position(|(slot, _)| !CONTROL_SLOTS.contains(slot));
                for (slot, value) in rows.split_off(first_object.unwrap_or(0)) {
                    blocked.extend(self.store(context, slot, &value).err().map(|above| (slot, above)));
                }
                if !rows.is_empty() {
                    return self.await_local_step(context, Phase::Copying(rows, blocked));
                }
                SyncInput::Copied(blocked)
            }
            (&mut Phase::ReadingMap(above), Event::Advance) => {
                context.read_map();
                self.router.on_map(shard_id(0), context.state.maps[context.endpoint.map].clone());
                match self.route(context, above) {
                    ControlFlow::Continue(input) => input,
                    ControlFlow::Break(has_stopped) => return has_stopped,
                }
            }
            (_, Event::Reply(from, Reply::Unstored(vote))) => return self.on_unstored(context, from, *vote),
            (Phase::Settling(row, settle), event) => match context.drive(settle, *row, event) {
                Some(SettleOutcome::Settled(value)) => {
                    let phase = Phase::Storing(*row, value);
                    return self.await_local_step(context, phase);
                }
                outcome => return outcome.is_some(),
            },
            (Phase::Storing(row, value), Event::Advance) => {
                let row = *row;
                let value = trace::accepted(&*value, &mut Stored::of_object);
                match self.store(context, Slot::Object(row), &value) {
                    Ok(()) => SyncInput::Rerouted,
                    Err(promised) => return self.settle(context, row, promised),
                }
            }
            (Phase::Finishing, Event::Advance) => {
                self.local_replica(context).synced = self.sync.sources().view().hi;
                return true;
            }
            _ => return false,
        };
        self.drive(context, input)
    }

    fn on_unstored(&mut self, context: &mut StepContext<'_>, from: NodeId, vote: Reply) -> bool {
        let (Phase::Settling(row, settle), Some(joint)) = (&mut self.phase, &mut self.joint) else {
            unreachable!("only a repair that counts unstored votes receives them");
        };
        let sets = match joint.on_unstored::<MutantRules>(from) {
            UnstoredVote::Count => {
                self.has_counted_unstored = true;
                return self.on(context, Event::Reply(from, vote));
            }
            UnstoredVote::Restart(sets) => sets,
            UnstoredVote::Abandon(sets) => {
                self.joint = None;
                sets
            }
        };
        let step = settle.on_view(sets);
        context.perform(settle, *row, step).is_some()
    }

    fn drive(&mut self, context: &mut StepContext<'_>, mut input: SyncInput<Slot, Stored>) -> bool {
        self.phase = Phase::Syncing;
        loop {
            input = match self.sync.on(input) {
                SyncStep::Wait => return false,
                SyncStep::Pull { round, from } => {
                    self.router.on_page();
                    context.endpoint.round = round;
                    context.send(self.shard, &self.sync.sources().pull_nodes(), None, Call::PullAll(from));
                    return false;
                }
                SyncStep::Raise(watermark) => {
                    let local = self.local_replica(context);
                    (local.watermark, local.raised) = (local.watermark.max(watermark), local.entered);
                    SyncInput::Raised
                }
                SyncStep::Copy(rows) => return self.await_local_step(context, Phase::Copying(rows, Vec::new())),
                SyncStep::Again { above } => match self.route(context, above) {
                    ControlFlow::Continue(input) => input,
                    ControlFlow::Break(has_stopped) => return has_stopped,
                },
                SyncStep::Ask(slot, round_request) => {
                    let row = slot.object();
                    let request = trace::request(&round_request.request, &mut Stored::object);
                    context.endpoint.round = round_request.round;
                    let call = Call::Key(row.key, Sender::Unversioned, Request::Row(row.id, request));
                    context.send(self.shard, &self.sync.sources().settle_nodes(), None, call);
                    return false;
                }
                SyncStep::Gated(_) => return true,
                SyncStep::Done(_) => return self.await_local_step(context, Phase::Finishing),
            };
        }
    }

    /// Routes the row that the sync must settle. Returns the sync's next input, or whether the repair has stopped.
    fn route(&mut self, context: &mut StepContext<'_>, above: Stamp) -> ControlFlow<bool, SyncInput<Slot, Stored>> {
        let row = self.sync.settling().expect("only a settle is routed").object();
        let fence = context.state.replicas[self.replica].fence.as_ref();
        match self.router.route::<MutantRules>(shard_id(self.shard), row.key_name(), fence) {
            RepairRoute::InPartition => match context.stamp(above) {
                Some(stamp) => ControlFlow::Continue(SyncInput::Again(stamp)),
                None => ControlFlow::Break(true),
            },
            RepairRoute::ReadMap(_) => ControlFlow::Break(self.await_local_step(context, Phase::ReadingMap(above))),
            RepairRoute::Skip => ControlFlow::Continue(SyncInput::Rerouted),
            RepairRoute::ThroughMap(_) => ControlFlow::Break(self.settle(context, row, above)),
        }
    }

    fn await_local_step(&mut self, context: &mut StepContext<'_>, phase: Phase) -> bool {
        context.end_round();
        self.phase = phase;
        false
    }

    fn settle(&mut self, context: &mut StepContext<'_>, row: Row, above: Stamp) -> bool {
        let route = context.route(row.key_name());
        let sets = |shard| context.sets(shard_index(shard)).clone();
        let destination = route.joint.filter(|_| context.world.setup.has_full_disks());
        self.joint = destination.map(|destination| JointRepair::new(sets(route.shard), sets(destination)));
        self.has_counted_unstored = false;
        let mut settle = Settle::new(context.quorum(row.key_name()), 0);
        let outcome = context.start_attempt(&mut settle, row, Some(above));
        self.phase = Phase::Settling(row, settle);
        outcome.is_some()
    }

    /// Stores a row on the replica, or returns the promise that prevents it.
    fn store(&self, context: &mut StepContext<'_>, slot: Slot, value: &Accepted<Stored>) -> Result<(), Stamp> {
        let partition = &context.world.partitions[self.shard];
        (self.local_replica(context)).store((partition, partition.node(self.replica)), slot, value)
    }

    fn local_replica<'a>(&self, context: &'a mut StepContext<'_>) -> &'a mut Replica {
        Arc::make_mut(&mut context.state.replicas[self.replica])
    }
}
