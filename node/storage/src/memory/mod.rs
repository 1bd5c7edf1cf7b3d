//! An in-memory row store for the simulator.
//!
//! It runs the real engine, including the encoding of the commit log, on a simulated disk. The threads of
//! [`crate::DiskRows`] are replaced either by tasks that take random amounts of virtual time, or by explicit calls from
//! the test. A [`MemoryDisk`] survives a crash, including any partial writes, and opening it again simulates the
//! restart.

pub(crate) mod blocks;

mod cache;
mod damage;
mod disk;
mod files;
mod power_loss;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;

use trellis_env::{Boxed, Env};

use crate::cold;
use crate::data_dir::OpenError;
use crate::engine::{Compaction, OpenReport, Step};
use crate::fault::StorageFault;
use crate::rows::{Batch, Position, Rows, RowsError, SpaceClass, Verification, Versioned, WriteAdmission};
pub use cache::ColdCache;
use cache::PageCache;
pub use damage::{FileDamage, StoreFile};
pub use disk::MemoryDisk;
use disk::Process;
#[cfg(test)]
pub(crate) use {
    files::SimDisk,
    power_loss::{LOSSES, Loss},
};

/// The interval at which a stalled writer retries.
const STALL_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// When batches become durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flush {
    /// Automatically, in a flush that starts when there is data and takes a random time within these bounds.
    After {
        /// The shortest time.
        least: Duration,
        /// The longest time.
        most: Duration,
    },
    /// When [`MemoryRows::flush`] is called.
    ByHand,
}

/// The row store of one simulated process.
#[derive(Clone)]
pub struct MemoryRows(Arc<Store>);

struct Store {
    disk: MemoryDisk,
    cache: Arc<PageCache>,
    env: Env,
    process: Arc<Process>,
    to_write: Notify,
    to_index: Notify,
    to_clean: Notify,
}

/// The bounds on the duration of each step.
#[derive(Clone, Copy)]
struct Latency {
    min: Duration,
    max: Duration,
}

impl MemoryRows {
    /// Starts a store on `disk`. Any store that is still using it crashes first.
    pub fn open(disk: &MemoryDisk, env: Env, flush: Flush) -> Result<(Self, OpenReport), OpenError> {
        let (process, report) = disk.open(env.random.clone())?;
        let store = Arc::new(Store {
            disk: disk.clone(),
            cache: disk.cache(),
            env,
            process,
            to_write: Notify::new(),
            to_index: Notify::new(),
            to_clean: Notify::new(),
        });
        if let Flush::After { least, most } = flush {
            let latency = Latency { min: least, max: most };
            let spawner = &store.env.spawner;
            spawner.spawn("rows-write", Box::pin(store.clone().write(latency)));
            spawner.spawn("rows-index", Box::pin(store.clone().index(latency)));
            spawner.spawn("rows-clean", Box::pin(store.clone().clean(latency)));
        }
        Ok((Self(store), report))
    }

    /// Makes all applied batches durable, and finishes all background work.
    pub fn flush(&self) {
        let Store { disk, process, .. } = &*self.0;
        let engine = &process.engine;
        let write = || {
            process.start_write();
            disk.finish_write(process)
        };
        while [write(), engine.index_step(), engine.clean_step()].contains(&Step::Worked) {}
    }

    /// Shuts down cleanly: makes all applied batches durable, and rejects new ones.
    pub fn close(&self) -> Result<(), RowsError> {
        self.flush();
        self.0.process.engine.begin_close();
        self.0.process.engine.finish_close()
    }
}

impl Store {
    /// Writes one group at a time. Batches that arrive during a write join the next group.
    async fn write(self: Arc<Self>, latency: Latency) {
        loop {
            self.to_write.notified().await;
            while self.process.start_write() {
                self.env.clock.sleep(self.random_duration(latency)).await;
                if self.disk.finish_write(&self.process) == Step::Stalled {
                    self.env.clock.sleep(STALL_RETRY_INTERVAL).await;
                }
                self.to_index.notify_one();
            }
        }
    }

    async fn index(self: Arc<Self>, latency: Latency) {
        loop {
            self.to_index.notified().await;
            self.env.clock.sleep(self.random_duration(latency)).await;
            while self.process.engine.index_step() == Step::Worked {
                self.to_clean.notify_one();
            }
        }
    }

    async fn clean(self: Arc<Self>, latency: Latency) {
        loop {
            self.to_clean.notified().await;
            while self.process.engine.clean_step() == Step::Worked {
                self.to_write.notify_one();
                self.env.clock.sleep(self.random_duration(latency)).await;
            }
        }
    }

    fn random_duration(&self, Latency { min, max }: Latency) -> Duration {
        let width = u64::try_from(max.saturating_sub(min).as_nanos()).unwrap_or(u64::MAX - 1);
        min + Duration::from_nanos(self.env.random_u64() % (width + 1))
    }
}

impl Rows for MemoryRows {
    fn get(&self, key: &[u8]) -> Result<Versioned<Option<Bytes>>, RowsError> {
        self.0.cache.check_reader();
        self.0.process.engine.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<(Bytes, Bytes)>>, RowsError> {
        self.0.cache.check_reader();
        self.0.process.engine.scan(from, to, limit)
    }

    fn run_blocking(&self, job: Box<dyn FnOnce() + Send>) -> Boxed<'_, ()> {
        Box::pin(self.0.cache.run(&self.0.env, job))
    }

    fn ready(&self) -> Boxed<'_, Result<(), RowsError>> {
        Box::pin(self.0.process.engine.ready())
    }

    fn apply_within(&self, batch: Batch, class: SpaceClass) -> Result<Position, RowsError> {
        let position = self.0.process.engine.apply_within(batch, class)?;
        self.0.to_write.notify_one();
        Ok(position)
    }

    fn starts(&self) -> u64 {
        self.0.process.engine.starts
    }

    fn durable_so_far(&self) -> Position {
        self.0.process.engine.durable_so_far()
    }

    fn write_admission(&self) -> WriteAdmission {
        self.0.process.engine.admission()
    }

    fn fault(&self) -> Option<StorageFault> {
        self.0.process.engine.fault()
    }

    fn verify(&self, pass: &mut Verification) -> Result<Option<u64>, RowsError> {
        let read = self.0.process.engine.verify(pass);
        self.0.to_write.notify_one();
        read
    }

    fn is_compaction_due(&self) -> bool {
        self.0.process.engine.is_compaction_due()
    }

    fn compact<'a>(&'a self, pass: &'a mut Compaction) -> Boxed<'a, Result<Option<u64>, RowsError>> {
        let engine = &self.0.process.engine;
        Box::pin(async move {
            let read = engine.compact_step(pass);
            self.0.to_write.notify_one();
            let read = read?;
            engine.await_compaction_step(pass).await?;
            Ok(read)
        })
    }

    fn format(&self) -> u32 {
        self.0.disk.format()
    }

    fn enter_format(&self, format: u32) -> Result<(), RowsError> {
        if self.format() >= format {
            return Ok(());
        }
        let disk = self.0.disk.clone();
        let raise = move || {
            disk.set_format(disk.format().max(format));
            Ok(())
        };
        match self.0.cache.settings() {
            Some(_) => cold::run_task(raise),
            None => raise(),
        }
    }

    fn durable(&self, position: Position) -> Boxed<'_, Result<(), RowsError>> {
        Box::pin(self.0.process.engine.durable(position))
    }
}
