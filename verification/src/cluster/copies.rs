//! Determines the actual redundancy of a cluster, by comparing the data directories of all nodes row by row.
//!
//! The directories are copied while every process is paused. They are read with the node's storage code, but with none
//! of the code that assesses redundancy.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use trellis_node::cluster::{Layouts, decode};
use trellis_node::env::Env;
use trellis_node::folder::read_name;
use trellis_node::storage::{BlockFiles, BlockSetup, Blocks, BlocksConfig, DataFolder, DiskRows, Rows, RowsConfig};
use trellis_spec::layout::{Knowledge, Layout, Partition};
use trellis_spec::peer::Peer;
use trellis_spec::quorum::{NodeId, majority};
use trellis_spec::register::Cell;
use trellis_spec::row::{Block, Row};
use trellis_spec::stamp::Stamp;

use crate::stored::{ItemValue, ROWS, blocks_of, item_values, parse};

/// More rows than any run writes.
const ROWS_MAX: usize = 10_000_000;
/// The maximum number of missing items that are reported.
const REPORTED_MAX: usize = 5;

/// The stored state of one node.
struct Snapshot {
    me: NodeId,
    knowledge: Knowledge,
    rows: BTreeMap<(Partition, Vec<u8>), Cell<Row>>,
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
pub(super) async fn compare(folders: &[&Path]) -> io::Result<ReplicaComparison> {
    let copies: Vec<Snapshot> = folders
        .iter()
        .map(|folder| Snapshot::read(folder))
        .collect::<io::Result<_>>()?;
    let newest = copies.iter().filter_map(|copy| copy.knowledge.newest());
    let newest = newest
        .max_by_key(|layout| layout.version)
        .ok_or(io::ErrorKind::NotFound)?;
    let mut comparison = ReplicaComparison::default();
    let keys: BTreeSet<&(Partition, Vec<u8>)> = copies.iter().flat_map(|copy| copy.rows.keys()).collect();
    let mut blocks = BTreeSet::new();
    for (partition, key) in keys {
        let replicas: Vec<Option<&Snapshot>> = replicas(newest, *partition, &copies);
        let cells: Vec<Option<&Cell<Row>>> = replicas
            .iter()
            .map(|copy| copy.and_then(|copy| copy.rows.get(&(*partition, key.clone()))))
            .collect();
        let Some(held) = held_by_majority(&cells) else { continue };
        comparison.rows += 1;
        blocks.extend(blocks_of(held));
        if !cells.iter().all(|cell| is_as_new(*cell, held)) {
            comparison.add_missing(format!(
                "a row of partition {} ({})",
                partition.0,
                String::from_utf8_lossy(key)
            ));
        }
    }
    let values: BTreeSet<&ItemValue> = copies.iter().flat_map(|copy| &copy.item_values).collect();
    for value in values.into_iter().filter(|value| value.is_live) {
        let replicas = replicas(newest, value.partition, &copies);
        let holders = replicas
            .iter()
            .flatten()
            .filter(|copy| copy.item_values.contains(value))
            .count();
        if holders >= majority(replicas.len()) {
            comparison.rows += 1;
            if holders < replicas.len() {
                comparison.add_missing(value.to_string());
            }
        }
    }
    for Block { name, .. } in blocks {
        comparison.blocks += 1;
        for copy in replicas(newest, newest.block_partition_of(&name.0), &copies) {
            let has = match copy {
                Some(copy) => copy.blocks.has(name).await.map_err(io::Error::other)?,
                None => false,
            };
            if !has {
                comparison.add_missing(format!("block {name}"));
            }
        }
    }
    Ok(comparison)
}

impl ReplicaComparison {
    fn add_missing(&mut self, what: String) {
        if self.missing.len() < REPORTED_MAX {
            self.missing.push(what);
        }
    }
}

impl Snapshot {
    fn read(folder: &Path) -> io::Result<Self> {
        let name = read_name(folder).map_err(io::Error::other)?;
        let me = name.id();
        let data = DataFolder::open(folder).map_err(io::Error::other)?;
        let (config, env) = (RowsConfig::default(), Env::real());
        let (rows, _) = DiskRows::open(&data, config, env.random.clone()).map_err(io::Error::other)?;
        let rows: Arc<dyn Rows> = Arc::new(rows);
        let knowledge = Knowledge::default();
        let layouts = Layouts::open(env.clone(), rows.clone(), Peer { me, knowledge }).map_err(io::Error::other)?;
        let knowledge = layouts.knowledge();
        let found = rows.scan(&[ROWS], &[ROWS + 1], ROWS_MAX).map_err(io::Error::other)?;
        let mut read = BTreeMap::new();
        for (physical, value) in found.value {
            let (partition, entered, key) = parse(&physical).ok_or(io::ErrorKind::InvalidData)?;
            if knowledge.entered(me, partition) == Some(entered) {
                read.insert((partition, key), decode(&value).map_err(io::Error::other)?);
            }
        }
        let blocks = BlockSetup {
            node: name.disk,
            folders: Vec::new(),
            min_free_bytes: 0,
            config: BlocksConfig::default(),
        };
        Ok(Snapshot {
            me,
            item_values: item_values(&*rows, &knowledge, me).map_err(io::Error::other)?,
            knowledge,
            rows: read,
            blocks: BlockFiles::open(&data, &blocks, &*env.random).map_err(io::Error::other)?,
        })
    }
}

/// The stored state of each replica of a partition, or `None` for a node whose directory is not among `copies`.
fn replicas<'a>(layout: &Layout, partition: Partition, copies: &'a [Snapshot]) -> Vec<Option<&'a Snapshot>> {
    let of = |node: NodeId| copies.iter().find(|copy| copy.me == node);
    layout.replicas(partition).into_iter().map(of).collect()
}

fn stamp(cell: Option<&Cell<Row>>) -> Stamp {
    cell.and_then(|cell| cell.accepted.as_ref())
        .map_or(Stamp::ZERO, |held| held.ballot)
}

/// The newest value that a majority has reached or passed. No acknowledged value is newer.
fn held_by_majority<'a>(cells: &[Option<&'a Cell<Row>>]) -> Option<&'a Cell<Row>> {
    let mut newest_first = cells.to_vec();
    newest_first.sort_by_key(|cell| std::cmp::Reverse(stamp(*cell)));
    let held = newest_first.get(majority(cells.len()) - 1).copied().flatten()?;
    held.accepted.is_some().then_some(held)
}

/// Whether a replica holds this value or a newer one. A tombstone may have been purged.
fn is_as_new(cell: Option<&Cell<Row>>, held: &Cell<Row>) -> bool {
    let is_deleted = held.accepted.as_ref().is_some_and(|held| held.content.live().is_none());
    let holds_nothing = cell.is_none_or(|cell| cell.accepted.is_none());
    stamp(cell) >= stamp(Some(held)) || is_deleted && holds_nothing
}

#[cfg(test)]
mod tests {
    use super::*;
    use trellis_spec::register::{Accepted, Content, OpId};
    use trellis_spec::row::{BucketId, BucketName};

    fn cell(stamp: u64, is_live: bool) -> Cell<Row> {
        let bucket = BucketId([1; 16]);
        let accepted = Accepted {
            ballot: Stamp::new(stamp, 1),
            op: OpId([1; 16]),
            base: None,
            content: match is_live {
                true => Content::Value(Row::Name(BucketName { bucket })),
                false => Content::Tombstone,
            },
        };
        Cell {
            promised: Stamp::ZERO,
            accepted: Some(accepted),
        }
    }

    #[test]
    fn value_on_a_majority_is_required_on_every_replica() {
        let (old, new, gone) = (cell(1, true), cell(2, true), cell(3, false));
        let missing = |cells: &[Option<&Cell<Row>>]| {
            held_by_majority(cells).is_some_and(|held| !cells.iter().all(|cell| is_as_new(*cell, held)))
        };
        assert!(
            !missing(&[Some(&old), Some(&old), Some(&new)]),
            "a minority's value may not have been acknowledged"
        );
        assert!(missing(&[Some(&new), Some(&old), Some(&new)]));
        assert!(missing(&[Some(&new), None, Some(&new)]));
        assert!(!missing(&[Some(&gone), None, Some(&gone)]));
        assert!(
            missing(&[Some(&gone), Some(&new), Some(&gone)]),
            "the deleted value could reappear"
        );
        assert!(!missing(&[None, None, Some(&new)]));
    }
}
