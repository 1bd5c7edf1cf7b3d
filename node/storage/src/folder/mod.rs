//! The data folder: one process at a time, and of a format that this program knows.

pub(crate) mod block_folders;

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::stat;
use trellis_env::advice::advice;
use trellis_env::ownership::{create_folders, follow};

use crate::files::{Files, RealFiles, read_file, renew_folder, replace_file};
use block_folders::BlockFolderError;

/// The newest format of the data folder. What each brought, and how to make another one: `docs/development/format-changes.md`. A folder gets it when
/// the first row comes that needs it ([`enter_format`]); until then older programs can go on with the folder.
pub const FOLDER_FORMAT: u32 = 11;
/// The oldest format that is read, and that of new folders.
const FIRST_FORMAT: u32 = 3;

const FORMAT_FILE: &str = "format";
/// What [`replace_file`] writes before it is that.
const FRESH_FORMAT_FILE: &str = "format.new";
const LOCK_FILE: &str = "lock";
const FORMAT_PREFIX: &str = "trellis data folder, format ";

/// The store could not be opened. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process uses the folder.
    #[error("{folder} is in use by another process; stop that process, or choose another data directory")]
    Locked {
        /// The data folder.
        folder: PathBuf,
    },
    /// A newer program wrote the folder.
    #[error(
        "{folder} has format {found}, but this version supports formats up to {known}; run a newer version of Trellis"
    )]
    Newer {
        /// The data folder.
        folder: PathBuf,
        /// What the folder says.
        found: u32,
        /// What this program knows.
        known: u32,
    },
    /// An older program wrote the folder, in a format of before the first release.
    #[error(
        "{folder} has format {found}, but this version supports only format {known}; run the version that wrote it, \
         and copy its buckets into a new cluster with an S3 client"
    )]
    Older {
        /// The data folder.
        folder: PathBuf,
        /// What the folder says.
        found: u32,
        /// What this program knows.
        known: u32,
    },
    /// The content is not what was written. A node that serves from it could break promises made earlier.
    #[error(
        "{folder} is damaged: {what}. The node does not start, because it could undo acknowledged writes. In a cluster, keep \
         this directory and replace the node: run `trellis invite` on a healthy node, then `trellis join LINE --replace NODE` \
         with an empty data directory. On a single node, run `trellis salvage` to see what is lost and to recover the rest"
    )]
    Damaged {
        /// The folder that holds the damaged files.
        folder: PathBuf,
        /// What was found, and where.
        what: String,
    },
    /// The block folders are not those of the node, or a disk is away.
    #[error(transparent)]
    BlockFolder(#[from] BlockFolderError),
    /// The operating system refused.
    #[error("cannot open {folder}: {error}{}", advice(error))]
    Io {
        /// The folder concerned.
        folder: PathBuf,
        /// What it said.
        error: io::Error,
    },
}

impl OpenError {
    pub fn io(folder: &Path) -> impl FnOnce(io::Error) -> Self {
        let folder = folder.to_owned();
        move |error| Self::Io { folder, error }
    }
}

/// A data folder that belongs to this process until it is dropped.
#[derive(Debug)]
pub struct DataFolder {
    path: PathBuf,
    /// The lock lives as long as the file is open; the operating system releases it even after `kill -9`.
    _lock: File,
}

impl DataFolder {
    /// Makes the folder if there is none, locks it and checks its format.
    pub fn open(path: &Path) -> Result<Self, OpenError> {
        create_durably(path).map_err(OpenError::io(path))?;
        let lock = lock(path)?;
        if !check_format(path)? {
            let format = path.join(FORMAT_FILE);
            replace_file(&RealFiles, &format, format_text(FIRST_FORMAT).as_bytes()).map_err(OpenError::io(path))?;
        }
        // Every small file that is found here from now on is on disk.
        renew_folder(&RealFiles, &path.join(FRESH_FORMAT_FILE)).map_err(OpenError::io(path))?;
        Ok(Self {
            path: path.to_owned(),
            _lock: lock,
        })
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

fn lock(folder: &Path) -> Result<File, OpenError> {
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(folder.join(LOCK_FILE));
    let file = file.map_err(OpenError::io(folder))?;
    follow(&file, || stat(folder));
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(OpenError::Locked {
            folder: folder.to_owned(),
        }),
        Err(TryLockError::Error(error)) => Err(OpenError::Io {
            folder: folder.to_owned(),
            error,
        }),
    }
}

/// Whether some process has the folder now.
pub fn is_locked(folder: &Path) -> bool {
    // Two that look at the same time do not get into each other's way.
    let locked = File::open(folder.join(LOCK_FILE)).map(|file| file.try_lock_shared());
    matches!(locked, Ok(Err(TryLockError::WouldBlock)))
}

/// Refuses a folder whose format this program does not know; says whether the folder has one yet.
pub fn check_format(folder: &Path) -> Result<bool, OpenError> {
    let path = folder.join(FORMAT_FILE);
    let Some(text) = read_file(&RealFiles, &path).map_err(OpenError::io(folder))? else {
        return Ok(false);
    };
    match read_format(&text) {
        Some(FIRST_FORMAT..=FOLDER_FORMAT) => Ok(true),
        Some(found) if found < FIRST_FORMAT => Err(OpenError::Older {
            folder: folder.to_owned(),
            found,
            known: FIRST_FORMAT,
        }),
        Some(found) => Err(OpenError::Newer {
            folder: folder.to_owned(),
            found,
            known: FOLDER_FORMAT,
        }),
        None => Err(OpenError::Damaged {
            folder: folder.to_owned(),
            what: format!(
                "the file `{FORMAT_FILE}` does not specify a format; restore it from a backup or from another node"
            ),
        }),
    }
}

/// The format that the folder has; the first one while it has none.
pub(crate) fn format_of(folder: &Path) -> io::Result<u32> {
    let text = read_file(&RealFiles, &folder.join(FORMAT_FILE))?;
    Ok(text.and_then(|text| read_format(&text)).unwrap_or(FIRST_FORMAT))
}

/// Gives the folder a newer format, durably: from now on older programs refuse it.
pub(crate) fn enter_format(folder: &Path, format: u32) -> io::Result<()> {
    replace_file(&RealFiles, &folder.join(FORMAT_FILE), format_text(format).as_bytes())
}

/// What the file says.
fn format_text(format: u32) -> String {
    format!("{FORMAT_PREFIX}{format}\n")
}

fn read_format(text: &[u8]) -> Option<u32> {
    let number = text.strip_prefix(FORMAT_PREFIX.as_bytes())?;
    std::str::from_utf8(number).ok()?.trim().parse().ok()
}

/// Makes a folder and its missing parents so that none of them vanishes with the power.
fn create_durably(folder: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = folder
        .ancestors()
        .take_while(|path| !path.as_os_str().is_empty() && !path.exists())
        .collect();
    create_folders(folder)?;
    let sync = |made: &&Path| {
        let parent = made.parent().filter(|path| !path.as_os_str().is_empty());
        RealFiles.sync_folder(parent.unwrap_or(Path::new(".")))
    };
    let synced = missing.iter().try_for_each(sync);
    if synced.is_err() {
        // The next start makes them again, which it would not if they seemed to be there.
        missing.iter().for_each(|made| _ = fs::remove_dir(made));
    }
    synced
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;

    proptest! {
        #[test]
        fn a_format_is_read_as_it_was_written(format in any::<u32>()) {
            prop_assert_eq!(read_format(format_text(format).as_bytes()), Some(format));
        }
    }

    #[test]
    fn a_second_holder_is_refused_by_name_until_the_first_is_gone() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("data");
        let first = DataFolder::open(&path).unwrap();
        let refused = DataFolder::open(&path).unwrap_err();
        assert!(matches!(refused, OpenError::Locked { .. }));
        assert!(refused.to_string().contains(path.to_str().unwrap()));
        drop(first);
        DataFolder::open(&path).unwrap();
    }

    #[test]
    fn a_folder_of_another_format_is_refused_and_left_alone() {
        let home = tempfile::tempdir().unwrap();
        let opened_as = |format: u32| {
            let text = format_text(format);
            fs::write(home.path().join(FORMAT_FILE), &text).unwrap();
            let opened = DataFolder::open(home.path());
            assert_eq!(fs::read_to_string(home.path().join(FORMAT_FILE)).unwrap(), text);
            opened
        };
        let Err(OpenError::Newer { found, known, .. }) = opened_as(FOLDER_FORMAT + 1) else {
            panic!("a newer one is opened");
        };
        assert_eq!((found, known), (FOLDER_FORMAT + 1, FOLDER_FORMAT));
        let older = opened_as(FIRST_FORMAT - 1);
        assert!(matches!(older, Err(OpenError::Older { found: 2, known: 3, .. })));
        for known in FIRST_FORMAT..=FOLDER_FORMAT {
            assert!(opened_as(known).is_ok());
        }
    }

    #[test]
    fn a_folder_that_does_not_say_its_format_is_damaged() {
        let home = tempfile::tempdir().unwrap();
        fs::write(home.path().join(FORMAT_FILE), "").unwrap();
        assert!(matches!(DataFolder::open(home.path()), Err(OpenError::Damaged { .. })));
    }
}
