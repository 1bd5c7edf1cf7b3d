//! `whole`: reads that fetch the body from only one replica never store or return a value without its body.
//!
//! [`crate::operations::script`] explains the scripts.

use stateright::Property;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use super::{Claim, Mutant, Size, any_outcome};
use crate::operations::coordinator::Outcome;
use crate::operations::value::Body;
use crate::worlds::rows::{Clocks, World};

pub(super) fn claim() -> Claim {
    Claim {
        name: "whole",
        sentence: "When one replica is queried for the body and the others only for metadata, no replica ends up with a \
             value without its body, and no full read returns such a value.",
        source: "own",
        sizes: vec![
            Size::small("W|RR", "at most five rounds", 4_585, strict).took(0),
            Size::small("W|H;R", "at most five rounds", 4_485, strict).took(0),
            Size::small("INM|R", "at most five rounds", 1_226, strict).took(0),
            Size::large("W|W|R", "clocks in order, at most five rounds", 406_594, ordered).took(6),
            Size::long_breadth_first("W|INM|R", "clocks in order, at most five rounds", ordered),
        ],
        mutants: vec![Mutant::rule(Flaw::HeadTakenForWhole, Size::breadth_first("W|R", "at most five rounds", strict))],
    }
}

fn strict(world: &mut World) {
    world.mode = WriteMode::Strict;
    world.body = Body::Here;
    world.sorted = false;
    world.rounds = 5;
    world.claims = vec![Property::sometimes("a read found a write", |_, state| {
        any_outcome(state, |outcome| matches!(outcome, Outcome::Found(Some(_))))
    })];
}

fn ordered(world: &mut World) {
    strict(world);
    world.clocks = Clocks::InOrder;
}
