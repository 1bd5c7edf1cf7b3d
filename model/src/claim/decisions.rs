//! The claims about decisions that are built on linearizable rows. The modules of [`crate::worlds::decisions`] explain the
//! scripts.

use trellis_spec::flaw::Flaw;

use super::holds::{race, race_mutant};
use super::{Claim, Mutant, Size, WorldConfig};
use crate::parts::size::large;
use crate::search::check::Search;
use crate::worlds::decisions::Topic;

pub(super) fn lifecycle() -> Claim {
    let size = |script, states| size(Topic::Lifecycle, script, states);
    let mutant = |flaw, script| mutant(flaw, Topic::Lifecycle, script);
    Claim {
        name: "lifecycle",
        sentence: "A lifecycle rule never deletes a version while it is current, even if clients delete all newer \
                   versions concurrently, unless it is a delete marker that hides nothing. It adds a delete marker only \
                   above the object that has expired, and keeps the noncurrent versions that it retains.",
        source: "own",
        sizes: vec![
            size("om:EEDW", 3_027),
            size("ooo:EDD", 468),
            size("loo:eDD", 442),
            size("on:ENDD", 7_475),
            size("oo:CCEW", 681),
            size("ooomoo:K", 6),
            size("oomm:K", 4),
            large(size("ooo:EeDD", 150_571)),
            large(size("onm:ENWDD", 78_532)),
        ],
        mutants: vec![
            mutant(Flaw::ExpiryWithoutPin, "om:ED"),
            mutant(Flaw::ExpiryIgnoresRevision, "om:ED"),
            mutant(Flaw::PinNotPassedOn, "om:ED"),
            mutant(Flaw::PinPrecedesListing, "ooo:eD"),
            mutant(Flaw::MissingVersionTakesPin, "ooo:EDD"),
            mutant(Flaw::RepinnedVersionDeleted, "oo:EED"),
            mutant(Flaw::ReplacedNullLosesPin, "on:END"),
            mutant(Flaw::ExpiryIgnoresObject, "o:CW"),
            mutant(Flaw::NoncurrentAgeFromCreation, "ooomoo:K"),
            mutant(Flaw::MarkersDisplaceVersions, "oomm:K"),
            mutant(Flaw::MarkerRemovedAboveVersions, "om:K"),
        ],
    }
}

pub(super) fn emptiness() -> Claim {
    let mutant = |flaw, script| mutant(flaw, Topic::Emptiness, script);
    Claim {
        name: "emptiness",
        sentence: "A deleted bucket has no acknowledged object, version or K2V item, even if it got its first version or \
                   item during the deletion, and no read succeeds in it. No acknowledged object is discarded.",
        source: "own",
        sizes: vec![size(Topic::Emptiness, "XOVIRG", 252)],
        mutants: vec![
            mutant(Flaw::DeletionSkipsVersions, "XV"),
            mutant(Flaw::DeletionSkipsItems, "XI"),
            mutant(Flaw::UncheckedPartitionEmpty, "XI"),
            mutant(Flaw::BucketChangedDuringDeletion, "XVI"),
            mutant(Flaw::ClosedGateReadTrusted, "XR"),
            mutant(Flaw::DiscardsDuringDeletion, "XOG"),
        ],
    }
}

pub(super) fn uploads() -> Claim {
    let completion = |flaw, script| mutant(flaw, Topic::Completion, script);
    let idle = |flaw| mutant(flaw, Topic::IdleUpload, "TPX");
    Claim {
        name: "uploads",
        sentence: "An aborted upload has no object, and the parts of an existing object are not collected. An \
                   acknowledged completion has the parts that it listed, and no unconditional completion writes the \
                   object after it. Each request to complete an upload writes the object at most once. A part replaces \
                   those that were acknowledged before it started. An upload expires only after the idle period, and \
                   while no part is in flight.",
        source: "own",
        sizes: vec![
            size(Topic::Completion, "AaXGP", 649),
            size(Topic::Completion, "ACXGPD", 3_370),
            size(Topic::Completion, "aBCXGP", 836),
            size(Topic::Completion, "AaEXGP", 2_116),
            size(Topic::Completion, "AaEFXGP", 6_567),
            size(Topic::Completion, "RAXGP", 975),
            size(Topic::Completion, "RaEXGP", 3_596),
            race("Ca|Wb", 35_898),
            race("OX:Ca|Wb", 6_710),
            race("O:Ca|Wb|H", 72_390),
            size(Topic::IdleUpload, "TPX", 9_815),
            size(Topic::Parts, "PPP", 99),
            large(size(Topic::Completion, "AaBCEXGPD", 113_942)),
            large(race("X:Ca|Cb", 342_666)),
            large(size(Topic::IdleUpload, "TPPX", 339_573)),
        ],
        mutants: vec![
            completion(Flaw::CompletionIgnoresParts, "AB"),
            completion(Flaw::TakeoverBelowClaim, "AaP"),
            completion(Flaw::ClaimKeepsDeadline, "AaX"),
            completion(Flaw::RejectedTakeoverReopens, "ACXP"),
            completion(Flaw::AbortWithoutFence, "AX"),
            completion(Flaw::WrittenUploadAborted, "AX"),
            completion(Flaw::UploadLogUnchecked, "AEG"),
            completion(Flaw::UploadObjectRowUnchecked, "AaEX"),
            completion(Flaw::OneProofCoversUpload, "AaEXG"),
            completion(Flaw::LostUploadUnversioned, "AEFG"),
            completion(Flaw::LostUploadUnfenced, "AFG"),
            race_mutant(Flaw::UnknownCompletionRenewed, "OX:Ca|Wb"),
            Mutant::named(
                "renewed-completion-writes-twice",
                "A request that may have written the object does not claim the upload again.",
                Flaw::UnknownCompletionRenewed,
                completion(Flaw::UnknownCompletionRenewed, "R").size,
            ),
            mutant(Flaw::PartsOrderedById, Topic::Parts, "PP"),
            idle(Flaw::PartDoesNotRenewUpload),
            idle(Flaw::IdleExpiryIgnoresParts),
            idle(Flaw::IdleExpiryIgnoresPartsInFlight),
            idle(Flaw::IdleExpiryIgnoresSkew),
        ],
    }
}

pub(super) fn unused_parts() -> Claim {
    let mutant = |flaw, script| mutant(flaw, Topic::UnusedParts, script);
    Claim {
        name: "unused-parts",
        sentence: "A part is collected before its object only if no stored object lists it and none ever will, even if a \
                   forced layout reopens the upload or loses its manifest.",
        source: "own",
        sizes: vec![size(Topic::UnusedParts, "u:ABBGF", 539)],
        mutants: vec![
            mutant(Flaw::ClaimedPartsTakenForFinal, "u:ABG"),
            mutant(Flaw::MissingPageListsNoParts, "u:AGF"),
            mutant(Flaw::OtherManifestIgnored, "u:ABGF"),
        ],
    }
}

pub(super) fn unreferenced() -> Claim {
    let mutant = |flaw, script| mutant(flaw, Topic::Unreferenced, script);
    Claim {
        name: "unreferenced",
        sentence: "A block whose reference a forced layout has lost is not deleted while a majority has an intact row that \
                   uses it. A file without any reference is not removed while any replica has such a row, even a corrupt one, \
                   nor unless a layout was forced.",
        source: "own",
        sizes: vec![
            size(Topic::Unreferenced, "u:S", 38),
            size(Topic::Unreferenced, "ul:SRX", 24_890),
            size(Topic::Unreferenced, "us:SRX", 11_421),
            size(Topic::Unreferenced, "ud:SRG", 3_452),
            size(Topic::Unreferenced, "uo:S", 38),
        ],
        mutants: vec![
            mutant(Flaw::QuorumProvesUnused, "us:S"),
            mutant(Flaw::UnreadableRowUsesNoBlock, "us:SX"),
            mutant(Flaw::ScrubRemovesFiles, "uo:S"),
            mutant(Flaw::RelocationUnnoticed, "us:SR"),
            mutant(Flaw::DeletesBeforeReferencesRestored, "ud:G"),
        ],
    }
}

pub(super) fn grace() -> Claim {
    let mutant = |flaw, script| mutant(flaw, Topic::Grace, script);
    Claim {
        name: "grace",
        sentence: "Blocks and manifest pages outlive the last version that uses them by the grace period, even if the \
                   clock of a single node jumps by years. A local read returns no object whose blocks can have been \
                   deleted.",
        source: "own",
        sizes: vec![
            size(Topic::Grace, "1:VSTR", 15_605),
            size(Topic::Grace, "2:SSTR", 4_285),
            size(Topic::JumpedClock, "j:TJRG", 11_923),
        ],
        mutants: vec![
            mutant(Flaw::DependentRowWithoutGrace, "1:VST"),
            mutant(Flaw::ReadableAgainIgnored, "1:VST"),
            mutant(Flaw::SharedBlockGraceIgnored, "1:SST"),
            mutant(Flaw::EvictedGraceIgnored, "2:SST"),
            mutant(Flaw::StaleReadIgnoresShortGrace, "1:SST"),
            self::mutant(Flaw::JumpEndsGrace, Topic::JumpedClock, "j:JG"),
        ],
    }
}

pub(super) fn read_modes() -> Claim {
    let flaws = [
        Flaw::OfflineWithQuorum,
        Flaw::OfflineLimitOnline,
        Flaw::SessionUsesOfflineLimit,
        Flaw::DeletableObjectUnbounded,
        Flaw::ForeignTokenCompared,
    ];
    Claim {
        name: "read-modes",
        sentence: "A local read exceeds the staleness bound of its bucket only without a quorum, up to the offline limit, \
                   and never in a session. A session read is no older than its token, even if that is of another row.",
        source: "own",
        sizes: vec![size(Topic::ReadModes, "TWSUR", 614)],
        mutants: flaws.map(|flaw| mutant(flaw, Topic::ReadModes, "TWSUR")).into(),
    }
}

pub(super) fn version_pages() -> Claim {
    let mutant = |name, guard, flaw| Mutant::named(name, guard, flaw, nearest(Topic::Pages, "WwDL"));
    Claim {
        name: "version-pages",
        sentence: "A page across the keys of a versioned bucket reflects every acknowledged write and deletion of each \
                   key that it resolves without reading the key.",
        source: "own",
        sizes: vec![size(Topic::Pages, "WWwDL", 352)],
        mutants: vec![
            mutant(
                "page-ignores-disagreement",
                "a key whose current row disagrees with its versions on any replica is read again",
                Flaw::DeletedVersionUnreported,
            ),
            mutant(
                "version-page-beyond-bound",
                "a page of a versioned bucket ends where the shortest page of the quorum ends",
                Flaw::MergeBeyondBound,
            ),
        ],
    }
}

pub(super) fn lost_values() -> Claim {
    let flaws = [Flaw::IntactValueNotAwaited, Flaw::LostValueLeftOut, Flaw::UnknownValueLeftOut];
    Claim {
        name: "lost-values",
        sentence: "A new owner finishes its sync without the content of an acknowledged K2V value only if no remaining \
                   node has an intact copy, and never treats the value as absent. It waits for no other node. A \
                   rebuilt item keeps its corrupt values too.",
        source: "own",
        sizes: vec![size(Topic::LostValues, "WCSR", 43)],
        mutants: flaws.map(|flaw| mutant(flaw, Topic::LostValues, "WCSR")).into(),
    }
}

pub(super) fn caches() -> Claim {
    let mutant = |flaw, script| mutant(flaw, Topic::Caches, script);
    Claim {
        name: "caches",
        sentence: "No response rests on a permission that was revoked a cache lifetime before its request started, or that \
                   the same node had revoked before, even if the request has used an expired entry.",
        source: "own",
        sizes: vec![size(Topic::Caches, "c:TXRRRV", 12_776), size(Topic::Caches, "c:TERRV", 1_485)],
        mutants: vec![
            mutant(Flaw::RespondsBeforeConfirmation, "c:TXRV"),
            mutant(Flaw::ChangedRowsConfirmValue, "c:TXRV"),
            mutant(Flaw::RenewedFromEndOfReads, "c:TXRRV"),
            mutant(Flaw::OldRevalidationJoined, "c:TXRRV"),
        ],
    }
}

pub(super) fn full_items() -> Claim {
    let flaws = [Flaw::PartialPageMergesVector, Flaw::OmittedItemTakenForDeleted];
    Claim {
        name: "full-items",
        sentence: "A replica without free space imports the deletions of K2V items, but no content. It removes a value \
                   only if it stores the replacement, and can still import every value that it has skipped.",
        source: "own",
        sizes: vec![Size { about: "a full replica", ..size(Topic::FullItems, "f:WWWDI", 3_497) }],
        mutants: flaws.map(|flaw| mutant(flaw, Topic::FullItems, "f:WDI")).into(),
    }
}

pub(super) fn page_settling() -> Claim {
    let about = "concurrent rows";
    let size = |script, states| Size { about, ..size(Topic::PageSettling, script, states) };
    let mutant = |flaw, script| {
        let size = nearest(Topic::PageSettling, script);
        Mutant::rule(flaw, Size { about, ..size })
    };
    Claim {
        name: "page-settling",
        sentence: "A new owner that settles the rows of a page concurrently, and may abandon any of them, announces that it \
                   is synced only when it has every acknowledged value, under a ballot above the promises of its sources.",
        source: "own",
        sizes: vec![
            size("s3p:SRMC", 20_156),
            size("s3w:SRMC", 25_312),
            size("s2pw:SRM", 64_810),
            large(size("s2pw:SRMC", 523_371)),
        ],
        mutants: vec![
            mutant(Flaw::UnreportedRowSettled, "s2pw:SRM"),
            mutant(Flaw::RowSettledBelowPromise, "s3p:SRM"),
            mutant(Flaw::RowSyncAnnounced, "s2pw:SRM"),
        ],
    }
}

pub(super) fn handover() -> Claim {
    let size = |topic, script, states| Size { about: "a former owner", ..size(topic, script, states) };
    let mutant = |flaw, script| mutant(flaw, Topic::Handover, script);
    Claim {
        name: "handover",
        sentence: "A former owner never removes the last intact copy of a block, or of an inline body that a quorum \
                   can name. It keeps a row whose metadata the owners have lost, and no node collects that row's blocks. \
                   It removes a row or a block once the owners need nothing.",
        source: "own",
        sizes: vec![size(Topic::Handover, "h:WCHGB", 8_756), size(Topic::Handover, "hl:WCH", 892)],
        mutants: vec![
            mutant(Flaw::BlocksDroppedOnAnnouncement, "h:B"),
            mutant(Flaw::RowsDroppedOnAnnouncement, "h:CH"),
            mutant(Flaw::LostBodyTakenForReplaced, "h:WCH"),
            mutant(Flaw::PlaceholderTakenForReplacement, "h:CH"),
            mutant(Flaw::MixedEvidenceTrusted, "hl:WCH"),
            mutant(Flaw::PlaceholderProvesDead, "h:CG"),
        ],
    }
}

pub(super) fn cleanup() -> Claim {
    Claim {
        name: "cleanup",
        sentence: "No sequence of layouts makes a node delete or abandon the rows that an active layout needs. A row \
                   without an object is settled or purged without losing a promise, and a corrupt body is restored only \
                   from the same value.",
        source: "own",
        sizes: vec![size(Topic::Tenures, "PSDF", 860), size(Topic::Upkeep, "WWDPCOG", 545)],
        mutants: vec![
            Mutant::named(
                "candidate-readmits-early",
                "a layout is not elected if a node rejoins while a layout from before it left is active",
                Flaw::ReadmitsAfterGap,
                nearest(Topic::Tenures, "PSD"),
            ),
            Mutant::named(
                "obsolete-before-retirement",
                "the rows of a former owner are obsolete only when its layout is retired",
                Flaw::DropsUnretired,
                nearest(Topic::Tenures, "PSD"),
            ),
            Mutant::named(
                "purge-loses-promise",
                "a tombstone below a promise is settled before it is purged",
                Flaw::PromiseForgotten,
                nearest(Topic::Upkeep, "DPG"),
            ),
        ],
    }
}

pub(super) fn healing() -> Claim {
    use Topic::{HealingGuards, HealingTimers};
    Claim {
        name: "healing",
        sentence: "An automatic layout leaves out only nodes that a majority has missed for a full period and that no \
                   reachable node sees. It is not forced, keeps the replication factor, the quorums and the zones of every \
                   partition, and overfills no node. It waits during holds, migrations, site outages and mass failures, \
                   and readmits no revoked or flapping node.",
        source: "own",
        sizes: vec![
            size(HealingTimers, "TLMEE", 2_774),
            size(HealingTimers, "TLRE", 5_718),
            size(HealingTimers, "e:TLME", 808),
            size(HealingTimers, "a:TLlPVE", 24_740),
            size(HealingGuards, "abcd:FUDGCE", 1_268),
            size(HealingGuards, "abcdE:FUWE", 1_067),
            size(HealingGuards, "aabc:FGE", 52),
            size(HealingGuards, "aabbccdd:FE", 270),
            size(HealingGuards, "aaaabbcc:FE", 276),
            size(HealingGuards, "abcdefgh:FE", 272),
            large(size(HealingTimers, "TLlPSHE", 54_800)),
        ],
        mutants: vec![
            mutant(Flaw::HealingWithoutAgreement, HealingTimers, "TlLE"),
            mutant(Flaw::HealingIgnoresWitness, HealingTimers, "TlE"),
            mutant(Flaw::HealingTimersLostOnRestart, HealingTimers, "TR"),
            mutant(Flaw::HealingCountsInMinority, HealingTimers, "TPE"),
            mutant(Flaw::HealingCountsSuspension, HealingTimers, "TSE"),
            mutant(Flaw::HealingTimerNotReset, HealingTimers, "TLE"),
            mutant(Flaw::HealingResetNotPersisted, HealingTimers, "TLRE"),
            mutant(Flaw::HealingDuringMigration, HealingGuards, "abcde:FWE"),
            mutant(Flaw::HealingBeforeReconciliation, HealingGuards, "abcd:FWE"),
            mutant(Flaw::HealingTwicePerPeriod, HealingTimers, "e:TME"),
            mutant(Flaw::ReadmissionWithoutPeriod, HealingTimers, "a:TLE"),
            mutant(Flaw::FlappingNodeReadmitted, HealingTimers, "TLME"),
            mutant(Flaw::RevokedNodeReadmitted, HealingTimers, "a:TLVE"),
            mutant(Flaw::HealingNarrowsZones, HealingGuards, "aabc:FE"),
            mutant(Flaw::HealingDuringSiteOutage, HealingGuards, "aabbccdd:FE"),
            mutant(Flaw::HealingDuringMassFailure, HealingGuards, "aaaabbcc:FE"),
            mutant(Flaw::HealingWithoutQuorum, HealingGuards, "abcdefgh:FE"),
            mutant(Flaw::HealingOntoUnhealthyNode, HealingGuards, "abcd:FUE"),
            mutant(Flaw::HealingIgnoresUncounted, HealingGuards, "abcd:FGCE"),
            mutant(Flaw::HealingIgnoresCapacity, HealingGuards, "abcd:FGE"),
            mutant(Flaw::HealingIgnoresDiskSpace, HealingGuards, "abcd:FGDE"),
            mutant(Flaw::HealingIgnoresHold, HealingTimers, "THE"),
        ],
    }
}

pub(super) fn lost_rows() -> Claim {
    let size = |script, states| size(Topic::LostRows, script, states);
    let mutant = |flaw, script| mutant(flaw, Topic::LostRows, script);
    Claim {
        name: "lost-rows",
        sentence: "An acknowledged row is never read or listed as absent or older, unless a layout is forced, however \
                   many of its replicas are corrupt. A value is declared lost only if no remaining replica has an \
                   intact copy. The row can then be settled, unless that would expose or replace another replica's \
                   value. No older write succeeds behind a placeholder, and a removed replica keeps its row behind \
                   one.",
        source: "own",
        sizes: vec![
            size("2xx:WXLSR", 344),
            size("xxx:WXLSR", 6_304),
            size("rxx:WXLSR", 3_375),
            size("rfxx:WXLSR", 5_822),
        ],
        mutants: vec![
            mutant(Flaw::LostBeforeAllReplied, "x:WXL"),
            mutant(Flaw::LostDespiteQuorum, "x:WXL"),
            mutant(Flaw::LostDespiteCopy, "rx:WXL"),
            mutant(Flaw::LostRowReverts, "rx:WXLR"),
            mutant(Flaw::CorruptRowNotListed, "x:WXR"),
            mutant(Flaw::UnreadableRowOmitted, "x:WXR"),
            mutant(Flaw::UnconfirmedVersionListed, "x:WXR"),
            mutant(Flaw::UnstoredPromiseTrusted, "rx:WXR"),
            mutant(Flaw::CorruptPromiseForgotten, "xxx:WXR"),
            mutant(Flaw::LossDiscardsPromise, "xxx:WXR"),
            mutant(Flaw::AbstentionTakenForLoss, "rfxx:WXL"),
            mutant(Flaw::PlaceholderReplacesValue, "rxx:WXLS"),
            mutant(Flaw::PlaceholderCountsAsIntact, "xxx:WXR"),
            mutant(Flaw::VersionTakenForDerivedRow, "rx:WXLR"),
        ],
    }
}

pub(super) fn size(topic: Topic, script: &'static str, states: usize) -> Size {
    let description = match topic {
        Topic::Lifecycle => "lifecycle rules",
        Topic::Emptiness => "versions and items",
        Topic::Completion | Topic::UnusedParts => "completion",
        Topic::IdleUpload => "idle upload",
        Topic::Parts => "one part number",
        Topic::Grace | Topic::Unreferenced | Topic::JumpedClock => "shared blocks",
        Topic::ReadModes | Topic::Caches => "one site",
        Topic::Pages => "two keys",
        Topic::Tenures | Topic::Handover | Topic::PageSettling => "four layouts",
        Topic::Upkeep => "one row",
        Topic::MarkedBlock => "one block",
        Topic::LostValues | Topic::FullItems | Topic::Markers => "one value",
        Topic::HealingTimers => "timing",
        Topic::HealingGuards => "placement",
        Topic::Resumed | Topic::Adoptions => "a snapshot includes memory",
        Topic::LostRows => "corrupt replicas",
        Topic::Backup | Topic::Retention => "one repository",
    };
    Size::new(WorldConfig::Decision(topic), script, description, states)
}

/// A breadth-first search, which finds the shortest counterexample.
pub(super) fn nearest(topic: Topic, script: &'static str) -> Size {
    Size { search: Search::Nearest(1_000_000), unique: None, ..size(topic, script, 0) }
}

pub(super) fn mutant(flaw: Flaw, topic: Topic, script: &'static str) -> Mutant {
    Mutant::rule(flaw, nearest(topic, script))
}
