//! A stale replica in the node's zone makes its guesses wrong, which must change no result.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::time::Duration;

use futures_util::stream;
use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_link::PeerId;
use trellis_s3api::body::Body;
use trellis_s3api::error::StoreError;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::store::annotations::AnnotationScan;
use trellis_s3api::store::listing::{Entry, Query, list_objects};
use trellis_s3api::store::scan::{DeleteMarkers, Scan, UploadBound};
use trellis_s3api::store::{ObjectAddress, ObjectStore, PartTarget, PutObject};
use trellis_spec::row::Row;
use trellis_store::common::ids::parse_upload_id;
use trellis_store::common::index::BucketIndex;
use trellis_store::data::body::parts::stored_parts;

use super::collection::{COLLECTION_TIME, Cluster, bytes, limits};
use crate::fixtures::key;

/// The node that misses writes. The fixture writes through the first node.
const STALE: usize = 1;

impl Cluster {
    async fn while_stale_node_is_cut_off(&self, writes: impl Future<Output = ()>) {
        self.sleep(Duration::from_secs(1)).await;
        let [writer, stale] = [0, STALE].map(|node| PeerId(self.members[node].key));
        self.network.cut(writer, stale);
        writes.await;
        self.sleep(Duration::from_millis(limits().linger_ms + 1000)).await;
        self.network.heal();
    }
}

#[test]
fn copy_has_the_annotations_of_the_current_version() {
    for versioning in [None, Some(Versioning::Enabled)] {
        Simulation::run(1, |simulation| async move {
            let cluster = Cluster::start(simulation).await;
            if let Some(versioning) = versioning {
                cluster.configure(versioning, None).await;
            }
            cluster.put("source", b"old").await.unwrap();
            let replace = async {
                cluster.put("source", b"new").await.unwrap();
                cluster.annotate("source", "label", b"text").await.unwrap();
            };
            cluster.while_stale_node_is_cut_off(replace).await;
            // The first copy guesses the old version, and repairs the row. The second guesses the new one.
            for name in ["first", "second"] {
                cluster.copy_to("source", name).await.unwrap();
                let copy = key(name);
                let listing = cluster.stores[0]
                    .list_annotations(ObjectAddress::current(&cluster.bucket, &copy), AnnotationScan::first(9));
                assert_eq!(listing.await.unwrap().entries.len(), 1, "{name}");
            }
        });
    }
}

#[test]
fn part_of_an_aborted_upload_is_rejected_and_collected() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let origin = &cluster.origin;
        let bucket = &cluster.bucket;
        let target = PartTarget { key: key("a"), upload: cluster.start_upload("a").await, number: 1 };
        let abort = cluster.stores[0].abort_upload(origin, bucket, &target.key, &target.upload);
        cluster.while_stale_node_is_cut_off(async { abort.await.unwrap() }).await;
        let store = &cluster.stores[STALE];
        let part = store.put_part(origin, bucket, &target, Body::from_bytes(bytes(1, 1)));
        assert_eq!(part.await.err(), Some(StoreError::NoSuchUpload));
        let id = parse_upload_id(&target.upload).unwrap();
        assert!(stored_parts(&store.coordinator, id, 0, 9).await.unwrap().0.is_empty());
        cluster.sleep(COLLECTION_TIME).await;
        assert_eq!(cluster.stored_blocks(&[0, 1, 2]), BTreeSet::new());
    });
}

#[test]
fn listing_has_exactly_the_current_folders() {
    for seed in 0..6 {
        Simulation::run(seed, |simulation| async move {
            let limits = Limits { scan_max_rows: 4, ..limits() };
            let cluster = Cluster::start_with(simulation.clone(), limits).await;
            if seed % 2 == 1 {
                cluster.configure(Versioning::Enabled, None).await;
            }
            let mut keys = BTreeSet::new();
            let mut change = async |count: usize| {
                for _ in 0..count {
                    let separator = if simulation.draw(9) == 0 { "-" } else { "/" };
                    let name = format!("{:02}{separator}{}", simulation.draw(24), simulation.draw(7));
                    if keys.insert(name.clone()) {
                        cluster.put(&name, b"x").await.unwrap()
                    } else {
                        cluster.delete(&keys.take(&name).unwrap()).await.unwrap()
                    }
                }
            };
            change(150).await;
            cluster.while_stale_node_is_cut_off(change(60)).await;
            let entries = keys.iter().map(|key| key.split_inclusive('/').next().unwrap());
            let expected: BTreeSet<&str> = entries.collect();
            for limit in [1000, 7] {
                let query = Query {
                    prefix: String::new(),
                    delimiter: Some("/".to_owned()),
                    from: UploadBound::Key(Bound::Unbounded),
                    limit,
                };
                let listing = list_objects(&cluster.stores[STALE], &cluster.bucket, query).await.unwrap();
                let names: Vec<&str> = listing.entries.iter().map(Entry::name).collect();
                assert_eq!(names, Vec::from_iter(expected.iter().copied().take(limit)), "seed {seed}");
                assert_eq!(listing.truncated, limit < expected.len(), "seed {seed}");
            }
        });
    }
}

#[test]
fn guess_has_delete_markers_only_for_a_listing_of_versions() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        cluster.configure(Versioning::Enabled, None).await;
        cluster.put("kept", b"x").await.unwrap();
        cluster.delete("deleted/a").await.unwrap();
        cluster.sleep(Duration::from_secs(1)).await;
        for (markers, expected) in
            [(DeleteMarkers::Omit, &["kept"][..]), (DeleteMarkers::Include, &["deleted/a", "kept"])]
        {
            let guess = cluster.stores[0].guess_scan(&cluster.bucket, Scan::first_page("", 9), markers);
            assert_eq!(guess.await.unwrap().entries, expected);
        }
    });
}

#[test]
fn scan_of_deleted_keys_stops_where_the_next_scan_starts() {
    for versioning in [None, Some(Versioning::Enabled)] {
        Simulation::run(1, |simulation| async move {
            let cluster = Cluster::start(simulation).await;
            if let Some(versioning) = versioning {
                cluster.configure(versioning, None).await;
            }
            let names = Vec::from_iter((0..300).map(|number| format!("{number:03}")));
            for name in &names {
                cluster.put(name, b"x").await.unwrap();
            }
            let delete_all_but_last = async {
                for name in &names[..299] {
                    cluster.delete(name).await.unwrap();
                }
            };
            cluster.while_stale_node_is_cut_off(delete_all_but_last).await;
            let mut scan = Scan { until: Some("010".to_owned()), ..Scan::first_page("", 20) };
            let page = cluster.stores[STALE].scan(&cluster.bucket, scan.clone()).await.unwrap();
            assert_eq!(page.entries, [], "{versioning:?}");

            scan.from = Bound::Excluded(page.resume.unwrap());
            scan.until = None;
            let rest = cluster.stores[STALE].scan(&cluster.bucket, scan).await.unwrap();
            assert_eq!(rest.entries[0].key, key("299"));
        });
    }
}

#[test]
fn early_attempt_of_a_failed_upload_is_collected() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        cluster.configure(Versioning::Enabled, None).await;
        let index = BucketIndex::of(&cluster.bucket);
        let mut prefix = index.versioned(&key("a")).attempt_log(Default::default()).key;
        prefix.truncate(prefix.len() - 16);
        let logs = async || {
            let span = index.span(prefix.clone(), 9);
            let listing = cluster.stores[0].coordinator.list_live::<Row>(&span).await;
            listing.unwrap().page.live().count()
        };
        // The rows fit, but the block does not.
        cluster.blocks.iter().for_each(|disk| disk.set_full(true));
        let body = Body::from_stream(Box::pin(stream::iter([Ok(vec![7; 5000].into())])), 5000);
        let key = key("a");
        let put = cluster.stores[0].put_object(&cluster.origin, &cluster.bucket, &key, PutObject::default(), body);
        assert_eq!(put.await.err(), Some(StoreError::StorageFull));
        cluster.sleep(Duration::from_secs(1)).await;
        assert_eq!(logs().await, 1);
        cluster.sleep(COLLECTION_TIME).await;
        assert_eq!(logs().await, 0);
    });
}
