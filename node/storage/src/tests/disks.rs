//! Tests of several disks that fill up, fail, go offline and return while a node runs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::{fs, io};

use bytes::Bytes;
use tempfile::TempDir;

use trellis_env::size::Capacity;

use super::SeededRandom;
use super::faulty::{Faults, FaultyFiles};
use crate::data_dir::block_dirs::BlockDirectoryError;
use crate::disks::rooted::RootedFiles;
use crate::disks::{DirectoryState, Disks};
use crate::files::Files;
use crate::{Block, BlockDirectoryConfig, BlockName, BlockSetup, BlockWalk, BlocksError, OpenError, WalkPosition};

const NODE: [u8; 16] = [7; 16];
const NAMES: [&str; 3] = ["a", "b", "c"];

/// A data directory and separate block directories. Faults can be injected into the first one.
pub(super) struct Fixture {
    home: TempDir,
    pub(crate) dirs: Vec<BlockDirectoryConfig>,
    pub(super) faults: Arc<Faults>,
    random: SeededRandom,
}

impl Fixture {
    pub(crate) fn new(disks: usize) -> Self {
        let home = tempfile::tempdir().unwrap();
        fs::create_dir(home.path().join("data")).unwrap();
        let mut fixture = Fixture { home, dirs: Vec::new(), faults: Arc::default(), random: SeededRandom::new(1) };
        NAMES[..disks].iter().for_each(|name| fixture.add(name));
        fixture
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub(super) fn add(&mut self, name: &str) {
        let path = self.path(name);
        fs::create_dir(&path).unwrap();
        let capacity = Capacity(1 << 40);
        self.dirs.push(BlockDirectoryConfig { path, capacity });
    }

    pub(super) fn open_as(&self, node: [u8; 16]) -> Result<Disks, OpenError> {
        let setup = BlockSetup { node, directories: self.dirs.clone(), min_free_bytes: 1, ..BlockSetup::default() };
        let first = self.path("a");
        let faults = self.faults.clone();
        let is_only = self.dirs.is_empty();
        let open = move |path: &Path| -> io::Result<Arc<dyn Files>> {
            let inner = RootedFiles::open(path)?;
            let faults = if is_only || path == first { faults.clone() } else { Arc::default() };
            Ok(Arc::new(FaultyFiles { inner, faults }))
        };
        Disks::open_with(Arc::new(open), &self.path("data"), &setup, &self.random)
    }

    pub(crate) fn open(&self) -> Disks {
        self.open_as(NODE).unwrap()
    }

    pub(crate) fn rejection(&self) -> BlockDirectoryError {
        match self.open_as(NODE) {
            Err(OpenError::BlockDirectory(error)) => error,
            Err(error) => panic!("{error}"),
            Ok(_) => panic!("the disks opened unexpectedly"),
        }
    }

    pub(super) fn unmount(&self, name: &str) {
        fs::rename(self.path(name), self.path("unmounted")).unwrap();
        fs::create_dir(self.path(name)).unwrap();
    }

    pub(crate) fn mount(&self, name: &str) {
        // This fails if anything was written below the mount point.
        fs::remove_dir(self.path(name)).unwrap();
        fs::rename(self.path("unmounted"), self.path(name)).unwrap();
    }

    /// The number of blocks in a directory.
    pub(super) fn blocks_in(&self, name: &str) -> usize {
        let files = walk(&self.path(name));
        files.iter().filter(|file| BlockName::parse(file).is_some()).count()
    }
}

pub(super) fn walk(dir: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        if entry.file_type().unwrap().is_dir() {
            found.extend(walk(&entry.path()))
        } else {
            found.push(entry.file_name().into_string().unwrap())
        }
    }
    found
}

pub(crate) fn block(number: u32) -> Block {
    Block::from_data(Bytes::from(format!("block {number}")))
}

pub(super) fn put_all(disks: &Disks, numbers: std::ops::Range<u32>) {
    numbers.for_each(|number| disks.put(&block(number)).unwrap());
}

/// Whether the block can be read.
pub(crate) fn is_readable(disks: &Disks, number: u32) -> bool {
    let block = block(number);
    let found = match disks.get(block.name()) {
        // The block may be on the offline disk.
        Err(BlocksError::Offline { .. }) => None,
        found => found.unwrap(),
    };
    assert_eq!(disks.has(block.name()).unwrap_or(false), found.is_some());
    assert!(found.as_ref().is_none_or(|found| found == block.data()));
    found.is_some()
}

pub(super) fn rebalance_all(disks: &Disks) {
    for name in disks.list(None, usize::MAX).found {
        disks.rebalance(name).unwrap();
    }
}

#[test]
fn listing_skips_and_reports_unreadable_directory() {
    let fixture = Fixture::new(1);
    let disks = fixture.open();
    put_all(&disks, 0..60);
    let all = disks.list(None, usize::MAX);
    assert!(all.unread.is_none());
    let name = all.found[30].to_string();
    let leaf = fixture.path("a").join(&name[..2]).join(&name[2..3]);
    fs::remove_dir_all(&leaf).unwrap();
    fs::write(&leaf, "not a directory").unwrap();
    let rest = disks.list(None, usize::MAX);
    assert!(matches!(rest.unread, Some(BlocksError::Unreadable { .. })), "{:?}", rest.unread);
    let others = all.found.iter().filter(|other| !other.to_string().starts_with(&name[..3]));
    assert!(others.eq(&rest.found));
}

#[test]
fn walk_resumes_on_any_disk_and_reports_an_offline_one() {
    let fixture = Fixture::new(3);
    let disks = fixture.open();
    put_all(&disks, 0..60);
    // Each page starts from the saved position, as after a restart.
    let walk_all = || {
        let mut position = WalkPosition::default();
        let mut names = Vec::new();
        let mut is_complete = true;
        loop {
            let mut walk = BlockWalk::after(position);
            let count = names.len();
            while names.len() == count && !walk.is_finished() {
                let page = disks.walk(&mut walk, 7);
                is_complete &= page.unread.is_none();
                names.extend(page.found);
            }
            if walk.is_finished() {
                names.sort();
                return (names, is_complete);
            }
            position = walk.position();
        }
    };
    assert_eq!(walk_all(), (disks.list(None, usize::MAX).found, true));
    let online_blocks = 60 - fixture.blocks_in("b");
    fixture.unmount("b");
    assert!(disks.poll());
    let (names, is_complete) = walk_all();
    assert_eq!((names.len(), is_complete), (online_blocks, false));
}

#[test]
fn blocks_are_spread_and_found_again() {
    let fixture = Fixture::new(3);
    put_all(&fixture.open(), 0..60);
    let counts = NAMES.map(|name| fixture.blocks_in(name));
    assert_eq!(counts.iter().sum::<usize>(), 60, "{counts:?}");
    assert!(counts.iter().all(|count| *count > 8), "{counts:?}");
    let disks = fixture.open();
    assert!((0..60).all(|number| is_readable(&disks, number)));
    assert_eq!(disks.list(None, usize::MAX).found.len(), 60);
    rebalance_all(&disks);
    assert_eq!(NAMES.map(|name| fixture.blocks_in(name)), counts, "all blocks are already on their preferred disks");
}

#[test]
fn a_new_disk_gets_its_share_and_one_without_capacity_is_emptied() {
    let mut fixture = Fixture::new(1);
    put_all(&fixture.open(), 0..60);
    fixture.add("b");
    let disks = fixture.open();
    assert!((0..60).all(|number| is_readable(&disks, number)));
    rebalance_all(&disks);
    assert!(fixture.blocks_in("b") > 15, "{}", fixture.blocks_in("b"));
    assert_eq!(fixture.blocks_in("a") + fixture.blocks_in("b"), 60);
    drop(disks);

    fixture.dirs[0].capacity = Capacity(0);
    let disks = fixture.open();
    put_all(&disks, 60..80);
    rebalance_all(&disks);
    assert_eq!((fixture.blocks_in("a"), fixture.blocks_in("b")), (0, 80));
    assert!((0..80).all(|number| is_readable(&disks, number)));
}

#[test]
fn blocks_overflow_to_next_disk_until_preferred_one_has_space() {
    let fixture = Fixture::new(2);
    let disks = fixture.open();
    fixture.faults.full.store(true, Ordering::Relaxed);
    put_all(&disks, 0..40);
    assert_eq!((fixture.blocks_in("a"), fixture.blocks_in("b")), (0, 40));
    rebalance_all(&disks);
    assert_eq!(fixture.blocks_in("b"), 40);
    fixture.faults.full.store(false, Ordering::Relaxed);
    rebalance_all(&disks);
    assert!(fixture.blocks_in("a") > 8);
    assert_eq!(fixture.blocks_in("a") + fixture.blocks_in("b"), 40);
    // A single full disk returns an error.
    let single = Fixture::new(1);
    single.faults.full.store(true, Ordering::Relaxed);
    assert!(matches!(single.open().put(&block(1)), Err(BlocksError::Full { .. })));
}

#[test]
fn unmounted_disk_goes_offline_and_returns_when_mounted() {
    let fixture = Fixture::new(2);
    let disks = fixture.open();
    put_all(&disks, 0..40);
    let blocks_on_a = fixture.blocks_in("a");
    fixture.unmount("a");
    assert!(disks.poll());
    assert!(!disks.poll(), "the change is reported only once");
    assert!(matches!(disks.statuses()[0].how, DirectoryState::Offline(_)));
    let (readable, unavailable): (Vec<u32>, Vec<u32>) = (0..40).partition(|number| is_readable(&disks, *number));
    assert_eq!(unavailable.len(), blocks_on_a);
    assert!(matches!(disks.has(block(unavailable[0]).name()), Err(BlocksError::Offline { .. })));
    put_all(&disks, 0..60);
    assert_eq!(fixture.blocks_in("b"), 60);
    assert_eq!(walk(&fixture.path("a")), [""; 0], "nothing is written below the mount point");
    // The removal fails, because the block may still be on the offline disk.
    let removed = unavailable[0];
    let retained = unavailable[1];
    assert!(matches!(disks.remove(block(removed).name()), Err(BlocksError::Offline { .. })));

    fixture.mount("a");
    assert!(disks.poll());
    assert_eq!(disks.statuses()[0].how, DirectoryState::InUse);
    assert!(is_readable(&disks, removed) && is_readable(&disks, retained));
    disks.remove(block(removed).name()).unwrap();
    disks.remove(block(readable[0]).name()).unwrap();
    rebalance_all(&disks);
    assert_eq!(fixture.blocks_in("a") + fixture.blocks_in("b"), 58, "duplicates are removed");
    assert!(!is_readable(&disks, removed));
}

#[test]
fn disk_unmounted_on_host_goes_offline_although_still_visible() {
    let fixture = Fixture::new(2);
    let disks = fixture.open();
    put_all(&disks, 0..40);
    let on_a = fixture.blocks_in("a");
    fixture.faults.detached.store(true, Ordering::Relaxed);
    assert!(disks.poll());
    let state = &disks.statuses()[0].how;
    assert!(matches!(state, DirectoryState::Offline(reason) if reason.contains("ReadWritePaths=")), "{state}");
    put_all(&disks, 0..60);
    assert_eq!((fixture.blocks_in("a"), fixture.blocks_in("b")), (on_a, 60));
    assert!(!disks.poll(), "a detached disk stays offline although it is visible");
    fixture.faults.detached.store(false, Ordering::Relaxed);
    assert!(disks.poll());
    assert_eq!(disks.statuses()[0].how, DirectoryState::InUse);
    drop(disks);

    fixture.faults.detached.store(true, Ordering::Relaxed);
    let disks = fixture.open();
    assert!(!disks.poll(), "a disk that never matched the host, as in a container, stays online");
    assert!((0..60).all(|number| is_readable(&disks, number)));
}

#[test]
fn directory_emptied_while_in_use_is_used_again() {
    let fixture = Fixture::new(2);
    let disks = fixture.open();
    put_all(&disks, 0..40);
    let blocks_on_a = fixture.blocks_in("a");
    for entry in fs::read_dir(fixture.path("a")).unwrap() {
        let path = entry.unwrap().path();
        fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path)).unwrap();
    }
    assert!(disks.poll(), "the change is detected immediately");
    assert!(matches!(disks.statuses()[0].how, DirectoryState::Emptied(_)));
    // The external deletion is still in progress.
    fs::write(fixture.path("a").join("last"), "").unwrap();
    assert!(!disks.poll() && walk(&fixture.path("a")) == ["last"]);
    fs::remove_file(fixture.path("a").join("last")).unwrap();
    assert!(!disks.poll() && !disks.poll(), "the marker is rewritten");
    assert!(disks.poll(), "the directory is back in use");
    assert_eq!(disks.statuses()[0].how, DirectoryState::InUse);
    assert_eq!((0..40).filter(|number| !is_readable(&disks, *number)).count(), blocks_on_a);
    put_all(&disks, 0..40);
    assert!(blocks_on_a > 0 && fixture.blocks_in("a") == blocks_on_a);
}

#[test]
fn without_any_disk_nothing_is_stored() {
    let fixture = Fixture::new(1);
    let disks = fixture.open();
    disks.put(&block(1)).unwrap();
    fixture.unmount("a");
    assert!(disks.poll());
    assert!(matches!(disks.put(&block(2)), Err(BlocksError::Offline { .. })));
    assert!(
        matches!(disks.get(block(1).name()), Err(BlocksError::Offline { .. })),
        "the block cannot be reported as absent"
    );
    assert!(disks.check_open().is_err());
    fixture.mount("a");
    assert!(disks.poll());
    assert_eq!(disks.check_open(), Ok(()));
    assert!(is_readable(&disks, 1) && !is_readable(&disks, 2));
}

#[test]
fn disk_with_failing_reads_is_offline_until_remounted() {
    let fixture = Fixture::new(2);
    let disks = fixture.open();
    put_all(&disks, 0..40);
    fixture.faults.reads_fail.store(true, Ordering::Relaxed);
    let failing = |number: &u32| disks.get(block(*number).name()).is_err();
    let failing: Vec<u32> = (0..40).filter(failing).collect();
    assert!(failing.len() >= 8);
    assert!(disks.poll());
    assert!(!is_readable(&disks, failing[0]));
    fixture.faults.reads_fail.store(false, Ordering::Relaxed);
    assert!(!disks.poll(), "the page cache is unreliable until a remount");
    fixture.unmount("a");
    assert!(!disks.poll());
    fixture.mount("a");
    assert!(disks.poll());
    assert!(is_readable(&disks, failing[0]));
}

#[test]
fn disk_with_failing_writes_still_serves_reads() {
    let fixture = Fixture::new(2);
    let disks = fixture.open();
    put_all(&disks, 0..40);
    fixture.faults.writes_fail.store(true, Ordering::Relaxed);
    put_all(&disks, 40..80);
    assert!(matches!(disks.statuses()[0].how, DirectoryState::ReadOnly(_)));
    assert!((0..80).all(|number| is_readable(&disks, number)));
    let (on_a, on_b): (Vec<u32>, Vec<u32>) = (0..40).partition(|number| disks.remove(block(*number).name()).is_err());
    assert!(!on_a.is_empty() && !on_b.is_empty());
    fixture.faults.writes_fail.store(false, Ordering::Relaxed);
    fixture.unmount("a");
    assert!(disks.poll());
    fixture.mount("a");
    assert!(disks.poll());
    assert_eq!(disks.statuses()[0].how, DirectoryState::InUse);
    assert!(on_a.iter().all(|number| disks.remove(block(*number).name()).is_ok()));
}

#[test]
fn disk_mounted_read_only_at_start_serves_reads() {
    let fixture = Fixture::new(2);
    put_all(&fixture.open(), 0..40);
    fixture.faults.read_only.store(true, Ordering::Relaxed);
    let disks = fixture.open();
    assert!(matches!(disks.statuses()[0].how, DirectoryState::ReadOnly(_)));
    let on_a = fixture.blocks_in("a");
    put_all(&disks, 40..80);
    assert!(on_a > 0 && (0..80).all(|number| is_readable(&disks, number)));
    assert_eq!((fixture.blocks_in("a"), fixture.blocks_in("b")), (on_a, 80 - on_a));
}

#[test]
fn copy_on_another_disk_replaces_corrupt_one() {
    let fixture = Fixture::new(2);
    let disks = fixture.open();
    fixture.faults.full.store(true, Ordering::Relaxed);
    put_all(&disks, 0..20);
    fixture.faults.full.store(false, Ordering::Relaxed);
    let name = block(3).name().to_string();
    let inner: PathBuf = [&name[..2], &name[2..3], &name].iter().collect();
    let corrupt = fixture.path("a").join(inner);
    fs::create_dir_all(corrupt.parent().unwrap()).unwrap();
    fs::write(&corrupt, b"corrupt").unwrap();
    let found = disks.get(block(3).name()).unwrap();
    assert_eq!(found.as_ref(), Some(block(3).data()));
    rebalance_all(&disks);
    assert!(is_readable(&disks, 3));
    assert_eq!(fixture.blocks_in("a") + fixture.blocks_in("b"), 20);
    assert_eq!(walk(&fixture.path("a/damaged")).len(), 1);
}
