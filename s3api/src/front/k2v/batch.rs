//! InsertBatch, ReadBatch and DeleteBatch. Every entry is validated and authorised before the first one is executed.
//!
//! Unknown fields are rejected: a misspelt `v` would delete an item, and a misspelt `prefix` a whole partition.
//!
//! The K2V data model is described in [`crate::store::items`].

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::authorization::{BatchAuthorizer, Permission, read_body};
use super::input::{check_key, check_length, check_read_mode, check_token, in_entry, invalid, parse_batch};
use super::item::{VALUE_COPIES, WRITE_BYTES, write_all};
use super::json;
use super::search::{ReadBatchResponse, Scan, Search};
use super::{Backend, Outcome};
use crate::bucket::{Action, BucketInfo};
use crate::error::StoreError;
use crate::http::budget::account::Account;
use crate::http::budget::{self, meter};
use crate::http::error::S3Error;
use crate::s3::request::S3Request;
use crate::store::items::{ITEM_VALUE_MAX_BYTES, ItemKey, ItemStore, ItemWrite};

const BODY_MAX_BYTES: usize = 16 << 20;
/// The maximum number of entries in an InsertBatch or a DeleteBatch.
const WRITES_MAX: usize = 10_000;
/// The maximum number of entries in a ReadBatch. Mail clients read every message of a mailbox with one search each.
const SEARCHES_MAX: usize = 100_000;
/// The number of writes that a store is expected to run concurrently.
const CONCURRENT_WRITES: usize = 1_000;
/// The approximate memory of a parsed entry, without its text.
const ENTRY_BYTES: usize = 256;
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

pub(super) async fn insert(server: &Backend, mut request: S3Request) -> Result<Outcome, S3Error> {
    let body = request.take_body();
    let authorizer = BatchAuthorizer::new(server, &request, Action::Write).await?;
    let body = read_body(body, &request, BODY_MAX_BYTES).await?;
    let entries = entries_in(&body, WRITES_MAX);
    let write_bytes = entries.min(CONCURRENT_WRITES) * WRITE_BYTES + VALUE_COPIES * body.len();
    let _memory = budget::reserve_for_write(request.account(), 2 * entries * ENTRY_BYTES + write_bytes).await?;
    let writes = validate(parse_batch(&body, WRITES_MAX)?, Insertion::into_write)?;
    drop(body);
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
    let state_bytes = entries_in(&body, SEARCHES_MAX) * ENTRY_BYTES + body.len();
    let memory = budget::reserve_for_stream(request.account(), state_bytes).await?;
    let searches = validate(parse_batch(&body, SEARCHES_MAX)?, Search::validated)?;
    drop(body);
    if searches.is_empty() {
        return Ok(Outcome::Response(json::response(&[(); 0])));
    }
    let bucket = authorizer.authorize(searches.iter().map(|search| (Permission::Read, search.partition())))?;
    let results = ReadBatchResponse::new(Arc::clone(server), bucket, searches);
    let response = json::stream(results, memory, request.body.raw_body.requester());
    response.await.map(Outcome::Response)
}

pub(super) async fn delete(server: &Backend, mut request: S3Request) -> Result<Outcome, S3Error> {
    let body = request.take_body();
    let authorizer = BatchAuthorizer::new(server, &request, Action::Write).await?;
    let body = read_body(body, &request, BODY_MAX_BYTES).await?;
    let account = request.account();
    let state_bytes = entries_in(&body, WRITES_MAX) * ENTRY_BYTES + body.len();
    let _memory = budget::reserve_for_stream(account, 2 * state_bytes).await?;
    let deletions: Vec<Deletion> = parse_batch(&body, WRITES_MAX)?;
    drop(body);
    let searches = validate(deletions.iter().map(Deletion::search).collect(), Search::validated)?;
    let bucket = authorizer.authorize(searches.iter().map(|search| (Permission::Delete, search.partition())))?;
    let mut counts = Vec::new();
    for group in searches.chunks(CONCURRENT_DELETIONS) {
        let running: Vec<_> =
            group.iter().map(|search| delete_range(search.clone(), &*server.store, &bucket, account)).collect();
        counts.extend(try_join_all(running).await?);
    }
    let result = |(deletion, deleted_items)| DeletionResult { deletion, deleted_items };
    let results: Vec<_> = deletions.into_iter().zip(counts).map(result).collect();
    Ok(Outcome::Response(json::response(&results)))
}

/// An upper bound for the number of entries that parsing a batch allocates.
fn entries_in(body: &[u8], limit: usize) -> usize {
    memchr::memchr2_iter(b'{', b'[', body).take(limit).count()
}

fn validate<T, U>(entries: Vec<T>, check: fn(T) -> Result<U, S3Error>) -> Result<Vec<U>, S3Error> {
    let entries = entries.into_iter().enumerate();
    entries.map(|(index, entry)| check(entry).map_err(in_entry(index))).collect()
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
            key: ItemKey { partition: self.pk, sort: self.sk },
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

/// Deletes the values that a search reads, and returns the number of items. A concurrent write survives.
async fn delete_range(
    search: Search,
    store: &dyn ItemStore,
    bucket: &BucketInfo,
    account: Account,
) -> Result<usize, StoreError> {
    let mut scan = Scan::new(search);
    let mut page_bytes = 0;
    let mut deleted = 0;
    loop {
        let attempt = || async {
            let page = scan.read_page(store, bucket).await?;
            meter::charge(page.entries.len() * WRITE_BYTES);
            Ok::<_, StoreError>(page)
        };
        let (page, _memory) = meter::read(account, &mut page_bytes, attempt).await?;
        let tombstones = page.entries.into_iter().map(|(sort, item)| ItemWrite {
            key: scan.key(sort),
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
        scan.cursor.range.start = page.next;
    }
}
