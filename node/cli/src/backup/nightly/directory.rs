//! Gives a repository in a directory to the node's user.
//!
//! Only the repository's own files change their owner, so a mistyped path gives nothing else away. The user may already own
//! some of them, so the walk follows no link.

use std::ffi::{CStr, CString};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Dir, FileType, Mode, OFlags, fstat, openat};
use rustix::io::Errno;
use rustix::process::geteuid;
use trellis_mirror::backup::TOP_NAMES;

use crate::backup::local::FILES;
use crate::joining::drop_in;
use crate::joining::service::{User, resolve};
use crate::terminal::output::quoted;

const FLAGS: OFlags = OFlags::NOFOLLOW.union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);
/// The depth of a repository's files below its top names.
const DEPTH_MAX: u32 = 2;

fn unusable(path: &Path, reason: &str) -> String {
    format!("the nightly backup cannot use {}: {reason}", quoted(path))
}

/// Fails if the user could not get the directory, which need not exist. Returns its absolute path without symbolic links.
pub(super) fn check(given: &Path, user: User) -> Result<PathBuf, String> {
    let unusable = |reason: String| unusable(given, &reason);
    let absolute = std::path::absolute(given).map_err(|error| unusable(error.to_string()))?;
    let absolute: PathBuf = absolute.components().collect();
    let path = resolve(&absolute);
    if path.to_str().is_none() {
        return Err(unusable("the path is not valid UTF-8. Choose another path".to_owned()));
    }
    let [mounted, fstab] = drop_in::mount_tables();
    drop_in::mounted_disk(&path, &mounted, &fstab).map_err(unusable)?;
    user.check_parents(&path).map_err(unusable)?;
    if resolve(&FILES.directory).starts_with(&path) {
        return Err(unusable("it would contain the key file. Choose another directory".to_owned()));
    }
    let is_own = path.metadata().is_ok_and(|metadata| metadata.uid() == user.id);
    if absolute.is_symlink() && !is_own {
        return Err(unusable("it is a symbolic link. Specify the directory itself".to_owned()));
    }
    // `Repository::init` reports a directory that cannot be opened.
    let entries = open_root(&path).and_then(|root| names(&root)).unwrap_or_default();
    if !is_own && has_other_files(&entries) && user.can_write(&path) != Some(true) {
        return Err(unusable(format!(
            "it has other files, so it is not given to the node's user. Choose a new directory, such as {}",
            quoted(&path.join("trellis"))
        )));
    }
    Ok(path)
}

/// Changes the owner of an existing repository, and fails if the user still cannot write to it.
pub(super) fn give_to(path: &Path, user: User) -> Result<(), String> {
    if geteuid().is_root() {
        let steps = || {
            let root = open_root(path)?;
            let entries = names(&root)?;
            for name in entries.iter().filter(|name| is_top_name(name)) {
                give_tree(&root, name, user, DEPTH_MAX)?;
            }
            if !has_other_files(&entries) {
                change_owner(&root, user);
            }
            Ok(())
        };
        steps().map_err(|error: Errno| unusable(path, &format!("cannot change its owner: {error}")))?;
    }
    if user.can_write(path) == Some(false) {
        let advice = "On a file system without owners, such as exFAT, mount the disk with the option";
        let reason = format!("the node's user cannot write to it. {advice} uid={}", user.id);
        return Err(unusable(path, &reason));
    }
    Ok(())
}

/// A warning for a repository that would be lost together with the node's data, as it is if its disk is not mounted.
pub(super) fn same_disk_note(path: &Path, data_dir: &Path) -> Option<String> {
    let is_same = path.metadata().ok()?.dev() == data_dir.metadata().ok()?.dev();
    is_same.then(|| {
        "The repository is on the same file system as the node's data. Check that its disk is mounted.".to_owned()
    })
}

fn open_root(path: &Path) -> Result<OwnedFd, Errno> {
    openat(CWD, path, FLAGS | OFlags::DIRECTORY, Mode::empty())
}

fn names(directory: &OwnedFd) -> Result<Vec<CString>, Errno> {
    let entries = Dir::read_from(directory)?.map(|entry| entry.map(|entry| entry.file_name().to_owned()));
    let mut names = entries.collect::<Result<Vec<CString>, Errno>>()?;
    names.retain(|name| !matches!(name.to_bytes(), b"." | b".."));
    Ok(names)
}

fn is_top_name(name: &CStr) -> bool {
    TOP_NAMES.iter().any(|top| top.as_bytes() == name.to_bytes())
}

fn has_other_files(names: &[CString]) -> bool {
    (names.iter()).any(|name| !is_top_name(name) && name.to_bytes() != b"lost+found")
}

fn give_tree(parent: &OwnedFd, name: &CStr, user: User, depth: u32) -> Result<(), Errno> {
    let file = match openat(parent, name, FLAGS, Mode::empty()) {
        // It is a symbolic link, or a prune has just deleted it.
        Err(Errno::LOOP | Errno::NOENT) => return Ok(()),
        opened => opened?,
    };
    let stat = fstat(&file)?;
    let kind = FileType::from_raw_mode(stat.st_mode);
    if kind == FileType::Directory && depth > 0 {
        for name in names(&file)? {
            give_tree(&file, &name, user, depth - 1)?;
        }
    }
    // A file with a second name can be any file on the disk.
    let is_own_file = kind == FileType::RegularFile && stat.st_nlink == 1;
    if stat.st_uid != user.id && (kind == FileType::Directory || is_own_file) {
        change_owner(&file, user);
    }
    Ok(())
}

/// Some file systems have no owners, so only the final check of the access counts.
fn change_owner(file: &OwnedFd, user: User) {
    let _ = std::os::unix::fs::fchown(file, Some(user.id), Some(user.group));
}
