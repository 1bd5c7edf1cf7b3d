//! `version-skips`: a listing that skips deleted versions misses nothing.
//!
//! [`crate::worlds::version_skips`] describes the world. The script has one letter for each key.

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size, WorldConfig};

pub(super) fn claim() -> Claim {
    let mutant = |flaw| Mutant::rule(flaw, size(None));
    Claim {
        name: "version-skips",
        sentence: "A listing that skips deleted versions passes no version and no key whose current row holds one, \
                   and begins each key with its current version.",
        source: "own",
        sizes: vec![size(Some(3_276))],
        mutants: [Flaw::SkipPassesNullVersion, Flaw::SkipIgnoresCurrentRows, Flaw::SkipMissesNewVersion]
            .map(mutant)
            .into(),
    }
}

fn size(states: Option<usize>) -> Size {
    Size::new(WorldConfig::VersionSkips, "ab", "two keys with up to three versions each", states)
}
