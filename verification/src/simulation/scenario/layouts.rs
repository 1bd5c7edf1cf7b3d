//! The layouts of a [scenario](super), and how nodes learn them. A node *announces* that it has finished a sync. A
//! *certificate* proves that enough nodes have synced to retire the older layouts (docs/design/layouts.md).
//!
//! In each layout, the partition with the scenario's rows has the same replicas as in the model. All other partitions,
//! including those of bucket names and blocks, are always on one additional *auxiliary* node, so data that the model
//! does not have never moves. If the scenario concerns a block, the block's partition moves, and the rows are on the
//! auxiliary node.
//!
//! Gossip is off. A node learns a layout, or that a peer is synced, only from a step or from a message sent under that
//! layout.
//!
//! Nodes run their real syncs (`Migration::sync`), whose messages the interceptor holds. A sync notices with its next
//! reply that a newer view has overtaken it. Its pending requests therefore get a failure reply, so that it restarts
//! when the model's sync does.
//!
//! # Approximations
//!
//! - A sync starts as soon as it is due, and restarts when its node's view changes. A node that has raised its purge
//!   watermark continues immediately.
//! - A node's requests to itself are not held. The reply with its own rows arrives at the step in which the model's
//!   node pulls from itself, and every other node that waits for such a reply then receives it too. A request to settle
//!   a row passes immediately.
//! - A node derives the certificate that follows from its own announcement. If a replica rejects a request or does not
//!   know its layout, the coordinator exchanges layout state with it. Both then know the other's sync announcements,
//!   whereas the model's nodes learn only the view.
//! - The model's worlds without tombstones have no purge watermarks. In such a scenario, nodes start with watermarks of
//!   zero.
//! - A new owner's separate pull of gates gets an empty page. It receives the gate with its rows, as in the model.
//! - An operation that contacts the auxiliary node may learn a layout there that another operation knew.
//! - The nodes that a forced layout declares lost crash in that step. No node is queried first, and the others learn
//!   the layout like any other.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::{Layouts, encode};
use trellis_env::Env;
use trellis_model::worlds::rows::{Collection, Force, ReplayPlan};
use trellis_spec::layout::{
    Announcement, Epoch, Forced, Knowledge, Layout, LayoutVersion, Member, Partition, View, initial,
};
use trellis_spec::row::{Address, BlockName, BucketId, Placement};
use trellis_spec::stamp::Stamp;
use trellis_storage::Change;

use crate::simulation::World;
use crate::simulation::cluster::SimulatedCluster;
use crate::simulation::config::params::Params;
use crate::simulation::inspection::{Inspection, partition_of};
use crate::simulation::interceptor::{Interceptor, node_name};
use crate::stored;

/// The successive layouts of a scenario.
pub(super) struct LayoutSequence {
    world: World,
    interceptor: Interceptor,
    layouts: Vec<Layout>,
    /// The partition of the scenario's rows, or of its block.
    partition: Partition,
    keys: Vec<Vec<u8>>,
    /// The number of nodes in the model.
    replicas: usize,
}

/// Builds the initial layout. If the scenario has several layouts, the last member is the auxiliary node.
pub(crate) fn first_layout(plan: &ReplayPlan, params: &Params, members: &[Member]) -> Layout {
    let holders = members.iter().take(plan.replicas.into()).cloned().collect();
    let build_layout =
        |members, replicas| initial(members, replicas, params.partitions).expect("each node has its own zone");
    let Some(nodes) = plan.layouts.first().filter(|_| plan.layouts.len() > 1) else {
        return build_layout(holders, params.replicas);
    };
    let layout = build_layout(members.to_vec(), 1);
    let model_positions = positions(&layout, members, nodes);
    let auxiliary = members.len() - 1;
    let is_auxiliary = |row_partition| match &plan.block {
        // The partition of the scenario's rows is not known yet.
        None => row_partition == Placement::System.partition(&layout),
        Some(_) => row_partition != block_partition_pair(&layout).0,
    };
    let replicas = |row_partition| {
        if is_auxiliary(row_partition) {
            positions(&layout, members, &[u8::try_from(auxiliary).expect("a scenario has few nodes")])
        } else {
            model_positions.clone()
        }
    };
    Layout {
        replication_factor: u8::try_from(nodes.len()).unwrap_or(u8::MAX),
        assignment: layout.row_partitions().map(replicas).collect(),
        ..layout
    }
}

/// Whether the bucket's rows are in a suitable partition: one that moves, or one on the auxiliary node if the scenario
/// concerns a block.
pub(super) fn is_in_suitable_partition(plan: &ReplayPlan, world: &World) -> bool {
    let first = world.cluster.first_layout();
    let avoided = match &plan.block {
        None => Placement::System.partition(first),
        Some(_) => block_partition_pair(first).0,
    };
    partition_of(world, first).is_some_and(|partition| partition != avoided)
}

/// A row partition other than that of the bucket names, and the block partition with the same replicas. The latter
/// holds the scenario's block.
pub(super) fn block_partition_pair(layout: &Layout) -> (Partition, Partition) {
    let system = Placement::System.partition(layout);
    let mut pairs = layout.row_partitions().zip(layout.block_partitions());
    pairs.find(|(rows, _)| *rows != system).expect("a scenario has several partitions")
}

/// The positions of the nodes `indices` among the members of a layout, which are sorted by ID.
fn positions(layout: &Layout, nodes: &[Member], indices: &[u8]) -> Vec<u16> {
    let ids = indices.iter().filter_map(|node_index| nodes.get(usize::from(*node_index)));
    let position_of = |node: &Member| layout.members.iter().position(|member| member.id == node.id);
    let mut positions: Vec<u16> =
        ids.filter_map(position_of).filter_map(|position| u16::try_from(position).ok()).collect();
    positions.sort_unstable();
    positions
}

impl LayoutSequence {
    /// Builds the layouts of a plan, once the bucket exists. If the model has no purge watermarks, new owners do not
    /// have to fetch any.
    pub(crate) fn begin(
        plan: &ReplayPlan,
        world: &World,
        interceptor: &Interceptor,
        keys: &[String],
    ) -> Result<Self, &'static str> {
        let cluster = &world.cluster;
        let bucket = world.journal.main_bucket().ok_or("there is no bucket")?;
        let first = cluster.first_layout();
        let rows = partition_of(world, first).ok_or("there is no bucket")?;
        let (row_partition, partition) = match &plan.block {
            None => (rows, rows),
            Some(_) => block_partition_pair(first),
        };
        let id = BucketId(bucket.id.0);
        let sequence = LayoutSequence {
            layouts: build_layouts(plan, cluster, row_partition),
            world: world.clone(),
            interceptor: interceptor.clone(),
            partition,
            keys: keys.iter().map(|key| Address::object(id, 1, key.as_bytes()).key).collect(),
            replicas: plan.replicas.into(),
        };
        if plan.collection == Collection::Off {
            (0..sequence.replicas).for_each(|node| sequence.store_zero_watermarks(node));
        }
        (0..sequence.replicas).for_each(|node| sequence.start_sync_task(node));
        Ok(sequence)
    }

    /// Whether the only block of this body is in a partition that never moves.
    pub(super) fn is_auxiliary(&self, body: &[u8]) -> bool {
        let first = self.world.cluster.first_layout();
        let block = Placement::Block(BlockName::of(body)).partition(first);
        let mut pairs = first.row_partitions().zip(first.block_partitions());
        pairs.any(|pair| pair == (Placement::System.partition(first), block))
    }

    /// Stores purge watermarks of zero, so that a node that enters the partition does not have to request them.
    fn store_zero_watermarks(&self, node: usize) {
        let Some(row_store) = self.world.cluster.row_store(node) else {
            return;
        };
        let key = |layout: &Layout| Bytes::from(stored::purge_watermark(self.partition, layout.version));
        let watermarks = self.layouts.iter().skip(1).map(key);
        let watermarks = watermarks.map(|key| (key, Change::Put(encode(&Stamp::ZERO))));
        row_store.apply(watermarks.collect()).expect("the disk has no faults");
    }

    /// Starts a task that syncs the scenario's partition on a node whenever a sync is due.
    fn start_sync_task(&self, node: usize) {
        let cluster = &self.world.cluster;
        let interceptor = self.interceptor.clone();
        let partition = self.partition;
        let (Some(migration), Some(layouts)) = (cluster.migration(node), cluster.layouts(node)) else {
            return;
        };
        let env = cluster.node(node).env();
        let spawner = env.spawner.clone();
        let syncing = async move {
            let mut changes = layouts.changes();
            while !interceptor.is_over() {
                changes.mark_unchanged();
                if is_sync_due(&layouts, partition) {
                    _ = migration.sync(partition).await;
                } else {
                    changes.changed().await
                }
                wait_before_retry(&env).await;
            }
        };
        spawner.spawn("sync", Box::pin(syncing));
    }

    fn layouts_of(&self, node: usize) -> Result<Arc<Layouts>, String> {
        self.world.cluster.layouts(node).ok_or_else(|| "its node is down".to_owned())
    }

    /// A node's view of the scenario's partition.
    pub(crate) fn view(&self, node: usize) -> Option<View> {
        let layouts = self.world.cluster.layouts(node)?;
        Some(layouts.now().peer.knowledge.view(self.partition))
    }

    /// Gives a node the next layout.
    pub(crate) fn learn(&self, node: usize) -> Result<(), String> {
        let layouts = self.layouts_of(node)?;
        let next = layouts.now().newest().next();
        self.give_layouts(node, next)
    }

    fn give_layouts(&self, node: usize, until: LayoutVersion) -> Result<(), String> {
        let new_layouts: Vec<Layout> = self.layouts.iter().filter(|layout| layout.version <= until).cloned().collect();
        let layouts = self.layouts_of(node)?;
        layouts.learn(&new_layouts, |_| None).map_err(|error| error.to_string())
    }

    /// Gives a node the layouts and the view of the node `source`.
    pub(super) fn inform(&self, node: usize, source: usize) -> Result<(), String> {
        let view = self.view(source).ok_or("its node is down")?;
        self.give_layouts(node, view.hi)?;
        let layouts = self.layouts_of(node)?;
        layouts.adopt_view(self.partition, view).map_err(|error| error.to_string())
    }

    /// Gives a node all sync announcements, and checks that it retires the layouts before `to`.
    pub(super) fn retire(&self, node: usize, to: u8) -> Result<(), String> {
        let all_layouts = (0..self.replicas).filter_map(|node| self.world.cluster.layouts(node));
        let announcements: Vec<Announcement> =
            all_layouts.flat_map(|layouts| layouts.now().announcements().announcements().collect::<Vec<_>>()).collect();
        let layouts = self.layouts_of(node)?;
        layouts.record_announcements(&announcements).map_err(|error| error.to_string())?;
        let lo = layouts.now().peer.knowledge.view(self.partition).lo;
        if lo >= LayoutVersion(to.into()) {
            Ok(())
        } else {
            Err(format!("{} still needs layout {}", node_name(node), lo.0))
        }
    }

    /// Lets a node drop the rows that it no longer owns, and checks that none is left.
    pub(super) async fn drop_rows(&self, node_index: usize) -> Result<(), String> {
        let migration = self.world.cluster.migration(node_index).ok_or("its node is down")?;
        let node = self.world.cluster.node(node_index);
        // The model's step has no messages, but the node first obtains the evidence of the owners.
        let handover = node.run(async move { migration.leave().await });
        let result = self.interceptor.bypass(handover).await;
        _ = result.map_err(|_| "its node crashed".to_owned())?;
        self.world.sim.sleep(super::STEP_DELAY).await;
        if self.has_rows(node_index) { Err(format!("{} keeps its rows", node_name(node_index))) } else { Ok(()) }
    }

    fn has_rows(&self, node: usize) -> bool {
        let disk = self.world.cluster.row_disk(node);
        let mut storage_keys = self
            .layouts
            .iter()
            .flat_map(|layout| self.keys.iter().map(|key| stored::row(self.partition, layout.version, key)));
        storage_keys.any(|storage_key| disk.durable(&storage_key).is_some())
    }

    /// Whether a node reports itself synced for this layout or a newer one.
    pub(crate) fn is_synced(&self, node: usize, version: u8) -> bool {
        let layouts = self.world.cluster.layouts(node);
        layouts.is_some_and(|layouts| {
            let layout_state = layouts.now();
            layout_state.synced(self.partition, layout_state.peer.me) >= LayoutVersion(version.into())
        })
    }

    /// Restarts the syncs that a newer view has overtaken.
    pub(super) fn outdate_syncs(&self) {
        for node in 0..self.replicas {
            if let Some(view) = self.view(node) {
                self.interceptor.fail_outdated_requests(node, view);
            }
        }
    }

    /// Lets the nodes gossip, sync and drop rows, until the newest layout is the only active one on all running nodes.
    pub(crate) async fn finish_transitions(&self, inspection: &mut Inspection) {
        let cluster = self.world.cluster.clone();
        (0..cluster.len()).for_each(|node| cluster.start_layout_workers(node));
        let mut waited = Duration::ZERO;
        while !self.are_transitions_finished() && waited < super::TRANSITION_TIMEOUT {
            self.world.sim.sleep(super::STEP_DELAY).await;
            waited += super::STEP_DELAY;
            inspection.inspect(&self.world);
        }
    }

    fn are_transitions_finished(&self) -> bool {
        let views: Vec<View> = (0..self.world.cluster.len()).filter_map(|node| self.view(node)).collect();
        let newest = views.iter().map(|view| view.hi).max();
        views.iter().all(|view| view.lo == view.hi && Some(view.hi) == newest)
    }
}

/// Builds all layouts, starting with the cluster's initial one. Only the partitions with the replicas of `moving` move.
fn build_layouts(plan: &ReplayPlan, cluster: &SimulatedCluster, moving: Partition) -> Vec<Layout> {
    let mut layouts = vec![cluster.first_layout().clone()];
    let mut nodes = cluster.members();
    // Use the scenario's numbering instead of the order of IDs.
    nodes.sort_by_key(|member| cluster.index_of(member.id));
    let auxiliary = u8::try_from(cluster.len() - 1).expect("a scenario has few nodes");
    for (number, replicas) in (1_u8..).zip(&plan.layouts).skip(1) {
        let forced = plan.force.as_ref().filter(|force| force.layout == number);
        let forced = forced.map(|force| forced_declaration(&layouts, force, cluster));
        let mut current = layouts.last().expect("there is an initial layout").clone();
        let version = current.version.next();
        let previous = current.hash();
        let lost = forced.iter().flat_map(|forced| &forced.lost);
        lost.for_each(|lost| current.members.retain(|member| member.id != *lost));
        let assign = |row_partition: Partition| {
            if row_partition == moving {
                positions(&current, &nodes, replicas)
            } else {
                positions(&current, &nodes, &[auxiliary])
            }
        };
        let next = Layout {
            version,
            previous,
            replication_factor: u8::try_from(replicas.len()).unwrap_or(u8::MAX),
            assignment: current.row_partitions().map(assign).collect(),
            forced,
            ..current
        };
        layouts.push(next);
    }
    layouts
}

/// The declaration of lost nodes by an operator who knows these layouts, and considers none of them retired.
fn forced_declaration(layouts: &[Layout], force: &Force, cluster: &SimulatedCluster) -> Forced {
    let mut knowledge = Knowledge::of(layouts[0].clone());
    for layout in &layouts[1..] {
        knowledge.learn(layout.clone()).expect("the layouts are consecutive");
    }
    let lost = force.lost.iter().map(|node| cluster.id(usize::from(*node)));
    Forced::assess(&knowledge, Epoch(1), lost.collect())
}

/// Whether the node has to sync the partition.
fn is_sync_due(layouts: &Layouts, partition: Partition) -> bool {
    let layout_state = layouts.now();
    let node_id = layout_state.peer.me;
    let newest = layout_state.peer.knowledge.newest();
    newest.is_some_and(|newest| {
        newest.holds(node_id, partition) && layout_state.synced(partition, node_id) < newest.version
    })
}

/// Waits between two attempts of a sync.
async fn wait_before_retry(env: &Env) {
    env.clock.sleep(super::SYNC_RETRY_DELAY).await;
}
