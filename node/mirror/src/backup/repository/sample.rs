//! Selects the files that a check reads.

use std::collections::BTreeSet;

use super::format::Usages;
use super::inventory::Inventory;
use super::names::FileId;
use super::{Damage, Repository};

/// The number of consecutive runs whose checks together read all files, unless they are limited.
const CYCLE_RUNS: u32 = 30;

/// The files that a check reads.
#[derive(Clone, Copy)]
pub(super) enum Sample {
    /// All segments, all retired packs, and this percentage of the other packs, at random.
    Random(u8),
    /// The packs and segments that are due at the next run, and the newest snapshot's segments. If they or the `earlier`
    /// checks put that snapshot in doubt, also the rest of it.
    Due { max_bytes: u64, earlier: Damage },
}

impl Repository {
    /// Removes the packs that are not to be read. Retired packs remain, so that known corruption is reported again.
    pub(super) fn keep_random(&self, usages: &mut Usages, inventory: &Inventory, percent: u8) {
        let packs = usages.iter().filter(|(file, usage)| usage.is_pack && !inventory.is_retired(**file));
        let mut packs: Vec<FileId> = packs.map(|(file, _)| *file).collect();
        packs.sort_by_cached_key(|_| self.env().random_u64());
        for pack in packs.iter().skip((packs.len() * usize::from(percent)).div_ceil(100)) {
            usages.remove(pack);
        }
    }

    /// Removes files until the others fit into a limit. The choice is random, so that later runs read other files.
    pub(super) fn keep_within(&self, usages: &mut Usages, inventory: &Inventory, mut max_bytes: u64) {
        let mut files = Vec::from_iter(sizes(usages, inventory));
        files.sort_by_cached_key(|_| self.env().random_u64());
        for (file, size) in files {
            match max_bytes.checked_sub(size) {
                Some(rest) => max_bytes = rest,
                None => drop(usages.remove(&file)),
            }
        }
    }
}

/// The files that exist, in order, with their sizes.
fn sizes(usages: &Usages, inventory: &Inventory) -> impl Iterator<Item = (FileId, u64)> {
    usages.iter().filter_map(|(file, usage)| Some((*file, inventory.size(usage.area(), *file)?)))
}

/// The files that the run with this sequence number reads first, and a note if the limit has excluded any.
pub(super) fn due_files(
    usages: &Usages,
    newest: &Usages,
    inventory: &Inventory,
    sequence: u32,
    max_bytes: u64,
) -> (BTreeSet<FileId>, Option<String>) {
    let (due, note) = select_due(sizes(usages, inventory), sequence, max_bytes);
    let mut due = BTreeSet::from_iter(due);
    let due_sizes = sizes(usages, inventory).filter(|(file, _)| due.contains(file));
    let mut rest = max_bytes - due_sizes.map(|(_, size)| size).sum::<u64>();
    // A segment is small, and its loss costs a range of keys, so the newest ones get the rest of the limit.
    for (file, size) in sizes(usages, inventory) {
        if newest.get(&file).is_some_and(|usage| !usage.is_pack) && size <= rest && due.insert(file) {
            rest -= size;
        }
    }
    (due, note)
}

/// Selects, in order, the files that the run with this sequence number reads. `files` are in order, and have their sizes.
/// Returns a note if the limit has excluded any.
///
/// A file's turn depends only on its name, so other files that come and go do not delay it. Files that exceed the limit
/// together are divided into batches, and each cycle reads the next batch.
fn select_due(
    files: impl Iterator<Item = (FileId, u64)>,
    sequence: u32,
    max_bytes: u64,
) -> (Vec<FileId>, Option<String>) {
    // The first file of a run is due at the next run.
    let turn = |file: FileId| (file.run.sequence % CYCLE_RUNS + file.number % CYCLE_RUNS + 1) % CYCLE_RUNS;
    let mut batches = vec![Vec::new()];
    let mut batch_bytes = 0;
    let mut has_oversized = false;
    for (file, size) in files.filter(|(file, _)| turn(*file) == sequence % CYCLE_RUNS) {
        if size > max_bytes {
            has_oversized = true;
            continue;
        }
        if size > max_bytes - batch_bytes {
            batches.push(Vec::new());
            batch_bytes = 0;
        }
        batches.last_mut().expect("there is a batch").push(file);
        batch_bytes += size;
    }
    let count = batches.len();
    let note = if has_oversized {
        Some("the check skips the files that are larger than --check-limit".to_owned())
    } else {
        let runs = count * CYCLE_RUNS as usize;
        (count > 1)
            .then(|| format!("the check needs about {runs} runs to read all data, unless you raise --check-limit"))
    };
    (batches.swap_remove((sequence / CYCLE_RUNS) as usize % count), note)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::RunId;

    #[test]
    fn consecutive_runs_read_each_file_once_within_the_limit() {
        let file = |index: u32| FileId { run: RunId { sequence: index / 60, nonce: 0 }, number: index % 60 };
        let files = Vec::from_iter((0..180).map(file));
        for (max_bytes, runs, count) in [(u64::MAX, 30, 6), (25, 90, 2)] {
            let mut read = Vec::new();
            for sequence in 17..17 + runs {
                let (due, note) = select_due(files.iter().map(|file| (*file, 10)), sequence, max_bytes);
                assert_eq!(due.len(), count);
                assert_eq!(note.is_some_and(|note| note.contains("90 runs")), runs == 90);
                read.extend(due);
            }
            read.sort();
            assert_eq!(read, files);
        }
        let (due, note) = select_due(files.iter().map(|file| (*file, 10)), 1, 9);
        assert!(due.is_empty() && note.is_some());
    }
}
