//! K2V items under faults that do not end: values without an intact copy, and full disks.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::report_losses;
use trellis_env::tags::table::{ITEM_VALUES, ITEMS};
use trellis_s3api::error::StoreError;
use trellis_s3api::store::items::ItemStore;

use super::repairs::corrupt;
use super::{Cluster, INBOX, SECOND, Simulation, item_key, texts, write_of};

const MINUTE: Duration = Duration::from_secs(60);
/// Free space in the last quarter of the reserve, which extends from 256 KiB to 1 MiB on a simulated disk.
const LAST_QUARTER_BYTES: u64 = 440 << 10;

impl Cluster {
    async fn insert_items(&self, simulation: &Simulation, sort_keys: &[&str]) {
        for sort in sort_keys {
            self.write_item(0, sort, None, Some(&format!("value of {sort}"))).await;
        }
        simulation.sleep(5 * SECOND).await;
    }

    fn has_value(&self, node: usize, sort: &str) -> bool {
        let rows = self.physical_rows(node, ITEM_VALUES);
        let value = format!("value of {sort}");
        rows.iter().any(|(_, row)| row.ends_with(value.as_bytes()))
    }

    /// The sort keys that `trellis repair lost` lists, and whether each loss is confirmed.
    async fn lost_items(&self, node: usize) -> Vec<(String, bool)> {
        let rows = report_losses(&self.nodes[node].coordinator, 10).await.corrupt.into_iter();
        rows.map(|row| (row.sort_key.unwrap(), row.is_confirmed)).collect()
    }

    /// Leaves only enough space for changes that remove data.
    async fn exhaust_reserve(&self, simulation: &Simulation, node: usize) {
        self.nodes[node].durable.rows.set_free(LAST_QUARTER_BYTES);
        // A store notices the free space after its next commit.
        self.write_item(0, "tombstone", None, None).await;
        simulation.sleep(SECOND).await;
    }
}

#[test]
fn a_value_without_an_intact_copy_moves_as_lost_and_can_be_replaced() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(&simulation, 6, 3).await;
        cluster.insert_items(&simulation, &["a", "b"]).await;
        cluster.nodes[2].process.crash();
        (0..2).for_each(|node| cluster.corrupt_first_row(node, ITEM_VALUES, corrupt()));
        cluster.elect_members(0, &[4, 5, 6]).await;
        cluster.await_transition(&simulation, 0).await;
        simulation.sleep(MINUTE).await;
        for node in 3..6 {
            assert!(cluster.has_value(node, "b"));
            assert_eq!(cluster.lost_items(node).await, [("a".to_owned(), true)]);
        }
        let store = &cluster.nodes[3].store;
        let key = item_key(INBOX, "a");
        let read = store.read_item(&cluster.bucket, &key).await;
        let Err(StoreError::Unavailable(message)) = read else { panic!("{read:?}") };
        cluster.write_item(3, "a", message.rsplit(' ').next(), Some("new")).await;
        assert_eq!(texts(&cluster.read_item(4, "a").await.unwrap()), ["new"]);
        simulation.sleep(MINUTE).await;
        assert_eq!(cluster.lost_items(5).await, []);
    });
}

#[test]
fn a_transition_waits_for_the_member_with_the_only_intact_value() {
    Simulation::run(2, |simulation| async move {
        let mut cluster = Cluster::start(&simulation, 5, 3).await;
        cluster.insert_items(&simulation, &["a", "b"]).await;
        cluster.nodes[2].process.crash();
        (0..2).for_each(|node| cluster.corrupt_first_row(node, ITEM_VALUES, corrupt()));
        cluster.elect_owners(0, &[3, 4, 5]).await;
        simulation.sleep(2 * MINUTE).await;
        assert!((3..5).all(|node| cluster.has_value(node, "b") && !cluster.is_synced(node)));
        cluster.restart(2, cluster.nodes[2].durable.rows.clone());
        cluster.await_transition(&simulation, 0).await;
        simulation.sleep(MINUTE).await;
        assert!((2..5).all(|node| cluster.has_value(node, "a")));
        assert_eq!(cluster.lost_items(3).await, []);
    });
}

#[test]
fn a_lost_value_does_not_prevent_the_repair_of_its_sibling() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        cluster.write_item(0, "a", None, Some("lost")).await;
        cluster.insert_items(&simulation, &["a"]).await;
        assert_eq!(cluster.corrupt_on_node(0, |key| key[0] == ITEM_VALUES), 2);
        (1..3).for_each(|node| cluster.corrupt_first_row(node, ITEM_VALUES, corrupt()));
        simulation.sleep(MINUTE).await;
        assert!(cluster.has_value(0, "a"));
        assert_eq!(cluster.lost_items(0).await, [("a".to_owned(), true)]);
    });
}

#[test]
fn reads_leave_the_space_that_deletes_need() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        cluster.insert_items(&simulation, &["old"]).await;
        cluster.exhaust_reserve(&simulation, 2).await;
        cluster.insert_items(&simulation, &["new"]).await;
        assert_eq!(texts(&cluster.read_item(2, "new").await.unwrap()), ["value of new"]);
        // The read now needs the full replica for its quorum.
        cluster.nodes[1].process.crash();
        let store = &cluster.nodes[0].store;
        let key = item_key(INBOX, "new");
        assert!(store.read_item(&cluster.bucket, &key).await.is_err());
        cluster.replace_item(0, "old", None).await;
        assert!(!cluster.has_value(2, "new") && !cluster.has_value(2, "old"));
    });
}

#[test]
fn objects_and_items_stay_readable_and_deletable_while_half_of_the_replicas_are_full() {
    Simulation::run(7, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 4).await;
        let old = Bytes::from_static(b"old");
        let new = Bytes::from_static(b"new");
        cluster.insert_items(&simulation, &["item"]).await;
        cluster.put(0, "object", &old).await.unwrap();
        for node in [2, 3] {
            cluster.exhaust_reserve(&simulation, node).await;
        }
        for node in [0, 3] {
            cluster.put(node, "first failure", &new).await.unwrap_err();
            let write = write_of(item_key(INBOX, "item"), None, Some("new"));
            assert_eq!(cluster.write_items(node, vec![write]).await, Err(StoreError::StorageFull));
            assert_eq!(cluster.put(node, "object", &new).await, Err(StoreError::StorageFull));
        }
        assert_eq!(cluster.get(1, "object").await.unwrap(), old);
        cluster.delete(0, "object").await.unwrap();
        cluster.replace_item(0, "item", None).await;

        cluster.nodes[2].durable.rows.set_full(false);
        cluster.put(0, "object", &new).await.unwrap();
    });
}

#[test]
fn a_full_replica_receives_missed_deletions_and_keeps_values_whose_successors_do_not_fit() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        cluster.insert_items(&simulation, &["deleted", "kept", "replaced"]).await;
        cluster.exhaust_reserve(&simulation, 2).await;
        cluster.isolate(2);
        cluster.replace_item(0, "deleted", None).await;
        cluster.replace_item(0, "replaced", Some("successor")).await;
        cluster.insert_items(&simulation, &["added", "new"]).await;
        simulation.sleep(MINUTE).await;
        assert!(cluster.has_value(2, "deleted"));
        cluster.world.network.heal();
        simulation.sleep(MINUTE).await;
        let stored = ["added", "deleted", "kept", "new", "replaced"].map(|sort| cluster.has_value(2, sort));
        assert_eq!(stored, [false, false, true, false, true]);

        cluster.nodes[2].durable.rows.set_full(false);
        cluster.replace_item(0, "kept", None).await;
        simulation.sleep(MINUTE).await;
        assert_eq!(cluster.item_rows(2), cluster.item_rows(0));
    });
}

#[test]
fn a_value_whose_entry_is_corrupt_too_is_copied_or_reported_but_not_omitted() {
    for damaged in [2, 3] {
        Simulation::run(7, move |simulation| async move {
            let cluster = Cluster::three_nodes(&simulation).await;
            cluster.insert_items(&simulation, &["a"]).await;
            for table in [ITEMS, ITEM_VALUES] {
                (0..damaged).for_each(|node| cluster.corrupt_first_row(node, table, corrupt()));
            }
            simulation.sleep(MINUTE).await;
            if damaged == 3 {
                let read = cluster.nodes[0].store.read_item(&cluster.bucket, &item_key(INBOX, "a")).await;
                let Err(StoreError::Unavailable(message)) = read else { panic!("{read:?}") };
                cluster.write_item(0, "a", message.rsplit(' ').next(), Some("value of a")).await;
            }
            assert_eq!(texts(&cluster.read_item(1, "a").await.unwrap()), ["value of a"]);
        });
    }
}

#[test]
fn former_owner_restores_a_lost_value_but_no_replaced_one() {
    Simulation::run(1, |simulation| async move {
        let mut cluster = Cluster::start(&simulation, 4, 3).await;
        cluster.insert_items(&simulation, &["a", "b"]).await;
        cluster.replace_offline_node(&simulation).await;
        cluster.replace_item(1, "b", None).await;
        (1..4).for_each(|node| cluster.corrupt_first_row(node, ITEM_VALUES, corrupt()));
        simulation.sleep(MINUTE).await;
        assert_eq!(cluster.lost_items(1).await, [("a".to_owned(), true)]);

        cluster.start_former_owner(&simulation).await;
        assert_eq!(texts(&cluster.read_item(1, "a").await.unwrap()), ["value of a"]);
        assert!((1..4).all(|node| cluster.has_value(node, "a") && !cluster.has_value(node, "b")));
        assert!(cluster.handover().await.is_complete());
        assert_eq!(cluster.item_rows(0), []);
    });
}
