//! The number of round trips between nodes for each operation, which dominates latency in a geo-distributed cluster.

use std::collections::BTreeMap;
use std::future::Future;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::settings::Setting;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::store::multipart::{Completion as CompletionBody, NamedPart, PART_MIN_BYTES};
use trellis_s3api::store::scan::{Scan, UploadId};
use trellis_s3api::store::versions::{DeleteObject, VersionBound, VersionScan};
use trellis_s3api::store::{CompleteUpload, NewUpload, ObjectStore, Origin, PartTarget, PutObject};
use trellis_spec::row::{Body as RowBody, Completion, Object, PageRef, UploadState};
use trellis_spec::stamp::Stamp;
use trellis_store::common::ids::parse_upload_id;
use trellis_store::common::support::CoordinatorExt;
use trellis_store::data::uploads::assembly::fingerprint;

use super::{ClusterStore, three_nodes, three_nodes_with};
use crate::fixtures::{key, open, origin};

/// Far longer than any simulated disk or CPU delay.
const ROUND_TRIP: Duration = Duration::from_secs(1);

/// A client of the first of three nodes, with a bucket.
struct Client {
    simulation: Simulation,
    stores: Vec<ClusterStore>,
    origin: Origin,
    bucket: BucketInfo,
}

fn with_client<F: Future<Output = ()>>(seed: u64, scenario: impl FnOnce(Client) -> F) {
    with_latency(seed, ROUND_TRIP, scenario);
}

fn with_latency<F: Future<Output = ()>>(seed: u64, round_trip: Duration, scenario: impl FnOnce(Client) -> F) {
    Simulation::run(seed, |simulation| async move {
        let faults = Faults { delay_min: round_trip / 2, jitter_max: Duration::ZERO, ..Faults::none() };
        let stores = three_nodes(&simulation, &SimulatedNetwork::new(&simulation, faults));
        let origin = origin();
        let name = BucketName::parse("far-away").unwrap();
        let bucket = stores[0].create_bucket(&origin, &name, None).await.unwrap();
        let client = Client { simulation, stores, origin, bucket };
        scenario(client).await;
    });
}

fn bytes(length: usize) -> Bytes {
    vec![7; length].into()
}

impl Client {
    fn store(&self) -> &ClusterStore {
        &self.stores[0]
    }

    /// Runs an operation, and returns its number of round trips with its result.
    async fn count_round_trips<T>(&self, operation: impl Future<Output = Result<T, StoreError>>) -> (u128, T) {
        let before = self.simulation.now();
        let result = operation.await.unwrap();
        let elapsed = self.simulation.now() - before;
        (elapsed.as_millis() / ROUND_TRIP.as_millis(), result)
    }

    async fn put(&self, name: &str, length: usize, condition: WriteCondition) -> u128 {
        let put = PutObject { condition, ..PutObject::default() };
        let body = Body::from_bytes(bytes(length));
        self.count_round_trips(self.store().put_object(&self.origin, &self.bucket, &key(name), put, body)).await.0
    }

    async fn get(&self, name: &str) -> (u128, usize) {
        let read = async {
            let reader = open(self.store(), &self.bucket, name).await?;
            let size = reader.info().size;
            let mut stream = reader.read(0..size);
            let mut length = 0;
            while let Some(chunk) = stream.next().await {
                length += chunk?.len();
            }
            Ok(length)
        };
        self.count_round_trips(read).await
    }

    async fn upload(&self, name: &str) -> (UploadId, CompletionBody) {
        let store = self.store();
        let key = key(name);
        let new = NewUpload::default();
        let upload = store.create_upload(&self.origin, &self.bucket, &key, new).await;
        let upload = upload.unwrap();
        let mut request = CompletionBody::default();
        for number in 1..=2 {
            let key = key.clone();
            let upload = upload.clone();
            let target = PartTarget { key, upload, number };
            let body = Body::from_bytes(bytes(usize::try_from(PART_MIN_BYTES).unwrap()));
            let part = store.put_part(&self.origin, &self.bucket, &target, body).await;
            request.parts.push(NamedPart { number, etag: part.unwrap().etag, checksum: None });
        }
        (upload, request)
    }

    async fn complete(
        &self,
        name: &str,
        upload: &UploadId,
        request: &CompletionBody,
        condition: WriteCondition,
    ) -> Result<(), StoreError> {
        let request = request.clone();
        let store = self.store();
        let key = key(name);
        store
            .complete_upload(&self.origin, &self.bucket, &key, CompleteUpload::new(upload, request, condition))
            .await
            .map(drop)
    }
}

fn if_absent() -> WriteCondition {
    WriteCondition { if_none_match: Some(EtagSet::Any), ..WriteCondition::none() }
}

#[test]
fn basic_operations_take_the_minimum_number_of_round_trips() {
    with_client(1, |client| async move {
        let small = client.put("small", 1_000, WriteCondition::none()).await;
        let large = client.put("large", 1_000_000, WriteCondition::none()).await;
        let created = client.put("created", 1_000, if_absent()).await;
        assert_eq!((small, large, created), (1, 2, 2), "PUT: small, large, conditional");

        let small = client.get("small").await;
        let large = client.get("large").await;
        assert_eq!((small, large), ((1, 1_000), (1, 1_000_000)), "GET: small, large");

        let scan = Scan::first_page("", 1_000);
        let list = client.store().scan(&client.bucket, scan);
        let (cost, page) = client.count_round_trips(list).await;
        assert_eq!((cost, page.entries.len()), (1, 3), "LIST");

        let name = key("small");
        let condition = WriteCondition::none();
        let delete =
            client.store().delete_object(&client.origin, &client.bucket, &name, DeleteObject::current(condition));
        assert_eq!(client.count_round_trips(delete).await.0, 1, "DELETE");
    });
}

#[test]
fn listing_skips_short_tombstones_in_one_round_trip() {
    list_after_tombstones(1500, 4, 1);
}

/// A few hundred of these keys fill a message.
#[test]
fn listing_skips_many_pages_of_tombstones_in_three_round_trips() {
    list_after_tombstones(3000, 1000, 3);
}

fn list_after_tombstones(deleted: u32, key_bytes: usize, round_trips: u128) {
    with_client(5, |client| async move {
        let delete = async |number: u32| {
            let name = key(&format!("{number:0key_bytes$}"));
            let condition = WriteCondition::none();
            let store = client.store();
            store.delete_object(&client.origin, &client.bucket, &name, DeleteObject::current(condition)).await.unwrap();
        };
        join_all((0..deleted).map(delete)).await;
        client.put("last", 1, WriteCondition::none()).await;
        let scan = Scan::first_page("", 1_000);
        let (cost, page) = client.count_round_trips(client.store().scan(&client.bucket, scan.clone())).await;
        assert_eq!((cost, page.entries.len()), (round_trips, 1));
        let rewritten_key = format!("{:0key_bytes$}", deleted / 2);
        client.put(&rewritten_key, 1, WriteCondition::none()).await;
        let (cost, page) = client.count_round_trips(client.store().scan(&client.bucket, scan)).await;
        assert_eq!((cost, &page.entries[0].key), (round_trips, &key(&rewritten_key)));
    });
}

/// A slow disk shortens pages too.
#[test]
fn listing_skips_tombstones_after_a_short_page() {
    Simulation::run(5, |simulation| async move {
        let faults = Faults { delay_min: ROUND_TRIP / 2, jitter_max: Duration::ZERO, ..Faults::none() };
        let limits = Limits { scan_max_bytes: 1 << 10, ..Limits::default() };
        let stores = three_nodes_with(&simulation, &SimulatedNetwork::new(&simulation, faults), &limits);
        let store = &stores[0];
        let origin = origin();
        let name = BucketName::parse("far-away").unwrap();
        let bucket = store.create_bucket(&origin, &name, None).await.unwrap();
        let keys: Vec<_> = (0..300).map(|number| key(&format!("{number:0100}"))).collect();
        join_all((keys.iter()).map(|key| store.delete_object(&origin, &bucket, key, DeleteObject::default()))).await;
        let scan = Scan::first_page("", 1_000);
        let started = simulation.now();
        assert!(store.scan(&bucket, scan).await.unwrap().entries.is_empty());
        assert!((2 * ROUND_TRIP..4 * ROUND_TRIP).contains(&(simulation.now() - started)));
    });
}

#[test]
fn completing_an_upload_costs_four_round_trips() {
    with_client(2, |client| async move {
        let (upload, request) = client.upload("film").await;
        let complete = client.complete("film", &upload, &request, WriteCondition::none());
        assert_eq!(client.count_round_trips(complete).await.0, 4);

        let (upload, request) = client.upload("song").await;
        let complete = client.complete("song", &upload, &request, if_absent());
        assert_eq!(client.count_round_trips(complete).await.0, 5);
    });
}

#[test]
fn only_the_first_request_waits_for_a_lookup() {
    with_latency(4, Duration::from_millis(100), |client| async move {
        let name = &client.bucket.name;
        client.store().bucket(name).await.unwrap();
        // Longer than the cache TTL in total, in steps shorter than half of it.
        for _ in 0..20 {
            client.simulation.sleep(Duration::from_millis(700)).await;
            let before = client.simulation.now();
            client.store().bucket(name).await.unwrap();
            assert!(client.simulation.now() - before < Duration::from_millis(100));
        }
    });
}

#[test]
fn upload_is_reopened_if_its_claim_has_no_manifest() {
    with_client(3, |client| async move {
        let (upload, request) = client.upload("film").await;
        leave_claim(&client, &upload, &request, vec![10]).await;

        let complete = || client.complete("film", &upload, &request, WriteCondition::none());
        // The interrupted completion has not reached its deadline, so its coordinator may still be running.
        assert_eq!(complete().await, Err(StoreError::SlowDown));
        client.simulation.sleep(Duration::from_secs(60)).await;
        // The first request finds that completion abandoned, and reopens the upload. The client's retry completes it.
        assert_eq!(complete().await, Err(StoreError::SlowDown));
        assert_eq!(complete().await, Ok(()));
        let size = 2 * usize::try_from(PART_MIN_BYTES).unwrap();
        assert_eq!(client.get("film").await.1, size);
    });
}

#[test]
fn rejected_retry_of_a_completion_does_not_let_an_abort_overtake_the_first_request() {
    with_latency(3, Duration::from_millis(10), |client| async move {
        let (upload, request) = client.upload("film").await;
        client.put("film", 1, WriteCondition::none()).await;
        leave_claim(&client, &upload, &request, Vec::new()).await;
        let retry = client.complete("film", &upload, &request, if_absent()).await;
        assert_eq!(retry, Err(StoreError::PreconditionFailed));

        let name = key("film");
        let abort = || client.store().abort_upload(&client.origin, &client.bucket, &name, &upload);
        // The first request can still write the object.
        assert_eq!(abort().await, Err(StoreError::SlowDown));
        client.simulation.sleep(Duration::from_secs(120)).await;
        assert_eq!(abort().await, Ok(()));
    });
}

/// Creates the state that a coordinator leaves if it stops just after it has *claimed* an upload, by recording its
/// completion in the upload's row. The manifest, which lists the parts, has pages of these sizes, and none of them is
/// stored.
async fn leave_claim(client: &Client, upload: &UploadId, request: &CompletionBody, page_bytes: Vec<u64>) {
    let store = client.store();
    let id = parse_upload_id(upload).unwrap();
    let stored_upload = store.uploads.stored_upload(&client.bucket, &key("film"), id).await.unwrap();
    let stamp = store.coordinator.stamp(Stamp::ZERO);
    let manifest = store.coordinator.fresh_version();
    let object = Object {
        version: manifest,
        modified_ms: 0,
        size: 10,
        etag: "never-2".to_owned(),
        headers: BTreeMap::new(),
        body: RowBody::Paged(PageRef { manifest, page_bytes }),
    };
    let completion = Completion {
        op: store.coordinator.fresh_op(),
        asked: fingerprint(request),
        object,
        stamp,
        until: stamp.time + 10_000_000,
    };
    let state = UploadState::Completing(completion);
    let result = store.uploads.change_state(&stored_upload, store.coordinator.fresh_op(), state).await;
    assert!(result.unwrap().is_some());
}

#[test]
fn versioning_adds_no_round_trip_to_reads_and_small_writes() {
    // The bucket stays cached for the whole test, as it does for S3 requests.
    Simulation::run(1, |simulation| async move {
        let faults = Faults { delay_min: ROUND_TRIP / 2, jitter_max: Duration::ZERO, ..Faults::none() };
        let limits = Limits { metadata_cache_ttl_ms: 600_000, ..Limits::default() };
        let stores = three_nodes_with(&simulation, &SimulatedNetwork::new(&simulation, faults), &limits);
        let origin = origin();
        let name = BucketName::parse("far-away").unwrap();
        let bucket = stores[0].create_bucket(&origin, &name, None).await.unwrap();
        let client = Client { simulation, stores, origin, bucket };
        let store = client.store();
        let origin = &client.origin;
        let bucket = &client.bucket;
        client.put("legacy", 10, WriteCondition::none()).await;
        let enable = [(Setting::Versioning, Versioning::Enabled.document())].into();
        store.change_settings(origin, bucket, enable).await.unwrap();
        store.settings(bucket).await.unwrap();

        assert_eq!(client.put("a", 10, WriteCondition::none()).await, 1);
        assert_eq!(client.put("a", 11, WriteCondition::none()).await, 1);
        assert_eq!([client.get("a").await, client.get("legacy").await], [(1, 11), (1, 10)]);
        assert_eq!(client.put("large", 100_000, WriteCondition::none()).await, 2);
        assert_eq!(client.put("new", 10, WriteCondition::create()).await, 3);
        let key = key("a");
        let marker = DeleteObject::default();
        let (cost, marker) = client.count_round_trips(store.delete_object(origin, bucket, &key, marker)).await;
        assert_eq!(cost, 1);

        let prefix = String::new();
        let from = Bound::Unbounded;
        let limit = 100;
        let (cost, objects) =
            client.count_round_trips(store.scan(bucket, Scan { prefix, from, limit, until: None })).await;
        assert_eq!((cost, objects.entries.len()), (1, 3));
        let prefix = String::new();
        let from = VersionBound::Key(Bound::Unbounded);
        let (cost, versions) =
            client.count_round_trips(store.scan_versions(bucket, VersionScan::new(prefix, from, limit))).await;
        assert_eq!((cost, versions.entries.len()), (1, 6));

        let by_id = DeleteObject { version: marker.version, ..DeleteObject::default() };
        assert_eq!(client.count_round_trips(store.delete_object(origin, bucket, &key, by_id)).await.0, 2);

        let (upload, parts) = client.upload("film").await;
        let completion = client.complete("film", &upload, &parts, WriteCondition::none());
        assert_eq!(client.count_round_trips(completion).await.0, 7);
    });
}
