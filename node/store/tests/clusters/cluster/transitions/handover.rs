//! A former owner removes data only on the evidence of the current owners, and supplies what they have lost.
//!
//! In most tests, node 0 is offline while node 3 replaces it, and returns after the owners have suffered a fault.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::{HandoverReport, Limits, handover_of, query_handover};
use trellis_env::tags::table::{HEADS, INLINE_BODIES};
use trellis_link::PeerId;
use trellis_s3api::error::StoreError;
use trellis_storage::BlockName;

use super::{Cluster, INLINE_MAX_BYTES, Simulation};
use crate::fixtures::key;

const SMALL: Bytes = Bytes::from_static(&[7; 3000]);
pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const OWNERS: [usize; 3] = [1, 2, 3];

pub(super) fn large(seed: u8) -> Bytes {
    vec![seed; INLINE_MAX_BYTES + 1].into()
}

impl Cluster {
    /// Replaces node 0 with node 3 while it is offline.
    pub(crate) async fn replace_offline_node(&self, simulation: &Simulation) {
        simulation.sleep(Duration::from_secs(5)).await;
        self.nodes[0].process.crash();
        self.elect_members(1, &[2, 3, 4]).await;
        self.await_transition(simulation, 1).await;
        simulation.sleep(MINUTE).await;
    }

    pub(crate) async fn start_former_owner(&mut self, simulation: &Simulation) {
        self.restart(0, self.nodes[0].durable.rows.clone());
        simulation.sleep(2 * MINUTE).await;
    }

    /// The report of node 0, as node 1 receives it.
    pub(crate) async fn handover(&self) -> HandoverReport {
        let report = handover_of(&self.nodes[1].coordinator, self.nodes[0].member.id);
        report.await.unwrap()
    }

    /// Corrupts the rows of a table whose keys contain `name` on these nodes, which notice that.
    fn corrupt_named(&self, nodes: &[usize], table: u8, name: &str) {
        for node in nodes {
            let keys = self.keys_named(*node, table, name);
            self.corrupt_on_node(*node, |key| keys.iter().any(|named| named == key));
        }
    }

    fn keys_named(&self, node: usize, table: u8, name: &str) -> Vec<Bytes> {
        let rows = &self.nodes[node].coordinator.replica.cells().rows;
        let mut keys = rows.keys(&[table], &[table + 1], usize::MAX).unwrap().value;
        keys.retain(|key| key.windows(name.len()).any(|window| window == name.as_bytes()));
        keys
    }

    pub(super) async fn assert_handed_over(&self) {
        assert_eq!(self.handover().await, HandoverReport::default());
        assert_eq!(self.stored_epoch_count(0), 0);
        assert_eq!(self.nodes[0].durable.blocks.names(), []);
    }
}

#[test]
fn ordinary_replacement_empties_the_node_with_little_traffic() {
    const OBJECTS: u8 = 40;
    Simulation::run(1, |simulation| async move {
        let mut cluster = Cluster::start(&simulation, 4, 3).await;
        for seed in 0..OBJECTS {
            cluster.put(0, &format!("large {seed}"), &large(seed)).await.unwrap();
            cluster.put(0, &format!("small {seed}"), &SMALL).await.unwrap();
        }
        cluster.replace_offline_node(&simulation).await;
        cluster.put(1, "small 0", &large(0)).await.unwrap();
        cluster.delete(1, "small 1").await.unwrap();
        let before = cluster.exchanged_bytes(0);
        cluster.start_former_owner(&simulation).await;
        cluster.assert_handed_over().await;
        let moved = u64::from(OBJECTS) * (INLINE_MAX_BYTES + SMALL.len()) as u64;
        let traffic = cluster.exchanged_bytes(0) - before;
        assert!(traffic < moved / 25, "{traffic} bytes for {moved}");
    });
}

#[test]
fn node_that_has_not_learned_of_its_removal_has_not_handed_over_its_data() {
    Simulation::run(13, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        cluster.put(0, "object", &large(1)).await.unwrap();
        simulation.sleep(MINUTE).await;
        let keys = [0, 1, 2, 3].map(|node| PeerId(cluster.nodes[node].member.key));
        for other in &keys[1..] {
            cluster.world.network.cut(keys[0], *other);
            cluster.world.network.cut(*other, keys[0]);
        }
        cluster.elect_members(1, &[2, 3, 4]).await;
        simulation.sleep(MINUTE).await;
        cluster.world.network.heal();
        let observer = &cluster.nodes[1].coordinator;
        let mut has_replied_unaware = false;
        loop {
            if let Some(reply) = query_handover(observer, cluster.nodes[0].member.id).await {
                has_replied_unaware |= reply.layout != Some(observer.layouts().now().newest());
                if reply.handover.is_complete() {
                    break;
                }
            }
            simulation.sleep(Duration::from_millis(10)).await;
        }
        assert!(has_replied_unaware);
        cluster.assert_handed_over().await;
    });
}

#[test]
fn block_that_the_owners_have_lost_or_corrupted_is_restored_from_the_former_owner() {
    for is_silent in [false, true] {
        Simulation::run(2, move |simulation| async move {
            let mut cluster = Cluster::start(&simulation, 4, 3).await;
            cluster.put(0, "object", &large(1)).await.unwrap();
            cluster.replace_offline_node(&simulation).await;
            for disk in OWNERS.map(|owner| &cluster.nodes[owner].durable.blocks) {
                let name = BlockName::of(&large(1));
                assert!(if is_silent { disk.corrupt(name) } else { disk.lose(name) });
            }
            // A corrupt file stays unnoticed until the former owner has it verified.
            assert!(is_silent || cluster.get(1, "object").await.is_err());
            cluster.start_former_owner(&simulation).await;
            cluster.assert_handed_over().await;
            assert_eq!(cluster.get(1, "object").await, Ok(large(1)));
        });
    }
}

#[test]
fn block_is_kept_and_reported_while_the_owners_cannot_store_it() {
    Simulation::run(3, |simulation| async move {
        let mut cluster = Cluster::start(&simulation, 4, 3).await;
        cluster.put(0, "lost", &large(1)).await.unwrap();
        cluster.put(0, "intact", &large(2)).await.unwrap();
        cluster.replace_offline_node(&simulation).await;
        let name = BlockName::of(&large(1));
        let disks = OWNERS.map(|owner| cluster.nodes[owner].durable.blocks.clone());
        for disk in &disks {
            assert!(disk.lose(name));
            disk.set_full(true);
        }
        cluster.start_former_owner(&simulation).await;
        assert_eq!(cluster.nodes[0].durable.blocks.names(), [name]);
        let report = cluster.handover().await;
        assert_eq!(report.needed, 1);
        assert_eq!(report.example.unwrap(), r#"a block of object "lost" in bucket "bucket""#);

        disks.iter().for_each(|disk| disk.set_full(false));
        simulation.sleep(3 * MINUTE).await;
        cluster.assert_handed_over().await;
        assert_eq!(cluster.get(1, "lost").await, Ok(large(1)));
    });
}

#[test]
fn body_that_the_owners_have_lost_is_restored_from_the_former_owner() {
    for is_versioned in [false, true] {
        Simulation::run(4, move |simulation| async move {
            let mut cluster = Cluster::start(&simulation, 4, 3).await;
            if is_versioned {
                cluster.enable_object_lock().await;
            }
            cluster.put(0, "object", &SMALL).await.unwrap();
            cluster.replace_offline_node(&simulation).await;
            cluster.corrupt_named(&OWNERS, INLINE_BODIES, "object");
            simulation.sleep(10 * MINUTE).await;
            assert!(matches!(cluster.get(1, "object").await, Err(StoreError::Unavailable(_))));
            cluster.start_former_owner(&simulation).await;
            assert_eq!(cluster.get(1, "object").await, Ok(SMALL));
            cluster.assert_handed_over().await;
            assert!(OWNERS.iter().all(|owner| cluster.corrupt_rows(*owner).is_empty()));
        });
    }
}

#[test]
fn repair_fetches_from_a_former_owner_that_may_not_leave_yet() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        cluster.put(0, "small", &SMALL).await.unwrap();
        cluster.put(0, "large", &large(1)).await.unwrap();
        simulation.sleep(MINUTE).await;
        cluster.nodes[3].process.crash();
        cluster.elect_owners(1, &[2, 3, 4]).await;
        cluster.await_transition(&simulation, 1).await;
        cluster.corrupt_named(&[1, 2], INLINE_BODIES, "small");
        for owner in [1, 2] {
            assert!(cluster.nodes[owner].durable.blocks.lose(BlockName::of(&large(1))));
        }
        assert!(cluster.get(1, "large").await.is_err());
        simulation.sleep(2 * MINUTE).await;
        assert!(cluster.handover().await.awaits_sync);
        assert_eq!(cluster.get(1, "small").await, Ok(SMALL));
        assert_eq!(cluster.get(1, "large").await, Ok(large(1)));
    });
}

#[test]
fn row_behind_a_placeholder_is_kept_but_not_restored() {
    Simulation::run(6, |simulation| async move {
        let mut cluster = Cluster::start(&simulation, 4, 3).await;
        cluster.put(0, "deleted", &SMALL).await.unwrap();
        cluster.put(0, "other", &SMALL).await.unwrap();
        cluster.replace_offline_node(&simulation).await;
        cluster.delete(1, "deleted").await.unwrap();
        simulation.sleep(MINUTE).await;
        cluster.corrupt_named(&OWNERS, HEADS, "deleted");
        simulation.sleep(2 * MINUTE).await;
        cluster.start_former_owner(&simulation).await;
        assert!(matches!(cluster.get(1, "deleted").await, Err(StoreError::Unavailable(_))));
        assert_eq!(cluster.keys_named(0, INLINE_BODIES, "deleted").len(), 1);
        assert_eq!(cluster.keys_named(0, HEADS, "other").len(), 0);
        let report = cluster.handover().await;
        assert_eq!((report.unidentified, report.example.unwrap().as_str()), (1, "s3://bucket/deleted"));

        cluster.delete(1, "deleted").await.unwrap();
        simulation.sleep(2 * MINUTE).await;
        cluster.assert_handed_over().await;
    });
}

#[test]
fn placeholder_does_not_replace_the_row_of_a_node_that_returns_during_the_migration() {
    Simulation::run(11, |simulation| async move {
        let mut cluster = Cluster::start(&simulation, 4, 3).await;
        cluster.put(0, "object", &SMALL).await.unwrap();
        cluster.put(0, "obstacle", &SMALL).await.unwrap();
        simulation.sleep(MINUTE).await;
        cluster.nodes[0].process.crash();
        cluster.corrupt_named(&[1, 2], HEADS, "object");
        // This row has no quorum without node 0, so the first layout stays active.
        cluster.corrupt_named(&[1], HEADS, "obstacle");
        cluster.elect_members(1, &[2, 3, 4]).await;
        simulation.sleep(2 * MINUTE).await;
        cluster.start_former_owner(&simulation).await;
        cluster.await_transition(&simulation, 1).await;
        simulation.sleep(2 * MINUTE).await;
        assert_eq!(cluster.get(1, "obstacle").await, Ok(SMALL));
        assert_eq!(cluster.handover().await.unidentified, 1);
        assert_eq!(cluster.keys_named(0, INLINE_BODIES, "object").len(), 1);

        cluster.delete(1, "object").await.unwrap();
        simulation.sleep(3 * MINUTE).await;
        cluster.assert_handed_over().await;
    });
}

#[test]
fn former_owner_without_a_quorum_names_the_offline_owners() {
    Simulation::run(12, |simulation| async move {
        let mut cluster = Cluster::start(&simulation, 4, 3).await;
        cluster.put(0, "object", &large(1)).await.unwrap();
        cluster.replace_offline_node(&simulation).await;
        let offline = [2, 3].map(|owner| {
            cluster.nodes[owner].process.crash();
            cluster.nodes[owner].member.id
        });
        cluster.start_former_owner(&simulation).await;
        let report = cluster.handover().await;
        assert_eq!((report.silent, report.is_checking), (offline.into(), false));
    });
}

#[test]
fn blocks_behind_a_placeholder_are_kept_until_the_object_is_deleted() {
    Simulation::run(10, |simulation| async move {
        let limits = Limits { upload_timeout_max_s: 30, gc_grace_ms: 1_000, ..Limits::default() };
        let cluster = Cluster::start_with_limits(&simulation, 3, 3, limits).await;
        cluster.put(0, "object", &large(1)).await.unwrap();
        simulation.sleep(MINUTE).await;
        cluster.corrupt_named(&[0, 1, 2], HEADS, "object");
        simulation.sleep(2 * MINUTE).await;
        let node = &cluster.nodes[0];
        node.start_collector();
        simulation.sleep(10 * MINUTE).await;
        assert_eq!(node.durable.blocks.names().len(), 1);

        cluster.delete(0, "object").await.unwrap();
        simulation.sleep(10 * MINUTE).await;
        assert_eq!(node.durable.blocks.names(), []);
    });
}

#[test]
fn purged_deletion_is_not_undone() {
    Simulation::run(7, |simulation| async move {
        let mut cluster = Cluster::start_purging(&simulation, 4, 3, MINUTE).await;
        cluster.put(0, "deleted", &SMALL).await.unwrap();
        cluster.replace_offline_node(&simulation).await;
        cluster.delete(1, "deleted").await.unwrap();
        simulation.sleep(10 * MINUTE).await;
        assert_eq!(cluster.keys_named(1, HEADS, "deleted").len(), 0);
        cluster.start_former_owner(&simulation).await;
        cluster.assert_handed_over().await;
        assert_eq!(cluster.get(1, "deleted").await, Err(StoreError::NoSuchKey));
    });
}

#[test]
fn replica_that_missed_a_move_supplies_a_body_that_the_new_shard_has_lost() {
    Simulation::run(9, |simulation| async move {
        let mut cluster = Cluster::start_with_replicas(&simulation, 4, 4, 3, Limits::default()).await;
        (0..4).for_each(|node| cluster.start_sharding(node));
        for name in ["first", "stern"] {
            cluster.put(0, name, &SMALL).await.unwrap();
        }
        simulation.sleep(MINUTE).await;
        let has_row = |node: &usize| !cluster.keys_named(*node, HEADS, "stern").is_empty();
        let offline = (0..4).find(has_row).unwrap();
        let others: Vec<usize> = (0..4).filter(|node| *node != offline).collect();
        let store = &cluster.nodes[others[0]].store;
        store.sharding.split(&cluster.bucket, Some(&key("m"))).await.unwrap();
        cluster.nodes[offline].process.crash();
        cluster.await_split(&simulation, others[0]).await;
        cluster.corrupt_named(&others, INLINE_BODIES, "stern");
        simulation.sleep(MINUTE).await;
        let departed = cluster.keys_named(offline, INLINE_BODIES, "stern");
        assert_eq!(departed.len(), 1, "the node has only the row of the source");

        cluster.restart(offline, cluster.nodes[offline].durable.rows.clone());
        cluster.start_sharding(offline);
        simulation.sleep(5 * MINUTE).await;
        assert_eq!(cluster.get(others[0], "stern").await, Ok(SMALL));
        assert!(!cluster.keys_named(offline, INLINE_BODIES, "stern").contains(&departed[0]));
    });
}
