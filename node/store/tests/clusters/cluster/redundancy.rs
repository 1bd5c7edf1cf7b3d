//! The reported redundancy of a cluster. It is *full* once a *comparison* (a round of anti-entropy repair) has
//! confirmed that every replica has all data; until then, `lacks` lists the replicas that may be missing some.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::{MissingCopies, Reason, assess_redundancy, recheck_blocks};
use trellis_link::PeerId;
use trellis_storage::BlockName;

use super::repairs::{REPAIR_ROUND, is_in_sync};
use super::{Cluster, INLINE_MAX_BYTES, Simulation};

#[test]
fn new_cluster_reports_only_its_pending_first_comparison() {
    Simulation::run(27, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        for node in 0..3 {
            while let report = cluster.redundancy(node).await
                && report.full_until_us.is_none()
            {
                let is_new = report.lacks.iter().all(|entry| entry.why == Reason::Starting);
                assert!(is_new, "node {node}: {:?}", report.lacks);
                simulation.sleep(Duration::from_millis(50)).await;
            }
        }
    });
}

#[test]
fn repeated_loss_of_a_block_is_reported_immediately_each_time() {
    Simulation::run(28, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "object", &body).await.unwrap();
        simulation.sleep(REPAIR_ROUND).await;
        for times in 1..=3 {
            assert!(cluster.nodes[1].durable.blocks.lose(BlockName::of(&body)));
            let report = assess_redundancy(&cluster.nodes[0].coordinator).await;
            assert_eq!(report.full_until_us, None, "lost {times} times");
            simulation.sleep(Duration::from_secs(5)).await;
            let replica_report = cluster.replica_report(1);
            assert!(is_in_sync(&replica_report) && replica_report.repaired.blocks == times, "{replica_report:?}");
        }
    });
}

#[test]
fn block_that_is_being_stored_is_not_reported_as_missing() {
    Simulation::run(32, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        simulation.sleep(REPAIR_ROUND).await;
        let put = async {
            for number in 0..100_u8 {
                let body = Bytes::from(vec![number; INLINE_MAX_BYTES + 1]);
                cluster.put(0, &format!("object {number}"), &body).await.unwrap();
            }
        };
        let check_reports = async {
            for _ in 0..1_000 {
                let report = assess_redundancy(&cluster.nodes[0].coordinator).await;
                assert!(report.full_until_us.is_some(), "{:?}", report.lacks);
                simulation.sleep(Duration::from_micros(700)).await;
            }
        };
        tokio::join!(put, check_reports);
    });
}

#[test]
fn unavailable_disk_is_reported_as_the_cause() {
    Simulation::run(31, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "object", &body).await.unwrap();
        simulation.sleep(REPAIR_ROUND).await;
        for (is_offline, causes) in [(true, vec![Reason::DiskOffline]), (false, vec![])] {
            // In a real node, the disk monitor triggers this check.
            cluster.nodes[1].durable.blocks.set_offline(is_offline);
            recheck_blocks(&cluster.nodes[1].coordinator.replica);
            simulation.sleep(Duration::from_secs(10)).await;
            let report = assess_redundancy(&cluster.nodes[0].coordinator).await;
            assert_eq!(report.lacks.iter().map(|entry| entry.why).collect::<Vec<_>>(), causes);
        }
    });
}

#[test]
fn disconnected_node_is_outdated_until_its_next_comparison() {
    Simulation::run(23, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        simulation.sleep(REPAIR_ROUND).await;
        let outdated = |node: usize| cluster.replica_report(node).outdated.len();
        assert!((0..3).all(|node| is_in_sync(&cluster.replica_report(node)) && outdated(node) == 0));
        let second_peer = PeerId([2; 32]);
        let third_peer = PeerId([3; 32]);
        cluster.world.network.cut(second_peer, third_peer);
        cluster.world.network.cut(third_peer, second_peer);
        simulation.sleep(Duration::from_secs(5)).await;
        cluster.put(0, "meanwhile", &Bytes::from_static(b"small")).await.unwrap();
        let report = assess_redundancy(&cluster.nodes[0].coordinator).await;
        assert!(report.lacks.iter().any(|entry| entry.why == Reason::Outdated), "{:?}", report.lacks);
        assert_eq!(report.full_until_us, None);
        cluster.world.network.heal();
        simulation.sleep(Duration::from_secs(5)).await;
        assert!(outdated(1) > 0 && outdated(2) > 0, "reconnecting does not replace a comparison");
        simulation.sleep(Duration::from_secs(30)).await;
        let report = assess_redundancy(&cluster.nodes[0].coordinator).await;
        assert!(report.full_until_us.is_some(), "{:?}", report.lacks);
        let rows =
            |node: usize| cluster.replica_report(node).held.values().map(|stored| stored.amount.rows).sum::<u64>();
        assert!(rows(0) > 0 && rows(0) == rows(1) && rows(1) == rows(2));
    });
}

#[test]
fn comparison_under_an_older_layout_does_not_prove_full_redundancy() {
    Simulation::run(24, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        for number in 0..20 {
            let body = Bytes::from(vec![number; INLINE_MAX_BYTES + 1]);
            cluster.put(0, &format!("object {number}"), &body).await.unwrap();
        }
        simulation.sleep(REPAIR_ROUND).await;
        let report = assess_redundancy(&cluster.nodes[0].coordinator).await;
        assert!(report.full_until_us.is_some(), "{:?}", report.lacks);
        cluster.elect_owners(0, &[1, 2, 4]).await;
        let report = assess_redundancy(&cluster.nodes[0].coordinator).await;
        let new_node = cluster.nodes[3].member.id;
        let is_new = |entry: &MissingCopies| entry.node == new_node;
        assert!(report.full_until_us.is_none() && report.lacks.iter().any(is_new), "{:?}", report.lacks);
        let mut report = report;
        for _ in 0..120 {
            simulation.sleep(Duration::from_secs(1)).await;
            report = assess_redundancy(&cluster.nodes[0].coordinator).await;
            if report.full_until_us.is_some() {
                break;
            }
            assert!(!report.lacks.is_empty(), "reduced redundancy has a reason");
        }
        assert!(report.full_until_us.is_some(), "{:?}", report.lacks);
        let stored_bytes =
            |node: usize| cluster.replica_report(node).held.values().map(|stored| stored.amount.bytes).sum::<u64>();
        assert!(
            stored_bytes(3) >= 20 * INLINE_MAX_BYTES as u64 && stored_bytes(3) == stored_bytes(0),
            "{} {}",
            stored_bytes(3),
            stored_bytes(0)
        );
    });
}

#[test]
fn only_the_offline_node_and_its_replacement_are_missing_data() {
    Simulation::run(28, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        let body = Bytes::from(vec![1; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "object", &body).await.unwrap();
        simulation.sleep(REPAIR_ROUND).await;
        let counts = cluster.replica_report(2).held.into_values();
        let replica_bytes: u64 = counts.map(|count| count.amount.bytes).sum();
        cluster.nodes[2].process.crash();
        simulation.sleep(REPAIR_ROUND).await;
        assert_eq!(cluster.redundancy(0).await.missing().at_most.bytes, replica_bytes);

        cluster.elect_members(0, &[1, 2, 4]).await;
        let new_node = cluster.nodes[3].member.id;
        let mut has_synced = false;
        while let report = cluster.redundancy(0).await
            && report.full_until_us.is_none()
        {
            for entry in report.lacks.iter().filter(|entry| entry.why == Reason::Syncing) {
                assert_eq!(entry.node, new_node, "{:?}", report.lacks);
                has_synced = true;
            }
            simulation.sleep(Duration::from_millis(20)).await;
        }
        assert!(has_synced);
    });
}
