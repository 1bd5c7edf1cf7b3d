//! Reads bodies from packs.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use aws_lc_rs::digest;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::Shared;
use serde::{Deserialize, Serialize};
use trellis_env::Boxed;
use trellis_env::hex::hex;

use super::key::{CHUNK_BYTES, STORED_CHUNK_BYTES};
use super::names::{FileId, PACKS};
use super::writer::PACK_MAX_BYTES;
use super::{Extent, Repository, split_damage};
use crate::error::{Error, Result};

/// Small bodies are read in aligned windows of this many chunks, which they share with their neighbours.
const WINDOW_CHUNKS: usize = 4;
/// A body is small up to this many chunks. A larger one is read separately, which repeats at most two of its chunks.
const SMALL_MAX_CHUNKS: usize = 8;
const CACHE_MAX_WINDOWS: usize = 128;
const READ_MAX_CHUNKS: usize = 32;

/// Decrypted chunks, or the damage of the entire pack.
type Chunks = std::result::Result<Vec<Option<Bytes>>, String>;
type Fetch = Boxed<'static, std::result::Result<Chunks, String>>;
/// A pack, and a range of its chunks.
type Window = (FileId, Range<usize>);

/// The state that the readers of a repository share.
#[derive(Default)]
pub(super) struct Cache {
    /// The most recently used windows.
    windows: VecDeque<(Window, Shared<Fetch>)>,
    /// Without a plan, any chunk may be needed.
    plan: Option<ReadPlan>,
}

/// The place of a body. If bodies are read in this order, each window is fetched once.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct PackOffset(FileId, u32);

/// The chunks of the small bodies that will be read, as one bit for each chunk of a pack. Windows omit the other chunks.
#[derive(Default)]
pub(crate) struct ReadPlan(BTreeMap<FileId, u128>);

const _: () = assert!(PACK_MAX_BYTES <= u128::BITS as usize * CHUNK_BYTES);

impl Extent {
    pub(crate) fn start(&self) -> PackOffset {
        PackOffset(self.0, self.1)
    }
}

impl ReadPlan {
    pub(crate) fn add(&mut self, Extent(pack, offset, length): Extent) {
        let start = offset as usize;
        let chunks = chunks_of(&(start..start + length as usize));
        if chunks.len() <= SMALL_MAX_CHUNKS {
            *self.0.entry(pack).or_default() |= chunks.fold(0, |bits, chunk| bits | bit(chunk));
        }
    }

    fn contains(&self, pack: FileId, chunk: usize) -> bool {
        self.0.get(&pack).is_some_and(|bits| bits & bit(chunk) != 0)
    }
}

/// A chunk beyond the end of any pack has no bit.
fn bit(chunk: usize) -> u128 {
    1_u128.checked_shl(chunk as u32).unwrap_or(0)
}

/// The chunks that hold a range of a pack's plaintext.
fn chunks_of(range: &Range<usize>) -> Range<usize> {
    range.start / CHUNK_BYTES..range.end.div_ceil(CHUNK_BYTES)
}

/// A range of a body.
pub(crate) struct BodyReader {
    repository: Repository,
    /// The ranges of packs that have not been fetched.
    remaining: VecDeque<(FileId, Range<usize>)>,
    fetched: VecDeque<Bytes>,
}

/// The ranges of packs that hold a range of a body.
pub(super) fn locate(extents: &[Extent], range: Range<u64>) -> VecDeque<(FileId, Range<usize>)> {
    let mut ranges = VecDeque::new();
    let mut position = 0;
    for extent in extents {
        let in_pack = |offset: u64| extent.1 as usize + offset.saturating_sub(position).min(extent.length()) as usize;
        let start = in_pack(range.start);
        let end = in_pack(range.end);
        ranges.extend((start < end).then_some((extent.0, start..end)));
        position += extent.length();
    }
    ranges
}

impl Repository {
    pub(crate) fn body(&self, extents: &[Extent], range: Range<u64>) -> BodyReader {
        BodyReader { repository: self.clone(), remaining: locate(extents, range), fetched: VecDeque::new() }
    }

    /// Downloads a body whose entry has no hash, and returns its SHA-256 in hexadecimal.
    pub(crate) async fn hash_body(&self, extents: &[Extent], size: u64) -> Result<String> {
        let mut reader = self.body(extents, 0..size);
        let mut context = digest::Context::new(&digest::SHA256);
        while let Some(chunk) = reader.chunk().await? {
            context.update(&chunk);
        }
        Ok(hex(context.finish().as_ref()))
    }

    /// Replaces the plan. It only saves downloads: bodies that it omits can still be read.
    pub(crate) fn plan_reads(&self, plan: ReadPlan) {
        self.cache.lock().plan = Some(plan);
    }

    fn fetch(&self, pack: FileId, chunks: Range<usize>) -> Fetch {
        let destination = self.destination.clone();
        let key = self.key.clone();
        let name = pack.name(PACKS);
        let range = (chunks.start * STORED_CHUNK_BYTES) as u64..(chunks.end * STORED_CHUNK_BYTES) as u64;
        Box::pin(async move {
            let stored = destination.get(&name, Some(range)).await;
            let stored = stored.and_then(|stored| stored.ok_or_else(|| destination.damage(&name, "missing")));
            let decrypted = stored.map(|stored| key.decrypt_chunks(&name, chunks.start, stored));
            split_damage(decrypted).map_err(|error| error.to_string())
        })
    }

    /// The window that has this chunk, and its contents; `None` if the plan omits the chunk.
    fn window(&self, pack: FileId, chunk: usize) -> Option<(Range<usize>, Shared<Fetch>)> {
        let mut cache = self.cache.lock();
        let is_planned = |chunk: &usize| cache.plan.as_ref().is_none_or(|plan| plan.contains(pack, *chunk));
        let aligned = chunk - chunk % WINDOW_CHUNKS;
        let first = (aligned..=chunk).rev().take_while(is_planned).last()?;
        let last = (chunk..aligned + WINDOW_CHUNKS).take_while(is_planned).last()?;
        let chunks = first..last + 1;
        let window = (pack, chunks.clone());
        let index = cache.windows.iter().position(|(cached, _)| *cached == window);
        let contents = match index.and_then(|index| cache.windows.remove(index)) {
            Some((_, contents)) => contents,
            None => self.fetch(pack, chunks.clone()).shared(),
        };
        cache.windows.push_front((window, contents.clone()));
        cache.windows.truncate(CACHE_MAX_WINDOWS);
        Some((chunks, contents))
    }
}

impl BodyReader {
    /// The next authenticated bytes; `None` at the end.
    pub(crate) async fn chunk(&mut self) -> Result<Option<Bytes>> {
        if self.fetched.is_empty()
            && let Some((pack, range)) = self.remaining.front().cloned()
        {
            let rest = self.fetch(pack, range).await?;
            self.remaining.pop_front();
            if !rest.is_empty() {
                self.remaining.push_front((pack, rest));
            }
        }
        Ok(self.fetched.pop_front())
    }

    /// Fetches the start of a range, and returns its rest.
    async fn fetch(&mut self, pack: FileId, range: Range<usize>) -> Result<Range<usize>> {
        let repository = &self.repository;
        let needed = chunks_of(&range);
        let (span, result) = if needed.len() <= SMALL_MAX_CHUNKS
            && let Some((span, contents)) = repository.window(pack, needed.start)
        {
            (span, contents.await)
        } else {
            let span = needed.start..needed.end.min(needed.start + READ_MAX_CHUNKS);
            (span.clone(), repository.fetch(pack, span).await)
        };
        let chunks = result.map_err(Error::Other)?.map_err(Error::Corrupt)?;
        let slice = |index: usize| {
            let chunk = chunks.get(index - span.start)?.as_ref()?;
            let offset = index * CHUNK_BYTES;
            let end = CHUNK_BYTES.min(range.end - offset);
            (end <= chunk.len()).then(|| chunk.slice(range.start.saturating_sub(offset)..end))
        };
        let slices: Option<VecDeque<Bytes>> = (needed.start..needed.end.min(span.end)).map(slice).collect();
        self.fetched = slices.ok_or_else(|| repository.destination.damage(&pack.name(PACKS), "corrupt"))?;
        Ok(span.end * CHUNK_BYTES..range.end)
    }
}
