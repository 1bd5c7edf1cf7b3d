//! What this node knows of layouts, at hand and on disk.
//!
//! It only grows. A change is visible at once and durable later, as with rows; so every answer waits until the newest
//! change is durable ([`Known::written_at`]). That makes a raised view the fence that the protocol asks for: what is
//! answered under it cannot be taken back by a crash.

pub(crate) mod corrupt;
pub(crate) mod dates;
pub mod digests;
pub(crate) mod epochs;
pub(crate) mod losses;
pub(crate) mod recovery;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use trellis_env::Env;
use trellis_env::seeded::NodeRules;
use trellis_env::tags::layout_record;
use trellis_env::tags::table::LAYOUTS;
use trellis_spec::layout::{
    Announcement, Contradiction, Decree, Heard, Knowledge, Layout, LayoutHash, LayoutVersion, News, Partition, Tiding,
    View, serve_elector, take_in,
};
use trellis_spec::peer::Peer;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Cell, Reply, Request};
use trellis_spec::trace::{ElectorStep, LayoutsKnown, LayoutsStep, Record, Replacement};
use trellis_storage::{Batch, CORRUPT_VALUE, Change, Position, Room, Rows, RowsError};

use crate::changes::{Changes, Signal};
use crate::sync::{Mutex, MutexGuard, PoisonError, RwLock};
use crate::trace::Recorder;
use crate::wire::{DecodeError, decode, encode};
use dates::{Dates, retired};
use digests::Digests;
use epochs::Overruled;

/// Key prefixes in the row store.
const CONTENTS: &[u8] = &[LAYOUTS, layout_record::CONTENTS];
const OLDEST: &[u8] = &[LAYOUTS, layout_record::OLDEST];
const SYNCED: &[u8] = &[LAYOUTS, layout_record::SYNCED];
const ELECTIONS: &[u8] = &[LAYOUTS, layout_record::ELECTIONS];
const DATES: &[u8] = &[LAYOUTS, layout_record::DATES];

/// Why layouts cannot be read or written. What was known before is still known.
#[derive(Debug, thiserror::Error)]
pub enum LayoutsError {
    /// The row store failed.
    #[error(transparent)]
    Rows(#[from] RowsError),
    /// The row store holds something else.
    #[error("the row store contains an unreadable layout: {0}; see docs/operate/corrupt-files.md")]
    Damaged(#[from] DecodeError),
    /// Somebody's layouts were not elected, or this node's were not: one of the two was forced.
    #[error("two different layouts have version {}: one of them was forced", .0.0)]
    Conflict(LayoutVersion),
}

/// What is known now.
#[derive(Clone, Debug)]
pub struct Known {
    /// This node, and the layouts that it knows.
    pub peer: Peer,
    /// Of the newest layout: it takes a while to compute.
    pub hash: LayoutHash,
    /// The newest forced layout.
    pub(crate) decree: Decree,
    /// Who follows other layouts, under a higher decree, as far as this life has heard.
    pub(crate) overruled: Option<Overruled>,
    /// Who said to be synced.
    heard: Heard,
    /// The digests of `heard`, computed on first use.
    digests: Arc<OnceLock<Digests>>,
    /// Of the layouts that are known, where something is known of that.
    dates: BTreeMap<LayoutVersion, Dates>,
    /// How far the log must be durable before this may be answered from.
    pub(crate) written_at: Position,
}

/// See the module.
pub struct Layouts {
    env: Env,
    rows: Arc<dyn Rows>,
    now: RwLock<Arc<Known>>,
    /// One change at a time.
    writing: Mutex<()>,
    changes: Signal,
    turns: AtomicUsize,
    /// Who writes down what it is told, if anybody.
    recorder: OnceLock<Arc<Recorder>>,
}

impl Known {
    /// Nothing was heard yet.
    pub fn begin(peer: Peer) -> Self {
        Known {
            hash: peer.knowledge.newest().map(Layout::hash).unwrap_or_default(),
            decree: peer.knowledge.decree(),
            overruled: None,
            peer,
            heard: Heard::default(),
            digests: Arc::default(),
            dates: BTreeMap::new(),
            written_at: Position::default(),
        }
    }

    /// When a layout came and went, for people.
    pub fn dates(&self, version: LayoutVersion) -> Dates {
        self.dates.get(&version).copied().unwrap_or_default()
    }

    /// The newest layout for which a node is known to be synced.
    pub fn synced(&self, partition: Partition, node: NodeId) -> LayoutVersion {
        self.heard.synced(partition, node)
    }

    /// Everything that was heard of syncs.
    pub fn heard(&self) -> &Heard {
        &self.heard
    }

    /// The digests of all sync announcements.
    pub fn digests(&self) -> &Digests {
        let lines = self.peer.knowledge.newest().map_or(0, |newest| newest.assignment.len());
        self.digests.get_or_init(|| Digests::of(&self.heard, 2 * lines))
    }

    /// The number of peers that a member of the newest layout has in it.
    pub fn peer_count(&self) -> usize {
        let newest = self.peer.knowledge.newest();
        newest.map_or(0, |newest| newest.members.len().saturating_sub(1))
    }

    /// The newest layout's number.
    pub fn newest(&self) -> LayoutVersion {
        self.peer
            .knowledge
            .newest()
            .map(|layout| layout.version)
            .unwrap_or_default()
    }

    /// A layout that was elected is followed, good or bad: that keeps all nodes together. But if its placement is not
    /// the best there is, it was not planned as this program plans.
    fn check(&self, layout: &Layout) {
        if let Err(violation) = layout.check(self.before(layout)) {
            let version = layout.version.0;
            tracing::error!(
                version,
                %violation,
                "the placement of an elected layout is not proven optimal; the layout is used anyway. To get an \
                 optimal one, stage any change (or the same roles again) and check `trellis layout preview`"
            );
        }
    }

    /// The layout before this one, if it is known.
    pub fn before(&self, layout: &Layout) -> Option<&Layout> {
        let before = layout.version.0.checked_sub(1).map(LayoutVersion)?;
        self.peer.knowledge.layout(before)
    }

    fn take_in(&mut self, told: &Tiding) -> Result<News, LayoutsError> {
        let Peer { me, knowledge } = &mut self.peer;
        let taken = take_in::<NodeRules>(*me, knowledge, &mut self.heard, told);
        let news = taken.map_err(|Contradiction(version)| LayoutsError::Conflict(version))?;
        if !news.heard.is_empty() {
            self.digests = Arc::default();
        }
        if !news.learned.is_empty() {
            self.hash = knowledge.newest().map(Layout::hash).unwrap_or_default();
            self.decree = knowledge.decree();
        }
        for layout in self.learned(&news) {
            self.check(layout);
            self.note_force(layout);
        }
        Ok(news)
    }

    fn learned<'a>(&'a self, news: &'a News) -> impl Iterator<Item = &'a Layout> {
        let knowledge = &self.peer.knowledge;
        news.learned.iter().filter_map(|version| knowledge.layout(*version))
    }

    /// How news are written down.
    fn written(&self, news: &News) -> Batch {
        let (heard, raised) = (news.heard.iter(), news.raised.iter());
        let contents = self
            .learned(news)
            .map(|layout| (contents_key(layout.version), encode(layout)));
        let heard = heard.map(|said| (synced_key(said.partition, said.node), encode(&said.version)));
        let raised = raised.map(|(partition, lo)| (oldest_key(*partition), encode(lo)));
        let all = contents.chain(heard).chain(raised);
        all.map(|(key, value)| (key, Change::Put(value))).collect()
    }

    fn date(&mut self, version: LayoutVersion, dates: Dates, batch: &mut Batch) {
        self.dates.insert(version, dates);
        batch.push((dates_key(version), Change::Put(encode(&dates))));
    }

    /// What a trace begins with.
    fn all(&self) -> LayoutsKnown {
        LayoutsKnown {
            at: self.written_at.0,
            knowledge: self.peer.knowledge.clone(),
            heard: self.heard.clone(),
        }
    }
}

impl Layouts {
    /// What the row store knows; at the first start, the layout of `peer`.
    pub fn open(env: Env, rows: Arc<dyn Rows>, peer: Peer) -> Result<Self, LayoutsError> {
        let known = match stored(&*rows, &peer)? {
            Some(known) => known,
            None => begin(&*rows, peer)?,
        };
        Ok(Layouts {
            env,
            rows,
            now: RwLock::new(Arc::new(known)),
            writing: Mutex::new(()),
            changes: Signal::default(),
            turns: AtomicUsize::new(0),
            recorder: OnceLock::new(),
        })
    }

    /// From now on what it is told is recorded, after what it knows already.
    pub fn record_to(self: &Arc<Self>, recorder: &Arc<Recorder>) {
        let _writing = self.lock();
        recorder.record(&Record::Known(self.now().all()));
        let layouts = Arc::downgrade(self);
        recorder.go_on_with(move || Some(Record::Known(layouts.upgrade()?.settled().all())));
        // There is one in a life.
        let _ = self.recorder.set(recorder.clone());
    }

    /// What is known now.
    pub fn now(&self) -> Arc<Known> {
        self.now.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// What is known when no change is at work: every change that was recorded before is in it.
    fn settled(&self) -> Arc<Known> {
        let _writing = self.lock();
        self.now()
    }

    /// The layouts that are known now.
    pub fn knowledge(&self) -> Knowledge {
        self.now().peer.knowledge.clone()
    }

    /// The newest layout for which a node is known to be synced for a partition.
    pub fn synced(&self, partition: Partition, node: NodeId) -> LayoutVersion {
        self.now().synced(partition, node)
    }

    /// Another number each time.
    pub(crate) fn next_turn(&self) -> usize {
        self.turns.fetch_add(1, Ordering::Relaxed)
    }

    /// A signal at every change.
    pub fn changes(&self) -> Changes {
        self.changes.subscribe()
    }

    /// Takes in layouts that were elected, in order, and when, where that is known. Those that do not follow are left for
    /// later.
    pub fn learn(
        &self,
        layouts: &[Layout],
        decided_ms: impl Fn(LayoutVersion) -> Option<u64>,
    ) -> Result<(), LayoutsError> {
        // Nearly every exchange between nodes tells of none, or of none that is new.
        let is_known = |known: &Known, layout: &Layout| known.peer.knowledge.layout(layout.version) == Some(layout);
        let now = self.now();
        if layouts.iter().all(|layout| is_known(&now, layout)) {
            return Ok(());
        }
        let told = |before: &Known| {
            let others = layouts.iter().filter(|layout| !is_known(before, layout));
            Tiding::Elected(others.cloned().collect())
        };
        self.change(told, decided_ms)
    }

    /// Others follow other layouts, under a higher decree: this node must not go on. Not written down, for the next node
    /// that it meets tells it again.
    pub(crate) fn give_way(&self, overruled: Overruled) {
        let _writing = self.lock();
        let known = Known {
            overruled: Some(overruled),
            ..Known::clone(&self.now())
        };
        *self.now.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(known);
    }

    /// Raises a partition's oldest layout to that of a view that another node has, or a request that was admitted.
    pub fn hear_view(&self, partition: Partition, view: View) -> Result<(), LayoutsError> {
        if self.now().peer.knowledge.view(partition).lo >= view.lo {
            return Ok(());
        }
        self.change(|_| Tiding::Viewed(partition, view), |_| None)
    }

    /// Takes in what nodes said of their syncs, this one's own included, and retires what may be retired then.
    pub fn hear_synced(&self, said: &[Announcement]) -> Result<(), LayoutsError> {
        // While layouts follow each other, everybody is told of thousands many times a second, and knows nearly all.
        let now = self.now();
        if !said.iter().any(|said| now.heard.is_new(&now.peer.knowledge, said)) {
            return Ok(());
        }
        let told = |before: &Known| {
            let is_newer = |said: &&Announcement| said.version > before.synced(said.partition, said.node);
            Tiding::Synced(said.iter().filter(is_newer).copied().collect())
        };
        self.change(told, |_| None)
    }

    /// As an elector of the layout `version`: answers, and says how far the log must be durable first.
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
        let (position, kept) = match &served.changed {
            Some(changed) => {
                let batch = vec![(key, Change::Put(encode(changed)))];
                let position = self.rows.apply_within(batch, Room::Upkeep)?;
                (position, Replacement::Replaced(position.0))
            }
            None => (stored.written_at, Replacement::AsItWas),
        };
        if let Some(recorder) = self.recorder.get() {
            let step = ElectorStep::taken(version, &cell, request, &served, kept);
            recorder.record(&Record::Elector(step));
        }
        Ok((served.reply, position))
    }

    /// Returns when what is known now is on disk.
    pub async fn durable(&self) -> Result<(), LayoutsError> {
        let position = self.now().written_at;
        Ok(self.rows.durable(position).await?)
    }

    /// Takes in what is told, and makes what is new visible with all that belongs to it. It is recorded before anybody acts
    /// on it; where nothing is new, nothing is.
    fn change(
        &self,
        told: impl FnOnce(&Known) -> Tiding,
        decided_ms: impl Fn(LayoutVersion) -> Option<u64>,
    ) -> Result<(), LayoutsError> {
        let _writing = self.lock();
        let before = self.now();
        let (told, mut known) = (told(&before), Known::clone(&before));
        let news = known.take_in(&told)?;
        if news.is_none() {
            return Ok(());
        }
        let mut batch = known.written(&news);
        for version in &news.learned {
            let (decided_ms, retired_ms) = (decided_ms(*version), None);
            let dates = Dates { decided_ms, retired_ms };
            known.date(*version, dates, &mut batch);
        }
        let now_ms = self.env.clock.wall_us() / 1000;
        for (version, dates) in retired(&known.peer, &known.dates, now_ms) {
            known.date(version, dates, &mut batch);
        }
        known.written_at = self.rows.apply_within(batch, Room::Upkeep)?;
        if let Some(recorder) = self.recorder.get() {
            let written_at = known.written_at.0;
            recorder.record(&Record::Layouts(LayoutsStep { told, news, written_at }));
        }
        *self.now.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(known);
        self.changes.changed();
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        // It guards no data of its own.
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What the row store holds of layouts; nothing at the first start.
fn stored(rows: &dyn Rows, configured: &Peer) -> Result<Option<Known>, LayoutsError> {
    let (me, mut knowledge) = (configured.me, None::<Knowledge>);
    for (key, content) in table(rows, CONTENTS)? {
        // The first layout also follows from the configuration.
        let mut first = configured.knowledge.newest_first();
        let first = first.find(|layout| key == contents_key(layout.version));
        let layout: Layout = match (decode(&content), first) {
            (Err(DecodeError::Corrupt), Some(first)) => first.clone(),
            (decoded, _) => decoded?,
        };
        match &mut knowledge {
            None => knowledge = Some(Knowledge::of(layout)),
            Some(knowledge) => {
                let version = layout.version;
                knowledge.learn(layout).map_err(|_| LayoutsError::Conflict(version))?;
            }
        }
    }
    let Some(mut knowledge) = knowledge else {
        return Ok(None);
    };
    for (key, lo) in table(rows, OLDEST)? {
        if let Some(partition) = number_at(&key, OLDEST.len()) {
            let (lo, hi) = (decode(&lo)?, LayoutVersion::default());
            knowledge.hear(Partition(partition), View { lo, hi });
        }
    }
    let mut heard = Vec::new();
    for (key, version) in table(rows, SYNCED)? {
        let node = key.get(SYNCED.len() + 2..).and_then(|node| node.try_into().ok());
        if let (Some(partition), Some(node)) = (number_at(&key, SYNCED.len()), node) {
            heard.push(Announcement {
                node: NodeId(u64::from_be_bytes(node)),
                partition: Partition(partition),
                version: decode(&version)?,
            });
        }
    }
    let mut dates = BTreeMap::new();
    for (key, date) in table(rows, DATES)? {
        let version = key.get(DATES.len()..).and_then(|version| version.try_into().ok());
        if let Some(version) = version.filter(|_| date != CORRUPT_VALUE) {
            dates.insert(LayoutVersion(u64::from_be_bytes(version)), decode(&date)?);
        }
    }
    Ok(Some(Known {
        heard: heard.into_iter().collect(),
        dates,
        ..Known::begin(Peer { me, knowledge })
    }))
}

fn begin(rows: &dyn Rows, peer: Peer) -> Result<Known, LayoutsError> {
    let contents = peer.knowledge.since(LayoutVersion::default());
    let batch: Batch = contents
        .map(|layout| (contents_key(layout.version), Change::Put(encode(layout))))
        .collect();
    let written_at = rows.apply_within(batch, Room::Upkeep)?;
    Ok(Known {
        written_at,
        ..Known::begin(peer)
    })
}

fn table(rows: &dyn Rows, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>, RowsError> {
    let end = [LAYOUTS, prefix[1] + 1];
    Ok(rows.scan(prefix, &end, usize::MAX)?.value)
}

/// Whether a row is one that a node writes which knows no other layout than `first`, and has voted for none.
pub(crate) fn is_of_first(key: &[u8], first: LayoutVersion) -> bool {
    *key == contents_key(first) || *key == dates_key(first) || key.starts_with(SYNCED) || key.starts_with(OLDEST)
}

fn number_at(key: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes(key.get(at..at + 2)?.try_into().ok()?))
}

fn contents_key(version: LayoutVersion) -> Bytes {
    [CONTENTS, &version.0.to_be_bytes()].concat().into()
}

fn oldest_key(partition: Partition) -> Bytes {
    [OLDEST, &partition.0.to_be_bytes()].concat().into()
}

fn synced_key(partition: Partition, node: NodeId) -> Bytes {
    [SYNCED, &partition.0.to_be_bytes(), &node.0.to_be_bytes()]
        .concat()
        .into()
}

fn dates_key(version: LayoutVersion) -> Bytes {
    [DATES, &version.0.to_be_bytes()].concat().into()
}

fn election_key(version: LayoutVersion) -> Bytes {
    [ELECTIONS, &version.0.to_be_bytes()].concat().into()
}
