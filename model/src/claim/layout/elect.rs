//! `elect`: each layout version has exactly one content. In a script, `ELECT` is a node that proposes the next layout.

use stateright::Property;

use trellis_spec::flaw::Flaw;

use crate::claim::{Claim, Mutant, Size, any_outcome};
use crate::operations::coordinator::Outcome;
use crate::worlds::rows::World;

pub(crate) fn claim() -> Claim {
    Claim {
        name: "elect",
        sentence: "Each layout version has exactly one content: one of several candidates is elected, and the others learn \
             which.",
        source: "Paxos (Lamport 2001)",
        sizes: vec![
            Size::small("ELECT|ELECT", "in every order of clocks", 91_592, candidates).took(2),
            Size::long_breadth_first("ELECT|ELECT;R", "in every order of clocks", candidates),
            Size::five_replicas("ELECT|ELECT|ELECT", "random walks", candidates),
        ],
        mutants: vec![Mutant::rule(
            Flaw::ElectionOverwrites,
            Size::breadth_first("ELECT|ELECT", "in every order of clocks", candidates),
        )],
    }
}

fn candidates(world: &mut World) {
    world.claims = vec![
        Property::sometimes("a candidate was elected", |_, state| {
            any_outcome(state, |outcome| *outcome == Outcome::Wrote)
        }),
        Property::sometimes("a candidate lost", |_, state| {
            any_outcome(state, |outcome| matches!(outcome, Outcome::Refused(_)))
        }),
    ];
}
