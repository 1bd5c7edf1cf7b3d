//! Writes that a majority stored and one replica missed. Redundancy is not reported as full until that replica has
//! them.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::{Reason, Redundancy, assess_redundancy};
use trellis_link::PeerId;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};

use super::repairs::REPAIR_ROUND;
use super::{Cluster, INLINE_MAX_BYTES, Simulation};

/// Long enough for all replicas to reply to a write.
const REPLY_TIME: Duration = Duration::from_millis(100);
/// Long enough for a node to be notified of missed writes and to repair them.
const CATCH_UP_TIME: Duration = Duration::from_secs(10);

impl Cluster {
    pub(super) async fn redundancy(&self, node: usize) -> Redundancy {
        assess_redundancy(&self.nodes[node].coordinator).await
    }

    async fn unsynced(&self, node_index: usize) -> Vec<(usize, Reason)> {
        let report = self.redundancy(node_index).await;
        assert_eq!(report.full_until_us.is_some(), report.lacks.is_empty());
        let index_of = |id| self.nodes.iter().position(|node| node.member.id == id).unwrap();
        report.lacks.iter().map(|entry| (index_of(entry.node), entry.why)).collect()
    }
}

#[test]
fn full_replica_is_reported_immediately_and_by_all_nodes_until_it_is_repaired() {
    Simulation::run(41, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        simulation.sleep(REPAIR_ROUND).await;
        let set_full = |full| {
            cluster.nodes[2].durable.blocks.set_full(full);
            cluster.nodes[2].durable.rows.set_full(full);
        };
        let small = Bytes::from_static(b"small");
        let large = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        set_full(true);
        cluster.put(0, "seen", &small).await.unwrap();
        for (name, body) in [("small", &small), ("large", &large)] {
            cluster.put(0, name, body).await.unwrap();
            simulation.sleep(REPLY_TIME).await;
            assert_eq!(
                cluster.unsynced(0).await,
                [(2, Reason::DiskFull)],
                "the coordinator reports it immediately: {name}"
            );
        }
        simulation.sleep(CATCH_UP_TIME).await;
        for node in 0..3 {
            assert_eq!(cluster.unsynced(node).await, [(2, Reason::DiskFull)], "node {node}");
            let missing = cluster.redundancy(node).await.missing().at_least;
            assert_eq!((missing.rows, missing.blocks), (2, 1), "node {node}: {missing:?}");
        }
        simulation.sleep(REPAIR_ROUND).await;
        assert_eq!(cluster.unsynced(1).await, [(2, Reason::DiskFull)], "nothing has changed");

        set_full(false);
        simulation.sleep(CATCH_UP_TIME).await;
        for node in 0..3 {
            assert_eq!(cluster.unsynced(node).await, [], "node {node}");
        }
        cluster.nodes[0].process.crash();
        assert_eq!(cluster.get(2, "large").await.unwrap(), large);
    });
}

#[test]
fn briefly_unreachable_replica_repairs_missed_writes_promptly() {
    Simulation::run(42, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        simulation.sleep(REPAIR_ROUND).await;
        let first_peer = PeerId([1; 32]);
        let third_peer = PeerId([3; 32]);
        cluster.world.network.cut(first_peer, third_peer);
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "missed", &body).await.unwrap();
        simulation.sleep(CATCH_UP_TIME).await;
        assert!(cluster.unsynced(0).await.iter().any(|(node, _)| *node == 2));
        cluster.world.network.heal();
        simulation.sleep(CATCH_UP_TIME).await;
        assert_eq!(cluster.replica_report(2).repaired.blocks, 1);
        assert!(!cluster.unsynced(0).await.contains(&(2, Reason::Missed)));
        simulation.sleep(CATCH_UP_TIME).await;
        assert_eq!(cluster.unsynced(0).await, []);
    });
}

#[test]
fn late_promise_is_not_mistaken_for_the_reply_to_a_proposal() {
    Simulation::run(44, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        simulation.sleep(REPAIR_ROUND).await;
        // The third replica replies to both rounds only after the write has finished.
        cluster.world.network.lag(PeerId([1; 32]), PeerId([3; 32]), REPLY_TIME);
        let if_absent = WriteCondition { if_none_match: Some(EtagSet::Any), ..WriteCondition::none() };
        cluster.put_if(0, "object", &Bytes::from_static(b"body"), if_absent).await.unwrap();
        for _ in 0..40 {
            simulation.sleep(REPLY_TIME / 10).await;
            assert_eq!(cluster.unsynced(0).await, []);
        }
    });
}

#[test]
fn healthy_cluster_reports_no_missed_writes() {
    Simulation::run(43, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        simulation.sleep(REPAIR_ROUND).await;
        for number in 0..100_u8 {
            let body = Bytes::from(vec![number; INLINE_MAX_BYTES + usize::from(number % 2)]);
            cluster.put(usize::from(number % 3), &format!("object {number}"), &body).await.unwrap();
            assert_eq!(cluster.unsynced(usize::from(number % 3)).await, []);
        }
        simulation.sleep(CATCH_UP_TIME).await;
        assert_eq!(cluster.unsynced(0).await, []);
    });
}
