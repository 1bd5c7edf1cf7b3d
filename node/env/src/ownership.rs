//! Whose what root makes is.
//!
//! A data folder belongs to the user that runs the node. Root may work on it too, and must not leave files there that this
//! user cannot read: what root makes belongs to the owner of the folder that it lies in.

use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::fchown;
use std::path::Path;

use rustix::fs::{Mode, OFlags, Stat, open, stat};

/// The folder that a path lies in.
pub(crate) fn folder_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// Gives what this process has just made to the owner of the folder that it lies in, if root made it.
pub fn follow(made: impl AsFd, folder: impl FnOnce() -> rustix::io::Result<Stat>) {
    if !rustix::process::geteuid().is_root() {
        return;
    }
    if let Ok(folder) = folder()
        && folder.st_uid != 0
    {
        // Some network file systems refuse it, and know nobody but one user anyway.
        let _ = fchown(made, Some(folder.st_uid), Some(folder.st_gid));
    }
}

/// The same for a folder that was just made.
pub fn follow_folder(made: &Path) {
    // The owner of the folder above may have put a link there meanwhile.
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    if let Ok(folder) = open(made, flags, Mode::empty()) {
        follow(folder, || stat(folder_of(made)));
    }
}

/// Makes a folder and its missing parents.
pub fn create_folders(folder: &Path) -> io::Result<()> {
    let missing = folder
        .ancestors()
        .take_while(|path| !path.as_os_str().is_empty() && !path.exists());
    let missing: Vec<&Path> = missing.collect();
    std::fs::create_dir_all(folder)?;
    missing.into_iter().rev().for_each(follow_folder);
    Ok(())
}
