//! The queries that make up a proof.

use super::smt::{Bounds, Query};
use crate::proof::logic::{Action, Formula, Named, System};

/// A query that must be unsatisfiable.
pub(super) struct Obligation<'a> {
    pub(super) name: String,
    pub(super) query: Query<'a>,
}

/// Returns the obligations of a system: the invariants hold initially, every action preserves them, and they imply the
/// lemmas and theorems.
pub(super) fn all(system: &System) -> Vec<Obligation<'_>> {
    let mut obligations = Vec::new();
    let mut add = |name, query| obligations.push(Obligation { name, query });
    for invariant in &system.invariants {
        let query = Query { updates: &system.initial, ..implication(system, Vec::new(), vec![&invariant.formula]) };
        add(format!("{} holds initially", invariant.name), query);
    }
    for action in &system.actions {
        for invariant in system.invariants.iter().filter(|invariant| action.affects(&invariant.formula)) {
            let key = format!("{} {}", action.name, invariant.name);
            let usable = system.invariants.iter().chain(&system.lemmas);
            let mut assumptions = vec![&invariant.formula];
            assumptions.extend(premises(system, &key, usable.filter(|fact| fact.name != invariant.name)));
            let query = step(system, action, None, assumptions, vec![&invariant.formula]);
            add(format!("{} preserves {}", action.name, invariant.name), query);
        }
    }
    for (index, fact) in system.facts().enumerate().skip(system.invariants.len()) {
        let assumptions = premises(system, &fact.name, system.facts().take(index));
        let query = implication(system, assumptions, vec![&fact.formula]);
        add(format!("the invariants imply {}", fact.name), query);
    }
    obligations
}

/// A query that is satisfiable if, without this guard, the action can break an invariant within the bounds.
pub(super) fn without_guard<'a>(system: &'a System, action: &'a Action, guard: &str, bounds: Bounds) -> Query<'a> {
    let invariants = || system.invariants.iter().map(|invariant| &invariant.formula);
    let goals = invariants().filter(|invariant| action.affects(invariant)).collect();
    Query { bounds: Some(bounds), ..step(system, action, Some(guard), invariants().collect(), goals) }
}

/// A query that is satisfiable if the axioms of a system have a model within the bounds.
pub(super) fn satisfiable(system: &System, bounds: Bounds) -> Query<'_> {
    static FALSE: Formula = Formula::Literal(false);
    Query { bounds: Some(bounds), ..implication(system, Vec::new(), vec![&FALSE]) }
}

/// The usable facts, or those of them that a `using` line names.
fn premises<'a>(system: &'a System, obligation: &str, usable: impl Iterator<Item = &'a Named>) -> Vec<&'a Formula> {
    let named = system.premises.get(obligation);
    let selected = usable.filter(|fact| named.is_none_or(|named| named.contains(&fact.name)));
    selected.map(|fact| &fact.formula).collect()
}

fn step<'a>(
    system: &'a System,
    action: &'a Action,
    removed: Option<&str>,
    mut assumptions: Vec<&'a Formula>,
    goals: Vec<&'a Formula>,
) -> Query<'a> {
    let guards = action.guards.iter().filter(|guard| Some(&*guard.name) != removed);
    assumptions.extend(action.lets.iter().chain(guards.map(|guard| &guard.formula)));
    Query { parameters: &action.parameters, updates: &action.updates, ..implication(system, assumptions, goals) }
}

fn implication<'a>(system: &'a System, assumptions: Vec<&'a Formula>, goals: Vec<&'a Formula>) -> Query<'a> {
    Query { system, parameters: &[], assumptions, updates: &[], goals, bounds: None }
}
