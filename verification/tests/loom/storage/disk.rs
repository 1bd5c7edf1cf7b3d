//! An in-memory disk. Its operations are atomic, and loom explores their interleavings.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::files::{FileHandle, Files, OpenFor};
use crate::sync::{Condvar, Mutex};

/// A handle to the disk. Clones share the same contents.
#[derive(Clone, Default)]
pub(crate) struct Disk(Arc<Shared>);

#[derive(Default)]
struct Shared {
    contents: Mutex<Contents>,
    removed: Condvar,
}

#[derive(Default)]
struct Contents {
    names: BTreeMap<PathBuf, usize>,
    synced_names: BTreeMap<PathBuf, usize>,
    files: Vec<File>,
    /// The number of syncs that succeed before an injected failure, if there is one.
    syncs_left: Option<usize>,
}

#[derive(Clone, Default)]
struct File {
    data: Vec<u8>,
    synced: Vec<u8>,
}

struct Handle {
    disk: Disk,
    file: usize,
}

impl Disk {
    /// Makes one sync fail after `syncs` more have succeeded.
    pub(crate) fn break_after(&self, syncs: usize) {
        self.0.contents.lock().syncs_left = Some(syncs);
    }

    /// Whether some file would contain these bytes after a power cut.
    pub(crate) fn has_durable(&self, bytes: &[u8]) -> bool {
        let contents = self.0.contents.lock();
        let mut files = contents.synced_names.values().map(|file| &contents.files[*file].synced);
        files.any(|synced| synced.windows(bytes.len()).any(|window| window == bytes))
    }

    /// A copy of the disk with only the contents that would survive a power cut.
    pub(crate) fn after_power_cut(&self) -> Disk {
        let contents = self.0.contents.lock();
        let synced_file = |file: &File| File { data: file.synced.clone(), synced: file.synced.clone() };
        let surviving = Contents {
            names: contents.synced_names.clone(),
            synced_names: contents.synced_names.clone(),
            files: contents.files.iter().map(synced_file).collect(),
            syncs_left: None,
        };
        drop(contents);
        let removed = Condvar::new();
        let contents = Mutex::new(surviving);
        Disk(Arc::new(Shared { contents, removed }))
    }

    pub(crate) fn exists(&self, path: &str) -> bool {
        self.0.contents.lock().names.contains_key(Path::new(path))
    }

    /// Waits until a file is removed.
    pub(crate) fn await_removal(&self, path: &str) {
        let mut contents = self.0.contents.lock();
        while contents.names.contains_key(Path::new(path)) {
            contents = self.0.removed.wait(contents);
        }
    }
}

impl Contents {
    fn sync(&mut self, sync: impl FnOnce(&mut Self)) -> io::Result<()> {
        match self.syncs_left.as_mut() {
            Some(0) => {
                self.syncs_left = None;
                return Err(io::Error::other("injected disk failure"));
            }
            Some(left) => *left -= 1,
            None => {}
        }
        sync(self);
        Ok(())
    }
}

impl Files for Disk {
    fn create_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        let contents = self.0.contents.lock();
        let children = contents.names.keys().filter(|path| path.parent() == Some(directory));
        let names = children.filter_map(|path| path.file_name());
        Ok(names.map(|name| name.to_string_lossy().into_owned()).collect())
    }

    fn open(&self, path: &Path, mode: OpenFor) -> io::Result<Arc<dyn FileHandle>> {
        let mut contents = self.0.contents.lock();
        if mode == OpenFor::Create {
            let file = contents.files.len();
            contents.files.push(File::default());
            contents.names.insert(path.to_owned(), file);
        }
        let file = *contents.names.get(path).ok_or(io::ErrorKind::NotFound)?;
        let disk = self.clone();
        Ok(Arc::new(Handle { disk, file }))
    }

    fn size(&self, path: &Path) -> io::Result<Option<u64>> {
        let contents = self.0.contents.lock();
        let file = contents.names.get(path);
        Ok(file.map(|file| contents.files[*file].data.len() as u64))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut contents = self.0.contents.lock();
        let file = contents.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
        contents.names.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let removed = self.0.contents.lock().names.remove(path);
        self.0.removed.notify_all();
        removed.map(drop).ok_or(io::ErrorKind::NotFound.into())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        let mut contents = self.0.contents.lock();
        contents.sync(|contents| contents.synced_names.clone_from(&contents.names))
    }

    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        Ok(u64::MAX)
    }
}

impl Handle {
    fn with_file<T>(&self, work: impl FnOnce(&mut File) -> T) -> T {
        work(&mut self.disk.0.contents.lock().files[self.file])
    }
}

impl FileHandle for Handle {
    fn read_at(&self, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
        let offset = usize::try_from(offset).unwrap();
        Ok(self.with_file(|file| {
            let end = file.data.len().min(offset + bytes);
            file.data[offset.min(end)..end].to_vec()
        }))
    }

    fn read_cached(&self, offset: u64, data: &mut [u8]) -> bool {
        let content = self.read_at(offset, data.len()).ok();
        let content = content.filter(|content| content.len() == data.len());
        content.map(|content| data.copy_from_slice(&content)).is_some()
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let offset = usize::try_from(offset).unwrap();
        self.with_file(|file| {
            let length = file.data.len().max(offset + data.len());
            file.data.resize(length, 0);
            file.data[offset..offset + data.len()].copy_from_slice(data);
        });
        Ok(())
    }

    /// Does nothing, because the disk is never full.
    fn reserve(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        self.with_file(|file| file.data.truncate(usize::try_from(bytes).unwrap()));
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.with_file(|file| file.data.len() as u64))
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut contents = self.disk.0.contents.lock();
        contents.sync(|contents| {
            let file = &mut contents.files[self.file];
            file.synced.clone_from(&file.data);
        })
    }
}
