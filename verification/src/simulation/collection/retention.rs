//! The block partitions in which a node may retain unused files after a forced layout.
//!
//! A force justifies that only if it may have lost data in the partition, and the node was a former owner that had not
//! finished its handover. The simulation uses its own observations for the latter, and none of the nodes' records.
//!
//! A handover counts as finished once the node has had no file, reference or mark in the partition for a repair
//! interval.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use trellis_locks::Mutex;
use trellis_spec::layout::{Layout, LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::BlockName;

use crate::allowances::Allowance;
use crate::simulation::World;
use crate::simulation::faults::relayout::newest_layout;
use crate::simulation::inspection::disks::layout_state;
use crate::simulation::operator::eventually;
use crate::stored;

/// The time for a round of the handover, in addition to the interval between two.
const ROUND_TIME: Duration = Duration::from_secs(3);

/// For each node and partition, the newest layout under which the node has certainly had nothing to hand over. Clones
/// share their state.
#[derive(Clone, Default)]
pub(crate) struct Retention(Arc<Mutex<BTreeMap<(NodeId, Partition), LayoutVersion>>>);

impl Retention {
    fn record_finished(&self, node: NodeId, partition: Partition, version: LayoutVersion) {
        self.0.lock().insert((node, partition), version);
    }

    fn finished_under(&self, node: NodeId, partition: Partition) -> LayoutVersion {
        self.0.lock().get(&(node, partition)).copied().unwrap_or_default()
    }
}

/// Whether a node may retain this copy or fragment.
pub(crate) fn may_retain(world: &World, node: usize, file: &BlockName) -> bool {
    let partition = world.cluster.first_layout().block_partition_of(&file.0);
    (world.counters).allow_if(may_retain_in(world, node, partition), Allowance::RetainedAfterForce)
}

pub(super) fn may_retain_in(world: &World, node: usize, partition: Partition) -> bool {
    let Some(state) = layout_state(world, node) else {
        return false;
    };
    let id = world.cluster.id(node);
    let finished_under = world.retention.finished_under(id, partition);
    let is_at_risk = |layout: &Layout| {
        let mut forced = layout.forced.iter();
        forced.any(|forced| forced.doubtful.contains(&partition) || forced.gone.contains(&partition))
    };
    let unfinished = state.peer.knowledge.since(finished_under.next());
    let from_entering = unfinished.skip_while(|layout| !layout.holds(id, partition));
    let mut from_leaving = from_entering.skip_while(|layout| layout.holds(id, partition));
    from_leaving.any(is_at_risk)
}

pub(super) fn has_forced_layout(world: &World) -> bool {
    let states = (0..world.cluster.len()).filter_map(|node| layout_state(world, node));
    let mut epochs = states.map(|state| state.peer.knowledge.epoch());
    epochs.any(|epoch| epoch.0 > 0)
}

/// Waits until the members have emptied the partitions that they have left, and have had the time to notice that. A later
/// force justifies no retention there. There must be no faults meanwhile.
pub(crate) async fn await_handovers(world: &World) {
    let (layout, _) = newest_layout(world);
    let mut former_owners = Vec::new();
    for node in world.operator().members() {
        let is_left = |partition: &Partition| !layout.holds(world.cluster.id(node), *partition);
        let left = layout.block_partitions().filter(is_left);
        let handed_over = left.filter(|partition| !may_retain_in(world, node, *partition));
        former_owners.extend(handed_over.map(|partition| (node, partition)));
    }
    let is_empty = |(node, partition): &(usize, Partition)| has_left_nothing(world, *node, *partition, &layout);
    let check = async || former_owners.iter().all(is_empty).then_some(()).ok_or_else(String::new);
    // A former owner keeps the blocks that the owners have lost in an earlier disaster, so this can time out.
    _ = eventually(world, "a handover does not finish", check).await;
    former_owners.retain(is_empty);

    let interval = Duration::from_millis(world.params.limits.repair_interval_ms);
    world.sim.sleep(interval + ROUND_TIME).await;
    former_owners.retain(is_empty);
    for (node, partition) in former_owners {
        world.counters.count("collection: a former owner finished its handover");
        let id = world.cluster.id(node);
        world.retention.record_finished(id, partition, layout.version);
    }
}

/// Whether a node knows that `layout` is the only active one of a partition, and has no file, reference or mark there.
fn has_left_nothing(world: &World, node: usize, partition: Partition, layout: &Layout) -> bool {
    let (Some(state), Some(rows)) = (layout_state(world, node), world.cluster.row_store(node)) else {
        return false;
    };
    let view = state.peer.knowledge.view(partition);
    let files = world.cluster.block_disk(node).names();
    let has_file = files.iter().any(|file| layout.block_partition_of(&file.0) == partition);
    let is_empty = |table| {
        let (from, to) = stored::partition_range(table, partition);
        rows.keys(&from, &to, 1).is_ok_and(|keys| keys.value.is_empty())
    };
    (view.lo, view.hi) == (layout.version, layout.version)
        && !has_file
        && is_empty(stored::REFERENCES)
        && is_empty(stored::MARKS)
}
