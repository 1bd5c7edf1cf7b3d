//! Searches with lagging replicas, failed writes and versions.
//!
//! Replicas evaluate the filter of a [search](trellis_spec::search) on *sections* of a key range. A section on whose
//! rows no majority agrees is *disputed*, and is read and repaired as in a listing.

use std::time::Duration;

use trellis_env::simulation::Simulation;
use trellis_link::PeerId;
use trellis_s3api::body::Body;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::InternalMetadataChange;
use trellis_s3api::query::Filter;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::store::search::Search;
use trellis_s3api::store::versions::DeleteObject;
use trellis_s3api::store::{ObjectAddress, ObjectStore, PutObject};
use trellis_s3api::tags;
use trellis_spec::gate::GateState;
use trellis_store::common::index::BucketIndex;

use super::collection::Cluster;
use crate::fixtures::key;

const MOON_FILTER: &str = "tags.project = 'moon'";

pub(super) fn tagged(project: &str) -> PutObject {
    let mut put = PutObject::default();
    let tag = (tags::HEADER.to_owned(), format!("project={project}"));
    put.metadata.internal.extend([tag]);
    put
}

impl Cluster {
    /// The keys of the project `moon`, searched in pages of `limit`.
    pub(super) async fn search_keys(&self, node: usize, prefix: &str, limit: usize) -> Vec<String> {
        let mut keys = Vec::new();
        let mut next = Some(String::new());
        while let Some(from) = next {
            let search =
                Search { prefix: prefix.to_owned(), from, limit, filter: Some(Filter::parse(MOON_FILTER).unwrap()) };
            let page = self.stores[node].search(&self.bucket, search).await.unwrap();
            assert!(page.objects.len() <= limit);
            keys.extend(page.objects.iter().map(|object| object.listed.key.to_string()));
            next = page.next;
        }
        keys
    }

    /// The number of sections in a first round, and of those that are disputed; `None` if pages must be read instead.
    pub(super) async fn sections(&self, node: usize) -> Option<(usize, usize)> {
        let range = BucketIndex::of(&self.bucket).keys(GateState::default(), "", Vec::new(), 1000);
        let sections = self.stores[node].coordinator.search(&range, MOON_FILTER).await.unwrap()?.sections;
        let disputed = sections.iter().filter(|section| section.matches.is_none());
        Some((sections.len(), disputed.count()))
    }

    async fn put_tagged(&self, name: &str, project: &str) -> Result<(), StoreError> {
        let key = key(name);
        let body = Body::from_bytes(vec![1]);
        let put = self.stores[0].put_object(&self.origin, &self.bucket, &key, tagged(project), body);
        put.await.map(drop)
    }

    async fn retag(&self, name: &str, project: &str) {
        let key = key(name);
        let tag = Some(format!("project={project}"));
        let change = InternalMetadataChange::from([(tags::HEADER.to_owned(), tag)]);
        let request =
            self.stores[0].change_internal_metadata(&self.origin, ObjectAddress::current(&self.bucket, &key), change);
        request.await.unwrap();
    }

    /// Waits until no request is being retried, and then disconnects only this node.
    async fn isolate_only(&self, node: usize) {
        self.simulation.sleep(Duration::from_secs(10)).await;
        self.network.heal();
        let isolated = PeerId(self.members[node].key);
        for other in self.members.iter().map(|member| PeerId(member.key)) {
            self.network.cut(isolated, other);
            self.network.cut(other, isolated);
        }
    }
}

#[test]
fn a_lagging_replica_changes_no_result() {
    for is_versioned in [false, true] {
        Simulation::run(1, |simulation| async move {
            let cluster = Cluster::start(simulation).await;
            for name in ["deleted", "legacy", "replaced", "retagged"] {
                cluster.put_tagged(name, "moon").await.unwrap();
            }
            if is_versioned {
                cluster.configure(Versioning::Enabled, None).await;
            }
            cluster.put_tagged("promoted", "mars").await.unwrap();
            cluster.isolate_only(2).await;
            cluster.delete("deleted").await.unwrap();
            cluster.put_tagged("new", "moon").await.unwrap();
            cluster.put_tagged("replaced", "mars").await.unwrap();
            cluster.retag("retagged", "mars").await;
            cluster.retag("promoted", "moon").await;
            cluster.isolate_only(0).await;
            assert!(cluster.sections(2).await.is_some());
            for limit in [1000, 1] {
                assert_eq!(cluster.search_keys(2, "", limit).await, ["legacy", "new", "promoted"]);
            }
        });
    }
}

#[test]
fn a_failed_write_on_one_replica_does_not_hide_an_object_from_only_one_search() {
    for is_delete in [false, true] {
        Simulation::run(2, |simulation| async move {
            let cluster = Cluster::start(simulation).await;
            cluster.isolate_only(2).await;
            cluster.put_tagged("key", "moon").await.unwrap();
            let [first, second] = [0, 1].map(|node| PeerId(cluster.members[node].key));
            // The second node offers its write to the first one, and does not store it without a reply.
            let store = &cluster.stores[1];
            let origin = &cluster.origin;
            let bucket = &cluster.bucket;
            store.settings(bucket).await.unwrap();
            cluster.network.cut(first, second);
            let key = key("key");
            let body = Body::from_bytes(vec![1]);
            let failed = if is_delete {
                store.delete_object(origin, bucket, &key, DeleteObject::default()).await.map(drop)
            } else {
                store.put_object(origin, bucket, &key, tagged("mars"), body).await.map(drop)
            };
            assert_eq!(failed, Err(StoreError::OutcomeUnknown));
            for (isolated, node) in [(1, 0), (0, 1)] {
                cluster.isolate_only(isolated).await;
                assert_eq!(cluster.search_keys(node, "", 1000).await, [""; 0]);
            }
        });
    }
}

#[test]
fn only_the_chunk_that_differs_is_read_and_repaired() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let name = |number: usize| format!("{number:04}");
        for number in 0..1500 {
            let project = if number % 100 == 0 { "moon" } else { "mars" };
            cluster.put_tagged(&name(number), project).await.unwrap();
        }
        cluster.isolate_only(2).await;
        cluster.retag(&name(700), "mars").await;
        cluster.isolate_only(0).await;
        let (sections, disputed) = cluster.sections(2).await.unwrap();
        assert!(sections > 2 && disputed == 1, "{disputed} of {sections}");
        let expected: Vec<_> = (0..1500).step_by(100).filter(|number| *number != 700).map(name).collect();
        assert_eq!(cluster.search_keys(2, "", 1000).await, expected);
        assert_eq!(cluster.sections(2).await, Some((sections, 0)));
        assert_eq!(cluster.search_keys(2, "", 4).await, expected);
        assert_eq!(cluster.search_keys(2, "1", 4).await, expected[9..]);
    });
}

#[test]
fn deleting_the_current_version_makes_the_previous_one_match() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        cluster.configure(Versioning::Enabled, None).await;
        cluster.put_tagged("key", "moon").await.unwrap();
        let untagged = cluster.put_via(0, "key", b"newer").await;
        assert_eq!(cluster.search_keys(1, "", 1000).await, [""; 0]);
        cluster.delete_by_id("key", &untagged).await.unwrap();
        assert_eq!(cluster.search_keys(1, "", 1000).await, ["key"]);
    });
}
