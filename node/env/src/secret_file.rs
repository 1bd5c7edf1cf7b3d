//! Small files that are replaced atomically. A secret file is rejected if other users can access it.

use std::fs::{File, Metadata, OpenOptions, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::stat;
use rustix::process::{getegid, getgroups};

use crate::advice::advice;
use crate::blocking;
use crate::ownership::{inherit_owner, parent_dir};

/// The permission bits for the group and for other users.
const FOREIGN_ACCESS_BITS: u32 = 0o077;
/// At most this much of a file is read. No valid file is longer.
const FILE_MAX_BYTES: u64 = 4096;
const SECRET_MODE: u32 = 0o600;
const PUBLIC_MODE: u32 = 0o644;

/// Why a small file cannot be used. Nothing was changed on disk, unless the variant states otherwise.
#[derive(Debug, thiserror::Error)]
pub enum SecretFileError {
    /// Users other than the owner can access the file, so the secret may be compromised.
    #[error(
        "{path} is accessible to users other than its owner (mode {mode:03o}). Keep the file, which may be the only \
         copy, and run `chmod 600 {path}` or, for an entire data directory or volume, `chmod -R go= DIR`. If a secret of \
         the cluster may have leaked, start the node and see `trellis cluster-secret rotate --help`"
    )]
    Exposed {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// The file's content is invalid.
    #[error("{path} does not contain {expected}")]
    Malformed {
        /// The file.
        path: PathBuf,
        /// A description of the expected content.
        expected: &'static str,
    },
    /// Reading or writing failed. A failed write may leave a temporary file in the same directory.
    #[error("cannot use {path}: {source}{}", advice(source))]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

/// Reads a secret file, or returns `None` if it does not exist. Fails if other users can access it.
pub fn read(path: &Path) -> Result<Option<Vec<u8>>, SecretFileError> {
    blocking::run(|| read_private(path))
}

fn read_private(path: &Path) -> Result<Option<Vec<u8>>, SecretFileError> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(io_error(path))?,
    };
    // Check the open file, because the path could refer to another file by now.
    let metadata = file.metadata().map_err(io_error(path))?;
    let mode = metadata.mode() & 0o777;
    if mode & FOREIGN_ACCESS_BITS != 0 && !is_named_by_variable(path) && !is_on_group_volume(path, &metadata) {
        let path = path.to_owned();
        return Err(SecretFileError::Exposed { path, mode });
    }
    let mut bytes = Vec::new();
    file.take(FILE_MAX_BYTES).read_to_end(&mut bytes).map_err(io_error(path))?;
    Ok(Some(bytes))
}

/// Like [`read`], but decodes the content as text.
pub fn read_text(path: &Path) -> Result<Option<String>, SecretFileError> {
    let text = read(path)?.map(|bytes| trellis_text::decode(&bytes)).transpose();
    text.map_err(|_| malformed(path, "valid text; save the file as UTF-8"))
}

/// Whether only a group of this process can access the file, and the whole directory is handed to that group.
///
/// Kubernetes does this to every file of a volume with `fsGroup`, at each start of a pod. It makes the directories
/// group-writable or, on a read-only volume, only sets their set-group-ID bit.
fn is_on_group_volume(path: &Path, file: &Metadata) -> bool {
    const OTHERS: u32 = 0o007;
    const GROUP_WRITE_OR_SET_GROUP_ID: u32 = 0o2020;
    let groups = getgroups().unwrap_or_default();
    let is_member = groups.into_iter().chain([getegid()]).any(|group| group.as_raw() == file.gid());
    let is_handed_over = |dir: Metadata| dir.gid() == file.gid() && dir.mode() & GROUP_WRITE_OR_SET_GROUP_ID != 0;
    file.mode() & OTHERS == 0 && is_member && std::fs::metadata(parent_dir(path)).is_ok_and(is_handed_over)
}

/// Whether a `TRELLIS_*_FILE` variable names the file. Docker and Kubernetes mount secrets with modes such as 0444.
fn is_named_by_variable(path: &Path) -> bool {
    std::env::vars_os().any(|(name, value)| {
        let name = name.to_string_lossy();
        let value = value.to_string_lossy();
        let is_file_variable = name.starts_with("TRELLIS_") && name.ends_with("_FILE");
        is_file_variable && std::path::absolute(value.trim()).is_ok_and(|named| named == path)
    })
}

/// The value in a file that the user provides, such as a mounted secret, without surrounding white space. The file may
/// have any mode. The error does not contain the value.
pub fn read_provided(path: &Path) -> Result<String, String> {
    const PROVIDED_MAX_BYTES: u64 = 64 << 10;
    let mut bytes = Vec::new();
    let shown_path = path.display();
    let read = File::open(path).and_then(|file| file.take(PROVIDED_MAX_BYTES + 1).read_to_end(&mut bytes));
    let unreadable = |error: io::Error| format!("cannot read {shown_path}: {error}{}", advice(&error));
    if read.map_err(unreadable)? as u64 > PROVIDED_MAX_BYTES {
        return Err(format!("{shown_path} is larger than 64 KiB; it must contain only the value"));
    }
    let text = trellis_text::decode(&bytes).map_err(|problem| format!("{shown_path}: {problem}"))?;
    match text.trim() {
        "" => Err(format!("{shown_path} is empty")),
        value => Ok(value.to_owned()),
    }
}

/// Writes a file that only its owner can read.
pub fn write(path: &Path, content: &[u8]) -> Result<(), SecretFileError> {
    blocking::run(|| replace(path, content, SECRET_MODE)).map_err(io_error(path))
}

/// Writes a world-readable file.
pub fn write_public(path: &Path, text: &str) -> Result<(), SecretFileError> {
    blocking::run(|| replace(path, text.as_bytes(), PUBLIC_MODE)).map_err(io_error(path))
}

/// The error for a file that does not hold `expected`.
pub fn malformed(path: &Path, expected: &'static str) -> SecretFileError {
    let path = path.to_owned();
    SecretFileError::Malformed { path, expected }
}

/// Returns a function that wraps an I/O error on `path`.
pub fn io_error(path: &Path) -> impl FnOnce(io::Error) -> SecretFileError {
    let path = path.to_owned();
    move |source| SecretFileError::Io { path, source }
}

/// Writes a temporary file and renames it, so that a crash never leaves a partial file at `path`.
fn replace(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let dir = parent_dir(path);
    // Never reuse a leftover file: if its sync failed, later syncs may succeed without writing it.
    match std::fs::remove_file(&temporary) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        removed => removed?,
    }
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(mode).open(&temporary)?;
    // The umask may have cleared some bits of the mode.
    file.set_permissions(Permissions::from_mode(mode))?;
    inherit_owner(&file, || stat(dir));
    file.write_all(content)?;
    file.sync_all()?;
    std::fs::rename(&temporary, path)?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_private_and_exposed_ones_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        std::fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
        assert_eq!(read(&path).unwrap(), None);
        write(&path, b"text").unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(read_text(&path).unwrap().as_deref(), Some("text"));
        for mode in [0o644, 0o640, 0o660, 0o602] {
            std::fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            let rejection = read(&path).unwrap_err();
            assert!(matches!(rejection, SecretFileError::Exposed { mode: found, .. } if found == mode), "{rejection}");
        }
    }

    #[test]
    fn secret_on_a_volume_with_fs_group_is_accepted_unless_all_users_can_access_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        write(&path, b"text").unwrap();
        for (dir_mode, mode, is_accepted) in [(0o770, 0o660, true), (0o2755, 0o440, true), (0o2775, 0o664, false)] {
            std::fs::set_permissions(dir.path(), Permissions::from_mode(dir_mode)).unwrap();
            std::fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            assert_eq!(read(&path).is_ok(), is_accepted, "{dir_mode:o}, {mode:o}");
        }
    }

    #[test]
    fn write_replaces_file_and_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file.txt");
        std::fs::write(dir.path().join("file.new"), "a leftover that is longer").unwrap();
        let leftover = File::open(dir.path().join("file.new")).unwrap();
        write(&path, b"one").unwrap();
        assert_eq!(io::read_to_string(leftover).unwrap(), "a leftover that is longer");
        write_public(&path, "two").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "two");
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o644);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn secret_is_the_same_however_it_was_saved() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        let marked = "\u{feff}größe 7\r\n";
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in ["größe 7\r\n".as_bytes(), marked.as_bytes(), &utf16] {
            write(&path, saved).unwrap();
            assert_eq!(read_text(&path).unwrap().as_deref(), Some("größe 7\r\n"));
            assert_eq!(read_provided(&path).as_deref(), Ok("größe 7"));
        }
    }

    #[test]
    fn undecodable_secret_is_rejected_with_the_file_and_the_next_step() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        for saved in [b"gr\xf6\xdfe".as_slice(), b"p\0w\0", b"\0p\0w"] {
            write(&path, saved).unwrap();
            for error in [read_text(&path).unwrap_err().to_string(), read_provided(&path).unwrap_err()] {
                assert!(error.starts_with(path.to_str().unwrap()), "{error}");
                assert!(error.ends_with("save the file as UTF-8"), "{error}");
            }
        }
    }
}
