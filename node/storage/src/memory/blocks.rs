//! An in-memory block store for the simulator.
//!
//! A put takes virtual time and is durable when it returns. If a crash interrupts it, the block may or may not be
//! stored. A [`MemoryBlockDisk`] survives crashes, and supports injected faults.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use trellis_locks::{Mutex, MutexGuard};

use trellis_env::{Boxed, Env};

use crate::blocks::fragment::is_intact;
use crate::blocks::{BLOCK_MAX_BYTES, Block, BlockName, BlockNames, Blocks, BlocksError, Urgency};

/// The block storage that survives a simulated crash. Clones refer to the same disk.
#[derive(Debug, Clone, Default)]
pub struct MemoryBlockDisk(Arc<Mutex<Contents>>);

#[derive(Debug, Default)]
struct Contents {
    blocks: BTreeMap<BlockName, Bytes>,
    quarantined: Vec<(BlockName, Bytes)>,
    full: bool,
    /// The maximum total size of the blocks, if there is a limit.
    capacity: Option<u64>,
    /// The size of the last block that did not fit. The disk counts as full until there is space for it.
    rejected_bytes: u64,
    next_write_fails: bool,
    closed: bool,
    offline: bool,
    /// The time of one access, when the queued accesses end, and the total time of all accesses.
    seek_time: Duration,
    busy_until: Duration,
    busy_time: Duration,
}

impl MemoryBlockDisk {
    /// An empty disk.
    pub fn new() -> Self {
        Self::default()
    }

    /// An independent disk with the blocks that this one has now.
    #[must_use]
    pub fn copy(&self) -> Self {
        Self(Arc::new(Mutex::new(Contents { blocks: self.contents().blocks.clone(), ..Contents::default() })))
    }

    /// Sets whether the disk is full.
    pub fn set_full(&self, full: bool) {
        self.contents().full = full;
    }

    /// Limits the total size of the blocks.
    pub fn set_capacity(&self, bytes: u64) {
        self.contents().capacity = Some(bytes);
    }

    /// The total size of the blocks.
    pub fn used_bytes(&self) -> u64 {
        self.contents().used_bytes()
    }

    /// Sets whether the disk is offline, which makes reads and writes fail.
    pub fn set_offline(&self, offline: bool) {
        self.contents().offline = offline;
    }

    /// Makes every lookup, read, write and removal of a block take this long. They are served one at a time, as by a hard
    /// disk that caches nothing.
    pub fn set_seek_time(&self, seek_time: Duration) {
        self.contents().seek_time = seek_time;
    }

    /// The total time of all accesses.
    pub fn busy_time(&self) -> Duration {
        self.contents().busy_time
    }

    /// Makes the next put or removal fail, which closes the store for writing until it is opened again.
    pub fn fail_next_write(&self) {
        self.contents().next_write_fails = true;
    }

    /// Flips a bit of the block. Returns whether the block exists.
    pub fn corrupt(&self, name: BlockName) -> bool {
        let mut contents = self.contents();
        let Some(data) = contents.blocks.get_mut(&name) else {
            return false;
        };
        let mut corrupted = data.to_vec();
        match corrupted.first_mut() {
            Some(byte) => *byte ^= 1,
            None => corrupted.push(1),
        }
        *data = corrupted.into();
        true
    }

    /// Silently loses the block, as a failing disk would. Returns whether it existed.
    pub fn lose(&self, name: BlockName) -> bool {
        self.contents().blocks.remove(&name).is_some()
    }

    /// The blocks whose data does not match their hash.
    pub fn corrupt_blocks(&self) -> Vec<BlockName> {
        let contents = self.contents();
        let mismatched = contents.blocks.iter().filter(|(name, data)| !is_intact(**name, data));
        mismatched.map(|(name, _)| *name).collect()
    }

    /// Whether the block exists, even if it is corrupt.
    pub fn has(&self, name: BlockName) -> bool {
        self.contents().blocks.contains_key(&name)
    }

    /// The hashes of all stored blocks.
    pub fn names(&self) -> Vec<BlockName> {
        self.contents().blocks.keys().copied().collect()
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.0.lock()
    }
}

impl Contents {
    fn used_bytes(&self) -> u64 {
        self.blocks.values().map(|data| data.len() as u64).sum()
    }

    fn has_space_for(&self, bytes: u64, uses_reserve: bool) -> bool {
        let reserve = if uses_reserve { BLOCK_MAX_BYTES as u64 } else { 0 };
        let fits = |capacity: u64| self.used_bytes().saturating_add(bytes) <= capacity.saturating_add(reserve);
        !self.full && self.capacity.is_none_or(fits)
    }

    fn check_online(&self) -> Result<(), BlocksError> {
        if self.offline { Err(BlocksError::Offline { directory: PathBuf::from("memory") }) } else { Ok(()) }
    }

    fn before_write(&mut self) -> Result<(), BlocksError> {
        self.check_online()?;
        if std::mem::take(&mut self.next_write_fails) {
            self.closed = true;
        }
        if self.closed { Err(BlocksError::failed_write("an injected fault".into())) } else { Ok(()) }
    }
}

/// The block store of one simulated process.
pub struct MemoryBlocks {
    disk: MemoryBlockDisk,
    env: Env,
    write_time: Duration,
}

impl MemoryBlocks {
    /// Opens the store on `disk`. A write takes between one and two times `write_time`.
    pub fn open(disk: &MemoryBlockDisk, env: Env, write_time: Duration) -> Self {
        let mut contents = disk.contents();
        (contents.closed, contents.next_write_fails) = (false, false);
        contents.busy_until = Duration::ZERO;
        drop(contents);
        Self { disk: disk.clone(), env, write_time }
    }

    /// Waits for one access to a disk that has a seek time.
    async fn seek(&self) {
        let wait = {
            let mut contents = self.disk.contents();
            let seek_time = contents.seek_time;
            if seek_time.is_zero() {
                return;
            }
            let now = self.env.clock.monotonic();
            contents.busy_time += seek_time;
            contents.busy_until = contents.busy_until.max(now) + seek_time;
            contents.busy_until - now
        };
        self.env.clock.sleep(wait).await;
    }

    async fn simulate_latency(&self) {
        self.seek().await;
        if !self.write_time.is_zero() {
            let width = u64::try_from(self.write_time.as_nanos()).unwrap_or(u64::MAX);
            self.env.clock.sleep(self.write_time + Duration::from_nanos(self.env.random_u64() % width)).await;
        }
    }

    async fn store(&self, block: Block) -> Result<(), BlocksError> {
        block.check()?;
        self.simulate_latency().await;
        let mut contents = self.disk.contents();
        let is_stored = contents.blocks.get(&block.name()) == Some(block.data());
        let bytes = block.data().len() as u64;
        if !is_stored && !contents.has_space_for(bytes, block.uses_reserve) {
            contents.rejected_bytes = bytes;
            return Err(BlocksError::Full { directory: PathBuf::from("memory"), min_free_bytes: 0 });
        }
        contents.before_write()?;
        contents.blocks.insert(block.name(), block.into_data());
        Ok(())
    }

    fn load(&self, name: BlockName) -> Result<Option<Bytes>, BlocksError> {
        let mut contents = self.disk.contents();
        contents.check_online()?;
        let Some(data) = contents.blocks.get(&name).cloned() else {
            return Ok(None);
        };
        if is_intact(name, &data) {
            return Ok(Some(data));
        }
        contents.blocks.remove(&name);
        contents.quarantined.push((name, data));
        Err(BlocksError::Damaged { name, kept: PathBuf::from("memory") })
    }
}

impl Blocks for MemoryBlocks {
    fn name(&self, data: Bytes, _: Urgency) -> Boxed<'_, Result<Block, BlocksError>> {
        Box::pin(std::future::ready(Ok(Block::from_data(data))))
    }

    fn put(&self, block: Block) -> Boxed<'_, Result<(), BlocksError>> {
        Box::pin(self.store(block))
    }

    fn get(&self, name: BlockName) -> Boxed<'_, Result<Option<Bytes>, BlocksError>> {
        Box::pin(async move {
            self.seek().await;
            self.load(name)
        })
    }

    fn has(&self, name: BlockName) -> Boxed<'_, Result<bool, BlocksError>> {
        Box::pin(async move { Ok(self.size(name).await?.is_some()) })
    }

    fn size(&self, name: BlockName) -> Boxed<'_, Result<Option<u64>, BlocksError>> {
        Box::pin(async move {
            self.seek().await;
            let contents = self.disk.contents();
            let bytes = |()| contents.blocks.get(&name).map(|data| data.len() as u64);
            contents.check_online().map(bytes)
        })
    }

    fn remove(&self, name: BlockName) -> Boxed<'_, Result<(), BlocksError>> {
        Box::pin(async move {
            self.simulate_latency().await;
            let mut contents = self.disk.contents();
            contents.before_write()?;
            contents.blocks.remove(&name);
            Ok(())
        })
    }

    fn list(&self, after: Option<BlockName>, limit: usize) -> Boxed<'_, Result<BlockNames, BlocksError>> {
        let contents = self.disk.contents();
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let found = contents.blocks.range((from, Bound::Unbounded)).take(limit).map(|(name, _)| *name).collect();
        let names = BlockNames { found, unread: None };
        Box::pin(std::future::ready(Ok(names)))
    }

    fn check_open(&self) -> Result<(), BlocksError> {
        self.disk.contents().check_online()
    }

    fn accepts_blocks(&self) -> Boxed<'_, bool> {
        let contents = self.disk.contents();
        let accepts = !contents.offline && !contents.closed && contents.has_space_for(contents.rejected_bytes, false);
        Box::pin(std::future::ready(accepts))
    }

    fn accepts_removals(&self) -> bool {
        let contents = self.disk.contents();
        !contents.offline && !contents.closed
    }

    fn is_disk_offline(&self) -> bool {
        self.disk.contents().offline
    }
}
