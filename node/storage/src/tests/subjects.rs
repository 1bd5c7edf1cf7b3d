//! The row stores under test, behind what a test can do to any of them.

use std::path::Path;
use std::sync::Arc;

use tempfile::TempDir;

use super::{Seeded, block_on, env};
use crate::engine::Engine;
use crate::memory::SimDisk;
use crate::{Batch, DataFolder, DiskRows, Flush, MemoryDisk, MemoryRows, OpenError, Opened, Rows, RowsConfig};

/// A row store that can be crashed.
pub(super) trait Subject {
    fn rows(&self) -> &dyn Rows;
    /// Makes everything applied durable.
    fn flush(&self);
    /// Crashes and starts it again; what is not durable may be lost.
    fn crash(&mut self) -> Opened;
    /// Stops it in order and starts it again.
    fn restart(&mut self) -> Opened;
    /// Whether nothing becomes durable unless `flush` is called.
    fn flushes_by_hand(&self) -> bool;
}

/// The twin in memory: the real engine on a simulated disk.
pub(super) struct Twin {
    disk: MemoryDisk,
    rows: MemoryRows,
    random: Seeded,
}

impl Twin {
    pub(crate) fn new(seed: u64) -> Self {
        let disk = MemoryDisk::with(small());
        let (rows, _) = MemoryRows::open(&disk, env(), Flush::ByHand).unwrap();
        Self {
            disk,
            rows,
            random: Seeded::new(seed),
        }
    }

    fn open(&mut self) -> Opened {
        let (rows, opened) = MemoryRows::open(&self.disk, env(), Flush::ByHand).unwrap();
        self.rows = rows;
        opened
    }
}

impl Subject for Twin {
    fn rows(&self) -> &dyn Rows {
        &self.rows
    }

    fn flush(&self) {
        self.rows.flush();
    }

    fn crash(&mut self) -> Opened {
        self.disk.cut_power(self.random.next());
        self.open()
    }

    fn restart(&mut self) -> Opened {
        self.rows.close().unwrap();
        self.open()
    }

    fn flushes_by_hand(&self) -> bool {
        true
    }
}

/// The real store with its threads and files.
pub(super) struct OnDisk {
    pub(crate) home: TempDir,
    pub(crate) open: Option<(DataFolder, DiskRows)>,
    pub(crate) config: RowsConfig,
}

/// Small enough that segments change and are cleaned all the time.
pub(crate) fn small() -> RowsConfig {
    RowsConfig {
        min_free_bytes: 0,
        reserve_bytes: 0,
        segment_bytes: 4096,
        waste_bytes: 8192,
        cache_bytes: 4096,
    }
}

impl OnDisk {
    pub(crate) fn new(config: RowsConfig) -> Self {
        let mut subject = Self {
            home: tempfile::tempdir().unwrap(),
            open: None,
            config,
        };
        subject.start().unwrap();
        subject
    }

    pub(crate) fn path(&self) -> &Path {
        self.home.path()
    }

    pub(crate) fn store(&self) -> &DiskRows {
        &self.open.as_ref().unwrap().1
    }

    /// Stops it as a crash would.
    pub(crate) fn kill(&mut self) {
        self.open = None;
    }

    pub(crate) fn start(&mut self) -> Result<Opened, OpenError> {
        let folder = DataFolder::open(self.home.path())?;
        let (rows, opened) = DiskRows::open(&folder, self.config.clone(), Arc::new(Seeded::new(3)))?;
        self.open = Some((folder, rows));
        Ok(opened)
    }
}

impl Subject for OnDisk {
    fn rows(&self) -> &dyn Rows {
        self.store()
    }

    fn flush(&self) {
        let position = self.store().apply(Batch::new()).unwrap();
        block_on(self.store().durable(position)).unwrap();
    }

    fn crash(&mut self) -> Opened {
        self.kill();
        self.start().unwrap()
    }

    fn restart(&mut self) -> Opened {
        self.store().close().unwrap();
        self.kill();
        self.start().unwrap()
    }

    fn flushes_by_hand(&self) -> bool {
        false
    }
}

pub(super) fn open_engine(disk: &SimDisk, config: RowsConfig) -> Result<(Engine, Opened), OpenError> {
    let random = Arc::new(Seeded::new(5));
    Engine::open(Arc::new(disk.clone()), Path::new("/"), config, random)
}
