//! `replica-step`: the replica's step keeps its marks complete, loads enough rows, and rejects unsafe input.
//!
//! A replica keeps a *mark* for a key whose current row disagrees with its version rows. A script names a set of events
//! of [`crate::worlds::replica_step`], which happen in every order.

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size, WorldConfig};

fn size(script: &'static str, unique: impl Into<Option<usize>>) -> Size {
    Size { replicas: 1, ..Size::new(WorldConfig::ReplicaStep, script, "one key", unique) }
}

pub(super) fn claim() -> Claim {
    let mutant = |flaw, script| Mutant::rule(flaw, size(script, None));
    Claim {
        name: "replica-step",
        sentence: "A replica marks every key that a change leaves in disagreement, and responds as if it had loaded all \
                   rows of the key. It stores no departed row, no value without its body and no stamp far ahead of its \
                   clock, and serves no request under a rival layout.",
        source: "own",
        sizes: vec![size("marks", 1_147), size("corruption", 441), size("input", 42)],
        mutants: vec![
            mutant(Flaw::VersionedRowChangedAlone, "marks"),
            mutant(Flaw::ChangedKeyUnmarked, "marks"),
            mutant(Flaw::CopiedKeyUnmarked, "marks"),
            mutant(Flaw::MarkIgnored, "marks"),
            mutant(Flaw::UnmarkedKeyNotSearched, "marks"),
            mutant(Flaw::CorruptKeyUnmarked, "corruption"),
            mutant(Flaw::CorruptRowBlocksPromises, "corruption"),
            mutant(Flaw::LonePromiseBelowCurrent, "corruption"),
            mutant(Flaw::OtherLayoutServed, "input"),
            mutant(Flaw::UnversionedGateServesVersions, "input"),
            mutant(Flaw::SkewUnchecked, "input"),
            mutant(Flaw::DepartedRowCopied, "input"),
            mutant(Flaw::HeadCopied, "input"),
            mutant(Flaw::FrozenCopyBlocked, "input"),
        ],
    }
}
