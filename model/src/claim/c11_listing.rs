//! C11: a listing returns nothing older than the operations that completed before it.
//!
//! [`crate::operations::script`] explains the scripts. In titles, `ABC, then BCD` lists the replicas of successive
//! layouts, and a *new owner* is a replica of only the newer one.

use stateright::Property;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use super::layout::c6_transition::ABC_THEN_BCD;
use super::{Claim, Mutant, Size, any_outcome};
use crate::operations::coordinator::Outcome;
use crate::worlds::rows::{Action, Clocks, World};

pub(super) fn claim() -> Claim {
    Claim {
        name: "C11",
        sentence: "For every key, a listing returns nothing older than any operation that completed before the listing \
             started, and successive listings never return older values. A page is not a snapshot across keys.",
        source: "own; a range read of Attiya, Bar-Noy, Dolev 1995",
        sizes: vec![
            Size::small("W|LIST;LIST", "strict", 1_037, strict).took(0),
            Size::small("W;DEL|LIST", "strict", 17_963, strict).took(0),
            Size::small("W;W@1|LIST", "strict, one row a page", 20_800, paged).took(0),
            Size::small("W|W@1|LIST", "strict, one row a page", 73_636, paged).took(2),
            Size::small("W;DEL|LIST", "strict, skipping", 18_690, skipping).took(1),
            Size::small("W;DEL|LIST", "strict, abridged pages", 25_701, abridging).took(1),
            Size::walk("W;DEL|W@1|LIST;LIST", "strict, skipping, ABC, then BCD", 2_000, skipping_abc_then_bcd).took(1),
            Size::walk("W;DEL|LIST;LIST", "strict, ABC, then BCD", 2_000, abc_then_bcd).took(1),
            Size::long_walk("W;DEL|W@1|LIST;R", "strict, ABC, then BCD, many walks", abc_then_bcd).took(108),
            Size::large("W;DEL|LIST;LIST", "strict", 629_663, strict),
            Size::long_breadth_first("W|W|LIST;LIST", "strict", strict),
            Size::long_breadth_first("W;DEL|W@1|LIST;R", "strict, one row a page", paged),
            Size::large("W|INM|LIST", "strict", 2_222_789, strict),
        ],
        mutants: vec![
            Mutant::rule(Flaw::FilterBeforeMerge, Size::breadth_first("W;DEL|LIST;LIST", "strict", strict)),
            Mutant::rule(Flaw::ListingWithoutRepair, Size::breadth_first("W|LIST;LIST", "strict", strict)),
            Mutant::rule(Flaw::RepairLiveRowsOnly, Size::breadth_first("W;DEL|LIST;LIST", "strict", strict)),
            Mutant::rule(Flaw::MergeBeyondBound, Size::breadth_first("W;W@1|LIST", "strict, one row a page", paged)),
            Mutant::named(
                "listing-repair-below-quorum",
                "a repair needs a majority, not one less",
                Flaw::WriteBackBelowQuorum,
                Size::breadth_first("W|LIST;LIST", "strict", strict),
            ),
            Mutant::rule(Flaw::ListingFromOne, Size::breadth_first("W|LIST", "strict", strict)),
            Mutant::rule(Flaw::SkipWithoutDigest, Size::breadth_first("W;DEL|LIST;LIST", "strict, skipping", skipping)),
            Mutant::rule(
                Flaw::OmissionsNotCompared,
                Size::breadth_first("W;DEL|LIST;LIST", "strict, abridged pages", abridging),
            ),
            Mutant::named(
                "page-of-oldest-layout",
                "a page comes from a majority of every active layout, not only of the oldest",
                Flaw::ReadOfOldest,
                Size::breadth_first("W;LIST", "strict, A, then B", a_then_b),
            ),
            Mutant::named(
                "new-owner-not-repaired",
                "a row that is missing at a new owner is repaired there before a page is returned",
                Flaw::ListingWithoutRepair,
                Size::breadth_first("W|LIST;LIST", "strict, A, then B", a_then_b),
            ),
            Mutant::named(
                "new-owner-cuts-page",
                "a page ends at the smallest bound of all owners, old and new",
                Flaw::MergeBeyondBound,
                Size::breadth_first("W;W@1|LIST", "strict, A, then B, one row a page", a_then_b_paged),
            ),
            Mutant::named(
                "new-owner-keeps-deleted",
                "a row that is deleted at the old owners but not at a new one is repaired before a page is returned",
                Flaw::RepairLiveRowsOnly,
                Size::deep_walk("W;DEL|LIST;LIST", "strict, A, then B", a_then_b),
            ),
            Mutant::named(
                "new-owner-hides-tombstone",
                "a tombstone still applies when a new owner that has no rows yet replies",
                Flaw::FilterBeforeMerge,
                Size::deep_walk("W;DEL|LIST;LIST", "strict, A, then ABC, once half deleted", half_deleted),
            ),
            Mutant::named(
                "new-owner-repaired-below-quorum",
                "a repair needs a majority of every active layout, not one less",
                Flaw::WriteBackBelowQuorum,
                Size::deep_walk("W|LIST;LIST", "strict, A, then ABC", a_then_abc),
            ),
        ],
    }
}

/// B has pulled A's rows. A delete has reached only A, a listing has replies from A and C, and A is synced. C has no
/// rows yet.
const HALF_DELETED: [Action; 9] = [
    Action::Deliver { op: 0, column: 0 },
    Action::Learn { column: 1 },
    Action::Deliver { op: 5, column: 0 },
    Action::Inform { op: 1, column: 0 },
    Action::Deliver { op: 1, column: 0 },
    Action::Inform { op: 2, column: 0 },
    Action::Deliver { op: 2, column: 0 },
    Action::Deliver { op: 2, column: 2 },
    Action::Deliver { op: 4, column: 0 },
];

fn strict(world: &mut World) {
    world.mode = WriteMode::Strict;
    world.claims = vec![Property::sometimes("a listing returned an object", |_, state| {
        any_outcome(state, |outcome| matches!(outcome, Outcome::Listed(rows) if !rows.is_empty()))
    })];
}

fn paged(world: &mut World) {
    strict(world);
    world.page_limit = 1;
}

fn abridging(world: &mut World) {
    strict(world);
    world.abridges = true;
}

fn skipping(world: &mut World) {
    strict(world);
    world.skips = true;
}

fn skipping_abc_then_bcd(world: &mut World) {
    abc_then_bcd(world);
    world.skips = true;
}

fn abc_then_bcd(world: &mut World) {
    configure_layouts(world, &ABC_THEN_BCD);
}

fn configure_layouts(world: &mut World, layouts: &[&[u8]]) {
    strict(world);
    world.clocks = Clocks::InOrder;
    world.set_layouts(layouts);
}

/// One replica per layout, so that every violation is caused by the transition.
fn a_then_b(world: &mut World) {
    configure_layouts(world, &[&[0], &[1]]);
}

fn a_then_b_paged(world: &mut World) {
    a_then_b(world);
    world.page_limit = 1;
}

fn a_then_abc(world: &mut World) {
    configure_layouts(world, &[&[0], &[0, 1, 2]]);
}

fn half_deleted(world: &mut World) {
    a_then_abc(world);
    world.prelude = &HALF_DELETED;
}
