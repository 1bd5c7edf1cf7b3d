//! Paging through ranges of K2V keys ([`crate::store::items`]), and the operations on one range: ReadIndex and
//! PollRange.

use std::sync::Arc;

use hyper::StatusCode;
use serde::{Deserialize, Serialize};

use super::authorization::{Permission, authorize, read_body};
use super::input::{self, check_length, check_read_mode, key_range, parameter};
use super::json::{self, Document};
use super::waiting::{Shutdown, Wait};
use super::{Backend, Outcome};
use crate::bucket::BucketInfo;
use crate::error::StoreError;
use crate::http::budget::account::Account;
use crate::http::budget::meter;
use crate::http::budget::pool::Reservation;
use crate::http::error::S3Error;
use crate::http::response::S3Response;
use crate::s3::request::S3Request;
use crate::store::items::{ChangesPage, KeyRange, NextChanges, PageEnd, RangePage};

/// The maximum number of entries that are requested from the store at once.
const PAGE_MAX_ENTRIES: usize = 1000;
const MARKER_MAX_BYTES: usize = 1 << 20;
const POLL_BODY_MAX_BYTES: usize = 2 * MARKER_MAX_BYTES;

/// The progress of a range whose entries are written to an open JSON array.
pub(super) struct Cursor {
    /// The part of the range that has not been read yet.
    pub(super) range: KeyRange,
    /// The number of entries to request for the next page.
    pub(super) page_limit: usize,
    /// The expected memory for the next page.
    pub(super) page_bytes: usize,
    limit: Option<u64>,
    written: u64,
}

impl Cursor {
    pub(super) fn new(range: KeyRange, limit: Option<u64>) -> Cursor {
        // One entry beyond the limit supplies `nextStart`.
        let needed = limit.and_then(|limit| usize::try_from(limit).ok()?.checked_add(1));
        Cursor {
            range,
            page_limit: needed.map_or(PAGE_MAX_ENTRIES, |needed| needed.min(PAGE_MAX_ENTRIES)),
            limit,
            page_bytes: 0,
            written: 0,
        }
    }

    /// Writes the entries of a page. If they complete the range, closes the array and its object, and returns `true`.
    pub(super) fn write_page<T>(
        &mut self,
        out: &mut Vec<u8>,
        page: RangePage<T>,
        write_entry: impl Fn(&mut Vec<u8>, &str, &T),
    ) -> bool {
        for (key, entry) in &page.entries {
            if Some(self.written) == self.limit {
                close_range(out, Some(key));
                return true;
            }
            out.extend((self.written > 0).then_some(b','));
            write_entry(out, key, entry);
            self.written += 1;
        }
        if page.next.is_none() {
            close_range(out, None);
            return true;
        }
        self.range.start = page.next;
        // Grow the page size. Otherwise a small limit would cost a round trip for every few entries that a filter
        // skips.
        self.page_limit = (8 * self.page_limit).min(PAGE_MAX_ENTRIES);
        false
    }
}

fn close_range(out: &mut Vec<u8>, next_start: Option<&str>) {
    out.extend_from_slice(b"],\"more\":");
    json::write(out, &next_start.is_some());
    out.extend_from_slice(b",\"nextStart\":");
    json::write(out, &next_start);
    out.push(b'}');
}

#[derive(Serialize)]
struct IndexQuery {
    prefix: Option<String>,
    start: Option<String>,
    end: Option<String>,
    limit: Option<u64>,
    reverse: bool,
}

#[derive(Serialize)]
struct IndexEntry<'k> {
    pk: &'k str,
    entries: u64,
    conflicts: u64,
    values: u64,
    bytes: u64,
}

/// The response to ReadIndex.
struct ReadIndexResponse {
    server: Arc<Backend>,
    bucket: BucketInfo,
    /// The query, which the response repeats at its start. It is `None` once it has been written.
    query: Option<IndexQuery>,
    cursor: Cursor,
}

pub(super) async fn read_index(server: &Arc<Backend>, request: S3Request) -> Result<Outcome, S3Error> {
    let bucket = authorize(server, &request, Permission::List).await?;
    check_read_mode(&request.headers)?;
    let [prefix, start, end] = ["prefix", "start", "end"].map(|name| request.query.text(name));
    let query = IndexQuery {
        prefix: prefix.map(str::to_owned),
        start: start.map(str::to_owned),
        end: end.map(str::to_owned),
        limit: parameter(&request.query, "limit", "a non-negative integer")?,
        reverse: parameter(&request.query, "reverse", "true or false")?.unwrap_or(false),
    };
    let index = ReadIndexResponse {
        server: Arc::clone(server),
        bucket,
        cursor: Cursor::new(key_range(prefix, start, end, query.reverse)?, query.limit),
        query: Some(query),
    };
    let response = json::stream(index, Reservation::default(), request.body.raw_body.requester());
    response.await.map(Outcome::Response)
}

impl Document for ReadIndexResponse {
    async fn write_next(&mut self, account: Account, out: &mut Vec<u8>) -> Result<bool, StoreError> {
        if let Some(query) = self.query.take() {
            json::open_array_field(out, &query, "partitionKeys");
        }
        let store = &*self.server.store;
        let cursor = &mut self.cursor;
        let bucket = &self.bucket;
        let range = &cursor.range;
        let limit = cursor.page_limit;
        let (page, _memory) =
            meter::read(account, &mut cursor.page_bytes, || store.read_index(bucket, range, limit)).await?;
        Ok(cursor.write_page(out, page, |out, pk, counts| {
            let entry = IndexEntry {
                pk,
                entries: counts.entries,
                conflicts: counts.conflicts,
                values: counts.values,
                bytes: counts.bytes,
            };
            json::write(out, &entry);
        }))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct PollQuery {
    prefix: Option<String>,
    start: Option<String>,
    end: Option<String>,
    timeout: Option<u64>,
    seen_marker: Option<String>,
}

/// The response to PollRange.
struct PollRangeResponse {
    /// The first page and its memory, until it has been written.
    first: Option<(ChangesPage, Reservation)>,
    next: Option<Box<dyn NextChanges>>,
    /// The expected memory for the next page.
    page_bytes: usize,
    has_items: bool,
}

impl Document for PollRangeResponse {
    async fn write_next(&mut self, account: Account, out: &mut Vec<u8>) -> Result<bool, StoreError> {
        let (page, _memory) = if let Some(first) = self.first.take() {
            out.extend_from_slice(b"{\"items\":[");
            first
        } else if let Some(next) = self.next.take() {
            meter::read(account, &mut self.page_bytes, || next.read()).await?
        } else {
            return Ok(true);
        };
        for (key, item) in &page.items {
            out.extend(std::mem::replace(&mut self.has_items, true).then_some(b','));
            json::write_item(out, key, item);
        }
        match page.end {
            PageEnd::Next(next) => self.next = Some(next),
            PageEnd::Marker(marker) => {
                out.extend_from_slice(b"],\"seenMarker\":");
                json::write(out, &marker);
                out.push(b'}');
            }
        }
        Ok(self.next.is_none())
    }
}

pub(super) async fn poll(
    server: &Arc<Backend>,
    mut request: S3Request,
    shutdown: Shutdown,
) -> Result<Outcome, S3Error> {
    let bucket = authorize(server, &request, Permission::Read).await?;
    check_read_mode(&request.headers)?;
    let body = read_body(request.take_body(), &request, POLL_BODY_MAX_BYTES).await?;
    let query: PollQuery = input::parse_object(&body)?;
    let range = key_range(query.prefix.as_deref(), query.start.as_deref(), query.end.as_deref(), false)?;
    let marker = query.seen_marker;
    let timeout = input::poll_timeout(query.timeout);
    check_length("seen marker", marker.as_deref().map_or(0, str::len), MARKER_MAX_BYTES)?;
    let mut wait = Wait::new(server, &request, &bucket, marker.as_deref().unwrap_or_default(), shutdown).await?;
    drop(body);
    let server = Arc::clone(server);
    let partition = request.object_key()?;
    let can_wait = marker.is_some();
    let requester = request.body.raw_body.requester();
    let poll = Box::pin(async move {
        let store = &*server.store;
        let partition = partition.as_str();
        let marker = marker.as_deref();
        let poll = |timeout| store.poll_range(&bucket, partition, &range, marker, timeout);
        let Some(first) = wait.run(&server, timeout, poll).await? else {
            return Ok(S3Response::empty(StatusCode::NOT_MODIFIED));
        };
        let document = PollRangeResponse { first: Some(first), next: None, page_bytes: 0, has_items: false };
        Box::pin(json::stream(document, wait.into_token_memory(), requester)).await
    });
    if can_wait { Ok(Outcome::Poll(poll)) } else { poll.await.map(Outcome::Response) }
}
