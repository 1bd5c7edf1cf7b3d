//! Opens the partitions that this node has just entered. It serves no request there until it has their gates, fences
//! and purge watermarks.
//!
//! These are pulled for all partitions at once, ahead of the much slower syncs of the rows.

use std::time::Duration;

use futures_util::StreamExt;
use trellis_spec::digest::leaves::Extent;
use trellis_spec::layout::{Partition, Sync, SyncInput, SyncStep};
use trellis_spec::peer::Call;
use trellis_spec::register::Accepted;
use trellis_spec::replica::CopyOutcome;
use trellis_spec::row::{Row, RowKey, gate_and_fence_keys};

use super::rows::Pass;
use super::{Everything, Interrupted, Migration, PartitionSync, Scope};
use crate::common::amount::Amount;
use crate::coordinator::quorum::recorded;
use crate::jobs::runner::Runner;

/// The number of partitions that are opened concurrently. Each needs only a small message to a few nodes.
const CONCURRENT_OPENS: usize = 256;
/// A pull has no end key, so its page also contains rows that follow the gates. Most partitions have few gates, so the
/// first page is small, and each further page is larger by a factor.
const FIRST_PAGE_ROWS: u32 = 4;
const PAGE_GROWTH: u32 = 8;

impl<S: Scope> PartitionSync<'_, S> {
    /// Runs [`Sync::entering`] until the partition is open, unless it already is. `timeout` limits the time
    /// without progress.
    pub(super) async fn open(&self, timeout: Duration) -> Result<(), Interrupted> {
        let replica = &self.coordinator.replica;
        let context = self.place.sync_context();
        if replica.rows().has_opened(context)? {
            return Ok(());
        }
        let sync = Sync::entering(self.sources.clone(), gate_and_fence_keys());
        let mut protocol = recorded::sync(replica.recorder(), sync, Extent::Everything);
        let mut pass = Pass::default();
        let mut page_rows = FIRST_PAGE_ROWS;
        let mut step = protocol.on(SyncInput::Start);
        loop {
            step = match step {
                SyncStep::Pull { round, from } => {
                    let extent = Extent::Everything;
                    let limit = page_rows;
                    pass = Pass::default();
                    self.pull_from_all(&mut pass, round, &Call::Pull { extent, from, limit }, timeout);
                    page_rows = page_rows.saturating_mul(PAGE_GROWTH).min(self.page_limit());
                    SyncStep::Wait
                }
                SyncStep::Wait => self.next_step(&mut protocol, &mut pass, timeout).await?,
                SyncStep::Copy(gates) => {
                    self.store_gates(&gates).await?;
                    protocol.on(SyncInput::Copied(Vec::new()))
                }
                SyncStep::Raise(watermark) => return Ok(replica.rows().raise_watermark(context, watermark).await?),
                SyncStep::Ask(..) | SyncStep::Again { .. } | SyncStep::Gated(_) | SyncStep::Done(_) => {
                    return Err(Interrupted::NoQuorum);
                }
            };
        }
    }

    /// Stores gates and fences durably. Clients are waiting, so the bandwidth limit of syncs does not apply.
    async fn store_gates(&self, gates: &[(RowKey, Accepted<Row>)]) -> Result<(), Interrupted> {
        for (key, gate) in gates {
            match self.store_locally(key, gate).await? {
                CopyOutcome::AlreadyStored => {}
                CopyOutcome::Stored => self.record_copy(Amount::row(key, gate)),
                CopyOutcome::NeedsBody | CopyOutcome::Promised(_) => return Err(Interrupted::NoQuorum),
            }
        }
        Ok(self.coordinator.replica.rows().copies_durable().await?)
    }
}

impl Migration {
    /// Opens new partitions whenever the knowledge of layouts changes, and retries failures after a delay. Never
    /// returns.
    pub(super) async fn keep_open(&self) {
        let mut runner = Runner::new(&self.coordinator).woken_by(self.coordinator.layouts().changes());
        let retry_delay = Duration::from_millis(self.coordinator.limits.sync_retry_delay_ms);
        loop {
            let failures = self.open_all().await;
            runner.after(if failures == 0 { Duration::MAX } else { retry_delay }).await;
        }
    }

    /// Opens all partitions that are not open yet. Returns the number of failures.
    async fn open_all(&self) -> usize {
        let entering = self.entering();
        let count = entering.len();
        let opened = futures_util::stream::iter(entering).map(|partition| self.open(partition));
        let opened = opened.buffer_unordered(CONCURRENT_OPENS);
        let opened: usize = opened.filter(|opened| std::future::ready(*opened)).count().await;
        count - opened
    }

    async fn open(&self, partition: Partition) -> bool {
        // A partition whose sources do not reply must not delay the others for long.
        let timeout = Duration::from_millis(self.coordinator.limits.request_deadline_ms);
        let opened = match self.prepare_sync(partition, Everything) {
            Ok(sync) => sync.open(timeout).await,
            Err(interrupted) => Err(interrupted),
        };
        if let Err(interrupted) = &opened {
            tracing::debug!(?partition, %interrupted, "cannot fetch the gates and purge watermarks of a partition; retrying");
        }
        opened.is_ok()
    }

    /// The partitions of rows that an active layout assigns to this node, and that have no purge watermark yet.
    fn entering(&self) -> Vec<Partition> {
        let snapshot = self.coordinator.layouts().now();
        let me = snapshot.peer.me;
        let knowledge = &snapshot.peer.knowledge;
        let partitions = knowledge.newest().into_iter().flat_map(|newest| newest.row_partitions());
        let is_entering = |partition: &Partition| {
            let view = knowledge.view(*partition);
            let mut active = knowledge.since(view.lo);
            active.any(|layout| layout.holds(me, *partition)) && self.coordinator.replica.is_entering(*partition)
        };
        partitions.filter(is_entering).collect()
    }
}
