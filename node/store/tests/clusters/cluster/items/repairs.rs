//! Items in anti-entropy, layout transitions, garbage collection and the scrub.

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
use trellis_storage::{CORRUPT_VALUE, Change};

use super::{Cluster, INBOX, SECOND, Simulation, item_key, texts, write_of};
use crate::fixtures::origin;

/// Long enough for several rounds of anti-entropy.
const REPAIR: Duration = Duration::from_secs(30);
const TOMBSTONE_AGE: Duration = Duration::from_secs(60);

/// The table and partition, the logical key and the value of a row.
type Stored = (Bytes, Bytes, Bytes);

impl Cluster {
    fn physical_rows(&self, at: usize, table: u8) -> Vec<(Bytes, Bytes)> {
        let rows = &self.nodes[at].coordinator.replica.cells().rows;
        rows.scan(&[table], &[table + 1], usize::MAX).unwrap().value
    }

    /// All rows of a node's items, apart from the generations.
    fn item_rows(&self, at: usize) -> Vec<Stored> {
        let rows = ITEM_TABLES.into_iter().flat_map(|table| self.physical_rows(at, table));
        let rows = rows.filter(|(key, _)| key.len() > PREFIX_BYTES);
        (rows.map(|(key, value)| (key.slice(..3), key.slice(PREFIX_BYTES..), value))).collect()
    }

    /// Applies a change to the first row of a table, to simulate disk corruption.
    fn damage_first_row(&self, at: usize, table: u8, change: Change) {
        let (key, _) = self.physical_rows(at, table).remove(0);
        let rows = &self.nodes[at].coordinator.replica.cells().rows;
        rows.apply(vec![(key.clone(), change)]).unwrap();
        // Reading a corrupt row lists it, as the verification of the log does.
        drop(rows.get(&key));
    }

    /// Writes more items than fit one page of a sync, and some to other partition keys.
    async fn fill_items(&self, at: usize, value: &str) {
        let inbox = (0..1_200).map(|number| item_key(INBOX, &format!("{number:04}")));
        let others = (0..30).map(|number| item_key(&format!("p{number}"), "k"));
        let writes = inbox.chain(others).map(|key| write_of(key, None, Some(value)));
        self.write_items(at, writes.collect()).await.unwrap();
    }
}

fn corrupt() -> Change {
    Change::Put(Bytes::from_static(CORRUPT_VALUE))
}

#[test]
fn a_replica_that_was_offline_receives_writes_and_loses_replaced_values() {
    Simulation::run(1, |simulation| async move {
        // Garbage collection must run, because it prunes the early dot of the value that the replica never saw.
        let mut three = Cluster::start_purging(&simulation, 3, 3, TOMBSTONE_AGE).await;
        three.fill_items(0, "first").await;
        simulation.sleep(SECOND).await;
        three.nodes[2].process.crash();
        for value in [Some("second"), Some("third")] {
            three.replace_item(0, "0700", value).await;
        }
        three.replace_item(1, "1100", None).await;
        three.write_item(1, "new", None, Some("x")).await;
        simulation.sleep(5 * SECOND).await;
        three.restart(2, three.nodes[2].durable.rows.clone());
        assert_ne!(three.item_rows(2), three.item_rows(0));
        simulation.sleep(REPAIR).await;
        assert!(three.item_rows(2) == three.item_rows(0));
        assert_eq!(three.nodes[2].coordinator.repairs().repaired.now().rows, 3);
    });
}

#[test]
fn items_move_to_new_owners_while_they_are_written() {
    Simulation::run(2, |simulation| async move {
        let six = Cluster::start(&simulation, 6, 3).await;
        six.fill_items(0, "first").await;
        six.nodes[2].process.crash();
        six.replace_item(0, "0001", None).await;
        six.change(0, &[4, 5, 6]).await;
        let writer = async {
            for number in 2..150 {
                six.replace_item(number % 2, &format!("{:04}", number * 8), Some("second"))
                    .await;
            }
        };
        tokio::join!(writer, six.until_moved(&simulation, 0));
        simulation.sleep(2 * REPAIR).await;
        assert!(six.item_rows(0).is_empty() && six.item_rows(1).is_empty());
        six.nodes[..2].iter().for_each(|node| node.process.crash());
        assert_eq!(six.sort_keys(3, KeyRange::default(), 1000).await.len(), 1_200);
        for (sort, expected) in [("0000", "first"), ("0001", "-"), ("0016", "second"), ("1192", "second")] {
            assert_eq!(texts(&six.read_item(4, sort).await.unwrap()), [expected]);
        }
        let index = six.item_index(5, false, 1000).await;
        assert_eq!((index.len(), index[0].1.values), (31, 1_199));
        assert!(
            [4, 5]
                .iter()
                .all(|at| six.physical_rows(*at, ITEM_VALUES).len() == 1_230)
        );
    });
}

#[test]
fn old_tombstones_are_purged_even_while_a_replica_is_offline() {
    Simulation::run(3, |simulation| async move {
        let mut three = Cluster::start_purging(&simulation, 3, 3, TOMBSTONE_AGE).await;
        for sort in ["before", "during"] {
            three.write_item(0, sort, None, Some("x")).await;
        }
        three.replace_item(0, "before", None).await;
        simulation.sleep(SECOND).await;
        three.nodes[2].process.crash();
        three.replace_item(0, "during", None).await;
        simulation.sleep(TOMBSTONE_AGE / 2).await;
        assert_eq!(three.sort_keys(0, KeyRange::default(), 10).await.len(), 2);
        simulation.sleep(TOMBSTONE_AGE).await;
        assert_eq!(three.read_item(1, "during").await, None);
        three.restart(2, three.nodes[2].durable.rows.clone());
        simulation.sleep(REPAIR).await;
        for at in 0..3 {
            assert!(
                three.item_rows(at).iter().all(|(table, ..)| table[0] == ITEM_VECTORS),
                "{at}"
            );
        }
    });
}

#[test]
fn the_tombstones_of_a_deleted_bucket_are_removed_before_they_are_old() {
    Simulation::run(4, |simulation| async move {
        let three = Cluster::start_purging(&simulation, 3, 3, TOMBSTONE_AGE).await;
        three.write_item(0, "k", None, None).await;
        three.nodes[1]
            .store
            .delete_bucket(&origin(), &three.bucket)
            .await
            .unwrap();
        simulation.sleep(TOMBSTONE_AGE / 4).await;
        assert!((0..3).all(|at| three.physical_rows(at, ITEMS).is_empty()));
    });
}

#[test]
fn the_loss_of_any_row_is_repaired_and_never_spreads() {
    for (seed, table) in (10..).zip(ITEM_TABLES) {
        for change in [Change::Remove, corrupt()] {
            Simulation::run(seed, |simulation| async move {
                let mut three = Cluster::three(&simulation).await;
                for (sort, value) in [("a", "one"), ("a", "two"), ("b", "three")] {
                    three.write_item(1, sort, None, Some(value)).await;
                    simulation.sleep(SECOND).await;
                }
                let intact = three.item_rows(0);
                three.damage_first_row(0, table, change.clone());
                assert_eq!(texts(&three.read_item(0, "a").await.unwrap()), ["one", "two"]);
                assert_eq!(three.item_index(0, false, 10).await[0].1.values, 3);
                simulation.sleep(SECOND).await;
                if change == Change::Remove {
                    // Only the audit at the start notices a row that is gone without a trace.
                    three.restart(0, three.nodes[0].durable.rows.clone());
                }
                simulation.sleep(REPAIR).await;
                for at in 0..3 {
                    assert_eq!(
                        three.item_rows(at),
                        intact,
                        "table {}, {change:?}, node {at}",
                        table as char
                    );
                }
                assert_eq!(three.nodes[0].coordinator.repairs().corrupt.get().count, 0);
            });
        }
    }
}

#[test]
fn a_new_owner_does_not_take_a_lost_item_row_for_a_deletion() {
    Simulation::run(5, |simulation| async move {
        let six = Cluster::start(&simulation, 6, 3).await;
        six.write_item(0, "k", None, Some("kept")).await;
        simulation.sleep(SECOND).await;
        six.damage_first_row(0, ITEMS, Change::Remove);
        six.nodes[2].process.crash();
        six.change(0, &[4, 5, 6]).await;
        six.until_moved(&simulation, 0).await;
        assert!((3..6).all(|at| six.physical_rows(at, ITEMS).len() == 1));
        assert_eq!(texts(&six.read_item(3, "k").await.unwrap()), ["kept"]);
    });
}

#[test]
fn a_value_that_one_replica_lost_and_another_missed_survives_on_the_third() {
    Simulation::run(9, |simulation| async move {
        let mut three = Cluster::three(&simulation).await;
        three.write_item(0, "other", None, Some("x")).await;
        simulation.sleep(SECOND).await;
        three.nodes[2].process.crash();
        three.write_item(0, "k", None, Some("kept")).await;
        simulation.sleep(5 * SECOND).await;
        three.nodes[1].process.crash();
        three.damage_first_row(0, ITEMS, corrupt());
        three.damage_first_row(0, ITEM_VALUES, corrupt());
        simulation.sleep(REPAIR).await;
        // The replica that missed the value syncs from the corrupt one, without any read of the item.
        three.restart(2, three.nodes[2].durable.rows.clone());
        simulation.sleep(3 * REPAIR).await;
        three.restart(1, three.nodes[1].durable.rows.clone());
        simulation.sleep(3 * REPAIR).await;
        assert!((0..3).all(|at| three.physical_rows(at, ITEMS).len() == 2));
        assert_eq!(texts(&three.read_item(2, "k").await.unwrap()), ["kept"]);
    });
}

#[test]
fn a_failed_write_whose_only_copy_is_corrupt_is_discarded() {
    Simulation::run(20, |simulation| async move {
        let three = Cluster::three(&simulation).await;
        three.write_item(0, "other", None, Some("x")).await;
        three.isolate(0);
        let write = write_of(item_key(INBOX, "k"), None, Some("unacknowledged"));
        assert_eq!(three.write_items(0, vec![write]).await, Err(StoreError::OutcomeUnknown));
        simulation.sleep(5 * SECOND).await;
        three.damage_first_row(0, ITEM_VALUES, corrupt());
        three.world.network.heal();
        simulation.sleep(REPAIR).await;
        assert_eq!(three.nodes[0].coordinator.repairs().corrupt.get().count, 0);
        assert_eq!(three.item_rows(0), three.item_rows(1));
        three.nodes[2].process.crash();
        assert_eq!(three.read_item(0, "k").await, None);
    });
}

#[test]
fn a_single_node_rebuilds_an_item_row_and_lets_a_corrupt_value_be_replaced() {
    Simulation::run(6, |simulation| async move {
        let one = Cluster::start(&simulation, 1, 1).await;
        one.write_item(0, "k", None, Some("kept")).await;
        one.damage_first_row(0, ITEMS, corrupt());
        simulation.sleep(REPAIR).await;
        assert_eq!(texts(&one.read_item(0, "k").await.unwrap()), ["kept"]);

        one.damage_first_row(0, ITEM_VALUES, corrupt());
        simulation.sleep(REPAIR).await;
        let listed = || one.nodes[0].coordinator.repairs().corrupt.get().first;
        assert_eq!(
            listed(),
            [r#"the K2V item with partition key "inbox" and sort key "k" in bucket bucket"#]
        );
        let read = one.nodes[0].store.read_item(&one.bucket, &item_key(INBOX, "k")).await;
        let Err(StoreError::Unavailable(message)) = read else {
            panic!("{read:?}")
        };
        one.write_item(0, "k", message.rsplit(' ').next(), Some("new")).await;
        assert_eq!(texts(&one.read_item(0, "k").await.unwrap()), ["new"]);
        simulation.sleep(REPAIR).await;
        assert!(listed().is_empty());
    });
}

#[test]
fn an_audit_during_writes_changes_no_sums() {
    Simulation::run(7, |simulation| async move {
        let one = Cluster::start(&simulation, 1, 1).await;
        one.fill_items(0, "first").await;
        let coordinator = &one.nodes[0].coordinator;
        let key = partition_prefix(BucketId(one.bucket.id.0), INBOX);
        let at = coordinator.place(&placement_of(&key)).sync_context();
        for step in 0.. {
            let audited = coordinator.replica.items().audit_items(at, step == 0).unwrap();
            assert!(!audited.found_damage && audited.incomplete.is_empty());
            if audited.is_finished {
                assert!(step >= 5);
                break;
            }
            for sort in ["0000", "0200", "1199"] {
                one.replace_item(0, sort, Some(&"x".repeat(step))).await;
            }
        }
    });
}

#[test]
fn full_disks_reject_inserts_but_accept_deletes() {
    Simulation::run(8, |simulation| async move {
        let three = Cluster::three(&simulation).await;
        three.write_item(0, "k", None, Some("x")).await;
        three.nodes.iter().for_each(|node| node.durable.rows.set_full(true));
        // A store notices the free space after its next commit.
        three.write_item(0, "k", None, None).await;
        simulation.sleep(SECOND).await;
        let insert = write_of(item_key(INBOX, "other"), None, Some("x"));
        assert_eq!(three.write_items(0, vec![insert]).await, Err(StoreError::StorageFull));
        three.replace_item(1, "k", None).await;
        assert_eq!(three.sort_keys(2, KeyRange::default(), 10).await, ["k"]);
    });
}
