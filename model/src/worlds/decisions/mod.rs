//! Decisions that are built on linearizable rows, such as the expiry of a version or the abort of an upload.
//!
//! Other worlds show that each operation on a row or on a versioned key is atomic. Here, such an operation is therefore
//! one step, and the search covers every order of the steps of several actors. Each [`Topic`] is a small system around
//! the functions of `trellis-spec` that make its decisions.
//!
//! A script has one letter for each actor. A prefix that ends with `:` describes the initial state. The module of each
//! topic defines its letters, and `docs/design/claims.md` states the claims.

mod adoptions;
mod backup;
mod caches;
mod completion;
mod emptiness;
mod full_items;
mod grace;
mod handover;
mod healing_guards;
mod healing_timers;
mod idle;
mod jumped_clock;
mod key;
mod lifecycle;
mod lost_rows;
mod lost_values;
mod marked_block;
mod markers;
mod modes;
mod page_settling;
mod pages;
mod parts;
mod resumed;
mod retention;
mod tenures;
mod unreferenced;
mod unused_parts;
mod upkeep;

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::flaw::Flaw;

use super::rules::select_rules;
use crate::story::elements::{Event, Party};
use crate::story::narrated::{Lifeline, Narrated};

/// The stored state and the actors of one topic.
trait System {
    /// The properties that no step may violate. There are at most eight.
    const INVARIANTS: &[&str];
    /// The situations that every size must reach. There are at most four.
    const WITNESSES: &[&str];

    fn new(initial: &str, actors: usize) -> Self;

    /// The name of the actor with this letter, and the number of alternatives in each of its steps.
    fn role(letter: char) -> (&'static str, usize);

    /// Takes a step, and describes it. Returns `None` if the step is impossible.
    fn step(&mut self, letter: char, action: Action, findings: &mut Findings) -> Option<&'static str>;

    /// Describes the stored state.
    fn facts(&self) -> Vec<String>;
}

/// The first invariant that the last step violated, and the first required situation that it reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Findings {
    violated: Option<&'static str>,
    witnessed: Option<&'static str>,
}

impl Findings {
    fn require(&mut self, invariant: &'static str, holds: bool) {
        self.violated = self.violated.or((!holds).then_some(invariant));
    }

    fn witness(&mut self, situation: &'static str, is_reached: bool) {
        self.witnessed = self.witnessed.or(is_reached.then_some(situation));
    }
}

/// Defines [`Topic`], and the state that holds the [`System`] of any topic.
macro_rules! topics {
    ($($(#[doc = $doc:literal])+ $topic:ident: $system:ty,)+) => {
        /// The subject of a world.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Topic {
            $($(#[doc = $doc])+ $topic,)+
        }

        #[derive(Clone, Debug, PartialEq, Eq, Hash)]
        enum AnySystem {
            $($topic($system),)+
        }

        impl Topic {
            fn initial(self, initial: &str, actors: usize) -> AnySystem {
                match self {
                    $(Topic::$topic => AnySystem::$topic(<$system>::new(initial, actors)),)+
                }
            }

            fn role(self, letter: char) -> (&'static str, usize) {
                match self {
                    $(Topic::$topic => <$system>::role(letter),)+
                }
            }

            fn invariants(self) -> &'static [&'static str] {
                match self {
                    $(Topic::$topic => <$system>::INVARIANTS,)+
                }
            }

            fn witnesses(self) -> &'static [&'static str] {
                match self {
                    $(Topic::$topic => <$system>::WITNESSES,)+
                }
            }
        }

        impl AnySystem {
            fn step(&mut self, letter: char, action: Action, findings: &mut Findings) -> Option<&'static str> {
                match self {
                    $(AnySystem::$topic(system) => system.step(letter, action, findings),)+
                }
            }

            fn facts(&self) -> Vec<String> {
                match self {
                    $(AnySystem::$topic(system) => system.facts(),)+
                }
            }
        }
    };
}

topics! {
    /// Lifecycle rules on a versioned key.
    Lifecycle: lifecycle::Key,
    /// The deletion of a bucket that can get versions and K2V items.
    Emptiness: emptiness::Bucket,
    /// The completion and the abort of a multipart upload.
    Completion: completion::Rows,
    /// The expiry of an idle upload.
    IdleUpload: idle::Upload,
    /// The order of the parts that have one part number.
    Parts: parts::Parts,
    /// The grace period of blocks and manifest pages.
    Grace: grace::Node,
    /// The choice of a read mode.
    ReadModes: modes::Site,
    /// Listings across the keys of a versioned bucket.
    Pages: pages::Replicas,
    /// The nodes that hold a partition in a sequence of layouts.
    Tenures: tenures::Cluster,
    /// The repair and the purge of one row on one replica.
    Upkeep: upkeep::Replica,
    /// The timing of automatic layouts.
    HealingTimers: healing_timers::Cluster,
    /// The placement of automatic layouts.
    HealingGuards: healing_guards::Cluster,
    /// The detection of a snapshot that includes memory.
    Resumed: resumed::Pair,
    /// The loss of a corrupt row.
    LostRows: lost_rows::Row,
    /// The sync of a K2V value with corrupt copies.
    LostValues: lost_values::Sources,
    /// Backups and prunes of one repository.
    Backup: backup::Repository,
    /// The snapshots that the prunes of a backup keep.
    Retention: retention::History,
    /// A former owner's decision about a row or a block.
    Handover: handover::Owners,
    /// The deletion of a block that has no reference on one node.
    MarkedBlock: marked_block::Cluster,
    /// The collection of a part that a completed upload does not use.
    UnusedParts: unused_parts::Rows,
    /// A block file whose reference a forced layout has lost.
    Unreferenced: unreferenced::Cluster,
    /// The grace period on a node whose clock jumps.
    JumpedClock: jumped_clock::Node,
    /// A new owner that settles the rows of a page concurrently.
    PageSettling: page_settling::Transition,
    /// The K2V items that a replica without free space imports.
    FullItems: full_items::Pair,
    /// The expiry and the renewal of a range poll's marker.
    Markers: markers::Range,
    /// A restored node and a peer, which learn of adoptions in any order.
    Adoptions: adoptions::Pair,
    /// The revocation of a cached permission.
    Caches: caches::Node,
}

/// A topic, a script, and the guard that is missing, if any.
#[derive(Clone, Debug)]
pub struct DecisionWorld {
    topic: Topic,
    initial: String,
    actors: Vec<char>,
    missing_guard: Option<Flaw>,
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    system: AnySystem,
    findings: Findings,
}

/// The next step of an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Action {
    /// The position of the actor in the script.
    actor: usize,
    /// The alternative that the actor takes.
    choice: usize,
}

impl DecisionWorld {
    pub(crate) fn new(topic: Topic, script: &str, missing_guard: Option<Flaw>) -> Self {
        let (initial, actors) = script.split_once(':').unwrap_or(("", script));
        DecisionWorld { topic, initial: initial.to_owned(), actors: actors.chars().collect(), missing_guard }
    }

    fn step(&self, last: &State, action: Action) -> Option<(State, &'static str)> {
        select_rules(self.missing_guard);
        let mut system = last.system.clone();
        let mut findings = Findings::default();
        let description = system.step(*self.actors.get(action.actor)?, action, &mut findings)?;
        Some((State { system, findings }, description))
    }

    fn holds<const INDEX: usize>(&self, state: &State) -> bool {
        state.findings.violated != Some(self.topic.invariants()[INDEX])
    }

    fn is_witnessed<const INDEX: usize>(&self, state: &State) -> bool {
        state.findings.witnessed == Some(self.topic.witnesses()[INDEX])
    }
}

impl Model for DecisionWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        select_rules(self.missing_guard);
        vec![State { system: self.topic.initial(&self.initial, self.actors.len()), findings: Findings::default() }]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Action>) {
        for (actor, letter) in self.actors.iter().enumerate() {
            let (_, choices) = self.topic.role(*letter);
            actions.extend((0..choices).map(|choice| Action { actor, choice }));
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let (next, _) = self.step(last, action)?;
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        // A property is a function pointer, so it cannot capture its name.
        type Condition = fn(&DecisionWorld, &State) -> bool;
        let invariants: [Condition; 8] = [
            Self::holds::<0>,
            Self::holds::<1>,
            Self::holds::<2>,
            Self::holds::<3>,
            Self::holds::<4>,
            Self::holds::<5>,
            Self::holds::<6>,
            Self::holds::<7>,
        ];
        let witnesses: [Condition; 4] =
            [Self::is_witnessed::<0>, Self::is_witnessed::<1>, Self::is_witnessed::<2>, Self::is_witnessed::<3>];
        let always = self.topic.invariants().iter().enumerate();
        let sometimes = self.topic.witnesses().iter().enumerate();
        let always = always.map(|(index, &name)| Property::always(name, invariants[index]));
        let sometimes = sometimes.map(|(index, &name)| Property::sometimes(name, witnesses[index]));
        always.chain(sometimes).collect()
    }
}

const CLUSTER: Party = Party::Node('C');

impl Narrated for DecisionWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let actor = |(index, letter): (usize, &char)| {
            Lifeline::new(Party::client(index), format!("{} {index}", self.topic.role(*letter).0))
        };
        let cluster = Lifeline::new(CLUSTER, "cluster").with_facts(state.system.facts());
        self.actors.iter().enumerate().map(actor).chain([cluster]).collect()
    }

    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        let message = |(_, description): (State, &str)| Party::client(action.actor).sends(CLUSTER, description);
        self.step(last, action).map(message).into_iter().collect()
    }
}
