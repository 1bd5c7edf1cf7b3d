//! Versioned buckets on three nodes: the conformance suite, concurrency, stale caches and garbage collection.

mod annotations;
mod collection;
mod concurrency;
mod reservations;

use std::ops::Bound;

use futures_util::TryStreamExt;
use trellis_env::simulation::Simulation;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::AccessKey;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::settings::versioning::{ObjectLock, Versioning};
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::listing::{Entry, Query};
use trellis_s3api::store::scan::UploadBound;
use trellis_s3api::store::versions::{DeleteObject, ListedVersion, VersionBound, list_versions};
use trellis_s3api::store::{GetObject, ObjectAddress, ObjectStore, PutObject};
use trellis_s3api_testing::conformance::run_versioning;

use super::collection::Cluster;
use super::three_nodes;
use crate::fixtures::key;

pub(super) fn settings(versioning: Versioning, lock: Option<ObjectLock>) -> SettingsChange {
    let mut change = SettingsChange::from([(Setting::Versioning, versioning.document())]);
    change.extend(lock.map(|lock| (Setting::ObjectLock, Some(lock.document()))));
    change
}

impl Cluster {
    /// Sets the bucket's versioning state and, optionally, Object Lock.
    pub(in crate::store) async fn configure(&self, versioning: Versioning, lock: Option<ObjectLock>) {
        let request = self.stores[0].change_settings(&self.origin, &self.bucket, settings(versioning, lock));
        request.await.unwrap();
    }

    pub(super) async fn put_via(&self, node: usize, name: &str, bytes: &[u8]) -> VersionId {
        let key = key(name);
        let body = Body::from_bytes(bytes.to_vec());
        let put = self.stores[node].put_object(&self.origin, &self.bucket, &key, PutObject::default(), body);
        VersionId::from_metadata(&put.await.unwrap().info.metadata).unwrap()
    }

    pub(super) async fn read_by_id(&self, name: &str, version: &VersionId) -> Result<Vec<u8>, StoreError> {
        let key = &key(name);
        let reader =
            self.stores[1].get_object(GetObject::new(ObjectAddress::by_id(&self.bucket, key, version))).await.result?;
        let size = reader.info().size;
        Ok(reader.read(0..size).try_collect::<Vec<_>>().await?.concat())
    }

    pub(super) async fn delete_by_id(&self, name: &str, version: &VersionId) -> Result<(), StoreError> {
        let delete = DeleteObject { version: Some(version.clone()), ..DeleteObject::default() };
        self.stores[0].delete_object(&self.origin, &self.bucket, &key(name), delete).await.map(drop)
    }

    /// All versions of the bucket, listed in pages of `limit`.
    pub(super) async fn all_versions(&self, limit: usize) -> Vec<ListedVersion> {
        let mut versions = Vec::<ListedVersion>::new();
        let mut from = UploadBound::Key(Bound::Unbounded);
        loop {
            let prefix = String::new();
            let delimiter = None;
            let query = Query { prefix, delimiter, from, limit };
            let page = list_versions(&self.stores[1], &self.bucket, query).await.unwrap();
            versions.extend(page.entries.iter().filter_map(Entry::item).cloned());
            match versions.last().filter(|_| page.truncated) {
                Some(last) => from = VersionBound::After(last.key.to_string(), last.version.clone()).into(),
                None => return versions,
            }
        }
    }

    async fn all_ids(&self) -> Vec<VersionId> {
        self.all_versions(1000).await.into_iter().map(|entry| entry.version).collect()
    }
}

#[test]
fn three_nodes_pass_the_versioning_conformance_suite() {
    let violations = Simulation::run(1, |simulation| async move {
        let network = SimulatedNetwork::new(&simulation, Faults::none());
        let stores = three_nodes(&simulation, &network);
        run_versioning(&stores[0], &AccessKey("caller".to_owned())).await
    });
    assert_eq!(violations, vec![]);
}

#[test]
fn pages_of_any_size_list_each_version_once_and_in_order() {
    Simulation::run(2, |simulation| async move {
        let limits = trellis_cluster::Limits { scan_max_rows: 3, ..super::collection::limits() };
        let cluster = Cluster::start_with(simulation, limits).await;
        for name in ["a", "a\0", "legacy-only"] {
            cluster.put(name, b"legacy").await.unwrap();
        }
        let mut expected: Vec<(&str, VersionId)> = ["a\0", "legacy-only"].map(|name| (name, VersionId::null())).into();
        for versioning in [Versioning::Enabled, Versioning::Suspended, Versioning::Enabled] {
            cluster.configure(versioning, None).await;
            let names = if versioning == Versioning::Enabled { &["a", "a\0", "b"][..] } else { &["a"] };
            for name in names {
                let is_null = versioning == Versioning::Suspended;
                for number in 0..if is_null { 1 } else { 9 } {
                    let id = cluster.put_via(0, name, b"content").await;
                    // Runs of tombstones that are longer than a page.
                    if (2..7).contains(&number) {
                        cluster.delete_by_id(name, &id).await.unwrap()
                    } else {
                        expected.insert(0, (name, id))
                    }
                }
            }
        }
        expected.sort_by_key(|(name, _)| *name);
        for limit in [1, 2, 5, 1000] {
            let listing = cluster.all_versions(limit).await;
            let actual: Vec<_> = listing.iter().map(|entry| (entry.key.as_str(), entry.version.clone())).collect();
            assert_eq!(actual, expected, "pages of {limit}");
            for (position, version) in listing.iter().enumerate() {
                assert_eq!(version.is_latest, position == 0 || listing[position - 1].key != version.key, "{version:?}");
            }
        }
    });
}

#[test]
fn usage_counts_versions_and_delete_markers_but_not_the_current_row() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        cluster.put("a", b"1").await.unwrap();
        cluster.configure(Versioning::Enabled, None).await;
        let second = cluster.put_via(0, "a", b"22").await;
        cluster.put_via(1, "a", b"4444").await;
        cluster.delete("a").await.unwrap();
        let usage = async || {
            let id = trellis_store::common::ids::bucket_id(&cluster.bucket);
            let usage = cluster.stores[2].coordinator.usage(&[id], 1, &Default::default()).await[&id];
            (usage.objects, usage.bytes)
        };
        assert_eq!(usage().await, (4, 7));
        cluster.delete_by_id("a", &second).await.unwrap();
        assert_eq!(usage().await, (3, 5));
    });
}
