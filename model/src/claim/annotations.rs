//! `annotation-locks`: a lock protects the annotations of its version. [`crate::worlds::annotations`] explains the
//! scripts.

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size, WorldConfig};

const DELETION_AND_READER: &str = "a deletion, and a reader after a legal hold";
const TWO_DELETIONS: &str = "a deletion, and a second one after a legal hold";
const FAST_CLOCK: &str = "a deletion through a node whose clock is ahead";
const UNKNOWN_RACE: &str = "a change with an unknown outcome races with another";
const UNKNOWN_UNDER_LOCK: &str = "a change with an unknown outcome races with a legal hold";

fn size(script: &'static str, description: &'static str, unique: impl Into<Option<usize>>) -> Size {
    Size::new(WorldConfig::Annotations, script, description, unique)
}

pub(super) fn claim() -> Claim {
    let mutant = |flaw, script, description| Mutant::rule(flaw, size(script, description, None));
    Claim {
        name: "annotation-locks",
        sentence: "The reads and changes of an annotation and the changes of its version's lock have one order, in which no \
                   annotation is replaced or deleted while the lock applies, even if the coordinator's clock is ahead. \
                   A change takes effect at most once.",
        source: "own; Reed 1978",
        sizes: vec![
            size("A:D|H;G", DELETION_AND_READER, 97),
            size("A:D|H;D", TWO_DELETIONS, 134),
            size("A:C;D", FAST_CLOCK, 8),
            size("P|P|H;G;G", "two writers create the annotation", 3_004),
            size("A:B|V;G;C;G|P", "compliance mode replaces governance mode", 22_342),
            size("A:P|H;U;H|G;G", "a legal hold is removed and placed again", 10_402),
            size("A:D;P|P|H;G", "the annotation is deleted and created again", 8_447),
            size("A:P?|G;P;G", UNKNOWN_RACE, 280),
            size("A:D?|P?;G|G", UNKNOWN_RACE, 2_797),
            size("P?|P;D;G", UNKNOWN_RACE, 283),
            size("P?|H;P;G", UNKNOWN_UNDER_LOCK, 177),
            size("A:P?|H;G;U;D", UNKNOWN_UNDER_LOCK, 567),
        ],
        mutants: vec![
            mutant(Flaw::LockReadBeforeAnnotation, "A:D|H;G", DELETION_AND_READER),
            mutant(Flaw::AnnotationWriteUnguarded, "A:D|H;G", DELETION_AND_READER),
            mutant(Flaw::AnnotationReadUnsealed, "A:D|H;G", DELETION_AND_READER),
            mutant(Flaw::AnnotationDenialUnsealed, "A:D|H;D", TWO_DELETIONS),
            mutant(Flaw::AnnotationLockTrustsClock, "A:C;D", FAST_CLOCK),
            mutant(Flaw::UnknownAnnotationChangeRepeated, "A:P?|G;P;G", UNKNOWN_RACE),
            mutant(Flaw::UnchangedAnnotationSupersedes, "A:P?|H;G;U;D", UNKNOWN_UNDER_LOCK),
            mutant(Flaw::SupersededChangeIgnoresLock, "P?|H;P;G", UNKNOWN_UNDER_LOCK),
        ],
    }
}
