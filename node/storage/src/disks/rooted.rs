//! File operations relative to an open directory handle.
//!
//! Every operation applies to the directory that was opened, even if a file system is later mounted or unmounted at its
//! path. Files for a disk that has disappeared are therefore never written below its mount point.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

use rustix::fs::{
    AtFlags, CWD, Dir, Mode, OFlags, ResolveFlags, Stat, StatVfsMountFlags, fstat, fstatfs, fstatvfs, mkdirat, openat,
    openat2, renameat, stat, statat, unlinkat,
};
use rustix::io::Errno;

use trellis_env::closing::BackgroundClose;
use trellis_env::ownership::inherit_owner;

use super::mounts;
use crate::fault::sync_failed;
use crate::files::{FileHandle, Files, Inodes, OpenFor, RealFile};

const DIR_FLAGS: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
/// The usual modes for new files and directories, before the umask is applied.
const FILE_MODE: Mode = Mode::from_raw_mode(0o666);
const DIR_MODE: Mode = Mode::from_raw_mode(0o777);
/// The types that statfs(2) reports for ext4 and XFS, which flush the drive before they commit their journals.
const FLUSHING_MAGICS: [u32; 2] = [0xEF53, 0x5846_5342];

/// The file system below one open directory. All paths must start with that directory's path.
#[derive(Debug)]
pub(crate) struct RootedFiles {
    root: PathBuf,
    handle: BackgroundClose,
}

impl RootedFiles {
    /// Opens an existing directory.
    pub(crate) fn open(root: &Path) -> io::Result<Self> {
        Ok(RootedFiles {
            handle: File::from(openat(CWD, root, DIR_FLAGS, Mode::empty())?).into(),
            root: root.to_owned(),
        })
    }

    fn relative<'a>(&self, path: &'a Path) -> io::Result<&'a Path> {
        let relative = path.strip_prefix(&self.root).map_err(io::Error::other)?;
        let is_root = relative.as_os_str().is_empty();
        Ok(if is_root { Path::new(".") } else { relative })
    }

    fn dir(&self, path: &Path) -> io::Result<OwnedFd> {
        Ok(openat(&self.handle, self.relative(path)?, DIR_FLAGS, Mode::empty())?)
    }
}

fn identity(status: &Stat) -> (u64, u64) {
    (status.st_dev, status.st_ino)
}

impl Files for RootedFiles {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        match mkdirat(&self.handle, self.relative(path)?, DIR_MODE) {
            Err(Errno::EXIST) => Ok(()),
            created => {
                created?;
                inherit_owner(self.dir(path)?, || fstat(&self.handle));
                Ok(())
            }
        }
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let mut names: Vec<String> = self.list_inodes(path)?.into_iter().map(|(name, _)| name).collect();
        names.sort();
        Ok(names)
    }

    fn list_inodes(&self, path: &Path) -> io::Result<Vec<(String, u64)>> {
        let mut entries = Vec::new();
        for entry in Dir::new(self.dir(path)?)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name != "." && name != ".." {
                entries.push((name, entry.ino()));
            }
        }
        Ok(entries)
    }

    fn open(&self, path: &Path, mode: OpenFor) -> io::Result<Arc<dyn FileHandle>> {
        let flags = match mode {
            OpenFor::Read => OFlags::RDONLY,
            OpenFor::Write => OFlags::RDWR,
            OpenFor::Create => OFlags::RDWR | OFlags::CREATE | OFlags::EXCL,
        };
        let file = openat(&self.handle, self.relative(path)?, flags | OFlags::CLOEXEC, FILE_MODE)?;
        if mode == OpenFor::Create {
            inherit_owner(&file, || fstat(&self.handle));
        }
        Ok(Arc::new(RealFile::new(file.into())))
    }

    fn open_cached(&self, path: &Path) -> Option<Arc<dyn FileHandle>> {
        let flags = OFlags::RDONLY | OFlags::CLOEXEC;
        let cached = ResolveFlags::CACHED;
        let path = self.relative(path).ok()?;
        let open = |flags| openat2(&self.handle, path, flags, Mode::empty(), cached);
        // A read that updates the access time can wait for the file system's journal. Only the owner may prevent that.
        let opened = match open(flags | OFlags::NOATIME) {
            Err(Errno::PERM) => open(flags),
            opened => opened,
        };
        if matches!(opened, Err(Errno::NOSYS)) {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| {
                tracing::warn!(
                    "openat2 is unavailable, which slows downloads; remove RestrictSUIDSGID from the systemd unit"
                );
            });
        }
        Some(Arc::new(RealFile::new(opened.ok()?.into())))
    }

    fn size(&self, path: &Path) -> io::Result<Option<u64>> {
        match statat(&self.handle, self.relative(path)?, AtFlags::empty()) {
            Ok(status) => Ok(Some(u64::try_from(status.st_size).unwrap_or(0))),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        Ok(renameat(&self.handle, self.relative(from)?, &self.handle, self.relative(to)?)?)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        Ok(unlinkat(&self.handle, self.relative(path)?, AtFlags::empty())?)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        File::from(self.dir(path)?).sync_all().map_err(sync_failed)
    }

    fn flushes_before_renames(&self) -> bool {
        fstatfs(&self.handle).is_ok_and(|status| FLUSHING_MAGICS.contains(&(status.f_type as u32)))
    }

    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        let status = fstatvfs(&self.handle)?;
        Ok(status.f_bavail.saturating_mul(status.f_frsize))
    }

    fn inodes(&self) -> Option<Inodes> {
        Inodes::of(&fstatvfs(&self.handle).ok()?)
    }

    fn is_read_only(&self) -> bool {
        fstatvfs(&self.handle).is_ok_and(|status| status.f_flag.contains(StatVfsMountFlags::RDONLY))
    }

    fn is_at_its_path(&self) -> io::Result<bool> {
        match stat(&self.root) {
            Ok(status) => Ok(identity(&status) == identity(&fstat(&self.handle)?)),
            Err(Errno::NOENT | Errno::NOTDIR) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn matches_host_mount(&self) -> Option<bool> {
        mounts::matches_host_mount(&self.root)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn operations_follow_opened_directory_after_its_path_is_replaced() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("disk");
        let moved = home.path().join("moved");
        assert!(RootedFiles::open(&path).is_err());
        fs::create_dir(&path).unwrap();
        let files = RootedFiles::open(&path).unwrap();
        assert!(files.is_at_its_path().unwrap());
        fs::rename(&path, &moved).unwrap();
        assert!(!files.is_at_its_path().unwrap());
        fs::create_dir(&path).unwrap();
        assert!(!files.is_at_its_path().unwrap(), "another directory has the same path");
        let file = files.open(&path.join("file"), OpenFor::Create).unwrap();
        file.write_at(0, b"data").unwrap();
        files.create_dir(&path.join("dir")).unwrap();
        files.create_dir(&path.join("dir")).unwrap();
        files.rename(&path.join("file"), &path.join("dir").join("file")).unwrap();
        files.sync_dir(&path.join("dir")).unwrap();
        files.sync_dir(&path).unwrap();
        assert_eq!(fs::read_dir(&path).unwrap().count(), 0);
        assert_eq!(fs::read(moved.join("dir/file")).unwrap(), b"data");
        assert_eq!(files.list(&path).unwrap(), ["dir"]);
        assert_eq!(files.size(&path.join("dir/file")).unwrap(), Some(4));
        files.remove(&path.join("dir/file")).unwrap();
        assert_eq!(files.size(&path.join("dir/file")).unwrap(), None);
        assert!(files.free_bytes(&path).unwrap() > 0);
        let elsewhere = files.size(home.path());
        assert!(elsewhere.is_err(), "paths outside the root are rejected");
    }
}
