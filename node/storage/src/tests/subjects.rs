//! A common interface to the row stores under test.

use std::path::Path;
use std::sync::Arc;

use tempfile::TempDir;

use super::{SeededRandom, block_on, env};
use crate::engine::Engine;
use crate::memory::SimDisk;
use crate::{Batch, DataDirectory, DiskRows, Flush, MemoryDisk, MemoryRows, OpenError, OpenReport, Rows, RowsConfig};

/// A row store that can be crashed.
pub(super) trait StoreUnderTest {
    fn rows(&self) -> &dyn Rows;
    /// Makes everything applied durable.
    fn flush(&self);
    /// Crashes and restarts the store. Changes that are not durable may be lost.
    fn crash(&mut self) -> OpenReport;
    /// Shuts the store down cleanly and restarts it.
    fn restart(&mut self) -> OpenReport;
    /// Whether nothing becomes durable unless `flush` is called.
    fn flushes_manually(&self) -> bool;
}

/// The real engine on a simulated disk.
pub(super) struct InMemory {
    disk: MemoryDisk,
    rows: MemoryRows,
    random: SeededRandom,
}

impl InMemory {
    pub(crate) fn new(seed: u64) -> Self {
        let disk = MemoryDisk::with_config(small_config());
        let (rows, _) = MemoryRows::open(&disk, env(), Flush::ByHand).unwrap();
        Self { disk, rows, random: SeededRandom::new(seed) }
    }

    fn open(&mut self) -> OpenReport {
        let (rows, report) = MemoryRows::open(&self.disk, env(), Flush::ByHand).unwrap();
        self.rows = rows;
        report
    }
}

impl StoreUnderTest for InMemory {
    fn rows(&self) -> &dyn Rows {
        &self.rows
    }

    fn flush(&self) {
        self.rows.flush();
    }

    fn crash(&mut self) -> OpenReport {
        self.disk.cut_power(self.random.next());
        self.open()
    }

    fn restart(&mut self) -> OpenReport {
        self.rows.close().unwrap();
        self.open()
    }

    fn flushes_manually(&self) -> bool {
        true
    }
}

/// The real store with its threads and files.
pub(super) struct OnDisk {
    pub(crate) home: TempDir,
    pub(crate) open: Option<(DataDirectory, DiskRows)>,
    pub(crate) config: RowsConfig,
}

/// Limits that are small enough for segments to be started and cleaned frequently.
pub(crate) fn small_config() -> RowsConfig {
    RowsConfig {
        min_free_bytes: 0,
        reserve_bytes: 0,
        segment_bytes: 4096,
        compaction_min_garbage_bytes: 8192,
        cache_bytes: 4096,
    }
}

impl OnDisk {
    pub(crate) fn new(config: RowsConfig) -> Self {
        let mut subject = Self { home: tempfile::tempdir().unwrap(), open: None, config };
        subject.start().unwrap();
        subject
    }

    pub(crate) fn path(&self) -> &Path {
        self.home.path()
    }

    pub(crate) fn store(&self) -> &DiskRows {
        &self.open.as_ref().unwrap().1
    }

    /// Stops the store as a crash would.
    pub(crate) fn kill(&mut self) {
        self.open = None;
    }

    pub(crate) fn start(&mut self) -> Result<OpenReport, OpenError> {
        let dir = DataDirectory::open(self.home.path())?;
        let (rows, report) = DiskRows::open(&dir, self.config.clone(), Arc::new(SeededRandom::new(3)))?;
        self.open = Some((dir, rows));
        Ok(report)
    }
}

impl StoreUnderTest for OnDisk {
    fn rows(&self) -> &dyn Rows {
        self.store()
    }

    fn flush(&self) {
        let position = self.store().apply(Batch::new()).unwrap();
        block_on(self.store().durable(position)).unwrap();
    }

    fn crash(&mut self) -> OpenReport {
        self.kill();
        self.start().unwrap()
    }

    fn restart(&mut self) -> OpenReport {
        self.store().close().unwrap();
        self.kill();
        self.start().unwrap()
    }

    fn flushes_manually(&self) -> bool {
        false
    }
}

pub(super) fn open_engine(disk: &SimDisk, config: RowsConfig) -> Result<(Engine, OpenReport), OpenError> {
    let random = Arc::new(SeededRandom::new(5));
    Engine::open(Arc::new(disk.clone()), Path::new("/"), config, random)
}
