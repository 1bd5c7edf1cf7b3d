//! What a node keeps on disk: rows and blocks.
//!
//! Rows are small and ordered; blocks are large and named by their content. Both traits have a twin in memory, which
//! the simulation runs on, and a conformance suite that every implementation passes.
//!
//! This crate is internal: its interface can change in any release. Other programs use `trellis-node`.

pub mod blocks;
mod direct;
mod dirty;
mod disk_rows;
pub mod disks;
mod engine;
mod fault;
mod files;
mod folder;
mod index;
pub mod log;
mod memory;
mod peek;
mod progress;
mod reverse;
mod rows;
pub mod salvage;
#[cfg(test)]
mod tests;

// The loom tests include some files of this crate, and supply their own `crate::sync`.
use trellis_env::sync;

pub use blocks::packing::{BlocksConfig, COMPRESSION_LEVEL_MAX, Compression};
pub use blocks::{BLOCK_MAX_BYTES, Block, BlockName, BlockNames, Blocks, BlocksError, CachedBlock, Urgency};
pub use disk_rows::DiskRows;
pub use disks::block_files::{BlockFiles, BlockSetup, DiskWatch};
pub use disks::check_block_folders;
pub use disks::mounts::is_where_the_machine_has_it;
pub use disks::{BlockFolderConfig, FolderSeen, FolderState, Losing, give_up};
pub use engine::{BATCH_MAX_BYTES, IndexStart, Opened, RowsConfig};
pub use engine::{Looked, look as look_at_rows};
pub use fault::StorageFault;
pub use files::Inodes;
pub use folder::block_folders::{BlockFolderError, FolderId};
pub use folder::{DataFolder, FOLDER_FORMAT, OpenError};
pub use folder::{check_format as check_folder_format, is_locked};
pub use memory::blocks::{MemoryBlockDisk, MemoryBlocks};
pub use memory::{FileDamage, Flush, MemoryDisk, MemoryRows, StoreFile};
pub use peek::has_other_rows;
pub use reverse::start_of_last;
pub use rows::{Batch, Change, Position, Room, Rows, RowsError, Taking, Verification, Versioned};
pub use rows::{CORRUPT_VALUE, corrupt_key};
