//! Explores a [world of rows](crate::worlds::rows), and carries an abstract execution along each path.
//!
//! The abstract state contains history that a world discards, so it is not part of a state's fingerprint. The
//! breadth-first search therefore checks each transition under one history, and random walks add other histories.

use std::collections::{BTreeSet, HashSet, VecDeque};

use stateright::Model;

use super::execution::{Checked, Execution, Violation};
use super::mapping::{Mapping, Transition};
use super::once::{self, OnceMapping};
use super::premises::Premises;
use crate::operations::script::Kind;
use crate::operations::value::Key;
use crate::proof::logic::System;
use crate::search::check::Rng;
use crate::story::walk::{Walk, walk};
use crate::worlds::rows::search::{LONGEST_WALK, choose};
use crate::worlds::rows::{Action, Collection, DiskLoss, Disks, State, Verdict, World, digest};

/// How much of a world is explored.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The number of nearest states whose transitions are all checked.
    pub states: usize,
    /// The number of random walks.
    pub walks: usize,
    /// The number of walks at whose end the axioms, invariants and theorems are evaluated as well. They are proved, so
    /// this checks that the evaluator and the solvers read the file in the same way.
    pub audits: usize,
}

/// The result of checking a world.
#[derive(Debug, Default)]
pub struct Report {
    /// The number of states whose transitions were all checked.
    pub states: usize,
    /// Whether those are all reachable states.
    pub complete: bool,
    /// The number of transitions that were checked, including those of the walks.
    pub transitions: usize,
    /// The abstract actions that occurred.
    pub actions: BTreeSet<String>,
    /// The first violation.
    pub counterexample: Option<Counterexample>,
}

/// A path whose last transition the abstract system does not allow.
#[derive(Debug)]
pub struct Counterexample {
    /// The reason.
    pub violation: Violation,
    /// The path, as a transcript and as a sequence diagram.
    pub walk: Walk<Verdict>,
}

/// A path from an initial state, including the world's *prelude*: the fixed steps that run before the search starts.
#[derive(Clone)]
struct Path<'a> {
    start: usize,
    actions: Vec<Action>,
    state: State,
    /// The node in each column (replica slot) of the state. It changes when symmetry reduction sorts the columns.
    nodes: Vec<u64>,
    /// One abstract execution for each row.
    mappings: Vec<AnyMapping<'a>>,
}

/// The mapping to `trellis.sys` or to `once.sys`.
#[derive(Clone)]
enum AnyMapping<'a> {
    Register(Mapping<'a>),
    Once(OnceMapping<'a>),
}

impl<'a> AnyMapping<'a> {
    fn new(system: &'a System, world: &World, initial: &State, key: Key) -> Checked<Self> {
        if once::is_about_once(system) {
            Ok(AnyMapping::Once(OnceMapping::new(system, world, key)))
        } else {
            Mapping::new(system, world, initial, key).map(AnyMapping::Register)
        }
    }

    fn follow(&mut self, transition: &Transition<'_>) -> Checked {
        match self {
            AnyMapping::Register(mapping) => mapping.follow(transition),
            AnyMapping::Once(mapping) => mapping.follow(transition),
        }
    }

    fn execution(&self) -> &Execution<'a> {
        match self {
            AnyMapping::Register(mapping) => &mapping.execution,
            AnyMapping::Once(mapping) => &mapping.execution,
        }
    }
}

/// The exploration of one world.
struct Search<'a> {
    system: &'a System,
    title: &'a str,
    /// The world without its prelude.
    world: World,
    unsorted: World,
    report: Report,
    premises: &'a mut Premises,
}

/// Whether the proof of a system covers a world. It assumes durable, intact disks and elected layouts, and covers only
/// operations on single rows.
pub fn is_in_scope(system: &System, world: &World) -> bool {
    if once::is_about_once(system) && !once::covers(world) {
        return false;
    }
    let mut kinds = world.script.ops().iter().map(|script_op| script_op.kind);
    let is_on_rows = !kinds.any(|kind| matches!(kind, Kind::List | Kind::DropBucket | Kind::Elect));
    let has_intact_disks = world.disks == Disks::Immediate && world.disk_loss == DiskLoss::Never;
    is_on_rows && has_intact_disks && world.force.is_none()
}

/// Checks that the transitions of a world that [`is_in_scope`] are steps of the system.
///
/// Removes the premises that are true in one of the nearest states, or at the end of a walk.
pub fn check(system: &System, title: &str, world: &World, limits: Limits, premises: &mut Premises) -> Report {
    let prelude = world.prelude;
    let mut world = world.clone();
    world.prelude = &[];
    // To reduce the number of states, a world that never purges tombstones lets a new replica serve before it has the
    // purge watermarks. Real nodes wait for them, so this check must too.
    if world.has_transitions() && world.collection == Collection::Off {
        world.collection = Collection::On;
    }
    let mut search =
        Search { system, title, unsorted: world.clone().unsorted(), world, report: Report::default(), premises };
    if let Err(counterexample) = search.run(prelude, limits) {
        search.report.counterexample = Some(*counterexample);
    }
    search.report
}

type SearchResult<T = ()> = Result<T, Box<Counterexample>>;

impl<'a> Search<'a> {
    fn run(&mut self, prelude: &[Action], limits: Limits) -> SearchResult {
        let mut starts = Vec::new();
        for (start, state) in self.world.init_states().into_iter().enumerate() {
            let keys = (0..self.world.script.keys()).map(Key);
            let mappings = keys.map(|key| AnyMapping::new(self.system, &self.world, &state, key));
            let mappings = mappings.collect::<Checked<_>>();
            let mut path = Path {
                start,
                actions: Vec::new(),
                mappings: mappings.map_err(|violation| self.counterexample(start, &[], violation))?,
                nodes: (0..self.world.replicas.into()).collect(),
                state,
            };
            for action in prelude {
                self.extend(&mut path, *action)?;
            }
            starts.push(path);
        }
        self.breadth_first(&starts, limits.states)?;
        let mut rng = Rng(0);
        for number in 0..limits.walks {
            let mut path = starts[number % starts.len()].clone();
            for _ in 0..LONGEST_WALK {
                let Some(action) = choose(&mut rng, &self.enabled(&path)) else {
                    break;
                };
                self.extend(&mut path, action)?;
            }
            self.observe(&path);
            if number < limits.audits {
                self.audit(&path)?;
            }
        }
        Ok(())
    }

    fn breadth_first(&mut self, starts: &[Path<'a>], limit: usize) -> SearchResult {
        let mut seen: HashSet<u64> = starts.iter().map(|path| digest(&path.state)).collect();
        let mut queue: VecDeque<Path<'a>> = starts.iter().take(limit).cloned().collect();
        while let Some(path) = queue.pop_front() {
            for action in self.enabled(&path) {
                let mut next = path.clone();
                self.extend(&mut next, action)?;
                if seen.insert(digest(&next.state)) && seen.len() <= limit {
                    queue.push_back(next);
                }
            }
            self.observe(&path);
            self.report.states += 1;
        }
        self.report.complete = seen.len() <= limit;
        Ok(())
    }

    fn observe(&mut self, path: &Path<'_>) {
        (path.mappings.iter()).for_each(|mapping| self.premises.observe(mapping.execution()));
    }

    fn enabled(&self, path: &Path<'_>) -> Vec<Action> {
        let mut actions = Vec::new();
        self.world.actions(&path.state, &mut actions);
        actions
    }

    /// Takes a transition and its abstract steps.
    fn extend(&mut self, path: &mut Path<'a>, action: Action) -> SearchResult {
        let after = self.unsorted.next_state(&path.state, action);
        let mut after = after.expect("an enabled action has a next state");
        path.actions.push(action);
        self.report.transitions += 1;
        let transition =
            Transition { world: &self.unsorted, before: &path.state, action, after: &after, nodes: &path.nodes };
        for mapping in &mut path.mappings {
            let length = mapping.execution().run.length();
            let followed = mapping.follow(&transition);
            followed.map_err(|violation| self.counterexample(path.start, &path.actions, violation))?;
            let run = &mapping.execution().run;
            for name in run.actions().take(run.length() - length) {
                if !self.report.actions.contains(name) {
                    self.report.actions.insert(name.to_owned());
                }
            }
        }
        if self.world.sorted {
            let mut columns: Vec<_> = after.columns.drain(..).zip(path.nodes.drain(..)).collect();
            columns.sort_by(|(left, _), (right, _)| left.cmp(right));
            (after.columns, path.nodes) = columns.into_iter().unzip();
        }
        path.state = after;
        Ok(())
    }

    fn audit(&self, path: &Path<'_>) -> SearchResult {
        for execution in path.mappings.iter().map(AnyMapping::execution) {
            let mut facts = self.system.axioms.iter().chain(self.system.facts());
            if let Some(fact) = facts.find(|fact| !execution.run.holds(&execution.instance, &fact.formula)) {
                let violation = Violation { rule: fact.name.clone(), detail: "the last state".to_owned() };
                return Err(self.counterexample(path.start, &path.actions, violation));
            }
        }
        Ok(())
    }

    fn counterexample(&self, start: usize, actions: &[Action], violation: Violation) -> Box<Counterexample> {
        let start = self.world.init_states().swap_remove(start);
        let walk = walk(&self.world, self.title.to_owned(), start, actions);
        let mut walk = walk.expect("the search has taken this path");
        walk.diagram.conclude(format!("the last step violates {violation}"));
        Box::new(Counterexample { violation, walk })
    }
}
