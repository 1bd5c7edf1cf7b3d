//! Corruption of each kind of row, on one of three nodes and on a single node.
//!
//! A row is *derived* if a node can rebuild it from other rows. *Salvage* is the offline command that rebuilds a row
//! store from its readable rows. The letters for the kinds are the tags of `trellis_env::tags`.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::Collector;
use trellis_env::tags::layout_record;
use trellis_env::tags::table::{BLOCK_MARKS, BLOCK_REFERENCES, LAYOUTS};
use trellis_s3api::body::Body;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::Bypass;
use trellis_s3api::store::annotations::{AnnotationName, PutAnnotation};
use trellis_s3api::store::items::{ItemKey, ItemStore, ItemWrite};
use trellis_s3api::store::multipart::{Completion, NamedPart};
use trellis_s3api::store::{CompleteUpload, NewUpload, ObjectAddress, ObjectStore, PartTarget};
use trellis_storage::Change;

use super::corrupt_versions::is_in;
use super::{Cluster, INLINE_MAX_BYTES, Limits, Simulation, key, origin};

const SECOND: Duration = Duration::from_secs(1);
const REPAIR_TIME: Duration = Duration::from_secs(15);
const SMALL: Bytes = Bytes::from_static(b"small");

/// The kinds of rows: the letter of a table, followed for replicated rows by the first letter of their key. *Block
/// marks*, which flag blocks that have no references left, have separate tests.
const KINDS: &str = "ha hb hc he hg hk hl hm hn ho hp hu hv ia ib ic io ip iv B K P U V W c f g l r s u";
/// The kinds that can be derived from other rows of the same replica, or from the bucket's row.
const DERIVED_KINDS: &str = "hc hg ic B K P U W c f g l r s u";

/// Whether a key of the row store is of one of these kinds.
fn is_among(stored_key: &[u8], kinds: &str) -> bool {
    kinds.split(' ').any(|kind| match *kind.as_bytes() {
        [table, letter] => is_in(stored_key, table, letter),
        _ => stored_key.starts_with(kind.as_bytes()),
    })
}

fn large() -> Bytes {
    vec![7; INLINE_MAX_BYTES + 1].into()
}

fn item_key() -> ItemKey {
    let partition = "p".to_owned();
    let sort = "s".to_owned();
    ItemKey { partition, sort }
}

impl Cluster {
    async fn with_short_deadlines(simulation: &Simulation, nodes: u8) -> Self {
        let limits = Limits {
            tombstone_age_s: 20,
            upload_timeout_max_s: 2,
            clock_skew_max_ms: 1_000,
            gc_grace_ms: 1_000,
            ..Limits::default()
        };
        Cluster::start_with_limits(simulation, nodes, nodes.into(), limits).await
    }

    /// Nodes whose versioned bucket has rows of every kind except fences. Splitting a bucket into shards needs more
    /// nodes than replicas.
    async fn with_every_kind(simulation: &Simulation, nodes: u8) -> Self {
        let cluster = Cluster::with_short_deadlines(simulation, nodes).await;
        let store = &cluster.nodes[0].store;
        let bucket = &cluster.bucket;
        let origin = &origin();
        cluster.delete(0, "purged").await.unwrap();
        cluster.put(0, "legacy", &SMALL).await.unwrap();
        cluster.enable_versioning().await;
        cluster.put(0, "small", &SMALL).await.unwrap();
        cluster.put(0, "large", &large()).await.unwrap();

        let annotation = PutAnnotation { name: AnnotationName::parse("note").unwrap(), object: WriteCondition::none() };
        let small = key("small");
        let parts = key("parts");
        let request = store.put_annotation(
            origin,
            ObjectAddress::current(bucket, &small),
            annotation,
            Body::from_bytes(SMALL),
            Bypass::None,
        );
        request.await.unwrap();
        let upload = store.create_upload(origin, bucket, &parts, NewUpload::default());
        let target = PartTarget { upload: upload.await.unwrap(), key: parts.clone(), number: 1 };
        let part = store.put_part(origin, bucket, &target, Body::from_bytes(SMALL));
        let completion = Completion {
            parts: vec![NamedPart { number: 1, etag: part.await.unwrap().etag, checksum: None }],
            ..Completion::default()
        };
        let condition = WriteCondition::none();
        let request =
            store.complete_upload(origin, bucket, &parts, CompleteUpload::new(&target.upload, completion, condition));
        request.await.unwrap();

        cluster.insert_item(item_key()).await;
        store.create_key("key", false).await.unwrap();
        store.encryption_keys.create("secret").await.unwrap();
        // A failed bucket deletion leaves the gates of items behind.
        assert_eq!(store.delete_bucket(origin, bucket).await, Err(StoreError::BucketNotEmpty));
        simulation.sleep(40 * SECOND).await;
        cluster
    }

    async fn insert_item(&self, key: ItemKey) {
        let token = None;
        let value = Some(SMALL);
        let writes = vec![ItemWrite { key, token, value }];
        self.nodes[0].store.write_items(&self.bucket, writes).await.unwrap();
    }

    /// The problems that remain after rows of this kind were corrupt.
    async fn remaining_problems(&self, kind: &str) -> Option<String> {
        let corrupt = self.corrupt_rows(0);
        let read = self.read_everything().await;
        (!corrupt.is_empty() || read.is_err()).then(|| format!("{kind}: {corrupt:?}, {read:?}"))
    }

    /// Reads every object, the item and the cluster-wide metadata through the first node.
    async fn read_everything(&self) -> Result<(), StoreError> {
        let store = &self.nodes[0].store;
        assert_eq!(store.buckets.bucket_uncached(&self.bucket.name).await?.unwrap().id, self.bucket.id);
        for (name, body) in [("legacy", SMALL), ("small", SMALL), ("large", large()), ("parts", SMALL)] {
            assert_eq!(self.get(0, name).await?, body, "{name}");
        }
        assert_eq!(self.listed_keys().await?, ["large", "legacy", "parts", "small"]);
        let item = store.read_item(&self.bucket, &item_key()).await?;
        assert_eq!(item.unwrap().values, [Some(SMALL)]);
        Ok(())
    }

    /// Writes objects and an item.
    async fn write_everywhere(&self) {
        for name in ["legacy", "small"] {
            self.put(0, name, &SMALL).await.unwrap();
        }
        let sort = "other".to_owned();
        self.insert_item(ItemKey { sort, ..item_key() }).await;
    }

    /// Runs the garbage collector long enough to delete the blocks that it finds unused.
    async fn collect(&self, simulation: &Simulation) {
        let mut collector = Collector::new(self.nodes[0].coordinator.clone());
        for _ in 0..4 {
            simulation.sleep(10 * SECOND).await;
            collector.round().await;
        }
    }
}

#[test]
fn every_kind_of_row_is_served_by_other_replicas_and_repaired_from_them() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::with_every_kind(&simulation, 3).await;
        let mut problems = Vec::new();
        for kind in KINDS.split(' ') {
            if cluster.corrupt_on_node(0, |stored_key| is_among(stored_key, kind)) == 0 {
                problems.push(format!("{kind}: no such row"));
            }
            let read = cluster.read_everything().await;
            problems.extend(read.err().map(|error| format!("{kind}: {error}")));
            simulation.sleep(REPAIR_TIME).await;
            problems.extend(cluster.remaining_problems(kind).await);
        }
        assert_eq!(problems, [""; 0]);
        cluster.nodes[2].process.crash();
        cluster.read_everything().await.unwrap();
        cluster.write_everywhere().await;
    });
}

#[test]
fn a_single_node_restores_the_rows_that_follow_from_others() {
    Simulation::run(2, |simulation| async move {
        let mut cluster = Cluster::with_every_kind(&simulation, 1).await;
        let mut problems = Vec::new();
        for kind in DERIVED_KINDS.split(' ') {
            if cluster.corrupt_on_node(0, |stored_key| is_among(stored_key, kind)) == 0 {
                problems.push(format!("{kind}: no such row"));
            }
            simulation.sleep(SECOND).await;
            // The restart empties the caches from which some rows could be restored.
            cluster.restart(0, cluster.nodes[0].durable.rows.clone());
            simulation.sleep(REPAIR_TIME).await;
            problems.extend(cluster.remaining_problems(kind).await);
        }
        assert_eq!(problems, [""; 0]);
        cluster.write_everywhere().await;
        let deleted = cluster.nodes[0].store.delete_bucket(&origin(), &cluster.bucket).await;
        assert_eq!(deleted, Err(StoreError::BucketNotEmpty));
    });
}

#[test]
fn salvage_resolves_the_rows_that_no_request_can_replace() {
    Simulation::run(3, |simulation| async move {
        let mut cluster = Cluster::with_every_kind(&simulation, 1).await;
        let is_lost = |stored_key: &[u8]| is_among(stored_key, "ha he hg hk hl hn hu");
        cluster.salvage_without(&simulation, is_lost).await;
        cluster.collect(&simulation).await;
        assert_eq!(cluster.corrupt_rows(0), [""; 0]);
        cluster.read_everything().await.unwrap();

        let is_lost = |stored_key: &[u8]| is_among(stored_key, "hm hp");
        cluster.salvage_without(&simulation, is_lost).await;
        simulation.sleep(REPAIR_TIME).await;
        assert_eq!(cluster.corrupt_rows(0), [""; 0]);
        assert!(cluster.get(0, "parts").await.is_err());
        assert_eq!(cluster.get(0, "large").await, Ok(large()));
    });
}

#[test]
fn corrupt_rows_neither_stop_the_collector_nor_release_their_blocks() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::with_every_kind(&simulation, 1).await;
        let blocks = || cluster.nodes[0].durable.blocks.names();
        let live_blocks = blocks();
        cluster.corrupt_all(|stored_key| is_among(stored_key, "ha hl hm hp hv"));
        let garbage = cluster.put_version("garbage", &vec![8; INLINE_MAX_BYTES + 1].into()).await;
        cluster.delete_version("garbage", &garbage, false).await.unwrap();
        assert_ne!(blocks(), live_blocks);
        cluster.collect(&simulation).await;
        assert_eq!(blocks(), live_blocks);
    });
}

#[test]
fn a_corrupt_reference_is_copied_from_another_replica_and_collected_with_its_object() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::with_short_deadlines(&simulation, 3).await;
        cluster.put(0, "large", &large()).await.unwrap();
        simulation.sleep(SECOND).await;
        cluster.nodes[1].process.crash();
        cluster.corrupt_all(|stored_key| stored_key[0] == BLOCK_REFERENCES);
        cluster.collect(&simulation).await;
        assert_eq!(cluster.corrupt_rows(0), [""; 0]);
        assert_eq!(cluster.nodes[0].durable.blocks.names().len(), 1);
        cluster.delete(0, "large").await.unwrap();
        cluster.collect(&simulation).await;
        assert_eq!(cluster.nodes[0].durable.blocks.names().len(), 0);
    });
}

#[test]
fn a_corrupt_reference_keeps_its_block_when_another_object_releases_it() {
    for salvages in [false, true] {
        Simulation::run(6, |simulation| async move {
            let mut cluster = Cluster::with_short_deadlines(&simulation, 1).await;
            cluster.put(0, "kept", &large()).await.unwrap();
            let is_reference = |stored_key: &[u8]| stored_key[0] == BLOCK_REFERENCES;
            if salvages {
                drop(cluster.salvage_without(&simulation, is_reference).await)
            } else {
                cluster.corrupt_all(is_reference)
            }
            cluster.put(0, "deleted", &large()).await.unwrap();
            cluster.delete(0, "deleted").await.unwrap();
            cluster.collect(&simulation).await;
            assert_eq!(cluster.get(0, "kept").await, Ok(large()));
            assert_eq!(cluster.corrupt_rows(0), [""; 0]);
        });
    }
}

#[test]
fn a_block_with_a_corrupt_mark_is_collected_only_if_it_has_no_reference() {
    for (is_referenced, is_written_again) in [(true, false), (false, true), (false, false)] {
        Simulation::run(7, |simulation| async move {
            let cluster = Cluster::with_short_deadlines(&simulation, 1).await;
            cluster.put(0, "large", &large()).await.unwrap();
            let mut keys = cluster.stored_rows().into_iter().map(|(key, _)| key);
            let reference = keys.find(|key| key[0] == BLOCK_REFERENCES).unwrap();
            // The key of a block mark is that of the block's reference, without the version ID.
            let mark = [&[BLOCK_MARKS], &reference[1..reference.len() - 16]].concat();
            let mut batch = vec![(mark.into(), Change::Put(Bytes::new()))];
            if !is_referenced {
                cluster.delete(0, "large").await.unwrap();
                batch.push((reference, Change::Remove));
            }
            cluster.nodes[0].coordinator.replica.cells().rows.apply(batch).unwrap();
            cluster.corrupt_all(|stored_key| stored_key[0] == BLOCK_MARKS);
            if is_written_again {
                cluster.put(0, "large", &large()).await.unwrap();
            }
            cluster.collect(&simulation).await;
            let blocks = cluster.nodes[0].durable.blocks.names().len();
            assert_eq!(blocks, usize::from(is_referenced || is_written_again));
            assert_eq!(cluster.corrupt_rows(0), [""; 0]);
        });
    }
}

#[test]
fn a_node_starts_although_its_first_layout_is_corrupt() {
    Simulation::run(8, |simulation| async move {
        let mut cluster = Cluster::start(&simulation, 1, 1).await;
        cluster.put(0, "small", &SMALL).await.unwrap();
        cluster.corrupt_all(|stored_key| stored_key.starts_with(&[LAYOUTS, layout_record::CONTENTS]));
        // This write makes the corruption durable before the repair runs.
        cluster.put(0, "other", &SMALL).await.unwrap();
        cluster.restart(0, cluster.nodes[0].durable.rows.clone());
        simulation.sleep(REPAIR_TIME).await;
        assert_eq!(cluster.get(0, "small").await, Ok(SMALL));
        assert_eq!(cluster.corrupt_rows(0), [""; 0]);
    });
}
