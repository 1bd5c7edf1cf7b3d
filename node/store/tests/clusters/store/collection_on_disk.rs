//! Garbage collection on real files, on a single node that is killed partway through.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tempfile::TempDir;
use trellis_cluster::{CollectionCounts, Collector, Coordinator, Limits, Replica};
use trellis_env::{Boxed, Clock, Env};
use trellis_link::{Lane, LinkError, Message, Network, PeerId};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::store::versions::DeleteObject;
use trellis_s3api::store::{ObjectStore, Origin, PutObject, read_as_body};
use trellis_spec::layout::{Knowledge, initial};
use trellis_spec::peer::Peer;
use trellis_storage::{BlockFiles, BlockSetup, DataDirectory, DiskRows, RowsConfig};
use trellis_store::{ClusterStore, SecretWrapping};

use crate::fixtures::{key, member, open, origin};

const BLOCK_BYTES: usize = 64 << 10;
const HOUR_US: u64 = 3_600_000_000;

/// The system clock, advanced by an offset that the test controls.
struct ShiftedClock {
    inner: Arc<dyn Clock>,
    ahead_us: Arc<AtomicU64>,
}

impl Clock for ShiftedClock {
    fn wall_us(&self) -> u64 {
        self.inner.wall_us() + self.ahead_us.load(Ordering::Relaxed)
    }

    fn monotonic(&self) -> Duration {
        self.inner.monotonic()
    }

    fn sleep(&self, duration: Duration) -> Boxed<'static, ()> {
        self.inner.sleep(duration)
    }
}

/// A network without peers.
struct NoPeers;

impl Network for NoPeers {
    fn call(&self, _: PeerId, _: Lane, _: Message) -> Boxed<'static, Result<Message, LinkError>> {
        Box::pin(std::future::ready(Err(LinkError::NotConnected)))
    }

    fn round_trip(&self, _: PeerId) -> Option<Duration> {
        None
    }
}

/// One run of a node on a data directory.
pub(super) struct NodeRun {
    pub(super) store: ClusterStore,
    collector: Collector,
}

fn start_node(dir: &Path, ahead_us: &Arc<AtomicU64>) -> NodeRun {
    start_node_with(dir, ahead_us, BLOCK_BYTES)
}

/// Starts a node on the directory. The previous run must have been dropped.
pub(super) fn start_node_with(dir: &Path, ahead_us: &Arc<AtomicU64>, block_bytes: usize) -> NodeRun {
    let real = Env::real();
    let clock = Arc::new(ShiftedClock { inner: real.clock.clone(), ahead_us: ahead_us.clone() });
    let env = Env { clock, ..real };
    let data = DataDirectory::open(dir).unwrap();
    let (rows, _) = DiskRows::open(&data, RowsConfig::default(), env.random.clone()).unwrap();
    let blocks = Arc::new(BlockFiles::open(&data, &BlockSetup::default(), env.random.as_ref()).unwrap());
    let member = member(1);
    let peer = Peer { me: member.id, knowledge: Knowledge::of(initial(vec![member], 1, 4).unwrap()) };
    let limits = Limits { inline_max_bytes: 1 << 10, block_bytes, gc_steps_per_s: 100_000, ..Limits::default() };
    let replica = Arc::new(Replica::new(env.clone(), peer, Arc::new(rows), blocks, limits.clone()).unwrap());
    let coordinator = Arc::new(Coordinator::new(env, limits, replica, Arc::new(NoPeers)));
    NodeRun {
        store: ClusterStore::new(coordinator.clone(), SecretWrapping::new(&[7; 32]), None),
        collector: Collector::new(coordinator),
    }
}

/// The number of block files below a directory.
fn files(dir: &Path) -> usize {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let entries = entries.filter(|path| !path.ends_with("block-folder.json"));
    entries.map(|path| if path.is_dir() { files(&path) } else { 1 }).sum()
}

async fn put(node: &NodeRun, origin: &Origin, bucket: &BucketInfo, name: &str, seed: u8) {
    let body: Vec<u8> = (0..3).flat_map(|block| vec![seed + block; BLOCK_BYTES]).collect();
    node.store.put_object(origin, bucket, &key(name), PutObject::default(), Body::from_bytes(body)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn collection_resumes_after_the_process_is_killed() {
    let dir = TempDir::new().unwrap();
    let blocks = dir.path().join("blocks");
    let ahead_us = Arc::new(AtomicU64::new(0));
    let origin = origin();
    let mut node = start_node(dir.path(), &ahead_us);
    let name = BucketName::parse("bucket").unwrap();
    let bucket = node.store.create_bucket(&origin, &name, None).await.unwrap();
    put(&node, &origin, &bucket, "old", 10).await;
    put(&node, &origin, &bucket, "kept", 12).await;
    let condition = WriteCondition::none();
    node.store.delete_object(&origin, &bucket, &key("old"), DeleteObject::current(condition)).await.unwrap();
    assert_eq!(files(&blocks), 5, "one block is shared");
    assert_eq!(node.collector.round().await, CollectionCounts::default(), "too early");

    ahead_us.fetch_add(HOUR_US, Ordering::Relaxed);
    let expected_counts = CollectionCounts { references: 3, ..CollectionCounts::default() };
    assert_eq!(node.collector.round().await, expected_counts);
    assert_eq!(files(&blocks), 5, "blocks stay during the grace period");
    // There is no clean shutdown, so the next start rebuilds its state from the log.
    drop(node);
    let mut node = start_node(dir.path(), &ahead_us);

    // References whose removal was not yet durable are removed again, which restarts their grace period.
    node.collector.round().await;
    ahead_us.fetch_add(HOUR_US, Ordering::Relaxed);
    node.collector.round().await;
    assert_eq!(files(&blocks), 3);
    let reader = open(&node.store, &bucket, "kept").await.unwrap();
    assert_eq!(reader.info().size, 3 * BLOCK_BYTES as u64);
    let mut body = read_as_body(reader, None);
    while let trellis_s3api::body::BodyItem::Data(_) = body.next().await.unwrap() {}
}
