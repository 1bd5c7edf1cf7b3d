//! Scans of a [window](Window) of a key's versions, and the [repairs](Repair) that they call for. The
//! [protocol](crate::version) defines the *current row*.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::delegation::{Role, Subset};
use super::read::ReadGoal;
use super::{Operation, Phase};
use crate::flaw::{Flaw, Rules};
use crate::quorum::NodeId;
use crate::register::{Audience, Fetch, Value};
use crate::stamp::Stamp;
use crate::version::change::UpdateKind;
use crate::version::command::{Command, Condition, Outcome, Step};
use crate::version::message::{Request, Snapshot};
use crate::version::reconcile::{Plan, Repair, plan_newest, plan_window};
use crate::version::row::{RowId, State, Version, VersionId, ballot_of, version_in};
use crate::version::window::{Listed, Window};

/// The factor by which the search for the newest live version grows its window, and the limit of that growth.
const WINDOW_GROWTH: u32 = 8;
pub(super) const WINDOW_MAX: u32 = 1000;

/// The rows that a scan requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Scope {
    /// The window of a listing, or for any other command the newest rows.
    Initial,
    /// The newest rows, because a listing needs the current row to be repaired.
    Newest,
    /// This window. No row above it held a live version while the current row had this ballot.
    Older(Window, Stamp),
}

impl<P: Value, C: Condition<P>, R: Rules> Operation<P, C, R> {
    pub(super) fn scan(&mut self) -> Step<P> {
        if matches!(self.role, Role::Repairing(_)) {
            return Step::Done(Outcome::Completed);
        }
        self.enter(Phase::Scanning(BTreeMap::new()));
        self.start_round(0);
        Step::Send { round: self.round, audience: Audience::All, request: Request::Scan(self.window()) }
    }

    /// The window of the command, if it is the subject of the next scan.
    fn listing_window(&self) -> Option<Window> {
        match (&self.command, self.scope) {
            (Command::List(window), Scope::Initial) => Some(*window),
            _ => None,
        }
    }

    fn window(&self) -> Window {
        match self.scope {
            Scope::Older(window, _) => window,
            Scope::Initial | Scope::Newest => self.listing_window().unwrap_or(Window::newest(self.first_window)),
        }
    }

    pub(super) fn on_snapshot(&mut self, from: NodeId, snapshot: Snapshot<P>) -> Step<P> {
        let Phase::Scanning(snapshots) = &mut self.phase else {
            return Step::Wait;
        };
        snapshots.entry(from).or_insert(snapshot);
        self.compare_snapshots(false)
    }

    pub(super) fn plan(&self, snapshots: Vec<&Snapshot<P>>) -> Plan<P> {
        match self.listing_window() {
            Some(window) => plan_window::<P, R>(snapshots, window),
            None => plan_newest::<P, R>(snapshots, self.window()),
        }
    }

    /// Continues a scan once a quorum has responded. Until the straggler timeout, it waits for further replicas if they
    /// could make repairs unnecessary.
    pub(super) fn compare_snapshots(&mut self, has_timed_out: bool) -> Step<P> {
        let Phase::Scanning(snapshots) = &self.phase else {
            return Step::Wait;
        };
        let is_counted = |node| snapshots.contains_key(&node);
        if !self.sets.has_quorum(is_counted) {
            return Step::Wait;
        }
        let plan = self.plan(snapshots.values().collect());
        let subset = match plan {
            Plan::Consistent(_) => Subset::Missing,
            Plan::Repair(_) => self.consistent_subset(),
        };
        if matches!(subset, Subset::Undecided) && !has_timed_out {
            return Step::Wait;
        }
        let Phase::Scanning(snapshots) = &mut self.phase else {
            return Step::Wait;
        };
        let mut snapshots = core::mem::take(snapshots);
        let plan = match subset {
            Subset::Consistent(nodes) => {
                snapshots.retain(|node, _| nodes.contains(node));
                self.plan(snapshots.values().collect())
            }
            Subset::Undecided | Subset::Missing => plan,
        };
        self.follow(plan, &snapshots.into_values().collect::<Vec<_>>())
    }

    fn follow(&mut self, plan: Plan<P>, snapshots: &[Snapshot<P>]) -> Step<P> {
        let ballots = snapshots.iter().map(|snapshot| ballot_of(snapshot.current.as_ref()));
        let current = ballots.max().unwrap_or_default();
        self.allow_skip(false);
        match plan {
            Plan::Consistent(listed) => self.on_consistent(listed, &snapshots[0]),
            Plan::Repair(_) if matches!(self.scope, Scope::Older(_, scanned_ballot) if scanned_ballot != current) => {
                self.search(None, current)
            }
            Plan::Repair(repairs) => {
                if let [Repair::Search(bound)] = repairs[..] {
                    return self.search(bound, current);
                }
                // After a repair of the current row, any disagreement that remains can stem from a newer row.
                if let [Repair::Read(RowId::Current) | Repair::SetCurrent { .. }] = repairs[..] {
                    self.scope = Scope::Initial;
                }
                self.repair(repairs, snapshots)
            }
        }
    }

    /// Searches for the newest live version at or below `bound`, or among the newest rows.
    fn search(&mut self, bound: Option<Stamp>, current: Stamp) -> Step<P> {
        let limit = self.window().limit.saturating_mul(WINDOW_GROWTH).min(WINDOW_MAX);
        self.scope = bound.map_or(Scope::Newest, |bound| Scope::Older(Window::at_or_below(bound, limit), current));
        self.allow_skip(true);
        self.scan()
    }

    pub(super) fn next_repair(&mut self) -> Step<P> {
        match self.repairs.pop() {
            None | Some(Repair::Search(_)) => self.scan(),
            Some(Repair::FenceNull(above)) => self.settle(RowId::Version(VersionId::Null), above),
            Some(Repair::Read(row)) => self.read(row, Fetch::Full, ReadGoal::Repair),
            Some(Repair::Confirm(version)) => self.read(RowId::Current, Fetch::Full, ReadGoal::Confirm(version)),
            Some(Repair::Abort { id, above }) => self.update_above(above, RowId::Version(id), UpdateKind::Abort),
            Some(Repair::SetCurrent { expected, newest }) => match newest {
                Some(head) if !head.is_whole() => {
                    self.read(RowId::Version(head.id), Fetch::Full, ReadGoal::SetCurrent(expected))
                }
                Some(_) | None => self.set_current(expected, newest),
            },
        }
    }

    /// Whether the phase in progress is a repair that a scan called for, rather than a step of the command.
    pub(super) fn is_repairing(&self) -> bool {
        let is_repair = |kind: &UpdateKind<P, C>| match kind {
            UpdateKind::Abort | UpdateKind::SetCurrent(..) => true,
            UpdateKind::Activate => !self.is_chosen,
            UpdateKind::Delete(..) | UpdateKind::Lock(_) | UpdateKind::Amend(_) => false,
            UpdateKind::Reserve | UpdateKind::Overwrite(_) => false,
        };
        match &self.phase {
            Phase::Reading(_, goal, _) => {
                matches!(goal, ReadGoal::Repair | ReadGoal::Confirm(_) | ReadGoal::SetCurrent(_))
            }
            Phase::Activating(..) => !self.is_chosen,
            Phase::StartingUpdate(_, kind) => is_repair(kind),
            Phase::Updating(_, update) => is_repair(&update.change.kind),
            Phase::Starting | Phase::Writing(..) | Phase::Proposing => false,
            Phase::ActivatingNull(_) | Phase::Scanning(_) => false,
        }
    }

    /// Copies a version to the current row. The ballot exceeds the version's stamp, so that every write that the
    /// current row accepts afterwards is ordered after that version.
    pub(super) fn set_current(&mut self, expected: Stamp, newest: Option<Version<P>>) -> Step<P> {
        let above = match &newest {
            Some(version) if !R::has_flaw(Flaw::CurrentRowBelowVersion) => expected.max(version.stamp),
            Some(_) | None => expected,
        };
        self.update_above(above, RowId::Current, UpdateKind::SetCurrent(expected, newest))
    }

    /// Continues the command. `snapshot` is that of any replica of the quorum.
    fn on_consistent(&mut self, listed: Listed<P>, snapshot: &Snapshot<P>) -> Step<P> {
        let is_listing = self.listing_window().is_some();
        self.scope = Scope::Initial;
        let null = snapshot.versions.get(&VersionId::Null);
        let (row, fetch) = match self.command {
            Command::Get(fetch) => (snapshot.current.as_ref().or(null), fetch),
            // Any other version is read from its row, without a scan.
            Command::GetVersion(_, fetch) => (null, fetch),
            Command::List(_) if is_listing => return Step::Done(Outcome::Listed(listed)),
            Command::List(_) => return self.scan(),
            Command::Reconcile => return Step::Done(Outcome::Completed),
            Command::Put(_)
            | Command::PutNull(_)
            | Command::PutIf(..)
            | Command::PutNullIf(..)
            | Command::DeleteVersion(..)
            | Command::DeleteVersionIf(..)
            | Command::ChangeLock(..)
            | Command::Amend(..) => {
                self.discard_void_null(null);
                return self.restart();
            }
        };
        let version = version_in(row).map(|version| version.clone().with_state(State::Live));
        match version {
            Some(head) if fetch == Fetch::Full && !head.is_whole() => {
                self.read(RowId::Version(head.id), fetch, ReadGoal::Body(head))
            }
            Some(_) | None => Step::Done(Outcome::Found(version)),
        }
    }
}
