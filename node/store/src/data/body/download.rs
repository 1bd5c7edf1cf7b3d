//! Streams an object's body from its row, from blocks, or through the pages of a manifest.
//!
//! Blocks are prefetched in order, in ranges of up to 1 MiB. If the node's download memory is exhausted, a download
//! fetches one range at a time, or as much of it as the server's [memory budget](budget) allows. Blocks in this node's
//! page cache are not read until the consumer requests them.
//!
//! The *manifest* of a large object lists its blocks or parts, and is stored in separate rows, its *pages*. In an
//! encrypted body, the object or each of its parts is a separate cipher *stream*.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use tokio::task::yield_now;
use trellis_cluster::{Coordinator, Download, Target, Verifier};
use trellis_env::Boxed;
use trellis_s3api::budget;
use trellis_s3api::encryption::{BodyKey, Stream};
use trellis_s3api::error::StoreError;
use trellis_s3api::store::ByteStream;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, Block, BlockName, Body, Inline, Manifest, PageRef, PartRef, Row};
use trellis_storage::CachedBlock;

use super::ingest::block_failed;
use super::window::Window;
use crate::read_failed;

/// Where the manifest pages and the part rows of a large object are read from. These rows are immutable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PageReads {
    Quorum,
    /// From the nearest replica, or from a quorum if that replica is missing the row.
    Nearest,
    /// From a quorum. In addition, blocks and inline parts are verified against their hashes on this node.
    Verified,
}

/// A range of a body, with its position in the cipher stream, which matters only if the body is encrypted.
struct Segment {
    data: SegmentData,
    position: Option<StreamPosition>,
}

/// Inline bytes, or a range of a block.
pub(super) enum SegmentData {
    Inline(Bytes),
    BlockRange(Block, Range<u32>),
}

/// A segment that is ready to be emitted.
struct FetchedSegment {
    source: Source,
    position: Option<StreamPosition>,
}

enum Source {
    Memory(Bytes),
    PageCache(CachedBlock, Block, Range<u32>),
}

#[derive(Clone, Copy)]
struct StreamPosition {
    stream: Stream,
    offset: u64,
}

impl SegmentData {
    pub(super) fn length(&self) -> u64 {
        match self {
            SegmentData::Inline(bytes) => bytes.len() as u64,
            SegmentData::BlockRange(_, within) => within.len() as u64,
        }
    }
}

impl Segment {
    /// Splits a range of a block into ranges of up to `range_bytes`, or less if memory is scarce and not reserved.
    fn split(self, range_bytes: usize, is_reserved: bool) -> impl Iterator<Item = Segment> {
        let length = range_bytes.min(usize::try_from(self.data.length()).unwrap_or(usize::MAX));
        let fits = is_reserved || length <= budget::READ_MIN_BYTES;
        let max_bytes = u32::try_from(if fits { length } else { budget::read_size(length) }).unwrap_or(u32::MAX);
        let mut rest = Some(self);
        std::iter::from_fn(move || {
            let mut segment = rest.take()?;
            if let SegmentData::BlockRange(block, within) = &mut segment.data
                && within.len() > max_bytes as usize
            {
                let end = within.start + max_bytes;
                rest = Some(Segment {
                    data: SegmentData::BlockRange(*block, end..within.end),
                    position: segment
                        .position
                        .map(|position| StreamPosition { offset: position.offset + u64::from(max_bytes), ..position }),
                });
                within.end = end;
            }
            Some(segment)
        })
    }
}

type Segments = BoxStream<'static, Result<Segment, StoreError>>;

/// The bytes of `body` in `range`, decrypted in counter mode if there is a key.
pub(crate) fn read_body(
    coordinator: Arc<Coordinator>,
    reads: PageReads,
    body: Body,
    range: Range<u64>,
    key: Option<BodyKey>,
) -> ByteStream {
    if let (Body::Inline(inline), None) = (&body, &key) {
        let bytes = Some(slice_inline(inline, &range)).filter(|bytes| !bytes.is_empty());
        return Box::pin(stream::iter(bytes.map(Ok)));
    }
    let start = range.start;
    let length = range.end - range.start;
    let segments = assign_positions(segments(coordinator.clone(), reads, body, range), Stream::Whole, start);
    read_segments(coordinator, reads, segments, length, key)
}

/// The concatenation of the stored bytes in the given range of each part.
pub(crate) fn read_parts(
    coordinator: Arc<Coordinator>,
    reads: PageReads,
    parts: Vec<(PartRef, Range<u64>)>,
) -> ByteStream {
    let lengths = parts.iter().map(|(_, range)| range.end.saturating_sub(range.start));
    let length = lengths.fold(0, u64::saturating_add);
    let segments = part_segments(coordinator.clone(), reads, parts.into_iter());
    read_segments(coordinator, reads, segments, length, None)
}

fn read_segments(
    coordinator: Arc<Coordinator>,
    reads: PageReads,
    segments: Segments,
    length: u64,
    key: Option<BodyKey>,
) -> ByteStream {
    let window = Window::reserve(&coordinator, reads, length);
    let range_bytes = window.range_bytes;
    let is_reserved = window.is_reserved();
    let concurrency = window.concurrency;
    let range_count = length.div_ceil(range_bytes as u64);
    let (segments, chunk_bytes) = match range_count {
        0 | 1 => (segments, CHUNK_BYTES),
        _ => (load_metadata_ahead(coordinator.clone(), segments), LARGE_BODY_CHUNK_BYTES),
    };
    let fetches = segments
        .map_ok(move |segment| stream::iter(segment.split(range_bytes, is_reserved).map(Ok::<_, StoreError>)))
        .try_flatten()
        .map({
            let coordinator = coordinator.clone();
            let download = Download::default();
            let mut position = 0;
            // The stream owns the window's memory until it is dropped.
            move |segment: Result<Segment, StoreError>| {
                position += 1;
                let space = window.space_for(segment.as_ref().map_or(0, |segment| segment.data.length()));
                let coordinator = coordinator.clone();
                let order = (download.clone(), position);
                async move {
                    let space = space.await;
                    Ok::<_, StoreError>((fetch(coordinator, reads, segment, order).await?, space))
                }
            }
        })
        .buffered(concurrency);
    let mut emitted_bytes = 0;
    let chunks = fetches.map_ok(move |(fetched, _space): (FetchedSegment, _)| {
        let yields = should_yield(&mut emitted_bytes, fetched.source.len(), chunk_bytes);
        emit_chunks(coordinator.clone(), fetched, key.clone(), chunk_bytes, yields)
    });
    Box::pin(chunks.try_flatten())
}

/// Loads the metadata of the blocks in batches, each before its first segment is returned.
fn load_metadata_ahead(coordinator: Arc<Coordinator>, segments: Segments) -> Segments {
    const BATCH_BLOCKS: usize = 16;
    let batches = segments.ready_chunks(BATCH_BLOCKS).then(move |batch| {
        let names = batch.iter().flatten().filter_map(|segment| match segment.data {
            SegmentData::BlockRange(block, _) => Some(block.name),
            SegmentData::Inline(_) => None,
        });
        let coordinator = coordinator.clone();
        let names = names.collect();
        async move {
            coordinator.load_block_metadata(names).await;
            stream::iter(batch)
        }
    });
    Box::pin(batches.flatten())
}

/// Makes a segment ready to be emitted. `prefetch_order` identifies the download and the segment's index in it.
async fn fetch(
    coordinator: Arc<Coordinator>,
    reads: PageReads,
    segment: Result<Segment, StoreError>,
    prefetch_order: (Download, u64),
) -> Result<FetchedSegment, StoreError> {
    let Segment { data, position } = segment?;
    let source = match data {
        SegmentData::Inline(bytes) => Source::Memory(bytes),
        SegmentData::BlockRange(block, within) if reads == PageReads::Verified => {
            let fetch = coordinator.prefetch(prefetch_order, block, within, Verifier::Both);
            Source::Memory(detach(fetch.await.map_err(block_failed)?, block))
        }
        SegmentData::BlockRange(block, within) => match coordinator.cached_block(block, &within) {
            Some(cached) => Source::PageCache(cached, block, within),
            None => {
                let fetch = coordinator.prefetch(prefetch_order, block, within, Verifier::Replica);
                Source::Memory(detach(fetch.await.map_err(block_failed)?, block))
            }
        },
    };
    Ok(FetchedSegment { source, position })
}

/// Copies `bytes` if they are a small part of their block. They can be a slice of the whole block's buffer, which would
/// otherwise stay in memory.
fn detach(bytes: Bytes, block: Block) -> Bytes {
    if bytes.len() <= block.length.min(1 << 20) as usize / 4 { Bytes::copy_from_slice(&bytes) } else { bytes }
}

/// Fetches a range of a block from any replica. The future is large, so it is boxed: downloads that hit the page cache
/// do not pay for its size.
fn fetch_from_replica(
    coordinator: &Coordinator,
    block: Block,
    within: Range<u32>,
) -> Boxed<'_, Result<Bytes, StoreError>> {
    Box::pin(async move { coordinator.fetch_within(block, within).await.map_err(block_failed) })
}

/// The maximum size of an emitted chunk. It is small enough to stay in the CPU cache between file and socket, and to
/// avoid delaying other connections.
const CHUNK_BYTES: u32 = 128 << 10;
/// The maximum chunk size for a body of several ranges. Such a body is sent on dedicated threads, where saving system
/// calls matters more.
const LARGE_BODY_CHUNK_BYTES: u32 = 512 << 10;

/// Whether to yield to other tasks before the next block. Without this, a download of small cached blocks would never
/// yield.
pub fn should_yield(emitted_bytes: &mut usize, next_bytes: usize, chunk_bytes: u32) -> bool {
    let yields = *emitted_bytes >= chunk_bytes as usize;
    *emitted_bytes = if yields { next_bytes } else { *emitted_bytes + next_bytes };
    yields
}

/// Emits a fetched segment in chunks, decrypted if there is a key. Yields between chunks and, if `yields` is set,
/// before the first one.
fn emit_chunks(
    coordinator: Arc<Coordinator>,
    fetched: FetchedSegment,
    key: Option<BodyKey>,
    chunk_bytes: u32,
    yields: bool,
) -> impl futures_util::Stream<Item = Result<Bytes, StoreError>> {
    stream::try_unfold((fetched, yields), move |(mut fetched, yields)| {
        let coordinator = coordinator.clone();
        let key = key.clone();
        async move {
            if yields && !fetched.source.is_empty() {
                yield_now().await;
            }
            let Some(bytes) = fetched.source.next(&coordinator, chunk_bytes).await? else {
                return Ok(None);
            };
            let length = bytes.len() as u64;
            let bytes = match (key, &mut fetched.position) {
                (Some(key), Some(StreamPosition { stream, offset })) => {
                    let start = *offset;
                    *offset += length;
                    key.decrypt(*stream, start, bytes)
                }
                (None, _) | (_, None) => bytes,
            };
            Ok(Some((bytes, (fetched, true))))
        }
    })
}

impl Source {
    fn len(&self) -> usize {
        match self {
            Source::Memory(bytes) => bytes.len(),
            Source::PageCache(_, _, within) => within.len(),
        }
    }

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    async fn next(&mut self, coordinator: &Coordinator, chunk_bytes: u32) -> Result<Option<Bytes>, StoreError> {
        if self.is_empty() {
            return Ok(None);
        }
        if let Source::PageCache(cached, block, within) = self {
            let end = (within.start / chunk_bytes + 1) * chunk_bytes;
            let chunk = within.start..end.min(within.end);
            if let Some(bytes) = cached.read(chunk.start as usize..chunk.end as usize) {
                within.start = chunk.end;
                return Ok(Some(bytes));
            }
            // The kernel has evicted the pages, or the file is corrupt.
            let bytes = fetch_from_replica(coordinator, *block, within.clone()).await?;
            *self = Source::Memory(detach(bytes, *block));
        }
        let Source::Memory(bytes) = self else { return Ok(None) };
        Ok(Some(bytes.split_to(bytes.len().min(chunk_bytes as usize))))
    }
}

/// Assigns the segments consecutive positions in `stream`, starting at `offset`. A segment that already has a position
/// in the stream of its part keeps it.
fn assign_positions(segments: Segments, stream: Stream, mut offset: u64) -> Segments {
    Box::pin(segments.map_ok(move |Segment { data, position }| {
        let current = StreamPosition { stream, offset };
        offset += data.length();
        Segment { data, position: position.or(Some(current)) }
    }))
}

impl From<SegmentData> for Segment {
    fn from(data: SegmentData) -> Self {
        Segment { data, position: None }
    }
}

/// The stored data of `body` in `range`, in order. No block is fetched.
pub(super) fn stored_segments(
    coordinator: Arc<Coordinator>,
    body: Body,
    range: Range<u64>,
) -> BoxStream<'static, Result<SegmentData, StoreError>> {
    Box::pin(segments(coordinator, PageReads::Nearest, body, range).map_ok(|segment| segment.data))
}

/// The segments of `body` in `range`, in order.
fn segments(coordinator: Arc<Coordinator>, reads: PageReads, body: Body, range: Range<u64>) -> Segments {
    match body {
        _ if range.is_empty() => Box::pin(stream::empty()),
        Body::Inline(inline) => Box::pin(stream::iter([Ok(SegmentData::Inline(slice_inline(&inline, &range)).into())])),
        Body::Blocks(blocks) => {
            let lengths = blocks.into_iter().map(|block| (u64::from(block.length), block));
            Box::pin(stream::iter(overlapping(lengths, range).map(|(block, within)| {
                let clamp = |offset| u32::try_from(offset).unwrap_or(u32::MAX).min(block.length);
                let within = clamp(within.start)..clamp(within.end);
                Ok(SegmentData::BlockRange(block, within).into())
            })))
        }
        Body::Paged(pages) => paged_segments(coordinator, reads, pages, range),
    }
}

fn slice_inline(inline: &Inline, range: &Range<u64>) -> Bytes {
    let bytes = inline.bytes.as_deref().unwrap_or_default();
    Bytes::copy_from_slice(&bytes[clamp(range.start, bytes.len())..clamp(range.end, bytes.len())])
}

fn paged_segments(coordinator: Arc<Coordinator>, reads: PageReads, pages: PageRef, range: Range<u64>) -> Segments {
    let manifest = pages.manifest;
    let numbered_pages = pages.page_bytes.into_iter().zip(0_u32..);
    let page_streams = stream::iter(overlapping(numbered_pages, range)).map(move |(number, within)| {
        let coordinator = coordinator.clone();
        async move {
            let page = load_page(&coordinator, reads, Address::manifest(manifest, number)).await?;
            Ok::<_, StoreError>(page_segments(coordinator, reads, page, within))
        }
    });
    Box::pin(page_streams.buffered(1).try_flatten())
}

fn page_segments(coordinator: Arc<Coordinator>, reads: PageReads, page: Manifest, range: Range<u64>) -> Segments {
    match page {
        Manifest::Blocks(blocks) => segments(coordinator, reads, Body::Blocks(blocks), range),
        Manifest::Parts(parts) => {
            let sized_parts = parts.into_iter().map(|part| (part.size, part));
            part_segments(coordinator, reads, overlapping(sized_parts, range))
        }
    }
}

fn part_segments(
    coordinator: Arc<Coordinator>,
    reads: PageReads,
    parts: impl Iterator<Item = (PartRef, Range<u64>)> + Send + 'static,
) -> Segments {
    const PARTS_AHEAD: usize = 2;
    let part_streams = stream::iter(parts).map(move |(part, within)| {
        let coordinator = coordinator.clone();
        async move {
            let (body, stream) = load_part(&coordinator, reads, part).await?;
            let start = within.start;
            Ok::<_, StoreError>(assign_positions(segments(coordinator, reads, body, within), stream, start))
        }
    });
    Box::pin(part_streams.buffered(PARTS_AHEAD).try_flatten())
}

/// Loads a manifest page. A missing page is an error, because pages are written before the row that refers to them.
pub(crate) async fn load_page(
    coordinator: &Coordinator,
    reads: PageReads,
    address: Address,
) -> Result<Manifest, StoreError> {
    match load_row(coordinator, reads, address).await? {
        Some(Row::Page(page)) => Ok(page.listed),
        Some(Row::Manifest(manifest)) => Ok(manifest),
        Some(_) | None => Err(StoreError::Internal("a page of the object's manifest is missing".to_owned())),
    }
}

async fn load_part(coordinator: &Coordinator, reads: PageReads, part: PartRef) -> Result<(Body, Stream), StoreError> {
    let address = (reads == PageReads::Verified).then(|| part.part.clone());
    let row = load_row(coordinator, reads, part.part).await?;
    let Some(part) = row.as_ref().and_then(Row::part) else {
        return Err(StoreError::Internal("a part of the multipart object is missing".to_owned()));
    };
    let mut body = part.body.clone();
    let stream = Stream::Part(part.version.0);
    if let Some(address) = address {
        Box::pin(verify_inline(coordinator, &address, &mut body)).await;
    }
    Ok((body, stream))
}

/// Replaces an inline body that does not match its digest, if a replica of its row has one that does.
pub(crate) async fn verify_inline(coordinator: &Coordinator, row: &Address, body: &mut Body) {
    if let Body::Inline(Inline { digest, bytes }) = body
        && bytes.as_deref().map(BlockName::of) != Some(*digest)
        && let Some(intact) = coordinator.fetch_inline(row, *digest).await
    {
        *bytes = Some(intact);
    }
}

async fn load_row(coordinator: &Coordinator, reads: PageReads, address: Address) -> Result<Option<Row>, StoreError> {
    let target = Target::of(address);
    if reads == PageReads::Nearest
        && let Some(row) = coordinator.read_immutable(&target).await
    {
        return Ok(Some(row));
    }
    let found = coordinator.read_row(&target, Fetch::Full).await;
    Ok(found.map_err(read_failed)?.into_live())
}

/// Treats the items, given with their lengths, as one contiguous sequence. Returns each item that overlaps `range`,
/// with the overlap relative to the start of that item.
pub fn overlapping<T>(
    items: impl Iterator<Item = (u64, T)>,
    range: Range<u64>,
) -> impl Iterator<Item = (T, Range<u64>)> {
    let mut end = 0_u64;
    items.filter_map(move |(length, item)| {
        let start = end;
        end = end.saturating_add(length);
        let within = range.start.max(start) - start..range.end.min(end).saturating_sub(start);
        (range.start < end && within.start < within.end).then_some((item, within))
    })
}

fn clamp(offset: u64, length: usize) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX).min(length)
}
