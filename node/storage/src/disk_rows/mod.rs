//! The row store on real files: an [`Engine`] with one thread for each of its three workers (the writer, the indexer
//! and the cleaner), and a pool of threads that load data which is not cached.

mod format;
mod sled_index;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use trellis_locks::Mutex;

use trellis_env::{Boxed, Random, blocking};

use crate::cold;
use crate::data_dir::{DataDirectory, OpenError};
use crate::disks::pool::Pool;
use crate::engine::{Compaction, Conversion, Engine, OpenReport, RowsConfig, Step};
use crate::fault::StorageFault;
use crate::files::{Files, RealFiles};
use crate::rows::{Batch, Position, Rows, RowsError, SpaceClass, Verification, Versioned, WriteAdmission};
use crate::write_progress::WriteProgress;
use format::DirFormat;

const ROWS_DIR: &str = "rows";
/// The maximum number of concurrent loads. Requests use at most two thirds of them, so background work still advances.
const READ_THREADS: usize = 12;
/// The converter pauses for this many times the duration of each step, and so uses a quarter of the disk's time.
const CONVERSION_PAUSE_FACTOR: u32 = 3;
const CONVERSION_PAUSE_MIN: Duration = Duration::from_millis(20);

/// The row store in a data directory.
///
/// Dropping it without [`DiskRows::close`] is equivalent to a crash: durable rows are kept, and the next start replays
/// the log from the last checkpoint of the index.
pub struct DiskRows {
    engine: Arc<Engine>,
    format: Arc<DirFormat>,
    reads: Pool,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl DiskRows {
    /// Opens the store, and recovers from a crash or power failure if necessary. Fails if the store is damaged.
    pub fn open(
        dir: &DataDirectory,
        config: RowsConfig,
        random: Arc<dyn Random>,
    ) -> Result<(Self, OpenReport), OpenError> {
        config.check().map_err(OpenError::io(dir.path()))?;
        let rows = dir.path().join(ROWS_DIR);
        RealFiles.create_dir(&rows).map_err(OpenError::io(&rows))?;
        RealFiles.sync_dir(dir.path()).map_err(OpenError::io(&rows))?;
        sled_index::convert(&rows, &config)?;
        let (engine, report) = Engine::open(Arc::new(RealFiles), &rows, config, random)?;
        let store = Self {
            engine: Arc::new(engine),
            format: Arc::new(DirFormat::read(dir.path()).map_err(OpenError::io(dir.path()))?),
            reads: Pool::new("rows-read", READ_THREADS).map_err(OpenError::io(&rows))?,
            threads: Mutex::new(Vec::new()),
        };
        store.start_threads(&rows)?;
        Ok((store, report))
    }

    fn start_threads(&self, dir: &Path) -> Result<(), OpenError> {
        self.start("rows-write", dir, Engine::run_writer)?;
        self.start("rows-index", dir, Engine::run_indexer)?;
        if self.engine.needs_conversion() {
            self.start("rows-convert", dir, convert_index)?;
        }
        self.start("rows-clean", dir, Engine::run_cleaner)
    }

    fn start(&self, name: &str, dir: &Path, work: impl Fn(&Engine) + Send + 'static) -> Result<(), OpenError> {
        let engine = self.engine.clone();
        let thread = Builder::new().name(name.to_owned()).spawn(move || {
            // Without this thread, requests would wait forever, so a panic must close the store.
            if catch_unwind(AssertUnwindSafe(|| work(&engine))).is_err() {
                engine.fail("a thread of the row store panicked; this is a bug");
            }
        });
        let thread = thread.map_err(OpenError::io(dir))?;
        self.threads.lock().push(thread);
        Ok(())
    }

    /// Writes all applied batches, rejects new ones, and writes a checkpoint so that the next start is fast. This
    /// blocks.
    pub fn close(&self) -> Result<(), RowsError> {
        self.engine.begin_close();
        self.join();
        self.engine.finish_close()
    }

    /// Waits until the store has failed, and returns the reason. It then rejects every request until it is opened
    /// again.
    pub async fn failure(&self) -> RowsError {
        self.engine.failure().await
    }

    /// Which writes the store currently accepts, given its free space.
    pub fn write_admission(&self) -> WriteAdmission {
        self.engine.admission()
    }

    /// The free space that a write of this kind requires.
    pub fn least_free_bytes(&self, class: SpaceClass) -> u64 {
        self.engine.least_free_bytes(class)
    }

    /// The progress of commits. One that waits for free space or for a writable disk does not count as pending.
    pub fn write_progress(&self) -> WriteProgress {
        WriteProgress { finished: self.engine.durable_so_far().0, is_pending: self.engine.is_commit_pending() }
    }

    /// Fails if the disk of the data directory `dir` has too little free space for the first commits of a new store.
    pub fn check_space_for_new_store(dir: &Path, config: &RowsConfig) -> Result<(), OpenError> {
        const MIB: u64 = 1 << 20;
        let free = RealFiles.free_bytes(dir).map_err(OpenError::io(dir))?;
        let needed = config.first_start_bytes();
        if free >= needed {
            return Ok(());
        }
        let message = format!(
            "its disk has {} MiB free, but a new node needs {} MiB to start, and more than `storage.min_free_bytes` \
             ({} MiB) to store data. Free some space, use another disk, or lower that setting",
            free / MIB,
            needed.div_ceil(MIB),
            config.min_free_bytes.div_ceil(MIB)
        );
        Err(OpenError::io(dir)(std::io::Error::new(std::io::ErrorKind::StorageFull, message)))
    }

    /// The bytes that compaction is going to free because the disk is full, each with the estimated time until then.
    pub fn reclaimable(&self) -> Vec<(Duration, u64)> {
        self.engine.reclaimable()
    }

    fn join(&self) {
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads {
            // The thread caught its own panic.
            let _ = thread.join();
        }
    }
}

/// Converts the index of an earlier release, until that is done or the store closes.
#[expect(clippy::disallowed_methods, reason = "a simulation does not run this thread")]
fn convert_index(engine: &Engine) {
    tracing::info!("adding metadata to the index of an earlier version, in the background");
    let mut conversion = Conversion::default();
    loop {
        let started = Instant::now();
        match engine.convert_step(&mut conversion) {
            Ok(Step::Idle) => return tracing::info!("index conversion finished"),
            Ok(Step::Worked | Step::Stalled) => {}
            Err(error) => return tracing::debug!(%error, "index conversion will resume at the next start"),
        }
        engine.pause(CONVERSION_PAUSE_MIN.max(started.elapsed() * CONVERSION_PAUSE_FACTOR));
    }
}

impl Drop for DiskRows {
    fn drop(&mut self) {
        self.engine.abandon();
        self.join();
    }
}

impl Rows for DiskRows {
    fn write_admission(&self) -> WriteAdmission {
        self.engine.admission()
    }

    fn fault(&self) -> Option<StorageFault> {
        self.engine.fault()
    }

    fn format(&self) -> u32 {
        self.format.get()
    }

    fn enter_format(&self, format: u32) -> Result<(), RowsError> {
        if self.format.get() >= format {
            return Ok(());
        }
        let dir_format = self.format.clone();
        cold::run_task(move || dir_format.raise(format))
    }

    fn run_blocking(&self, job: Box<dyn FnOnce() + Send>) -> Boxed<'_, ()> {
        Box::pin(async move {
            if self.reads.run(job).await.is_err() {
                self.engine.fail("a read of the row store panicked; this is a bug");
            }
        })
    }

    fn get(&self, key: &[u8]) -> Result<Versioned<Option<Bytes>>, RowsError> {
        self.engine.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<(Bytes, Bytes)>>, RowsError> {
        self.engine.scan(from, to, limit)
    }

    fn keys(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<Bytes>>, RowsError> {
        self.engine.keys(from, to, limit)
    }

    fn ready(&self) -> Boxed<'_, Result<(), RowsError>> {
        Box::pin(self.engine.ready())
    }

    fn apply_within(&self, batch: Batch, class: SpaceClass) -> Result<Position, RowsError> {
        self.engine.apply_within(batch, class)
    }

    fn apply_deferred(&self, batch: Batch, class: SpaceClass) -> Result<Position, RowsError> {
        self.engine.apply_deferred(batch, class)
    }

    fn starts(&self) -> u64 {
        self.engine.starts
    }

    fn durable_so_far(&self) -> Position {
        self.engine.durable_so_far()
    }

    fn check(&self) -> Result<(), RowsError> {
        self.engine.check()
    }

    fn verify(&self, pass: &mut Verification) -> Result<Option<u64>, RowsError> {
        blocking::run(|| self.engine.verify(pass))
    }

    fn is_compaction_due(&self) -> bool {
        self.engine.is_compaction_due()
    }

    fn compact<'a>(&'a self, pass: &'a mut Compaction) -> Boxed<'a, Result<Option<u64>, RowsError>> {
        Box::pin(async move {
            let read = blocking::run(|| self.engine.compact_step(pass))?;
            self.engine.await_compaction_step(pass).await?;
            Ok(read)
        })
    }

    fn durable(&self, position: Position) -> Boxed<'_, Result<(), RowsError>> {
        Box::pin(self.engine.durable(position))
    }
}
