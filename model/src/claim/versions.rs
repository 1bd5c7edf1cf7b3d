//! V1 to V5: object versioning and Object Lock.
//!
//! Every size checks all five guarantees, and is listed under the claim that it exercises most. A mutant is checked only
//! against its own claim. Its seed is that of a walk that detects it, so the search normally ends with the first walk.
//! [`crate::worlds::versions::script`] explains the scripts.

use trellis_spec::flaw::Flaw;

use super::{Claim, Effort, Mutant, Particulars, Size};
use crate::search::check::Search;
use crate::worlds::versions::{Guarantee, Setup};

/// Messages are lost, duplicated and delayed, and clocks are in the order of the script.
const ORDERED: Setup = Setup {
    rounds: 30,
    skews_clocks: false,
    times_out: false,
    crashes: false,
    purges: false,
    changes_view: false,
    syncs: false,
    cuts_scans: false,
    has_fast_clock: false,
    legacy_replicas: 0,
    only: None,
};
const SKEWED: Setup = Setup {
    skews_clocks: true,
    ..ORDERED
};
const TIMEOUTS: Setup = Setup {
    times_out: true,
    ..SKEWED
};
const PURGES: Setup = Setup {
    purges: true,
    ..TIMEOUTS
};
const VIEWS: Setup = Setup {
    changes_view: true,
    ..TIMEOUTS
};
const CRASHES: Setup = Setup {
    crashes: true,
    ..ORDERED
};
const FAST_CLOCK: Setup = Setup {
    has_fast_clock: true,
    ..SKEWED
};

pub(super) fn v1() -> Claim {
    let mutant = |flaw, script, setup, seed| mutant(Guarantee::Linearizable, flaw, script, setup, seed);
    Claim {
        name: "V1",
        sentence: "In a versioned bucket, PUT, conditional PUT, GET, GET by ID, DELETE by ID and lock changes are \
                   linearizable. An unacknowledged attempt of a PUT may add a version at any later time.",
        source: "own; linearizability (Herlihy and Wing 1990)",
        sizes: vec![
            exhaustive("W:D0;R", ORDERED, 6, 36_827),
            exhaustive("W:IM0;R", ORDERED, 5, 1_613),
            exhaustive("INM|R", ORDERED, 4, 22_980),
            exhaustive("DN|R", legacy(3, ORDERED), 4, 7_988),
            walks("W;D0|IM0|R;R", TIMEOUTS, 66_675),
            walks("INM|INM|R;R", TIMEOUTS, 65_684),
            walks("N;N|W;DN;GN|R", TIMEOUTS, 72_137),
            walks("IMN|DN;R|INM", legacy(2, TIMEOUTS), 99_066),
            large(exhaustive("W:D0|R", ORDERED, 5, 114_593)),
            large(exhaustive("W:IM0|D0", ORDERED, 3, 231_484)),
            large(exhaustive("INM|INM", ORDERED, 3, 283_919)),
            long_walks("W:IM0|W;D2;D0;R|R", TIMEOUTS, 2_550_739),
            long_walks("N;DN|N;GN|W;D4;R", PURGES, 3_534_610),
            long_walks("INM|N|DN;R|GN;R", legacy(1, PURGES), 3_217_920),
        ],
        mutants: vec![
            mutant(Flaw::DeletedVersionUnreported, "W;D0;R", ORDERED, 0),
            mutant(
                Flaw::NewerPendingUnreported,
                "W:IM0|W;D2;D0;L;R",
                bounded(3, ORDERED),
                217_134,
            ),
            mutant(Flaw::CurrentRowAcceptedAlone, "N;DN|N;R", SKEWED, 3),
            mutant(Flaw::VersionRowUnderNewBallot, "W;D0|INM|R;R", SKEWED, 9),
            mutant(Flaw::ConditionIgnoresDisagreement, "W;D0;IM0", ORDERED, 1),
            mutant(Flaw::ProposedVersionIsLive, "INM|INM|R;R", SKEWED, 143),
            mutant(Flaw::LegacyVersionIgnoresPromise, "INM|R", legacy(1, ORDERED), 180),
            mutant(Flaw::NullVersionReadAlone, "N|W;GN;GN", ORDERED, 1_163),
            mutant(Flaw::MissingRowPromisedBelowCurrent, "N|W;DN;GN", SKEWED, 1_389),
            mutant(Flaw::NullRowPromisedBelowCurrent, "N:N|W;DN;GN", SKEWED, 1_389),
        ],
    }
}

pub(super) fn v2() -> Claim {
    let mutant = |flaw, script, setup, seed| mutant(Guarantee::Durable, flaw, script, setup, seed);
    Claim {
        name: "V2",
        sentence: "A version that was acknowledged or returned stays live on every quorum until it is deleted by ID or, \
                   if it is the null version, replaced.",
        source: "own",
        sizes: vec![
            exhaustive("W|R", CRASHES, 6, 295),
            walks("W|W|L;T0;L", TIMEOUTS, 34_978),
            walks("INM|W|R;L", PURGES, 59_316),
            long_walks("W;M|W;T2|L;D0;L", PURGES, 3_240_926),
        ],
        mutants: vec![
            mutant(Flaw::VersionRowCommittedLater, "W;R", CRASHES, 0),
            mutant(Flaw::PendingVersionReturned, "INM|R", ORDERED, 26),
            mutant(Flaw::StoredAttemptRetracted, "W|W|L;T0", TIMEOUTS, 9),
        ],
    }
}

pub(super) fn v3() -> Claim {
    Claim {
        name: "V3",
        sentence: "If one PUT is acknowledged before another starts, the second version is newer, regardless of clocks.",
        source: "own",
        sizes: vec![
            exhaustive("W;W;R", SKEWED, 2, 819),
            exhaustive("N|W", SKEWED, 2, 26_200),
            walks("W;D0;R;W|INM;W", PURGES, 125_163),
            large(exhaustive("W|W", TIMEOUTS, 2, 168_584)),
            long_walks("W;W|IM1|D1;W|L;N", PURGES, 2_852_719),
        ],
        mutants: vec![mutant(Guarantee::Ordered, Flaw::RetryKeepsVersionId, "W|W", SKEWED, 0)],
    }
}

pub(super) fn v4() -> Claim {
    let mutant = |flaw, script, setup, seed| mutant(Guarantee::AtomicListing, flaw, script, setup, seed);
    let purges = Setup {
        purges: true,
        ..ORDERED
    };
    Claim {
        name: "V4",
        sentence: "A listing of a key's versions returns the state of the key at one instant during the request.",
        source: "own",
        sizes: vec![
            exhaustive("W|L", ORDERED, 6, 26_456),
            walks("W;D0|IM0|L;R", PURGES, 93_368),
            walks("N|L;W|M;L", legacy(3, TIMEOUTS), 58_328),
            walks("W;IM0|D0;L|R", VIEWS, 125_684),
            large(exhaustive("W|L", ORDERED, 7, 209_750)),
            large(exhaustive("W:D0|L", ORDERED, 4, 53_672)),
            long_walks("W;W;D1|W|L;R", PURGES, 2_543_778),
            long_walks("INM|INM|W;D2;L|L", TIMEOUTS, 3_190_820),
        ],
        mutants: vec![
            mutant(Flaw::NewerVersionUnreported, "W|L;R", ORDERED, 2),
            mutant(Flaw::ConditionOnMinority, "W|IM0;L", ORDERED, 173),
            mutant(Flaw::PendingVersionNotAborted, "INM|W;L", ORDERED, 27),
            mutant(Flaw::ScanIgnoresCurrentRow, "W:IM0|D0;L", ORDERED, 9),
            mutant(Flaw::NullVersionTakenForLegacy, "N|L;W", SKEWED, 786),
            mutant(Flaw::PurgedVersionRestored, "W;D0;L", purges, 2),
            mutant(Flaw::CurrentRowBelowVersion, "W|L;W", SKEWED, 938),
        ],
    }
}

pub(super) fn v5() -> Claim {
    let mutant = |flaw, script, setup, seed| mutant(Guarantee::Locked, flaw, script, setup, seed);
    let faults = Setup {
        has_fast_clock: true,
        ..PURGES
    };
    Claim {
        name: "V5",
        sentence: "A version whose retention or legal hold was acknowledged is not deleted while the lock applies, even \
                   if the clock of one replica is ahead.",
        source: "own",
        sizes: vec![
            exhaustive("W:K0|D0", SKEWED, 2, 75_643),
            exhaustive("W:K0;D0", FAST_CLOCK, 4, 19_708),
            walks("W;K0;S0|O0;B0|G0;L", faults, 104_702),
            walks("W;H0;U0|O0;D0|B0;R", faults, 124_472),
            walks("KN;GN|DN|W;D3;R", legacy(2, faults), 136_486),
            large(exhaustive("W:K0|D0", SKEWED, 3, 1_091_990)),
            long_walks("INM;K0|W;D2;R|B0;L", faults, 3_564_583),
        ],
        mutants: vec![
            mutant(Flaw::VersionDeletedWithoutConsensus, "W:K0|D0", SKEWED, 4),
            mutant(Flaw::LockUsesLatestClock, "W;K0;D0", FAST_CLOCK, 0),
        ],
    }
}

fn bounded(rounds: u32, setup: Setup) -> Setup {
    Setup { rounds, ..setup }
}

fn legacy(legacy_replicas: usize, setup: Setup) -> Setup {
    Setup {
        legacy_replicas,
        ..setup
    }
}

fn size(script: &'static str, setup: Setup, search: Search, unique: Option<usize>) -> Size {
    Size {
        script,
        about: "versioned",
        replicas: 3,
        particulars: Particulars::Versions(setup),
        search,
        unique,
        took_s: None,
        effort: Effort::Small,
    }
}

fn exhaustive(script: &'static str, setup: Setup, rounds: u32, states: usize) -> Size {
    size(script, bounded(rounds, setup), Search::Exhaustive, Some(states))
}

fn walks(script: &'static str, setup: Setup, states: usize) -> Size {
    size(script, setup, Search::Biased { seed: 0, walks: 2_000 }, Some(states))
}

fn long_walks(script: &'static str, setup: Setup, states: usize) -> Size {
    large(size(
        script,
        setup,
        Search::Biased { seed: 0, walks: 50_000 },
        Some(states),
    ))
}

fn large(size: Size) -> Size {
    Size {
        effort: Effort::Large,
        ..size
    }
}

fn mutant(guarantee: Guarantee, flaw: Flaw, script: &'static str, setup: Setup, seed: u64) -> Mutant {
    let setup = Setup {
        only: Some(guarantee),
        ..setup
    };
    let walks = 1_000_000;
    Mutant::rule(flaw, size(script, setup, Search::Biased { seed, walks }, None))
}
