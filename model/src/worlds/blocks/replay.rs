//! Converts a path through a block world into a [`ReplayPlan`] for tests with real nodes.
//!
//! Clients, messages and layouts are described as in a row world. The collector is one more operation, after those of
//! the clients: a read that finds a version unless it is dead. Steps that have no counterpart in a row world are
//! [`BlockAction`]s.
//!
//! [`blocks`](crate::worlds::blocks) defines *process*, *collector* and *dead*.

use std::collections::BTreeMap;
use std::sync::Arc;

use stateright::Model;

use trellis_spec::block::StoreReply;
use trellis_spec::register::WriteMode;
use trellis_spec::row::VersionId;

use super::state::{Call, Node, NodeReply, Stage, State};
use super::transition::{ENTERING, LEAVING, NEW_NODES, NEWEST, OLD_NODES};
use super::{Action, BlockAction, BlockReplica, BlockScenario, BlockWorld, Key as Row, Program, version_id};
use crate::operations::coordinator::Outcome;
use crate::operations::script::{Kind, ScriptOp};
use crate::operations::value::{Key, OpIndex};
use crate::story::walk::Replayable;
use crate::worlds::rows::{
    self, Collection, Names, ReplayPlan, ReplayPlanError, ReplayStep, ReplyDelivery, ReplySummary, RequestKind,
    RequestSummary, node_number,
};

/// A delayed request, and the name of its recipient.
type Delayed = (char, Call);

impl BlockWorld {
    /// The plan for these steps from the initial state with index `start`. Fails if a step is not enabled.
    pub(crate) fn replay_plan(&self, start: usize, steps: &[Action]) -> Result<ReplayPlan, ReplayPlanError> {
        let mut state = self.init_states().into_iter().nth(start).ok_or(ReplayPlanError::NoStart)?;
        let mut plan = self.empty_plan(&state);
        let mut replicas_by_step = Vec::new();
        let mut names = self.names();
        let mut delayed = BTreeMap::new();
        for (index, step) in steps.iter().enumerate() {
            if !self.is_possible(&state, *step) {
                return Err(ReplayPlanError::Impossible(index));
            }
            let action = self.replay_action(&state, *step, &names, &delayed);
            let (line, next, next_names) = self.step(&state.without_results(), *step, &names);
            self.record_delayed(&next, &next_names, *step, &mut delayed);
            plan.beats.push(ReplayStep {
                cue: action,
                line,
                told: finished_operations(&next),
                synced: newly_synced(&state, &next, &names),
            });
            replicas_by_step.push(self.block_replicas(&next, &next_names));
            (state, names) = (next, next_names);
        }
        plan.block = Some(BlockScenario {
            programs: self.plan.programs.to_vec(),
            valid: self.plan.valid,
            held: replicas_by_step,
        });
        Ok(plan)
    }

    fn empty_plan(&self, state: &State) -> ReplayPlan {
        let mut layouts = vec![OLD_NODES.to_vec()];
        let mut syncers = Vec::new();
        if self.has_layout_change() {
            layouts.push(NEW_NODES.to_vec());
            syncers.extend(NEW_NODES.into_iter().filter(|node| self.syncs(*node)));
        }
        ReplayPlan {
            ops: self.script_ops(),
            keys: 1,
            mode: WriteMode::Available,
            replicas: self.node_count(),
            dead: Vec::new(),
            layouts,
            force: None,
            syncers,
            collection: Collection::Off,
            page_limit: usize::MAX,
            // The collector's stamps are derived from those that it sees, so it needs no clock.
            clocks: state.start_times.iter().copied().chain([0]).collect(),
            beats: Vec::new(),
            verdict: rows::Verdict::ResponsesValid,
            block: None,
        }
    }

    /// The effect of each operation on the object's row.
    fn script_ops(&self) -> Vec<ScriptOp> {
        let kinds = self.plan.programs.iter().map(|program| match program {
            Program::Put | Program::Copy | Program::Upload | Program::Resume | Program::Finish | Program::Change => {
                Kind::Write
            }
            Program::Delete | Program::Abort => Kind::Delete,
            Program::DropBucket => Kind::DropBucket,
        });
        let script_op = |(client, kind)| ScriptOp { client, kind, key: Key(0) };
        (0..).zip(kinds.chain([Kind::Head])).map(script_op).collect()
    }

    fn replay_action(
        &self,
        state: &State,
        step: Action,
        names: &Names,
        delayed: &BTreeMap<Delayed, OpIndex>,
    ) -> rows::ReplayAction {
        let node = |node_id| node_number(names.of(node_id));
        let block = rows::ReplayAction::Block;
        match step {
            Action::Deliver(pid, node_id) => self.message(state, (pid, node_id), names, ReplyDelivery::AtOnce),
            Action::Lose(pid, node_id) => self.message(state, (pid, node_id), names, ReplyDelivery::NotYet),
            Action::StragglerTimeout(pid) => rows::ReplayAction::StragglerTimeout(OpIndex(pid)),
            Action::Late(node_id, index) => {
                let late = state.nodes[usize::from(node_id)].late.iter().nth(index.into());
                let call = late.expect("an enabled step refers to an existing message");
                rows::ReplayAction::Late {
                    op: delayed.get(&(names.of(node_id), call.clone())).copied(),
                    node: node(node_id),
                    asked: summarize(call),
                }
            }
            Action::Learn => rows::ReplayAction::Learn { node: node(ENTERING) },
            Action::Pull(node_id, source) => rows::ReplayAction::Message {
                op: self.sync_op(node_id),
                node: node(source),
                asked: RequestSummary { row: None, kind: RequestKind::Pull },
                said: if state.nodes[usize::from(source)].view.lo > state.nodes[usize::from(node_id)].view.lo {
                    ReplySummary::Refused
                } else {
                    ReplySummary::Rows
                },
                heard: ReplyDelivery::AtOnce,
            },
            // Real nodes announce automatically that they have copied the partition (*synced*). The step's `synced`
            // field records the announcement.
            Action::Synced(node_id) => rows::ReplayAction::GoOn(self.sync_op(node_id)),
            Action::Retire(node_id) => {
                rows::ReplayAction::Retire { node: node(node_id), to: u8::try_from(NEWEST.0).unwrap_or(u8::MAX) }
            }
            Action::Leave => rows::ReplayAction::Drop { node: node(LEAVING) },
            Action::Inquire(version) => block(BlockAction::Inquire(writer(version_id(version)))),
            Action::Cut(pid, node_id) => block(BlockAction::Cut { op: OpIndex(pid), node: node(node_id) }),
            Action::Drop(node_id, version) => {
                block(BlockAction::Drop { op: writer(version_id(version)), node: node(node_id) })
            }
            Action::Notice(_) => block(BlockAction::Notice),
            Action::Delete(node_id) => block(BlockAction::Delete { node: node(node_id) }),
            Action::Fetch(node_id) => block(BlockAction::Fetch { node: node(node_id) }),
            Action::Relay(..) | Action::ContinueRelay => unreachable!("a world with relays has no replay plan"),
        }
    }

    fn message(
        &self,
        state: &State,
        (pid, node_id): (u8, u8),
        names: &Names,
        delivery: ReplyDelivery,
    ) -> rows::ReplayAction {
        let call = state.processes[usize::from(pid)].call.as_ref();
        let call = call.expect("a process that is served has a request");
        let mut served = (*state.nodes[usize::from(node_id)]).clone();
        let node_reply = self.handle(&mut served, call, false);
        rows::ReplayAction::Message {
            op: OpIndex(pid),
            node: node_number(names.of(node_id)),
            asked: summarize(call),
            said: match node_reply.expect("a node that does not crash replies") {
                NodeReply::Row(reply) => ReplySummary::of(&reply),
                NodeReply::Kept(StoreReply::Both) => ReplySummary::Kept,
                NodeReply::Kept(StoreReply::NeedData) => ReplySummary::NeedData,
                NodeReply::Scanned(_) => ReplySummary::Rows,
                NodeReply::Kept(StoreReply::Neither) | NodeReply::Stale(_) => ReplySummary::Refused,
            },
            heard: delivery,
        }
    }

    /// The operation number of a node's sync. Syncs are numbered after all other operations.
    fn sync_op(&self, node_id: u8) -> OpIndex {
        let before = NEW_NODES.into_iter().filter(|node| self.syncs(*node) && *node < node_id);
        OpIndex(self.collector() + 1 + u8::try_from(before.count()).unwrap_or(u8::MAX))
    }

    fn block_replicas(&self, state: &State, names: &Names) -> Vec<BlockReplica> {
        let nodes = (0..).zip(&state.nodes).filter(|_| !self.has_layout_change());
        let replica = |(node_id, node): (u8, &Arc<Node>)| BlockReplica {
            node: node_number(names.of(node_id)),
            references: node.references.keys().copied().map(writer).collect(),
            data: node.data,
        };
        nodes.map(replica).collect()
    }

    /// Records which process sent each request that this step has left unserved.
    fn record_delayed(&self, state: &State, names: &Names, step: Action, delayed: &mut BTreeMap<Delayed, OpIndex>) {
        let sender = match step {
            Action::Deliver(pid, _) | Action::Lose(pid, _) | Action::Cut(pid, _) | Action::StragglerTimeout(pid) => pid,
            Action::Inquire(_) => self.collector(),
            Action::Late(..) | Action::Drop(..) | Action::Notice(_) | Action::Delete(_) => return,
            Action::Learn | Action::Pull(..) | Action::Fetch(_) | Action::Synced(_) => return,
            Action::Retire(_) | Action::Leave | Action::Relay(..) | Action::ContinueRelay => return,
        };
        for (node_id, node) in (0..).zip(&state.nodes) {
            for call in &node.late {
                delayed.entry((names.of(node_id), call.clone())).or_insert(OpIndex(sender));
            }
        }
    }
}

/// The operation that writes a version.
pub(super) fn writer(version: VersionId) -> OpIndex {
    OpIndex(BlockWorld::client_of(version))
}

fn summarize(call: &Call) -> RequestSummary {
    match call {
        Call::Row(Row::Object, request) => RequestSummary { row: Some(Key(0)), kind: RequestKind::of(request) },
        Call::Row(Row::Upload | Row::Gate | Row::Bucket, request) => {
            RequestSummary { row: None, kind: RequestKind::of(request) }
        }
        Call::Scan => RequestSummary { row: None, kind: RequestKind::Scan },
        Call::Keep { with_data, .. } => {
            RequestSummary { row: None, kind: if *with_data { RequestKind::Keep } else { RequestKind::Refer } }
        }
    }
}

/// The operations that finish in this step, with their outcomes.
fn finished_operations(after: &State) -> Vec<(OpIndex, Outcome)> {
    let finished = (0..).zip(&after.processes).filter(|(_, process)| *process.stage == Stage::Done);
    finished.filter_map(|(pid, process)| Some((OpIndex(pid), process.result.outcome(process.version)?))).collect()
}

/// The nodes that become synced in this step, with their layouts. Nodes are not reordered in worlds with a layout
/// change.
fn newly_synced(before: &State, after: &State, names: &Names) -> Vec<(u8, u8)> {
    let nodes = (0..).zip(before.nodes.iter().zip(&after.nodes));
    let synced = nodes.filter(|(_, (before, after))| !before.synced && after.synced);
    synced
        .map(|(node_id, (_, after))| (node_number(names.of(node_id)), u8::try_from(after.view.hi.0).unwrap_or(u8::MAX)))
        .collect()
}
