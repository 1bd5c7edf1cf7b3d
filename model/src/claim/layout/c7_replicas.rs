//! C7 and C7r: which nodes hold an acknowledged value during and after a transition.

use trellis_spec::flaw::Flaw;

use super::c6_transition::{
    available, compared, exchange, exchange_one_settler, one_more, overlap, overlap_one_settler, there_and_back, three,
    transit, two,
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
            Size::strides("W", "AB, then BC", 19_190, any_two).took(2),
            Size::strides("W", "AB, then BC, syncs compare first", 21_852, |world| {
                compared(world, any_two)
            })
            .took(2),
            Size::small("W", "A, B, C", 34_722, one_by_one).took(1),
            Size::walk("W;W@1", "ABC, then ADE, one row a page", 3_000, 109_719, paged).took(1),
            Size::walk("W|INM", "AB, then BC, nodes crash", 6_000, 165_496, crashing).took(1),
            Size::small("W", "A, B, A, nodes crash", 50_774, crashing_one).took(1),
            Size::small("W|W", "available, A, then AB", 19_903, |world| {
                available(world, one_more)
            })
            .took(0),
            Size::walk("W|W", "available, AB, A, AB, nodes crash", 6_000, 144_462, |world| {
                available(world, crashing_back)
            })
            .took(1),
            Size::walk(
                "W;W@1|W@1",
                "available, ABC, then ADE, one row a page",
                3_000,
                146_936,
                |world| available(world, paged),
            )
            .took(2),
            Size::walk("W;W|IM", "available, ABC, BCD, CDE", 3_000, 192_520, |world| {
                available(world, three)
            })
            .took(2),
            Size::long_breadth_first("W", "ABC, then BCD", overlap).took(97),
            Size::large("INM", "AB, then BC", 5_256_562, two).took(527),
            Size::long_strides("INM", "AB, then BC, in strides", None, two),
            Size::long_strides("W", "ABC, then BCD, in strides", None, overlap_one_settler),
            Size::long_strides("W", "ABC, then ADE, in strides", None, exchange_one_settler),
            Size::long_walk(
                "W|INM",
                "ABC, then BCD, nodes crash, many walks",
                2_070_997,
                crashing_overlap,
            )
            .took(46),
        ],
        mutants: vec![
            overlapping(Flaw::NoViewOnRequests),
            overlapping(Flaw::ServesOlderHi),
            overlapping(Flaw::ViewNotAdopted),
            overlapping(Flaw::PullDoesNotWedge),
            overlapping(Flaw::QuorumOfNewest),
            Mutant::rule(Flaw::QuorumOfUnion, Size::deep_walk("W", "ABC, then ADE", exchange)),
            Mutant::rule(
                Flaw::ComparedToOne,
                Size::deep_walk("W", "ABC, then BCD, syncs compare first", |world| {
                    compared(world, overlap)
                }),
            ),
            Mutant::configured(
                "trees-lag",
                "the digest is updated together with the rows, so no sync finishes while a queue of changes lags",
                Size::deep_walk("W", "ABC, then BCD, trees lag behind rows", lagging),
            ),
            overlapping(Flaw::SyncFromOne),
            Mutant::rule(Flaw::SyncSkipsOlder, Size::deep_walk("W", "ABC, BCD, CDE", three)),
            overlapping(Flaw::SyncOfNothing),
            Mutant::rule(Flaw::PullsKeptAcrossViews, Size::deep_walk("W", "ABC, BCD, CDE", three)),
            Mutant::rule(
                Flaw::SyncCutShort,
                Size::deep_walk("W;W@1", "ABC, then ADE, one row a page", paged),
            ),
            overlapping(Flaw::RetiresEarly),
            overlapping(Flaw::RetiresAlone),
            Mutant::rule(Flaw::DropsEarly, Size::deep_walk("W", "ABC, then ADE", exchange)),
            Mutant::rule(Flaw::DropsUnretired, Size::deep_walk("W", "ABC, then ADE", exchange)),
            Mutant::rule(
                Flaw::ReadmitsAfterGap,
                Size::deep_walk("W", "ABC, ABD, ABC", there_and_back),
            ),
            Mutant::configured(
                "fence-not-durable",
                "a source replies to a pull only after the view of that pull is durable",
                Size::deep_walk("W", "ABC, then BCD, a node crashes, pulls do not wait", dirty_pulls),
            ),
            Mutant::configured(
                "snapshot-before-fence",
                "a source reads its rows after it adopted the puller's view",
                Size::deep_walk("W", "ABC, then BCD, rows read before", snapshots),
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
                Size::deep_walk("W;R", "ABC, then BCD, a damaged disk", corrupt_disk),
            ),
        ],
    }
}

fn overlapping(flaw: Flaw) -> Mutant {
    Mutant::rule(flaw, Size::deep_walk("W", "ABC, then BCD", overlap))
}

fn one_by_one(world: &mut World) {
    transit(world, &[&[0], &[1], &[2]]);
    world.settlers = Settlers::OneAtATime;
}

fn any_two(world: &mut World) {
    two(world);
    world.settlers = Settlers::Any;
}

fn paged(world: &mut World) {
    exchange(world);
    world.page_limit = 1;
}

fn crashing(world: &mut World) {
    any_two(world);
    world.disks = Disks::Grouped { crashes: 1 };
}

/// A node may rejoin on the basis of a retirement that was known only to a node that has since crashed.
fn crashing_one(world: &mut World) {
    transit(world, &[&[0], &[1], &[0]]);
    world.disks = Disks::Grouped { crashes: 1 };
}

fn crashing_back(world: &mut World) {
    transit(world, &[&[0, 1], &[0], &[0, 1]]);
    world.disks = Disks::Grouped { crashes: 1 };
}

fn crashing_overlap(world: &mut World) {
    overlap(world);
    world.disks = Disks::Grouped { crashes: 1 };
}

fn dirty_pulls(world: &mut World) {
    overlap(world);
    world.disks = Disks::DirtyPull { crashes: 1 };
}

fn snapshots(world: &mut World) {
    overlap(world);
    world.snapshots = Snapshots::BeforeFence;
}

fn lagging(world: &mut World) {
    compared(world, overlap);
    world.snapshots = Snapshots::TreesLag;
}

fn lost_disk(world: &mut World) {
    overlap(world);
    world.disk_loss = DiskLoss::Unnoticed;
}

/// A node with a corrupt disk is missing rows until it has synced, so the invariants about their placement are not
/// checked.
fn corrupt_disk(world: &mut World) {
    overlap(world);
    world.disk_loss = DiskLoss::Noticed;
    world
        .claims
        .retain(|property| !["I2", "I3", "I4", "I6"].contains(&property.name));
}
