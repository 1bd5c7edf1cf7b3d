//! Combines the disks of one node into one block store.
//!
//! A block's *preferred* disk is the first in an order of the disks that the `order` module derives from the block's
//! hash. While that disk is full or offline, the block is stored on the next one. Reads try all disks in that order,
//! and almost always succeed on the first. `Disks::rebalance` moves a block to its preferred disk. The scrub calls it
//! for every block, because it reads them all anyway, at a rate that does not affect clients.
//!
//! Most of these methods block, and [`crate::BlockFiles`] calls them from a thread pool. The caller must hold a lock per block,
//! so that its puts, removals and moves never overlap.

pub(crate) mod block_files;
pub mod claim;
mod disk;
pub(crate) mod mounts;
mod open_blocks;
mod order;
pub(crate) mod pool;
pub(crate) mod rooted;
pub(crate) mod walk;
mod writer;

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use trellis_env::Random;

use crate::blocks::directory::present::list_present;
use crate::blocks::directory::{BlockDir, CHUNK_BYTES};
use crate::blocks::{Block, BlockName, BlockNames, BlocksError, CachedBlock, PresentBlocks};
use crate::data_dir::OpenError;
use crate::files::Files;
use crate::write_progress::WriteProgress;
use block_files::BlockSetup;
pub use claim::check as check_block_dirs;
pub use claim::{AllowedLoss, BlockDirectoryConfig, declare_block_directory_lost};
pub use disk::{BlockDirectoryInfo, DirectoryState};
use disk::{Disk, OpenFiles, PollOutcome};
use open_blocks::OpenBlocks;
use order::{WeightedDisk, order};
use rooted::RootedFiles;

/// All block directories of a node.
pub(crate) struct Disks {
    disks: Vec<Disk>,
    /// The ID and weight of each disk, in the same order.
    weighted_disks: Vec<WeightedDisk>,
    open_blocks: OpenBlocks,
}

impl Disks {
    /// Opens the block directories of the node in `data`, and initialises new ones.
    pub(crate) fn open(data: &Path, setup: &BlockSetup, random: &dyn Random) -> Result<Self, OpenError> {
        let open = |path: &Path| -> io::Result<Arc<dyn Files>> { Ok(Arc::new(RootedFiles::open(path)?)) };
        Self::open_with(Arc::new(open), data, setup, random)
    }

    /// Like [`Self::open`], with a custom file system.
    pub(crate) fn open_with(
        open: Arc<OpenFiles>,
        data: &Path,
        setup: &BlockSetup,
        random: &dyn Random,
    ) -> Result<Self, OpenError> {
        let claimed = claim::claim(data, setup.node, &setup.directories, random)?;
        let disk = |claimed| Disk::open(claimed, open.clone(), setup);
        Ok(Disks::new(claimed.into_iter().map(disk).collect::<Result<_, _>>()?))
    }

    fn new(disks: Vec<Disk>) -> Self {
        let weighted_disks = disks.iter().map(Disk::weighted).collect();
        let open_blocks = OpenBlocks::new();
        Disks { disks, weighted_disks, open_blocks }
    }

    /// The number of disks.
    pub(crate) fn count(&self) -> usize {
        self.disks.len()
    }

    pub(crate) fn is_any_offline(&self) -> bool {
        self.disks.iter().any(|disk| disk.dir().is_none())
    }

    /// The disks in the block's order of preference.
    fn ordered(&self, name: BlockName) -> impl Iterator<Item = &Disk> {
        order(name, &self.weighted_disks).into_iter().map(|position| &self.disks[position])
    }

    /// The online directories in the block's order of preference.
    fn dirs(&self, name: BlockName) -> Vec<Arc<BlockDir>> {
        self.ordered(name).filter_map(Disk::dir).collect()
    }

    /// The online directories with a nonzero capacity, in the block's order of preference.
    fn targets(&self, name: BlockName) -> Vec<Arc<BlockDir>> {
        let with_capacity = self.ordered(name).filter(|disk| disk.weighted().weight > 0);
        with_capacity.filter_map(Disk::dir).collect()
    }

    /// The number of the block's preferred disk.
    pub(crate) fn preferred(&self, name: BlockName) -> usize {
        order(name, &self.weighted_disks)[0]
    }

    /// The number of the disk that has this directory.
    fn number_of(&self, dir: &BlockDir) -> usize {
        let number = self.disks.iter().position(|disk| disk.path() == dir.root());
        number.expect("every directory belongs to a disk")
    }

    /// Calls `put` for each directory in the block's order, until one succeeds. If all fail, a full disk takes precedence
    /// over other errors.
    ///
    /// Later disks are not searched for the block, because that would cost each a seek, and one may hang. If one has
    /// it, the scrub removes that file.
    async fn put_into_first<F: Future<Output = Result<(), BlocksError>>>(
        &self,
        name: BlockName,
        put: impl Fn(Arc<BlockDir>) -> F,
    ) -> Result<(), BlocksError> {
        let mut failure = None;
        for target in self.targets(name) {
            let stored = put(target).await;
            // The put may have quarantined an open file.
            self.open_blocks.remove(name);
            match (stored, &failure) {
                (Ok(()), _) => return Ok(()),
                (Err(error @ BlocksError::Full { .. }), _) | (Err(error), None) => failure = Some(error),
                (Err(_), Some(_)) => {}
            }
        }
        Err(failure.unwrap_or_else(|| self.offline_error(name)))
    }

    /// Stores a block on the calling thread.
    #[cfg(test)]
    pub(crate) fn put(&self, block: &Block) -> Result<(), BlocksError> {
        let stored = self.put_into_first(block.name(), |dir| std::future::ready(dir.put(block)));
        futures_util::FutureExt::now_or_never(stored).unwrap()
    }

    /// Syncs the file from which the block is read.
    pub(crate) fn sync(&self, name: BlockName) -> Result<(), BlocksError> {
        let holder = self.dirs(name).into_iter().find(|dir| dir.has(name) == Ok(true));
        holder.ok_or_else(|| BlocksError::failed_write(format!("block {name} has disappeared")))?.sync_existing(name)
    }

    /// Whether at least one disk accepts writes, and has space for a new block.
    pub(crate) fn accepts_blocks(&self) -> bool {
        let targets = self.disks.iter().filter(|disk| disk.weighted().weight > 0);
        targets.filter_map(Disk::dir).any(|target| target.accepts_blocks())
    }

    /// Whether no disk is offline or rejects writes.
    pub(crate) fn are_all_open(&self) -> bool {
        let mut dirs = self.disks.iter().filter_map(Disk::dir);
        !self.is_any_offline() && dirs.all(|dir| dir.check_open().is_ok())
    }

    /// Fails unless at least one disk accepts writes.
    pub(crate) fn check_open(&self) -> Result<(), BlocksError> {
        let targets = self.disks.iter().filter(|disk| disk.weighted().weight > 0);
        let targets: Vec<Arc<BlockDir>> = targets.filter_map(Disk::dir).collect();
        let errors: Option<Vec<BlocksError>> = targets.iter().map(|target| target.check_open().err()).collect();
        match errors.and_then(|errors| errors.into_iter().min_by_key(ToString::to_string)) {
            Some(error) => Err(error),
            None if targets.is_empty() => Err(BlocksError::Offline {
                directory: self.disks.first().map(|disk| disk.path().to_owned()).unwrap_or_default(),
            }),
            None => Ok(()),
        }
    }

    pub(crate) fn get(&self, name: BlockName) -> Result<Option<Bytes>, BlocksError> {
        self.search(name, |dir| dir.get(name))
    }

    pub(crate) fn scrub(&self, name: BlockName) -> Result<Option<Bytes>, BlocksError> {
        self.search(name, |dir| dir.scrub(name))
    }

    pub(crate) fn read_within(&self, name: BlockName, within: &Range<usize>) -> Result<Option<Bytes>, BlocksError> {
        self.search(name, |dir| dir.read_within(name, within.clone()))
    }

    /// Looks for the block in the page cache. This never waits for a disk.
    pub(crate) fn cached(&self, name: BlockName, length: usize, within: &Range<usize>) -> Option<CachedBlock> {
        let open = || {
            let mut dirs = self.dirs(name).into_iter();
            dirs.find_map(|dir| dir.cached(name, length, within))
        };
        let block = self.open_blocks.get(name);
        // A download prefetches the large ranges that are not cached. For a small one, the check of the read is enough.
        let block = block.filter(|block| within.len() <= CHUNK_BYTES || block.contains(within));
        block.or_else(|| open().inspect(|block| self.open_blocks.insert(name, block)))
    }

    /// Reads a range from the page cache. This never waits for a disk.
    pub(crate) fn read_cached(&self, name: BlockName, within: &Range<usize>) -> Option<Bytes> {
        let mut dirs = self.dirs(name).into_iter();
        dirs.find_map(|dir| dir.read_cached(name, within.clone()))
    }

    pub(crate) fn has(&self, name: BlockName) -> Result<bool, BlocksError> {
        Ok(self.size(name)?.is_some())
    }

    pub(crate) fn size(&self, name: BlockName) -> Result<Option<u64>, BlocksError> {
        self.search(name, |dir| dir.size(name))
    }

    /// Returns the result from the first disk that has the block. A failed or offline disk causes an error only if no
    /// other disk has it, because the block cannot then be reported as absent.
    fn search<T>(
        &self,
        name: BlockName,
        read: impl Fn(&BlockDir) -> Result<Option<T>, BlocksError>,
    ) -> Result<Option<T>, BlocksError> {
        let dirs = self.dirs(name);
        let mut failure = None;
        // With several disks, search twice: a concurrent move can add the block to a disk that was already searched,
        // and then remove it from the next.
        for dir in dirs.iter().chain(dirs.iter().filter(|_| self.count() > 1)) {
            match read(dir) {
                Ok(None) => {}
                Ok(value) => return Ok(value),
                Err(error) => {
                    // A quarantined file stays readable while it is open.
                    self.open_blocks.remove(name);
                    failure = failure.or(Some(error));
                }
            }
        }
        match failure {
            Some(error) => Err(error),
            None if dirs.len() < self.count() => Err(self.offline_error(name)),
            None => Ok(None),
        }
    }

    /// Removes the block from all online disks. Fails if a disk is offline, because that disk may still hold the block.
    pub(crate) fn remove(&self, name: BlockName) -> Result<(), BlocksError> {
        for dir in self.dirs(name) {
            // Remove it even if it appears absent: an earlier process may have removed it and crashed before syncing.
            if dir.closed_reason().is_none() || !matches!(dir.has(name), Ok(false)) {
                dir.remove(name)?;
            }
        }
        if self.is_any_offline() { Err(self.offline_error(name)) } else { Ok(()) }
    }

    pub(crate) fn list(&self, after: Option<BlockName>, limit: usize) -> BlockNames {
        let mut listed = BTreeSet::new();
        let mut list_error = None;
        for disk in &self.disks {
            let Some(dir) = disk.dir() else {
                let dir = disk.path().to_owned();
                list_error = Some(BlocksError::Offline { directory: dir });
                continue;
            };
            let names = dir.list(after, limit);
            listed.extend(names.found);
            list_error = names.unread.or(list_error);
        }
        let listed = listed.into_iter().take(limit).collect();
        BlockNames { found: listed, unread: list_error }
    }

    pub(crate) fn list_present(&self, after: Option<BlockName>) -> PresentBlocks {
        let online: Vec<Arc<BlockDir>> = self.disks.iter().filter_map(Disk::dir).collect();
        list_present(&online, after)
    }

    /// Moves a block to the most preferred disk that has space, and removes it from all others.
    pub(crate) fn rebalance(&self, name: BlockName) -> Result<(), BlocksError> {
        let holders = self.holders(name);
        let targets = self.targets(name);
        let destination = match (holders.as_slice(), targets.first()) {
            (_, None) | ([], _) => return Ok(()),
            ([holder], Some(first)) if Arc::ptr_eq(holder, first) => return Ok(()),
            (_, Some(_)) => self.copy_to_first(name, &targets)?,
        };
        let Some(target) = destination else { return Ok(()) };
        // The put comes first, and has written or compared the target's file and synced it. A crash therefore leaves
        // two files instead of none.
        for holder in holders.iter().filter(|holder| !Arc::ptr_eq(holder, &target)) {
            // A disk that went offline is not opened again while `holders` refers to it.
            assert_ne!(holder.root(), target.root(), "a move keeps the file on its target");
            holder.remove(name)?;
        }
        Ok(())
    }

    /// Stores the block in the first directory that accepts it or already has an intact copy.
    fn copy_to_first(&self, name: BlockName, targets: &[Arc<BlockDir>]) -> Result<Option<Arc<BlockDir>>, BlocksError> {
        let Some(data) = self.get(name)? else { return Ok(None) };
        // The read has verified the hash.
        let block = Block::verified(name, data);
        let mut failure = None;
        for target in targets {
            match target.put(&block) {
                Ok(()) => return Ok(Some(target.clone())),
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(None), Err)
    }

    /// The directories that report the block as present.
    fn holders(&self, name: BlockName) -> Vec<Arc<BlockDir>> {
        let mut dirs = self.dirs(name);
        dirs.retain(|dir| dir.has(name) == Ok(true));
        dirs
    }

    /// Returns whether any disk went offline or returned. Also closes the cached block files.
    pub(crate) fn poll(&self) -> bool {
        self.open_blocks.close();
        let outcomes: Vec<PollOutcome> = self.disks.iter().map(Disk::poll).collect();
        outcomes.contains(&PollOutcome::Changed)
    }

    /// The status of each directory.
    pub(crate) fn statuses(&self) -> Vec<BlockDirectoryInfo> {
        let status = |disk: &Disk| BlockDirectoryInfo {
            path: disk.path().to_owned(),
            capacity_bytes: disk.capacity_bytes(),
            free_bytes: disk.dir().and_then(|dir| dir.reported_free_bytes()),
            how: disk.dir_state(),
        };
        self.disks.iter().map(status).collect()
    }

    /// The progress of the writes to each online directory.
    pub(crate) fn write_progress(&self) -> Vec<(PathBuf, WriteProgress)> {
        let progress = |disk: &Disk| Some((disk.path().to_owned(), disk.dir()?.write_progress()));
        self.disks.iter().filter_map(progress).collect()
    }

    fn offline_error(&self, name: BlockName) -> BlocksError {
        let offline = self.ordered(name).find(|disk| disk.dir().is_none());
        BlocksError::Offline { directory: offline.map(|disk| disk.path().to_owned()).unwrap_or_default() }
    }
}
