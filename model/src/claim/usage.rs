//! `usage`: an exact usage result reflects every acknowledged write and deletion.
//!
//! [`crate::operations::script`] explains the scripts, and [`crate::worlds::usage`] the world.

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size, WorldConfig};
use crate::worlds::usage::Layouts;

const STABLE: Layouts = &[&[0, 1, 2]];
const MOVING: Layouts = &[&[0, 1, 2], &[2, 3, 4]];

pub(super) fn claim() -> Claim {
    Claim {
        name: "usage",
        sentence: "An exact usage result includes every object whose write was acknowledged before the query started, and \
                   no object whose deletion was.",
        source: "own; quorum intersection",
        sizes: vec![
            size("W;DEL|W@1", "ABC", 28_632, STABLE).took(0),
            size("W;W|W@1", "ABC", 42_510, STABLE).took(0),
            size("W;DEL", "ABC, then CDE", 24_387, MOVING).took(0),
        ],
        mutants: vec![
            Mutant::rule(Flaw::UsageBelowQuorum, size("W", "ABC", None, STABLE)),
            Mutant::rule(Flaw::UsageComparesTotals, size("W|W@1", "ABC", None, STABLE)),
            Mutant::rule(Flaw::UsageOfNewestLayout, size("W", "ABC, then CDE", None, MOVING)),
        ],
    }
}

/// A usage query runs concurrently with the writes of the script.
fn size(script: &'static str, description: &'static str, unique: impl Into<Option<usize>>, layouts: Layouts) -> Size {
    Size::new(WorldConfig::Usage(layouts), script, description, unique)
}
