//! The reported redundancy of a cluster.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::{MissingCopies, Reason};
use trellis_link::PeerId;
use trellis_storage::BlockName;

use super::repairs::{REPAIR_ROUND, is_in_sync};
use super::{Cluster, INLINE_MAX_BYTES, Simulation};

#[test]
fn new_cluster_reports_only_its_pending_first_comparison() {
    Simulation::run(27, |simulation| async move {
        let cluster = Cluster::three(&simulation).await;
        for at in 0..3 {
            while let report = cluster.redundancy(at).await
                && report.full_until_us.is_none()
            {
                let is_new = report.lacks.iter().all(|entry| entry.why == Reason::Starting);
                assert!(is_new, "node {at}: {:?}", report.lacks);
                simulation.sleep(Duration::from_millis(50)).await;
            }
        }
    });
}

#[test]
fn repeated_loss_of_a_block_is_reported_immediately_each_time() {
    Simulation::run(28, |simulation| async move {
        let cluster = Cluster::three(&simulation).await;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "object", &body).await.unwrap();
        simulation.sleep(REPAIR_ROUND).await;
        for times in 1..=3 {
            assert!(cluster.nodes[1].durable.blocks.lose(BlockName::of(&body)));
            let report = cluster.nodes[0].coordinator.redundancy().await;
            assert_eq!(report.full_until_us, None, "lost {times} times");
            simulation.sleep(Duration::from_secs(5)).await;
            let evidence = cluster.evidence(1);
            assert!(
                is_in_sync(&evidence) && evidence.repaired.blocks == times,
                "{evidence:?}"
            );
        }
    });
}

#[test]
fn block_that_is_being_stored_is_not_reported_as_missing() {
    Simulation::run(32, |simulation| async move {
        let cluster = Cluster::three(&simulation).await;
        simulation.sleep(REPAIR_ROUND).await;
        let put = async {
            for number in 0..100_u8 {
                let body = Bytes::from(vec![number; INLINE_MAX_BYTES + 1]);
                cluster.put(0, &format!("object {number}"), &body).await.unwrap();
            }
        };
        let send_row_request = async {
            for _ in 0..1_000 {
                let report = cluster.nodes[0].coordinator.redundancy().await;
                assert!(report.full_until_us.is_some(), "{:?}", report.lacks);
                simulation.sleep(Duration::from_micros(700)).await;
            }
        };
        tokio::join!(put, send_row_request);
    });
}

#[test]
fn unavailable_disk_is_reported_as_the_cause() {
    Simulation::run(31, |simulation| async move {
        let cluster = Cluster::three(&simulation).await;
        let body = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        cluster.put(0, "object", &body).await.unwrap();
        simulation.sleep(REPAIR_ROUND).await;
        for (is_away, causes) in [(true, vec![Reason::DiskAway]), (false, vec![])] {
            // In a real node, the disk monitor triggers this check.
            cluster.nodes[1].durable.blocks.set_away(is_away);
            cluster.nodes[1].coordinator.doubt_blocks();
            simulation.sleep(Duration::from_secs(10)).await;
            let report = cluster.nodes[0].coordinator.redundancy().await;
            assert_eq!(report.lacks.iter().map(|entry| entry.why).collect::<Vec<_>>(), causes);
        }
    });
}

#[test]
fn disconnected_node_is_outdated_until_its_next_comparison() {
    Simulation::run(23, |simulation| async move {
        let cluster = Cluster::three(&simulation).await;
        simulation.sleep(REPAIR_ROUND).await;
        let outdated = |at: usize| cluster.evidence(at).outdated.len();
        assert!((0..3).all(|at| is_in_sync(&cluster.evidence(at)) && outdated(at) == 0));
        let (two, three) = (PeerId([2; 32]), PeerId([3; 32]));
        cluster.world.network.cut(two, three);
        cluster.world.network.cut(three, two);
        simulation.sleep(Duration::from_secs(5)).await;
        cluster
            .put(0, "meanwhile", &Bytes::from_static(b"small"))
            .await
            .unwrap();
        let report = cluster.nodes[0].coordinator.redundancy().await;
        assert!(
            report.lacks.iter().any(|entry| entry.why == Reason::Outdated),
            "{:?}",
            report.lacks
        );
        assert_eq!(report.full_until_us, None);
        cluster.world.network.heal();
        simulation.sleep(Duration::from_secs(5)).await;
        assert!(
            outdated(1) > 0 && outdated(2) > 0,
            "reconnecting does not replace a comparison"
        );
        simulation.sleep(Duration::from_secs(30)).await;
        let report = cluster.nodes[0].coordinator.redundancy().await;
        assert!(report.full_until_us.is_some(), "{:?}", report.lacks);
        let rows = |at: usize| {
            cluster
                .evidence(at)
                .held
                .values()
                .map(|held| held.amount.rows)
                .sum::<u64>()
        };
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
        let report = cluster.nodes[0].coordinator.redundancy().await;
        assert!(report.full_until_us.is_some(), "{:?}", report.lacks);
        cluster.change(0, &[1, 2, 4]).await;
        let report = cluster.nodes[0].coordinator.redundancy().await;
        let new = cluster.nodes[3].member.id;
        let is_new = |entry: &MissingCopies| entry.node == new;
        assert!(
            report.full_until_us.is_none() && report.lacks.iter().any(is_new),
            "{:?}",
            report.lacks
        );
        let mut report = report;
        for _ in 0..120 {
            simulation.sleep(Duration::from_secs(1)).await;
            report = cluster.nodes[0].coordinator.redundancy().await;
            if report.full_until_us.is_some() {
                break;
            }
            assert!(!report.lacks.is_empty(), "reduced redundancy has a reason");
        }
        assert!(report.full_until_us.is_some(), "{:?}", report.lacks);
        let held = |at: usize| {
            cluster
                .evidence(at)
                .held
                .values()
                .map(|held| held.amount.bytes)
                .sum::<u64>()
        };
        assert!(
            held(3) >= 20 * INLINE_MAX_BYTES as u64 && held(3) == held(0),
            "{} {}",
            held(3),
            held(0)
        );
    });
}
