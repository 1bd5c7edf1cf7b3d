//! K2V items in anti-entropy repair, layout transitions, garbage collection and the scrub.
//!
//! Each write of an item has a unique ID, its [dot](trellis_spec::causal::Dot). The *audit* recounts a replica's items,
//! and compares the result with their stored totals and digests. The *owners* of a partition are the nodes to which a
//! layout assigns it.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::common::item_keys::{partition_prefix, placement_of};
use trellis_cluster::common::keyspace::PREFIX_BYTES;
use trellis_cluster::replica::items::tables::ITEM_TABLES;
use trellis_env::tags::table::{ITEM_VALUES, ITEM_VECTORS, ITEMS};
use trellis_s3api::error::StoreError;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::items::{ItemStore, KeyRange};
use trellis_spec::row::BucketId;
use trellis_storage::{CORRUPT_VALUE, Change, ColdCache};

use super::{Cluster, INBOX, SECOND, Simulation, item_key, texts, write_of};
use crate::fixtures::origin;

/// Long enough for several rounds of anti-entropy.
const REPAIR_TIME: Duration = Duration::from_secs(30);
const TOMBSTONE_AGE: Duration = Duration::from_secs(60);

/// The table and partition, the logical key and the value of a row.
type ItemRow = (Bytes, Bytes, Bytes);

impl Cluster {
    pub(crate) fn physical_rows(&self, node: usize, table: u8) -> Vec<(Bytes, Bytes)> {
        let rows = &self.nodes[node].coordinator.replica.cells().rows;
        rows.scan(&[table], &[table + 1], usize::MAX).unwrap().value
    }

    /// All rows of a node's items, apart from the bookkeeping row of each partition, which has no logical key.
    pub(super) fn item_rows(&self, node: usize) -> Vec<ItemRow> {
        let rows = ITEM_TABLES.into_iter().flat_map(|table| self.physical_rows(node, table));
        let rows = rows.filter(|(key, _)| key.len() > PREFIX_BYTES);
        (rows.map(|(key, value)| (key.slice(..3), key.slice(PREFIX_BYTES..), value))).collect()
    }

    /// Applies a change to the first row of a table, to simulate disk corruption.
    pub(super) fn corrupt_first_row(&self, node: usize, table: u8, change: Change) {
        let (key, _) = self.physical_rows(node, table).remove(0);
        let rows = &self.nodes[node].coordinator.replica.cells().rows;
        rows.apply(vec![(key.clone(), change)]).unwrap();
        // Reading a corrupt row lists it for repair, as the verification of the log does.
        drop(rows.get(&key));
    }

    /// Writes more items than fit one page of a sync, and some to other partition keys.
    async fn fill_items(&self, node: usize, value: &str) {
        let inbox = (0..1_200).map(|number| item_key(INBOX, &format!("{number:04}")));
        let others = (0..30).map(|number| item_key(&format!("p{number}"), "k"));
        let writes = inbox.chain(others).map(|key| write_of(key, None, Some(value)));
        self.write_items(node, writes.collect()).await.unwrap();
    }
}

pub(super) fn corrupt() -> Change {
    Change::Put(Bytes::from_static(CORRUPT_VALUE))
}

#[test]
fn a_replica_that_was_offline_receives_writes_and_loses_replaced_values() {
    Simulation::run(1, |simulation| async move {
        // The replica learns that a value was replaced before it has received that value, and remembers its dot.
        // Garbage collection must run to remove that record.
        let mut cluster = Cluster::start_purging(&simulation, 3, 3, TOMBSTONE_AGE).await;
        cluster.fill_items(0, "first").await;
        simulation.sleep(SECOND).await;
        cluster.nodes[2].process.crash();
        for value in [Some("second"), Some("third")] {
            cluster.replace_item(0, "0700", value).await;
        }
        cluster.replace_item(1, "1100", None).await;
        cluster.write_item(1, "new", None, Some("x")).await;
        simulation.sleep(5 * SECOND).await;
        cluster.restart(2, cluster.nodes[2].durable.rows.clone());
        assert_ne!(cluster.item_rows(2), cluster.item_rows(0));
        simulation.sleep(REPAIR_TIME).await;
        assert!(cluster.item_rows(2) == cluster.item_rows(0));
        assert_eq!(cluster.nodes[2].coordinator.replica.repairs().repaired.total().rows, 3);
    });
}

#[test]
fn items_move_to_new_owners_while_they_are_written() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::start(&simulation, 6, 3).await;
        cluster.fill_items(0, "first").await;
        cluster.nodes[2].process.crash();
        cluster.replace_item(0, "0001", None).await;
        cluster.elect_owners(0, &[4, 5, 6]).await;
        let writer = async {
            for number in 2..150 {
                cluster.replace_item(number % 2, &format!("{:04}", number * 8), Some("second")).await;
            }
        };
        tokio::join!(writer, cluster.await_transition(&simulation, 0));
        simulation.sleep(2 * REPAIR_TIME).await;
        assert!(cluster.item_rows(0).is_empty() && cluster.item_rows(1).is_empty());
        cluster.nodes[..2].iter().for_each(|node| node.process.crash());
        assert_eq!(cluster.sort_keys(3, KeyRange::default(), 1000).await.len(), 1_200);
        for (sort, expected) in [("0000", "first"), ("0001", "-"), ("0016", "second"), ("1192", "second")] {
            assert_eq!(texts(&cluster.read_item(4, sort).await.unwrap()), [expected]);
        }
        let index = cluster.item_index(5, false, 1000).await;
        assert_eq!((index.len(), index[0].1.values), (31, 1_199));
        assert!([4, 5].iter().all(|node_index| cluster.physical_rows(*node_index, ITEM_VALUES).len() == 1_230));
    });
}

#[test]
fn old_tombstones_are_purged_even_while_a_replica_is_offline() {
    Simulation::run(3, |simulation| async move {
        let mut cluster = Cluster::start_purging(&simulation, 3, 3, TOMBSTONE_AGE).await;
        for sort in ["before", "during"] {
            cluster.write_item(0, sort, None, Some("x")).await;
        }
        cluster.replace_item(0, "before", None).await;
        simulation.sleep(SECOND).await;
        cluster.nodes[2].process.crash();
        cluster.replace_item(0, "during", None).await;
        simulation.sleep(TOMBSTONE_AGE / 2).await;
        assert_eq!(cluster.sort_keys(0, KeyRange::default(), 10).await.len(), 2);
        simulation.sleep(TOMBSTONE_AGE).await;
        assert_eq!(cluster.read_item(1, "during").await, None);
        cluster.restart(2, cluster.nodes[2].durable.rows.clone());
        simulation.sleep(REPAIR_TIME).await;
        for node in 0..3 {
            assert!(cluster.item_rows(node).iter().all(|(table, ..)| table[0] == ITEM_VECTORS), "{node}");
        }
    });
}

#[test]
fn a_missed_purge_is_repaired_after_the_item_is_written_again() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::start_purging(&simulation, 3, 3, TOMBSTONE_AGE).await;
        let stored_values = || [0, 1, 2].map(|node| cluster.physical_rows(node, ITEM_VALUES).len());
        cluster.write_item(0, "k", None, None).await;
        simulation.sleep(SECOND).await;
        cluster.isolate(2);
        simulation.sleep(2 * TOMBSTONE_AGE).await;
        assert_eq!(stored_values(), [0, 0, 1]);
        cluster.world.network.heal();
        // All replicas receive this write, so their vectors are equal.
        cluster.write_item(2, "k", None, Some("x")).await;
        assert_eq!(stored_values()[2], 2);
        simulation.sleep(2 * REPAIR_TIME).await;
        assert_eq!(stored_values(), [1, 1, 1]);
    });
}

#[test]
fn the_tombstones_of_a_deleted_bucket_are_removed_before_they_are_old() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::start_purging(&simulation, 3, 3, TOMBSTONE_AGE).await;
        cluster.write_item(0, "k", None, None).await;
        cluster.nodes[1].store.delete_bucket(&origin(), &cluster.bucket).await.unwrap();
        simulation.sleep(TOMBSTONE_AGE / 4).await;
        assert!((0..3).all(|node| cluster.physical_rows(node, ITEMS).is_empty()));
    });
}

#[test]
fn the_loss_of_any_row_is_repaired_and_never_spreads() {
    for (seed, table) in (10..).zip(ITEM_TABLES) {
        for change in [Change::Remove, corrupt()] {
            Simulation::run(seed, |simulation| async move {
                let mut cluster = Cluster::three_nodes(&simulation).await;
                for (sort, value) in [("a", "one"), ("a", "two"), ("b", "three")] {
                    cluster.write_item(1, sort, None, Some(value)).await;
                    simulation.sleep(SECOND).await;
                }
                let intact = cluster.item_rows(0);
                cluster.corrupt_first_row(0, table, change.clone());
                assert_eq!(texts(&cluster.read_item(0, "a").await.unwrap()), ["one", "two"]);
                assert_eq!(cluster.item_index(0, false, 10).await[0].1.values, 3);
                simulation.sleep(SECOND).await;
                if change == Change::Remove {
                    // Only the audit at startup notices a row that has vanished without a trace.
                    cluster.restart(0, cluster.nodes[0].durable.rows.clone());
                }
                simulation.sleep(REPAIR_TIME).await;
                for node in 0..3 {
                    assert_eq!(cluster.item_rows(node), intact, "table {}, {change:?}, node {node}", table as char);
                }
                assert_eq!(cluster.nodes[0].coordinator.replica.repairs().corrupt.get().count, 0);
            });
        }
    }
}

#[test]
fn a_new_owner_does_not_mistake_a_lost_item_row_for_a_deletion() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::start(&simulation, 6, 3).await;
        cluster.write_item(0, "k", None, Some("kept")).await;
        simulation.sleep(SECOND).await;
        cluster.corrupt_first_row(0, ITEMS, Change::Remove);
        cluster.nodes[2].process.crash();
        cluster.elect_owners(0, &[4, 5, 6]).await;
        cluster.await_transition(&simulation, 0).await;
        assert!((3..6).all(|node| cluster.physical_rows(node, ITEMS).len() == 1));
        assert_eq!(texts(&cluster.read_item(3, "k").await.unwrap()), ["kept"]);
    });
}

#[test]
fn a_value_that_one_replica_lost_and_another_missed_survives_on_the_third() {
    Simulation::run(9, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        cluster.write_item(0, "other", None, Some("x")).await;
        simulation.sleep(SECOND).await;
        cluster.nodes[2].process.crash();
        cluster.write_item(0, "k", None, Some("kept")).await;
        simulation.sleep(5 * SECOND).await;
        cluster.nodes[1].process.crash();
        cluster.corrupt_first_row(0, ITEMS, corrupt());
        cluster.corrupt_first_row(0, ITEM_VALUES, corrupt());
        simulation.sleep(REPAIR_TIME).await;
        // The replica that missed the value syncs from the corrupt one, without any read of the item.
        cluster.restart(2, cluster.nodes[2].durable.rows.clone());
        simulation.sleep(3 * REPAIR_TIME).await;
        cluster.restart(1, cluster.nodes[1].durable.rows.clone());
        simulation.sleep(3 * REPAIR_TIME).await;
        assert!((0..3).all(|node| cluster.physical_rows(node, ITEMS).len() == 2));
        assert_eq!(texts(&cluster.read_item(2, "k").await.unwrap()), ["kept"]);
    });
}

#[test]
fn a_failed_write_whose_only_copy_is_corrupt_is_discarded() {
    Simulation::run(20, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        cluster.write_item(0, "other", None, Some("x")).await;
        cluster.isolate(0);
        let write = write_of(item_key(INBOX, "k"), None, Some("unacknowledged"));
        assert_eq!(cluster.write_items(0, vec![write]).await, Err(StoreError::OutcomeUnknown));
        simulation.sleep(5 * SECOND).await;
        cluster.corrupt_first_row(0, ITEM_VALUES, corrupt());
        cluster.world.network.heal();
        simulation.sleep(REPAIR_TIME).await;
        assert_eq!(cluster.nodes[0].coordinator.replica.repairs().corrupt.get().count, 0);
        assert_eq!(cluster.item_rows(0), cluster.item_rows(1));
        cluster.nodes[2].process.crash();
        assert_eq!(cluster.read_item(0, "k").await, None);
    });
}

#[test]
fn a_single_node_rebuilds_an_item_row_and_lets_a_corrupt_value_be_replaced() {
    Simulation::run(6, |simulation| async move {
        let cluster = Cluster::start(&simulation, 1, 1).await;
        cluster.write_item(0, "k", None, Some("kept")).await;
        cluster.corrupt_first_row(0, ITEMS, corrupt());
        simulation.sleep(REPAIR_TIME).await;
        assert_eq!(texts(&cluster.read_item(0, "k").await.unwrap()), ["kept"]);

        cluster.corrupt_first_row(0, ITEM_VALUES, corrupt());
        simulation.sleep(REPAIR_TIME).await;
        let corrupt_rows = || cluster.nodes[0].coordinator.replica.repairs().corrupt.get().first;
        assert_eq!(corrupt_rows(), [r#"the K2V item with partition key "inbox" and sort key "k" in bucket bucket"#]);
        let read = cluster.nodes[0].store.read_item(&cluster.bucket, &item_key(INBOX, "k")).await;
        let Err(StoreError::Unavailable(message)) = read else { panic!("{read:?}") };
        cluster.write_item(0, "k", message.rsplit(' ').next(), Some("new")).await;
        assert_eq!(texts(&cluster.read_item(0, "k").await.unwrap()), ["new"]);
        simulation.sleep(REPAIR_TIME).await;
        assert!(corrupt_rows().is_empty());
    });
}

#[test]
fn repairs_finish_whatever_reads_miss_the_cache() {
    for miss_percent in [0, 100] {
        for corrupt_tables in [&[ITEM_VALUES][..], &[ITEMS], &[ITEMS, ITEM_VALUES]] {
            repair_with_cold_cache(miss_percent, corrupt_tables);
        }
    }
}

/// One replica misses writes, and another has corrupt rows of one item.
fn repair_with_cold_cache(miss_percent: u8, corrupt_tables: &'static [u8]) {
    Simulation::run(21, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        // The rows of items with this many values are only in the log.
        let inserts = |value: &str| {
            let insert = |number| write_of(item_key(INBOX, &format!("{}", number % 2)), None, Some(value));
            (0..60).map(insert).collect()
        };
        cluster.write_items(0, inserts("first")).await.unwrap();
        simulation.sleep(SECOND).await;
        cluster.nodes[2].process.crash();
        cluster.write_items(0, inserts("second")).await.unwrap();
        simulation.sleep(5 * SECOND).await;
        (corrupt_tables.iter()).for_each(|table| cluster.corrupt_first_row(1, *table, corrupt()));
        cluster.restart(2, cluster.nodes[2].durable.rows.clone());
        let cache = ColdCache { miss_percent, seek: Duration::from_micros(100), seed: 1, is_strict: false };
        (cluster.nodes.iter()).for_each(|node| node.durable.rows.set_cold_cache(Some(cache)));
        simulation.sleep(2 * REPAIR_TIME).await;
        if corrupt_tables.len() > 1 {
            // The digests of the sums reflect a lost value until the next audit.
            let coordinator = &cluster.nodes[1].coordinator;
            let key = partition_prefix(BucketId(cluster.bucket.id.0), INBOX);
            let context = coordinator.place(&placement_of(&key)).sync_context();
            let step = coordinator.replica.items().audit_items(context, true).await.unwrap();
            assert!(step.is_finished && step.incomplete.is_empty());
        }
        let expected = cluster.item_rows(0);
        for node in 1..3 {
            let rows = cluster.item_rows(node);
            let difference = rows.iter().zip(&expected).find(|(row, expected)| row != expected);
            let keys = difference.map(|(row, expected)| (&row.0, &row.1, &expected.0, &expected.1));
            let case = format!("node {node}, {miss_percent}% misses, tables {corrupt_tables:?}");
            assert_eq!((keys, rows.len()), (None, expected.len()), "{case}");
        }
    });
}

#[test]
fn an_audit_during_writes_reports_no_corruption() {
    Simulation::run(7, |simulation| async move {
        let cluster = Cluster::start(&simulation, 1, 1).await;
        cluster.fill_items(0, "first").await;
        let coordinator = &cluster.nodes[0].coordinator;
        let key = partition_prefix(BucketId(cluster.bucket.id.0), INBOX);
        let context = coordinator.place(&placement_of(&key)).sync_context();
        for step in 0.. {
            let audit = coordinator.replica.items().audit_items(context, step == 0).await.unwrap();
            assert!(!audit.found_damage && audit.incomplete.is_empty());
            if audit.is_finished {
                assert!(step >= 5);
                break;
            }
            for sort in ["0000", "0200", "1199"] {
                cluster.replace_item(0, sort, Some(&"x".repeat(step))).await;
            }
        }
    });
}

#[test]
fn full_disks_reject_inserts_but_accept_deletes() {
    Simulation::run(8, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        cluster.write_item(0, "k", None, Some("x")).await;
        cluster.nodes.iter().for_each(|node| node.durable.rows.set_full(true));
        // A store notices the free space after its next commit.
        cluster.write_item(0, "k", None, None).await;
        simulation.sleep(SECOND).await;
        let insert = write_of(item_key(INBOX, "other"), None, Some("x"));
        assert_eq!(cluster.write_items(0, vec![insert]).await, Err(StoreError::StorageFull));
        cluster.replace_item(1, "k", None).await;
        assert_eq!(cluster.sort_keys(2, KeyRange::default(), 10).await, ["k"]);
    });
}
