//! S1 to S4: range shards and their moves.
//!
//! Every size checks all claims that apply to its kind of bucket, and is listed under the claim that it exercises most.
//! A mutant's seed is that of a walk that detects it, so the search normally ends with the first walk.
//! [`crate::worlds::shards`] explains the scripts, and defines *map*, *mover* and the *joint* stage. X and Y are the
//! first two shards, and `X2` is node 2 of X.
//!
//! Some mutants need a rare order of events, so their walks start after a fixed sequence of steps. Defects of similar
//! depth can escape the walks of the claims. The world has no inline bodies, forced layouts or dropped partitions, and
//! every node that needs an elected layout knows it. C6, C7 and C13 cover those layout changes.

use trellis_spec::flaw::Flaw;

use self::With::{
    Crashes, Delays, DestinationLayout, Everything, Faults, Legacy, Near, Opening, Purges, Repairs, Skew, SourceLayout,
    TwoMovers, Versioned,
};
use super::{Claim, Mutant, Size, WorldConfig};
use crate::parts::size::large;
use crate::search::check::Search;
use crate::worlds::shards::Moves::{self, *};
use crate::worlds::shards::{Bucket, Setup};

/// The first mover is about to send a copy, and the second completes the move.
const STALLED_MOVER: &str = "move 2 2 2 3* 3* 3*";
/// Like [`STALLED_MOVER`]. The key is then deleted, and a repair of Y2 copies the tombstone but not the fence.
const UNFENCED_REPLICA: &str = "move 2 2 2 2 3* 3* 3* 1* 4@Y2 4 4 4 4!";
/// A conditional write has promises from X1 and X2, and only X2 has accepted it. The move then enters the joint stage.
const MINORITY_PROPOSAL: &str = "3>X1 3>X2 3>X2 move 4*";
/// A PUT of the null version reaches only X2, and a read is about to write it back.
const STALLED_READER: &str = "3>X2 2>X2 2>X1";
/// Like [`STALLED_READER`], but the PUT reaches X0, which the second layout replaces.
const STALLED_READER_OF_X0: &str = "3>X0 2>X0 2>X1";
/// A delete has reached only X0.
const MINORITY_TOMBSTONE: &str = "1>X0";

/// An option of a [`Setup`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum With {
    Versioned,
    Legacy,
    Skew,
    Delays,
    Crashes,
    Near,
    TwoMovers,
    /// `Skew`, `Delays`, `Crashes`, `Near` and `TwoMovers`.
    Faults,
    Purges,
    Repairs,
    SourceLayout,
    DestinationLayout,
    /// `Faults`, `Purges`, `Repairs` and both layout changes.
    Everything,
    Opening(&'static str),
}

pub(super) fn s1() -> Claim {
    let mut sizes = vec![
        exhaustive(world("W|R", Split, [1, 1], &[Delays]), 1, 38_977),
        exhaustive(world("W:IM", Split, [1, 1], &[]), 2, 1_587),
        exhaustive(world("W:IM|W", Split, [1, 1], &[Skew]), 1, 24_888),
        exhaustive(world("W", Chain, [1, 1], &[]), 2, 5_161),
        exhaustive(world("W", Merge, [1, 1], &[TwoMovers]), 1, 6_716),
        exhaustive(world("W", Merge, [1, 1], &[Crashes]), 1, 1_939),
        exhaustive(world("W", Split, [3, 1], &[]), 1, 172_759),
        exhaustive(world("W:IM", Split, [1, 3], &[]), 1, 23_821),
        exhaustive(world("W|W", Split, [1, 1], &[Skew, Near]), 2, 15_690),
        exhaustive(world("W", Split, [1, 1], &[DestinationLayout]), 1, 112_836),
        large(exhaustive(world("W", Split, [1, 1], &[SourceLayout]), 1, 381_404)),
    ];
    let walked = [
        walks(world("W;DEL|IM|R", Split, [3, 3], &[Everything])),
        walks(world("W:DEL;INM|CDEL|R;R", Chain, [3, 1], &[Everything])),
        walks(world("W:IM|W|R;R", Merge, [1, 3], &[Everything])),
        walks(world("INM|INM|R;DEL", Shift, [1, 1], &[Everything])),
    ];
    sizes.extend(walked.into_iter().flatten());
    Claim {
        name: "S1",
        sentence: "C1 to C5 hold across splits, merges and abandoned moves, with stale maps, crashed and duplicate movers, \
                   repairs, and layout changes of either shard.",
        source: "own",
        sizes,
        mutants: vec![
            mutant(Flaw::FenceNotAdopted, world("W", Split, [1, 1], &[]), 0),
            mutant(Flaw::StaleMapServed, world("W", Split, [1, 1], &[]), 0),
            mutant(Flaw::DestinationServesWhileCopying, world("W", Split, [1, 1], &[]), 1),
            mutant(Flaw::JointSkipsSource, world("W", Split, [1, 1], &[]), 98),
            mutant(Flaw::JointSkipsDestination, world("W", Split, [1, 1], &[]), 64),
            mutant(Flaw::SecondPassSkipped, world("W", Split, [1, 1], &[]), 100),
            mutant(Flaw::TransferBelowQuorum, world("W", Split, [3, 1], &[]), 2),
            mutant(Flaw::TransferBeyondBound, world("W|W@1", Split, [3, 1], &[]), 63),
            mutant(Flaw::CopyBelowQuorum, world("W", Split, [1, 3], &[]), 1),
            mutant(Flaw::TombstoneNotCopied, world("W:DEL", Split, [1, 1], &[]), 4),
            mutant(Flaw::MoveIgnoresPromises, world("W:W|R|IM", Split, [3, 3], &[Opening(MINORITY_PROPOSAL)]), 541),
            mutant(Flaw::UnsettledRowSkipped, world("W", Split, [3, 1], &[]), 3),
            mutant(Flaw::RepairBypassesMap, world("W:R", Split, [1, 3], &[Repairs]), 455),
            mutant(Flaw::DestinationNotFenced, world("W:R", Split, [1, 3], &[Repairs]), 990),
        ],
    }
}

pub(super) fn s2() -> Claim {
    let mut sizes = vec![
        exhaustive(world("W|DEL", Split, [1, 1], &[Skew, Purges]), 1, 35_004),
        exhaustive(world("W|GC", Split, [1, 1], &[Purges]), 1, 36_171),
        exhaustive(world("W:DEL", Shift, [1, 1], &[Purges]), 1, 8_755),
        exhaustive(world("W:DEL", Split, [1, 3], &[Purges]), 1, 76_144),
        exhaustive(
            world("W:DEL", Split, [1, 1], &[TwoMovers, Purges, DestinationLayout, Opening(STALLED_MOVER)]),
            2,
            8_914,
        ),
    ];
    let walked = [
        walks(world("W|DEL|R|GC", Chain, [1, 1], &[Everything])),
        walks(world("W|INM;DEL|R|GC", Split, [3, 3], &[Faults, Purges, Repairs])),
    ];
    sizes.extend(walked.into_iter().flatten());
    Claim {
        name: "S2",
        sentence: "C9 and C10 hold across a move: neither a purge nor the removal of departed rows changes what a read \
                   may return, and an object that was proved dead never becomes readable.",
        source: "own",
        sizes,
        mutants: vec![
            mutant(Flaw::PurgesWhileMoving, world("W:DEL", Split, [1, 1], &[Purges]), 5),
            mutant(
                Flaw::PurgeUnderOlderFence,
                world("W:DEL", Split, [1, 3], &[TwoMovers, Purges, Repairs, Opening(UNFENCED_REPLICA)]),
                122,
            ),
            mutant(
                Flaw::CopyBeforeSync,
                world("W:DEL", Split, [1, 1], &[TwoMovers, Purges, DestinationLayout, Opening(STALLED_MOVER)]),
                2_465,
            ),
            mutant(Flaw::FloorNotInherited, world("W|GC", Split, [1, 1], &[Purges]), 2),
            mutant(Flaw::HeaderFloorNotAdopted, world("W|GC", Split, [1, 1], &[Purges]), 2),
            mutant(Flaw::SourceRemovesEarly, world("W", Split, [1, 1], &[]), 1),
            mutant(Flaw::KeyReturnsToShard, world("W:DEL", Shift, [1, 1], &[Purges]), 13),
        ],
    }
}

pub(super) fn s3() -> Claim {
    let mut sizes = vec![
        exhaustive(world("W;W@1:DEL@1|LIST", UpperSplit, [1, 1], &[]), 2, 7_441),
        exhaustive(world("W@1|DROP", UpperSplit, [1, 1], &[]), 2, 4_290),
        exhaustive(world("W|DROP", Merge, [1, 1], &[]), 2, 5_624),
    ];
    let walked = [
        walks(world("W;W@1:DEL|DEL@1;W@1|LIST;LIST", Shift, [3, 3], &[Everything])),
        walks(world("W|W@1|DROP|DROP", UpperSplit, [3, 3], &[Everything])),
        walks(world("W;DEL|DROP;W", Chain, [3, 1], &[Everything])),
        walks(world("W:DEL|DROP;INM;R;LIST", Fixed, [3, 0], &[SourceLayout, Opening(MINORITY_TOMBSTONE)])),
    ];
    sizes.extend(walked.into_iter().flatten());
    Claim {
        name: "S3",
        sentence: "C11 and C12 hold across a move: a listing misses no acknowledged change, and no object is acknowledged \
                   in a deleted bucket.",
        source: "own",
        sizes,
        mutants: vec![
            mutant(Flaw::ScanPassesShardEnd, world("W@1|LIST", UpperSplit, [1, 1], &[]), 5),
            mutant(Flaw::MovesDuringDeletion, world("W|DROP", Split, [1, 1], &[]), 16),
            mutant(
                Flaw::ClosedGateConditionTrusted,
                world("W:DEL|DROP;INM;R;LIST", Fixed, [3, 0], &[SourceLayout, Opening(MINORITY_TOMBSTONE)]),
                446,
            ),
        ],
    }
}

pub(super) fn s4() -> Claim {
    let stale_put = world("Z;KN|V!", Fixed, [3, 0], &[Legacy, SourceLayout]);
    let options = [Legacy, SourceLayout, TwoMovers, Opening(STALLED_READER_OF_X0)];
    let stale_write_back = world("Z;KN|GN|N!", Fixed, [3, 0], &options);
    let mut sizes = vec![
        exhaustive(world("W|R", Split, [1, 1], &[Versioned]), 8, 14_872),
        exhaustive(world("INM", Split, [1, 1], &[Versioned]), 5, 5_139),
        exhaustive(world("W:D0", Split, [1, 1], &[Versioned]), 5, 6_818),
        exhaustive(world("W:K0;D0", Split, [1, 1], &[Versioned]), 2, 7_683),
        exhaustive(world("W", Split, [1, 3], &[Versioned]), 4, 26_841),
        exhaustive(world("W|V", Split, [1, 1], &[Versioned]), 8, 8_150),
    ];
    let walked = [
        walks(world("W;D0|IM0|L;R", Split, [3, 3], &[Versioned, Faults, Purges, Repairs])),
        walks(world("W:D0;R|IM0|W;L", Split, [1, 1], &[Versioned, Everything])),
        walks(world("W;K0;S0|O0;B0|G0;L", Chain, [3, 3], &[Versioned, Faults, Purges, Repairs])),
        walks(world("N:CM0|DN;R|AN;L", Split, [1, 1], &[Versioned, Faults, Purges, Repairs])),
        walks(world("IMN|DN;R|INM;L", Split, [1, 1], &[Legacy, Faults, Purges, Repairs])),
        walks(world("W:D0;R|IM0|W;L", Merge, [3, 1], &[Versioned, Faults, Purges, Repairs])),
        walks(world("V|Q|Z;KN;GN", Split, [3, 3], &[Legacy, Faults, Repairs])),
    ];
    sizes.extend(walked.into_iter().flatten());
    // Even without their guards, these scripts fail only once in thousands of walks. The seeds of the small size
    // include the one that detects its mutant. The sweep also searches the shorter script.
    let deep = |world, seed, walks| size(world, Search::Biased { seed, walks }, None);
    let long = |world| Size { about: "long walks", ..large(deep(world, 20_000, 100_000)) };
    sizes.extend([long(stale_put), deep(stale_write_back, 0, 5_000), long(stale_write_back)]);
    Claim {
        name: "S4",
        sentence: "V1 to V5 and V7 hold across moves and layout changes.",
        source: "own",
        sizes,
        mutants: vec![
            mutant(Flaw::GateNotInherited, world("W;V", Split, [1, 1], &[Versioned]), 5),
            mutant(
                Flaw::WriteBackFollowsMove,
                world("Z;KN|GN|N!", Split, [3, 1], &[Legacy, Opening(STALLED_READER)]),
                84,
            ),
            mutant(Flaw::OpensBeforeGates, stale_put, 2_879),
            Mutant { name: "write-back-follows-layout", ..mutant(Flaw::WriteBackFollowsMove, stale_write_back, 1_210) },
        ],
    }
}

/// The sizes and the mutant of `full-replicas` in the joint stage. Each opening leaves a write on one replica, so that the
/// syncs must settle the row, and ends with a quorum of promises that includes unstored ones in both shards.
pub(super) fn full_replicas() -> (Vec<Size>, Mutant) {
    const PROPOSAL: &str = "full move 4* 1>X0 1>Y0 X Y 6@X1 6? 7@Y1 7? 6-X0 6-Y0 6-X0 6-Y0 6>X1 6>Y1";
    const ALL_UNSTORED: &str = "full move 4* 1>X0 1>Y0 X Y 6@X1 6? 7@Y1 7? 6-X0 6-Y0 6-X1 6-Y1";
    const WRITE: &str = "full move 5* 1>X1 1>Y1 X Y 7@X3 7? 8@Y3 8? 7-X2 7-Y2 7-X2 7-Y2 7>X1 7>X3 7>Y1 7>Y3";
    const VERSION: &str = "full move 5* 1>X1 X Y 7@X3 7? 8@Y1 8? 7-X1 7-Y0 7-X1 7-Y0 7>X2 7>X3 7>Y1";
    let proposal = world("W:IM|W|R", Split, [1, 1], &[Everything, Opening(PROPOSAL)]);
    let write = world("W:W|DEL;INM|R", Split, [3, 3], &[Everything, Opening(WRITE)]);
    let version = world(
        "W:W|D0|IM0;L",
        Split,
        [3, 1],
        &[Versioned, Skew, TwoMovers, Purges, SourceLayout, DestinationLayout, Opening(VERSION)],
    );
    let sizes = [walks(proposal), walks(write), walks(version)];
    let unfenced = world("W:IM|W|R", Split, [1, 1], &[Everything, Opening(ALL_UNSTORED)]);
    let mutant = Mutant { name: "joint-unstored-vote-counts", ..mutant(Flaw::UnstoredVoteCounts, unfenced, 26) };
    (sizes.into_iter().flatten().collect(), mutant)
}

/// A script and the setup in which it runs.
pub(super) type ScriptSetup = (&'static str, Setup);

/// A script and its setup, with the bounds of a walk.
pub(super) fn world(script: &'static str, moves: Moves, replicas: [usize; 2], options: &[With]) -> ScriptSetup {
    let has = |option| options.contains(&option) || options.contains(&Everything);
    let has_fault = |option| has(option) || has(Faults);
    let buckets = [(Versioned, Bucket::Versioned), (Legacy, Bucket::Legacy)];
    let bucket = buckets.into_iter().find(|(option, _)| options.contains(option));
    let opening = |option: &With| {
        if let Opening(steps) = option { Some(*steps) } else { None }
    };
    let setup = Setup {
        replicas,
        moves,
        bucket: bucket.map_or(Bucket::Unversioned, |(_, bucket)| bucket),
        layouts: [has(SourceLayout), has(DestinationLayout)],
        stamps: 16,
        rounds: 30,
        repairs: if has(Repairs) { 4 } else { 0 },
        skews_clocks: has_fault(Skew),
        delays: has_fault(Delays),
        crashes: has_fault(Crashes),
        has_near_replicas: has_fault(Near),
        duplicates: has_fault(TwoMovers),
        purges: has(Purges),
        local: None,
        opening: options.iter().find_map(opening).unwrap_or_default(),
    };
    (script, setup)
}

pub(super) fn size((script, setup): ScriptSetup, search: Search, unique: Option<usize>) -> Size {
    let description = if matches!(search, Search::Biased { .. }) { "walks" } else { "exhaustive" };
    Size {
        replicas: setup.replicas.into_iter().sum::<usize>() as u8,
        search,
        ..Size::new(WorldConfig::Shards(setup), script, description, unique)
    }
}

/// A size that is searched exhaustively. `bound` limits the stamps of an operation or, on a versioned key, its rounds.
pub(super) fn exhaustive((script, mut setup): ScriptSetup, bound: u8, states: usize) -> Size {
    (setup.stamps, setup.rounds) = match setup.bucket {
        Bucket::Unversioned => (bound, 0),
        Bucket::Versioned | Bucket::Legacy => (2, bound.into()),
    };
    size((script, setup), Search::Exhaustive, Some(states))
}

/// A small and a large size.
fn walks(world: ScriptSetup) -> [Size; 2] {
    let walks = |seed, walks| size(world, Search::Biased { seed, walks }, None);
    let description = "long walks";
    [walks(0, 300), large(Size { about: description, ..walks(1_000, 4_000) })]
}

pub(super) fn mutant(flaw: Flaw, world: ScriptSetup, seed: u64) -> Mutant {
    Mutant::rule(flaw, size(world, Search::Biased { seed, walks: 100_000 }, None))
}
