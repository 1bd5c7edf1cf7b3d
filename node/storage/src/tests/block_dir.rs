//! Tests of one block directory: power failures, failed writes, full disks and changes of compression.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::SeededRandom;
use super::blocks::block;
use crate::blocks::directory::BlockDir;
use crate::blocks::directory::inode_order::InodeOrder;
use crate::blocks::packing::Packing;
use crate::disks::rooted::RootedFiles;
use crate::files::{Files, OpenFor};
use crate::memory::{LOSSES, Loss, SimDisk};
use crate::{BlockName, BlocksError};

pub(super) fn open_dir(disk: &SimDisk, min_free_bytes: u64) -> BlockDir {
    open_with_packing(disk, min_free_bytes, Packing::Uncompressed)
}

fn open_with_packing(disk: &SimDisk, min_free_bytes: u64, packing: Packing) -> BlockDir {
    BlockDir::open(Arc::new(disk.clone()), Path::new("/"), min_free_bytes, packing).unwrap()
}

#[test]
fn acknowledged_changes_survive_power_failure_at_every_step() {
    for packing in [Packing::Uncompressed, Packing::Zstd { level: 1 }] {
        cut_the_power_at_every_step(SimDisk::new(), packing);
    }
    cut_the_power_at_every_step(SimDisk::like_ext4(true), Packing::Uncompressed);
}

fn cut_the_power_at_every_step(disk: SimDisk, packing: Packing) {
    let dir = open_with_packing(&disk, 0, packing);
    let random = SeededRandom::new(1);
    // For each block, the disk steps at which a put (`true`) or a removal (`false`) was acknowledged.
    let mut acks: BTreeMap<BlockName, Vec<(usize, bool)>> = BTreeMap::new();
    let mut started: BTreeMap<BlockName, Vec<usize>> = BTreeMap::new();
    for _ in 0..60 {
        let block = block(random.below(12) as u64);
        let is_removal = random.below(3) == 0;
        started.entry(block.name()).or_default().push(disk.steps());
        if is_removal { dir.remove(block.name()) } else { dir.put(&block) }.unwrap();
        acks.entry(block.name()).or_default().push((disk.steps(), !is_removal));
    }
    for steps in 0..=disk.steps() {
        let loss = LOSSES[steps % LOSSES.len()];
        let recovered = open_dir(&disk.after_power_cut(steps, loss, steps as u64), 0);
        for (name, acks) in &acks {
            let found = recovered.get(*name).unwrap_or_else(|error| panic!("{steps} steps, {loss:?}: {error}"));
            let acknowledged = acks.iter().rposition(|(at, _)| *at <= steps);
            let is_in_flight =
                started[name].iter().filter(|at| **at < steps).count() > acknowledged.map_or(0, |at| at + 1);
            if !is_in_flight {
                let expected = acknowledged.is_some_and(|at| acks[at].1);
                assert_eq!(found.is_some(), expected, "{steps} steps, {loss:?}, {name}");
            }
        }
        assert_eq!(recovered.list(None, 100).found.iter().filter(|name| !acks.contains_key(name)).count(), 0);
    }
}

#[test]
fn usage_follows_changes_and_survives_a_restart_without_a_recount() {
    let disk = SimDisk::new();
    let dir = open_dir(&disk, 0);
    // Block 3 needs two pages, and the others one.
    for number in [1, 2, 3, 3] {
        dir.put(&block(number)).unwrap();
    }
    for number in [2, 2, 4] {
        dir.remove(block(number).name()).unwrap();
    }
    assert_eq!(dir.used_bytes(), Some(3 * 4096));
    dir.save_usage().unwrap();
    let steps = disk.steps();
    dir.save_usage().unwrap();
    assert_eq!(disk.steps(), steps, "an idle disk is not written");
    assert_eq!(open_dir(&disk, 0).used_bytes(), Some(3 * 4096));
}

#[test]
fn usage_is_recounted_if_its_file_is_missing_outdated_or_corrupt() {
    let disk = SimDisk::new();
    let pages = |dir: &BlockDir| {
        dir.recount_usage(&|| false, &|| false);
        dir.used_bytes().unwrap() / 4096
    };
    open_dir(&disk, 0).put(&block(1)).unwrap();
    let dir = open_dir(&disk, 0);
    assert_eq!(pages(&dir), 1);
    dir.save_usage().unwrap();
    dir.put(&block(3)).unwrap();
    dir.remove(block(1).name()).unwrap();

    let dir = open_dir(&disk, 0);
    let mut scrub = InodeOrder::after(None, 100);
    assert_eq!(pages(&dir), 1);
    while !scrub.is_finished {
        scrub.step(&dir, 100);
    }
    assert_eq!(pages(&dir), 2);

    let file = disk.open(Path::new("/usage"), OpenFor::Write).unwrap();
    file.write_at(0, b"corrupt").unwrap();
    assert_eq!(pages(&open_dir(&disk, 0)), 2);
}

#[test]
fn failed_write_closes_directory_for_writes_but_not_reads() {
    for fails_after in 0..5 {
        let disk = SimDisk::new();
        let dir = open_dir(&disk, 0);
        dir.put(&block(1)).unwrap();
        // Use the same first-level directory, so that the fault hits the put and not the creation of directories.
        let sibling = (2..).map(block).find(|sibling| sibling.name().0[0] == block(1).name().0[0]).unwrap();
        disk.fail_after(fails_after);
        assert!(matches!(dir.put(&sibling), Err(BlocksError::Closed { .. })), "step {fails_after}");
        assert!(matches!(dir.put(&block(1)), Err(BlocksError::Closed { .. })));
        assert!(matches!(dir.remove(block(1).name()), Err(BlocksError::Closed { .. })));
        assert_eq!(dir.get(block(1).name()).unwrap().as_ref(), Some(block(1).data()));
        let after = open_dir(&disk.after_power_cut(disk.steps(), Loss::Everything, 1), 0);
        assert!(after.has(block(1).name()).unwrap());
        after.put(&sibling).unwrap();
    }
}

/// Stores a block. Returns the number of steps up to its rename, which excludes the final sync of its directory.
fn steps_before_final_sync(disk: &SimDisk) -> usize {
    let dir = open_dir(disk, 0);
    dir.put(&block(1)).unwrap();
    dir.remove(block(1).name()).unwrap();
    dir.put(&block(1)).unwrap();
    disk.steps() - 1
}

#[test]
fn block_left_unsynced_by_killed_process_is_durable_before_it_is_visible() {
    let disk = SimDisk::new();
    let disk = disk.after_kill(steps_before_final_sync(&disk));
    let without_restart = disk.after_power_cut(disk.steps(), Loss::Everything, 1);
    assert!(!open_dir(&without_restart, 0).has(block(1).name()).unwrap());
    assert!(open_dir(&disk, 0).has(block(1).name()).unwrap());
    let crashed_disk = disk.after_power_cut(disk.steps(), Loss::Everything, 1);
    assert!(open_dir(&crashed_disk, 0).has(block(1).name()).unwrap());
}

#[test]
fn block_is_absent_after_failed_directory_sync() {
    let disk = SimDisk::new();
    steps_before_final_sync(&disk);
    let dir = open_dir(&disk, 0);
    dir.remove(block(1).name()).unwrap();
    // The creation, write, sync and rename succeed, and the sync of the directory fails.
    disk.fail_after(4);
    dir.put(&block(1)).unwrap_err();
    let restarted = open_dir(&disk, 0);
    for dir in [&dir, &restarted] {
        assert_eq!(dir.get(block(1).name()), Ok(None));
        assert!(!dir.has(block(1).name()).unwrap());
    }
    restarted.put(&block(1)).unwrap();
    let crashed_disk = disk.after_power_cut(disk.steps(), Loss::Everything, 1);
    assert!(open_dir(&crashed_disk, 0).has(block(1).name()).unwrap());
}

#[test]
fn block_stored_after_any_failure_is_durable() {
    for fails_after in 0..60 {
        let disk = SimDisk::new();
        disk.fail_after(fails_after);
        let open = || BlockDir::open(Arc::new(disk.clone()), Path::new("/"), 0, Packing::Uncompressed);
        let stored = open().is_ok_and(|dir| dir.put(&block(1)).is_ok());
        let dir = open().unwrap_or_else(|_| open().unwrap());
        if dir.put(&block(1)).is_err() {
            open().unwrap().put(&block(1)).unwrap();
        }
        let recovered = open_dir(&disk.after_power_cut(disk.steps(), Loss::Everything, 1), 0);
        let found = recovered.get(block(1).name()).unwrap();
        assert_eq!(found.as_ref(), Some(block(1).data()), "{fails_after}, {stored}");
    }
}

#[test]
fn full_disk_rejects_only_puts() {
    let disk = SimDisk::new();
    let dir = open_dir(&disk, 1000);
    disk.set_capacity(5000);
    dir.put(&block(1)).unwrap();
    let rejection = (2..100).find_map(|number| dir.put(&block(number)).err()).unwrap();
    assert_eq!(rejection, BlocksError::Full { directory: "/".into(), min_free_bytes: 1000 });
    // Another process may use up the reserve as well.
    disk.set_capacity(0);
    let unreserved = open_dir(&disk, 0);
    assert!(matches!(unreserved.put(&block(500)), Err(BlocksError::Full { .. })));
    assert_eq!(disk.list(Path::new("/incoming")).unwrap(), [""; 0]);
    assert_eq!(dir.get(block(1).name()).unwrap().as_ref(), Some(block(1).data()));
    dir.remove(block(1).name()).unwrap();
}

#[test]
fn both_forms_are_readable_under_any_compression_setting() {
    let disk = SimDisk::new();
    let raw = Packing::Uncompressed;
    let zstd = Packing::Zstd { level: 1 };
    let count = |suffix: &str| {
        let files = disk.files(Path::new("/"));
        files.iter().filter(|path| path.to_string_lossy().ends_with(suffix)).count()
    };
    open_with_packing(&disk, 0, raw).put(&block(3)).unwrap();
    let dir = open_with_packing(&disk, 0, zstd);
    for number in [3, 4, 6] {
        dir.put(&block(number)).unwrap();
    }
    assert_eq!((count(""), count(".zst")), (3, 1), "existing blocks and short blocks stay uncompressed");
    let dir = open_with_packing(&disk, 0, raw);
    let mut names = [3, 4, 6].map(|number| block(number).name());
    names.sort();
    assert_eq!(dir.list(None, 10).found, names);
    for number in [3, 4, 6] {
        let block = block(number);
        dir.put(&block).unwrap();
        assert!(dir.has(block.name()).unwrap());
        assert_eq!(dir.get(block.name()).unwrap().as_ref(), Some(block.data()));
    }
    assert_eq!((count(""), count(".zst")), (3, 1));
    names.iter().for_each(|name| dir.remove(*name).unwrap());
    assert_eq!(count(""), 0);
}

#[test]
fn corrupt_compressed_block_is_quarantined_and_repaired() {
    let disk = SimDisk::new();
    let dir = open_with_packing(&disk, 0, Packing::Zstd { level: 1 });
    let block = block(3);
    for bit in [0, 40, 100] {
        dir.put(&block).unwrap();
        let files = disk.files(Path::new("/"));
        let file = files.iter().find(|file| file.extension().is_some()).unwrap();
        disk.flip_bit(file, bit).unwrap();
        let found = dir.get(block.name());
        assert!(matches!(found, Err(BlocksError::Damaged { .. })), "bit {bit}: {found:?}");
        assert_eq!(dir.get(block.name()), Ok(None));
        let quarantined = disk.files(Path::new("/damaged")).into_iter().map(|quarantined| disk.remove(&quarantined));
        assert_eq!(quarantined.filter(Result::is_ok).count(), 1);
        dir.put(&block).unwrap();
        assert_eq!(dir.get(block.name()).unwrap().as_ref(), Some(block.data()));
    }
}

#[test]
fn externally_removed_directories_are_recreated() {
    let home = tempfile::tempdir().unwrap();
    let files = Arc::new(RootedFiles::open(home.path()).unwrap());
    let dir = BlockDir::open(files, home.path(), 0, Packing::Uncompressed).unwrap();
    let first = block(1);
    let second = block(2);
    dir.put(&first).unwrap();
    dir.put(&second).unwrap();
    for entry in std::fs::read_dir(home.path()).unwrap() {
        std::fs::remove_dir_all(entry.unwrap().path()).unwrap();
    }
    assert_eq!(dir.get(first.name()), Ok(None));
    dir.remove(second.name()).unwrap();
    dir.put(&first).unwrap();
    assert_eq!(dir.get(first.name()).unwrap().as_ref(), Some(first.data()));
    std::fs::remove_dir_all(home.path().join("damaged")).unwrap();
    let name = first.name().to_string();
    let file = home.path().join(&name[..2]).join(&name[2..3]).join(&name);
    std::fs::write(file, b"corrupt").unwrap();
    assert!(matches!(dir.get(first.name()), Err(BlocksError::Damaged { .. })));
    assert_eq!(dir.get(first.name()), Ok(None));
}

#[test]
fn directories_are_not_synced_again_after_a_restart() {
    let disk = SimDisk::new();
    let steps_of_put = |dir: &BlockDir| {
        let before = disk.steps();
        dir.put(&block(1)).unwrap();
        let steps = disk.steps() - before;
        dir.remove(block(1).name()).unwrap();
        steps
    };
    let dir = open_dir(&disk, 0);
    let first = steps_of_put(&dir);
    let second = steps_of_put(&dir);
    assert!(first > second);
    assert_eq!(steps_of_put(&open_dir(&disk, 0)), second);
}

#[test]
fn directories_left_unsynced_by_killed_process_are_durable_before_a_put_returns() {
    let disk = SimDisk::new();
    open_dir(&disk, 0).put(&block(1)).unwrap();
    let name = block(1).name().to_string();
    let leaf = Path::new("/").join(&name[..2]).join(&name[2..3]);
    for steps in 0..=disk.steps() {
        let killed = disk.after_kill(steps);
        open_dir(&killed, 0).put(&block(1)).unwrap();
        let crashed_disk = killed.after_power_cut(killed.steps(), Loss::Everything, 1);
        for dir in leaf.ancestors() {
            assert!(crashed_disk.size(dir).unwrap().is_some(), "{steps} steps, {dir:?}");
        }
    }
}
