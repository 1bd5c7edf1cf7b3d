//! An uncontended write takes one round trip between sites.

use trellis_env::simulation::Simulation;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::store::ObjectStore;

use super::{Sites, WAN};

#[test]
fn uncontended_write_takes_one_round_trip_through_any_node_of_three_or_six() {
    for versioning in [Versioning::Unversioned, Versioning::Enabled] {
        for nodes in [3, 6] {
            Simulation::run(1, |simulation| async move {
                let sites = Sites::start(simulation, nodes, WAN, versioning).await;
                for node in 0..usize::from(nodes) {
                    // This fills the node's caches. By the end of the pause, every clock has passed the key's stamp.
                    sites.put(node, "first".to_owned()).await.unwrap();
                    sites.simulation.sleep(3 * WAN).await;
                    for round in 0..4 {
                        // The S3 server looks up the bucket before it calls the store, which renews the cache.
                        let store = &sites.cluster.nodes[node].store;
                        store.bucket(&sites.cluster.bucket.name).await.unwrap();
                        let start = sites.simulation.now();
                        sites.put_or_delete(node, 0, round).await.unwrap();
                        let elapsed = sites.simulation.now() - start;
                        assert!(
                            (WAN..WAN * 5 / 4).contains(&elapsed),
                            "node {node} of {nodes}, {versioning:?}, round {round}: {elapsed:?}"
                        );
                    }
                }
            });
        }
    }
}
