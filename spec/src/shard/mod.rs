//! Range shards, which spread the index of one bucket over many partitions (model-checked as claims S1 to S4).
//!
//! A *shard* stores all rows of a contiguous range of object keys. Its ID replaces the bucket's ID in the keys and the
//! placement of those rows, so to a replica a shard looks like a bucket. The first shard has the bucket's ID.
//!
//! The [`ShardMap`] is part of the bucket's row, and changes only by compare-and-swap. Coordinators cache it. Each
//! replica of a shard stores a [`Fence`], which is the part of the map that concerns this shard, and every request
//! carries the fence according to its sender. A replica adopts a newer fence before it serves the request, and rejects
//! a request with an older one. A stale cache therefore costs round trips, but cannot change a result.
//!
//! # Moves
//!
//! Splitting, merging and rebalancing are one operation, which moves a range from a *source* shard to a *destination*
//! shard. Every [`Stage`] can serve clients indefinitely, so any node can take over as the *mover*, which runs the
//! [steps](MoverStep) of a move.
//!
//! | Stage | Quorum for the range | Mover |
//! |---|---|---|
//! | Copying | Source | Fences both shards, records the source's purge watermark, and copies the settled rows. |
//! | Joint | Source and destination | Copies the rows that have changed since, and settles the others on both shards. |
//! | Moved | Destination | Fences both shards, and waits until the source has removed the range. |
//!
//! The register, listing and versioning protocols run unchanged. The joint quorum is an ordinary set of
//! [quorums](joint_quorum), and a new map is handled like a new [view](crate::layout::View).
//!
//! A range moves only to a new shard or to the next one. The start of a shard therefore never rises, its end never
//! rises either, and no key returns to a shard that may still hold rows for it.

mod fence;
mod keys;
mod map;
mod message;
mod moves;
mod rebuild;
#[cfg(test)]
mod rebuild_tests;
mod repair;
#[cfg(test)]
mod tests;
mod transfer;

pub use fence::{Fence, Header};
pub use keys::{KeySpan, ShardId, TABLES, object_key_of, relocate, row_bound, row_range, separator, shard_of_row};
pub use map::{Route, Shard, ShardMap, destination_member, joint_quorum};
pub use message::{CopyResult, Cut, Request, Response};
pub use moves::{Change, Move, MoverStep, Overlap, Rejected, SHARDS_MAX, Stage};
pub use rebuild::{FrozenShard, Merge, RebuildContext, Rebuilt, is_frozen_version};
pub use repair::{JointRepair, RepairRoute, RepairRouter, UnstoredVote};
pub use transfer::{TransferPage, accepts_copies, is_copied, transfer_page};
