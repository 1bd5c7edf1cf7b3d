//! Tests of blocks that are stored as a group, on a file system that is treated like ext4.

use std::path::Path;

use super::block_dir::open_dir;
use super::blocks::block;
use crate::blocks::directory::BlockDir;
use crate::files::Files;
use crate::memory::{LOSSES, Loss, SimDisk};
use crate::{Block, BlocksError};

/// Three blocks whose directories already exist.
fn prepared(has_journal: bool) -> (SimDisk, BlockDir, [Block; 3]) {
    let disk = SimDisk::like_ext4(has_journal);
    let dir = open_dir(&disk, 0);
    let blocks = [1, 2, 3].map(block);
    blocks.iter().for_each(|block| dir.remove(block.name()).unwrap());
    (disk, dir, blocks)
}

fn put_group(
    dir: &BlockDir,
    blocks: &[Block],
    await_reference: impl FnMut(usize) -> Result<(), BlocksError>,
) -> Vec<Result<(), BlocksError>> {
    let new_blocks: Vec<_> = blocks.iter().filter_map(|block| dir.prepare_put(block).unwrap()).collect();
    dir.commit_group(dir.write_files(new_blocks), await_reference)
}

fn is_durable(disk: &SimDisk, block: &Block) -> bool {
    let recovered = open_dir(&disk.after_power_cut(disk.steps(), Loss::Everything, 1), 0);
    recovered.get(block.name()) == Ok(Some(block.data().clone()))
}

/// The disk without a journal is also the control: it shows that a torn block would be noticed.
#[test]
fn power_failure_tears_only_unacknowledged_blocks_without_a_journal() {
    for has_journal in [true, false] {
        let (disk, dir, blocks) = prepared(has_journal);
        let first_step = disk.steps();
        let mut referenced_at = 0;
        let await_reference = |_| {
            referenced_at = disk.steps();
            Ok(())
        };
        assert_eq!(put_group(&dir, &blocks, await_reference), [Ok(()), Ok(()), Ok(())]);
        let mut torn = 0;
        for (steps, loss) in (first_step..=disk.steps()).flat_map(|steps| LOSSES.map(|loss| (steps, loss))) {
            let recovered = open_dir(&disk.after_power_cut(steps, loss, steps as u64), 0);
            for block in &blocks {
                let found = recovered.get(block.name());
                assert!(steps > referenced_at || found == Ok(None), "{loss:?}: a name precedes the reference");
                assert!(steps < disk.steps() || found == Ok(Some(block.data().clone())), "{loss:?}: {found:?}");
                torn += usize::from(found.is_err());
            }
        }
        assert_eq!(torn == 0, has_journal);
    }
}

#[test]
fn failure_at_any_step_leaves_only_durable_blocks() {
    for fails_after in 0.. {
        let (disk, dir, blocks) = prepared(true);
        disk.fail_after(fails_after);
        let results = put_group(&dir, &blocks, |_| Ok(()));
        if dir.check_open().is_ok() {
            assert!(results.iter().all(Result::is_ok));
            assert_eq!(fails_after, 3 * 6, "each file is created, written, written back, renamed and synced twice");
            break;
        }
        let restarted = open_dir(&disk, 0);
        for (block, result) in blocks.iter().zip(results) {
            // The files that were renamed before a rename failed are still synced.
            assert_eq!(dir.has(block.name()), Ok(result.is_ok()), "{fails_after}");
            assert_eq!(restarted.has(block.name()), Ok(result.is_ok()), "{fails_after}");
            assert!(result.is_err() || is_durable(&disk, block), "{fails_after}");
            assert!(result.is_err() || (3 * 3..3 * 4).contains(&fails_after), "{fails_after}");
        }
    }
}

#[test]
fn block_without_a_reference_or_space_is_discarded_alone() {
    let (disk, dir, blocks) = prepared(true);
    disk.set_capacity(disk.in_use() + (blocks[0].data().len() + blocks[1].data().len()) as u64);
    let closed = BlocksError::failed_write("the log is closed".to_owned());
    let results = put_group(&dir, &blocks, |index| if index == 0 { Err(closed.clone()) } else { Ok(()) });
    assert!(matches!(results[..], [Err(BlocksError::Closed { .. }), Ok(()), Err(BlocksError::Full { .. })]));
    assert_eq!(blocks.each_ref().map(|block| is_durable(&disk, block)), [false, true, false]);
    assert_eq!(disk.list(Path::new("/incoming")).unwrap(), [""; 0]);
    assert_eq!(dir.check_open(), Ok(()));
}

#[test]
fn file_of_a_killed_process_is_synced_before_it_is_acknowledged() {
    let (disk, dir, [block, ..]) = prepared(false);
    dir.put(&block).unwrap();
    for has_data in [false, true] {
        // The last two steps sync the directory and the file.
        let killed = disk.after_kill(disk.steps() - 2);
        let restarted = open_dir(&killed, 0);
        assert_eq!(restarted.has(block.name()), Ok(true));
        assert!(!is_durable(&killed, &block));
        if has_data { restarted.put(&block) } else { restarted.sync_existing(block.name()) }.unwrap();
        assert!(is_durable(&killed, &block));
    }
}

#[test]
fn failed_sync_of_an_existing_file_is_not_repeated() {
    let (disk, dir, [block, ..]) = prepared(true);
    dir.put(&block).unwrap();
    disk.fail_after(0);
    for _ in 0..2 {
        assert!(matches!(dir.sync_existing(block.name()), Err(BlocksError::Closed { .. })));
    }
    assert_eq!(dir.get(block.name()), Ok(Some(block.into_data())), "the block may have been acknowledged before");
}
