//! Background work on full hard disks, which need a seek for every lookup. This file has the fixture.

mod interruptions;
mod jobs;
mod memory;

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use trellis_cluster::{Limits, compare_now, worker_reports};
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::store::{ObjectStore, PutObject};
use trellis_spec::layout::{Member, initial};
use trellis_storage::ColdCache;

use super::repairs::is_in_sync;
use super::slow_fetches::SECOND;
use super::{Cluster, DurableState, Simulation, World, start_node};
use crate::fixtures::{key, large_disk, member, origin};

/// The time of a lookup on a full disk.
const SEEK: Duration = Duration::from_millis(10);
/// The simulated time within which every job must finish.
const JOB_TIMEOUT: Duration = Duration::from_secs(2 * 3600);
/// The node that fails, and the one that replaces it.
const FAILED: usize = 2;
const NEW: usize = 3;
/// The numbers of the owners after the replacement, from 1.
const NEW_OWNERS: [u16; 3] = [1, 2, 4];
const INLINE_MAX_BYTES: usize = 32;

fn block_body(number: usize) -> Bytes {
    format!("{number:0100}").into()
}

/// Three owners and a spare node.
struct SlowCluster {
    simulation: Simulation,
    cluster: Cluster,
    /// The buckets of the inline objects. The bucket of `cluster` has the objects with a block.
    buckets: Vec<BucketInfo>,
    seek: Cell<Duration>,
}

impl SlowCluster {
    /// Starts an empty cluster whose disks are still fast.
    async fn start(simulation: &Simulation, partitions: u32) -> Self {
        let members: Vec<Member> = (1..=4).map(member).collect();
        let world = World {
            network: SimulatedNetwork::new(simulation, Faults::none()),
            layout: initial(members[..3].to_vec(), 3, partitions).unwrap(),
            members,
            limits: Limits { inline_max_bytes: INLINE_MAX_BYTES, upload_timeout_max_s: 30, ..Limits::default() },
            starts_all_workers: false,
        };
        let start = |member| {
            let durable = DurableState { rows: large_disk(), ..DurableState::default() };
            start_node(&world, simulation.node("site"), member, durable)
        };
        let nodes: Vec<_> = world.members.iter().map(start).collect();
        let mut buckets = Vec::new();
        for number in 0..=partitions {
            let name = BucketName::parse(&format!("bucket{number}")).unwrap();
            buckets.push(nodes[0].store.create_bucket(&origin(), &name, None).await.unwrap());
        }
        let bucket = buckets.remove(0);
        SlowCluster {
            simulation: simulation.clone(),
            cluster: Cluster { world, nodes, bucket },
            buckets,
            seek: Cell::default(),
        }
    }

    async fn put_blocks(&self, numbers: Range<usize>) {
        let put = |number: usize| async move {
            let name = number.to_string();
            let body = block_body(number);
            self.cluster.put(0, &name, &body).await.unwrap();
        };
        stream::iter(numbers).for_each_concurrent(64, put).await;
    }

    async fn put_inline(&self, numbers: Range<usize>) {
        let put = |number: usize| async move {
            let origin = origin();
            let key = key(&number.to_string());
            let body = Body::from_bytes(vec![7; 20]);
            let store = &self.cluster.nodes[0].store;
            let bucket = &self.buckets[number % self.buckets.len()];
            let put = store.put_object(&origin, bucket, &key, PutObject::default(), body);
            put.await.unwrap();
        };
        stream::iter(numbers).for_each_concurrent(64, put).await;
    }

    /// Makes every access to a block, and every read of the row store's files, take this long.
    fn set_seek(&self, seek: Duration) {
        self.seek.set(seek);
        for node in &self.cluster.nodes {
            node.durable.blocks.set_seek_time(seek);
            node.durable.rows.set_cold_cache((!seek.is_zero()).then_some(ColdCache {
                miss_percent: 100,
                seek,
                seed: 1,
                is_strict: false,
            }));
        }
    }

    async fn replace_failed_node(&self) {
        self.cluster.nodes[FAILED].process.crash();
        self.cluster.elect_owners(0, &NEW_OWNERS).await;
    }

    fn restart(&mut self, node: usize) {
        self.cluster.restart(node, self.cluster.nodes[node].durable.rows.clone());
    }

    fn lose_all_blocks(&self, node: usize) {
        let node = &self.cluster.nodes[node];
        for name in node.durable.blocks.names() {
            node.durable.blocks.lose(name);
        }
        compare_now(&node.coordinator.replica);
    }

    fn files(&self, node: usize) -> usize {
        self.cluster.nodes[node].durable.blocks.names().len()
    }

    fn is_in_sync(&self, node: usize) -> bool {
        is_in_sync(&self.cluster.replica_report(node))
    }

    async fn wait_until(&self, what: &str, is_done: impl AsyncFn() -> bool) {
        let deadline = self.simulation.now() + JOB_TIMEOUT;
        while !is_done().await {
            let workers = || Vec::from_iter(self.cluster.nodes.iter().map(|node| worker_reports(&node.coordinator)));
            assert!(self.simulation.now() < deadline, "{what} has not finished: {:?}", workers());
            self.simulation.sleep(SECOND / 2).await;
        }
    }
}
