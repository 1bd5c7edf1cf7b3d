//! Detects disks that neither complete nor fail writes, such as a frozen file system or a hung device.
//!
//! A disk that is in use is monitored through the node's own writes ([`PendingWrites`]). An idle one is probed only
//! rarely, so that it can spin down.
//!
//! A probe updates the modification time of a directory and syncs it. That is a real write, but it creates no file and
//! needs no free space. Each directory has at most one probe in flight, so a stalled disk blocks one thread.
//!
//! A probe also detects a file system that the kernel has made read-only after an error, which its mount flags may not
//! show.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::{Timespec, Timestamps, UTIME_NOW, futimens};
use tokio::task::JoinHandle;
use trellis_locks::Mutex;
use trellis_storage::WriteProgress;

/// A disk is stalled once a write has been pending for this long: twice the default deadline of a request.
pub(crate) const STALL_THRESHOLD: Duration = Duration::from_secs(10);

/// The directories with pending writes: their counts of finished writes, and the monotonic time at which each count was
/// first observed.
#[derive(Debug, Default)]
pub(crate) struct PendingWrites(Mutex<BTreeMap<String, (u64, Duration)>>);

impl PendingWrites {
    /// Records the progress of a directory's writes. Returns how long none has finished, if its disk is stalled.
    pub(crate) fn observe(&self, directory: &str, progress: WriteProgress, now: Duration) -> Option<Duration> {
        let mut pending = self.0.lock();
        let previous = pending.remove(directory);
        if !progress.is_pending {
            return None;
        }
        let unchanged = previous.filter(|(finished, _)| *finished == progress.finished);
        let since = unchanged.map_or(now, |(_, since)| since);
        pending.insert(directory.to_owned(), (progress.finished, since));
        Some(now.saturating_sub(since)).filter(|waited| *waited >= STALL_THRESHOLD)
    }
}

/// The state of the probes of all directories.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    /// The probes in flight: their directories, and their start in monotonic time.
    in_flight: Mutex<BTreeMap<String, Duration>>,
    /// The directories whose last probe found a read-only file system.
    read_only: Mutex<BTreeSet<String>>,
}

impl Probes {
    /// Runs `probe` on a blocking thread, unless the previous probe of this directory is still in flight.
    pub(crate) fn start(
        self: &Arc<Self>,
        directory: &str,
        now: Duration,
        probe: impl FnOnce(&Path) -> io::Result<()> + Send + 'static,
    ) -> Option<JoinHandle<()>> {
        let mut in_flight = self.in_flight.lock();
        if in_flight.contains_key(directory) {
            return None;
        }
        in_flight.insert(directory.to_owned(), now);
        let probes = self.clone();
        let directory = directory.to_owned();
        Some(tokio::task::spawn_blocking(move || {
            // A write that fails is not a stall. The stores report their own I/O errors.
            let result = probe(Path::new(&directory));
            let result = result.inspect_err(|error| tracing::debug!(directory, %error, "disk probe failed"));
            if result.is_err_and(|error| error.kind() == io::ErrorKind::ReadOnlyFilesystem) {
                probes.read_only.lock().insert(directory.clone())
            } else {
                probes.read_only.lock().remove(&directory)
            };
            probes.in_flight.lock().remove(&directory);
        }))
    }

    /// How long the disk of this directory has been blocking a write, if it is stalled.
    pub(crate) fn stalled_for(&self, directory: &str, now: Duration) -> Option<Duration> {
        let waited = now.saturating_sub(*self.in_flight.lock().get(directory)?);
        (waited >= STALL_THRESHOLD).then_some(waited)
    }

    /// Whether the last probe of this directory found a read-only file system.
    pub(crate) fn is_read_only(&self, directory: &str) -> bool {
        self.read_only.lock().contains(directory)
    }
}

/// Writes to the file system of a directory and waits until the write is durable.
pub(crate) fn touch(directory: &Path) -> io::Result<()> {
    let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
    let times = Timestamps { last_access: now, last_modification: now };
    let directory = File::open(directory)?;
    futimens(&directory, &times)?;
    directory.sync_all()
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::SystemTime;

    use super::*;

    #[tokio::test]
    async fn disk_is_stalled_from_the_threshold_until_its_probe_returns() {
        let probes = Arc::new(Probes::default());
        let start = Duration::from_secs(100);
        let (thaw, frozen) = mpsc::channel::<()>();
        let blocked = probes.start("/frozen", start, move |_| frozen.recv().map_err(io::Error::other));
        let failing = probes.start("/failing", start, |_| Err(io::Error::other("no space")));
        failing.unwrap().await.unwrap();
        let late = start + STALL_THRESHOLD;
        assert!(probes.start("/frozen", late, |_| Ok(())).is_none());
        assert_eq!(probes.stalled_for("/frozen", start + STALL_THRESHOLD / 2), None);
        assert_eq!(probes.stalled_for("/frozen", late), Some(STALL_THRESHOLD));
        assert_eq!(probes.stalled_for("/failing", late), None);
        thaw.send(()).unwrap();
        blocked.unwrap().await.unwrap();
        assert_eq!(probes.stalled_for("/frozen", late), None);
    }

    #[test]
    fn disk_is_stalled_only_while_a_write_is_pending_and_none_finishes() {
        let writes = PendingWrites::default();
        let observe = |finished, is_pending, seconds| {
            let progress = WriteProgress { finished, is_pending };
            let waited = writes.observe("/disk", progress, Duration::from_secs(seconds));
            waited.map(|waited| waited.as_secs())
        };
        assert_eq!([observe(1, false, 0), observe(1, false, 50)], [None; 2], "idle");
        assert_eq!([observe(1, true, 100), observe(2, true, 150)], [None; 2], "busy");
        assert_eq!([observe(2, true, 159), observe(2, true, 160)], [None, Some(10)]);
        assert_eq!(observe(3, true, 161), None);
    }

    #[tokio::test]
    async fn disk_is_read_only_until_a_probe_succeeds() {
        let probes = Arc::new(Probes::default());
        let rejected = probes.start("/disk", Duration::ZERO, |_| Err(io::ErrorKind::ReadOnlyFilesystem.into()));
        rejected.unwrap().await.unwrap();
        assert!(probes.is_read_only("/disk") && !probes.is_read_only("/other"));
        probes.start("/disk", Duration::ZERO, |_| Ok(())).unwrap().await.unwrap();
        assert!(!probes.is_read_only("/disk"));
    }

    #[test]
    fn probe_writes_without_creating_a_file() {
        let directory = tempfile::tempdir().unwrap();
        let handle = File::open(directory.path()).unwrap();
        handle.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        touch(directory.path()).unwrap();
        assert!(handle.metadata().unwrap().modified().unwrap() > SystemTime::UNIX_EPOCH);
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }
}
