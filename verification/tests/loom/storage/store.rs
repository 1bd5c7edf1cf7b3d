//! Helpers for running the node's row store on an in-memory disk.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use loom::thread::JoinHandle;

use super::disk::Disk;
use super::engine::{Engine, RowsConfig, Step};
use super::rows::{Batch, Change, Position, Rows, RowsError, SpaceClass, Versioned};
use crate::env::{Boxed, Frozen};
use crate::spawn;

/// Opens the store on `disk`. One long value fills a segment, and the log is cleaned once a few such values are
/// garbage.
pub(crate) fn open(disk: &Disk) -> Arc<Engine> {
    let config = RowsConfig {
        min_free_bytes: 0,
        reserve_bytes: 0,
        segment_bytes: 400,
        compaction_min_garbage_bytes: 1500,
        cache_bytes: 0,
    };
    let files = Arc::new(disk.clone());
    let (engine, _) = Engine::open(files, Path::new("/"), config, Arc::new(Frozen)).unwrap();
    Arc::new(engine)
}

/// Runs `work` on the store in a new thread.
pub(crate) fn run(engine: &Arc<Engine>, work: impl Fn(&Engine) + Send + 'static) -> JoinHandle<()> {
    let engine = engine.clone();
    spawn(move || work(&engine))
}

/// Performs all pending background work.
pub(crate) fn finish(engine: &Engine) {
    while [engine.write_step(), engine.index_step(), engine.clean_step()].contains(&Step::Worked) {}
}

pub(crate) fn put(key: &'static str, value: &'static [u8]) -> (Bytes, Change) {
    (Bytes::from_static(key.as_bytes()), Change::Put(Bytes::from_static(value)))
}

pub(crate) fn remove(key: &'static str) -> (Bytes, Change) {
    (Bytes::from_static(key.as_bytes()), Change::Remove)
}

/// A batch with one change.
pub(crate) fn single(change: (Bytes, Change)) -> Batch {
    vec![change]
}

/// The current value of a row, whether or not it is durable.
pub(crate) fn get(engine: &Engine, key: &str) -> Option<Bytes> {
    engine.get(key.as_bytes()).unwrap().value
}

/// Adapts an [`Engine`] to the [`Rows`] trait.
pub(crate) struct Store(pub(crate) Arc<Engine>);

impl Rows for Store {
    fn get(&self, key: &[u8]) -> Result<Versioned<Option<Bytes>>, RowsError> {
        self.0.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<(Bytes, Bytes)>>, RowsError> {
        self.0.scan(from, to, limit)
    }

    fn apply_within(&self, batch: Batch, _: SpaceClass) -> Result<Position, RowsError> {
        self.0.apply(batch)
    }

    fn durable(&self, position: Position) -> Boxed<'_, Result<(), RowsError>> {
        Box::pin(self.0.durable(position))
    }
}
