//! Determines which steps (recorded operations) of a [simulated disk](super::files) survive a power failure.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use fastrand::Rng;

use super::files::Node;
use crate::files::parent;

pub(super) const SECTOR_BYTES: usize = 512;

/// Which unsynced changes a power failure loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    /// None, because the kernel had already written them.
    Nothing,
    Everything,
    /// File contents, but not directory entries. New files are empty.
    Data,
    /// Directory entries. New files are missing, and removed files reappear.
    Names,
    /// The newest writes of each file.
    Suffix,
    /// The newest writes of each file, except for some sectors of the first lost write.
    Torn,
    /// Each sector and each directory entry, with a probability of one half.
    Scattered,
}

pub(crate) const LOSSES: [Loss; 7] =
    [Loss::Nothing, Loss::Everything, Loss::Data, Loss::Names, Loss::Suffix, Loss::Torn, Loss::Scattered];

#[derive(Debug, Clone)]
pub(crate) enum Step {
    Entry(EntryChange),
    Write { file: usize, offset: usize, data: Bytes },
    Resize { file: usize, bytes: usize },
    WriteBack { file: usize },
    Sync { file: usize },
    FailedSync { file: usize },
    SyncDir(PathBuf),
    FailedSyncDir(PathBuf),
}

impl Step {
    /// Whether the step is a successful sync.
    pub(super) fn is_successful_sync(&self) -> bool {
        matches!(self, Self::Sync { .. } | Self::SyncDir(_))
    }

    /// The step to record if this one fails.
    pub(super) fn into_failed(self) -> Option<Self> {
        match self {
            Self::WriteBack { file } | Self::Sync { file } => Some(Self::FailedSync { file }),
            Self::SyncDir(dir) => Some(Self::FailedSyncDir(dir)),
            Self::Entry(_)
            | Self::Write { .. }
            | Self::Resize { .. }
            | Self::FailedSync { .. }
            | Self::FailedSyncDir(_) => None,
        }
    }

    /// The offset and the data, if the step is a write.
    #[cfg(test)]
    pub(super) fn as_write(&self) -> Option<(usize, Bytes)> {
        let Self::Write { offset, data, .. } = self else {
            return None;
        };
        Some((*offset, data.clone()))
    }

    /// The file whose content or length it changes.
    pub(super) fn written_file(&self) -> Option<usize> {
        match self {
            Self::Write { file, .. } | Self::Resize { file, .. } => Some(*file),
            Self::Entry(_)
            | Self::WriteBack { .. }
            | Self::Sync { .. }
            | Self::FailedSync { .. }
            | Self::SyncDir(_)
            | Self::FailedSyncDir(_) => None,
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) enum EntryChange {
    Created(PathBuf, Node),
    Moved(PathBuf, PathBuf, Node),
    Removed(PathBuf),
}

impl EntryChange {
    /// Whether the change adds, replaces or removes an entry of the directory, other than as the source of a rename.
    fn is_in(&self, dir: &Path) -> bool {
        match self {
            Self::Created(path, _) | Self::Moved(_, path, _) | Self::Removed(path) => parent(path) == dir,
        }
    }

    /// Whether a sync of this directory makes the change durable. In a journalling file system, a rename changes both
    /// directories atomically.
    fn is_synced_with(&self, dir: &Path) -> bool {
        self.is_in(dir) || matches!(self, Self::Moved(from, _, _) if parent(from) == dir)
    }
}

/// The steps that survive a power failure, in their original order.
pub(crate) fn surviving_steps(steps: &[Step], loss: Loss, random: &mut Rng) -> Vec<Step> {
    let synced = sync_outcomes(steps).synced;
    let mut surviving = Vec::new();
    let mut cut_files = BTreeSet::new();
    for (index, step) in steps.iter().enumerate() {
        let with_its_data = || written_back_before(steps, index).into_iter().chain([step.clone()]);
        if synced.contains(&index) {
            surviving.extend(with_its_data());
            continue;
        }
        match step {
            Step::Entry(_) => match loss {
                Loss::Nothing | Loss::Data | Loss::Suffix | Loss::Torn => surviving.extend(with_its_data()),
                Loss::Everything | Loss::Names => {}
                Loss::Scattered => surviving.extend(random.bool().then(with_its_data).into_iter().flatten()),
            },
            Step::Write { file, .. } | Step::Resize { file, .. } => match loss {
                Loss::Nothing | Loss::Names => surviving.push(step.clone()),
                Loss::Everything | Loss::Data => {}
                Loss::Suffix | Loss::Torn => {
                    if cut_files.contains(file) {
                    } else if random.bool() {
                        surviving.push(step.clone());
                    } else {
                        cut_files.insert(*file);
                        surviving.extend((loss == Loss::Torn).then(|| sectors(step, random)).into_iter().flatten());
                    }
                }
                Loss::Scattered => surviving.extend(sectors(step, random)),
            },
            Step::WriteBack { .. } | Step::Sync { .. } | Step::FailedSync { .. } => {}
            Step::SyncDir(_) | Step::FailedSyncDir(_) => {}
        }
    }
    surviving
}

/// The writes that the step at `index` makes durable if it survives: a rename follows the data that was written back.
fn written_back_before(steps: &[Step], index: usize) -> Vec<Step> {
    let Step::Entry(EntryChange::Moved(_, _, Node::File(moved))) = &steps[index] else {
        return Vec::new();
    };
    let is_write_back = |step: &Step| matches!(step, Step::WriteBack { file } if file == moved);
    let end = steps[..index].iter().rposition(is_write_back).unwrap_or(0);
    steps[..end].iter().filter(|step| step.written_file() == Some(*moved)).cloned().collect()
}

/// The indices of the steps that a sync has covered. Any other step may or may not be on disk.
#[derive(Default)]
pub(super) struct SyncOutcomes {
    /// The durable steps.
    pub synced: BTreeSet<usize>,
    /// The steps whose sync failed, and which the kernel no longer considers dirty.
    pub failed: BTreeSet<usize>,
}

/// Determines which steps were covered by successful and by failed syncs.
///
/// File systems differ in how they treat a file after a failed sync, so no later write to that file is assumed to be
/// durable. A directory is written in full, but only if it has changed.
pub(super) fn sync_outcomes(steps: &[Step]) -> SyncOutcomes {
    let mut sync_outcomes = SyncOutcomes::default();
    let mut failed_files = BTreeSet::new();
    let mut unsynced: Vec<usize> = Vec::new();
    let is_written = |at: usize, file: usize| steps[at].written_file() == Some(file);
    let is_in = |at: usize, dir: &Path| matches!(&steps[at], Step::Entry(change) if change.is_in(dir));
    for (index, step) in steps.iter().enumerate() {
        match step {
            Step::Entry(_) | Step::Resize { .. } | Step::Write { .. } => unsynced.push(index),
            Step::WriteBack { .. } => {}
            Step::Sync { file } | Step::FailedSync { file } => {
                if matches!(step, Step::FailedSync { .. }) {
                    failed_files.insert(*file);
                }
                let written = unsynced.extract_if(.., |at| is_written(*at, *file));
                if failed_files.contains(file) {
                    sync_outcomes.failed.extend(written)
                } else {
                    sync_outcomes.synced.extend(written)
                }
            }
            Step::SyncDir(dir) => {
                if unsynced.iter().any(|at| is_in(*at, dir)) {
                    sync_outcomes.synced.extend(sync_outcomes.failed.extract_if(.., |at| is_in(*at, dir)));
                }
                let is_covered =
                    |at: &mut usize| matches!(&steps[*at], Step::Entry(change) if change.is_synced_with(dir));
                sync_outcomes.synced.extend(unsynced.extract_if(.., is_covered));
            }
            Step::FailedSyncDir(dir) => sync_outcomes.failed.extend(unsynced.extract_if(.., |at| is_in(*at, dir))),
        }
    }
    sync_outcomes
}

/// A random subset of the sectors of a write. A resize survives with a probability of one half.
fn sectors(step: &Step, random: &mut Rng) -> Vec<Step> {
    let Step::Write { file, offset, data } = step else {
        return if random.bool() { vec![step.clone()] } else { Vec::new() };
    };
    let mut surviving = Vec::new();
    let mut at = 0;
    while at < data.len() {
        let end = data.len().min((offset + at + 1).next_multiple_of(SECTOR_BYTES) - offset);
        if random.bool() {
            surviving.push(Step::Write { file: *file, offset: offset + at, data: data.slice(at..end) });
        }
        at = end;
    }
    surviving
}
