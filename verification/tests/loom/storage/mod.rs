//! The node's row store, all of it, over a disk in memory; and syncs of folders.

#[path = "../../../../node/storage/src/direct.rs"]
pub(crate) mod direct;
#[path = "../../../../node/storage/src/dirty.rs"]
pub(crate) mod dirty;
#[expect(unused_imports, reason = "the node names what opening it says")]
#[path = "../../../../node/storage/src/engine/mod.rs"]
mod engine;
#[path = "../../../../node/storage/src/fault.rs"]
pub(crate) mod fault;
#[path = "../../../../node/storage/src/files.rs"]
pub(crate) mod files;
#[path = "../../../../node/storage/src/blocks/folder_syncs.rs"]
mod folder_syncs;
#[path = "../../../../node/storage/src/index/mod.rs"]
pub(crate) mod index;
#[path = "../../../../node/storage/src/log/mod.rs"]
pub(crate) mod log;
#[path = "../../../../node/storage/src/progress.rs"]
pub(crate) mod progress;
#[path = "../../../../node/storage/src/rows.rs"]
pub(crate) mod rows;

mod cleaning;
mod commits;
mod disk;
mod durability;
mod folders;
mod reads;
mod store;

pub(crate) use disk::Disk;
pub(crate) use engine::Engine;
pub(crate) use rows::{Batch, CORRUPT_VALUE, Change, Position, Room, Rows, RowsError};
pub(crate) use store::{Store, open, run};

pub(crate) mod folder {
    //! Why a data folder cannot be opened; in scenes it always can.

    use std::io;
    use std::path::{Path, PathBuf};

    #[derive(Debug)]
    pub(crate) enum OpenError {
        Newer { folder: PathBuf, found: u32, known: u32 },
        Damaged { folder: PathBuf, what: String },
        Io { folder: PathBuf, error: io::Error },
    }

    impl OpenError {
        pub(crate) fn io(folder: &Path) -> impl FnOnce(io::Error) -> Self {
            let folder = folder.to_owned();
            move |error| Self::Io { folder, error }
        }
    }
}
