//! Stateright's Explorer, with readable steps, short states and sequence diagrams for any [`Replayable`] world.
//!
//! States are trait objects, so that the Explorer's server and checker are compiled once instead of for each world.

use std::any::Any;
use std::fmt::{self, Debug, Formatter};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use stateright::{Expectation, Model, Path, Property};

use super::svg::Picture;
use super::walk::{Replayable, walk};
use crate::search::erased::{Indexed, expectations, indexed_properties};
use crate::search::packed::Packed;

/// A state of any world. An action is identified by its index among those that the state enables.
trait AnyState: Any + Send + Sync {
    fn action_count(&self) -> usize;
    fn next(&self, action: usize) -> Option<State>;
    fn describe(&self, action: usize) -> String;
    fn holds(&self, property: usize) -> bool;
    fn is_within_boundary(&self) -> bool;
    fn table(&self) -> String;
    /// Draws the path that starts in this state.
    fn svg(&self, steps: &[&Step]) -> Option<String>;
    fn pack(&self, packed: &mut Packed);
    fn equals(&self, other: &dyn Any) -> bool;
}

struct Typed<W: Model> {
    world: Arc<W>,
    properties: Arc<Vec<Property<W>>>,
    state: W::State,
}

/// A world as the Explorer shows it.
struct Explored {
    starts: Vec<State>,
    properties: Vec<(Expectation, &'static str)>,
}

/// A state that is printed as its table.
#[derive(Clone)]
struct State(Arc<dyn AnyState>);

/// An action, and the state in which it is taken.
#[derive(Clone, PartialEq)]
struct Step {
    last: State,
    action: usize,
}

/// Serves the Explorer for a world until the process is interrupted.
pub(crate) fn serve<W>(world: W, address: &str)
where
    W: Replayable<State: Hash + Send + Sync> + Send + Sync + 'static,
{
    let properties = Arc::new(world.properties());
    let world = Arc::new(world);
    let mut explored = Explored { starts: Vec::new(), properties: expectations(&properties) };
    for state in world.init_states() {
        explored.starts.push(State(Arc::new(Typed { world: world.clone(), properties: properties.clone(), state })));
    }
    explored.checker().serve(address);
}

impl<W: Model> Typed<W> {
    fn actions(&self) -> Vec<W::Action> {
        let mut actions = Vec::new();
        self.world.actions(&self.state, &mut actions);
        actions
    }
}

impl<W: Replayable<State: Hash + Send + Sync> + Send + Sync + 'static> AnyState for Typed<W> {
    fn action_count(&self) -> usize {
        self.actions().len()
    }

    fn next(&self, action: usize) -> Option<State> {
        Some(State(Arc::new(Typed {
            state: self.world.next_state(&self.state, self.actions()[action])?,
            world: self.world.clone(),
            properties: self.properties.clone(),
        })))
    }

    fn describe(&self, action: usize) -> String {
        let names = self.world.names();
        self.world.step(&self.state, self.actions()[action], &names).0
    }

    fn holds(&self, property: usize) -> bool {
        (self.properties[property].condition)(&self.world, &self.state)
    }

    fn is_within_boundary(&self) -> bool {
        self.world.within_boundary(&self.state)
    }

    fn table(&self) -> String {
        self.world.table(&self.state, &self.world.names()).to_string()
    }

    fn svg(&self, steps: &[&Step]) -> Option<String> {
        let mut actions = Vec::new();
        for step in steps {
            let last: &dyn Any = &*step.last.0;
            actions.push(last.downcast_ref::<Self>()?.actions()[step.action]);
        }
        let walk = walk(&*self.world, String::new(), self.state.clone(), &actions).ok()?;
        // The Explorer prints the state below the diagram.
        let diagram = &walk.diagram;
        let state = None;
        Some(Picture { diagram, state }.to_string())
    }

    fn pack(&self, packed: &mut Packed) {
        self.state.hash(packed);
    }

    fn equals(&self, other: &dyn Any) -> bool {
        let other = other.downcast_ref::<Self>();
        other.is_some_and(|other| other.state == self.state)
    }
}

impl Model for Explored {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        self.starts.clone()
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        steps.extend((0..state.0.action_count()).map(|action| Step { last: state.clone(), action }));
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        last.0.next(step.action)
    }

    fn within_boundary(&self, state: &State) -> bool {
        state.0.is_within_boundary()
    }

    fn as_svg(&self, path: Path<State, Step>) -> Option<String> {
        let path = path.into_vec();
        let steps = Vec::from_iter(path.iter().filter_map(|(_, step)| step.as_ref()));
        let (State(start), _) = path.first()?;
        start.svg(&steps)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        indexed_properties(&self.properties)
    }
}

impl Indexed for Explored {
    fn holds(&self, property: usize, state: &State) -> bool {
        state.0.holds(property)
    }
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        self.0.equals(&*other.0)
    }
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let mut packed = Packed::new();
        self.0.pack(&mut packed);
        packed.write_to(hasher);
    }
}

impl Debug for State {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.table())
    }
}

impl Debug for Step {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self.last.0.describe(self.action).lines().next().unwrap_or_default())
    }
}
