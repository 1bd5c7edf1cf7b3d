//! The limits on background traffic between zones.

use std::time::Duration;

use trellis_cluster::bandwidth::limit::{BandwidthLimit, BandwidthLimits, LIMITS_ENTRY};
use trellis_cluster::coordinator::background::NodeLimit;
use trellis_cluster::{Job, Reason, assess_redundancy};
use trellis_spec::row::Blob;

use super::slow_fetches::{MIB, SECOND, SLOW_BYTES_PER_S, distinct_body, min_transfer_time};
use super::{Cluster, INLINE_MAX_BYTES, Simulation};

/// The bytes by which a sender may be ahead of its limit: one block, and some rows.
const BURST_BYTES: u64 = 3 * MIB as u64 / 2;

fn default_limit(bytes_per_s: Option<u64>) -> BandwidthLimits {
    let limit = BandwidthLimit { bytes_per_s, schedule: Vec::new(), utc_offset: None };
    BandwidthLimits { default: Some(limit), ..BandwidthLimits::default() }
}

impl Cluster {
    /// Three nodes, of which only the first has a role, and stores these objects.
    async fn with_one_sender(simulation: &Simulation, objects: u8, bytes: usize) -> Self {
        let cluster = Cluster::with_mib_blocks(simulation, 3, 1).await;
        for number in 0..objects {
            let body = distinct_body(number, bytes);
            cluster.put(0, &number.to_string(), &body).await.unwrap();
        }
        cluster
    }

    fn configure_limit(&self, node: usize) {
        self.nodes[node].coordinator.replica.bandwidth.configure(SLOW_BYTES_PER_S);
    }

    async fn set_limits(&self, node: usize, limits: &BandwidthLimits) {
        let store = &self.nodes[node].store;
        let (kind, name) = LIMITS_ENTRY;
        let expected_op = store.entry(kind, name).await.unwrap().map(|entry| entry.written_by);
        let text = Blob::from(&serde_json::to_vec(limits).unwrap()[..]);
        assert!(store.change_entry(kind, name, expected_op, Some(text)).await.unwrap());
    }

    fn total_sent_by(&self, from: usize) -> u64 {
        let sent = |to| self.world.network.sent_bytes(self.peer_id(from), self.peer_id(to));
        (0..self.nodes.len()).filter(|to| *to != from).map(sent).sum()
    }

    fn has_migrated(&self) -> bool {
        self.nodes.iter().all(|node| {
            let layouts = node.coordinator.layouts().now();
            let report = node.coordinator.replica.repairs().replica_report(&node.coordinator.env, &layouts);
            layouts.newest().0 > 1 && report.unsynced.is_empty()
        })
    }

    /// Waits until `is_done`, and returns the time that took. Asserts that these senders keep to the slow rate.
    async fn run_limited(&self, simulation: &Simulation, senders: &[usize], is_done: impl Fn() -> bool) -> Duration {
        let started = simulation.now();
        let sent_before: Vec<u64> = senders.iter().map(|from| self.total_sent_by(*from)).collect();
        while !is_done() {
            simulation.sleep(SECOND).await;
            let elapsed = simulation.now() - started;
            assert!(elapsed < 300 * SECOND, "the transfer does not finish");
            for (from, sent_before) in senders.iter().zip(&sent_before) {
                let sent = self.total_sent_by(*from) - sent_before;
                let allowed = elapsed.as_secs() * SLOW_BYTES_PER_S;
                assert!(sent < allowed * 105 / 100 + BURST_BYTES, "{from} sent {sent} in {elapsed:?}");
            }
        }
        simulation.now() - started
    }
}

#[test]
fn sender_keeps_to_its_limit_and_reaches_it_when_several_nodes_fetch() {
    // Until a node has seen that the blocks are small, it reserves up to two full blocks that it may never use.
    for (objects, bytes) in [(1, 8 * MIB), (200, INLINE_MAX_BYTES + 1), (100, INLINE_MAX_BYTES)] {
        Simulation::run(1, move |simulation| async move {
            let cluster = Cluster::with_one_sender(&simulation, objects, bytes).await;
            (0..3).for_each(|node| cluster.configure_limit(node));
            cluster.elect_owners(0, &[1, 2, 3]).await;
            let elapsed = cluster.run_limited(&simulation, &[0, 1, 2], || cluster.has_migrated()).await;
            let min_time = min_transfer_time(2 * usize::from(objects) * bytes, 1);
            assert!(elapsed < min_time * 5 / 4, "{elapsed:?} for objects of {bytes} bytes");
        });
    }
}

#[test]
fn sender_of_large_blocks_exceeds_its_limit_by_at_most_two_blocks() {
    Simulation::run(7, |simulation| async move {
        let cluster = Cluster::start(&simulation, 2, 1).await;
        cluster.put(0, "large", &distinct_body(1, 32 * MIB)).await.unwrap();
        cluster.configure_limit(0);
        cluster.elect_owners(0, &[2]).await;
        let started = simulation.now();
        while !cluster.has_migrated() {
            simulation.sleep(SECOND).await;
            let elapsed = simulation.now() - started;
            let sent = cluster.total_sent_by(0);
            assert!(elapsed < min_transfer_time(32 * MIB, 1) * 5 / 4, "only {sent} were sent");
            let allowed = elapsed.as_secs() * SLOW_BYTES_PER_S + 8 * MIB as u64;
            assert!(sent < allowed, "{sent} in {elapsed:?}");
        }
    });
}

#[test]
fn repair_under_a_limit_uses_all_senders_and_reports_its_remaining_time() {
    Simulation::run(2, |simulation| async move {
        let mut cluster = Cluster::with_mib_blocks(&simulation, 3, 3).await;
        cluster.set_limits(0, &default_limit(Some(SLOW_BYTES_PER_S))).await;
        cluster.nodes[2].process.crash();
        cluster.put(0, "large", &distinct_body(1, 48 * MIB)).await.unwrap();
        simulation.sleep(15 * SECOND).await;
        cluster.restart(2, cluster.nodes[2].durable.rows.clone());
        let started = simulation.now();
        let coordinator = &cluster.nodes[2].coordinator;
        let has_blocks = |blocks| coordinator.replica.repairs().repaired.total().blocks >= blocks;
        cluster.run_limited(&simulation, &[0, 1], || has_blocks(20)).await;

        let redundancy = assess_redundancy(&cluster.nodes[0].coordinator).await;
        let is_copying = |reason| matches!(reason, Reason::Missed | Reason::Comparing);
        let deficit = redundancy.lacks.iter().find(|deficit| is_copying(deficit.why)).unwrap();
        let remaining_s = cluster.run_limited(&simulation, &[0, 1], || has_blocks(48)).await.as_secs();
        assert!(
            deficit.left_s.unwrap().abs_diff(remaining_s) < remaining_s / 3,
            "{remaining_s} s: {:?}",
            redundancy.lacks
        );
        let elapsed = simulation.now() - started;
        assert!(elapsed < min_transfer_time(48 * MIB, 2) * 5 / 4, "{elapsed:?}");
        let report = coordinator.replica.repairs().workers.of(&coordinator.env, Job::Comparison);
        assert_eq!(report.unwrap().last_error, None);
    });
}

#[test]
fn rows_are_repaired_while_blocks_wait_for_the_limit() {
    Simulation::run(6, |simulation| async move {
        let mut cluster = Cluster::with_mib_blocks(&simulation, 3, 3).await;
        cluster.set_limits(0, &default_limit(Some(10_000))).await;
        cluster.nodes[2].process.crash();
        cluster.put(0, "large", &distinct_body(1, 32 * MIB)).await.unwrap();
        simulation.sleep(15 * SECOND).await;
        cluster.restart(2, cluster.nodes[2].durable.rows.clone());
        simulation.sleep(30 * SECOND).await;

        cluster.world.network.cut(cluster.peer_id(0), cluster.peer_id(2));
        cluster.put(0, "missed", &distinct_body(2, 100)).await.unwrap();
        assert_eq!(cluster.object_rows(2).len(), 1);
        simulation.sleep(5 * SECOND).await;
        cluster.world.network.heal();
        simulation.sleep(30 * SECOND).await;
        assert_eq!(cluster.object_rows(2).len(), 2);
        let repaired = cluster.nodes[2].coordinator.replica.repairs().repaired.total();
        assert!(repaired.blocks < 32, "{repaired:?}");
    });
}

#[test]
fn very_low_limit_delays_no_client_and_can_be_lifted_during_a_transfer() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::with_one_sender(&simulation, 1, 8 * MIB).await;
        cluster.configure_limit(0);
        cluster.set_limits(0, &default_limit(Some(10_000))).await;
        cluster.elect_owners(0, &[1, 2, 3]).await;
        simulation.sleep(60 * SECOND).await;
        assert!(cluster.total_sent_by(0) < BURST_BYTES, "{}", cluster.total_sent_by(0));

        let started = simulation.now();
        assert_eq!(cluster.get(1, "0").await.unwrap(), distinct_body(0, 8 * MIB));
        cluster.put(0, "new", &distinct_body(9, 4 * MIB)).await.unwrap();
        assert!(simulation.now() - started < SECOND);

        assert!(!cluster.has_migrated());
        cluster.set_limits(0, &default_limit(None)).await;
        let elapsed = cluster.run_limited(&simulation, &[], || cluster.has_migrated()).await;
        assert!(elapsed < 8 * SECOND, "{elapsed:?}");
    });
}

#[test]
fn traffic_within_a_zone_is_not_limited_and_its_nodes_share_the_limit() {
    Simulation::run(4, |simulation| async move {
        let mut cluster = Cluster::with_one_sender(&simulation, 1, 8 * MIB).await;
        cluster.set_limits(0, &default_limit(Some(SLOW_BYTES_PER_S))).await;
        let zone = cluster.world.members[0].zone.clone();
        cluster.world.members[1].zone = zone;
        cluster.elect_owners(0, &[2]).await;
        let elapsed = cluster.run_limited(&simulation, &[], || cluster.has_migrated()).await;
        assert!(elapsed < 5 * SECOND, "{elapsed:?}");
        let coordinator = &cluster.nodes[2].coordinator;
        for (node, share) in [(0, SLOW_BYTES_PER_S / 2), (2, SLOW_BYTES_PER_S)] {
            let limit = coordinator.background_limit(cluster.nodes[node].member.id, SECOND).await;
            assert_eq!(limit, NodeLimit::Share(Some(share)));
        }
    });
}
