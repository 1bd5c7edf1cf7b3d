//! A node without clients stops writing, so that its disks can spin down.

use std::time::Duration;

use bytes::Bytes;

use super::slow_fetches::distinct_body;
use super::{Cluster, INLINE_MAX_BYTES, Simulation};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

impl Cluster {
    /// Nodes that run all their workers, and store a small and a large object.
    async fn with_all_workers(simulation: &Simulation, nodes: u8) -> Self {
        let mut cluster = Cluster::start(simulation, nodes, nodes.into()).await;
        cluster.world.starts_all_workers = true;
        for node in 0..cluster.nodes.len() {
            cluster.restart(node, cluster.nodes[node].durable.rows.clone());
        }
        simulation.sleep(MINUTE).await;
        cluster.put(0, "small", &Bytes::from_static(b"small")).await.unwrap();
        let large = distinct_body(1, INLINE_MAX_BYTES + 1);
        cluster.put(0, "large", &large).await.unwrap();
        cluster
    }

    /// The minutes within `duration` in which any node commits.
    async fn minutes_with_commits(&self, simulation: &Simulation, duration: Duration) -> Vec<u64> {
        let positions = || -> Vec<_> {
            let replicas = self.nodes.iter().map(|node| &node.coordinator.replica);
            replicas.map(|replica| replica.last_commit().unwrap()).collect()
        };
        let mut minutes = Vec::new();
        for minute in 0..duration.as_secs() / 60 {
            let before = positions();
            simulation.sleep(MINUTE).await;
            minutes.extend((positions() != before).then_some(minute));
        }
        minutes
    }
}

#[test]
fn idle_cluster_stops_committing_even_if_a_node_is_down() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::with_all_workers(&simulation, 3).await;
        cluster.nodes[2].process.crash();
        simulation.sleep(HOUR + 10 * MINUTE).await;
        let minutes = cluster.minutes_with_commits(&simulation, HOUR + 10 * MINUTE).await;
        assert!(minutes.is_empty(), "{minutes:?}");
    });
}

mod extended {
    use super::*;

    #[test]
    #[ignore = "extended"]
    fn idle_node_commits_only_to_record_the_date_twice_a_day() {
        Simulation::run(1, |simulation| async move {
            let cluster = Cluster::with_all_workers(&simulation, 1).await;
            simulation.sleep(2 * HOUR).await;
            let minutes = cluster.minutes_with_commits(&simulation, 24 * HOUR).await;
            assert_eq!(minutes.len(), 2, "{minutes:?}");
        });
    }
}
