//! A node that leaves a partition keeps its blocks for the grace period, because downloads may still need them.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::{Collector, Limits};

use super::{Cluster, INLINE_MAX_BYTES, Simulation};

const YEAR_US: i64 = 365 * 24 * 3_600_000_000;
const GRACE: Duration = Duration::from_secs(200);

#[test]
fn clock_that_is_behind_does_not_shorten_the_grace_period() {
    Simulation::run(1, |simulation| async move {
        let limits = Limits {
            collect_pause_ms: 2_000,
            collect_grace_ms: GRACE.as_secs() * 1000,
            ..Limits::default()
        };
        let cluster = Cluster::start_with_replicas(&simulation, 4, 3, 3, limits).await;
        let body = Bytes::from(vec![1; INLINE_MAX_BYTES + 1]);
        cluster.put(1, "object", &body).await.unwrap();
        let former_owner = &cluster.nodes[0];
        let collector = Box::pin(Collector::new(former_owner.coordinator.clone()).run());
        former_owner.process.env().spawner.spawn("collector", collector);

        former_owner.process.jump_clock(-4 * YEAR_US);
        cluster.elect_owners(1, &[2, 3, 4]).await;
        cluster.await_transition(&simulation, 1).await;
        simulation.sleep(GRACE / 4).await;
        former_owner.process.jump_clock(4 * YEAR_US);
        simulation.sleep(GRACE / 2).await;
        assert_eq!(former_owner.durable.blocks.names().len(), 1);

        simulation.sleep(2 * GRACE).await;
        assert!(former_owner.durable.blocks.names().is_empty());
    });
}
