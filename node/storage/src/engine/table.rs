//! The state that callers and the [engine's workers](super) share, and their synchronisation.
//!
//! A caller waits for memory and then for durability, the writer waits for batches, and the indexer waits for durable
//! groups. To avoid lost wake-ups, each either checks its condition and sleeps under the table's lock, or registers for
//! a notification before it checks.

use std::collections::VecDeque;
use std::fmt::Display;
use std::sync::Arc;

use trellis_env::blocking;

use super::compact::removes_client_data;
use super::gather::Gather;
use super::{AppendedRow, Engine, Position, RowsError, SpaceClass, WriteAdmission};
use crate::cold;
use crate::dirty::{Dirty, content_bytes};
use crate::fault::StorageFault;
use crate::rows::{Batch, SHUTTING_DOWN};
use crate::sync::MutexGuard;

/// The maximum bytes of keys and values in a batch.
pub const BATCH_MAX_BYTES: usize = 8 << 20;
/// `ready` waits while unindexed batches hold more bytes of keys and values than this.
const UNINDEXED_MAX_BYTES: usize = 32 << 20;
/// `apply` blocks above this limit, which bounds the memory of callers that did not await `ready`.
const UNINDEXED_HARD_MAX_BYTES: usize = 2 * UNINDEXED_MAX_BYTES;

/// Whether one step of a worker (the writer, the indexer or the cleaner) found something to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Worked,
    Idle,
    /// There is work, but it must wait until the disk accepts writes.
    Stalled,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum State {
    Open,
    /// New batches are rejected, and applied ones are still written.
    Closing,
    /// The store has stopped, for this reason.
    Closed(Arc<str>),
}

/// The mutable state of the engine, which one lock protects.
pub(super) struct Table {
    pub(crate) dirty: Dirty,
    pub(super) gather: Gather,
    /// Durable rows that are waiting to be added to the index.
    pub(crate) to_index: VecDeque<(Position, Vec<AppendedRow>)>,
    pub state: State,
    pub admission: WriteAdmission,
    /// Whether a group is waiting for the disk to accept writes again.
    pub(super) is_stalled: bool,
    /// Why that group is waiting, unless the disk is full.
    pub(super) fault: Option<StorageFault>,
    /// The last segment of the latest [pass](super::reclaim) on a full disk, or zero.
    pub(super) pass_end: u64,
    /// The latest batch that may have removed client data.
    pub(super) last_removal: Position,
    /// A [complete compaction](super::compact) has erased the rows that were removed up to this position.
    pub(super) erased_until: Position,
    /// The position at which that compaction needs a checkpoint.
    pub(super) checkpoint_due: Option<Position>,
}

impl Engine {
    pub(crate) fn apply(&self, batch: Batch) -> Result<Position, RowsError> {
        self.apply_within(batch, SpaceClass::New)
    }

    pub(crate) fn apply_within(&self, batch: Batch, class: SpaceClass) -> Result<Position, RowsError> {
        self.enqueue(batch, class, Dirty::apply)
    }

    pub(crate) fn apply_deferred(&self, batch: Batch, class: SpaceClass) -> Result<Position, RowsError> {
        self.enqueue(batch, class, Dirty::defer)
    }

    fn enqueue(
        &self,
        batch: Batch,
        class: SpaceClass,
        add: fn(&mut Dirty, Batch) -> Position,
    ) -> Result<Position, RowsError> {
        cold::check()?;
        let bytes = checked_size(&batch)?;
        let is_removal = removes_client_data(&batch);
        let mut table = self.open_table()?;
        self.check_space(&mut table, class, bytes)?;
        while table.dirty.unindexed_bytes() > UNINDEXED_HARD_MAX_BYTES {
            table = blocking::run(|| self.capacity_changed.wait(table));
            table.check()?;
        }
        let was_due = table.dirty.is_due();
        let position = add(&mut table.dirty, batch);
        if is_removal {
            table.last_removal = position;
        }
        let should_wake_writer = table.dirty.is_due() && (!was_due || table.gather.is_enough(&table.dirty));
        drop(table);
        if should_wake_writer {
            self.to_write.notify_one();
        }
        Ok(position)
    }

    /// The position of the latest batch, which the writer will reach even if that batch was deferred.
    pub(super) fn barrier(&self) -> Position {
        let latest = self.table.lock().dirty.visible();
        self.make_due(latest);
        latest
    }

    /// Ends the deferral of all batches up to `position`.
    fn make_due(&self, position: Position) {
        let mut table = self.table.lock();
        let was_due = table.dirty.is_due();
        table.dirty.make_due(position);
        let should_wake_writer = !was_due && table.dirty.is_due();
        drop(table);
        if should_wake_writer {
            self.to_write.notify_one();
        }
    }

    /// Waits asynchronously until there is memory for more batches.
    pub(crate) async fn ready(&self) -> Result<(), RowsError> {
        loop {
            // Register before the check, so that no notification is missed.
            let memory_freed = self.memory_freed.notified();
            if self.open_table()?.dirty.unindexed_bytes() <= UNINDEXED_MAX_BYTES {
                return Ok(());
            }
            memory_freed.await;
        }
    }

    pub(crate) fn durable_so_far(&self) -> Position {
        self.progress.durable_so_far()
    }

    /// Waits until everything up to `position` is on disk.
    pub(crate) async fn durable(&self, position: Position) -> Result<(), RowsError> {
        // Most reads return the default position, and need not take the lock.
        if position != Position::default() {
            self.make_due(position);
        }
        self.progress.wait(position).await
    }

    /// Waits until the store has failed or was abandoned.
    pub(crate) async fn failure(&self) -> RowsError {
        self.progress.wait_closed().await
    }

    /// Closes the store permanently, and returns the error that all requests now receive.
    pub(crate) fn fail(&self, reason: impl Display) -> RowsError {
        let reason: Arc<str> = format!("{}: {reason}", self.dir.display()).into();
        let mut table = self.table.lock();
        if let State::Closed(first_reason) = &table.state {
            return RowsError::Closed(first_reason.to_string());
        }
        tracing::error!(why = %reason, "the row store failed");
        self.set_closed(&mut table, reason.clone());
        RowsError::Closed(reason.to_string())
    }

    /// Stops the store as a crash would: changes that are not durable are lost.
    pub(crate) fn abandon(&self) {
        self.set_closed(&mut self.table.lock(), SHUTTING_DOWN.into());
    }

    /// Rejects new batches from now on. Applied batches are still written and indexed.
    pub(crate) fn begin_close(&self) {
        let mut table = self.table.lock();
        if table.state == State::Open {
            table.state = State::Closing;
        }
        drop(table);
        self.wake_all();
    }

    fn set_closed(&self, table: &mut Table, reason: Arc<str>) {
        if !matches!(table.state, State::Closed(_)) {
            table.state = State::Closed(reason.clone());
            self.progress.record_closed(reason);
        }
        self.wake_all();
    }

    fn wake_all(&self) {
        for condvar in [&self.to_write, &self.to_index, &self.to_clean, &self.capacity_changed] {
            condvar.notify_all();
        }
        self.memory_freed.notify_waiters();
    }

    /// Locks the table. Fails unless the store is open.
    pub(super) fn open_table(&self) -> Result<MutexGuard<'_, Table>, RowsError> {
        let table = self.table.lock();
        table.check()?;
        Ok(table)
    }
}

/// The size of a batch. Rejects those over [`BATCH_MAX_BYTES`].
fn checked_size(batch: &Batch) -> Result<usize, RowsError> {
    match content_bytes(batch) {
        bytes if bytes > BATCH_MAX_BYTES => Err(RowsError::TooLarge { bytes, limit: BATCH_MAX_BYTES }),
        bytes => Ok(bytes),
    }
}

impl Table {
    fn check(&self) -> Result<(), RowsError> {
        match &self.state {
            State::Open => Ok(()),
            State::Closing => Err(RowsError::Closed(SHUTTING_DOWN.into())),
            State::Closed(reason) => Err(RowsError::Closed(reason.to_string())),
        }
    }
}
