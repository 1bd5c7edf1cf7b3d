//! Writes under a clock skew of minutes or hours.

use bytes::Bytes;
use trellis_env::simulation::Simulation;
use trellis_s3api::error::StoreError;

use crate::cluster::{Cluster, SETTLE_TIME};

#[test]
fn node_with_clock_skew_coordinates_no_writes_until_it_is_corrected() {
    const MINUTE_US: i64 = 60_000_000;
    for by_us in [MINUTE_US, -MINUTE_US] {
        Simulation::run(4, |simulation| async move {
            let cluster = Cluster::three_nodes(&simulation).await;
            let body = Bytes::from_static(b"body");
            let skew_error = Err(StoreError::Unavailable("this node's clock is skewed".to_owned()));
            cluster.put(0, "before", &body).await.unwrap();
            cluster.nodes[0].process.jump_clock(by_us);
            simulation.sleep(SETTLE_TIME).await;
            assert_eq!(cluster.put(0, "object", &body).await, skew_error);
            assert_eq!(cluster.delete(0, "before").await, skew_error);
            assert_eq!(cluster.get(0, "before").await.unwrap(), body, "it still reads");
            let skew_us = cluster.nodes[0].trust.clock_differs_us().unwrap();
            assert!((skew_us + by_us).abs() < 100_000, "{skew_us}");
            for node in [1, 2] {
                assert_eq!(cluster.nodes[node].trust.clock_differs_us(), None);
                cluster.put(node, "object", &body).await.unwrap();
            }
            cluster.nodes[0].process.jump_clock(-by_us);
            simulation.sleep(SETTLE_TIME).await;
            cluster.put(0, "object", &body).await.unwrap();
        });
    }
}

#[test]
fn row_with_a_future_stamp_does_not_block_later_writes() {
    const HOUR_US: i64 = 3_600_000_000;
    Simulation::run(5, |simulation| async move {
        let mut cluster = Cluster::three_nodes(&simulation).await;
        let body = Bytes::from_static(b"body");
        let jump = |cluster: &Cluster, by_us| cluster.nodes.iter().for_each(|node| node.process.jump_clock(by_us));
        jump(&cluster, HOUR_US);
        cluster.put(1, "object", &body).await.unwrap();
        jump(&cluster, -HOUR_US);
        for name in ["object", "another"] {
            // After a restart, the row of `object` is a replica's only source of a ballot from the future.
            for node_index in 0..3 {
                if node_index != 0 || name == "object" {
                    let rows = cluster.nodes[node_index].durable.rows.clone();
                    cluster.restart(node_index, rows);
                }
            }
            simulation.sleep(SETTLE_TIME).await;
            cluster.put(0, name, &body).await.unwrap();
        }
    });
}
