//! Garbage that no deletion announces: the parts that a completed upload does not use, and files without references.

use std::collections::BTreeSet;
use std::sync::Arc;

use trellis_cluster::{Migration, force, gossip_layouts};
use trellis_env::simulation::Simulation;
use trellis_env::tags::table::BLOCK_REFERENCES;
use trellis_s3api::settings::versioning::Versioning;
use trellis_spec::layout::{Epoch, Forced, Layout};
use trellis_storage::Change;

use super::collection::{COLLECTION_TIME, Cluster, block_hashes, bytes};

const NODES: [usize; 3] = [0, 1, 2];

impl Cluster {
    async fn lose_all_references(&self) {
        self.sleep(COLLECTION_TIME).await;
        for store in &self.stores {
            let rows = &store.coordinator.replica.cells().rows;
            let keys = rows.keys(&[BLOCK_REFERENCES], &[BLOCK_REFERENCES + 1], usize::MAX);
            let removals = keys.unwrap().value.into_iter().map(|key| (key, Change::Remove));
            rows.apply(removals.collect()).unwrap();
        }
    }

    async fn request_scrubs(&self) {
        for store in &self.stores {
            store.coordinator.replica.repairs().scrub_now();
        }
        self.sleep(COLLECTION_TIME).await;
    }

    /// Starts the workers that follow a forced layout.
    fn start_recovery(&self, node: usize) {
        let spawner = self.nodes[node].env().spawner;
        let store = &self.stores[node];
        let migration = Migration::new(store.coordinator.clone(), Arc::new(store.clone()));
        spawner.spawn("migration", Box::pin(migration.run()));
        spawner.spawn("gossip", Box::pin(gossip_layouts(store.coordinator.clone())));
        spawner.spawn("reconciliation", Box::pin(store.clone().reconcile_buckets()));
    }

    async fn force_same_layout(&self) {
        let coordinator = &self.stores[0].coordinator;
        let next = Layout {
            version: self.layout.version.next(),
            previous: self.layout.hash(),
            forced: Some(Forced::assess(&coordinator.layouts().knowledge(), Epoch(1), BTreeSet::new())),
            ..self.layout.clone()
        };
        force(coordinator, &next).await.unwrap();
    }
}

#[test]
fn repeated_and_omitted_parts_are_collected_while_their_object_lives() {
    for versioning in [None, Some(Versioning::Enabled)] {
        Simulation::run(1, move |simulation| async move {
            let cluster = Cluster::start(simulation).await;
            if let Some(versioning) = versioning {
                cluster.configure(versioning, None).await;
            }
            let upload = cluster.start_upload("a").await;
            let mut parts = Vec::new();
            for (seed, number) in (1..).zip([1, 1, 2, 3]) {
                parts.push(cluster.upload_part("a", &upload, number, &bytes(seed, 2)).await);
            }
            cluster.sleep(COLLECTION_TIME).await;
            cluster.complete("a", &upload, &parts[1..3]).await;
            cluster.sleep(COLLECTION_TIME).await;
            let body = [bytes(2, 2), bytes(3, 2)].concat();
            assert_eq!(cluster.stored_blocks(&NODES), block_hashes(&body));
            assert_eq!(cluster.get("a").await.unwrap(), body);
        });
    }
}

#[test]
fn scrub_restores_the_references_of_files_that_are_in_use() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        cluster.put("a", &bytes(1, 2)).await.unwrap();
        cluster.lose_all_references().await;
        cluster.request_scrubs().await;
        // Only the restored references lead the collector to the blocks.
        cluster.delete("a").await.unwrap();
        cluster.sleep(COLLECTION_TIME).await;
        assert_eq!(cluster.stored_blocks(&NODES), BTreeSet::new());
    });
}

#[test]
fn file_without_references_is_removed_only_after_a_force_and_if_no_row_part_or_page_uses_it() {
    Simulation::run(2, |simulation| async move {
        let mut cluster = Cluster::start(simulation).await;
        let [listed, paged, in_parts, unused] = [bytes(1, 2), bytes(2, 70), bytes(3, 2), bytes(4, 2)];
        for (name, body) in [("listed", &listed), ("paged", &paged), ("unused", &unused)] {
            cluster.put(name, body).await.unwrap();
        }
        let upload = cluster.start_upload("in parts").await;
        let part = cluster.upload_part("in parts", &upload, 1, &in_parts).await;
        cluster.complete("in parts", &upload, &[part]).await;
        cluster.lose_all_references().await;
        cluster.delete("unused").await.unwrap();

        // The rows may be those of an older data directory.
        cluster.request_scrubs().await;
        for node in NODES {
            assert!(cluster.stored_blocks(&[node]).is_superset(&block_hashes(&unused)));
        }

        // The offline replica may have a row that the others have lost.
        cluster.nodes[2].crash();
        [0, 1].into_iter().for_each(|node| cluster.start_recovery(node));
        cluster.force_same_layout().await;
        cluster.sleep(COLLECTION_TIME).await;
        assert!(cluster.stored_blocks(&[0]).is_superset(&block_hashes(&unused)));

        cluster.restart(2);
        cluster.start_recovery(2);
        cluster.sleep(2 * COLLECTION_TIME).await;
        let used = block_hashes(&[listed, paged, in_parts].concat());
        for node in NODES {
            assert_eq!(cluster.stored_blocks(&[node]), used);
        }
        // Only the restored references lead the collector to these blocks.
        for name in ["listed", "paged", "in parts"] {
            cluster.delete(name).await.unwrap();
        }
        cluster.sleep(2 * COLLECTION_TIME).await;
        assert_eq!(cluster.stored_blocks(&NODES), BTreeSet::new());
    });
}
