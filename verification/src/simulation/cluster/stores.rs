//! Opens the stores of a simulated node, behind the [check of its removals](crate::simulation::removals).

use std::sync::Arc;
use std::time::Duration;

use trellis_env::Env;
use trellis_storage::{BlockName, Blocks, Flush, MemoryBlocks, MemoryRows, OpenError, OpenReport, Rows};

use super::SimulatedCluster;
use crate::simulation::backup::Backup;
use crate::simulation::removals::{Removals, WatchedBlocks, WatchedRows};

/// The shortest time that a flush takes.
pub(super) const FLUSH_MIN: Duration = Duration::from_micros(100);
/// The minimum duration of a block write.
pub(super) const BLOCK_WRITE_TIME: Duration = Duration::from_millis(2);

impl SimulatedCluster {
    pub(crate) fn removals(&self) -> &Removals {
        &self.removals
    }

    /// Flips a bit of a copy or a fragment. Returns whether the node has that file.
    pub(crate) fn corrupt_block(&self, index: usize, file: BlockName) -> bool {
        self.removals.record_damaged_file(file);
        self.block_disk(index).corrupt(file)
    }

    pub(super) fn open_rows(&self, index: usize, env: &Env) -> (Arc<dyn Rows>, OpenReport) {
        let (rows, open_report) = self.open_unwatched_rows(index, env);
        self.removals.attach(index, &self.slots[index].machine());
        let rows = Arc::new(WatchedRows { rows, node: self.id(index), removals: self.removals.clone() });
        (self.sabotage.wrap_rows(rows, env, self.sabotage_one_in), open_report)
    }

    pub(super) fn open_blocks(&self, index: usize, env: &Env) -> Arc<dyn Blocks> {
        Arc::new(WatchedBlocks {
            blocks: MemoryBlocks::open(&self.block_disk(index), env.clone(), BLOCK_WRITE_TIME),
            node: self.id(index),
            removals: self.removals.clone(),
        })
    }

    /// Opens a node's row store. If that fails because the disk is corrupt or full, repairs the disk and retries. If
    /// files are damaged permanently, replaces the machine instead.
    fn open_unwatched_rows(&self, index: usize, env: &Env) -> (MemoryRows, OpenReport) {
        let disk = &self.row_disk(index);
        // Opening a simulated disk copies all of its rows in one scan, which would start over after every miss.
        disk.set_cold_cache(None);
        let flush = Flush::After { least: FLUSH_MIN, most: FLUSH_MIN + self.simulation.draw_duration(self.flush_max) };
        let (rows, open_report) = MemoryRows::open(disk, env.clone(), flush).unwrap_or_else(|error| {
            self.counters.count(match error {
                OpenError::Damaged { .. } => "a node did not start on a damaged log",
                OpenError::Io { .. } => "a node did not start on a full disk",
                OpenError::Locked { .. }
                | OpenError::Newer { .. }
                | OpenError::Older { .. }
                | OpenError::BlockDirectory(_) => "a node did not start",
            });
            if self.has_decaying_files(index) && matches!(error, OpenError::Damaged { .. }) {
                self.install_new_machine(index);
            }
            disk.restore_flipped_bits();
            disk.set_full(false);
            MemoryRows::open(&self.row_disk(index), env.clone(), flush).expect("the disk has been repaired")
        });
        // Clear any corruption that did not prevent the store from opening.
        disk.restore_flipped_bits();
        // The backup is kept, because another crash can lose a restored record before it is synced.
        let is_restored = |backup: &Backup| backup.restore_layouts(&rows);
        if self.slots[index].backup().as_ref().is_some_and(is_restored) {
            self.counters.count("a corrupt layout record was restored");
        }
        self.free_space_for_first_start(index, &rows);
        self.cool_disk(index, env);
        (rows, open_report)
    }
}
