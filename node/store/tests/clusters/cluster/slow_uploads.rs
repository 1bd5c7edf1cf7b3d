//! Uploads on slow links: they succeed, and each block crosses the uploader's link once.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use trellis_spec::block::Data;
use trellis_storage::BlockName;

use super::slow_fetches::{MIB, SECOND, SLOW_BYTES_PER_S, distinct_body, min_transfer_time};
use super::{Cluster, INLINE_MAX_BYTES, Simulation};

/// Long enough for the blocks to reach the replicas that the upload did not wait for.
const DRAIN_TIME: Duration = Duration::from_secs(20);

impl Cluster {
    /// Three replicas on slow links, whose first repair round has ended. Further nodes are gateways.
    async fn on_slow_links(simulation: &Simulation, nodes: u8) -> Self {
        let cluster = Cluster::start(simulation, nodes, 3).await;
        simulation.sleep(5 * SECOND).await;
        cluster.slow_down_uplinks();
        cluster
    }

    /// The bytes that a node has sent so far.
    pub(super) fn total_sent(&self, node: usize) -> usize {
        let sent = |to| self.world.network.sent_bytes(self.peer_id(node), self.peer_id(to));
        (0..self.nodes.len()).map(sent).sum::<u64>() as usize
    }

    async fn assert_three_replicas(&self, body: &Bytes) {
        for (node_index, node) in self.nodes[..3].iter().enumerate() {
            for block in body.chunks(MIB) {
                let data = node.coordinator.replica.block_store().data(BlockName::of(block)).await;
                assert_eq!(data, Data::Verified, "node {node_index}");
            }
        }
    }

    fn cut_both_ways(&self, first: usize, second: usize) {
        self.world.network.cut(self.peer_id(first), self.peer_id(second));
        self.world.network.cut(self.peer_id(second), self.peer_id(first));
    }

    /// Stores a body, and returns how long that took.
    async fn timed_put(&self, simulation: &Simulation, node: usize, name: &str, body: &Bytes) -> Duration {
        let started = simulation.now();
        self.put(node, name, body).await.unwrap();
        simulation.now() - started
    }
}

#[test]
fn replica_and_gateway_send_one_copy_and_use_most_of_their_uplink() {
    for uploader in [0, 3] {
        Simulation::run(1, |simulation| async move {
            let cluster = Cluster::on_slow_links(&simulation, 4).await;
            let body = distinct_body(1, 16 * MIB);
            let elapsed = cluster.timed_put(&simulation, uploader, "large", &body).await;
            assert!(elapsed < min_transfer_time(body.len(), 1) * 4 / 3, "{elapsed:?} at {uploader}");
            simulation.sleep(DRAIN_TIME).await;
            cluster.assert_three_replicas(&body).await;
            let sent = cluster.total_sent(uploader);
            assert!(sent < body.len() * 115 / 100, "{sent} from {uploader}");
        });
    }
}

#[test]
fn parallel_uploads_succeed_and_small_ones_overtake_them() {
    Simulation::run(2, |simulation| async move {
        let cluster = &Cluster::on_slow_links(&simulation, 3).await;
        let upload = |tag: u8| async move { cluster.put(0, &tag.to_string(), &distinct_body(tag, 3 * MIB)).await };
        let small = async {
            simulation.sleep(20 * SECOND).await;
            let body = distinct_body(99, 80 << 10);
            cluster.timed_put(&simulation, 0, "small", &body).await
        };
        let (results, elapsed) = join(join_all((1..=10).map(upload)), small).await;
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        assert!(elapsed < 3 * SECOND, "{elapsed:?}");
    });
}

#[test]
fn inline_objects_that_queue_beyond_the_request_deadline_succeed() {
    Simulation::run(3, |simulation| async move {
        let cluster = &Cluster::on_slow_links(&simulation, 3).await;
        let upload = |tag: u8| async move {
            let body = distinct_body(tag, INLINE_MAX_BYTES);
            cluster.put(0, &tag.to_string(), &body).await
        };
        let results = join_all((0..40).map(upload)).await;
        assert!(results.iter().all(Result::is_ok), "{results:?}");
    });
}

#[test]
fn abandoned_upload_stops_using_the_link() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::on_slow_links(&simulation, 3).await;
        let body = distinct_body(1, 8 * MIB);
        let env = cluster.nodes[0].process.env();
        env.timeout(3 * SECOND, cluster.put(0, "large", &body)).await.unwrap_err();
        let before = cluster.total_sent(0);
        simulation.sleep(5 * SECOND).await;
        let sent = cluster.total_sent(0) - before;
        assert!(sent < SLOW_BYTES_PER_S as usize, "{sent}");
    });
}

#[test]
fn upload_continues_when_a_source_falls_silent_and_fails_promptly_without_a_majority() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::on_slow_links(&simulation, 3).await;
        let body = distinct_body(1, 8 * MIB);
        let cut_later = |peer| {
            let cluster = &cluster;
            let simulation = &simulation;
            async move {
                simulation.sleep(2 * SECOND).await;
                cluster.cut_both_ways(0, peer);
            }
        };
        let (elapsed, ()) = join(cluster.timed_put(&simulation, 0, "large", &body), cut_later(1)).await;
        assert!(elapsed < min_transfer_time(body.len(), 1) + 5 * SECOND, "{elapsed:?}");

        let started = simulation.now();
        let body = distinct_body(2, 8 * MIB);
        let (result, ()) = join(cluster.put(0, "other", &body), cut_later(2)).await;
        let elapsed = simulation.now() - started;
        assert!(result.is_err() && elapsed < 16 * SECOND, "{result:?} after {elapsed:?}");
    });
}

#[test]
fn replicas_that_cannot_reach_each_other_get_their_copies_from_the_uploader() {
    Simulation::run(6, |simulation| async move {
        let cluster = Cluster::on_slow_links(&simulation, 3).await;
        let body = distinct_body(1, 4 * MIB);
        cluster.cut_both_ways(1, 2);
        cluster.put(0, "large", &body).await.unwrap();
        simulation.sleep(DRAIN_TIME).await;
        cluster.assert_three_replicas(&body).await;
    });
}

#[test]
fn replica_that_the_uploader_cannot_reach_is_notified_by_another_one() {
    Simulation::run(8, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let body = distinct_body(1, MIB);
        cluster.cut_both_ways(0, 2);
        // The test ends before the next scheduled repair.
        simulation.sleep(20 * SECOND).await;
        cluster.put(0, "missed", &body).await.unwrap();
        simulation.sleep(15 * SECOND).await;
        cluster.assert_three_replicas(&body).await;
    });
}

#[test]
fn repeated_upload_is_sent_again_unless_deduplication_is_enabled() {
    Simulation::run(9, |simulation| async move {
        let cluster = Cluster::on_slow_links(&simulation, 3).await;
        let body = distinct_body(1, 3 * MIB);
        for (deduplicates, is_sent) in [(true, true), (true, false), (false, true)] {
            cluster.nodes[0].coordinator.uplink.set_deduplicates(deduplicates);
            let before = cluster.total_sent(0);
            cluster.put(0, "large", &body).await.unwrap();
            simulation.sleep(DRAIN_TIME).await;
            let sent = cluster.total_sent(0) - before;
            assert!(if is_sent { sent > body.len() } else { sent < MIB / 2 }, "{sent}");
        }
        assert_eq!(cluster.get(1, "large").await.unwrap(), body);
    });
}
