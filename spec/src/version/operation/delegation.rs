//! *Reconciliation*, the repair of a versioned key's rows, in a number of round trips that does not depend on the
//! number of rows.
//!
//! An [`Operation`] on its own repairs one row at a time, and scans every tombstone above the newest live version. A
//! *delegating* operation leaves both to its driver, which can use several requests at once:
//!
//! - It hands out the repairs that a scan calls for as separate operations, which run concurrently.
//! - It lets the driver skip a run of tombstones. The search for the newest live version only guides the repair of the
//!   current row, which the replicas then verify, so a wrong skip costs time but cannot change a result.
//!
//! It also does not depend on repairing a particular replica, which may have promised a higher ballot or be unable to
//! write. Any quorum whose snapshots are consistent decides the result. If a read did not repair a row, the row is
//! *settled*: its value is accepted again under a new ballot.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;

use super::repair::{Scope, WINDOW_MAX};
use super::{Operation, Phase};
use crate::flaw::{Flaw, Rules};
use crate::quorum::{NodeId, Verdict, Vote};
use crate::register::Value;
use crate::stamp::Stamp;
use crate::version::command::{Command, Condition, Step};
use crate::version::message::Snapshot;
use crate::version::reconcile::{Plan, Repair};
use crate::version::row::{RowId, ballot_of};
use crate::version::window::Window;

/// The part that an operation has in reconciliation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Role<P> {
    /// It runs its own repairs.
    Standalone,
    /// Its driver runs the repairs.
    Delegating(Delegation<P>),
    /// It runs one repair of another operation, and finishes instead of scanning.
    Repairing(Box<Task<P>>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Delegation<P> {
    /// The repairs that the driver has not taken yet.
    tasks: Vec<Task<P>>,
    /// The rows that were read in order to repair them, each with its newest ballot at that time.
    read_rows: BTreeSet<(RowId, Stamp)>,
    /// Whether the search has moved to an older window that was not scanned yet.
    may_skip: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Task<P> {
    Repair(Repair<P>),
    /// Settle the row above this ballot, which overrides the promise that rejected its write-back.
    Settle(RowId, Stamp),
}

/// Whether some of a scan's snapshots form a consistent quorum.
pub(super) enum Subset {
    /// The snapshots of these replicas form one.
    Consistent(BTreeSet<NodeId>),
    /// They may form one once the outstanding replicas have responded.
    Undecided,
    /// They will never form one.
    Missing,
}

impl<P: Value, C: Condition<P>, R: Rules> Operation<P, C, R> {
    /// Makes the operation delegate its repairs. Before its driver sends a scan, it must run the operations from
    /// [`take_repairs`](Self::take_repairs), and it may call [`skip`](Self::skip).
    #[must_use]
    pub fn delegating(mut self) -> Self {
        self.role = Role::Delegating(Delegation { tasks: Vec::new(), read_rows: BTreeSet::new(), may_skip: false });
        self
    }

    /// The repairs that the next scan depends on. They must start under the view of this operation, and can run
    /// concurrently or be abandoned. Each finishes with [`Outcome::Completed`](crate::version::Outcome::Completed).
    pub fn take_repairs(&mut self) -> Vec<Self> {
        let Role::Delegating(delegation) = &mut self.role else {
            return Vec::new();
        };
        let operation = |task| Operation {
            role: Role::Repairing(Box::new(task)),
            ..Operation::new(Command::Reconcile, self.sets.clone(), self.op, u64::MAX)
        };
        delegation.tasks.drain(..).map(operation).collect()
    }

    /// If the next scan continues a search that has found only tombstones, the stamp below which it starts.
    pub fn skippable(&self) -> Option<Stamp> {
        match (&self.role, self.scope) {
            (Role::Delegating(delegation), Scope::Older(window, _)) if delegation.may_skip => window.below,
            _ => None,
        }
    }

    /// Replaces the next scan with one of the rows below `below`, because those above are tombstones. `is_end_of_run`
    /// is false if the skip stopped at some distance before a row on which the replicas differ.
    pub fn skip(&mut self, below: Stamp, is_end_of_run: bool) -> Step<P> {
        if let Scope::Older(window, _) = &mut self.scope {
            *window = Window {
                below: Some(window.below.map_or(below, |start| start.min(below))),
                limit: if is_end_of_run { window.limit } else { WINDOW_MAX },
            };
        }
        self.allow_skip(false);
        self.scan()
    }

    pub(super) fn allow_skip(&mut self, may_skip: bool) {
        if let Role::Delegating(delegation) = &mut self.role {
            delegation.may_skip = may_skip;
        }
    }

    /// Starts the repair that another operation has delegated.
    pub(super) fn start_task(&mut self, task: Task<P>) -> Step<P> {
        match task {
            Task::Settle(row, above) => self.settle(row, above),
            Task::Repair(repair) => {
                self.repairs = vec![repair];
                self.next_repair()
            }
        }
    }

    /// Starts or delegates the repairs that `snapshots` call for.
    pub(super) fn repair(&mut self, repairs: Vec<Repair<P>>, snapshots: &[Snapshot<P>]) -> Step<P> {
        let Role::Delegating(delegation) = &mut self.role else {
            self.repairs = repairs;
            return self.next_repair();
        };
        let task = |repair| {
            let Repair::Read(row) = repair else {
                return Task::Repair(repair);
            };
            let ballot_in = |snapshot: &Snapshot<P>| match row {
                RowId::Current => ballot_of(snapshot.current.as_ref()),
                RowId::Version(id) => ballot_of(snapshot.versions.get(&id)),
            };
            let ballot = snapshots.iter().map(ballot_in).max().unwrap_or_default();
            if delegation.read_rows.insert((row, ballot)) { Task::Repair(repair) } else { Task::Settle(row, ballot) }
        };
        delegation.tasks = repairs.into_iter().map(task).collect();
        self.scan()
    }

    /// Discards the repairs that the driver has not taken, because the view has changed.
    pub(super) fn discard_tasks(&mut self) {
        if let Role::Delegating(delegation) = &mut self.role {
            delegation.tasks.clear();
        }
    }

    /// Searches snapshots that are inconsistent as a whole for a consistent quorum. To use only that quorum is the same
    /// as if the other responses had been lost.
    pub(super) fn consistent_subset(&self) -> Subset {
        let (Role::Delegating(_), Phase::Scanning(snapshots)) = (&self.role, &self.phase) else {
            return Subset::Missing;
        };
        let is_consistent = |snapshots: Vec<&Snapshot<P>>| matches!(self.plan(snapshots), Plan::Consistent(_));
        let mut subset = Subset::Missing;
        for anchor in snapshots.values().filter(|anchor| anchor.agrees) {
            let matching = snapshots.iter().filter(|(_, other)| is_consistent(vec![anchor, *other]));
            let group: BTreeMap<NodeId, &Snapshot<P>> = matching.map(|(node, other)| (*node, other)).collect();
            let vote = |node| match (group.contains_key(&node), snapshots.contains_key(&node)) {
                (true, _) => Vote::Yes,
                (false, true) => Vote::No,
                (false, false) => Vote::Open,
            };
            let quorum_reduction = usize::from(R::has_flaw(Flaw::ConsistentMinorityDecides));
            match self.sets.verdict_short_of(quorum_reduction, vote) {
                Verdict::Reached if is_consistent(group.values().copied().collect()) => {
                    return Subset::Consistent(group.into_keys().collect());
                }
                Verdict::Pending if !group.is_empty() => subset = Subset::Undecided,
                Verdict::Reached | Verdict::Pending | Verdict::Impossible => {}
            }
        }
        subset
    }
}
