//! `derived-rows`: the replacement for a corrupt row is at least as restrictive as the row was.
//!
//! A script names the kind of row.

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size, WorldConfig};

fn size(script: &'static str, unique: impl Into<Option<usize>>) -> Size {
    Size::new(WorldConfig::DerivedRow, script, "lost on one replica", unique)
}

pub(super) fn claim() -> Claim {
    let mutant = |flaw, script| Mutant::rule(flaw, size(script, None));
    Claim {
        name: "derived-rows",
        sentence: "A replica replaces a corrupt gate, fence, ceiling or purge watermark with one that is no older. A corrupt \
                   reference releases no block, and a corrupt version lets no client pass its lock.",
        source: "own",
        sizes: vec![
            size("gate", 190),
            size("ceiling", 6),
            size("watermark", 12),
            size("reference", 6),
            size("version", 12),
        ],
        mutants: vec![
            mutant(Flaw::RestoredGateOpen, "gate"),
            mutant(Flaw::OlderCopyRestored, "gate"),
            mutant(Flaw::RestoredCeilingIgnoresSkew, "ceiling"),
            mutant(Flaw::RestoredWatermarkTrustsClock, "watermark"),
            mutant(Flaw::CorruptReferenceDropped, "reference"),
            mutant(Flaw::StaleCopyRestored, "version"),
            mutant(Flaw::UnknownLockBypassed, "version"),
        ],
    }
}
