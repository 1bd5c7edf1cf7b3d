//! Any model behind trait objects, so that the checkers are compiled once instead of for each world.
//!
//! An [`Erased`] model has the same states as the original, and the same actions in the same order. A search therefore
//! gives the same counts and counterexamples. The worlds of rows and blocks do not use it, because their searches return
//! typed paths.

use std::any::Any;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use stateright::{Expectation, Model, Property};

use super::packed::Packed;

/// A model of any type.
#[derive(Clone)]
pub(super) struct Erased(Arc<dyn AnyModel>);

/// A state of an [`Erased`] model.
#[derive(Clone)]
pub(super) struct State(Arc<dyn AnyState>);

/// One of the actions that a state enables.
#[derive(Clone)]
pub(super) struct Step {
    enabled: Arc<dyn Any + Send + Sync>,
    index: usize,
}

/// A model that evaluates its properties by their index.
pub(crate) trait Indexed: Model {
    /// Returns whether the condition of a property holds in `state`.
    fn holds(&self, property: usize, state: &Self::State) -> bool;
}

trait AnyModel: Send + Sync {
    fn init_states(&self) -> Vec<State>;
    fn actions(&self, state: &State, steps: &mut Vec<Step>);
    fn next_state(&self, last: &State, step: &Step) -> Option<State>;
    fn within_boundary(&self, state: &State) -> bool;
    fn expectations(&self) -> Vec<(Expectation, &'static str)>;
    fn holds(&self, property: usize, state: &State) -> bool;
}

trait AnyState: Any + Send + Sync {
    fn pack(&self, packed: &mut Packed);
    fn equals(&self, other: &dyn Any) -> bool;
}

struct Typed<M: Model> {
    model: M,
    properties: Vec<Property<M>>,
}

/// The expectation and the name of each property.
pub(crate) fn expectations<M: Model>(properties: &[Property<M>]) -> Vec<(Expectation, &'static str)> {
    let properties = properties.iter();
    properties.map(|property| (property.expectation.clone(), property.name)).collect()
}

/// Builds properties with these expectations and names, whose conditions call [`Indexed::holds`].
pub(crate) fn indexed_properties<M: Indexed>(expectations: &[(Expectation, &'static str)]) -> Vec<Property<M>> {
    // Stateright's conditions are function pointers, which cannot capture an index.
    macro_rules! conditions {
        ($($index:literal)+) => {
            [$((|model, state| model.holds($index, state)) as fn(&M, &M::State) -> bool),+]
        };
    }
    let conditions = conditions![0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23];
    assert!(expectations.len() <= conditions.len(), "too many properties");
    let property = |((expectation, name), condition)| Property { expectation, name, condition };
    expectations.iter().cloned().zip(conditions).map(property).collect()
}

impl Erased {
    pub(super) fn new<M>(model: M) -> Self
    where
        M: Model + Send + Sync + 'static,
        M::State: PartialEq + Hash + Send + Sync,
        M::Action: Clone + Send + Sync,
    {
        let properties = model.properties();
        Erased(Arc::new(Typed { model, properties }))
    }
}

impl State {
    fn typed<S: 'static>(&self) -> &S {
        let state: &dyn Any = &*self.0;
        state.downcast_ref().expect("the state belongs to this model")
    }
}

impl Step {
    /// The action of the original model, whose type of action is `A`.
    pub(super) fn typed<A: Clone + 'static>(&self) -> A {
        let enabled: &Vec<A> = self.enabled.downcast_ref().expect("the step belongs to this model");
        enabled[self.index].clone()
    }
}

impl Model for Erased {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        self.0.init_states()
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        self.0.actions(state, steps);
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        self.0.next_state(last, &step)
    }

    fn within_boundary(&self, state: &State) -> bool {
        self.0.within_boundary(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        indexed_properties(&self.0.expectations())
    }
}

impl Indexed for Erased {
    fn holds(&self, property: usize, state: &State) -> bool {
        self.0.holds(property, state)
    }
}

impl<M> AnyModel for Typed<M>
where
    M: Model + Send + Sync + 'static,
    M::State: PartialEq + Hash + Send + Sync,
    M::Action: Clone + Send + Sync,
{
    fn init_states(&self) -> Vec<State> {
        let mut states = Vec::new();
        for state in self.model.init_states() {
            states.push(State(Arc::new(state)));
        }
        states
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        let mut enabled = Vec::new();
        self.model.actions(state.typed(), &mut enabled);
        let count = enabled.len();
        add_steps(Arc::new(enabled), count, steps);
    }

    fn next_state(&self, last: &State, step: &Step) -> Option<State> {
        Some(State(Arc::new(self.model.next_state(last.typed(), step.typed())?)))
    }

    fn within_boundary(&self, state: &State) -> bool {
        self.model.within_boundary(state.typed())
    }

    fn expectations(&self) -> Vec<(Expectation, &'static str)> {
        expectations(&self.properties)
    }

    fn holds(&self, property: usize, state: &State) -> bool {
        (self.properties[property].condition)(&self.model, state.typed())
    }
}

fn add_steps(enabled: Arc<dyn Any + Send + Sync>, count: usize, steps: &mut Vec<Step>) {
    steps.extend((0..count).map(|index| Step { enabled: enabled.clone(), index }));
}

impl<S: PartialEq + Hash + Send + Sync + 'static> AnyState for S {
    fn pack(&self, packed: &mut Packed) {
        self.hash(packed);
    }

    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref::<S>() == Some(self)
    }
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        (*self.0).equals(&*other.0)
    }
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let mut packed = Packed::new();
        (*self.0).pack(&mut packed);
        packed.write_to(hasher);
    }
}

/// The checkers compare only steps that are taken in the same state.
impl PartialEq for Step {
    fn eq(&self, other: &Self) -> bool {
        self.index == other.index
    }
}
