//! A disk that writes down every step, and can tell what may be left of them when the power goes.
//!
//! Model: what a file's `sync_data` covered is there, and names that their folder's `sync_folder` covered. Of the rest,
//! anything may be there or not, as `power_loss` draws it. Bits may rot, which every read sees, until something else
//! is written there.
//!
//! Reads are answered from a cache, as Linux does, and it outlives the process. After a failed sync it shows what is not on
//! the disk and never will be, however many syncs succeed later; until it is forgotten, in whole or in part.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use fastrand::Rng;

use super::power_loss::{Loss, Name, Step, fate, keeps};
use crate::files::{FileHandle, Files, OpenFor, parent};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Node {
    Folder,
    File(usize),
}

/// A bit of a file.
type Bit = (usize, usize);

#[derive(Debug, Clone, Default)]
struct Content {
    names: BTreeMap<PathBuf, Node>,
    files: Vec<Vec<u8>>,
}

impl Content {
    fn rename(&mut self, change: &Name) {
        match change {
            Name::Made(path, node) => self.names.insert(path.clone(), *node),
            Name::Moved(from, to, node) => {
                self.names.remove(from);
                self.names.insert(to.clone(), *node)
            }
            Name::Gone(path) => self.names.remove(path),
        };
    }

    fn write(&mut self, file: usize, offset: usize, data: &[u8]) {
        let content = &mut self.files[file];
        content.resize(content.len().max(offset + data.len()), 0);
        content[offset..offset + data.len()].copy_from_slice(data);
    }

    fn change(&mut self, step: &Step) {
        match step {
            Step::Name(change) => self.rename(change),
            Step::Write { file, offset, data } => self.write(*file, *offset, data),
            Step::Resize { file, bytes } => self.files[*file].resize(*bytes, 0),
            Step::Sync { .. } | Step::FailedSync { .. } | Step::SyncFolder(_) | Step::FailedSyncFolder(_) => {}
        }
    }

    fn file(&self, path: &Path) -> io::Result<usize> {
        match self.names.get(path) {
            Some(Node::File(file)) => Ok(*file),
            Some(Node::Folder) | None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// Forgets what was in files without a name, which nobody has open.
    fn drop_nameless(&mut self) {
        let named: BTreeSet<usize> = self.names.values().filter_map(Node::file).collect();
        let files = self.files.iter_mut().enumerate();
        let nameless = files.filter(|(file, _)| !named.contains(file));
        nameless.for_each(|(_, content)| *content = Vec::new());
    }
}

impl Node {
    fn file(&self) -> Option<usize> {
        match self {
            Self::Folder => None,
            Self::File(file) => Some(*file),
        }
    }
}

#[derive(Debug)]
struct Inner {
    /// What was there, durably, before the first step.
    base: Content,
    steps: Vec<Step>,
    live: Content,
    capacity: u64,
    /// Successful changes left before one fails.
    fails_after: Option<usize>,
    rotten: BTreeSet<Bit>,
}

/// See the module. Clones are the same disk.
#[derive(Debug, Clone)]
pub(crate) struct SimDisk(Arc<Mutex<Inner>>);

impl SimDisk {
    pub fn new() -> Self {
        let mut base = Content::default();
        base.names.insert(PathBuf::from("/"), Node::Folder);
        Self::with(base, BTreeSet::new())
    }

    fn with(mut base: Content, rotten: BTreeSet<Bit>) -> Self {
        base.drop_nameless();
        let live = base.clone();
        let inner = Inner {
            base,
            steps: Vec::new(),
            live,
            capacity: u64::MAX,
            fails_after: None,
            rotten,
        };
        Self(Arc::new(Mutex::new(inner)))
    }

    /// Steps so far, but for those that were forgotten.
    pub fn steps(&self) -> usize {
        self.inner().steps.len()
    }

    /// The disk as found when the power went after the first `steps`.
    pub(crate) fn after_power_cut(&self, steps: usize, loss: Loss, seed: u64) -> Self {
        let inner = self.inner();
        let mut content = inner.base.clone();
        content.files.resize(inner.live.files.len(), Vec::new());
        for step in keeps(&inner.steps[..steps], loss, &mut Rng::with_seed(seed)) {
            content.change(&step);
        }
        Self::with(content, inner.rotten.clone())
    }

    /// The disk as found by the next process when this one was killed after the first `steps`: the cache is still there.
    pub(crate) fn after_kill(&self, steps: usize) -> Self {
        let inner = self.inner();
        let mut left = Inner {
            base: inner.base.clone(),
            steps: inner.steps[..steps].to_vec(),
            live: inner.live.clone(),
            capacity: inner.capacity,
            fails_after: None,
            rotten: inner.rotten.clone(),
        };
        left.read_again();
        Self(Arc::new(Mutex::new(left)))
    }

    /// The cache forgets what counts as written.
    pub(crate) fn forget_cache(&self) {
        let mut inner = self.inner();
        let failed = fate(&inner.steps).failed;
        let steps = std::mem::take(&mut inner.steps).into_iter().enumerate();
        inner.steps = steps
            .filter(|(at, _)| !failed.contains(at))
            .map(|(_, step)| step)
            .collect();
        inner.read_again();
    }

    /// Forgets how what is durable got there; a power cut cannot fall before that any more.
    pub(crate) fn forget_synced(&self) {
        let inner = &mut *self.inner();
        let synced = fate(&inner.steps).synced;
        inner.base.files.resize(inner.live.files.len(), Vec::new());
        for (index, step) in std::mem::take(&mut inner.steps).into_iter().enumerate() {
            if synced.contains(&index) {
                inner.base.change(&step);
            } else if !step.is_success() {
                inner.steps.push(step);
            }
        }
    }

    /// Lets the change after the next `successes` fail, once.
    pub(crate) fn fail_after(&self, successes: usize) {
        self.inner().fails_after = Some(successes);
    }

    pub fn set_capacity(&self, bytes: u64) {
        self.inner().capacity = bytes;
    }

    pub fn capacity(&self) -> u64 {
        self.inner().capacity
    }

    /// Bytes in files that have a name.
    pub fn in_use(&self) -> u64 {
        self.inner().in_use()
    }

    /// A read of this bit finds another one.
    pub fn rot(&self, path: &Path, bit: usize) -> io::Result<()> {
        let mut inner = self.inner();
        let file = inner.live.file(path)?;
        inner.rotten.insert((file, bit));
        Ok(())
    }

    /// Everything reads as it was written again.
    pub fn mend(&self) {
        self.inner().rotten.clear();
    }

    /// All files below `folder`.
    pub fn files(&self, folder: &Path) -> Vec<PathBuf> {
        let inner = self.inner();
        let names = inner.live.names.iter();
        let files = names.filter(|(path, node)| path.starts_with(folder) && **node != Node::Folder);
        files.map(|(path, _)| path.clone()).collect()
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    fn step(&mut self, step: Step) -> io::Result<()> {
        if let Some(left) = self.fails_after {
            self.fails_after = left.checked_sub(1);
            if left == 0 {
                self.steps.extend(step.failed());
                return Err(io::Error::other("an injected fault"));
            }
        }
        self.live.change(&step);
        self.steps.push(step);
        Ok(())
    }

    /// Fills the cache from the disk and what is still to be written there.
    fn read_again(&mut self) {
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

    /// What a read of these bytes finds.
    fn read(&self, file: usize, range: Range<usize>) -> Vec<u8> {
        let mut data = self.live.files[file][range.clone()].to_vec();
        for (_, bit) in self.rotten.range((file, 8 * range.start)..(file, 8 * range.end)) {
            data[bit / 8 - range.start] ^= 1 << (bit % 8);
        }
        data
    }

    fn write(&mut self, file: usize, offset: usize, data: Bytes) -> io::Result<()> {
        let fresh = 8 * offset..8 * (offset + data.len());
        self.step(Step::Write { file, offset, data })?;
        self.rotten.retain(|(at, bit)| *at != file || !fresh.contains(bit));
        Ok(())
    }
}

impl Files for SimDisk {
    fn create_folder(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.inner();
        if inner.live.names.get(parent(path)) != Some(&Node::Folder) {
            return Err(io::ErrorKind::NotFound.into());
        }
        match inner.live.names.get(path) {
            Some(_) => Ok(()),
            None => inner.step(Step::Name(Name::Made(path.to_owned(), Node::Folder))),
        }
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let inner = self.inner();
        if inner.live.names.get(path) != Some(&Node::Folder) {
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
            inner.step(Step::Name(Name::Made(path.to_owned(), Node::File(file))))?;
        }
        let file = inner.live.file(path)?;
        Ok(Arc::new(SimFile {
            disk: self.clone(),
            file,
        }))
    }

    fn size(&self, path: &Path) -> io::Result<Option<u64>> {
        let inner = self.inner();
        let length = |node: &Node| match node {
            Node::Folder => 0,
            Node::File(file) => inner.live.files[*file].len() as u64,
        };
        Ok(inner.live.names.get(path).map(length))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut inner = self.inner();
        let file = inner.live.file(from)?;
        inner.step(Step::Name(Name::Moved(
            from.to_owned(),
            to.to_owned(),
            Node::File(file),
        )))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.inner();
        inner.live.file(path)?;
        inner.step(Step::Name(Name::Gone(path.to_owned())))
    }

    fn sync_folder(&self, path: &Path) -> io::Result<()> {
        self.inner().step(Step::SyncFolder(path.to_owned()))
    }

    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        Ok(self.inner().free())
    }
}

struct SimFile {
    disk: SimDisk,
    file: usize,
}

impl FileHandle for SimFile {
    fn read_at(&self, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
        let inner = self.disk.inner();
        let size = inner.live.files[self.file].len();
        let start = size.min(index(offset)?);
        Ok(inner.read(self.file, start..size.min(start + bytes)))
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut inner = self.disk.inner();
        let offset = index(offset)?;
        let grows = (offset + data.len()).saturating_sub(inner.live.files[self.file].len());
        let lacking = (grows as u64).saturating_sub(inner.free());
        // What fits is written.
        let fits = data.len() - index(lacking)?;
        inner.write(self.file, offset, Bytes::copy_from_slice(&data[..fits]))?;
        if lacking > 0 {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    fn reserve(&self, bytes: u64) -> io::Result<()> {
        let mut inner = self.disk.inner();
        let size = inner.live.files[self.file].len();
        let bytes = index(bytes)?.max(size);
        if (bytes - size) as u64 > inner.free() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        inner.step(Step::Resize { file: self.file, bytes })
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        let bytes = index(bytes)?;
        self.disk.inner().step(Step::Resize { file: self.file, bytes })
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.disk.inner().live.files[self.file].len() as u64)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.disk.inner().step(Step::Sync { file: self.file })
    }
}

fn index(bytes: u64) -> io::Result<usize> {
    usize::try_from(bytes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::read_file;

    fn content(disk: &SimDisk, path: &str) -> Option<Vec<u8>> {
        read_file(disk, Path::new(path)).unwrap()
    }

    #[test]
    fn only_what_was_synced_survives_every_loss() {
        let disk = SimDisk::new();
        let file = disk.open(Path::new("/kept"), OpenFor::Create).unwrap();
        file.write_at(0, b"old").unwrap();
        file.sync_data().unwrap();
        disk.sync_folder(Path::new("/")).unwrap();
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
            disk.forget_synced();
            assert_eq!(disk.steps(), 2, "what is not synced is remembered");
        }
    }

    #[test]
    fn a_failed_sync_is_not_made_good_by_the_next() {
        let disk = SimDisk::new();
        let file = disk.open(Path::new("/file"), OpenFor::Create).unwrap();
        disk.sync_folder(Path::new("/")).unwrap();
        file.write_at(0, b"x").unwrap();
        disk.fail_after(0);
        file.sync_data().unwrap_err();
        file.sync_data().unwrap();
        disk.forget_synced();
        let left = disk.after_power_cut(disk.steps(), Loss::Everything, 1);
        assert_eq!(content(&left, "/file").unwrap(), b"");
    }

    #[test]
    fn a_bit_stays_rotten_until_it_is_written_again() {
        let disk = SimDisk::new();
        let path = Path::new("/file");
        let file = disk.open(path, OpenFor::Create).unwrap();
        file.write_at(0, b"abc").unwrap();
        disk.rot(path, 8).unwrap();
        assert_eq!(file.read_at(0, 3).unwrap(), b"acc");
        assert_eq!(file.read_at(1, 1).unwrap(), b"c");
        let left = disk.after_power_cut(disk.steps(), Loss::Nothing, 1);
        assert_eq!(content(&left, "/file").unwrap(), b"acc");
        file.write_at(0, b"a").unwrap();
        assert_eq!(file.read_at(0, 3).unwrap(), b"acc");
        file.write_at(1, b"b").unwrap();
        assert_eq!(file.read_at(0, 3).unwrap(), b"abc");
    }
}
