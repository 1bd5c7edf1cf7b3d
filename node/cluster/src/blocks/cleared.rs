//! The *cleared* layout version of each partition of blocks: this node [retains](retains_blocks) nothing for the tenures
//! that ended by that layout. A missing or corrupt record counts as zero, which retains the most.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use trellis_env::seeded::NodeRules;
use trellis_env::tags::table::CLEARED_PARTITIONS;
use trellis_locks::Mutex;
use trellis_spec::block::retains_blocks;
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::peer::Peer;
use trellis_storage::{Change, Position, Rows, SpaceClass};

use super::references::partition_of;
use crate::common::keyspace::CellsError;
use crate::wire::{decode, encode};

/// The cleared versions of one node. They only increase.
pub(crate) struct ClearedVersions {
    rows: Arc<dyn Rows>,
    versions: Mutex<BTreeMap<Partition, LayoutVersion>>,
}

impl ClearedVersions {
    pub(crate) fn open(rows: Arc<dyn Rows>) -> Self {
        let keys = rows.keys(&[CLEARED_PARTITIONS], &[CLEARED_PARTITIONS + 1], 1 << u16::BITS);
        let keys = keys.map(|keys| keys.value).unwrap_or_default();
        let load = |key: &Bytes| {
            let stored = rows.get(key).ok()?.value?;
            Some((partition_of(key)?, decode(&stored).ok()?))
        };
        let versions = Mutex::new(keys.iter().filter_map(load).collect());
        ClearedVersions { rows, versions }
    }

    pub(crate) fn get(&self, partition: Partition) -> LayoutVersion {
        self.versions.lock().get(&partition).copied().unwrap_or_default()
    }

    /// Whether the node must keep every block file of the partition.
    pub(crate) fn retains(&self, peer: &Peer, partition: Partition) -> bool {
        retains_blocks::<NodeRules>(&peer.knowledge, peer.me, partition, self.get(partition))
    }

    /// Raises the versions of these partitions atomically.
    pub(crate) fn raise(&self, partitions: &[Partition], version: LayoutVersion) -> Result<Position, CellsError> {
        let mut versions = self.versions.lock();
        let raise = |partition: &Partition| {
            let current = versions.get(partition).copied().unwrap_or_default();
            (*partition, current.max(version))
        };
        let raised: Vec<_> = partitions.iter().map(raise).collect();
        let changes = raised.iter().map(|(partition, version)| (key_of(*partition), Change::Put(encode(version))));
        let position = self.rows.apply_within(changes.collect(), SpaceClass::Upkeep)?;
        versions.extend(raised);
        Ok(position)
    }
}

fn key_of(partition: Partition) -> Bytes {
    let [high, low] = partition.0.to_be_bytes();
    vec![CLEARED_PARTITIONS, high, low].into()
}
