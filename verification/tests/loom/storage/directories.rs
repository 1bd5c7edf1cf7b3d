//! Concurrent syncs (`fsync`) of one directory, which callers share.

use std::path::Path;

use super::dir_syncs::DirSyncs;
use super::disk::Disk;
use super::files::{Files, OpenFor};
use crate::sync::Arc;
use crate::{explore, spawn};

fn create_and_sync(disk: &Disk, syncs: &DirSyncs, name: &str) -> std::io::Result<()> {
    disk.open(Path::new(name), OpenFor::Create).unwrap();
    syncs.sync(disk, Path::new("/"))
}

/// This test detects the following bugs: a caller that relies on a sync that was already in progress; a sync that
/// finishes without waking the waiters.
#[test]
fn directory_sync_returns_only_when_the_change_is_durable() {
    explore(3, || {
        let disk = Disk::default();
        let syncs = Arc::new(DirSyncs::default());
        let callers = ["/a", "/b", "/c"].map(|name| {
            let disk = disk.clone();
            let syncs = syncs.clone();
            spawn(move || {
                create_and_sync(&disk, &syncs, name).unwrap();
                assert!(disk.after_power_cut().exists(name), "reported before it was durable");
            })
        });
        callers.into_iter().for_each(|caller| caller.join().unwrap());
    });
}

/// A sync that follows a failed one may succeed without persisting anything. This test detects the following bugs:
/// reporting the error only to the first caller.
#[test]
fn failed_directory_sync_is_reported_to_all_callers() {
    explore(3, || {
        let disk = Disk::default();
        let syncs = Arc::new(DirSyncs::default());
        disk.break_after(0);
        let callers = ["/a", "/b"].map(|name| {
            let disk = disk.clone();
            let syncs = syncs.clone();
            spawn(move || assert!(create_and_sync(&disk, &syncs, name).is_err()))
        });
        callers.into_iter().for_each(|caller| caller.join().unwrap());
    });
}
