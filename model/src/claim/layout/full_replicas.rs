//! `full-replicas`: a transition is safe, and finishes, although a replica cannot store its votes.
//!
//! The scripts and titles are as in [C6](super::c6_transition). A disk that "fills" can do so at any moment, and can regain
//! space.

use stateright::Property;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use super::c6_transition::{ABC_THEN_ADE, ABC_THEN_BCD, configure_layouts, once};
use crate::claim::{Claim, Mutant, Size, shards};
use crate::operations::coordinator::CallReply;
use crate::worlds::rows::search::drain::transition_finishes;
use crate::worlds::rows::{Clocks, Collection, DiskLoss, Slot, State, World};

const EITHER_FILLS: &str = "A, then B, either fills";

pub(crate) fn claim() -> Claim {
    let mutant = |flaw| Mutant::rule(flaw, Size::breadth_first("W", EITHER_FILLS, a_then_b));
    let (joint_sizes, joint_mutant) = shards::full_replicas();
    let mut claim = Claim {
        name: "full-replicas",
        sentence: "C6, C7 and C9 hold although full replicas vote for a sync without storing the vote, and syncs set rows \
                   aside. The transition finishes if a majority of the newest layout has space, even if the older layout \
                   has a failed replica in addition to the full one. S1, S2 and S4 hold too.",
        source: "own",
        sizes: vec![
            Size::small("W;R", EITHER_FILLS, 17_508, a_then_b),
            Size::walk("W|INM|RR", "ABC, then BCD, any fills", 300, abc_then_bcd),
            Size::walk("W;R|DEL;R|W", "once AB-, ABC, then BCD, any fills", 300, |world| once(world, abc_then_bcd)),
            Size::walk("W;LIST|DROP", "ABC, then BCD, any fills", 200, abc_then_bcd),
            Size::walk("INM;R|IM|W", "ABC, BCD, CDE, any fills", 200, |world| {
                filling(world, &[&[0, 1, 2], &[1, 2, 3], &[2, 3, 4]], &[0, 1, 2, 3, 4]);
            }),
            Size::walk("W|DEL;R;INM", "AB, then BC, A fills, purges", 400, |world| {
                purging(world, &[&[0, 1], &[1, 2]]);
            }),
            Size::walk("W;DEL;R|IM", "ABC, then ADE, A fills, purges", 250, |world| purging(world, &ABC_THEN_ADE)),
            Size::walk("W|INM;R", "ABC, then BCD, A dead, B fills", 60, |world| with_dead(world, &ABC_THEN_BCD, 0)),
            Size::walk("W|INM", "ABC, then ADE, C dead, B fills", 25, |world| with_dead(world, &ABC_THEN_ADE, 2)),
        ],
        mutants: vec![mutant(Flaw::UnstoredVoteCounts), mutant(Flaw::SetAsideRowSkipped), joint_mutant],
    };
    claim.sizes.extend(joint_sizes);
    claim
}

fn filling(world: &mut World, layouts: &[&[u8]], small_disks: &[u8]) {
    configure_layouts(world, layouts);
    (world.disk_loss, world.small_disks) = (DiskLoss::Full, small_disks.to_vec());
    (world.mode, world.clocks, world.retries) = (WriteMode::Available, Clocks::AnyOrder, 2);
    world.claims.push(Property::sometimes("a sync counts an unstored vote", |_, state: &State| {
        let mut slots = state.columns.iter().flat_map(|column| &column.slots);
        slots.any(|slot| matches!(slot, Slot::Replied(CallReply::Unstored(_))))
    }));
}

fn a_then_b(world: &mut World) {
    filling(world, &[&[0], &[1]], &[0, 1]);
    (world.mode, world.retries) = (WriteMode::Strict, 1);
}

fn abc_then_bcd(world: &mut World) {
    filling(world, &ABC_THEN_BCD, &[0, 1, 2, 3]);
}

fn purging(world: &mut World, layouts: &[&[u8]]) {
    filling(world, layouts, &[0]);
    world.collection = Collection::On;
    world
        .claims
        .push(Property::sometimes("a tombstone is purged", |_, state: &State| !state.ghost.forgotten.is_empty()));
}

fn with_dead(world: &mut World, layouts: &[&[u8]], dead: u8) {
    filling(world, layouts, &[1]);
    world.dead = vec![dead];
    world.claims.push(Property::always("the transition finishes", transition_finishes));
}
