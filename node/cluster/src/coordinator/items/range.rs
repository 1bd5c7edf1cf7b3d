//! Reads and polls of a range of K2V items.

use std::time::Duration;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::causal::range::{Changes, Page, RangeOutcome, RangeReport, Scanned};
use trellis_spec::causal::{DatedMarker, Marker, RangeWatch, Scan, Siblings};
use trellis_spec::quorum::ReplicaSets;
use trellis_spec::register::Audience;
use trellis_spec::row::{Blob, RowKey};
use trellis_spec::trace::items::ItemRecord;

use super::driver::Exchange;
use super::traced::RunOf;
use super::{ItemClient, ItemError};
use crate::common::item_keys::{DirectedKey, ItemRange};
use crate::coordinator::rows::operations::ClusterError;
use crate::replica::items::message::{ItemCall, ItemReply, ScanRequest};

/// The number of items of one page that are resolved concurrently.
const CONCURRENT_RESOLUTIONS: usize = 128;
/// The number of returned writes that a range poll remembers individually.
const RETURNED_DOTS_MAX: usize = 2_000;
/// The delay before a poll resumes waiting after a replica has reported a change that turned out not to be new.
const WATCH_AGAIN_DELAY: Duration = Duration::from_millis(10);
/// The time for which a poll waits even if its marker is about to expire, so that a quorum can reply.
const WAIT_MIN: Duration = Duration::from_millis(500);

/// Consecutive entries of a range, in its direction.
#[derive(Debug)]
pub struct ItemPage<T> {
    pub entries: Vec<(RowKey, T)>,
    /// The first key of the next page, if there is one.
    pub next: Option<RowKey>,
}

impl<T> Default for ItemPage<T> {
    fn default() -> Self {
        let (entries, next) = Default::default();
        ItemPage { entries, next }
    }
}

/// Consecutive items of the result of a range poll. Only the last page can be empty.
pub struct ChangedItems {
    pub items: Vec<(RowKey, Siblings<Blob>)>,
    pub end: ChangesEnd,
}

/// The end of a page of [`ChangedItems`].
pub enum ChangesEnd {
    Next(ChangeCursor),
    /// The result is complete, and this is the marker for the next poll.
    Marker(DatedMarker),
}

/// The progress of a range poll that is reading its result.
#[derive(Clone)]
pub struct ChangeCursor {
    /// The part of the range that has not been read.
    range: ItemRange,
    since: DatedMarker,
    /// The date of the next marker, which is from before the first page.
    started_ms: u64,
    changes: Changes,
}

impl ChangeCursor {
    fn new(range: &ItemRange, since: DatedMarker, started_ms: u64) -> Self {
        ChangeCursor { range: range.clone(), changes: Changes::since(since.seen.clone()), since, started_ms }
    }
}

impl ItemClient<'_> {
    /// Reads the first page of a range, with at most `limit` items. Unless the caller `needs_deleted` items, the page can
    /// omit them.
    pub async fn read_page(
        &self,
        range: &ItemRange,
        limit: usize,
        needs_deleted: bool,
    ) -> Result<ItemPage<Siblings<Blob>>, ItemError> {
        let mut page = self.resolve_suspects(self.scan(range, limit, None, needs_deleted).await?).await?;
        // Each replica respects the limit, but they can have different items.
        let excess = page.entries.split_off(limit.min(page.entries.len()));
        page.next = excess.into_iter().next().map(|(key, _)| key).or(page.next);
        Ok(page)
    }

    /// Waits until the range has items with writes that the marker does not cover, and returns their first page. At the
    /// timeout, it returns an empty page if the marker must be renewed, and otherwise `None`. Without a marker, it returns
    /// the first page of the whole range.
    pub async fn poll_range(
        &self,
        range: &ItemRange,
        marker: Option<DatedMarker>,
        timeout: Duration,
    ) -> Result<Option<ChangedItems>, ItemError> {
        // This fails on a node with a wrong clock, which can neither date a marker nor determine its age.
        let started_ms = self.coordinator.creation_ms().await?;
        let Some(mut marker) = marker else {
            let cursor = ChangeCursor::new(range, DatedMarker::default(), started_ms);
            return self.read_changes(cursor).await.map(Some);
        };
        let date_ms = marker.date_ms;
        self.check_marker(date_ms)?;
        let lifetime = self.coordinator.limits.marker_lifetime();
        let timeout = match lifetime.wait_max_ms::<NodeRules>(date_ms, started_ms) {
            Some(max_ms) => timeout.min(Duration::from_millis(max_ms).max(WAIT_MIN)),
            None => timeout,
        };
        let clock = &self.coordinator.env.clock;
        let end = clock.monotonic() + timeout;
        let mut has_read = false;
        loop {
            let place = self.place(&range.parent);
            let call_for = |marker| ItemCall::WatchRange(range.clone(), marker);
            let remaining = Some(end.saturating_sub(clock.monotonic()));
            let watch =
                (self.coordinator).exchange::<RangeWatch<NodeRules>>(place, marker.seen.clone(), call_for, remaining);
            match self.record_gate(watch.await) {
                RangeOutcome::Changed(key, values) => drop(self.resolve(&key, values).await?),
                RangeOutcome::Unchanged => break,
                // The poll timed out between a read of the range and the next wait for changes, so this is not a
                // failure.
                RangeOutcome::Unavailable if has_read && clock.monotonic() >= end => break,
                RangeOutcome::Unavailable => return Err(ClusterError::NoQuorum.into()),
            }
            let cursor = ChangeCursor::new(range, marker, self.now_ms());
            let page = self.read_changes(cursor).await?;
            marker = match page.end {
                ChangesEnd::Marker(DatedMarker { seen, .. }) if page.items.is_empty() => DatedMarker { seen, date_ms },
                ChangesEnd::Marker(_) | ChangesEnd::Next(_) => return Ok(Some(page)),
            };
            has_read = true;
            clock.sleep(WATCH_AGAIN_DELAY).await;
        }
        self.check_marker(date_ms)?;
        if !lifetime.needs_renewal::<NodeRules>(date_ms, self.now_ms()) {
            return Ok(None);
        }
        // A quorum has had no change at some time since the start of the poll. A later date could pass a deletion whose
        // report is still in flight.
        marker.date_ms = Some(started_ms);
        Ok(Some(ChangedItems { items: Vec::new(), end: ChangesEnd::Marker(marker) }))
    }

    /// Fails if a deletion since this date may have been purged by now.
    fn check_marker(&self, date_ms: Option<u64>) -> Result<(), ItemError> {
        let lifetime = self.coordinator.limits.marker_lifetime();
        if lifetime.has_expired::<NodeRules>(date_ms, self.now_ms()) { Err(ItemError::MarkerExpired) } else { Ok(()) }
    }

    /// The time by the clock that also dates tombstones.
    fn now_ms(&self) -> u64 {
        self.coordinator.creation_us() / 1000
    }

    /// Reads the next items with writes that the poll's marker does not cover.
    #[boxed]
    pub async fn read_changes(&self, mut cursor: ChangeCursor) -> Result<ChangedItems, ItemError> {
        loop {
            let page = self.scan(&cursor.range, usize::MAX, Some(&cursor.since.seen), true).await?;
            cursor.changes.add_page::<_, _, NodeRules>(&page);
            let ItemPage { entries: mut items, next } = self.resolve_suspects(page).await?;
            // A slow client can delay a page for any time, so each page needs this check.
            self.check_marker(cursor.since.date_ms)?;
            items.retain(|(_, siblings)| cursor.changes.add_item(siblings));
            let Some(next) = next else {
                let end =
                    ChangesEnd::Marker(DatedMarker { seen: cursor.changes.finish(), date_ms: Some(cursor.started_ms) });
                return Ok(ChangedItems { items, end });
            };
            cursor.range.advance_to(next);
            cursor.changes.compact(RETURNED_DOTS_MAX);
            if !items.is_empty() {
                let end = ChangesEnd::Next(cursor);
                return Ok(ChangedItems { items, end });
            }
        }
    }

    #[boxed]
    async fn scan(
        &self,
        range: &ItemRange,
        limit: usize,
        since: Option<&Marker>,
        needs_deleted: bool,
    ) -> Result<Page<DirectedKey, Blob>, ItemError> {
        let mut is_abridged = !needs_deleted;
        loop {
            let place = self.place(&range.parent);
            is_abridged = is_abridged && place.can_omit_dead_rows();
            let (mut content_from, count) = self.coordinator.recipients(&place, Audience::All);
            content_from.truncate(count);
            let call = if is_abridged { ItemCall::ScanAbridged } else { ItemCall::Scan };
            let call_for = |()| {
                call(ScanRequest {
                    range: range.clone(),
                    limit: u32::try_from(limit).unwrap_or(u32::MAX),
                    content_from: content_from.clone(),
                    since: since.cloned(),
                })
            };
            let scan = (self.coordinator).exchange::<Scan<DirectedKey, Blob, NodeRules>>(place, (), call_for, None);
            let result = scan.await;
            if !result.rejections.has_mismatch {
                let error = result.rejections.of_range();
                return Ok(self.record_gate(result).ok_or(error)?);
            }
            is_abridged = false;
        }
    }

    /// Resolves the suspects of a page, and drops those that turn out to have no value.
    #[boxed]
    async fn resolve_suspects(&self, mut page: Page<DirectedKey, Blob>) -> Result<ItemPage<Siblings<Blob>>, ItemError> {
        let resolutions = stream::iter(page.suspects).map(|(key, values)| async move {
            let siblings = self.resolve(&key.clone().into_key(), values).await?;
            Ok::<_, ItemError>((key, siblings))
        });
        let resolved: Vec<_> = resolutions.buffer_unordered(CONCURRENT_RESOLUTIONS).try_collect().await?;
        (page.items).extend(resolved.into_iter().filter(|(_, siblings)| !siblings.values().is_empty()));
        Ok(ItemPage {
            entries: (page.items.into_iter().map(|(key, siblings)| (key.into_key(), siblings))).collect(),
            next: page.bound.map(DirectedKey::into_key),
        })
    }
}

impl Exchange for Scan<DirectedKey, Blob, NodeRules> {
    type Argument = ();
    type Request = ();
    type Response = Scanned<DirectedKey, Blob>;
    type Outcome = Option<Page<DirectedKey, Blob>>;

    fn create((): (), sets: ReplicaSets) -> Self {
        Self::new(sets)
    }

    fn record(run: RunOf<Self>) -> ItemRecord {
        ItemRecord::Scan(run)
    }

    fn response(reply: ItemReply) -> Option<Self::Response> {
        let (ItemReply::Scanned(scanned) | ItemReply::Abridged(scanned, _)) = reply else {
            return None;
        };
        Some(scanned)
    }
}

impl Exchange for RangeWatch<NodeRules> {
    type Argument = Marker;
    type Request = Marker;
    type Response = RangeReport<RowKey, Blob>;
    type Outcome = RangeOutcome<RowKey, Blob>;

    fn create(marker: Marker, sets: ReplicaSets) -> Self {
        Self::new(marker, sets)
    }

    fn record(run: RunOf<Self>) -> ItemRecord {
        ItemRecord::Watch(run)
    }

    fn response(reply: ItemReply) -> Option<Self::Response> {
        if let ItemReply::Range(report) = reply {
            return Some(report);
        }
        matches!(reply, ItemReply::Watching(_)).then_some(RangeReport::Watching)
    }

    fn is_waiting(&self) -> bool {
        self.is_watching()
    }
}
