//! C8: transitions finish.

use stateright::Property;
use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use super::c6_transition::{EXCHANGE, OVERLAP, compared, transit};
use crate::claim::{Claim, Mutant, Size};
use crate::worlds::rows::search::drain::transition_finishes;
use crate::worlds::rows::{Collection, Settlers, World};

pub(crate) fn claim() -> Claim {
    Claim {
        name: "C8",
        sentence: "While a minority of each layout has failed, the live nodes can, from every state, make the newest layout \
             the only active one, and every operation finishes.",
        source: "own; obstruction freedom, as for the register",
        sizes: vec![
            Size::small("INM;R@1", "A, then B", 27_395, alive).took(2),
            Size::walk("W|INM", "ABC, then BCD, B dead", 400, 11_841, overlap).took(2),
            Size::walk(
                "W|INM",
                "ABC, then BCD, B dead, syncs compare first",
                400,
                12_536,
                |world| compared(world, overlap),
            )
            .took(2),
            Size::walk("W|INM", "ABC, then ADE, C and E dead", 400, 11_577, exchange).took(2),
            Size::walk("W|DROP", "ABC, then BCD", 150, 7_505, deleting).took(6),
            Size::walk(
                "W;DEL|INM",
                "ABC, then ADE, C and E dead, tombstones are forgotten",
                400,
                15_934,
                purging,
            )
            .took(4),
            Size::long_strides("W", "ABC, then BCD, B dead", 28_279, overlap_one_settler).took(12),
            Size::long_walk("INM;R@1", "ABC, then BCD, B dead, many walks", 1_306_359, overlap).took(164),
        ],
        mutants: vec![
            Mutant::rule(
                Flaw::SyncNeverSettles,
                Size::deep_walk("INM;R@1", "ABC, then BCD, B dead", overlap),
            ),
            Mutant::rule(
                Flaw::GatedRowNotPulledAgain,
                Size::deep_walk("W|DROP", "ABC, then BCD", deleting).seeded(9),
            ),
            Mutant::configured(
                "row-of-gone-bucket-waits",
                "a row that cannot be settled because of a closed gate is skipped once its bucket is deleted",
                Size::deep_walk("W|DROP", "ABC, then BCD, fates are not known", unknown_fates).seeded(0),
            ),
            Mutant::rule(
                Flaw::RetiresWithAll,
                Size::deep_walk("W", "ABC, then BCD, B dead", overlap),
            ),
        ],
    }
}

fn live(world: &mut World, layouts: &[&[u8]]) {
    transit(world, layouts);
    world.mode = WriteMode::Available;
    world.claims.push(Property::always("it moves on", transition_finishes));
}

fn alive(world: &mut World) {
    live(world, &[&[0], &[1]]);
}

fn overlap(world: &mut World) {
    live(world, &OVERLAP);
    world.dead = vec![1];
}

/// Only one node settles a row at a time.
fn overlap_one_settler(world: &mut World) {
    overlap(world);
    world.settlers = Settlers::OneAtATime;
}

fn exchange(world: &mut World) {
    live(world, &EXCHANGE);
    world.dead = vec![2, 4];
}

fn purging(world: &mut World) {
    exchange(world);
    world.collection = Collection::On;
}

fn deleting(world: &mut World) {
    live(world, &OVERLAP);
}

fn unknown_fates(world: &mut World) {
    deleting(world);
    world.fates_are_known = false;
}
