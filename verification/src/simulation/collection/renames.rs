//! Objects are renamed while an owner of their blocks is off, and its repair then outlasts the grace period.
//!
//! The owner proves the old versions dead before it has the references of the copies, so it marks blocks that are in use.

use trellis_s3api::store::{CopyObject, GetObject, ObjectStore};
use trellis_store::ClusterStore;

use super::{Objects, STATUS_EXCHANGE_TIME, let_collectors_run};
use crate::simulation::World;
use crate::simulation::disasters::disks::{lift_bandwidth_limits, slow_down_transfers};
use crate::simulation::faults::relayout::newest_layout;
use crate::simulation::inspection::disks::nodes_of;
use crate::simulation::lasting::keys::{Key, Write, origin, send};
use crate::simulation::operator::eventually;
use crate::simulation::records::outages::has_majorities;
use crate::simulation::relays::is_only_relay;

const RENAMED_OBJECTS: usize = 6;
/// The objects whose blocks keep the repair busy.
const NEW_OBJECTS: usize = 24;
/// One round drops the references, and the next one finds the marks due.
const COLLECTOR_ROUNDS: usize = 2;

pub(super) async fn run(world: &World) -> Result<(), String> {
    let Some(owner) = dispensable_owner(world) else {
        return Ok(());
    };
    let objects = Objects::create(world).await?;
    let old_keys = objects.write("old", RENAMED_OBJECTS).await?;
    world.sim.sleep_up_to(STATUS_EXCHANGE_TIME).await;

    let fault = format!("node {owner} is off while objects are renamed");
    world.journal.log_fault(fault);
    world.cluster.node(owner).crash();
    let mut renamed_keys = Vec::new();
    for old_key in &old_keys {
        renamed_keys.push(rename(&objects, old_key).await?);
    }
    objects.write("new", NEW_OBJECTS).await?;

    let fault = format!("node {owner} returns, and is repaired slowly");
    world.journal.log_fault(fault);
    world.cluster.start(owner);
    slow_down_transfers(world);
    for _ in 0..COLLECTOR_ROUNDS {
        let_collectors_run(world).await;
    }
    lift_bandwidth_limits(world);
    world.counters.count("collection: an owner missed renames");
    objects.verify(&renamed_keys).await
}

/// A random owner of blocks without which the others have every quorum.
fn dispensable_owner(world: &World) -> Option<usize> {
    let (layout, console) = newest_layout(world);
    let knowledge = world.cluster.layouts(console)?.knowledge();
    let partitions = Vec::from_iter(layout.block_partitions());
    let owner = *world.sim.pick(&nodes_of(world, &layout, *world.sim.pick(&partitions)));
    let stays_up = |id| world.cluster.index_of(id).is_some_and(|node| node != owner);
    (has_majorities(&knowledge, stays_up) && !is_only_relay(world, owner)).then_some(owner)
}

/// Copies an object, which shares its blocks, and deletes the source. Returns the new key.
async fn rename(objects: &Objects<'_>, source: &Key) -> Result<Key, String> {
    let world = objects.world;
    let mut target = objects.key(format!("{}.renamed", source.name));
    let copy = async || {
        let bucket = source.bucket.clone();
        let from = source.object_key();
        let to = target.object_key();
        let request = |store: ClusterStore| async move {
            let opened = store.get_object(GetObject::current(&bucket, &from)).await.result?;
            store.copy_object(&origin(), opened, &bucket, &to, CopyObject::default()).await
        };
        let info = send(world, world.running_node(), request).await?.info;
        target.writes.push(Write::of(source.writes[0].body.clone(), &info));
        Ok(())
    };
    eventually(world, "with one node down, an object cannot be copied", copy).await?;
    objects.delete(source).await?;
    Ok(target)
}
