//! Copies share the blocks of their source, and send no data that the replicas have.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::Limits;
use trellis_s3api::body::Body;
use trellis_s3api::object::ObjectInfo;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::store::multipart::{Completion, NamedPart, PartInfo};
use trellis_s3api::store::{CompleteUpload, CopyObject, NewUpload, ObjectStore, PartTarget};
use trellis_storage::BlockName;

use super::slow_fetches::SECOND;
use super::{Cluster, Simulation};
use crate::fixtures::{key, open, origin};

const BLOCK_BYTES: usize = 128 << 10;

/// Bytes in which no two blocks are equal.
fn content(bytes: usize) -> Bytes {
    let mut content = vec![7; bytes];
    (0..).zip(content.chunks_mut(BLOCK_BYTES / 2)).for_each(|(number, chunk)| chunk[0] = number);
    content.into()
}

impl Cluster {
    async fn with_small_blocks(simulation: &Simulation) -> Self {
        let limits = Limits {
            block_bytes: BLOCK_BYTES,
            part_min_bytes: 1,
            upload_timeout_max_s: 10,
            gc_interval_ms: 1_000,
            gc_grace_ms: 1_000,
            ..Limits::default()
        };
        Cluster::start_with_limits(simulation, 3, 3, limits).await
    }

    /// The bytes that all nodes send for an action.
    pub(super) async fn bytes_sent_during(&self, simulation: &Simulation, action: impl Future<Output = ()>) -> usize {
        let sent = || (0..self.nodes.len()).map(|node| self.total_sent(node)).sum::<usize>();
        simulation.sleep(SECOND).await;
        let before = sent();
        action.await;
        simulation.sleep(SECOND).await;
        sent() - before
    }

    pub(super) async fn copy_through(&self, node: usize, from: &str, to: &str) -> ObjectInfo {
        let store = &self.nodes[node].store;
        let origin = origin();
        let to = key(to);
        let source = open(store, &self.bucket, from).await.unwrap();
        let copy = CopyObject::default();
        store.copy_object(&origin, source, &self.bucket, &to, copy).await.unwrap().info
    }

    /// Creates a multipart object whose parts `store_part` stores.
    pub(super) async fn assemble(&self, name: &str, parts: u16, store_part: impl AsyncFn(PartTarget) -> PartInfo) {
        let store = &self.nodes[0].store;
        let origin = origin();
        let key = key(name);
        let upload = store.create_upload(&origin, &self.bucket, &key, NewUpload::default());
        let upload = upload.await.unwrap();
        let mut completion = Completion::default();
        for number in 1..=parts {
            let key = key.clone();
            let upload = upload.clone();
            let checksum = None;
            let etag = store_part(PartTarget { key, upload, number }).await.etag;
            completion.parts.push(NamedPart { number, etag, checksum });
        }
        let request = store.complete_upload(
            &origin,
            &self.bucket,
            &key,
            CompleteUpload::new(&upload, completion, WriteCondition::none()),
        );
        request.await.unwrap();
    }

    /// Deletes an object, and waits until everything that only it needed has been collected.
    pub(super) async fn delete_and_collect(&self, simulation: &Simulation, name: &str) {
        self.delete(0, name).await.unwrap();
        for node in &self.nodes {
            node.start_collector();
        }
        simulation.sleep(Duration::from_secs(60)).await;
    }
}

#[test]
fn copy_of_a_paged_object_sends_no_data_and_outlives_its_source() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::with_small_blocks(&simulation).await;
        let body = content(70 * BLOCK_BYTES);
        cluster.put(0, "source", &body).await.unwrap();
        let copy = async { drop(cluster.copy_through(0, "source", "copy").await) };
        let sent = cluster.bytes_sent_during(&simulation, copy).await;
        assert!(sent < body.len() / 20, "{sent}");
        cluster.delete_and_collect(&simulation, "source").await;
        assert!(cluster.get(1, "copy").await.unwrap() == body);
    });
}

#[test]
fn copies_of_unaligned_parts_send_only_partial_blocks_and_outlive_their_source() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::with_small_blocks(&simulation).await;
        let body = content(60 * BLOCK_BYTES);
        let store = &cluster.nodes[0].store;
        let bucket = &cluster.bucket;
        // The last part is inline.
        let bounds = [0, 25 * BLOCK_BYTES + 1_000, body.len() - 100, body.len()];
        let put_part = async |target: PartTarget| {
            let number = usize::from(target.number);
            let part = Body::from_bytes(body.slice(bounds[number - 1]..bounds[number]));
            store.put_part(&origin(), bucket, &target, part).await.unwrap()
        };
        cluster.assemble("source", 3, put_part).await;

        let copy = async {
            let info = cluster.copy_through(0, "source", "whole").await;
            let (_, digests) = Body::from_bytes(body.clone()).collect(u64::MAX).await.unwrap();
            assert_eq!((info.etag, info.parts.len()), (digests.etag(), 0));
        };
        let sent = cluster.bytes_sent_during(&simulation, copy).await;
        assert!(sent < body.len() / 20, "{sent}");

        let bounds = [5, 40 * BLOCK_BYTES as u64, body.len() as u64];
        let copy_part = async |target: PartTarget| {
            let number = usize::from(target.number);
            let source = open(store, bucket, "source").await.unwrap();
            let range = bounds[number - 1]..bounds[number];
            store.copy_part(&origin(), source, range, bucket, &target).await.unwrap()
        };
        let sent = cluster.bytes_sent_during(&simulation, cluster.assemble("parts", 2, copy_part)).await;
        assert!(sent < 4 * BLOCK_BYTES + body.len() / 20, "{sent}");

        cluster.delete_and_collect(&simulation, "source").await;
        assert!(cluster.get(1, "whole").await.unwrap() == body);
        assert!(cluster.get(2, "parts").await.unwrap() == body.slice(5..));
    });
}

#[test]
fn copy_stores_a_block_again_if_only_a_minority_has_it() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::with_small_blocks(&simulation).await;
        let body = content(3 * BLOCK_BYTES);
        cluster.put(0, "source", &body).await.unwrap();
        simulation.sleep(SECOND).await;
        for node in &cluster.nodes[..2] {
            assert!(node.durable.blocks.lose(BlockName::of(&body[..BLOCK_BYTES])));
        }
        cluster.copy_through(0, "source", "copy").await;
        simulation.sleep(SECOND / 10).await;
        cluster.nodes[2].process.crash();
        assert!(cluster.get(0, "copy").await.unwrap() == body);
    });
}
