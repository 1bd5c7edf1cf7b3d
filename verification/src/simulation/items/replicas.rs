//! Compares the values of [K2V items](crate::k2v) that the replicas have on their disks, without the node's own
//! comparison code.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trellis_s3api::bucket::BucketInfo;
use trellis_spec::quorum::majority;

use crate::simulation::World;
use crate::simulation::inspection::location::is_retained;
use crate::stored::{self, ItemValue};

/// The time allowed for convergence. It is longer than several rounds of anti-entropy and purging.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A value that only some of its replicas store.
struct Difference {
    value: ItemValue,
    holders: BTreeSet<usize>,
    replicas: BTreeSet<usize>,
}

/// Checks that a live value that a majority stores is on all replicas, as it must be once full redundancy has been
/// reported.
pub(super) fn check_redundancy(world: &World, bucket: &BucketInfo) {
    let is_missing = |difference: &Difference| {
        difference.value.is_live && difference.holders.len() >= majority(difference.replicas.len())
    };
    if let Some(difference) = differences(world, bucket).into_iter().find(is_missing) {
        difference.report(world, "full redundancy is reported");
    }
}

/// Waits until all replicas store the same values and tombstones, which they eventually must.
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
    let cluster = &world.cluster;
    let mut values = BTreeMap::new();
    for node_index in 0..cluster.len() {
        let (layouts, rows) = cluster.layouts(node_index).zip(cluster.row_store(node_index)).expect("all nodes are up");
        let knowledge = layouts.knowledge();
        let layout = knowledge.newest().expect("every node has a layout");
        let stored = stored::item_values(&*rows, &knowledge, cluster.id(node_index)).expect("the disks work again");
        let is_checked =
            |value: &ItemValue| value.key.starts_with(&bucket.id.0) && !is_retained(world, node_index, value.partition);
        for value in stored.into_iter().filter(is_checked) {
            let replicas = layout.replicas(value.partition).into_iter();
            let difference = values.entry(value.clone()).or_insert_with(|| Difference {
                value,
                holders: BTreeSet::new(),
                replicas: replicas.filter_map(|node| cluster.index_of(node)).collect(),
            });
            difference.holders.insert(node_index);
        }
    }
    values.into_values().filter(|difference| difference.holders != difference.replicas).collect()
}

impl Difference {
    fn report(&self, world: &World, context: &str) {
        let Difference { value, holders, replicas } = self;
        world.journal.fail(format!("{context}: {value} is on the nodes {holders:?} of {replicas:?}"));
    }
}
