//! The searches of ReadBatch and DeleteBatch, and the response to ReadBatch.
//!
//! The K2V data model is described in [`crate::store::items`].

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::Backend;
use super::input::{check_key, invalid, key_range};
use super::json::{self, Document};
use super::range::Cursor;
use crate::bucket::BucketInfo;
use crate::error::StoreError;
use crate::http::budget::account::Account;
use crate::http::budget::meter;
use crate::http::budget::pool::Reservation;
use crate::http::error::S3Error;
use crate::store::items::{Item, ItemKey, ItemStore, KeyRange, RangePage, Tombstones};

/// The maximum number of searches that run concurrently.
const CONCURRENT_SEARCHES: usize = 64;
/// The maximum memory for the first pages of concurrent searches. If they need more, fewer searches run at a time.
const GROUP_MAX_BYTES: usize = 6 << 20;

/// An entry of a ReadBatch.
#[derive(Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Search {
    pub(super) partition_key: String,
    pub(super) prefix: Option<String>,
    pub(super) start: Option<String>,
    pub(super) end: Option<String>,
    pub(super) limit: Option<u64>,
    #[serde(default)]
    pub(super) reverse: bool,
    #[serde(default)]
    pub(super) single_item: bool,
    #[serde(default)]
    pub(super) conflicts_only: bool,
    #[serde(default)]
    pub(super) tombstones: bool,
}

/// A validated search and its progress.
pub(super) struct Scan {
    search: Search,
    pub(super) cursor: Cursor,
}

/// The response to ReadBatch. It keeps no page of items in memory while it waits for its client to read.
pub(super) struct ReadBatchResponse {
    server: Arc<Backend>,
    bucket: BucketInfo,
    /// The searches that have not started.
    queued: VecDeque<Search>,
    /// The search whose results are partly written to the response.
    current: Option<Scan>,
    /// The number of searches to start together.
    group_size: usize,
    is_first: bool,
}

impl Search {
    pub(super) fn validated(self) -> Result<Search, S3Error> {
        check_key("partition key", &self.partition_key)?;
        if self.single_item {
            if self.prefix.is_some() || self.end.is_some() || self.limit.is_some() || self.reverse {
                return Err(invalid("singleItem cannot be combined with prefix, end, limit or reverse."));
            }
            let missing = || invalid("singleItem requires the sort key in start.");
            check_key("sort key", self.start.as_deref().ok_or_else(missing)?)?;
        }
        key_range(self.prefix.as_deref(), self.start.as_deref(), self.end.as_deref(), self.reverse)?;
        Ok(self)
    }

    pub(super) fn partition(&self) -> &str {
        &self.partition_key
    }

    fn matches(&self, item: &Item) -> bool {
        (self.tombstones || item.is_live()) && (!self.conflicts_only || item.values.len() > 1)
    }
}

impl Scan {
    pub(super) fn new(search: Search) -> Scan {
        let range = KeyRange {
            prefix: search.prefix.clone().unwrap_or_default(),
            start: search.start.clone(),
            end: search.end.clone(),
            reverse: search.reverse,
        };
        let cursor = Cursor::new(range, search.limit);
        Scan { search, cursor }
    }

    pub(super) fn key(&self, sort: String) -> ItemKey {
        let partition = self.search.partition().to_owned();
        ItemKey { partition, sort }
    }

    /// Reads the matching items of the next page.
    pub(super) async fn read_page(
        &self,
        store: &dyn ItemStore,
        bucket: &BucketInfo,
    ) -> Result<RangePage<Item>, StoreError> {
        let Cursor { range, page_limit, .. } = &self.cursor;
        let partition = self.search.partition();
        let mut page = match range.start.as_ref().filter(|_| self.search.single_item) {
            Some(sort) => {
                let key = self.key(sort.clone());
                let item = store.read_item(bucket, &key).await?;
                RangePage { entries: item.map(|item| (key.sort, item)).into_iter().collect(), next: None }
            }
            None => {
                let tombstones = if self.search.tombstones { Tombstones::Include } else { Tombstones::MayOmit };
                store.read_items(bucket, partition, range, *page_limit, tombstones).await?
            }
        };
        page.entries.retain(|(_, item)| self.search.matches(item));
        Ok(page)
    }
}

impl ReadBatchResponse {
    /// Creates the response for at least one validated search.
    pub(super) fn new(server: Arc<Backend>, bucket: BucketInfo, searches: Vec<Search>) -> ReadBatchResponse {
        ReadBatchResponse {
            server,
            bucket,
            queued: searches.into(),
            current: None,
            group_size: CONCURRENT_SEARCHES,
            is_first: true,
        }
    }

    /// Reads the first pages of as many searches as fit in memory together. All reads finish before anything is sent,
    /// because a slow client would otherwise leave some of them suspended beyond their deadlines.
    async fn read_group(
        &mut self,
        account: Account,
    ) -> Result<(Vec<Scan>, Vec<RangePage<Item>>, Reservation), StoreError> {
        let store = &*self.server.store;
        let bucket = &self.bucket;
        loop {
            let scans: Vec<Scan> = (self.queued.iter().take(self.group_size).cloned().map(Scan::new)).collect();
            let attempt =
                || try_join_all((scans.iter()).map(|scan| meter::unless_exceeded(scan.read_page(store, bucket))));
            if scans.len() == 1 {
                let (pages, memory) = meter::read(account, &mut 0, attempt).await?;
                return Ok((scans, pages, memory));
            }
            if let Some((pages, memory)) = meter::try_read(account, GROUP_MAX_BYTES, attempt).await {
                return Ok((scans, pages?, memory));
            }
            self.group_size = scans.len().div_ceil(4);
        }
    }

    /// Writes the first pages of the next searches, up to the first search that has further pages. The searches after it
    /// are read again later, so the next group is no larger than the part of this one that was used.
    async fn start_searches(&mut self, account: Account, out: &mut Vec<u8>) -> Result<(), StoreError> {
        let (scans, pages, memory) = self.read_group(account).await?;
        for (index, (scan, page)) in scans.into_iter().zip(pages).enumerate() {
            self.queued.pop_front();
            out.push(if std::mem::take(&mut self.is_first) { b'[' } else { b',' });
            json::open_array_field(out, &scan.search, "items");
            self.write_page(out, scan, page);
            if self.current.is_some() {
                self.group_size = index + 1;
                return Ok(());
            }
        }
        if memory.bytes() < GROUP_MAX_BYTES / 3 {
            self.group_size = (2 * self.group_size).min(CONCURRENT_SEARCHES);
        }
        Ok(())
    }

    fn write_page(&mut self, out: &mut Vec<u8>, mut scan: Scan, page: RangePage<Item>) {
        if !scan.cursor.write_page(out, page, json::write_item) {
            self.current = Some(scan);
        }
    }
}

impl Document for ReadBatchResponse {
    async fn write_next(&mut self, account: Account, out: &mut Vec<u8>) -> Result<bool, StoreError> {
        if let Some(mut scan) = self.current.take() {
            let store = &*self.server.store;
            let bucket = &self.bucket;
            let mut page_bytes = scan.cursor.page_bytes;
            let (page, _memory) = meter::read(account, &mut page_bytes, || scan.read_page(store, bucket)).await?;
            scan.cursor.page_bytes = page_bytes;
            self.write_page(out, scan, page);
        } else {
            self.start_searches(account, out).await?;
        }
        let is_complete = self.current.is_none() && self.queued.is_empty();
        out.extend(is_complete.then_some(b']'));
        Ok(is_complete)
    }
}
