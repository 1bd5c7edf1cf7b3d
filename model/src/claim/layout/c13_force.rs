//! C13: forced layouts after the permanent loss of nodes.
//!
//! A *forced* layout is imposed by an operator instead of being elected; see `docs/design/forced-layouts.md`.
//! [`crate::operations::script`] explains the scripts. A title lists the replicas of successive layouts, and then the
//! lost nodes. "It moves on" means that the transition must finish.

use stateright::Property;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use super::c6_transition::{configure_layouts, once};
use super::c13_recovery;
use crate::claim::{Claim, Mutant, Size};
use crate::worlds::exception::Exception;
use crate::worlds::rows::search::drain::transition_finishes;
use crate::worlds::rows::{State, World};

pub(crate) fn claim() -> Claim {
    let mut claim = claim_about_rows();
    claim.sizes.extend(c13_recovery::sizes());
    claim.mutants.extend(c13_recovery::mutants());
    claim
}

fn claim_about_rows() -> Claim {
    Claim {
        name: "C13",
        sentence: "A layout is forced when nodes have failed permanently. If a majority of the oldest active layout \
             survives, C6, C7 and C8 hold unchanged. Otherwise, the newest value on any surviving node is kept, \
             previously acknowledged writes may be lost but do not reappear later, operations that start afterwards \
             are linearizable, and nothing waits for the lost nodes. During another transition, a value that survives \
             only in a retired layout is not kept. The lost nodes must not keep running, or force a competing layout. \
             Once a node has reconciled a bucket, every key routes to the shard that owns it, also during a move, and \
             its surviving objects, versions, locks and K2V items are readable and are not deleted. No write is \
             acknowledged in a deleted bucket, even if the force has lost its gates.",
        source: "own; Vertical Paxos (Lamport, Malkhi, Zhou 2009) for decreed configurations",
        sizes: vec![
            Size::small("W;R", "ABC, then A, B and C lost", 1_319, sole_survivor).took(0),
            Size::small("W;R|R", "ABC, then A, B and C lost", 40_618, sole_survivor).took(1),
            Size::walk("DROP;W", "ABC, then A, B and C lost", 1_000, sole_survivor).took(0),
            Size::small("W|INM", "A, then B, A lost", 980, all_lost).took(0),
            Size::walk("W|INM|R", "ABCD, then AB, C and D lost", 3_000, half_lost).took(2),
            Size::walk("W|INM|R", "ABC, then ADE, B and C lost", 3_000, majority_replaced).took(2),
            Size::walk("W;R|INM;R", "ABCD, then ABE, C and D lost", 3_000, half_replaced).took(5),
            Size::walk("W|INM|R", "ABC, then ABD, C lost", 3_000, minority_replaced).took(5),
            Size::walk("W|INM|R", "ABCDE, then ABC, D and E lost", 3_000, two_of_five_lost).took(4),
            Size::walk("W|INM|R", "ABC, then ADE, then DEF, B and C lost", 3_000, further_transition).took(3),
            Size::walk("W|INM|R", "A, then BCD, then E, C and D lost", 3_000, mid_transition).took(2),
            Size::walk("W|INM", "ABC, then ADE, B and C lost, it moves on", 400, with_liveness).took(3),
            Size::walk("W;R|W;R", "once AB-, ABC, then ABD, C lost", 1_500, |world| once(world, minority_replaced)),
            Size::walk("W;R|W;R", "once AB-, ABC, then ADE, B and C lost", 1_500, |world| {
                once(world, majority_replaced)
            }),
            Size::walk("W;R|W;R|W", "once AB-, ABC, then A, B and C lost", 1_500, |world| once(world, sole_survivor)),
            Size::breadth_first("W;R", "A, then B, then C, B lost", survivor_in_retired_layout)
                .expects(Exception::ForceDuringTransition),
            Size::breadth_first("W;R", "ABC, then A, B and C lost", sole_survivor).expects(Exception::RunningLostNodes),
            Size::long_breadth_first("W|R", "ABCD, then AB, C and D lost", half_lost),
            Size::long_walk("W|INM|RR", "ABC, then ADE, B and C lost, many walks", majority_replaced).took(11),
            Size::long_walk("W|INM|RR", "ABCD, then ABE, C and D lost, many walks", half_replaced).took(15),
            Size::long_walk("W|INM|RR", "ABCDE, then ABC, D and E lost, many walks", two_of_five_lost).took(21),
        ],
        mutants: vec![
            Mutant::rule(
                Flaw::ForcedMajorityOfLeft,
                Size::deep_walk("W", "ABCDE, then ABF, D and E lost", two_of_five_lost_one_joins),
            ),
            Mutant::rule(Flaw::ForcedAsksOne, Size::deep_walk("W", "ABCD, then ABE, C and D lost", half_replaced)),
            Mutant::rule(Flaw::ForcedSkipsLeft, Size::deep_walk("W", "ABC, then ADE, B and C lost", majority_replaced)),
            Mutant::rule(
                Flaw::ForcedWaitsForLost,
                Size::deep_walk("W", "ABC, then ADE, B and C lost, it moves on", with_liveness),
            ),
            Mutant::rule(
                Flaw::ForcedRetiresOnFew,
                Size::deep_walk("W", "A, then BCD, then E, C and D lost", mid_transition),
            ),
            Mutant::rule(
                Flaw::GatesAssumedAcrossForce,
                Size::deep_walk("DROP;W", "ABC, then A, B and C lost", sole_survivor),
            ),
            Mutant::named(
                "write-back-follows-force",
                "a read starts again under a forced layout, so that it restores no value that only lost nodes held",
                Flaw::WriteBackFollowsMove,
                Size::deep_walk("W;R|R", "ABC, then A, B and C lost", sole_survivor),
            ),
            Mutant::named(
                "forced-does-not-wedge",
                "the surviving nodes adopt the view of the forced layout before they reply, so that they complete no \
                 operation under an older view",
                Flaw::PullDoesNotWedge,
                Size::deep_walk("W", "ABC, then ABD, C lost", minority_replaced),
            ),
        ],
    }
}

fn force(world: &mut World, layouts: &[&[u8]], lost: &[u8]) {
    force_at(world, layouts, 2, lost);
}

fn force_at(world: &mut World, layouts: &[&[u8]], layout: u8, lost: &[u8]) {
    configure_layouts(world, layouts);
    world.force(layouts, layout, lost);
    world.claims.push(Property::sometimes("a layout was forced", is_forced));
}

fn is_forced(world: &World, state: &State) -> bool {
    world.force.as_ref().is_some_and(|force| state.decided >= force.layout)
}

fn sole_survivor(world: &mut World) {
    force(world, &[&[0, 1, 2], &[0]], &[1, 2]);
}

fn half_lost(world: &mut World) {
    force(world, &[&[0, 1, 2, 3], &[0, 1]], &[2, 3]);
}

fn all_lost(world: &mut World) {
    force(world, &[&[0], &[1]], &[0]);
}

fn majority_replaced(world: &mut World) {
    force(world, &[&[0, 1, 2], &[0, 3, 4]], &[1, 2]);
}

fn half_replaced(world: &mut World) {
    force(world, &[&[0, 1, 2, 3], &[0, 1, 4]], &[2, 3]);
}

fn minority_replaced(world: &mut World) {
    force(world, &[&[0, 1, 2], &[0, 1, 3]], &[2]);
}

fn two_of_five_lost(world: &mut World) {
    force(world, &[&[0, 1, 2, 3, 4], &[0, 1, 2]], &[3, 4]);
}

fn two_of_five_lost_one_joins(world: &mut World) {
    force(world, &[&[0, 1, 2, 3, 4], &[0, 1, 5]], &[3, 4]);
}

fn further_transition(world: &mut World) {
    force(world, &[&[0, 1, 2], &[0, 3, 4], &[3, 4, 5]], &[1, 2]);
}

fn mid_transition(world: &mut World) {
    force_at(world, &[&[0], &[1, 2, 3], &[4]], 3, &[2, 3]);
}

fn survivor_in_retired_layout(world: &mut World) {
    force_at(world, &[&[0], &[1], &[2]], 3, &[1]);
}

fn with_liveness(world: &mut World) {
    majority_replaced(world);
    world.mode = WriteMode::Available;
    world.claims.push(Property::always("the transition finishes", transition_finishes));
}
