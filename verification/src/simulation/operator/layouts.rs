//! The operator, who replaces nodes, forces layouts and adopts restored nodes (docs/operate/recovery.md).

use std::collections::BTreeSet;
use std::time::Duration;

use trellis_node::cluster::ElectionResult;
use trellis_node::testing::adoption::{adopt, are_irreplaceable, find_restored_nodes};
use trellis_spec::layout::{Epoch, Forced, Knowledge, Layout, LayoutVersion, next_layout};
use trellis_spec::quorum::NodeId;

use crate::simulation::World;
use crate::simulation::shares::scheme::inherit;

/// For how long the operator repeats a command, or waits for a migration.
const TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Operator<'a> {
    pub(super) world: &'a World,
}

impl<'a> Operator<'a> {
    pub(super) fn new(world: &'a World) -> Self {
        Operator { world }
    }

    /// The running node with the newest layout, preferably a member, and its knowledge.
    pub(super) fn console(&self) -> (usize, Knowledge) {
        let cluster = &self.world.cluster;
        let states = (0..cluster.len()).filter_map(|node| Some((node, cluster.layouts(node)?.now())));
        let best = states.max_by_key(|(node, state)| {
            let knowledge = &state.peer.knowledge;
            let is_member = (knowledge.newest()).is_some_and(|newest| newest.member(state.peer.me).is_some());
            (
                knowledge.epoch(),
                state.newest(),
                is_member,
                !cluster.is_rejected(*node),
            )
        });
        let (node, state) = best.expect("a node is up");
        (node, state.peer.knowledge.clone())
    }

    /// The running members of the newest layout.
    pub(super) fn members(&self) -> Vec<usize> {
        let (cluster, (_, knowledge)) = (&self.world.cluster, self.console());
        let members = newest(&knowledge).members.iter();
        let nodes = members.filter_map(|member| cluster.index_of(member.id));
        nodes.filter(|node| cluster.is_up(*node)).collect()
    }

    /// Replaces nodes in an ordinary layout.
    pub(super) async fn replace(&self, old: &[usize]) {
        let nodes = self.with_new_nodes(old);
        if self.commit(&nodes, |_| None).await {
            self.world.counters.count("disasters: a node was replaced");
        }
    }

    /// Declares dead nodes lost. New nodes join in that layout or, without shares, in the next one.
    pub(super) async fn force(&self, dead: &[usize]) {
        let lost = BTreeSet::from_iter(dead.iter().map(|node| self.world.cluster.id(*node)));
        let assess = |knowledge: &Knowledge| Some(Forced::assess(knowledge, next_epoch(knowledge), lost.clone()));
        let is_gradual = !newest(&self.console().1).has_shares() && self.world.sim.percent(50);
        let nodes = if is_gradual {
            self.members()
        } else {
            self.with_new_nodes(dead)
        };
        if !self.commit(&nodes, assess).await {
            return;
        }
        self.world.counters.count("disasters: a layout was forced");
        if is_gradual {
            self.await_migration().await;
            self.commit(&self.with_new_nodes(dead), |_| None).await;
        }
    }

    /// Adopts the nodes that are rejected as older copies, or replaces them if the others have every quorum.
    pub(super) async fn adopt(&self) {
        let (world, cluster) = (self.world, &self.world.cluster);
        world.sim.sleep(Duration::from_secs(5)).await;
        let (console, knowledge) = self.console();
        let (node, coordinator) = cluster.coordinator(console).expect("the node is up");
        let finder = coordinator.clone();
        let restored = node.run(async move { find_restored_nodes(&finder).await }).await;
        let restored = restored.expect("the node is up");
        if restored.rejected.is_empty() {
            return;
        }
        if !are_irreplaceable(&knowledge, &restored.rejected) {
            let rejected = restored.rejected.iter().filter_map(|id| cluster.index_of(*id));
            return self.replace(&Vec::from_iter(rejected)).await;
        }
        let Ok(next) = self.draft(&knowledge, &self.members(), Some(Forced::adoption(&knowledge))) else {
            return;
        };
        let version = next.version.0;
        let outcome = node
            .run(async move { adopt(&coordinator, &next, &restored).await })
            .await;
        let is_adopted = matches!(outcome, Ok(Ok(ElectionResult::Won)));
        world
            .counters
            .add("disasters: restored nodes were adopted", is_adopted.into());
        (world.journal).log_fault(format!("layout {version} adopts the restored nodes: {outcome:?}"));
    }

    /// Waits for the migration. If it stalls, declares the stopped nodes of the active layouts lost. Returns whether
    /// the migration has finished.
    pub(super) async fn finish(&self) -> bool {
        let (world, cluster) = (self.world, &self.world.cluster);
        if self.await_migration().await {
            return true;
        }
        let (_, knowledge) = self.console();
        let oldest = newest(&knowledge)
            .partitions()
            .map(|partition| knowledge.view(partition).lo)
            .min();
        let members = knowledge
            .since(oldest.unwrap_or_default())
            .flat_map(|layout| &layout.members);
        let is_stopped = |id: &NodeId| cluster.index_of(*id).is_none_or(|node| !cluster.is_up(node));
        let stopped = BTreeSet::from_iter(members.map(|member| member.id).filter(is_stopped));
        let lost = &stopped - knowledge.lost();
        let assess = |knowledge: &Knowledge| {
            let forced = Forced::assess(knowledge, next_epoch(knowledge), lost.clone());
            Some(forced.with_stalled_transitions(knowledge))
        };
        let is_forced = !lost.is_empty() && self.commit(&self.members(), assess).await;
        (world.counters).add("disasters: a stalled migration was forced", is_forced.into());
        let is_finished = is_forced && self.await_migration().await;
        (world.counters).add("disasters: a migration did not finish", (!is_finished).into());
        is_finished
    }

    /// Starts anti-entropy repair and a scrub on every member.
    pub(super) fn request_repairs(&self) {
        self.world.journal.log_fault("the operator requests repairs".to_owned());
        for node in self.members() {
            self.world.cluster.request_repairs(node);
        }
    }

    /// Waits until every member is synced for the newest layout. Returns whether that happened in time.
    async fn await_migration(&self) -> bool {
        let (sim, deadline) = (&self.world.sim, self.world.sim.now() + TIMEOUT);
        while sim.now() < deadline {
            let state = self
                .world
                .cluster
                .layouts(self.console().0)
                .expect("the node is up")
                .now();
            let layout = newest(&state.peer.knowledge);
            let is_synced = |partition| {
                let mut owners = layout.replicas(partition).into_iter();
                owners.all(|owner| state.synced(partition, owner) == layout.version)
            };
            if layout.partitions().all(is_synced) {
                return true;
            }
            sim.sleep(RETRY_DELAY).await;
        }
        false
    }

    /// The members without the `old` ones, and as many new nodes as restore the original size. If no unused machine is
    /// left, a new one takes the index of a former member, preferably not of an `old` one.
    fn with_new_nodes(&self, old: &[usize]) -> Vec<usize> {
        let (world, cluster) = (self.world, &self.world.cluster);
        let (mut nodes, (_, knowledge)) = (self.members(), self.console());
        nodes.retain(|node| !old.contains(node));
        let is_used = |node: usize| {
            let mut layouts = knowledge.since(LayoutVersion::default());
            layouts.any(|layout| layout.member(cluster.id(node)).is_some())
        };
        let mut others = Vec::from_iter((0..cluster.len()).filter(|node| !nodes.contains(node)));
        others.sort_by_key(|node| (is_used(*node), old.contains(node)));
        others.truncate(world.params.first_members() - nodes.len());
        for &node in others.iter().filter(|node| is_used(**node)) {
            world.journal.log_fault(format!("node {node} gets a new machine"));
            cluster.replace_machine(node);
            cluster.start(node);
        }
        [nodes, others].concat()
    }

    /// Elects or forces a layout of these nodes. Returns whether that succeeded in time.
    async fn commit(&self, nodes: &[usize], forced: impl Fn(&Knowledge) -> Option<Forced>) -> bool {
        let (world, deadline) = (self.world, self.world.sim.now() + TIMEOUT);
        let first_version = newest(&self.console().1).version;
        while world.sim.now() < deadline {
            let (console, knowledge) = self.console();
            // An election with an unknown outcome has succeeded.
            if newest(&knowledge).version > first_version {
                return true;
            }
            let forced = forced(&knowledge);
            let kind = if forced.is_some() { "forces" } else { "proposes" };
            let outcome = match self.draft(&knowledge, nodes, forced) {
                Ok(next) => match world.cluster.elect(console, next).await {
                    Some(Ok(ElectionResult::Won)) => Ok(()),
                    outcome => Err(format!("{outcome:?}")),
                },
                Err(error) => Err(error),
            };
            let version = first_version.next().0;
            let log = format!("node {console} {kind} layout {version} with the nodes {nodes:?}: {outcome:?}");
            world.journal.log_fault(log);
            if outcome.is_ok() {
                return true;
            }
            world.sim.sleep(RETRY_DELAY).await;
        }
        false
    }

    /// The optimal next layout of these nodes, with the code or the witness of the newest one.
    fn draft(&self, knowledge: &Knowledge, nodes: &[usize], forced: Option<Forced>) -> Result<Layout, String> {
        let (cluster, newest) = (&self.world.cluster, newest(knowledge));
        let mut members = cluster.members();
        members.retain(|member| nodes.iter().any(|node| cluster.id(*node) == member.id));
        let mut requirements = newest.requirements();
        if !newest.has_shares() {
            let replicas = self.world.params.replicas;
            requirements.replication_factor = replicas.min(u8::try_from(nodes.len()).unwrap_or(replicas));
        }
        requirements.members = inherit(newest, members);
        let next = next_layout(knowledge, newest, requirements).map_err(|error| format!("{error:?}"))?;
        Ok(Layout { forced, ..next })
    }
}

fn newest(knowledge: &Knowledge) -> &Layout {
    knowledge.newest().expect("every node has a layout")
}

fn next_epoch(knowledge: &Knowledge) -> Epoch {
    Epoch(knowledge.epoch().0 + 1)
}
