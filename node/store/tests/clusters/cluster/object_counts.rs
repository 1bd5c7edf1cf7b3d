//! The counts of current objects, noncurrent versions and delete markers equal those of a listing.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::{Limits, ObjectCounts};
use trellis_env::simulation::Simulation;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::items::{ItemKey, ItemStore, ItemWrite};
use trellis_s3api::store::listing::{Entry, Query};
use trellis_s3api::store::versions::{ListedVersion, list_versions};

use super::{Cluster, key, origin};

/// Longer than a node needs to read a few rows after its start.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// More objects than one step of a replica's scan reads.
const OBJECTS: usize = 120;
const BODY: Bytes = Bytes::from_static(b"body");

fn name(number: usize) -> String {
    format!("object {:03}", number % (OBJECTS + 10))
}

impl Cluster {
    async fn object_counts(&self) -> Option<ObjectCounts> {
        let store = &self.nodes[0].store;
        let settings = store.buckets.settings_uncached(&self.bucket).await.unwrap();
        let (usage, counts) =
            store.buckets.usage_with_counts(&[(self.bucket.clone(), settings)]).await[&self.bucket.id];
        let total = |counts: ObjectCounts| {
            counts.current_objects + counts.noncurrent_versions + counts.delete_markers + counts.items
        };
        assert!(counts.is_none_or(|counts| total(counts) == usage.objects), "{counts:?}, {usage:?}");
        counts
    }

    async fn versions_of_all_keys(&self) -> Vec<ListedVersion> {
        let query = Query::first_page("", 1000);
        let page = list_versions(&self.nodes[0].store, &self.bucket, query).await.unwrap();
        assert!(!page.truncated);
        page.entries.iter().filter_map(Entry::item).cloned().collect()
    }

    async fn assert_counts_match_listing(&self, simulation: &Simulation, moment: &str) {
        let versions = self.versions_of_all_keys().await;
        let count =
            |is_match: fn(&ListedVersion) -> bool| versions.iter().filter(|version| is_match(version)).count() as u64;
        let expected = ObjectCounts {
            current_objects: count(|version| version.is_latest && version.object.is_some()),
            noncurrent_versions: count(|version| !version.is_latest && version.object.is_some()),
            delete_markers: count(|version| version.object.is_none()),
            items: 0,
        };
        simulation.sleep(SETTLE_TIME).await;
        assert_eq!(self.object_counts().await, Some(expected), "{moment}");
    }

    /// Overwrites, creates and deletes some objects, and deletes some versions permanently.
    async fn change_some_objects(&self, round: usize) {
        for step in 0..8 {
            self.put(0, &name(round * 3 + step * 17), &BODY).await.unwrap();
            self.delete(0, &name(round * 5 + step * 34)).await.unwrap();
        }
        for version in self.versions_of_all_keys().await.iter().skip(round).step_by(9) {
            self.delete_version(version.key.as_str(), &version.version, false).await.unwrap();
        }
    }
}

#[test]
fn counts_match_a_listing_after_versioning_changes_restarts_and_moves() {
    Simulation::run(1, |simulation| async move {
        let mut cluster = Cluster::start_with_replicas(&simulation, 4, 4, 3, Limits::default()).await;
        for number in 0..OBJECTS {
            cluster.put(0, &name(number), &BODY).await.unwrap();
        }
        let states = [Versioning::Enabled, Versioning::Suspended, Versioning::Enabled];
        for (round, versioning) in states.into_iter().enumerate() {
            let change = SettingsChange::from([(Setting::Versioning, versioning.document())]);
            let store = cluster.nodes[0].store.clone();
            store.change_settings(&origin(), &cluster.bucket, change).await.unwrap();
            cluster.change_some_objects(round).await;
            cluster.assert_counts_match_listing(&simulation, "after changes").await;
            // Every node counts its rows again, and the last one does so while they change.
            for node in 0..4 {
                simulation.sleep(SETTLE_TIME).await;
                let rows = cluster.nodes[node].durable.rows.clone();
                cluster.restart(node, rows);
            }
            cluster.change_some_objects(round + 3).await;
            cluster.assert_counts_match_listing(&simulation, "after restarts").await;
        }

        let store = &cluster.nodes[0].store;
        (0..4).for_each(|node| cluster.start_sharding(node));
        store.sharding.split(&cluster.bucket, Some(&key(&name(60)))).await.unwrap();
        cluster.await_split(&simulation, 0).await;
        cluster.assert_counts_match_listing(&simulation, "after a split").await;

        let before = cluster.object_counts().await.unwrap();
        let partition = "partition".to_owned();
        let sort = "sort".to_owned();
        let write = ItemWrite { key: ItemKey { partition, sort }, token: None, value: Some(BODY) };
        store.write_items(&cluster.bucket, vec![write]).await.unwrap();
        simulation.sleep(SETTLE_TIME).await;
        assert_eq!(cluster.object_counts().await, Some(ObjectCounts { items: 1, ..before }));
    });
}
