//! Which snapshots and files of a backup repository a prune may delete while backups run.
//!
//! The destination has no locks and no conditional writes, and a backup need not be allowed to delete. A *run* is one
//! backup. It writes data files under its own ID, and *records*, which list the data files that they use.
//!
//! | Run | Prune |
//! |---|---|
//! | 1. Reads its *bases*, the records whose files it reuses. | 1. Lists the data files. |
//! | 2. Writes a start record that lists those files. | 2. Cancels [superseded](Records::superseded) runs. |
//! | 3. Lists the records, and [confirms](Records::confirms) its bases. | 3. Deletes the snapshots that no rule [retains](retained), and [obsolete](Records::obsolete) records. |
//! | 4. Writes data files and checkpoints. | 4. Lists the records, and reads all [roots](Records::roots). |
//! | 5. Writes its snapshot. | 5. Deletes the listed files that are [garbage](Records::is_garbage). |
//!
//! Each side writes before it lists, so either the run finds its base deleted, or the prune finds the start record. A
//! crashed run cannot be distinguished from a slow one, so a cancellation is permanent and voids any later snapshot of
//! that run. A run that ends without a snapshot can record its end, after which its progress can be
//! [abandoned](Records::abandoned) in step 3.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::marker::PhantomData;

use crate::flaw::{Flaw, Rules, Sound};

/// The kind of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Announces a run, and reserves the files of its bases.
    Start,
    /// A numbered partial snapshot, from which a later run can resume.
    Checkpoint(u32),
    /// The result of a run.
    Snapshot,
    /// Voids all other records of its run. It is never deleted.
    Cancellation,
}

/// A listing of all records, each with the ID of its run. A run's ID exceeds all IDs that the run listed at its start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Records<Id, R = Sound>(BTreeSet<(Id, Kind)>, PhantomData<R>);

impl<Id: Ord, R> FromIterator<(Id, Kind)> for Records<Id, R> {
    fn from_iter<I: IntoIterator<Item = (Id, Kind)>>(records: I) -> Self {
        Records(records.into_iter().collect(), PhantomData)
    }
}

impl<Id: Copy + Ord, R: Rules> Records<Id, R> {
    /// The records that satisfy a condition, oldest first.
    pub fn select(&self, condition: impl Fn(Id, Kind) -> bool) -> Vec<(Id, Kind)> {
        let records = self.0.iter().copied();
        records.filter(|&(run, kind)| condition(run, kind)).collect()
    }

    fn has(&self, run: Id, kind: Kind) -> bool {
        self.0.contains(&(run, kind))
    }

    fn is_valid(&self, run: Id, kind: Kind) -> bool {
        self.has(run, kind) && !self.has(run, Kind::Cancellation)
    }

    /// Whether a run may still write a valid snapshot.
    pub fn is_unfinished(&self, run: Id) -> bool {
        self.is_valid(run, Kind::Start) && !self.has(run, Kind::Snapshot)
    }

    /// The runs whose snapshots can be restored, oldest first.
    pub fn snapshots(&self) -> Vec<Id> {
        let counts = |run| self.is_valid(run, Kind::Snapshot) || R::has_flaw(Flaw::CancelledBackupCounts);
        let snapshots = self.select(|run, kind| kind == Kind::Snapshot && counts(run));
        snapshots.into_iter().map(|(run, _)| run).collect()
    }

    /// The newest checkpoint, unless a snapshot is newer.
    pub fn checkpoint(&self) -> Option<(Id, Kind)> {
        let newest = self.select(|run, kind| kind != Kind::Start && self.is_valid(run, kind)).pop();
        newest.filter(|(_, kind)| *kind != Kind::Snapshot)
    }

    /// Whether a run may reuse the files of a base. The listing must follow the write of the run's start record.
    pub fn confirms(&self, (run, kind): (Id, Kind)) -> bool {
        self.is_valid(run, kind) || R::has_flaw(Flaw::BackupBaseUnconfirmed)
    }

    /// The unfinished runs that a prune may cancel, because a later run has a snapshot.
    pub fn superseded(&self) -> Vec<Id> {
        let newest = self.snapshots().pop();
        let is_older = |run| Some(run) < newest || R::has_flaw(Flaw::NewestBackupCancelled);
        let starts = self.select(|run, kind| kind == Kind::Start && self.is_unfinished(run) && is_older(run));
        starts.into_iter().map(|(run, _)| run).collect()
    }

    /// The records that can be deleted whatever the retention is.
    pub fn obsolete(&self) -> Vec<(Id, Kind)> {
        self.select(|run, kind| match kind {
            Kind::Start | Kind::Checkpoint(_) => !self.is_unfinished(run),
            Kind::Snapshot => !self.is_valid(run, kind),
            Kind::Cancellation => R::has_flaw(Flaw::BackupCancellationDeleted),
        })
    }

    /// The records that can be deleted to free the files of runs that have ended without a snapshot. This needs no
    /// cancellation, and so no free space, because such a run writes nothing more.
    pub fn abandoned(&self, has_ended: impl Fn(Id) -> bool) -> Vec<(Id, Kind)> {
        let has_ended = |run| has_ended(run) || R::has_flaw(Flaw::RunningBackupAbandoned);
        self.select(|run, kind| matches!(kind, Kind::Start | Kind::Checkpoint(_)) && has_ended(run))
    }

    /// The records whose files must be kept.
    pub fn roots(&self) -> Vec<(Id, Kind)> {
        let is_ignored = |kind| kind == Kind::Start && R::has_flaw(Flaw::ReusedBackupFilesPruned);
        self.select(|run, kind| self.is_valid(run, kind) && !is_ignored(kind))
    }

    /// Whether an unreadable root of the run `root` counts as using the files of the run `writer`. A run uses only its own
    /// files and those of its bases, which have lower IDs.
    pub fn may_use(root: Id, writer: Id) -> bool {
        writer <= root && !R::has_flaw(Flaw::UnreadableBackupIgnored)
    }

    /// Whether a data file of the run `writer` can be deleted. The file must have been listed before the records.
    pub fn is_garbage(&self, writer: Id, is_used_by_root: bool) -> bool {
        !is_used_by_root && (!self.is_unfinished(writer) || R::has_flaw(Flaw::NewBackupFilesPruned))
    }
}

/// A snapshot, as a retention rule sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Dated<Id, Period> {
    /// The ID of its run.
    pub id: Id,
    /// The day or the month in which its run started.
    pub period: Period,
    /// Whether its run could read everything.
    pub is_complete: bool,
    /// Whether it uses a file that is known to be missing or corrupt.
    pub is_damaged: bool,
}

/// The snapshots that a rule for `count` periods keeps. `snapshots` are in the order of their runs.
///
/// The rule keeps the last snapshot of each of the last periods that have one and, while there are fewer than `count`, also
/// the oldest snapshot. It selects three times: among all snapshots, among the complete ones, and among the undamaged
/// complete ones, so that no snapshot displaces a better one. The second selection is needed because snapshots share files:
/// one bad sector can damage all complete snapshots, which failed runs would then displace.
pub fn retained<R: Rules, Id: Copy + Ord, Period: Ord>(snapshots: &[Dated<Id, Period>], count: usize) -> BTreeSet<Id> {
    let mut kept = BTreeSet::new();
    for (admits_incomplete, admits_damaged) in [
        (true, true),
        (R::has_flaw(Flaw::IncompleteBackupDisplaces), true),
        (false, R::has_flaw(Flaw::DamagedBackupDisplaces)),
    ] {
        let is_candidate = |snapshot: &&Dated<Id, Period>| {
            (snapshot.is_complete || admits_incomplete) && (!snapshot.is_damaged || admits_damaged)
        };
        let mut periods = BTreeSet::new();
        for snapshot in snapshots.iter().rev().filter(is_candidate) {
            if periods.len() < count && periods.insert(&snapshot.period) {
                kept.insert(snapshot.id);
            }
        }
        if periods.len() < count && !R::has_flaw(Flaw::OldestBackupPruned) {
            kept.extend(snapshots.iter().find(is_candidate).map(|oldest| oldest.id));
        }
    }
    kept
}
