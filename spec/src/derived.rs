//! Replacements for corrupt rows that consensus cannot repair (model-checked as claim `derived-rows`).
//!
//! Each replacement is at least as restrictive as the lost row: it rejects every request that the lost row rejected,
//! and keeps every block and lock that it kept.

use crate::block::Mark;
use crate::flaw::{Flaw, Rules};
use crate::register::{Accepted, Value};
use crate::row::{self, Address, BlockName, BlockReference, BucketId, BucketState, Gate};
use crate::stamp::Stamp;
use crate::version::{State, Version, VersionId};

/// The replacement for a [gate](crate::gate) of a bucket in this state. `open` is the gate that the bucket's settings
/// require while it is active.
pub fn gate<R: Rules>(state: &BucketState, open: Gate) -> Gate {
    match state {
        BucketState::Active => open,
        BucketState::Deleting { .. } | BucketState::Deleted if R::has_flaw(Flaw::RestoredGateOpen) => open,
        BucketState::Deleting { .. } | BucketState::Deleted => open.combined(Gate::Closed),
    }
}

/// Chooses the replacement for a gate or for the [fence](crate::shard::Fence) of a shard. `derived` must reflect a
/// state of the bucket's row that was read after the corruption was found, so it is no older than the lost row. The
/// `copy` on another replica can be older. If both have the same ballot, the copy is preferred, because that keeps the
/// replicas' digests equal.
pub fn newest<V, R: Rules>(derived: Accepted<V>, copy: Option<Accepted<V>>) -> Accepted<V> {
    let copy = copy.filter(|copy| copy.ballot >= derived.ballot || R::has_flaw(Flaw::OlderCopyRestored));
    copy.unwrap_or(derived)
}

/// The replacement for a partition's [ceiling](crate::register::corrupt). A replica accepts no new stamp that is
/// further ahead of its clock than `skew_us`.
pub fn ceiling<R: Rules>(now_us: u64, skew_us: u64) -> Stamp {
    if R::has_flaw(Flaw::RestoredCeilingIgnoresSkew) {
        Stamp::new(now_us, 0)
    } else {
        Stamp::new(now_us.saturating_add(skew_us), 0)
    }
}

/// The replacement for a partition's [purge watermark](crate::tombstone). The ceiling covers the tombstones that this
/// replica has purged, even if its clock was set back since. The clock covers watermarks that it received from others.
/// A watermark that is too high only causes retries.
pub fn watermark<R: Rules>(now_us: u64, ceiling: Stamp) -> Stamp {
    if R::has_flaw(Flaw::RestoredWatermarkTrustsClock) {
        Stamp::new(now_us, 0)
    } else {
        Stamp::new(now_us.max(ceiling.time.saturating_add(1)), 0)
    }
}

/// The replacement for a block reference that no other replica supplies. The row that owns it is unknown, so it gets a
/// deadline that never passes, and no [proof](crate::block::Dead) covers it. Without a replacement, the block would be
/// deleted once its other references were dropped.
pub fn reference<R: Rules>(block: BlockName, version: row::VersionId) -> Option<BlockReference> {
    (!R::has_flaw(Flaw::CorruptReferenceDropped)).then(|| BlockReference {
        block,
        owner: Address::bucket(BucketId::default()),
        version,
        until: u64::MAX,
    })
}

/// The replacement for the mark that schedules an unreferenced block for deletion. The grace period starts again.
pub fn mark(now_us: u64) -> Mark {
    Mark { since_us: now_us }
}

/// The replacement for the version `id` on its sole replica: the `copy` in the key's current row, provided that the two
/// rows [agreed](crate::version::KeyRows::agrees) when the version was lost. Otherwise, the copy may have missed a lock
/// or a deletion.
pub fn version<P: Value, R: Rules>(id: VersionId, copy: Version<P>, agreed: bool) -> Option<Version<P>> {
    let is_current = copy.id == id && (agreed || R::has_flaw(Flaw::StaleCopyRestored));
    let state = State::Live;
    is_current.then_some(Version { state, ..copy })
}

/// The party that requests the removal of a version that has no replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requester {
    /// An S3 client, with any permissions.
    Client,
    /// An operator, with the repair command that accepts the loss of this version.
    Operator,
}

/// Whether a version whose metadata is lost can be [discarded](crate::register::corrupt::discards_version). Its lock is
/// unknown, so a client must treat it as locked in compliance mode, if the bucket can have locks.
pub fn may_discard<R: Rules>(requester: Requester, has_object_lock: bool) -> bool {
    requester == Requester::Operator || !has_object_lock || R::has_flaw(Flaw::UnknownLockBypassed)
}
