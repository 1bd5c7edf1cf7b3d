//! Tables: immutable files of sorted [`Slot`]s (encoded index entries and removals).
//!
//! A table is a tree of [`Page`]s, each compressed separately. A branch holds the last key of each child and a [`Link`]
//! to it, and a link to a leaf is followed by the leaf's Bloom filter. Links contain checksums, and the link to the
//! root is in the manifest, so both corrupt and misplaced pages are detected.

use std::cell::RefCell;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe::get_frame_content_size;

use trellis_env::blocking;

use super::IndexError;
use super::cache::Cache;
use super::entry::Slot;
use super::filter::{KeyHash, filter};
use super::page::{Page, PageWriter};
use crate::cold::{self, Access};
use crate::files::{FileHandle, Files, OpenFor};

const LINK_BYTES: usize = 12;
/// At negative levels, zstd only removes repetitions, such as header names. Decompressing such a page is about as fast
/// as reading it.
const COMPRESSION_LEVEL: i32 = -1;

thread_local! {
    /// Creating a decompressor takes longer than decompressing a page.
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// The directory and the page cache that all tables of an index share.
pub(super) struct TableDir {
    pub(super) files: Arc<dyn Files>,
    pub(super) path: PathBuf,
    pub(super) cache: Cache,
}

impl TableDir {
    pub(super) fn table(&self, number: u64) -> PathBuf {
        self.path.join(format!("{number:08}.table"))
    }
}

/// The location and checksum of a page.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct Link {
    offset: u32,
    bytes: u32,
    checksum: u32,
}

impl Link {
    fn encode(self, filter: &[u8]) -> Vec<u8> {
        let numbers = [self.offset, self.bytes, self.checksum].map(u32::to_le_bytes);
        [numbers.as_flattened(), filter].concat()
    }

    fn decode(value: &[u8]) -> Self {
        let (numbers, _) = value.as_chunks();
        let [offset, bytes, checksum] = [0, 1, 2].map(|number| u32::from_le_bytes(numbers[number]));
        Self { offset, bytes, checksum }
    }
}

/// The description of a table in the manifest.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Summary {
    pub(super) number: u64,
    pub(super) first: Vec<u8>,
    pub(super) last: Vec<u8>,
    pub(super) slots: u64,
    /// The number of slots that a full merge would drop because of this table: its removals, and the slots of older
    /// runs that it overrides.
    pub(super) garbage: u64,
    root: Link,
    /// The number of branches between the root and a leaf, including the root.
    pub(super) depth: usize,
}

/// An open table.
pub(super) struct Table {
    pub(super) summary: Summary,
    pub(super) root: Page,
    file: Arc<dyn FileHandle>,
    dir: Arc<TableDir>,
}

/// Whether a page is likely to be read again, and should therefore be cached.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadHint {
    Again,
    Once,
}

impl Table {
    pub(super) fn open(dir: &Arc<TableDir>, summary: Summary) -> io::Result<Arc<Self>> {
        let file = dir.files.open(&dir.table(summary.number), OpenFor::Read)?;
        Self::from_file(dir, summary, file)
    }

    pub(super) fn from_file(dir: &Arc<TableDir>, summary: Summary, file: Arc<dyn FileHandle>) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self { root: read(&file, summary.root, Access::Random)?, summary, file, dir: dir.clone() }))
    }

    pub(super) fn bytes(&self) -> u64 {
        u64::from(self.summary.root.offset) + u64::from(self.summary.root.bytes)
    }

    /// Looks up a key, which must not exceed the table's last key.
    pub(super) fn get(&self, key: &[u8], key_hash: KeyHash) -> Result<Option<Bytes>, IndexError> {
        let mut child_page = None;
        for depth in (0..self.summary.depth).rev() {
            let branch = child_page.as_ref().unwrap_or(&self.root);
            let link = branch.value(branch.seek(key));
            if depth == 0 && !key_hash.may_be_in(&link[LINK_BYTES..]) {
                return Ok(None);
            }
            child_page = Some(self.child(link, ReadHint::Again)?);
        }
        let leaf = child_page.as_ref().unwrap_or(&self.root);
        let number = leaf.seek(key);
        let [prefix, rest] = leaf.key(number);
        Ok((key.strip_prefix(prefix) == Some(rest)).then(|| leaf.0.slice_ref(leaf.value(number))))
    }

    /// Loads the page that a branch links to. An unreadable table is removed, so that the next start rebuilds the
    /// index.
    pub(super) fn child(&self, link: &[u8], hint: ReadHint) -> Result<Page, IndexError> {
        let link = Link::decode(link);
        let id = (self.summary.number, link.checksum, link.offset);
        if let Some(page) = self.dir.cache.get(id) {
            return Ok(page);
        }
        let access = match hint {
            ReadHint::Again => Access::Random,
            ReadHint::Once => Access::Sequential,
        };
        let page = read(&self.file, link, access).map_err(|error| {
            if cold::has_missed() {
                return IndexError(error);
            }
            let path = self.dir.table(self.summary.number);
            let _ = blocking::run(|| self.dir.files.remove(&path));
            let path = path.display();
            IndexError::new(format!("{path}: {error}; the next start rebuilds it from the log"))
        })?;
        if hint == ReadHint::Again {
            self.dir.cache.insert(id, page.clone());
        }
        Ok(page)
    }
}

fn read(file: &Arc<dyn FileHandle>, link: Link, access: Access) -> io::Result<Page> {
    let data = cold::read(file, u64::from(link.offset), link.bytes as usize, access)?;
    if data.len() != link.bytes as usize || crc32fast::hash(&data) != link.checksum {
        let what = format!("the page at byte {} is corrupt", link.offset);
        return Err(io::Error::new(io::ErrorKind::InvalidData, what));
    }
    let bytes = get_frame_content_size(&data).ok().flatten().unwrap_or(0) as usize;
    let page = DECOMPRESSOR.with_borrow_mut(|decompressor| decompressor.decompress(&data, bytes))?;
    Ok(Page(page.into()))
}

/// Encodes a table from keys in ascending order.
pub(super) struct TableWriter {
    page_bytes: usize,
    summary: Summary,
    data: Vec<u8>,
    compressor: Compressor<'static>,
    /// The unfinished page of each level, the leaf first.
    pages: Vec<PageWriter>,
}

impl TableWriter {
    pub(super) fn new(page_bytes: usize) -> Self {
        Self {
            page_bytes,
            summary: Summary::default(),
            data: Vec::new(),
            compressor: Compressor::new(COMPRESSION_LEVEL).expect("zstd supports this level"),
            pages: Vec::new(),
        }
    }

    /// Bytes of finished pages.
    pub(super) fn bytes(&self) -> u64 {
        self.data.len() as u64
    }

    pub(super) fn add(&mut self, key: &[u8], slot: Slot<'_>) {
        if self.summary.slots == 0 {
            self.summary.first = key.to_vec();
        }
        self.summary.slots += 1;
        self.summary.garbage += u64::from(slot.shadows()) + u64::from(!slot.is_live());
        self.add_at(0, key, slot.0);
    }

    fn add_at(&mut self, level: usize, key: &[u8], value: &[u8]) {
        if level == self.pages.len() {
            self.pages.push(PageWriter::default());
        }
        while !self.pages[level].try_add(key, value, self.page_bytes) {
            self.link_page(level);
        }
    }

    /// Finishes a page, and adds a link to it to its parent.
    fn link_page(&mut self, level: usize) {
        let filter = (level == 0).then(|| filter(self.pages[level].keys()));
        let (last, link) = self.finish_page(level);
        self.add_at(level + 1, &last, &link.encode(&filter.unwrap_or_default()));
    }

    fn finish_page(&mut self, level: usize) -> (Vec<u8>, Link) {
        let page = &mut self.pages[level];
        let offset = self.data.len();
        let last = page.keys().next_back().unwrap_or_default().to_vec();
        let compressed = self.compressor.compress(&page.finish());
        self.data.extend(compressed.expect("any bytes can be compressed"));
        let to_u32 = |bytes| u32::try_from(bytes).expect("a table is only a few megabytes long");
        let link = Link {
            offset: to_u32(offset),
            bytes: to_u32(self.data.len() - offset),
            checksum: crc32fast::hash(&self.data[offset..]),
        };
        (last, link)
    }

    /// Finishes the table, which must not be empty, and assigns it `number`.
    pub(super) fn finish(mut self, number: u64) -> (Summary, Vec<u8>) {
        let mut depth = 0;
        while depth + 1 < self.pages.len() {
            self.link_page(depth);
            depth += 1;
        }
        let (last, root) = self.finish_page(depth);
        let summary = Summary { number, last, root, depth, ..self.summary };
        (summary, self.data)
    }
}
