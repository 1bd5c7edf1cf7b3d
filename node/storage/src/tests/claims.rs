//! Tests of which block directories a node accepts and rejects, given their marker files (see [`crate::disks::claim`]).

use std::fs;
use std::sync::atomic::Ordering;

use trellis_env::size::Capacity;

use super::disks::{Fixture, block, is_readable, put_all, rebalance_all, walk};
use crate::data_dir::block_dirs::BlockDirectoryError;
use crate::disks::{AllowedLoss, declare_block_directory_lost};
use crate::{BlockDirectoryConfig, OpenError};

#[test]
fn start_with_missing_disk_fails_and_changes_nothing() {
    let mut fixture = Fixture::new(2);
    put_all(&fixture.open(), 0..10);
    fixture.unmount("a");
    let error = fixture.rejection();
    assert!(matches!(error, BlockDirectoryError::NotMounted { .. }), "{error}");
    assert!(error.to_string().contains("replace-folder"), "{error}");
    fs::remove_dir(fixture.path("a")).unwrap();
    assert!(matches!(fixture.rejection(), BlockDirectoryError::NotMounted { .. }));
    // The disk is also accepted at another path.
    fixture.dirs[0].path = fixture.path("unmounted");
    assert!((0..10).all(|number| is_readable(&fixture.open(), number)));
    fixture.dirs[0].path = fixture.path("a");
    fs::create_dir(fixture.path("a")).unwrap();
    fixture.mount("a");
    let omitted = fixture.dirs.pop().unwrap();
    let error = fixture.rejection();
    assert!(matches!(error, BlockDirectoryError::NotConfigured { .. }), "{error}");
    fixture.dirs.push(omitted);
    assert!((0..10).all(|number| is_readable(&fixture.open(), number)));
}

#[test]
fn foreign_or_invalid_block_directory_is_rejected() {
    let mut fixture = Fixture::new(1);
    drop(fixture.open());
    assert!(matches!(fixture.open_as([8; 16]), Err(OpenError::BlockDirectory(BlockDirectoryError::Foreign { .. }))));
    fixture.dirs.push(fixture.dirs[0].clone());
    assert!(matches!(fixture.rejection(), BlockDirectoryError::Twice { .. }));
    fixture.dirs.pop();
    fixture.add("b");
    fs::remove_dir(fixture.path("b")).unwrap();
    assert!(matches!(fixture.rejection(), BlockDirectoryError::NotThere { .. }));
    fs::create_dir(fixture.path("b")).unwrap();
    fs::write(fixture.path("b/photo"), b"mine").unwrap();
    assert!(matches!(fixture.rejection(), BlockDirectoryError::NotEmpty { .. }));
    assert_eq!(walk(&fixture.path("b")), ["photo"]);
    fs::rename(fixture.path("b/photo"), fixture.path("photo")).unwrap();
    fs::create_dir(fixture.path("b/lost+found")).unwrap();
    drop(fixture.open());
    fs::write(fixture.path("b/block-folder.json"), b"{").unwrap();
    assert!(matches!(fixture.rejection(), BlockDirectoryError::Damaged { .. }));
}

#[test]
fn unreadable_disk_is_declared_lost_only_with_its_blocks() {
    let fixture = Fixture::new(1);
    put_all(&fixture.open(), 0..4);
    let path = fixture.path("a");
    let declare = |loss| declare_block_directory_lost(&fixture.path("data"), &path, loss);
    let is_rejected = || matches!(declare(AllowedLoss::Nothing), Err(BlockDirectoryError::HoldsBlocks { .. }));
    fs::write(path.join("block-folder.json"), b"{").unwrap();
    assert!(is_rejected());
    // Unlike permissions, a loop of links also stops root.
    fs::rename(&path, fixture.path("moved")).unwrap();
    std::os::unix::fs::symlink(&path, &path).unwrap();
    assert!(is_rejected());
    declare(AllowedLoss::Blocks).unwrap();
}

#[test]
fn disk_declared_lost_is_replaced_and_never_accepted_again() {
    let fixture = Fixture::new(2);
    put_all(&fixture.open(), 0..40);
    fixture.unmount("a");
    let data = fixture.path("data");
    let unknown = declare_block_directory_lost(&data, &fixture.path("c"), AllowedLoss::Blocks);
    assert!(matches!(unknown, Err(BlockDirectoryError::NotOnRecord { .. })));
    let result = declare_block_directory_lost(&data, &fixture.path("b"), AllowedLoss::Nothing);
    assert!(matches!(result, Err(BlockDirectoryError::HoldsBlocks { .. })));
    // A directory with files may have lost only its marker.
    fs::write(fixture.path("a/left"), "").unwrap();
    let result = declare_block_directory_lost(&data, &fixture.path("a"), AllowedLoss::Nothing);
    assert!(matches!(result, Err(BlockDirectoryError::HoldsBlocks { .. })));
    fs::remove_file(fixture.path("a/left")).unwrap();
    declare_block_directory_lost(&data, &fixture.path("a"), AllowedLoss::Nothing).unwrap();
    let disks = fixture.open();
    let readable = (0..40).filter(|number| is_readable(&disks, *number)).count();
    assert_eq!(readable, fixture.blocks_in("b"));
    put_all(&disks, 0..40);
    assert!(fixture.blocks_in("a") > 8, "the new disk receives its share");
    drop(disks);
    fs::rename(fixture.path("a"), fixture.path("new")).unwrap();
    fs::rename(fixture.path("unmounted"), fixture.path("a")).unwrap();
    assert!(matches!(fixture.rejection(), BlockDirectoryError::GivenUp { .. }));
}

#[test]
fn marked_but_unrecorded_directory_is_accepted() {
    let mut fixture = Fixture::new(1);
    drop(fixture.open());
    fixture.add("b");
    put_all(&fixture.open(), 0..10);
    // Simulate a crash before the second directory was recorded. That directory already has its marker, and must be
    // accepted although it is not empty.
    let record = fixture.path("data/block-folders.json");
    let text = fs::read_to_string(&record).unwrap();
    let mut parsed: serde_json::Value = serde_json::from_str(&text).unwrap();
    let dirs = parsed["folders"].as_object_mut().unwrap();
    dirs.retain(|_, path| !path.as_str().unwrap().ends_with("/b"));
    fs::write(&record, parsed.to_string()).unwrap();
    assert!((0..10).all(|number| is_readable(&fixture.open(), number)));
    assert_eq!(fs::read_to_string(&record).unwrap(), text);
}

#[test]
fn default_block_directory_needs_no_configuration() {
    let mut fixture = Fixture::new(0);
    let default_dir = fixture.path("data/blocks");
    fs::create_dir_all(default_dir.join("ab/c")).unwrap();
    put_all(&fixture.open(), 0..10);
    assert!(default_dir.join("block-folder.json").exists());
    fixture.add("b");
    assert!(matches!(fixture.rejection(), BlockDirectoryError::NotConfigured { .. }));
    let capacity = Capacity(0);
    fixture.dirs.push(BlockDirectoryConfig { path: default_dir, capacity });
    let disks = fixture.open();
    rebalance_all(&disks);
    assert_eq!((fixture.blocks_in("data"), fixture.blocks_in("b")), (0, 10));
}

#[test]
fn emptied_default_block_directory_is_recreated() {
    let fixture = Fixture::new(0);
    let default_dir = fixture.path("data/blocks");
    let marker = fixture.path("data/blocks/block-folder.json");
    let disks = fixture.open();
    put_all(&disks, 0..10);
    let marker_content = fs::read(&marker).unwrap();
    let empty = || {
        fs::remove_dir_all(&default_dir).unwrap();
        fs::create_dir(&default_dir).unwrap();
    };
    let delete = || fs::remove_dir_all(&default_dir).unwrap();
    for damage in [&empty as &dyn Fn(), &delete] {
        damage();
        assert!(disks.poll(), "the change is detected immediately");
        assert!(!disks.poll(), "the directory is recreated");
        assert!(disks.poll());
        assert!((0..10).all(|number| !is_readable(&disks, number)));
        put_all(&disks, 0..10);
        assert!((0..10).all(|number| is_readable(&disks, number)));
    }
    drop(disks);
    for damage in [&empty as &dyn Fn(), &delete] {
        damage();
        let disks = fixture.open();
        assert!(!is_readable(&disks, 3) && fs::read(&marker).unwrap() == marker_content);
        put_all(&disks, 0..10);
    }
}

#[test]
fn failed_default_block_directory_stays_offline_when_emptied() {
    let fixture = Fixture::new(0);
    let disks = fixture.open();
    put_all(&disks, 0..10);
    fixture.faults.reads_fail.store(true, Ordering::Relaxed);
    assert!((0..10).all(|number| disks.get(block(number).name()).is_err()));
    assert!(disks.poll());
    fixture.faults.reads_fail.store(false, Ordering::Relaxed);
    fs::remove_dir_all(fixture.path("data/blocks")).unwrap();
    assert!((0..3).all(|_| !disks.poll()), "the directory is still on the failed disk");
    drop(disks);
    put_all(&fixture.open(), 0..10);
}
