//! V1 to V7: object versioning and Object Lock.
//!
//! Every size of V1 to V5 and V7 checks all [guarantees](Guarantee), and is listed under the claim that it exercises
//! most. A mutant is checked against only one guarantee. Its seed is that of a walk that detects it, so the search
//! normally ends with the first walk. [`crate::worlds::versions::script`] explains the scripts, and
//! [`crate::worlds::versions::attempts`] those of V6.

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size, WorldConfig};
use crate::parts::size::large;
use crate::search::check::Search;
use crate::worlds::exception::Exception;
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
    has_gates: false,
    suspends_last: false,
    cuts_scans: false,
    has_fast_clock: false,
    has_near_replicas: false,
    has_silent_replica: false,
    hides_null_promise: false,
    legacy_replicas: 0,
    only: None,
};
const SKEWED: Setup = Setup { skews_clocks: true, ..ORDERED };
const NEAR: Setup = Setup { has_near_replicas: true, ..SKEWED };
/// A PUT whose near replica is late reserves at a majority instead.
const TIMEOUTS: Setup = Setup { times_out: true, ..NEAR };
const SILENT: Setup = Setup { has_silent_replica: true, ..TIMEOUTS };
const HIDDEN_PROMISE: Setup = Setup { hides_null_promise: true, ..TIMEOUTS };
const PURGES: Setup = Setup { purges: true, ..TIMEOUTS };
const VIEWS: Setup = Setup { changes_view: true, ..TIMEOUTS };
const SYNCS: Setup = Setup { syncs: true, ..PURGES };
const SHORT_SCANS: Setup = Setup { cuts_scans: true, ..PURGES };
const GATES: Setup = Setup { has_gates: true, ..ORDERED };
const STALE: Setup = Setup { has_gates: true, ..TIMEOUTS };
const SUSPENDED: Setup = Setup { suspends_last: true, ..STALE };
const CRASHES: Setup = Setup { crashes: true, ..ORDERED };
const FAST_CLOCK: Setup = Setup { has_fast_clock: true, ..SKEWED };

pub(super) fn v1() -> Claim {
    let mutant = |flaw, script, setup, seed| mutant(Guarantee::Linearizable, flaw, script, setup, seed);
    Claim {
        name: "V1",
        sentence: "In a versioned bucket, PUT, conditional PUT, GET, GET by ID, DELETE by ID and changes of locks and \
                   metadata are linearizable. An acknowledged PUT adds a version that is current at its linearization \
                   point. A PUT with an unknown outcome may add its version at any later time.",
        source: "own; linearizability (Herlihy and Wing 1990)",
        sizes: vec![
            exhaustive("W:D0;R", ORDERED, 6, 36_827),
            exhaustive("W:IM0;R", ORDERED, 5, 1_613),
            exhaustive("INM|R", ORDERED, 4, 22_980),
            exhaustive("DN|R", legacy(3, ORDERED), 4, 8_432),
            exhaustive("W:A0;R", ORDERED, 5, 12_356),
            exhaustive("N:CM0;R", ORDERED, 4, 7_082),
            walks("W;D0|IM0|R;R", TIMEOUTS),
            walks("INM|INM|R;R", TIMEOUTS),
            walks("N;N|W;DN;GN|R", TIMEOUTS),
            walks("IMN|DN;R|INM", legacy(2, TIMEOUTS)),
            walks("W;A0;A0|R;R|H0;R", TIMEOUTS),
            walks("AN;R|IMN|XN;L", legacy(2, TIMEOUTS)),
            walks("CNM|CNM|R;L", TIMEOUTS),
            walks("N:CM0|DN;R|AN;L", PURGES),
            walks("INM+;D0|INM+;R|L", PURGES),
            walks("W;W:D1;R*|IM0*|R*", PURGES),
            walks("CNM|W;L;L", TIMEOUTS),
            large(exhaustive("W:D0|R", ORDERED, 5, 114_593)),
            large(exhaustive("W:IM0|D0", ORDERED, 3, 205_297)),
            large(exhaustive("INM|INM", ORDERED, 3, 284_405)),
            large(exhaustive("W:A0|R", ORDERED, 4, 33_190)),
            large(exhaustive("W:A0|X0", ORDERED, 2, 37_788)),
            large(exhaustive("CNM|R", ORDERED, 4, 239_888)),
            long_walks("W:IM0|W;D2;D0;R|R", TIMEOUTS),
            long_walks("N;DN|N;GN|W;D4;R", PURGES),
            long_walks("INM|N|DN;R|GN;R", legacy(1, PURGES)),
            long_walks("W:A0;A0|IM0|X0;R|R;R", TIMEOUTS),
            long_walks("W:CM0|D0;DN;R|CNM;L", PURGES),
            long_walks("CMN|W;L;D1|N;R", legacy(3, TIMEOUTS)),
            long_walks("CNM+|CNM+;R|DN;L", PURGES),
            long_walks("W:CM0*|D0;DN;R*|CNM*;L*", PURGES),
        ],
        mutants: vec![
            mutant(Flaw::DeletedVersionUnreported, "W;D0;R", ORDERED, 1),
            mutant(Flaw::NewerPendingUnreported, "W:IM0|W!;D2;D0;L;R", bounded(3, ORDERED), 217_134),
            mutant(Flaw::CurrentRowAcceptedAlone, "N;DN|N;R", SKEWED, 36),
            mutant(Flaw::VersionRowUnderNewBallot, "W;D0|INM|R;R", SKEWED, 9),
            mutant(Flaw::ConditionIgnoresDisagreement, "W;D0;IM0", ORDERED, 3),
            mutant(Flaw::ProposedVersionIsLive, "INM|INM|R;R", SKEWED, 143),
            mutant(Flaw::LegacyVersionIgnoresPromise, "INM|R", legacy(1, ORDERED), 180),
            mutant(Flaw::NullVersionReadAlone, "N|W;GN;GN", ORDERED, 1_890),
            mutant(Flaw::MissingRowPromisedBelowCurrent, "N|W;DN;GN", SKEWED, 8_456),
            mutant(Flaw::NullRowPromisedBelowCurrent, "N:N|W;DN;GN", SKEWED, 8_456),
            mutant(Flaw::StaleCopyUnreported, "W;A0;R", ORDERED, 0),
            mutant(Flaw::CopyIgnoresRevision, "W:A0;A0|R;R", ORDERED, 3),
            mutant(Flaw::DeletionIgnoresCondition, "W;A0;X0", ORDERED, 0),
            mutant(Flaw::NullRowNotReserved, "N:CM0|DN;R", SKEWED, 100),
            mutant(Flaw::ProposedNullNotFenced, "W:CM0|D0;R;R", ORDERED, 730),
            mutant(Flaw::NullRefusalUnsettled, "W:CM0|D0;AN;R", ORDERED, 200),
            mutant(Flaw::ActivatedNullRepeated, "CNM|R;DN", ORDERED, 24),
        ],
    }
}

pub(super) fn v2() -> Claim {
    let syncs = Setup { purges: true, syncs: true, ..ORDERED };
    let blocks_sync = mutant(Guarantee::Syncable, Flaw::SettleNeedsVersionRow, "W;INM", syncs, 135);
    let mutant = |flaw, script, setup, seed| mutant(Guarantee::Durable, flaw, script, setup, seed);
    Claim {
        name: "V2",
        sentence: "A version that was acknowledged or returned stays live on every quorum until it is deleted by ID or, \
                   if it is the null version, replaced. An unacknowledged PUT from before versioning may later \
                   replace a null version that is also from before versioning. A new owner can obtain the rows of a \
                   key in any order.",
        source: "own",
        sizes: vec![
            exhaustive("W|R", CRASHES, 6, 430),
            walks("W|W|L;L", TIMEOUTS),
            walks("INM|W|R;L", PURGES),
            walks("W;IM0|D0;L|FC;F1|R", SYNCS),
            exhaustive("N|V", GATES, 2, 10_664),
            walks("N;R;GN|V|R;L", SUSPENDED),
            walks("N;R|V;FN|L", Setup { syncs: true, ..SUSPENDED }),
            long_walks("W;M|W|L;D0;L", PURGES),
            long_walks("INM|INM|FC;F0|W;L", SYNCS),
            long_walks("CMN;W|A1;R|FN;FC|L", legacy(3, SYNCS)),
        ],
        mutants: vec![
            mutant(Flaw::VersionRowCommittedLater, "W;R", CRASHES, 0),
            mutant(Flaw::PendingVersionReturned, "INM|R", ORDERED, 26),
            mutant(Flaw::ProposedNullReplacesRow, "N:CM0|R", ORDERED, 2),
            mutant(Flaw::StaleWriteChosen, "N|V|FN", GATES, 28),
            mutant(Flaw::StaleWriteWrittenBack, "N;GN|V", GATES, 28),
            blocks_sync,
        ],
    }
}

pub(super) fn v3() -> Claim {
    let mutant = |flaw, script, setup, seed| mutant(Guarantee::Ordered, flaw, script, setup, seed);
    Claim {
        name: "V3",
        sentence: "An unconditional PUT stores at most one version. If one PUT is acknowledged before another starts, \
                   the second version is newer, regardless of clocks, and even if the second PUT fails.",
        source: "own",
        sizes: vec![
            exhaustive("W;W;R", SKEWED, 2, 574),
            exhaustive("N|W", NEAR, 2, 2_614),
            walks("W;D0;R;W|INM;W", PURGES),
            walks("W;L|M;L|W;R", SILENT),
            walks("W;L|W;L|INM;W", VIEWS),
            walks("W;L|W;D2;R|M", SYNCS),
            large(exhaustive("W|W", TIMEOUTS, 2, 26_163)),
            long_walks("W;W|IM1|D1;W|L;N", PURGES),
        ],
        mutants: vec![
            mutant(Flaw::RetryKeepsVersionId, "W|W", SKEWED, 0),
            mutant(Flaw::OffersUnreserved, "W|W", NEAR, 0),
            mutant(Flaw::ExposedWriteRetries, "W|W", NEAR, 4),
            mutant(Flaw::SilentRecipientIgnored, "W|W", TIMEOUTS, 9),
            mutant(Flaw::ResentRejectionCounts, "W|W", NEAR, 28),
            mutant(Flaw::ExposureLostWithView, "W|W", VIEWS, 3),
        ],
    }
}

pub(super) fn v4() -> Claim {
    let mutant = |flaw, script, setup, seed| mutant(Guarantee::AtomicListing, flaw, script, setup, seed);
    let purges = Setup { purges: true, ..ORDERED };
    let timeouts = Setup { times_out: true, ..purges };
    let short_scans = Setup { cuts_scans: true, ..ORDERED };
    Claim {
        name: "V4",
        sentence: "A page of a key's versions returns the state of that range at one instant during the request.",
        source: "own",
        sizes: vec![
            exhaustive("W|L", ORDERED, 6, 10_283),
            walks("W;D0|IM0|L;R", PURGES),
            walks("N|L;W|M;L", legacy(3, TIMEOUTS)),
            walks("W;IM0|D0;L|R", VIEWS),
            walks("W;W;D1|N|P;P1;L", legacy(2, SHORT_SCANS)),
            walks("INM*|W|W;D2;L*|L*", SYNCS),
            large(exhaustive("W|L", ORDERED, 7, 28_774)),
            large(exhaustive("W:D0|L", ORDERED, 4, 53_672)),
            long_walks("W;W;D1|W|L;R", PURGES),
            long_walks("W;W:D1;D0|IM1*|P1*;R*|N;L*", SHORT_SCANS),
            long_walks("INM|INM|W;D2;L|L", TIMEOUTS),
            long_walks("W;W:D1;D0|IM1|P1;R|N;P", SHORT_SCANS),
        ],
        mutants: vec![
            mutant(Flaw::NewerVersionUnreported, "W|L;R", ORDERED, 363),
            mutant(Flaw::ConditionOnMinority, "W|IM0;L", ORDERED, 312),
            mutant(Flaw::ConsistentMinorityDecides, "W;L*", ORDERED, 4),
            mutant(Flaw::PendingVersionNotAborted, "INM|W;L", ORDERED, 27),
            mutant(Flaw::ScanIgnoresCurrentRow, "W:IM0|D0;L", ORDERED, 2),
            mutant(Flaw::NullVersionTakenForLegacy, "N!|L;W!", SKEWED, 786),
            mutant(Flaw::PurgedVersionRestored, "W;D0;L", purges, 6),
            mutant(Flaw::CurrentRowBelowVersion, "W|L;W", SKEWED, 11_235),
            mutant(Flaw::NullVersionListedOutsideWindow, "W;W;P", legacy(3, ORDERED), 0),
            mutant(Flaw::LongestSnapshotSetsBound, "W;W;L", short_scans, 0),
            mutant(Flaw::NullActivatedAfterCurrentRowMoved, "CNM|W;L", HIDDEN_PROMISE, 636),
            mutant(Flaw::OvertakenNullNotFenced, "CNM|W;L;L", TIMEOUTS, 1_093),
            mutant(Flaw::SettledProposalActivated, "INM|FC;W;L", timeouts, 4_042),
        ],
    }
}

pub(super) fn v5() -> Claim {
    let mutant = |flaw, script, setup, seed| mutant(Guarantee::Locked, flaw, script, setup, seed);
    let faults = Setup { has_fast_clock: true, ..PURGES };
    Claim {
        name: "V5",
        sentence: "A version whose retention or legal hold was acknowledged is not deleted while the lock applies, even \
                   if the clock of one replica is ahead.",
        source: "own",
        sizes: vec![
            exhaustive("W:K0;D0", FAST_CLOCK, 4, 19_708),
            walks("W;K0;S0|O0;B0|G0;L", faults),
            walks("W;H0;U0|O0;D0|B0;R", faults),
            walks("KN;GN|DN|W;D3;R", legacy(2, faults)),
            large(exhaustive("W:K0|D0", SKEWED, 2, 75_643)),
            large(exhaustive("W:K0|D0", SKEWED, 3, 1_091_990)),
            long_walks("INM;K0|W;D2;R|B0;L", faults),
        ],
        mutants: vec![
            mutant(Flaw::VersionDeletedWithoutConsensus, "W:K0|D0", SKEWED, 4),
            mutant(Flaw::LockUsesLatestClock, "W;K0;D0", FAST_CLOCK, 0),
        ],
    }
}

pub(super) fn v6() -> Claim {
    let mutant = |flaw, script| {
        let nearest = Size { search: Search::Nearest(1_000_000), unique: None, ..attempts(script, 0) };
        Mutant::rule(flaw, nearest)
    };
    Claim {
        name: "V6",
        sentence: "The blocks of a version that is live, or can become live, are never proved dead, even if a restored \
                   version shares them, or the attempt was recorded before the blocks were stored. The requests to \
                   complete one multipart upload leave at most one version.",
        source: "own",
        sizes: vec![
            attempts("W+", 15_617),
            attempts("E+", 15_623),
            attempts("N+", 1_933),
            attempts("WW", 22_960),
            attempts("LW", 1_817),
            attempts("LN", 392),
            attempts("VN", 197),
            attempts("C+", 2_903),
            attempts("CC", 41_322),
            large(attempts("NW", 25_211)),
            large(attempts("LWN", 73_776)),
            large(attempts("WW+", 1_158_887)),
        ],
        mutants: vec![
            mutant(Flaw::AttemptSentUnlogged, "W"),
            mutant(Flaw::OnlyLastAttemptExamined, "W+"),
            mutant(Flaw::ChangedLogRemoved, "W+"),
            mutant(Flaw::SharedSourceUnverified, "WW"),
            mutant(Flaw::SharedLegacyObjectCollected, "LW"),
            mutant(Flaw::StaleWriteProvesDead, "VN"),
            Mutant::named(
                "completion-sent-unlogged",
                "A completion records its attempt, so that a retry of the request finds its version.",
                Flaw::AttemptSentUnlogged,
                mutant(Flaw::AttemptSentUnlogged, "CC").size,
            ),
        ],
    }
}

pub(super) fn v7() -> Claim {
    let stale = |flaw, script, seed| mutant(Guarantee::Linearizable, flaw, script, GATES, seed);
    let unlocks = |flaw, script, seed| mutant(Guarantee::Locked, flaw, script, legacy(3, GATES), seed);
    Claim {
        name: "V7",
        sentence: "While versioning is being enabled, and coordinators use stale bucket states, a read that starts after \
                   an acknowledged write returns it or a later one, and a locked null version is never replaced. An \
                   unacknowledged unversioned write may become the oldest version at any later time, whatever its \
                   condition, but replaces no version that was written with versioning. An unversioned PUT that starts \
                   after a versioned request has finished is stored nowhere, if it reserves its stamp.",
        source: "own",
        sizes: vec![
            exhaustive("V|R", GATES, 3, 4_249),
            exhaustive("W|Q;Q", legacy(3, GATES), 3, 1_596),
            exhaustive("VNM|W", GATES, 2, 16_358),
            walks("V;Q|W;R|Q;R", STALE),
            walks("VMN;Q|IMN;R|L", legacy(3, STALE)),
            walks("V|N|Z;KN;GN|R", legacy(3, STALE)),
            walks("R|V;Q|W;L", STALE),
            walks("V|W;R|N;L", legacy(3, STALE)),
            walks("V!;Q|Z;KN;GN|W;R", legacy(3, STALE)),
            violation_search(Guarantee::AtomicListing, "VNM|INM;L", STALE, 5).expects(Exception::LateUnversionedPut),
            walks("W;N;R;L|V|R", SUSPENDED),
            walks("V|W;CM1;AN;L|R;DN", legacy(3, SUSPENDED)),
            walks("V!|N!;R|L;R", legacy(3, STALE)),
            long_walks("V|N;R|W;D3;L", STALE),
            long_walks("CMN|V|Z;KN;R", legacy(3, STALE)),
        ],
        mutants: vec![
            stale(Flaw::VersionedGateNotAdopted, "W;Q", 0),
            unlocks(Flaw::UnversionedWriteAdmitted, "Z;KN;VMN", 0),
            stale(Flaw::UnversionedReadTrusted, "W;Q", 0),
            stale(Flaw::UnversionedSwapTrusted, "VNM|INM", 7),
            unlocks(Flaw::SuspendedWriteAdmitted, "Z;KN;N", 0),
            unlocks(Flaw::NullVersionLockedOnQuorum, "Z;KN|V", 6),
            Mutant::named(
                "stale-put-reaches-a-minority",
                "An unversioned PUT is offered only to replicas that complete a quorum without a versioned gate.",
                Flaw::OffersUnreserved,
                violation_search(Guarantee::Ordered, "R;V", GATES, 0),
            ),
        ],
    }
}

fn attempts(script: &'static str, states: usize) -> Size {
    Size::new(WorldConfig::Attempts, script, "attempt log", states)
}

fn bounded(rounds: u32, setup: Setup) -> Setup {
    Setup { rounds, ..setup }
}

fn legacy(legacy_replicas: usize, setup: Setup) -> Setup {
    Setup { legacy_replicas, ..setup }
}

fn size(script: &'static str, setup: Setup, search: Search, unique: Option<usize>) -> Size {
    Size { search, ..Size::new(WorldConfig::Versions(setup), script, "versioned", unique) }
}

fn exhaustive(script: &'static str, setup: Setup, rounds: u32, states: usize) -> Size {
    size(script, bounded(rounds, setup), Search::Exhaustive, Some(states))
}

fn walks(script: &'static str, setup: Setup) -> Size {
    size(script, setup, Search::Biased { seed: 0, walks: 800 }, None)
}

fn long_walks(script: &'static str, setup: Setup) -> Size {
    large(size(script, setup, Search::Biased { seed: 0, walks: 25_000 }, None))
}

fn mutant(guarantee: Guarantee, flaw: Flaw, script: &'static str, setup: Setup, seed: u64) -> Mutant {
    Mutant::rule(flaw, violation_search(guarantee, script, setup, seed))
}

/// Walks that search for a violation of one guarantee.
fn violation_search(guarantee: Guarantee, script: &'static str, setup: Setup, seed: u64) -> Size {
    let only = Some(guarantee);
    let walks = 1_000_000;
    size(script, Setup { only, ..setup }, Search::Biased { seed, walks }, None)
}
