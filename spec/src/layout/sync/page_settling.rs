//! Settles the rows of a page concurrently (model-checked as claim `page-settling`).
//!
//! Rows are independent, so each gets a separate [`Sync`], and the driver runs any number of them at once. The sync of
//! the partition continues only through [`PageSettling::finish`], which sets every row aside unless it has evidence that
//! the row was settled. The driver can therefore abandon a row at any time.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{Announcement, LayoutVersion, Page, Phase, Sources, Sync, SyncInput, SyncStep, Synced};
use crate::flaw::{Flaw, Rules};
use crate::register::{Settle, Value};
use crate::stamp::Stamp;

/// The unsettled rows of one page, and the results for them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PageSettling<K> {
    sources: Sources,
    /// Each row with the stamp that its ballot must exceed, in the order in which the partition's sync expects them.
    rows: Vec<(K, Stamp)>,
    started_count: usize,
    /// The stamp above which each row has been settled.
    settled: BTreeMap<K, Stamp>,
}

/// Proof that a row has been settled.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SettledRow<K> {
    key: K,
    above: Stamp,
}

/// The task of a sync that settles only one row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct RowTask<K> {
    key: K,
    above: Stamp,
    is_finished: bool,
}

impl<K: Ord + Clone> PageSettling<K> {
    /// Takes over the remaining rows of the page after `sync` has returned [`SyncStep::Again`] with `above`.
    pub fn new<V: Value, R: Rules>(sync: &Sync<K, V, R>, above: Stamp) -> Self {
        let first = sync.settling().map(|key| (key.clone(), above));
        let others = sync.queued_rows().iter().rev().cloned();
        PageSettling {
            sources: sync.sources.clone(),
            rows: first.into_iter().chain(others).collect(),
            started_count: 0,
            settled: BTreeMap::new(),
        }
    }

    /// The row that [`start_next`](Self::start_next) starts.
    pub fn next_key(&self) -> Option<&K> {
        self.rows.get(self.started_count).map(|(key, _)| key)
    }

    /// Returns the key and the [sync](Sync::of_row) of the next row.
    pub fn start_next<V: Value, R: Rules>(&mut self) -> Option<(K, Sync<K, V, R>)> {
        let (key, above) = self.rows.get(self.started_count)?.clone();
        self.started_count += 1;
        Some((key.clone(), Sync::of_row(self.sources.clone(), key, above)))
    }

    /// Records the [result](Sync::settled_row) of a row's sync.
    pub fn record(&mut self, row: SettledRow<K>) {
        self.settled.insert(row.key, row.above);
    }

    /// Reports every row to the partition's sync, whose inputs `on_input` accepts. Returns that sync's next step.
    pub fn finish<V, R: Rules>(self, mut on_input: impl FnMut(SyncInput<K, V>) -> SyncStep<K, V>) -> SyncStep<K, V> {
        let mut step = SyncStep::Wait;
        for (key, above) in &self.rows {
            // A result from an earlier page can precede a promise that this page has reported.
            let is_settled = self.settled.get(key).is_some_and(|settled_above| settled_above >= above);
            step = on_input(if is_settled || R::has_flaw(Flaw::UnreportedRowSettled) {
                SyncInput::Rerouted
            } else {
                SyncInput::SetAside
            });
        }
        step
    }
}

impl<K: Ord + Clone, V: Value, R: Rules> Sync<K, V, R> {
    /// Creates a sync that only settles one row, under a ballot that exceeds `above`.
    ///
    /// After [`SyncInput::Start`], it ends with [`SyncStep::Done`], which announces no layout, or with
    /// [`SyncStep::Pull`] if the row was set aside.
    pub fn of_row(sources: Sources, key: K, above: Stamp) -> Self {
        let page = Page { unsettled: Vec::new(), bound: None };
        let settle = Settle::new(sources.settled.clone(), 0);
        let mut sync = Sync::new(sources);
        sync.row = Some(RowTask { key: key.clone(), above, is_finished: false });
        sync.phase = Phase::Settling { page, key, settle };
        sync
    }

    /// The result of a sync of one row, once it has returned [`SyncStep::Done`].
    pub fn settled_row(&self) -> Option<SettledRow<K>> {
        let RowTask { key, above, .. } = self.row.clone().filter(|row| row.is_finished)?;
        Some(SettledRow { key, above })
    }

    /// The rows of the page that follow the one being settled, last first, each with the stamp that its ballot must
    /// exceed.
    pub fn queued_rows(&self) -> &[(K, Stamp)] {
        let Phase::Settling { page, .. } = &self.phase else {
            return &[];
        };
        &page.unsettled
    }

    /// The quorum that settles the row can exclude the source with the highest promise, so no rejection would report it.
    pub(super) fn start_row(&self) -> SyncStep<K, V> {
        let row = self.row.as_ref().filter(|_| !R::has_flaw(Flaw::RowSettledBelowPromise));
        SyncStep::Again { above: row.map_or(Stamp::ZERO, |row| row.above) }
    }

    pub(super) fn finish_row(&mut self) -> SyncStep<K, V> {
        if let Some(row) = &mut self.row {
            row.is_finished = true;
        }
        let announcement = self.sources.announcement();
        let version = if R::has_flaw(Flaw::RowSyncAnnounced) { announcement.version } else { LayoutVersion::default() };
        SyncStep::Done(Synced(Announcement { version, ..announcement }))
    }
}
