//! The rebuild of a shard map after a forced layout, when an interrupted move covers an object whose body is lost.

use std::time::Duration;

use trellis_cluster::Scrub;
use trellis_env::simulation::Simulation;
use trellis_env::tags::table::INLINE_BODIES;
use trellis_s3api::error::StoreError;
use trellis_storage::{Change, corrupt_key};

use super::Disaster;
use crate::fixtures::key;

#[test]
fn a_rebuild_merges_an_object_whose_body_is_lost() {
    for is_merge in [false, true] {
        Simulation::run(2, move |simulation| async move {
            let mut disaster = Disaster::new(simulation, |shared_replicas| shared_replicas <= 1).await;
            let names = ["a", "b-lost", "y-lost", "z"];
            disaster.isolate_stale().await;
            if is_merge {
                disaster.advance(disaster.split().await, 3).await;
            }
            for name in names {
                disaster.put(name, &[7; 1000]).await.unwrap();
            }
            disaster.cluster.sleep(Duration::from_secs(1)).await;
            let stores = disaster.cluster.stores.iter().enumerate();
            for (_, store) in stores.filter(|(node, _)| *node != disaster.stale) {
                let rows = &store.coordinator.replica.cells().rows;
                let bodies = rows.keys(&[INLINE_BODIES], &[INLINE_BODIES + 1], usize::MAX).unwrap();
                for body in bodies.value.into_iter().filter(|body| body.ends_with(b"lost")) {
                    let listed = (corrupt_key(&body), Change::Put(Default::default()));
                    rows.apply(vec![(body, Change::Remove), listed]).unwrap();
                }
            }
            let store = disaster.store();
            let bucket = &disaster.cluster.bucket;
            let map =
                if is_merge { store.sharding.merge(bucket, &key("m")).await.unwrap() } else { disaster.split().await };
            disaster.advance(map, 1).await;
            // These writes store the fences of the new stage.
            for name in ["a", "z"] {
                disaster.put(name, &[8; 1000]).await.unwrap();
            }
            disaster.fail_and_force().await;
            // The scrubbers declare the losses, without which the transition does not finish.
            for node in disaster.survivors() {
                let scrub = Scrub::new(disaster.cluster.stores[node].coordinator.clone());
                let env = disaster.cluster.nodes[node].env();
                env.spawner.spawn("scrub", Box::pin(scrub.run()));
            }
            disaster.reconcile().await;

            let listed = disaster.cluster.list_keys_and_sizes(disaster.client_node, "", 2).await;
            assert_eq!(listed, names.map(|name| (name.to_owned(), 1000)));
            for name in ["b-lost", "y-lost"] {
                let read = disaster.get(name).await;
                assert!(matches!(read, Err(StoreError::Unavailable(_))), "{read:?}");
            }
        });
    }
}
