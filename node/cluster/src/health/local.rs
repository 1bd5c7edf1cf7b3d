//! Reads of this node's own replica, for diagnostics during an outage and at startup.

use trellis_spec::layout::Partition;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, Placement, Row, RowKey, successor};

use crate::common::keyspace::PartitionEpoch;
use crate::coordinator::Coordinator;
use crate::replica::Replica;

/// The value in this node's replica, which may be stale: never use it to serve or change data.
///
/// The outer option is `None` if this node has no readable replica, the inner one if the row does not exist there.
pub fn read_stale(coordinator: &Coordinator, address: &Address) -> Option<Option<Row>> {
    let replica = &coordinator.calls.replica;
    let epoch = current_epoch(replica, coordinator.place(&address.placement).partition)?;
    load(replica, epoch, &address.key)
}

/// The readable live rows with this prefix in this node's replica of the system partition, if it has one. They may be
/// stale.
pub fn stale_system_table(replica: &Replica, prefix: &[u8]) -> Vec<(RowKey, Row)> {
    let read = || {
        let partition = Placement::System.partition(replica.layouts().now().newest_layout()?);
        let epoch = current_epoch(replica, partition)?;
        let keys = replica.cells().keys(epoch, prefix, &successor(prefix)?, usize::MAX);
        let with_row = |key: RowKey| load(replica, epoch, &key)?.map(|row| (key, row));
        Some(keys.ok()?.into_iter().filter_map(with_row).collect())
    };
    read().unwrap_or_default()
}

/// The epoch under which this node stores a partition. `None` if the node has left the partition, and so no longer
/// receives its updates.
fn current_epoch(replica: &Replica, partition: Partition) -> Option<PartitionEpoch> {
    let snapshot = replica.layouts().now();
    let is_replica = snapshot.newest_layout()?.holds(snapshot.peer.me, partition);
    replica.epoch(partition).filter(|_| is_replica)
}

fn load(replica: &Replica, epoch: PartitionEpoch, key: &[u8]) -> Option<Option<Row>> {
    let accepted = replica.cells().load(epoch, key, Fetch::Metadata).ok()?.value.accepted;
    Some(accepted.and_then(|accepted| accepted.content.live().cloned()))
}
