//! Settled-row sync: how a new *owner*, a node to which a new layout assigns a partition, obtains its rows.
//!
//! The owner pulls the rows from a majority of every older active layout or, if there is none, from a majority of its
//! own layout, all under one [view](super::View). Each source adopts that view before it replies, so no operation under
//! an older view can complete unnoticed. A row is *settled* if the replies of each majority agree on it and none has a
//! promise above it. Such a row is copied.
//!
//! Any other row has an operation in flight or incomplete. Merging the replies would be wrong, because a value below an
//! outstanding promise would reach a majority that the promise's owner assumes to be without it. The new owner settles
//! such a row under its own ballot, as any coordinator would, and counts only what it has accepted itself. This also
//! supersedes the promises of crashed coordinators. [`PageSettling`] settles the rows of a page concurrently.
//!
//! Purged tombstones ([`crate::tombstone`]) are represented by the sources' purge watermarks, or *watermarks*, which
//! accompany every page. The owner raises its own watermark before it copies a row or serves a request ([`is_open`]),
//! because a delayed message may carry a deleted value.
//!
//! [Gates](crate::gate) and [shard fences](crate::shard) reject requests too, so an owner that is not *open* yet, and
//! so serves no requests, stores them before it raises its watermark ([`Sync::entering`]). Without its gate, it would
//! accept a stale unversioned PUT over a locked version.
//!
//! An owner that already holds some of the partition first determines what it can skip ([`Sources::compare`]).
//!
//! A row that is corrupt or does not fit is *set aside*. The sync continues with the other rows, and then starts again
//! instead of finishing.
//!
//! If the view rises, the sync restarts, because a reply under the older view may have been outdated by an operation
//! that needed fewer majorities.
//!
//! A sync cannot restore a node whose disk has lost data ([`Health::Damaged`]), even from majorities that exclude the
//! node. A write could combine the node's reply from before the loss with a reply that another replica sends after the
//! sync has read it. The model has a counterexample. Such a node is replaced by a new one in a new layout.

mod page_settling;
mod steps;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::marker::PhantomData;
use core::ops::Range;

use super::retire::Announcement;
use super::sync_pages::{Pages, Pulled, RowState, common_bound, keys, newest_gate, row_state};
use super::sync_sources::{Health, Sources};
use super::table::LayoutVersion;
use crate::flaw::{Flaw, Rules};
use crate::machine::Machine;
use crate::quorum::{NodeId, ReplicaSets, Verdict, Vote};
use crate::register::{Attempt, Reply, Settle, SettleOutcome, Step, Value};
use crate::stamp::Stamp;
use page_settling::RowTask;
pub use page_settling::{PageSettling, SettledRow};
pub use steps::{GatedRow, SyncInput, SyncStep};

/// The sync of one partition on one new owner. Its state is not durable, and it can be restarted at any time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sync<K, V, R> {
    sources: Sources,
    round: u32,
    from: Option<K>,
    /// The stamp to which this sync has raised the node's watermark, or `None` if it has not done so yet.
    watermark: Option<Stamp>,
    /// The start and the end of the keys of gates and fences, until the node is open.
    gates: Option<(K, K)>,
    /// Whether a row has been set aside since the first page.
    is_incomplete: bool,
    /// The row, if the sync only settles one for another sync.
    row: Option<RowTask<K>>,
    phase: Phase<K, V, R>,
    rules: PhantomData<R>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Phase<K, V, R> {
    /// Waiting for the sources to return a page of rows.
    Pulling(Pages<K, V>),
    /// The settled rows of the page are being copied.
    Copying(Page<K>),
    /// The unsettled rows of the page are being settled, one at a time.
    Settling { page: Page<K>, key: K, settle: Settle<V, R> },
    /// The sync has finished.
    Done,
    /// The gates and fences of a page are being stored. The next page starts at `next`; after the last, `watermark` is
    /// raised.
    StoringGates { next: Option<K>, watermark: Stamp },
    /// All gates and fences are stored, and the watermark is being raised.
    Opening,
}

/// The remaining work for a page.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Page<K> {
    /// The rows to settle, each with the stamp that its ballot must exceed.
    unsettled: Vec<(K, Stamp)>,
    bound: Option<K>,
}

impl<K: Ord + Clone, V: Value, R: Rules> Machine<SyncInput<K, V>> for Sync<K, V, R> {
    type Step = SyncStep<K, V>;

    fn on(&mut self, input: SyncInput<K, V>) -> SyncStep<K, V> {
        match input {
            SyncInput::Start if self.settling().is_some() => self.start_row(),
            SyncInput::Start => self.start(),
            SyncInput::Pulled(round, from, pulled) => self.on_pulled(round, from, pulled),
            SyncInput::Raised => self.on_raised(),
            SyncInput::Copied(blocked) => self.on_copied(blocked),
            SyncInput::Again(stamp) => self.again(stamp),
            SyncInput::Reply(round, from, reply) => self.on_reply(round, from, reply),
            SyncInput::StragglerTimeout => self.on_straggler_timeout(),
            SyncInput::Gated(row) => self.on_gated(row),
            SyncInput::Rerouted => self.next_row(),
            SyncInput::Unstored(round, from, reply) => self.on_unstored(round, from, reply),
            SyncInput::SetAside => self.set_aside(),
        }
    }
}

/// Proof that a node holds every value of a partition that was acknowledged under older layouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Synced(Announcement);

impl Synced {
    pub(super) fn of(announcement: Announcement) -> Self {
        Synced(announcement)
    }

    /// The announcement to persist and send to the other nodes.
    pub fn announcement(&self) -> Announcement {
        self.0
    }
}

impl<K: Ord + Clone, V: Value, R: Rules> Sync<K, V, R> {
    /// Creates a sync for a node that is already open, or for a partition without gates and fences.
    pub fn new(sources: Sources) -> Self {
        Sync {
            sources,
            round: 0,
            from: None,
            watermark: None,
            gates: None,
            is_incomplete: false,
            row: None,
            phase: Phase::Pulling(BTreeMap::new()),
            rules: PhantomData,
        }
    }

    /// Creates a sync for a node that is not open yet. It first pulls and copies the gates and fences, whose keys are
    /// in `gates`, and only then returns [`SyncStep::Raise`]. These are ordinary pulls, which all releases serve.
    pub fn entering(sources: Sources, gates: Range<K>) -> Self {
        let is_skipped = R::has_flaw(Flaw::OpensBeforeGates) || R::has_flaw(Flaw::CopyBeforeSync);
        let mut sync = Sync::new(sources);
        sync.gates = (!is_skipped).then_some((gates.start, gates.end));
        sync.from = sync.first_key();
        sync
    }

    /// The replicas from which the sync pulls, and on which it settles rows.
    pub fn sources(&self) -> &Sources {
        &self.sources
    }

    /// The key of the row that is being settled.
    pub fn settling(&self) -> Option<&K> {
        match &self.phase {
            Phase::Settling { key, .. } => Some(key),
            Phase::Pulling(_) | Phase::Copying(_) | Phase::StoringGates { .. } | Phase::Opening | Phase::Done => None,
        }
    }

    /// The sets whose quorums the row that is being settled needs.
    pub fn settling_sets(&self) -> Option<&ReplicaSets> {
        let Phase::Settling { settle, .. } = &self.phase else {
            return None;
        };
        Some(&settle.sets)
    }

    /// Starts the sync.
    pub fn start(&mut self) -> SyncStep<K, V> {
        if R::has_flaw(Flaw::SyncOfNothing) && self.sources.pull_nodes().is_empty() {
            return self.done();
        }
        self.pull()
    }

    /// Restarts the sync with new sources, because the node's view has advanced or a source has rejected it as stale.
    pub fn on_view(&mut self, sources: Sources) -> SyncStep<K, V> {
        self.sources = sources;
        self.watermark = None;
        if !R::has_flaw(Flaw::PullsKeptAcrossViews) {
            self.from = self.first_key();
            return self.start();
        }
        let old_pages = match core::mem::replace(&mut self.phase, Phase::Done) {
            Phase::Pulling(pages) => pages,
            Phase::Copying(_) | Phase::Settling { .. } | Phase::Done => BTreeMap::new(),
            Phase::StoringGates { .. } | Phase::Opening => BTreeMap::new(),
        };
        let step = self.start();
        self.phase = Phase::Pulling(old_pages);
        let page_step = self.on_page();
        if page_step == SyncStep::Wait { step } else { page_step }
    }

    /// Handles a page from the source `from`.
    pub fn on_pulled(&mut self, round: u32, from: NodeId, pulled: Pulled<K, V>) -> SyncStep<K, V> {
        let is_counted = round == self.round && self.sources.is_counted(from);
        let Phase::Pulling(pages) = &mut self.phase else {
            return SyncStep::Wait;
        };
        if !is_counted {
            return SyncStep::Wait;
        }
        pages.entry(from).or_insert(pulled);
        self.on_page()
    }

    /// Continues after the node has raised its watermark as [`SyncStep::Raise`] requested.
    pub fn on_raised(&mut self) -> SyncStep<K, V> {
        if !matches!(self.phase, Phase::Opening) {
            return self.evaluate_page();
        }
        (self.gates, self.from) = (None, None);
        self.pull()
    }

    /// Continues after [`SyncStep::Copy`]. `blocked` lists the rows that the node rejected because of a higher promise,
    /// each with the promised stamp. These rows are settled instead.
    pub fn on_copied(&mut self, blocked: Vec<(K, Stamp)>) -> SyncStep<K, V> {
        // A node that is not open has made no promises, so it cannot have rejected a gate.
        if let Phase::StoringGates { next, watermark } = &self.phase {
            return self.after_gates(next.clone(), *watermark);
        }
        let Phase::Copying(page) = &mut self.phase else {
            return SyncStep::Wait;
        };
        page.unsettled.extend(blocked);
        self.next_row()
    }

    /// Continues after [`SyncStep::Again`] with a fresh stamp.
    pub fn again(&mut self, stamp: Stamp) -> SyncStep<K, V> {
        let Phase::Settling { settle, .. } = &mut self.phase else {
            return SyncStep::Wait;
        };
        let step = settle.again(stamp);
        self.on_settle(step)
    }

    /// Handles a reply to a request of [`SyncStep::Ask`].
    pub fn on_reply(&mut self, round: u32, from: NodeId, reply: Reply<V>) -> SyncStep<K, V> {
        let is_counted = self.sources.is_counted(from);
        let Phase::Settling { settle, .. } = &mut self.phase else {
            return SyncStep::Wait;
        };
        if !is_counted {
            return SyncStep::Wait;
        }
        let step = settle.on_reply(round, from, reply);
        self.on_settle(step)
    }

    /// Counts a vote that a full replica could not store, but only in the older layouts.
    ///
    /// The vote still reports the replica's value, and shows that its promise and its gate admit the request. It need
    /// not bind the replica: the pull has ended all operations under older views, and every other operation needs a
    /// majority of the newest layout, whose votes are stored. So is this node's own, which keeps a tombstone from being
    /// purged between two promises.
    fn on_unstored(&mut self, round: u32, from: NodeId, reply: Reply<V>) -> SyncStep<K, V> {
        if let Phase::Settling { settle, .. } = &mut self.phase
            && round == settle.rounds()
            && !R::has_flaw(Flaw::UnstoredVoteCounts)
        {
            // The last two sets are the newest layout and this node.
            settle.sets.exclude_from_last(2, from);
        }
        self.on_reply(round, from, reply)
    }

    fn set_aside(&mut self) -> SyncStep<K, V> {
        let Phase::Settling { .. } = self.phase else {
            return SyncStep::Wait;
        };
        self.is_incomplete = !R::has_flaw(Flaw::SetAsideRowSkipped);
        self.next_row()
    }

    /// Handles the expiry of the straggler timeout.
    pub fn on_straggler_timeout(&mut self) -> SyncStep<K, V> {
        let Phase::Settling { settle, .. } = &mut self.phase else {
            return SyncStep::Wait;
        };
        let step = settle.on_straggler_timeout();
        self.on_settle(step)
    }

    /// Continues after [`SyncStep::Gated`] with the state of the row's bucket.
    pub fn on_gated(&mut self, row: GatedRow) -> SyncStep<K, V> {
        match row {
            GatedRow::BucketThere if R::has_flaw(Flaw::GatedRowNotPulledAgain) => {
                SyncStep::Again { above: Stamp::ZERO }
            }
            // The node's own closed gate may be stale, and the newer gate may not have been pulled yet, so the pull
            // starts again.
            GatedRow::BucketThere => {
                self.from = self.first_key();
                self.pull()
            }
            GatedRow::BucketGone => self.next_row(),
        }
    }

    fn first_key(&self) -> Option<K> {
        self.gates.as_ref().map(|(start, _)| start.clone())
    }

    fn pull(&mut self) -> SyncStep<K, V> {
        self.round += 1;
        self.phase = Phase::Pulling(BTreeMap::new());
        SyncStep::Pull { round: self.round, from: self.from.clone() }
    }

    /// Once a quorum has replied, stores the gates or adopts the highest watermark if necessary, and then evaluates the
    /// page.
    fn on_page(&mut self) -> SyncStep<K, V> {
        let Phase::Pulling(pages) = &self.phase else {
            return SyncStep::Wait;
        };
        let quorum_reduction = if R::has_flaw(Flaw::SyncFromOne) { usize::MAX } else { 0 };
        let vote = |node| {
            if pages.contains_key(&node) { Vote::Yes } else { Vote::Open }
        };
        if self.sources.pulled.verdict_short_of(quorum_reduction, vote) != Verdict::Reached {
            return SyncStep::Wait;
        }
        let watermarks = pages.values().map(|pulled| pulled.watermark);
        let watermark = watermarks.filter(|_| !R::has_flaw(Flaw::FloorNotSynced)).max();
        let watermark = watermark.unwrap_or(Stamp::ZERO);
        if let Some((_, end)) = &self.gates {
            let next = common_bound(pages).filter(|bound| bound < end);
            let keys = keys(pages, Some(next.as_ref().unwrap_or(end))).into_iter();
            let gates: Vec<_> = keys.filter_map(|key| newest_gate(pages, &key).map(|gate| (key, gate))).collect();
            if gates.is_empty() {
                return self.after_gates(next, watermark);
            }
            self.phase = Phase::StoringGates { next, watermark };
            return SyncStep::Copy(gates);
        }
        if self.watermark.is_none_or(|raised| raised < watermark) {
            self.watermark = Some(watermark);
            return SyncStep::Raise(watermark);
        }
        self.evaluate_page()
    }

    /// Pulls the next page of gates and fences, or opens the node if there is none.
    fn after_gates(&mut self, next: Option<K>, watermark: Stamp) -> SyncStep<K, V> {
        if next.is_some() {
            self.from = next;
            return self.pull();
        }
        (self.watermark, self.phase) = (Some(watermark), Phase::Opening);
        SyncStep::Raise(watermark)
    }

    fn evaluate_page(&mut self) -> SyncStep<K, V> {
        let Phase::Pulling(pages) = &self.phase else {
            return SyncStep::Wait;
        };
        let bound = common_bound(pages);
        let mut copies = Vec::new();
        let mut unsettled = Vec::new();
        for key in keys(pages, bound.as_ref()) {
            match row_state::<K, V, R>(&self.sources.pulled, pages, &key) {
                RowState::Settled(Some(value)) => copies.push((key, value)),
                RowState::Settled(None) => {}
                RowState::Unsettled(_) if R::has_flaw(Flaw::SyncNeverSettles) => return self.pull(),
                RowState::Unsettled(above) => unsettled.push((key, above)),
            }
        }
        self.phase = Phase::Copying(Page { unsettled, bound });
        if copies.is_empty() { self.next_row() } else { SyncStep::Copy(copies) }
    }

    fn next_row(&mut self) -> SyncStep<K, V> {
        let mut page = match core::mem::replace(&mut self.phase, Phase::Done) {
            Phase::Copying(page) | Phase::Settling { page, .. } => page,
            Phase::Pulling(_) | Phase::StoringGates { .. } | Phase::Opening | Phase::Done => return SyncStep::Wait,
        };
        if let Some((key, above)) = page.unsettled.pop() {
            let settle = Settle::new(self.sources.settled.clone(), self.round);
            self.phase = Phase::Settling { page, key, settle };
            return SyncStep::Again { above };
        }
        match page.bound {
            Some(bound) if !R::has_flaw(Flaw::SyncCutShort) => {
                self.from = Some(bound);
                self.pull()
            }
            Some(_) | None if self.is_incomplete => {
                (self.from, self.is_incomplete) = (None, false);
                self.pull()
            }
            Some(_) | None => self.done(),
        }
    }

    fn on_settle(&mut self, step: Step<V, SettleOutcome<V>>) -> SyncStep<K, V> {
        let Phase::Settling { page, key, settle } = &self.phase else {
            return SyncStep::Wait;
        };
        self.round = self.round.max(settle.rounds());
        match step {
            Step::Wait => SyncStep::Wait,
            Step::Ask(request) => SyncStep::Ask(key.clone(), request),
            Step::Again { above } => SyncStep::Again { above },
            Step::Done(SettleOutcome::Gated) => SyncStep::Gated(key.clone()),
            Step::Done(SettleOutcome::Settled(value)) => match self.sources.health {
                Health::Whole => self.next_row(),
                Health::Damaged => {
                    let copy = SyncStep::Copy(alloc::vec![(key.clone(), value)]);
                    self.phase = Phase::Copying(page.clone());
                    copy
                }
            },
            Step::Done(SettleOutcome::NoQuorum) => SyncStep::Wait,
        }
    }

    fn done(&mut self) -> SyncStep<K, V> {
        self.phase = Phase::Done;
        if self.row.is_some() {
            return self.finish_row();
        }
        SyncStep::Done(Synced(self.sources.announcement()))
    }
}

/// Whether a node can serve a partition that it entered at the layout `entered`. `synced` is the newest layout for
/// which it is synced, and `raised` is the entry layout of the latest [tenure](super::Tenure) in which a sync has
/// raised its watermark.
pub fn is_open<R: Rules>(entered: LayoutVersion, synced: LayoutVersion, raised: LayoutVersion) -> bool {
    synced.max(raised) >= entered || R::has_flaw(Flaw::ServesBeforeFloor)
}
