//! C3: unconditional writes and reads satisfy the [specification](crate::search::history).
//!
//! [`crate::operations::script`] explains the scripts. "Strict" and "available" are the two [`WriteMode`]s.

use stateright::Property;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use crate::claim::{Claim, Mutant, Size, any_outcome};
use crate::operations::coordinator::Outcome;
use crate::worlds::exception::Exception;
use crate::worlds::rows::{Clocks, Deadlines, Resend, Stamps, World};

pub(crate) fn claim() -> Claim {
    Claim {
        name: "C3",
        sentence: "Unconditional writes, deletes and reads satisfy the specification. In strict mode they are linearizable; \
             in available mode a write may take effect once per attempt, always before its response.",
        source: "Attiya, Bar-Noy, Dolev 1995; the two modes were found by checking",
        sizes: vec![
            Size::small("W|W|R", "strict", 96_592, strict).took(1),
            Size::small("W|DEL|R", "strict", 96_073, strict).took(1),
            Size::small("W|RR", "available, answers repeated", 757, resent).took(0),
            Size::small("W;R|W", "available", 86_184, available).took(1),
            Size::small("W;W|R", "available", 29_901, available).took(0),
            Size::breadth_first("W|R;W;R", "available", ordered_available).expects(Exception::RepeatedPut),
            Size::large("W|W|R", "available", 1_424_381, available),
            Size::large("W|W|RR", "strict", 4_276_552, strict),
            Size::long_breadth_first("W|W|RR", "available, clocks in order", ordered_available),
            Size::five_replicas("W|W|RR", "available", available),
        ],
        mutants: vec![
            Mutant::rule(
                Flaw::StrictWriteRetries,
                Size::breadth_first("W|R;W;R", "strict, clocks in order", ordered),
            ),
            Mutant::rule(Flaw::GoesBack, Size::breadth_first("W|W|R", "strict", strict)),
            Mutant::configured(
                "stamp-reused",
                "a stamp is never used for two attempts, even if a process restarts",
                Size::breadth_first("W;W|RR", "strict", reused_stamps),
            ),
        ],
    }
}

fn available(world: &mut World) {
    world.claims = vec![Property::sometimes("a read found a write", |_, state| {
        any_outcome(state, |outcome| matches!(outcome, Outcome::Found(Some(_))))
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

fn resent(world: &mut World) {
    available(world);
    world.resend = Resend::Allowed;
}

fn reused_stamps(world: &mut World) {
    strict(world);
    world.stamps = Stamps::Reused;
    world.deadlines = Deadlines::BeforeNext;
}
