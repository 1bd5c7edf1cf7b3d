//! A node that leaves a partition keeps the blocks of dead versions for the grace period, because the owners may not
//! have them, and downloads may still need them.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::Limits;

use super::{Cluster, INLINE_MAX_BYTES, Simulation};

const YEAR_US: i64 = 365 * 24 * 3_600_000_000;
const GRACE: Duration = Duration::from_secs(200);

#[test]
fn clock_that_is_behind_does_not_shorten_the_grace_period() {
    Simulation::run(1, |simulation| async move {
        let limits = Limits {
            gc_interval_ms: 2_000,
            gc_grace_ms: GRACE.as_secs() * 1000,
            upload_timeout_max_s: 30,
            ..Limits::default()
        };
        let cluster = Cluster::start_with_replicas(&simulation, 4, 3, 3, limits).await;
        let start_collector = |node: usize| cluster.nodes[node].start_collector();
        let body = Bytes::from(vec![1; INLINE_MAX_BYTES + 1]);
        cluster.put(1, "object", &body).await.unwrap();
        cluster.delete(1, "object").await.unwrap();
        (1..4).for_each(start_collector);
        simulation.sleep(4 * GRACE).await;
        assert!(cluster.nodes[1].durable.blocks.names().is_empty());

        let former_owner = &cluster.nodes[0];
        former_owner.process.jump_clock(-4 * YEAR_US);
        cluster.elect_owners(1, &[2, 3, 4]).await;
        cluster.await_transition(&simulation, 1).await;
        simulation.sleep(GRACE / 4).await;
        former_owner.process.jump_clock(4 * YEAR_US);
        simulation.sleep(GRACE / 4).await;
        assert!(cluster.handover().await.is_checking, "the block is still marked");
        start_collector(0);
        simulation.sleep(GRACE / 2).await;
        assert_eq!(former_owner.durable.blocks.names().len(), 1);

        simulation.sleep(2 * GRACE).await;
        assert!(former_owner.durable.blocks.names().is_empty());
        assert!(cluster.handover().await.is_complete());
    });
}
