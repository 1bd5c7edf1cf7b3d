//! `lifecycle-pause`: a forced layout does not reactivate a lifecycle rule that was removed.
//!
//! [`crate::worlds::lifecycle_pause`] describes the world. In the script, `W` writes the rule, `R` removes it, `C`
//! confirms it, `S` changes another setting, and `F` forces a layout.

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size, WorldConfig};

pub(super) fn claim() -> Claim {
    let mutant = |flaw| Mutant::rule(flaw, size(None));
    Claim {
        name: "lifecycle-pause",
        sentence: "A node that reads a bucket after the removal of a lifecycle rule does not apply that rule, even if forced \
                   layouts have restored it, unless it was written or confirmed since.",
        source: "own",
        sizes: vec![size(Some(9_494))],
        mutants: [Flaw::RolledBackLifecycleApplied, Flaw::AnyChangeConfirmsLifecycle].map(mutant).into(),
    }
}

fn size(states: Option<usize>) -> Size {
    Size::new(WorldConfig::Lifecycle, "WWRRCSFF", "six requests and two forces in any order", states)
}
