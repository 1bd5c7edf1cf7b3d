//! `holds`: a read finishes in a bounded number of rounds, whatever the writers of its key do. Holds and
//! reservations do not deadlock, and every unconditional write has a definite outcome.
//!
//! [`crate::worlds::holds`] describes the world. An operation *holds* a key to make replicas delay its writers. The
//! script lists the kinds of writer: `W` writes unconditionally, `P` prepares a conditional write, and `H` does so
//! while it holds the key.
//!
//! The other sizes combine holds with reservations. [`crate::worlds::reservations`] explains their scripts.

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size, WorldConfig};
use crate::parts::size::large;
use crate::search::check::Search;

pub(super) fn claim() -> Claim {
    let mutant = |flaw, script| Mutant::rule(flaw, size(script, None));
    Claim {
        name: "holds",
        sentence: "A read finishes within six rounds, however many writes compete with it, unless its hold expires or an \
                   older operation holds the key or has priority. A write waits only for the holds that preceded it. \
                   Holds and reservations do not deadlock. Unless a message is lost, a reservation expires or the view \
                   changes, no unconditional write has an unknown outcome, even if one replica is offline.",
        source: "own",
        sizes: vec![
            size("WPH", Some(7_026)),
            race("W|W", 7_954),
            race("O:Wa|Wb", 1_352),
            race("O:Wa|Q", 602),
            race("O:Wa|W|H", 29_011),
            race("O:W|Q|H", 23_536),
            race("Wa|Wb", 37_154),
            race("Wa|Q", 107_620),
            race("W|Q", 53_637),
            race("O:Wa|Wb|R", 62_488),
            race("O:Wa|P|R", 45_569),
            large(race("O:Wa|Wa|Wb", 368_839)),
            large(race("X:Wa|Wb", 363_166)),
        ],
        mutants: vec![
            mutant(Flaw::HoldIgnored, "W"),
            mutant(Flaw::YoungerHolderPrepares, "WH"),
            mutant(Flaw::LaterHoldDelaysWrite, "W"),
            race_mutant(Flaw::ReservationIgnored, "O:Wa|Wb"),
            race_mutant(Flaw::WriteBackEndsReservation, "O:Wa|Wb|R"),
            race_mutant(Flaw::ReservationOvertakesDelayed, "O:Wa|Wa|Wb"),
            race_mutant(Flaw::HoldDelaysMajorityReservation, "O:W|Q"),
            race_mutant(Flaw::HoldDelaysOffer, "O:Wa|Q"),
            race_mutant(Flaw::HoldDelaysReservedWrite, "O:Wa|Q"),
        ],
    }
}

fn size(script: &'static str, states: Option<usize>) -> Size {
    Size::new(WorldConfig::Holds, script, "a new ballot before every round of a read", states)
}

/// A size of [`crate::worlds::reservations`].
pub(super) fn race(script: &'static str, states: usize) -> Size {
    Size::new(WorldConfig::Reservations, script, "holds and reservations", states)
}

pub(super) fn race_mutant(flaw: Flaw, script: &'static str) -> Mutant {
    let nearest = Size { search: Search::Nearest(1_000_000), unique: None, ..race(script, 0) };
    Mutant::rule(flaw, nearest)
}
