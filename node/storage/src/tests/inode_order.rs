//! The order in which the scrub visits block files.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::BlockName;
use crate::blocks::directory::BlockDir;
use crate::blocks::directory::inode_order::{Entry, InodeOrder, RUN_ENTRIES};
use crate::blocks::packing::Packing;
use crate::disks::rooted::RootedFiles;

fn open_dir(root: &Path, min_free_bytes: u64) -> BlockDir {
    let files = Arc::new(RootedFiles::open(root).unwrap());
    BlockDir::open(files, root, min_free_bytes, Packing::Uncompressed).unwrap()
}

fn path(root: &Path, name: BlockName) -> PathBuf {
    let text = name.to_string();
    root.join(&text[..2]).join(&text[2..3]).join(&text)
}

/// Creates empty block files, and returns them in the order of their inodes.
fn create_files(root: &Path, count: u32) -> Vec<Entry> {
    let create = |number: u32| {
        let name = BlockName::of(&number.to_le_bytes());
        fs::create_dir_all(path(root, name).parent().unwrap()).unwrap();
        let inode = fs::File::create(path(root, name)).unwrap().metadata().unwrap().ino();
        Entry { inode, name }
    };
    let mut entries: Vec<Entry> = (0..count).map(create).collect();
    entries.sort();
    entries
}

fn list(dir: &BlockDir, last: Option<Entry>, run_entries: usize) -> Vec<BlockName> {
    let mut order = InodeOrder::after(last, run_entries);
    let mut names = Vec::new();
    while !order.is_finished {
        let page = order.step(dir, 50);
        assert!(page.unread.is_none() && page.found.len() <= 50);
        names.extend(page.found);
    }
    names
}

fn names(entries: &[Entry]) -> Vec<BlockName> {
    entries.iter().map(|entry| entry.name).collect()
}

#[test]
fn blocks_are_listed_by_inode_in_memory_with_a_temporary_file_and_on_a_full_disk() {
    let home = tempfile::tempdir().unwrap();
    let entries = create_files(home.path(), 700);
    for (min_free_bytes, run_entries) in [(0, RUN_ENTRIES), (0, 300), (0, 350), (u64::MAX, 300)] {
        let dir = open_dir(home.path(), min_free_bytes);
        assert_eq!(list(&dir, None, run_entries), names(&entries), "{run_entries}");
        assert_eq!(list(&dir, Some(entries[99]), run_entries), names(&entries[100..]));
        assert_eq!(fs::read_dir(home.path().join("incoming")).unwrap().count(), 0);
    }
}

#[test]
fn listing_starts_over_only_if_its_last_block_has_another_inode() {
    let home = tempfile::tempdir().unwrap();
    let entries = create_files(home.path(), 10);
    let dir = open_dir(home.path(), 0);
    let before_copy = Entry { inode: u64::MAX, ..entries[4] };
    assert_eq!(list(&dir, Some(before_copy), RUN_ENTRIES), names(&entries));
    fs::remove_file(path(home.path(), entries[4].name)).unwrap();
    assert_eq!(list(&dir, Some(entries[4]), RUN_ENTRIES), names(&entries[5..]));
}
