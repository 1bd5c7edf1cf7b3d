//! C15: a corrupt row on one replica changes no result.
//!
//! A replica's *ceiling* is a durable upper bound on all ballots that it has promised, and `layout_state.standing` is
//! the health of its disk. [`crate::operations::script`] explains the scripts.

use stateright::Property;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use super::layout::c6_transition::{ABC_THEN_ADE, ABC_THEN_BCD, once};
use super::{Claim, Mutant, Size};
use crate::operations::coordinator::{CallReply, PullReply};
use crate::worlds::rows::{Disk, DiskLoss, Slot, State, World};

pub(super) fn claim() -> Claim {
    Claim {
        name: "C15",
        sentence: "Histories satisfy the specification even if a row of one replica becomes corrupt at any time, because \
             that replica does not report the row and accepts only ballots above its ceiling.",
        source: "Alagappan et al., Protocol-Aware Recovery for Consensus-Based Storage, FAST 2018; the ceiling is our own",
        sizes: vec![
            Size::small("W;R", "strict, one corrupt row", 241, corrupt).took(0),
            Size::small("W|RR", "strict, one corrupt row", 26_464, corrupt).took(1),
            Size::small("W|INM", "strict, one corrupt row", 20_553, corrupt_and_replaced).took(1),
            Size::small("W;W;R", "available, one corrupt row", 16_603, available).took(0),
            Size::small("W;DEL;LIST", "strict, one corrupt row", 8_694, corrupt).took(0),
            Size::walk("W;R|W;R|INM", "available, one corrupt row", 1_500, available).took(0),
            Size::walk("W;W@1|DEL|LIST;LIST", "available, one corrupt row", 1_500, paged).took(0),
            Size::walk("W;R|INM;LIST", "ABC, then BCD, one corrupt row", 1_000, abc_then_bcd).took(1),
            Size::walk("W;R|W;R", "ABC, then ADE, one corrupt row", 1_000, abc_then_ade).took(1),
            Size::walk("W;R|INM;R", "ABC, then BCD, a corrupt row is pulled", 400, |world| pulled(world, abc_then_bcd)),
            Size::walk("W;DEL;R|W", "ABC, then ADE, a corrupt row is pulled", 400, |world| pulled(world, abc_then_ade)),
            Size::walk("W;R|W;R|INM", "once AB-, one corrupt row", 1_500, |world| once(world, corrupt_and_replaced)),
            Size::large("W;R|INM", "strict, one corrupt row", 886_525, corrupt_and_replaced),
            Size::long_breadth_first("INM|INM|R", "strict, one corrupt row", corrupt),
        ],
        mutants: vec![
            Mutant::rule(Flaw::CorruptReadAsAbsent, Size::breadth_first("W;R", "strict, one corrupt row", corrupt)),
            Mutant::named(
                "corrupt-listed-as-absent",
                "a replica returns no page of a listing that covers a corrupt row",
                Flaw::CorruptReadAsAbsent,
                Size::breadth_first("W;LIST", "strict, one corrupt row", corrupt),
            ),
            Mutant::rule(
                Flaw::CorruptPromisesAsAbsent,
                Size::breadth_first("W|INM", "strict, one corrupt row", corrupt),
            ),
            Mutant::rule(
                Flaw::CorruptIgnoresCeiling,
                Size::breadth_first("W;R|INM", "strict, one corrupt row", corrupt),
            ),
        ],
    }
}

fn corrupt(world: &mut World) {
    world.mode = WriteMode::Strict;
    world.disk_loss = DiskLoss::CorruptRow;
    world.claims = vec![Property::sometimes("a row is corrupt at the end", |_, state: &State| {
        state.has_finished() && state.columns.iter().any(|column| column.layout_state.standing == Disk::CorruptRow)
    })];
}

fn corrupt_and_replaced(world: &mut World) {
    corrupt(world);
    world.claims.push(Property::sometimes("a corrupt row was replaced", |_, state: &State| {
        state.lost > 0 && state.columns.iter().all(|column| column.layout_state.standing == Disk::Whole)
    }));
}

fn available(world: &mut World) {
    corrupt_and_replaced(world);
    world.mode = WriteMode::Available;
}

fn paged(world: &mut World) {
    available(world);
    world.page_limit = 1;
}

/// Applies `configure`, and lets pulls return a promise in place of the corrupt row.
fn pulled(world: &mut World, configure: fn(&mut World)) {
    configure(world);
    world.pulls_corrupt_rows = true;
    world.claims.push(Property::sometimes("a sync has pulled a corrupt row", |_, state: &State| {
        let mut slots = state.columns.iter().flat_map(|column| &column.slots);
        slots.any(|slot| {
            let Slot::Replied(CallReply::Pulled(PullReply::Rows(page))) = slot else {
                return false;
            };
            page.rows.iter().any(|(_, cell)| cell.promised.time == 0)
        })
    }));
}

fn abc_then_bcd(world: &mut World) {
    available(world);
    world.set_layouts(&ABC_THEN_BCD);
}

fn abc_then_ade(world: &mut World) {
    available(world);
    world.set_layouts(&ABC_THEN_ADE);
}
