//! `adoption`: replicas that were restored from backups keep every value that one of them still has.
//!
//! The scripts and titles are as in [C6](super::c6_transition). The last operation of each client follows the adoption.
//!
//! The model has no backups from before a purge or a layout change, and none with operations in flight. With such
//! backups, a deleted object returns if the other replicas have purged its tombstone, and the replicas of a retired
//! layout are not read.

use stateright::Property;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use super::c6_transition::{comparing_first, configure_layouts};
use crate::claim::{Claim, Mutant, Size};
use crate::worlds::rows::search::drain::transition_finishes;
use crate::worlds::rows::{Faults, Settlers, State, World};

pub(crate) fn claim() -> Claim {
    Claim {
        name: "adoption",
        sentence: "If any replicas are restored from backups and adopted, and one replica still has the newest acknowledged \
                   value, then all operations stay linearizable, and every synced node has that value or a newer one. \
                   Otherwise, the operations after the adoption are linearizable. The transition finishes.",
        source: "own",
        sizes: vec![
            Size::small("W;R", "AB restored, no lost messages", 12_479, ab),
            Size::walk("W;W;R|INM", "ABC restored", 400, abc),
            Size::walk("W;DEL;LIST|IM;R", "ABC restored, syncs compare first", 300, |world| {
                comparing_first(world, abc)
            }),
            Size::walk("W;R|W", "ABC restored, the transition finishes", 100, |world| {
                abc(world);
                world.claims.push(Property::always("the transition finishes", transition_finishes));
            }),
        ],
        mutants: vec![Mutant::rule(Flaw::AdoptionTrustsMajority, Size::deep_walk("W;R", "ABC restored", abc))],
    }
}

fn restored(world: &mut World, replicas: &[u8]) {
    configure_layouts(world, &[replicas, replicas]);
    world.force(&[replicas, replicas], 2, &[]);
    world.mode = WriteMode::Available;
    world.claims.push(Property::sometimes("only one replica has kept an acknowledged value", is_on_one_replica));
}

fn is_on_one_replica(_: &World, state: &State) -> bool {
    let holders = |stamp| state.columns.iter().filter(|column| column.rows[0].ballot() >= stamp).count();
    state.forgiven == 0 && state.ghost.answered.values().any(|stamp| holders(*stamp) == 1)
}

fn ab(world: &mut World) {
    restored(world, &[0, 1]);
    (world.settlers, world.faults) = (Settlers::OneAtATime, Faults::Delays);
    world
        .claims
        .push(Property::sometimes("no replica has kept an acknowledged value", |_, state: &State| state.forgiven != 0));
}

fn abc(world: &mut World) {
    restored(world, &[0, 1, 2]);
    world.retries = 2;
}
