//! The replica's side of a [search](trellis_spec::search): scans the current objects, and evaluates the filter.
//!
//! The replica divides the range into *chunks* at keys that all replicas agree on, so that the coordinator can compare
//! their results (`docs/design/search.md`). In a versioned bucket, each key has one row per version, and a *current
//! row* that points to the newest one (`docs/design/versioning.md`).

use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::task::yield_now;
use trellis_env::seeded::NodeRules;
use trellis_env::tags::table::{DISAGREEMENTS, HEADS};
use trellis_s3api::object::Timestamp;
use trellis_s3api::query::{Attributes, Filter};
use trellis_spec::peer::CallReply;
use trellis_spec::register::{Accepted, Cell, Content};
use trellis_spec::row::{Object, Row, RowKey, successor};
use trellis_spec::search::{Chunker, Hit, Request, Response, is_boundary};
use trellis_storage::Position;

use super::RowReplica;
use crate::common::keyspace::{CellsError, PartitionEpoch, end_of, physical};
use crate::replica::cells::summary::{StoredObject, read_object, summarize};
use crate::replica::fencing::{ReplicaError, RequestContext};
use crate::wire::{DecodeError, decode};

/// A scan ends with the chunk in which it reaches this many rows, or this duration.
const SCAN_MAX_ROWS: usize = 64_000;
const SCAN_MAX_TIME: Duration = Duration::from_millis(500);
/// A chunk without a boundary key ends after this many rows, or this many bytes of matches.
const CHUNK_MAX_ROWS: usize = 2_048;
const CHUNK_MAX_BYTES: usize = 128 << 10;
/// On a slow disk, the last chunk is cut short once the scan has exceeded its duration by this much.
const CHUNK_MAX_OVERTIME: Duration = Duration::from_secs(1);
/// The rows that are read from a table before other tasks can run.
const BATCH_ROWS: usize = 1_024;
/// The approximate size of a chunk or a hit in a message, apart from its keys and headers.
const ENTRY_BYTES: usize = 64;

/// A stored object whose headers are borrowed. The encoding of a map is that of a sequence of pairs.
type Head<'a> = StoredObject<'a, Vec<(&'a str, &'a str)>>;

/// The rows of a range of object keys.
struct Batch {
    /// The object key and the encoded cell of each row, in key order. A current row precedes the null version of its
    /// key.
    rows: Vec<(Bytes, Bytes)>,
    /// The keys whose current row does not agree with their version rows, in order.
    marks: Vec<(Bytes, Bytes)>,
    /// The first key that the batch does not cover; `None` at the end of the range.
    bound: Option<Bytes>,
    written_at: Position,
}

/// A scan in progress.
struct Scan {
    filter: Filter,
    chunker: Chunker<RowKey, Hit, NodeRules>,
    /// The work done for the current chunk, and for the chunks before it.
    chunk: Work,
    earlier: Work,
    /// The work after which no further chunk starts.
    limit: Work,
    chunk_max_rows: usize,
}

#[derive(Clone, Copy, Default)]
struct Work {
    rows: usize,
    matches: usize,
    bytes: usize,
}

struct Candidate<'a> {
    key: &'a [u8],
    head: &'a Head<'a>,
}

impl RowReplica<'_> {
    /// The chunks of a range, from its start up to the first limit that the scan reaches.
    pub(in crate::replica) async fn search(
        &self,
        context: RequestContext,
        request: &Request,
    ) -> Result<CallReply, ReplicaError> {
        let Ok(filter) = Filter::parse(&request.query) else {
            return Ok(CallReply::Failed);
        };
        let range = &request.range;
        let (epoch, gate) = self.replica.versions().enter_range(context, range).await?;
        let mut scan = Scan {
            filter,
            chunker: Chunker::new(range.from.clone()),
            chunk: Work::default(),
            earlier: Work::default(),
            chunk_max_rows: CHUNK_MAX_ROWS,
            limit: Work {
                rows: SCAN_MAX_ROWS,
                matches: range.limit as usize,
                bytes: self.replica.limits.scan_max_bytes,
            },
        };
        let deadline = self.replica.env.clock.monotonic() + SCAN_MAX_TIME;
        let mut from = Bytes::from(range.from.clone());
        let mut written_at = gate.written_at;
        let bound = loop {
            let read_batch = |limit| Ok(self.read_batch(epoch, request, &from, limit)?);
            let batch = self.replica.serve_page(BATCH_ROWS, read_batch).await?;
            written_at = written_at.max(batch.written_at);
            match (scan.add_batch(&batch).map_err(CellsError::from)?, batch.bound) {
                (None, Some(next)) => from = next,
                (stopped_at, _) => break stopped_at,
            }
            let now = self.replica.env.clock.monotonic();
            if now >= deadline {
                scan.limit.rows = 0;
            }
            if now >= deadline + CHUNK_MAX_OVERTIME {
                scan.chunk_max_rows = 1;
            }
            yield_now().await;
        };
        let check = || self.replica.versions().leave_range(context, epoch, range);
        self.replica.serve_read(check).await?;
        self.replica.durable(written_at).await?;
        let chunks = scan.chunker.finish(bound);
        let gate = gate.value.gate;
        Ok(CallReply::Searched(Response { chunks, gate }))
    }

    /// Reads the tables in the same order as `VersionReplica::list_current`.
    fn read_batch(
        &self,
        epoch: PartitionEpoch,
        request: &Request,
        from: &[u8],
        limit: usize,
    ) -> Result<Batch, CellsError> {
        let range = &request.range;
        let mut bound = None::<Bytes>;
        let mut written_at = Position::default();
        let mut read_table = |table: u8, key_prefix: &[u8]| {
            let row = |key: &[u8]| physical(table, epoch, &[key_prefix, key].concat());
            let end = request.end.clone().or_else(|| successor(&range.prefix));
            let end = end.map_or_else(|| end_of(&row(&[])), |end| row(&end));
            let skipped = row(&[]).len();
            let mut page = self.replica.cells.rows.scan(&row(from), &end, limit + 1)?;
            page.value.iter_mut().for_each(|(key, _)| key.advance(skipped));
            let next = page.value.get(limit).map(|(key, _)| key.clone());
            bound = bound.take().into_iter().chain(next).min();
            written_at = written_at.max(page.written_at);
            Ok::<_, CellsError>(page.value)
        };
        let (mut marks, mut rows) = if range.gate.gate.is_versioned() {
            let marks = read_table(DISAGREEMENTS, &range.bucket.0)?;
            let nulls = read_table(HEADS, &range.bucket.objects_from(&[]))?;
            let mut rows = read_table(HEADS, &range.bucket.currents_from(&[]))?;
            rows.extend(nulls);
            rows.sort_by(|(left, _), (right, _)| left.cmp(right));
            (marks, rows)
        } else {
            (Vec::new(), read_table(HEADS, &range.bucket.objects_from(&[]))?)
        };
        if let Some(bound) = &bound {
            for table in [&mut marks, &mut rows] {
                table.truncate(table.partition_point(|(key, _)| key < bound));
            }
        }
        Ok(Batch { rows, marks, bound, written_at })
    }
}

impl Scan {
    /// Adds the rows of a batch. Returns the key at which the scan stops, if it reaches a limit.
    fn add_batch(&mut self, batch: &Batch) -> Result<Option<RowKey>, DecodeError> {
        let mut marks = batch.marks.iter().peekable();
        let mut previous = None;
        for (key, stored) in &batch.rows {
            if previous == Some(key) {
                continue;
            }
            let Some(accepted) = read_object(stored)?.accepted else {
                continue;
            };
            previous = Some(key);
            while marks.next_if(|(marked, _)| marked < key).is_some() {
                self.chunker.invalidate();
            }
            if is_boundary(key) || self.chunk.rows >= self.chunk_max_rows || self.chunk.bytes >= CHUNK_MAX_BYTES {
                if self.end_chunk(key) {
                    return Ok(Some(key.to_vec()));
                }
                self.chunker.cut(key.to_vec());
            }
            self.add_row(key, &accepted, stored)?;
        }
        if marks.next().is_some() {
            self.chunker.invalidate();
        }
        Ok(None)
    }

    /// Accounts for the chunk that ends at `key`. Returns whether the scan has reached a limit, and has made progress.
    fn end_chunk(&mut self, key: &[u8]) -> bool {
        let chunk = std::mem::take(&mut self.chunk);
        let total = &mut self.earlier;
        total.rows += chunk.rows;
        total.matches += chunk.matches;
        total.bytes += chunk.bytes + 2 * key.len() + ENTRY_BYTES;
        let limit = self.limit;
        total.rows > 0 && (total.rows >= limit.rows || total.matches >= limit.matches || total.bytes >= limit.bytes)
    }

    fn add_row(&mut self, key: &[u8], accepted: &Accepted<Head<'_>>, stored: &[u8]) -> Result<(), DecodeError> {
        self.chunk.rows += 1;
        let mut matched = None;
        if let Content::Value(head) = &accepted.content
            && self.filter.matches(&Candidate { key, head })
        {
            let header_bytes = head.headers.iter().map(|(name, value)| name.len() + value.len() + 4);
            self.chunk.matches += 1;
            self.chunk.bytes += key.len() + head.etag.len() + header_bytes.sum::<usize>() + ENTRY_BYTES;
            let cell: Cell<Row> = decode(stored)?;
            let object = cell.accepted.as_ref().and_then(|accepted| accepted.content.live()?.object());
            matched = Some((key.to_vec(), hit(object.ok_or(DecodeError::NoObject)?)));
        }
        self.chunker.add(key, accepted, matched);
        Ok(())
    }
}

/// An object as a search returns it.
pub fn hit(object: &Object) -> Hit {
    Hit { summary: summarize(object), headers: object.headers.clone() }
}

impl Attributes for Candidate<'_> {
    fn key(&self) -> &str {
        std::str::from_utf8(self.key).unwrap_or_default()
    }

    fn size(&self) -> u64 {
        self.head.size
    }

    fn modified(&self) -> Timestamp {
        Timestamp::from_ms(self.head.modified_ms)
    }

    fn header(&self, name: &str) -> Option<&str> {
        let found = self.head.headers.iter().find(|(header, _)| *header == name);
        found.map(|(_, value)| *value)
    }
}
