//! C6: operations remain correct while the layout changes.
//!
//! [`crate::operations::script`] explains the scripts. In titles, `ABC, then BCD` lists the replicas of successive
//! layouts. A *sync* copies the rows to the replicas of the new layout, and *settles* (runs a Paxos round for) those
//! that it cannot copy. See `docs/design/layouts.md`.
//!
//! A pull transfers complete rows, so the separate fetch of inline bodies is not modelled. Neither is a flush that
//! covers several rows.

use stateright::Property;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use crate::claim::register::c3_unconditional as c3;
use crate::claim::{Claim, Mutant, Size, any_outcome};
use crate::operations::coordinator::Outcome;
use crate::operations::script::Kind;
use crate::worlds::rows::search::invariant;
use crate::worlds::rows::{AntiEntropy, Clocks, Comparing, Settlers, State, World};
use crate::worlds::rules::without;

/// A transition that replaces one of three nodes. `ABC_THEN_ADE` replaces two.
pub(crate) const ABC_THEN_BCD: [&[u8]; 2] = [&[0, 1, 2], &[1, 2, 3]];
pub(crate) const ABC_THEN_ADE: [&[u8]; 2] = [&[0, 1, 2], &[0, 3, 4]];

pub(crate) fn claim() -> Claim {
    Claim {
        name: "C6",
        sentence: "C1 to C5 hold across any number of successive, overlapping and recurring layouts, including those \
                   in which a node rejoins.",
        source: "own; RAMBO (Lynch, Shvartsman 2002), elastic replication (Abu-Libdeh, van Renesse, Vigfusson 2013)",
        sizes: vec![
            Size::small("W;R", "A, then B", 1_289, a_then_b).took(0),
            Size::small("W|R", "A, then B", 6_346, a_then_b).took(0),
            Size::small("W|INM", "A, then B", 125_691, a_then_b).took(4),
            Size::walk("W|R", "AB, then BC", 6_000, ab_then_bc).took(1),
            Size::walk("W|INM|R", "ABC, then BCD", 3_000, abc_then_bcd).took(2),
            Size::walk("W|INM|R", "ABC, then BCD, three stamps each", 3_000, contended).took(4),
            Size::walk("W|INM|RR", "ABC, then ADE", 3_000, abc_then_ade).took(3),
            Size::walk("W|INM|R", "ABC, then DEF", 1_500, abc_then_def).took(2),
            Size::walk("INM|IM|R", "AB, then BCD", 3_000, ab_then_bcd).took(2),
            Size::walk("W|INM|R", "ABC, then AB", 3_000, abc_then_ab).took(1),
            Size::walk("W|INM|R", "ABC, BCD, CDE", 3_000, abc_bcd_cde).took(3),
            Size::walk("W|INM|R", "ABC, ABD, ABC", 3_000, abc_abd_abc).took(2),
            Size::large("INM", "A, then AB, syncs compare first", 572_005, own_only_source).took(1),
            Size::walk("W|INM", "A, then AB, syncs compare first, walks", 500, own_only_source).took(0),
            Size::walk("W|INM|RR", "ABC, then BCD, syncs compare first", 3_000, |world| {
                comparing_first(world, abc_then_bcd)
            })
            .took(3),
            Size::large("W;R|W", "available, A, then B", 462_206, |world| available(world, a_then_b)).took(5),
            Size::walk("W;R|W;R", "available, ABC, then BCD", 3_000, |world| available(world, abc_then_bcd)).took(1),
            Size::walk("W|INM|RR", "available, ABC, then ADE", 3_000, |world| available(world, abc_then_ade)).took(2),
            Size::walk("W|IM|RR", "available, ABC, BCD, CDE", 3_000, |world| available(world, abc_bcd_cde)).took(2),
            Size::walk("W;R|IM;R", "available, ABC, ABD, ABC", 3_000, |world| available(world, abc_abd_abc)).took(1),
            Size::small("W|W", "once AA, A, then B", 25_674, |world| {
                a_then_b(world);
                c3::once(world, "AA");
            }),
            Size::walk("W;R|W;R|INM", "once AB-, ABC, then BCD", 1_500, |world| once(world, abc_then_bcd)),
            Size::walk("W;R|W;R|W", "once AB-, ABC, then ADE", 1_500, |world| once(world, abc_then_ade)),
            Size::walk("W;R|DEL;R", "once AB-, ABC, BCD, CDE", 1_500, |world| once(world, abc_bcd_cde)),
            Size::long_strides("W;R", "AB, then BC", 173_532, ab_then_bc).took(11),
            Size::long_strides("W|R", "AB, then BC, in strides", 888_829, ab_then_bc).took(90),
            Size::large("W|INM", "A, then AB, syncs compare first", 7_773_635, own_only_source).took(69),
            Size::long_strides("W|INM", "AB, then BC, in strides", None, ab_then_bc),
            Size::long_strides("INM|R", "AB, then BC, in strides", None, ab_then_bc),
            Size::long_strides("W;R", "ABC, then BCD, in strides", None, abc_then_bcd_one_settler),
            Size::long_strides("W;R", "ABC, then ADE, in strides", None, abc_then_ade_one_settler),
            Size::long_breadth_first("W|INM", "ABC, then BCD", abc_then_bcd).took(161),
            Size::long_walk("W|INM|R", "available, ABC, then BCD, many walks", |world| available(world, abc_then_bcd))
                .took(20),
            Size::long_walk("W|INM|RR", "ABC, then ADE, many walks", abc_then_ade).took(92),
            Size::long_walk("INM|IM|R", "ABC, BCD, CDE, many walks", abc_bcd_cde).took(135),
            Size::long_walk("W|INM|R", "ABC, ABD, ABC, many walks", abc_abd_abc).took(62),
        ],
        mutants: vec![
            Mutant::rule(Flaw::ServesOlderLo, Size::breadth_first("W|R", "A, then B", results_only)),
            Mutant::rule(Flaw::AnswersKeptAcrossViews, Size::breadth_first("W|R", "A, then B", results_only)),
            Mutant::rule(Flaw::ReadOfOldest, Size::breadth_first("W;R", "A, then B", results_only)),
            Mutant::rule(
                Flaw::ProposalKeptAcrossViews,
                Size::breadth_first("W|INM;R", "A, then B, syncs copy below promises", syncs_ignore_promises),
            ),
            Mutant::rule(Flaw::SyncJoins, Size::deep_walk("W|INM|R", "ABC, then BCD", abc_then_bcd)),
            Mutant::rule(Flaw::SyncIgnoresPromises, Size::deep_walk("W|INM|RR", "ABC, then BCD", abc_then_bcd)),
            Mutant::rule(
                Flaw::ComparedWithoutPromises,
                Size::deep_walk("W|INM|RR", "ABC, then BCD, syncs compare first", |world| {
                    comparing_first(world, abc_then_bcd)
                }),
            ),
            Mutant::rule(
                Flaw::OnlySourceSkipsLeaves,
                Size::breadth_first("INM", "A, then AB, syncs compare first", own_only_source),
            ),
            Mutant::configured(
                "departed-node-pushes",
                "a departed node pushes rows only through epoch fencing and with the guards of a write-back",
                Size::deep_walk("W|INM;R", "ABC, then BCD, replicas join rows", raw_repair),
            ),
        ],
    }
}

/// Configures a sequence of layouts, and adds the layout invariants.
pub(crate) fn configure_layouts(world: &mut World, layouts: &[&[u8]]) {
    world.mode = WriteMode::Strict;
    world.clocks = Clocks::InOrder;
    world.set_layouts(layouts);
    world.claims = invariant::of_layouts();
    world.claims.extend([
        Property::sometimes("only the last layout is active", only_last_is_active),
        Property::sometimes("a write was acknowledged", |_, state| {
            any_outcome(state, |outcome| *outcome == Outcome::Wrote)
        }),
    ]);
}

fn only_last_is_active(world: &World, state: &State) -> bool {
    let last = world.layouts.len() as u64;
    state.columns.iter().any(|column| column.layout_state.view.lo.0 == last)
}

pub(crate) fn a_then_b(world: &mut World) {
    configure_layouts(world, &[&[0], &[1]]);
}

pub(crate) fn a_then_ab(world: &mut World) {
    configure_layouts(world, &[&[0], &[0, 1]]);
}

/// Applies `configure`, and makes syncs compare digests to skip the rows that they already have.
pub(crate) fn comparing_first(world: &mut World, configure: fn(&mut World)) {
    configure(world);
    world.comparing = Comparing::First;
}

/// The sync of A has no other source than A itself.
fn own_only_source(world: &mut World) {
    comparing_first(world, a_then_ab);
    world.claims.push(invariant::of_settling());
}

pub(crate) fn ab_then_bc(world: &mut World) {
    configure_layouts(world, &[&[0, 1], &[1, 2]]);
    world.settlers = Settlers::OneAtATime;
}

pub(crate) fn abc_then_bcd(world: &mut World) {
    configure_layouts(world, &ABC_THEN_BCD);
}

/// Only one node settles a row at a time.
pub(crate) fn abc_then_bcd_one_settler(world: &mut World) {
    abc_then_bcd(world);
    world.settlers = Settlers::OneAtATime;
}

/// Checks only the results that clients see, without the layout invariants.
fn results_only(world: &mut World) {
    a_then_b(world);
    world.claims.clear();
}

/// Syncs do not settle rows with open promises, so a proposal is safe only if it prepares again under the new layout.
fn syncs_ignore_promises(world: &mut World) {
    results_only(world);
    world.protocol = without(Flaw::SyncIgnoresPromises);
}

pub(crate) fn abc_then_ade(world: &mut World) {
    configure_layouts(world, &ABC_THEN_ADE);
}

pub(crate) fn abc_then_ade_one_settler(world: &mut World) {
    abc_then_ade(world);
    world.settlers = Settlers::OneAtATime;
}

fn abc_then_def(world: &mut World) {
    configure_layouts(world, &[&[0, 1, 2], &[3, 4, 5]]);
}

fn ab_then_bcd(world: &mut World) {
    configure_layouts(world, &[&[0, 1], &[1, 2, 3]]);
}

fn abc_then_ab(world: &mut World) {
    configure_layouts(world, &[&[0, 1, 2], &[0, 1]]);
}

pub(crate) fn abc_bcd_cde(world: &mut World) {
    configure_layouts(world, &[&[0, 1, 2], &[1, 2, 3], &[2, 3, 4]]);
}

pub(crate) fn abc_abd_abc(world: &mut World) {
    configure_layouts(world, &[&[0, 1, 2], &[0, 1, 3], &[0, 1, 2]]);
}

fn contended(world: &mut World) {
    abc_then_bcd(world);
    world.retries = 2;
}

/// Applies `configure` with the [contended](c3::contended) writes of clients.
pub(crate) fn once(world: &mut World, configure: fn(&mut World)) {
    configure(world);
    c3::contended(world);
}

/// Applies `configure` in available mode, in which the write of an internal row retries if it meets a newer stamp.
pub(crate) fn available(world: &mut World, configure: fn(&mut World)) {
    configure(world);
    world.mode = WriteMode::Available;
    world.claims.push(Property::sometimes("a write retried, and was acknowledged", has_retried));
}

fn has_retried(world: &World, state: &State) -> bool {
    let entries = world.entries(state);
    let mut writes = entries.iter().filter(|entry| matches!(entry.kind, Kind::Write | Kind::Delete));
    writes.any(|write| write.attempts > 1 && write.outcome == Some(Outcome::Wrote))
}

fn raw_repair(world: &mut World) {
    abc_then_bcd(world);
    world.entropy = AntiEntropy::Raw;
}
