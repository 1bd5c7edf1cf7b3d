//! C14: event notifications for a row are delivered in the order of its changes.
//!
//! Each letter of a script is a change through that node; see [`crate::worlds::events`].

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size};

pub(super) fn claim() -> Claim {
    Claim {
        name: "C14",
        sentence: "While nodes can reach each other, a listener is notified of every change of a row, and the first \
             notifications arrive in the order of the changes, regardless of which nodes coordinated them.",
        source: "own",
        sizes: vec![
            Size::events("AB", "two changes through two nodes", 250),
            Size::events("AAB", "three changes, two through one node", 24_953).took(0),
            Size::events("ABC", "three changes through three nodes", 107_486).took(1),
        ],
        mutants: vec![
            Mutant::rule(
                Flaw::ToldUnasked,
                Size::events("AB", "two changes through two nodes", None),
            ),
            Mutant::rule(
                Flaw::ToldBeforeUnsettled,
                Size::events("AB", "two changes through two nodes", None),
            ),
            Mutant::rule(
                Flaw::ToldBeforeOlder,
                Size::events("AB", "two changes through two nodes", None),
            ),
        ],
    }
}
