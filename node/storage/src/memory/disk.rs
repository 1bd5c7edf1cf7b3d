//! The simulated disk of a row store, which survives the crashes of a simulated process.
//!
//! A *step* is one recorded operation of the underlying [`SimDisk`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use fastrand::Rng;
use trellis_locks::{Mutex, MutexGuard};

use trellis_env::Random;

use super::cache::{ColdCache, PageCache};
use super::damage::{FileDamage, StoreFile};
use super::files::SimDisk;
use super::power_loss::{LOSSES, Loss};
use crate::data_dir::OpenError;
use crate::dirty::Group;
use crate::engine::{Engine, OpenReport, RowsConfig, Step};
use crate::files::{Files, read_file};
use crate::rows::{Batch, Change, KEYS_END};

/// The number of newest segments that [`MemoryDisk::flip_bit_in_older_commit`] never corrupts. Only later data proves
/// that a commit was durable, so corruption of the last one could pass as a torn write.
const PROTECTED_SEGMENTS: usize = 2;
/// An injected failure occurs within this number of disk operations. A commit performs two operations.
const FAILS_WITHIN: usize = 4;

/// The row storage that survives a simulated crash. Clones refer to the same disk.
#[derive(Clone)]
pub struct MemoryDisk(Arc<Mutex<Contents>>);

struct Contents {
    files: SimDisk,
    /// The settings of the cache survive a crash, unlike `files`.
    cache: Arc<PageCache>,
    config: RowsConfig,
    /// The durable rows, for tests that inspect the disk directly.
    durable: BTreeMap<Bytes, Bytes>,
    process: Option<Arc<Process>>,
    /// The data format. It is above all real formats unless a test sets it.
    format: u32,
}

/// The engine of an open store, and the group that it is writing.
pub struct Process {
    pub(crate) engine: Engine,
    writing: Mutex<Option<Group>>,
}

impl MemoryDisk {
    /// An empty disk with short log segments, so that segments are started and cleaned frequently.
    pub fn new() -> Self {
        Self::with_config(RowsConfig {
            min_free_bytes: 1 << 20,
            reserve_bytes: 768 << 10,
            segment_bytes: 16 << 10,
            compaction_min_garbage_bytes: 16 << 10,
            cache_bytes: 64 << 10,
        })
    }

    /// An empty disk for a store with these limits.
    pub fn with_config(config: RowsConfig) -> Self {
        Self::from_parts(SimDisk::new(), config, BTreeMap::new())
    }

    fn from_parts(files: SimDisk, config: RowsConfig, durable: BTreeMap<Bytes, Bytes>) -> Self {
        Self(Arc::new(Mutex::new(Contents {
            files,
            cache: Arc::default(),
            config,
            durable,
            process: None,
            format: u32::MAX,
        })))
    }

    pub(super) fn format(&self) -> u32 {
        self.contents().format
    }

    /// Sets the data format. As in a real data directory, it is upgraded when a row needs a newer format.
    pub fn set_format(&self, format: u32) {
        self.contents().format = format;
    }

    /// Crashes the store that uses the disk. Everything that is not durable is lost.
    pub fn crash(&self) {
        let mut contents = self.contents();
        contents.stop_process();
        let steps = contents.files.steps();
        contents.lose_unsynced(steps, Loss::Everything, 0);
    }

    /// Simulates a power failure in the middle of the store's current work. `seed` determines which unsynced data
    /// survives.
    pub fn cut_power(&self, seed: u64) {
        let mut random = Rng::with_seed(seed);
        let (mut contents, steps) = self.stop_midway(&mut random);
        let loss = LOSSES[random.usize(..LOSSES.len())];
        contents.lose_unsynced(steps, loss, random.u64(..));
    }

    /// Simulates `kill -9` at a moment determined by `seed`. The next store also sees unsynced writes, unless the page
    /// cache has evicted them.
    pub fn kill(&self, seed: u64) {
        let mut random = Rng::with_seed(seed);
        let (mut contents, steps) = self.stop_midway(&mut random);
        contents.files = contents.files.after_kill(steps);
        if random.bool() {
            contents.files.evict_cache();
        }
    }

    /// Calls either [`Self::cut_power`] or [`Self::kill`], as determined by `seed`.
    pub fn cut_power_or_kill(&self, seed: u64) {
        if Rng::with_seed(!seed).bool() { self.cut_power(seed) } else { self.kill(seed) }
    }

    /// Runs the pending work and stops the process. Returns a random number of disk steps within that work.
    fn stop_midway(&self, random: &mut Rng) -> (MutexGuard<'_, Contents>, usize) {
        let mut contents = self.contents();
        let before = contents.files.steps();
        if let Some(process) = &contents.process {
            process.finish_write();
            process.engine.index_step();
            process.engine.clean_step();
        }
        contents.stop_process();
        let steps = random.usize(before..=contents.files.steps());
        (contents, steps)
    }

    /// Starts a store on this disk. Any store that is still using it crashes first.
    pub fn open(&self, random: Arc<dyn Random>) -> Result<(Arc<Process>, OpenReport), OpenError> {
        if self.contents().process.is_some() {
            self.crash();
        }
        let mut contents = self.contents();
        contents.files.cache = contents.cache.clone();
        let files = Arc::new(contents.files.clone());
        let config = contents.config.clone();
        let open = || Engine::open(files.clone(), Path::new("/"), config.clone(), random.clone());
        let (mut engine, mut report) = open()?;
        let rows = match engine.scan(&[], &KEYS_END, usize::MAX) {
            // A corrupt index fails the store once, and is rebuilt by the restart that follows.
            Err(_) => {
                (engine, report) = open()?;
                engine.scan(&[], &KEYS_END, usize::MAX)
            }
            rows => rows,
        };
        let rows = rows.map_err(|error| OpenError::Damaged { directory: "/".into(), what: error.to_string() })?;
        contents.durable = rows.value.into_iter().collect();
        contents.files.compact_steps();
        let process = Arc::new(Process { engine, writing: Mutex::new(None) });
        contents.process = Some(process.clone());
        Ok((process, report))
    }

    /// Finishes the write that `process` started, and records the rows that became durable.
    pub(super) fn finish_write(&self, process: &Process) -> Step {
        let mut contents = self.contents();
        let (step, written) = process.finish_write();
        written.iter().for_each(|batch| contents.record_durable(batch));
        contents.files.compact_steps();
        step
    }

    /// Sets whether the disk is full except for its reserve. A store notices this after its next commit.
    pub fn set_full(&self, full: bool) {
        let free = self.contents().config.min_free_bytes.saturating_sub(1);
        self.set_free(if full { free } else { u64::MAX });
    }

    /// Sets whether the disk is read-only. A store notices this at its next commit, which then waits.
    pub fn set_read_only(&self, is_read_only: bool) {
        self.contents().files.set_read_only(is_read_only);
    }

    /// Sets which reads have to wait for the disk. By default, none do.
    ///
    /// While the cache is cold, a read of rows panics if it could wait while a partition is locked.
    pub fn set_cold_cache(&self, cache: Option<ColdCache>) {
        self.contents().cache.set_cold(cache);
    }

    /// The number of reads from files that could wait for the disk.
    pub fn disk_reads(&self) -> u64 {
        self.contents().cache.disk_reads()
    }

    /// The number of times that a reader has missed the cold cache, and waited as a task for its data.
    pub fn loads(&self) -> u64 {
        self.contents().cache.loads()
    }

    pub(super) fn cache(&self) -> Arc<PageCache> {
        self.contents().cache.clone()
    }

    /// Sets the free space.
    pub fn set_free(&self, bytes: u64) {
        let contents = self.contents();
        let in_use = contents.files.in_use();
        contents.files.set_capacity(in_use.saturating_add(bytes));
    }

    /// The free space above `min_free_bytes`, which new data may use. It is negative while the reserve is in use.
    pub fn headroom(&self) -> i128 {
        let Contents { files, config, .. } = &*self.contents();
        i128::from(files.capacity()) - i128::from(files.in_use()) - i128::from(config.min_free_bytes)
    }

    /// Sets the free space above `min_free_bytes`.
    pub fn set_headroom(&self, bytes: u64) {
        let free = self.contents().config.min_free_bytes.saturating_add(bytes);
        self.set_free(free);
    }

    /// Makes one of the next few operations fail, which closes the store.
    pub fn fail_soon(&self, seed: u64) {
        let successes = Rng::with_seed(seed).usize(..FAILS_WITHIN);
        self.contents().files.fail_after(successes);
    }

    /// Flips a bit of an older commit, chosen by `seed`, until [`Self::restore_flipped_bits`] is called. Returns
    /// whether there is such a commit.
    pub fn flip_bit_in_older_commit(&self, seed: u64) -> bool {
        let mut random = Rng::with_seed(seed);
        let contents = self.contents();
        let segments = contents.files.files(Path::new("/log"));
        let older = segments.len().saturating_sub(PROTECTED_SEGMENTS);
        let Some(path) = random.choice(&segments[..older]) else {
            return false;
        };
        let bytes = contents.files.size(path).ok().flatten().unwrap_or(0);
        let bit = random.u64(..=8 * bytes);
        usize::try_from(bit).is_ok_and(|bit| contents.files.flip_bit(path, bit).is_ok())
    }

    /// Permanently damages one file of this kind, drawn from `seed`. Returns its path, or `None` if there is no such
    /// file.
    pub fn damage(&self, kind: StoreFile, damage: FileDamage, seed: u64) -> Option<PathBuf> {
        let contents = self.contents();
        contents.files.damage(kind, damage, &mut Rng::with_seed(seed)).ok()?
    }

    /// Flips a bit in every copy of `value` in the log. Returns whether there is one.
    pub fn flip_bit_in(&self, value: &[u8]) -> bool {
        let files = &self.contents().files;
        let flip = |path: &PathBuf| {
            let data = read_file(files, path).ok()??;
            let at = data.windows(value.len()).position(|window| window == value)?;
            files.flip_bit(path, 8 * (at + value.len() / 2)).ok()
        };
        files.files(Path::new("/log")).iter().filter_map(flip).count() > 0
    }

    /// Permanently damages every copy of `value` in the log. Returns whether there is one.
    pub fn damage_value(&self, value: &[u8]) -> bool {
        let copies = self.contents().files.damage_value(value);
        copies.is_ok_and(|copies| copies > 0)
    }

    /// Restores all flipped bits.
    pub fn restore_flipped_bits(&self) {
        self.contents().files.restore_flipped_bits();
    }

    /// An independent copy of the durable state, like a backup that can be restored later.
    pub fn copy(&self) -> Self {
        let contents = self.contents();
        let files = &contents.files;
        let durable_files = files.after_power_cut(files.steps(), Loss::Everything, 0);
        Self::from_parts(durable_files, contents.config.clone(), contents.durable.clone())
    }

    /// Drops an indexed row from the index, as corruption could. Returns whether it existed.
    pub fn lose(&self, key: &[u8]) -> bool {
        let contents = self.contents();
        let process = contents.process.as_ref();
        process.is_some_and(|process| {
            process.engine.with_index(|index| index.set(key, None)).is_ok_and(|removed| removed.is_some())
        })
    }

    /// The durable value of a key.
    pub fn durable(&self, key: &[u8]) -> Option<Bytes> {
        self.contents().durable.get(key).cloned()
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.0.lock()
    }
}

impl Default for MemoryDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl Contents {
    fn stop_process(&mut self) {
        if let Some(process) = self.process.take() {
            *process.writing.lock() = None;
            process.engine.abandon();
        }
    }

    /// Cuts the power after the first `steps` steps. The capacity is preserved.
    fn lose_unsynced(&mut self, steps: usize, loss: Loss, seed: u64) {
        let capacity = self.files.capacity();
        self.files = self.files.after_power_cut(steps, loss, seed);
        self.files.set_capacity(capacity);
    }

    fn record_durable(&mut self, batch: &Batch) {
        for (key, change) in batch {
            match change {
                Change::Put(value) => self.durable.insert(key.clone(), value.clone()),
                Change::Remove => self.durable.remove(key),
            };
        }
    }
}

impl Process {
    /// Dequeues the next group, and returns whether there was one. None of it reaches the disk until the write
    /// finishes.
    pub(super) fn start_write(&self) -> bool {
        let group = self.engine.next_group();
        let has_group = group.is_some();
        *self.writing.lock() = group;
        has_group
    }

    /// Writes and syncs the dequeued group. Returns the batches that became durable.
    fn finish_write(&self) -> (Step, Vec<Arc<Batch>>) {
        let Some(group) = self.writing.lock().take() else {
            return (Step::Idle, Vec::new());
        };
        let step = self.engine.write(group.clone());
        let durable = self.engine.durable_so_far();
        let written = group.into_iter().filter(|(position, _)| *position <= durable);
        (step, written.map(|(_, batch)| batch).collect())
    }
}
