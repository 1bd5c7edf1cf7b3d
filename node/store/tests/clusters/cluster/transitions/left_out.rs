//! A new layout leaves out nodes that have been absent for long, and assigns their partitions to other nodes.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::health::absence::long_absent_nodes;
use trellis_cluster::{Limits, Reason, assess_redundancy};

use crate::cluster::{Cluster, INLINE_MAX_BYTES, Simulation};

/// Limits under which a node is left out after ten seconds of absence.
fn short_absence_limits() -> Limits {
    Limits { absent_after_s: 10, ..Limits::default() }
}

#[test]
fn node_can_be_added_and_redundancy_restored_before_a_dead_node_is_removed() {
    Simulation::run(12, |simulation| async move {
        let cluster = Cluster::start_with_limits(&simulation, 6, 3, short_absence_limits()).await;
        cluster.elect_members(0, &[1, 2, 3, 4, 5]).await;
        cluster.await_transition(&simulation, 0).await;
        let body = |number: u8| Bytes::from(vec![number; INLINE_MAX_BYTES + 1]);
        for number in 0..20 {
            cluster.put(0, &format!("object {number}"), &body(number)).await.unwrap();
        }
        let dead = cluster.nodes[4].member.id;
        cluster.nodes[4].process.crash();
        simulation.sleep(Duration::from_secs(20)).await;
        let report = assess_redundancy(&cluster.nodes[0].coordinator).await;
        assert!(report.lacks.iter().any(|entry| (entry.node, entry.why) == (dead, Reason::Offline)));
        for members in [&[1, 2, 3, 4, 5, 6][..], &[1, 2, 3, 4, 6]] {
            cluster.elect_members(1, members).await;
            cluster.await_transition(&simulation, 1).await;
            simulation.sleep(Duration::from_secs(100)).await;
            let report = assess_redundancy(&cluster.nodes[5].coordinator).await;
            assert!(report.lacks.is_empty() && report.full_until_us.is_some(), "{:?}", report.lacks);
        }
        for number in 0..20 {
            let read = cluster.get(5, &format!("object {number}")).await;
            assert_eq!(read.unwrap(), body(number));
        }
    });
}

#[test]
fn left_out_node_serves_clients_on_return_and_stores_data_after_the_next_layout() {
    Simulation::run(14, |simulation| async move {
        let mut cluster = Cluster::start_with_limits(&simulation, 4, 3, short_absence_limits()).await;
        cluster.elect_members(0, &[1, 2, 3, 4]).await;
        cluster.await_transition(&simulation, 0).await;
        let body = |number: u8| Bytes::from(vec![number; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "before", &body(1)).await.unwrap();
        cluster.nodes[3].process.crash();
        simulation.sleep(Duration::from_secs(20)).await;
        cluster.elect_members(0, &[1, 2, 3, 4]).await;
        cluster.await_transition(&simulation, 0).await;
        cluster.put(0, "before", &body(2)).await.unwrap();
        let rows = cluster.nodes[3].durable.rows.clone();
        cluster.restart(3, rows);
        assert_eq!(cluster.get(3, "before").await.unwrap(), body(2));
        cluster.await_transition(&simulation, 0).await;
        simulation.sleep(Duration::from_secs(10)).await;
        assert!(long_absent_nodes(&cluster.nodes[0].coordinator).is_empty());
        cluster.elect_members(0, &[1, 2, 3, 4]).await;
        cluster.await_transition(&simulation, 0).await;
        let layouts = cluster.nodes[3].coordinator.layouts().now();
        let newest = layouts.peer.knowledge.newest().unwrap();
        let own_partitions =
            newest.partitions().filter(|partition| newest.holds(cluster.nodes[3].member.id, *partition));
        assert!(own_partitions.count() > 0);
        cluster.nodes[0].process.crash();
        assert_eq!(cluster.get(3, "before").await.unwrap(), body(2));
    });
}
