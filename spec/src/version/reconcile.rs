//! Reconciliation: deciding, from the snapshots of a quorum, how to make the rows of a key consistent.
//!
//! A window of a key is *consistent* on a quorum if its replicas hold the same rows under the same ballots, no row is
//! *pending* (proposed by a conditional PUT, but not live yet), and every replica reports that the key's current row
//! agrees with its version rows. The current row and the null version's row belong to every window. Otherwise, the
//! coordinator applies the repairs that [`plan`] returns and scans again. Every repair is an ordinary register
//! operation, so reconciliation needs no lock, and can be repeated, run concurrently or abandoned at any point.
//!
//! The [parent module](super) defines the rows. Version rows are repaired first, because they are the source of truth.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;

use super::message::Snapshot;
use super::row::{RowId, Version, VersionId, ballot_of, predecessor, version_in};
use super::window::{Listed, Window};
use crate::flaw::{Flaw, Rules};
use crate::register::{Accepted, Value};
use crate::stamp::Stamp;

/// The result of comparing the snapshots of a quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan<P> {
    /// The window is consistent, and has these versions.
    Consistent(Listed<P>),
    /// The key needs these repairs, in any order, and then another scan.
    Repair(Vec<Repair<P>>),
}

/// One step of reconciliation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Repair<P> {
    /// The replicas differ on this row. A linearizable read brings its value to a quorum.
    Read(RowId),
    /// The current row refers to this pending version. If a linearizable read of the current row still returns it, its
    /// proposal was chosen, and its row is made live.
    Confirm(Version<P>),
    /// This row is pending, and the current row has moved on. Unless the row has become live, it is replaced with a
    /// tombstone, so that its writer cannot acknowledge a version that readers have already missed.
    Abort {
        /// The pending version.
        id: VersionId,
        /// The highest known ballot, which the ballot of the abort must exceed.
        above: Stamp,
    },
    /// A proposed null version may have reached its row on a minority, or may still do so. Settling that row above this
    /// ballot decides whether the version exists.
    FenceNull(Stamp),
    /// The current row is not a copy of the newest live version, and is replaced by compare-and-swap.
    SetCurrent {
        /// The ballot that the current row must still have; zero if it must still be missing.
        expected: Stamp,
        /// The newest live version; `None` writes a tombstone.
        newest: Option<Version<P>>,
    },
    /// The current row needs a repair, but the window does not establish the newest live version. The search for it
    /// continues at or below this stamp, or starts at the newest row.
    Search(Option<Stamp>),
}

/// The newest value of one row among the snapshots, and whether all of them hold it.
struct Merged<'a, P> {
    newest: Option<&'a Accepted<Version<P>>>,
    is_unanimous: bool,
}

/// The rows that all snapshots of a quorum examined.
struct Comparison<'a, P> {
    snapshots: Vec<&'a Snapshot<P>>,
    window: Window,
    bound: Option<Stamp>,
    current: Merged<'a, P>,
    rows: BTreeMap<VersionId, Merged<'a, P>>,
}

/// Compares the snapshots that a quorum returned for `window`, as far as all of them examined it.
pub fn plan<P: Value, R: Rules>(snapshots: &[Snapshot<P>], window: Window) -> Plan<P> {
    plan_window::<P, R>(snapshots.iter().collect(), window)
}

/// As [`plan`], for snapshots that are not adjacent in memory.
pub(super) fn plan_window<P: Value, R: Rules>(snapshots: Vec<&Snapshot<P>>, window: Window) -> Plan<P> {
    Comparison::new(snapshots, window).plan::<R>(window.below.is_none())
}

/// As [`plan`], for a coordinator that needs only the current version and has found no live version above the window.
/// Rows below the newest live version are left as they are.
pub(super) fn plan_newest<P: Value, R: Rules>(snapshots: Vec<&Snapshot<P>>, window: Window) -> Plan<P> {
    let mut comparison = Comparison::new(snapshots, window);
    if let Some(stamp) = (comparison.newest_live()).and_then(|newest| (!newest.is_legacy()).then_some(newest.stamp)) {
        comparison.bound = Some(predecessor(stamp));
        (comparison.rows).retain(|id, _| *id == VersionId::Null || *id >= VersionId::Stamped(stamp));
    }
    comparison.plan::<R>(true)
}

impl<'a, P: Value> Comparison<'a, P> {
    fn new(snapshots: Vec<&'a Snapshot<P>>, window: Window) -> Self {
        let bound = snapshots.iter().filter_map(|snapshot| snapshot.bound).max();
        let ids: BTreeSet<VersionId> =
            snapshots.iter().flat_map(|snapshot| snapshot.versions.keys().copied()).collect();
        let examined = (ids.into_iter()).filter(|id| id.stamp().is_none_or(|stamp| window.covers(bound, stamp)));
        let rows = examined.map(|id| (id, merge(&snapshots, |snapshot| snapshot.versions.get(&id))));
        Comparison {
            window,
            bound,
            current: merge(&snapshots, |snapshot| snapshot.current.as_ref()),
            rows: rows.collect(),
            snapshots,
        }
    }

    /// Determines the repairs that the window needs. `is_top` is whether no live version is known above the window.
    fn plan<R: Rules>(&self, is_top: bool) -> Plan<P> {
        let repairs = self.row_repairs::<R>();
        if !repairs.is_empty() {
            return Plan::Repair(repairs);
        }
        let all_agree = self.snapshots.iter().all(|snapshot| snapshot.agrees);
        if (self.current.is_unanimous && all_agree) || R::has_flaw(Flaw::ScanIgnoresCurrentRow) {
            return Plan::Consistent(self.listed::<R>());
        }
        let newest = self.newest_live();
        let is_correct = match (newest, version_in(self.current.newest)) {
            (Some(newest), Some(copy)) => copy.is_copy_of::<R>(newest),
            (newest, copy) => newest.is_none() && copy.is_none(),
        };
        Plan::Repair(vec![if !is_top {
            Repair::Search(None)
        } else if newest.is_none() && self.bound.is_some() {
            Repair::Search(self.bound)
        } else if is_correct {
            Repair::Read(RowId::Current)
        } else {
            Repair::SetCurrent { expected: ballot_of(self.current.newest), newest: newest.cloned() }
        }])
    }

    fn row_repairs<R: Rules>(&self) -> Vec<Repair<P>> {
        let expected = ballot_of(self.current.newest);
        let referenced = version_in(self.current.newest);
        let is_referenced = |version: &Version<P>| referenced.is_some_and(|referenced| referenced.is_same(version));
        let mut repairs = Vec::new();
        for (&id, row) in &self.rows {
            match version_in(row.newest) {
                Some(version) if !version.is_live() && !is_referenced(version) => {
                    let above = expected.max(ballot_of(row.newest));
                    repairs
                        .extend((!R::has_flaw(Flaw::PendingVersionNotAborted)).then_some(Repair::Abort { id, above }));
                }
                _ if !row.is_unanimous => repairs.push(Repair::Read(RowId::Version(id))),
                Some(version) if !version.is_live() => repairs.push(Repair::Confirm(version.clone())),
                Some(_) | None => {}
            }
        }
        if referenced.is_some_and(|current| self.is_null_undecided::<R>(current)) {
            repairs.push(Repair::FenceNull(expected));
        }
        // A replica stores the current row and the version row together, so a missing row was deleted and purged.
        if R::has_flaw(Flaw::PurgedVersionRestored) {
            let missing = referenced.filter(|version| !self.rows.contains_key(&version.id));
            repairs.extend(missing.cloned().map(Repair::Confirm));
        }
        repairs
    }

    /// Whether a conditional PUT that is not ordered after `current` can still replace the null version.
    fn is_null_undecided<R: Rules>(&self, current: &Version<P>) -> bool {
        // A higher ballot supersedes every such PUT, so one fence suffices for each current version.
        if ballot_of(self.null()) >= current.stamp {
            return false;
        }
        match current.id {
            VersionId::Null => current.is_proposed_null() && !R::has_flaw(Flaw::ProposedNullNotFenced),
            // This version may have replaced a chosen proposal in the current row. The only trace of that proposal on
            // every quorum is the promise that preceded it.
            VersionId::Stamped(_) => {
                let is_promised = self.snapshots.iter().any(|snapshot| snapshot.has_null_promise());
                is_promised && !R::has_flaw(Flaw::OvertakenNullNotFenced)
            }
        }
    }

    fn null(&self) -> Option<&'a Accepted<Version<P>>> {
        self.rows.get(&VersionId::Null)?.newest
    }

    fn live(&self) -> impl Iterator<Item = &'a Version<P>> {
        let versions = self.rows.values().filter_map(|row| version_in(row.newest));
        versions.filter(|version| version.is_live())
    }

    /// The newest live version, unless a row that was not examined could hold a newer one.
    fn newest_live(&self) -> Option<&'a Version<P>> {
        let examined = self.live().filter(|version| Some(version.stamp) > self.bound);
        examined.max_by_key(|version| version.stamp)
    }

    fn listed<R: Rules>(&self) -> Listed<P> {
        let is_covered = |version: &&Version<P>| {
            self.window.covers(self.bound, version.stamp) || R::has_flaw(Flaw::NullVersionListedOutsideWindow)
        };
        let mut versions: Vec<Version<P>> = self.live().filter(is_covered).cloned().collect();
        versions.sort_by_key(|version| core::cmp::Reverse(version.stamp));
        let mut bound = self.bound;
        if R::has_flaw(Flaw::LongestSnapshotSetsBound) {
            bound = self.snapshots.iter().map(|snapshot| snapshot.bound).min().flatten();
        }
        Listed {
            versions,
            current: version_in(self.current.newest.or(self.null())).map(|current| current.stamp),
            bound,
        }
    }
}

fn merge<'a, P>(
    snapshots: &[&'a Snapshot<P>],
    row: impl Fn(&'a Snapshot<P>) -> Option<&'a Accepted<Version<P>>>,
) -> Merged<'a, P> {
    let newest = snapshots.iter().copied().filter_map(&row).max_by_key(|row| row.ballot);
    let is_unanimous = snapshots.iter().all(|&snapshot| ballot_of(row(snapshot)) == ballot_of(newest));
    Merged { newest, is_unanimous }
}
