//! The part of C13 that concerns buckets: their *reconciliation*, which repairs their metadata after a forced layout
//! has rolled partitions back. [`crate::worlds::recovery`] explains the scripts, and defines *move*.

use trellis_spec::flaw::Flaw;

use crate::claim::{Mutant, Size, WorldConfig};
use crate::parts::size::large;
use crate::search::check::Search;
use crate::worlds::recovery::Setup;

/// A bucket that is never split.
const SINGLE: Setup = Setup { keys: 1, splits: 0, moves: 0, nodes: 1, forces: 1, faults: false };
/// A bucket that was split once.
const SPLIT: Setup = Setup { keys: 2, splits: 1, ..SINGLE };
/// The first move of a bucket.
const FIRST_MOVE: Setup = Setup { keys: 2, moves: 1, ..SINGLE };
/// Any move of a bucket that was split once, including a merge.
const SECOND_MOVE: Setup = Setup { moves: 1, ..SPLIT };
const MANY_MOVES: Setup = Setup { keys: 3, moves: 4, ..SINGLE };
const TWO_NODES: Setup = Setup { nodes: 2, ..SINGLE };

/// A null version that is locked after versioning was suspended once.
const LOCKED: &str = "W;ON;OFF;ON;LOCK;K:OFF|W";
const OBJECTS: &str = "W:W;GC";
const DELETION: &str = "W:W;DEL|GC";
const VERSIONS: &str = "W;ON;W|GC|DROP";
const ITEMS: &str = "I;I|DROP";
/// A write that can follow the deletion of its bucket.
const LATE_WRITE: &str = "W;DEL:DROP|W";

pub(super) fn sizes() -> Vec<Size> {
    let faulty = |setup| Setup { nodes: 2, faults: true, ..setup };
    let two_forces = |setup| Setup { forces: 2, ..setup };
    let mut sizes = vec![
        exhaustive(OBJECTS, SPLIT, 19_402),
        exhaustive("W", FIRST_MOVE, 136_462),
        exhaustive(VERSIONS, SINGLE, 109_600),
        exhaustive(LOCKED, TWO_NODES, 17_668),
        exhaustive(ITEMS, TWO_NODES, 61_151),
        exhaustive(LATE_WRITE, TWO_NODES, 25_346),
        large(exhaustive("W:", SECOND_MOVE, 1_422_995)),
        large(exhaustive("W:W", faulty(SPLIT), 610_844)),
        large(exhaustive("W:", two_forces(SPLIT), 293_428)),
    ];
    let walked = [
        walks(DELETION, MANY_MOVES),
        walks("W:W;DEL|GC;W", faulty(MANY_MOVES)),
        walks("W:W;DEL|GC;W", two_forces(faulty(MANY_MOVES))),
        walks("W;ON;OFF;ON;W;LOCK;K;OFF;W|GC;W|I", faulty(MANY_MOVES)),
        walks("W;DEL;I|DROP|ON;W", faulty(MANY_MOVES)),
    ];
    sizes.extend(walked.into_iter().flatten());
    sizes
}

pub(super) fn mutants() -> Vec<Mutant> {
    let search = Search::Nearest(2_000_000);
    let mutant = |flaw, script, setup| Mutant::rule(flaw, size(script, "bucket", setup, search));
    let walked = |flaw, seed| {
        let search = Search::Biased { seed, walks: 400_000 };
        Mutant::rule(flaw, size(DELETION, "bucket", MANY_MOVES, search))
    };
    vec![
        mutant(Flaw::DeletesBeforeReconciliation, OBJECTS, SPLIT),
        mutant(Flaw::AbsenceSpansForce, OBJECTS, SPLIT),
        mutant(Flaw::LostFenceNotRestored, OBJECTS, SPLIT),
        mutant(Flaw::SurvivingFencesIgnored, OBJECTS, SPLIT),
        mutant(Flaw::InterruptedMoveDropped, "W", FIRST_MOVE),
        walked(Flaw::RebuildWithoutFreeze, 67_619),
        walked(Flaw::UnclaimedRowsKept, 13_351),
        walked(Flaw::PurgedRowsMerged, 161),
        mutant(Flaw::SurvivingGatesIgnored, VERSIONS, SINGLE),
        mutant(Flaw::RolledBackLogTrusted, VERSIONS, SINGLE),
        mutant(Flaw::WritesBeforeReconciliation, LOCKED, TWO_NODES),
        mutant(Flaw::SurvivingLocksIgnored, LOCKED, TWO_NODES),
        mutant(Flaw::RolledBackSuspensionTrusted, LOCKED, TWO_NODES),
        mutant(Flaw::SurvivingItemsIgnored, ITEMS, TWO_NODES),
        mutant(Flaw::CacheSurvivesForce, ITEMS, TWO_NODES),
        mutant(Flaw::InterruptedDeletionKept, LATE_WRITE, TWO_NODES),
        mutant(Flaw::LostGateTrusted, LATE_WRITE, TWO_NODES),
        mutant(Flaw::LostGateNotRestored, LATE_WRITE, TWO_NODES),
    ]
}

fn size(script: &'static str, description: &'static str, setup: Setup, search: Search) -> Size {
    Size { search, ..Size::new(WorldConfig::Recovery(setup), script, description, None) }
}

fn exhaustive(script: &'static str, setup: Setup, states: usize) -> Size {
    Size { unique: Some(states), ..size(script, "bucket, exhaustive", setup, Search::Exhaustive) }
}

/// A small and a large size.
fn walks(script: &'static str, setup: Setup) -> [Size; 2] {
    let walks = |description, seed, walks| size(script, description, setup, Search::Biased { seed, walks });
    [walks("bucket, walks", 0, 2_000), large(walks("bucket, long walks", 10_000, 200_000))]
}
