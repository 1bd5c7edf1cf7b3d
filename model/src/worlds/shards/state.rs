//! The state of the world, and its transitions.
//!
//! [`shards`](crate::worlds::shards) defines *actor*, *map* and *ledger*.

use std::sync::Arc;

use trellis_spec::gate::GateState;
use trellis_spec::layout::{Certificate, LayoutVersion};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::BucketState;
use trellis_spec::shard::{Change, ShardMap};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::{self, SyncActivity};

use super::actor::{Actor, Event, Job, StepContext, shard_id};
use super::client::{History, Operation};
use super::local::{self, Comparer, Completion};
use super::mover::Mover;
use super::purge::Purge;
use super::repair::Repair;
use super::replica::{Call, Message, Replica, Reply, View};
use super::{Action, Fate, Role, SHARDS, ShardWorld};
use crate::worlds::rules::{MutantRules, PARTITION};

const SECOND_LAYOUT: LayoutVersion = LayoutVersion(2);

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    /// Every version of the map so far. This field and the next three are the bucket's row.
    pub(super) maps: Vec<Arc<ShardMap>>,
    pub(super) bucket: BucketState,
    pub(super) bucket_ballot: u64,
    pub(super) gate: GateState,
    /// The version of the map when the versioned gate last changed.
    pub(super) gate_map: usize,
    /// The newest view of each partition.
    pub(super) views: [View; SHARDS],
    pub(super) replicas: Vec<Arc<Replica>>,
    pub(super) actors: Vec<Arc<Actor>>,
    /// Requests of finished rounds that can still arrive, sorted.
    pub(super) late: Vec<Message>,
    /// The numbers of moves, repairs and comparisons that have started.
    pub(super) moves: usize,
    pub(super) repairs: u8,
    pub(super) comparisons: u8,
    /// With local reads, the operations that have a definite result, in the order of their responses.
    pub(super) completions: Vec<Completion>,
    /// The client that started in the last step.
    pub(super) starting: Option<usize>,
    pub(super) history: Arc<History>,
    /// Whether the collector has proved that no object of key 0 can become current again.
    pub(super) is_dead: bool,
    pub(super) violated: Option<&'static str>,
}

impl State {
    pub(super) fn map(&self) -> &ShardMap {
        &self.maps[self.maps.len() - 1]
    }

    fn changed_map(&self, change: Change) -> Option<ShardMap> {
        self.map().changed::<MutantRules>(change, &self.bucket, self.gate).ok()
    }

    pub(super) fn change_map(&mut self, change: Change) {
        self.maps.extend(self.changed_map(change).map(Arc::new));
    }

    pub(super) fn highest_ballot(&self) -> Stamp {
        let cells = self.replicas.iter().flat_map(|replica| replica.rows());
        cells.map(|(_, cell)| cell.promised).max().unwrap_or_default()
    }

    fn is_repairing(&self, replica: usize) -> bool {
        (self.actors.iter()).any(|actor| actor.job.repair().is_some_and(|repair| repair.replica == replica))
    }
}

impl ShardWorld {
    /// The number of sources of actions: the actors, the network, the operator, the layouts, and the replicas.
    pub(super) fn agents(&self) -> usize {
        self.roles.len() + 4
    }

    pub(super) fn agent_actions(&self, state: &State, agent: usize, actions: &mut Vec<Action>) {
        match agent.checked_sub(self.roles.len()) {
            None if state.actors[agent].job == Job::Idle => self.start_actions(state, agent, actions),
            None => self.actor_actions(state, agent, actions),
            Some(0) => {
                let deliverable = (0..state.late.len()).filter(|index| state.replicas[state.late[*index].to].is_open());
                actions.extend(deliverable.map(Action::DeliverLate));
            }
            Some(1) => {
                let can_abandon = self.setup.moves.abandons() && state.changed_map(Change::Abandon).is_some();
                actions.extend(can_abandon.then_some(Action::Abandon));
            }
            Some(2) => {
                let shards = (0..self.partitions.len()).filter(|shard| self.can_advance(state, *shard));
                actions.extend(shards.map(Action::AdvanceLayout));
            }
            Some(_) => {
                let highest = (self.setup.purges && self.setup.crashes).then(|| state.highest_ballot());
                for (replica, stored) in state.replicas.iter().enumerate() {
                    let departed = stored.rows().enumerate().filter(|(_, (row, _))| stored.has_departed(*row));
                    actions.extend(departed.map(|(row, _)| Action::Remove { replica, row }));
                    actions.extend((Some(stored.watermark) < highest).then_some(Action::RaiseWatermark(replica)));
                    actions.extend((self.setup.crashes && stored.ledger.is_some()).then_some(Action::Restart(replica)));
                }
            }
        }
    }

    fn start_actions(&self, state: &State, actor: usize, actions: &mut Vec<Action>) {
        let newest = state.maps.len() - 1;
        let mut start = |oldest: usize| {
            let can_be_stale = state.views != [View::Old; SHARDS];
            for knows_layouts in [true, false].into_iter().take(1 + usize::from(can_be_stale)) {
                actions.extend((oldest..=newest).map(|map| Action::Start { actor, map, knows_layouts }));
            }
        };
        match self.roles[actor] {
            Role::Client => self.oldest_map(state, actor).into_iter().for_each(start),
            Role::Collector => start(0),
            Role::Mover if state.map().current_move().is_some() => start(newest),
            Role::Mover => {
                let can_start = self.next_move(state).and_then(|change| state.changed_map(change)).is_some();
                actions.extend(can_start.then_some(Action::StartMove));
            }
            Role::Repairer => {
                let replicas = (0..state.replicas.len()).filter(|replica| self.can_repair(state, *replica));
                actions.extend(replicas.map(|replica| Action::StartRepair { actor, replica }));
            }
            Role::Comparer => {
                let replicas = (0..state.replicas.len()).filter(|replica| self.can_compare(state, *replica));
                actions.extend(replicas.map(|replica| Action::StartRepair { actor, replica }));
            }
            Role::Purger => {
                for (replica, stored) in state.replicas.iter().enumerate() {
                    let version = stored.fence.as_ref().map_or(0, |fence| fence.version);
                    let rows = stored.rows().enumerate();
                    let tombstones = rows.filter(|(_, (row, cell))| {
                        tombstone::tombstone_ballot(cell).is_some() && stored.allows_purge(version, *row)
                    });
                    actions.extend(tombstones.map(|(row, _)| Action::StartPurge { actor, replica, row }));
                }
            }
        }
    }

    fn actor_actions(&self, state: &State, actor: usize, actions: &mut Vec<Action>) {
        let Actor { job, endpoint } = &*state.actors[actor];
        for (message, request) in endpoint.pending.iter().enumerate() {
            let can_crash = self.setup.crashes && request.header.is_some();
            let fates = [
                (Fate::Received, true),
                (Fate::ResponseLost, self.setup.delays && request.writes()),
                (Fate::CrashBeforeFence, can_crash),
                (Fate::CrashAfterFence, can_crash),
                (Fate::Unstored, request.view == View::Both && job.repair().is_some_and(Repair::counts_unstored)),
            ];
            let possible =
                fates.into_iter().filter(|(_, is_possible)| *is_possible && state.replicas[request.to].is_open());
            actions.extend(possible.map(|(fate, _)| Action::Deliver { actor, message, fate }));
        }
        let has_local_step = match job {
            Job::Client(Operation::DropBucket(deleter)) => deleter.is_deciding(),
            Job::Move(mover) => mover.is_changing(),
            Job::Repair(_) | Job::Compare(_) => job.repair().is_some_and(Repair::has_local_step),
            Job::Client(_) | Job::Purge(_) => false,
            Job::Idle | Job::Finished => return,
        };
        actions.extend(has_local_step.then_some(Action::Advance(actor)));
        if self.setup.crashes {
            actions.extend([Action::Timeout(actor), Action::Crash(actor)]);
        }
    }

    fn next_move(&self, state: &State) -> Option<Change> {
        let (from, destination) = self.setup.moves.plan().get(state.moves)?;
        Some(Change::Start {
            from: from.as_bytes().to_vec(),
            destination: shard_id(*destination),
            now_ms: 0,
            bytes: 0,
            overlap: None,
        })
    }

    fn can_advance(&self, state: &State, shard: usize) -> bool {
        let partition = &self.partitions[shard];
        let synced = |node: NodeId| state.replicas[partition.replica(node)].synced;
        match state.views[shard] {
            View::Old => partition.changes(),
            View::Both => {
                let knowledge = partition.knowledge(View::Both);
                let node = partition.node(partition.first);
                Certificate::of::<MutantRules>(knowledge, node, PARTITION, SECOND_LAYOUT, synced).is_some()
            }
            View::New => false,
        }
    }

    fn needs_sync(state: &State, replica: usize) -> bool {
        let stored = &state.replicas[replica];
        state.views[stored.shard] != View::Old && stored.synced < SECOND_LAYOUT
    }

    /// Whether a replica of the newest layout can start its sync, or a repair of a shard that has rows.
    fn can_repair(&self, state: &State, replica: usize) -> bool {
        let shard = state.replicas[replica].shard;
        let partition = &self.partitions[shard];
        let first = partition.first + usize::from(state.views[shard] != View::Old);
        let has_rows = || (state.replicas.iter()).any(|other| other.shard == shard && other.rows().next().is_some());
        (first..first + partition.replication).contains(&replica)
            && !state.is_repairing(replica)
            && (Self::needs_sync(state, replica) || (state.repairs < self.setup.repairs && has_rows()))
    }

    /// Applies an enabled action, and checks the claims.
    pub(super) fn apply(&self, state: &mut State, action: Action) {
        if self.setup.local.is_none() {
            return self.perform(state, action);
        }
        let before = state.clone();
        self.perform(state, action);
        local::record_changes(&before.replicas, &mut state.replicas);
        let is_same = (&state.replicas, &state.maps, state.views, &state.history)
            == (&before.replicas, &before.maps, before.views, &before.history);
        if state.violated.is_none() && !is_same {
            state.violated = self.local_violation(state).map(|(guarantee, _)| guarantee);
        }
    }

    /// Applies an enabled action, and checks the claims about quorum operations.
    fn perform(&self, state: &mut State, action: Action) {
        let responses = |state: &State| state.actors.iter().filter(|actor| actor.job == Job::Finished).count();
        let before = responses(state);
        state.starting = None;
        // A step that only starts or resumes a round cannot violate a claim.
        let mut can_violate = true;
        match action {
            Action::Start { actor, map, knows_layouts } => {
                can_violate = false;
                let endpoint = &mut Arc::make_mut(&mut state.actors[actor]).endpoint;
                (endpoint.map, endpoint.views) = (map, if knows_layouts { state.views } else { Default::default() });
                self.start(state, actor, |context| match self.roles[actor] {
                    Role::Mover => Job::Move(Mover::default()),
                    Role::Client | Role::Collector | Role::Repairer | Role::Purger | Role::Comparer => {
                        Job::Client(Operation::new(context))
                    }
                });
                let job = &state.actors[actor].job;
                let is_client = matches!(job, Job::Client(operation) if !matches!(operation, Operation::DropBucket(_)));
                state.starting = is_client.then_some(actor);
            }
            Action::StartRepair { actor, replica } if self.roles[actor] == Role::Comparer => {
                state.comparisons += 1;
                self.start(state, actor, |context| Job::Compare(Comparer::new(context, replica)));
            }
            Action::StartRepair { actor, replica } => {
                state.repairs += u8::from(!Self::needs_sync(state, replica));
                self.start(state, actor, |context| {
                    context.endpoint.views = context.state.views;
                    Job::Repair(Repair::new(context, replica))
                });
            }
            Action::StartPurge { actor, replica, row } => {
                self.start(state, actor, |context| Job::Purge(Purge::new(context, replica, row)));
            }
            Action::Deliver { actor, message, fate } => can_violate = self.deliver(state, actor, message, fate),
            Action::Advance(actor) => self.step(state, actor, |_| None, Event::Advance),
            Action::Timeout(actor) => self.step(state, actor, |_| None, Event::Timeout),
            Action::Crash(actor) => self.step(state, actor, |_| None, Event::Crash),
            Action::DeliverLate(index) => {
                let message = state.late.remove(index);
                self.serve(state, &message, Fate::ResponseLost);
            }
            Action::StartMove => {
                self.next_move(state).into_iter().for_each(|change| state.change_map(change));
                state.moves += 1;
            }
            Action::Abandon => state.change_map(Change::Abandon),
            Action::AdvanceLayout(shard) => {
                state.views[shard] = if state.views[shard] == View::Old { View::Both } else { View::New };
            }
            Action::Remove { replica, row } => {
                let stored = Arc::make_mut(&mut state.replicas[replica]);
                let (row, _) = stored.rows().nth(row).expect("the replica has the row");
                stored.set(row, None);
            }
            Action::RaiseWatermark(replica) => {
                Arc::make_mut(&mut state.replicas[replica]).watermark = state.highest_ballot()
            }
            Action::Restart(replica) => Arc::make_mut(&mut state.replicas[replica]).ledger = None,
        }
        let has_new_response = responses(state) > before;
        if state.violated.is_none() && (can_violate || has_new_response) {
            state.violated = self.violation(state, has_new_response);
        }
    }

    pub(super) fn serve(&self, state: &mut State, message: &Message, fate: Fate) -> Option<Reply> {
        let stored = &state.replicas[message.to];
        let partition = &self.partitions[stored.shard];
        let node = partition.node(message.to);
        let may_purge = matches!(*message.call, Call::Purge(..)) && {
            let knowledge = partition.knowledge(message.view);
            let view = knowledge.view(PARTITION);
            let sync_activity =
                if state.is_repairing(message.to) { SyncActivity::Pulling } else { SyncActivity::Quiet };
            tombstone::may_purge::<MutantRules>(
                knowledge,
                node,
                PARTITION,
                view,
                SyncActivity::of(sync_activity, stored.synced, view.hi),
            )
        };
        Arc::make_mut(&mut state.replicas[message.to]).serve((partition, node), message, fate, may_purge)
    }

    /// Returns whether the request can have changed a row.
    fn deliver(&self, state: &mut State, actor: usize, index: usize, fate: Fate) -> bool {
        let message = state.actors[actor].endpoint.pending[index].clone();
        if let (Some(reply), Fate::Received | Fate::Unstored) = (self.serve(state, &message, fate), fate) {
            let endpoint = &mut Arc::make_mut(&mut state.actors[actor]).endpoint;
            endpoint.pending.remove(index);
            let event = if let Reply::StaleView(view) = reply {
                endpoint.views[state.replicas[message.to].shard] = view;
                Event::NewView
            } else if let Reply::StaleMap = reply {
                endpoint.map = state.maps.len() - 1;
                Event::NewMap
            } else {
                Event::Reply(message.member, reply)
            };
            self.step(state, actor, |_| None, event);
        } else if fate == Fate::ResponseLost && self.reserves(actor) && message.is_offer() {
            Arc::make_mut(&mut state.actors[actor]).endpoint.lost.insert(message.member);
        }
        message.writes()
    }

    fn start(&self, state: &mut State, actor: usize, job: impl FnOnce(&mut StepContext<'_>) -> Job) {
        self.step(state, actor, |context| Some(job(context)), Event::Start);
    }

    /// Passes an event to an actor's job, or to the job that `replace` creates.
    fn step(
        &self,
        state: &mut State,
        actor: usize,
        replace: impl FnOnce(&mut StepContext<'_>) -> Option<Job>,
        event: Event,
    ) {
        let mut actors = std::mem::take(&mut state.actors);
        let current = Arc::make_mut(&mut actors[actor]);
        let context = &mut StepContext { world: self, state, actor, endpoint: &mut current.endpoint };
        if let Some(job) = replace(context) {
            current.job = job;
        }
        let has_stopped = match &mut current.job {
            Job::Client(operation) => operation.on(context, event),
            Job::Move(mover) => mover.on(context, event),
            Job::Repair(repair) => repair.on(context, event),
            Job::Purge(purge) => purge.on(context, event),
            Job::Compare(comparer) => comparer.on(context, event),
            Job::Idle | Job::Finished => false,
        };
        if has_stopped {
            context.end_round();
            *current = match current.job {
                Job::Client(_) => Actor { job: Job::Finished, ..Actor::new(actor) },
                Job::Idle | Job::Move(_) | Job::Repair(_) | Job::Purge(_) | Job::Compare(_) | Job::Finished => {
                    Actor::idle(current.endpoint.issuer.clone(), current.endpoint.stamps)
                }
            };
        }
        state.actors = actors;
    }
}
