//! Finds the objects whose rows a forced layout has lost, from the references of their surviving blocks.
//!
//! A deleted object leaves a tombstone, so a reference to a key without any row shows a loss. An interrupted upload of
//! a new key looks the same, and an object without surviving blocks leaves no evidence. The findings are only reported,
//! and decide nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use trellis_env::boxed;
use trellis_spec::listing::ReplyFilter;
use trellis_spec::register::{Fetch, OpId};
use trellis_spec::row::{Address, BucketId, BucketState, Placement, Row, VersionedKey, successor};
use trellis_spec::version::RowId;
use trellis_spec::version::VersionId::Null;

use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Target;
use crate::coordinator::rows::operations::ClusterError;

/// The number of references or recorded keys that are read at once.
const PAGE_ROWS: usize = 256;
/// The maximum number of checked owners that are cached. The references of one object are scattered over the scan, so
/// its owner would otherwise be checked once per block.
const CHECKED_MAX: usize = 1 << 16;
/// The number of quorum reads that [`is_missing`] makes. Each check is charged this many steps of the rate limit.
const READS_PER_KEY: u64 = 5;
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Records the missing keys among the owners of this node's references, at the rate of background work.
#[boxed]
pub async fn find_missing_keys(coordinator: &Coordinator) -> Result<(), String> {
    let mut from = None;
    let mut checked = BTreeSet::new();
    loop {
        let page = coordinator.replica.block_store().references().walk(from, PAGE_ROWS);
        let page = page.map_err(|error| error.to_string())?;
        for (_, reference) in page.found {
            let owner = reference.owner;
            let until_us = reference.until;
            if checked.len() >= CHECKED_MAX {
                checked.clear();
            }
            // All parts of an upload have the same placement.
            let is_part = matches!(owner.placement, Placement::Upload(_));
            let identity = (owner.placement, (!is_part).then(|| owner.key.clone()));
            if may_be_missing(coordinator, &owner, until_us) && checked.insert(identity) {
                coordinator.throttle_steps(1 + u64::from(is_part)).await;
                // The search can take hours, so an outage must not restart it. A corrupt row is not missing.
                while let Err(error) = record_if_missing(coordinator, &owner).await
                    && error != ClusterError::Corrupt
                {
                    coordinator.replica.repairs().recovery.failed(&error);
                    coordinator.env.clock.sleep(RETRY_DELAY).await;
                }
            }
        }
        coordinator.throttle_steps(1).await;
        from = page.next;
        if from.is_none() {
            return Ok(());
        }
    }
}

/// Preserves the evidence in a reference that garbage collection is about to drop before [`find_missing_keys`] may have
/// seen it.
#[boxed]
pub(crate) async fn record_before_drop(
    coordinator: &Coordinator,
    owner: &Address,
    until_us: u64,
) -> Result<(), ClusterError> {
    let is_recovering = coordinator.replica.repairs().recovery.report().is_some();
    if is_recovering && may_be_missing(coordinator, owner, until_us) {
        record_if_missing(coordinator, owner).await
    } else {
        Ok(())
    }
}

/// Removes the records of keys that have since been written or deleted, at the rate of background work. Returns whether
/// there are records, and all of them remain.
#[boxed]
pub async fn recheck_missing_keys(coordinator: &Coordinator) -> bool {
    let losses = coordinator.recovery.losses();
    let mut last_key = None;
    let mut has_records = false;
    let mut has_removed = false;
    loop {
        let keys = losses.missing_keys(last_key.as_ref(), PAGE_ROWS);
        for key in &keys {
            coordinator.throttle_steps(READS_PER_KEY).await;
            if is_missing(coordinator, key).await == Ok(false) {
                losses.remove_missing_key(key);
                has_removed = true;
            }
            has_records = true;
        }
        last_key = keys.into_iter().next_back();
        if last_key.is_none() {
            return has_records && !has_removed;
        }
    }
}

/// Whether a forced layout may have lost the row `owner`, whose write had the deadline `until_us`. It is a cheap filter
/// that uses only this node's data.
fn may_be_missing(coordinator: &Coordinator, owner: &Address, until_us: u64) -> bool {
    if !coordinator.recovery.predates_force(until_us) {
        return false;
    }
    let Some(key) = owner.versioned_key() else {
        return matches!(owner.placement, Placement::Upload(_));
    };
    let local = coordinator.local_row(owner, Fetch::Metadata).ok().flatten();
    let is_written_here = (local.and_then(|cell| cell.accepted)).is_some_and(|accepted| accepted.op != OpId::default());
    !is_written_here && coordinator.recovery.losses().may_have_lost(&key)
}

/// Records the object key of `owner` as missing, if quorum reads show that it has no rows.
async fn record_if_missing(coordinator: &Coordinator, owner: &Address) -> Result<(), ClusterError> {
    let (owner, key) = match owner.versioned_key() {
        Some(key) => (owner.clone(), Some(key)),
        None => {
            let part = coordinator.read_live(owner.clone()).await?;
            let Some(upload) = part.as_ref().and_then(Row::part).map(|part| part.upload.clone()) else {
                return Ok(());
            };
            let key = upload.uploaded_object().and_then(|(object, _)| object.versioned_key());
            (upload, key)
        }
    };
    let losses = coordinator.recovery.losses();
    let Some(key) = key.filter(|key| losses.may_have_lost(key)) else {
        return Ok(());
    };
    // The rows of a deleted bucket may be unreadable, so an error of this read is returned only if the bucket still
    // exists.
    let is_owner_missing = is_unwritten(coordinator, owner).await;
    if is_owner_missing == Ok(false) {
        return Ok(());
    }
    coordinator.throttle_steps(READS_PER_KEY).await;
    if is_missing(coordinator, &key).await? && is_owner_missing? {
        losses.add_missing_key(&key);
    }
    Ok(())
}

/// Whether the key has no object, version or tombstone, in a bucket that clients can still use.
#[boxed]
pub(crate) async fn is_missing(coordinator: &Coordinator, key: &VersionedKey) -> Result<bool, ClusterError> {
    let (name, is_null_unwritten, is_current_unwritten, any_versions) = tokio::join!(
        bucket_name(coordinator, key.bucket),
        is_unwritten(coordinator, key.version(Null)),
        is_unwritten(coordinator, key.row(RowId::Current)),
        has_versions(coordinator, key)
    );
    // The rows of a deleted bucket may be unreadable.
    Ok(name?.is_some() && is_null_unwritten? && is_current_unwritten? && !any_versions?)
}

/// The name of a bucket; `None` if it was deleted, or if its row or its name is lost.
#[boxed]
pub(crate) async fn bucket_name(coordinator: &Coordinator, id: BucketId) -> Result<Option<String>, ClusterError> {
    let row = coordinator.read_live(Address::bucket(id)).await?;
    let bucket = row.as_ref().and_then(Row::bucket);
    let Some(bucket) = bucket.filter(|bucket| bucket.state != BucketState::Deleted) else {
        return Ok(None);
    };
    let name_row = coordinator.read_live(Address::name(&bucket.name)).await?;
    Ok(matches!(name_row, Some(Row::Name(name)) if name.bucket == id).then(|| bucket.name.clone()))
}

/// Whether no client has written or deleted the row. A tombstone without an operation ID does not count, because it
/// only records that a quorum found the row absent.
#[boxed]
pub(crate) async fn is_unwritten(coordinator: &Coordinator, address: Address) -> Result<bool, ClusterError> {
    let found = coordinator.read_row(&Target::of(address), Fetch::Metadata).await?;
    Ok(found.live().is_none() && found.accepted.is_none_or(|accepted| accepted.op == OpId::default()))
}

#[boxed]
async fn has_versions(coordinator: &Coordinator, key: &VersionedKey) -> Result<bool, ClusterError> {
    let mut span = coordinator.span(key.placement(), key.versions(), successor(&key.versions()).unwrap_or_default());
    loop {
        let page = coordinator.list_unrepaired(&span, ReplyFilter::All).await?.page;
        let is_found = page.live().next().is_some();
        match page.bound {
            Some(bound) if !is_found => span.from = bound,
            Some(_) | None => return Ok(is_found),
        }
    }
}
