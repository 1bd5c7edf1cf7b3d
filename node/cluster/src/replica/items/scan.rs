//! Reads of ranges: pages of items, pages of the index, and the search that precedes the watch of a range.

use std::time::Duration;

use bytes::Bytes;
use trellis_env::tags::table::{ITEMS, PARTITION_KEY_SUMS};
use trellis_spec::causal::range::{RangeReport, Scanned};
use trellis_spec::causal::{Marker, Value, VersionVector};
use trellis_spec::row::Blob;
use trellis_storage::{Position, Versioned};

use super::ItemReplica;
use super::Served;
use super::message::{ItemReply, ScanRequest};
use super::sums::Sums;
use super::tables::StoredItem;
use super::watches::{WatchId, Watched};
use crate::common::item_keys::{DirectedKey, ItemRange, bucket_in};
use crate::common::keyspace::CellsError;
use crate::replica::fencing::{ReplicaError, RequestContext};
use crate::wire::decode;

/// The pause between two pages of a long search, in which the thread serves other requests.
const PAGE_PAUSE: Duration = Duration::from_millis(1);

impl ItemReplica<'_> {
    pub(super) fn scan_items(&self, at: RequestContext, request: &ScanRequest) -> Result<Served, ReplicaError> {
        let (mut vector, mut vector_at) = (VersionVector::default(), Position::default());
        if request.since.is_some() {
            (vector, vector_at) = self.writing_items(at, |writer| {
                Ok((writer.state.replica.vector().clone(), writer.state.written_at))
            })?;
        }
        let (range, limit) = (&request.range, self.replica.pull_limit(request.limit));
        let has_content = request.content_from.contains(&self.replica.layouts.now().peer.me);
        self.reading_items(at, |tables| {
            let found = tables.directed(ITEMS, range, limit + 1)?;
            let (mut items, mut bound, mut bytes) = (Vec::<(Bytes, Vec<Value<Blob>>)>::new(), None, 0);
            for (examined, (key, row)) in found.value.into_iter().enumerate() {
                let item = decode::<StoredItem>(&row)?.item;
                let dots = item.entries.keys().copied();
                let is_wanted =
                    dots.len() > 0 && (request.since.as_ref()).is_none_or(|since| since.is_outdated_by(dots));
                if is_wanted {
                    // Replicas that omit the content count it too, so that they all end the page at the same key.
                    let content: u64 = item.entries.values().filter_map(|entry| entry.length).sum();
                    bytes += key.len() + row.len() + content as usize;
                }
                if examined == limit || (bytes > self.replica.limits.scan_max_bytes && !items.is_empty()) {
                    bound = Some(range.directed(&key));
                    break;
                }
                if is_wanted {
                    let values = item.entries.into_iter().map(|(dot, entry)| Value {
                        dot,
                        entry,
                        bytes: None,
                    });
                    items.push((key, values.collect()));
                }
            }
            if has_content {
                items.sort_by(|(a, _), (b, _)| a.cmp(b));
                tables.load_contents(&mut items, request.since.is_none())?;
            }
            let items = items
                .into_iter()
                .map(|(key, values)| (range.directed(&key), values))
                .collect();
            let reply = ItemReply::Scanned(Scanned { vector, items, bound });
            let gate = self.item_gate(tables, bucket_in(&range.parent))?;
            Ok(Served::new(reply, &gate, found.written_at.max(vector_at)))
        })
    }

    pub(super) fn scan_index(&self, at: RequestContext, range: &ItemRange, limit: u32) -> Result<Served, ReplicaError> {
        let limit = self.replica.pull_limit(limit);
        self.reading_items(at, |tables| {
            let Versioned { mut value, written_at } = tables.directed(PARTITION_KEY_SUMS, range, limit + 1)?;
            let bound = value.split_off(limit.min(value.len())).pop();
            let totals = (value.into_iter()).map(|(key, row)| Ok((range.directed(&key), decode::<Sums>(&row)?.totals)));
            let totals = totals.collect::<Result<_, CellsError>>()?;
            let reply = ItemReply::Index(totals, bound.map(|(key, _)| range.directed(&key)));
            let gate = self.item_gate(tables, bucket_in(&range.parent))?;
            Ok(Served::new(reply, &gate, written_at))
        })
    }

    /// Registers the watch first, so that it reports the changes that the search passes.
    pub(super) async fn watch_range(
        &self,
        at: RequestContext,
        range: &ItemRange,
        marker: &Marker,
        watch: Option<WatchId>,
    ) -> Result<Served, ReplicaError> {
        let (mut watching, is_covered) = self.writing_items(at, |writer| {
            let nonce = watch.map(|id| self.watch(id, at, Watched::Range(Box::new(range.clone()))));
            let reply = nonce.map_or(ItemReply::Range(RangeReport::Watching), ItemReply::Watching);
            let gate = self.item_gate(writer.tables, bucket_in(&range.parent))?;
            let served = Served::new(reply, &gate, writer.state.written_at);
            Ok((served, marker.covers(writer.state.replica.vector())))
        })?;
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
            let served = self.scan_items(at, &request)?;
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
            self.replica.sleep(PAGE_PAUSE).await;
        }
    }
}
