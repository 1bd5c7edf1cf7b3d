//! Repairs the rows that the row store lists as corrupt, from the other replicas.
//!
//! A corrupt inline body is copied from any replica that holds the same value. Otherwise the row is settled above this
//! replica's ceiling: the other replicas determine the value, and this one accepts it like any write. Rows that cannot
//! be repaired stay listed, and are reported until they are overwritten or deleted.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use trellis_env::boxed;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, RowKey, bucket_of};
use trellis_spec::stamp::Stamp;

use super::{derived_rows, items, references};
use crate::blocks::references::referenced_by;
use crate::common::item_keys::bucket_in;
use crate::common::keyspace::{CellsError, PartitionEpoch, epoch_of};
use crate::common::row_names::{describe, describe_item};
use crate::coordinator::routing::place::{Place, Spread, Target};
use crate::coordinator::{Contention, Coordinator};
use crate::health::absence::absent_nodes;
use crate::inventory::corrupt::CorruptRows;
use crate::replica::items::tables::{ITEM_TABLES, item_of};
use crate::replica::rows::corrupt::{Corrupt, register_of};

/// The interval between two checks of the list, and its increase for each row that stays corrupt.
const INTERVAL: Duration = Duration::from_secs(2);
const INTERVAL_PER_ROW: Duration = Duration::from_millis(20);
/// The number of listed keys that are read in one page.
const PAGE_KEYS: usize = 64;
/// The maximum number of rows that a report names.
const NAMED_MAX: usize = 20;

/// Repairs corrupt rows as they are found, forever.
pub(super) async fn run(coordinator: &Coordinator) {
    loop {
        let unrepaired = repair_all(coordinator).await;
        let interval = INTERVAL + INTERVAL_PER_ROW * u32::try_from(unrepaired).unwrap_or(u32::MAX);
        coordinator.env.clock.sleep(interval).await;
    }
}

/// Tries to repair every listed row once, and publishes those that are left. Returns their number.
#[boxed]
pub(super) async fn repair_all(coordinator: &Coordinator) -> u64 {
    let (mut unrepaired, mut partitions, mut after) = (CorruptRows::default(), BTreeSet::new(), None);
    let partition = |stored: &Bytes| {
        let is_of_items = stored.first().is_some_and(|table| ITEM_TABLES.contains(table));
        Some(
            epoch_of(stored)
                .filter(|_| is_of_items || register_of(stored).is_some())?
                .partition,
        )
    };
    loop {
        // A store that cannot be read has failed, and reports that itself.
        let Ok(keys) = coordinator
            .replica
            .row_repair()
            .corrupt_keys(after.as_deref(), PAGE_KEYS)
        else {
            return 0;
        };
        let mut remaining = Vec::new();
        coordinator
            .replica
            .repairs()
            .corrupt
            .extend(keys.iter().filter_map(partition));
        let mut audited = BTreeSet::new();
        for key in &keys {
            items::repair_row(coordinator, key, &mut audited).await;
            if !matches!(repair(coordinator, key).await, Ok(Corrupt::Resolved)) {
                remaining.push(key);
            }
        }
        partitions.extend(remaining.iter().copied().filter_map(partition));
        unrepaired.count += remaining.len() as u64;
        for key in remaining.into_iter().take(NAMED_MAX - unrepaired.first.len()) {
            unrepaired.first.push(name(coordinator, key).await);
        }
        if keys.len() < PAGE_KEYS {
            let count = unrepaired.count;
            coordinator.replica.repairs().corrupt.set(unrepaired, partitions);
            return count;
        }
        after = keys.last().cloned();
        coordinator.replica.sleep(Duration::from_millis(1)).await;
    }
}

/// Returns the state of the row after the attempt.
async fn repair(coordinator: &Coordinator, stored: &[u8]) -> Result<Corrupt, CellsError> {
    let replica = &coordinator.replica;
    let found = replica.row_repair().examine(stored)?;
    let (epoch, key, above) = match &found {
        Corrupt::Resolved => return Ok(found),
        Corrupt::Other => {
            let Some((partition, block, version)) = referenced_by(stored) else {
                return Ok(found);
            };
            references::restore(coordinator, partition, block, version).await?;
            return replica.row_repair().examine(stored);
        }
        // Settling could spread the altered body.
        Corrupt::Altered(epoch, key) => {
            if !replica.row_repair().restore_body_locally(*epoch, key)? {
                let place = coordinator.place_of(epoch.partition, Spread::Majorities);
                restore_body(coordinator, &place, *epoch, key).await?;
            }
            return replica.row_repair().examine(stored);
        }
        Corrupt::Body(epoch, key, held) => (*epoch, key, held.ballot),
        // The substitute promises the next microsecond.
        Corrupt::Head(epoch, key, ceiling) => (*epoch, key, Stamp::new(ceiling.time.saturating_add(1), 0)),
    };
    if let Some(shard) = derived_rows::shard_of(key) {
        derived_rows::restore(coordinator, epoch, key, shard).await?;
        return replica.row_repair().examine(stored);
    }
    let place = coordinator.place_of(epoch.partition, Spread::Majorities);
    let is_restored = matches!(found, Corrupt::Body(..))
        && (replica.row_repair().restore_body_locally(epoch, key)?
            || restore_body(coordinator, &place, epoch, key).await?);
    if replica.is_sole_replica(epoch.partition) {
        replica.versions().restore_version(epoch, key, above)?;
        replica.versions().reset_current_row(epoch, key, above)?;
    } else if !is_restored {
        let (place, key) = coordinator.place_stored(epoch.partition, key, Spread::Majorities);
        coordinator.settle(place, &key, above, Contention::Expected).await;
    }
    let after = replica.row_repair().examine(stored)?;
    if matches!(after, Corrupt::Resolved) {
        tracing::info!(key = %stored.escape_ascii(), "a corrupt row was repaired");
    }
    Ok(after)
}

/// Requests the row from one replica after the other, until one supplies its body.
async fn restore_body(
    coordinator: &Coordinator,
    place: &Place,
    epoch: PartitionEpoch,
    key: &RowKey,
) -> Result<bool, CellsError> {
    let (me, absent) = (coordinator.me(), absent_nodes(coordinator));
    let mut others = coordinator.nearest_first(place.sets.members());
    others.retain(|node| *node != me);
    others.sort_by_key(|node| absent.contains_key(node));
    let timeout = Duration::from_millis(coordinator.limits.request_deadline_ms);
    for node in others {
        if let Some(offered) = coordinator.fetch_stored(place, node, key, timeout).await
            && coordinator.replica.row_repair().restore_body(epoch, key, &offered)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn name(coordinator: &Coordinator, stored: &[u8]) -> String {
    let mut bucket_name = None;
    let of_register =
        register_of(stored).and_then(|(epoch, key)| bucket_of(&coordinator.logical_key(epoch.partition, key)));
    if let Some(bucket) = of_register.or_else(|| item_of(stored).map(bucket_in)) {
        let found = coordinator
            .read_row(&Target::of(Address::bucket(bucket)), Fetch::Head)
            .await;
        bucket_name = found.ok().and_then(|found| Some(found.live()?.bucket()?.name.clone()));
    }
    match item_of(stored) {
        Some(item) => describe_item(item, bucket_name.as_deref()),
        None => describe(register_of(stored).map(|(_, key)| key), bucket_name.as_deref()),
    }
}
