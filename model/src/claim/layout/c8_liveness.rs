//! C8: transitions finish.
//!
//! The scripts and titles are as in [C6](super::c6_transition). In titles, a "dead" node has failed permanently, and
//! "forgotten" means purged.

use stateright::Property;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use super::c6_transition::{ABC_THEN_ADE, ABC_THEN_BCD, comparing_first, configure_layouts};
use crate::claim::{Claim, Mutant, Size};
use crate::worlds::rows::search::drain::transition_finishes;
use crate::worlds::rows::{Collection, Settlers, World};

pub(crate) fn claim() -> Claim {
    Claim {
        name: "C8",
        sentence: "While a minority of each layout has failed, the live nodes can, from every state, make the newest layout \
             the only active one, and every operation finishes. Only a block partition whose newest layout has an \
             erasure code or a witness needs all owners of that layout (E4).",
        source: "own; obstruction freedom, as for the register",
        sizes: vec![
            Size::small("INM;R@1", "A, then B", 27_395, a_then_b).took(2),
            Size::walk("W|INM", "ABC, then BCD, B dead", 400, abc_then_bcd).took(2),
            Size::walk("W|INM", "ABC, then BCD, B dead, syncs compare first", 400, |world| {
                comparing_first(world, abc_then_bcd)
            })
            .took(2),
            Size::walk("W|INM", "ABC, then ADE, C and E dead", 400, abc_then_ade).took(2),
            Size::walk("W|DROP", "ABC, then BCD", 150, deleting).took(6),
            Size::walk("W;DEL|INM", "ABC, then ADE, C and E dead, tombstones are forgotten", 400, purging).took(4),
            Size::long_strides("W", "ABC, then BCD, B dead", 28_389, abc_then_bcd_one_settler).took(12),
            Size::long_walk("INM;R@1", "ABC, then BCD, B dead, many walks", abc_then_bcd).took(164),
        ],
        mutants: vec![
            Mutant::rule(Flaw::SyncNeverSettles, Size::deep_walk("INM;R@1", "ABC, then BCD, B dead", abc_then_bcd)),
            Mutant::rule(Flaw::GatedRowNotPulledAgain, Size::deep_walk("W|DROP", "ABC, then BCD", deleting).seeded(9)),
            Mutant::configured(
                "row-of-gone-bucket-waits",
                "a row that cannot be settled because of a closed gate is skipped once its bucket is deleted",
                Size::deep_walk("W|DROP", "ABC, then BCD, syncs cannot learn of the deletion", deletion_not_visible)
                    .seeded(0),
            ),
            Mutant::rule(Flaw::RetiresWithAll, Size::deep_walk("W", "ABC, then BCD, B dead", abc_then_bcd)),
        ],
    }
}

fn with_liveness(world: &mut World, layouts: &[&[u8]]) {
    configure_layouts(world, layouts);
    world.mode = WriteMode::Available;
    world.claims.push(Property::always("the transition finishes", transition_finishes));
}

fn a_then_b(world: &mut World) {
    with_liveness(world, &[&[0], &[1]]);
}

fn abc_then_bcd(world: &mut World) {
    with_liveness(world, &ABC_THEN_BCD);
    world.dead = vec![1];
}

/// Only one node at a time runs a Paxos round on a row that it cannot copy.
fn abc_then_bcd_one_settler(world: &mut World) {
    abc_then_bcd(world);
    world.settlers = Settlers::OneAtATime;
}

fn abc_then_ade(world: &mut World) {
    with_liveness(world, &ABC_THEN_ADE);
    world.dead = vec![2, 4];
}

fn purging(world: &mut World) {
    abc_then_ade(world);
    world.collection = Collection::On;
}

fn deleting(world: &mut World) {
    with_liveness(world, &ABC_THEN_BCD);
}

fn deletion_not_visible(world: &mut World) {
    deleting(world);
    world.fates_are_known = false;
}
