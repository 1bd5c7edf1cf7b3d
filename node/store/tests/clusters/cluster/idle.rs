//! An idle cluster sends few messages, but detects changes as promptly as a busy one.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::{Limits, Replicas, Target, survey_redundancy};
use trellis_spec::date::Trust;
use trellis_spec::local::Mode;
use trellis_spec::register::Fetch;
use trellis_spec::row::Address;
use trellis_storage::BlockName;

use super::slow_fetches::{SECOND, distinct_body};
use super::{Cluster, INLINE_MAX_BYTES, Simulation};

const MINUTE: Duration = Duration::from_secs(60);
/// One interval between status messages, and a few round trips.
const PROMPTLY: Duration = Duration::from_millis(1_100);

impl Cluster {
    async fn idle(simulation: &Simulation) -> Self {
        let cluster = Cluster::three_nodes(simulation).await;
        simulation.sleep(MINUTE).await;
        cluster
    }

    /// The mean number of requests that a node serves in the next minute.
    async fn requests_per_minute(&self, simulation: &Simulation) -> u64 {
        let replies = || self.nodes.iter().map(|node| node.pulled.replies.load(Ordering::Relaxed));
        let before: u64 = replies().sum();
        simulation.sleep(MINUTE).await;
        (replies().sum::<u64>() - before) / self.nodes.len() as u64
    }
}

#[test]
fn idle_nodes_send_few_requests_and_keep_local_reads_fresh() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::idle(&simulation).await;
        // For each of two peers: 12 status messages, 10 comparisons of all rows, 16 partitions of blocks, and gossip.
        let requests = cluster.requests_per_minute(&simulation).await;
        assert!(requests <= 2 * 40, "{requests}");
        let name = Target::of(Address::name("bucket"));
        let mode = Mode::Offline { max_stale_ms: 7_000 };
        for node in &cluster.nodes {
            let read = node.coordinator.read_local(&name, Fetch::Metadata, (mode, mode), Replicas::Nearest);
            assert!(read.await.is_some());
        }

        // A replica that is cut off must stop serving local reads once its data may be older than the limit.
        for other in 1..3 {
            cluster.world.network.cut(cluster.peer_id(0), cluster.peer_id(other));
        }
        simulation.sleep(8 * SECOND).await;
        let read = cluster.nodes[0].coordinator.read_local(&name, Fetch::Metadata, (mode, mode), Replicas::Nearest);
        assert!(read.await.is_none());
    });
}

#[test]
fn survey_transfers_the_sizes_of_partitions_only_if_data_is_missing() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::idle(&simulation).await;
        let survey = survey_redundancy(&cluster.nodes[0].coordinator).await;
        assert!(survey.lacks.is_empty() && survey.nodes.values().all(|report| report.held.is_empty()));
        cluster.nodes[2].process.crash();
        let missing = survey_redundancy(&cluster.nodes[0].coordinator).await.missing();
        assert!(missing.at_most.rows > 0 && missing.uncounted == 0, "{missing:?}");
    });
}

#[test]
fn first_commit_after_an_idle_period_is_reported_within_one_interval() {
    for seed in 0..5 {
        Simulation::run(seed, move |simulation| async move {
            let mut cluster = Cluster::idle(&simulation).await;
            simulation.sleep(SECOND * seed as u32).await;
            let copy = cluster.nodes[1].durable.rows.copy();
            cluster.put(0, "object", &Bytes::from_static(b"new")).await.unwrap();
            simulation.sleep(PROMPTLY).await;
            cluster.restart(1, copy);
            simulation.sleep(PROMPTLY).await;
            assert!(cluster.nodes[1].trust.refusal_message().is_some());
        });
    }
}

#[test]
fn idle_node_learns_within_one_interval_that_the_clocks_of_its_peers_were_set() {
    for seed in 0..5 {
        Simulation::run(seed, move |simulation| async move {
            let cluster = Cluster::idle(&simulation).await;
            simulation.sleep(SECOND * seed as u32).await;
            cluster.nodes[1..].iter().for_each(|node| node.process.jump_clock(-3_600_000_000));
            simulation.sleep(PROMPTLY).await;
            let trust = cluster.nodes[0].coordinator.replica.dates().trust;
            assert!(matches!(trust, Trust::Outvoted(_)), "{trust:?}");
        });
    }
}

#[test]
fn idle_node_learns_within_one_interval_that_a_peer_serves_reads() {
    for seed in 0..5 {
        Simulation::run(seed, move |simulation| async move {
            let cluster = Cluster::idle(&simulation).await;
            simulation.sleep(SECOND * seed as u32).await;
            assert!(!cluster.nodes[1].coordinator.throttle.is_busy());
            cluster.get(0, "missing").await.unwrap_err();
            simulation.sleep(PROMPTLY).await;
            assert!(cluster.nodes[1].coordinator.throttle.is_busy());
        });
    }
}

#[test]
fn collector_checks_a_live_version_once_and_again_only_after_its_deletion() {
    Simulation::run(3, |simulation| async move {
        let limits = Limits { gc_interval_ms: 20_000, gc_grace_ms: 0, upload_timeout_min_s: 60, ..Limits::default() };
        // With one replica, most blocks are on another node than their row.
        let cluster = Cluster::start_with_replicas(&simulation, 3, 3, 1, limits).await;
        let bodies: Vec<Bytes> = (0..60).map(|tag| distinct_body(tag, INLINE_MAX_BYTES + 1)).collect();
        for (number, body) in bodies.iter().enumerate() {
            cluster.put(0, &number.to_string(), body).await.unwrap();
        }
        simulation.sleep(MINUTE).await;
        let without_collector = cluster.requests_per_minute(&simulation).await;
        for node in &cluster.nodes {
            node.start_collector();
        }
        let requests = cluster.requests_per_minute(&simulation).await;
        assert!(requests > without_collector + 6, "{requests} and {without_collector}");
        cluster.put(0, "unrelated", &Bytes::new()).await.unwrap();
        let requests = cluster.requests_per_minute(&simulation).await;
        assert!(requests <= without_collector + 10, "{requests} and {without_collector}");

        for number in 0..10 {
            cluster.delete(0, &number.to_string()).await.unwrap();
        }
        simulation.sleep(MINUTE).await;
        for (number, body) in bodies.iter().enumerate() {
            let name = BlockName::of(body);
            let is_stored = cluster.nodes.iter().any(|node| node.durable.blocks.lose(name));
            assert_eq!(is_stored, number >= 10, "{number}");
        }
    });
}
