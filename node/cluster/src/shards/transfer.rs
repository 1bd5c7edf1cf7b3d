//! Copies the rows of a moving range from its source shard to its destination, page by page
//! (`docs/design/sharding.md`).
//!
//! The source sends metadata only. The destination reports which inline bodies it is missing, so a pass over rows that
//! have been copied before is cheap.
//!
//! A row is *settled* if a quorum has accepted its value. Other rows are settled on the *joint quorum*, which consists
//! of majorities of both shards.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::layout::Pulled;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::corrupt::restores;
use trellis_spec::register::{Accepted, SettleOutcome};
use trellis_spec::row::{Row, RowKey};
use trellis_spec::shard::{
    CopyResult, KeySpan, Merge, Move, Request, Response, ShardId, Stage, TABLES, TransferPage, is_copied,
    object_key_of, relocate, row_range, transfer_page,
};
use trellis_spec::stamp::Stamp;
use trellis_spec::usage::Usage;

use super::client::{Responses, ShardClient};
use crate::bandwidth::ReadKind;
use crate::common::amount::Amount;
use crate::coordinator::Contention;
use crate::coordinator::fetching::SizedReply;
use crate::coordinator::routing::place::Spread;
use crate::coordinator::rows::operations::ClusterError;
use crate::replica::cells::counters::UsageCounters;
use crate::replica::shards::lost::declaring_lost;
use crate::replica::shards::sizes::row_size;
use crate::wire::encode;

/// A message has rows of at most this total size, or a single row.
const BATCH_MAX_BYTES: u64 = 512 << 10;
/// The number of batches of inline bodies that are in flight.
const CONCURRENT_BATCHES: usize = 4;
/// The number of rows that are settled concurrently.
const CONCURRENT_SETTLES: usize = 32;
/// The number of attempts to copy a row of a *frozen* shard, which rejects all clients while its map is rebuilt.
const MERGE_ATTEMPTS: usize = 3;

/// The pages that the replicas of the source returned.
type Pages = BTreeMap<NodeId, Pulled<RowKey, Row>>;
/// A row under its key in the source.
type SourceRow = (RowKey, Accepted<Row>);
/// A row that must be settled above a stamp.
type Unsettled = (RowKey, Stamp);

/// A pass over a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pass {
    /// Skips the rows that cannot be copied.
    Precopy,
    /// Settles the rows that cannot be copied on the joint quorum.
    Final,
}

/// The destination's response to one row.
struct OfferResult {
    row: SourceRow,
    is_copied: bool,
    /// Whether some replica, not necessarily a quorum, needs the inline body.
    needs_body: bool,
}

impl ShardClient<'_> {
    /// Transfers the range, and reports each page to `progress`. Returns the usage of the rows that were settled
    /// already.
    #[boxed]
    pub async fn transfer(
        &self,
        moving: &Move,
        pass: Pass,
        progress: &(dyn Fn(Amount) + Sync),
    ) -> Result<Usage, ClusterError> {
        let mut usage = UsageCounters::default();
        for table in TABLES {
            let (mut from, to) = row_range(table, moving.source, &moving.keys);
            loop {
                let (mut page, pages) = self.pull(moving.source, from, to.clone()).await?;
                let holders: Vec<NodeId> = pages.into_keys().collect();
                let mut amount = Amount::default();
                for (key, accepted) in &page.copies {
                    usage = usage.plus(UsageCounters::of(key, Some(accepted)));
                    (amount.rows, amount.bytes) = (amount.rows + 1, amount.bytes + row_size(key, Some(accepted)));
                }
                page.unsettled.extend(self.copy(moving, page.copies, &holders).await?);
                if pass == Pass::Final {
                    let settles = page.unsettled.into_iter().map(|row| self.settle(row));
                    let settles = stream::iter(settles.collect::<Vec<_>>()).buffer_unordered(CONCURRENT_SETTLES);
                    settles.try_collect::<()>().await?;
                }
                progress(amount);
                match page.bound {
                    Some(bound) => from = bound,
                    None => break,
                }
                self.coordinator.throttle_steps(1).await;
            }
        }
        Ok(Usage { objects: usage.objects, bytes: usage.bytes, uploads: usage.uploads, is_exact: false })
    }

    /// The lowest of these keys for which any responding replica of a shard has a row.
    #[boxed]
    pub(crate) async fn lowest_key(&self, shard: ShardId, keys: &KeySpan) -> Result<Option<RowKey>, ClusterError> {
        let mut lowest_keys = Vec::new();
        for table in TABLES {
            let (from, to) = row_range(table, shard, keys);
            if from < to {
                let (_, pages) = self.pull(shard, from, to).await?;
                lowest_keys.extend(pages.values().filter_map(|page| Some(object_key_of(&page.rows.first()?.0))));
            }
        }
        Ok(lowest_keys.into_iter().min())
    }

    /// Copies the newest value that any replica reports for each row of a frozen range, unless the owner has a newer
    /// one. Such rows cannot be settled, because no map routes requests to both shards.
    #[boxed]
    pub async fn merge(&self, merge: &Merge) -> Result<(), ClusterError> {
        let moving = &Move {
            source: merge.source.shard,
            destination: merge.destination.shard,
            keys: merge.keys.clone(),
            stage: Stage::Copying,
            started_ms: 0,
            bytes: 0,
            overlap: None,
        };
        for table in TABLES {
            let (mut from, to) = row_range(table, moving.source, &moving.keys);
            loop {
                let (page, pages) = self.pull(moving.source, from, to.clone()).await?;
                let holders: Vec<NodeId> = pages.keys().copied().collect();
                let mut rows = page.copies;
                rows.extend(page.unsettled.iter().filter_map(|(key, _)| newest_value(&pages, key)));
                rows.retain(|(_, accepted)| accepted.ballot > merge.cutoff);
                for _ in 0..MERGE_ATTEMPTS {
                    let failed = BTreeMap::from_iter(self.copy(moving, rows.clone(), &holders).await?);
                    rows.retain(|(key, _)| failed.contains_key(key));
                }
                for row in rows {
                    self.merge_unfetched(moving, row).await?;
                }
                let Some(bound) = page.bound else { break };
                from = bound;
            }
        }
        Ok(())
    }

    /// Copies a row of a frozen range whose body the source's quorum did not supply. If no remaining replica has the
    /// body, only the metadata is copied, because no client could delete the row to let the rebuild finish.
    async fn merge_unfetched(self, moving: &Move, (key, head): SourceRow) -> Result<(), ClusterError> {
        let coordinator = self.coordinator;
        let place = coordinator.place_shard(moving.source, Spread::Majorities);
        let timeout = Duration::from_millis(coordinator.limits.request_deadline_ms);
        let mut intact = None;
        let mut have_all_replied = true;
        for node in coordinator.remaining_replicas(place.partition) {
            let fetch = self.fetch(moving, node, std::slice::from_ref(&key));
            let reply = coordinator.calls.transfer(node, Lane::Bulk, timeout, fetch).await;
            match reply.and_then(|(mut rows, _)| rows.pop()) {
                Some(copy) => intact = intact.or(copy.filter(|copy| restores(&head, copy))),
                None => have_all_replied = false,
            }
        }
        let rows = match intact {
            Some(Accepted { content, .. }) => vec![(key, Accepted { content, ..head })],
            None if have_all_replied => {
                tracing::warn!(key = %key.escape_ascii(), "merging a row whose body no remaining replica has");
                declaring_lost((key, head))
            }
            None => return Err(ClusterError::NoQuorum),
        };
        let results = self.offer(moving, rows).await?;
        if results.iter().all(|result| result.is_copied) { Ok(()) } else { Err(ClusterError::NoQuorum) }
    }

    /// A page of the source, and what each replica returned for it.
    async fn pull(
        self,
        shard: ShardId,
        from: RowKey,
        to: RowKey,
    ) -> Result<(TransferPage<RowKey, Row>, Pages), ClusterError> {
        let Responses { sets, by_node } = self.send_fenced(shard, Request::Pull { from, to }).await?;
        let mut pages = BTreeMap::new();
        for (node, response) in by_node {
            if let Response::Pulled(page) = response {
                self.coordinator.pace_background(node, encode(&page).len() as u64).await;
                pages.insert(node, page);
            }
        }
        let page = transfer_page::<_, _, NodeRules>(&sets, &pages).ok_or(ClusterError::NoQuorum)?;
        Ok((page, pages))
    }

    /// Copies settled rows, and returns those that are not on a quorum of the destination afterwards.
    async fn copy(
        self,
        moving: &Move,
        rows: Vec<SourceRow>,
        holders: &[NodeId],
    ) -> Result<Vec<Unsettled>, ClusterError> {
        let mut without_body = Vec::new();
        let mut unsettled = Vec::new();
        for batch in batches(rows, |_| 0) {
            for offer_result in self.offer(moving, batch).await? {
                if offer_result.needs_body {
                    without_body.push(offer_result.row);
                } else if !offer_result.is_copied {
                    unsettled.push(to_settle(offer_result.row));
                }
            }
        }
        let batches = batches(without_body, Row::inline_bytes).into_iter();
        let copies: Vec<_> = batches.map(|batch| self.copy_bodies(moving, batch, holders)).collect();
        let mut copies = stream::iter(copies).buffer_unordered(CONCURRENT_BATCHES);
        while let Some(failed) = copies.try_next().await? {
            unsettled.extend(failed);
        }
        Ok(unsettled)
    }

    async fn copy_bodies(
        self,
        moving: &Move,
        mut missing: Vec<SourceRow>,
        holders: &[NodeId],
    ) -> Result<Vec<Unsettled>, ClusterError> {
        let mut complete = Vec::with_capacity(missing.len());
        let keys: Vec<RowKey> = missing.iter().map(|(key, _)| key.clone()).collect();
        let bytes = missing.iter().map(|(_, head)| body_bytes(head)).sum();
        let sources = self.coordinator.rank_sources(holders.to_vec(), |_| true);
        let mut fetch = (self.coordinator)
            .fetch_in_background(sources, bytes, |node| Box::pin(self.fetch(moving, node, &keys)))
            .await;
        let mut last_source = None;
        while !missing.is_empty()
            && let Some((source, rows)) = fetch.next_reply().await
        {
            last_source = Some(source);
            let mut fetched: BTreeMap<&RowKey, Option<Accepted<Row>>> = keys.iter().zip(rows).collect();
            for (key, head) in std::mem::take(&mut missing) {
                // The row may have been replaced since it was pulled.
                let is_same = |row: &Accepted<Row>| (row.ballot, row.op) == (head.ballot, head.op);
                match fetched.remove(&key).flatten().filter(is_same) {
                    Some(row) => complete.push((key, row)),
                    None => missing.push((key, head)),
                }
            }
        }
        drop(fetch);
        if !complete.is_empty() {
            let offer_result = self.offer(moving, complete).await?.into_iter();
            missing.extend(
                offer_result.filter(|offer_result| !offer_result.is_copied).map(|offer_result| offer_result.row),
            );
        }
        self.coordinator.throttle_steps(1).await;
        if let Some(source) = last_source.filter(|_| self.coordinator.throttle.is_busy()) {
            // The source has timed the fetch, so no further reads are reported.
            let rest = self.coordinator.report_reads(source, ReadKind::Row, 0).await;
            self.coordinator.env.clock.sleep(rest).await;
        }
        Ok(missing.into_iter().map(to_settle).collect())
    }

    /// One source replica's values for the first of these keys; none if it rejects the request.
    async fn fetch(self, moving: &Move, node: NodeId, keys: &[RowKey]) -> SizedReply<Vec<Option<Accepted<Row>>>> {
        let place = self.coordinator.place_shard(moving.source, Spread::Majorities);
        let request = Call::Move(Request::Fetch(keys.to_vec()));
        let call = self.coordinator.call_member(&place, node, Lane::Bulk, request);
        let (CallReply::Move(Response::Rows(rows)), _) = call.await else {
            return (Vec::new(), 0);
        };
        let bytes = rows.iter().flatten().map(body_bytes).sum();
        (rows, bytes)
    }

    async fn offer(self, moving: &Move, rows: Vec<SourceRow>) -> Result<Vec<OfferResult>, ClusterError> {
        let mut copies = rows.clone();
        copies.iter_mut().for_each(|(key, _)| relocate(key, moving.destination));
        let destination = self.coordinator.place_shard(moving.destination, Spread::Majorities);
        let bytes = encode(&copies).len() as u64;
        for node in destination.sets.members() {
            self.coordinator.pace_background_to(node, bytes).await;
        }
        let Responses { sets, by_node } = self.send_fenced(moving.destination, Request::Copy(copies)).await?;
        let result = |node: NodeId, index: usize| {
            let Some(Response::Copied(results)) = by_node.get(&node) else {
                return None;
            };
            results.get(index).copied()
        };
        let offer_result = rows.into_iter().enumerate().map(|(index, row)| OfferResult {
            row,
            is_copied: is_copied::<NodeRules>(&sets, |node| result(node, index) == Some(CopyResult::Stored)),
            needs_body: (by_node.keys()).any(|node| result(*node, index) == Some(CopyResult::NeedsBody)),
        });
        Ok(offer_result.collect())
    }

    /// Settles a row through the cached map, which is at least as new as this one.
    async fn settle(self, (mut row, above): Unsettled) -> Result<(), ClusterError> {
        let coordinator = self.coordinator;
        let bucket = self.map.bucket();
        relocate(&mut row, bucket);
        let place = coordinator.place_key(bucket, &object_key_of(&row), Spread::Majorities);
        match coordinator.settle(place, &row, above, Contention::Expected).await {
            SettleOutcome::Settled(_) => Ok(()),
            SettleOutcome::Gated => Err(ClusterError::Gated),
            SettleOutcome::NoQuorum => Err(ClusterError::NoQuorum),
        }
    }
}

fn newest_value(pages: &Pages, key: &RowKey) -> Option<SourceRow> {
    let cells = pages.values().flat_map(|page| &page.rows).filter(|(row, _)| row == key);
    let values = cells.filter_map(|(_, cell)| cell.accepted.as_ref());
    Some((key.clone(), values.max_by_key(|accepted| accepted.ballot)?.clone()))
}

fn body_bytes(accepted: &Accepted<Row>) -> u64 {
    accepted.content.live().map_or(0, Row::inline_bytes)
}

fn to_settle((key, accepted): SourceRow) -> Unsettled {
    (key, accepted.ballot)
}

/// Divides rows into messages. `body_bytes` is the size that a row will have in addition to its metadata.
fn batches(rows: Vec<SourceRow>, body_bytes: fn(&Row) -> u64) -> Vec<Vec<SourceRow>> {
    let mut batches: Vec<Vec<SourceRow>> = Vec::new();
    let mut free: u64 = 0;
    for row in rows {
        let bytes = encode(&row).len() as u64 + row.1.content.live().map_or(0, body_bytes);
        match batches.last_mut().filter(|_| bytes <= free) {
            Some(batch) => batch.push(row),
            None => {
                batches.push(vec![row]);
                free = BATCH_MAX_BYTES;
            }
        }
        free = free.saturating_sub(bytes);
    }
    batches
}
