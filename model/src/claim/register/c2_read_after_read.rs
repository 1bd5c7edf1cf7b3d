//! C2: a read never returns an older value than an earlier read did.
//!
//! [`crate::operations::script`] explains the scripts. "Strict" and "available" are the two [`WriteMode`]s of plain
//! writes. [C3](super::c3_unconditional) checks the writes of clients, and implies this claim for them.

use stateright::Property;

use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

use crate::claim::{Claim, Mutant, Size};
use crate::operations::coordinator::Outcome;
use crate::worlds::rows::{Clocks, State, Witness, World};

pub(crate) fn claim() -> Claim {
    Claim {
        name: "C2",
        sentence: "A read that starts after another read has completed returns the same value or a later one.",
        source: "the write-back of Attiya, Bar-Noy, Dolev 1995",
        sizes: vec![
            Size::small("W|RR", "strict", 753, strict).took(0),
            Size::large("W;RR|W", "strict", 299_215, strict).took(4),
            Size::large("W|W|RR", "strict, clocks in order", 2_142_115, ordered),
            Size::large("W|W|RR", "strict", 4_284_230, strict),
            Size::long_breadth_first("W|W|RR", "available, clocks in order", ordered_available),
            Size::long_breadth_first("W|INM|RR", "strict, clocks in order", ordered),
        ],
        mutants: vec![
            Mutant::rule(Flaw::NoWriteBack, Size::breadth_first("W|RR", "strict", strict)),
            Mutant::rule(Flaw::WriteBackBelowQuorum, Size::breadth_first("W|RR", "strict", strict)),
        ],
    }
}

fn strict(world: &mut World) {
    world.mode = WriteMode::Strict;
    world.witness = Witness::AfterReads;
    world.claims = vec![Property::sometimes("both reads found a write", |_, state: &State| {
        state.outcomes().filter(|outcome| matches!(outcome, Outcome::Found(Some(_)))).count() == 2
    })];
}

fn ordered(world: &mut World) {
    strict(world);
    world.clocks = Clocks::InOrder;
}

fn ordered_available(world: &mut World) {
    ordered(world);
    world.mode = WriteMode::Available;
}
