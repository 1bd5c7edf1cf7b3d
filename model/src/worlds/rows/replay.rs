//! Converts a path through a world into a plan that tests can replay on other replicas, such as real nodes.
//!
//! An [`Action`] identifies a replica by its column, which changes when columns are sorted, and a message by its
//! position in the model's state. A [`ReplayPlan`] instead gives, for each step, the node's name, the operation, the
//! request, the reply, and the outcomes that clients receive.
//!
//! [`rows`](crate::worlds::rows) defines *column* and *seat*.

use std::collections::BTreeMap;

use stateright::Model;

use trellis_spec::layout::View;
use trellis_spec::register::{Request, WriteMode};

use super::block_replay::{BlockAction, BlockScenario};
use super::summary::{ReplySummary, RequestKind, RequestSummary};
use super::{Action, Collection, Force, Names, Op, Progress, State, Verdict, World};
use crate::operations::coordinator::{Call, CallReply, Outcome, Pull};
use crate::operations::script::ScriptOp;
use crate::operations::value::{Key, OpIndex, RowValue};
use crate::story::walk::Replayable;

/// A scenario in a form that can be replayed outside the model.
#[derive(Clone, Debug)]
pub struct ReplayPlan {
    /// The operations, by number. Those of one client are consecutive.
    pub ops: Vec<ScriptOp>,
    /// The number of object keys.
    pub keys: u8,
    /// How unconditional writes handle a newer stamp.
    pub mode: WriteMode,
    /// The number of replicas.
    pub replicas: u8,
    /// The replicas that never reply.
    pub dead: Vec<u8>,
    /// The replicas of each successive layout.
    pub layouts: Vec<Vec<u8>>,
    /// The forced layout, if any.
    pub force: Option<Force>,
    /// The replicas that can sync. Their syncs are numbered after the operations.
    pub syncers: Vec<u8>,
    /// Whether tombstones are purged. If not, nodes that enter a layout need no purge watermarks.
    pub collection: Collection,
    /// The maximum number of rows in a reply to a scan.
    pub page_limit: usize,
    /// The clock of each operation's coordinator.
    pub clocks: Vec<u64>,
    /// The steps.
    pub beats: Vec<ReplayStep>,
    /// The verdict on the final state.
    pub verdict: Verdict,
    /// The additional data of a scenario from a block world.
    pub block: Option<BlockScenario>,
}

/// One step of a replay, with its expected results.
#[derive(Clone, Debug)]
pub struct ReplayStep {
    /// The action to perform.
    pub cue: ReplayAction,
    /// A description of the step.
    pub line: String,
    /// The operations that return in this step, with their outcomes.
    pub told: Vec<(OpIndex, Outcome)>,
    /// The nodes that become synced in this step, with their layouts.
    pub synced: Vec<(u8, u8)>,
}

/// The action of a replayed step. Nodes are numbered from zero, by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplayAction {
    /// A node serves the request of an operation.
    Message {
        /// The operation.
        op: OpIndex,
        /// The node.
        node: u8,
        /// The request.
        asked: RequestSummary,
        /// The expected reply.
        said: ReplySummary,
        /// Whether the coordinator receives the reply in this step.
        heard: ReplyDelivery,
    },
    /// An operation receives a reply that was in flight.
    Receive {
        /// The operation.
        op: OpIndex,
        /// The node that sent the reply.
        node: u8,
    },
    /// A node serves a request of a finished round.
    Late {
        /// The operation that sent it; `None` for a sync that has finished.
        op: Option<OpIndex>,
        /// The node.
        node: u8,
        /// The request.
        asked: RequestSummary,
    },
    /// The operation's straggler timeout expires.
    StragglerTimeout(OpIndex),
    /// The operation's deadline passes.
    GiveUp(OpIndex),
    /// The next layout is elected. No node knows it yet.
    Decide,
    /// The next layout is forced, and the nodes that it declares lost stop. No node knows it yet.
    Force,
    /// A node learns of the next layout.
    Learn {
        /// The node.
        node: u8,
    },
    /// A node learns which nodes are synced, and retires older layouts.
    Retire {
        /// The node.
        node: u8,
        /// The layout that becomes its oldest active one.
        to: u8,
    },
    /// A node that has left the partition drops its rows.
    Drop {
        /// The node.
        node: u8,
    },
    /// The coordinator of an operation that is about to start learns the layouts that a node knows.
    Inform {
        /// The operation.
        op: OpIndex,
        /// The node.
        node: u8,
    },
    /// A sync continues after it has raised its node's purge watermark.
    GoOn(OpIndex),
    /// A node reports the ballot of a row, under its view.
    Report {
        /// The node.
        node: u8,
        /// The row.
        row: Key,
    },
    /// A node purges a tombstone that all replicas hold.
    Forget {
        /// The node.
        node: u8,
        /// The row.
        row: Key,
    },
    /// A node crashes and restarts, and loses the changes that were not durable.
    Crash {
        /// The node.
        node: u8,
    },
    /// A step that concerns a block.
    Block(BlockAction),
    /// A step that only the model can perform.
    Other(Action),
}

impl ReplayPlan {
    /// The node whose sync has this number; `None` if it is the number of a client's operation.
    pub fn syncer(&self, op: OpIndex) -> Option<u8> {
        let sync = usize::from(op.0).checked_sub(self.ops.len())?;
        self.syncers.get(sync).copied()
    }
}

/// Whether the coordinator receives a reply in the step in which it is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyDelivery {
    /// In the same step.
    AtOnce,
    /// Later, or never.
    NotYet,
}

/// A delayed request, and the name of its recipient.
type Delayed = (char, View, Key, Request<RowValue>);

impl World {
    /// The plan for these steps from the initial state with index `start`. Fails if a step is not enabled.
    pub(crate) fn replay_plan(&self, start: usize, steps: &[Action]) -> Result<ReplayPlan, ReplayPlanError> {
        // The search starts after the world's fixed first steps (`prelude`), but a replay must perform those too.
        let world = World { prelude: &[], ..self.clone() };
        let mut state = world.init_states().into_iter().nth(start).ok_or(ReplayPlanError::NoStart)?;
        let mut plan = world.empty_plan(&state);
        let mut names = Names::letters(self.replicas);
        let mut delayed = BTreeMap::new();
        for (index, step) in self.prelude.iter().chain(steps).enumerate() {
            if !world.is_possible(&state, *step) {
                return Err(ReplayPlanError::Impossible(index));
            }
            let action = world.replay_action(&state, *step, &names, &delayed);
            let (line, next, next_names) = world.step(&state, *step, &names);
            let finished = finished_operations(&state, &next);
            let synced = newly_synced(&state, &next, &names);
            record_delayed(&next, &next_names, advanced_operation(*step), &mut delayed);
            plan.beats.push(ReplayStep { cue: action, line, told: finished, synced });
            (state, names) = (next, next_names);
        }
        plan.verdict = state.verdict;
        Ok(plan)
    }

    fn empty_plan(&self, state: &State) -> ReplayPlan {
        let ops = self.script.ops().to_vec();
        ReplayPlan {
            keys: self.script.keys(),
            mode: self.mode,
            replicas: self.replicas,
            dead: self.dead.clone(),
            layouts: self.layouts.clone(),
            force: self.force.clone(),
            syncers: self.syncers(),
            collection: self.collection,
            page_limit: self.page_limit,
            clocks: state.ops.iter().take(ops.len()).map(|op| op.clock).collect(),
            ops,
            beats: Vec::new(),
            verdict: state.verdict,
            block: None,
        }
    }

    fn replay_action(
        &self,
        state: &State,
        step: Action,
        names: &Names,
        delayed: &BTreeMap<Delayed, OpIndex>,
    ) -> ReplayAction {
        match step {
            Action::Deliver { op, column } => self.message(state, (op, column), names, ReplyDelivery::AtOnce),
            Action::Serve { op, column } => self.message(state, (op, column), names, ReplyDelivery::NotYet),
            Action::Receive { op, column } => {
                ReplayAction::Receive { op: OpIndex(op), node: node_number(names.of(column)) }
            }
            Action::Late { column, index } => {
                let (view, key, request) = &state.columns[usize::from(column)].late[usize::from(index)];
                let name = names.of(column);
                ReplayAction::Late {
                    op: delayed.get(&(name, *view, *key, request.clone())).copied(),
                    node: node_number(name),
                    asked: summarize(&Call::Row(*key, request.clone())),
                }
            }
            Action::StragglerTimeout { op } => ReplayAction::StragglerTimeout(OpIndex(op)),
            Action::GiveUp { op } => ReplayAction::GiveUp(OpIndex(op)),
            Action::Decide if self.is_forced(state.decided + 1) => ReplayAction::Force,
            Action::Decide => ReplayAction::Decide,
            Action::Learn { column } => ReplayAction::Learn { node: node_number(names.of(column)) },
            Action::Retire { column, to } => ReplayAction::Retire { node: node_number(names.of(column)), to },
            Action::Drop { column } => ReplayAction::Drop { node: node_number(names.of(column)) },
            Action::Inform { op, column } => {
                ReplayAction::Inform { op: OpIndex(op), node: node_number(names.of(column)) }
            }
            Action::GoOn { op } => ReplayAction::GoOn(OpIndex(op)),
            Action::Report { column, row } => {
                ReplayAction::Report { node: node_number(names.of(column)), row: Key(row) }
            }
            Action::Forget { column, row } => {
                ReplayAction::Forget { node: node_number(names.of(column)), row: Key(row) }
            }
            Action::Crash { column } => ReplayAction::Crash { node: node_number(names.of(column)) },
            Action::Restamp { .. }
            | Action::Flush { .. }
            | Action::Repair { .. }
            | Action::Snapshot { .. }
            | Action::LoseDisk { .. }
            | Action::ForgetOther { .. } => ReplayAction::Other(step),
        }
    }

    fn message(&self, state: &State, (op, column): (u8, u8), names: &Names, delivery: ReplyDelivery) -> ReplayAction {
        let call = state.running(op.into()).and_then(|running| running.call.as_ref());
        self.protocol.activate();
        let reply = self.serve_current_request(&mut state.clone(), op, column);
        ReplayAction::Message {
            op: OpIndex(op),
            node: node_number(names.of(column)),
            asked: summarize(call.expect("an operation that is served has a request")),
            said: match &reply {
                CallReply::Row(row_reply) | CallReply::Unstored(row_reply) => ReplySummary::of(row_reply),
                CallReply::Scanned(_) | CallReply::Pulled(_) => ReplySummary::Rows,
                CallReply::Refused(_) => ReplySummary::Refused,
            },
            heard: delivery,
        }
    }
}

/// Why a path cannot be converted into a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplayPlanError {
    /// There is no such initial state.
    NoStart,
    /// The step with this index is not enabled.
    Impossible(usize),
}

/// The number of the node with this name.
pub(crate) fn node_number(name: char) -> u8 {
    (name as u8).saturating_sub(b'A')
}

fn summarize(call: &Call) -> RequestSummary {
    match call {
        Call::Row(key, request) => RequestSummary { row: Some(*key), kind: RequestKind::of(request) },
        Call::Scan(_) => RequestSummary { row: None, kind: RequestKind::Scan },
        Call::Pull(Pull::Summary) => RequestSummary { row: None, kind: RequestKind::SumUp },
        Call::Pull(Pull::Rows(_)) => RequestSummary { row: None, kind: RequestKind::Pull },
    }
}

/// The operation that a step advances.
fn advanced_operation(step: Action) -> Option<OpIndex> {
    match step {
        Action::Deliver { op, .. } | Action::Serve { op, .. } | Action::Receive { op, .. } => Some(OpIndex(op)),
        Action::StragglerTimeout { op } | Action::Restamp { op, .. } | Action::GiveUp { op } => Some(OpIndex(op)),
        Action::GoOn { op } | Action::Inform { op, .. } => Some(OpIndex(op)),
        Action::Late { .. } | Action::Flush { .. } | Action::Crash { .. } | Action::Repair { .. } => None,
        Action::Learn { .. } | Action::Retire { .. } | Action::Drop { .. } | Action::Decide => None,
        Action::Snapshot { .. } | Action::LoseDisk { .. } => None,
        Action::Report { .. } | Action::Forget { .. } | Action::ForgetOther { .. } => None,
    }
}

fn record_delayed(state: &State, names: &Names, op: Option<OpIndex>, delayed: &mut BTreeMap<Delayed, OpIndex>) {
    for (column, replica) in state.columns.iter().enumerate() {
        for (view, key, request) in &replica.late {
            if let Some(op) = op {
                let delayed_request = (names.of(column as u8), *view, *key, request.clone());
                delayed.entry(delayed_request).or_insert(op);
            }
        }
    }
}

fn finished_operations(before: &State, after: &State) -> Vec<(OpIndex, Outcome)> {
    let outcome_of = |op: &Op| match &op.progress {
        Progress::Responded { outcome, .. } => Some(outcome.clone()),
        Progress::Waiting | Progress::Running(_) => None,
    };
    let ops = (0u8..).zip(before.ops.iter().zip(&after.ops));
    ops.filter(|(_, (before, after))| !after.is_sync && outcome_of(before).is_none())
        .filter_map(|(op, (_, after))| Some((OpIndex(op), outcome_of(after)?)))
        .collect()
}

/// The nodes that become synced in this step, with their layouts. Columns are not reordered during layout changes.
fn newly_synced(before: &State, after: &State, names: &Names) -> Vec<(u8, u8)> {
    let columns = (0u8..).zip(before.columns.iter().zip(&after.columns));
    columns
        .filter(|(_, (before, after))| before.layout_state.synced < after.layout_state.synced)
        .map(|(column, (_, after))| (node_number(names.of(column)), after.layout_state.synced.0 as u8))
        .collect()
}
