//! Finds and destroys the copies of a key directly in the nodes' stores, so that no request repairs them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use trellis_cluster::decode;
use trellis_spec::flaw::Sound;
use trellis_spec::layout::{Layout, LayoutVersion, Partition};
use trellis_spec::register::Cell;
use trellis_spec::row::{Body, Object, Placement, Row, RowKey};
use trellis_spec::shard::object_key_of;
use trellis_storage::{CORRUPT_VALUE, Change, Rows, SpaceClass};

use super::keys::{Key, Write};
use super::{Kind, Loss};
use crate::simulation::World;
use crate::simulation::inspection::disks::{has_reference, nodes_of, object_of};
use crate::simulation::inspection::location::current_map;
use crate::simulation::inspection::pieces::has_share;
use crate::stored::{self, ItemValue};

/// The first byte of the key of a version's row.
const VERSION_ROW: u8 = b'v';

/// The contents of a running node's row store.
struct Store {
    rows: Arc<dyn Rows>,
    /// The rows with intact metadata, by object key. Keys are unique across the buckets.
    objects: BTreeMap<RowKey, Vec<StoredObject>>,
    items: BTreeSet<ItemValue>,
}

struct StoredObject {
    partition: Partition,
    entered: LayoutVersion,
    row: RowKey,
    object: Object,
}

impl Store {
    fn of(world: &World, node: usize) -> Option<Self> {
        let rows = world.cluster.row_store(node)?;
        let id = world.cluster.id(node);
        let knowledge = world.cluster.layouts(node)?.knowledge();
        let parse = |(key, value): (Bytes, Bytes)| {
            let (partition, entered, row) = stored::parse(&key)?;
            let object = object_of(&decode::<Cell<Row>>(&value).ok()?)?.clone();
            (knowledge.entered(id, partition) == Some(entered)).then_some(StoredObject {
                partition,
                entered,
                row,
                object,
            })
        };
        let mut objects = BTreeMap::<_, Vec<_>>::new();
        let heads = rows.scan(&[stored::ROWS], &[stored::ROWS + 1], usize::MAX).ok()?;
        for copy in heads.value.into_iter().filter_map(parse) {
            objects.entry(object_key_of(&copy.row)).or_default().push(copy);
        }
        let items = stored::item_values(&*rows, &knowledge, id).ok()?;
        Some(Store { rows, objects, items })
    }

    fn copies(&self, key: &Key) -> &[StoredObject] {
        self.objects.get(key.name.as_bytes()).map_or(&[], Vec::as_slice)
    }

    fn body(&self, copy: &StoredObject) -> Option<Bytes> {
        let key = stored::inline_body(copy.partition, copy.entered, &copy.row);
        self.rows.get(&key).ok()?.value
    }
}

/// Destroys the body or the metadata of a write on every running node.
pub(super) fn destroy(world: &World, key: &Key, write: &Write, loss: Loss) {
    if loss == Loss::Body {
        world.cluster.removals().record_damaged_value(&write.body);
    }
    for node in 0..world.cluster.len() {
        if loss == Loss::Body {
            world.cluster.row_disk(node).damage_value(&write.body);
        } else if let Some(store) = Store::of(world, node) {
            // The index and the parity would recover a flipped bit. Compaction stores this value if they cannot.
            for copy in store.copies(key).iter().filter(|copy| copy.object.etag == write.etag) {
                let head = Bytes::from(stored::row(copy.partition, copy.entered, &copy.row));
                let batch = vec![(head.clone(), Change::Put(Bytes::from_static(CORRUPT_VALUE)))];
                let applied = (world.cluster.removals()).inject(|| store.rows.apply_within(batch, SpaceClass::Upkeep));
                // Like compaction, the read lists the row as corrupt.
                assert!(applied.is_ok() && store.rows.get(&head).is_err(), "{applied:?}");
            }
        }
    }
}

/// Checks that every intact write is on each of its replicas in `layout`, except on the `exempt` nodes.
pub(super) fn check(world: &World, layout: &Layout, keys: &[Key], exempt: &[usize]) -> Result<(), String> {
    let stores: Vec<_> = (0..world.cluster.len()).map(|node| Store::of(world, node)).collect();
    let replicas = |partition| {
        let nodes = nodes_of(world, layout, partition).into_iter();
        let nodes = nodes.filter(|node| !exempt.contains(node));
        nodes.map(|node| (node, stores[node].as_ref().expect("only exempt nodes are down")))
    };
    let check_item = |key: &Key| {
        let name = key.name.as_bytes();
        let mut values = stores.iter().flatten().flat_map(|store| &store.items);
        let value = values.find(|value| value.is_live && value.key.windows(name.len()).any(|part| part == name));
        let value = value.ok_or_else(|| format!("no node has {key}"))?;
        let missing = replicas(value.partition).find(|(_, store)| !store.items.contains(value));
        missing.map_or(Ok(()), |(node, _)| Err(format!("node {node} is missing {key}")))
    };
    let check_object = |key: &Key, write: &Write| {
        let shard = current_map(world, &key.bucket).route::<Sound>(key.name.as_bytes()).shard;
        let partition = Placement::Index(shard, 0).partition(layout);
        let is_write = |copy: &&StoredObject| {
            if key.kind.has_versions() {
                copy.row.first() == Some(&VERSION_ROW) && copy.object.etag == write.etag
            } else {
                // A failed write can have replaced the object.
                copy.object.etag == write.etag || !key.failed.is_empty()
            }
        };
        for (node, store) in replicas(partition) {
            let mut copies = store.copies(key).iter().filter(|copy| copy.partition == partition);
            let copy = copies.find(is_write).ok_or_else(|| format!("node {node} is missing {key}"))?;
            let Body::Blocks(blocks) = &copy.object.body else {
                let body = store.body(copy).filter(|body| *body == write.body || key.failed.contains(body));
                body.ok_or_else(|| format!("node {node} is missing the body of {key}"))?;
                continue;
            };
            for block in blocks {
                let partition = layout.block_partition_of(&block.name.0);
                let owner = copy.object.body_owner();
                let missing = replicas(partition).find(|(node, _)| {
                    !has_reference(world, *node, partition, block, owner)
                        || !has_share(world, layout, *node, block.name)
                });
                if let Some((node, _)) = missing {
                    return Err(format!("node {node} is missing a block of {key}"));
                }
            }
        }
        Ok(())
    };
    for key in keys {
        key.intact_writes()
            .iter()
            .try_for_each(|write| if key.kind == Kind::Item { check_item(key) } else { check_object(key, write) })?;
    }
    Ok(())
}
