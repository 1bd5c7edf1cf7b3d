//! Measures the raw write throughput of the disk, which is the upper bound for large uploads.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::thread;
use std::time::Duration;

use memmap2::{Advice, MmapMut};
use rustix::fs::{OFlags, fcntl_setfl};

use crate::clock::Clock;

const WRITERS: usize = 16;
const MIB: usize = 1 << 20;
const HUGE_PAGE_BYTES: usize = 2 * MIB;

/// The durable write throughput in MiB/s for files of `file_mib` MiB. Each file is written with direct I/O, synced and
/// renamed, and then its directory is synced.
pub(super) fn durable_mib_per_s(directory: &Path, file_mib: u32, duration: Duration) -> io::Result<f64> {
    let scratch = tempfile::tempdir_in(directory)?;
    let mut random_bytes = MmapMut::map_anon(2 * HUGE_PAGE_BYTES)?;
    // Use huge pages if possible, as a node does, because a disk can be much slower with scattered pages.
    let _ = random_bytes.advise(Advice::HugePage);
    fastrand::fill(&mut random_bytes);
    let buffer = &random_bytes[random_bytes.as_ptr().addr().wrapping_neg() % HUGE_PAGE_BYTES..][..MIB];
    rustix::fs::sync();
    let clock = Clock::start();
    let write = || {
        let writer_directory = tempfile::tempdir_in(&scratch)?.keep();
        let mut written_mib = 0;
        while clock.elapsed() < duration {
            let mut file = File::create(writer_directory.join("new"))?;
            // If the file system does not support direct I/O, stores use the page cache too.
            let _ = fcntl_setfl(&file, OFlags::DIRECT);
            (0..file_mib).try_for_each(|_| file.write_all(buffer))?;
            file.sync_data()?;
            fs::rename(writer_directory.join("new"), writer_directory.join(written_mib.to_string()))?;
            File::open(&writer_directory)?.sync_all()?;
            written_mib += file_mib;
        }
        Ok(written_mib)
    };
    let written_mib: io::Result<u32> = thread::scope(|scope| {
        let writers = [(); WRITERS].map(|()| scope.spawn(write));
        writers.into_iter().map(|writer| writer.join().expect("writing does not panic")).sum()
    });
    Ok(f64::from(written_mib?) / clock.elapsed().as_secs_f64())
}
