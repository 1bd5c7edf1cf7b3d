//! Compares the values that the replicas have on their disks, without the node's own comparison code.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trellis_s3api::bucket::BucketInfo;
use trellis_spec::quorum::majority;

use crate::simulation::World;
use crate::stored::{self, ItemValue};

/// Longer than several rounds of anti-entropy and purging.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A value that only some of its replicas store.
struct Difference {
    value: ItemValue,
    holders: BTreeSet<usize>,
    replicas: BTreeSet<usize>,
}

/// When full redundancy has been reported, a live value that a majority stores must be on all replicas.
pub(super) fn check_redundancy(world: &World, bucket: &BucketInfo) {
    let is_missing = |found: &Difference| found.value.is_live && found.holders.len() >= majority(found.replicas.len());
    if let Some(difference) = differences(world, bucket).into_iter().find(is_missing) {
        difference.report(world, "full redundancy is reported");
    }
}

/// All replicas must eventually store the same values and tombstones.
pub(super) async fn await_convergence(world: &World, bucket: &BucketInfo) {
    let deadline = world.sim.now() + CONVERGENCE_TIMEOUT;
    while let Some(difference) = differences(world, bucket).first() {
        if world.sim.now() > deadline {
            return difference.report(world, "the replicas do not converge");
        }
        world.sim.sleep(CHECK_INTERVAL).await;
    }
    world.counters.count("k2v: the replicas converged");
}

fn differences(world: &World, bucket: &BucketInfo) -> Vec<Difference> {
    let (cluster, mut values) = (&world.cluster, BTreeMap::new());
    for at in 0..cluster.len() {
        let (layouts, rows) = cluster.layouts(at).zip(cluster.table(at)).expect("all nodes are up");
        let knowledge = layouts.knowledge();
        let layout = knowledge.newest().expect("every node has a layout");
        let stored = stored::item_values(&*rows, &knowledge, cluster.id(at)).expect("the disks work again");
        for value in stored.into_iter().filter(|value| value.key.starts_with(&bucket.id.0)) {
            let replicas = layout.replicas(value.partition).into_iter();
            let difference = values.entry(value.clone()).or_insert_with(|| Difference {
                value,
                holders: BTreeSet::new(),
                replicas: replicas.filter_map(|node| cluster.at(node)).collect(),
            });
            difference.holders.insert(at);
        }
    }
    values
        .into_values()
        .filter(|found| found.holders != found.replicas)
        .collect()
}

impl Difference {
    fn report(&self, world: &World, context: &str) {
        let Difference {
            value,
            holders,
            replicas,
        } = self;
        world.journal.fail(format!(
            "{context}: {value} is on the nodes {holders:?} of {replicas:?}"
        ));
    }
}
