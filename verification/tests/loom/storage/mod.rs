//! The node's complete row store on an in-memory disk, and directory syncs.
//!
//! A *row* is a key with a value. A batch of changes first enters an in-memory *table*. The *writer* thread appends it
//! to the commit log, the *indexer* thread then moves it into the index, and the *cleaner* thread compacts the log
//! (docs/design/storage-engine.md).

#[path = "../../../../node/storage/src/cold/mod.rs"]
pub(crate) mod cold;
#[path = "../../../../node/storage/src/blocks/dir_syncs.rs"]
mod dir_syncs;
#[path = "../../../../node/storage/src/direct.rs"]
pub(crate) mod direct;
#[path = "../../../../node/storage/src/dirty.rs"]
pub(crate) mod dirty;
#[expect(unused_imports, reason = "only the node uses some of the re-exports")]
#[path = "../../../../node/storage/src/engine/mod.rs"]
pub(crate) mod engine;
#[path = "../../../../node/storage/src/fault.rs"]
pub(crate) mod fault;
#[path = "../../../../node/storage/src/files.rs"]
pub(crate) mod files;
#[path = "../../../../node/storage/src/index/mod.rs"]
pub(crate) mod index;
#[path = "../../../../node/storage/src/log/mod.rs"]
pub(crate) mod log;
#[path = "../../../../node/storage/src/progress.rs"]
pub(crate) mod progress;
#[path = "../../../../node/storage/src/residency.rs"]
pub(crate) mod residency;
#[path = "../../../../node/storage/src/rows.rs"]
pub(crate) mod rows;

mod cleaning;
mod commits;
mod directories;
mod disk;
mod durability;
mod reads;
mod store;

pub(crate) use disk::Disk;
pub(crate) use engine::Engine;
pub(crate) use rows::{Batch, CORRUPT_VALUE, Change, Position, Rows, RowsError, SpaceClass};
pub(crate) use store::{Store, open, run};

pub(crate) mod data_dir {
    //! A stub of the error for a data directory that cannot be opened, which never occurs in these tests. Its fields
    //! must have the names of the node's type.

    use std::io;
    use std::path::{Path, PathBuf};

    #[derive(Debug)]
    pub(crate) enum OpenError {
        Newer { directory: PathBuf, found: u32, known: u32 },
        Damaged { directory: PathBuf, what: String },
        Io { directory: PathBuf, error: io::Error },
    }

    impl OpenError {
        pub(crate) fn io(directory: &Path) -> impl FnOnce(io::Error) -> Self {
            let directory = directory.to_owned();
            move |error| Self::Io { directory, error }
        }
    }
}
