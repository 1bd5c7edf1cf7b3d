//! Relaying: a replica fetches the block from another replica instead of receiving it from the coordinator.
//!
//! A coordinator may request any replica that has not replied to fetch the block from any replica that has. Its direct
//! request stays open and can be served at any time, which covers the fallback after a failed or stalled fetch. One
//! relay is in progress at a time, and it continues after its coordinator has stopped waiting for the reply.
//!
//! [`blocks`](crate::worlds::blocks) defines *process*.

use std::sync::Arc;

use stateright::Property;

use trellis_spec::block::{Data, RelayStep, StorePayload, relay_steps};
use trellis_spec::layout::View;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::BlockReference;

use super::last_result::LastResult;
use super::rules::BlockRules;
use super::state::{Call, NodeReply, Slot, Stage, State};
use super::{Action, BlockWorld};

/// A request to store the block from another replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Relay {
    /// The process that waits for the reply; `None` once its round has ended.
    pub(super) caller: Option<u8>,
    /// The replica that has the data; `None` once the data has been fetched.
    pub(super) source: Option<u8>,
    pub(super) target: u8,
    pub(super) reference: BlockReference,
    view: View,
    /// The number of steps that the target has finished.
    finished: usize,
}

/// The result of one step of a relay.
pub(super) enum RelayOutcome {
    /// More steps follow.
    Continues(Relay),
    /// The source no longer has the data. The coordinator has to send it.
    FetchFailed,
    /// The target replies to the coordinator.
    Replies(NodeReply),
}

impl Relay {
    /// The target's next step.
    pub(super) fn step(&self) -> RelayStep {
        relay_steps::<BlockRules>()[self.finished]
    }
}

impl BlockWorld {
    pub(super) fn relay_actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.relay.is_some() {
            return actions.push(Action::ContinueRelay);
        }
        for (pid, process) in (0_u8..).zip(&state.processes) {
            if !matches!(process.call, Some(Call::Keep { with_data: true, .. })) {
                continue;
            }
            let is_open = |node: &u8| state.nodes[usize::from(*node)].slots[usize::from(pid)] == Slot::Open;
            for target in (0..self.node_count()).filter(is_open) {
                let sources = (0..self.node_count())
                    .filter(|source| self.stage_after_relay(state, pid, *source, target).is_some());
                actions.extend(sources.map(|source| Action::Relay(pid, source, target)));
            }
        }
    }

    /// The stage of a process after it has requested `target` to fetch from `source`; `None` if that is not allowed.
    fn stage_after_relay(&self, state: &State, pid: u8, source: u8, target: u8) -> Option<Stage> {
        let (Stage::Placing(mut placing), _) = self.replay_round(state, pid, None) else {
            return None;
        };
        let has_block = placing.on_relay(NodeId(source.into()), NodeId(target.into()));
        has_block.then_some(Stage::Placing(placing))
    }

    pub(super) fn start_relay(&self, state: &mut State, pid: u8, source: u8, target: u8) {
        let stage = self.stage_after_relay(state, pid, source, target);
        let (Some(stage), Some(Call::Keep { reference, view, .. })) = (stage, state.process(pid).call.clone()) else {
            return;
        };
        state.relay = Some(Relay { caller: Some(pid), source: Some(source), target, reference, view, finished: 0 });
        if let Stage::Placing(placing) = &stage {
            let verdict = placing.verdict();
            state.process(pid).stage = Arc::new(stage);
            self.on_placing(state, pid, verdict);
        }
    }

    pub(super) fn continue_relay(&self, state: &mut State) {
        let Some(relay) = state.relay.take() else { return };
        let caller = relay.caller;
        let target = relay.target;
        match (self.run_relay_step(state, relay), caller) {
            (RelayOutcome::Continues(relay), _) => state.relay = Some(relay),
            (RelayOutcome::Replies(reply), Some(pid)) => self.receive(state, pid, target, reply),
            (RelayOutcome::Replies(_), None) | (RelayOutcome::FetchFailed, _) => {}
        }
    }

    /// Runs the target's next step. As for a direct request, the last step and the storing of the block are atomic.
    pub(super) fn run_relay_step(&self, state: &mut State, mut relay: Relay) -> RelayOutcome {
        match relay.step() {
            RelayStep::Fetch => {
                if !relay.source.take().is_some_and(|source| has_data(state, source)) {
                    return RelayOutcome::FetchFailed;
                }
            }
            RelayStep::CheckView => {
                if let Err(newer) = self.admit(state.node(relay.target), relay.view) {
                    return RelayOutcome::Replies(NodeReply::Stale(newer));
                }
            }
        }
        relay.finished += 1;
        if relay.finished < relay_steps::<BlockRules>().len() {
            return RelayOutcome::Continues(relay);
        }
        let reply = self.store(state.node(relay.target), &relay.reference, StorePayload::Data, false);
        RelayOutcome::Replies(NodeReply::Kept(reply.expect("a node that does not crash replies")))
    }

    /// The situations that a world with relays must reach.
    pub(super) fn relay_properties(&self) -> Vec<Property<Self>> {
        let mut properties =
            vec![Property::sometimes("a relayed copy completes a quorum", |world: &Self, state: &State| {
                world.relay_completes_quorum(state)
            })];
        if self.plan.inquiries > 0 {
            properties.push(Property::sometimes(
                "the source deleted the block before the fetch",
                |_, state: &State| {
                    let source = state.relay.as_ref().and_then(|relay| relay.source);
                    source.is_some_and(|source| !has_data(state, source))
                },
            ));
        }
        if self.has_layout_change() {
            properties.push(Property::sometimes("a view is outdated at the end of a fetch", |_, state: &State| {
                let mut fetched = state.relay.iter().filter(|relay| relay.source.is_none());
                fetched.any(|relay| state.nodes[usize::from(relay.target)].view.hi > relay.view.hi)
            }));
        }
        properties
    }

    fn relay_completes_quorum(&self, state: &State) -> bool {
        let Some(pid) = state.relay.as_ref().and_then(|relay| relay.caller) else {
            return false;
        };
        super::rules::select(self.missing_guard);
        let mut next = state.without_results();
        self.continue_relay(&mut next);
        matches!(next.process(pid).result, LastResult::Stored | LastResult::StoredAndWritten)
    }
}

fn has_data(state: &State, node: u8) -> bool {
    state.nodes[usize::from(node)].data == Data::Verified
}
