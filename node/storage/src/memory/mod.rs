//! Rows in memory: the twin that the simulation runs on.
//!
//! It is the real store, from the table of dirty rows to the bytes of the commit log, on a disk in memory. What
//! [`crate::DiskRows`] has threads for are tasks of the environment here, which take virtual time drawn from its
//! randomness, or nothing happens but when the test says so. A [`MemoryDisk`] is what outlives a crash, with all that a
//! power cut may leave of a write; opening it again is the restart.

pub mod blocks;

mod damage;
mod disk;
mod files;
mod power_loss;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;
use trellis_env::{Boxed, Env};

use crate::engine::{Opened, Step};
use crate::folder::OpenError;
use crate::rows::{Batch, Position, Room, Rows, RowsError, Taking, Verification, Versioned};
pub use damage::{FileDamage, StoreFile};
pub use disk::MemoryDisk;
use disk::Process;
#[cfg(test)]
pub(crate) use {
    files::SimDisk,
    power_loss::{LOSSES, Loss},
};

/// How often a full disk is looked at by those who wait for room.
const LOOK_AGAIN: Duration = Duration::from_millis(200);

/// When batches become durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flush {
    /// In a flush that begins when there is something and takes a time between these.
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
    env: Env,
    process: Arc<Process>,
    to_write: Notify,
    to_settle: Notify,
    to_clean: Notify,
}

/// How long each step takes.
#[derive(Clone, Copy)]
struct Pace {
    least: Duration,
    most: Duration,
}

impl MemoryRows {
    /// Starts a store on what `disk` holds; ends the one that used it before, as a crash would.
    pub fn open(disk: &MemoryDisk, env: Env, flush: Flush) -> Result<(Self, Opened), OpenError> {
        let (process, opened) = disk.open(env.random.clone())?;
        let store = Arc::new(Store {
            disk: disk.clone(),
            env,
            process,
            to_write: Notify::new(),
            to_settle: Notify::new(),
            to_clean: Notify::new(),
        });
        if let Flush::After { least, most } = flush {
            let (pace, spawner) = (Pace { least, most }, &store.env.spawner);
            spawner.spawn("rows-write", Box::pin(store.clone().write(pace)));
            spawner.spawn("rows-settle", Box::pin(store.clone().settle(pace)));
            spawner.spawn("rows-clean", Box::pin(store.clone().clean(pace)));
        }
        Ok((Self(store), opened))
    }

    /// Makes everything applied durable now, and does all else that there is to do.
    pub fn flush(&self) {
        let Store { disk, process, .. } = &*self.0;
        let engine = &process.engine;
        let write = || {
            process.begin_write();
            disk.end_write(process)
        };
        while [write(), engine.settle_step(), engine.clean_step()].contains(&Step::Worked) {}
    }

    /// Makes everything durable and refuses the rest, as an orderly stop does.
    pub fn close(&self) -> Result<(), RowsError> {
        self.flush();
        self.0.process.engine.begin_close();
        self.0.process.engine.finish_close()
    }
}

impl Store {
    /// One group after the other. What comes while one is written waits for the next.
    async fn write(self: Arc<Self>, pace: Pace) {
        loop {
            self.to_write.notified().await;
            while self.process.begin_write() {
                self.env.clock.sleep(self.between(pace)).await;
                if self.disk.end_write(&self.process) == Step::Stalled {
                    self.env.clock.sleep(LOOK_AGAIN).await;
                }
                self.to_settle.notify_one();
            }
        }
    }

    async fn settle(self: Arc<Self>, pace: Pace) {
        loop {
            self.to_settle.notified().await;
            self.env.clock.sleep(self.between(pace)).await;
            while self.process.engine.settle_step() == Step::Worked {
                self.to_clean.notify_one();
            }
        }
    }

    async fn clean(self: Arc<Self>, pace: Pace) {
        loop {
            self.to_clean.notified().await;
            while self.process.engine.clean_step() == Step::Worked {
                self.to_write.notify_one();
                self.env.clock.sleep(self.between(pace)).await;
            }
        }
    }

    fn between(&self, Pace { least, most }: Pace) -> Duration {
        let width = u64::try_from(most.saturating_sub(least).as_nanos()).unwrap_or(u64::MAX - 1);
        least + Duration::from_nanos(self.env.random_u64() % (width + 1))
    }
}

impl Rows for MemoryRows {
    fn get(&self, key: &[u8]) -> Result<Versioned<Option<Bytes>>, RowsError> {
        self.0.process.engine.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<(Bytes, Bytes)>>, RowsError> {
        self.0.process.engine.scan(from, to, limit)
    }

    fn ready(&self) -> Boxed<'_, Result<(), RowsError>> {
        Box::pin(self.0.process.engine.ready())
    }

    fn apply(&self, batch: Batch) -> Result<Position, RowsError> {
        self.apply_within(batch, Room::New)
    }

    fn apply_within(&self, batch: Batch, room: Room) -> Result<Position, RowsError> {
        let position = self.0.process.engine.apply_within(batch, room)?;
        self.0.to_write.notify_one();
        Ok(position)
    }

    fn starts(&self) -> u64 {
        self.0.process.engine.starts
    }

    fn durable_so_far(&self) -> Position {
        self.0.process.engine.durable_so_far()
    }

    fn taking(&self) -> Taking {
        self.0.process.engine.taking()
    }

    fn verify(&self, pass: &mut Verification) -> Result<Option<u64>, RowsError> {
        let read = self.0.process.engine.verify(pass);
        self.0.to_write.notify_one();
        read
    }

    fn format(&self) -> u32 {
        self.0.disk.format()
    }

    fn enter_format(&self, format: u32) -> Result<(), RowsError> {
        self.0.disk.set_format(self.format().max(format));
        Ok(())
    }

    fn durable(&self, position: Position) -> Boxed<'_, Result<(), RowsError>> {
        Box::pin(self.0.process.engine.durable(position))
    }
}
