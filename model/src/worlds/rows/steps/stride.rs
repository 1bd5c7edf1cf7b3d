//! Strides: a partial-order reduction that merges enabling steps with the step that they enable.
//!
//! Most states of a layout change differ only in which replies and layouts have been sent or received, before that has
//! any effect. Such a step changes one node or one coordinator, and can be postponed until another step depends on it.
//! A stride is one significant step (a row changes, a coordinator advances, or a layout is retired), directly preceded
//! by the steps that it needs:
//!
//! - *A reply that changes no row* is sent when it advances its coordinator, or directly before the replica's row or
//!   view changes so that it would reply differently.
//! - *A reply is received* when it advances its coordinator, together with any subset of the earlier replies. The
//!   others count as lost.
//! - *A node learns of a layout or a retirement* directly before it rejects a request for that reason, informs a
//!   starting operation, syncs, or drops its rows. The first retirement of a layout is a separate stride, because
//!   invariants depend on it.
//!
//! Every stride is a sequence of steps of the same world, except that a request can be repeated if its reply was
//! discarded ([`World::discard_redundant_replies`]). `model/tests/model/strides.rs` compares this search with a search
//! in single steps, to check that it misses nothing.
//!
//! [`rows`](crate::worlds::rows) defines *column* and *seat*.

use std::collections::HashSet;
use std::sync::Arc;

use stateright::Model;

use crate::worlds::rows::{Action, Column, Slot, State, World, oldest_needed};

/// A sequence of steps that a search takes as one.
#[derive(Clone)]
pub struct Stride {
    /// The steps. All but the last only enable the last one.
    pub steps: Vec<Action>,
    /// The resulting state.
    pub end: Arc<State>,
}

impl Stride {
    fn then(&self, world: &World, action: Action) -> Option<Stride> {
        let end = Arc::new(world.next_state(&self.end, action)?);
        let steps = self.steps.iter().copied().chain([action]).collect();
        Some(Stride { steps, end })
    }

    /// The intermediate states, excluding `from` and the end.
    pub fn intermediate_states(&self, world: &World, from: &State) -> Vec<State> {
        let before_last = self.steps.len().saturating_sub(1);
        let step = |state: &mut State, action: &Action| {
            *state = world.next_state(state, *action)?;
            Some(state.clone())
        };
        self.steps[..before_last].iter().scan(from.clone(), step).collect()
    }

    fn involves(&self, op: u8) -> bool {
        let involves_op = |action: &Action| matches!(action, Action::Serve { op: other, .. } | Action::Receive { op: other, .. } if *other == op);
        self.steps.iter().any(involves_op)
    }
}

/// The strides that were found from one state.
#[derive(Default)]
struct Reachable {
    /// The strides that end in a significant step.
    strides: Vec<Stride>,
    /// The strides that end in a reply that changes no row, each with the operation and the column of that reply.
    reads: Vec<(u8, u8, Stride)>,
}

impl World {
    /// The strides that are possible in a state.
    pub fn strides(&self, state: &State) -> Vec<Stride> {
        let start = Stride { steps: Vec::new(), end: Arc::new(state.clone()) };
        let mut reachable = Reachable::default();
        self.collect_significant_steps(&start, None, &mut reachable);
        for column in 0..state.columns.len() as u8 {
            for received in self.layout_updates(&start, column) {
                self.collect_significant_steps(&received, Some(column), &mut reachable);
            }
        }
        let mut visited = HashSet::new();
        let mut strides = Vec::new();
        for stride in &reachable.strides {
            for mut stride in self.with_prior_reads(&start, stride, &reachable.reads) {
                if visited.insert(digest(&stride.end)) {
                    self.discard_redundant_replies(Arc::make_mut(&mut stride.end));
                    strides.push(stride);
                }
            }
        }
        strides.retain(|stride| !self.has_read_too_early(&stride.end));
        strides
    }

    /// Every sequence of steps in which a node learns of layouts and retirements.
    fn layout_updates(&self, start: &Stride, column: u8) -> Vec<Stride> {
        let mut updates = Vec::new();
        let mut pending = vec![start.clone()];
        while let Some(from) = pending.pop() {
            let mut actions = Vec::new();
            self.layout_actions(&from.end, &mut actions);
            actions.retain(|action| matches!(action, Action::Learn { column: other } | Action::Retire { column: other, .. } if *other == column));
            let extended = actions.into_iter().filter_map(|action| from.then(self, action));
            let extended: Vec<Stride> = extended.collect();
            pending.extend(extended.iter().cloned());
            updates.extend(extended);
        }
        updates
    }

    /// Finds the significant steps after `from`. If `learner` has just learned of a layout, finds only those that
    /// depend on that.
    fn collect_significant_steps(&self, from: &Stride, learner: Option<u8>, reachable: &mut Reachable) {
        let mut actions = Vec::new();
        self.enabled_actions(&from.end, &mut actions);
        for action in actions {
            let is_significant = match action {
                Action::Serve { op, column } => {
                    self.classify_reply(from, learner, (op, column), reachable);
                    false
                }
                // These are found by `receive_until_progress`, together with the replies that precede them.
                Action::Receive { .. } | Action::StragglerTimeout { .. } | Action::GiveUp { .. } => false,
                Action::Learn { .. } | Action::Retire { .. } => {
                    learner.is_none() && self.is_observable(&from.end, action)
                }
                Action::Inform { column, .. } | Action::Drop { column } => {
                    learner.is_none_or(|learner| learner == column)
                }
                Action::Deliver { .. }
                | Action::Late { .. }
                | Action::Restamp { .. }
                | Action::Flush { .. }
                | Action::Crash { .. }
                | Action::Repair { .. }
                | Action::Decide
                | Action::Snapshot { .. }
                | Action::LoseDisk { .. }
                | Action::GoOn { .. }
                | Action::Report { .. }
                | Action::Forget { .. }
                | Action::ForgetOther { .. } => learner.is_none(),
            };
            if is_significant {
                reachable.strides.extend(from.then(self, action));
            }
        }
        for op in 0..from.end.ops.len() as u8 {
            self.receive_until_progress(from, learner, op, &mut HashSet::new(), reachable);
        }
    }

    /// Whether an invariant can observe this step: the node loses its rows, or is the first to retire a layout.
    fn is_observable(&self, state: &State, action: Action) -> bool {
        let next = self.next_state(state, action);
        next.is_some_and(|next| {
            let mut columns = next.columns.iter().zip(&state.columns);
            oldest_needed(&next) > oldest_needed(state) || columns.any(|(next, last)| next.rows != last.rows)
        })
    }

    /// Serves a request, and classifies the step as significant or as a read that can precede a significant step.
    fn classify_reply(&self, from: &Stride, learner: Option<u8>, (op, column): (u8, u8), reachable: &mut Reachable) {
        let Some(served) = from.then(self, Action::Serve { op, column }) else {
            return;
        };
        let [last, next] = [&from.end, &served.end].map(|state| &state.columns[usize::from(column)]);
        if has_same_contents(last, next) {
            let is_due = learner.is_none_or(|learner| self.sync_column(op.into()) == Some(learner.into()));
            if is_due {
                reachable.reads.push((op, column, served));
            }
        } else if learner.is_none() {
            reachable.strides.push(served);
        }
    }

    /// Delivers replies to a coordinator until it advances.
    fn receive_until_progress(
        &self,
        from: &Stride,
        learner: Option<u8>,
        op: u8,
        visited: &mut HashSet<u64>,
        reachable: &mut Reachable,
    ) {
        let is_own_sync = learner.is_none_or(|learner| self.sync_column(op.into()) == Some(learner.into()));
        let mut actions = Vec::new();
        self.operation_actions(&from.end, op.into(), &mut actions);
        for action in actions {
            if matches!(action, Action::StragglerTimeout { .. } | Action::GiveUp { .. }) && learner.is_none() {
                reachable.strides.extend(from.then(self, action));
            }
            let (Action::Receive { column, .. } | Action::Serve { column, .. }) = action else {
                continue;
            };
            let served = if matches!(action, Action::Serve { .. }) {
                self.serve_unchanged(from, action, column)
            } else {
                Some(from.clone())
            };
            let received = served.and_then(|served| served.then(self, Action::Receive { op, column }));
            let Some(received) = received else { continue };
            if matches!(received.end.columns[usize::from(column)].slots[usize::from(op)], Slot::Replied(_)) {
                if visited.insert(digest(&received.end)) {
                    self.receive_until_progress(&received, learner, op, visited, reachable);
                }
            } else if is_own_sync || learner == Some(column) {
                reachable.strides.push(received);
            }
        }
    }

    /// Serves a request, unless that would change a row.
    fn serve_unchanged(&self, from: &Stride, action: Action, column: u8) -> Option<Stride> {
        let column = usize::from(column);
        let served = from.then(self, action)?;
        (served.end.columns[column].rows == from.end.columns[column].rows).then_some(served)
    }

    /// The stride itself, and its variants in which other operations first read the state that it changes.
    fn with_prior_reads(&self, start: &Stride, stride: &Stride, reads: &[(u8, u8, Stride)]) -> Vec<Stride> {
        let changes = |column: usize| !is_indistinguishable(&start.end.columns[column], &stride.end.columns[column]);
        let is_last_chance = |(op, column, read): &&(u8, u8, Stride)| {
            let op = usize::from(*op);
            let column = usize::from(*column);
            let slot = &read.end.columns[column].slots[op];
            let later_reply = || self.current_reply(&stride.end, op, column).map(|(reply, _)| Slot::Replying(reply));
            !stride.involves(op as u8) && changes(column) && later_reply().as_ref() != Some(slot)
        };
        let candidates: Vec<_> = reads.iter().filter(is_last_chance).collect();
        let mut strides = vec![stride.clone()];
        for subset in 1..1_u32 << candidates.len() {
            let chosen = candidates.iter().enumerate().filter(|(index, _)| subset & 1 << index != 0);
            let steps = chosen.flat_map(|(_, (.., read))| &read.steps).chain(&stride.steps);
            strides.extend(self.follow(start, steps));
        }
        strides
    }

    fn follow<'a>(&self, start: &Stride, mut steps: impl Iterator<Item = &'a Action>) -> Option<Stride> {
        steps.try_fold(start.clone(), |from, action| {
            let mut actions = Vec::new();
            if let Action::Serve { op, .. } | Action::Receive { op, .. } = action {
                self.operation_actions(&from.end, usize::from(*op), &mut actions);
            } else {
                self.enabled_actions(&from.end, &mut actions);
            }
            let is_layout_update = matches!(action, Action::Learn { .. } | Action::Retire { .. });
            match (actions.contains(action), is_layout_update) {
                (true, _) => from.then(self, *action),
                // The node has already learned this in another step.
                (false, true) => Some(from),
                (false, false) => None,
            }
        })
    }
}

/// Whether no request can distinguish two states of a replica.
fn is_indistinguishable(last: &Column, next: &Column) -> bool {
    last.layout_state == next.layout_state && has_same_contents(last, next)
}

/// As `is_indistinguishable`, but ignoring the knowledge of layouts, which the request itself may have supplied.
fn has_same_contents(last: &Column, next: &Column) -> bool {
    last.watermark == next.watermark && last.rows == next.rows && last.late == next.late
}

/// The hash by which a search identifies a state.
pub fn digest(state: &State) -> u64 {
    crate::search::check::fingerprint(state)
}
