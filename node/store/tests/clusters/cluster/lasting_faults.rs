//! Rows under faults that do not end: full disks, dead nodes, and corruption without an intact copy.

mod listings;
mod locks;

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_env::tags::table::{HEADS, INLINE_BODIES};
use trellis_link::PeerId;
use trellis_s3api::error::StoreError;
use trellis_storage::Change;

use super::corrupt_versions::is_in;
use super::{Cluster, key};

const BODY: Bytes = Bytes::from_static(&[7; 3000]);
const NAMES: [&str; 3] = ["first", "middle", "stern"];
const SECOND: Duration = Duration::from_secs(1);
const HALF_MINUTE: Duration = Duration::from_secs(30);
/// Free space in the last quarter of the reserve, which extends from 256 KiB to 1 MiB on a simulated disk.
const LAST_QUARTER_BYTES: u64 = 440 << 10;

async fn put_all(simulation: &Simulation, cluster: &Cluster) {
    for name in NAMES {
        cluster.put(0, name, &BODY).await.unwrap();
    }
    simulation.sleep(SECOND).await;
}

/// Leaves only enough space for changes that remove data.
async fn fill(simulation: &Simulation, cluster: &Cluster, nodes: &[usize]) {
    for node in nodes {
        cluster.nodes[*node].durable.rows.set_free(LAST_QUARTER_BYTES);
    }
    // A store notices the free space after its next commit.
    cluster.delete(0, "absent").await.unwrap();
    simulation.sleep(SECOND).await;
}

/// The number of inline bodies on a node, apart from the settings of the bucket.
fn bodies(cluster: &Cluster, node: usize) -> usize {
    let rows = cluster.physical_rows(node, INLINE_BODIES);
    rows.iter().filter(|(row, _)| !is_in(row, INLINE_BODIES, b'b')).count()
}

fn corrupt_middle(cluster: &Cluster, table: u8) {
    assert_eq!(cluster.corrupt_on_node(0, |key| key[0] == table && key.ends_with(b"middle")), 1);
}

/// Scrubs node 0. Its digests from before a corruption could otherwise confirm the copy of another node.
async fn discard_digests(simulation: &Simulation, cluster: &Cluster) {
    cluster.nodes[0].coordinator.replica.repairs().scrub_now();
    simulation.sleep(5 * SECOND).await;
}

async fn is_unreadable(cluster: &Cluster, node: usize) -> bool {
    matches!(cluster.get(node, "middle").await, Err(StoreError::Unavailable(_)))
}

/// Node 0 has the only reachable copies of the objects, one of which is corrupt. Node 1 is offline.
async fn with_one_corrupt_copy(simulation: &Simulation, table: u8) -> Cluster {
    let mut cluster = Cluster::start(simulation, 4, 3).await;
    simulation.sleep(SECOND).await;
    cluster.nodes[2].process.crash();
    put_all(simulation, &cluster).await;
    cluster.nodes[1].process.crash();
    corrupt_middle(&cluster, table);
    simulation.sleep(HALF_MINUTE).await;
    for node in [0, 2] {
        cluster.restart(node, cluster.nodes[node].durable.rows.clone());
    }
    simulation.sleep(4 * HALF_MINUTE).await;
    cluster
}

/// Five nodes, of which the first three own all partitions. A split at `m` has completed this number of stages.
async fn with_split(simulation: &Simulation, stages: usize) -> Cluster {
    // A bucket cannot be split while every owner has all partitions.
    let cluster = Cluster::start_with_replicas(simulation, 5, 4, 3, Limits::default()).await;
    put_all(simulation, &cluster).await;
    let store = &cluster.nodes[0].store;
    let mut map = store.sharding.split(&cluster.bucket, Some(&key("m"))).await.unwrap();
    cluster.elect_owners(0, &[1, 2, 3]).await;
    cluster.await_transition(simulation, 0).await;
    simulation.sleep(HALF_MINUTE).await;
    for _ in 0..stages {
        map = store.sharding.advance(&map, map.current_move().unwrap()).await.unwrap();
    }
    cluster
}

/// Does what `trellis layout force` does if only rows hold up the replacement of node 1 by node 3.
async fn force_without_second_node(simulation: &Simulation, cluster: &Cluster) {
    let coordinator = &cluster.nodes[0].coordinator;
    let mut next = cluster.forced_layout(0, 2, &[1], &[1, 3, 4]);
    let layouts = coordinator.layouts().now();
    next.forced = (next.forced).map(|forced| forced.with_stalled_transitions(&layouts.peer.knowledge));
    trellis_cluster::force(coordinator, &next).await.unwrap();
    cluster.await_transition(simulation, 0).await;
    simulation.sleep(HALF_MINUTE).await;
}

#[test]
fn repair_continues_past_a_corrupt_row_which_waits_for_the_offline_replica() {
    for table in [INLINE_BODIES, HEADS] {
        Simulation::run(1, move |simulation| async move {
            let mut cluster = with_one_corrupt_copy(&simulation, table).await;
            assert_eq!(bodies(&cluster, 2), 2);
            assert!(is_unreadable(&cluster, 2).await);
            assert_eq!(cluster.listed_keys().await.unwrap(), NAMES);
            cluster.restart(1, cluster.nodes[1].durable.rows.clone());
            simulation.sleep(HALF_MINUTE).await;
            assert_eq!(cluster.get(2, "middle").await, Ok(BODY));
        });
    }
}

#[test]
fn row_without_an_intact_copy_stays_listed_after_a_replacement_until_it_is_deleted() {
    for table in [INLINE_BODIES, HEADS] {
        Simulation::run(2, move |simulation| async move {
            let cluster = with_one_corrupt_copy(&simulation, table).await;
            cluster.elect_members(0, &[1, 3, 4]).await;
            cluster.await_transition(&simulation, 0).await;
            simulation.sleep(HALF_MINUTE).await;
            assert_eq!(cluster.listed_keys().await.unwrap(), NAMES);

            cluster.nodes[0].process.crash();
            assert_eq!(cluster.get(3, "stern").await, Ok(BODY));
            assert!(is_unreadable(&cluster, 3).await);
            cluster.delete(3, "middle").await.unwrap();
            simulation.sleep(HALF_MINUTE).await;
            assert_eq!(cluster.nodes[3].coordinator.replica.repairs().corrupt.get().count, 0);
        });
    }
}

#[test]
fn unconfirmed_copy_replaces_lost_metadata_only_after_a_force() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        put_all(&simulation, &cluster).await;
        cluster.nodes[1].process.crash();
        corrupt_middle(&cluster, HEADS);
        discard_digests(&simulation, &cluster).await;
        cluster.elect_owners(0, &[1, 3, 4]).await;
        simulation.sleep(4 * HALF_MINUTE).await;
        assert_eq!(bodies(&cluster, 3), 2);
        assert!(is_unreadable(&cluster, 3).await);

        force_without_second_node(&simulation, &cluster).await;
        assert_eq!([0, 2, 3].map(|node| bodies(&cluster, node)), [3; 3]);
        assert_eq!(cluster.get(3, "middle").await, Ok(BODY));
    });
}

#[test]
fn dead_node_is_replaced_while_a_full_one_cannot_even_store_promises() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        fill(&simulation, &cluster, &[2]).await;
        put_all(&simulation, &cluster).await;
        assert_eq!(cluster.get(2, "first").await, Ok(BODY));
        cluster.nodes[1].process.crash();
        cluster.elect_members(0, &[1, 3, 4]).await;
        cluster.await_transition(&simulation, 0).await;
        assert_eq!([0, 2, 3].map(|node| bodies(&cluster, node)), [3, 0, 3]);
        cluster.put(0, "new", &BODY).await.unwrap();

        cluster.nodes[2].durable.rows.set_free(1 << 30);
        simulation.sleep(4 * HALF_MINUTE).await;
        assert_eq!(bodies(&cluster, 2), 4);
    });
}

#[test]
fn metadata_is_declared_lost_although_a_full_replica_cannot_store_its_promise() {
    Simulation::run(7, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        fill(&simulation, &cluster, &[2]).await;
        put_all(&simulation, &cluster).await;
        cluster.nodes[1].process.crash();
        corrupt_middle(&cluster, HEADS);
        cluster.elect_members(0, &[1, 3, 4]).await;
        cluster.await_transition(&simulation, 0).await;
        assert_eq!(cluster.listed_keys().await.unwrap(), NAMES);
        assert!(is_unreadable(&cluster, 3).await);
    });
}

#[test]
fn corrupt_row_that_blocks_a_replacement_is_deleted_from_a_full_replica() {
    Simulation::run(8, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        put_all(&simulation, &cluster).await;
        cluster.nodes[1].process.crash();
        corrupt_middle(&cluster, HEADS);
        discard_digests(&simulation, &cluster).await;
        fill(&simulation, &cluster, &[0]).await;
        cluster.elect_members(0, &[1, 3, 4]).await;
        simulation.sleep(HALF_MINUTE).await;
        assert!(is_unreadable(&cluster, 3).await);

        cluster.delete(3, "middle").await.unwrap();
        cluster.await_transition(&simulation, 0).await;
        assert_eq!(cluster.listed_keys().await.unwrap(), ["first", "stern"]);
    });
}

#[test]
fn repair_discards_a_write_that_a_full_majority_has_rejected() {
    Simulation::run(6, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        fill(&simulation, &cluster, &[1, 2]).await;
        (1..3).for_each(|node| cluster.nodes[node].durable.rows.set_free(800 << 10));
        assert!(cluster.put(0, "failed", &BODY).await.is_err());
        simulation.sleep(4 * HALF_MINUTE).await;
        assert_eq!([0, 1, 2].map(|node| bodies(&cluster, node)), [0; 3]);
    });
}

#[test]
fn failed_writes_on_a_full_majority_do_not_prevent_reads_listings_or_deletes() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        put_all(&simulation, &cluster).await;
        fill(&simulation, &cluster, &[1, 2]).await;
        for name in ["first", "new"] {
            assert!(cluster.put(0, name, &Bytes::from_static(b"failed")).await.is_err());
        }
        assert_eq!(cluster.get(0, "first").await, Ok(BODY));
        assert_eq!(cluster.listed_keys().await.unwrap(), NAMES);
        cluster.delete(0, "first").await.unwrap();
    });
}

#[test]
fn repair_keeps_rows_that_only_the_slowest_replica_has() {
    Simulation::run(8, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        simulation.sleep(SECOND).await;
        cluster.nodes[0].process.crash();
        for number in 0..20 {
            for suffix in ["kept", "forgotten"] {
                cluster.put(1, &format!("{number}-{suffix}"), &BODY).await.unwrap();
            }
        }
        // Node 1 loses rows as in a rollback that goes unnoticed.
        let rows = [HEADS, INLINE_BODIES].map(|table| cluster.physical_rows(1, table)).concat();
        let forgotten = rows.into_iter().filter(|(key, _)| key.ends_with(b"forgotten"));
        let removals = forgotten.map(|(key, _)| (key, Change::Remove)).collect();
        cluster.nodes[1].coordinator.replica.cells().rows.apply(removals).unwrap();
        simulation.sleep(SECOND).await;
        for node in [0, 1] {
            let [near, far] = [node, 2].map(|node| PeerId(cluster.nodes[node].member.key));
            cluster.world.network.set_distance(near, far, Duration::from_millis(20));
            cluster.restart(node, cluster.nodes[node].durable.rows.clone());
        }
        simulation.sleep(4 * HALF_MINUTE).await;
        assert_eq!([0, 1, 2].map(|node| bodies(&cluster, node)), [40; 3]);
    });
}

#[test]
fn surveys_of_lost_rows_become_rare_but_a_deletion_is_noticed_promptly() {
    Simulation::run(9, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        for number in 0..10 {
            cluster.put(0, &format!("{number}-lost"), &BODY).await.unwrap();
        }
        simulation.sleep(HALF_MINUTE).await;
        for node in 0..3 {
            cluster.corrupt_on_node(node, |key| key[0] == INLINE_BODIES && key.ends_with(b"lost"));
        }
        let mut replies = Vec::new();
        for _ in 0..6 {
            cluster.nodes[0].pulled.replies.store(0, Ordering::Relaxed);
            simulation.sleep(2 * HALF_MINUTE).await;
            replies.push(cluster.nodes[0].pulled.replies.load(Ordering::Relaxed));
        }
        assert!(replies[5] < replies[0] / 3, "{replies:?}");
        cluster.delete(0, "0-lost").await.unwrap();
        simulation.sleep(5 * SECOND).await;
        assert_eq!(cluster.corrupt_rows(0).len(), 9);
    });
}

#[test]
fn dead_node_is_replaced_beside_a_full_one_in_either_stage_of_a_move() {
    for stages in [0, 1] {
        Simulation::run(10, move |simulation| async move {
            let cluster = with_split(&simulation, stages).await;
            let ballast = || (0..24).map(|number| format!("ballast-{number}"));
            for name in ballast() {
                cluster.put(0, &name, &vec![1; 60_000].into()).await.unwrap();
            }
            let store = &cluster.nodes[0].store;
            fill(&simulation, &cluster, &[2]).await;
            let newer = Bytes::from_static(b"missed by the full node");
            for name in NAMES {
                cluster.put(0, name, &newer).await.unwrap();
            }
            cluster.nodes[1].process.crash();
            cluster.elect_owners(0, &[1, 3, 5]).await;
            [0, 2, 4].into_iter().for_each(|node| cluster.start_sharding(node));
            cluster.await_transition(&simulation, 0).await;
            for name in NAMES {
                assert_eq!(cluster.get(4, name).await.as_ref(), Ok(&newer));
            }

            for name in ballast() {
                cluster.delete(0, &name).await.unwrap();
            }
            simulation.sleep(6 * HALF_MINUTE).await;
            assert!(store.sharding.map(&cluster.bucket).await.unwrap().current_move().is_none());
            assert_eq!(cluster.listed_keys().await.unwrap(), NAMES);
            for node in [0, 2, 4] {
                let bodies = cluster.physical_rows(node, INLINE_BODIES);
                assert_eq!(
                    bodies.iter().filter(|(_, body)| *body == newer).count(),
                    3,
                    "node {node} after {stages} stages"
                );
            }
        });
    }
}
