//! A complete compaction, after which no file holds anything of the rows that were removed or replaced before it.
//!
//! It removes every log segment that existed at its start, has the indexer write a checkpoint, and merges all runs of
//! the index, which hold keys and small values. The caller performs each step, and so decides the pace.
//!
//! The steps are those of the [cleaner](super::clean), under its lock and with its conditions for removing a segment.
//! A crash therefore leaves only states that the cleaner can leave too, and a compaction can be abandoned at any step.
//!
//! No write depends on a complete compaction, so it is more cautious than the cleaner. It starts no segment whose copies
//! would use the reserve, and it keeps a segment with a row that cannot be read, which may be the only copy.

use std::mem;

use trellis_env::tags::table::{BLOCK_REFERENCES, EVENTS, HEADS, INLINE_BODIES, ITEM_VALUES, ITEMS};

use super::clean::Cleaning;
use super::corrupt::UnreadableRows;
use super::reclaim::START_MARGIN_STEPS;
use super::{Engine, Position, RowsError, SpaceClass};
use crate::index::FullMerge;
use crate::log::reserve_step;
use crate::rows::{Batch, Change};

/// The tables whose rows hold the names or the content of objects and K2V items.
const CLIENT_TABLES: [u8; 6] = [HEADS, INLINE_BODIES, ITEMS, ITEM_VALUES, BLOCK_REFERENCES, EVENTS];

/// The progress of one pass of [`Rows::compact`](crate::rows::Rows::compact).
pub struct Compaction {
    /// The last log segment to remove. The first steps lower it to the newest one.
    pub last_segment: u64,
    /// The bytes of the log that remain to be read.
    pub remaining_bytes: u64,
    stage: Stage,
    /// The next step waits until this position is indexed.
    awaited: Position,
    /// The pass erases all rows that were removed up to this position.
    covered: Position,
}

enum Stage {
    Start,
    /// The batches that were applied before the start may still be on their way to the log.
    Flush,
    Log(Cleaning),
    Checkpoint,
    Merge(FullMerge),
}

impl Compaction {
    /// The `last_segment` of a new pass.
    pub const ENTIRE_LOG: u64 = u64::MAX;

    /// A new pass, or the rest of an earlier one that had this `last_segment`.
    pub fn through(last_segment: u64) -> Self {
        Compaction {
            last_segment,
            remaining_bytes: 0,
            stage: Stage::Start,
            awaited: Position::default(),
            covered: Position::default(),
        }
    }
}

/// Whether the batch removes a row with a name or content that a client has stored.
pub(super) fn removes_client_data(batch: &Batch) -> bool {
    let mut removals = batch.iter().filter(|(_, change)| *change == Change::Remove);
    removals.any(|(key, _)| key.first().is_some_and(|table| CLIENT_TABLES.contains(table)))
}

impl Engine {
    /// Whether the files may hold client data that has been removed.
    pub(crate) fn is_compaction_due(&self) -> bool {
        let table = self.table.lock();
        table.last_removal > table.erased_until
    }

    /// Performs a bounded amount of the pass, without waiting for the workers. Returns the bytes of the log that it
    /// read, or `None` when the pass is complete.
    pub(crate) fn compact_step(&self, pass: &mut Compaction) -> Result<Option<u64>, RowsError> {
        let mut cleaner = self.cleaning.lock();
        if self.open_table()?.is_stalled {
            return Err(self.full_error(SpaceClass::New));
        }
        if self.indexed() < pass.awaited {
            return Ok(Some(0));
        }
        self.require_spare_bytes(0)?;
        let remaining_before = pass.remaining_bytes;
        // After an error, the pass starts over with the segments that remain.
        pass.stage = match mem::replace(&mut pass.stage, Stage::Start) {
            Stage::Start => {
                pass.awaited = self.barrier();
                Stage::Flush
            }
            Stage::Flush => {
                let newest = self.log.segments().last().map_or(0, |newest| newest.header.segment);
                if pass.last_segment >= newest {
                    pass.last_segment = newest;
                    pass.covered = pass.awaited;
                }
                Stage::Log(Cleaning::Idle)
            }
            Stage::Log(own) => self.compact_log(pass, own, &mut cleaner)?,
            Stage::Checkpoint => {
                // The indexer postpones a checkpoint for which it has no space.
                let checkpoint = self.index.last_checkpoint();
                if checkpoint.is_none_or(|checkpoint| checkpoint.position < pass.awaited.0) {
                    return Err(self.full_error(SpaceClass::New));
                }
                Stage::Merge(FullMerge::Due)
            }
            Stage::Merge(FullMerge::Finished) => {
                let mut table = self.table.lock();
                table.erased_until = table.erased_until.max(pass.covered);
                return Ok(None);
            }
            Stage::Merge(merge) => {
                let next = self.with_index(|index| index.full_merge_step(merge))?;
                Stage::Merge(next.ok_or_else(|| self.full_error(SpaceClass::New))?)
            }
        };
        Ok(Some(remaining_before.saturating_sub(pass.remaining_bytes)))
    }

    /// Waits until the next step of the pass can proceed. It does not return while the writer is stalled.
    pub(crate) async fn await_compaction_step(&self, pass: &Compaction) -> Result<(), RowsError> {
        loop {
            // Register before the check, so that no notification is missed.
            let has_indexed = self.memory_freed.notified();
            if self.open_table()?.dirty.indexed() >= pass.awaited {
                return Ok(());
            }
            has_indexed.await;
        }
    }

    /// Performs one step on the oldest segment. `own` is the progress of this pass on it, and `cleaner` that of the
    /// cleaner.
    fn compact_log(
        &self,
        pass: &mut Compaction,
        mut own: Cleaning,
        cleaner: &mut Cleaning,
    ) -> Result<Stage, RowsError> {
        let segments = self.log.segments();
        let oldest = segments.first().expect("the log has a segment");
        if oldest.header.segment > pass.last_segment {
            pass.remaining_bytes = 0;
            pass.awaited = self.queue_empty_batch(true)?;
            return Ok(Stage::Checkpoint);
        }
        // The cleaner may have removed the segment since the last step.
        if own.segment().is_some_and(|segment| segment.header.segment != oldest.header.segment) {
            own = Cleaning::Idle;
        }
        // A segment that the cleaner has started is finished in its state, so that it is not removed twice.
        let cleaning = if cleaner.segment().is_some() { cleaner } else { &mut own };
        if cleaning.segment().is_none() {
            let margin = START_MARGIN_STEPS * reserve_step(self.config.log_segment_bytes());
            self.require_spare_bytes(oldest.live() + margin)?;
            let Some(second) = segments.get(1) else {
                self.tail.lock().end_segment(oldest.header.segment);
                pass.awaited = self.queue_empty_batch(false)?;
                return Ok(Stage::Log(Cleaning::Idle));
            };
            *cleaning = Cleaning::start(oldest, second, UnreadableRows::Keep);
        } else if self.indexed() >= cleaning.awaited() {
            // The step has nothing to wait for, so only the disk can keep it from advancing.
            *cleaning = self.advance(cleaning.clone())?.ok_or_else(|| self.full_error(SpaceClass::New))?;
        }
        let remaining = segments.iter().filter(|segment| segment.header.segment <= pass.last_segment);
        let remaining_bytes: u64 = remaining.map(|segment| segment.used()).sum();
        pass.remaining_bytes = remaining_bytes.saturating_sub(cleaning.offset().unwrap_or(oldest.used()));
        pass.awaited = cleaning.awaited();
        Ok(Stage::Log(own))
    }

    /// Fails unless new data would still be accepted after `bytes` have been written.
    fn require_spare_bytes(&self, bytes: u64) -> Result<(), RowsError> {
        let needed = self.config.min_free_bytes.saturating_add(bytes);
        if self.free_bytes()? >= needed {
            return Ok(());
        }
        Err(RowsError::Full { directory: self.dir.display().to_string(), min_free_bytes: needed })
    }

    /// Makes the writer and the indexer run, even if no client writes.
    fn queue_empty_batch(&self, needs_checkpoint: bool) -> Result<Position, RowsError> {
        let mut table = self.open_table()?;
        let position = table.dirty.copy(Batch::new());
        if needs_checkpoint {
            table.checkpoint_due = Some(position);
        }
        self.to_write.notify_one();
        Ok(position)
    }
}
