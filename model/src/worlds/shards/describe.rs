//! The participants and messages of the world, for transcripts and diagrams.
//!
//! The shards are X, Y and Z, and `X1` is node 1 of X. [`shards`](crate::worlds::shards) defines *actor* and *map*.

use stateright::Model;

use trellis_spec::row::BucketState;
use trellis_spec::stamp::Stamp;

use super::actor::Job;
use super::client::{Clients, History};
use super::replica::{Call, Message, Replica, Reply, Row, View};
use super::state::State;
use super::{Action, Fate, Role, ShardWorld};
use crate::story::elements::{Event, NoteScope, Party};
use crate::story::narrated::{Lifeline, Narrated};
use crate::workbench::show::words;
use crate::worlds::versions::describe::{self as text, stamp, value};

const SHARD_NAMES: [&str; 3] = ["X", "Y", "Z"];
const BUCKET: Party = Party::Node('R');

impl ShardWorld {
    pub(super) fn node(&self, state: &State, replica: usize) -> String {
        let shard = state.replicas[replica].shard;
        format!("{}{}", SHARD_NAMES[shard], replica - self.partitions[shard].first)
    }

    /// The operations of one client share a lifeline. No client has the index of another kind of actor.
    fn party(&self, actor: usize) -> Party {
        match &self.clients {
            _ if self.roles[actor] != Role::Client => Party::client(actor),
            Clients::Rows(script) => Party::Client(script.ops()[actor].client),
            Clients::Versions(world) => Party::client(world.client_of(actor)),
        }
    }

    fn actor_lifeline(&self, state: &State, actor: usize) -> Lifeline {
        let role = self.roles[actor];
        match (&self.clients, &*state.history) {
            (Clients::Versions(world), History::Versions(history)) if role == Role::Client => {
                world.client_lifeline(history, actor)
            }
            (Clients::Rows(script), History::Rows(records)) if role == Role::Client => {
                let operation = script.ops()[actor];
                let outcome = records[actor].as_ref().and_then(|record| record.outcome.as_ref());
                Lifeline::client(operation.client.into(), format!("#{actor} {}", operation.kind))
                    .with_facts(outcome.map(|outcome| format!("#{actor} returns: {}", words(outcome))))
            }
            _ => Lifeline::new(self.party(actor), format!("{} #{actor}", words(&role)))
                .with_facts((role == Role::Collector && state.is_dead).then_some("the blocks are dead")),
        }
    }

    fn activity(&self, state: &State, actor: usize) -> Option<String> {
        let pending = &state.actors[actor].endpoint.pending;
        let awaited: Vec<String> = pending.iter().map(|message| self.node(state, message.to)).collect();
        match pending.first() {
            Some(message) => Some(format!("#{actor} awaits {}: {}", awaited.join(" "), request(message))),
            None if matches!(state.actors[actor].job, Job::Idle | Job::Finished) => None,
            None => Some(format!("#{actor} has a local step")),
        }
    }

    /// A request of an actor, and the reply or the crash that follows it.
    fn exchange(&self, last: &State, actor: usize, message: &Message, fate: Fate) -> Vec<Event> {
        let sender = self.party(actor);
        let replica = Party::node(message.to);
        let effect = match self.serve(&mut last.clone(), message, fate) {
            Some(served) => replica.replies(sender, reply(&served), fate != Fate::ResponseLost),
            None if fate == Fate::CrashBeforeFence => replica.note("crashes before it stores the fence"),
            None => replica.note("crashes after it has stored the fence"),
        };
        vec![sender.sends(replica, format!("#{actor} {}", request(message))), effect]
    }
}

impl Narrated for ShardWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        self.select_rules();
        let actor = |actor: usize| (self.actor_lifeline(state, actor)).with_activity(self.activity(state, actor));
        let stage = state.map().current_move().map(|moving| words(&moving.stage));
        let map = format!("map {}, {}", state.map().version(), stage.as_deref().unwrap_or("no move"));
        let others = [
            Lifeline::late_requests(state.late.len()),
            Lifeline::new(BUCKET, "bucket's row").with_facts([map, bucket_state(&state.bucket).to_owned()]),
        ];
        let replica = |index: usize| {
            let name = format!("replica {}", self.node(state, index));
            Lifeline::new(Party::node(index), name).with_facts(contents(&state.replicas[index]))
        };
        let actors = (0..self.roles.len()).map(actor).chain(others);
        actors.chain((0..state.replicas.len()).map(replica)).collect()
    }

    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        self.select_rules();
        let note = |actor: usize, text: &str| self.party(actor).note(format!("#{actor} {text}"));
        vec![match action {
            Action::Deliver { actor, message, fate } => {
                return self.exchange(last, actor, &last.actors[actor].endpoint.pending[message], fate);
            }
            Action::DeliverLate(index) => {
                Party::UnderWay.sends(Party::node(last.late[index].to), request(&last.late[index]))
            }
            Action::Start { actor, map, knows_layouts } => {
                let layouts = if knows_layouts { "" } else { " and the first layouts" };
                note(actor, &format!("starts with map {map}{layouts}"))
            }
            Action::StartRepair { actor, replica } => note(actor, &format!("starts on {}", self.node(last, replica))),
            Action::StartPurge { actor, replica, row } => {
                let row = nth_row(last, replica, row);
                let node = self.node(last, replica);
                note(actor, &format!("starts to purge {row} on {node}"))
            }
            Action::Advance(actor) if last.actors[actor].job.repair().is_some() => note(actor, "stores pulled rows"),
            Action::Advance(actor) => self.party(actor).sends(BUCKET, format!("#{actor} read or update")),
            Action::Timeout(actor) => note(actor, "stops waiting for stragglers"),
            Action::Crash(actor) => note(actor, "crashes"),
            Action::StartMove => BUCKET.note("a move starts"),
            Action::Abandon => BUCKET.note("the move is abandoned"),
            Action::AdvanceLayout(shard) => {
                let change = if last.views[shard] == View::Old {
                    "the second layout becomes active"
                } else {
                    "the first layout is retired"
                };
                Event::Note(NoteScope::All, format!("shard {}: {change}", SHARD_NAMES[shard]))
            }
            Action::Remove { replica, row } => {
                Party::node(replica).note(format!("removes {}, which has departed", nth_row(last, replica, row)))
            }
            Action::RaiseWatermark(replica) => Party::node(replica).note("purges a tombstone of another bucket"),
            Action::Restart(replica) => Party::node(replica).note("restarts, and loses its ledger"),
        }]
    }

    fn remarks(&self, state: &State) -> Vec<String> {
        self.select_rules();
        let local_read = self.local_violation(state).map(|(_, read)| read);
        let claim = state.violated.map(|claim| format!("does not hold: {claim}"));
        local_read.into_iter().chain(claim).collect()
    }

    fn allows(&self, state: &State, action: Action) -> bool {
        let mut actions = Vec::new();
        (0..self.agents()).for_each(|agent| self.agent_actions(state, agent, &mut actions));
        actions.contains(&action)
    }

    /// Random walks also order the clocks of the background actors. Their initial states follow those of a search.
    fn nth_start(&self, index: usize) -> Option<State> {
        let starts = self.init_states();
        match index.checked_sub(starts.len()) {
            None => starts.into_iter().nth(index),
            Some(order) => Some(self.after_opening(&self.initial_state(), &self.clock_ranks(order)?)),
        }
    }
}

fn request(message: &Message) -> String {
    let call = match &*message.call {
        Call::Key(key, _, request) => format!("key {key}: {}", text::request(request)),
        Call::Copy(to, copy) => format!("copy {} = {}", row(*to), value(copy)),
        Call::Report(target) => format!("report {}", row(*target)),
        Call::Purge(target, _) => format!("purge {}", row(*target)),
        Call::Digest(_) => "digest".to_owned(),
        Call::Pull(..) | Call::PullAll(_) => "pull".to_owned(),
        Call::Scan(_) => "list".to_owned(),
        Call::SetGate(gate) => format!("set the gate to {}", words(&gate.gate)),
        Call::Watermark => "read the purge watermark".to_owned(),
        Call::ReadFence => "read the fence".to_owned(),
    };
    let fence = (message.header.as_ref()).map(|header| format!(", fence {}", header.fence.version));
    let view = (message.view != View::Old).then(|| format!(", {}", layouts(message.view)));
    call + &fence.unwrap_or_default() + &view.unwrap_or_default()
}

fn reply(reply: &Reply) -> String {
    match reply {
        Reply::Key(response, _) => text::response(response),
        Reply::Scanned(scanned) => format!("{} rows", scanned.rows.len()),
        Reply::Done(true) => "done".to_owned(),
        Reply::Done(false) => "rejected".to_owned(),
        Reply::Stamp(ballot) => stamp(*ballot),
        Reply::Pulled(_) | Reply::Page(_) => "page".to_owned(),
        Reply::Fence(fence) => fence.as_ref().map_or("no fence".to_owned(), |fence| format!("fence {}", fence.version)),
        Reply::Tree(_) => "digest".to_owned(),
        Reply::Unstored(vote) => format!("{} (not stored)", self::reply(vote)),
        Reply::StaleMap => "rejected: stale map".to_owned(),
        Reply::StaleView(_) => "rejected: stale view".to_owned(),
    }
}

fn layouts(view: View) -> &'static str {
    match view {
        View::Old => "first layout",
        View::Both => "both layouts",
        View::New => "second layout",
    }
}

fn row(row: Row) -> String {
    format!("key {} {}", row.key, text::row(row.id))
}

fn nth_row(state: &State, replica: usize, index: usize) -> String {
    let stored = state.replicas[replica].rows().nth(index);
    stored.map_or_else(String::new, |(id, _)| row(id))
}

fn contents(replica: &Replica) -> impl Iterator<Item = String> {
    let cells = (replica.rows()).map(|(id, cell)| format!("key {} {}", id.key, text::cell(id.id, cell)));
    let others = [
        replica.fence.as_ref().map(|fence| format!("fence {}", fence.version)),
        (replica.watermark != Stamp::ZERO).then(|| format!("purge watermark {}", stamp(replica.watermark))),
        (replica.gate.ballot != Stamp::ZERO).then(|| format!("gate {}", words(&replica.gate.gate))),
        (replica.view != View::Old).then(|| layouts(replica.view).to_owned()),
        (replica.entered.0 > 1).then(|| if replica.is_open() { "open" } else { "not open" }.to_owned()),
        (replica.synced.0 > 1).then(|| "synced".to_owned()),
    ];
    cells.chain(others.into_iter().flatten())
}

fn bucket_state(state: &BucketState) -> &'static str {
    match state {
        BucketState::Active => "active",
        BucketState::Deleting { .. } => "being deleted",
        BucketState::Deleted => "deleted",
    }
}
