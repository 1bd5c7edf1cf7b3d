//! `date`: a minority of wrong clocks makes nothing due early, and blocks no key.
//!
//! A deadline is *due* when it counts as expired, and a *stamp* is the version number of a write. See
//! [`crate::worlds::date`].

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size, WorldConfig};

const SINGLE: &str = "a single node";
const THREE: &str = "one wrong clock of three";

pub(super) fn claim() -> Claim {
    let in_cluster = |flaw| Mutant::rule(flaw, size("ABC", THREE, None));
    let on_single_node = |flaw| Mutant::rule(flaw, size("A", SINGLE, None));
    Claim {
        name: "date",
        sentence: "While at most a minority of the clocks is wrong, nothing is due early, no write is backdated and no stamp \
                   is in the future, whichever nodes are unreachable. During its grace period, a single node keeps the \
                   first two guarantees, and its stamps can be overwritten. Every pause ends once the clocks are \
                   correct.",
        source: "own",
        sizes: vec![
            size("A", SINGLE, Some(13)),
            size("ABC", THREE, Some(184)),
            size("ABCDE", "two wrong clocks of five", Some(13_077)),
        ],
        mutants: vec![
            in_cluster(Flaw::DueByOwnClock),
            in_cluster(Flaw::StampsFromOwnClock),
            in_cluster(Flaw::DisputedClockWrites),
            in_cluster(Flaw::ReadingsOutliveJump),
            on_single_node(Flaw::ForwardJumpAccepted),
            on_single_node(Flaw::BackwardJumpAccepted),
            on_single_node(Flaw::StaleRecordDatesWrites),
        ],
    }
}

/// A cluster with one node for each letter, searched exhaustively.
fn size(script: &'static str, description: &'static str, unique: Option<usize>) -> Size {
    Size { replicas: script.len() as _, ..Size::new(WorldConfig::Date, script, description, unique) }
}
