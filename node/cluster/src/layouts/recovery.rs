//! This node's progress in the [reconciliation](trellis_spec::recovery) that follows a forced layout.
//!
//! Until its buckets are reconciled, a node deletes no data. An *audit* then searches its objects for lost blocks.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_env::seeded::NodeRules;
use trellis_env::tags::layout_record;
use trellis_env::tags::table::LAYOUTS;
use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::layout::{Decree, LayoutVersion, Partition};
use trellis_spec::recovery::{Recovery, damaged_partitions, last_force, last_metadata_loss};
use trellis_storage::{Change, SpaceClass};

use super::Layouts;
use super::losses::LossRecords;
use crate::changes::{Changes, Signal};
use crate::wire::{decode, encode};

const KEY: &[u8] = &[LAYOUTS, layout_record::RECOVERY];
const USAGE_SCAN_KEY: &[u8] = &[LAYOUTS, layout_record::USAGE_SCAN];

/// The newest forced layouts after which a [usage scan](trellis_spec::block::usage) has finished its two tasks. If the
/// record is lost or missing, the scan is repeated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UsageScanRecord {
    /// The references that this node needs have been restored.
    pub(crate) restored: LayoutVersion,
    /// Its files without references have been removed.
    pub(crate) cleaned: LayoutVersion,
}

/// The durable part of the progress. If it is lost or missing, as after an upgrade, the node reconciles again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// See [`Recovery::reconciled`].
    reconciled: LayoutVersion,
    /// No write that started before the reconciled layout has a later deadline. In microseconds since the Unix epoch.
    deadline_us: u64,
    /// Whether the node's objects must be checked for lost data, because no check has yet found all of them intact.
    needs_audit: bool,
}

#[derive(Default)]
struct State {
    record: Record,
    /// Whether the last attempt to persist `record` has failed.
    is_unstored: bool,
    usage_scan: UsageScanRecord,
    /// The number of times that an operator has requested a reconciliation since the process started.
    requests: u64,
    /// The newest layout for which `forced` and `metadata_lost` were computed.
    newest: LayoutVersion,
    forced: LayoutVersion,
    metadata_lost: LayoutVersion,
}

/// Identifies one reconciliation. It changes with every forced layout and every request of an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryRun {
    pub recovery: Recovery,
    requests: u64,
}

/// The progress of this node. In a cluster that was never forced, queries take no lock.
pub struct RecoveryState {
    layouts: Arc<Layouts>,
    state: Mutex<State>,
    changes: Signal,
}

impl RecoveryState {
    pub fn open(layouts: Arc<Layouts>) -> Self {
        let stored = layouts.rows.get(KEY).ok().and_then(|stored| stored.value);
        let record = stored.and_then(|bytes| decode(&bytes).ok()).unwrap_or_default();
        let stored = layouts.rows.get(USAGE_SCAN_KEY).ok().and_then(|stored| stored.value);
        let usage_scan = stored.and_then(|bytes| decode(&bytes).ok()).unwrap_or_default();
        RecoveryState {
            layouts,
            state: Mutex::new(State { record, usage_scan, ..State::default() }),
            changes: Signal::default(),
        }
    }

    /// Which forced layouts this node knows, and which it has reconciled.
    pub fn now(&self) -> Recovery {
        self.run().recovery
    }

    /// The reconciliation that is pending, or else the last one.
    pub fn run(&self) -> RecoveryRun {
        let state = self.state();
        RecoveryRun {
            recovery: state.as_ref().map_or_else(Recovery::default, |state| Recovery {
                forced: state.forced,
                reconciled: state.record.reconciled,
            }),
            requests: state.map_or(0, |state| state.requests),
        }
    }

    /// The newest forced layout that may have rolled back the rows of buckets; zero if there is none.
    pub fn metadata_lost(&self) -> LayoutVersion {
        self.state().map(|state| state.metadata_lost).unwrap_or_default()
    }

    /// Whether the rows of buckets may be rolled back, and not yet reconciled.
    pub fn is_metadata_suspect(&self) -> bool {
        self.metadata_lost() > self.now().reconciled
    }

    /// Whether a fact from a bucket's row may still be used that was cached when [`Self::metadata_lost`] returned
    /// `cached_at`.
    pub fn trusts_cache(&self, cached_at: LayoutVersion) -> bool {
        let recovery = Recovery { forced: self.metadata_lost(), ..Recovery::default() };
        recovery.trusts_cache::<NodeRules>(cached_at)
    }

    /// The partitions that the unreconciled layouts may have rolled back.
    pub fn damaged(&self) -> BTreeSet<Partition> {
        damaged_partitions(&self.layouts.now().peer.knowledge, self.now().reconciled)
    }

    /// Whether a write with this deadline may have started before a reconciled force.
    pub fn predates_force(&self, until_us: u64) -> bool {
        self.state().is_some_and(|state| until_us <= state.record.deadline_us)
    }

    /// The latest deadline that [predates the force](Self::predates_force); `None` if no layout was forced.
    pub(crate) fn deadline_us(&self) -> Option<u64> {
        self.state().map(|state| state.record.deadline_us)
    }

    pub fn losses(&self) -> LossRecords<'_> {
        LossRecords::of(&self.layouts)
    }

    pub fn needs_audit(&self) -> bool {
        self.state().is_some_and(|state| state.record.needs_audit)
    }

    pub(crate) fn usage_scan(&self) -> UsageScanRecord {
        self.state().map(|state| state.usage_scan).unwrap_or_default()
    }

    /// A failure is tolerated, because it only causes another scan after a restart.
    pub(crate) fn record_usage_scan(&self, record: UsageScanRecord) {
        let Some(mut state) = self.state().filter(|state| state.usage_scan != record) else {
            return;
        };
        state.usage_scan = record;
        let batch = vec![(Bytes::from_static(USAGE_SCAN_KEY), Change::Put(encode(&record)))];
        if let Err(error) = self.layouts.rows.apply_within(batch, SpaceClass::Upkeep) {
            tracing::warn!(%error, "cannot record the progress of the scan for lost references");
        }
    }

    /// Signals a request, and the end of a reconciliation. Forced layouts are signalled by [`Layouts::changes`].
    pub fn changes(&self) -> Changes {
        self.changes.subscribe()
    }

    /// Starts the reconciliation again, at the request of an operator. Returns false if no layout was ever forced.
    pub fn request(&self) -> bool {
        let Some(mut state) = self.state() else { return false };
        state.requests += 1;
        (state.record.reconciled, state.record.needs_audit) = (LayoutVersion::default(), true);
        self.store(state);
        true
    }

    /// Records that `run` has reconciled all buckets, unless an operator has requested another one since.
    pub fn finish(&self, run: RecoveryRun, deadline_us: u64) {
        let Some(mut state) = self.state().filter(|state| state.requests == run.requests) else {
            return;
        };
        let snapshot = self.layouts.now();
        let forced = snapshot.peer.knowledge.layout(run.recovery.forced);
        // Only members of the forced layout need an audit. A node that joins later receives rows that have been
        // checked.
        state.record.needs_audit |= forced.is_some_and(|layout| layout.member(snapshot.peer.me).is_some());
        (state.record.reconciled, state.record.deadline_us) = (run.recovery.forced, deadline_us);
        self.store(state);
    }

    /// Records that the audit which followed `run` has found no lost data.
    pub fn finish_audit(&self, run: RecoveryRun) {
        if let Some(mut state) = self.state().filter(|state| state.requests == run.requests) {
            state.record.needs_audit = false;
            self.store(state);
        }
    }

    /// Persists the record if that has failed. The replies about this node's audit are based on the stored record, and
    /// other nodes keep blocks until it shows the end of the audit.
    pub(crate) fn retry_store(&self) {
        if let Some(state) = self.state().filter(|state| state.is_unstored) {
            self.store(state);
        }
    }

    /// Persists the record. A failure is tolerated, because a full disk needs the garbage collection that the record
    /// allows.
    fn store(&self, mut state: MutexGuard<'_, State>) {
        let batch = vec![(Bytes::from_static(KEY), Change::Put(encode(&state.record)))];
        let result = self.layouts.rows.apply_within(batch, SpaceClass::Upkeep);
        let had_failed = std::mem::replace(&mut state.is_unstored, result.is_err());
        if let Some(error) = result.err().filter(|_| !had_failed) {
            tracing::warn!(%error, "cannot record the progress of the reconciliation; retrying");
        }
        drop(state);
        self.changes.changed();
    }

    /// Locks the state, and updates it for the newest layout. Returns `None` if no layout was ever forced.
    fn state(&self) -> Option<MutexGuard<'_, State>> {
        let snapshot = self.layouts.now();
        if snapshot.decree == Decree::default() {
            return None;
        }
        let mut state = self.state.lock();
        if state.newest < snapshot.newest() {
            let knowledge = &snapshot.peer.knowledge;
            state.newest = snapshot.newest();
            (state.forced, state.metadata_lost) = (last_force(knowledge), last_metadata_loss(knowledge));
        }
        Some(state)
    }
}
