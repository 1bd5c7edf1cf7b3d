//! Downloads, repairs and syncs on slow links: they succeed, and each block crosses a link once.
//!
//! A *sync* is the copy of a partition to a node that a new layout assigns it to.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use futures_util::{StreamExt, TryStreamExt};
use trellis_cluster::{Job, Limits};
use trellis_link::PeerId;
use trellis_s3api::store::items::{ItemKey, ItemStore, ItemWrite};
use trellis_s3api::store::{ByteStream, GetObject, ObjectStore};
use trellis_storage::BlockName;

use super::{Cluster, INLINE_MAX_BYTES, Simulation};
use crate::fixtures::key;

pub(super) const MIB: usize = 1 << 20;
/// 2 Mbit/s.
pub(super) const SLOW_BYTES_PER_S: u64 = 250_000;
pub(super) const SECOND: Duration = Duration::from_secs(1);
/// The node without a role in the first layout.
const FOURTH: usize = 3;

/// A body whose blocks differ from each other, and from those of bodies with another tag.
pub(super) fn distinct_body(tag: u8, bytes: usize) -> Bytes {
    let mut body = vec![tag; bytes];
    for (number, block) in (0..).zip(body.chunks_mut(MIB)) {
        block[0] = number;
    }
    body.into()
}

/// The least time in which this many slow uplinks can send `bytes`.
pub(super) fn min_transfer_time(bytes: usize, uplinks: u32) -> Duration {
    Duration::from_millis(bytes as u64 * 1000 / SLOW_BYTES_PER_S) / uplinks
}

/// Counts the bytes that each of the first three nodes sends to one node.
struct SentTo<'a> {
    cluster: &'a Cluster,
    to: usize,
    before: [u64; 3],
}

impl<'a> SentTo<'a> {
    fn start(cluster: &'a Cluster, to: usize) -> Self {
        let before = [0; 3];
        let before = SentTo { cluster, to, before }.per_node();
        SentTo { cluster, to, before }
    }

    fn per_node(&self) -> [u64; 3] {
        let network = &self.cluster.world.network;
        let to = self.cluster.peer_id(self.to);
        [0, 1, 2].map(|from| network.sent_bytes(self.cluster.peer_id(from), to) - self.before[from])
    }

    /// Asserts that the node has received little more than `bytes`.
    #[track_caller]
    fn assert_sent_once(&self, bytes: usize) {
        let sent = self.per_node();
        assert!(sent.iter().sum::<u64>() < bytes as u64 * 115 / 100, "{sent:?} for {bytes}");
    }
}

impl Cluster {
    /// Like `start`, with the block size that uploads over slow links use.
    pub(super) async fn with_mib_blocks(simulation: &Simulation, nodes: u8, owners: usize) -> Self {
        let limits = Limits { block_bytes: MIB, ..Limits::default() };
        Cluster::start_with_limits(simulation, nodes, owners, limits).await
    }

    /// Three replicas with one object of this size, and a fourth node without a role.
    async fn with_large_object(simulation: &Simulation, bytes: usize) -> (Self, Bytes) {
        let cluster = Cluster::start(simulation, 4, 3).await;
        let body = distinct_body(1, bytes);
        cluster.put(0, "large", &body).await.unwrap();
        simulation.sleep(2 * SECOND).await;
        (cluster, body)
    }

    pub(super) fn peer_id(&self, node: usize) -> PeerId {
        PeerId(self.nodes[node].member.key)
    }

    /// Gives every node a slow uplink, and a round trip of 30 ms to the others.
    pub(super) fn slow_down_uplinks(&self) {
        for node_index in 0..self.nodes.len() {
            self.world.network.set_uplink(&[self.peer_id(node_index)], SLOW_BYTES_PER_S);
            for other in 0..node_index {
                let delay = Duration::from_millis(15);
                (self.world.network).set_distance(self.peer_id(node_index), self.peer_id(other), delay);
            }
        }
    }

    /// Drops all messages between a node and the fourth, which notices that only after the peer timeout.
    fn cut_from_fourth(&self, node: usize) {
        self.world.network.cut(self.peer_id(node), self.peer_id(FOURTH));
        self.world.network.cut(self.peer_id(FOURTH), self.peer_id(node));
    }

    async fn open_large_object(&self) -> ByteStream {
        let name = key("large");
        let reader = self.nodes[FOURTH].store.get_object(GetObject::current(&self.bucket, &name)).await.result.unwrap();
        let size = reader.info().size;
        reader.read(0..size)
    }

    /// Stores objects with the largest inline body, and returns their total size.
    pub(super) async fn put_inline_objects(&self, prefix: &str, count: u8) -> usize {
        for number in 0..count {
            let body = Bytes::from(vec![number; INLINE_MAX_BYTES]);
            self.put(0, &format!("{prefix}{number}"), &body).await.unwrap();
        }
        usize::from(count) * INLINE_MAX_BYTES
    }

    /// Replaces the third node with the fourth, and returns the time until the fourth is synced.
    async fn replace_third(&self, simulation: &Simulation, after_election: impl FnOnce()) -> Duration {
        self.elect_owners(1, &[1, 2, 4]).await;
        after_election();
        let started = simulation.now();
        let has_layout = || self.nodes[FOURTH].coordinator.layouts().now().newest().0 == 2;
        while !has_layout() || !self.is_synced(FOURTH) {
            assert!(simulation.now() - started < 300 * SECOND, "the sync timed out");
            simulation.sleep(SECOND / 10).await;
        }
        simulation.now() - started
    }
}

#[test]
fn download_uses_all_uplinks_and_fetches_each_block_once() {
    Simulation::run(1, |simulation| async move {
        let (cluster, body) = Cluster::with_large_object(&simulation, 12 * MIB).await;
        cluster.slow_down_uplinks();
        let sent = SentTo::start(&cluster, FOURTH);
        let started = simulation.now();
        assert!(cluster.get(FOURTH, "large").await.unwrap() == body);
        let elapsed = simulation.now() - started;
        assert!(elapsed < min_transfer_time(body.len(), 3) * 3 / 2, "{elapsed:?}");
        simulation.sleep(10 * SECOND).await;
        sent.assert_sent_once(body.len());
    });
}

#[test]
fn download_prefers_a_fast_replica_to_a_nearer_slow_one() {
    Simulation::run(2, |simulation| async move {
        let (cluster, body) = Cluster::with_large_object(&simulation, 12 * MIB).await;
        let network = &cluster.world.network;
        network.set_uplink(&[cluster.peer_id(0)], SLOW_BYTES_PER_S);
        for node in [1, 2] {
            network.set_distance(cluster.peer_id(node), cluster.peer_id(FOURTH), Duration::from_millis(10));
        }
        let sent = SentTo::start(&cluster, FOURTH);
        assert!(cluster.get(FOURTH, "large").await.unwrap() == body);
        assert!(sent.per_node()[0] < 2 * MIB as u64, "{:?}", sent.per_node());
    });
}

#[test]
fn concurrent_downloads_take_turns() {
    const DOWNLOADS: usize = 10;
    Simulation::run(3, |simulation| async move {
        let (cluster, body) = Cluster::with_large_object(&simulation, 6 * MIB).await;
        cluster.slow_down_uplinks();
        let sent = SentTo::start(&cluster, FOURTH);
        // The longest pause, which must stay below the read timeout of S3 clients.
        let download = async || {
            let mut last = simulation.now();
            let mut longest = Duration::ZERO;
            let mut chunks = cluster.open_large_object().await;
            while chunks.try_next().await.unwrap().is_some() {
                longest = longest.max(simulation.now() - last);
                last = simulation.now();
            }
            longest
        };
        let pauses = join_all((0..DOWNLOADS).map(|_| download())).await;
        assert!(pauses.iter().all(|pause| *pause < 35 * SECOND), "{pauses:?}");
        sent.assert_sent_once(DOWNLOADS * body.len());
    });
}

#[test]
fn clients_that_stop_reading_do_not_block_other_downloads() {
    Simulation::run(4, |simulation| async move {
        let (cluster, body) = Cluster::with_large_object(&simulation, 8 * MIB).await;
        cluster.slow_down_uplinks();
        let mut paused = Vec::new();
        for _ in 0..3 {
            let mut chunks = cluster.open_large_object().await;
            chunks.next().await.unwrap().unwrap();
            paused.push(chunks);
        }
        assert!(cluster.get(FOURTH, "large").await.unwrap() == body);
        for chunks in paused {
            chunks.try_collect::<Vec<_>>().await.unwrap();
        }
    });
}

#[test]
fn download_fails_over_from_a_silent_replica_after_the_hedge_delay() {
    for silent in 0..3 {
        Simulation::run(5, |simulation| async move {
            let (cluster, body) = Cluster::with_large_object(&simulation, MIB).await;
            let chunks = cluster.open_large_object().await;
            cluster.cut_from_fourth(silent);
            let started = simulation.now();
            assert!(chunks.try_collect::<Vec<_>>().await.unwrap().concat() == body);
            let elapsed = simulation.now() - started;
            assert!(elapsed < Duration::from_millis(80), "{elapsed:?}");
        });
    }
}

#[test]
fn slow_download_survives_the_loss_of_two_replicas_and_fails_soon_after_the_third() {
    for lost in [2, 3] {
        Simulation::run(6, |simulation| async move {
            let (cluster, body) = Cluster::with_large_object(&simulation, 8 * MIB).await;
            cluster.slow_down_uplinks();
            let started = simulation.now();
            let failure = async {
                simulation.sleep(3 * SECOND).await;
                (0..lost).for_each(|node| cluster.cut_from_fourth(node));
            };
            let (fetched, ()) = join(cluster.get(FOURTH, "large"), failure).await;
            let elapsed = simulation.now() - started;
            match fetched {
                Ok(fetched) => assert!(lost == 2 && fetched == body),
                Err(error) => assert!(lost == 3 && elapsed < 14 * SECOND, "{error} after {elapsed:?}"),
            }
        });
    }
}

#[test]
fn sync_uses_all_uplinks_and_fetches_each_block_and_inline_body_once() {
    Simulation::run(7, |simulation| async move {
        let (cluster, body) = Cluster::with_large_object(&simulation, 24 * MIB).await;
        // These blocks then have two references each.
        cluster.put(0, "again", &body.slice(..8 * MIB)).await.unwrap();
        let bytes = body.len() + cluster.put_inline_objects("", 64).await;
        simulation.sleep(2 * SECOND).await;
        cluster.slow_down_uplinks();
        let sent = SentTo::start(&cluster, FOURTH);
        let elapsed = cluster.replace_third(&simulation, || {}).await;
        assert!(elapsed < min_transfer_time(bytes, 3) * 3 / 2, "{elapsed:?}");
        sent.assert_sent_once(bytes);
        let reports = trellis_cluster::worker_reports(&cluster.nodes[FOURTH].coordinator);
        let migration = reports.iter().find(|report| report.worker == Job::Migration).unwrap();
        assert!(migration.last_error.is_none(), "{migration:?}");
    });
}

#[test]
fn new_node_fetches_from_its_own_zone_even_if_other_replicas_reply_first() {
    Simulation::run(8, |simulation| async move {
        let (mut cluster, body) = Cluster::with_large_object(&simulation, 8 * MIB).await;
        cluster.world.members[FOURTH].zone = cluster.world.members[2].zone.clone();
        let bytes = body.len() + cluster.put_inline_objects("", 32).await;
        simulation.sleep(2 * SECOND).await;
        (cluster.world.network).set_distance(cluster.peer_id(2), cluster.peer_id(FOURTH), Duration::from_millis(40));
        let sent = SentTo::start(&cluster, FOURTH);
        cluster.replace_third(&simulation, || {}).await;
        let [first, second, _] = sent.per_node();
        assert!(first + second < bytes as u64 / 50, "{first} {second}");
        sent.assert_sent_once(bytes);
    });
}

#[test]
fn sync_of_inline_bodies_does_not_wait_for_a_source_that_has_just_failed() {
    for silent in [0, 2] {
        Simulation::run(9, |simulation| async move {
            let cluster = Cluster::start(&simulation, 4, 3).await;
            cluster.put_inline_objects("", 32).await;
            simulation.sleep(2 * SECOND).await;
            for node in (0..3).filter(|node| *node != silent) {
                let delay = Duration::from_millis(5);
                (cluster.world.network).set_distance(cluster.peer_id(node), cluster.peer_id(FOURTH), delay);
            }
            let elapsed = cluster.replace_third(&simulation, || cluster.cut_from_fourth(silent)).await;
            assert!(elapsed < 5 * SECOND, "{elapsed:?}");
        });
    }
}

#[test]
fn sync_of_large_items_finishes_from_sources_that_share_an_uplink() {
    Simulation::run(10, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        let item = |number: u8| ItemWrite {
            key: ItemKey { partition: format!("p{number}"), sort: "k".to_owned() },
            token: None,
            value: Some(distinct_body(number, 500_000)),
        };
        for number in 0..24 {
            let store = &cluster.nodes[0].store;
            store.write_items(&cluster.bucket, vec![item(number)]).await.unwrap();
        }
        simulation.sleep(2 * SECOND).await;
        let site = [0, 1, 2].map(|node| cluster.peer_id(node));
        cluster.world.network.set_uplink(&site, SLOW_BYTES_PER_S);
        let sent = SentTo::start(&cluster, FOURTH);
        cluster.replace_third(&simulation, || {}).await;
        sent.assert_sent_once(24 * 500_000);
    });
}

#[test]
fn reads_of_inline_bodies_and_large_items_outlast_the_request_deadline() {
    Simulation::run(12, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        cluster.put_inline_objects("", 64).await;
        let item = ItemKey { partition: "p".to_owned(), sort: "k".to_owned() };
        for tag in 0..2 {
            let key = item.clone();
            let value = Some(distinct_body(tag, MIB));
            let write = ItemWrite { key, token: None, value };
            let store = &cluster.nodes[0].store;
            store.write_items(&cluster.bucket, vec![write]).await.unwrap();
        }
        simulation.sleep(2 * SECOND).await;
        cluster.slow_down_uplinks();
        let names: Vec<String> = (0..64).map(|number| format!("{number}")).collect();
        for body in join_all(names.iter().map(|name| cluster.get(FOURTH, name))).await {
            assert_eq!(body.unwrap().len(), INLINE_MAX_BYTES);
        }
        let read = cluster.nodes[FOURTH].store.read_item(&cluster.bucket, &item).await;
        assert_eq!(read.unwrap().unwrap().values.len(), 2);
    });
}

#[test]
fn repair_fetches_each_block_and_inline_body_once() {
    Simulation::run(11, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        simulation.sleep(2 * SECOND).await;
        cluster.nodes[2].process.crash();
        let body = distinct_body(1, 16 * MIB);
        cluster.put(0, "large", &body).await.unwrap();
        let bytes = body.len() + cluster.put_inline_objects("", 64).await;
        simulation.sleep(30 * SECOND).await;
        cluster.slow_down_uplinks();
        cluster.restart(2, cluster.nodes[2].durable.rows.clone());
        let sent = SentTo::start(&cluster, 2);
        simulation.sleep(min_transfer_time(bytes, 2) * 3 / 2 + 10 * SECOND).await;
        let blocks = &cluster.nodes[2].durable.blocks;
        assert!(body.chunks(4 * MIB).all(|block| blocks.has(BlockName::of(block))));
        assert!(sent.per_node().iter().sum::<u64>() > bytes as u64, "{:?}", sent.per_node());
        sent.assert_sent_once(bytes);
    });
}
