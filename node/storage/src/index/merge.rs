//! Merges runs, to limit their number and their garbage.
//!
//! A merge inserts a new run before its inputs, and moves their keys to it in ascending order, a few tables per step.
//! After each step, the manifest is written and exhausted tables are removed. A merge of any size therefore needs
//! little disk space, can yield to smaller merges, and resumes after a restart.
//!
//! A key that is overwritten often, such as the current row of a versioned key, has a stale slot in almost every run,
//! and a scan reads all of them. Runs are therefore also merged once scans have read as many stale slots as the merge
//! would copy. Each checkpoint resets that count, so that scans cause little extra merging while many writes arrive.
//!
//! The [parent module](super) defines runs, tables and the manifest. A [`Slot`] is an encoded entry or removal, and is
//! *stale* if a newer run has the same key.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::cursor::{MergingCursor, next_key};
use super::entry::Slot;
use super::manifest::table_numbers;
use super::run::{Run, RunWriter};
use super::table::Table;
use super::{Index, IndexError, unless_postponed};

/// A run is merged with all newer ones when their total size is this many times its own. A higher ratio means less
/// writing, but more runs to search.
const NEWER_RATIO: u64 = 3;
/// All runs are merged when more than one in this many slots is garbage.
const GARBAGE_RATIO: u64 = 3;
/// The maximum number of tables that a step writes, and of keys that it reads.
const STEP_TABLES: u64 = 4;
const STEP_KEYS: usize = 1 << 20;
/// The count of stale slots that scans have read is rounded down to a multiple of this number, so that scans rarely
/// wake the thread that merges.
const STALE_READS_STEP: u64 = 4096;

/// The runs that a step works on: the output, and the `inputs` runs after it.
#[derive(Clone, Copy)]
struct Merge {
    output: usize,
    inputs: usize,
    is_new: bool,
}

/// The progress of a merge of all runs. It leaves no stale slot and no removal of the runs that existed when it was due.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FullMerge {
    /// It starts once no other merge is in progress.
    Due,
    Started,
    Finished,
}

impl Index {
    /// Performs a bounded amount of merging, and returns whether there was any. Calls must not overlap.
    pub(crate) fn merge_step(&self) -> Result<bool, IndexError> {
        self.merge(false)
    }

    /// Like [`Self::merge_step`], for a merge of all runs. Returns `None` if the disk has no space for the step.
    pub(crate) fn full_merge_step(&self, progress: FullMerge) -> Result<Option<FullMerge>, IndexError> {
        let runs = self.layers().runs.clone();
        // The output of a full merge is the oldest run, which has nothing to override or remove.
        if runs.len() < 2 || (progress != FullMerge::Due && runs[0].inputs == 0) {
            return Ok(Some(FullMerge::Finished));
        }
        let starts_now = progress == FullMerge::Due && runs.iter().all(|run| run.inputs == 0);
        let next = if starts_now { FullMerge::Started } else { progress };
        Ok(self.merge(starts_now)?.then_some(next))
    }

    fn merge(&self, merges_all: bool) -> Result<bool, IndexError> {
        let runs = self.layers().runs.clone();
        if runs.len() < 2 {
            return Ok(false);
        }
        let free_bytes = self.dir.files.free_bytes(&self.dir.path)?;
        let spare_bytes = free_bytes.saturating_sub(self.sizes.least_free_bytes);
        // A merge in progress may use the reserved space, because it releases that space when it finishes.
        let has_space = |merge: &Merge| (spare_bytes > 0 || !merge.is_new) && free_bytes > 2 * self.sizes.table_bytes;
        let Some(merge) = self.choose_merge(&runs, spare_bytes, merges_all).filter(has_space) else {
            return Ok(false);
        };
        let tables = (spare_bytes / self.sizes.table_bytes / 4).clamp(1, STEP_TABLES);
        unless_postponed(self.step(&runs, merge, tables))
    }

    /// The number of slots that a merge may copy for the benefit of scans. When it changes, a merge may be due.
    pub(crate) fn merge_budget(&self) -> u64 {
        self.stale_reads.load(Ordering::Relaxed) / STALE_READS_STEP * STALE_READS_STEP
    }

    fn choose_merge(&self, runs: &[Run], spare_bytes: u64, merges_all: bool) -> Option<Merge> {
        let in_progress = runs.iter().rposition(|run| run.inputs > 0).map(|output| Merge {
            output,
            inputs: runs[output].inputs,
            is_new: false,
        });
        let mut oldest = None;
        let mut newer_bytes = 0;
        let mut slots = 0;
        let budget = self.merge_budget();
        for at in (in_progress.map_or(0, |in_progress| in_progress.output + in_progress.inputs + 1)..runs.len()).rev() {
            // Count each run as at least half a table, because a lookup in a tiny run costs as much as in a larger one.
            let bytes = runs[at].bytes().max(self.sizes.table_bytes / 2);
            slots += runs[at].slots();
            let helps_scans = at + 1 < runs.len() && slots <= budget;
            if (newer_bytes >= NEWER_RATIO * bytes || helps_scans) && spare_bytes > 0 {
                oldest = Some(at);
            }
            newer_bytes += bytes;
        }
        if in_progress.is_none() && (merges_all || self.is_wasteful(runs, spare_bytes)) {
            oldest = Some(0);
        }
        let new = oldest.map(|output| Merge { output, inputs: runs.len() - output, is_new: true });
        new.or(in_progress)
    }

    /// Whether garbage is a large fraction of the index or of the remaining space. Cleaning the log adds more garbage.
    fn is_wasteful(&self, runs: &[Run], spare_bytes: u64) -> bool {
        let sum = |measure: fn(&Arc<Table>) -> u64| runs.iter().flat_map(|run| &run.tables).map(measure).sum::<u64>();
        let garbage = sum(|table| table.summary.garbage);
        let slots = sum(|table| table.summary.slots);
        let garbage_bytes = sum(|table| table.bytes()) / slots.max(1) * garbage;
        garbage * GARBAGE_RATIO > slots || garbage_bytes > spare_bytes / 4
    }

    fn step(&self, runs: &[Run], merge: Merge, tables: u64) -> Result<(), IndexError> {
        let inputs = &runs[merge.output + usize::from(!merge.is_new)..][..merge.inputs];
        let mut writer = RunWriter::new(self);
        let next = self.copy(inputs, &mut writer, tables)?;
        let written = writer.finish()?;
        let checkpoint = self.manifest();
        // Checkpoints may have appended runs in the meantime.
        let mut runs = self.layers().runs.to_vec();
        let before = table_numbers(&runs);
        merge.advance(&mut runs, written, next);
        let remaining = table_numbers(&runs);
        let obsolete = &before - &remaining;
        assert!(obsolete.is_subset(&table_numbers(inputs)), "a merge drops only tables that it has read");
        // The new tables are durable before the manifest lists them, and the old ones are removed after it has stopped
        // listing them, so a crash leaves all tables of either manifest. Readers keep removed tables open.
        self.write_manifest(checkpoint.as_ref(), &runs)?;
        writer.keep();
        self.layers_mut().runs = runs.into();
        drop(checkpoint);
        for number in obsolete {
            self.dir.files.remove(&self.dir.table(number))?;
        }
        Ok(())
    }

    /// Writes the first keys of the inputs. Returns the first remaining key.
    fn copy(&self, inputs: &[Run], writer: &mut RunWriter<'_>, tables: u64) -> Result<Option<Vec<u8>>, IndexError> {
        let mut cursor = MergingCursor::new(None, inputs, &[])?;
        let mut merged = Vec::new();
        for _ in 0..STEP_KEYS {
            let Some((key, newest)) = cursor.current().filter(|_| writer.files_created() < tables) else {
                break;
            };
            let is_large = |table: &&Arc<Table>| table.bytes() >= self.sizes.table_bytes / 4;
            if let Some(table) = cursor.non_overlapping_table().filter(is_large).cloned() {
                cursor = MergingCursor::new(None, inputs, &next_key(&table.summary.last))?;
                writer.add_table(table)?;
                continue;
            }
            let shadows = cursor.shadows();
            if newest.is_live() || shadows {
                newest.0.clone_into(&mut merged);
                Slot::set_shadows(&mut merged, shadows);
                writer.add(key, Slot(&merged))?;
            }
            cursor.advance()?;
        }
        Ok(cursor.current().map(|(key, _)| key.to_vec()))
    }
}

impl Merge {
    /// Updates the runs after a step that moved all input keys before `next` to the tables `written`.
    fn advance(self, runs: &mut Vec<Run>, written: Vec<Arc<Table>>, next: Option<Vec<u8>>) {
        if self.is_new {
            runs.insert(self.output, Run::new(Vec::new(), self.inputs));
        }
        runs[self.output].tables.extend(written);
        let inputs = self.output + 1..=self.output + self.inputs;
        if let Some(next) = next {
            for input in &mut runs[inputs] {
                input.tables = input.tables_from(&next).to_vec();
                input.from.clone_from(&next);
            }
            return;
        }
        runs.drain(inputs);
        runs[self.output].inputs = 0;
        if runs[self.output].tables.is_empty() {
            runs.remove(self.output);
        }
    }
}
