//! Reading a body: inline, from blocks, or through the pages of a manifest.
//!
//! Blocks are fetched some ahead of the reader, in order. A reader beyond the node's block memory gets one at a time. Those that
//! this node has in its page cache are read when the reader takes them.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use tokio::task::yield_now;
use trellis_cluster::{Coordinator, Target};
use trellis_env::Boxed;
use trellis_s3api::encryption::{BodyKey, Stream};
use trellis_s3api::error::StoreError;
use trellis_s3api::store::ByteStream;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, Block, BlockName, Body, Inline, Manifest, PageRef, PartRef, Row};
use trellis_storage::CachedBlock;

use super::ingest::block_failed;
use crate::read_failed;

/// Where the immutable rows that list the blocks of a large object are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PageReads {
    Quorum,
    /// From the nearest replica, or from a quorum if that replica lacks the row.
    Nearest,
    /// From a quorum. In addition, blocks and inline parts are verified against their hashes on this node.
    Verified,
}

/// A piece of a body, and where it is in the stream that it was encrypted as, if it was.
struct Segment {
    piece: Piece,
    place: Option<StreamPosition>,
}

/// Bytes at hand, or a stretch of a block.
enum Piece {
    Here(Bytes),
    Within(Block, Range<u32>),
}

/// A segment that can be given out.
struct Fetched {
    source: Source,
    place: Option<StreamPosition>,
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

impl Piece {
    fn length(&self) -> u64 {
        match self {
            Piece::Here(bytes) => bytes.len() as u64,
            Piece::Within(_, within) => within.len() as u64,
        }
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
        let bytes = Some(part_of(inline, &range)).filter(|bytes| !bytes.is_empty());
        return Box::pin(stream::iter(bytes.map(Ok)));
    }
    let (start, length) = (range.start, range.end - range.start);
    let segments = in_stream(segments(coordinator.clone(), reads, body, range), Stream::Whole, start);
    read_segments(coordinator, reads, segments, length, key)
}

/// The stored bytes in a range of each of these parts, one after another.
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
    let limits = &coordinator.limits;
    let blocks = usize::try_from(length.div_ceil(limits.block_bytes as u64)).unwrap_or(usize::MAX);
    let window = limits.download_window_blocks.min(blocks).max(1);
    let kib = u32::try_from(window * (limits.block_bytes >> 10)).unwrap_or(u32::MAX);
    // Held for the whole download: so many blocks may be in memory for it. One block at a time needs no share.
    let share = match window {
        1 => None,
        _ => coordinator.download_memory.clone().try_acquire_many_owned(kib).ok(),
    };
    let ahead = if share.is_some() { window } else { 1 };
    let piece_bytes = if blocks > 1 { GIVEN_OF_LARGE_BYTES } else { GIVEN_BYTES };
    let fetched = segments
        .map({
            let coordinator = coordinator.clone();
            move |segment| fetch(coordinator.clone(), reads, segment)
        })
        .buffered(ahead);
    let mut given_bytes = 0;
    let given = fetched.map_ok(move |fetched| {
        // The stream owns its share until it is dropped.
        let _ = &share;
        let yields = ends_turn(&mut given_bytes, fetched.source.len(), piece_bytes);
        give(coordinator.clone(), fetched, key.clone(), piece_bytes, yields)
    });
    Box::pin(given.try_flatten())
}

async fn fetch(
    coordinator: Arc<Coordinator>,
    reads: PageReads,
    segment: Result<Segment, StoreError>,
) -> Result<Fetched, StoreError> {
    let Segment { piece, place } = segment?;
    let source = match piece {
        Piece::Here(bytes) => Source::Memory(bytes),
        Piece::Within(block, within) if reads == PageReads::Verified => {
            Source::Memory(coordinator.fetch_verified(block, within).await.map_err(block_failed)?)
        }
        Piece::Within(block, within) => match coordinator.cached_block(block, &within) {
            Some(cached) => Source::PageCache(cached, block, within),
            None => Source::Memory(from_a_replica(&coordinator, block, within).await?),
        },
    };
    Ok(Fetched { source, place })
}

/// In a box, for it is large: who finds its blocks in the page cache does not carry it.
fn from_a_replica(coordinator: &Coordinator, block: Block, within: Range<u32>) -> Boxed<'_, Result<Bytes, StoreError>> {
    Box::pin(async move { coordinator.fetch_within(block, within).await.map_err(block_failed) })
}

/// So much is given out at once. It is small enough to stay in the processor's cache on its way from file to socket, and that
/// other connections need not wait long for their turn.
const GIVEN_BYTES: u32 = 128 << 10;
/// The same for a body of several blocks, which is sent on threads of its own: fewer calls of the kernel count for more there.
const GIVEN_OF_LARGE_BYTES: u32 = 512 << 10;

/// Whether other tasks get their turn before the next block. A reader of small blocks that are all at hand would never wait.
pub fn ends_turn(given_bytes: &mut usize, next_bytes: usize, piece_bytes: u32) -> bool {
    let ends = *given_bytes >= piece_bytes as usize;
    *given_bytes = if ends { next_bytes } else { *given_bytes + next_bytes };
    ends
}

/// What was fetched, in pieces, decrypted if there is a key. It yields between the pieces, and before the first if it is told to.
fn give(
    coordinator: Arc<Coordinator>,
    fetched: Fetched,
    key: Option<BodyKey>,
    piece_bytes: u32,
    yields: bool,
) -> impl futures_util::Stream<Item = Result<Bytes, StoreError>> {
    stream::try_unfold((fetched, yields), move |(mut fetched, yields)| {
        let (coordinator, key) = (coordinator.clone(), key.clone());
        async move {
            if yields && !fetched.source.is_empty() {
                yield_now().await;
            }
            let Some(bytes) = fetched.source.next(&coordinator, piece_bytes).await? else {
                return Ok(None);
            };
            let length = bytes.len() as u64;
            let bytes = match (key, &mut fetched.place) {
                (Some(key), Some(StreamPosition { stream, offset })) => {
                    let at = *offset;
                    *offset += length;
                    key.decrypt(*stream, at, bytes)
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

    async fn next(&mut self, coordinator: &Coordinator, piece_bytes: u32) -> Result<Option<Bytes>, StoreError> {
        if self.is_empty() {
            return Ok(None);
        }
        if let Source::PageCache(cached, block, within) = self {
            let end = (within.start / piece_bytes + 1) * piece_bytes;
            let piece = within.start..end.min(within.end);
            if let Some(bytes) = cached.read(piece.start as usize..piece.end as usize) {
                within.start = piece.end;
                return Ok(Some(bytes));
            }
            // The kernel needed the memory for something else, or the file is damaged.
            *self = Source::Memory(from_a_replica(coordinator, *block, within.clone()).await?);
        }
        let Source::Memory(bytes) = self else { return Ok(None) };
        Ok(Some(bytes.split_to(bytes.len().min(piece_bytes as usize))))
    }
}

/// The same pieces, as those of one stream from `offset` on, unless they belong to a part with a stream of its own.
fn in_stream(segments: Segments, stream: Stream, mut offset: u64) -> Segments {
    Box::pin(segments.map_ok(move |Segment { piece, place }| {
        let here = StreamPosition { stream, offset };
        offset += piece.length();
        Segment {
            piece,
            place: place.or(Some(here)),
        }
    }))
}

impl From<Piece> for Segment {
    fn from(piece: Piece) -> Self {
        Segment { piece, place: None }
    }
}

/// The pieces of `body` in `range`, in order.
fn segments(coordinator: Arc<Coordinator>, reads: PageReads, body: Body, range: Range<u64>) -> Segments {
    match body {
        _ if range.is_empty() => Box::pin(stream::empty()),
        Body::Inline(inline) => Box::pin(stream::iter([Ok(Piece::Here(part_of(&inline, &range)).into())])),
        Body::Blocks(blocks) => {
            let lengths = blocks.into_iter().map(|block| (u64::from(block.length), block));
            Box::pin(stream::iter(cut(lengths, range).map(|(block, within)| {
                let clamp = |offset| u32::try_from(offset).unwrap_or(u32::MAX).min(block.length);
                let within = clamp(within.start)..clamp(within.end);
                Ok(Piece::Within(block, within).into())
            })))
        }
        Body::Paged(pages) => paged(coordinator, reads, pages, range),
    }
}

fn part_of(inline: &Inline, range: &Range<u64>) -> Bytes {
    let bytes = inline.bytes.as_deref().unwrap_or_default();
    Bytes::copy_from_slice(&bytes[clamp(range.start, bytes.len())..clamp(range.end, bytes.len())])
}

fn paged(coordinator: Arc<Coordinator>, reads: PageReads, pages: PageRef, range: Range<u64>) -> Segments {
    let manifest = pages.manifest;
    let numbered = pages.page_bytes.into_iter().zip(0_u32..);
    let loaded = stream::iter(cut(numbered, range)).map(move |(number, within)| {
        let coordinator = coordinator.clone();
        async move {
            let page = load_page(&coordinator, reads, Address::manifest(manifest, number)).await?;
            Ok::<_, StoreError>(page_segments(coordinator, reads, page, within))
        }
    });
    Box::pin(loaded.buffered(1).try_flatten())
}

fn page_segments(coordinator: Arc<Coordinator>, reads: PageReads, page: Manifest, range: Range<u64>) -> Segments {
    match page {
        Manifest::Blocks(blocks) => segments(coordinator, reads, Body::Blocks(blocks), range),
        Manifest::Parts(parts) => {
            let sized = parts.into_iter().map(|part| (part.size, part));
            part_segments(coordinator, reads, cut(sized, range))
        }
    }
}

fn part_segments(
    coordinator: Arc<Coordinator>,
    reads: PageReads,
    parts: impl Iterator<Item = (PartRef, Range<u64>)> + Send + 'static,
) -> Segments {
    const PARTS_AHEAD: usize = 2;
    let loaded = stream::iter(parts).map(move |(part, within)| {
        let coordinator = coordinator.clone();
        async move {
            let (body, stream) = load_part(&coordinator, reads, part).await?;
            let start = within.start;
            Ok::<_, StoreError>(in_stream(segments(coordinator, reads, body, within), stream, start))
        }
    });
    Box::pin(loaded.buffered(PARTS_AHEAD).try_flatten())
}

/// A page of a manifest that some row names: it was written before that row.
pub(crate) async fn load_page(
    coordinator: &Coordinator,
    reads: PageReads,
    address: Address,
) -> Result<Manifest, StoreError> {
    match load_row(coordinator, reads, address).await? {
        Some(Row::Page(page)) => Ok(page.listed),
        Some(Row::Manifest(listed)) => Ok(listed),
        Some(_) | None => Err(StoreError::Internal(
            "a page of the object's manifest is missing".to_owned(),
        )),
    }
}

async fn load_part(coordinator: &Coordinator, reads: PageReads, part: PartRef) -> Result<(Body, Stream), StoreError> {
    let address = (reads == PageReads::Verified).then(|| part.part.clone());
    let row = load_row(coordinator, reads, part.part).await?;
    let Some(part) = row.as_ref().and_then(Row::part) else {
        return Err(StoreError::Internal(
            "a part of the multipart object is missing".to_owned(),
        ));
    };
    let (mut body, stream) = (part.body.clone(), Stream::Part(part.version.0));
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
    let found = coordinator.read(&target, Fetch::Full).await;
    Ok(found.map_err(read_failed)?.into_live())
}

/// The items that lie in `range` when they are laid end to end, each with the stretch of it that does.
pub fn cut<T>(items: impl Iterator<Item = (u64, T)>, range: Range<u64>) -> impl Iterator<Item = (T, Range<u64>)> {
    let mut at = 0_u64;
    items.filter_map(move |(length, item)| {
        let start = at;
        at = at.saturating_add(length);
        let within = range.start.max(start) - start..range.end.min(at).saturating_sub(start);
        (range.start < at && within.start < within.end).then_some((item, within))
    })
}

fn clamp(offset: u64, length: usize) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX).min(length)
}
