//! The replication protocols that run on the [`workbench`](crate::workbench), with their claims and mutants.
//!
//! Each protocol is one file of pure state machines. A claim lists both the guarantees that the protocol keeps and
//! those that it is known to violate, and the model checker verifies both.
//!
//! # Notation of the claims
//!
//! - A *size* is one search of the model checker: a protocol, a guarantee, a script and the faults that can occur.
//!   `keeps` declares a size in which the guarantee holds, with its expected number of states, and `breaks` one in
//!   which it is violated.
//! - A [script](crate::operations::script), such as `W;R|W`, lists the operations of the clients, which `|` separates.
//! - A *guard* is a condition that a guarantee depends on. A *mutant* is the protocol with one guard removed, selected
//!   by a variant of the file's `Flaw` type. The model checker must find a violation in every mutant.

/// A static reference to a copy of a protocol constant with one variant of its `Flaw` type.
macro_rules! flawed {
    ($sound:expr, $flaw:ident) => {
        &const {
            let mut protocol = $sound;
            protocol.flaw = Flaw::$flaw;
            protocol
        }
    };
}

pub mod causal;
pub mod chain;
pub mod chain_reaction;
pub mod compare;
pub mod consensus;
pub mod craq;
pub mod elastic;
pub mod fawn;
pub mod hibari;
pub mod hyperdex;
pub mod log;
pub mod primary;
pub mod quorum;
pub mod register;
pub mod ring;

use crate::parts::size::large;
use crate::parts::{Claim, Mutant, Size, WorldConfig};
use crate::search::check::Search;
use crate::workbench::guarantee::Guarantee;
use crate::workbench::trial::{Reductions, Subject, Trial, Verdict};
use crate::workbench::world::FaultProfile;

/// The claims of all protocols.
pub fn claims() -> Vec<Claim> {
    vec![
        quorum::plain(),
        quorum::abd(),
        consensus::claim(),
        primary::claim(),
        chain::claim(),
        craq::strong(),
        craq::eventual(),
        craq::bounded(),
        fawn::claim(),
        hibari::claim(),
        hyperdex::claim(),
        chain_reaction::local(),
        chain_reaction::geo_replicated(),
        elastic::claim(),
        ring::pair(),
        ring::ring(),
        register::claim(),
        causal::last_writer_wins(),
        causal::k2v(),
    ]
}

/// A size of three nodes in which the guarantee holds in all states. `unique` is the expected number of states.
fn keeps(
    subject: &'static dyn Subject,
    guarantee: Guarantee,
    script: &'static str,
    faults: FaultProfile,
    unique: usize,
) -> Size {
    let trial = Trial { subject, harm: faults, guarantee, verdict: Verdict::Kept, reductions: Reductions::All };
    Size::new(WorldConfig::Bench(trial), script, faults.description(), unique)
}

/// The size with another number of nodes, and with a description of their arrangement for its title.
fn with_nodes((replicas, about): (u8, &'static str), size: Size) -> Size {
    Size { replicas, about, ..size }
}

/// A size in which the guarantee is known to be violated. A breadth-first search finds the shortest counterexample.
fn breaks(subject: &'static dyn Subject, guarantee: Guarantee, script: &'static str, faults: FaultProfile) -> Size {
    const STATES_MAX: usize = 20_000_000;
    Size {
        particulars: WorldConfig::Bench(Trial {
            subject,
            harm: faults,
            guarantee,
            verdict: Verdict::Broken,
            reductions: Reductions::All,
        }),
        search: Search::Nearest(STATES_MAX),
        unique: None,
        ..keeps(subject, guarantee, script, faults, 0)
    }
}

/// A mutant whose size uses a protocol with one guard removed.
fn mutant(name: &'static str, guard: &'static str, size: Size) -> Mutant {
    Mutant::configured(name, guard, size)
}
