//! Clusters in which a node has too many peers to contact all of them in every round.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::Limits;
use trellis_cluster::inventory::evidence::assigned_partitions;
use trellis_spec::layout::Partition;

use super::{Cluster, Simulation};

const SECOND: Duration = Duration::from_secs(1);

async fn start(simulation: &Simulation, nodes: u8) -> Cluster {
    Cluster::start_with(simulation, nodes, nodes.into(), 3, Limits::default()).await
}

/// The requests per second that an average node serves while the cluster is idle, and while all nodes have clients.
fn periodic_request_rates(nodes: u8) -> [u64; 2] {
    Simulation::run(1, |simulation| async move {
        const MEASURED_S: u32 = 12;
        let cluster = start(&simulation, nodes).await;
        let served = || -> u64 {
            let each = cluster.nodes.iter();
            each.map(|node| node.pulled.replies.load(Ordering::Relaxed)).sum()
        };
        simulation.sleep(20 * SECOND).await;
        let mut rates = [0; 2];
        for (rate, has_clients) in rates.iter_mut().zip([false, true]) {
            let before = served();
            for _ in 0..MEASURED_S {
                for node in cluster.nodes.iter().filter(|_| has_clients) {
                    node.coordinator.note_operation();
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
    let ([idle, smaller], [larger_idle, larger]) = (periodic_request_rates(21), periodic_request_rates(41));
    assert!(
        idle <= 2 && larger_idle <= 2,
        "{idle} and {larger_idle} requests per second"
    );
    // Ten greetings, and some digest comparisons.
    assert!((9..=14).contains(&smaller), "{smaller} requests per second");
    assert!((9..=smaller + 2).contains(&larger), "{larger} after {smaller}");
}

#[test]
fn layout_and_announcements_reach_every_node_of_a_large_cluster() {
    Simulation::run(2, |simulation| async move {
        let (cluster, body) = (start(&simulation, 13).await, Bytes::from_static(b"body"));
        cluster.put(0, "object", &body).await.unwrap();
        cluster.change(0, &[2, 7, 13]).await;
        cluster.until_moved(&simulation, 0).await;
        simulation.sleep(10 * SECOND).await;
        let first = cluster.nodes[0].coordinator.layouts().now();
        assert_eq!(first.heard().announcements().count(), 3 * 2 * 16);
        for (at, node) in cluster.nodes.iter().enumerate() {
            assert_eq!(node.coordinator.layouts().now().heard(), first.heard(), "node {at}");
            assert_eq!(cluster.get(at, "object").await.unwrap(), body);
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
        let at = cluster.nodes.iter().position(holds_first).unwrap();
        let (failed, others) = (cluster.nodes[at].member.id, || (0..13).filter(|other| *other != at));
        simulation.sleep(19 * SECOND).await;
        let crashed_at = simulation.now();
        cluster.nodes[at].process.crash();
        simulation.sleep(3 * SECOND).await;
        for other in others() {
            let coordinator = &cluster.nodes[other].coordinator;
            let mut shared = assigned_partitions(&coordinator.layouts().now());
            shared.retain(|partition| layout.holds(failed, *partition));
            assert!(coordinator.away().contains_key(&failed), "node {other}");
            assert_eq!(cluster.evidence(other).outdated, shared, "node {other}");
        }

        let rows = cluster.nodes[at].durable.rows.clone();
        cluster.restart(at, rows);
        simulation.sleep(23 * SECOND).await;
        for other in others() {
            let coordinator = &cluster.nodes[other].coordinator;
            assert!(coordinator.away().is_empty() && cluster.evidence(other).outdated.is_empty());
            let in_sync = coordinator.repairs().copies.in_sync();
            for (partition, seen) in in_sync.iter().filter(|(partition, _)| layout.is_of_blocks(**partition)) {
                assert_eq!(seen.at > crashed_at, layout.holds(failed, *partition), "{partition:?}");
            }
        }
    });
}
