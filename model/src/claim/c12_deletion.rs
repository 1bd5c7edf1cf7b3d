//! C12: bucket deletion with concurrent writes.
//!
//! A deletion first closes the bucket's gate. A *suspect* is a row on which no majority agrees.
//! [`crate::operations::script`] explains the scripts.

use stateright::Property;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use super::layout::c6_transition::ABC_THEN_BCD;
use super::{Claim, Mutant, Size, any_outcome};
use crate::operations::coordinator::Outcome;
use crate::operations::listing::Suspects;
use crate::search::check::Search;
use crate::worlds::rows::search::invariant::an_open_bucket_has_an_open_gate;
use crate::worlds::rows::{Clocks, Faults, World};

pub(super) fn claim() -> Claim {
    Claim {
        name: "C12",
        sentence: "No object write is acknowledged in a bucket whose deletion was acknowledged, and such a bucket contains \
             no previously acknowledged object. No condition that requires an object holds there.",
        source: "own; a gate that is checked in the transaction that accepts a write",
        sizes: vec![
            Size::small("W|DROP", "available", 46_514, available).took(1),
            Size::small("W|DROP", "once A, clocks in order, delays only", 12_976, |world| {
                delays_only(world);
                world.write_once("A");
            }),
            Size::large("W|DROP", "once A", 277_738, |world| {
                available(world);
                world.write_once("A");
            }),
            Size::small("INM|DROP", "clocks in order", 91_622, ordered).took(1),
            Size::small("W|DROP;CDEL", "strict, clocks in order, delays only", 6_531, delays_only).took(0),
            Size::large("W|DROP;CDEL", "strict, clocks in order", 524_839, strict).took(10),
            Size::large("INM|DROP", "every order of clocks", 183_244, available).took(2),
            Size::large("W;DEL|DROP", "strict, clocks in order", 159_392, strict).took(4),
            Size::long_breadth_first("W|DROP;DROP", "strict, clocks in order", strict),
            Size::long_breadth_first("W|DEL|DROP", "strict, clocks in order", strict),
            Size::walk("W|DROP", "AB, then BC", 3_000, ab_then_bc).took(1),
            Size::long_walk("W|DROP", "ABC, then BCD, many walks", abc_then_bcd).took(93),
            // Walks that choose each step uniformly would abandon every deletion before it has finished.
            Size {
                search: Search::Biased { seed: 6, walks: 50_000 },
                ..Size::five_replicas("W|DROP|DROP", "strict", strict)
            },
        ],
        mutants: vec![
            Mutant::rule(Flaw::GateUnchecked, Size::breadth_first("W|DROP", "strict, clocks in order", strict)),
            Mutant::rule(
                Flaw::ClosedGatePromises,
                Size::breadth_first("W|DROP;CDEL", "strict, clocks in order, delays only", delays_only),
            ),
            Mutant::rule(Flaw::ListBeforeGate, Size::breadth_first("W|DROP", "strict, clocks in order", strict)),
            Mutant::rule(Flaw::DeletionSkipsSuspects, Size::breadth_first("W|DROP", "strict, clocks in order", strict)),
            Mutant::configured(
                "suspects-read-again",
                "a deletion evaluates the rows that the counted replicas report, and queries no other replica about \
                 them",
                Size::breadth_first("W|DROP", "strict, clocks in order, suspects read again", suspects_read_again),
            ),
            Mutant::rule(Flaw::GateSettled, Size::deep_walk("W|DROP", "AB, then BC", ab_then_bc)),
            Mutant::configured(
                "gate-not-synced",
                "a new owner copies the gates together with the rows",
                Size::deep_walk("W|DROP", "A, then B, gates are not pulled", gate_not_pulled),
            ),
            Mutant::rule(
                Flaw::DeletionNotOwned,
                Size {
                    search: Search::Walks { seed: 25, states: 60_000_000 },
                    ..Size::breadth_first("DROP|W|DROP;DROP", "strict, clocks in order, delays only", delays_only)
                },
            ),
        ],
    }
}

fn available(world: &mut World) {
    world.claims = vec![
        Property::sometimes("a bucket was deleted", |_, state| {
            any_outcome(state, |outcome| *outcome == Outcome::Dropped)
        }),
        Property::sometimes("a write was acknowledged", |_, state| {
            any_outcome(state, |outcome| *outcome == Outcome::Wrote)
        }),
    ];
}

fn ordered(world: &mut World) {
    available(world);
    world.clocks = Clocks::InOrder;
}

fn strict(world: &mut World) {
    ordered(world);
    world.mode = WriteMode::Strict;
}

fn suspects_read_again(world: &mut World) {
    strict(world);
    world.suspects = Suspects::ReadAgain;
}

fn delays_only(world: &mut World) {
    strict(world);
    world.faults = Faults::Delays;
}

fn ab_then_bc(world: &mut World) {
    strict(world);
    world.set_layouts(&[&[0, 1], &[1, 2]]);
    world.claims.push(Property::always("an open bucket's gate is open", an_open_bucket_has_an_open_gate));
}

fn abc_then_bcd(world: &mut World) {
    ab_then_bc(world);
    world.set_layouts(&ABC_THEN_BCD);
}

fn gate_not_pulled(world: &mut World) {
    strict(world);
    world.set_layouts(&[&[0], &[1]]);
    world.gates_are_pulled = false;
}
