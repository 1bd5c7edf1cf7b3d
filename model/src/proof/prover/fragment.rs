//! Checks that all queries are decidable.
//!
//! The sorts form a graph. A function adds edges from the sorts of its arguments to that of its result, and an
//! existential quantifier adds edges from the sorts of the enclosing universal quantifiers to its own. If this graph
//! has no cycle, the queries are in stratified EPR (Padon et al., *Paxos Made EPR*, OOPSLA 2017).

use std::collections::BTreeSet;

use crate::proof::logic::{Formula, Sort, System};

/// The edges of the graph of sorts.
type Edges = BTreeSet<(Sort, Sort)>;

/// The edges that lie on a cycle. There are none if the system is decidable.
pub(super) fn cycles(system: &System) -> Vec<(Sort, Sort)> {
    let mut edges = Edges::new();
    for symbol in &system.symbols {
        edges.extend(symbol.arguments.iter().map(|argument| (*argument, symbol.result)));
    }
    let named = system.axioms.iter().chain(system.facts());
    let guards = system.actions.iter().flat_map(|action| &action.guards);
    let lets = system.actions.iter().flat_map(|action| &action.lets);
    for assumed in named.chain(guards).map(|named| &named.formula).chain(lets) {
        add_alternations(&mut edges, assumed, true, &[]);
    }
    for goal in system.facts() {
        add_alternations(&mut edges, &goal.formula, false, &[]);
    }
    let mut reachable = edges.clone();
    for via in Sort::DOMAINS {
        for (from, to) in Sort::DOMAINS.into_iter().flat_map(|a| Sort::DOMAINS.map(|b| (a, b))) {
            if reachable.contains(&(from, via)) && reachable.contains(&(via, to)) {
                reachable.insert((from, to));
            }
        }
    }
    let is_cyclic = |(from, to): &(Sort, Sort)| reachable.contains(&(*to, *from));
    edges.into_iter().filter(is_cyclic).collect()
}

/// Adds an edge for each existential quantifier below a universal one. `universal` lists the sorts of the enclosing
/// universal quantifiers, and `positive` is false under a negation.
fn add_alternations(edges: &mut Edges, formula: &Formula, positive: bool, universal: &[Sort]) {
    let mut universal = universal.to_vec();
    let sorts = formula.bound().iter().map(|variable| variable.sort());
    if matches!(formula, Formula::Forall(..)) == positive {
        universal.extend(sorts);
    } else {
        edges.extend(sorts.flat_map(|to| universal.iter().map(move |from| (*from, to))));
    }
    for (index, operand) in formula.operands().iter().enumerate() {
        let polarities: &[bool] = match formula {
            Formula::Not(_) => &[!positive],
            Formula::Implies(_) => &[positive == (index == 1)],
            Formula::And(_) | Formula::Or(_) | Formula::Forall(..) | Formula::Exists(..) => &[positive],
            Formula::Equal(_) | Formula::Choice(_) | Formula::AtMost(..) | Formula::Apply(..) => &[true, false],
            Formula::Literal(_) | Formula::Variable(_) => &[],
        };
        for polarity in polarities {
            add_alternations(edges, operand, *polarity, &universal);
        }
    }
}
