//! The state of a row world.
//!
//! [`rows`](crate::worlds::rows) defines *column*, *slot* and *seat*.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use trellis_spec::layout::{LayoutVersion, View};
use trellis_spec::register::{Audience, Cell, Request};
use trellis_spec::stamp::Stamp;

use super::Disks;
use crate::operations::coordinator::{Call, CallReply, Outcome, SharedCoordinator};
use crate::operations::value::{Key, RowValue};
use crate::search::packed::Packed;

/// The replicas, the operations, and the history on which the claims are evaluated.
#[derive(Clone, PartialEq, Eq)]
pub struct State {
    /// The replicas, with the messages between each of them and the operations.
    pub columns: Vec<Arc<Column>>,
    /// The operations of the script, followed by the syncs.
    pub ops: Vec<Op>,
    /// The highest stamp in a response so far. Used only if histories are checked by stamps.
    pub answered: Stamp,
    /// The number of replica crashes so far.
    pub crashes: u8,
    /// The number of layouts that are decided.
    pub decided: u8,
    /// The number of disks that have lost data, filled up or regained space.
    pub lost: u8,
    /// The operations whose outcome a forced layout may have undone, as a bit set.
    pub forgiven: u16,
    /// The ballots that replicas have reported for rows with a tombstone, by view, row and replica. A report stays
    /// valid for its view.
    pub reports: BTreeMap<(View, Key, u8), Stamp>,
    /// The history that the invariants of layout changes need.
    pub ghost: Ghost,
    /// The violation that has occurred, if any.
    pub verdict: Verdict,
}

/// The result of checking a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// All responses so far are valid.
    ResponsesValid,
    /// The history violates the specification.
    NotLinearizable,
    /// A response had an older version than an earlier response.
    WentBack,
    /// A value without its body was returned or stored.
    Bodiless,
    /// A view, a promise or a ballot decreased.
    Fell,
}

impl Display for Verdict {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Verdict::ResponsesValid => "all client results are valid",
            Verdict::NotLinearizable => "no order of effects explains the client results",
            Verdict::WentBack => "a response has an older version than one before it",
            Verdict::Bodiless => "a value without its body was returned or stored",
            Verdict::Fell => "a view, a promise or a ballot decreased",
        })
    }
}

/// Ghost state: history that only the invariants of layout changes read. It is empty if there is only one layout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Ghost {
    /// The highest acknowledged stamp, for each row and for the newest layout of the operation's view.
    pub answered: BTreeMap<(Key, LayoutVersion), Stamp>,
    /// For each row, the highest ballot that a quorum promised and that was then used.
    pub prepared: BTreeMap<Key, Stamp>,
    /// The tombstones that were purged.
    pub forgotten: BTreeSet<(Key, Stamp)>,
    /// The oldest layout that was needed at the last crash. The crashed node may have been the only one to know that
    /// older layouts were retired.
    pub oldest: LayoutVersion,
}

/// A node's knowledge of layouts, and its progress in the partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LayoutState {
    /// Its view.
    pub view: View,
    /// The layout in which it entered the partition. Its rows are stored under that layout.
    pub entered: LayoutVersion,
    /// The newest layout for which it is synced.
    pub synced: LayoutVersion,
    /// Its newest layout when it dropped its rows; zero if it has not dropped them.
    pub dropped: LayoutVersion,
    /// The value that `entered` had when a sync last raised the node's purge watermark.
    pub raised: LayoutVersion,
    /// Whether it may have lost rows.
    pub standing: Disk,
}

/// Whether a node still has everything that it has acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Disk {
    /// The disk is intact.
    #[default]
    Whole,
    /// Rows may be missing, so the node serves no request.
    Damaged,
    /// The first row is corrupt. It is stored as the placeholder that `spec` defines for a corrupt row.
    CorruptRow,
    /// The disk is intact, but has no space.
    Full,
}

/// One replica, with the messages between it and the operations.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Column {
    /// Whether it has failed permanently.
    pub dead: bool,
    /// Its knowledge of layouts.
    pub layout_state: LayoutState,
    /// The knowledge that survives a crash; `None` if changes are durable immediately.
    pub durable_layout_state: Option<LayoutState>,
    /// Rows that it has read in advance for a later reply, or its backup.
    pub snapshot: Option<Vec<Cell<RowValue>>>,
    /// Its rows as requests see them.
    pub rows: Vec<Cell<RowValue>>,
    /// Its purge watermark.
    pub watermark: Stamp,
    /// The tombstones that it has held at some time, and so may have reported. Tracked only with a single layout.
    pub past_tombstones: Vec<(Key, Stamp)>,
    /// The rows that survive a crash; empty if changes are durable immediately.
    pub durable: Vec<Cell<RowValue>>,
    /// The purge watermark that survives a crash; unused if changes are durable immediately.
    pub durable_watermark: Stamp,
    /// Requests of finished rounds that can still arrive.
    pub late: Vec<(View, Key, Request<RowValue>)>,
    /// The state of each operation's current request at this replica.
    pub slots: Vec<Slot>,
}

/// The state of a request at one replica.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Slot {
    /// The request has not been served.
    Open,
    /// The request was served, but the reply was lost.
    Served,
    /// The request was served, and the reply is in flight.
    Replying(CallReply),
    /// The coordinator has received the reply.
    Replied(CallReply),
}

/// One operation.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Op {
    /// The initial clock of its coordinator.
    pub clock: u64,
    /// The number of stamps that its earlier runs used. Only a sync runs more than once.
    pub spent: u8,
    /// Whether it is the sync of a node rather than an operation of the script.
    pub is_sync: bool,
    /// Its progress.
    pub progress: Progress,
}

/// The progress of an operation.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Progress {
    /// The client's previous operation has not finished, or the sync is not running.
    Waiting,
    /// The operation has a coordinator.
    Running(Running),
    /// The client has received a response.
    Responded {
        /// The outcome.
        outcome: Outcome,
        /// The operations that had a definite result when this one started, as a bit set.
        after: u16,
        /// The number of stamps that it used.
        attempts: u8,
    },
}

/// An operation in progress. The replies of its current round are in the columns.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Running {
    /// The attempt at the start of the round.
    pub coordinator: SharedCoordinator,
    /// The view that its requests carry.
    pub view: View,
    /// The number of the round.
    pub round: u32,
    /// The recipients of the request.
    pub audience: Audience,
    /// The request; `None` between rounds, such as while it waits for a stamp.
    pub call: Option<Call>,
    /// The last stamp issued for it.
    pub stamp: Stamp,
    /// The number of times that it has retried with a new stamp.
    pub retries: u8,
    /// The operations that had a definite result when this one started, as a bit set; `None` if it has not started.
    pub after: Option<u16>,
    /// The lowest stamp that it may return, if histories are checked by stamps.
    pub watermark: Stamp,
    /// If set, it waits for a stamp above this one.
    pub pending: Option<Stamp>,
    /// Whether this is a sync that has raised its node's purge watermark, and can continue at any time.
    pub raised: bool,
}

impl Column {
    pub(super) fn new(rows: usize, ops: usize, dead: bool, layout_state: LayoutState, disks: Disks) -> Self {
        let durable = if disks == Disks::Immediate { 0 } else { rows };
        Column {
            dead,
            layout_state,
            durable_layout_state: (disks != Disks::Immediate).then_some(layout_state),
            snapshot: None,
            rows: vec![Cell::default(); rows],
            watermark: Stamp::ZERO,
            past_tombstones: Vec::new(),
            durable_watermark: Stamp::ZERO,
            durable: vec![Cell::default(); durable],
            late: Vec::new(),
            slots: vec![Slot::Open; ops],
        }
    }
}

impl State {
    /// Whether every operation of the script has returned.
    pub fn has_finished(&self) -> bool {
        let is_finished = |op: &Op| matches!(op.progress, Progress::Responded { .. }) || op.is_sync;
        self.ops.iter().all(is_finished)
    }

    /// The outcomes of the operations that have returned.
    pub fn outcomes(&self) -> impl Iterator<Item = &Outcome> {
        self.ops.iter().filter_map(|op| match &op.progress {
            Progress::Responded { outcome, .. } => Some(outcome),
            Progress::Waiting | Progress::Running(_) => None,
        })
    }

    pub(super) fn column(&mut self, column: usize) -> &mut Column {
        Arc::make_mut(&mut self.columns[column])
    }

    pub(super) fn running(&self, op: usize) -> Option<&Running> {
        match &self.ops[op].progress {
            Progress::Running(running) => Some(running),
            Progress::Waiting | Progress::Responded { .. } => None,
        }
    }

    pub(super) fn running_mut(&mut self, op: usize) -> Option<&mut Running> {
        match &mut self.ops[op].progress {
            Progress::Running(running) => Some(running),
            Progress::Waiting | Progress::Responded { .. } => None,
        }
    }
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let mut packed = Packed::new();
        self.columns.hash(&mut packed);
        self.ops.hash(&mut packed);
        (self.answered, self.crashes, self.decided, self.lost, self.verdict).hash(&mut packed);
        self.reports.hash(&mut packed);
        self.forgiven.hash(&mut packed);
        self.ghost.hash(&mut packed);
        packed.write_to(hasher);
    }
}
