//! Reads bodies from packs.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::Shared;
use trellis_env::Boxed;
use trellis_locks::Mutex;

use super::key::{CHUNK_BYTES, STORED_CHUNK_BYTES};
use super::names::{FileId, PACKS};
use super::{Extent, Repository, split_damage};
use crate::error::{Error, Result};

/// Small bodies are read in aligned windows of this many chunks, which they share with their neighbours.
const WINDOW_CHUNKS: usize = 4;
const CACHE_MAX_WINDOWS: usize = 128;
const READ_MAX_CHUNKS: usize = 32;

/// Decrypted chunks, or the damage of the entire pack.
type Chunks = std::result::Result<Vec<Option<Bytes>>, String>;
type Fetch = Boxed<'static, std::result::Result<Chunks, String>>;
/// The most recently used windows, by pack and first chunk.
pub(super) type Cache = Mutex<VecDeque<((FileId, usize), Shared<Fetch>)>>;

/// A range of a body.
pub(crate) struct BodyReader {
    repository: Repository,
    /// The ranges of packs that have not been fetched.
    remaining: VecDeque<(FileId, Range<usize>)>,
    fetched: VecDeque<Bytes>,
}

/// The ranges of packs that hold a range of a body.
pub(super) fn locate(extents: &[Extent], range: Range<u64>) -> VecDeque<(FileId, Range<usize>)> {
    let (mut ranges, mut position) = (VecDeque::new(), 0);
    for extent in extents {
        let in_pack = |offset: u64| extent.1 as usize + offset.saturating_sub(position).min(extent.length()) as usize;
        let (start, end) = (in_pack(range.start), in_pack(range.end));
        ranges.extend((start < end).then_some((extent.0, start..end)));
        position += extent.length();
    }
    ranges
}

impl Repository {
    pub(crate) fn body(&self, extents: &[Extent], range: Range<u64>) -> BodyReader {
        BodyReader {
            repository: self.clone(),
            remaining: locate(extents, range),
            fetched: VecDeque::new(),
        }
    }

    fn fetch(&self, pack: FileId, chunks: Range<usize>) -> Fetch {
        let (destination, key, name) = (self.destination.clone(), self.key.clone(), pack.name(PACKS));
        let range = (chunks.start * STORED_CHUNK_BYTES) as u64..(chunks.end * STORED_CHUNK_BYTES) as u64;
        Box::pin(async move {
            let stored = destination.get(&name, Some(range)).await;
            let stored = stored.and_then(|stored| stored.ok_or_else(|| destination.damage(&name, "missing")));
            let decrypted = stored.map(|stored| key.decrypt_chunks(&name, chunks.start, stored));
            split_damage(decrypted).map_err(|error| error.to_string())
        })
    }

    fn window(&self, pack: FileId, chunks: Range<usize>) -> Shared<Fetch> {
        let (mut cache, id) = (self.cache.lock(), (pack, chunks.start));
        let cached = cache
            .iter()
            .position(|(cached, _)| *cached == id)
            .and_then(|index| cache.remove(index));
        let window = cached.map_or_else(|| self.fetch(pack, chunks).shared(), |(_, window)| window);
        cache.push_front((id, window.clone()));
        cache.truncate(CACHE_MAX_WINDOWS);
        window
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
        let (repository, needed) = (
            &self.repository,
            range.start / CHUNK_BYTES..range.end.div_ceil(CHUNK_BYTES),
        );
        let (span, result) = if needed.len() <= WINDOW_CHUNKS {
            let first = needed.start - needed.start % WINDOW_CHUNKS;
            let span = first..first + WINDOW_CHUNKS;
            (span.clone(), repository.window(pack, span).await)
        } else {
            let span = needed.start..needed.end.min(needed.start + READ_MAX_CHUNKS);
            (span.clone(), repository.fetch(pack, span).await)
        };
        let chunks = result.map_err(Error::Other)?.map_err(Error::Corrupt)?;
        let slice = |index: usize| {
            let (chunk, offset) = (chunks.get(index - span.start)?.as_ref()?, index * CHUNK_BYTES);
            let end = CHUNK_BYTES.min(range.end - offset);
            (end <= chunk.len()).then(|| chunk.slice(range.start.saturating_sub(offset)..end))
        };
        let slices: Option<VecDeque<Bytes>> = (needed.start..needed.end.min(span.end)).map(slice).collect();
        self.fetched = slices.ok_or_else(|| repository.destination.damage(&pack.name(PACKS), "corrupt"))?;
        Ok(span.end * CHUNK_BYTES..range.end)
    }
}
