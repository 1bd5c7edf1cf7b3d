//! A second, deliberately small search engine, which visits every state of a model breadth first.
//!
//! A verified claim is only as trustworthy as the checker. This engine shares nothing with stateright's checkers except
//! the [`Model`] trait, and reports the same counts, so that the two can be compared:
//!
//! - *Unique states* are compared by value. The hash only locates candidates, and collisions are counted in
//!   [`Found::alike`]. Stateright identifies a state by a 64-bit hash. If it finds fewer states, the hash omits part of
//!   the state; if it finds more, equal states have different hashes.
//! - *Transitions* are actions that lead to a state, including a known one. Stateright's `state_count` is the number of
//!   transitions plus the number of initial states.
//! - *Depth* is the number of states on the longest of the shortest paths. A depth-first search takes longer paths and
//!   reports a greater depth, but all other counts must match.
//!
//! Symmetry and other reductions do not cause differences, because they are part of a world's `next_state` and apply to
//! both engines. The counts do differ if a property is violated. This engine stops at the first violation, whereas
//! stateright finishes a block of states and reports the last violation in it. Its counterexample can therefore be
//! longer, but never shorter.
//!
//! *Eventually* properties are not checked; no world has any.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use stateright::{Expectation, Model, Property};

/// The result of a search.
#[derive(Clone, Debug)]
pub struct Found<S, A> {
    /// The number of initial states, counting repeats.
    pub starts: usize,
    /// The number of distinct states.
    pub unique: usize,
    /// The number of actions that led to a new or a known state.
    pub transitions: usize,
    /// The number of states on the longest path explored.
    pub depth: usize,
    /// The number of distinct states whose hash collides with that of an earlier state.
    pub alike: usize,
    /// Whether every reachable state was checked.
    pub complete: bool,
    /// The `sometimes` properties that held in no checked state.
    pub never: Vec<&'static str>,
    /// The first violation in breadth-first order.
    pub violation: Option<Violation<S, A>>,
}

/// A shortest path to a state that violates a property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation<S, A> {
    /// The name of the violated property.
    pub property: &'static str,
    /// The initial state.
    pub start: S,
    /// The actions that lead to the violation.
    pub actions: Vec<A>,
}

/// Checks up to `max_states` states breadth first, and stops at the first one that violates an `always` property.
pub fn search<M>(model: &M, max_states: usize) -> Found<M::State, M::Action>
where
    M: Model,
    M::State: Clone + PartialEq + Hash,
    M::Action: Clone,
{
    let properties = model.properties();
    let mut has_held = vec![false; properties.len()];
    let mut visited = Visited::default();
    model.init_states().into_iter().for_each(|state| {
        if model.within_boundary(&state) {
            visited.visit(state, None);
        }
    });
    let starts = visited.visits;
    let mut depth = 0;
    let mut violation = None;
    let mut next = 0;
    while violation.is_none() && next < visited.states.len().min(max_states) {
        depth = depth.max(visited.states[next].depth);
        match check_properties(model, &properties, &mut has_held, &visited.states[next].state) {
            Some(property) => violation = Some(visited.path_to(property, next)),
            None => visited.expand(model, next),
        }
        next += 1;
    }
    let unreached = properties.iter().zip(has_held).filter(|(_, has_held)| !has_held);
    Found {
        starts,
        unique: visited.states.len(),
        transitions: visited.visits - starts,
        depth,
        alike: visited.collisions,
        complete: violation.is_none() && next == visited.states.len(),
        never: unreached.map(|(property, _)| property.name).collect(),
        violation,
    }
}

/// Returns the first `always` property that `state` violates. Sets the entry in `has_held` of each property that holds.
fn check_properties<M: Model>(
    model: &M,
    properties: &[Property<M>],
    has_held: &mut [bool],
    state: &M::State,
) -> Option<&'static str> {
    for (property, has_held) in properties.iter().zip(has_held) {
        let holds = match property.expectation {
            // One example is enough for a `sometimes` property.
            Expectation::Sometimes if *has_held => continue,
            Expectation::Always | Expectation::Sometimes => (property.condition)(model, state),
            Expectation::Eventually => true,
        };
        *has_held |= holds;
        if property.expectation == Expectation::Always && !holds {
            return Some(property.name);
        }
    }
    None
}

/// The discovered states, in the order in which they are checked.
struct Visited<S, A> {
    states: Vec<VisitedState<S, A>>,
    /// The indices in `states` for each hash.
    by_hash: HashMap<u64, Vec<usize>>,
    visits: usize,
    collisions: usize,
}

struct VisitedState<S, A> {
    state: S,
    depth: usize,
    /// The index of the preceding state and the action taken there, or `None` for an initial state.
    parent: Option<(usize, A)>,
}

impl<S, A> Default for Visited<S, A> {
    fn default() -> Self {
        Visited { states: Vec::new(), by_hash: HashMap::new(), visits: 0, collisions: 0 }
    }
}

impl<S: Clone + PartialEq + Hash, A: Clone> Visited<S, A> {
    fn visit(&mut self, state: S, parent: Option<(usize, A)>) {
        self.visits += 1;
        let mut hasher = DefaultHasher::new();
        state.hash(&mut hasher);
        let by_hash = self.by_hash.entry(hasher.finish()).or_default();
        if by_hash.iter().any(|index| self.states[*index].state == state) {
            return;
        }
        self.collisions += usize::from(!by_hash.is_empty());
        by_hash.push(self.states.len());
        let parent_depth = parent.as_ref().map_or(0, |(index, _)| self.states[*index].depth);
        self.states.push(VisitedState { state, depth: parent_depth + 1, parent });
    }

    fn expand<M: Model<State = S, Action = A>>(&mut self, model: &M, index: usize) {
        let mut actions = Vec::new();
        model.actions(&self.states[index].state, &mut actions);
        for action in actions {
            let next = model.next_state(&self.states[index].state, action.clone());
            if let Some(next) = next.filter(|next| model.within_boundary(next)) {
                self.visit(next, Some((index, action)));
            }
        }
    }

    /// Returns the path on which the state at index `index` was first reached.
    fn path_to(&self, property: &'static str, mut index: usize) -> Violation<S, A> {
        let mut actions = Vec::new();
        while let Some((parent, action)) = &self.states[index].parent {
            actions.push(action.clone());
            index = *parent;
        }
        actions.reverse();
        Violation { property, start: self.states[index].state.clone(), actions }
    }
}
