//! A request for a small part of a large folder or object reads few rows.

use std::ops::Bound::Unbounded;

use futures_util::{StreamExt, stream};
use trellis_env::simulation::Simulation;
use trellis_s3api::body::Body;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::listing::{Query, list_objects};
use trellis_s3api::store::multipart::{Completion, NamedPart};
use trellis_s3api::store::scan::UploadBound;
use trellis_s3api::store::versions::list_versions;
use trellis_s3api::store::{CompleteUpload, HeadObject, NewUpload, ObjectStore, PartTarget};
use trellis_store::ClusterStore;

use super::workload::{Cluster, create_bucket, put};
use crate::fixtures::{head, key, open, origin};

const FOLDERS: usize = 4;
const FOLDER_KEYS: usize = 150;

impl Cluster {
    /// The rows that all replicas read for one request, on average over the coordinators.
    async fn rows_read(&mut self, request: impl AsyncFn(&ClusterStore)) -> usize {
        self.request("request", request).await;
        self.costs["request"].rows / self.stores.len()
    }
}

fn query(delimiter: Option<&str>, limit: usize) -> Query {
    Query { prefix: String::new(), delimiter: delimiter.map(str::to_owned), from: UploadBound::Key(Unbounded), limit }
}

#[test]
fn listing_reads_neither_the_contents_of_folders_nor_far_beyond_its_limit() {
    for is_versioned in [false, true] {
        Simulation::run(1, |simulation| async move {
            let mut cluster = Cluster::start(simulation);
            let store = &cluster.stores[0];
            let bucket = &create_bucket(store, "folders").await;
            if is_versioned {
                let change = SettingsChange::from([(Setting::Versioning, Versioning::Enabled.document())]);
                store.change_settings(&origin(), bucket, change).await.unwrap();
            }
            let add = async |number: usize| {
                put(store, bucket, &format!("{}/{number:04}", number % FOLDERS)).await;
            };
            let numbers = stream::iter(0..FOLDERS * FOLDER_KEYS);
            numbers.for_each_concurrent(20, |number| Box::pin(add(number))).await;

            for lists_versions in [false, true] {
                let mut rows = Vec::new();
                for (delimiter, limit, expected) in
                    [(None, 1000, FOLDERS * FOLDER_KEYS), (Some("/"), 1000, FOLDERS), (None, 1, 1)]
                {
                    let list = async |store: &ClusterStore| {
                        let query = query(delimiter, limit);
                        let count = if lists_versions {
                            list_versions(store, bucket, query).await.unwrap().entries.len()
                        } else {
                            list_objects(store, bucket, query).await.unwrap().entries.len()
                        };
                        assert_eq!(count, expected);
                    };
                    rows.push(cluster.rows_read(list).await);
                }
                let [all, folders, first] = rows[..] else { unreachable!() };
                assert!(
                    folders < all / 2 && first < all / 20,
                    "{rows:?}, versioned: {is_versioned}, versions: {lists_versions}"
                );
            }
        });
    }
}

#[test]
fn read_loads_the_parts_of_an_object_only_on_request() {
    const PARTS: u16 = 450;
    Simulation::run(2, |simulation| async move {
        let mut cluster = Cluster::start(simulation);
        let store = &cluster.stores[0];
        let origin = origin();
        let name = key("parts");
        let bucket = &create_bucket(store, "objects").await;
        put(store, bucket, "plain").await;
        let upload = store.create_upload(&origin, bucket, &name, NewUpload::default()).await;
        let upload = upload.unwrap();
        let mut completion = Completion::default();
        for number in 1..=PARTS {
            let target = PartTarget { key: name.clone(), upload: upload.clone(), number };
            let body = Body::from_bytes(number.to_be_bytes().to_vec());
            let part = store.put_part(&origin, bucket, &target, body).await.unwrap();
            completion.parts.push(NamedPart { number, etag: part.etag, checksum: None });
        }
        let request = CompleteUpload::new(&upload, completion, Default::default());
        store.complete_upload(&origin, bucket, &name, request).await.unwrap();

        let plain = cluster.rows_read(async |store| _ = head(store, bucket, "plain").await.unwrap()).await;
        let without_parts = async |store: &ClusterStore| {
            assert_eq!(head(store, bucket, "parts").await.unwrap().etag.parts(), usize::from(PARTS));
        };
        assert_eq!(cluster.rows_read(without_parts).await, plain);
        let range = async |store: &ClusterStore| {
            let reader = open(store, bucket, "parts").await.unwrap();
            assert_eq!(reader.read(600..602).next().await.unwrap().unwrap()[..], 301_u16.to_be_bytes());
        };
        let range = cluster.rows_read(range).await;
        let with_parts = async |store: &ClusterStore| {
            let request = HeadObject { needs_parts: true, ..HeadObject::current(bucket, &name) };
            assert_eq!(store.head_object(request).await.result.unwrap().parts.len(), usize::from(PARTS));
        };
        let with_parts = cluster.rows_read(with_parts).await;
        assert!(range < with_parts, "{range} rows for a range, {with_parts} for all parts");
    });
}
