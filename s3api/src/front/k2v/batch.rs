//! InsertBatch, ReadBatch and DeleteBatch. Every entry is validated and authorised before the first one is executed.
//!
//! Unknown fields are rejected: a misspelt `v` would delete an item, and a misspelt `prefix` a whole partition.
//!
//! The K2V data model is described in [`crate::store::items`].

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::authorization::{BatchAuthorizer, Permission, read_body};
use super::input::{check_key, check_length, check_read_mode, check_token, in_entry, invalid, key_range, parse_batch};
use super::item::write_all;
use super::json::{self, Document, RangeItem};
use super::range::Cursor;
use super::{Backend, Outcome};
use crate::bucket::{Action, BucketInfo};
use crate::error::StoreError;
use crate::http::error::S3Error;
use crate::s3::request::S3Request;
use crate::store::erased::DynItemStore;
use crate::store::items::{ITEM_VALUE_MAX_BYTES, Item, ItemKey, ItemWrite, KeyRange, RangePage};

const BODY_MAX_BYTES: usize = 16 << 20;
/// The maximum number of entries in an InsertBatch or a DeleteBatch.
const WRITES_MAX: usize = 10_000;
/// The maximum number of entries in a ReadBatch. Mail clients read every message of a mailbox with one search each.
const SEARCHES_MAX: usize = 100_000;
/// The number of searches that run concurrently. A response holds one page for each of them.
const CONCURRENT_SEARCHES: usize = 64;
const CONCURRENT_DELETIONS: usize = 16;

/// An entry of an InsertBatch: the partition key, the sort key, the causality token and the value in Base64.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Insertion {
    pk: String,
    sk: String,
    ct: Option<String>,
    v: Option<String>,
}

/// An entry of a ReadBatch.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Search {
    partition_key: String,
    prefix: Option<String>,
    start: Option<String>,
    end: Option<String>,
    limit: Option<u64>,
    #[serde(default)]
    reverse: bool,
    #[serde(default)]
    single_item: bool,
    #[serde(default)]
    conflicts_only: bool,
    #[serde(default)]
    tombstones: bool,
}

/// An entry of a DeleteBatch.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Deletion {
    partition_key: String,
    prefix: Option<String>,
    start: Option<String>,
    end: Option<String>,
    #[serde(default)]
    single_item: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DeletionResult {
    #[serde(flatten)]
    deletion: Deletion,
    deleted_items: usize,
}

/// A validated search and its progress.
struct Scan {
    search: Search,
    cursor: Cursor,
}

/// The response to ReadBatch.
struct ReadBatchResponse {
    server: Arc<Backend>,
    bucket: BucketInfo,
    /// The searches that have not started.
    queued: std::vec::IntoIter<Scan>,
    /// The started searches, with their first pages. They precede the queued ones in the response.
    started: VecDeque<(Scan, RangePage<Item>)>,
    /// The search whose results are partly written to the response.
    current: Option<Scan>,
    is_first: bool,
}

pub(super) async fn insert(server: &Backend, mut request: S3Request) -> Result<Outcome, S3Error> {
    let body = request.take_body();
    let authorizer = BatchAuthorizer::new(server, &request, Action::Write).await?;
    let body = read_body(body, &request, BODY_MAX_BYTES).await?;
    let writes = validate(parse_batch(&body, WRITES_MAX)?, Insertion::into_write)?;
    let bucket = authorizer.authorize(writes.iter().map(|write| match write.value {
        Some(_) => (Permission::Insert, write.key.partition.as_str()),
        None => (Permission::Delete, write.key.partition.as_str()),
    }))?;
    write_all(server, &bucket, writes).await
}

pub(super) async fn read(server: &Arc<Backend>, mut request: S3Request) -> Result<Outcome, S3Error> {
    let body = request.take_body();
    let authorizer = BatchAuthorizer::new(server, &request, Action::Read).await?;
    check_read_mode(&request.headers)?;
    let body = read_body(body, &request, BODY_MAX_BYTES).await?;
    let scans = validate(parse_batch(&body, SEARCHES_MAX)?, Scan::new)?;
    if scans.is_empty() {
        return Ok(Outcome::Response(json::response(&[(); 0])));
    }
    let results = ReadBatchResponse {
        server: Arc::clone(server),
        bucket: authorizer.authorize(scans.iter().map(|scan| (Permission::Read, scan.partition())))?,
        queued: scans.into_iter(),
        started: VecDeque::new(),
        current: None,
        is_first: true,
    };
    json::stream(results).await.map(Outcome::Response)
}

pub(super) async fn delete(server: &Backend, mut request: S3Request) -> Result<Outcome, S3Error> {
    let body = request.take_body();
    let authorizer = BatchAuthorizer::new(server, &request, Action::Write).await?;
    let body = read_body(body, &request, BODY_MAX_BYTES).await?;
    let deletions: Vec<Deletion> = parse_batch(&body, WRITES_MAX)?;
    let mut scans = validate(deletions.iter().map(Deletion::search).collect(), Scan::new)?;
    let bucket = authorizer.authorize(scans.iter().map(|scan| (Permission::Delete, scan.partition())))?;
    let mut counts = Vec::new();
    for group in scans.chunks_mut(CONCURRENT_DELETIONS) {
        let running: Vec<_> = group
            .iter_mut()
            .map(|scan| scan.delete(&*server.items, &bucket))
            .collect();
        counts.extend(try_join_all(running).await?);
    }
    let result = |(deletion, deleted_items)| DeletionResult {
        deletion,
        deleted_items,
    };
    let results: Vec<_> = deletions.into_iter().zip(counts).map(result).collect();
    Ok(Outcome::Response(json::response(&results)))
}

fn validate<T, U>(entries: Vec<T>, check: fn(T) -> Result<U, S3Error>) -> Result<Vec<U>, S3Error> {
    let entries = entries.into_iter().enumerate();
    entries
        .map(|(index, entry)| check(entry).map_err(in_entry(index)))
        .collect()
}

impl Insertion {
    fn into_write(self) -> Result<ItemWrite, S3Error> {
        check_key("partition key", &self.pk)?;
        check_key("sort key", &self.sk)?;
        check_token(self.ct.as_deref())?;
        let value = self.v.map(|text| base64_simd::STANDARD.decode_to_vec(text)).transpose();
        let value = value.map_err(|_| invalid("The value must be standard Base64 with padding."))?;
        check_length("value", value.as_ref().map_or(0, Vec::len), ITEM_VALUE_MAX_BYTES)?;
        Ok(ItemWrite {
            key: ItemKey {
                partition: self.pk,
                sort: self.sk,
            },
            token: self.ct,
            value: value.map(Bytes::from),
        })
    }
}

impl Deletion {
    /// The search for the items to delete.
    fn search(&self) -> Search {
        Search {
            partition_key: self.partition_key.clone(),
            prefix: self.prefix.clone(),
            start: self.start.clone(),
            end: self.end.clone(),
            limit: None,
            reverse: false,
            single_item: self.single_item,
            conflicts_only: false,
            tombstones: false,
        }
    }
}

impl Search {
    fn range(&self) -> Result<KeyRange, S3Error> {
        check_key("partition key", &self.partition_key)?;
        if self.single_item {
            if self.prefix.is_some() || self.end.is_some() || self.limit.is_some() || self.reverse {
                return Err(invalid(
                    "singleItem cannot be combined with prefix, end, limit or reverse.",
                ));
            }
            let missing = || invalid("singleItem requires the sort key in start.");
            check_key("sort key", self.start.as_deref().ok_or_else(missing)?)?;
        }
        key_range(
            self.prefix.as_deref(),
            self.start.as_deref(),
            self.end.as_deref(),
            self.reverse,
        )
    }

    fn matches(&self, item: &Item) -> bool {
        (self.tombstones || item.is_live()) && (!self.conflicts_only || item.values.len() > 1)
    }
}

impl Scan {
    fn new(search: Search) -> Result<Scan, S3Error> {
        let cursor = Cursor::new(search.range()?, search.limit);
        Ok(Scan { search, cursor })
    }

    fn partition(&self) -> &str {
        &self.search.partition_key
    }

    fn key(&self, sort: String) -> ItemKey {
        let partition = self.partition().to_owned();
        ItemKey { partition, sort }
    }

    /// Reads the matching items of the next page.
    async fn read_page(&self, store: &dyn DynItemStore, bucket: &BucketInfo) -> Result<RangePage<Item>, StoreError> {
        let Cursor { range, page_limit, .. } = &self.cursor;
        let mut page = match range.start.as_ref().filter(|_| self.search.single_item) {
            Some(sort) => {
                let key = self.key(sort.clone());
                let item = store.read_item(bucket, &key).await?;
                RangePage {
                    entries: item.map(|item| (key.sort, item)).into_iter().collect(),
                    next: None,
                }
            }
            None => store.read_items(bucket, self.partition(), range, *page_limit).await?,
        };
        page.entries.retain(|(_, item)| self.search.matches(item));
        Ok(page)
    }

    /// Deletes the values that the scan reads, and returns the number of items. A concurrent write survives.
    async fn delete(&mut self, store: &dyn DynItemStore, bucket: &BucketInfo) -> Result<usize, StoreError> {
        let mut deleted = 0;
        loop {
            let page = self.read_page(store, bucket).await?;
            let tombstones = page.entries.into_iter().map(|(sort, item)| ItemWrite {
                key: self.key(sort),
                token: Some(item.token),
                value: None,
            });
            let tombstones: Vec<ItemWrite> = tombstones.collect();
            deleted += tombstones.len();
            if !tombstones.is_empty() {
                store.write_items(bucket, tombstones).await?;
            }
            if page.next.is_none() {
                return Ok(deleted);
            }
            self.cursor.range.start = page.next;
        }
    }
}

impl ReadBatchResponse {
    /// Reads the first pages of the next searches. All reads finish before anything is sent, because a slow client
    /// would otherwise leave some of them suspended beyond their deadlines.
    async fn start_searches(&mut self) -> Result<(), StoreError> {
        let scans: Vec<Scan> = self.queued.by_ref().take(CONCURRENT_SEARCHES).collect();
        let reads: Vec<_> = scans
            .iter()
            .map(|scan| scan.read_page(&*self.server.items, &self.bucket))
            .collect();
        let pages = try_join_all(reads).await?;
        self.started = scans.into_iter().zip(pages).collect();
        Ok(())
    }
}

impl Document for ReadBatchResponse {
    async fn write_next(&mut self, out: &mut Vec<u8>) -> Result<bool, StoreError> {
        let (mut scan, page) = if let Some(scan) = self.current.take() {
            let page = scan.read_page(&*self.server.items, &self.bucket).await?;
            (scan, page)
        } else {
            if self.started.is_empty() {
                self.start_searches().await?;
            }
            let Some((scan, page)) = self.started.pop_front() else {
                out.push(b']');
                return Ok(true);
            };
            out.push(if std::mem::take(&mut self.is_first) { b'[' } else { b',' });
            json::open_array_field(out, &scan.search, "items");
            (scan, page)
        };
        let write_item = |out: &mut Vec<u8>, key: &str, item: &Item| json::write(out, &RangeItem::new(key, item));
        if !scan.cursor.write_page(out, page, write_item) {
            self.current = Some(scan);
        }
        Ok(false)
    }
}
