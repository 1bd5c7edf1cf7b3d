//! `holds`: a read finishes in a bounded number of rounds, whatever the writers of its key do.
//!
//! [`crate::worlds::holds`] describes the world. An operation *holds* a key to make replicas delay its writers. The
//! script lists the kinds of writer: `W` writes unconditionally, `P` prepares a conditional write, and `H` does so
//! while it holds the key.

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size, WorldConfig};

pub(super) fn claim() -> Claim {
    let mutant = |flaw, script| Mutant::rule(flaw, size(script, None));
    Claim {
        name: "holds",
        sentence: "A read finishes within six rounds, however many writes compete with it, unless its hold expires or an \
                   older operation holds the key. A write waits only for the holds that preceded it.",
        source: "own",
        sizes: vec![size("WPH", Some(7_026))],
        mutants: vec![
            mutant(Flaw::HoldIgnored, "W"),
            mutant(Flaw::YoungerHolderPrepares, "WH"),
            mutant(Flaw::LaterHoldDelaysWrite, "W"),
        ],
    }
}

fn size(script: &'static str, states: Option<usize>) -> Size {
    Size::new(
        WorldConfig::Holds,
        script,
        "a new ballot before every round of a read",
        states,
    )
}
