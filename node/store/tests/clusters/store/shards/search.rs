//! Searches return the same results in every [stage](trellis_spec::shard::Stage) of the move of a key range between
//! [shards](trellis_spec::shard).

use trellis_env::simulation::Simulation;
use trellis_s3api::settings::versioning::Versioning;
use trellis_spec::shard::ShardMap;

use crate::store::collection::Cluster;
use crate::store::search::tagged;

#[test]
fn searches_are_correct_in_every_stage() {
    for is_versioned in [false, true] {
        Simulation::run(1, |simulation| async move {
            let cluster = Cluster::sharded(simulation).await;
            if is_versioned {
                cluster.configure(Versioning::Enabled, None).await;
            }
            let put = async |name: &str, project: &str| cluster.put_with(0, name, b"x", tagged(project)).await.unwrap();
            for name in ["a", "a0", "m", "z", "z0"] {
                put(name, "moon").await;
            }
            let mut round = 0;
            let visit = async |map: &ShardMap| {
                for prefix in ["a", "z"] {
                    put(&format!("{prefix}{round}"), "mars").await;
                    put(&format!("{prefix}{}", round + 1), "moon").await;
                }
                round += 1;
                let expected = ["a", &format!("a{round}"), "m", "z", &format!("z{round}")];
                for limit in [1000, 2] {
                    assert_eq!(cluster.search_keys(4, "", limit).await, expected, "{:?}", map.current_move());
                }
                assert_eq!(cluster.search_keys(3, "z", 1000).await, expected[3..]);
                assert!(cluster.sections(2).await.is_some());
            };
            cluster.in_every_stage("m", visit).await;
        });
    }
}
