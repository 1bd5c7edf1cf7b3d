//! C5: the response to a conditional write is correct.
//!
//! [`crate::operations::script`] explains the scripts. In titles, a "rival" is a competing write, and "close or far"
//! refers to the ballots of retries ([`Restamp`]).

use stateright::Property;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use crate::claim::{Claim, Mutant, Size, any_outcome};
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
            Size::small("INM|AGAIN0", "one retry, one operation at two coordinators", 54_916, two_coordinators).took(1),
            Size::walk("W;IM|R", "no rival, two retries, walks", 3_000, uncontended).took(0),
            Size::large("W;IM|R", "no rival, two retries", 682_205, uncontended).took(14),
            Size::large("INM|INM", "two retries", 1_666_616, two_retries),
            Size::large("INM|INM", "one retry, close or far", 353_642, close_or_far_stamps).took(6),
            Size::long_breadth_first("INM|INM|R", "clocks in order", ordered),
            Size::long_breadth_first("INM|IM|R", "clocks in order", ordered),
            Size::long_breadth_first("INM|AGAIN0|R", "clocks in order", two_coordinators_ordered),
            Size::long_breadth_first("INM|AGAIN0|DEL", "clocks in order", ordered),
            Size::long_breadth_first("W|INM|CDEL", "strict, clocks in order", strict),
            Size::five_replicas("INM|INM|R", "one retry", retrying),
            Size::five_replicas("INM|INM|INM", "one retry", retrying),
        ],
        mutants: vec![
            Mutant::rule(Flaw::AcceptIgnoresPromise, Size::breadth_first("INM|INM", "one retry", retrying)),
            Mutant::rule(Flaw::PrepareBelowQuorum, Size::breadth_first("INM|INM", "one retry", retrying)),
            Mutant::rule(Flaw::RefusesUnsettled, Size::breadth_first("W|INM|R", "strict, clocks in order", strict)),
            Mutant::rule(Flaw::ForgetsOwnProposal, Size::breadth_first("INM|INM", "one retry", retrying)),
            Mutant::rule(Flaw::RepeatsReplacedProposal, Size::breadth_first("INM|IM", "one retry", retrying)),
            Mutant::rule(Flaw::SettleRenames, Size::breadth_first("INM|INM", "one retry", retrying)),
            Mutant::rule(Flaw::SettledLooksNew, Size::breadth_first("W;IM|R", "no rival, two retries", uncontended)),
        ],
    }
}

fn retrying(world: &mut World) {
    world.claims = vec![Property::sometimes("a condition failed", |_, state| {
        any_outcome(state, |outcome| matches!(outcome, Outcome::Refused(_)))
    })];
}

/// All other writes finish before the conditional write starts. A concurrent read must not cause a conflict.
fn uncontended(world: &mut World) {
    world.retries = 2;
    world.clocks = Clocks::InOrder;
    world.deadlines = Deadlines::Never;
    world.claims =
        vec![Property::always("only a competing write causes a conflict", |world: &World, state: &State| {
            let has_conflict = |op: &Op| match &op.progress {
                Progress::Responded { outcome, attempts, .. } => {
                    *outcome == Outcome::Unknown && *attempts <= world.retries
                }
                Progress::Waiting | Progress::Running(_) => false,
            };
            !state.ops.iter().any(has_conflict)
        })];
}

fn two_coordinators(world: &mut World) {
    world.claims = vec![Property::sometimes("both reported success", |_, state: &State| {
        state.outcomes().filter(|outcome| **outcome == Outcome::Wrote).count() == 2
    })];
}

fn two_coordinators_ordered(world: &mut World) {
    two_coordinators(world);
    world.clocks = Clocks::InOrder;
}

fn two_retries(world: &mut World) {
    retrying(world);
    world.retries = 2;
}

fn close_or_far_stamps(world: &mut World) {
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
