//! Clusters in which a node has too many peers to contact all of them in every round.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::inventory::repair_state::assigned_partitions;
use trellis_cluster::{Limits, absent_nodes};
use trellis_spec::layout::Partition;

use super::{Cluster, Simulation};

const SECOND: Duration = Duration::from_secs(1);

async fn start(simulation: &Simulation, nodes: u8) -> Cluster {
    Cluster::start_with_replicas(simulation, nodes, nodes.into(), 3, Limits::default()).await
}

/// The requests per second that an average node serves while the cluster is idle, and while all nodes have clients.
fn periodic_request_rates(nodes: u8) -> [u64; 2] {
    Simulation::run(1, |simulation| async move {
        const MEASURED_S: u32 = 12;
        let cluster = start(&simulation, nodes).await;
        let served = || -> u64 {
            let nodes = cluster.nodes.iter();
            nodes.map(|node| node.pulled.replies.load(Ordering::Relaxed)).sum()
        };
        simulation.sleep(20 * SECOND).await;
        let mut rates = [0; 2];
        for (rate, has_clients) in rates.iter_mut().zip([false, true]) {
            let before = served();
            for _ in 0..MEASURED_S {
                for node in cluster.nodes.iter().filter(|_| has_clients) {
                    node.coordinator.record_client_operation();
                }
                simulation.sleep(SECOND).await;
            }
            *rate = (served() - before) / u64::from(MEASURED_S) / u64::from(nodes);
        }
        rates
    })
}

#[test]
fn periodic_request_rate_of_a_node_does_not_grow_with_the_cluster() {
    let [smaller_idle, smaller_busy] = periodic_request_rates(21);
    let [larger_idle, larger_busy] = periodic_request_rates(41);
    assert!(smaller_idle <= 2 && larger_idle <= 2, "{smaller_idle} and {larger_idle} requests per second");
    // Ten status messages, and some digest comparisons.
    assert!((9..=14).contains(&smaller_busy), "{smaller_busy} requests per second");
    assert!((9..=smaller_busy + 2).contains(&larger_busy), "{larger_busy} after {smaller_busy}");
}

#[test]
fn layout_and_announcements_reach_every_node_of_a_large_cluster() {
    Simulation::run(2, |simulation| async move {
        let cluster = start(&simulation, 13).await;
        let body = Bytes::from_static(b"body");
        cluster.put(0, "object", &body).await.unwrap();
        cluster.elect_owners(0, &[2, 7, 13]).await;
        cluster.await_transition(&simulation, 0).await;
        simulation.sleep(10 * SECOND).await;
        let first = cluster.nodes[0].coordinator.layouts().now();
        assert_eq!(first.announcements().announcements().count(), 3 * 2 * 16);
        for (node_index, node) in cluster.nodes.iter().enumerate() {
            assert_eq!(node.coordinator.layouts().now().announcements(), first.announcements(), "node {node_index}");
            assert_eq!(cluster.get(node_index, "object").await.unwrap(), body);
        }
    });
}

/// Rows are compared every 6 s here and blocks every 60 s. The checks avoid those moments.
#[test]
fn outage_in_a_large_cluster_affects_only_the_partitions_shared_with_the_node() {
    Simulation::run(3, |simulation| async move {
        let mut cluster = start(&simulation, 13).await;
        let layout = cluster.world.layout.clone();
        let holds_first = |node: &super::Node| layout.holds(node.member.id, Partition(0));
        let failed_index = cluster.nodes.iter().position(holds_first).unwrap();
        let failed = cluster.nodes[failed_index].member.id;
        let others = || (0..13).filter(|other| *other != failed_index);
        simulation.sleep(19 * SECOND).await;
        let crashed_at = simulation.now();
        cluster.nodes[failed_index].process.crash();
        simulation.sleep(3 * SECOND).await;
        for other in others() {
            let coordinator = &cluster.nodes[other].coordinator;
            let mut shared = assigned_partitions(&coordinator.layouts().now());
            shared.retain(|partition| layout.holds(failed, *partition));
            assert!(absent_nodes(coordinator).contains_key(&failed), "node {other}");
            assert_eq!(cluster.replica_report(other).outdated, shared, "node {other}");
        }

        let rows = cluster.nodes[failed_index].durable.rows.clone();
        cluster.restart(failed_index, rows);
        simulation.sleep(23 * SECOND).await;
        for other in others() {
            let coordinator = &cluster.nodes[other].coordinator;
            assert!(absent_nodes(coordinator).is_empty() && cluster.replica_report(other).outdated.is_empty());
            let in_sync = coordinator.replica.repairs().copies.in_sync();
            for (partition, comparison) in
                in_sync.iter().filter(|(partition, _)| layout.is_block_partition(**partition))
            {
                assert_eq!(comparison.at > crashed_at, layout.holds(failed, *partition), "{partition:?}");
            }
        }
    });
}
