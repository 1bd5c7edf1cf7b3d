//! Lifecycle rules in versioned buckets, and transitions between storage classes. All three nodes run the worker.

use std::ops::Bound;
use std::time::Duration;

use trellis_cluster::Limits;
use trellis_cluster::events::{WebhookConfig, open};
use trellis_env::simulation::Simulation;
use trellis_link::PeerId;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::object::Timestamp;
use trellis_s3api::object::lock::{Bypass, LockChange, Mode, Retention};
use trellis_s3api::settings::versioning::{ObjectLock, Versioning};
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::versions::{DeleteObject, ListedVersion, VersionBound, VersionScan};
use trellis_s3api::store::{ObjectAddress, ObjectStore, PutObject};
use trellis_store::common::support::CoordinatorExt;
use trellis_store::{ClusterStore, SecretWrapping};

use super::collection::{Cluster, block_hashes, bytes};
use super::incomplete_uploads::default_upload_limits;
use super::three_nodes;
use crate::fixtures::{get, key, origin};

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);
/// The length of a day for workers that a test starts itself.
const SHORT_DAY: Duration = Duration::from_secs(240);

const EXPIRE: &str = "<Expiration><Days>1</Days></Expiration>";
const EXPIRE_NONCURRENT: &str =
    "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>";
const TRANSITION: &str = "<Transition><Days>1</Days><StorageClass>GLACIER</StorageClass></Transition>";

pub(super) async fn change_setting(
    store: &ClusterStore,
    bucket: &BucketInfo,
    setting: Setting,
    document: Option<String>,
) {
    let change = SettingsChange::from([(setting, document)]);
    store.change_settings(&origin(), bucket, change).await.unwrap();
}

pub(super) async fn enable_object_lock(store: &ClusterStore, bucket: &BucketInfo) {
    change_setting(store, bucket, Setting::Versioning, Versioning::Enabled.document()).await;
    change_setting(store, bucket, Setting::ObjectLock, Some(ObjectLock::default().document())).await;
}

/// Sets one rule for objects of any size.
async fn set_rule(store: &ClusterStore, bucket: &BucketInfo, actions: &str) {
    let document = format!(
        "<LifecycleConfiguration><Rule><Status>Enabled</Status>\
         <Filter><ObjectSizeLessThan>1000000</ObjectSizeLessThan></Filter>{actions}</Rule></LifecycleConfiguration>"
    );
    change_setting(store, bucket, Setting::Lifecycle, Some(document)).await;
}

async fn versions(store: &ClusterStore, bucket: &BucketInfo) -> Vec<ListedVersion> {
    let mut entries = Vec::new();
    let mut next = Some(VersionBound::Key(Bound::Unbounded));
    while let Some(from) = next {
        let prefix = String::new();
        let limit = 1000;
        let page = store.scan_versions(bucket, VersionScan::new(prefix, from, limit));
        let page = page.await.unwrap();
        entries.extend(page.entries);
        next = page.resume;
    }
    entries
}

/// The size of each version, newest first; `None` for a delete marker.
async fn sizes(store: &ClusterStore, bucket: &BucketInfo) -> Vec<Option<u64>> {
    let versions = versions(store, bucket).await.into_iter();
    versions.map(|version| Some(version.object?.size)).collect()
}

async fn put(store: &ClusterStore, bucket: &BucketInfo, name: &str, size: usize) {
    let origin = origin();
    let key = key(name);
    let body = Body::from_bytes(vec![7; size]);
    let put = store.put_object(&origin, bucket, &key, PutObject::default(), body);
    put.await.unwrap();
}

fn spawn_worker(store: &ClusterStore) {
    let worker = store.clone().with_lifecycle_day(SHORT_DAY.as_millis() as u64);
    let spawner = &store.coordinator.env.spawner;
    spawner.spawn("lifecycle", Box::pin(worker.run_lifecycle_worker()));
}

/// Three nodes without workers, and a bucket with versioning.
async fn three_nodes_with_versioning(simulation: &Simulation) -> (SimulatedNetwork, Vec<ClusterStore>, BucketInfo) {
    let network = SimulatedNetwork::new(simulation, Faults::none());
    let stores = three_nodes(simulation, &network);
    let name = BucketName::parse("bucket").unwrap();
    let bucket = stores[0].create_bucket(&origin(), &name, None).await.unwrap();
    change_setting(&stores[0], &bucket, Setting::Versioning, Versioning::Enabled.document()).await;
    (network, stores, bucket)
}

#[test]
fn concurrent_workers_create_one_delete_marker() {
    for (seed, state) in (1..=6).zip([Versioning::Enabled, Versioning::Suspended].into_iter().cycle()) {
        Simulation::run(seed, |simulation| async move {
            let (_network, stores, bucket) = three_nodes_with_versioning(&simulation).await;
            put(&stores[0], &bucket, "a", 1).await;
            change_setting(&stores[0], &bucket, Setting::Versioning, state.document()).await;
            put(&stores[0], &bucket, "a", 2).await;
            set_rule(&stores[0], &bucket, EXPIRE).await;
            stores.iter().for_each(spawn_worker);
            simulation.sleep(3 * SHORT_DAY).await;
            let expected: &[_] = match state {
                Versioning::Suspended => &[None, Some(1)],
                Versioning::Enabled | Versioning::Unversioned => &[None, Some(2), Some(1)],
            };
            assert_eq!(sizes(&stores[1], &bucket).await, expected);
        });
    }
}

#[test]
fn versions_and_then_the_marker_expire_and_their_space_is_reclaimed() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start_with(simulation, default_upload_limits()).await;
        let store = &cluster.stores[0];
        let bucket = &cluster.bucket;
        let unversioned = bytes(1, 1);
        let newer = bytes(2, 2);
        cluster.put("a", &unversioned).await.unwrap();
        change_setting(store, bucket, Setting::Versioning, Versioning::Enabled.document()).await;
        set_rule(store, bucket, EXPIRE_NONCURRENT).await;
        cluster.sleep(2 * DAY).await;
        // The age of the first version counts from here.
        cluster.put("a", &newer).await.unwrap();
        cluster.sleep(DAY - HOUR).await;
        assert_eq!(sizes(store, bucket).await.len(), 2);
        cluster.sleep(DAY + 6 * HOUR).await;
        assert_eq!(sizes(store, bucket).await, [Some(newer.len() as u64)]);
        assert_eq!(cluster.stored_blocks(&[0, 1, 2]), block_hashes(&newer));

        set_rule(store, bucket, &format!("{EXPIRE}{EXPIRE_NONCURRENT}")).await;
        cluster.sleep(2 * DAY + 6 * HOUR).await;
        assert_eq!(sizes(store, bucket).await, []);
        assert_eq!(cluster.stored_blocks(&[0, 1, 2]), block_hashes(&[]));
    });
}

#[test]
fn newest_noncurrent_versions_are_retained_when_a_key_spans_pages() {
    Simulation::run(2, |simulation| async move {
        let limits = Limits { scan_max_rows: 2, ..default_upload_limits() };
        let cluster = Cluster::start_with(simulation, limits).await;
        let store = &cluster.stores[0];
        let bucket = &cluster.bucket;
        put(store, bucket, "b", 1).await;
        change_setting(store, bucket, Setting::Versioning, Versioning::Enabled.document()).await;
        for (name, size) in [("a", 20), ("c", 30)].into_iter().chain((2..=9).map(|size| ("b", size))) {
            put(store, bucket, name, size).await;
        }
        cluster.delete("c").await.unwrap();
        let actions = "<NoncurrentVersionExpiration><NewerNoncurrentVersions>4</NewerNoncurrentVersions>\
            <NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>\
            <Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>";
        let rule = format!("<Rule><Status>Enabled</Status><Filter/>{actions}</Rule>");
        let document = format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>");
        change_setting(store, bucket, Setting::Lifecycle, Some(document)).await;
        cluster.sleep(2 * DAY + 3 * HOUR).await;
        let expected = [20, 9, 8, 7, 6, 5].map(Some).into_iter().chain([None, Some(30)]);
        assert_eq!(sizes(store, bucket).await, expected.collect::<Vec<_>>());
    });
}

#[test]
fn delete_markers_do_not_displace_retained_versions() {
    Simulation::run(4, |simulation| async move {
        let (_network, stores, bucket) = three_nodes_with_versioning(&simulation).await;
        let store = &stores[0];
        let origin = origin();
        let name = key("a");
        for size in 1..=3 {
            put(store, &bucket, "a", size).await;
        }
        for _ in 0..5 {
            store.delete_object(&origin, &bucket, &name, DeleteObject::default()).await.unwrap();
        }
        let keep_two = "<NoncurrentVersionExpiration><NewerNoncurrentVersions>2</NewerNoncurrentVersions>\
            <NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>";
        set_rule(store, &bucket, keep_two).await;
        stores.iter().for_each(spawn_worker);
        simulation.sleep(5 * SHORT_DAY).await;
        assert_eq!(sizes(store, &bucket).await, [None, None, None, Some(3), Some(2)]);
    });
}

#[test]
fn locked_versions_are_skipped_without_writes_until_their_locks_end() {
    Simulation::run(3, |simulation| async move {
        let (_network, stores, bucket) = three_nodes_with_versioning(&simulation).await;
        let store = &stores[0];
        let origin = origin();
        let name = key("a");
        enable_object_lock(store, &bucket).await;
        let until = Timestamp::from_ms(store.coordinator.now_ms() + 5 * SHORT_DAY.as_millis() as u64);
        let mode = Mode::Governance;
        let retention = LockChange::Retention(Some(Retention { mode, until }), Bypass::None);
        for (size, lock) in [(1, LockChange::LegalHold(true)), (2, retention)] {
            put(store, &bucket, "a", size).await;
            store.change_lock(&origin, ObjectAddress::current(&bucket, &name), lock).await.unwrap();
        }
        put(store, &bucket, "a", 3).await;
        put(store, &bucket, "a", 4).await;
        set_rule(store, &bucket, EXPIRE_NONCURRENT).await;
        stores.iter().for_each(spawn_worker);
        simulation.sleep(3 * SHORT_DAY).await;
        assert_eq!(sizes(store, &bucket).await, [4, 2, 1].map(Some));

        let newest_stamp = store.coordinator.replica.greatest_us();
        simulation.sleep(SHORT_DAY).await;
        assert_eq!(store.coordinator.replica.greatest_us(), newest_stamp);
        simulation.sleep(2 * SHORT_DAY).await;
        assert_eq!(sizes(store, &bucket).await, [4, 1].map(Some));
    });
}

#[test]
fn a_version_that_becomes_current_after_the_listing_is_kept() {
    Simulation::run(4, |simulation| async move {
        let (_network, stores, bucket) = three_nodes_with_versioning(&simulation).await;
        let store = &stores[0];
        for size in 1..=40 {
            put(store, &bucket, "a", size).await;
        }
        let current = versions(store, &bucket).await.remove(0);
        set_rule(store, &bucket, EXPIRE_NONCURRENT).await;
        spawn_worker(store);
        // The worker deletes the oldest version first.
        let deleted = &store.lifecycle_counters().expirations;
        while deleted.load(std::sync::atomic::Ordering::Relaxed) == 0 {
            simulation.sleep(Duration::from_millis(20)).await;
        }
        let request = DeleteObject { version: Some(current.version), ..DeleteObject::default() };
        stores[1].delete_object(&origin(), &bucket, &current.key, request).await.unwrap();
        simulation.sleep(SHORT_DAY).await;
        assert_eq!(sizes(store, &bucket).await, [Some(39)]);
    });
}

#[test]
fn recovered_object_is_not_expired_by_a_slow_worker() {
    const STEP: Duration = Duration::from_millis(250);
    const DELAYS: u32 = 200;
    // The client is delayed further in each run, until the worker wins.
    let recoveries = (0..DELAYS).take_while(|&delay| {
        Simulation::run(7, |simulation| async move {
            let (network, stores, bucket) = three_nodes_with_versioning(&simulation).await;
            let client = &stores[1];
            let origin = origin();
            let name = key("a");
            put(client, &bucket, "a", 1).await;
            let marker = client.delete_object(&origin, &bucket, &name, DeleteObject::default()).await;
            set_rule(client, &bucket, EXPIRE_NONCURRENT).await;
            simulation.sleep(3 * SHORT_DAY).await;
            for peer in [2, 3] {
                network.lag(PeerId([1; 32]), PeerId([peer; 32]), 2 * STEP);
            }
            spawn_worker(&stores[0]);
            // The client removes the delete marker at some point during the worker's first round.
            simulation.sleep(SHORT_DAY / 24 + STEP * delay).await;
            let request = DeleteObject { version: marker.unwrap().version, ..DeleteObject::default() };
            client.delete_object(&origin, &bucket, &name, request).await.unwrap();
            let is_recovered = get(client, &bucket, "a").await.is_ok();
            simulation.sleep(SHORT_DAY / 4).await;
            let expected: &[_] = if is_recovered { &[Some(1)] } else { &[] };
            assert_eq!(sizes(client, &bucket).await, expected, "delay {delay}");
            is_recovered
        })
    });
    let recoveries = recoveries.count();
    assert!(recoveries > 0, "the worker won the first race");
    assert!(recoveries < DELAYS as usize, "the worker won no race");
}

#[test]
fn transitions_change_only_the_storage_class() {
    Simulation::run(5, |simulation| async move {
        let (_network, stores, versioned) = three_nodes_with_versioning(&simulation).await;
        let store = &stores[0];
        let name = BucketName::parse("plain").unwrap();
        let plain = store.create_bucket(&origin(), &name, None).await.unwrap();
        let noncurrent = "<NoncurrentVersionTransition><NoncurrentDays>1</NoncurrentDays>\
            <StorageClass>STANDARD_IA</StorageClass></NoncurrentVersionTransition>";
        for bucket in [&plain, &versioned] {
            put(store, bucket, "a", 1).await;
            put(store, bucket, "a", 2).await;
            set_rule(store, bucket, &format!("{TRANSITION}{noncurrent}")).await;
        }
        let mut expected = [versions(store, &plain).await, versions(store, &versioned).await].concat();
        for (version, class) in expected.iter_mut().zip(["GLACIER", "GLACIER", "STANDARD_IA"]) {
            version.object.as_mut().unwrap().storage_class = Some(class.to_owned());
        }
        stores.iter().for_each(spawn_worker);
        simulation.sleep(3 * SHORT_DAY).await;
        let actual = [versions(store, &plain).await, versions(store, &versioned).await];
        assert_eq!(actual.concat(), expected);
        for bucket in [&plain, &versioned] {
            assert_eq!(get(&stores[1], bucket, "a").await.unwrap(), [7, 7]);
        }
    });
}

#[test]
fn each_lifecycle_action_has_its_event_type() {
    Simulation::run(6, |simulation| async move {
        let (_network, stores, bucket) = three_nodes_with_versioning(&simulation).await;
        let coordinator = &stores[0].coordinator;
        // No sender runs, so the events stay queued.
        let webhook = WebhookConfig::parse("audit=http://127.0.0.1:1/").unwrap();
        let queue = open(&coordinator.env, coordinator.replica.cells().rows.clone(), &[webhook]).unwrap();
        let store = ClusterStore::new(coordinator.clone(), SecretWrapping::new(&[7; 32]), Some(queue.clone()));
        let notification = "<NotificationConfiguration><QueueConfiguration><Id>all</Id>\
            <Queue>arn:trellis:sqs::audit:webhook</Queue><Event>s3:LifecycleExpiration:*</Event>\
            <Event>s3:LifecycleTransition</Event></QueueConfiguration></NotificationConfiguration>";
        change_setting(&store, &bucket, Setting::Notification, Some(notification.to_owned())).await;
        put(&store, &bucket, "a", 1).await;
        let expire = "<Expiration><Days>2</Days></Expiration>";
        set_rule(&store, &bucket, &format!("{TRANSITION}{expire}{EXPIRE_NONCURRENT}")).await;
        spawn_worker(&store);
        simulation.sleep(7 * SHORT_DAY).await;

        let events = queue.events("audit", "bucket").unwrap();
        let types: Vec<&str> = events.iter().map(|event| event.event.as_str()).collect();
        let expected = [
            "s3:LifecycleTransition",
            "s3:LifecycleExpiration:DeleteMarkerCreated",
            "s3:LifecycleExpiration:Delete",
            "s3:LifecycleExpiration:Delete",
        ];
        assert_eq!(types, expected);
    });
}
