//! Purge watermarks (*watermarks*) and tombstone purging at a replica. [`trellis_spec::tombstone`] decides; this module
//! persists the results.
//!
//! A purge holds the partition's lock like any change of rows, so no request sees the tombstone gone together with the
//! old watermark. A reader that does not hold the lock reads the watermark last.
//!
//! `docs/design/tombstones.md` describes purging, and `docs/design/layouts.md` describes syncs.

use std::collections::BTreeMap;
use std::sync::Arc;

use trellis_env::seeded::NodeRules;
use trellis_locks::Mutex;
use trellis_spec::layout::Partition;
use trellis_spec::peer::CallReply;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Row, RowKey, is_purgeable};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::{SyncActivity, may_purge, report, tombstone_ballot, watermark_after_purge};
use trellis_spec::trace::{PurgeContext, PurgedRow, RaisedWatermark, Record, ReportStep};
use trellis_storage::{Position, Versioned};

use super::RowReplica;
use crate::common::keyspace::PartitionEpoch;
use crate::peers::trust::PeerTrust;
use crate::replica::fencing::{ReplicaError, RequestContext};

/// The maximum number of rows in one report or purge request.
pub(crate) const REQUEST_MAX_ROWS: usize = 256;
/// The number of rows that are handled per acquisition of the lock, which bounds the delay for clients.
const ROWS_UNDER_LOCK: usize = 16;

/// The number of syncs that are pulling rows into this node, for each partition.
#[derive(Debug, Default)]
pub(crate) struct ActivePulls(Arc<Mutex<BTreeMap<Partition, usize>>>);

/// A guard that marks a partition as being pulled: while it exists, rows may be in flight to this node.
#[derive(Debug)]
pub(crate) struct PullGuard {
    partition: Partition,
    counts: Arc<Mutex<BTreeMap<Partition, usize>>>,
}

impl ActivePulls {
    /// Registers a sync that starts to pull.
    pub(crate) fn begin(&self, partition: Partition) -> PullGuard {
        *self.0.lock().entry(partition).or_default() += 1;
        PullGuard { partition, counts: self.0.clone() }
    }

    pub(crate) fn includes(&self, partition: Partition) -> bool {
        self.0.lock().contains_key(&partition)
    }

    fn of(&self, partition: Partition) -> SyncActivity {
        if self.includes(partition) { SyncActivity::Pulling } else { SyncActivity::Quiet }
    }
}

impl Drop for PullGuard {
    fn drop(&mut self) {
        let mut counts = self.counts.lock();
        if let Some(count) = counts.get_mut(&self.partition) {
            *count -= 1;
        }
        counts.retain(|_, count| *count > 0);
    }
}

impl RowReplica<'_> {
    /// Whether this node serves the partition of a sync that runs under this view.
    pub(crate) fn has_opened(&self, context: RequestContext) -> Result<bool, ReplicaError> {
        let epoch = PartitionEpoch::of(&self.replica.admit(context)?);
        Ok(self.replica.is_open(&self.replica.layouts().now(), epoch)?)
    }

    /// Raises the purge watermark to the one that this node's sync received under this view. The node then serves the
    /// partition, so its gates and fences must already be durable.
    pub(crate) async fn raise_watermark(&self, context: RequestContext, watermark: Stamp) -> Result<(), ReplicaError> {
        self.replica.cells().ready().await?;
        let position = self.replica.read(|| self.raise_watermark_locked(context, watermark)).await?;
        self.replica.durable(position).await
    }

    fn raise_watermark_locked(&self, context: RequestContext, watermark: Stamp) -> Result<Position, ReplicaError> {
        let mut rows = self.replica.cells().lock(context.partition);
        let epoch = PartitionEpoch::of(&self.replica.admit(context)?);
        let own_watermark = self.replica.cells().watermark(epoch)?;
        let is_higher =
            own_watermark.value.is_none_or(|own_watermark| own_watermark < watermark) && watermark > Stamp::ZERO;
        if is_higher || !self.replica.is_open(&self.replica.layouts().now(), epoch)? {
            let position = rows.raise(epoch, watermark)?;
            self.record_raised(epoch, watermark, position);
            return Ok(position);
        }
        Ok(own_watermark.written_at)
    }

    /// Reports the stamp that this node holds for each of these rows.
    ///
    /// The purge watermark does not stand in for the stamp of an absent row, because the purges of other rows may have
    /// raised it without this replica ever holding the tombstone. A sync that started before the tombstone was written
    /// could still copy the deleted value below the watermark.
    pub async fn report(&self, context: RequestContext, keys: &[RowKey]) -> Result<CallReply, ReplicaError> {
        if keys.len() > REQUEST_MAX_ROWS {
            return Ok(CallReply::Failed);
        }
        let mut stamps = Vec::with_capacity(keys.len());
        let mut position = Position::default();
        for chunk in keys.chunks(ROWS_UNDER_LOCK) {
            let Some(reported) = self.replica.serve_read(|| self.report_chunk(context, chunk)).await? else {
                return Ok(CallReply::Failed);
            };
            stamps.extend(reported.value);
            position = position.max(reported.written_at);
        }
        // The report is valid only under this view.
        self.replica.admit(context)?;
        self.replica.durable(position).await?;
        Ok(CallReply::Reported(stamps))
    }

    /// Reads the stamps for a report, under the partition's lock. Returns `None` if this node may not purge. Other
    /// replicas then keep their tombstones too, because repair would copy them back from this node.
    fn report_chunk(
        &self,
        context: RequestContext,
        keys: &[RowKey],
    ) -> Result<Option<Versioned<Vec<Stamp>>>, ReplicaError> {
        let _partition = self.replica.cells().lock(context.partition);
        let epoch = PartitionEpoch::of(&self.replica.admit(context)?);
        let Some(purge_context) = self.purge_context(context) else {
            return Ok(None);
        };
        let mut value = Vec::with_capacity(keys.len());
        let mut written_at = Position::default();
        for key in keys {
            let cell = self.replica.cells().load(epoch, key, Fetch::Metadata)?;
            let is_allowed = self.replica.shards().allows_purge(context, epoch, key)?;
            value.push(if is_allowed { report(&cell.value) } else { Stamp::ZERO });
            written_at = written_at.max(cell.written_at);
        }
        self.record_reported(epoch, purge_context, keys, &value);
        Ok(Some(Versioned { value, written_at }))
    }

    /// Purges those of the tombstones that this node may purge. All replicas have reported them under the request's
    /// view.
    pub async fn purge(
        &self,
        context: RequestContext,
        tombstones: &[(RowKey, Stamp)],
    ) -> Result<CallReply, ReplicaError> {
        self.replica.cells().ready().await?;
        if tombstones.len() > REQUEST_MAX_ROWS {
            return Ok(CallReply::Failed);
        }
        let mut count = 0;
        let mut position = Position::default();
        for chunk in tombstones.chunks(ROWS_UNDER_LOCK) {
            let (purged, written_at) = self.replica.serve_read(|| self.purge_chunk(context, chunk)).await?;
            (count, position) = (count + purged, position.max(written_at));
        }
        self.replica.durable(position).await?;
        Ok(CallReply::Forgotten(count))
    }

    fn purge_chunk(
        &self,
        context: RequestContext,
        tombstones: &[(RowKey, Stamp)],
    ) -> Result<(u32, Position), ReplicaError> {
        let mut rows = self.replica.cells().lock(context.partition);
        let epoch = PartitionEpoch::of(&self.replica.admit(context)?);
        let Some(purge_context) = self.purge_context(context) else {
            return Ok((0, Position::default()));
        };
        let mut watermark = self.replica.cells().watermark(epoch)?.value.unwrap_or_default();
        let mut purged = Vec::new();
        for (key, tombstone) in tombstones {
            let is_allowed = is_purgeable(key)
                && self.is_old(*tombstone)
                && self.replica.shards().allows_purge(context, epoch, key)?;
            let cell = self.replica.cells().load(epoch, key, Fetch::Metadata)?;
            let raised = watermark_after_purge::<Row, NodeRules>(&cell.value, watermark, *tombstone);
            if let Some(raised) = raised.filter(|_| is_allowed) {
                assert!(
                    tombstone_ballot(&cell.value).is_some_and(|ballot| ballot <= raised),
                    "only a tombstone is purged, and the watermark then rejects every write that it would have"
                );
                watermark = raised;
                purged.push((key, *tombstone));
            }
        }
        if purged.is_empty() {
            return Ok((0, Position::default()));
        }
        let keys: Vec<&RowKey> = purged.iter().map(|(key, _)| *key).collect();
        let position = rows.purge(epoch, &keys, watermark)?;
        self.record_purged(epoch, purge_context, &purged, watermark, position);
        Ok((u32::try_from(purged.len()).unwrap_or(u32::MAX), position))
    }

    /// The context in which this node may purge tombstones that were reported under this view; `None` if it may not.
    fn purge_context(&self, context: RequestContext) -> Option<PurgeContext> {
        // With a skewed clock, this node would misjudge the age of tombstones.
        if self.replica.peer_trust().and_then(PeerTrust::clock_differs_us).is_some() {
            return None;
        }
        let snapshot = self.replica.layouts().now();
        let me = snapshot.peer.me;
        let knowledge = &snapshot.peer.knowledge;
        let purge_context = PurgeContext {
            view: context.view,
            known_at: snapshot.written_at.0,
            syncs: self.replica.active_pulls.of(context.partition),
        };
        let activity = SyncActivity::of(purge_context.syncs, snapshot.synced(context.partition, me), snapshot.newest());
        may_purge::<NodeRules>(knowledge, me, context.partition, context.view, activity).then_some(purge_context)
    }

    /// Whether a tombstone is old enough by this node's clock, because the requester's clock may be ahead. A watermark
    /// near the present or in the future would reject the writes of clients.
    fn is_old(&self, tombstone: Stamp) -> bool {
        let age_us = self.replica.limits.tombstone_age_us();
        tombstone.time.saturating_add(age_us / 2) <= self.replica.dates().due_us
    }

    /// Traces a report. The caller of this and the following functions holds the partition's lock, so that the trace
    /// has the order in which the rows and the watermark changed.
    fn record_reported(&self, epoch: PartitionEpoch, purge_context: PurgeContext, keys: &[RowKey], stamps: &[Stamp]) {
        let Some(recorder) = self.replica.recorder() else {
            return;
        };
        let rows = keys.iter().zip(stamps);
        let traced = rows.filter(|(key, _)| recorder.is_traced(key));
        let stamps: Vec<(RowKey, Stamp)> = traced.map(|(key, stamp)| (key.clone(), *stamp)).collect();
        if !stamps.is_empty() {
            recorder.record(&Record::Reported(ReportStep {
                partition: epoch.partition,
                entered: epoch.entered,
                grounds: purge_context,
                held: stamps,
            }));
        }
    }

    fn record_purged(
        &self,
        epoch: PartitionEpoch,
        purge_context: PurgeContext,
        purged: &[(&RowKey, Stamp)],
        watermark: Stamp,
        position: Position,
    ) {
        let Some(recorder) = self.replica.recorder() else {
            return;
        };
        for (key, tombstone) in purged.iter().filter(|(key, _)| recorder.is_traced(key)) {
            recorder.record(&Record::Forgotten(PurgedRow {
                partition: epoch.partition,
                entered: epoch.entered,
                grounds: purge_context,
                key: (*key).clone(),
                tombstone: *tombstone,
                watermark,
                position: position.0,
            }));
        }
    }

    fn record_raised(&self, epoch: PartitionEpoch, watermark: Stamp, position: Position) {
        if let Some(recorder) = self.replica.recorder() {
            recorder.record(&Record::Raised(RaisedWatermark {
                partition: epoch.partition,
                entered: epoch.entered,
                watermark,
                position: position.0,
            }));
        }
    }
}
