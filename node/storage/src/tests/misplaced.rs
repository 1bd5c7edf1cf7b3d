//! Block files under the wrong name, as after damage to a directory, and the attribute that reveals them.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use rustix::fs::removexattr;
use tempfile::TempDir;
use trellis_spec::share::Code;

use super::disks::Fixture;
use super::faulty::{Faults, FaultyFiles};
use super::{block_on, env};
use crate::blocks::directory::{BlockDir, CHUNK_BYTES};
use crate::blocks::packing::{Form, Packing};
use crate::disks::rooted::RootedFiles;
use crate::files::{Files, OpenFor, RealFiles};
use crate::{Block, Blocks, BlocksError, MemoryBlockDisk, MemoryBlocks, fragment};

const BLOCK_BYTES: usize = 300_000;
const PACKINGS: [Packing; 2] = [Packing::Uncompressed, Packing::Zstd { level: 1 }];

/// A block directory that can be opened repeatedly, each time with empty caches.
struct Home {
    dir: TempDir,
    faults: Arc<Faults>,
    packing: Packing,
}

impl Home {
    fn with(packing: Packing, blocks: &[Block]) -> Self {
        let home = Home { dir: tempfile::tempdir().unwrap(), faults: Arc::default(), packing };
        let dir = home.open();
        blocks.iter().for_each(|block| dir.put(block).unwrap());
        home
    }

    fn open(&self) -> BlockDir {
        let files = FaultyFiles { inner: RootedFiles::open(self.dir.path()).unwrap(), faults: self.faults.clone() };
        BlockDir::open(Arc::new(files), self.dir.path(), 0, self.packing).unwrap()
    }

    fn file(&self, block: &Block) -> PathBuf {
        find_file(self.dir.path(), block).unwrap()
    }
}

fn find_file(root: &Path, block: &Block) -> Option<PathBuf> {
    let name = block.name().to_string();
    let leaf = root.join(&name[..2]).join(&name[2..3]);
    let paths = [Form::Raw, Form::Zstd].map(|form| leaf.join(format!("{name}{}", form.suffix())));
    paths.into_iter().find(|path| path.exists())
}

fn sample(number: u32, bytes: usize) -> Block {
    let lines = (0_u32..).flat_map(|line| format!("line {line} of block {number}\n").into_bytes());
    Block::from_data(lines.take(bytes).collect())
}

fn two_blocks() -> [Block; 2] {
    [1, 2].map(|number| sample(number, BLOCK_BYTES))
}

/// Two blocks, two fragments of one block, a block and its fragment, and the same fragment of two blocks.
fn pairs() -> [[Block; 2]; 4] {
    let [first, second] = two_blocks();
    let cut = |block, slot| fragment::cut(block, Code::TwoOne.fragment(slot).unwrap());
    [two_blocks(), [cut(&first, 0), cut(&first, 1)], [first.clone(), cut(&first, 1)], [cut(&first, 0), cut(&second, 0)]]
}

fn swap(first: &Path, second: &Path) {
    let temporary = first.with_extension("swapped");
    for (from, to) in [(first, &*temporary), (second, first), (&temporary, second)] {
        fs::rename(from, to).unwrap();
    }
}

fn attribute(file: &Path) -> Option<Vec<u8>> {
    RealFiles.open(file, OpenFor::Read).unwrap().checksums().unwrap()
}

/// The attribute that earlier releases write.
fn unbound_attribute(block: &Block) -> Vec<u8> {
    let chunks = block.data().chunks(CHUNK_BYTES);
    chunks.flat_map(|chunk| crc32fast::hash(chunk).to_le_bytes()).collect()
}

fn unbind(file: &Path, block: &Block) {
    let file = RealFiles.open(file, OpenFor::Write).unwrap();
    file.set_checksums(&unbound_attribute(block)).unwrap();
}

fn remove_attribute(file: &Path) {
    removexattr(file, "user.sums").unwrap();
}

#[track_caller]
fn assert_damaged(read: Result<Option<Bytes>, BlocksError>) {
    let length = read.map(|data| data.map(|data| data.len()));
    assert!(matches!(length, Err(BlocksError::Damaged { .. })), "{length:?}");
}

#[test]
fn misplaced_file_is_quarantined_by_a_range_read_and_can_be_stored_again() {
    for pair in pairs() {
        for packing in PACKINGS {
            for (has_attributes, restarts) in [(true, true), (true, false), (false, true), (false, false)] {
                let home = Home::with(packing, &[]);
                let dir = home.open();
                pair.iter().for_each(|block| dir.put(block).unwrap());
                let files = pair.each_ref().map(|block| home.file(block));
                if !has_attributes {
                    files.iter().for_each(|file| remove_attribute(file));
                }
                swap(&files[0], &files[1]);
                let dir = if restarts { home.open() } else { dir };
                for block in &pair {
                    assert_eq!(dir.read_cached(block.name(), 0..100), None);
                    assert_damaged(dir.read_within(block.name(), 0..100));
                    assert_eq!(dir.has(block.name()), Ok(false));
                }
                for block in &pair {
                    dir.put(block).unwrap();
                    let read = dir.read_within(block.name(), 0..100);
                    assert_eq!(read, Ok(Some(block.data().slice(0..100))));
                }
            }
        }
    }
}

#[test]
fn put_replaces_a_misplaced_file() {
    for pair in pairs() {
        let home = Home::with(Packing::Uncompressed, &pair);
        swap(&home.file(&pair[0]), &home.file(&pair[1]));
        home.open().put(&pair[0]).unwrap();
        assert!(fs::read(home.file(&pair[0])).unwrap() == *pair[0].data());
    }
}

#[test]
fn range_read_does_not_hash_a_file_with_or_without_a_tag() {
    for block in pairs().map(|[_, second]| second) {
        let home = Home::with(Packing::Uncompressed, std::slice::from_ref(&block));
        let path = home.file(&block);
        // Only the hash would reveal this change to the first chunk.
        let file = RealFiles.open(&path, OpenFor::Write).unwrap();
        file.write_at(0, b"corrupt").unwrap();
        let within = CHUNK_BYTES..BLOCK_BYTES / 2;
        let expected = Ok(Some(block.data().slice(within.clone())));
        assert_eq!(home.open().read_within(block.name(), within.clone()), expected);
        unbind(&path, &block);
        assert_eq!(home.open().read_within(block.name(), within), expected);
        assert_eq!(attribute(&path), Some(unbound_attribute(&block)));
    }
}

#[test]
fn attribute_extends_that_of_earlier_releases_and_fits_into_an_inode() {
    /// The space for the value in a 256-byte inode of ext4.
    const INODE_SPACE_BYTES: usize = 68;
    let files = [sample(1, 1 << 20), fragment::cut(&sample(2, 4 << 20), Code::FourTwo.fragment(0).unwrap())];
    let home = Home::with(Packing::Uncompressed, &files);
    for file in &files {
        let stored = attribute(&home.file(file)).unwrap();
        assert_eq!(stored, [&unbound_attribute(file)[..64], &file.name().0[29..]].concat());
        assert!(stored.len() <= INODE_SPACE_BYTES);
        let whole = home.open().read_within(file.name(), 0..usize::MAX).unwrap();
        assert!(whole.as_ref() == Some(file.data()));
    }
}

#[test]
fn scrub_binds_intact_files() {
    for pair in pairs() {
        for packing in PACKINGS {
            let home = Home::with(packing, &pair);
            let files = pair.each_ref().map(|block| home.file(block));
            let bound = files.each_ref().map(|file| attribute(file));
            unbind(&files[0], &pair[0]);
            remove_attribute(&files[1]);
            for block in &pair {
                assert!(home.open().scrub(block.name()).unwrap().as_ref() == Some(block.data()));
            }
            assert_eq!(files.each_ref().map(|file| attribute(file)), bound);
        }
    }
}

#[test]
fn intact_file_with_a_wrong_tag_is_served_and_bound_again() {
    let [block, _] = two_blocks();
    let home = Home::with(Packing::Uncompressed, std::slice::from_ref(&block));
    let path = home.file(&block);
    let bound = attribute(&path).unwrap();
    let mut wrong = bound.clone();
    *wrong.last_mut().unwrap() ^= 1;
    let file = RealFiles.open(&path, OpenFor::Write).unwrap();
    file.set_checksums(&wrong).unwrap();
    let read = home.open().read_within(block.name(), 0..100);
    assert_eq!(read, Ok(Some(block.data().slice(0..100))));
    assert_eq!(attribute(&path), Some(bound));
}

#[test]
fn scrub_of_a_full_or_failing_disk_succeeds_and_binds_the_file_later() {
    let [block, _] = two_blocks();
    let home = Home::with(Packing::Uncompressed, std::slice::from_ref(&block));
    let path = home.file(&block);
    let bound = attribute(&path);
    let dir = home.open();
    for fault in [&home.faults.full, &home.faults.read_only, &home.faults.writes_fail] {
        unbind(&path, &block);
        for (is_active, expected) in [(true, Some(unbound_attribute(&block))), (false, bound.clone())] {
            fault.store(is_active, Ordering::Relaxed);
            assert!(dir.scrub(block.name()).unwrap().as_ref() == Some(block.data()));
            assert_eq!((attribute(&path), dir.closed_reason()), (expected, None));
        }
    }
}

#[test]
fn unbound_misplaced_file_is_not_served_after_a_scrub_that_cannot_quarantine_it() {
    let pair = two_blocks();
    let home = Home::with(Packing::Uncompressed, &pair);
    pair.iter().for_each(|block| unbind(&home.file(block), block));
    swap(&home.file(&pair[0]), &home.file(&pair[1]));
    let dir = home.open();
    let name = pair[0].name();
    // This caches the checksums of the wrong file.
    dir.read_within(name, 0..100).unwrap();
    home.faults.read_only.store(true, Ordering::Relaxed);
    assert!(matches!(dir.scrub(name), Err(BlocksError::Closed { .. })));
    assert_eq!(dir.read_cached(name, 0..100), None);
    assert!(matches!(dir.read_within(name, 0..100), Err(BlocksError::Closed { .. })));
    assert_eq!(attribute(&home.file(&pair[0])), Some(unbound_attribute(&pair[1])));
}

#[test]
fn unbound_misplaced_file_is_closed_when_a_scrub_or_a_put_quarantines_it() {
    let fixture = Fixture::new(1);
    let pair = two_blocks();
    let disks = fixture.open();
    pair.iter().for_each(|block| disks.put(block).unwrap());
    drop(disks);
    let files = pair.each_ref().map(|block| find_file(&fixture.path("a"), block).unwrap());
    files.iter().zip(&pair).for_each(|(file, block)| unbind(file, block));
    swap(&files[0], &files[1]);
    let disks = fixture.open();
    let read_cached = |block: &Block| disks.cached(block.name(), BLOCK_BYTES, &(0..100))?.read(0..100);
    for block in &pair {
        // These reads keep the wrong file open.
        disks.read_within(block.name(), &(0..100)).unwrap();
        read_cached(block);
    }
    assert_damaged(disks.scrub(pair[0].name()));
    assert_eq!(read_cached(&pair[0]), None);
    disks.put(&pair[1]).unwrap();
    assert!(read_cached(&pair[1]).is_none_or(|data| pair[1].data().starts_with(&data)));
}

#[test]
fn move_between_disks_keeps_the_intact_file_if_either_disk_has_a_misplaced_one() {
    let [block, other] = two_blocks();
    let source = Home::with(Packing::Uncompressed, &[block.clone(), other.clone()]);
    let relative = source.file(&block).strip_prefix(source.dir.path()).unwrap().to_owned();
    for contents in [[&block, &other], [&other, &block]] {
        let fixture = Fixture::new(2);
        let disks = fixture.open();
        for (disk, content) in ["a", "b"].into_iter().zip(contents) {
            let path = fixture.path(disk).join(&relative);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, content.data()).unwrap();
            unbind(&path, content);
        }
        disks.rebalance(block.name()).unwrap();
        let remaining = ["a", "b"].map(|disk| find_file(&fixture.path(disk), &block));
        let ([Some(file), None] | [None, Some(file)]) = &remaining else {
            panic!("{remaining:?}");
        };
        assert!(fs::read(file).unwrap() == *block.data());
    }
}

#[test]
fn simulated_disk_detects_a_misplaced_file() {
    for [block, other] in pairs() {
        let blocks = MemoryBlocks::open(&MemoryBlockDisk::new(), env(), Duration::ZERO);
        block_on(blocks.put(Block::verified(block.name(), other.into_data()))).unwrap();
        assert_damaged(block_on(blocks.read_within(block.name(), 0..100)));
    }
}
