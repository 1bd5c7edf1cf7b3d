//! A node's local storage: rows and blocks.
//!
//! [`Rows`] is an ordered map of small values with group commit. [`Blocks`] stores large immutable values by their
//! hash. Each trait has an implementation on disk and one in memory for the simulator, and both pass the same
//! conformance tests.
//!
//! # Invariants
//!
//! - A change that was reported as durable survives a crash or a power failure.
//! - Corrupt data is never returned as valid, and a corrupt row is never reported as absent.
//! - A row store that has lost commits does not open, and a missing disk is never mistaken for an empty one.
//! - Nothing relies on a file whose sync has failed.
//! - No thread waits for the disk while it serves the network, or holds a lock that reads need ([`cold`]).
//!
//! This crate is internal: its interface can change in any release.

pub mod blocks;
pub mod cold;
mod data_dir;
mod direct;
mod dirty;
mod disk_rows;
pub mod disks;
mod engine;
mod fault;
mod files;
mod index;
pub mod log;
mod memory;
mod peek;
mod progress;
mod residency;
mod reverse;
mod rows;
pub mod salvage;
#[cfg(test)]
mod tests;
mod write_progress;

// The loom tests include some files of this crate, and supply their own `crate::sync`.
use trellis_env::sync;

pub use blocks::PresentBlocks;
pub use blocks::fragment;
pub use blocks::packing::{BlocksConfig, COMPRESSION_LEVEL_MAX, Compression};
pub use blocks::{BLOCK_MAX_BYTES, Block, BlockName, BlockNames, Blocks, BlocksError, CachedBlock, Urgency};
pub use data_dir::block_dirs::{BlockDirectoryError, DirectoryId};
pub use data_dir::{DATA_FORMAT, DataDirectory, FIRST_FORMAT, OpenError};
pub use data_dir::{check_format as check_data_dir_format, is_locked};
pub use disk_rows::DiskRows;
pub use disks::block_files::{BlockFiles, BlockSetup, DiskWatch};
pub use disks::check_block_dirs;
pub use disks::mounts::matches_host_mount;
pub use disks::walk::{BlockWalk, WalkPosition};
pub use disks::{AllowedLoss, BlockDirectoryConfig, BlockDirectoryInfo, DirectoryState, declare_block_directory_lost};
pub use engine::{BATCH_MAX_BYTES, Compaction, IndexStart, OpenReport, RowsConfig};
pub use engine::{CheckCoverage, check_row_store};
pub use fault::StorageFault;
pub use files::Inodes;
pub use memory::blocks::{MemoryBlockDisk, MemoryBlocks};
pub use memory::{ColdCache, FileDamage, Flush, MemoryDisk, MemoryRows, StoreFile};
pub use peek::has_other_rows;
pub use reverse::start_of_last;
pub use rows::{Batch, Change, Commit, Position, Rows, RowsError, SpaceClass, Verification, Versioned, WriteAdmission};
pub use rows::{CORRUPT_VALUE, corrupt_key};
pub use write_progress::WriteProgress;
