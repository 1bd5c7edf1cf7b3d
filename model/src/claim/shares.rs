//! E1 to E4: erasure coding and witnesses. [`crate::worlds::shares`] explains the scripts.
//!
//! Every size checks the properties of E1 to E3, and a size with `drain` also checks that of E4.
//!
//! E4 is checked with one fixed schedule of background work, which runs from each state or from the end of each walk.
//! The model omits the limit on the references of a converted block, and the amount of free space.

use trellis_spec::flaw::Flaw;

use super::{Claim, Effort, Mutant, Size, WorldConfig};
use crate::search::check::Search;

/// A script and its description.
type Case = (&'static str, &'static str);

const READ: Case = ("2+1:ABC has=cc- read late", "a read during a conversion");
const WITNESS_READ: Case = ("witness:ABC put read", "a write and a read");
const COLLECTED: Case = ("witness:ABC has=c-c put delete", "a new reference during collection");
const ENABLED: Case = ("copies:ABC 2+1:ABC has=cc-", "a code is added");
const ENABLED_IN_WRITE: Case = ("copies:ABC 2+1:ABC put", "a code is added during a write");
const ENABLED_AND_MOVED: Case = ("copies:ABC 2+1:DEC has=cc-", "a code is added on new nodes");
const DISABLED: Case = ("2+1:ABC copies:ABD has=css", "the code and a node are removed");
const WITNESS_ADDED: Case = ("2+1:ABC witness:ABC has=css", "a witness replaces the code");
const REPLACED: Case = ("2+1:ABC 2+1:DBC has=sss drain", "a node is replaced");
const OVERLAPPING: Case = ("2+1:ABC copies:ABD 2+1:ABD has=sss", "overlapping transitions");
const SHARED: Case = ("2+1:ABC has=ccc put-copies", "two buckets share the block");
const CORRUPT: Case = ("2+1:ABC has=cxx drain", "two corrupt copies");
const CORRUPT_AFTER_CUT: Case = ("2+1:ABC has=cyy drain", "two corrupt copies beside shares");
const MISCOMPUTED: Case = ("2+1:ABC has=ccm drain", "a faulty encoder");
const LOST_AND_MOVED: Case = ("2+1:ABC 2+1:DEC-AB 2+1:DEF has=sss drain", "the last owner of a lost block leaves");
const DELETED: Case = ("2+1:ABC put delete late drain", "a write and its deletion");

const LOST_DISK: &str = "a lost disk";
const LOST_DISKS: &str = "two lost disks";
const FORCED: &str = "a forced layout";
const CONVERSION: &str = "a conversion";
const REENTRY: &str = "a former owner returns during the transition";
const THREE_LAYOUTS: &str = "three layouts";

fn exhaustive((script, description): Case, unique: impl Into<Option<usize>>) -> Size {
    Size::new(WorldConfig::Shares, script, description, unique)
}

fn large(case: Case, unique: usize) -> Size {
    Size { effort: Effort::Large, ..exhaustive(case, unique) }
}

fn walked(case: Case) -> Size {
    Size { search: Search::Biased { seed: 0, walks: 500 }, ..exhaustive(case, None) }
}

/// A mutant whose search finds a shortest counterexample.
fn mutant(flaw: Flaw, case: Case) -> Mutant {
    let size = Size { search: Search::Plain(1_000_000), ..exhaustive(case, None) };
    Mutant::rule(flaw, size)
}

pub(super) fn e1() -> Claim {
    let reclaimable = "2+1:ABC 2+1:DBC 2+1:DAC put put delete late parallel read drain";
    Claim {
        name: "E1",
        sentence: "With an erasure code or a witness, and unless a disk has lost data, every quorum of the oldest \
                   active layout has a copy or enough fragments of the blocks of every live version. A read that \
                   reaches such a quorum succeeds, even during a conversion.",
        source: "own",
        sizes: vec![
            exhaustive(READ, 5_656),
            exhaustive(WITNESS_READ, 781),
            exhaustive(("3+2:ABCDE has=ccc-- read", READ.1), 148_355),
            exhaustive(("2+1:ABC has=sss put", "a new reference to a coded block"), 7_060),
            exhaustive(COLLECTED, 37_063),
            exhaustive(ENABLED, 803),
            exhaustive(ENABLED_IN_WRITE, 64_084),
            exhaustive(("2+1:ABC 2+1:ABC has=cc-", "the owners and their shares stay"), 5_113),
            exhaustive(("copies:ABC copies:ABD 2+1:ABD has=c-c", THREE_LAYOUTS), 134_242),
            exhaustive(ENABLED_AND_MOVED, 6_621),
            exhaustive(DISABLED, 13_809),
            exhaustive(WITNESS_ADDED, 2_184),
            exhaustive(REPLACED, 1_546),
            exhaustive(("2+1:ABC 2+1:DBC has=cc-", REPLACED.1), 15_361),
            exhaustive(("2+1:ABC 2+1:DBC has=sss read", REPLACED.1), 101_218),
            exhaustive(("witness:ABC witness:DBC has=c-c", REPLACED.1), 3_725),
            exhaustive(("copies:ABC 2+1:ABC witness:ABC has=cc-", THREE_LAYOUTS), 24_090),
            exhaustive(("2+1:ABC 2+1:DBC 2+1:ABC has=sss", REENTRY), 52_257),
            exhaustive(("witness:ABC witness:DBC witness:ABC has=c-c", REENTRY), 118_088),
            exhaustive(("2+1:ABC 2+1:DBC 2+1:DAC-B has=sss drain", REENTRY), 20_725),
            walked(("2+1:ABC 2+1:DBC 2+1:ABC put put-copies delete late parallel read drain", REENTRY)),
            walked(OVERLAPPING),
            walked((reclaimable, THREE_LAYOUTS)),
            large(("2+1:ABC put put delete late", "two writes"), 1_827_212).took(65),
            large(("2+1:ABC 2+1:DBC put", REPLACED.1), 1_260_725).took(34),
        ],
        mutants: vec![
            mutant(Flaw::TrimOnMajority, READ),
            mutant(Flaw::CutUnsynced, READ),
            mutant(Flaw::TrimWithoutShare, READ),
            mutant(Flaw::ReadRacesWithTrim, READ),
            mutant(Flaw::ShareVotesAsCopy, WITNESS_READ),
            mutant(Flaw::TrimInTransition, ENABLED),
            mutant(Flaw::TrimIgnoresView, WITNESS_ADDED),
            mutant(Flaw::SyncIgnoresFragments, REPLACED),
            mutant(Flaw::FragmentsNotAwaited, REPLACED),
            mutant(Flaw::ReportedBlockNotAwaited, REPLACED),
            mutant(Flaw::RetireOnMajority, REPLACED),
            mutant(Flaw::SyncAcceptsAnyFragment, DISABLED),
            mutant(Flaw::SyncUnlocked, DISABLED),
            mutant(Flaw::DigestsHideChangedShare, DISABLED),
            mutant(Flaw::SyncSkippedForNewOwners, ENABLED_AND_MOVED),
            mutant(Flaw::SyncSkippedForNewShares, WITNESS_ADDED),
            mutant(Flaw::TrimIgnoresHashes, MISCOMPUTED),
            Mutant::rule(Flaw::CutWithoutReference, walked(COLLECTED)),
            Mutant::rule(Flaw::SharesInTransition, walked(ENABLED_IN_WRITE)),
            Mutant::rule(Flaw::RetireOnLaterSync, walked(OVERLAPPING)),
        ],
    }
}

pub(super) fn e2() -> Claim {
    let moving = "2+1:ABC 2+1:DBC copies:DEC put put-copies delete late parallel read drain";
    Claim {
        name: "E2",
        sentence: "If the bucket of a live version was never coded, each quorum of E1 has a full copy of its blocks, even \
                   if a coded bucket shares them.",
        source: "own",
        sizes: vec![
            exhaustive(SHARED, 1_856),
            exhaustive(("2+1:ABC has=sss put-copies delete", SHARED.1), 89_359),
            exhaustive(("witness:ABC 2+1:ABC put-copies", "a code replaces the witness"), 28_724),
            walked((moving, THREE_LAYOUTS)),
        ],
        mutants: vec![
            mutant(Flaw::TrimIgnoresBucket, SHARED),
            mutant(Flaw::TrimIgnoresNewReference, SHARED),
            mutant(Flaw::TrimUnlocked, SHARED),
            mutant(Flaw::SharesForCopiesBucket, SHARED),
        ],
    }
}

pub(super) fn e3() -> Claim {
    let faulty = "witness:ABC witness:DBC 2+1:DBC put put-copies delete late parallel faults=1 drain";
    let forced_in_transition = "2+1:ABC 2+1:DBC 2+1:DEC-B put put-copies delete late parallel read drain";
    let half_lost = "2+2:ABCD 2+2:EFCD-AB put put-copies delete late parallel read drain";
    Claim {
        name: "E3",
        sentence: "A live block survives the loss of any m owners with a code k+m, and of any one with a witness, also \
                   through a forced layout. A conversion does not destroy the only intact copy. If too few fragments \
                   survive, they are kept, even by a node that leaves the partition.",
        source: "own",
        sizes: vec![
            exhaustive(CORRUPT, 50),
            exhaustive(CORRUPT_AFTER_CUT, 76),
            exhaustive(MISCOMPUTED, 110),
            exhaustive(("2+1:ABC put faults=1 drain", LOST_DISK), 2_348),
            exhaustive(("witness:ABC put faults=1 drain", LOST_DISK), 382),
            exhaustive(("2+2:ABCD has=ccc- faults=2", LOST_DISKS), 5_762),
            exhaustive(("3+2:ABCDE has=ccsss faults=2", LOST_DISKS), 5_641),
            exhaustive(("4+2:ABCDEF has=csssss faults=2", LOST_DISKS), 8_937),
            exhaustive(("2+1:ABC 2+1:DBC has=css faults=1", LOST_DISK), 35_014),
            exhaustive(("witness:ABC witness:DBC has=c-c faults=1", LOST_DISK), 29_347),
            exhaustive(("2+1:ABC 2+1:DBC-A has=cc- drain", FORCED), 2_357),
            exhaustive(("witness:ABC witness:DBC-A has=c-c drain", FORCED), 1_446),
            exhaustive(("2+2:ABCD 2+2:EFCD-AB has=ccc- drain", FORCED), 18_960),
            exhaustive(("2+1:ABC 2+1:DEC-AB has=ccc drain", "too few survivors"), 2_725),
            exhaustive(LOST_AND_MOVED, 64_419),
            walked((faulty, LOST_DISK)),
            walked((forced_in_transition, FORCED)),
            walked((half_lost, FORCED)),
        ],
        mutants: vec![
            mutant(Flaw::CutUnverified, CORRUPT),
            mutant(Flaw::UnverifiedCopyReplacesShare, CORRUPT_AFTER_CUT),
            mutant(Flaw::LastFragmentsReleased, LOST_AND_MOVED),
        ],
    }
}

pub(super) fn e4() -> Claim {
    let recoded = "2+1:ABC 4+2:ABCDEF 3+2:GBCDE put put uncode delete late parallel full=AD drain";
    Claim {
        name: "E4",
        sentence: "Once faults stop and disks have space, background work can, from every state, finish the transitions, \
                   leave each owner with exactly its share or the copy that a bucket needs, and delete dead blocks. A lost \
                   block does not stall a transition.",
        source: "own",
        sizes: vec![
            exhaustive(DELETED, 5_532),
            exhaustive(("witness:ABC put delete late full=C drain", "a full witness"), 1_132),
            exhaustive(("2+1:ABC has=ccc full=ABC drain", "full disks"), 664),
            exhaustive(("copies:ABC 2+1:ABC has=cc- full=ABC drain", "full disks get a code"), 4_600),
            large(("2+2:ABCD copies:CD-AB 2+2:EFCD has=ssss drain", "the code returns after a force"), 532_920)
                .took(60),
            exhaustive(("2+1:ABC put uncode full=C drain", "the return to copies"), 2_732),
            exhaustive(("2+2:ABCD put drain", CONVERSION), 9_454),
            exhaustive(("3+2:ABCDE has=ccc-- drain", CONVERSION), 488),
            exhaustive(("4+2:ABCDEF has=cccc-- drain", CONVERSION), 1_536),
            exhaustive(("2+1:ABC 2+2:ABCD has=sss drain", "the code changes"), 7_091),
            walked((recoded, THREE_LAYOUTS)),
        ],
        mutants: vec![mutant(Flaw::DeleteKeepsFragments, DELETED)],
    }
}
