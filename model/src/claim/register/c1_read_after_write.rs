//! C1: a read returns the last acknowledged write or a later one.
//!
//! [`crate::operations::script`] explains the scripts. "Strict" and "available" are the two [`WriteMode`]s of plain
//! writes. [C3](super::c3_unconditional) checks the writes of clients, and implies this claim for them.

use stateright::Property;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use crate::claim::{Claim, Mutant, Size, any_outcome};
use crate::operations::coordinator::Outcome;
use crate::worlds::rows::{Witness, World};

pub(crate) fn claim() -> Claim {
    Claim {
        name: "C1",
        sentence: "A read that starts after a write was acknowledged returns that write or a later one.",
        source: "Attiya, Bar-Noy, Dolev 1995; stamps as in Lynch, Shvartsman 2002",
        sizes: vec![
            Size::small("W|R", "strict", 128, strict).took(0),
            Size::small("W|W|R", "strict", 96_592, strict).took(1),
            Size::small("W;R|W", "strict", 11_400, strict).took(0),
            Size::small("W;R|W", "available", 86_184, available).took(1),
            Size::large("W|W|R", "available", 1_424_448, available),
            Size::large("W;R|W;R", "strict", 453_052, strict).took(7),
            Size::large("W;R|W;R", "available", 6_740_996, available),
            Size::five_replicas("W|W|RR", "available", available),
        ],
        mutants: vec![
            Mutant::rule(Flaw::WriteBelowQuorum, Size::breadth_first("W|R", "strict", strict)),
            Mutant::rule(Flaw::ReadBelowQuorum, Size::breadth_first("W|R", "strict", strict)),
        ],
    }
}

fn strict(world: &mut World) {
    available(world);
    world.mode = WriteMode::Strict;
}

fn available(world: &mut World) {
    world.witness = Witness::AfterWrites;
    world.claims = vec![Property::sometimes("a read found a write", |_, state| {
        any_outcome(state, |outcome| matches!(outcome, Outcome::Found(Some(_))))
    })];
}
