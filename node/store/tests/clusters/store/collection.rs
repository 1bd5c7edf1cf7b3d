//! Garbage collection reclaims all unreferenced [blocks](trellis_spec::block), and nothing else. Also defines the
//! [`Cluster`] fixture, whose helpers write through the first node and read through the second.
//!
//! The *manifest* of a large object lists its blocks or parts, and is stored in separate rows, its *pages*.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use futures_util::StreamExt;
use trellis_cluster::{Collector, Limits, Target};
use trellis_env::simulation::{SimulatedNode, Simulation};
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::body::Body as Incoming;
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::store::multipart::{Completion, NamedPart, PartInfo};
use trellis_s3api::store::scan::UploadId;
use trellis_s3api::store::versions::DeleteObject;
use trellis_s3api::store::{CompleteUpload, NewUpload, ObjectStore, Origin, PartTarget, PutObject};
use trellis_spec::layout::{Layout, Member, initial};
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, BlockName, Body, Manifest, Object, Row};
use trellis_storage::{MemoryBlockDisk, MemoryDisk};
use trellis_store::ClusterStore;
use trellis_store::common::index::BucketIndex;

use super::start;
use crate::fixtures::{disk_without_shares, get, key, member, open, origin};

const BLOCK_BYTES: usize = 64 << 10;
/// Longer than the upload timeout, the clock skew, the grace period and several collector rounds together.
pub(super) const COLLECTION_TIME: Duration = Duration::from_secs(120);

/// Small blocks and short timeouts, so that garbage is collected within minutes.
pub(crate) fn limits() -> Limits {
    Limits {
        inline_max_bytes: 1 << 10,
        block_bytes: BLOCK_BYTES,
        part_min_bytes: 1,
        upload_timeout_max_s: 30,
        upload_timeout_min_s: 10,
        clock_skew_max_ms: 1_000,
        completion_valid_ms: 5_000,
        gc_interval_ms: 1_000,
        gc_grace_ms: 5_000,
        gc_steps_per_s: 20,
        ..Limits::default()
    }
}

/// A simulated cluster with one bucket. Its nodes can crash and restart from their disks.
pub(super) struct Cluster {
    pub(super) simulation: Simulation,
    pub(super) network: SimulatedNetwork,
    limits: Limits,
    pub(super) layout: Layout,
    pub(super) members: Vec<Member>,
    pub(crate) nodes: Vec<SimulatedNode>,
    pub(super) rows: Vec<MemoryDisk>,
    pub(crate) blocks: Vec<MemoryBlockDisk>,
    pub(crate) stores: Vec<ClusterStore>,
    pub(crate) origin: Origin,
    pub(crate) bucket: BucketInfo,
}

impl Cluster {
    pub(crate) async fn start(simulation: Simulation) -> Self {
        Cluster::start_with(simulation, limits()).await
    }

    pub(super) async fn start_with(simulation: Simulation, limits: Limits) -> Self {
        Cluster::with_node_count(simulation, limits, 3).await
    }

    /// Up to six nodes, with three replicas.
    pub(super) async fn with_node_count(simulation: Simulation, limits: Limits, count: usize) -> Self {
        let network = SimulatedNetwork::new(&simulation, Faults::none());
        let members: Vec<Member> = (1..).take(count).map(member).collect();
        let layout = initial(members.clone(), 3, 16).unwrap();
        let names = ["one", "two", "three", "four", "five", "six"].into_iter().take(count);
        let nodes: Vec<SimulatedNode> = names.map(|name| simulation.node(name)).collect();
        let rows: Vec<MemoryDisk> = (0..count).map(|_| disk_without_shares()).collect();
        let blocks: Vec<MemoryBlockDisk> = (0..count).map(|_| MemoryBlockDisk::new()).collect();
        let origin = origin();
        let boot = |node: usize| {
            let disks = (&rows[node], &blocks[node]);
            boot(&network, &nodes[node], &limits, &layout, &members[node], disks)
        };
        let stores: Vec<ClusterStore> = (0..count).map(boot).collect();
        let name = BucketName::parse("bucket").unwrap();
        let bucket = stores[0].create_bucket(&origin, &name, None).await.unwrap();
        Cluster { simulation, network, limits, layout, members, nodes, rows, blocks, stores, origin, bucket }
    }

    /// Crashes a node, and starts it again from its disks.
    pub(super) fn restart(&mut self, node_index: usize) {
        self.nodes[node_index] = self.nodes[node_index].restart();
        self.rows[node_index].crash();
        let node = &self.nodes[node_index];
        let member = &self.members[node_index];
        let disks = (&self.rows[node_index], &self.blocks[node_index]);
        self.stores[node_index] = boot(&self.network, node, &self.limits, &self.layout, member, disks);
    }

    pub(crate) async fn put(&self, name: &str, bytes: &[u8]) -> Result<(), StoreError> {
        let body = Incoming::from_bytes(bytes.to_vec());
        self.stores[0].put_object(&self.origin, &self.bucket, &key(name), PutObject::default(), body).await.map(|_| ())
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), StoreError> {
        let condition = WriteCondition::none();
        self.stores[0]
            .delete_object(&self.origin, &self.bucket, &key(name), DeleteObject::current(condition))
            .await
            .map(drop)
    }

    pub(crate) async fn get(&self, name: &str) -> Result<Vec<u8>, StoreError> {
        get(&self.stores[1], &self.bucket, name).await
    }

    pub(crate) async fn start_upload(&self, name: &str) -> UploadId {
        self.stores[0].create_upload(&self.origin, &self.bucket, &key(name), NewUpload::default()).await.unwrap()
    }

    pub(crate) async fn upload_part(&self, name: &str, upload: &UploadId, number: u16, bytes: &[u8]) -> PartInfo {
        let target = PartTarget { key: key(name), upload: upload.clone(), number };
        let body = Incoming::from_bytes(bytes.to_vec());
        let request = self.stores[0].put_part(&self.origin, &self.bucket, &target, body);
        request.await.unwrap()
    }

    pub(crate) async fn complete(&self, name: &str, upload: &UploadId, parts: &[PartInfo]) {
        let to_named_part =
            |part: &PartInfo| NamedPart { number: part.number, etag: part.etag.clone(), checksum: None };
        let completion = Completion { parts: parts.iter().map(to_named_part).collect(), ..Completion::default() };
        let condition = WriteCondition::none();
        let request = CompleteUpload::new(upload, completion, condition);
        self.stores[0].complete_upload(&self.origin, &self.bucket, &key(name), request).await.unwrap();
    }

    /// The first page of an object's manifest.
    async fn first_manifest_page(&self, name: &str) -> Address {
        let object = self.live_row(BucketIndex::of(&self.bucket).object(&key(name)).address).await;
        match object {
            Some(Row::Object(Object { body: Body::Paged(pages), .. })) => Address::manifest(pages.manifest, 0),
            other => panic!("no manifest: {other:?}"),
        }
    }

    /// Reads a row from a quorum; `None` if it is missing or deleted.
    async fn live_row(&self, address: Address) -> Option<Row> {
        let target = Target::of(address);
        let read = self.stores[1].coordinator.read_row(&target, Fetch::Metadata).await;
        read.unwrap().into_live()
    }

    /// The hashes of the blocks on any of these nodes' disks.
    pub(crate) fn stored_blocks(&self, nodes: &[usize]) -> BTreeSet<BlockName> {
        nodes.iter().flat_map(|node| self.blocks[*node].names()).collect()
    }

    pub(crate) async fn sleep(&self, duration: Duration) {
        self.simulation.sleep(duration).await;
    }
}

/// Starts a node's store with the workers that collect blocks, abort idle uploads and apply lifecycle rules.
fn boot(
    network: &SimulatedNetwork,
    node: &SimulatedNode,
    limits: &Limits,
    layout: &Layout,
    member: &Member,
    disks: (&MemoryDisk, &MemoryBlockDisk),
) -> ClusterStore {
    let env = node.env();
    let store = start(network, node, limits, layout, member, disks);
    let collector = Collector::new(store.coordinator.clone());
    env.spawner.spawn("collector", Box::pin(collector.run(drop)));
    env.spawner.spawn("upload-expiry", Box::pin(store.clone().run_upload_expiry()));
    env.spawner.spawn("lifecycle", Box::pin(store.clone().run_lifecycle_worker()));
    store
}

/// A body of `blocks` distinct blocks, which also differ for each seed.
pub(crate) fn bytes(seed: u8, blocks: usize) -> Vec<u8> {
    let block = |number: usize| {
        let mut block = vec![seed; BLOCK_BYTES];
        block[..8].copy_from_slice(&number.to_le_bytes());
        block
    };
    (0..blocks).map(block).collect::<Vec<_>>().concat()
}

pub(crate) fn block_hashes(bytes: &[u8]) -> BTreeSet<BlockName> {
    bytes.chunks(BLOCK_BYTES).map(BlockName::of).collect()
}

#[test]
fn only_blocks_of_overwritten_or_deleted_objects_are_collected() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let old = bytes(1, 3);
        let new = bytes(2, 3);
        let deleted = bytes(3, 2);
        cluster.put("a", &old).await.unwrap();
        cluster.put("a", &new).await.unwrap();
        cluster.put("shared", &[&old[..BLOCK_BYTES], &new[..BLOCK_BYTES]].concat()).await.unwrap();
        cluster.put("b", &deleted).await.unwrap();
        cluster.delete("b").await.unwrap();
        assert!(cluster.stored_blocks(&[0, 1, 2]).is_superset(&block_hashes(&deleted)));
        cluster.sleep(COLLECTION_TIME).await;
        let mut expected = block_hashes(&new);
        expected.extend(block_hashes(&old[..BLOCK_BYTES]));
        assert_eq!(cluster.stored_blocks(&[0, 1, 2]), expected);
        assert_eq!(cluster.get("a").await.unwrap(), new);
        cluster.get("shared").await.unwrap();
    });
}

#[test]
fn blocks_are_not_collected_before_the_deadline_and_grace_period() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let old = bytes(1, 1);
        cluster.put("a", &old).await.unwrap();
        cluster.delete("a").await.unwrap();
        // The minimum delay: an upload timeout of 10 s plus 1 s for this size, 1 s of clock skew, and 5 s of grace.
        cluster.sleep(Duration::from_secs(14)).await;
        assert_eq!(cluster.stored_blocks(&[0]), block_hashes(&old));
    });
}

#[test]
fn node_that_missed_a_delete_collects_its_blocks_after_a_restart() {
    Simulation::run(3, |simulation| async move {
        let mut cluster = Cluster::start(simulation).await;
        let old = bytes(1, 3);
        let new = bytes(2, 1);
        cluster.put("a", &old).await.unwrap();
        cluster.put("b", &new).await.unwrap();
        cluster.sleep(Duration::from_secs(5)).await;
        cluster.nodes[2].crash();
        cluster.delete("a").await.unwrap();
        cluster.sleep(COLLECTION_TIME).await;
        assert_eq!(cluster.stored_blocks(&[0, 1]), block_hashes(&new));
        assert!(cluster.stored_blocks(&[2]).is_superset(&block_hashes(&old)));
        cluster.restart(2);
        // The node's stale row still refers to the object, and only the notices of its peers show the deletion.
        cluster.sleep(COLLECTION_TIME).await;
        assert_eq!(cluster.stored_blocks(&[2]), block_hashes(&new));
    });
}

#[test]
fn download_fails_if_its_blocks_are_collected_meanwhile() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let old = bytes(1, 40);
        cluster.put("a", &old).await.unwrap();
        let reader = open(&cluster.stores[1], &cluster.bucket, "a").await.unwrap();
        let mut stream = reader.read(0..old.len() as u64);
        let first = stream.next().await.unwrap().unwrap();
        assert_eq!(first[..], old[..first.len()]);
        cluster.delete("a").await.unwrap();
        cluster.sleep(COLLECTION_TIME).await;
        let mut received = first.len();
        let failure = loop {
            match stream.next().await {
                Some(Ok(chunk)) => received += chunk.len(),
                Some(Err(error)) => break Some(error),
                None => break None,
            }
        };
        assert!(failure.is_some() && received < old.len());
    });
}

#[test]
fn download_of_a_deleted_multipart_object_continues_during_the_grace_period() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let upload = cluster.start_upload("a").await;
        let mut parts = Vec::new();
        for number in 1..=20_u8 {
            let part = bytes(number, 1);
            parts.push(cluster.upload_part("a", &upload, number.into(), &part).await);
        }
        cluster.complete("a", &upload, &parts).await;
        cluster.sleep(COLLECTION_TIME).await;
        let reader = open(&cluster.stores[1], &cluster.bucket, "a").await.unwrap();
        let size = reader.info().size;
        let mut stream = reader.read(0..size);
        let mut received = stream.next().await.unwrap().unwrap().len();
        cluster.delete("a").await.unwrap();
        // Several rounds of the collector, but less than the grace period.
        cluster.sleep(Duration::from_secs(4)).await;
        while let Some(chunk) = stream.next().await {
            received += chunk.unwrap().len();
        }
        assert_eq!(received as u64, size);
    });
}

#[test]
fn manifest_pages_are_collected_with_their_object() {
    const MANY_BLOCKS: usize = 70;
    Simulation::run(7, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        cluster.put("plain", &bytes(1, MANY_BLOCKS)).await.unwrap();
        cluster.put("stays", &bytes(2, MANY_BLOCKS)).await.unwrap();
        let upload = cluster.start_upload("in parts").await;
        let part = cluster.upload_part("in parts", &upload, 1, &bytes(3, MANY_BLOCKS)).await;
        cluster.complete("in parts", &upload, &[part]).await;
        let parts_page = cluster.first_manifest_page("in parts").await;
        let Some(Row::Page(page)) = cluster.live_row(parts_page.clone()).await else {
            panic!("no page");
        };
        let Manifest::Parts(parts) = page.listed else {
            panic!("no parts");
        };
        let Some(Row::Part(part)) = cluster.live_row(parts[0].part.clone()).await else {
            panic!("no part");
        };
        let Body::Paged(part_pages) = part.body else {
            panic!("the part has no manifest");
        };
        let pages = [cluster.first_manifest_page("plain").await, parts_page, Address::manifest(part_pages.manifest, 0)];
        let surviving_page = cluster.first_manifest_page("stays").await;
        cluster.sleep(COLLECTION_TIME).await;
        for page in &pages {
            assert!(cluster.live_row(page.clone()).await.is_some(), "{page:?} is needed");
        }
        for name in ["plain", "in parts"] {
            cluster.delete(name).await.unwrap();
        }
        cluster.sleep(COLLECTION_TIME).await;
        for page in pages {
            assert_eq!(cluster.live_row(page).await, None);
        }
        assert!(cluster.live_row(surviving_page).await.is_some());
        assert_eq!(cluster.get("stays").await.unwrap(), bytes(2, MANY_BLOCKS));
    });
}

#[test]
fn block_that_is_uploaded_again_during_collection_is_kept() {
    for seed in 0..8 {
        Simulation::run(seed, |simulation| async move {
            let cluster = Cluster::start(simulation.clone()).await;
            let content = bytes(1, 2);
            for round in 0..12 {
                let name = format!("a{round}");
                cluster.put(&name, &content).await.unwrap();
                cluster.delete(&name).await.unwrap();
                cluster.sleep(simulation.draw_duration(Duration::from_secs(20))).await;
            }
            cluster.put("last", &content).await.unwrap();
            cluster.sleep(COLLECTION_TIME).await;
            assert_eq!(cluster.get("last").await.unwrap(), content, "seed {seed}");
            cluster.delete("last").await.unwrap();
            cluster.sleep(COLLECTION_TIME).await;
            assert_eq!(cluster.stored_blocks(&[0, 1, 2]), BTreeSet::new(), "seed {seed}");
        });
    }
}

#[test]
fn parts_are_kept_until_their_upload_is_aborted_or_their_object_is_replaced() {
    Simulation::run(6, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let first_part = bytes(1, 80);
        let second_part = bytes(2, 2);
        let aborted_part = bytes(3, 2);
        let upload = cluster.start_upload("a").await;
        let parts = [
            cluster.upload_part("a", &upload, 1, &first_part).await,
            cluster.upload_part("a", &upload, 2, &second_part).await,
        ];
        let aborted = cluster.start_upload("a").await;
        cluster.upload_part("a", &aborted, 1, &aborted_part).await;
        cluster.sleep(COLLECTION_TIME).await;
        assert_eq!(cluster.stored_blocks(&[0]).len(), 84, "open uploads keep their parts");
        cluster.complete("a", &upload, &parts).await;
        let origin = &cluster.origin;
        let bucket = &cluster.bucket;
        let abort = cluster.stores[0].abort_upload(origin, bucket, &key("a"), &aborted).await;
        abort.unwrap();
        cluster.sleep(COLLECTION_TIME).await;
        let entire_body = [first_part, second_part].concat();
        assert_eq!(cluster.stored_blocks(&[0, 1, 2]), block_hashes(&entire_body));
        assert_eq!(cluster.get("a").await.unwrap(), entire_body);
        cluster.put("a", b"small").await.unwrap();
        cluster.sleep(COLLECTION_TIME).await;
        assert_eq!(cluster.stored_blocks(&[0, 1, 2]), BTreeSet::new());
    });
}

#[test]
fn crash_during_collection_neither_loses_nor_leaks_blocks() {
    crash_during_collection(0..4);
}

fn crash_during_collection(seeds: Range<u64>) {
    for seed in seeds {
        Simulation::run(seed, |simulation| async move {
            let mut cluster = Cluster::start(simulation.clone()).await;
            let old = bytes(1, 3);
            let new = bytes(2, 2);
            cluster.put("a", &old).await.unwrap();
            cluster.put("b", &new).await.unwrap();
            cluster.put("a", &new).await.unwrap();
            cluster.sleep(Duration::from_secs(9)).await;
            for _ in 0..4 {
                cluster.nodes[2].crash_after_polls(1 + simulation.draw(400));
                cluster.sleep(simulation.draw_duration(Duration::from_secs(8))).await;
                cluster.restart(2);
            }
            cluster.sleep(COLLECTION_TIME * 4).await;
            assert_eq!(cluster.stored_blocks(&[0, 1, 2]), block_hashes(&new), "seed {seed}");
            assert_eq!(cluster.get("a").await.unwrap(), new, "seed {seed}");
            assert_eq!(cluster.get("b").await.unwrap(), new, "seed {seed}");
        });
    }
}

mod extended {
    use super::*;

    #[test]
    #[ignore = "extended"]
    fn garbage_does_not_accumulate_when_it_outpaces_the_configured_rate() {
        const PER_S: u32 = 20;
        /// The tolerated backlog in seconds of garbage, which includes the delay before any block may be collected.
        const SECONDS: u32 = 100;
        Simulation::run(8, |simulation| async move {
            let cluster = Cluster::start(simulation).await;
            for number in 0..4 * SECONDS * PER_S {
                let mut body = vec![1; 2 << 10];
                body[..4].copy_from_slice(&number.to_le_bytes());
                cluster.put("again and again", &body).await.unwrap();
                cluster.sleep(Duration::from_secs(1) / PER_S).await;
            }
            let stored = cluster.stored_blocks(&[0]).len();
            assert!(stored < (SECONDS * PER_S) as usize, "{stored} blocks");
        });
    }

    #[test]
    #[ignore = "extended"]
    fn crash_during_collection_neither_loses_nor_leaks_blocks() {
        crash_during_collection(4..24);
    }
}
