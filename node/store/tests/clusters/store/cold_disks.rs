//! Requests whose rows are not cached: they block no thread, do not delay other requests, and are bounded in number
//! and duration.

use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::BucketName;
use trellis_s3api::error::StoreError;
use trellis_s3api::query::Filter;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::items::{ItemKey, ItemStore, ItemWrite, KeyRange, Tombstones};
use trellis_s3api::store::scan::Scan;
use trellis_s3api::store::search::Search;
use trellis_s3api_testing::changes::all_changes;
use trellis_s3api_testing::conformance::{run_all, run_versioning};
use trellis_spec::layout::{Member, initial};
use trellis_storage::{ColdCache, MemoryBlockDisk, MemoryDisk};
use trellis_store::ClusterStore;

use super::collection::Cluster;
use super::search::tagged;
use super::start;
use crate::fixtures::{head, key, member, origin};

/// Makes every read of these disks miss the cache.
fn cool(disks: &[MemoryDisk], seek: Duration, is_strict: bool) {
    for disk in disks {
        disk.set_cold_cache(Some(ColdCache { miss_percent: 100, seek, seed: 1, is_strict }));
    }
}

/// Three nodes without background workers, whose disks panic on a read that could block its thread.
fn strict_nodes(simulation: &Simulation) -> (Vec<ClusterStore>, [MemoryDisk; 3]) {
    let network = SimulatedNetwork::new(simulation, Faults::none());
    let members: Vec<Member> = (1..=3).map(member).collect();
    let layout = initial(members.clone(), 3, 16).unwrap();
    let limits = Limits { block_bytes: 1 << 18, ..Limits::default() };
    let disks = [(); 3].map(|()| MemoryDisk::new());
    let start_node = |(index, name): (usize, &'static str)| {
        let disks = (&disks[index], &MemoryBlockDisk::new());
        start(&network, &simulation.node(name), &limits, &layout, &members[index], disks)
    };
    let stores = ["one", "two", "three"].into_iter().enumerate().map(start_node).collect();
    cool(&disks, Duration::from_micros(100), true);
    (stores, disks)
}

#[test]
fn no_request_for_objects_blocks_its_thread() {
    Simulation::run(1, |simulation| async move {
        let (stores, disks) = strict_nodes(&simulation);
        assert_eq!(run_all(&stores[0], &origin().caller).await, vec![]);
        assert!(disks.iter().all(|disk| disk.loads() > 0));
    });
}

#[test]
fn no_request_for_versions_blocks_its_thread() {
    Simulation::run(1, |simulation| async move {
        let (stores, _) = strict_nodes(&simulation);
        assert_eq!(run_versioning(&stores[0], &origin().caller).await, vec![]);
    });
}

#[test]
fn no_search_or_request_for_items_blocks_its_thread() {
    Simulation::run(1, |simulation| async move {
        let (stores, _) = strict_nodes(&simulation);
        let store = &stores[0];
        let origin = origin();
        let name = BucketName::parse("bucket").unwrap();
        let bucket = store.create_bucket(&origin, &name, None).await.unwrap();
        let item_key = |number: usize| ItemKey { partition: "inbox".to_owned(), sort: format!("{number:02}") };
        for number in 0..40 {
            let write = ItemWrite { key: item_key(number), token: None, value: Some(Bytes::from(vec![7; 1000])) };
            store.write_items(&bucket, vec![write]).await.unwrap();
            let key = key(&format!("{number:02}"));
            let body = Body::from_bytes(vec![1]);
            store.put_object(&origin, &bucket, &key, tagged("moon"), body).await.unwrap();
        }
        assert!(store.read_item(&bucket, &item_key(0)).await.unwrap().is_some());
        let range = KeyRange::default();
        let items = store.read_items(&bucket, "inbox", &range, 100, Tombstones::Include).await.unwrap();
        let index = store.read_index(&bucket, &range, 100).await.unwrap();
        let search = Search {
            prefix: String::new(),
            from: String::new(),
            limit: 100,
            filter: Some(Filter::parse("tags.project = 'moon'").unwrap()),
        };
        let objects = store.search(&bucket, search).await.unwrap().objects;
        assert_eq!((items.entries.len(), index.entries.len(), objects.len()), (40, 1, 40));
    });
}

#[test]
fn an_overloaded_disk_rejects_cold_reads_and_does_not_delay_cached_ones() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start_with(simulation, Limits::default()).await;
        cluster.put("small", &[7; 1000]).await.unwrap();
        cluster.sleep(Duration::from_secs(1)).await;
        let head = || async {
            let started = cluster.simulation.now();
            head(&cluster.stores[1], &cluster.bucket, "small").await.unwrap();
            cluster.simulation.now() - started
        };
        let idle_latency = head().await;
        // The head is in the index, and the body only in the log.
        cool(&cluster.rows, Duration::from_millis(100), false);
        let cached = async {
            for _ in 0..20 {
                cluster.sleep(Duration::from_millis(200)).await;
                assert!(head().await <= idle_latency + Duration::from_millis(5));
            }
        };
        let (results, ()) = tokio::join!(join_all((0..300).map(|_| cluster.get("small"))), cached);
        let errors: Vec<&StoreError> = results.iter().filter_map(|result| result.as_ref().err()).collect();
        assert!(errors.iter().all(|error| **error == StoreError::SlowDown), "{errors:?}");
        assert!((1..280).contains(&errors.len()), "{} errors", errors.len());
        cluster.sleep(Duration::from_secs(5)).await;
        assert_eq!(cluster.get("small").await, Ok(vec![7; 1000]));
    });
}

#[test]
fn an_overloaded_disk_rejects_new_downloads_and_finishes_those_that_have_started() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let large: Vec<u8> = (0_u32..1 << 18).flat_map(u32::to_le_bytes).collect();
        cluster.put("large", &large).await.unwrap();
        cluster.put("small", &[7; 2000]).await.unwrap();
        cluster.sleep(Duration::from_secs(1)).await;
        for disk in &cluster.blocks {
            disk.set_seek_time(Duration::from_millis(100));
        }
        let crowd = async {
            cluster.sleep(Duration::from_millis(300)).await;
            join_all((0..400).map(|_| cluster.get("small"))).await
        };
        let (download, results) = tokio::join!(cluster.get("large"), crowd);
        assert!(download.unwrap() == large);
        let errors: Vec<&StoreError> = results.iter().filter_map(|result| result.as_ref().err()).collect();
        assert!(errors.iter().all(|error| **error == StoreError::SlowDown), "{errors:?}");
        assert!((1..350).contains(&errors.len()), "{} errors", errors.len());
        assert_eq!(cluster.get("small").await, Ok(vec![7; 2000]));
    });
}

#[test]
fn writes_that_overloaded_disks_reject_do_not_enlarge_markers() {
    Simulation::run(1, |simulation| async move {
        // The requests must not wait for the row of their bucket.
        let limits = Limits { metadata_cache_ttl_ms: 600_000, ..Limits::default() };
        let cluster = Cluster::start_with(simulation, limits).await;
        let store = &cluster.stores[0];
        let bucket = &cluster.bucket;
        let item_key = ItemKey { partition: "inbox".to_owned(), sort: "wide".to_owned() };
        let insert = |number: u8| {
            let write = ItemWrite { key: item_key.clone(), token: None, value: Some(vec![number].into()) };
            store.write_items(bucket, vec![write])
        };
        let marker_length = || async {
            cluster.sleep(Duration::from_secs(1)).await;
            let range = KeyRange::default();
            let poll = store.poll_range(bucket, "inbox", &range, None, Duration::from_secs(1));
            all_changes(poll).await.unwrap().unwrap().marker.len()
        };
        // The row of an item with this many values is only in the log.
        for number in 0..60 {
            insert(number).await.unwrap();
        }
        let before = marker_length().await;
        cool(&cluster.rows, Duration::from_secs(1), false);
        let reads = join_all((0..100).map(|_| store.read_item(bucket, &item_key)));
        let writes = async {
            cluster.sleep(Duration::from_millis(500)).await;
            join_all((100..110).map(insert)).await
        };
        assert_eq!(tokio::join!(reads, writes).1, vec![Err(StoreError::SlowDown); 10]);
        cluster.rows.iter().for_each(|disk| disk.set_cold_cache(None));
        cluster.sleep(Duration::from_secs(60)).await;
        insert(200).await.unwrap();
        assert_eq!(marker_length().await, before);
        let item = store.read_item(bucket, &item_key).await.unwrap().unwrap();
        assert_eq!(item.values.len(), 61);
    });
}

#[test]
fn a_slow_disk_shortens_the_pages_of_a_listing() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start_with(simulation, Limits::default()).await;
        let names: Vec<String> = (0..150).map(|number| format!("{number:03}")).collect();
        for name in &names {
            // The small index of a simulated disk leaves such rows in the log.
            let key = key(name);
            let mut put = tagged("moon");
            let body = Body::from_bytes(vec![1]);
            put.metadata.internal.extend([("padding".to_owned(), "x".repeat(600))]);
            let request = cluster.stores[0].put_object(&cluster.origin, &cluster.bucket, &key, put, body);
            request.await.unwrap();
        }
        cluster.sleep(Duration::from_secs(1)).await;
        cool(&cluster.rows, Duration::from_millis(50), false);
        let mut listed = Vec::new();
        let mut from = Some(Bound::Unbounded);
        while let Some(start) = from {
            let scan = Scan { prefix: String::new(), from: start, limit: 1000, until: None };
            let page = cluster.stores[0].scan(&cluster.bucket, scan).await.unwrap();
            assert!(page.entries.len() < names.len());
            listed.extend(page.entries.iter().map(|object| object.key.to_string()));
            from = page.resume.map(Bound::Excluded);
        }
        assert_eq!(listed, names);
    });
}
