//! How the row store behaves on a full or nearly full disk.
//!
//! Below `min_free_bytes`, new data is rejected. Each other [`SpaceClass`] may use a part of the reserve. Free space
//! is checked after every commit, and before every batch while it is low. This leaves space for the writes in flight
//! and for the cleaner.
//!
//! If another process uses that space too, the writer *stalls*: it requeues the failed group, and rewrites it from the
//! start when space is available. The group was neither synced nor acknowledged, so this is equivalent to a slow write.
//! Reads continue, unless their result depends on that group. The writer also stalls while the file system is
//! read-only, or while no file descriptor is free for a new segment.
//!
//! The *writer* and the *cleaner* are the workers that the [parent module](super) describes.

use std::time::Duration;

use super::{Engine, RowsError, SpaceClass, State, Table, WriteAdmission};
use crate::fault::StorageFault;

/// The interval at which a stalled writer retries.
const STALL_RETRY_INTERVAL: Duration = Duration::from_millis(200);

impl Engine {
    /// Which writes the store currently accepts.
    pub(crate) fn admission(&self) -> WriteAdmission {
        let mut table = self.table.lock();
        // If the free space cannot be determined, keep the restriction.
        if table.admission != WriteAdmission::Everything
            && let Ok(free) = self.free_bytes()
        {
            self.update_admission(&mut table, free);
        }
        table.admission
    }

    /// Whether a batch is waiting for the disk, other than for free space or for the end of a fault.
    pub(crate) fn is_commit_pending(&self) -> bool {
        let table = self.table.lock();
        table.state == State::Open && !table.is_stalled && table.dirty.due() > self.durable_so_far()
    }

    /// Why commits are stalled, unless the disk is full.
    pub(crate) fn fault(&self) -> Option<StorageFault> {
        self.table.lock().fault
    }

    /// Records and logs the start or the end of a fault.
    pub(super) fn record_fault(&self, table: &mut Table, fault: Option<StorageFault>) {
        if std::mem::replace(&mut table.fault, fault) == fault {
            return;
        }
        let dir = self.dir.display();
        match fault {
            Some(cause) => {
                tracing::error!(directory = %dir, %cause, "commits are stalled: writes are rejected, but reads continue")
            }
            None if table.is_stalled => {
                tracing::error!(directory = %dir, "commits remain stalled because the disk is full")
            }
            None => tracing::info!(directory = %dir, "commits have resumed"),
        }
    }

    /// The free space that a write of this kind requires.
    pub(crate) fn least_free_bytes(&self, class: SpaceClass) -> u64 {
        self.config.least_free_bytes(class)
    }

    /// Rejects a batch of this size if the disk has too little free space for its kind.
    pub(super) fn check_space(&self, table: &mut Table, class: SpaceClass, bytes: usize) -> Result<(), RowsError> {
        if table.admission == WriteAdmission::Everything {
            return Ok(());
        }
        let free = self.free_bytes()?;
        self.update_admission(table, free);
        // Neither concurrent batches nor one large batch may extend from their part of the reserve into the next one,
        // which deletions depend on.
        let pending = match class {
            SpaceClass::New | SpaceClass::Upkeep => 0,
            SpaceClass::WriteBack | SpaceClass::Migration | SpaceClass::Deletion => {
                (table.dirty.unindexed_bytes() + bytes) as u64
            }
        };
        if table.is_stalled || free.saturating_sub(pending) < self.config.least_free_bytes(class) {
            Err(self.full_error(class))
        } else {
            Ok(())
        }
    }

    /// Updates which writes are accepted, given the free space, and logs any change.
    pub(super) fn update_admission(&self, table: &mut Table, free: u64) {
        let required = |class| self.config.least_free_bytes(class);
        let admission = if table.is_stalled || free < required(SpaceClass::Upkeep) {
            WriteAdmission::Nothing
        } else if free < required(SpaceClass::New) {
            WriteAdmission::Upkeep
        } else {
            WriteAdmission::Everything
        };
        if std::mem::replace(&mut table.admission, admission) == admission || table.fault.is_some() {
            return;
        }
        let dir = self.dir.display();
        let min_free_bytes = self.config.min_free_bytes;
        match admission {
            WriteAdmission::Everything => tracing::info!(directory = %dir, free, "the disk has free space again"),
            WriteAdmission::Upkeep => tracing::warn!(
                directory = %dir, free, min_free_bytes,
                "the disk is nearly full: new data is rejected, but reads and deletes continue; free some space"
            ),
            WriteAdmission::Nothing => tracing::error!(
                directory = %dir, free, min_free_bytes,
                "the disk is full, including its reserve: all writes are rejected, but reads continue; free some space"
            ),
        }
    }

    pub(crate) fn free_bytes(&self) -> Result<u64, RowsError> {
        let free = self.log.files.free_bytes(&self.dir);
        free.map_err(|error| RowsError::Closed(format!("{}: {error}", self.dir.display())))
    }

    pub(super) fn full_error(&self, class: SpaceClass) -> RowsError {
        RowsError::Full {
            directory: self.dir.display().to_string(),
            min_free_bytes: self.config.least_free_bytes(class),
        }
    }

    /// Waits for the retry interval, or until the store closes.
    pub(super) fn await_space(&self) {
        let table = self.table.lock();
        if table.state == State::Open {
            drop(self.capacity_changed.wait_timeout(table, STALL_RETRY_INTERVAL));
        }
    }
}
