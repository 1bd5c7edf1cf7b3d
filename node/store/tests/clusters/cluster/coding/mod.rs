//! Erasure coding and witnesses. This file has the fixture.

mod conversion;
mod failures;
mod paused_disk;
mod retries;
mod witness;

use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use trellis_cluster::{ConversionReport, ElectionResult, Limits, elect, force};
use trellis_spec::layout::{Epoch, Forced, Layout, LayoutRequirements, barred, successor};
use trellis_spec::share::{Code, Share};
use trellis_storage::{BlockName, fragment};

use super::slow_fetches::SECOND;
use super::{Cluster, Simulation};
use crate::fixtures::open;

const BLOCK_BYTES: usize = 128 << 10;

/// Three blocks, of which the last needs padding with every code.
fn content(seed: u8) -> Bytes {
    let hashes = (0..=u8::MAX).flat_map(|index| BlockName::of(&[seed, index]).0);
    let pattern: Vec<u8> = hashes.take(8191).collect();
    Bytes::from(pattern.repeat(41)).slice(..2 * BLOCK_BYTES + 70_003)
}

fn limits() -> Limits {
    Limits {
        block_bytes: BLOCK_BYTES,
        part_min_bytes: 1,
        upload_timeout_max_s: 30,
        gc_interval_ms: 1_000,
        gc_grace_ms: 1_000,
        ..Limits::default()
    }
}

impl Cluster {
    /// A cluster with this code and some gateways, whose bucket keeps copies.
    async fn with_code(simulation: &Simulation, code: Code, gateways: u8, limits: Limits) -> Self {
        let width = usize::from(code.width());
        let cluster = Cluster::start_with_limits(simulation, code.width() + gateways, width, limits).await;
        cluster.change_code(simulation, &Vec::from_iter(0..width), Some(code)).await;
        cluster
    }

    /// A cluster whose coded bucket has a converted `object`.
    async fn with_coded_object(simulation: &Simulation, code: Code, gateways: u8) -> (Self, Bytes) {
        let cluster = Cluster::with_code(simulation, code, gateways, limits()).await;
        let body = content(1);
        cluster.set_coded(true).await;
        cluster.put(0, "object", &body).await.unwrap();
        cluster.await_files(simulation, &body, true).await;
        (cluster, body)
    }

    fn running(&self) -> usize {
        self.nodes.iter().position(|node| node.process.is_up()).unwrap()
    }

    async fn set_coded(&self, is_coded: bool) {
        self.nodes[self.running()].store.buckets.set_coded("bucket", is_coded).await.unwrap();
    }

    /// The next layout, in which each of `owners` has every partition.
    pub(super) fn layout_on(&self, owners: &[usize], change: impl FnOnce(&mut LayoutRequirements)) -> Layout {
        let knowledge = self.nodes[self.running()].coordinator.layouts().knowledge();
        let newest = knowledge.newest().unwrap();
        let mut requirements = LayoutRequirements {
            members: owners.iter().map(|node| self.nodes[*node].member.clone()).collect(),
            replication_factor: owners.len() as u8,
            ..newest.requirements()
        };
        change(&mut requirements);
        successor(newest, requirements, barred(&knowledge, |partition| knowledge.view(partition).lo)).unwrap()
    }

    async fn elect_and_await(&self, simulation: &Simulation, layout: Layout) {
        self.decide_layout(layout).await;
        self.await_transition(simulation, self.running()).await;
    }

    pub(super) async fn decide_layout(&self, layout: Layout) {
        let coordinator = &self.nodes[self.running()].coordinator;
        let known = (0..self.nodes.len()).map(|node| (self.nodes[node].member.id, self.peer_id(node)));
        self.nodes.iter().for_each(|node| node.coordinator.calls.set_known_nodes(known.clone()));
        let result = match layout.forced {
            Some(_) => force(coordinator, &layout).await,
            None => elect(coordinator, layout).await,
        };
        assert_eq!(result.unwrap(), ElectionResult::Won);
    }

    async fn change_code(&self, simulation: &Simulation, owners: &[usize], code: Option<Code>) {
        let layout = self.layout_on(owners, |requirements| requirements.set_code(code));
        self.elect_and_await(simulation, layout).await;
    }

    /// Forces a layout that declares all stopped nodes lost.
    async fn force_code(&self, simulation: &Simulation, owners: &[usize], code: Code) {
        let mut layout = self.layout_on(owners, |requirements| requirements.set_code(Some(code)));
        let lost = self.nodes.iter().filter(|node| !node.process.is_up()).map(|node| node.member.id);
        let knowledge = self.nodes[self.running()].coordinator.layouts().knowledge();
        layout.forced = Some(Forced::assess(&knowledge, Epoch(1), lost.collect()));
        self.elect_and_await(simulation, layout).await;
    }

    fn conversion(&self, node: usize) -> ConversionReport {
        self.nodes[node].coordinator.replica.conversion_report()
    }

    /// Waits until every running owner has exactly the files that it needs for `body`, and reports no further work.
    async fn await_files(&self, simulation: &Simulation, body: &Bytes, is_coded: bool) {
        let knowledge = self.nodes[self.running()].coordinator.layouts().knowledge();
        let layout = knowledge.newest().unwrap();
        let started = simulation.now();
        let blocks: Vec<BlockName> = body.chunks(self.world.limits.block_bytes).map(BlockName::of).collect();
        for (index, node) in self.nodes.iter().enumerate() {
            if !node.process.is_up() || layout.member(node.member.id).is_none() {
                continue;
            }
            let file = |block: &BlockName| match layout
                .share(node.member.id, layout.block_partition_of(&block.0))?
                .needed(is_coded)
            {
                Share::Copy => Some(*block),
                Share::Fragment(piece) => Some(fragment::name_of(*block, piece)),
                Share::Nothing => None,
            };
            let mut expected: Vec<BlockName> = blocks.iter().filter_map(file).collect();
            expected.sort();
            loop {
                let files = node.durable.blocks.names();
                let report = self.conversion(index);
                if files == expected && (report.waiting_blocks, report.paused) == (0, None) {
                    break;
                }
                assert!(
                    simulation.now() - started < 200 * SECOND,
                    "node {index}: {report:?}, {files:?} instead of {expected:?}"
                );
                simulation.sleep(SECOND / 4).await;
            }
        }
    }

    /// Reads an object at every running node: in full, and in ranges within and across fragments and blocks.
    async fn assert_readable_everywhere(&self, simulation: &Simulation, name: &str, body: &Bytes) {
        for node in self.nodes.iter().filter(|node| node.process.is_up()) {
            for range in [0..body.len(), 5..6, 30_000..100_000, 100_000..140_000, body.len() - 9..body.len()] {
                let started = simulation.now();
                let reader = open(&node.store, &self.bucket, name).await.unwrap();
                let chunks: Vec<Bytes> = reader.read(range.start as u64..range.end as u64).try_collect().await.unwrap();
                assert!(chunks.concat() == body[range.clone()], "{range:?}");
                assert!(simulation.now() - started < 3 * SECOND, "the read waited for a timeout");
            }
        }
    }
}

#[test]
fn download_fetches_the_small_blocks_of_a_slow_link_concurrently() {
    const GATEWAY: usize = 3;
    const ROUND_TRIP: Duration = Duration::from_millis(100);
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::with_code(&simulation, Code::ALL[0], 1, Limits::default()).await;
        for node in 0..GATEWAY {
            (cluster.world.network).set_distance(cluster.peer_id(node), cluster.peer_id(GATEWAY), ROUND_TRIP / 2);
        }
        let body = Bytes::from_iter((0..4_u8).flat_map(|block| vec![block; 1 << 20]));
        cluster.put(GATEWAY, "small", &Bytes::new()).await.unwrap();
        cluster.put(GATEWAY, "object", &body).await.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        let started = simulation.now();
        assert!(cluster.get(GATEWAY, "object").await.unwrap() == body);
        let round_trips = (simulation.now() - started).div_duration_f32(ROUND_TRIP);
        assert!(round_trips < 4.0, "{round_trips} round trips");
    });
}
