//! The data directory: its lock, which admits one process at a time, and its format version.

pub(crate) mod block_dirs;

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::stat;

use trellis_env::advice::advice;
use trellis_env::ownership::{create_dirs, inherit_owner};

use crate::files::{Files, RealFiles, force_dir_sync, read_file, replace_file};
use block_dirs::BlockDirectoryError;

/// The newest format of the data directory; see `docs/development/format-changes.md`. A directory is upgraded only when
/// the first row needs the format ([`Rows::enter_format`](crate::Rows::enter_format)), so older versions can use it
/// until then.
pub const DATA_FORMAT: u32 = 14;
/// The oldest supported format, which new directories start with.
pub const FIRST_FORMAT: u32 = 3;

const FORMAT_FILE: &str = "format";
/// The temporary file from which [`replace_file`] creates the format file.
const TEMP_FORMAT_FILE: &str = "format.new";
const LOCK_FILE: &str = "lock";
const FORMAT_PREFIX: &str = "trellis data folder, format ";

/// The store could not be opened. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has locked the directory.
    #[error("{directory} is in use by another process; stop that process, or choose another data directory")]
    Locked {
        /// The data directory.
        directory: PathBuf,
    },
    /// A newer version wrote the directory.
    #[error(
        "{directory} has format {found}, but this version supports formats up to {known}; run a newer version of Trellis"
    )]
    Newer {
        /// The data directory.
        directory: PathBuf,
        /// The directory's format.
        found: u32,
        /// The newest supported format.
        known: u32,
    },
    /// The directory has a format from before the first release.
    #[error(
        "{directory} has format {found}, but this version supports only format {known}; run the version that wrote it, \
         and copy its buckets into a new cluster with an S3 client"
    )]
    Older {
        /// The data directory.
        directory: PathBuf,
        /// The directory's format.
        found: u32,
        /// The oldest supported format.
        known: u32,
    },
    /// Data is missing or corrupt. Serving from the directory could undo acknowledged writes or promises.
    #[error(
        "{directory} is damaged: {what}. The node does not start, because it could undo acknowledged writes. In a cluster, keep \
         this directory and replace the node: run `trellis invite` on a healthy node, then `trellis join LINE --replace NODE` \
         with an empty data directory. On a single node, run `trellis salvage` to see what is lost and to recover the rest"
    )]
    Damaged {
        /// The directory that holds the damaged files.
        directory: PathBuf,
        /// A description of the damage and its location.
        what: String,
    },
    /// A block directory is missing, misconfigured or belongs to another node.
    #[error(transparent)]
    BlockDirectory(#[from] BlockDirectoryError),
    /// The operating system returned an error.
    #[error("cannot open {directory}: {error}{}", advice(error))]
    Io {
        /// The affected directory.
        directory: PathBuf,
        /// The underlying error.
        error: io::Error,
    },
}

impl OpenError {
    /// Returns a function that converts an I/O error in `dir`.
    pub fn io(dir: &Path) -> impl FnOnce(io::Error) -> Self {
        let dir = dir.to_owned();
        move |error| Self::Io { directory: dir, error }
    }
}

/// A data directory that this process has locked. Dropping it releases the lock.
#[derive(Debug)]
pub struct DataDirectory {
    path: PathBuf,
    /// The lock lives as long as the file is open; the operating system releases it even after `kill -9`.
    _lock: File,
}

impl DataDirectory {
    /// Creates the directory if necessary, locks it and checks its format.
    pub fn open(path: &Path) -> Result<Self, OpenError> {
        create_durably(path).map_err(OpenError::io(path))?;
        let lock = lock(path)?;
        if !check_format(path)? {
            let format = path.join(FORMAT_FILE);
            replace_file(&RealFiles, &format, format_text(FIRST_FORMAT).as_bytes()).map_err(OpenError::io(path))?;
        }
        // Make all visible entries durable, so that later code can rely on the files that it finds.
        force_dir_sync(&RealFiles, &path.join(TEMP_FORMAT_FILE)).map_err(OpenError::io(path))?;
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    /// The path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

fn lock(dir: &Path) -> Result<File, OpenError> {
    let file = File::options().create(true).truncate(false).write(true).open(dir.join(LOCK_FILE));
    let file = file.map_err(OpenError::io(dir))?;
    inherit_owner(&file, || stat(dir));
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(OpenError::Locked { directory: dir.to_owned() }),
        Err(TryLockError::Error(error)) => Err(OpenError::Io { directory: dir.to_owned(), error }),
    }
}

/// Whether a process currently holds the directory's lock.
pub fn is_locked(dir: &Path) -> bool {
    // The lock is shared, so that concurrent checks do not interfere.
    let locked = File::open(dir.join(LOCK_FILE)).map(|file| file.try_lock_shared());
    matches!(locked, Ok(Err(TryLockError::WouldBlock)))
}

/// Fails if the directory's format is unsupported. Returns whether the directory has a format file.
pub fn check_format(dir: &Path) -> Result<bool, OpenError> {
    let path = dir.join(FORMAT_FILE);
    let Some(text) = read_file(&RealFiles, &path).map_err(OpenError::io(dir))? else {
        return Ok(false);
    };
    match parse_format(&text) {
        Some(FIRST_FORMAT..=DATA_FORMAT) => Ok(true),
        Some(format) if format < FIRST_FORMAT => {
            Err(OpenError::Older { directory: dir.to_owned(), found: format, known: FIRST_FORMAT })
        }
        Some(format) => Err(OpenError::Newer { directory: dir.to_owned(), found: format, known: DATA_FORMAT }),
        None => Err(OpenError::Damaged {
            directory: dir.to_owned(),
            what: format!(
                "the file `{FORMAT_FILE}` does not specify a format; restore it from a backup or from another node"
            ),
        }),
    }
}

/// The directory's format, or the oldest supported one if it has no format file.
pub(crate) fn format_of(dir: &Path) -> io::Result<u32> {
    let text = read_file(&RealFiles, &dir.join(FORMAT_FILE))?;
    Ok(text.and_then(|text| parse_format(&text)).unwrap_or(FIRST_FORMAT))
}

/// Durably upgrades the directory's format. Older versions reject it from then on.
pub(crate) fn enter_format(dir: &Path, format: u32) -> io::Result<()> {
    replace_file(&RealFiles, &dir.join(FORMAT_FILE), format_text(format).as_bytes())
}

/// The content of the format file.
fn format_text(format: u32) -> String {
    format!("{FORMAT_PREFIX}{format}\n")
}

fn parse_format(text: &[u8]) -> Option<u32> {
    let number = text.strip_prefix(FORMAT_PREFIX.as_bytes())?;
    std::str::from_utf8(number).ok()?.trim().parse().ok()
}

/// Durably creates a directory and its missing parents.
fn create_durably(dir: &Path) -> io::Result<()> {
    let missing: Vec<&Path> =
        dir.ancestors().take_while(|path| !path.as_os_str().is_empty() && !path.exists()).collect();
    create_dirs(dir)?;
    let sync = |created: &&Path| {
        let parent = created.parent().filter(|path| !path.as_os_str().is_empty());
        RealFiles.sync_dir(parent.unwrap_or(Path::new(".")))
    };
    let synced = missing.iter().try_for_each(sync);
    if synced.is_err() {
        // Remove the new directories. Otherwise the next start would find them and assume that they are durable.
        missing.iter().for_each(|created| _ = fs::remove_dir(created));
    }
    synced
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;

    proptest! {
        #[test]
        fn format_file_round_trips(format in any::<u32>()) {
            prop_assert_eq!(parse_format(format_text(format).as_bytes()), Some(format));
        }
    }

    #[test]
    fn locked_directory_cannot_be_opened_until_released() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("data");
        let first = DataDirectory::open(&path).unwrap();
        let rejection = DataDirectory::open(&path).unwrap_err();
        assert!(matches!(rejection, OpenError::Locked { .. }));
        assert!(rejection.to_string().contains(path.to_str().unwrap()));
        drop(first);
        DataDirectory::open(&path).unwrap();
    }

    #[test]
    fn unsupported_format_is_rejected_and_left_unchanged() {
        let home = tempfile::tempdir().unwrap();
        let open_with_format = |format: u32| {
            let text = format_text(format);
            fs::write(home.path().join(FORMAT_FILE), &text).unwrap();
            let opened = DataDirectory::open(home.path());
            assert_eq!(fs::read_to_string(home.path().join(FORMAT_FILE)).unwrap(), text);
            opened
        };
        let Err(OpenError::Newer { found, known, .. }) = open_with_format(DATA_FORMAT + 1) else {
            panic!("a newer format was not rejected");
        };
        assert_eq!((found, known), (DATA_FORMAT + 1, DATA_FORMAT));
        let older = open_with_format(FIRST_FORMAT - 1);
        assert!(matches!(older, Err(OpenError::Older { found: 2, known: 3, .. })));
        for format in FIRST_FORMAT..=DATA_FORMAT {
            assert!(open_with_format(format).is_ok());
        }
    }

    #[test]
    fn empty_format_file_is_reported_as_damage() {
        let home = tempfile::tempdir().unwrap();
        fs::write(home.path().join(FORMAT_FILE), "").unwrap();
        assert!(matches!(DataDirectory::open(home.path()), Err(OpenError::Damaged { .. })));
    }
}
