//! The layouts of a scenario, and how nodes learn them.
//!
//! In each layout, the partition with the scenario's rows has the same replicas as in the model. All other partitions,
//! including those of bucket names and blocks, are always on one additional *auxiliary* node, so data that the model
//! does not have never moves. If the scenario concerns a block, the block's partition moves, and the rows are on the
//! auxiliary node.
//!
//! Gossip is off. A node learns a layout, or that a peer is synced, only from a step or from a message sent under that
//! layout.
//!
//! Nodes run their real syncs (`Migrator::sync`), whose messages the interceptor holds. A sync notices with its next
//! reply that a newer view has overtaken it. Its pending requests therefore get a failure reply, so that it restarts
//! when the model's sync does.
//!
//! # Approximations
//!
//! - A sync starts as soon as it is due, and restarts when its node's view changes. A node that has raised its purge
//!   watermark continues immediately.
//! - A node's requests to itself are not held. The reply with its own rows passes at the step in which the model's node
//!   pulls from itself (at all such nodes), and a request to settle a row passes immediately.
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

use bytes::Bytes;
use trellis_model::worlds::rows::{Collection, Force, ReplayPlan};
use trellis_node::cluster::{Layouts, encode};
use trellis_node::env::Env;
use trellis_node::storage::Change;
use trellis_spec::layout::{
    Announcement, Epoch, Forced, Knowledge, Layout, LayoutVersion, Member, Partition, View, initial,
};
use trellis_spec::row::{Address, BlockName, BucketId, Placement};
use trellis_spec::stamp::Stamp;

use crate::simulation::World;
use crate::simulation::cluster::SimulatedCluster;
use crate::simulation::config::params::Params;
use crate::simulation::inspection::{Inspection, partition_of};
use crate::simulation::interceptor::{Interceptor, name};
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
pub(crate) fn first(plan: &ReplayPlan, params: &Params, members: &[Member]) -> Layout {
    let holders = members.iter().take(plan.replicas.into()).cloned().collect();
    let place = |members, replicas| initial(members, replicas, params.partitions).expect("each node has its own zone");
    let Some(nodes) = plan.layouts.first().filter(|_| plan.layouts.len() > 1) else {
        return place(holders, params.replicas);
    };
    let layout = place(members.to_vec(), 1);
    let (everywhere, auxiliary) = (places(&layout, members, nodes), members.len() - 1);
    let is_auxiliary = |line| match &plan.block {
        // The partition of the scenario's rows is not known yet.
        None => line == Placement::System.partition(&layout),
        Some(_) => line != block_partition_pair(&layout).0,
    };
    let replicas = |line| match is_auxiliary(line) {
        true => places(
            &layout,
            members,
            &[u8::try_from(auxiliary).expect("a scenario has few nodes")],
        ),
        false => everywhere.clone(),
    };
    Layout {
        replication_factor: u8::try_from(nodes.len()).unwrap_or(u8::MAX),
        assignment: layout.row_partitions().map(replicas).collect(),
        ..layout
    }
}

/// Whether the bucket's rows are in a suitable partition: one that moves, or one on the auxiliary node if the scenario
/// concerns a block.
pub(super) fn is_in_place(plan: &ReplayPlan, world: &World) -> bool {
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
    let mut lines = layout.row_partitions().zip(layout.block_partitions());
    lines
        .find(|(rows, _)| *rows != system)
        .expect("a scenario has several partitions")
}

/// The positions of the nodes `which` among the members of a layout, which are sorted by ID.
fn places(layout: &Layout, nodes: &[Member], which: &[u8]) -> Vec<u16> {
    let ids = which.iter().filter_map(|at| nodes.get(usize::from(*at)));
    let of = |node: &Member| layout.members.iter().position(|member| member.id == node.id);
    let mut places: Vec<u16> = ids
        .filter_map(of)
        .filter_map(|place| u16::try_from(place).ok())
        .collect();
    places.sort_unstable();
    places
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
        let (cluster, bucket) = (&world.cluster, world.journal.main_bucket().ok_or("there is no bucket")?);
        let first = cluster.first_layout();
        let rows = partition_of(world, first).ok_or("there is no bucket")?;
        let (line, partition) = match &plan.block {
            None => (rows, rows),
            Some(_) => block_partition_pair(first),
        };
        let id = BucketId(bucket.id.0);
        let sequence = LayoutSequence {
            layouts: all(plan, cluster, line),
            world: world.clone(),
            interceptor: interceptor.clone(),
            partition,
            keys: keys
                .iter()
                .map(|key| Address::object(id, 1, key.as_bytes()).key)
                .collect(),
            replicas: plan.replicas.into(),
        };
        if plan.collection == Collection::Off {
            (0..sequence.replicas).for_each(|at| sequence.store_zero_floors(at));
        }
        (0..sequence.replicas).for_each(|at| sequence.start_sync_task(at));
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
    fn store_zero_floors(&self, at: usize) {
        let Some(table) = self.world.cluster.table(at) else {
            return;
        };
        let key = |layout: &Layout| Bytes::from(stored::floor(self.partition, layout.version));
        let floors = self.layouts.iter().skip(1).map(key);
        let floors = floors.map(|key| (key, Change::Put(encode(&Stamp::ZERO))));
        table.apply(floors.collect()).expect("the disk has no faults");
    }

    /// Starts a task that syncs the scenario's partition on a node whenever a sync is due.
    fn start_sync_task(&self, at: usize) {
        let (cluster, interceptor, partition) = (&self.world.cluster, self.interceptor.clone(), self.partition);
        let (Some(movers), Some(layouts)) = (cluster.movers(at), cluster.layouts(at)) else {
            return;
        };
        let env = cluster.node(at).env();
        let spawner = env.spawner.clone();
        let syncing = async move {
            let mut changes = layouts.changes();
            while !interceptor.is_over() {
                changes.mark_unchanged();
                match is_due(&layouts, partition) {
                    true => _ = movers.sync(partition).await,
                    false => changes.changed().await,
                }
                pause(&env).await;
            }
        };
        spawner.spawn("sync", Box::pin(syncing));
    }

    fn layouts_of(&self, at: usize) -> Result<Arc<Layouts>, String> {
        self.world
            .cluster
            .layouts(at)
            .ok_or_else(|| "its node is down".to_owned())
    }

    /// A node's view of the scenario's partition.
    pub(crate) fn view(&self, at: usize) -> Option<View> {
        let layouts = self.world.cluster.layouts(at)?;
        Some(layouts.now().peer.knowledge.view(self.partition))
    }

    /// Gives a node the next layout.
    pub(crate) fn learn(&self, at: usize) -> Result<(), String> {
        let layouts = self.layouts_of(at)?;
        let next = layouts.now().newest().next();
        self.give_layouts(at, next)
    }

    fn give_layouts(&self, at: usize, until: LayoutVersion) -> Result<(), String> {
        let new: Vec<Layout> = self
            .layouts
            .iter()
            .filter(|layout| layout.version <= until)
            .cloned()
            .collect();
        let layouts = self.layouts_of(at)?;
        layouts.learn(&new, |_| None).map_err(|error| error.to_string())
    }

    /// Gives node `at` the layouts and the view of node `by`.
    pub(super) fn inform(&self, at: usize, by: usize) -> Result<(), String> {
        let view = self.view(by).ok_or("its node is down")?;
        self.give_layouts(at, view.hi)?;
        let layouts = self.layouts_of(at)?;
        layouts
            .hear_view(self.partition, view)
            .map_err(|error| error.to_string())
    }

    /// Gives a node all sync announcements, and checks that it retires the layouts before `to`.
    pub(super) fn retire(&self, at: usize, to: u8) -> Result<(), String> {
        let known = (0..self.replicas).filter_map(|at| self.world.cluster.layouts(at));
        let announcements: Vec<Announcement> = known
            .flat_map(|layouts| layouts.now().heard().announcements().collect::<Vec<_>>())
            .collect();
        let layouts = self.layouts_of(at)?;
        layouts.hear_synced(&announcements).map_err(|error| error.to_string())?;
        let lo = layouts.now().peer.knowledge.view(self.partition).lo;
        match lo >= LayoutVersion(to.into()) {
            true => Ok(()),
            false => Err(format!("{} still needs layout {}", name(at), lo.0)),
        }
    }

    /// Lets a node drop the rows that it no longer owns, and checks that none is left.
    pub(super) async fn drop_rows(&self, at: usize) -> Result<(), String> {
        let movers = self.world.cluster.movers(at).ok_or("its node is down")?;
        let node = self.world.cluster.node(at);
        let worked = node.run(async move { movers.work().await });
        worked.await.map_err(|_| "its node crashed".to_owned())?;
        self.world.sim.sleep(super::STEP_DELAY).await;
        match self.has_rows(at) {
            true => Err(format!("{} keeps its rows", name(at))),
            false => Ok(()),
        }
    }

    fn has_rows(&self, at: usize) -> bool {
        let disk = self.world.cluster.rows(at);
        let mut places = self.layouts.iter().flat_map(|layout| {
            self.keys
                .iter()
                .map(|key| stored::row(self.partition, layout.version, key))
        });
        places.any(|place| disk.durable(&place).is_some())
    }

    /// Whether a node reports itself synced for this layout or a newer one.
    pub(crate) fn is_synced(&self, at: usize, version: u8) -> bool {
        let layouts = self.world.cluster.layouts(at);
        layouts.is_some_and(|layouts| {
            let known = layouts.now();
            known.synced(self.partition, known.peer.me) >= LayoutVersion(version.into())
        })
    }

    /// Restarts the syncs that a newer view has overtaken.
    pub(super) fn outdate_syncs(&self) {
        for at in 0..self.replicas {
            if let Some(view) = self.view(at) {
                self.interceptor.outdate(at, view);
            }
        }
    }

    /// Lets the nodes gossip, sync and drop rows, until the newest layout is the only active one on all running nodes.
    pub(crate) async fn settle(&self, inspection: &mut Inspection) {
        let cluster = self.world.cluster.clone();
        (0..cluster.len()).for_each(|at| cluster.start_layout_workers(at));
        let mut waited = std::time::Duration::ZERO;
        while !self.is_settled() && waited < super::SETTLED_WITHIN {
            self.world.sim.sleep(super::STEP_DELAY).await;
            waited += super::STEP_DELAY;
            inspection.inspect(&self.world);
        }
    }

    fn is_settled(&self) -> bool {
        let views: Vec<View> = (0..self.world.cluster.len()).filter_map(|at| self.view(at)).collect();
        let newest = views.iter().map(|view| view.hi).max();
        views.iter().all(|view| view.lo == view.hi && Some(view.hi) == newest)
    }
}

/// Builds all layouts, starting with the cluster's initial one. Only the partitions with the replicas of `moving` move.
fn all(plan: &ReplayPlan, cluster: &SimulatedCluster, moving: Partition) -> Vec<Layout> {
    let (mut layouts, mut nodes) = (vec![cluster.first_layout().clone()], cluster.members());
    // Use the scenario's numbering instead of the order of IDs.
    nodes.sort_by_key(|member| cluster.at(member.id));
    let auxiliary = u8::try_from(cluster.len() - 1).expect("a scenario has few nodes");
    for (number, replicas) in (1_u8..).zip(&plan.layouts).skip(1) {
        let forced = plan.force.as_ref().filter(|force| force.layout == number);
        let forced = forced.map(|force| forced_declaration(&layouts, force, cluster));
        let mut before = layouts.last().expect("there is an initial layout").clone();
        let (version, previous) = (before.version.next(), before.hash());
        let lost = forced.iter().flat_map(|forced| &forced.lost);
        lost.for_each(|lost| before.members.retain(|member| member.id != *lost));
        let of = |line: Partition| match line == moving {
            true => places(&before, &nodes, replicas),
            false => places(&before, &nodes, &[auxiliary]),
        };
        let next = Layout {
            version,
            previous,
            replication_factor: u8::try_from(replicas.len()).unwrap_or(u8::MAX),
            assignment: before.row_partitions().map(of).collect(),
            forced,
            ..before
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
fn is_due(layouts: &Layouts, partition: Partition) -> bool {
    let known = layouts.now();
    let me = known.peer.me;
    let newest = known.peer.knowledge.newest();
    newest.is_some_and(|newest| newest.holds(me, partition) && known.synced(partition, me) < newest.version)
}

/// Waits between two attempts of a sync.
async fn pause(env: &Env) {
    env.clock.sleep(super::SYNC_RETRY_DELAY).await;
}
