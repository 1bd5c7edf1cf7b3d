//! Versions from before a force that are deleted after it.

use std::collections::BTreeSet;

use trellis_cluster::{KeyCommand, KeyOptions, KeyTarget};
use trellis_env::simulation::Simulation;
use trellis_s3api::settings::versioning::Versioning;
use trellis_spec::gate::GateState;
use trellis_spec::register::Fetch;
use trellis_spec::version::lock::Bypass;
use trellis_store::common::index::BucketIndex;

use super::{Disaster, block};
use crate::fixtures::key;
use crate::store::collection::COLLECTION_TIME;

#[test]
fn blocks_are_collected_although_nobody_reads_the_key_after_the_deletion() {
    Simulation::run(7, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared_replicas| shared_replicas <= 1).await;
        disaster.cluster.configure(Versioning::Enabled, None).await;
        disaster.put("a", &block("a")).await.unwrap();
        disaster.fail_and_force().await;
        disaster.reconcile().await;
        assert!(!disaster.surviving_blocks().is_empty());

        let store = disaster.store();
        let bucket = &disaster.cluster.bucket;
        let name = key("a");
        let current = store.objects.versions.find(bucket, &name, None, Fetch::Metadata).await;
        let deletion = KeyCommand::DeleteVersion(current.unwrap().unwrap().id, Bypass::None);
        let target = KeyTarget { key: BucketIndex::of(bucket).versioned(&name), gate: GateState::default() };
        let result = store.coordinator.run_key(&target, deletion, KeyOptions::default()).await;
        result.outcome.unwrap();
        disaster.cluster.sleep(2 * COLLECTION_TIME).await;
        assert_eq!(disaster.surviving_blocks(), BTreeSet::new());
    });
}
