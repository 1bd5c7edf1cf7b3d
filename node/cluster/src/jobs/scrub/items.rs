//! The scrub of K2V items (`docs/design/k2v.md`), and the repair of their corrupt rows.
//!
//! An *audit* reads all items of a partition, and checks them against the counts and digests that are stored for them.

use std::collections::BTreeSet;

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_env::tags::table::{ITEM_VALUES, ITEM_VECTORS};
use trellis_spec::causal::Dot;
use trellis_spec::causal::rescue::rebuilt_values;
use trellis_spec::layout::Partition;
use trellis_spec::row::RowKey;
use trellis_storage::SpaceClass;

use crate::common::keyspace::epoch_of;
use crate::coordinator::Coordinator;
use crate::coordinator::items::ItemClient;
use crate::coordinator::routing::place::Spread;
use crate::replica::digest::BETWEEN_STEPS;
use crate::replica::fencing::{ReplicaError, RequestContext};
use crate::replica::handover::ContentId;
use crate::replica::items::tables::{ITEM_TABLES, split_value_key};

/// Audits all items of a partition and repairs them if possible. Returns whether any item was corrupt.
#[boxed]
pub(super) async fn audit(coordinator: &Coordinator, partition: Partition) -> Result<bool, ReplicaError> {
    let mut has_corruption = false;
    let mut is_first = true;
    loop {
        let permit = coordinator.replica.disk_permit().await;
        let step = coordinator.replica.items().audit_items(context(coordinator, partition), is_first).await?;
        drop(permit);
        has_corruption |= step.found_damage || !step.incomplete.is_empty();
        for key in &step.incomplete {
            let is_rebuilt = rebuild_item(coordinator, partition, key).await?;
            if is_rebuilt {
                restore_values(coordinator, partition, key).await?;
            }
        }
        if step.is_finished {
            return Ok(has_corruption);
        }
        is_first = false;
        coordinator.replica.sleep(BETWEEN_STEPS).await;
    }
}

/// Repairs a row that the store lists as corrupt, if it belongs to an item table. `audited` has the partitions that
/// were audited since the row was listed.
pub(super) async fn repair_row(coordinator: &Coordinator, physical_key: &[u8], audited: &mut BTreeSet<Partition>) {
    let replica = &coordinator.replica;
    let table = physical_key.first().copied().filter(|table| ITEM_TABLES.contains(table));
    let epoch = epoch_of(physical_key).filter(|epoch| replica.epoch(epoch.partition) == Some(*epoch));
    let (Some(table), Some(epoch)) = (table, epoch) else {
        return;
    };
    let partition = epoch.partition;
    let repaired = match (table, split_value_key(physical_key)) {
        (ITEM_VALUES, Some((key, dot))) => restore_value(coordinator, partition, &key.to_vec(), dot).await,
        (ITEM_VECTORS, _) => replica.items().restore_vector(context(coordinator, partition), physical_key).await,
        _ if audited.insert(partition) => audit(coordinator, partition).await.map(drop),
        _ => Ok(()),
    };
    match repaired {
        Ok(()) => replica.repairs().repair_now([partition]),
        Err(error) => tracing::debug!(%error, "cannot repair a corrupt row of an item; it will be retried"),
    }
}

/// Reads an item from a quorum, and stores the content that this replica has lost. Returns whether the item could be
/// read.
async fn restore_values(coordinator: &Coordinator, partition: Partition, key: &RowKey) -> Result<bool, ReplicaError> {
    let Ok(siblings) = ItemClient::new(coordinator).read(key).await else {
        return Ok(false);
    };
    let items = coordinator.replica.items();
    let values = siblings.values().to_vec();
    items.restore_values(context(coordinator, partition), key, values).await?;
    Ok(true)
}

/// Restores one value. A single intact copy is enough, even if there is no quorum or another value of the item is lost.
async fn restore_value(
    coordinator: &Coordinator,
    partition: Partition,
    key: &RowKey,
    dot: Dot,
) -> Result<(), ReplicaError> {
    if restore_values(coordinator, partition, key).await? {
        return Ok(());
    }
    let place = coordinator.place_of(partition, Spread::Majorities);
    let copies = coordinator.item_copies(&place, key).await;
    let Some(intact) = (copies.into_values().flatten()).find(|value| value.dot == dot && value.is_complete()) else {
        let content = ContentId::Value(key.clone(), dot);
        return coordinator.restore_from_former_owners(&place, content).await.map(drop);
    };
    let items = coordinator.replica.items();
    (items.adopt_values(place.sync_context(), key, &[intact], SpaceClass::Upkeep)).await
}

/// Rebuilds a corrupt item row whose value rows are corrupt too. Returns `false` while a replica that may have one of
/// these values is offline.
#[boxed]
async fn rebuild_item(coordinator: &Coordinator, partition: Partition, key: &RowKey) -> Result<bool, ReplicaError> {
    let items = coordinator.replica.items();
    let place = coordinator.place_of(partition, Spread::Majorities);
    let lost = items.unreadable_values(place.sync_context(), key).await?;
    if lost.is_empty() {
        return Ok(true);
    }
    let replies = coordinator.survey_item(&place, key).await.into_iter();
    let replies = replies.map(|(node, values)| (node, values.unwrap_or_default())).collect();
    let remaining = coordinator.remaining_members(&place);
    let Some(values) = rebuilt_values::<_, NodeRules>(coordinator.me(), lost, remaining, replies) else {
        return Ok(false);
    };
    items.rebuild_item(place.sync_context(), key, values).await?;
    Ok(true)
}

fn context(coordinator: &Coordinator, partition: Partition) -> RequestContext {
    coordinator.place_of(partition, Spread::Majorities).sync_context()
}
