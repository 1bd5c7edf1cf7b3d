//! C4: conditional and unconditional writes on one row.
//!
//! [`crate::operations::script`] explains the scripts. "Strict" and "available" are the two [`WriteMode`]s of
//! internal rows, "once" is as in [C3](super::c3_unconditional), and a *stamp* is a ballot.

use stateright::Property;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use super::c3_unconditional::{contended, once};
use crate::claim::{Claim, Mutant, Size, any_outcome};
use crate::operations::coordinator::Outcome;
use crate::worlds::rows::{AntiEntropy, Clocks, Resend, Restamp, World};

pub(crate) fn claim() -> Claim {
    Claim {
        name: "C4",
        sentence: "Unconditional writes, deletes and reads also satisfy the specification together with conditional writes, \
             which take effect at most once, and only if their condition holds.",
        source: "Rystsov, CASPaxos 2018, with blind writes below promises rejected; own argument in \
             docs/design/register.md",
        sizes: vec![
            Size::small("W|INM", "available", 11_693, available).took(0),
            Size::small("W|INM", "available, stamps of retries close or far", 43_364, close_or_far_stamps).took(1),
            Size::small("W|INM", "once A-", 30_784, |world| once(world, "A-")),
            Size::walk("W;R|DEL;INM|IM;R", "once AB-, resends", 2_000, contended),
            Size::small("INM|R", "answers repeated", 734, resent).took(0),
            Size::walk("W|IM|R", "strict, clocks in order, walks", 3_000, ordered).took(0),
            Size::walk("W;R|IM", "available, clocks in order, walks", 3_000, ordered_available).took(0),
            Size::large("W|IM|R", "strict, clocks in order", 803_009, ordered).took(16),
            Size::large("W;R|IM", "available, clocks in order", 303_888, ordered_available).took(6),
            Size::large("W;RR|IM", "available, clocks in order", 8_936_205, ordered_available),
            Size::long_breadth_first("W|INM|R", "strict", strict),
            Size::long_breadth_first("W|IM|R", "strict", strict),
            Size::long_breadth_first("W|IM|R", "available, clocks in order", ordered_available),
            Size::long_breadth_first("W|INM|R", "available, clocks in order", ordered_available),
            Size::long_breadth_first("W|INM|RR", "strict, clocks in order", ordered),
            Size::long_breadth_first("W|INM|R", "strict, clocks in order, replicas repair each other", guarded_repair),
            Size::long_breadth_first("DEL|INM|R", "strict", strict),
            Size::five_replicas("W|INM|RR", "available", available),
        ],
        mutants: vec![
            Mutant::rule(Flaw::WriteIgnoresPromise, Size::breadth_first("W|INM|R", "strict, clocks in order", ordered)),
            Mutant::rule(
                Flaw::WriteBackIgnoresPromise,
                Size::deep_walk("W|INM|RR", "strict, clocks in order", ordered),
            ),
            Mutant::rule(
                Flaw::EarlierMajorityCounts,
                Size::deep_walk("W;RR|IM", "available, replicas not sorted", unsorted),
            ),
            Mutant::configured(
                "raw-join",
                "replicas repair each other under the guard of every write-back",
                Size::breadth_first("W|INM|R", "strict, clocks in order, raw join", raw_repair),
            ),
        ],
    }
}

fn available(world: &mut World) {
    world.claims = vec![Property::sometimes("a conditional write took effect", |_, state| {
        any_outcome(state, |outcome| *outcome == Outcome::Wrote)
    })];
}

fn strict(world: &mut World) {
    available(world);
    world.mode = WriteMode::Strict;
}

fn ordered(world: &mut World) {
    strict(world);
    world.clocks = Clocks::InOrder;
}

fn ordered_available(world: &mut World) {
    available(world);
    world.clocks = Clocks::InOrder;
}

fn unsorted(world: &mut World) {
    ordered_available(world);
    world.sorted = false;
}

fn close_or_far_stamps(world: &mut World) {
    available(world);
    world.restamp = Restamp::CloseOrFar;
}

fn resent(world: &mut World) {
    available(world);
    world.resend = Resend::Allowed;
}

fn guarded_repair(world: &mut World) {
    ordered(world);
    world.entropy = AntiEntropy::Guarded;
}

fn raw_repair(world: &mut World) {
    ordered(world);
    world.entropy = AntiEntropy::Raw;
}
