//! C14: event notifications for a row are delivered in the order of its changes.
//!
//! Each letter of a script is a change through that node; see [`crate::worlds::events`].

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size, WorldConfig};

pub(super) fn claim() -> Claim {
    Claim {
        name: "C14",
        sentence: "While nodes can reach each other, a listener is notified of every change of a row, and the first \
             notifications arrive in the order of the changes, regardless of which nodes coordinated them.",
        source: "own",
        sizes: vec![
            size("AB", "two changes through two nodes", 250),
            size("AAB", "three changes, two through one node", 24_953).took(0),
            size("ABC", "three changes through three nodes", 107_486).took(1),
        ],
        mutants: vec![
            Mutant::rule(Flaw::ToldUnasked, size("AB", "two changes through two nodes", None)),
            Mutant::rule(Flaw::ToldBeforeUnsettled, size("AB", "two changes through two nodes", None)),
            Mutant::rule(Flaw::ToldBeforeOlder, size("AB", "two changes through two nodes", None)),
        ],
    }
}

/// Each letter of the script is a change of one row through that node.
fn size(script: &'static str, description: &'static str, unique: impl Into<Option<usize>>) -> Size {
    Size::new(WorldConfig::Events, script, description, unique)
}
