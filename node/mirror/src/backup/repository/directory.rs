//! A repository in a directory. It needs no links, locks or permissions, so it also works on exFAT. All calls block.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, fchown, lchown};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use bytes::Bytes;
use rustix::fs::{Advice, fadvise};
use trellis_locks::Mutex;

use super::destination::FULL_ADVICE;
use super::names::{HEADER, RECORDS, TEMPORARY};
use crate::error::{Error, Result};

/// `EIO`, `EBADMSG` and `EUCLEAN`, with which file systems report bad sectors and corrupt metadata.
const MEDIA_ERRORS: [i32; 3] = [5, 74, 117];

pub(super) struct Directory {
    root: PathBuf,
    /// The header of the open repository, or `None` if it is damaged. It reveals a disk that was removed or exchanged.
    pub(super) header: OnceLock<Option<Bytes>>,
    /// Held until new directories are durable.
    creation: Mutex<()>,
}

/// Makes the creation or the removal of a file durable.
pub(super) fn sync_parent(path: &Path) -> io::Result<()> {
    match File::open(path.parent().unwrap_or(path))?.sync_all() {
        // Some network file systems cannot sync a directory.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        result => result,
    }
}

/// The user and the group of the repository's directory.
///
/// New files and directories get this owner, so that a run as root leaves nothing that the owner cannot read or delete.
/// That fails for other users, and on file systems without owners, which both do not need it.
#[derive(Clone, Copy, Default)]
struct Owner {
    user: Option<u32>,
    group: Option<u32>,
}

fn create_file(path: &Path, owner: Owner) -> io::Result<File> {
    match File::create_new(path) {
        // An existing name could be a link, whose target must keep its owner.
        Err(error) if error.kind() == ErrorKind::AlreadyExists => File::create(path),
        result => result.inspect(|file| drop(fchown(file, owner.user, owner.group))),
    }
}

fn create_directory(path: &Path, owner: Owner) -> io::Result<()> {
    match fs::create_dir(path) {
        Ok(()) => {
            let _ = lchown(path, owner.user, owner.group);
            sync_parent(path)
        }
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

impl Directory {
    pub(super) fn new(root: &Path) -> Directory {
        Directory { root: root.to_owned(), header: OnceLock::new(), creation: Mutex::default() }
    }

    /// Creates the directory but not its parent, which may be on a disk that is not mounted.
    pub(super) fn create(&self) -> Result<()> {
        create_directory(&self.root, Owner::default()).map_err(|cause| self.error("create", "", &cause))
    }

    /// Whether a file, which need not exist, is inside the directory.
    pub(super) fn contains(&self, file: &Path) -> bool {
        let parent = std::path::absolute(file).ok().and_then(|file| file.parent()?.canonicalize().ok());
        parent.zip(self.root.canonicalize().ok()).is_some_and(|(parent, root)| parent.starts_with(root))
    }

    fn require_presence(&self) -> Result<()> {
        let is_present = match self.header.get() {
            None => true,
            Some(None) => self.root.join(RECORDS).is_dir(),
            Some(Some(header)) => fs::read(self.root.join(HEADER)).is_ok_and(|stored| *header == stored),
        };
        is_present.then_some(()).ok_or_else(|| {
            Error::Other(format!(
                "the repository {} has disappeared; check that its disk is connected and mounted, and run the command again",
                self.root.display()
            ))
        })
    }

    fn error(&self, action: &str, name: &str, cause: &io::Error) -> Error {
        let known = [
            (ErrorKind::StorageFull, FULL_ADVICE),
            (ErrorKind::QuotaExceeded, FULL_ADVICE),
            (ErrorKind::PermissionDenied, "give the repository to the user that runs the backup, with `chown -R`"),
            (ErrorKind::NotADirectory, "specify the directory of the repository"),
            (
                ErrorKind::ReadOnlyFilesystem,
                "check the mount options, the kernel log and, for a systemd service, `ReadWritePaths=`",
            ),
        ];
        let advice = known.iter().find(|(kind, _)| *kind == cause.kind());
        let advice = advice.map_or("check that the disk is connected and mounted", |(_, advice)| advice);
        let message = format!("cannot {action} {}: {cause}; {advice}", self.root.join(name).display());
        let error = if advice == FULL_ADVICE { Error::Full(message) } else { Error::Other(message) };
        self.require_presence().err().unwrap_or(error)
    }

    pub(super) fn put(&self, name: &str, content: &[u8]) -> Result<()> {
        self.require_presence()?;
        let path = self.root.join(name);
        let temporary = self.root.join(format!("{name}{TEMPORARY}"));
        let write = || -> io::Result<()> {
            let root = fs::metadata(&self.root)?;
            let owner = Owner { user: Some(root.uid()), group: Some(root.gid()) };
            let creation = self.creation.lock();
            for (end, _) in name.match_indices('/') {
                create_directory(&self.root.join(&name[..end]), owner)?;
            }
            drop(creation);
            let mut file = create_file(&temporary, owner)?;
            file.write_all(content)?;
            file.sync_all()?;
            drop(file);
            fs::rename(&temporary, &path)?;
            sync_parent(&path)
        };
        write().map_err(|cause| {
            let _ = fs::remove_file(&temporary);
            self.error("write", name, &cause)
        })
    }

    pub(super) fn evict(&self, name: &str) -> Result<()> {
        let evict = || -> io::Result<()> { Ok(fadvise(File::open(self.root.join(name))?, 0, None, Advice::DontNeed)?) };
        evict().map_err(|cause| self.error("read", name, &cause))
    }

    pub(super) fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        let path = self.root.join(name);
        let read = || -> io::Result<Bytes> {
            let mut file = File::open(&path)?;
            let size = range.end.min(file.metadata()?.len()).saturating_sub(range.start);
            let mut content = vec![0; size as usize];
            file.seek(SeekFrom::Start(range.start))?;
            file.read_exact(&mut content)?;
            Ok(content.into())
        };
        match if_found(read()) {
            Ok(Some(content)) => Ok(Some(content)),
            Ok(None) => self.require_presence().map(|()| None),
            Err(cause) if cause.raw_os_error().is_some_and(|code| MEDIA_ERRORS.contains(&code)) => {
                self.require_presence()?;
                Err(Error::Corrupt(format!("{} is unreadable: {cause}", path.display())))
            }
            Err(cause) => Err(self.error("read", name, &cause)),
        }
    }

    pub(super) fn list(&self, area: &str) -> Result<Vec<(String, u64)>> {
        let mut files = Vec::new();
        self.walk(area, &mut files).map_err(|cause| self.error("list", area, &cause))?;
        self.require_presence().map(|()| files)
    }

    fn walk(&self, directory: &str, files: &mut Vec<(String, u64)>) -> io::Result<()> {
        for entry in if_found(fs::read_dir(self.root.join(directory)))?.into_iter().flatten() {
            let entry = entry?;
            let name = format!("{directory}/{}", entry.file_name().to_string_lossy());
            match if_found(fs::metadata(entry.path()))? {
                Some(metadata) if metadata.is_file() => files.push((name, metadata.len())),
                Some(metadata) if metadata.is_dir() && !directory.contains('/') => self.walk(&name, files)?,
                Some(_) | None => {}
            }
        }
        Ok(())
    }

    pub(super) fn delete(&self, name: &str) -> Result<()> {
        self.require_presence()?;
        let path = self.root.join(name);
        let error = |cause: io::Error| self.error("delete", name, &cause);
        if_found(fs::remove_file(&path)).map_err(error)?;
        if name.starts_with(RECORDS) {
            // A power failure must not bring back a snapshot whose files have been deleted.
            sync_parent(&path).map_err(error)?;
        } else if let Some(directory) = path.parent() {
            // This succeeds after the last file.
            let _ = fs::remove_dir(directory);
        }
        Ok(())
    }
}
