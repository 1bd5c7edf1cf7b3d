//! Small disks that can be filled, and copies of data directories.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;

/// The mount option for the size of a disk. It is large enough for a node's default reserve of free space, and for
/// several minutes of small objects.
const DISK_SIZE: &str = "size=2g";
/// The file that fills a disk.
const BALLAST: &str = "ballast";
/// The size of one allocation while filling a disk. It is halved whenever there is too little space for it.
const STEP_MAX_BYTES: u64 = 64 << 20;
const STEP_MIN_BYTES: u64 = 64 << 10;

/// The arguments with which `unshare` can create a mount namespace here, as root or within a user namespace.
pub fn namespace() -> Option<&'static [&'static str]> {
    let candidates: [&[&str]; 2] = [&["-m"], &["-rm"]];
    let works = |flags: &&&[&str]| {
        let mounts = ["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", "/mnt"];
        let mut unshare = Command::new("unshare");
        let status = unshare.args(**flags).args(mounts).stderr(Stdio::null()).status();
        status.is_ok_and(|status| status.success())
    };
    candidates.iter().find(works).copied()
}

/// A small tmpfs, which is unmounted when this is dropped.
#[derive(Debug)]
pub(super) struct SmallDisk {
    directory: PathBuf,
}

impl SmallDisk {
    pub(super) fn mount(directory: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(directory)?;
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", DISK_SIZE, "tmpfs"]).arg(directory);
        if mount.status()?.success() {
            Ok(SmallDisk { directory: directory.to_owned() })
        } else {
            Err(io::Error::other("a small disk cannot be mounted"))
        }
    }

    /// Fills the disk until about `free_bytes` remain. It allocates in steps, because nodes may write and delete
    /// concurrently.
    pub(super) fn fill(&self, free_bytes: u64) -> io::Result<()> {
        let ballast = File::create(self.directory.join(BALLAST))?;
        let mut allocated = 0;
        let mut step = STEP_MAX_BYTES;
        while step >= STEP_MIN_BYTES {
            let disk = statvfs(&self.directory)?;
            let remaining = (disk.f_bavail * disk.f_frsize).saturating_sub(free_bytes);
            let length = remaining.min(step);
            if length == 0 {
                break;
            }
            match fallocate(&ballast, FallocateFlags::empty(), allocated, length) {
                Ok(()) => allocated += length,
                Err(Errno::NOSPC) => step /= 2,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Releases the space that [`Self::fill`] allocated.
    pub(super) fn empty(&self) -> io::Result<()> {
        match std::fs::remove_file(self.directory.join(BALLAST)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, because exiting processes may still have open files. The namespace disappears with this
        // process.
        let _ = Command::new("umount").arg("-l").arg(&self.directory).status();
    }
}

/// Copies a directory recursively, without its sockets.
pub(super) fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let to = to.join(entry.file_name());
        if kind.is_dir() {
            copy_directory(&entry.path(), &to)?;
        } else if kind.is_file() {
            std::fs::copy(entry.path(), to)?;
        }
    }
    Ok(())
}

/// Appends a suffix to the last component of a path.
pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(suffix);
    name.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_includes_nested_files_but_not_sockets() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path().join("a");
        let copy = temporary.path().join("b");
        std::fs::create_dir_all(directory.join("deep/er")).unwrap();
        std::fs::write(directory.join("deep/er/file"), "content").unwrap();
        let _socket = std::os::unix::net::UnixListener::bind(directory.join("socket")).unwrap();
        copy_directory(&directory, &copy).unwrap();
        assert_eq!(std::fs::read(copy.join("deep/er/file")).unwrap(), b"content");
        assert!(!copy.join("socket").exists());
        assert_eq!(with_suffix(&copy, ".old"), temporary.path().join("b.old"));
    }
}
