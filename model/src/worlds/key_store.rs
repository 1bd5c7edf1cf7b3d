//! The state of one object key on a modelled replica, as the [replica's step](trellis_spec::replica) reads it.

use std::borrow::Cow;
use std::sync::LazyLock;

use trellis_spec::gate::GateState;
use trellis_spec::layout::{FencingState, LayoutMark, LayoutVersion, View};
use trellis_spec::local::Ledger;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Cell, Fetch, Value};
use trellis_spec::replica::{
    self, Adoption, Clock, Fencing, GateRef, Interruption, Loaded, Openness, Operation, Outcome, Request, RowRef,
    Store, Target, Transaction, Unreadable, VersionPage,
};
use trellis_spec::row::RowKey;
use trellis_spec::shard::{Fence, ShardId};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{KeyRows, RowId, Version, VersionId, Window};

use super::rows::layout_knowledge;
use super::rules::{MutantRules, PARTITION};

/// The state of a replica that has held its partition since the first layout, and so may serve requests.
pub(crate) const OPEN: Openness = Openness { synced: LayoutVersion(1), raised: LayoutVersion(1) };

/// A clock that accepts every stamp, and evaluates locks at `due_ms`.
pub(crate) const fn lenient_clock(due_ms: u64) -> Clock {
    Clock { now_us: u64::MAX, skew_us: 0, due_ms }
}

/// The inputs of epoch fencing for a request under `view`. In a world, no two layouts have the same version.
pub(crate) fn fencing(state: FencingState, view: View, needs_watermark: bool) -> Fencing {
    Fencing {
        partition: PARTITION,
        state,
        local_newest: LayoutMark::default(),
        view,
        sender_newest: LayoutMark::default(),
        needs_watermark,
    }
}

/// The inputs of epoch fencing for a replica and a sender that have the same, only layout.
pub(crate) fn single_layout() -> Fencing {
    static FENCING: LazyLock<Fencing> = LazyLock::new(|| {
        let (view, knowledge) = (layout_knowledge(1, &[vec![0]], None).pop_first()).expect("there is a layout");
        fencing(knowledge.fencing_state(NodeId(1), PARTITION), view, true)
    });
    *FENCING
}

/// The inputs of epoch fencing for a replica that the second of two active layouts has removed.
pub(crate) fn leaving_replica() -> Fencing {
    static FENCING: LazyLock<Fencing> = LazyLock::new(|| {
        let mut views = layout_knowledge(2, &[vec![0], vec![1]], None).into_iter();
        let (view, knowledge) = views.find(|(view, _)| view.lo < view.hi).expect("there are two layouts");
        fencing(knowledge.fencing_state(NodeId(1), PARTITION), view, true)
    });
    *FENCING
}

/// One replica's state for one request. It holds the gate, the watermark and the fence that the request makes it adopt.
#[derive(Clone)]
pub(crate) struct KeyStore<'a, P> {
    pub(crate) rows: &'a KeyRows<P>,
    /// The row that the request addresses.
    pub(crate) target: RowId,
    pub(crate) openness: Openness,
    pub(crate) gate: GateState,
    pub(crate) watermark: Stamp,
    pub(crate) fence: Option<Cow<'a, Fence>>,
    pub(crate) clock: Clock,
    /// The stored mark. If it is `None`, the key counts as marked exactly while its rows disagree.
    pub(crate) mark: Option<bool>,
    /// The maximum number of rows in a page of versions.
    pub(crate) page_rows: usize,
    /// The row whose head (everything but the inline body) is corrupt, and its ceiling.
    pub(crate) lost_head: Option<(RowId, Stamp)>,
    pub(crate) is_sole_replica: bool,
    /// The replica's record of the rows that it may serve in local reads, and the time on that record's clock.
    pub(crate) ledger: Option<(&'a Ledger, u64)>,
    /// The key under which a row is stored.
    pub(crate) row_key: &'a dyn Fn(RowId) -> RowKey,
    /// Whether the replica crashes instead of storing a fence.
    pub(crate) crashes_before_fence: bool,
}

impl<'a, P: Value> KeyStore<'a, P> {
    /// An intact replica without a gate, a watermark, a fence or a ledger.
    pub(crate) fn new(rows: &'a KeyRows<P>, target: RowId) -> Self {
        KeyStore {
            rows,
            target,
            openness: OPEN,
            gate: GateState::default(),
            watermark: Stamp::ZERO,
            fence: None,
            clock: lenient_clock(0),
            mark: None,
            page_rows: usize::MAX,
            lost_head: None,
            is_sole_replica: false,
            ledger: None,
            row_key: &|_| RowKey::new(),
            crashes_before_fence: false,
        }
    }

    /// Calls the step. If the step only adopts a newer gate, watermark or fence from the request, stores it and calls
    /// the step again.
    pub(crate) fn serve(&mut self, request: &Request<'_, Version<P>, P>) -> Outcome<Version<P>, P> {
        loop {
            match replica::serve::<_, MutantRules>(self, request) {
                Err(Interruption::Adopt(Adoption::Gate(_, gate))) => self.gate = gate,
                Err(Interruption::Adopt(Adoption::Watermark(watermark))) => self.watermark = watermark,
                Err(Interruption::Adopt(Adoption::Fence(fence))) if !self.crashes_before_fence => {
                    self.fence = Some(Cow::Owned(*fence));
                }
                outcome => return outcome,
            }
        }
    }

    /// Like [`serve`](Self::serve), in a world that has one layout and no shards.
    pub(crate) fn serve_unfenced(&mut self, operation: Operation<'_, Version<P>, P>) -> Outcome<Version<P>, P> {
        let target = Target { shard: None, row: Some(self.target) };
        self.serve(&Request { fencing: single_layout(), header: None, target, operation })
    }

    /// The stamped rows strictly below `below`, newest first.
    fn stamped_rows(&self, below: Option<Stamp>) -> impl Iterator<Item = (Stamp, &'a Cell<Version<P>>)> + use<'a, P> {
        let rows = self.rows.versions.iter().rev();
        let stamped = rows.filter_map(|(id, cell)| Some((id.stamp()?, cell)));
        stamped.filter(move |(stamp, _)| below.is_none_or(|below| *stamp < below))
    }

    fn check_head(&self, row: RowId) -> Loaded<()> {
        if self.lost_head.is_some_and(|(lost, _)| lost == row) { Err(Unreadable::Corrupt) } else { Ok(()) }
    }
}

fn resolve(row: RowRef, target: RowId) -> RowId {
    match row {
        RowRef::Target => target,
        RowRef::OfKey(row) => row,
    }
}

/// Stores the rows of a transaction whose request addressed `target`.
pub(crate) fn commit<P: Value>(rows: &mut KeyRows<P>, target: RowId, transaction: &Transaction<Version<P>>) {
    for change in transaction.changes.as_slice() {
        match resolve(change.row, target) {
            RowId::Current => rows.current = change.after.clone(),
            RowId::Version(id) => _ = rows.versions.insert(id, change.after.clone()),
        }
    }
}

impl<P: Value> Store for KeyStore<'_, P> {
    type Value = Version<P>;
    type Payload = P;

    fn version_of(&self, value: Version<P>) -> Option<Version<P>> {
        Some(value)
    }

    fn value_of(&self, version: Version<P>) -> Version<P> {
        version
    }

    fn row_key(&self, row: RowRef) -> Cow<'_, [u8]> {
        Cow::Owned((self.row_key)(resolve(row, self.target)))
    }

    fn openness(&mut self) -> Loaded<Openness> {
        Ok(self.openness)
    }

    fn watermark(&mut self) -> Loaded<Stamp> {
        Ok(self.watermark)
    }

    fn fence(&mut self, _: ShardId) -> Loaded<Option<Fence>> {
        Ok(self.fence.as_deref().cloned())
    }

    fn gate(&mut self, _: GateRef) -> Loaded<GateState> {
        Ok(self.gate)
    }

    /// A row that is stored without its inline body has lost it.
    fn row(&mut self, row: RowRef, fetch: Fetch) -> Loaded<Cell<Version<P>>> {
        let row = resolve(row, self.target);
        self.check_head(row)?;
        let cell = match row {
            RowId::Current => self.rows.current.clone(),
            RowId::Version(id) => self.rows.versions.get(&id).cloned().unwrap_or_default(),
        };
        if fetch == Fetch::Full && cell.accepted.as_ref().is_some_and(|row| !row.content.is_whole()) {
            Err(Unreadable::Corrupt)
        } else {
            Ok(cell)
        }
    }

    fn mark(&mut self) -> Loaded<bool> {
        Ok(self.mark.unwrap_or_else(|| !self.rows.agrees::<MutantRules>()))
    }

    fn newest_version(&mut self, above: Stamp, below: Option<Stamp>) -> Loaded<Option<(Stamp, Cell<Version<P>>)>> {
        for (stamp, cell) in self.stamped_rows(below).take_while(|(stamp, _)| *stamp > above) {
            self.check_head(RowId::Version(VersionId::Stamped(stamp)))?;
            if cell.accepted.as_ref().is_some_and(|row| row.content.live().is_some()) {
                return Ok(Some((stamp, cell.clone())));
            }
        }
        Ok(None)
    }

    fn window(&mut self, window: Window) -> Loaded<VersionPage<Version<P>>> {
        let mut stored = self.stamped_rows(window.below).filter(|(_, cell)| cell.accepted.is_some());
        let mut rows = Vec::new();
        for (stamp, cell) in stored.by_ref().take(self.page_rows) {
            self.check_head(RowId::Version(VersionId::Stamped(stamp)))?;
            rows.push((stamp, cell.clone()));
        }
        let bound = stored.next().map(|(stamp, _)| stamp);
        Ok(VersionPage { rows, bound })
    }

    fn ceiling(&mut self, _: RowRef) -> Loaded<Stamp> {
        Ok(self.lost_head.map_or(Stamp::ZERO, |(_, ceiling)| ceiling))
    }

    fn is_sole_replica(&mut self) -> bool {
        self.is_sole_replica
    }

    fn clock(&mut self) -> Clock {
        self.clock
    }

    fn ledger(&self) -> Option<&Ledger> {
        self.ledger.map(|(ledger, _)| ledger)
    }

    fn ledger_ms(&mut self) -> u64 {
        self.ledger.map_or(0, |(_, now_ms)| now_ms)
    }
}
