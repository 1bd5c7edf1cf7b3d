//! The row store on real files: an [`Engine`] with one thread for each of its three workers (the writer, the indexer
//! and the cleaner).

mod sled_index;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{Builder, JoinHandle};

use bytes::Bytes;

use trellis_env::{Boxed, Random};

use crate::data_dir::{self, DataFolder, OpenError, format_of};
use crate::engine::{Engine, OpenReport, RowsConfig};
use crate::fault::StorageFault;
use crate::files::{Files, RealFiles};
use crate::rows::{Batch, Position, Rows, RowsError, SpaceClass, Verification, Versioned, WriteAdmission};
use crate::write_progress::WriteProgress;

const ROWS_DIR: &str = "rows";

/// The row store in a data directory.
///
/// Dropping it without [`DiskRows::close`] is equivalent to a crash: durable rows are kept, and the next start replays
/// the log from the last checkpoint of the index.
pub struct DiskRows {
    engine: Arc<Engine>,
    /// The data directory, and its format.
    dir: PathBuf,
    format: Mutex<u32>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl DiskRows {
    /// Opens the store, and recovers from a crash or power failure if necessary. Fails if the store is damaged.
    pub fn open(
        dir: &DataFolder,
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
            dir: dir.path().to_owned(),
            format: Mutex::new(format_of(dir.path()).map_err(OpenError::io(dir.path()))?),
            threads: Mutex::new(Vec::new()),
        };
        store.start_threads(&rows)?;
        Ok((store, report))
    }

    fn start_threads(&self, dir: &Path) -> Result<(), OpenError> {
        self.start("rows-write", dir, Engine::run_writer)?;
        self.start("rows-index", dir, Engine::run_indexer)?;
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
        self.threads.lock().unwrap_or_else(PoisonError::into_inner).push(thread);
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

    #[doc(hidden)]
    pub fn taking(&self) -> WriteAdmission {
        self.write_admission()
    }

    /// The free space that a write of this kind requires.
    pub fn least_free_bytes(&self, class: SpaceClass) -> u64 {
        self.engine.least_free_bytes(class)
    }

    /// The progress of commits. One that waits for free space or for a writable disk does not count as pending.
    pub fn write_progress(&self) -> WriteProgress {
        WriteProgress {
            finished: self.engine.durable_so_far().0,
            is_pending: self.engine.is_commit_pending(),
        }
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
        Err(OpenError::io(dir)(std::io::Error::new(
            std::io::ErrorKind::StorageFull,
            message,
        )))
    }

    /// The bytes of garbage in the log.
    pub fn wasted_bytes(&self) -> u64 {
        self.engine.wasted_bytes()
    }

    fn join(&self) {
        let threads = std::mem::take(&mut *self.threads.lock().unwrap_or_else(PoisonError::into_inner));
        for thread in threads {
            // The thread caught its own panic.
            let _ = thread.join();
        }
    }
}

impl Drop for DiskRows {
    fn drop(&mut self) {
        self.engine.abandon();
        self.join();
    }
}

impl Rows for DiskRows {
    fn taking(&self) -> WriteAdmission {
        self.engine.admission()
    }

    fn fault(&self) -> Option<StorageFault> {
        self.engine.fault()
    }

    fn format(&self) -> u32 {
        *self.format.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn enter_format(&self, format: u32) -> Result<(), RowsError> {
        let mut current = self.format.lock().unwrap_or_else(PoisonError::into_inner);
        if *current < format {
            data_dir::enter_format(&self.dir, format).map_err(|error| {
                let dir = self.dir.display();
                RowsError::Closed(format!("cannot record the new format of {dir}: {error}"))
            })?;
            tracing::info!(
                format,
                "data directory upgraded to a new format; older versions can no longer read it"
            );
            *current = format;
        }
        Ok(())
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

    fn apply(&self, batch: Batch) -> Result<Position, RowsError> {
        self.engine.apply(batch)
    }

    fn apply_within(&self, batch: Batch, class: SpaceClass) -> Result<Position, RowsError> {
        self.engine.apply_within(batch, class)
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
        self.engine.verify(pass)
    }

    fn durable(&self, position: Position) -> Boxed<'_, Result<(), RowsError>> {
        Box::pin(self.engine.durable(position))
    }
}
