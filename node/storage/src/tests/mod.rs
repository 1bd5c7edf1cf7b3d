//! The conformance tests for row and block stores, and tests of power failures, corrupt files and full disks.

mod block_dir;
mod block_groups;
mod blocks;
mod checkpoints;
mod claims;
mod cold;
mod compaction;
mod conformance;
mod conversion;
mod damage;
mod direct;
mod disk_rows;
mod disk_writer;
mod disks;
mod failed_sync;
mod faulty;
mod index;
mod inode_order;
mod leftovers;
mod misplaced;
mod power_cut;
mod present;
mod pressure;
mod reclaim;
mod residency;
mod subjects;
mod temporary_faults;
mod workload;
mod zeros;
mod zfs;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;

use trellis_env::{Boxed, Clock, Env, Random, Spawn};

use super::{Batch, Change};

/// A SplitMix64 generator, which gives the same sequence for a seed on every platform.
#[derive(Debug)]
struct SeededRandom(AtomicU64);

impl SeededRandom {
    fn new(seed: u64) -> Self {
        Self(AtomicU64::new(seed))
    }

    fn next(&self) -> u64 {
        let mut z = self.0.fetch_add(0x9E37_79B9_7F4A_7C15, Ordering::Relaxed).wrapping_add(0x9E37_79B9_7F4A_7C15);
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    fn below(&self, limit: usize) -> usize {
        usize::try_from(self.next() % limit as u64).unwrap()
    }
}

impl Random for SeededRandom {
    fn fill(&self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&self.next().to_le_bytes()[..chunk.len()]);
        }
    }
}

/// Tokio's clock and tasks.
struct TokioRuntime;

impl Clock for TokioRuntime {
    fn wall_us(&self) -> u64 {
        0
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }

    fn sleep(&self, duration: Duration) -> Boxed<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }
}

impl Spawn for TokioRuntime {
    fn spawn(&self, _: &'static str, task: Boxed<'static, ()>) {
        tokio::runtime::Handle::current().spawn(task);
    }
}

fn env() -> Env {
    Env { clock: Arc::new(TokioRuntime), random: Arc::new(SeededRandom::new(1)), spawner: Arc::new(TokioRuntime) }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
        // Box the future, so that the runtime is not compiled again for each future type.
        .block_on(Box::pin(future) as Pin<Box<dyn Future<Output = T> + '_>>)
}

fn put(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> (Bytes, Change) {
    (Bytes::copy_from_slice(key.as_ref()), Change::Put(Bytes::copy_from_slice(value.as_ref())))
}

fn remove(key: impl AsRef<[u8]>) -> (Bytes, Change) {
    (Bytes::copy_from_slice(key.as_ref()), Change::Remove)
}

/// Applies a batch to a reference map.
fn apply_to(rows: &mut std::collections::BTreeMap<Bytes, Bytes>, batch: &Batch) {
    for (key, change) in batch {
        match change {
            Change::Put(value) => rows.insert(key.clone(), value.clone()),
            Change::Remove => rows.remove(key),
        };
    }
}
