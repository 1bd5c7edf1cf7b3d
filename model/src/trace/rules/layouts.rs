//! Tracks a node's knowledge of layouts, and replays each change to it.
//!
//! Each replica step names the latest change at the time of its admission. The step may be recorded after further
//! changes, so some older snapshots are kept.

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
    known: Option<History<Snapshot>>,
    /// Whether the newest snapshot may already include some of the changes that follow it in the trace.
    is_ahead: bool,
}

/// A node's layout state at one log position.
#[derive(Clone)]
pub(crate) struct Snapshot {
    all: LayoutsKnown,
    mark: LayoutMark,
}

impl Snapshot {
    fn of(all: LayoutsKnown) -> Self {
        let newest = all.knowledge.newest().map(Layout::hash).unwrap_or_default();
        let mark = LayoutMark::of(&newest);
        Snapshot { all, mark }
    }

    /// Returns the node's fencing state in a partition.
    pub(crate) fn fencing_state(&self, node: NodeId, partition: Partition) -> FencingState {
        self.all.knowledge.fencing_state(node, partition)
    }

    /// Returns the layout for which the node is synced.
    pub(crate) fn synced(&self, partition: Partition, node: NodeId) -> LayoutVersion {
        self.all.heard.synced(partition, node)
    }

    /// Returns the mark that identifies the newest known layout in requests.
    pub(crate) fn mark(&self) -> LayoutMark {
        self.mark
    }

    /// Returns the partitions that the node entered through this change, each with the layout of entry.
    fn entered(&self, node: NodeId, news: &LayoutDelta) -> Vec<(Partition, LayoutVersion)> {
        let knowledge = &self.all.knowledge;
        let newest = knowledge.newest().filter(|_| !news.learned.is_empty());
        let partitions = newest.into_iter().flat_map(Layout::partitions);
        let entered = partitions.filter_map(|partition| Some((partition, knowledge.entered(node, partition)?)));
        entered.filter(|(_, version)| news.learned.contains(version)).collect()
    }

    /// Applies an update, and returns what it changed.
    fn apply(&mut self, node: NodeId, update: &LayoutUpdate) -> Result<LayoutDelta, Contradiction> {
        let LayoutsKnown { knowledge, heard, .. } = &mut self.all;
        let news = apply_update::<Sound>(node, knowledge, heard, update)?;
        if let Some(newest) = knowledge.newest().filter(|_| !news.learned.is_empty()) {
            self.mark = LayoutMark::of(&newest.hash());
        }
        Ok(news)
    }
}

impl Layouts {
    /// Returns the snapshot for the change at this log position, if it is known.
    pub(crate) fn at(&self, position: u64) -> Option<&Snapshot> {
        let known = self
            .known
            .as_ref()
            .filter(|known| known.certainty() == Certainty::Exact)?;
        let mut newest_first = known.states().iter().rev();
        newest_first.find_map(|(at, snapshot)| (*at == position).then_some(snapshot))
    }

    /// Checks that `sets` are the partition's replica sets under `view`, or one set per replica for an operation that
    /// needs all of them. The check is skipped if a layout of the view is unknown, or if any node was declared lost.
    pub(crate) fn check_replicas(
        &self,
        node: NodeId,
        (partition, view): (Partition, View),
        sets: &ReplicaSets,
    ) -> Result<(), Mismatch> {
        let known = self
            .known
            .as_ref()
            .filter(|known| known.certainty() == Certainty::Exact);
        let Some(knowledge) = known.map(|known| &known.last().all.knowledge) else {
            return Ok(());
        };
        let is_view_known = knowledge.layout(view.lo).is_some() && knowledge.layout(view.hi).is_some();
        let expected = knowledge.replica_sets::<Sound>(partition, view);
        let alone = ReplicaSets::new(expected.members().into_iter().map(|node| vec![node]).collect());
        if !is_view_known || !knowledge.lost().is_empty() || [&expected, &alone].contains(&sets) {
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
    pub(crate) fn reopened(&mut self) {
        self.known.iter_mut().for_each(History::reopened);
    }

    /// Handles a restart after a crash, at which all changes up to the position `durable` were durable.
    pub(crate) fn crashed(&mut self, durable: u64) {
        if self.known.as_mut().is_some_and(|known| !known.crashed(durable)) {
            self.known = None;
        }
    }

    /// Checks and adopts a complete snapshot. A node records one at startup, at the start of each later part, and after
    /// a gap.
    pub(crate) fn check_snapshot(
        &mut self,
        node: NodeId,
        all: LayoutsKnown,
        place: SnapshotPosition,
    ) -> Result<(), Mismatch> {
        let mismatch = |expected: &str, recorded: &LayoutsKnown| Mismatch {
            machine: format!("what {} knows of layouts", describe::node(node)),
            input: "a snapshot of the layout state".to_owned(),
            expected: expected.to_owned(),
            recorded: summary(recorded),
        };
        let Some(known) = &self.known else {
            self.is_ahead = place == SnapshotPosition::Midway;
            self.known = Some(History::of(all.at, Snapshot::of(all)));
            return Ok(());
        };
        if place == SnapshotPosition::Midway {
            return match self.at(all.at) {
                Some(snapshot) if snapshot.all != all => {
                    let left = format!("as its changes left it: {}", summary(&snapshot.all));
                    Err(mismatch(&left, &all))
                }
                Some(_) | None => Ok(()),
            };
        }
        let left = &known.first().all;
        let expected = match known.certainty() {
            Certainty::Exact if (&left.knowledge, &left.heard) != (&all.knowledge, &all.heard) => {
                Some("as it was when the node stopped")
            }
            Certainty::AtLeast if is_behind(&all, left) => Some("as it was durable before the crash, or newer"),
            Certainty::Exact | Certainty::AtLeast => None,
        };
        if let Some(expected) = expected {
            return Err(mismatch(&format!("{expected}: {}", summary(left)), &all));
        }
        self.known = Some(History::of(all.at, Snapshot::of(all)));
        self.is_ahead = false;
        Ok(())
    }

    /// Replays a change. Returns the partitions that the node entered through it, each with the layout of entry.
    pub(crate) fn step(
        &mut self,
        node: NodeId,
        step: &LayoutsStep,
    ) -> Result<Vec<(Partition, LayoutVersion)>, Mismatch> {
        let Some(known) = &mut self.known else {
            return Ok(Vec::new());
        };
        let newest = known.last().all.at;
        // A snapshot taken during a run can precede the records of changes that it already includes.
        if self.is_ahead && step.written_at <= newest {
            return Ok(Vec::new());
        }
        self.is_ahead = false;
        let mut snapshot = known.last().clone();
        let news = snapshot.apply(node, &step.told);
        let mismatch = |expected: &str, recorded: &str| Mismatch {
            machine: format!("what {} knows of layouts", describe::node(node)),
            input: describe_update(&step.told),
            expected: expected.to_owned(),
            recorded: recorded.to_owned(),
        };
        if news.as_ref() != Ok(&step.news) {
            let other = |Contradiction(version): &_| format!("layout {} is known with different content", version.0);
            let expected = news.as_ref().map_or_else(other, describe_delta);
            return Err(mismatch(&expected, &describe_delta(&step.news)));
        }
        if step.news.is_none() {
            return Err(mismatch("a change", "nothing new"));
        }
        if step.written_at <= newest {
            return Err(mismatch("a position after the last change", "none"));
        }
        snapshot.all.at = step.written_at;
        let entered = snapshot.entered(node, &step.news);
        known.push(step.written_at, snapshot);
        known.keep_newest(MAX_SNAPSHOTS);
        Ok(entered)
    }

    /// Checks that the node was allowed to purge tombstones in a partition, or to report them for a purge by other
    /// nodes.
    pub(crate) fn may_forget(
        &self,
        node: NodeId,
        partition: Partition,
        grounds: &PurgeContext,
    ) -> Result<(), Mismatch> {
        let Some(snapshot) = self.at(grounds.known_at) else {
            return Ok(());
        };
        let LayoutsKnown { knowledge, heard, .. } = &snapshot.all;
        let newest = knowledge.newest().map(|newest| newest.version).unwrap_or_default();
        let inward = SyncActivity::of(grounds.syncs, heard.synced(partition, node), newest);
        if may_purge::<Sound>(knowledge, node, partition, grounds.view, inward) {
            return Ok(());
        }
        let view = describe::view(knowledge.view(partition));
        Err(Mismatch {
            machine: format!("what {} holds of partition {}", describe::node(node), partition.0),
            input: format!(
                "can it be purged on reports under {}? The node has {view}, incoming rows: {inward:?}",
                describe::view(grounds.view)
            ),
            expected: "no: nothing is purged or reported".to_owned(),
            recorded: "yes".to_owned(),
        })
    }

    /// Checks that the node was allowed to delete its rows or block references in a partition.
    pub(crate) fn check_cleared(&self, node: NodeId, step: &ClearedStep) -> Result<(), Mismatch> {
        let Some(snapshot) = self.at(step.known_at) else {
            return Ok(());
        };
        let LayoutsKnown { knowledge, heard, .. } = &snapshot.all;
        let partition = step.partition;
        let is_removable = match step.entered {
            Some(entered) => heard.is_obsolete::<Sound>(knowledge, node, partition, entered),
            None => heard.droppable::<Sound>(knowledge, node, partition).is_some(),
        };
        if is_removable {
            return Ok(());
        }
        let what = match step.entered {
            Some(entered) => format!("the rows that it holds since layout {}", entered.0),
            None => "the references to blocks".to_owned(),
        };
        Err(Mismatch {
            machine: format!("what {} holds of partition {}", describe::node(node), partition.0),
            input: format!("can the node drop {what}? {}", summary(&snapshot.all)),
            expected: "no: they are kept".to_owned(),
            recorded: "they are dropped".to_owned(),
        })
    }
}

/// The position of a complete snapshot within a run of the node.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum SnapshotPosition {
    #[default]
    Startup,
    /// At the start of a later part, or after a gap.
    Midway,
}

/// Returns whether any part of `all` is older than in `least`.
fn is_behind(all: &LayoutsKnown, least: &LayoutsKnown) -> bool {
    let is_missing = |layout: &Layout| all.knowledge.layout(layout.version) != Some(layout);
    let mut partitions = least.knowledge.newest().into_iter().flat_map(Layout::partitions);
    let mut heard = least.heard.announcements();
    least.knowledge.newest_first().any(is_missing)
        || partitions.any(|partition| {
            let (lo, least) = (all.knowledge.view(partition).lo, least.knowledge.view(partition).lo);
            lo < least
        })
        || heard.any(|announcement| all.heard.synced(announcement.partition, announcement.node) < announcement.version)
}

fn summary(all: &LayoutsKnown) -> String {
    let newest = all.knowledge.newest();
    let newest = newest.map_or("no layout".to_owned(), |newest| {
        format!("layouts up to {}", newest.version.0)
    });
    let partitions = all.knowledge.newest().into_iter().flat_map(Layout::partitions);
    let views = partitions.map(|partition| all.knowledge.view(partition));
    let retired = views.filter(|view| view.lo == view.hi).count();
    let (heard, at) = (all.heard.announcements().count(), all.at);
    format!("{newest}, {retired} partitions with only the newest, {heard} syncs, by the change at {at}")
}

fn describe_update(update: &LayoutUpdate) -> String {
    match update {
        LayoutUpdate::Elected(layouts) => {
            let versions: Vec<String> = layouts.iter().map(|layout| layout.version.0.to_string()).collect();
            format!("layouts {}", versions.join(", "))
        }
        LayoutUpdate::Viewed(partition, view) => {
            format!(
                "another node has {} of partition {}",
                describe::view(*view),
                partition.0
            )
        }
        LayoutUpdate::Synced(announcements) => match &announcements[..] {
            [announcement] => synced(announcement),
            several => format!("{} syncs", several.len()),
        },
    }
}

fn describe_delta(news: &LayoutDelta) -> String {
    let learned = news
        .learned
        .iter()
        .map(|version| format!("layout {} is new", version.0));
    let heard = news
        .heard
        .iter()
        .map(|announcement| format!("new: {}", synced(announcement)));
    let raised = news.raised.iter();
    let raised = raised.map(|(partition, lo)| format!("partition {} needs layout {} and newer", partition.0, lo.0));
    let all: Vec<String> = learned.chain(heard).chain(raised).collect();
    if all.is_empty() {
        "nothing new".to_owned()
    } else {
        all.join("; ")
    }
}

fn synced(announcement: &Announcement) -> String {
    format!(
        "{} is synced for partition {} of layout {}",
        describe::node(announcement.node),
        announcement.partition.0,
        announcement.version.0
    )
}
