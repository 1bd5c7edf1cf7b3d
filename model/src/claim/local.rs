//! L1 to L4 and A2: local reads.
//!
//! These claims use the world of [range shards](crate::worlds::shards), which also has layouts, purges, gates and
//! versioned keys. A local read is served by one replica, within a *staleness bound*; see `docs/design/local-reads.md`.
//! Every size checks all five claims, and is listed under the claim that it exercises most.
//!
//! Some mutants are detected only by walks that start after a fixed sequence of steps, so defects of similar depth can
//! escape the walks of the claims. Names of buckets and the text form of tokens are not modelled.

use trellis_spec::flaw::Flaw;

use super::shards::With::{
    Crashes, Delays, Everything, Faults, Legacy, Opening, Purges, Repairs, Skew, SourceLayout, Versioned,
};
use super::shards::{self, ScriptSetup, exhaustive, size, world};
use super::{Claim, Mutant, Size};
use crate::parts::size::large;
use crate::search::check::Search;
use crate::worlds::shards::Moves::{Chain, Fixed, Merge, Split};
use crate::worlds::shards::{Guarantee, LocalReads};

/// X0 (node 0 of the first shard) misses an acknowledged PUT.
const MISSED_PUT: &str = "0>X1 0>X2";
/// X2 misses an acknowledged PUT.
const MISSED_PUT_AT_X2: &str = "0>X0 0>X1";
/// X1 misses an acknowledged PUT, and a DELETE reaches only X0.
const FAILED_DELETE: &str = "0>X0 0>X2 1>X0 1!";
/// A PUT has reserved its stamp, and X2 then misses an acknowledged DELETE.
const MISSED_DELETE: &str = "1r 0>X0 0>X1";
/// The number of anti-entropy comparisons in a walk.
const WALK_COMPARISONS: u8 = 8;

pub(super) fn l1() -> Claim {
    let mut sizes = vec![
        exhaustive(with_local_reads(world("W:W", Fixed, [3, 0], &[]), 1), 1, 1_263),
        exhaustive(with_local_reads(world("W:IM", Fixed, [3, 0], &[]), 1), 2, 3_873),
        exhaustive(with_local_reads(world("W|INM", Fixed, [3, 0], &[Skew]), 0), 2, 939),
        exhaustive(with_local_reads(world("W|R", Fixed, [3, 0], &[Versioned]), 0), 4, 127),
        large(exhaustive(with_local_reads(world("W|W", Fixed, [3, 0], &[Skew]), 1), 1, 233_506)),
        large(exhaustive(with_local_reads(world("W|R", Fixed, [3, 0], &[]), 1), 1, 105_742)),
        large(exhaustive(with_local_reads(world("W", Fixed, [3, 0], &[Delays]), 1), 1, 118_022)),
        large(exhaustive(with_local_reads(world("W", Fixed, [3, 0], &[Crashes]), 1), 1, 30_278)),
        large(exhaustive(with_local_reads(world("INM", Fixed, [3, 0], &[Versioned]), 1), 4, 70_927)),
    ];
    sizes.extend(walks(with_local_reads(world("W;DEL|IM|R", Fixed, [3, 0], &[Everything]), WALK_COMPARISONS)));
    sizes.extend(walks(with_local_reads(
        world("W;D0|IM0|R;R", Fixed, [3, 0], &[Versioned, Faults, Purges, Repairs]),
        WALK_COMPARISONS,
    )));
    sizes.extend(walks(with_local_reads(
        world("N:CM0|DN;R|AN;R", Fixed, [3, 0], &[Versioned, Faults, Purges, Repairs]),
        WALK_COMPARISONS,
    )));
    sizes.extend(walks(with_local_reads(
        world("V;Q|W;R|DN", Fixed, [3, 0], &[Legacy, Faults, Purges, Repairs]),
        WALK_COMPARISONS,
    )));
    let mutant = |flaw, world, seed| mutant(Guarantee::Chosen, flaw, world, seed);
    Claim {
        name: "L1",
        sentence: "A bounded or session read returns a chosen value: no later linearizable read returns an \
                   older one.",
        source: "own",
        sizes,
        mutants: vec![
            mutant(Flaw::UnconfirmedRowServed, with_local_reads(world("W", Fixed, [3, 0], &[]), 0), 0),
            mutant(Flaw::ConfirmationIgnoresBallot, with_local_reads(world("W:W", Fixed, [3, 0], &[]), 0), 0),
            mutant(Flaw::ChangedRowConfirmed, with_local_reads(world("W", Fixed, [3, 0], &[]), 0), 0),
            mutant(Flaw::DifferingRowConfirmed, with_local_reads(world("W", Fixed, [3, 0], &[]), 1), 588),
            mutant(Flaw::UnconfirmedVersionServed, with_local_reads(world("INM", Fixed, [3, 0], &[Versioned]), 2), 153),
            mutant(
                Flaw::PurgedNullVersionTrusted,
                with_local_reads(world("W;DN", Fixed, [3, 0], &[Legacy, Purges, Delays, Opening(MISSED_PUT_AT_X2)]), 0),
                0,
            ),
            // A 404 with unbounded staleness would be valid, because it could precede the PUT. This mutant is therefore
            // checked against L2, which bounds the staleness.
            tombstones_omitted(
                "failed-delete-taken-for-missing-row",
                Guarantee::Fresh,
                with_local_reads(world("W;DEL", Fixed, [3, 0], &[Opening(FAILED_DELETE)]), 2),
                0,
            ),
        ],
    }
}

pub(super) fn l2() -> Claim {
    let mut sizes = vec![
        exhaustive(with_local_reads(world("W", Split, [1, 1], &[]), 2), 1, 18_530),
        exhaustive(with_local_reads(world("W:DEL", Split, [1, 1], &[Purges]), 1), 1, 13_021),
        exhaustive(with_local_reads(world("W:D0", Fixed, [3, 0], &[Versioned]), 1), 4, 4_061),
        exhaustive(with_local_reads(world("W:DEL|DROP", Fixed, [3, 0], &[]), 0), 1, 472),
        large(exhaustive(with_local_reads(world("W;DEL", Fixed, [3, 0], &[Purges]), 1), 1, 109_046)),
    ];
    sizes.extend(walks(with_local_reads(world("W;DEL|IM|R", Split, [3, 3], &[Everything]), WALK_COMPARISONS)));
    sizes.extend(walks(with_local_reads(world("W;W@1:IM|W@1|R;R", Merge, [3, 3], &[Everything]), WALK_COMPARISONS)));
    sizes.extend(walks(with_local_reads(world("W;DEL|DROP;W", Split, [3, 3], &[Everything]), WALK_COMPARISONS)));
    sizes.extend(walks(with_local_reads(
        world("W;D0|INM|R", Split, [3, 3], &[Versioned, Faults, Purges, Repairs]),
        WALK_COMPARISONS,
    )));
    let mutant = |flaw, world, seed| mutant(Guarantee::Fresh, flaw, world, seed);
    Claim {
        name: "L2",
        sentence: "A local read is no older than any write that was acknowledged more than the staleness \
                   bound before it.",
        source: "own",
        sizes,
        mutants: vec![
            mutant(Flaw::StaleReplicaServes, with_local_reads(world("W", Fixed, [3, 0], &[]), 0), 0),
            mutant(Flaw::StalenessFromComparisonEnd, with_local_reads(world("W", Fixed, [3, 0], &[]), 1), 59),
            mutant(Flaw::ComparisonOutlivesFence, with_local_reads(world("W", Split, [1, 3], &[]), 3), 5),
            mutant(Flaw::MovingRangeServedLocally, with_local_reads(world("W", Split, [1, 1], &[]), 3), 144),
            mutant(
                Flaw::NewerFenceIgnored,
                with_local_reads(world("W", Split, [3, 1], &[Opening(MISSED_PUT)]), 3),
                217,
            ),
            mutant(Flaw::ClosedGateServedLocally, with_local_reads(world("DROP", Fixed, [3, 0], &[]), 1), 3),
            mutant(Flaw::DisagreementServedLocally, with_local_reads(world("W:D0", Fixed, [3, 0], &[Versioned]), 2), 1),
            tombstones_omitted(
                "late-write-after-omitted-tombstone",
                Guarantee::Fresh,
                with_local_reads(world("DEL|W", Fixed, [3, 0], &[Skew, Opening(MISSED_DELETE)]), 2),
                12,
            ),
        ],
    }
}

pub(super) fn l3() -> Claim {
    let mut sizes = vec![exhaustive(with_local_reads(world("INM|INM", Fixed, [3, 0], &[]), 0), 1, 487)];
    sizes.extend(walks(with_local_reads(world("INM|INM;CDEL|W", Fixed, [3, 0], &[Everything]), WALK_COMPARISONS)));
    let mutant = |flaw, world, seed| mutant(Guarantee::Offline, flaw, world, seed);
    Claim {
        name: "L3",
        sentence: "An offline read returns a chosen value, or that of an unconditional write with an unknown \
                   outcome.",
        source: "own",
        sizes,
        mutants: vec![mutant(Flaw::OfflineServesProposal, with_local_reads(world("INM", Fixed, [3, 0], &[]), 0), 0)],
    }
}

pub(super) fn l4() -> Claim {
    let mut sizes = vec![
        exhaustive(with_local_reads(world("W;DEL;R", Fixed, [3, 0], &[Purges]), 0), 1, 449),
        exhaustive(with_local_reads(world("W:DEL;R", Fixed, [1, 0], &[Purges, SourceLayout]), 1), 1, 10_129),
        exhaustive(with_local_reads(world("W;DEL", Fixed, [3, 0], &[]), 1), 1, 20_938),
        large(exhaustive(with_local_reads(world("W|DEL;R", Fixed, [3, 0], &[Skew, Purges]), 0), 1, 136_617)),
    ];
    sizes.extend(walks(with_local_reads(world("W:DEL;INM|CDEL|R;R", Chain, [3, 1], &[Everything]), WALK_COMPARISONS)));
    sizes.extend(walks(with_local_reads(
        world("W;DEL|INM|R;R", Fixed, [3, 0], &[Skew, Crashes, Purges, Repairs, SourceLayout]),
        WALK_COMPARISONS,
    )));
    sizes.extend(walks(with_local_reads(
        world("W:A0;R|M|W;R", Fixed, [3, 0], &[Versioned, Everything]),
        WALK_COMPARISONS,
    )));
    let mutant = |flaw, world, seed| mutant(Guarantee::Session, flaw, world, seed);
    Claim {
        name: "L4",
        sentence: "A session read is no older than the read or write whose token it carries.",
        source: "own",
        sizes,
        mutants: vec![
            mutant(Flaw::TokenBallotIgnored, with_local_reads(world("W:W", Fixed, [3, 0], &[]), 0), 0),
            mutant(Flaw::SessionTrustsMissingRow, with_local_reads(world("W", Fixed, [3, 0], &[]), 0), 0),
            mutant(
                Flaw::MissingRowResetsToken,
                with_local_reads(world("W:DEL;R", Fixed, [3, 0], &[Purges, SourceLayout]), 0),
                5_174,
            ),
            mutant(
                Flaw::ComparedTombstoneConfirmed,
                with_local_reads(world("W;DEL", Fixed, [3, 0], &[Opening(FAILED_DELETE)]), 1),
                0,
            ),
        ],
    }
}

pub(super) fn a2() -> Claim {
    let mut sizes = vec![exhaustive(with_local_reads(world("W|W", Fixed, [3, 0], &[Skew]), 0), 2, 286)];
    sizes.extend(walks(with_local_reads(world("W|W|R;R", Split, [3, 3], &[Everything]), WALK_COMPARISONS)));
    let mutant = |flaw, world, seed| mutant(Guarantee::Immutable, flaw, world, seed);
    Claim {
        name: "A2",
        sentence: "In a content-addressed bucket without deletion, reads are linearizable as to the \
                   existence of an object.",
        source: "own",
        sizes,
        mutants: vec![mutant(Flaw::ImmutableMissTrusted, with_local_reads(world("W", Fixed, [3, 0], &[]), 0), 0)],
    }
}

/// Adds local reads, and this number of comparisons.
fn with_local_reads((script, mut setup): ScriptSetup, comparisons: u8) -> ScriptSetup {
    setup.local = Some(LocalReads { comparisons, only: None });
    (script, setup)
}

/// A small and a large size.
fn walks(world: ScriptSetup) -> [Size; 2] {
    let walks = |seed, walks| size(world, Search::Biased { seed, walks }, None);
    let description = "long walks";
    [walks(0, 150), large(Size { about: description, ..walks(1_000, 2_000) })]
}

fn mutant(only: Guarantee, flaw: Flaw, (script, mut setup): ScriptSetup, seed: u64) -> Mutant {
    setup.local.iter_mut().for_each(|local| local.only = Some(only));
    shards::mutant(flaw, (script, setup), seed)
}

/// A mutant in which a replica counts as up to date after comparing digests that omit tombstones. It needs its own
/// name, because a mutant of L4 already has the name of the flaw.
fn tombstones_omitted(name: &'static str, only: Guarantee, world: ScriptSetup, seed: u64) -> Mutant {
    Mutant { name, ..mutant(only, Flaw::ComparedTombstoneConfirmed, world, seed) }
}
