//! C7 and C7r: which nodes hold an acknowledged value during and after a transition.
//!
//! The scripts and titles are as in [C6](super::c6_transition). A node syncs by *pulling* the rows from the older
//! layout. [`crate::worlds::rows::search::invariant`] defines I2 to I6.

use trellis_spec::flaw::Flaw;

use super::c6_transition::{
    a_then_ab, ab_then_bc, abc_abd_abc, abc_bcd_cde, abc_then_ade, abc_then_ade_one_settler, abc_then_bcd,
    abc_then_bcd_one_settler, available, comparing_first, configure_layouts,
};
use crate::claim::{Claim, Mutant, Size};
use crate::worlds::rows::{DiskLoss, Disks, Settlers, Snapshots, World};

pub(crate) fn claim() -> Claim {
    Claim {
        name: "C7",
        sentence: "Every acknowledged value, or a newer one, is on a majority of the oldest active layout (I3) and on every \
             node that reports itself as synced (I2). When a node drops a partition, the value is on every new owner \
             (C7r, I4).",
        source: "own; the invariants of protocols across layouts",
        sizes: vec![
            Size::strides("W", "AB, then BC", 19_190, ab_then_bc_any_settlers).took(2),
            Size::strides("W", "AB, then BC, syncs compare first", 21_852, |world| {
                comparing_first(world, ab_then_bc_any_settlers)
            })
            .took(2),
            Size::small("W", "A, B, C", 34_722, a_b_c).took(1),
            Size::walk("W;W@1", "ABC, then ADE, one row a page", 3_000, paged).took(1),
            Size::walk("W|INM", "AB, then BC, nodes crash", 6_000, ab_then_bc_with_crash).took(1),
            Size::small("W", "A, B, A, nodes crash", 50_774, a_b_a_with_crash).took(1),
            Size::small("W|W", "available, A, then AB", 19_903, |world| available(world, a_then_ab)).took(0),
            Size::walk("W|W", "available, AB, A, AB, nodes crash", 6_000, |world| available(world, ab_a_ab_with_crash))
                .took(1),
            Size::walk("W;W@1|W@1", "available, ABC, then ADE, one row a page", 3_000, |world| available(world, paged))
                .took(2),
            Size::walk("W;W|IM", "available, ABC, BCD, CDE", 3_000, |world| available(world, abc_bcd_cde)).took(2),
            Size::long_breadth_first("W", "ABC, then BCD", abc_then_bcd).took(97),
            Size::large("INM", "AB, then BC", 5_599_438, ab_then_bc).took(527),
            Size::long_strides("INM", "AB, then BC, in strides", None, ab_then_bc),
            Size::long_strides("W", "ABC, then BCD, in strides", None, abc_then_bcd_one_settler),
            Size::long_strides("W", "ABC, then ADE, in strides", None, abc_then_ade_one_settler),
            Size::long_walk("W|INM", "ABC, then BCD, nodes crash, many walks", abc_then_bcd_with_crash).took(46),
        ],
        mutants: vec![
            mutant_in_abc_then_bcd(Flaw::NoViewOnRequests),
            mutant_in_abc_then_bcd(Flaw::ServesOlderHi),
            mutant_in_abc_then_bcd(Flaw::ViewNotAdopted),
            mutant_in_abc_then_bcd(Flaw::PullDoesNotWedge),
            mutant_in_abc_then_bcd(Flaw::QuorumOfNewest),
            Mutant::rule(Flaw::QuorumOfUnion, Size::deep_walk("W", "ABC, then ADE", abc_then_ade)),
            Mutant::rule(
                Flaw::ComparedToOne,
                Size::deep_walk("W", "ABC, then BCD, syncs compare first", |world| {
                    comparing_first(world, abc_then_bcd)
                }),
            ),
            Mutant::configured(
                "trees-lag",
                "the digest is updated together with the rows, so no sync finishes while a queue of changes lags",
                Size::deep_walk("W", "ABC, then BCD, digests lag behind rows", lagging_digests),
            ),
            mutant_in_abc_then_bcd(Flaw::SyncFromOne),
            Mutant::rule(Flaw::SyncSkipsOlder, Size::deep_walk("W", "ABC, BCD, CDE", abc_bcd_cde)),
            mutant_in_abc_then_bcd(Flaw::SyncOfNothing),
            Mutant::rule(Flaw::PullsKeptAcrossViews, Size::deep_walk("W", "ABC, BCD, CDE", abc_bcd_cde)),
            Mutant::rule(Flaw::SyncCutShort, Size::deep_walk("W;W@1", "ABC, then ADE, one row a page", paged)),
            mutant_in_abc_then_bcd(Flaw::RetiresEarly),
            mutant_in_abc_then_bcd(Flaw::RetiresAlone),
            Mutant::rule(Flaw::DropsEarly, Size::deep_walk("W", "ABC, then ADE", abc_then_ade)),
            Mutant::rule(Flaw::DropsUnretired, Size::deep_walk("W", "ABC, then ADE", abc_then_ade)),
            Mutant::rule(Flaw::ReadmitsAfterGap, Size::deep_walk("W", "ABC, ABD, ABC", abc_abd_abc)),
            Mutant::configured(
                "fence-not-durable",
                "a source replies to a pull only after the view of that pull is durable",
                Size::deep_walk("W", "ABC, then BCD, a node crashes, pulls do not wait", dirty_pulls),
            ),
            Mutant::configured(
                "snapshot-before-fence",
                "a source reads its rows after it adopted the puller's view",
                Size::deep_walk("W", "ABC, then BCD, rows read before", rows_read_early),
            ),
            Mutant::configured(
                "lost-disk-same-identity",
                "a disk that lost its content rejoins under a new identity",
                Size::deep_walk("W", "ABC, then BCD, a disk is lost", lost_disk),
            ),
            Mutant::configured(
                "damaged-disk-syncs",
                "a disk that lost part of its content rejoins under a new identity; syncing under the old identity is \
                 not enough",
                Size::deep_walk("W;R", "ABC, then BCD, a corrupt disk", corrupt_disk),
            ),
        ],
    }
}

fn mutant_in_abc_then_bcd(flaw: Flaw) -> Mutant {
    Mutant::rule(flaw, Size::deep_walk("W", "ABC, then BCD", abc_then_bcd))
}

fn a_b_c(world: &mut World) {
    configure_layouts(world, &[&[0], &[1], &[2]]);
    world.settlers = Settlers::OneAtATime;
}

fn ab_then_bc_any_settlers(world: &mut World) {
    ab_then_bc(world);
    world.settlers = Settlers::Any;
}

fn paged(world: &mut World) {
    abc_then_ade(world);
    world.page_limit = 1;
}

fn ab_then_bc_with_crash(world: &mut World) {
    ab_then_bc_any_settlers(world);
    world.disks = Disks::Grouped { crashes: 1 };
}

/// A node may rejoin because its earlier layout was retired, although the only node that knew of the retirement has
/// since crashed.
fn a_b_a_with_crash(world: &mut World) {
    configure_layouts(world, &[&[0], &[1], &[0]]);
    world.disks = Disks::Grouped { crashes: 1 };
}

fn ab_a_ab_with_crash(world: &mut World) {
    configure_layouts(world, &[&[0, 1], &[0], &[0, 1]]);
    world.disks = Disks::Grouped { crashes: 1 };
}

fn abc_then_bcd_with_crash(world: &mut World) {
    abc_then_bcd(world);
    world.disks = Disks::Grouped { crashes: 1 };
}

fn dirty_pulls(world: &mut World) {
    abc_then_bcd(world);
    world.disks = Disks::DirtyPull { crashes: 1 };
}

fn rows_read_early(world: &mut World) {
    abc_then_bcd(world);
    world.snapshots = Snapshots::BeforeFence;
}

fn lagging_digests(world: &mut World) {
    comparing_first(world, abc_then_bcd);
    world.snapshots = Snapshots::TreesLag;
}

fn lost_disk(world: &mut World) {
    abc_then_bcd(world);
    world.disk_loss = DiskLoss::Unnoticed;
}

/// A node with a corrupt disk is missing rows until it has synced, so the invariants about their placement are not
/// checked.
fn corrupt_disk(world: &mut World) {
    abc_then_bcd(world);
    world.disk_loss = DiskLoss::Noticed;
    world.claims.retain(|property| !["I2", "I3", "I4", "I6"].contains(&property.name));
}
