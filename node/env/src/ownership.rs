//! The ownership of files that root creates.
//!
//! A data directory belongs to the user that runs the node. Commands that run as root must not leave files there which
//! that user cannot read, so new files are given to the owner of their directory.

use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::fchown;
use std::path::Path;

use rustix::fs::{Mode, OFlags, Stat, open, stat};

/// The directory that contains `path`.
pub(crate) fn parent_dir(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// If this process runs as root, gives a file that it has just created to the owner of its directory.
pub fn inherit_owner(created: impl AsFd, dir: impl FnOnce() -> rustix::io::Result<Stat>) {
    if !rustix::process::geteuid().is_root() {
        return;
    }
    if let Ok(dir) = dir()
        && dir.st_uid != 0
    {
        // Some network file systems reject this, but they have only one user anyway.
        let _ = fchown(created, Some(dir.st_uid), Some(dir.st_gid));
    }
}

/// Like [`inherit_owner`], for a directory that was just created.
pub fn inherit_dir_owner(created: &Path) {
    // The owner of the parent may have replaced it with a symbolic link in the meantime.
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    if let Ok(dir) = open(created, flags, Mode::empty()) {
        inherit_owner(dir, || stat(parent_dir(created)));
    }
}

/// Creates a directory and its missing parents, each with the owner of its parent.
pub fn create_dirs(dir: &Path) -> io::Result<()> {
    let missing = dir.ancestors().take_while(|path| !path.as_os_str().is_empty() && !path.exists());
    let missing: Vec<&Path> = missing.collect();
    std::fs::create_dir_all(dir)?;
    missing.into_iter().rev().for_each(inherit_dir_owner);
    Ok(())
}
