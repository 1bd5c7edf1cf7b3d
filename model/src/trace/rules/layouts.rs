//! Tracks a node's knowledge of layouts, and replays each change to it.
//!
//! The record of a replica's step identifies the latest layout change at the time when its request was admitted. The
//! step may be recorded after further changes, so some older snapshots are kept.
//!
//! [`trace`](crate::trace) defines *entered*.

use trellis_spec::flaw::Sound;
use trellis_spec::layout::{
    Announcement, Contradiction, FencingState, Layout, LayoutDelta, LayoutMark, LayoutUpdate, LayoutVersion, Partition,
    View, apply_update,
};
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::tombstone::{SyncActivity, may_purge};
use trellis_spec::trace::{ClearedStep, LayoutsKnown, LayoutsStep, PurgeContext};

use crate::trace::history::{Certainty, History};
use crate::trace::{Mismatch, describe};

/// The number of snapshots to keep.
const MAX_SNAPSHOTS: usize = 256;

/// The recent layout states of one node.
#[derive(Default)]
pub(crate) struct Layouts {
    history: Option<History<Snapshot>>,
    /// Whether the newest snapshot may already include some of the changes that follow it in the trace.
    is_ahead: bool,
}

/// A node's layout state at one log position.
#[derive(Clone)]
pub(crate) struct Snapshot {
    state: LayoutsKnown,
    mark: LayoutMark,
}

impl Snapshot {
    fn new(state: LayoutsKnown) -> Self {
        let newest = state.knowledge.newest().map(Layout::hash).unwrap_or_default();
        let mark = LayoutMark::of(&newest);
        Snapshot { state, mark }
    }

    /// Returns the state from which the node decides whether to admit a request for a partition: its view, and the
    /// layouts in which it holds the partition.
    pub(crate) fn fencing_state(&self, node: NodeId, partition: Partition) -> FencingState {
        self.state.knowledge.fencing_state(node, partition)
    }

    /// Returns the layout for which the node is synced.
    pub(crate) fn synced(&self, partition: Partition, node: NodeId) -> LayoutVersion {
        self.state.heard.synced(partition, node)
    }

    /// Returns the hash prefix that identifies the newest known layout in requests.
    pub(crate) fn mark(&self) -> LayoutMark {
        self.mark
    }

    /// Returns the partitions that the node entered through this change, each with the layout of entry.
    fn entered(&self, node: NodeId, delta: &LayoutDelta) -> Vec<(Partition, LayoutVersion)> {
        let knowledge = &self.state.knowledge;
        let newest = knowledge.newest().filter(|_| !delta.learned.is_empty());
        let partitions = newest.into_iter().flat_map(Layout::partitions);
        let entered = partitions.filter_map(|partition| Some((partition, knowledge.entered(node, partition)?)));
        entered.filter(|(_, version)| delta.learned.contains(version)).collect()
    }

    /// Applies an update, and returns what it changed.
    fn apply(&mut self, node: NodeId, update: &LayoutUpdate) -> Result<LayoutDelta, Contradiction> {
        let LayoutsKnown { knowledge, heard: announcements, .. } = &mut self.state;
        let delta = apply_update::<Sound>(node, knowledge, announcements, update)?;
        if let Some(newest) = knowledge.newest().filter(|_| !delta.learned.is_empty()) {
            self.mark = LayoutMark::of(&newest.hash());
        }
        Ok(delta)
    }
}

impl Layouts {
    /// Returns the snapshot for the change at this log position, if it is known.
    pub(crate) fn snapshot_at(&self, position: u64) -> Option<&Snapshot> {
        let history = self.history.as_ref().filter(|history| history.certainty() == Certainty::Exact)?;
        let mut newest_first = history.states().iter().rev();
        newest_first.find_map(|(written_at, snapshot)| (*written_at == position).then_some(snapshot))
    }

    /// Checks that `sets` are the partition's replica sets under `view`, or one set per replica for an operation that
    /// needs all of them. The check is skipped if a layout of the view is unknown, or if any node was declared lost.
    pub(crate) fn check_replicas(
        &self,
        node: NodeId,
        (partition, view): (Partition, View),
        sets: &ReplicaSets,
    ) -> Result<(), Mismatch> {
        let history = self.history.as_ref().filter(|history| history.certainty() == Certainty::Exact);
        let Some(knowledge) = history.map(|history| &history.last().state.knowledge) else {
            return Ok(());
        };
        let is_view_known = knowledge.layout(view.lo).is_some() && knowledge.layout(view.hi).is_some();
        let expected = knowledge.replica_sets::<Sound>(partition, view);
        let per_replica = ReplicaSets::new(expected.members().into_iter().map(|node| vec![node]).collect());
        if !is_view_known || !knowledge.lost().is_empty() || [&expected, &per_replica].contains(&sets) {
            return Ok(());
        }
        let (expected, recorded) = describe::differing(&expected, sets, describe::sets, |_, _| None);
        Err(Mismatch {
            machine: format!("a coordinator at {}", describe::node(node)),
            input: format!("partition {} under {}", partition.0, describe::view(view)),
            expected,
            recorded,
        })
    }

    /// Handles a restart after a clean shutdown.
    pub(crate) fn on_clean_restart(&mut self) {
        self.history.iter_mut().for_each(History::on_clean_restart);
    }

    /// Handles a restart after a crash, at which all changes up to the position `durable` were durable.
    pub(crate) fn on_crash(&mut self, durable: u64) {
        if self.history.as_mut().is_some_and(|history| !history.on_crash(durable)) {
            self.history = None;
        }
    }

    /// Checks and adopts a complete snapshot. A node records one at startup, at the start of each later file, and after
    /// a gap.
    pub(crate) fn check_snapshot(
        &mut self,
        node: NodeId,
        state: LayoutsKnown,
        position: SnapshotPosition,
    ) -> Result<(), Mismatch> {
        let mismatch = |expected: &str, recorded: &LayoutsKnown| Mismatch {
            machine: format!("the layout state of {}", describe::node(node)),
            input: "a snapshot of the layout state".to_owned(),
            expected: expected.to_owned(),
            recorded: summary(recorded),
        };
        let Some(history) = &self.history else {
            self.is_ahead = position == SnapshotPosition::Midway;
            self.history = Some(History::new(state.at, Snapshot::new(state)));
            return Ok(());
        };
        if position == SnapshotPosition::Midway {
            return match self.snapshot_at(state.at) {
                Some(snapshot) if snapshot.state != state => {
                    let previous = format!("as its changes left it: {}", summary(&snapshot.state));
                    Err(mismatch(&previous, &state))
                }
                Some(_) | None => Ok(()),
            };
        }
        let previous = &history.first().state;
        let expected = match history.certainty() {
            Certainty::Exact if (&previous.knowledge, &previous.heard) != (&state.knowledge, &state.heard) => {
                Some("as it was when the node stopped")
            }
            Certainty::AtLeast if is_behind(&state, previous) => Some("as it was durable before the crash, or newer"),
            Certainty::Exact | Certainty::AtLeast => None,
        };
        if let Some(expected) = expected {
            return Err(mismatch(&format!("{expected}: {}", summary(previous)), &state));
        }
        self.history = Some(History::new(state.at, Snapshot::new(state)));
        self.is_ahead = false;
        Ok(())
    }

    /// Replays a change. Returns the partitions that the node entered through it, each with the layout of entry.
    pub(crate) fn step(
        &mut self,
        node: NodeId,
        step: &LayoutsStep,
    ) -> Result<Vec<(Partition, LayoutVersion)>, Mismatch> {
        let Some(history) = &mut self.history else {
            return Ok(Vec::new());
        };
        let newest = history.last().state.at;
        // A snapshot taken during a run can precede the records of changes that it already includes.
        if self.is_ahead && step.written_at <= newest {
            return Ok(Vec::new());
        }
        self.is_ahead = false;
        let mut snapshot = history.last().clone();
        let delta = snapshot.apply(node, &step.told);
        let mismatch = |expected: &str, recorded: &str| Mismatch {
            machine: format!("the layout state of {}", describe::node(node)),
            input: describe_update(&step.told),
            expected: expected.to_owned(),
            recorded: recorded.to_owned(),
        };
        if delta.as_ref() != Ok(&step.news) {
            let contradiction =
                |Contradiction(version): &_| format!("layout {} is known with different content", version.0);
            let expected = delta.as_ref().map_or_else(contradiction, describe_delta);
            return Err(mismatch(&expected, &describe_delta(&step.news)));
        }
        if step.news.is_empty() {
            return Err(mismatch("a change", "nothing new"));
        }
        if step.written_at <= newest {
            return Err(mismatch("a position after the last change", "none"));
        }
        snapshot.state.at = step.written_at;
        let entered = snapshot.entered(node, &step.news);
        history.push(step.written_at, snapshot);
        history.keep_newest(MAX_SNAPSHOTS);
        Ok(entered)
    }

    /// Checks that the node was allowed to purge tombstones in a partition, or to report them for a purge by other
    /// nodes.
    pub(crate) fn check_may_purge(
        &self,
        node: NodeId,
        partition: Partition,
        context: &PurgeContext,
    ) -> Result<(), Mismatch> {
        let Some(snapshot) = self.snapshot_at(context.known_at) else {
            return Ok(());
        };
        let LayoutsKnown { knowledge, heard: announcements, .. } = &snapshot.state;
        let newest = knowledge.newest().map(|newest| newest.version).unwrap_or_default();
        let sync_activity = SyncActivity::of(context.syncs, announcements.synced(partition, node), newest);
        if may_purge::<Sound>(knowledge, node, partition, context.view, sync_activity) {
            return Ok(());
        }
        let view = describe::view(knowledge.view(partition));
        Err(Mismatch {
            machine: format!("the data of {} in partition {}", describe::node(node), partition.0),
            input: format!(
                "can it be purged on reports under {}? The node has {view}, incoming rows: {sync_activity:?}",
                describe::view(context.view)
            ),
            expected: "no: nothing is purged or reported".to_owned(),
            recorded: "yes".to_owned(),
        })
    }

    /// Checks that the node was allowed to delete its rows or block references in a partition.
    pub(crate) fn check_cleared(&self, node: NodeId, step: &ClearedStep) -> Result<(), Mismatch> {
        let Some(snapshot) = self.snapshot_at(step.known_at) else {
            return Ok(());
        };
        let LayoutsKnown { knowledge, heard: announcements, .. } = &snapshot.state;
        let partition = step.partition;
        let is_removable = match step.entered {
            Some(entered) => announcements.is_obsolete::<Sound>(knowledge, node, partition, entered),
            None => announcements.droppable::<Sound>(knowledge, node, partition, step.cleared).is_some(),
        };
        if is_removable {
            return Ok(());
        }
        let data = match step.entered {
            Some(entered) => format!("the rows that it holds since layout {}", entered.0),
            None => "the references to blocks".to_owned(),
        };
        Err(Mismatch {
            machine: format!("the data of {} in partition {}", describe::node(node), partition.0),
            input: format!("can the node drop {data}? {}", summary(&snapshot.state)),
            expected: "no: they are kept".to_owned(),
            recorded: "they are dropped".to_owned(),
        })
    }
}

/// When, during a run of the node, a complete snapshot was recorded.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum SnapshotPosition {
    #[default]
    Startup,
    /// At the start of a later file, or after a gap.
    Midway,
}

/// Returns whether any part of `state` is older than in `minimum`.
fn is_behind(state: &LayoutsKnown, minimum: &LayoutsKnown) -> bool {
    let is_missing = |layout: &Layout| state.knowledge.layout(layout.version) != Some(layout);
    let mut partitions = minimum.knowledge.newest().into_iter().flat_map(Layout::partitions);
    let mut announcements = minimum.heard.announcements();
    minimum.knowledge.newest_first().any(is_missing)
        || partitions.any(|partition| {
            let lo = state.knowledge.view(partition).lo;
            let minimum = minimum.knowledge.view(partition).lo;
            lo < minimum
        })
        || announcements
            .any(|announcement| state.heard.synced(announcement.partition, announcement.node) < announcement.version)
}

fn summary(state: &LayoutsKnown) -> String {
    let newest = state.knowledge.newest();
    let newest = newest.map_or("no layout".to_owned(), |newest| format!("layouts up to {}", newest.version.0));
    let partitions = state.knowledge.newest().into_iter().flat_map(Layout::partitions);
    let views = partitions.map(|partition| state.knowledge.view(partition));
    let retired = views.filter(|view| view.lo == view.hi).count();
    let announcements = state.heard.announcements().count();
    let written_at = state.at;
    format!("{newest}, {retired} partitions with only the newest, {announcements} syncs, by the change at {written_at}")
}

fn describe_update(update: &LayoutUpdate) -> String {
    match update {
        LayoutUpdate::Elected(layouts) => {
            let versions: Vec<String> = layouts.iter().map(|layout| layout.version.0.to_string()).collect();
            format!("layouts {}", versions.join(", "))
        }
        LayoutUpdate::Viewed(partition, view) => {
            format!("another node has {} of partition {}", describe::view(*view), partition.0)
        }
        LayoutUpdate::Synced(announcements) => match &announcements[..] {
            [announcement] => describe_announcement(announcement),
            several => format!("{} syncs", several.len()),
        },
    }
}

fn describe_delta(delta: &LayoutDelta) -> String {
    let learned = delta.learned.iter().map(|version| format!("layout {} is new", version.0));
    let announcements = delta.heard.iter().map(|announcement| format!("new: {}", describe_announcement(announcement)));
    let raised = delta.raised.iter();
    let raised = raised.map(|(partition, lo)| format!("partition {} needs layout {} and newer", partition.0, lo.0));
    let changes: Vec<String> = learned.chain(announcements).chain(raised).collect();
    if changes.is_empty() { "nothing new".to_owned() } else { changes.join("; ") }
}

fn describe_announcement(announcement: &Announcement) -> String {
    format!(
        "{} is synced for partition {} of layout {}",
        describe::node(announcement.node),
        announcement.partition.0,
        announcement.version.0
    )
}
