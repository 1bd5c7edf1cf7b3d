//! This node's knowledge of layouts, in memory and on disk.
//!
//! The knowledge only grows. As with rows, a change is visible before it is durable, so every reply waits until the
//! newest change is on disk. A crash therefore cannot undo a view under which the node has replied, as fencing
//! requires.
//!
//! `docs/design/layouts.md` defines *announcement*, and the module `epochs` defines *decree*.

pub(crate) mod active;
pub(crate) mod corrupt;
pub(crate) mod dates;
pub mod digests;
pub(crate) mod epochs;
pub mod format;
mod keys;
pub(crate) mod losses;
pub(crate) mod recovery;
mod stored;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use trellis_env::Env;
use trellis_env::seeded::NodeRules;
use trellis_env::tags::layout_record;
use trellis_env::tags::table::LAYOUTS;
use trellis_spec::layout::Member;
use trellis_spec::layout::{
    Announcement, AnnouncementSet, Contradiction, Decree, Knowledge, Layout, LayoutDelta, LayoutHash, LayoutUpdate,
    LayoutVersion, Partition, View, apply_update, check_next_layout, serve_elector,
};
use trellis_spec::peer::Peer;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Cell, Reply, Request};
use trellis_spec::trace::{ElectorStep, LayoutsKnown, LayoutsStep, Record, Replacement};
use trellis_storage::{Batch, Change, Position, Rows, RowsError, SpaceClass};

use crate::changes::{Changes, Signal};
use crate::sync::{Mutex, MutexGuard, RwLock};
use crate::trace::Recorder;
use crate::wire::{DecodeError, decode, encode};
use dates::{Dates, retired};
use digests::Digests;
use epochs::Overruled;
use format::{candidate, enter_format_for};
use keys::{contents_key, dates_key, election_key, oldest_key, synced_key};
use stored::{load, store_first};

/// Key prefixes in the row store.
const CONTENTS: &[u8] = &[LAYOUTS, layout_record::CONTENTS];
const OLDEST: &[u8] = &[LAYOUTS, layout_record::OLDEST];
const SYNCED: &[u8] = &[LAYOUTS, layout_record::SYNCED];
const ELECTIONS: &[u8] = &[LAYOUTS, layout_record::ELECTIONS];
const DATES: &[u8] = &[LAYOUTS, layout_record::DATES];

/// An error in reading or writing layouts. The node's knowledge is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum LayoutsError {
    /// The row store failed.
    #[error(transparent)]
    Rows(#[from] RowsError),
    /// A stored record cannot be decoded.
    #[error("the row store contains an unreadable layout: {0}; see docs/operate/corrupt-files.md")]
    Damaged(#[from] DecodeError),
    /// A peer has a different layout with this version, so one of the two was forced.
    #[error("two different layouts have version {}: one of them was forced", .0.0)]
    Conflict(LayoutVersion),
}

/// A snapshot of a node's knowledge of layouts.
#[derive(Clone, Debug)]
pub struct LayoutSnapshot {
    /// This node, and the layouts that it knows.
    pub peer: Peer,
    /// The hash of the newest layout, cached because it is expensive to compute.
    pub hash: LayoutHash,
    /// The newest forced layout.
    pub(crate) decree: Decree,
    /// The conflict with a higher decree that this process has learned of, if any.
    pub(crate) overruled: Option<Overruled>,
    /// The sync announcements of all nodes.
    announcements: AnnouncementSet,
    /// The digests of `announcements`, computed on first use.
    digests: Arc<OnceLock<Digests>>,
    /// The dates of the layouts, if known.
    dates: BTreeMap<LayoutVersion, Dates>,
    /// The log position that must be durable before a reply uses this snapshot.
    pub(crate) written_at: Position,
}

/// The durable store of a node's knowledge of layouts.
pub struct Layouts {
    env: Env,
    rows: Arc<dyn Rows>,
    current: RwLock<Arc<LayoutSnapshot>>,
    /// Serialises changes.
    writing: Mutex<()>,
    changes: Signal,
    rotation: AtomicUsize,
    /// The trace recorder, if tracing is enabled.
    recorder: OnceLock<Arc<Recorder>>,
}

impl LayoutSnapshot {
    pub fn newest_layout(&self) -> Option<&Layout> {
        self.peer.knowledge.newest()
    }

    /// The members of the newest layout.
    pub fn members(&self) -> impl Iterator<Item = &Member> + Clone {
        self.newest_layout().into_iter().flat_map(|layout| &layout.members)
    }

    /// The members of all known layouts, newest first. A node appears once for each.
    pub fn all_members(&self) -> impl Iterator<Item = &Member> {
        self.peer.knowledge.newest_first().flat_map(|layout| &layout.members)
    }

    /// The members of the newest layout that store data.
    pub fn storage_nodes(&self) -> Vec<NodeId> {
        let storage = self.members().filter(|member| member.role.stores());
        storage.map(|member| member.id).collect()
    }
    /// A snapshot with the layouts of `peer` and no sync announcements.
    pub fn begin(peer: Peer) -> Self {
        LayoutSnapshot {
            hash: peer.knowledge.newest().map(Layout::hash).unwrap_or_default(),
            decree: peer.knowledge.decree(),
            overruled: None,
            peer,
            announcements: AnnouncementSet::default(),
            digests: Arc::default(),
            dates: BTreeMap::new(),
            written_at: Position::default(),
        }
    }

    /// When a layout was elected and retired.
    pub fn dates(&self, version: LayoutVersion) -> Dates {
        self.dates.get(&version).copied().unwrap_or_default()
    }

    /// The newest layout for which a node is known to be synced.
    pub fn synced(&self, partition: Partition, node: NodeId) -> LayoutVersion {
        self.announcements.synced(partition, node)
    }

    /// All known sync announcements.
    pub fn announcements(&self) -> &AnnouncementSet {
        &self.announcements
    }

    /// The digests of all sync announcements.
    pub fn digests(&self) -> &Digests {
        let row_partitions = self.peer.knowledge.newest().map_or(0, |newest| newest.assignment.len());
        self.digests.get_or_init(|| Digests::of(&self.announcements, 2 * row_partitions))
    }

    /// The number of peers that a member of the newest layout has in it.
    pub fn peer_count(&self) -> usize {
        let newest = self.peer.knowledge.newest();
        newest.map_or(0, |newest| newest.members.len().saturating_sub(1))
    }

    /// The version of the newest layout.
    pub fn newest(&self) -> LayoutVersion {
        self.peer.knowledge.newest().map(|layout| layout.version).unwrap_or_default()
    }

    /// Logs a layout that is not optimal. It is used anyway, because all nodes must follow the elected layout.
    fn log_if_not_optimal(&self, layout: &Layout) {
        let predecessor = self.predecessor(layout);
        if let Err(violation) = layout.check(predecessor) {
            let version = layout.version.0;
            if predecessor.is_some_and(|predecessor| check_next_layout(predecessor, layout).is_ok()) {
                return tracing::info!(
                    version,
                    "a replacement has kept the placement, although another may have more capacity"
                );
            }
            tracing::error!(
                version,
                %violation,
                "the placement of an elected layout is not proven optimal; the layout is used anyway. To get an \
                 optimal one, stage any change (or the same roles again) and check `trellis layout preview`"
            );
        }
    }

    /// The predecessor of a layout, if it is known.
    pub fn predecessor(&self, layout: &Layout) -> Option<&Layout> {
        let previous_version = layout.version.0.checked_sub(1).map(LayoutVersion)?;
        self.peer.knowledge.layout(previous_version)
    }

    fn apply_update(&mut self, update: &LayoutUpdate) -> Result<LayoutDelta, LayoutsError> {
        let Peer { me, knowledge } = &mut self.peer;
        let applied = apply_update::<NodeRules>(*me, knowledge, &mut self.announcements, update);
        let delta = applied.map_err(|Contradiction(version)| LayoutsError::Conflict(version))?;
        if !delta.heard.is_empty() {
            self.digests = Arc::default();
        }
        if !delta.learned.is_empty() {
            self.hash = knowledge.newest().map(Layout::hash).unwrap_or_default();
            self.decree = knowledge.decree();
        }
        for layout in self.learned(&delta) {
            self.log_if_not_optimal(layout);
            self.log_force(layout);
        }
        Ok(delta)
    }

    fn learned<'a>(&'a self, delta: &'a LayoutDelta) -> impl Iterator<Item = &'a Layout> {
        let knowledge = &self.peer.knowledge;
        delta.learned.iter().filter_map(|version| knowledge.layout(*version))
    }

    /// The batch that persists a change.
    fn to_batch(&self, delta: &LayoutDelta) -> Batch {
        let synced = delta.heard.iter();
        let raised = delta.raised.iter();
        let contents = self.learned(delta).map(|layout| (contents_key(layout.version), encode(layout)));
        let synced =
            synced.map(|announced| (synced_key(announced.partition, announced.node), encode(&announced.version)));
        let raised = raised.map(|(partition, lo)| (oldest_key(*partition), encode(lo)));
        let records = contents.chain(synced).chain(raised);
        records.map(|(key, value)| (key, Change::Put(value))).collect()
    }

    fn set_dates(&mut self, version: LayoutVersion, dates: Dates, batch: &mut Batch) {
        self.dates.insert(version, dates);
        batch.push((dates_key(version), Change::Put(encode(&dates))));
    }

    /// The state with which a trace starts.
    fn trace_state(&self) -> LayoutsKnown {
        LayoutsKnown {
            at: self.written_at.0,
            knowledge: self.peer.knowledge.clone(),
            heard: self.announcements.clone(),
        }
    }
}

impl Layouts {
    /// Loads the layouts from the row store. At the first start, stores the layout of `peer`.
    pub fn open(env: Env, rows: Arc<dyn Rows>, peer: Peer) -> Result<Self, LayoutsError> {
        let snapshot = match load(&*rows, &peer)? {
            Some(snapshot) => snapshot,
            None => store_first(&*rows, peer)?,
        };
        Ok(Layouts {
            env,
            rows,
            current: RwLock::new(Arc::new(snapshot)),
            writing: Mutex::new(()),
            changes: Signal::default(),
            rotation: AtomicUsize::new(0),
            recorder: OnceLock::new(),
        })
    }

    /// Records the current knowledge, and all further updates, in a trace.
    pub fn record_to(self: &Arc<Self>, recorder: &Arc<Recorder>) {
        let _writing = self.lock();
        recorder.record(&Record::Known(self.now().trace_state()));
        let layouts = Arc::downgrade(self);
        recorder.set_preamble(move || Some(Record::Known(layouts.upgrade()?.consistent_snapshot().trace_state())));
        // A process has only one recorder.
        let _ = self.recorder.set(recorder.clone());
    }

    /// The current snapshot.
    pub fn now(&self) -> Arc<LayoutSnapshot> {
        self.current.read().clone()
    }

    /// A snapshot taken between changes, so that it includes every change that has been traced.
    fn consistent_snapshot(&self) -> Arc<LayoutSnapshot> {
        let _writing = self.lock();
        self.now()
    }

    /// The currently known layouts.
    pub fn knowledge(&self) -> Knowledge {
        self.now().peer.knowledge.clone()
    }

    /// The newest layout for which a node is known to be synced for a partition.
    pub fn synced(&self, partition: Partition, node: NodeId) -> LayoutVersion {
        self.now().synced(partition, node)
    }

    /// A counter that increases with each call, for rotating among peers.
    pub(crate) fn next_rotation(&self) -> usize {
        self.rotation.fetch_add(1, Ordering::Relaxed)
    }

    /// A signal at every change.
    pub fn changes(&self) -> Changes {
        self.changes.subscribe()
    }

    /// Adds elected layouts in order, with their dates if known. Layouts whose predecessor is unknown are skipped.
    pub fn learn(
        &self,
        layouts: &[Layout],
        decided_ms: impl Fn(LayoutVersion) -> Option<u64>,
    ) -> Result<(), LayoutsError> {
        // Nearly all gossip contains no new layout.
        let is_known =
            |snapshot: &LayoutSnapshot, layout: &Layout| snapshot.peer.knowledge.layout(layout.version) == Some(layout);
        let current = self.now();
        if layouts.iter().all(|layout| is_known(&current, layout)) {
            return Ok(());
        }
        let update = |previous: &LayoutSnapshot| {
            let new_layouts = layouts.iter().filter(|layout| !is_known(previous, layout));
            LayoutUpdate::Elected(new_layouts.cloned().collect())
        };
        self.change(update, decided_ms)
    }

    /// Stops this node from serving, because peers follow other layouts under a higher decree. This is not persisted,
    /// because the next contact with a peer reports it again.
    pub(crate) fn overrule(&self, overruled: Overruled) {
        let _writing = self.lock();
        let snapshot = LayoutSnapshot { overruled: Some(overruled), ..LayoutSnapshot::clone(&self.now()) };
        *self.current.write() = Arc::new(snapshot);
    }

    /// Raises a partition's oldest active layout to that in the view of a peer or of an admitted request.
    pub fn adopt_view(&self, partition: Partition, view: View) -> Result<(), LayoutsError> {
        if self.now().peer.knowledge.view(partition).lo >= view.lo {
            return Ok(());
        }
        self.change(|_| LayoutUpdate::Viewed(partition, view), |_| None)
    }

    /// Adds sync announcements, including this node's own, and retires the layouts that they make obsolete.
    pub fn record_announcements(&self, announced: &[Announcement]) -> Result<(), LayoutsError> {
        // During transitions, each node receives thousands of mostly known announcements many times per second.
        let current = self.now();
        if !announced.iter().any(|announced| current.announcements.is_new(&current.peer.knowledge, announced)) {
            return Ok(());
        }
        let update = |previous: &LayoutSnapshot| {
            let is_newer =
                |announced: &&Announcement| announced.version > previous.synced(announced.partition, announced.node);
            LayoutUpdate::Synced(announced.iter().filter(is_newer).copied().collect())
        };
        self.change(update, |_| None)
    }

    /// Serves a request in the election of layout `version`. Also returns the log position that must be durable before
    /// replying.
    pub fn serve_election(
        &self,
        version: LayoutVersion,
        request: &Request<Layout>,
    ) -> Result<(Reply<Layout>, Position), LayoutsError> {
        let _writing = self.lock();
        let key = election_key(version);
        let stored = self.rows.get(&key)?;
        let cell: Cell<Layout> = stored.value.as_deref().map(decode).transpose()?.unwrap_or_default();
        let served = serve_elector::<Layout, NodeRules>(&cell, request);
        let (position, replacement) = match &served.changed {
            Some(changed) => {
                enter_format_for(&*self.rows, candidate(request))?;
                let batch = vec![(key, Change::Put(encode(changed)))];
                let position = self.rows.apply_within(batch, SpaceClass::Upkeep)?;
                (position, Replacement::Replaced(position.0))
            }
            None => (stored.written_at, Replacement::AsItWas),
        };
        if let Some(recorder) = self.recorder.get() {
            let step = ElectorStep::from_served(version, &cell, request, &served, replacement);
            recorder.record(&Record::Elector(step));
        }
        Ok((served.reply, position))
    }

    /// Waits until the current knowledge is durable.
    pub async fn durable(&self) -> Result<(), LayoutsError> {
        let position = self.now().written_at;
        // Every call to a peer comes here, and waiting allocates.
        if position > self.rows.durable_so_far() {
            self.rows.durable(position).await?;
        }
        Ok(())
    }

    /// Applies an update and publishes its effects atomically. It is traced before it becomes visible, unless it
    /// changes nothing.
    fn change(
        &self,
        update: impl FnOnce(&LayoutSnapshot) -> LayoutUpdate,
        decided_ms: impl Fn(LayoutVersion) -> Option<u64>,
    ) -> Result<(), LayoutsError> {
        let _writing = self.lock();
        let previous = self.now();
        let update = update(&previous);
        let mut snapshot = LayoutSnapshot::clone(&previous);
        let delta = snapshot.apply_update(&update)?;
        if delta.is_empty() {
            return Ok(());
        }
        enter_format_for(&*self.rows, snapshot.learned(&delta))?;
        let mut batch = snapshot.to_batch(&delta);
        for version in &delta.learned {
            let decided_ms = decided_ms(*version);
            let retired_ms = None;
            let dates = Dates { decided_ms, retired_ms };
            snapshot.set_dates(*version, dates, &mut batch);
        }
        let now_ms = self.env.clock.wall_us() / 1000;
        for (version, dates) in retired(&snapshot.peer, &snapshot.dates, now_ms) {
            snapshot.set_dates(version, dates, &mut batch);
        }
        snapshot.written_at = self.rows.apply_within(batch, SpaceClass::Upkeep)?;
        if let Some(recorder) = self.recorder.get() {
            let written_at = snapshot.written_at.0;
            recorder.record(&Record::Layouts(LayoutsStep { told: update, news: delta, written_at }));
        }
        *self.current.write() = Arc::new(snapshot);
        self.changes.changed();
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        // The mutex guards no data.
        self.writing.lock()
    }
}

/// Whether a node writes this key while it knows only the layout `first` and has voted in no election.
pub(crate) fn belongs_to_first_layout(key: &[u8], first: LayoutVersion) -> bool {
    *key == contents_key(first) || *key == dates_key(first) || key.starts_with(SYNCED) || key.starts_with(OLDEST)
}

fn number_at(key: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes(key.get(at..at + 2)?.try_into().ok()?))
}
