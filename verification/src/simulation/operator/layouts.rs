//! The operator's commands that change the layout: replacing nodes, forcing a layout and adopting restored nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use trellis_cluster::ElectionResult;
use trellis_cluster::transition::adoption::{adopt, are_irreplaceable, find_restored_nodes};
use trellis_spec::layout::{Epoch, Forced, Knowledge, Layout, LayoutRequirements, LayoutVersion, next_layout};
use trellis_spec::quorum::NodeId;

use super::{Operator, eventually, newest};
use crate::simulation::config::forced::Choice;
use crate::simulation::faults::relayout::describe;
use crate::simulation::shares::scheme::inherit;

/// The time in which restored nodes are rejected by their peers.
const REJECTION_TIME: Duration = Duration::from_secs(5);

/// The layout that `trellis layout apply` or `trellis layout force` would commit.
pub(in crate::simulation) fn draft(
    knowledge: &Knowledge,
    requirements: LayoutRequirements,
    forced: Option<Forced>,
) -> Result<Layout, String> {
    let next = next_layout(knowledge, newest(knowledge), requirements).map_err(|error| format!("{error:?}"))?;
    Ok(Layout { forced, ..next })
}

/// The losses that `trellis layout force` would declare. It accepts those of a stalled transition only if there are no
/// others.
pub(in crate::simulation) fn declare_lost(knowledge: &Knowledge, lost: &BTreeSet<NodeId>) -> Forced {
    let forced = Forced::assess(knowledge, Epoch(knowledge.epoch().0 + 1), lost.clone());
    if forced.doubtful.is_empty() && forced.gone.is_empty() {
        forced.with_stalled_transitions(knowledge)
    } else {
        forced
    }
}

impl Operator<'_> {
    /// Drafts a layout, and tries once to elect or force it.
    pub(in crate::simulation) async fn propose(
        self,
        draft: impl Fn(&Knowledge) -> Result<Layout, String>,
    ) -> Result<(), String> {
        let (console, knowledge) = self.try_console().ok_or("all nodes are down")?;
        let next = draft(&knowledge)?;
        let cluster = &self.world.cluster;
        let verb = if next.forced.is_some() { "forces" } else { "proposes" };
        let nodes = BTreeSet::from_iter(next.members.iter().filter_map(|member| cluster.index_of(member.id)));
        let layout = describe(self.world, &next);
        self.log(format!("the operator {verb} {layout} on the nodes {nodes:?}, through node {console}"));
        match cluster.elect(console, next).await {
            Some(Ok(ElectionResult::Won)) => Ok(()),
            outcome => Err(format!("{outcome:?}")),
        }
    }

    /// Repeats a [proposal](Self::propose) until it succeeds.
    pub(in crate::simulation) async fn apply(
        self,
        draft: impl Fn(&Knowledge) -> Result<Layout, String>,
    ) -> Result<(), String> {
        let version = || newest(&self.console().1).version;
        let previous = version();
        // An election with an unknown outcome can have succeeded.
        let attempt = async || if version() > previous { Ok(()) } else { self.propose(&draft).await };
        eventually(self.world, "a layout cannot be elected", attempt).await
    }

    /// Replaces nodes in an ordinary layout.
    pub(in crate::simulation) async fn replace(self, old: &[usize]) -> Result<(), String> {
        let nodes = self.with_new_nodes(old);
        self.apply(|knowledge| self.draft_for(knowledge, &nodes, None)).await?;
        self.world.counters.count("operator: a node was replaced");
        Ok(())
    }

    /// Gives a former member a role again, unless it is down or has been declared lost.
    pub(in crate::simulation) async fn readmit(self, node: usize) -> Result<(), String> {
        let cluster = &self.world.cluster;
        let mut nodes = self.members();
        if nodes.contains(&node) || !cluster.is_up(node) || self.console().1.lost().contains(&cluster.id(node)) {
            return Ok(());
        }
        nodes.push(node);
        self.apply(|knowledge| self.draft_for(knowledge, &nodes, None)).await?;
        self.world.counters.count("operator: a former member was readmitted");
        Ok(())
    }

    /// Adds one node, which takes over some partitions from the others, and returns it.
    pub(in crate::simulation) async fn expand(self) -> Result<usize, String> {
        let nodes = self.filled_to(self.members().len() + 1, &[]);
        self.apply(|knowledge| self.draft_for(knowledge, &nodes, None)).await?;
        self.world.counters.count("operator: a node was added");
        Ok(nodes[nodes.len() - 1])
    }

    /// Adds nodes until the cluster has its original size.
    pub(in crate::simulation) async fn restore_size(self, kept: &[usize]) -> Result<(), String> {
        if self.members().len() >= self.world.params.first_members() {
            return Ok(());
        }
        let nodes = self.with_new_nodes(kept);
        self.apply(|knowledge| self.draft_for(knowledge, &nodes, None)).await
    }

    /// Declares the stopped nodes lost. New nodes join in that layout or, without shares, in a later one. The machines
    /// of the `kept` nodes are the last to make way for them.
    pub(in crate::simulation) async fn force(self, kept: &[usize]) -> Result<(), String> {
        let is_gradual = !newest(&self.console().1).has_shares() && self.world.sim.decide(Choice::GradualForce, 50);
        if !is_gradual {
            return self.force_onto(&self.with_new_nodes(kept)).await;
        }
        self.force_onto(&self.members()).await?;
        if self.await_migration().await {
            self.restore_size(kept).await?;
        }
        Ok(())
    }

    /// Ends the wait of a stalled migration for stopped nodes, if there are any.
    pub(in crate::simulation) async fn declare_stopped_nodes_lost(self) -> Result<(), String> {
        if self.stopped_nodes().is_empty() {
            return Ok(());
        }
        let size = newest(&self.console().1).members.len();
        let nodes = if self.members().len() == size {
            self.members()
        } else {
            // The survivors of a larger cluster may be too few, because no node re-enters a partition during a migration.
            self.filled_to(size.max(self.world.params.first_members()), &[])
        };
        self.force_onto(&nodes).await?;
        self.world.counters.count("operator: a stalled migration was forced");
        Ok(())
    }

    /// The members of the active layouts that are not running, or that have been declared lost before.
    pub(super) fn stopped_nodes(self) -> BTreeSet<NodeId> {
        let cluster = &self.world.cluster;
        let (_, knowledge) = self.console();
        let views = newest(&knowledge).partitions().map(|partition| knowledge.view(partition));
        let oldest = views.map(|view| view.lo).min().unwrap_or_default();
        let members = knowledge.since(oldest).flat_map(|layout| &layout.members);
        let is_running = |id: &NodeId| cluster.index_of(*id).is_some_and(|node| cluster.is_up(node));
        let is_stopped = |id: &NodeId| !is_running(id) || knowledge.lost().contains(id);
        members.map(|member| member.id).filter(is_stopped).collect()
    }

    /// Adopts the nodes that are rejected as older copies, or replaces them if the others have every quorum.
    pub(in crate::simulation) async fn adopt(self) -> Result<(), String> {
        let world = self.world;
        let cluster = &self.world.cluster;
        world.sim.sleep(REJECTION_TIME).await;
        let (console, knowledge) = self.console();
        let (node, coordinator) = cluster.coordinator(console).expect("the node is up");
        let finder = coordinator.clone();
        let restored = node.run(async move { find_restored_nodes(&finder).await }).await;
        let restored = restored.expect("the node is up");
        if restored.rejected.is_empty() {
            return Ok(());
        }
        if !are_irreplaceable(&knowledge, &restored.rejected) {
            let rejected = restored.rejected.iter().filter_map(|id| cluster.index_of(*id));
            return self.replace(&Vec::from_iter(rejected)).await;
        }
        let next = self.draft_for(&knowledge, &self.members(), Some(Forced::adoption(&knowledge)))?;
        let version = next.version.0;
        let adoption = node.run(async move { adopt(&coordinator, &next, &restored).await });
        let outcome = adoption.await;
        let is_adopted = matches!(outcome, Ok(Ok(ElectionResult::Won)));
        (world.counters).add("operator: restored nodes were adopted", is_adopted.into());
        self.log(format!("layout {version} adopts the restored nodes: {outcome:?}"));
        Ok(())
    }

    /// Gives a node a new identity and empty disks, and starts it.
    pub(in crate::simulation) fn start_new_machine(self, node: usize) {
        self.log(format!("node {node} gets a new machine"));
        self.world.cluster.replace_machine(node);
        self.world.cluster.start(node);
    }

    async fn force_onto(self, nodes: &[usize]) -> Result<(), String> {
        let lost = &self.stopped_nodes();
        let draft = |knowledge: &Knowledge| self.draft_for(knowledge, nodes, Some(declare_lost(knowledge, lost)));
        self.apply(draft).await?;
        self.world.counters.count("operator: a layout was forced");
        Ok(())
    }

    /// The members without the `old` ones, and as many new nodes as restore the original size.
    fn with_new_nodes(self, old: &[usize]) -> Vec<usize> {
        self.filled_to(self.world.params.first_members(), old)
    }

    /// The members without the `old` ones, followed by new nodes up to this size. If no unused machine is left, a new one
    /// takes the index of a former member, preferably not of an `old` one.
    fn filled_to(self, size: usize, old: &[usize]) -> Vec<usize> {
        let cluster = &self.world.cluster;
        let (_, knowledge) = self.console();
        let mut nodes = self.members();
        nodes.retain(|node| !old.contains(node));
        let is_used = |node: usize| {
            let mut layouts = knowledge.since(LayoutVersion::default());
            layouts.any(|layout| layout.member(cluster.id(node)).is_some())
        };
        let mut others = Vec::from_iter((0..cluster.len()).filter(|node| !nodes.contains(node)));
        others.sort_by_key(|node| (is_used(*node), old.contains(node)));
        others.truncate(size.saturating_sub(nodes.len()));
        for &node in others.iter().filter(|node| is_used(**node)) {
            self.start_new_machine(node);
        }
        [nodes, others].concat()
    }

    /// The optimal next layout of these nodes, with the code or the witness of the newest one.
    fn draft_for(self, knowledge: &Knowledge, nodes: &[usize], forced: Option<Forced>) -> Result<Layout, String> {
        let cluster = &self.world.cluster;
        let newest = newest(knowledge);
        let mut members = cluster.members();
        members.retain(|member| nodes.iter().any(|node| cluster.id(*node) == member.id));
        let mut requirements = newest.requirements();
        if !newest.has_shares() {
            let replicas = self.world.params.replicas;
            requirements.replication_factor = replicas.min(u8::try_from(nodes.len()).unwrap_or(replicas));
        }
        requirements.members = inherit(newest, members);
        draft(knowledge, requirements, forced)
    }
}
