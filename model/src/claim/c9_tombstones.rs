//! C9: purging tombstones never changes what a read may return.
//!
//! A replica purges a tombstone once all replicas have *reported* it, and raises its purge watermark. See
//! `docs/design/tombstones.md`. [`crate::operations::script`] explains the scripts. In titles, `ABC, then BCD` lists
//! the replicas of successive layouts.

use stateright::Property;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;
use trellis_spec::stamp::Stamp;

use super::layout::c6_transition::{self, ABC_THEN_BCD, configure_layouts};
use super::{Claim, Mutant, Size};
use crate::worlds::rows::{Action, Clocks, Collection, Entrance, Resend, State, World};

pub(super) fn claim() -> Claim {
    Claim {
        name: "C9",
        sentence: "Purging tombstones never changes what a read may return: deleted values do not reappear, and no \
             condition is evaluated against incomplete state.",
        source: "own; a grace period based on reports from every replica instead of clocks",
        sizes: vec![
            Size::small("W;DEL;R", "strict, clocks in order", 1_805, ordered).took(0),
            Size::small("W|DEL;R", "strict", 79_672, strict).took(1),
            Size::large("W|R;DEL;R", "strict, clocks in order", 148_998, ordered).took(3),
            Size::small("W;DEL|LIST", "strict, clocks in order", 43_209, ordered).took(1),
            Size::small("W;DEL;IM|W", "strict, object present", 117_065, object_present).took(2),
            Size::small("W;DEL;R", "A, then A again", 1_012, a_then_a).took(0),
            Size::walk("W|R;DEL;R", "AB, A, AB", 3_000, ab_a_ab).took(1),
            Size::walk("W|DEL;R", "ABC, then BCD", 3_000, abc_then_bcd).took(2),
            Size::walk("INM|R;DEL;R", "ABC, then BCD", 3_000, abc_then_bcd).took(3),
            Size::walk("W|DEL;R", "ABC, then BCD, syncs compare first", 3_000, |world| {
                c6_transition::comparing_first(world, abc_then_bcd)
            })
            .took(2),
            Size::walk("W;DEL;R", "AB, then ABC, other rows too", 3_000, other_rows_purged).took(2),
            Size::small("W|DEL;R", "available, A, then A again", 7_331, |world| {
                c6_transition::available(world, a_then_a)
            })
            .took(0),
            Size::small("W;DEL;R", "available, A, then B", 73_739, |world| c6_transition::available(world, a_then_b))
                .took(1),
            Size::walk("INM|R;DEL;R", "available, AB, A, AB", 3_000, |world| c6_transition::available(world, ab_a_ab))
                .took(1),
            Size::walk("W;R|DEL;R|CDEL;INM", "once AB-", 1_500, |world| c6_transition::once(world, available)),
            Size::walk("W;R|DEL;R|INM", "once AB-, ABC, then BCD", 1_500, |world| {
                c6_transition::once(world, abc_then_bcd)
            }),
            Size::walk("W|DEL;R", "available, ABC, then BCD", 3_000, |world| {
                c6_transition::available(world, abc_then_bcd)
            })
            .took(1),
            Size::walk("W;DEL|W;R", "available, ABC, then BCD", 3_000, |world| {
                c6_transition::available(world, abc_then_bcd)
            })
            .took(1),
            Size::large("W;DEL|R|W", "strict, object present", 511_506, object_present),
            Size::large("W;DEL;R|W", "available, object present", 770_978, object_present_available),
            Size::large("W|DEL;R", "available", 1_124_688, available).took(10),
            Size::large("W|DEL;R", "available, A, then B", 3_679_260, |world| {
                c6_transition::available(world, a_then_b)
            })
            .took(49),
            Size::large("W;DEL|R", "available, A, then B", 1_777_574, |world| {
                c6_transition::available(world, a_then_b)
            })
            .took(31),
            Size::long_walk("W;DEL|W;R", "available, ABC, ABD, ABC, many walks", |world| {
                c6_transition::available(world, abc_abd_abc)
            })
            .took(23),
            Size::large("INM|R;DEL;R", "strict, clocks in order", 977_708, ordered).took(33),
            Size::large("W;DEL|R", "A, then B", 460_919, a_then_b).took(28),
            Size::large("INM|R;DEL;INM", "strict, clocks in order", 1_755_385, ordered).took(27),
            Size::large("DEL|INM|W;R", "strict, clocks in order", None, ordered),
            Size::large("INM|R;CDEL|R", "strict, clocks in order", None, ordered),
            Size::large("W;DEL;R", "ABC, then A", None, abc_then_a),
            Size::large("W;DEL;R", "AB, A, AB", None, ab_a_ab),
            Size::large("W;DEL|R", "AB, then BC", None, ab_then_bc),
            Size::long_walk("W|R;DEL;R", "ABC, then BCD, many walks", abc_then_bcd).took(57),
            Size::long_walk("W|R;DEL;R", "ABC, ABD, ABC, many walks", abc_abd_abc).took(83),
        ],
        mutants: mutants(),
    }
}

/// The replica has applied the write, but its reply was lost. The value was then read and deleted, and the tombstone
/// purged.
const PURGED: [Action; 5] = [
    Action::Serve { op: 0, column: 0 },
    Action::Deliver { op: 1, column: 0 },
    Action::Deliver { op: 2, column: 0 },
    Action::Report { column: 0, row: 0 },
    Action::Forget { column: 0, row: 0 },
];

/// The write is still in flight. Its value was read and deleted, and both replicas reported the tombstone. B then left
/// the partition and rejoined without rows.
const REPORTED: [Action; 22] = [
    Action::Deliver { op: 0, column: 1 },
    Action::Learn { column: 0 },
    Action::Deliver { op: 1, column: 0 },
    Action::Deliver { op: 0, column: 0 },
    Action::Deliver { op: 0, column: 0 },
    Action::Deliver { op: 1, column: 1 },
    Action::Deliver { op: 4, column: 1 },
    Action::Deliver { op: 4, column: 0 },
    Action::Deliver { op: 1, column: 0 },
    Action::Inform { op: 2, column: 0 },
    Action::GoOn { op: 4 },
    Action::Deliver { op: 2, column: 0 },
    Action::Deliver { op: 2, column: 1 },
    Action::Report { column: 0, row: 0 },
    Action::Report { column: 1, row: 0 },
    Action::Retire { column: 1, to: 2 },
    Action::Decide,
    Action::Learn { column: 1 },
    Action::Retire { column: 0, to: 2 },
    Action::Learn { column: 0 },
    Action::Deliver { op: 4, column: 0 },
    Action::Deliver { op: 5, column: 0 },
];

/// A and B held the value. While B was not an owner, A deleted the value and purged the tombstone.
const PURGED_WITHOUT_B: [Action; 12] = [
    Action::Deliver { op: 0, column: 0 },
    Action::Deliver { op: 0, column: 1 },
    Action::Learn { column: 0 },
    Action::Deliver { op: 3, column: 0 },
    Action::Deliver { op: 3, column: 1 },
    Action::GoOn { op: 3 },
    Action::Retire { column: 0, to: 2 },
    Action::Inform { op: 1, column: 0 },
    Action::Deliver { op: 1, column: 0 },
    Action::Report { column: 0, row: 0 },
    Action::Forget { column: 0, row: 0 },
    Action::Decide,
];

/// The first write has reached all three replicas.
const PRESENT: [Action; 3] =
    [Action::Deliver { op: 0, column: 0 }, Action::Deliver { op: 0, column: 0 }, Action::Late { column: 0, index: 0 }];

fn mutants() -> Vec<Mutant> {
    vec![
        Mutant::rule(Flaw::FloorUnchecked, Size::breadth_first("W;DEL;R", "strict, clocks in order", ordered)),
        Mutant::named(
            "read-ignores-floor",
            "a value that is not on a majority is written back before it is returned, and a purge watermark rejects \
             deleted values",
            Flaw::NoWriteBack,
            Size::breadth_first("W;DEL;R", "strict, clocks in order", ordered),
        ),
        Mutant::rule(Flaw::ForgetsAfterMajority, Size::breadth_first("W;DEL;R", "strict, clocks in order", ordered)),
        Mutant::rule(
            Flaw::NewerTakenForTombstone,
            Size::breadth_first("W;DEL;IM|W", "strict, object present", object_present),
        ),
        Mutant::named(
            "read-restores-deleted",
            "a tombstone is not purged while a read that settles the row may hold a promise with the deleted value",
            Flaw::NewerTakenForTombstone,
            Size::breadth_first("W;DEL;R|W", "available, object present", object_present_available),
        ),
        Mutant::rule(Flaw::PromiseForgotten, Size::deep_walk("DEL|INM|W;R", "strict, clocks in order", ordered)),
        Mutant::rule(Flaw::ForgottenTakenForNever, Size::deep_walk("INM|R;DEL;R", "strict, clocks in order", ordered)),
        Mutant::rule(Flaw::BaseIgnoresFloor, Size::deep_walk("INM|R;DEL;INM", "strict, clocks in order", ordered)),
        Mutant::rule(Flaw::ForgetsWhilePulling, Size::breadth_first("W;DEL;R", "A, then A again", a_then_a)),
        Mutant::rule(Flaw::ForgetsAskingNewest, Size::deep_walk("W;DEL;R", "ABC, then A", abc_then_a).seeded(2)),
        Mutant::rule(Flaw::FloorNotSynced, Size::deep_walk("W|R;DEL;R", "A, then B, once purged", resent_after_purge)),
        Mutant::rule(
            Flaw::ServesBeforeFloor,
            Size::deep_walk("W|R;DEL;R", "A, then B, once purged", resent_after_purge),
        ),
        Mutant::named(
            "floor-is-a-report",
            "a replica reports the rows that it holds, not a purge watermark that other rows raised",
            Flaw::FloorTakenForReport,
            Size::deep_walk("W;DEL;R", "AB, then ABC, other rows too", other_rows_purged).seeded(94),
        ),
        Mutant::rule(
            Flaw::ReportsKeptAcrossViews,
            Size::deep_walk("W|R;DEL;R", "AB, A, AB, once reported", rejoined_after_report),
        ),
        Mutant::configured(
            "enters-with-rows",
            "a node that enters a partition again starts without rows",
            Size::deep_walk("W;DEL;R", "AB, A, AB, once purged, rows are kept", keeps_rows),
        ),
    ]
}

fn available(world: &mut World) {
    world.collection = Collection::On;
    world.claims = vec![Property::sometimes("a tombstone was purged", has_purged)];
}

fn strict(world: &mut World) {
    available(world);
    world.mode = WriteMode::Strict;
}

fn ordered(world: &mut World) {
    strict(world);
    world.clocks = Clocks::InOrder;
}

fn object_present(world: &mut World) {
    ordered(world);
    world.prelude = &PRESENT;
}

fn object_present_available(world: &mut World) {
    object_present(world);
    world.mode = WriteMode::Available;
}

fn has_purged(_: &World, state: &State) -> bool {
    state.columns.iter().any(|column| column.watermark > Stamp::ZERO)
}

fn purging_across(world: &mut World, layouts: &[&[u8]]) {
    configure_layouts(world, layouts);
    world.collection = Collection::On;
    world.claims.push(Property::sometimes("a tombstone was purged", has_purged));
}

/// A new layout with the same replica, which syncs from itself.
fn a_then_a(world: &mut World) {
    purging_across(world, &[&[0], &[0]]);
}

fn a_then_b(world: &mut World) {
    purging_across(world, &[&[0], &[1]]);
}

fn resent_after_purge(world: &mut World) {
    a_then_b(world);
    world.resend = Resend::Allowed;
    world.claims.clear();
    world.prelude = &PURGED;
}

fn abc_then_a(world: &mut World) {
    purging_across(world, &[&[0, 1, 2], &[0]]);
}

fn ab_then_bc(world: &mut World) {
    purging_across(world, &[&[0, 1], &[1, 2]]);
}

fn ab_a_ab(world: &mut World) {
    purging_across(world, &[&[0, 1], &[0], &[0, 1]]);
}

fn rejoined_after_report(world: &mut World) {
    ab_a_ab(world);
    world.claims.clear();
    world.prelude = &REPORTED;
}

fn keeps_rows(world: &mut World) {
    ab_a_ab(world);
    world.claims.clear();
    world.entrance = Entrance::KeepsRows;
    world.prelude = &PURGED_WITHOUT_B;
}

/// A third replica joins, and other rows of the partition are purged as well.
fn other_rows_purged(world: &mut World) {
    purging_across(world, &[&[0, 1], &[0, 1, 2]]);
    world.collection = Collection::OthersToo;
}

fn abc_then_bcd(world: &mut World) {
    purging_across(world, &ABC_THEN_BCD);
}

fn abc_abd_abc(world: &mut World) {
    purging_across(world, &[&[0, 1, 2], &[0, 1, 3], &[0, 1, 2]]);
}
