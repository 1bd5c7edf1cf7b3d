//! Forced layouts in a cluster whose clocks were once skewed.
//!
//! A [forced layout](trellis_spec::layout::Forced) is one that an operator imposes after a partition has lost its
//! quorum; it can lose or roll back rows.

use trellis_cluster::Contention;
use trellis_env::simulation::Simulation;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::store::ObjectStore;
use trellis_spec::register::SettleOutcome;
use trellis_spec::row::Address;
use trellis_spec::stamp::Stamp;
use trellis_store::common::ids::bucket_id;

use super::{Disaster, settings};

const YEAR_US: u64 = 365 * 24 * 3600 * 1_000_000;

#[test]
fn a_rolled_back_row_gets_a_ballot_above_that_of_a_gate_from_the_future() {
    Simulation::run(3, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared| shared <= 1).await;
        disaster.isolate_stale().await;
        let origin = disaster.cluster.origin.clone();
        let bucket = disaster.cluster.bucket.clone();
        let coordinator = &disaster.store().coordinator;
        let row = Address::bucket(bucket_id(&bucket));
        let future = Stamp::new(coordinator.latest_us() + YEAR_US, 0);
        let request = coordinator.settle(coordinator.place_at(&row), &row.key, future, Contention::Expected);
        assert!(matches!(request.await, SettleOutcome::Settled(_)));
        let request = (disaster.store()).change_settings(&origin, &bucket, settings(Versioning::Enabled, None));
        request.await.unwrap();
        disaster.put("a", b"before").await.unwrap();
        disaster.fail_and_force().await;
        disaster.reconcile().await;

        assert_eq!(disaster.get("a").await.unwrap(), b"before");
        disaster.put("a", b"after").await.unwrap();
    });
}
