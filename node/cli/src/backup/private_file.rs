//! Files with secrets next to a node's configuration.
//!
//! That directory can belong to the node's user while the command runs as root. A link that this user has placed there must
//! not make root disclose or give away another file, so files are opened without following links, and changed only through
//! their descriptors.

use std::fs::{File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, open};
use rustix::io::Errno;
use tempfile::NamedTempFile;
use trellis_env::advice::advice;

use crate::joining::service::User;
use crate::terminal::output::quoted;

const MODE: u32 = 0o600;
const FILE_MAX_BYTES: u64 = 1 << 20;

/// An open regular file that has no other name.
pub(super) struct PrivateFile {
    path: PathBuf,
    file: File,
    pub(super) owner: User,
    pub(super) text: String,
}

fn failure(action: &str, path: &Path, error: &io::Error) -> String {
    format!("cannot {action} {}: {error}{}", quoted(path), advice(error))
}

impl PrivateFile {
    /// Returns `None` if the file does not exist.
    pub(super) fn open(path: &Path) -> Result<Option<PrivateFile>, String> {
        let unreadable = |error: io::Error| failure("read", path, &error);
        let irregular = || format!("{} is a link or a special file; replace it with a copy", quoted(path));
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = match open(path, flags, Mode::empty()) {
            Ok(file) => File::from(file),
            Err(Errno::NOENT) => return Ok(None),
            Err(Errno::LOOP) => return Err(irregular()),
            Err(error) => return Err(unreadable(error.into())),
        };
        let metadata = file.metadata().map_err(unreadable)?;
        if !metadata.is_file() || metadata.nlink() > 1 {
            return Err(irregular());
        } else if metadata.len() > FILE_MAX_BYTES {
            return Err(format!("{} is larger than 1 MiB; move it away", quoted(path)));
        }
        let mut bytes = Vec::new();
        (&file).read_to_end(&mut bytes).map_err(unreadable)?;
        let text = trellis_text::decode(&bytes).map_err(|problem| format!("{}: {problem}", quoted(path)))?;
        Ok(Some(PrivateFile { path: path.to_owned(), file, owner: User::owner_of(&metadata), text }))
    }

    /// Makes the file accessible only to this user.
    pub(super) fn give_to(&self, user: User) -> Result<(), String> {
        restrict(&self.file, user).map_err(|error| failure("change the owner and the mode of", &self.path, &error))
    }
}

fn restrict(file: &File, user: User) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.mode() & 0o477 != 0o400 {
        file.set_permissions(Permissions::from_mode(MODE))?;
    }
    if metadata.uid() != user.id {
        fchown(file, Some(user.id), Some(user.group))?;
    }
    Ok(())
}

/// Writes a file that must not exist yet.
pub(super) fn create(path: &Path, text: &str, owner: User) -> Result<(), String> {
    write(path, text, owner, |file| file.persist_noclobber(path))
}

/// Writes a file, or replaces it atomically.
pub(super) fn replace(path: &Path, text: &str, owner: User) -> Result<(), String> {
    write(path, text, owner, |file| file.persist(path))
}

fn write(
    path: &Path,
    text: &str,
    owner: User,
    persist: impl FnOnce(NamedTempFile) -> Result<File, tempfile::PersistError>,
) -> Result<(), String> {
    let steps = || {
        let directory = path.parent().unwrap_or(path);
        let mut file = NamedTempFile::new_in(directory)?;
        restrict(file.as_file(), owner)?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        persist(file)?;
        File::open(directory)?.sync_all()
    };
    steps().map_err(|error| failure("write", path, &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_neither_read_nor_written_through() {
        let directory = tempfile::tempdir().unwrap();
        let [target, symbolic, hard] = ["target", "symbolic", "hard"].map(|name| directory.path().join(name));
        let user = User::owner_of(&directory.path().metadata().unwrap());
        create(&target, "secret", user).unwrap();
        assert_eq!(target.metadata().unwrap().mode() & 0o777, MODE);
        std::os::unix::fs::symlink(&target, &symbolic).unwrap();
        std::fs::hard_link(&target, &hard).unwrap();
        for link in [&symbolic, &hard] {
            assert!(PrivateFile::open(link).err().unwrap().contains("is a link"));
            assert!(create(link, "other", user).is_err());
            replace(link, "other", user).unwrap();
        }
        assert_eq!(PrivateFile::open(&target).unwrap().unwrap().text, "secret");
    }
}
