//! Determines the actual redundancy of a cluster, by comparing the data directories of all nodes row by row.
//!
//! The directories are copied while every process is paused. They are read with the node's storage code, but with none
//! of the code that assesses redundancy.
//!
//! A [`Cell`] is one replica's Paxos state for one row.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use trellis_cluster::folder::read_name;
use trellis_cluster::{Layouts, decode};
use trellis_env::Env;
use trellis_spec::layout::{Knowledge, Layout, Partition};
use trellis_spec::peer::Peer;
use trellis_spec::quorum::{NodeId, majority};
use trellis_spec::register::Cell;
use trellis_spec::row::{Block, Row};
use trellis_spec::stamp::Stamp;
use trellis_storage::{BlockFiles, BlockSetup, Blocks, BlocksConfig, DataDirectory, DiskRows, Rows, RowsConfig};

use crate::stored::{ItemValue, ROWS, blocks_of, item_values, parse};

/// The limit for scanning a node's rows. It exceeds the number of rows that any run writes.
const ROWS_MAX: usize = 10_000_000;
/// The maximum number of missing items that are reported.
const REPORTED_MAX: usize = 5;

/// The stored state of one node.
struct Snapshot {
    node: NodeId,
    /// The layouts that the node knows.
    knowledge: Knowledge,
    rows: BTreeMap<(Partition, Vec<u8>), Cell<Row>>,
    /// The values of K2V items, which are stored apart from the other rows.
    item_values: BTreeSet<ItemValue>,
    blocks: BlockFiles,
}

/// The result of comparing the data directories.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaComparison {
    /// The number of rows that a majority of their replicas holds.
    pub rows: usize,
    /// The number of blocks of current objects.
    pub blocks: usize,
    /// A sample of the rows and blocks that are missing on a replica.
    pub missing: Vec<String>,
}

/// Compares the replicas in these data directories, which no process may be using.
pub(super) async fn compare(directories: &[&Path]) -> io::Result<ReplicaComparison> {
    let snapshots: Vec<Snapshot> =
        directories.iter().map(|directory| Snapshot::read(directory)).collect::<io::Result<_>>()?;
    let newest = snapshots.iter().filter_map(|snapshot| snapshot.knowledge.newest());
    let newest = newest.max_by_key(|layout| layout.version).ok_or(io::ErrorKind::NotFound)?;
    let mut comparison = ReplicaComparison::default();
    let keys: BTreeSet<&(Partition, Vec<u8>)> = snapshots.iter().flat_map(|snapshot| snapshot.rows.keys()).collect();
    let mut blocks = BTreeSet::new();
    for (partition, key) in keys {
        let replicas: Vec<Option<&Snapshot>> = replicas(newest, *partition, &snapshots);
        let cells: Vec<Option<&Cell<Row>>> = replicas
            .iter()
            .map(|snapshot| snapshot.and_then(|snapshot| snapshot.rows.get(&(*partition, key.clone()))))
            .collect();
        let Some(required) = majority_value(&cells) else {
            continue;
        };
        comparison.rows += 1;
        blocks.extend(blocks_of(required));
        if !cells.iter().all(|cell| is_up_to_date(*cell, required)) {
            comparison.add_missing(format!("a row of partition {} ({})", partition.0, String::from_utf8_lossy(key)));
        }
    }
    let values: BTreeSet<&ItemValue> = snapshots.iter().flat_map(|snapshot| &snapshot.item_values).collect();
    for value in values.into_iter().filter(|value| value.is_live) {
        let replicas = replicas(newest, value.partition, &snapshots);
        let holders = replicas.iter().flatten().filter(|snapshot| snapshot.item_values.contains(value)).count();
        if holders >= majority(replicas.len()) {
            comparison.rows += 1;
            if holders < replicas.len() {
                comparison.add_missing(value.to_string());
            }
        }
    }
    for Block { name, .. } in blocks {
        comparison.blocks += 1;
        for snapshot in replicas(newest, newest.block_partition_of(&name.0), &snapshots) {
            let has_block = match snapshot {
                Some(snapshot) => snapshot.blocks.has(name).await.map_err(io::Error::other)?,
                None => false,
            };
            if !has_block {
                comparison.add_missing(format!("block {name}"));
            }
        }
    }
    Ok(comparison)
}

impl ReplicaComparison {
    fn add_missing(&mut self, description: String) {
        if self.missing.len() < REPORTED_MAX {
            self.missing.push(description);
        }
    }
}

impl Snapshot {
    fn read(directory: &Path) -> io::Result<Self> {
        let name = read_name(directory).map_err(io::Error::other)?;
        let node = name.id();
        let data = DataDirectory::open(directory).map_err(io::Error::other)?;
        let config = RowsConfig::default();
        let env = Env::real();
        let (rows, _) = DiskRows::open(&data, config, env.random.clone()).map_err(io::Error::other)?;
        let rows: Arc<dyn Rows> = Arc::new(rows);
        let knowledge = Knowledge::default();
        let layouts =
            Layouts::open(env.clone(), rows.clone(), Peer { me: node, knowledge }).map_err(io::Error::other)?;
        let knowledge = layouts.knowledge();
        let scanned = rows.scan(&[ROWS], &[ROWS + 1], ROWS_MAX).map_err(io::Error::other)?;
        let mut cells = BTreeMap::new();
        for (storage_key, value) in scanned.value {
            // Rows from an earlier period in which the node held the partition do not count.
            let (partition, tenure_start, key) = parse(&storage_key).ok_or(io::ErrorKind::InvalidData)?;
            if knowledge.entered(node, partition) == Some(tenure_start) {
                cells.insert((partition, key), decode(&value).map_err(io::Error::other)?);
            }
        }
        let blocks =
            BlockSetup { node: name.disk, directories: Vec::new(), min_free_bytes: 0, config: BlocksConfig::default() };
        Ok(Snapshot {
            node,
            item_values: item_values(&*rows, &knowledge, node).map_err(io::Error::other)?,
            knowledge,
            rows: cells,
            blocks: BlockFiles::open(&data, &blocks, &*env.random).map_err(io::Error::other)?,
        })
    }
}

/// The stored state of each replica of a partition, or `None` for a node whose directory is not among `snapshots`.
fn replicas<'a>(layout: &Layout, partition: Partition, snapshots: &'a [Snapshot]) -> Vec<Option<&'a Snapshot>> {
    let snapshot_of = |node: NodeId| snapshots.iter().find(|snapshot| snapshot.node == node);
    layout.replicas(partition).into_iter().map(snapshot_of).collect()
}

fn accepted_ballot(cell: Option<&Cell<Row>>) -> Stamp {
    cell.and_then(|cell| cell.accepted.as_ref()).map_or(Stamp::ZERO, |accepted| accepted.ballot)
}

/// The newest value such that a majority of the replicas stores it or a newer one. No acknowledged value is newer.
fn majority_value<'a>(cells: &[Option<&'a Cell<Row>>]) -> Option<&'a Cell<Row>> {
    let mut newest_first = cells.to_vec();
    newest_first.sort_by_key(|cell| std::cmp::Reverse(accepted_ballot(*cell)));
    let required = newest_first.get(majority(cells.len()) - 1).copied().flatten()?;
    required.accepted.is_some().then_some(required)
}

/// Whether a replica holds this value or a newer one. A required tombstone may also be absent, because it can have been
/// purged.
fn is_up_to_date(cell: Option<&Cell<Row>>, required: &Cell<Row>) -> bool {
    let is_deleted = required.accepted.as_ref().is_some_and(|accepted| accepted.content.live().is_none());
    let holds_nothing = cell.is_none_or(|cell| cell.accepted.is_none());
    accepted_ballot(cell) >= accepted_ballot(Some(required)) || is_deleted && holds_nothing
}

#[cfg(test)]
mod tests {
    use super::*;
    use trellis_spec::register::{Accepted, Content, OpId};
    use trellis_spec::row::{BucketId, BucketName};

    fn cell(time: u64, is_live: bool) -> Cell<Row> {
        let bucket = BucketId([1; 16]);
        let accepted = Accepted {
            ballot: Stamp::new(time, 1),
            op: OpId([1; 16]),
            base: None,
            content: if is_live { Content::Value(Row::Name(BucketName { bucket })) } else { Content::Tombstone },
        };
        Cell { promised: Stamp::ZERO, accepted: Some(accepted) }
    }

    #[test]
    fn value_on_a_majority_is_required_on_every_replica() {
        let old = cell(1, true);
        let new = cell(2, true);
        let deleted = cell(3, false);
        let missing = |cells: &[Option<&Cell<Row>>]| {
            majority_value(cells).is_some_and(|required| !cells.iter().all(|cell| is_up_to_date(*cell, required)))
        };
        assert!(!missing(&[Some(&old), Some(&old), Some(&new)]), "a minority's value may not have been acknowledged");
        assert!(missing(&[Some(&new), Some(&old), Some(&new)]));
        assert!(missing(&[Some(&new), None, Some(&new)]));
        assert!(!missing(&[Some(&deleted), None, Some(&deleted)]));
        assert!(missing(&[Some(&deleted), Some(&new), Some(&deleted)]), "the deleted value could reappear");
        assert!(!missing(&[None, None, Some(&new)]));
    }
}
