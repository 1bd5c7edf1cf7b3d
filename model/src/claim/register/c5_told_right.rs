//! C5: what the client of a conditional write is told.

use stateright::Property;
use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use crate::claim::{Claim, Mutant, Size, told};
use crate::operations::coordinator::Outcome;
use crate::worlds::rows::{Clocks, Deadlines, Op, Progress, Restamp, State, World};

pub(crate) fn claim() -> Claim {
    Claim {
        name: "C5",
        sentence: "If a conditional write succeeds, its condition held when it took effect. If it is rejected, its \
             condition failed on the reported value at some point during the call. Of concurrent creators, exactly \
             one succeeds or has an unknown outcome. A request that is retried at another coordinator succeeds if \
             either attempt took effect. A write without a competing write never reports a conflict.",
        source: "Rystsov, CASPaxos 2018; the own-operation rule was found by checking",
        sizes: vec![
            Size::small("INM|INM", "one retry", 91_592, retrying).took(2),
            Size::small("INM|IM", "one retry", 25_999, retrying).took(1),
            Size::small(
                "INM|AGAIN0",
                "one retry, one operation at two coordinators",
                54_916,
                twin,
            )
            .took(1),
            Size::walk("W;IM|R", "no rival, two retries, walks", 3_000, 35_204, alone).took(0),
            Size::large("W;IM|R", "no rival, two retries", 682_205, alone).took(14),
            Size::large("INM|INM", "two retries", 1_666_616, twice),
            Size::large("INM|INM", "one retry, close or far", 353_642, leaping).took(6),
            Size::near("INM|INM|R", "clocks in order", ordered),
            Size::near("INM|IM|R", "clocks in order", ordered),
            Size::near("INM|AGAIN0|R", "clocks in order", twin_ordered),
            Size::near("INM|AGAIN0|DEL", "clocks in order", ordered),
            Size::near("W|INM|CDEL", "strict, clocks in order", strict),
            Size::five("INM|INM|R", "one retry", retrying),
            Size::five("INM|INM|INM", "one retry", retrying),
        ],
        mutants: vec![
            Mutant::rule(Flaw::AcceptIgnoresPromise, Size::hunt("INM|INM", "one retry", retrying)),
            Mutant::rule(Flaw::PrepareBelowQuorum, Size::hunt("INM|INM", "one retry", retrying)),
            Mutant::rule(
                Flaw::RefusesUnsettled,
                Size::hunt("W|INM|R", "strict, clocks in order", strict),
            ),
            Mutant::rule(Flaw::ForgetsOwnProposal, Size::hunt("INM|INM", "one retry", retrying)),
            Mutant::rule(
                Flaw::RepeatsReplacedProposal,
                Size::hunt("INM|IM", "one retry", retrying),
            ),
            Mutant::rule(Flaw::SettleRenames, Size::hunt("INM|INM", "one retry", retrying)),
            Mutant::rule(
                Flaw::SettledLooksNew,
                Size::hunt("W;IM|R", "no rival, two retries", alone),
            ),
        ],
    }
}

fn retrying(world: &mut World) {
    world.claims = vec![Property::sometimes("a condition failed", |_, state| {
        told(state, |outcome| matches!(outcome, Outcome::Refused(_)))
    })];
}

/// All writes but one are over when that one begins, and a reader is no rival.
fn alone(world: &mut World) {
    world.retries = 2;
    world.clocks = Clocks::InOrder;
    world.deadlines = Deadlines::Never;
    world.claims = vec![Property::always(
        "a conflict has a rival",
        |world: &World, state: &State| {
            let has_conflict = |op: &Op| match &op.progress {
                Progress::Told { outcome, attempts, .. } => *outcome == Outcome::Unknown && *attempts <= world.retries,
                Progress::Waiting | Progress::Running(_) => false,
            };
            !state.ops.iter().any(has_conflict)
        },
    )];
}

fn twin(world: &mut World) {
    world.claims = vec![Property::sometimes("both reported success", |_, state: &State| {
        state.outcomes().filter(|outcome| **outcome == Outcome::Wrote).count() == 2
    })];
}

fn twin_ordered(world: &mut World) {
    twin(world);
    world.clocks = Clocks::InOrder;
}

fn twice(world: &mut World) {
    retrying(world);
    world.retries = 2;
}

fn leaping(world: &mut World) {
    retrying(world);
    world.restamp = Restamp::CloseOrFar;
}

fn ordered(world: &mut World) {
    retrying(world);
    world.clocks = Clocks::InOrder;
}

fn strict(world: &mut World) {
    ordered(world);
    world.mode = WriteMode::Strict;
}
