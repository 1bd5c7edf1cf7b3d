//! Reads of ranges of K2V items: pages of items, pages of the index of partition keys, and the search that precedes the
//! watch of a range.

use std::time::Duration;

use bytes::Bytes;
use trellis_env::tags::table::{ITEMS, PARTITION_KEY_SUMS};
use trellis_spec::causal::range::{RangeReport, Scanned};
use trellis_spec::causal::{Marker, Value, VersionVector};
use trellis_spec::row::{Blob, RowKey};
use trellis_storage::{Position, Versioned};

use super::message::{ItemReply, ScanRequest};
use super::sums::Sums;
use super::tables::{StoredItem, Tables};
use super::watches::{WatchId, Watched};
use super::writer::ItemWriter;
use super::{ItemReplica, Served};
use crate::common::item_keys::{DirectedKey, ItemRange, bucket_in};
use crate::common::keyspace::CellsError;
use crate::replica::fencing::{ReplicaError, RequestContext};
use crate::wire::decode;

/// The delay between two pages of a long search, in which the thread serves other requests.
const PAGE_DELAY: Duration = Duration::from_millis(1);

impl ItemReplica<'_> {
    /// Reads a page of a range. For a range poll, it reads only the changed items if the partition's log has them all.
    pub(super) fn scan_items(
        &self,
        context: RequestContext,
        request: &ScanRequest,
        limit: usize,
    ) -> Result<Served, ReplicaError> {
        let range = &request.range;
        let mut vector = VersionVector::default();
        let mut vector_at = Position::default();
        if let Some(since) = &request.since {
            let from_log = self.writing_items(context, |writer| {
                (vector, vector_at) = (writer.state.replica.vector().clone(), writer.state.written_at);
                let keys = (writer.change_logs).keys_since((writer.tables.epoch, &vector), since, range, limit + 1);
                let Some(mut keys) = keys else { return Ok(None) };
                let next = keys.split_off(limit.min(keys.len())).pop();
                let rows = Versioned { value: writer.tables.item_rows(&keys)?, written_at: vector_at };
                self.page_of(writer.tables, request, vector.clone(), rows, next).map(Some)
            })?;
            if let Some(served) = from_log {
                return Ok(served);
            }
        }
        self.reading_items(context, |tables| {
            let mut rows = tables.directed(ITEMS, range, limit + 1)?;
            rows.written_at = rows.written_at.max(vector_at);
            let next = rows.value.split_off(limit.min(rows.value.len())).pop();
            self.page_of(tables, request, vector, rows, next.map(|(key, _)| key.to_vec()))
        })
    }

    /// Replaces the deleted items of a page with their digest.
    pub(super) fn abridge(&self, mut served: Served) -> Served {
        if let ItemReply::Scanned(mut page) = served.reply {
            let omitted = self.replica.omit_dead_rows(&mut page);
            served.reply = ItemReply::Abridged(page, omitted);
        }
        served
    }

    /// Builds a page from item rows in the direction of the range. `next` is the first key that was not examined.
    fn page_of(
        &self,
        tables: Tables<'_>,
        request: &ScanRequest,
        vector: VersionVector,
        rows: Versioned<Vec<(Bytes, Bytes)>>,
        next: Option<RowKey>,
    ) -> Result<Served, CellsError> {
        let range = &request.range;
        let since = request.since.as_ref();
        let mut bound = next.map(|key| range.directed(&key));
        let mut items = Vec::<(Bytes, Vec<Value<Blob>>)>::new();
        let mut bytes = 0;
        for (key, row) in rows.value {
            let item = decode::<StoredItem>(&row)?.item;
            let dots = item.entries.keys().copied();
            let is_included = dots.len() > 0 && since.is_none_or(|since| since.is_outdated_by(dots));
            if is_included {
                // Replicas that omit the content count it too, so that they all end the page at the same key.
                let content_bytes: u64 = item.entries.values().filter_map(|entry| entry.length).sum();
                bytes += key.len() + row.len() + content_bytes as usize;
            }
            if bytes > self.replica.limits.scan_max_bytes && !items.is_empty() {
                bound = Some(range.directed(&key));
                break;
            }
            if is_included {
                let values = item.entries.into_iter().map(|(dot, entry)| Value { dot, entry, bytes: None });
                items.push((key, values.collect()));
            }
        }
        if request.content_from.contains(&self.replica.layouts.now().peer.me) {
            items.sort_by(|(a, _), (b, _)| a.cmp(b));
            tables.load_contents(&mut items, since.is_none_or(|since| *since == Marker::default()))?;
        }
        let items = items.into_iter().map(|(key, values)| (range.directed(&key), values)).collect();
        let reply = ItemReply::Scanned(Scanned { vector, items, bound });
        let gate = self.item_gate(tables, bucket_in(&range.parent))?;
        Ok(Served::new(reply, &gate, rows.written_at))
    }

    pub(super) fn scan_index(
        &self,
        context: RequestContext,
        range: &ItemRange,
        limit: usize,
    ) -> Result<Served, ReplicaError> {
        self.reading_items(context, |tables| {
            let Versioned { mut value, written_at } = tables.directed(PARTITION_KEY_SUMS, range, limit + 1)?;
            let bound = value.split_off(limit.min(value.len())).pop();
            let totals = (value.into_iter()).map(|(key, row)| Ok((range.directed(&key), decode::<Sums>(&row)?.totals)));
            let totals = totals.collect::<Result<_, CellsError>>()?;
            let reply = ItemReply::Index(totals, bound.map(|(key, _)| range.directed(&key)));
            let gate = self.item_gate(tables, bucket_in(&range.parent))?;
            Ok(Served::new(reply, &gate, written_at))
        })
    }

    /// Watches a range, and searches it for a change that the marker does not cover. The watch is registered first, so
    /// that it reports the changes that the search has already passed.
    pub(super) async fn watch_range(
        &self,
        context: RequestContext,
        range: &ItemRange,
        marker: &Marker,
        watch: Option<WatchId>,
    ) -> Result<Served, ReplicaError> {
        let register = |writer: &mut ItemWriter<'_>| -> Result<_, CellsError> {
            let nonce = watch.map(|id| self.watch(id, context, Watched::Range(Box::new(range.clone()))));
            let reply = nonce.map_or(ItemReply::Range(RangeReport::Watching), ItemReply::Watching);
            let gate = self.item_gate(writer.tables, bucket_in(&range.parent))?;
            let served = Served::new(reply, &gate, writer.state.written_at);
            Ok((served, marker.covers(writer.state.replica.vector())))
        };
        let (mut watching, is_covered) = self.replica.serve_read(|| self.writing_items(context, register)).await?;
        if is_covered {
            return Ok(watching);
        }
        let mut request = ScanRequest {
            range: range.clone(),
            limit: u32::MAX,
            content_from: vec![self.replica.layouts.now().peer.me],
            since: Some(marker.clone()),
        };
        loop {
            let scan = |limit| self.scan_items(context, &request, limit);
            let served = self.replica.serve_page(self.replica.pull_limit(request.limit), scan).await?;
            watching.written_at = watching.written_at.max(served.written_at);
            let ItemReply::Scanned(Scanned { mut items, bound, .. }) = served.reply else {
                return Ok(watching);
            };
            if let Some((key, values)) = items.pop_first() {
                let reply = ItemReply::Range(RangeReport::Changed(key.into_key(), values));
                return Ok(Served { reply, ..watching });
            }
            match bound.map(DirectedKey::into_key) {
                Some(next) => request.range.advance_to(next),
                None => return Ok(watching),
            }
            self.replica.sleep(PAGE_DELAY).await;
        }
    }
}
