//! What is left of the steps of a disk when the power goes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use fastrand::Rng;

use super::files::Node;
use crate::files::parent;

const SECTOR_BYTES: usize = 512;

/// What of the unsynced is lost when the power goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    /// Nothing: the kernel had written everything by itself.
    Nothing,
    Everything,
    /// The data; names are there. New files are empty.
    Data,
    /// The names; new files are missing, removed ones back.
    Names,
    /// The newest writes of each file.
    Suffix,
    /// The newest writes of each file, and of the newest that was made some sectors.
    Torn,
    /// Each sector and each name by the toss of a coin.
    Scattered,
}

pub(crate) const LOSSES: [Loss; 7] = [
    Loss::Nothing,
    Loss::Everything,
    Loss::Data,
    Loss::Names,
    Loss::Suffix,
    Loss::Torn,
    Loss::Scattered,
];

#[derive(Debug, Clone)]
pub(crate) enum Step {
    Name(Name),
    Write { file: usize, offset: usize, data: Bytes },
    Resize { file: usize, bytes: usize },
    Sync { file: usize },
    FailedSync { file: usize },
    SyncFolder(PathBuf),
    FailedSyncFolder(PathBuf),
}

impl Step {
    /// Whether it says no more than that earlier changes are on disk.
    pub(super) fn is_success(&self) -> bool {
        matches!(self, Self::Sync { .. } | Self::SyncFolder(_))
    }

    /// What is left behind when this fails.
    pub fn failed(self) -> Option<Self> {
        match self {
            Self::Sync { file } => Some(Self::FailedSync { file }),
            Self::SyncFolder(folder) => Some(Self::FailedSyncFolder(folder)),
            Self::Name(_)
            | Self::Write { .. }
            | Self::Resize { .. }
            | Self::FailedSync { .. }
            | Self::FailedSyncFolder(_) => None,
        }
    }

    /// The file whose content or length it changes.
    pub fn written(&self) -> Option<usize> {
        match self {
            Self::Write { file, .. } | Self::Resize { file, .. } => Some(*file),
            Self::Name(_)
            | Self::Sync { .. }
            | Self::FailedSync { .. }
            | Self::SyncFolder(_)
            | Self::FailedSyncFolder(_) => None,
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) enum Name {
    Made(PathBuf, Node),
    Moved(PathBuf, PathBuf, Node),
    Gone(PathBuf),
}

impl Name {
    /// Whether the folder has another name in it since, or another content under it.
    fn is_in(&self, folder: &Path) -> bool {
        match self {
            Self::Made(path, _) | Self::Moved(_, path, _) | Self::Gone(path) => parent(path) == folder,
        }
    }

    /// Whether a sync of this folder brings it to the disk. A move is one change of both folders: with a journal, neither is
    /// written without the other.
    fn is_synced_with(&self, folder: &Path) -> bool {
        self.is_in(folder) || matches!(self, Self::Moved(from, _, _) if parent(from) == folder)
    }
}

/// The steps whose effect is found after a power cut, writes and names each in their order.
pub(crate) fn keeps(steps: &[Step], loss: Loss, random: &mut Rng) -> Vec<Step> {
    let synced = fate(steps).synced;
    let mut kept = Vec::new();
    let mut cut_files = BTreeSet::new();
    for (index, step) in steps.iter().enumerate() {
        if synced.contains(&index) {
            kept.push(step.clone());
            continue;
        }
        match step {
            Step::Name(_) => match loss {
                Loss::Nothing | Loss::Data | Loss::Suffix | Loss::Torn => kept.push(step.clone()),
                Loss::Everything | Loss::Names => {}
                Loss::Scattered => kept.extend(random.bool().then(|| step.clone())),
            },
            Step::Write { file, .. } | Step::Resize { file, .. } => match loss {
                Loss::Nothing | Loss::Names => kept.push(step.clone()),
                Loss::Everything | Loss::Data => {}
                Loss::Suffix | Loss::Torn => {
                    if cut_files.contains(file) {
                    } else if random.bool() {
                        kept.push(step.clone());
                    } else {
                        cut_files.insert(*file);
                        kept.extend(
                            (loss == Loss::Torn)
                                .then(|| sectors(step, random))
                                .into_iter()
                                .flatten(),
                        );
                    }
                }
                Loss::Scattered => kept.extend(sectors(step, random)),
            },
            Step::Sync { .. } | Step::FailedSync { .. } | Step::SyncFolder(_) | Step::FailedSyncFolder(_) => {}
        }
    }
    kept
}

/// What became of steps for certain; of all others, anything may be on the disk.
#[derive(Default)]
pub(super) struct Fate {
    /// They are on the disk.
    pub synced: BTreeSet<usize>,
    /// They count as written, and no later sync writes them.
    pub failed: BTreeSet<usize>,
}

/// How far syncs brought the steps.
///
/// How a file system goes on with a file whose writes failed is its own affair, so nothing that is written to such a file
/// later is certain either. A folder is written whole, but only if it changed.
pub(super) fn fate(steps: &[Step]) -> Fate {
    let (mut fate, mut failed_files) = (Fate::default(), BTreeSet::new());
    let mut unsynced: Vec<usize> = Vec::new();
    let is_written = |at: usize, file: usize| steps[at].written() == Some(file);
    let is_in = |at: usize, folder: &Path| matches!(&steps[at], Step::Name(name) if name.is_in(folder));
    for (index, step) in steps.iter().enumerate() {
        match step {
            Step::Name(_) | Step::Resize { .. } | Step::Write { .. } => unsynced.push(index),
            Step::Sync { file } | Step::FailedSync { file } => {
                if matches!(step, Step::FailedSync { .. }) {
                    failed_files.insert(*file);
                }
                let written = unsynced.extract_if(.., |at| is_written(*at, *file));
                match failed_files.contains(file) {
                    true => fate.failed.extend(written),
                    false => fate.synced.extend(written),
                }
            }
            Step::SyncFolder(folder) => {
                if unsynced.iter().any(|at| is_in(*at, folder)) {
                    fate.synced.extend(fate.failed.extract_if(.., |at| is_in(*at, folder)));
                }
                let with = |at: &mut usize| matches!(&steps[*at], Step::Name(name) if name.is_synced_with(folder));
                fate.synced.extend(unsynced.extract_if(.., with));
            }
            Step::FailedSyncFolder(folder) => fate.failed.extend(unsynced.extract_if(.., |at| is_in(*at, folder))),
        }
    }
    fate
}

/// Some sectors of a write; a resize happens or not.
fn sectors(step: &Step, random: &mut Rng) -> Vec<Step> {
    let Step::Write { file, offset, data } = step else {
        return if random.bool() { vec![step.clone()] } else { Vec::new() };
    };
    let mut kept = Vec::new();
    let mut at = 0;
    while at < data.len() {
        let end = data
            .len()
            .min((offset + at + 1).next_multiple_of(SECTOR_BYTES) - offset);
        if random.bool() {
            kept.push(Step::Write {
                file: *file,
                offset: offset + at,
                data: data.slice(at..end),
            });
        }
        at = end;
    }
    kept
}
