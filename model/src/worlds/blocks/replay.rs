//! Converts a path through a block world into a [`ReplayPlan`] for tests with real nodes.
//!
//! Clients, messages and layouts are described as in a row world. The collector is one more operation, after those of
//! the clients: a read that finds a version unless it is dead. Steps that have no counterpart in a row world are
//! [`BlockAction`]s.

use std::collections::BTreeMap;
use std::sync::Arc;

use stateright::Model;
use trellis_spec::block::StoreReply;
use trellis_spec::register::WriteMode;
use trellis_spec::row::VersionId;

use super::state::{Call, Node, NodeReply, Stage, State};
use super::transition::{ENTERING, LEAVING, NEW, NEWEST, OLD};
use super::{Action, BlockAction, BlockReplica, BlockScenario, BlockWorld, Key as Row, Program, numbered};
use crate::operations::coordinator::Outcome;
use crate::operations::script::{Kind, ScriptOp};
use crate::operations::value::{Key, OpIndex};
use crate::story::walk::Replayable;
use crate::worlds::rows::{
    self, Collection, Names, ReplayPlan, ReplayPlanError, ReplayStep, ReplyDelivery, ReplySummary, RequestKind,
    RequestSummary, number,
};

/// A delayed request, and the name of its recipient.
type Delayed = (char, Call);

impl BlockWorld {
    /// The plan for these steps from the initial state with index `start`. Fails if a step is not enabled.
    pub(crate) fn replay_plan(&self, start: usize, steps: &[Action]) -> Result<ReplayPlan, ReplayPlanError> {
        let mut state = self
            .init_states()
            .into_iter()
            .nth(start)
            .ok_or(ReplayPlanError::NoStart)?;
        let (mut plan, mut held) = (self.empty_plan(&state), Vec::new());
        let (mut names, mut delayed) = (self.names(), BTreeMap::new());
        for (index, step) in steps.iter().enumerate() {
            if !self.is_possible(&state, *step) {
                return Err(ReplayPlanError::Impossible(index));
            }
            let cue = self.replay_action(&state, *step, &names, &delayed);
            let (line, next, renamed) = self.step(&state.without_results(), *step, &names);
            self.record_delayed(&next, &renamed, *step, &mut delayed);
            plan.beats.push(ReplayStep {
                cue,
                line,
                told: finished_operations(&next),
                synced: newly_synced(&state, &next, &names),
            });
            held.push(self.held(&next, &renamed));
            (state, names) = (next, renamed);
        }
        plan.block = Some(BlockScenario {
            programs: self.plan.programs.to_vec(),
            valid: self.plan.valid,
            held,
        });
        Ok(plan)
    }

    fn empty_plan(&self, state: &State) -> ReplayPlan {
        let (mut layouts, mut syncers) = (vec![OLD.to_vec()], Vec::new());
        if self.moves() {
            layouts.push(NEW.to_vec());
            syncers.extend(NEW.into_iter().filter(|node| self.syncs(*node)));
        }
        ReplayPlan {
            deeds: self.deeds(),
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
            clocks: state.times.iter().copied().chain([0]).collect(),
            beats: Vec::new(),
            verdict: rows::Verdict::AnswersRight,
            block: None,
        }
    }

    /// The effect of each operation on the object's row.
    fn deeds(&self) -> Vec<ScriptOp> {
        let kinds = self.plan.programs.iter().map(|program| match program {
            Program::Put | Program::Copy | Program::Upload | Program::Resume | Program::Finish | Program::Change => {
                Kind::Write
            }
            Program::Delete | Program::Abort => Kind::Delete,
            Program::DropBucket => Kind::DropBucket,
        });
        let deed = |(client, kind)| ScriptOp {
            client,
            kind,
            key: Key(0),
        };
        (0..).zip(kinds.chain([Kind::Head])).map(deed).collect()
    }

    fn replay_action(
        &self,
        state: &State,
        step: Action,
        names: &Names,
        delayed: &BTreeMap<Delayed, OpIndex>,
    ) -> rows::ReplayAction {
        let node = |column| number(names.of(column));
        let block = rows::ReplayAction::Block;
        match step {
            Action::Deliver(at, column) => self.message(state, (at, column), names, ReplyDelivery::AtOnce),
            Action::Lose(at, column) => self.message(state, (at, column), names, ReplyDelivery::NotYet),
            Action::Patience(at) => rows::ReplayAction::Patience(OpIndex(at)),
            Action::Late(column, index) => {
                let late = state.nodes[usize::from(column)].late.iter().nth(index.into());
                let call = late.expect("an enabled step refers to an existing message");
                rows::ReplayAction::Late {
                    op: delayed.get(&(names.of(column), call.clone())).copied(),
                    node: node(column),
                    asked: summarize(call),
                }
            }
            Action::Learn => rows::ReplayAction::Learn { node: node(ENTERING) },
            Action::Pull(column, source) => rows::ReplayAction::Message {
                op: self.sync(column),
                node: node(source),
                asked: RequestSummary {
                    row: None,
                    deed: RequestKind::Pull,
                },
                said: match state.nodes[usize::from(source)].view.lo > state.nodes[usize::from(column)].view.lo {
                    true => ReplySummary::Refused,
                    false => ReplySummary::Rows,
                },
                heard: ReplyDelivery::AtOnce,
            },
            // Real nodes announce their sync automatically; the step's `synced` field records it.
            Action::Synced(column) => rows::ReplayAction::GoOn(self.sync(column)),
            Action::Retire(column) => rows::ReplayAction::Retire {
                node: node(column),
                to: u8::try_from(NEWEST.0).unwrap_or(u8::MAX),
            },
            Action::Leave => rows::ReplayAction::Drop { node: node(LEAVING) },
            Action::Inquire(version) => block(BlockAction::Inquire(writer(numbered(version)))),
            Action::Cut(at, column) => block(BlockAction::Cut {
                op: OpIndex(at),
                node: node(column),
            }),
            Action::Drop(column, version) => block(BlockAction::Drop {
                op: writer(numbered(version)),
                node: node(column),
            }),
            Action::Notice(_) => block(BlockAction::Notice),
            Action::Delete(column) => block(BlockAction::Delete { node: node(column) }),
            Action::Fetch(column) => block(BlockAction::Fetch { node: node(column) }),
            Action::Relay(..) | Action::ContinueRelay => unreachable!("a world with relays has no replay plan"),
        }
    }

    fn message(
        &self,
        state: &State,
        (at, column): (u8, u8),
        names: &Names,
        heard: ReplyDelivery,
    ) -> rows::ReplayAction {
        let call = state.processes[usize::from(at)].call.as_ref();
        let call = call.expect("a process that is served has a request");
        let mut served = (*state.nodes[usize::from(column)]).clone();
        let response = self.handle(&mut served, call, false);
        rows::ReplayAction::Message {
            op: OpIndex(at),
            node: number(names.of(column)),
            asked: summarize(call),
            said: match response.expect("a node that does not crash replies") {
                NodeReply::Row(reply) => ReplySummary::of(&reply),
                NodeReply::Kept(StoreReply::Both) => ReplySummary::Kept,
                NodeReply::Kept(StoreReply::NeedData) => ReplySummary::NeedData,
                NodeReply::Scanned(_) => ReplySummary::Rows,
                NodeReply::Kept(StoreReply::Neither) | NodeReply::Stale(_) => ReplySummary::Refused,
            },
            heard,
        }
    }

    /// The operation number of a node's sync. Syncs are numbered after all other operations.
    fn sync(&self, column: u8) -> OpIndex {
        let before = NEW.into_iter().filter(|node| self.syncs(*node) && *node < column);
        OpIndex(self.collector() + 1 + u8::try_from(before.count()).unwrap_or(u8::MAX))
    }

    fn held(&self, state: &State, names: &Names) -> Vec<BlockReplica> {
        let nodes = (0..).zip(&state.nodes).filter(|_| !self.moves());
        let holding = |(column, node): (u8, &Arc<Node>)| BlockReplica {
            node: number(names.of(column)),
            references: node.references.keys().copied().map(writer).collect(),
            data: node.data,
        };
        nodes.map(holding).collect()
    }

    /// Records which process sent each request that this step has left unserved.
    fn record_delayed(&self, state: &State, names: &Names, step: Action, delayed: &mut BTreeMap<Delayed, OpIndex>) {
        let by = match step {
            Action::Deliver(at, _) | Action::Lose(at, _) | Action::Cut(at, _) | Action::Patience(at) => at,
            Action::Inquire(_) => self.collector(),
            Action::Late(..) | Action::Drop(..) | Action::Notice(_) | Action::Delete(_) => return,
            Action::Learn | Action::Pull(..) | Action::Fetch(_) | Action::Synced(_) => return,
            Action::Retire(_) | Action::Leave | Action::Relay(..) | Action::ContinueRelay => return,
        };
        for (column, node) in (0..).zip(&state.nodes) {
            for call in &node.late {
                delayed.entry((names.of(column), call.clone())).or_insert(OpIndex(by));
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
        Call::Row(Row::Object, request) => RequestSummary {
            row: Some(Key(0)),
            deed: RequestKind::of(request),
        },
        Call::Row(Row::Upload | Row::Gate | Row::Bucket, request) => RequestSummary {
            row: None,
            deed: RequestKind::of(request),
        },
        Call::Scan => RequestSummary {
            row: None,
            deed: RequestKind::Scan,
        },
        Call::Keep { with_data, .. } => RequestSummary {
            row: None,
            deed: if *with_data {
                RequestKind::Keep
            } else {
                RequestKind::Refer
            },
        },
    }
}

/// The operations that finish in this step, with their outcomes.
fn finished_operations(after: &State) -> Vec<(OpIndex, Outcome)> {
    let over = (0..)
        .zip(&after.processes)
        .filter(|(_, process)| *process.stage == Stage::Done);
    over.filter_map(|(at, process)| Some((OpIndex(at), process.result.outcome(process.version)?)))
        .collect()
}

/// The nodes that become synced in this step, with their layouts. Nodes are not reordered in worlds with a move.
fn newly_synced(before: &State, after: &State, names: &Names) -> Vec<(u8, u8)> {
    let nodes = (0..).zip(before.nodes.iter().zip(&after.nodes));
    let synced = nodes.filter(|(_, (before, after))| !before.synced && after.synced);
    synced
        .map(|(column, (_, after))| {
            (
                number(names.of(column)),
                u8::try_from(after.view.hi.0).unwrap_or(u8::MAX),
            )
        })
        .collect()
}
