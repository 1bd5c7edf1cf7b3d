//! Rows on disk, the real thing: an [`Engine`] with a thread for each of its three steps.

mod sled_index;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{Builder, JoinHandle};

use bytes::Bytes;
use trellis_env::{Boxed, Random};

use crate::engine::{Engine, Opened, RowsConfig};
use crate::fault::StorageFault;
use crate::files::{Files, RealFiles};
use crate::folder::{self, DataFolder, OpenError, format_of};
use crate::rows::{Batch, Position, Room, Rows, RowsError, Taking, Verification, Versioned};

const ROWS_FOLDER: &str = "rows";

/// The row store in a data folder.
///
/// Dropped without [`DiskRows::close`] it stops as a crash would: what is durable is found again, and the next start
/// reads the log from the last checkpoint of the index on.
pub struct DiskRows {
    engine: Arc<Engine>,
    /// The data folder, and the format that it has.
    folder: PathBuf,
    format: Mutex<u32>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl DiskRows {
    /// Opens the store, which survives crashes and power cuts; refuses a damaged one.
    pub fn open(folder: &DataFolder, config: RowsConfig, random: Arc<dyn Random>) -> Result<(Self, Opened), OpenError> {
        let rows = folder.path().join(ROWS_FOLDER);
        RealFiles.create_folder(&rows).map_err(OpenError::io(&rows))?;
        RealFiles.sync_folder(folder.path()).map_err(OpenError::io(&rows))?;
        sled_index::convert(&rows, &config)?;
        let (engine, opened) = Engine::open(Arc::new(RealFiles), &rows, config, random)?;
        let store = Self {
            engine: Arc::new(engine),
            folder: folder.path().to_owned(),
            format: Mutex::new(format_of(folder.path()).map_err(OpenError::io(folder.path()))?),
            threads: Mutex::new(Vec::new()),
        };
        store.start_threads(&rows)?;
        Ok((store, opened))
    }

    fn start_threads(&self, folder: &Path) -> Result<(), OpenError> {
        self.start("rows-write", folder, Engine::keep_writing)?;
        self.start("rows-settle", folder, Engine::keep_settling)?;
        self.start("rows-clean", folder, Engine::keep_cleaning)
    }

    fn start(&self, name: &str, folder: &Path, work: impl Fn(&Engine) + Send + 'static) -> Result<(), OpenError> {
        let engine = self.engine.clone();
        let thread = Builder::new().name(name.to_owned()).spawn(move || {
            // Without the thread nobody would ever be answered; so its end by a panic is the end of the store.
            if catch_unwind(AssertUnwindSafe(|| work(&engine))).is_err() {
                engine.fail("a thread of the row store panicked; this is a bug");
            }
        });
        let thread = thread.map_err(OpenError::io(folder))?;
        self.threads.lock().unwrap_or_else(PoisonError::into_inner).push(thread);
        Ok(())
    }

    /// Finishes what was applied, refuses the rest, and puts everything away so that the next start is quick. Blocks.
    pub fn close(&self) -> Result<(), RowsError> {
        self.engine.begin_close();
        self.join();
        self.engine.finish_close()
    }

    /// Waits until the store has failed, and returns the reason. It then rejects every request until it is opened again.
    pub async fn failure(&self) -> RowsError {
        self.engine.failure().await
    }

    /// What it takes just now, for those who look after the disk.
    pub fn taking(&self) -> Taking {
        self.engine.taking()
    }

    /// The free space that a write of this kind requires.
    pub fn least_free_bytes(&self, room: Room) -> u64 {
        self.engine.least_free_bytes(room)
    }

    /// Bytes of its log that nothing needs any more.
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
    fn taking(&self) -> Taking {
        self.engine.taking()
    }

    fn fault(&self) -> Option<StorageFault> {
        self.engine.fault()
    }

    fn format(&self) -> u32 {
        *self.format.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn enter_format(&self, format: u32) -> Result<(), RowsError> {
        let mut now = self.format.lock().unwrap_or_else(PoisonError::into_inner);
        if *now < format {
            folder::enter_format(&self.folder, format).map_err(|error| {
                let folder = self.folder.display();
                RowsError::Closed(format!("cannot record the new format of {folder}: {error}"))
            })?;
            tracing::info!(
                format,
                "data directory upgraded to a new format; older versions can no longer read it"
            );
            *now = format;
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

    fn apply_within(&self, batch: Batch, room: Room) -> Result<Position, RowsError> {
        self.engine.apply_within(batch, room)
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
