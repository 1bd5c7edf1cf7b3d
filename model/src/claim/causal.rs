//! K1 to K6: the replication of K2V items.
//!
//! Every size of K1 to K5 checks all five guarantees, except that only K5 holds when a row is lost. A size is listed
//! under the claim that it exercises most. A mutant is checked only against its own claim. Its seed is that of a walk
//! that detects it, so the search normally ends with the first walk. [`crate::worlds::causal::script`] explains the
//! scripts, and [`crate::worlds::causal::index_size`] those of K6.
//!
//! The [K2V world](crate::worlds::causal) defines *item*, *dot*, *token* and *marker*.
//!
//! Only random walks cover transitions between layouts of three replicas. Some mutants are found only after thousands
//! of walks from a prepared state, so a defect of similar depth could have been missed.

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size, WorldConfig};
use crate::parts::size::large;
use crate::search::check::Search;
use crate::worlds::causal::{Guarantee, Setup};
use crate::worlds::exception::Exception;

/// Messages are lost, duplicated and delayed.
const STABLE: Setup = Setup {
    layouts: &["ABC"],
    rounds: 12,
    has_deadlines: false,
    omits_bytes: false,
    omits_seen: false,
    omits_identical: false,
    crashes: 0,
    repairs: 0,
    prunes: false,
    loses_row: false,
    only: None,
};
const DEADLINES: Setup = Setup { has_deadlines: true, ..STABLE };
const ONE_SENDER: Setup = Setup { omits_bytes: true, ..STABLE };
const CRASH: Setup = Setup { crashes: 1, ..STABLE };
const REPAIR: Setup = Setup { repairs: 1, ..STABLE };
const PRUNING: Setup = Setup { prunes: true, ..STABLE };
const ALL_FAULTS: Setup =
    Setup { has_deadlines: true, omits_bytes: true, crashes: 1, repairs: 3, prunes: true, ..STABLE };

const A_B: &[&str] = &["A", "B"];
const ABC_D: &[&str] = &["ABC", "D"];
const ABC_BCD: &[&str] = &["ABC", "BCD"];
const ABC_CDE: &[&str] = &["ABC", "CDE"];
const FIVE: &[&str] = &["ABCDE"];

/// C has only the first value. A has only the third, and knows that the first was replaced, although it has not
/// received it. The last read can still send the first value to A.
const EARLY_DOT: &str = "B@BC;R@BC;W@AB;R@AB;W@AB;R|R";

pub(super) fn k1() -> Claim {
    let rule = |flaw, script, setup, seed| {
        Mutant::rule(flaw, violation_search(Guarantee::AcknowledgedIsRead, script, setup, seed))
    };
    let named = |name, flaw: Flaw, script, setup, seed| {
        let size = violation_search(Guarantee::AcknowledgedIsRead, script, setup, seed);
        Mutant::named(name, flaw.guard(), flaw, size)
    };
    Claim {
        name: "K1",
        sentence: "A read of a K2V item returns every write that was acknowledged before it started, or a write that \
                   replaced it, unless its deletion was purged, or a replica has lost the item's row without noticing.",
        source: "own; Gonçalves, Almeida, Baquero, Fonte 2015",
        sizes: vec![
            exhaustive("B|R;W;R", CRASH, 13_540),
            exhaustive("B|R", with_layouts(A_B, STABLE), 3_105),
            walks("B;b|R;W;l|L;w;R", with_layouts(ABC_BCD, ALL_FAULTS)),
            exhaustive("B|R", optimised(with_layouts(A_B, STABLE)), 2_873),
            walks("B|R;W|R;W;R", with_layouts(FIVE, ALL_FAULTS)),
            violation_search(Guarantee::AcknowledgedIsRead, "B;R;D;F;R", STABLE, 0).expects(Exception::PurgedDeletion),
            violation_search(Guarantee::AcknowledgedIsRead, "B;R", STABLE, 29).expects(Exception::LostItemRow),
            large(exhaustive("B|B|R", STABLE, 30_358)),
            large(exhaustive("B|R;W;R", with_layouts(A_B, STABLE), 33_595)),
        ],
        mutants: vec![
            named("item-write-below-quorum", Flaw::WriteBelowQuorum, "B;R", STABLE, 0),
            named("item-read-below-quorum", Flaw::ReadBelowQuorum, "B;R", STABLE, 15),
            named("item-page-from-one", Flaw::ListingFromOne, "B;L", STABLE, 15),
            named("item-page-beyond-bound", Flaw::MergeBeyondBound, "B;b;L", STABLE, 0),
            named("item-serves-older-view", Flaw::ServesOlderHi, "B;R", with_layouts(A_B, STABLE), 3),
            named("item-quorum-of-newest", Flaw::QuorumOfNewest, "B;R", with_layouts(A_B, STABLE), 16),
            named("item-views-combined", Flaw::AnswersKeptAcrossViews, "B;R", with_layouts(A_B, STABLE), 1_451),
            named("item-pull-unfenced", Flaw::PullDoesNotWedge, "B;R", with_layouts(A_B, STABLE), 3),
            named("item-sync-from-one", Flaw::SyncFromOne, "B;R", with_layouts(ABC_D, STABLE), 3),
            rule(Flaw::DotReused, "B;B;R", STABLE, 0),
            rule(Flaw::ReplacingValueIgnored, "B|R;W|R", STABLE, 220),
            rule(Flaw::UninformedOfferEndsRead, "B|B|P", STABLE, 6),
            rule(Flaw::VectorCommittedAlone, "B;R", CRASH, 26),
            rule(Flaw::BatchNotDurable, "B;R", with_layouts(A_B, CRASH), 11),
            rule(Flaw::SourceVectorAppliesEarly, "B;R", with_layouts(A_B, STABLE), 5),
        ],
    }
}

pub(super) fn k2() -> Claim {
    let rule = |flaw, script, setup, seed| {
        Mutant::rule(flaw, violation_search(Guarantee::ReplacedIsNotRead, script, setup, seed))
    };
    Claim {
        name: "K2",
        sentence: "A value that an acknowledged write replaced is in no later read, unless a replica has lost the item's \
                   row without noticing.",
        source: "own",
        sizes: vec![
            exhaustive("B@BC;R@BC;W;R;W;R", STABLE, 1_948),
            exhaustive("B;R;D;F;R", STABLE, 1_109),
            exhaustive("B;R;D;F;R", with_layouts(A_B, STABLE), 2_538),
            walks(EARLY_DOT, with_layouts(ABC_D, PRUNING)),
            walks("B|R;W;R;W;R|b;R", with_layouts(ABC_CDE, ALL_FAULTS)),
            walks(EARLY_DOT, optimised(with_layouts(ABC_BCD, PRUNING))),
            walks("B|R;W;R;W;R|b;R", optimised(ALL_FAULTS)),
            violation_search(Guarantee::ReplacedIsNotRead, "B@BC;R@BC;W@AB;R", STABLE, 282)
                .expects(Exception::LostItemRow),
            large(exhaustive("B@ABC;b@AB;R@AB;W;R", optimised(REPAIR), 44_912)),
            large(exhaustive("B|R;W;R;W;R", STABLE, 117_426)),
            long_walks("B|R;W;R;D;F;R|b;R", with_layouts(ABC_BCD, ALL_FAULTS)),
        ],
        mutants: vec![
            rule(Flaw::DotAppliedTwice, "B|R;W;R", STABLE, 61),
            rule(Flaw::EarlyDotNotRecorded, "B@BC;R@BC;W@AB;R;W;R", STABLE, 3),
            rule(Flaw::VectorPurgedWithItem, "B;R;D;F;R", STABLE, 30),
            rule(Flaw::SourceVectorAppliesLate, "B@BC;R@BC;W@AB;R@AB;W@AB;R|b", with_layouts(ABC_D, STABLE), 65),
            rule(Flaw::SourceVectorNotMerged, "B|R;W;R;W;R", with_layouts(A_B, STABLE), 5_882),
            rule(Flaw::EarlyDotsNotExported, EARLY_DOT, with_layouts(ABC_D, STABLE), 3),
            rule(Flaw::EarlyDotDroppedOnArrival, EARLY_DOT, with_layouts(ABC_D, STABLE), 6_677),
            rule(Flaw::SyncIgnoresGeneration, EARLY_DOT, with_layouts(ABC_D, PRUNING), 1_228),
        ],
    }
}

pub(super) fn k3() -> Claim {
    let rule =
        |flaw, script, seed| Mutant::rule(flaw, violation_search(Guarantee::MonotonicReads, script, STABLE, seed));
    let named = |name, flaw: Flaw, script, seed| {
        Mutant::named(name, flaw.guard(), flaw, violation_search(Guarantee::MonotonicReads, script, STABLE, seed))
    };
    Claim {
        name: "K3",
        sentence: "K1 and K2 also hold, with their exceptions, for the values that an earlier read returned, and a value \
                   that a read found to be removed does not reappear. A tombstone that is being purged can be returned \
                   once more.",
        source: "own",
        sizes: vec![
            exhaustive("B|R;R", ONE_SENDER, 2_002),
            exhaustive("B;R;W;R", DEADLINES, 5_457),
            exhaustive("B|L;L", STABLE, 777),
            walks("B|R;D;F|R;W;R|R;R", ALL_FAULTS),
            violation_search(Guarantee::MonotonicReads, "B@ABC;R@ABC;D@ABC;F|R;R", STABLE, 3_279)
                .expects(Exception::PurgedDeletion),
            violation_search(Guarantee::MonotonicReads, "B@AB;R@AB;R", STABLE, 0).expects(Exception::LostItemRow),
            large(exhaustive("B|R;W;R", DEADLINES, 43_697)),
        ],
        mutants: vec![
            named("item-read-without-offer", Flaw::NoWriteBack, "B|R;R", 76),
            named("item-offer-below-quorum", Flaw::WriteBackBelowQuorum, "B|R;R", 544),
            named("item-page-without-repair", Flaw::ListingWithoutRepair, "B|L;R", 24),
            rule(Flaw::OfferOmitsReplacedDots, "B;R;W|R;R", 4_977),
            rule(Flaw::ReplacementNotOffered, "B|R;W|R;R", 1_360),
            rule(Flaw::PurgedWithoutQuorum, "B@AB;R@AB;D@A|F|R;R", 6_519),
        ],
    }
}

pub(super) fn k4() -> Claim {
    let rule =
        |flaw, script, seed| Mutant::rule(flaw, violation_search(Guarantee::PollMissesNothing, script, STABLE, seed));
    let log_rule = |flaw, script, seed| {
        let size = violation_search(Guarantee::PollMissesNothing, script, optimised(STABLE), seed);
        Mutant::rule(flaw, size)
    };
    Claim {
        name: "K4",
        sentence: "A poll keeps waiting only while its client knows of every acknowledged write, and a marker covers no \
                   value that its client was not sent. Purged deletions are exempt, unless an item poll's token has the \
                   deleted value.",
        source: "own",
        sizes: vec![
            exhaustive("B|P", CRASH, 644),
            exhaustive("B@AB;R@AB;P|R;W", STABLE, 7_245),
            exhaustive("B|Q", STABLE, 413),
            exhaustive("B|P", with_layouts(A_B, STABLE), 4_250),
            exhaustive("B@AB;L@AB;Q|B", optimised(STABLE), 1_413),
            exhaustive("B@AB;L@AB;Q|b", optimised(STABLE), 2_016),
            exhaustive("B@AB;L@AB;C|b", optimised(STABLE), 3_179),
            walks("L;C;C|B;b;R;W;r;d|X", optimised(ALL_FAULTS)),
            walks("B|R;P;P|R;W;R;D;F", with_layouts(ABC_BCD, ALL_FAULTS)),
            walks("B;b|L;Q;Q|R;W;r;d", ALL_FAULTS),
            walks("B;b|L;Q;Q|R;W;r;d", optimised(with_layouts(ABC_BCD, ALL_FAULTS))),
            violation_search(Guarantee::PollMissesNothing, "B;L;Q|R;D;F", STABLE, 3).expects(Exception::PurgedDeletion),
            long_walks("B;b|L;Q;Q|R;W;r;d;f|P;P", with_layouts(ABC_CDE, ALL_FAULTS)),
        ],
        mutants: vec![
            rule(Flaw::PollBelowQuorum, "B|P", 12),
            rule(Flaw::PollIgnoresPurgedValue, "B;R;P|R;D;F", 4),
            rule(Flaw::MarkerOfAnyReplica, "B|L", 133),
            rule(Flaw::MarkerOfAnyPage, "B;b;B|L", 210),
            log_rule(Flaw::ChangeLogAssumedComplete, "B;C", 0),
            log_rule(Flaw::DroppedChangesNotInBase, "L@ABC;B@ABC;b@ABC;b@ABC;C", 1),
        ],
    }
}

pub(super) fn k5() -> Claim {
    let rule = |flaw, script, setup, seed| {
        Mutant::rule(flaw, violation_search(Guarantee::OnlySeenIsReplaced, script, setup, seed))
    };
    Claim {
        name: "K5",
        sentence: "A token covers only the values that its read returned, and no replica discards a value that no token \
                   covered, even if one replica loses the item's row.",
        source: "own",
        sizes: vec![
            exhaustive("B|B;R;W", STABLE, 13_385),
            exhaustive("E@AB;B@BC;R;E;R", STABLE, 382),
            exhaustive("B@AB;X;L", STABLE, 87),
            walks("B;R;X;R|X;R;E|E;R;E;L", with_layouts(ABC_BCD, ALL_FAULTS)),
            exhaustive("B|R;R", with_lost_row(STABLE), 7_628),
            exhaustive("B@AB;R", with_lost_row(REPAIR), 6_066),
            exhaustive("B@AB;b@AB;R@AB;W", optimised(REPAIR), 11_932),
            walks("B;b|R;W;R|B;L", with_lost_row(with_layouts(ABC_BCD, ALL_FAULTS))),
            walks("B;b|R;W;R|B;L", optimised(with_lost_row(with_layouts(ABC_BCD, ALL_FAULTS)))),
        ],
        mutants: vec![
            rule(Flaw::TokenCoversEarlierDots, "B|B;R;W", STABLE, 8),
            rule(Flaw::UnequalValueReplaced, "B;R;E", STABLE, 0),
            rule(Flaw::CancelledWithoutAllRejections, "B@AB;X", STABLE, 10),
            rule(Flaw::LostValueTakenForReplaced, "B;R", with_lost_row(STABLE), 3),
            rule(Flaw::LostValueNotReported, "B;R", with_lost_row(REPAIR), 105),
        ],
    }
}

pub(super) fn k6() -> Claim {
    let mutant = |name, flaw: Flaw, script| {
        let nearest = Size { search: Search::Nearest(1_000_000), unique: None, ..index_size(script, 0) };
        Mutant::named(name, flaw.guard(), flaw, nearest)
    };
    Claim {
        name: "K6",
        sentence: "If the deletion of a bucket finds no K2V item, every value that was or will be acknowledged there has \
                   been replaced by a delete. The counts in a page of the index reflect every write that was acknowledged \
                   before the page was requested.",
        source: "own; quorum intersection",
        sizes: vec![
            index_size("B|X", 1_561),
            index_size("B;R;D|X", 19_692),
            index_size("B|B|I", 10_178),
            index_size("B;b|I", 4_898),
            index_size("B;R;W|I", 6_062),
            large(index_size("B|R|X", 29_226)),
        ],
        mutants: vec![
            mutant("item-gate-unchecked", Flaw::GateUnchecked, "B|X"),
            mutant("item-check-before-gate", Flaw::ListBeforeGate, "B|X"),
            mutant("item-check-from-one", Flaw::ListingFromOne, "B|X"),
            mutant("index-below-quorum", Flaw::UsageBelowQuorum, "B;I"),
            mutant("index-compares-counts", Flaw::UsageComparesTotals, "B;B;I"),
            mutant("index-beyond-bound", Flaw::MergeBeyondBound, "B;b;I"),
        ],
    }
}

fn index_size(script: &'static str, states: usize) -> Size {
    Size::new(WorldConfig::ItemIndex, script, "K2V, ABC, 3 rounds", states)
}

fn with_layouts(layouts: &'static [&'static str], setup: Setup) -> Setup {
    Setup { layouts, ..setup }
}

/// Range polls and syncs omit unchanged items, as they do on real nodes.
fn optimised(setup: Setup) -> Setup {
    Setup { omits_seen: true, omits_identical: true, ..setup }
}

fn with_lost_row(setup: Setup) -> Setup {
    Setup { loses_row: true, only: Some(Guarantee::OnlySeenIsReplaced), ..setup }
}

fn size(script: &'static str, setup: Setup, search: Search, unique: Option<usize>) -> Size {
    Size {
        replicas: setup.layouts[0].len() as u8,
        search,
        ..Size::new(WorldConfig::Causal(setup), script, "K2V", unique)
    }
}

fn exhaustive(script: &'static str, setup: Setup, states: usize) -> Size {
    size(script, Setup { rounds: 4, ..setup }, Search::Exhaustive, Some(states))
}

fn walks(script: &'static str, setup: Setup) -> Size {
    size(script, setup, Search::Biased { seed: 0, walks: 1_000 }, None)
}

fn long_walks(script: &'static str, setup: Setup) -> Size {
    large(size(script, setup, Search::Biased { seed: 0, walks: 50_000 }, None))
}

/// A size whose walks search for a violation of one guarantee.
fn violation_search(guarantee: Guarantee, script: &'static str, setup: Setup, seed: u64) -> Size {
    let only = Some(guarantee);
    let walks = 1_000_000;
    size(script, Setup { only, ..setup }, Search::Biased { seed, walks }, None)
}
