//! Stateright's Explorer, with readable steps, short states and sequence diagrams for any [`Replayable`] world.
//!
//! The Explorer prints states and actions with `Debug`. Describing either needs the world, so both are wrapped.

use std::fmt::{self, Debug, Formatter};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use stateright::{Model, Path, Property};

use super::svg::Picture;
use super::walk::{Replayable, walk};

/// A world as the Explorer shows it.
struct Explored<W: Model> {
    world: Arc<W>,
    properties: Vec<Property<W>>,
}

/// A state that is printed as its table.
struct State<W: Model> {
    world: Arc<W>,
    inner: Arc<W::State>,
}

/// An action, and the state in which it is taken.
struct Step<W: Model> {
    last: State<W>,
    action: W::Action,
}

/// Serves the Explorer for a world until the process is interrupted.
pub(crate) fn serve<W>(world: W, address: &str)
where
    W: Replayable + Send + Sync + 'static,
    W::State: Hash + Send + Sync,
    W::Action: Debug + Send + Sync,
{
    let properties = world.properties();
    let world = Arc::new(world);
    Explored { world, properties }.checker().serve(address);
}

impl<W: Replayable> Explored<W> {
    fn wrap(&self, state: W::State) -> State<W> {
        State {
            world: self.world.clone(),
            inner: Arc::new(state),
        }
    }

    /// Evaluates the world's property number `INDEX`. The index is a const parameter because stateright's conditions
    /// are function pointers, which cannot capture it.
    fn holds<const INDEX: usize>(&self, state: &State<W>) -> bool {
        (self.properties[INDEX].condition)(&self.world, &state.inner)
    }
}

impl<W: Replayable> Model for Explored<W> {
    type State = State<W>;
    type Action = Step<W>;

    fn init_states(&self) -> Vec<State<W>> {
        let starts = self.world.init_states().into_iter();
        starts.map(|state| self.wrap(state)).collect()
    }

    fn actions(&self, state: &State<W>, steps: &mut Vec<Step<W>>) {
        let mut actions = Vec::new();
        self.world.actions(&state.inner, &mut actions);
        steps.extend(actions.into_iter().map(|action| Step {
            last: state.clone(),
            action,
        }));
    }

    fn next_state(&self, last: &State<W>, step: Step<W>) -> Option<State<W>> {
        Some(self.wrap(self.world.next_state(&last.inner, step.action)?))
    }

    fn within_boundary(&self, state: &State<W>) -> bool {
        self.world.within_boundary(&state.inner)
    }

    fn format_action(&self, step: &Step<W>) -> String {
        let (text, ..) = self.world.step(&step.last.inner, step.action, &self.world.names());
        text.lines().next().unwrap_or_default().to_owned()
    }

    fn as_svg(&self, path: Path<State<W>, Step<W>>) -> Option<String> {
        let path = path.into_vec();
        let start = W::State::clone(&path.first()?.0.inner);
        let steps = path.iter().filter_map(|(_, step)| Some(step.as_ref()?.action));
        let walk = walk(&*self.world, String::new(), start, &Vec::from_iter(steps)).ok()?;
        // The Explorer prints the state below the diagram.
        let (diagram, state) = (&walk.diagram, None);
        Some(Picture { diagram, state }.to_string())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        macro_rules! conditions {
            ($($index:literal)+) => {
                [$(Self::holds::<$index> as fn(&Self, &State<W>) -> bool),+]
            };
        }
        let conditions = conditions![0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23];
        assert!(self.properties.len() <= conditions.len(), "too many properties");
        let wrap = |(property, condition): (&Property<W>, _)| Property {
            expectation: property.expectation.clone(),
            name: property.name,
            condition,
        };
        self.properties.iter().zip(conditions).map(wrap).collect()
    }
}

impl<W: Model> Clone for State<W> {
    fn clone(&self) -> Self {
        State {
            world: self.world.clone(),
            inner: self.inner.clone(),
        }
    }
}

impl<W: Replayable> PartialEq for State<W> {
    fn eq(&self, other: &Self) -> bool {
        *self.inner == *other.inner
    }
}

impl<W: Model<State: Hash>> Hash for State<W> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.inner.hash(hasher);
    }
}

impl<W: Replayable> Debug for State<W> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.world.table(&self.inner, &self.world.names()))
    }
}

impl<W: Replayable> Clone for Step<W> {
    fn clone(&self) -> Self {
        Step {
            last: self.last.clone(),
            action: self.action,
        }
    }
}

impl<W: Replayable> PartialEq for Step<W> {
    fn eq(&self, other: &Self) -> bool {
        self.action == other.action
    }
}

impl<W: Model<Action: Debug>> Debug for Step<W> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.action.fmt(f)
    }
}
