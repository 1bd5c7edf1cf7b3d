//! Faults that end without a restart: no file descriptors, a read-only mount and no inodes.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::io::Errno;

use super::disks::{Fixture, block, is_readable, put_all};
use super::subjects::{open_engine, small_config};
use super::workload::rows;
use super::{SeededRandom, apply_to, put};
use crate::blocks::directory::BlockDir;
use crate::blocks::packing::Packing;
use crate::engine::{Engine, Step};
use crate::fault::sync_failed;
use crate::files::{FileHandle, Files, OpenFor};
use crate::memory::{Loss, SimDisk};
use crate::{BlocksError, DirectoryState, RowsError, StorageFault};

const FAULTS: [StorageFault; 2] = [StorageFault::NoDescriptors, StorageFault::ReadOnly];

/// A disk that rejects every operation which `fault` affects, once `allowed` of them have succeeded.
#[derive(Clone)]
struct RejectingDisk {
    disk: SimDisk,
    fault: StorageFault,
    allowed: Arc<AtomicUsize>,
}

struct RejectingFile(RejectingDisk, Arc<dyn FileHandle>);

impl RejectingDisk {
    fn new(fault: StorageFault) -> Self {
        let disk = SimDisk::new();
        let allowed = Arc::new(AtomicUsize::new(usize::MAX));
        RejectingDisk { disk, fault, allowed }
    }

    fn allow(&self, operations: usize) {
        self.allowed.store(operations, Ordering::Relaxed);
    }

    fn is_fault_active(&self) -> bool {
        self.allowed.load(Ordering::Relaxed) == 0
    }

    fn check(&self, fault: StorageFault, errno: Errno) -> io::Result<()> {
        if self.fault == fault {
            if self.is_fault_active() {
                return Err(errno.into());
            }
            self.allowed.fetch_sub(1, Ordering::Relaxed);
        }
        Ok(())
    }

    fn check_open(&self) -> io::Result<()> {
        self.check(StorageFault::NoDescriptors, Errno::MFILE)
    }

    fn check_write(&self) -> io::Result<()> {
        self.check(StorageFault::ReadOnly, Errno::ROFS)
    }

    fn after_power_cut(&self) -> SimDisk {
        self.disk.after_power_cut(self.disk.steps(), Loss::Everything, 1)
    }
}

impl Files for RejectingDisk {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.check_write().and_then(|()| self.disk.create_dir(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.check_open().and_then(|()| self.disk.list(path))
    }

    fn open(&self, path: &Path, mode: OpenFor) -> io::Result<Arc<dyn FileHandle>> {
        self.check_open()?;
        if mode != OpenFor::Read {
            self.check_write()?;
        }
        Ok(Arc::new(RejectingFile(self.clone(), self.disk.open(path, mode)?)))
    }

    fn size(&self, path: &Path) -> io::Result<Option<u64>> {
        self.disk.size(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.check_write().and_then(|()| self.disk.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.check_write().and_then(|()| self.disk.remove(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.check_open().and_then(|()| self.disk.sync_dir(path))
    }

    fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        self.disk.free_bytes(path)
    }
}

impl FileHandle for RejectingFile {
    fn read_at(&self, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
        self.1.read_at(offset, bytes)
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.check_write().and_then(|()| self.1.write_at(offset, data))
    }

    fn reserve(&self, bytes: u64) -> io::Result<()> {
        self.0.check_write().and_then(|()| self.1.reserve(bytes))
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        self.0.check_write().and_then(|()| self.1.truncate(bytes))
    }

    fn size(&self) -> io::Result<u64> {
        self.1.size()
    }

    fn sync_data(&self) -> io::Result<()> {
        self.1.sync_data()
    }
}

fn open_dir(files: impl Files + 'static) -> BlockDir {
    BlockDir::open(Arc::new(files), Path::new("/"), 0, Packing::Uncompressed).unwrap()
}

#[test]
fn block_directory_recovers_from_a_temporary_fault_at_every_step() {
    for fault in FAULTS {
        for allowed in 0.. {
            let files = RejectingDisk::new(fault);
            let dir = open_dir(files.clone());
            let [retained, removed, new] = [1, 2, 3].map(block);
            dir.put(&retained).and_then(|()| dir.put(&removed)).unwrap();
            let work = || [dir.put(&retained), dir.put(&new), dir.remove(removed.name())];
            files.allow(allowed);
            let errors: Vec<BlocksError> = work().into_iter().filter_map(Result::err).collect();
            if errors.is_empty() {
                break;
            }
            assert!(errors.iter().all(|error| error.fault() == Some(fault)), "{errors:?}");
            assert!(!dir.refresh_mount_state(), "the fault has not ended");
            let durable = open_dir(files.after_power_cut());
            assert_eq!(durable.has(retained.name()), Ok(true));
            assert!(dir.has(new.name()) == Ok(false) || durable.has(new.name()) == Ok(true));

            files.allow(usize::MAX);
            dir.refresh_mount_state();
            assert_eq!(work(), [Ok(()), Ok(()), Ok(())], "{fault} after {allowed}");
            for dir in [&dir, &open_dir(files.after_power_cut())] {
                let found = [&retained, &removed, &new].map(|block| dir.get(block.name()).unwrap().is_some());
                assert_eq!(found, [true, false, true], "{fault} after {allowed}");
            }
        }
    }
}

#[test]
fn reads_without_descriptors_count_against_neither_the_block_nor_the_disk() {
    let files = RejectingDisk::new(StorageFault::NoDescriptors);
    let dir = open_dir(files.clone());
    let block = block(1);
    dir.put(&block).unwrap();
    files.allow(0);
    let error = dir.get(block.name()).unwrap_err();
    assert_eq!(error.fault(), Some(StorageFault::NoDescriptors));
    assert_eq!((dir.consecutive_read_failures(), dir.has(block.name())), (0, Ok(true)));
}

#[test]
fn failed_sync_is_never_temporary() {
    for errno in [Errno::ROFS, Errno::MFILE, Errno::IO] {
        assert_eq!(StorageFault::temporary(&sync_failed(errno.into())), None);
    }
    let files = RejectingDisk::new(StorageFault::ReadOnly);
    let dir = open_dir(files.clone());
    dir.put(&block(1)).unwrap();
    // The removal succeeds, and the sync of its directory fails.
    files.disk.fail_after(1);
    assert!(dir.remove(block(1).name()).is_err());
    assert!(!dir.refresh_mount_state());
    let error = dir.remove(block(1).name()).unwrap_err();
    assert_eq!(error.fault(), Some(StorageFault::DiskFailed));
}

#[test]
fn remounted_disk_is_reported_without_a_write_and_used_again() {
    let fixture = Fixture::new(1);
    let set_read_only = |is_read_only| fixture.faults.read_only.store(is_read_only, Ordering::Relaxed);
    for is_read_only_at_start in [false, true] {
        set_read_only(is_read_only_at_start);
        let disks = fixture.open();
        set_read_only(true);
        assert!(!disks.poll());
        assert!(matches!(disks.statuses()[0].how, DirectoryState::ReadOnly(_)));
        assert_eq!(disks.put(&block(9)).unwrap_err().fault(), Some(StorageFault::ReadOnly));
        set_read_only(false);
        assert!(disks.poll(), "the node must check for blocks that it missed");
        assert_eq!(disks.statuses()[0].how, DirectoryState::InUse);
        put_all(&disks, 0..5);
    }
}

#[test]
fn disk_without_inodes_is_full_and_accepts_deletions() {
    let fixture = Fixture::new(1);
    let disks = fixture.open();
    put_all(&disks, 0..2);
    fixture.faults.no_inodes.store(true, Ordering::Relaxed);
    assert!(matches!(disks.put(&block(2)), Err(BlocksError::Full { .. })));
    assert_eq!(disks.statuses()[0].free_bytes, Some(0));
    let directories = || fixture.path("a").read_dir().unwrap().count();
    let before = directories();
    (1..20).for_each(|number| disks.remove(block(number).name()).unwrap());
    assert!(is_readable(&disks, 0) && !is_readable(&disks, 1) && directories() == before);
    fixture.faults.no_inodes.store(false, Ordering::Relaxed);
    put_all(&disks, 1..3);
}

#[test]
fn disk_that_rejects_writes_is_reported_as_full_until_a_write_succeeds() {
    let fixture = Fixture::new(1);
    let disks = fixture.open();
    let is_reported_full = || disks.statuses()[0].free_bytes == Some(0);
    put_all(&disks, 0..1);
    fixture.faults.over_quota.store(true, Ordering::Relaxed);
    assert!(!is_reported_full());
    assert!(matches!(disks.put(&block(1)), Err(BlocksError::Full { .. })));
    assert!(is_reported_full());
    // Storing an existing block writes nothing.
    put_all(&disks, 0..1);
    fixture.faults.over_quota.store(false, Ordering::Relaxed);
    assert!(is_reported_full());
    assert!(disks.accepts_blocks(), "only the status is affected");
    put_all(&disks, 1..2);
    assert!(!is_reported_full());
}

#[test]
fn row_store_recovers_from_a_temporary_fault_at_every_step() {
    for fault in FAULTS {
        let mut stalls = 0;
        for allowed in 0.. {
            let files = RejectingDisk::new(fault);
            let random = Arc::new(SeededRandom::new(5));
            let (engine, _) = Engine::open(Arc::new(files.clone()), Path::new("/"), small_config(), random).unwrap();
            let mut expected = BTreeMap::new();
            // Enough for new segments, checkpoints, merges and cleaning.
            let mut work = |values: std::ops::Range<u8>| {
                for value in values {
                    let batch = vec![put([value % 5], [value; 1000])];
                    match engine.apply(batch.clone()) {
                        Ok(_) => apply_to(&mut expected, &batch),
                        Err(error) => assert!(matches!(error, RowsError::Full { .. }), "{allowed}: {error}"),
                    }
                    if engine.write_step() == Step::Stalled {
                        assert_eq!(engine.fault(), Some(fault));
                        stalls += 1;
                    }
                    engine.index_step();
                    engine.clean_step();
                }
            };
            files.allow(allowed);
            work(0..40);
            if !files.is_fault_active() {
                break;
            }
            files.allow(usize::MAX);
            work(40..60);
            while engine.write_step() == Step::Worked {}
            assert_eq!(engine.fault(), None);
            assert_eq!(rows(&engine), expected, "{fault} after {allowed}");
            let (restarted, _) = open_engine(&files.after_power_cut(), small_config()).unwrap();
            assert_eq!(rows(&restarted), expected, "{fault} after {allowed}");
        }
        assert!(stalls > 0, "{fault}");
    }
}
