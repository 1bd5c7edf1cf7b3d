//! The bandwidth limit of a new node's *sync*, in which it copies the partitions of a new layout, with and without
//! client load.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::Limits;
use trellis_spec::layout::Partition;

use crate::cluster::{Cluster, INLINE_MAX_BYTES, Simulation};

/// The bandwidth limit under client load.
const BUSY_BYTES_PER_S: usize = 64 << 10;
/// Long enough for nodes to learn whether their peers serve clients.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// The timeout for a sync in these tests.
const SYNC_TIMEOUT: Duration = Duration::from_secs(200);

impl Cluster {
    /// Four nodes, of which the last has no role yet, with `objects` objects of this size.
    async fn with_objects(simulation: &Simulation, objects: usize, bytes: usize) -> Self {
        let limits = Limits { sync_busy_bytes_per_s: BUSY_BYTES_PER_S as u64, ..Limits::default() };
        let cluster = Self::start_with_limits(simulation, 4, 3, limits).await;
        cluster.put_objects(objects, bytes).await;
        cluster
    }

    async fn put_objects(&self, objects: usize, bytes: usize) {
        for number in 0..objects {
            let body = Bytes::from(vec![u8::try_from(number % 251).unwrap(); bytes]);
            self.put(0, &format!("{bytes} {number}"), &body).await.unwrap();
        }
    }

    /// Sends client requests forever.
    async fn send_client_requests(&self, simulation: &Simulation) {
        loop {
            self.put(0, "again and again", &Bytes::from_static(b"small")).await.unwrap();
            simulation.sleep(Duration::from_millis(200)).await;
        }
    }

    /// Replaces the third node with the fourth. Returns the times until the fourth has synced its rows, and all its
    /// data.
    async fn replace_third_node(&self, simulation: &Simulation) -> (Duration, Duration) {
        simulation.sleep(SETTLE_TIME).await;
        let started = simulation.now();
        self.elect_owners(0, &[1, 2, 4]).await;
        let await_sync = async |partitions: Vec<Partition>| {
            while !self.is_new_node_synced(&partitions) {
                assert!(simulation.now() - started < SYNC_TIMEOUT, "the sync timed out");
                simulation.sleep(Duration::from_millis(100)).await;
            }
            simulation.now() - started
        };
        let layouts = self.nodes[0].coordinator.layouts().now();
        let newest = layouts.peer.knowledge.newest().unwrap();
        let rows = await_sync(newest.row_partitions().collect()).await;
        (rows, await_sync(newest.partitions().collect()).await)
    }

    /// Whether the new node has announced that it is synced for these partitions.
    pub(crate) fn is_new_node_synced(&self, partitions: &[Partition]) -> bool {
        let layouts = self.nodes[0].coordinator.layouts().now();
        let new_node = self.nodes[3].member.id;
        let is_synced = |partition: &Partition| layouts.synced(*partition, new_node) == layouts.newest();
        partitions.iter().all(is_synced)
    }

    /// Like `replace_third_node`, under client load.
    async fn replace_while_serving(&self, simulation: &Simulation) -> (Duration, Duration) {
        tokio::select! {
            biased;
            elapsed = self.replace_third_node(simulation) => elapsed,
            () = self.send_client_requests(simulation) => panic!("the client never finishes"),
        }
    }
}

/// The minimum time to copy these objects under client load. No delay follows the last object.
fn min_duration(objects: usize, bytes: usize) -> Duration {
    Duration::from_secs(((objects - 1) * bytes / BUSY_BYTES_PER_S) as u64)
}

#[test]
fn sync_of_small_objects_is_rate_limited_only_under_client_load() {
    const OBJECTS: usize = 40;
    let min_duration = min_duration(OBJECTS, INLINE_MAX_BYTES);
    Simulation::run(41, |simulation| async move {
        let cluster = Cluster::with_objects(&simulation, OBJECTS, INLINE_MAX_BYTES).await;
        let (_, idle) = cluster.replace_third_node(&simulation).await;
        assert!(idle < min_duration / 2, "{idle:?}");
    });
    Simulation::run(41, |simulation| async move {
        let cluster = Cluster::with_objects(&simulation, OBJECTS, INLINE_MAX_BYTES).await;
        let (rows, _) = cluster.replace_while_serving(&simulation).await;
        assert!(rows >= min_duration && rows < 2 * min_duration, "{rows:?}");
    });
}

#[test]
fn rows_do_not_wait_for_blocks() {
    const ROWS: usize = 200;
    const BLOCKS: usize = 30;
    // With some seeds, the set of active layouts changes in the middle of a copy.
    for seed in 42..46 {
        Simulation::run(seed, |simulation| async move {
            let cluster = Cluster::with_objects(&simulation, ROWS, 2 << 10).await;
            cluster.put_objects(BLOCKS, INLINE_MAX_BYTES + 1).await;
            let (rows, all_data) = cluster.replace_while_serving(&simulation).await;
            let min_duration = min_duration(BLOCKS, INLINE_MAX_BYTES + 1);
            assert!(rows < min_duration / 2 && all_data > min_duration / 2, "{seed}: {rows:?} {all_data:?}");
        });
    }
}
