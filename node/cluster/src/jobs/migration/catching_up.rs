//! Repairs the recent rows of a partition before it is synced.
//!
//! Leaves are hashes of keys, so a few thousand missed writes make them all differ, and a sync would compare every row of
//! the partition. Instead, a peer lists the rows that were written since this node was last in sync, and each is repaired by
//! a quorum read. That list is only a hint: the partition counts as in sync only after another comparison.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use trellis_env::boxed;
use trellis_link::Lane;
use trellis_spec::digest::leaves::{Extent, LEAVES, LeafSet};
use trellis_spec::layout::Partition;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Fetch;
use trellis_spec::row::RowKey;

use super::scope::SuspectLeaves;
use super::{Migration, PartitionSync};
use crate::common::amount::Amount;
use crate::coordinator::routing::place::Spread;
use crate::replica::rows::abridged::Abridgement;
use crate::replica::rows::recent::{RecentRow, RecentRows};
use crate::wire::{decode, encoded_bytes};

/// The sync of a partition with fewer pages takes a few seconds. It also sends less, because it copies the missed rows
/// without writing them back, and does not list the keys of those that were written just before the outage.
const PAGES_MIN: u64 = 64;
/// The total size of the rows that are being repaired. Their inline bodies share a connection with client requests.
const WINDOW_BYTES: u64 = 192 << 10;
/// Smaller rows count as this size, which limits their number.
const ROW_MIN_BYTES: u64 = WINDOW_BYTES / 128;

/// The last time at which this node probably had all rows of a partition, in microseconds.
#[derive(Clone, Copy)]
pub(crate) enum LastComplete {
    /// The start of a comparison.
    At(u64),
    /// When it last stored a row before its process started at this time.
    BeforeStart(u64),
}

impl Migration {
    /// Repairs recent rows if that is likely to be faster than a sync of these leaves. Returns whether it has repaired any.
    #[boxed]
    pub(crate) async fn catch_up(&self, partition: Partition, leaves: LeafSet, since: LastComplete) -> bool {
        let replica = &self.coordinator.replica;
        if replica.is_block_partition(partition) || leaves.count() < u32::from(LEAVES) / 4 {
            return false;
        }
        let _lock = self.lock(partition).await;
        let Ok(sync) = self.prepare_sync(partition, SuspectLeaves(leaves)) else {
            return false;
        };
        sync.measure().await;
        let size = replica.repairs().copies.size_of(partition);
        if size.is_none_or(|size| size.amount.rows < PAGES_MIN * u64::from(sync.page_limit())) {
            return false;
        }
        let mut repaired_rows = 0;
        // The sync that follows deals with any failure.
        let _ = sync.repair_recent_rows(since, &mut repaired_rows).await;
        repaired_rows > 0
    }
}

impl PartitionSync<'_, SuspectLeaves> {
    async fn repair_recent_rows(&self, since: LastComplete, repaired_rows: &mut u64) -> Option<()> {
        let coordinator = self.coordinator;
        let is_source = |node: &NodeId| *node != coordinator.me() && coordinator.is_connected(*node);
        let source = (coordinator.nearest_first(self.place.sets.members()).into_iter()).find(is_source)?;
        let complete_us = match since {
            LastComplete::At(time_us) => time_us,
            LastComplete::BeforeStart(start_us) => self.latest_write_before(start_us).await?,
        };
        let since_us = complete_us.saturating_sub(self.margin_us());
        let mut from = None;
        loop {
            let (recent, bound) = self.recent_rows(source, from, since_us).await?;
            (coordinator.pace_background(source, encoded_bytes(&recent) as u64)).await;
            self.repair_all(source, recent.rows, repaired_rows).await?;
            from = Some(bound?);
        }
    }

    /// How much earlier than its arrival a write can be stamped.
    fn margin_us(&self) -> u64 {
        let limits = &self.coordinator.limits;
        (limits.clock_skew_max_ms + limits.request_deadline_ms) * 1000
    }

    async fn latest_write_before(&self, start_us: u64) -> Option<u64> {
        let mut from = None;
        let mut latest_us = 0;
        // A write that arrived after the start must not count.
        let limit_us = start_us.saturating_sub(self.margin_us());
        loop {
            let (recent, bound) = self.recent_rows(self.coordinator.me(), from, limit_us).await?;
            latest_us = latest_us.max(recent.latest_other_us);
            match bound {
                Some(bound) => from = Some(bound),
                None => return Some(latest_us),
            }
        }
    }

    /// Also returns the key at which the search continues.
    async fn recent_rows(
        &self,
        node: NodeId,
        from: Option<RowKey>,
        since_us: u64,
    ) -> Option<(RecentRows, Option<RowKey>)> {
        self.check_view().ok()?;
        let pull = Call::Pull { extent: Extent::Everything, from, limit: self.page_limit() };
        let abridgement = Abridgement::OlderRows { since_us };
        let pending = (self.coordinator).call_abridged(&self.place, node, Lane::Bulk, pull, Some(&abridgement));
        let transfer = (self.coordinator.calls).transfer(node, Lane::Bulk, self.step_timeout(), pending);
        let (CallReply::Pulled(page), body) = transfer.await? else {
            return None;
        };
        Some((decode(&body).ok()?, page.bound))
    }

    async fn repair_all(&self, source: NodeId, rows: Vec<RecentRow>, repaired_rows: &mut u64) -> Option<()> {
        let mut rows = rows.into_iter().peekable();
        let mut running = FuturesUnordered::new();
        let mut running_bytes = 0;
        let size = |row: &RecentRow| row.inline_bytes.max(ROW_MIN_BYTES);
        loop {
            while let Some(row) = rows.next_if(|row| running_bytes == 0 || running_bytes + size(row) <= WINDOW_BYTES) {
                let bytes = size(&row);
                running_bytes += bytes;
                running.push(async move { (bytes, self.repair_row(source, row).await) });
            }
            let Some((bytes, is_repaired)) = running.next().await else {
                return Some(());
            };
            running_bytes -= bytes;
            *repaired_rows += u64::from(is_repaired?);
        }
    }

    /// Returns whether this node has gained the row, and `None` if the pass must end.
    async fn repair_row(&self, source: NodeId, row: RecentRow) -> Option<bool> {
        let coordinator = self.coordinator;
        let before = self.local_value(&row.key).await;
        if before.as_ref().is_some_and(|value| value.ballot >= row.ballot) {
            return Some(false);
        }
        // A write-back may use part of the reserve of a full disk, but a repair may not.
        if self.is_repair_without_space() {
            return None;
        }
        // This node's own reply comes first, so the read finds a difference, and writes the newest value back.
        let fetch = if row.inline_bytes > 0 { Fetch::Full } else { Fetch::Metadata };
        let read = Box::pin(coordinator.read_stored(self.place.partition, &row.key, Spread::Majorities, fetch));
        self.within_window(read, Result::is_ok).await.ok()?;
        let Some(value) = self.local_value(&row.key).await.filter(|value| Some(value) != before.as_ref()) else {
            return Some(false);
        };
        let amount = Amount::row(&row.key, &value);
        self.record_copy_and_wait(amount).await;
        let bytes = amount.bytes + encoded_bytes(&value) as u64;
        coordinator.pace_background(source, bytes).await;
        coordinator.pace_background_to(source, bytes).await;
        Some(true)
    }
}
