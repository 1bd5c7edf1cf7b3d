//! Stores new blocks, in groups that share the flushes of the disk.
//!
//! A file is written to `incoming/`, and renamed only when a power failure cannot keep its name and lose its data. That
//! normally takes a sync. ext4 and XFS flush the drive before they commit a rename, so there it is enough that the file
//! has been *written back*. One commit of the journal then covers all files of a group and their directories.
//!
//! Every file and its directory are synced before the put returns, so an acknowledged block does not depend on that
//! order. If ext4 has no journal, or an external one, a power failure can tear a block that was never acknowledged. It
//! is then corrupt, and is collected with its reference.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::faults::read_error;
use super::{Block, BlockDir, BlockName, BlocksError, Form, INCOMING_DIR};
use crate::fault::StorageFault;
use crate::files::{FileHandle, OpenFor, is_temporary};

/// A block that is ready to be written.
pub(crate) struct NewBlock {
    name: BlockName,
    form: Form,
    content: Bytes,
    checksums: Vec<u8>,
    uses_reserve: bool,
    /// Whether the block has a file that cannot be read.
    is_replacement: bool,
}

/// The open file of a new block.
pub(crate) struct NewFile {
    block: NewBlock,
    incoming: PathBuf,
    handle: Arc<dyn FileHandle>,
    /// Whether the file is only written back before its rename, and synced after it.
    syncs_late: bool,
}

/// The state of a block's file in one form.
enum ExistingFile {
    Absent,
    Intact,
    Unreadable,
}

impl BlockDir {
    /// Whether blocks share flushes if they are stored as a [group](Self::commit_group).
    pub(crate) fn shares_flushes(&self) -> bool {
        self.flushes_before_renames
    }

    /// Stores a block that has already been verified.
    pub(crate) fn put(&self, block: &Block) -> Result<(), BlocksError> {
        let Some(new_block) = self.prepare_put(block)? else { return Ok(()) };
        self.commit_group(self.write_files(vec![new_block]), |_| Ok(())).into_iter().collect()
    }

    /// Does the part of a put that takes CPU time. Returns `None` if the block is already stored, intact and durable.
    pub(crate) fn prepare_put(&self, block: &Block) -> Result<Option<NewBlock>, BlocksError> {
        self.check_open()?;
        let name = block.name();
        let write = self.writes.begin();
        self.ensure_dirs(name)?;
        let mut is_replacement = false;
        for form in Form::ALL {
            match self.compare(block, form)? {
                ExistingFile::Absent => {}
                ExistingFile::Unreadable => is_replacement = true,
                ExistingFile::Intact => {
                    // Another put may have renamed the file, and not synced its directory.
                    self.sync(&self.leaf(name))?;
                    self.sync_file(name, form)?;
                    self.check_exists(name)?;
                    self.unsynced().remove(&name);
                    return Ok(None);
                }
            }
        }
        let (form, content) = self.packing.pack(block.data());
        let content = match content {
            Cow::Borrowed(_) => block.data().clone(),
            Cow::Owned(compressed) => Bytes::from(compressed),
        };
        let checksums = self.cache_checksums(name, block.data());
        // This may have used only the page cache, so it does not show that the disk responds.
        write.withdraw();
        Ok(Some(NewBlock { name, form, content, checksums, uses_reserve: block.uses_reserve, is_replacement }))
    }

    /// Writes the files of some blocks of a group, and returns the result of each.
    pub(crate) fn write_files(&self, blocks: Vec<NewBlock>) -> Vec<Result<NewFile, BlocksError>> {
        let mut files: Vec<_> = blocks.into_iter().map(|block| self.create(block)).collect();
        advance(&mut files, |_, file| self.write_out(file));
        files
    }

    /// Stores the written files of a group durably, and returns the result of each. Before any has its name,
    /// `await_reference` is called with the index of each. An error discards that file.
    pub(crate) fn commit_group(
        &self,
        mut files: Vec<Result<NewFile, BlocksError>>,
        mut await_reference: impl FnMut(usize) -> Result<(), BlocksError>,
    ) -> Vec<Result<(), BlocksError>> {
        // No write is pending during this wait, because a slow commit log is no fault of this disk.
        advance(&mut files, |index, file| await_reference(index).inspect_err(|_| self.discard(file)));
        let _write = self.writes.begin();
        advance(&mut files, |_, file| self.rename(file));
        let synced = self.sync_group(&files.iter().flatten().collect::<Vec<_>>());
        advance(&mut files, |_, file| self.finish(&file.block, synced.clone()));
        files.into_iter().map(|file| file.map(drop)).collect()
    }

    /// Makes the data of a block that is present durable.
    pub(crate) fn sync_existing(&self, name: BlockName) -> Result<(), BlocksError> {
        for form in Form::ALL {
            if self.files.size(&self.path(name, form)).map_err(read_error)?.is_some() {
                return self.sync_file(name, form);
            }
        }
        Err(read_error(io::ErrorKind::NotFound.into()))
    }

    /// Syncs an existing file, because a process may have been killed between its rename and its sync.
    fn sync_file(&self, name: BlockName, form: Form) -> Result<(), BlocksError> {
        if !self.flushes_before_renames {
            return Ok(());
        }
        // After a failed sync, the next one could succeed without writing anything.
        if let Some(reason) = self.closed.get() {
            return Err(BlocksError::failed_write(reason.clone()));
        }
        let _write = self.writes.begin();
        let handle = self.files.open(&self.path(name, form), OpenFor::Read).map_err(read_error)?;
        self.sync_named(handle.as_ref())
    }

    /// Compares a file with the block's data. A corrupt file is quarantined and an unreadable one is replaced, so
    /// storing a block again repairs it.
    fn compare(&self, block: &Block, form: Form) -> Result<ExistingFile, BlocksError> {
        let path = self.path(block.name(), form);
        if self.files.size(&path).map_err(read_error)?.is_none() {
            return Ok(ExistingFile::Absent);
        }
        let content = match self.read(block.name(), form) {
            Ok(content) => content,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(ExistingFile::Absent),
            // After a temporary error the file may well be intact. It is not rewritten, because a failed rewrite would
            // remove it.
            Err(error) if StorageFault::temporary(&error).is_some() => return Err(self.handle_write_error(error)),
            Err(error) => {
                tracing::error!(name = %block.name(), %error, "cannot read an existing block; rewriting it");
                return Ok(ExistingFile::Unreadable);
            }
        };
        let is_valid = |data: &[u8]| data == block.data();
        if content.as_deref().is_some_and(is_valid) {
            return Ok(ExistingFile::Intact);
        }
        match self.quarantine(block.name(), form, is_valid) {
            Ok(Some(_)) => Ok(ExistingFile::Intact),
            Ok(None) | Err(BlocksError::Damaged { .. }) => Ok(ExistingFile::Absent),
            Err(error) => Err(error),
        }
    }

    /// Writes the block to a file in `incoming/`. The disk receives the files in the order of these calls, which saves
    /// seeks when they are read.
    fn create(&self, block: NewBlock) -> Result<NewFile, BlocksError> {
        self.check_open()?;
        let _write = self.writes.begin();
        let min_free_bytes = self.min_free_bytes / if block.uses_reserve { 2 } else { 1 };
        if self.files.free_bytes(&self.dir).map_err(read_error)? < min_free_bytes || self.is_out_of_inodes() {
            return Err(self.full_error());
        }
        // Parts of an unreadable file may still be readable, so only a durable file replaces it.
        let syncs_late = self.flushes_before_renames && !block.is_replacement;
        let incoming = self.unique_path(INCOMING_DIR, block.name, block.form);
        let written = self.files.open(&incoming, OpenFor::Create).and_then(|handle| {
            if self.recent.record_write(block.name, block.content.len()) {
                handle.write_uncached(&block.content, &self.direct)?
            } else {
                handle.write_at(0, &block.content)?
            }
            // The checksums only speed up reads, so a failure is harmless.
            let _ = handle.set_checksums(&block.checksums);
            if syncs_late {
                handle.start_write_back()?;
            }
            Ok(handle)
        });
        let handle = written.map_err(|error| self.abandon(&incoming, error))?;
        Ok(NewFile { block, incoming, handle, syncs_late })
    }

    /// Ensures that the file's data will be durable no later than its name. The kernel reports a failed write-back only
    /// once, so it counts as a failed sync.
    fn write_out(&self, file: &NewFile) -> Result<(), BlocksError> {
        let _write = self.writes.begin();
        let written = if file.syncs_late { file.handle.write_back() } else { file.handle.sync_data() };
        written.map_err(|error| self.abandon(&file.incoming, error))
    }

    fn rename(&self, file: &NewFile) -> Result<(), BlocksError> {
        let NewBlock { name, form, content, .. } = &file.block;
        // Another file of the group may have failed.
        self.check_open().inspect_err(|_| self.discard(file))?;
        self.unsynced().insert(*name);
        let renamed = self.files.rename(&file.incoming, &self.path(*name, *form));
        renamed.map_err(|error| self.abandon(&file.incoming, error))?;
        self.usage.lock().add(*name, content.len() as u64);
        Ok(())
    }

    /// Syncs the renamed files and their directories. The first sync commits the journal, if there is one, and the
    /// others find nothing to write.
    fn sync_group(&self, files: &[&NewFile]) -> Result<(), BlocksError> {
        let dirs: BTreeSet<PathBuf> = files.iter().map(|file| self.leaf(file.block.name)).collect();
        dirs.iter().try_for_each(|dir| self.sync(dir))?;
        let mut unsynced = files.iter().filter(|file| file.syncs_late);
        unsynced.try_for_each(|file| self.sync_named(file.handle.as_ref()))
    }

    /// Syncs a file that has its name. Even a lack of space closes the directory, because the next put could find the
    /// file, and a second sync could succeed without writing it.
    fn sync_named(&self, handle: &dyn FileHandle) -> Result<(), BlocksError> {
        handle.sync_data().map_err(|error| self.handle_write_error(io::Error::other(error)))
    }

    /// Makes a renamed block visible, or removes it if its group has failed to sync. The next process could not detect
    /// that it exists only in the page cache.
    fn finish(&self, block: &NewBlock, synced: Result<(), BlocksError>) -> Result<(), BlocksError> {
        let name = block.name;
        if let Err(error) = synced.and_then(|()| self.check_exists(name)) {
            // Nothing relies on this file, because an unsynced block is reported as absent.
            if let Err(error) = self.remove_counted(name, block.form) {
                tracing::warn!(%name, %error, "cannot remove a block that failed to sync");
            }
            return Err(error);
        }
        if block.is_replacement {
            let removed = self.remove_if_exists(&self.path(name, block.form.other()));
            removed.map_err(|error| self.handle_write_error(error))?;
            self.sync(&self.leaf(name))?;
        }
        self.is_unexpectedly_full.store(false, Ordering::Relaxed);
        self.unsynced().remove(&name);
        self.pending_repair.lock().remove(&name);
        Ok(())
    }

    /// Checks that the block's file was not removed externally.
    fn check_exists(&self, name: BlockName) -> Result<(), BlocksError> {
        for form in Form::ALL {
            if self.files.size(&self.path(name, form)).map_err(read_error)?.is_some() {
                return Ok(());
            }
        }
        Err(self.handle_write_error(io::ErrorKind::NotFound.into()))
    }

    /// Gives up a file in `incoming/` after an error of the disk, and returns the error for the caller.
    fn abandon(&self, incoming: &Path, error: io::Error) -> BlocksError {
        // The next attempt writes a new file, so it does not depend on the state of this one.
        let removal_error = is_temporary(&error).then(|| self.remove_if_exists(incoming).err()).flatten();
        self.handle_write_error(removal_error.unwrap_or(error))
    }

    /// Removes a file that will not get its name. If that fails, the next start removes it.
    fn discard(&self, file: &NewFile) {
        let _ = self.remove_if_exists(&file.incoming);
    }
}

/// Performs the next step for each file that has not failed yet. `step` also receives the file's index.
fn advance(
    files: &mut [Result<NewFile, BlocksError>],
    mut step: impl FnMut(usize, &NewFile) -> Result<(), BlocksError>,
) {
    for (index, result) in files.iter_mut().enumerate() {
        if let Ok(file) = result
            && let Err(error) = step(index, file)
        {
            *result = Err(error);
        }
    }
}
