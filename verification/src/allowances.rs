//! The *allowances* of the checkers: outcomes that a check accepts, although the plain guarantee would reject them.
//!
//! An allowance can hide a bug, so a simulation counts each use, and a sweep names those that it never needed. If a
//! client can observe the outcome, the allowance names its exception in docs/concepts/consistency-and-durability.md.
//!
//! To add an allowance, declare it here, and call `Counters::allow` where the check excuses the outcome.

macro_rules! allowances {
    ($($name:ident: $sentence:literal $(=> $exception:ident)?,)*) => {
        /// An outcome that a check excuses.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Allowance {
            $(#[doc = $sentence] $name,)*
        }

        impl Allowance {
            /// All allowances.
            pub const ALL: &[Allowance] = &[$(Allowance::$name),*];

            /// Describes the outcome.
            pub fn sentence(self) -> &'static str {
                match self {
                    $(Allowance::$name => $sentence,)*
                }
            }

            /// The name under which a simulation counts it.
            pub fn counter(self) -> &'static str {
                match self {
                    $(Allowance::$name => concat!("allowed: ", $sentence),)*
                }
            }

            /// The bold words that start its exception in the manual, or `None` if no client can observe it.
            pub fn exception(self) -> Option<&'static str> {
                match self {
                    $(Allowance::$name => None$(.or(Some($exception)))?,)*
                }
            }
        }
    };
}

const FAILED_REQUEST: &str = "A request can fail although a majority is up";
const FAILED_WRITE: &str = "A failed write may have taken effect.";
const SLOW_DOWNLOAD: &str = "A download fails about ten minutes after its object is overwritten or deleted";
const LOCAL_READS: &str = "[Local reads](../use/read-modes.md) can be stale";
const LISTING: &str = "A listing is not a snapshot";
const CACHES: &str = "Bucket settings, permissions and access keys are cached";
const CLOCKS: &str = "Deadlines follow the nodes' clocks.";
const LATE_VERSION: &str = "The version of a failed PUT can appear later, below newer versions.";
const BEFORE_VERSIONING: &str = "A failed PUT from before versioning can take effect after versioning was enabled";
const REPLACED_SOURCE: &str = "Restoring the null version can return 404";
const PURGED_DELETION: &str = "A purged deletion is not reported";
const LOST_DATA: &str = "Faults beyond the tolerance lose data.";
const UNREADABLE_ROW: &str = "A listing shows a placeholder";
const RESTORED_SNAPSHOT: &str = "A restored snapshot can serve until it reaches a peer that has seen newer data";
const PAUSED_LIFECYCLE: &str = "A force can pause lifecycle rules";

allowances! {
    // Outcomes that a client can observe.
    FailedRequest: "a request failed, in a run with faults or racing clients" => FAILED_REQUEST,
    RetryWithoutFaults: "a request needed a retry while no fault was active" => FAILED_REQUEST,
    RacingWriteFailed: "a write of a busy key failed on a healthy cluster" => FAILED_REQUEST,
    StalledReplacement: "writes were not required to resume while a full owner of shares stalled a replacement"
        => FAILED_REQUEST,
    FailedWriteTookEffect: "a write with an unknown outcome took effect" => FAILED_WRITE,
    RetryIsSecondWrite: "a retry counted as another write" => FAILED_WRITE,
    DownloadOutlastedGrace: "a download failed a grace period after its version was removed" => SLOW_DOWNLOAD,
    StaleLocalRead: "the local reads of a key were not linearizable" => LOCAL_READS,
    OfflineReadOfUnchosenWrite: "an offline read returned a write that no quorum had to confirm" => LOCAL_READS,
    PageIsNoSnapshot: "a page of several keys was checked key by key" => LISTING,
    CachedPermission: "a request succeeded within a cache lifetime after a revocation" => CACHES,
    DeadlineByWrongClock: "a lock or an expiry was explained only by the error of a clock" => CLOCKS,
    SlowRecoveryFromSkew: "recovery was given more time after a clock error of many minutes" => CLOCKS,
    WriteAfterWrongDate: "a write failed because of a date that had been wrong, or a short deadline" => CLOCKS,
    LateVersion: "the version of a failed write appeared below a newer one" => LATE_VERSION,
    WriteFromBeforeVersioning: "a failed write became the null version after another version was written"
        => BEFORE_VERSIONING,
    ReplacedSourceMissing: "a restore reported the null version as missing, although there was one"
        => REPLACED_SOURCE,
    PurgedDeletion: "the history of a K2V item was explained only by a purged tombstone" => PURGED_DELETION,
    LostDataUnreadable: "a read failed after faults beyond the tolerance" => LOST_DATA,
    DisasterRevertedKey: "a read after a disaster could return any earlier value, or none" => LOST_DATA,
    LostLockKeptVersion: "a version whose lock was lost could not be deleted" => LOST_DATA,
    ListedPlaceholder: "a listing showed the placeholder of an unreadable row" => UNREADABLE_ROW,
    UnnoticedRestore: "a restored node served with unaware peers, so its data was not checked" => RESTORED_SNAPSHOT,
    PausedLifecycleRule: "a lifecycle rule was set again, because a force may have paused it" => PAUSED_LIFECYCLE,

    // What the checker of versions does not decide.
    RestoredTagsUnchecked: "a restored version could have any tags that its key ever had",
    NullExpiryUnchecked: "a null version under a lifecycle rule could expire at any time",

    // The status and the progress of the cluster.
    BriefOverstatement: "the status repeated a false statement for a few seconds",
    UnnoticedLoss: "a file that was lost silently counted as present for the status",
    ToleranceUnchecked: "the cluster did not stay healthy after the faults, so its tolerance was not checked",
    OutdatedRedundancyReport: "a report of full redundancy was not checked, because a newer layout existed",
    TransitionAwaitsOwner: "a transition to a layout with shares waited for a faulty owner",

    // The contents of the disks.
    StoppedNodeHoldsData: "a node that was down or could lose data counted as having a row or a block",
    MovedRowOnQuorum: "a row that a shard move had copied was required only on a quorum",
    SkippedSync: "an owner had not synced for a layout with shares that moved nothing",
    DropUnchecked: "a row was dropped under an unknown layout, so its new owners were not checked",
    DelayedConversion: "an owner kept more than its share of a block that had dead or many references",

    // Removals of data.
    RemovalDuringDisaster: "a node removed a last copy within a second of a disaster",
    RemovalBeforeNewVersion: "a node removed a block that only a version newer than its decision used",
    RemovalOnOldKnowledge: "an owner removed a file before it could know of a new layout or of a damaged share",
    RemovalForReplacedValue: "the last copy of a block was removed while an owner still had a replaced value",

    // Garbage that remains.
    RetainedAfterForce: "a former owner retained data after a forced layout",
    AbandonedMoveLeftRows: "the rows of an abandoned shard move remained",
    BlockOfUnreadableRow: "an unused block remained, because a row of its key or part was unreadable",
    BlockOfLostBucket: "an unused block remained, because a force had lost the row of its bucket",
    BlockOfAbsentPart: "an unused block remained, because its part or upload was absent beside a lost object",

    // Errors in the logs of the nodes.
    ErrorOfFullDisk: "a node logged an error in a run with a full disk",
    ErrorOfClosedStore: "a node logged a closed store in a run with a failed or damaged disk",
    ErrorOfCorruptRow: "a node logged a corrupt row in a run that damaged rows",
    ErrorOfLostRow: "a node logged a lost row in a run that destroyed every copy",
    ErrorOfDamagedBlock: "a node logged a corrupt or missing block in a run that damaged blocks",
    ErrorOfUndeliveredBlock: "a node logged a missing block in a run whose faults can interrupt its delivery",
    ErrorOfUnmountedDisk: "a node logged an unusable block directory in a run that unmounted one",
    ErrorOfWrongClock: "a node logged clock skew in a run with a wrong clock",
    ErrorOfOlderCopy: "a node logged an older copy of a data directory in a run that restored or damaged one",
    ErrorOfDelayedGreeting: "a node logged a peer as an older copy in a run whose links can delay a greeting",
    ErrorOfLostNode: "a node logged that it was declared lost in a run that forced a layout",
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const PAGE: &str = include_str!("../../docs/concepts/consistency-and-durability.md");

    #[test]
    fn every_observable_allowance_is_an_exception_in_the_manual() {
        let (_, exceptions) = PAGE.split_once("\n## Exceptions\n").unwrap();
        for allowance in Allowance::ALL {
            if let Some(exception) = allowance.exception() {
                let is_listed = exceptions.contains(&format!("\n- **{exception}**"));
                assert!(is_listed, "{allowance:?} needs the exception {exception:?}");
            }
        }
    }

    #[test]
    fn every_allowance_has_its_own_counter() {
        let counters = BTreeSet::from_iter(Allowance::ALL.iter().map(|allowance| allowance.counter()));
        assert_eq!(counters.len(), Allowance::ALL.len());
    }
}
