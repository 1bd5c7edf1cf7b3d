//! Strides: steps that only prepare another one, taken together with it.
//!
//! Most states of a transition differ in who has heard or answered what already, before anything comes of it. Such a
//! step touches one node or one coordinator, and it may be moved to a later moment as long as nothing happens that
//! depends on it. So a world can be searched in strides: from one state to the next leads something that matters (a row
//! changes, a coordinator moves, a layout is retired), directly after what it needs:
//!
//! - *An answer that changes nothing* is given when its coordinator moves by it, or directly before the row changes or
//!   the view rises there, so that the replica would answer otherwise from then on.
//! - *An answer is heard* when it makes its coordinator move, together with any of those before it. Which were lost is
//!   decided then.
//! - *A node hears of a layout*, or that one is retired, directly before it refuses somebody for it, tells an operation
//!   that begins, syncs, or drops its rows. The first to retire a layout does so by itself, for invariants look at it.
//!
//! Every stride is a sequence of steps of the same world, but that a request may be repeated whose answer was forgotten
//! ([`World::forget_moot`]). That nothing is left out is compared with a search of single steps (`model/tests/model/strides.rs`).

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use stateright::Model;

use crate::worlds::rows::{Action, Column, Slot, State, World, oldest_needed};

/// Some steps, and where they lead.
#[derive(Clone)]
pub struct Stride {
    /// The steps, of which the last needs the others.
    pub steps: Vec<Action>,
    /// The state after them.
    pub end: Arc<State>,
}

impl Stride {
    fn then(&self, world: &World, action: Action) -> Option<Stride> {
        let end = Arc::new(world.next_state(&self.end, action)?);
        let steps = self.steps.iter().copied().chain([action]).collect();
        Some(Stride { steps, end })
    }

    /// The states on the way to its end.
    pub fn way(&self, world: &World, from: &State) -> Vec<State> {
        let before_last = self.steps.len().saturating_sub(1);
        let step = |state: &mut State, action: &Action| {
            *state = world.next_state(state, *action)?;
            Some(state.clone())
        };
        self.steps[..before_last].iter().scan(from.clone(), step).collect()
    }

    fn is_about(&self, op: u8) -> bool {
        let about =
            |action: &Action| matches!(action, Action::Serve { op: of, .. } | Action::Hear { op: of, .. } if *of == op);
        self.steps.iter().any(about)
    }
}

/// What was found from one state.
#[derive(Default)]
struct Reachable {
    /// What matters.
    strides: Vec<Stride>,
    /// Answers that change nothing where they are given, each the last step.
    readings: Vec<(u8, u8, Stride)>,
}

impl World {
    /// What leads on from a state, each to another one.
    pub fn strides(&self, state: &State) -> Vec<Stride> {
        let here = Stride {
            steps: Vec::new(),
            end: Arc::new(state.clone()),
        };
        let mut found = Reachable::default();
        self.explore(&here, None, &mut found);
        for column in 0..state.columns.len() as u8 {
            for heard in self.news(&here, column) {
                self.explore(&heard, Some(column), &mut found);
            }
        }
        let mut met = HashSet::new();
        let mut strides = Vec::new();
        for stride in &found.strides {
            for mut stride in self.after_readings(&here, stride, &found.readings) {
                if met.insert(digest(&stride.end)) {
                    self.forget_moot(Arc::make_mut(&mut stride.end));
                    strides.push(stride);
                }
            }
        }
        strides.retain(|stride| !self.dawdles(&stride.end));
        strides
    }

    /// What a node may hear of layouts.
    fn news(&self, here: &Stride, column: u8) -> Vec<Stride> {
        let mut news = Vec::new();
        let mut next = vec![here.clone()];
        while let Some(from) = next.pop() {
            let mut actions = Vec::new();
            self.possible_with_layouts(&from.end, &mut actions);
            actions.retain(|action| matches!(action, Action::Learn { column: of } | Action::Retire { column: of, .. } if *of == column));
            let heard = actions.into_iter().filter_map(|action| from.then(self, action));
            let heard: Vec<Stride> = heard.collect();
            next.extend(heard.iter().cloned());
            news.extend(heard);
        }
        news
    }

    /// What matters after these steps; where a node has just heard of a layout, only what depends on that.
    fn explore(&self, from: &Stride, news: Option<u8>, found: &mut Reachable) {
        let mut actions = Vec::new();
        self.possible(&from.end, &mut actions);
        for action in actions {
            let matters = match action {
                Action::Serve { op, column } => {
                    self.sort_answer(from, news, (op, column), found);
                    false
                }
                // Together with what was heard before.
                Action::Hear { .. } | Action::Patience { .. } | Action::GiveUp { .. } => false,
                Action::Learn { .. } | Action::Retire { .. } => news.is_none() && self.is_seen(&from.end, action),
                Action::Inform { column, .. } | Action::Drop { column } => news.is_none_or(|news| news == column),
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
                | Action::ForgetOther { .. } => news.is_none(),
            };
            if matters {
                found.strides.extend(from.then(self, action));
            }
        }
        for op in 0..from.end.ops.len() as u8 {
            self.listen(from, news, op, &mut HashSet::new(), found);
        }
    }

    /// Does an invariant look at what a node hears? It may lose its rows by it, or be the first to retire a layout.
    fn is_seen(&self, state: &State, action: Action) -> bool {
        let next = self.next_state(state, action);
        next.is_some_and(|next| {
            let mut columns = next.columns.iter().zip(&state.columns);
            oldest_needed(&next) > oldest_needed(state) || columns.any(|(next, last)| next.rows != last.rows)
        })
    }

    /// A replica answers: that matters in itself, or may come before what does.
    fn sort_answer(&self, from: &Stride, news: Option<u8>, (op, column): (u8, u8), found: &mut Reachable) {
        let Some(served) = from.then(self, Action::Serve { op, column }) else {
            return;
        };
        let [last, next] = [&from.end, &served.end].map(|state| &state.columns[usize::from(column)]);
        if holds_the_same(last, next) {
            let is_due = news.is_none_or(|news| self.home(op.into()) == Some(news.into()));
            if is_due {
                found.readings.push((op, column, served));
            }
        } else if news.is_none() {
            found.strides.push(served);
        }
    }

    /// A coordinator hears answers until it moves.
    fn listen(&self, from: &Stride, news: Option<u8>, op: u8, met: &mut HashSet<u64>, found: &mut Reachable) {
        let own = news.is_none_or(|news| self.home(op.into()) == Some(news.into()));
        let mut actions = Vec::new();
        self.possible_for(&from.end, op.into(), &mut actions);
        for action in actions {
            if matches!(action, Action::Patience { .. } | Action::GiveUp { .. }) && news.is_none() {
                found.strides.extend(from.then(self, action));
            }
            let (Action::Hear { column, .. } | Action::Serve { column, .. }) = action else {
                continue;
            };
            let answered = if matches!(action, Action::Serve { .. }) {
                self.answered(from, action, column)
            } else {
                Some(from.clone())
            };
            let heard = answered.and_then(|answered| answered.then(self, Action::Hear { op, column }));
            let Some(heard) = heard else { continue };
            if matches!(
                heard.end.columns[usize::from(column)].slots[usize::from(op)],
                Slot::Answered(_)
            ) {
                if met.insert(digest(&heard.end)) {
                    self.listen(&heard, news, op, met, found);
                }
            } else if own || news == Some(column) {
                found.strides.push(heard);
            }
        }
    }

    /// A replica answers what changes no row.
    fn answered(&self, from: &Stride, action: Action, column: u8) -> Option<Stride> {
        let column = usize::from(column);
        let answered = from.then(self, action)?;
        (answered.end.columns[column].rows == from.end.columns[column].rows).then_some(answered)
    }

    /// The same stride, also after others have read what it changes.
    fn after_readings(&self, here: &Stride, stride: &Stride, readings: &[(u8, u8, Stride)]) -> Vec<Stride> {
        let changes = |column: usize| !is_same(&here.end.columns[column], &stride.end.columns[column]);
        let is_last = |(op, column, read): &&(u8, u8, Stride)| {
            let (op, column) = (usize::from(*op), usize::from(*column));
            let slot = &read.end.columns[column].slots[op];
            let again = || {
                self.answer_now(&stride.end, op, column)
                    .map(|(answer, _)| Slot::Replying(answer))
            };
            !stride.is_about(op as u8) && changes(column) && again().as_ref() != Some(slot)
        };
        let last: Vec<_> = readings.iter().filter(is_last).collect();
        let mut strides = vec![stride.clone()];
        for some in 1..1_u32 << last.len() {
            let chosen = last.iter().enumerate().filter(|(index, _)| some & 1 << index != 0);
            let steps = chosen.flat_map(|(_, (.., read))| &read.steps).chain(&stride.steps);
            strides.extend(self.follow(here, steps));
        }
        strides
    }

    fn follow<'a>(&self, here: &Stride, mut steps: impl Iterator<Item = &'a Action>) -> Option<Stride> {
        steps.try_fold(here.clone(), |from, action| {
            let mut actions = Vec::new();
            if let Action::Serve { op, .. } | Action::Hear { op, .. } = action {
                self.possible_for(&from.end, usize::from(*op), &mut actions);
            } else {
                self.possible(&from.end, &mut actions);
            }
            let is_news = matches!(action, Action::Learn { .. } | Action::Retire { .. });
            match (actions.contains(action), is_news) {
                (true, _) => from.then(self, *action),
                // It has heard of it for another reason.
                (false, true) => Some(from),
                (false, false) => None,
            }
        })
    }
}

/// Is a replica the same to everybody who asks?
fn is_same(last: &Column, next: &Column) -> bool {
    last.seat == next.seat && holds_the_same(last, next)
}

/// The same, but for what it knows of layouts: who asks may have told it.
fn holds_the_same(last: &Column, next: &Column) -> bool {
    last.floor == next.floor && last.rows == next.rows && last.late == next.late
}

/// What states are told apart by.
pub fn digest(state: &State) -> u64 {
    let mut hasher = DefaultHasher::new();
    state.hash(&mut hasher);
    hasher.finish()
}
