//! The block store on real files: a node's disks, accessed through small thread pools.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use trellis_locks::{Condvar, Mutex};

use trellis_env::{Boxed, Random};

use super::disk::Disk;
use super::pool::Pool;
use super::walk::BlockWalk;
use super::writer::{DiskWriter, WRITES_MAX};
use super::{BlockDirectoryConfig, BlockDirectoryInfo, Disks};
use crate::blocks::directory::BlockDir;
use crate::blocks::hashing::BlockHasher;
use crate::blocks::packing::BlocksConfig;
use crate::blocks::{Block, BlockName, BlockNames, Blocks, BlocksError, CachedBlock, PresentBlocks, Urgency};
use crate::data_dir::{DataDirectory, OpenError};
use crate::rows::Commit;
use crate::write_progress::WriteProgress;

/// The maximum number of reading threads per disk. Reads have a separate pool, so they never queue behind syncs.
const READ_THREADS: usize = 4;
/// The interval between checks for disks that went offline or returned.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which a recount of a disk's usage pauses, and the length of the pause as a multiple of the work.
const RECOUNT_TIME: Duration = Duration::from_millis(250);
const RECOUNT_PAUSE_FACTOR: u32 = 4;

/// Where and how a node stores its blocks.
#[derive(Debug, Clone, Default)]
pub struct BlockSetup {
    /// The node's disk ID, which is written to the marker file that identifies each block directory.
    pub node: [u8; 16],
    /// The block directories. If this is empty, blocks are stored in the data directory.
    pub directories: Vec<BlockDirectoryConfig>,
    /// New blocks are rejected on a file system with less free space than this.
    pub min_free_bytes: u64,
    /// The encoding of block files.
    pub config: BlocksConfig,
}

/// The block store of a node.
pub struct BlockFiles {
    disks: Arc<Disks>,
    reads: Pool,
    /// Removes and moves blocks. It never waits for the commit log, as new blocks do.
    upkeep: Pool,
    /// The writer of each disk.
    writers: Vec<DiskWriter>,
    hasher: BlockHasher,
}

impl BlockFiles {
    /// Opens the block directories, initialises new ones, and removes partial files left by a crash.
    pub fn open(dir: &DataDirectory, setup: &BlockSetup, random: &dyn Random) -> Result<Self, OpenError> {
        Self::on_disks(Disks::open(dir.path(), setup, random)?).map_err(OpenError::io(dir.path()))
    }

    pub(crate) fn on_disks(disks: Disks) -> io::Result<Self> {
        let pool = |name, threads| Pool::new(name, threads * disks.count());
        Ok(Self {
            reads: pool("blocks-read", READ_THREADS)?,
            upkeep: pool("blocks-upkeep", WRITES_MAX)?,
            writers: disks.disks.iter().map(|_| DiskWriter::new()).collect::<io::Result<_>>()?,
            hasher: BlockHasher::new()?,
            disks: Arc::new(disks),
        })
    }

    /// The status of each block directory. This queries the file systems, so it blocks.
    pub fn directories(&self) -> Vec<BlockDirectoryInfo> {
        self.disks.statuses()
    }

    /// The progress of the writes to each block directory that is online. This never waits for a disk.
    pub fn write_progress(&self) -> Vec<(PathBuf, WriteProgress)> {
        self.disks.write_progress()
    }

    /// The space that blocks use in each directory that is online and has been counted. This never waits for a disk.
    pub fn used_bytes(&self) -> BTreeMap<PathBuf, u64> {
        let used = |disk: &Disk| Some((disk.path().to_owned(), disk.dir()?.used_bytes()?));
        self.disks.disks.iter().filter_map(used).collect()
    }

    /// Starts monitoring the disks and their usage. `on_change` is called when one goes offline or returns.
    pub fn watch(&self, on_change: impl Fn() + Send + 'static) -> io::Result<DiskWatch> {
        let disks = self.disks.clone();
        let stop = Arc::new(StopSignal::default());
        let signal = stop.clone();
        let watch = move || {
            while !signal.wait(POLL_INTERVAL) {
                if disks.poll() {
                    on_change();
                }
            }
        };
        let thread = Builder::new().name("block-disks".to_owned()).spawn(watch)?;
        let mut watch = DiskWatch { stop, threads: vec![thread] };
        // Each disk has its own thread, because one that stalls must not delay the others or the polls.
        for number in 0..self.disks.count() {
            let disks = self.disks.clone();
            let stop = watch.stop.clone();
            let maintain = move || maintain_usage(&disks.disks[number], &stop);
            watch.threads.push(Builder::new().name("block-usage".to_owned()).spawn(maintain)?);
        }
        Ok(watch)
    }

    /// Verifies the hash of a block from another node. It is batched with other blocks, which takes less time per
    /// block.
    async fn verify_hash(&self, block: Block) -> Result<Block, BlocksError> {
        if block.is_verified() {
            return Ok(block);
        }
        let name = block.name();
        let hashed = self.name(block.into_data(), Urgency::Now).await?;
        (hashed.name() == name).then_some(hashed).ok_or(BlocksError::Mismatch { name })
    }

    async fn store(&self, block: Block, reference: Option<Commit>) -> Result<(), BlocksError> {
        let block = self.verify_hash(block).await?;
        block.check()?;
        let put =
            |dir: Arc<BlockDir>| self.writers[self.disks.number_of(&dir)].put(dir, block.clone(), reference.as_ref());
        self.disks.put_into_first(block.name(), put).await
    }

    fn run<T: Send + 'static>(
        &self,
        pool: &'_ Pool,
        job: impl FnOnce(&Disks) -> Result<T, BlocksError> + Send + 'static,
    ) -> impl Future<Output = Result<T, BlocksError>> + Send {
        let disks = self.disks.clone();
        let result = pool.run(move || job(&disks));
        async move { result.await? }
    }
}

impl Blocks for BlockFiles {
    fn name(&self, data: Bytes, urgency: Urgency) -> Boxed<'_, Result<Block, BlocksError>> {
        let hashed = self.hasher.hash(data, urgency);
        Box::pin(
            async move { hashed.await.map_err(|_| BlocksError::failed_write("block hashing has stopped".to_owned())) },
        )
    }

    fn put(&self, block: Block) -> Boxed<'_, Result<(), BlocksError>> {
        Box::pin(self.store(block, None))
    }

    fn put_after(&self, block: Block, reference: Commit) -> Boxed<'_, Result<(), BlocksError>> {
        Box::pin(self.store(block, Some(reference)))
    }

    fn sync(&self, name: BlockName) -> Boxed<'_, Result<(), BlocksError>> {
        let pool = self.writers[self.disks.preferred(name)].pool();
        Box::pin(self.run(pool, move |disks| disks.sync(name)))
    }

    fn get(&self, name: BlockName) -> Boxed<'_, Result<Option<Bytes>, BlocksError>> {
        Box::pin(self.run(&self.reads, move |disks| disks.get(name)))
    }

    fn scrub(&self, name: BlockName) -> Boxed<'_, Result<Option<Bytes>, BlocksError>> {
        Box::pin(self.run(&self.reads, move |disks| disks.scrub(name)))
    }

    fn read_within(&self, name: BlockName, within: Range<usize>) -> Boxed<'_, Result<Option<Bytes>, BlocksError>> {
        Box::pin(self.run(&self.reads, move |disks| disks.read_within(name, &within)))
    }

    fn cached(&self, name: BlockName, length: usize, within: &Range<usize>) -> Option<CachedBlock> {
        self.disks.cached(name, length, within)
    }

    fn read_cached(&self, name: BlockName, within: Range<usize>) -> Option<Bytes> {
        self.disks.read_cached(name, &within)
    }

    fn load_metadata(&self, mut names: Vec<BlockName>) -> Option<Boxed<'_, ()>> {
        names.retain(|name| !self.disks.dirs(*name).iter().any(|dir| dir.is_recently_used(*name)));
        if names.len() < 2 {
            return None;
        }
        let loaded = self.run(&self.reads, move |disks| {
            for dir in disks.disks.iter().filter_map(Disk::dir) {
                // A lookup on the other disks would cost seeks, and would rarely find the block.
                let is_preferred =
                    |name: &BlockName| disks.dirs(*name).first().is_some_and(|first| Arc::ptr_eq(first, &dir));
                dir.load_metadata(&names.iter().copied().filter(is_preferred).collect::<Vec<_>>());
            }
            Ok(())
        });
        Some(Box::pin(async move { drop(loaded.await) }))
    }

    fn disk_count(&self) -> usize {
        self.disks.count()
    }

    fn has(&self, name: BlockName) -> Boxed<'_, Result<bool, BlocksError>> {
        Box::pin(self.run(&self.reads, move |disks| disks.has(name)))
    }

    fn size(&self, name: BlockName) -> Boxed<'_, Result<Option<u64>, BlocksError>> {
        Box::pin(self.run(&self.reads, move |disks| disks.size(name)))
    }

    fn sizes(&self, names: Vec<BlockName>) -> Boxed<'_, Vec<Result<Option<u64>, BlocksError>>> {
        let count = names.len();
        let read_sizes = move |disks: &Disks| Ok(names.into_iter().map(|name| disks.size(name)).collect());
        let sizes = self.run(&self.reads, read_sizes);
        Box::pin(async move { sizes.await.unwrap_or_else(|error| vec![Err(error); count]) })
    }

    fn remove(&self, name: BlockName) -> Boxed<'_, Result<(), BlocksError>> {
        Box::pin(self.run(&self.upkeep, move |disks| disks.remove(name)))
    }

    fn list(&self, after: Option<BlockName>, limit: usize) -> Boxed<'_, Result<BlockNames, BlocksError>> {
        Box::pin(self.run(&self.reads, move |disks| Ok(disks.list(after, limit))))
    }

    fn list_present(&self, after: Option<BlockName>) -> Boxed<'_, Result<PresentBlocks, BlocksError>> {
        Box::pin(self.run(&self.reads, move |disks| Ok(disks.list_present(after))))
    }

    fn walk(&self, mut walk: BlockWalk, limit: usize) -> Boxed<'_, Result<(BlockWalk, BlockNames), BlocksError>> {
        Box::pin(self.run(&self.reads, move |disks| {
            let page = disks.walk(&mut walk, limit);
            Ok((walk, page))
        }))
    }

    fn check_open(&self) -> Result<(), BlocksError> {
        self.disks.check_open()
    }

    fn accepts_blocks(&self) -> Boxed<'_, bool> {
        let accepts = self.run(&self.upkeep, |disks| Ok(disks.accepts_blocks()));
        Box::pin(async move { accepts.await.unwrap_or(false) })
    }

    fn is_disk_offline(&self) -> bool {
        self.disks.is_any_offline()
    }

    fn accepts_removals(&self) -> bool {
        self.disks.are_all_open()
    }

    fn is_spread(&self) -> bool {
        self.disks.count() > 1
    }

    fn rebalance(&self, name: BlockName) -> Boxed<'_, Result<(), BlocksError>> {
        Box::pin(self.run(&self.upkeep, move |disks| disks.rebalance(name)))
    }
}

/// Recounts and saves the usage counters of a disk as needed, and saves them once more after the signal.
#[expect(clippy::disallowed_methods, reason = "this thread runs only on real disks")]
fn maintain_usage(disk: &Disk, stop: &StopSignal) {
    let is_stopped = || *stop.requested.lock();
    loop {
        let is_last = is_stopped();
        let started = Instant::now();
        let mut pause = POLL_INTERVAL;
        if let Some(dir) = disk.dir() {
            dir.recount_usage(&|| started.elapsed() >= RECOUNT_TIME, &is_stopped);
            pause = pause.max(started.elapsed() * RECOUNT_PAUSE_FACTOR);
            if let Err(error) = dir.save_usage() {
                tracing::debug!(path = %disk.path().display(), %error, "cannot save the usage of a block directory");
            }
        }
        if is_last {
            return;
        }
        stop.wait(pause);
    }
}

/// The threads that monitor a node's disks. Dropping this stops them.
pub struct DiskWatch {
    stop: Arc<StopSignal>,
    threads: Vec<JoinHandle<()>>,
}

impl Drop for DiskWatch {
    fn drop(&mut self) {
        *self.stop.requested.lock() = true;
        self.stop.changed.notify_all();
        for thread in self.threads.drain(..) {
            // A panic of the thread has already been logged.
            let _ = thread.join();
        }
    }
}

#[derive(Default)]
struct StopSignal {
    requested: Mutex<bool>,
    changed: Condvar,
}

impl StopSignal {
    /// Waits up to `time`, and returns whether a stop was requested.
    fn wait(&self, time: Duration) -> bool {
        let guard = self.changed.wait_timeout_while(self.requested.lock(), time, |requested| !*requested);
        *guard
    }
}
