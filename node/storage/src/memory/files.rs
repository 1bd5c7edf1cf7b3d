//! A simulated disk that records every operation as a *step*, and can compute its state after a power failure.
//!
//! Data covered by `sync_data` survives, as do directory entries covered by `sync_dir`. Any part of the rest may
//! survive, as chosen by `power_loss`. With a journal, data that was written back survives if a later rename does. A
//! flipped bit affects every read until it is overwritten.
//!
//! As on Linux, reads come from a page cache that outlives the process. After a failed sync, the cache shows data that
//! no later sync will write, until that data is evicted.

mod handle;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use fastrand::Rng;
use trellis_locks::{Mutex, MutexGuard};

use super::cache::PageCache;
use super::power_loss::{EntryChange, Loss, Step, surviving_steps, sync_outcomes};
use crate::files::{FileHandle, Files, OpenFor, parent};
use handle::SimFile;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Node {
    Dir,
    File(usize),
}

/// The index of a file, and a bit offset in it.
type Bit = (usize, usize);

#[derive(Debug, Clone, Default)]
struct Content {
    names: BTreeMap<PathBuf, Node>,
    files: Vec<Vec<u8>>,
}

impl Content {
    fn change_entry(&mut self, change: &EntryChange) {
        match change {
            EntryChange::Created(path, node) => self.names.insert(path.clone(), *node),
            EntryChange::Moved(from, to, node) => {
                self.names.remove(from);
                self.names.insert(to.clone(), *node)
            }
            EntryChange::Removed(path) => self.names.remove(path),
        };
    }

    fn write(&mut self, file: usize, offset: usize, data: &[u8]) {
        let content = &mut self.files[file];
        content.resize(content.len().max(offset + data.len()), 0);
        content[offset..offset + data.len()].copy_from_slice(data);
    }

    fn change(&mut self, step: &Step) {
        match step {
            Step::Entry(change) => self.change_entry(change),
            Step::Write { file, offset, data } => self.write(*file, *offset, data),
            Step::Resize { file, bytes } => self.files[*file].resize(*bytes, 0),
            Step::WriteBack { .. } | Step::Sync { .. } | Step::FailedSync { .. } => {}
            Step::SyncDir(_) | Step::FailedSyncDir(_) => {}
        }
    }

    fn file(&self, path: &Path) -> io::Result<usize> {
        match self.names.get(path) {
            Some(Node::File(file)) => Ok(*file),
            Some(Node::Dir) | None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// Frees the content of unlinked files. None of them may be open.
    fn drop_unlinked(&mut self) {
        let linked: BTreeSet<usize> = self.names.values().filter_map(Node::file).collect();
        let files = self.files.iter_mut().enumerate();
        let unlinked = files.filter(|(file, _)| !linked.contains(file));
        unlinked.for_each(|(_, content)| *content = Vec::new());
    }
}

impl Node {
    fn file(&self) -> Option<usize> {
        match self {
            Self::Dir => None,
            Self::File(file) => Some(*file),
        }
    }
}

#[derive(Debug)]
struct Inner {
    /// The durable state before the first recorded step.
    base: Content,
    steps: Vec<Step>,
    live: Content,
    capacity: u64,
    is_read_only: bool,
    /// See [`SimDisk::like_zfs`].
    is_like_zfs: bool,
    /// See [`SimDisk::like_ext4`].
    is_like_ext4: bool,
    has_journal: bool,
    /// The number of operations that still succeed before one fails.
    fails_after: Option<usize>,
    flipped: BTreeSet<Bit>,
}

/// A simulated file system. Clones refer to the same disk.
#[derive(Debug, Clone)]
pub(crate) struct SimDisk {
    inner: Arc<Mutex<Inner>>,
    pub(super) cache: Arc<PageCache>,
}

impl SimDisk {
    pub(crate) fn new() -> Self {
        let mut base = Content::default();
        base.names.insert(PathBuf::from("/"), Node::Dir);
        Self::from_content(base, BTreeSet::new())
    }

    /// A disk on which nothing is preallocated, and even an overwrite needs free space.
    #[cfg(test)]
    pub(crate) fn like_zfs() -> Self {
        let disk = Self::new();
        disk.inner().is_like_zfs = true;
        disk
    }

    /// A disk that claims to flush the drive before it commits a rename. That is true only if it has a journal.
    #[cfg(test)]
    pub(crate) fn like_ext4(has_journal: bool) -> Self {
        let disk = Self::new();
        disk.inner().is_like_ext4 = true;
        disk.inner().has_journal = has_journal;
        disk
    }

    fn from_content(mut base: Content, flipped: BTreeSet<Bit>) -> Self {
        base.drop_unlinked();
        let live = base.clone();
        let inner = Inner {
            base,
            steps: Vec::new(),
            live,
            capacity: u64::MAX,
            is_read_only: false,
            is_like_zfs: false,
            is_like_ext4: false,
            has_journal: false,
            fails_after: None,
            flipped,
        };
        Self::from_inner(inner)
    }

    fn from_inner(inner: Inner) -> Self {
        let inner = Arc::new(Mutex::new(inner));
        let cache = Arc::default();
        Self { inner, cache }
    }

    /// The number of recorded steps, excluding those that were compacted.
    pub(crate) fn steps(&self) -> usize {
        self.inner().steps.len()
    }

    /// The offset and the data of the writes among these steps.
    #[cfg(test)]
    pub(crate) fn writes(&self, steps: Range<usize>) -> Vec<(usize, Bytes)> {
        self.inner().steps[steps].iter().filter_map(Step::as_write).collect()
    }

    /// The disk after a power failure that follows the first `steps` steps.
    pub(crate) fn after_power_cut(&self, steps: usize, loss: Loss, seed: u64) -> Self {
        let inner = self.inner();
        let mut content = inner.base.clone();
        content.files.resize(inner.live.files.len(), Vec::new());
        for step in surviving_steps(&inner.steps[..steps], loss, &mut Rng::with_seed(seed)) {
            content.change(&step);
        }
        let survivor = Self::from_content(content, inner.flipped.clone());
        survivor.inner().is_like_zfs = inner.is_like_zfs;
        survivor.inner().is_like_ext4 = inner.is_like_ext4;
        survivor.inner().has_journal = inner.has_journal;
        survivor
    }

    /// The disk after the process was killed following the first `steps` steps. The page cache survives.
    pub(crate) fn after_kill(&self, steps: usize) -> Self {
        let inner = self.inner();
        let mut survivor = Inner {
            base: inner.base.clone(),
            steps: inner.steps[..steps].to_vec(),
            live: inner.live.clone(),
            capacity: inner.capacity,
            is_read_only: false,
            is_like_zfs: inner.is_like_zfs,
            is_like_ext4: inner.is_like_ext4,
            has_journal: inner.has_journal,
            fails_after: None,
            flipped: inner.flipped.clone(),
        };
        survivor.reload_cache();
        Self::from_inner(survivor)
    }

    /// Evicts the changes whose sync failed from the page cache.
    pub(crate) fn evict_cache(&self) {
        let mut inner = self.inner();
        let failed = sync_outcomes(&inner.steps).failed;
        let steps = std::mem::take(&mut inner.steps).into_iter().enumerate();
        inner.steps = steps.filter(|(at, _)| !failed.contains(at)).map(|(_, step)| step).collect();
        inner.reload_cache();
    }

    /// Folds the durable steps into the base state. A power failure can then no longer be simulated at a point before
    /// those steps.
    pub(crate) fn compact_steps(&self) {
        let inner = &mut *self.inner();
        let synced = sync_outcomes(&inner.steps).synced;
        inner.base.files.resize(inner.live.files.len(), Vec::new());
        for (index, step) in std::mem::take(&mut inner.steps).into_iter().enumerate() {
            if synced.contains(&index) {
                inner.base.change(&step);
            } else if !step.is_successful_sync() {
                inner.steps.push(step);
            }
        }
    }

    /// Makes one operation fail after the next `successes` have succeeded.
    pub(crate) fn fail_after(&self, successes: usize) {
        self.inner().fails_after = Some(successes);
    }

    pub(crate) fn set_capacity(&self, bytes: u64) {
        self.inner().capacity = bytes;
    }

    /// Sets whether writes to files fail as on a read-only file system.
    pub(super) fn set_read_only(&self, is_read_only: bool) {
        self.inner().is_read_only = is_read_only;
    }

    pub(crate) fn capacity(&self) -> u64 {
        self.inner().capacity
    }

    /// The total size of the files that are not unlinked.
    pub(crate) fn in_use(&self) -> u64 {
        self.inner().in_use()
    }

    /// Flips a bit for all reads.
    pub(crate) fn flip_bit(&self, path: &Path, bit: usize) -> io::Result<()> {
        let mut inner = self.inner();
        let file = inner.live.file(path)?;
        inner.flipped.insert((file, bit));
        Ok(())
    }

    /// Restores all flipped bits.
    pub(crate) fn restore_flipped_bits(&self) {
        self.inner().flipped.clear();
    }

    /// All files below `dir`.
    pub(crate) fn files(&self, dir: &Path) -> Vec<PathBuf> {
        let inner = self.inner();
        let names = inner.live.names.iter();
        let files = names.filter(|(path, node)| path.starts_with(dir) && **node != Node::Dir);
        files.map(|(path, _)| path.clone()).collect()
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

impl Inner {
    fn step(&mut self, step: Step) -> io::Result<()> {
        if let Some(remaining) = self.fails_after {
            self.fails_after = remaining.checked_sub(1);
            if remaining == 0 {
                self.steps.extend(step.into_failed());
                return Err(io::Error::other("an injected fault"));
            }
        }
        self.live.change(&step);
        self.steps.push(step);
        Ok(())
    }

    /// Rebuilds the page cache from the base state and the recorded steps.
    fn reload_cache(&mut self) {
        self.base.files.resize(self.live.files.len(), Vec::new());
        self.live = self.base.clone();
        self.steps.iter().for_each(|step| self.live.change(step));
    }

    fn in_use(&self) -> u64 {
        let files = self.live.names.values().filter_map(Node::file);
        files.map(|file| self.live.files[file].len() as u64).sum()
    }

    fn free(&self) -> u64 {
        self.capacity.saturating_sub(self.in_use())
    }

    /// Reads a range, with its flipped bits.
    fn read(&self, file: usize, range: Range<usize>) -> Vec<u8> {
        let mut data = self.live.files[file][range.clone()].to_vec();
        for (_, bit) in self.flipped.range((file, 8 * range.start)..(file, 8 * range.end)) {
            data[bit / 8 - range.start] ^= 1 << (bit % 8);
        }
        data
    }

    fn write(&mut self, file: usize, offset: usize, data: Bytes) -> io::Result<()> {
        let overwritten_bits = 8 * offset..8 * (offset + data.len());
        self.step(Step::Write { file, offset, data })?;
        self.flipped.retain(|(at, bit)| *at != file || !overwritten_bits.contains(bit));
        Ok(())
    }
}

impl Files for SimDisk {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.inner();
        if inner.live.names.get(parent(path)) != Some(&Node::Dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        match inner.live.names.get(path) {
            Some(_) => Ok(()),
            None => inner.step(Step::Entry(EntryChange::Created(path.to_owned(), Node::Dir))),
        }
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let inner = self.inner();
        if inner.live.names.get(path) != Some(&Node::Dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let paths = inner.live.names.keys().filter(|name| name.parent() == Some(path));
        let names = paths.filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned()));
        Ok(names.collect())
    }

    fn open(&self, path: &Path, mode: OpenFor) -> io::Result<Arc<dyn FileHandle>> {
        let mut inner = self.inner();
        if mode == OpenFor::Create {
            if inner.live.names.contains_key(path) {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            let file = inner.live.files.len();
            inner.live.files.push(Vec::new());
            inner.step(Step::Entry(EntryChange::Created(path.to_owned(), Node::File(file))))?;
        }
        let file = inner.live.file(path)?;
        Ok(Arc::new(SimFile { disk: self.clone(), file }))
    }

    fn size(&self, path: &Path) -> io::Result<Option<u64>> {
        let inner = self.inner();
        let length = |node: &Node| match node {
            Node::Dir => 0,
            Node::File(file) => inner.live.files[*file].len() as u64,
        };
        Ok(inner.live.names.get(path).map(length))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut inner = self.inner();
        let file = inner.live.file(from)?;
        inner.step(Step::Entry(EntryChange::Moved(from.to_owned(), to.to_owned(), Node::File(file))))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.inner();
        inner.live.file(path)?;
        inner.step(Step::Entry(EntryChange::Removed(path.to_owned())))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.inner().step(Step::SyncDir(path.to_owned()))
    }

    fn flushes_before_renames(&self) -> bool {
        self.inner().is_like_ext4
    }

    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        Ok(self.inner().free())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::read_file;

    fn content(disk: &SimDisk, path: &str) -> Option<Vec<u8>> {
        read_file(disk, Path::new(path)).unwrap()
    }

    #[test]
    fn only_synced_changes_survive_every_kind_of_loss() {
        let disk = SimDisk::new();
        let file = disk.open(Path::new("/kept"), OpenFor::Create).unwrap();
        file.write_at(0, b"old").unwrap();
        file.sync_data().unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        file.write_at(0, b"new").unwrap();
        disk.open(Path::new("/lost"), OpenFor::Create).unwrap();
        for _ in 0..2 {
            let after = |loss, path| content(&disk.after_power_cut(disk.steps(), loss, 1), path);
            assert_eq!(after(Loss::Everything, "/kept").unwrap(), b"old");
            assert_eq!(after(Loss::Nothing, "/kept").unwrap(), b"new");
            assert_eq!(after(Loss::Everything, "/lost"), None);
            assert_eq!(after(Loss::Data, "/lost").unwrap(), b"");
            assert_eq!(after(Loss::Data, "/kept").unwrap(), b"old");
            assert_eq!(after(Loss::Names, "/kept").unwrap(), b"new");
            disk.compact_steps();
            assert_eq!(disk.steps(), 2, "unsynced steps are not compacted");
        }
    }

    #[test]
    fn later_sync_does_not_persist_data_of_failed_sync() {
        let disk = SimDisk::new();
        let file = disk.open(Path::new("/file"), OpenFor::Create).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        file.write_at(0, b"x").unwrap();
        disk.fail_after(0);
        file.sync_data().unwrap_err();
        file.sync_data().unwrap();
        disk.compact_steps();
        let recovered = disk.after_power_cut(disk.steps(), Loss::Everything, 1);
        assert_eq!(content(&recovered, "/file").unwrap(), b"");
    }

    #[test]
    fn flipped_bit_persists_until_overwritten() {
        let disk = SimDisk::new();
        let path = Path::new("/file");
        let file = disk.open(path, OpenFor::Create).unwrap();
        file.write_at(0, b"abc").unwrap();
        disk.flip_bit(path, 8).unwrap();
        assert_eq!(file.read_at(0, 3).unwrap(), b"acc");
        assert_eq!(file.read_at(1, 1).unwrap(), b"c");
        let recovered = disk.after_power_cut(disk.steps(), Loss::Nothing, 1);
        assert_eq!(content(&recovered, "/file").unwrap(), b"acc");
        file.write_at(0, b"a").unwrap();
        assert_eq!(file.read_at(0, 3).unwrap(), b"acc");
        file.write_at(1, b"b").unwrap();
        assert_eq!(file.read_at(0, 3).unwrap(), b"abc");
    }
}
