//! The layouts that the operator applies.

use std::collections::BTreeSet;

use trellis_spec::layout::{Knowledge, Layout, LayoutRequirements, Member};

use super::Lasting;
use crate::simulation::World;
use crate::simulation::faults::relayout::{self, newest_layout};
use crate::simulation::inspection::disks::nodes_of;
use crate::simulation::operator::{declare_lost, draft, eventually};
use crate::simulation::shares::scheme;

/// The capacity that the operator gives a full node in the layout. It is too low for any partition.
const SMALL_CAPACITY_BYTES: u64 = 1 << 20;

/// The owners of each partition.
fn owners(world: &World, layout: &Layout) -> Vec<BTreeSet<usize>> {
    let owners = |partition| BTreeSet::from_iter(nodes_of(world, layout, partition));
    layout.partitions().map(owners).collect()
}

impl Lasting<'_> {
    /// Gives a node a new machine, which must get exactly the partitions of the old one.
    pub(super) async fn replace(&self, node: usize) -> Result<(), String> {
        let world = self.world;
        let previous = newest_layout(self.world).0;
        let previous_owners = owners(world, &previous);
        world.operator().start_new_machine(node);
        self.elect(world.params.first_members(), &[]).await?;
        let next = newest_layout(world).0;
        if next.code() != previous.code() || owners(world, &next) == previous_owners {
            Ok(())
        } else {
            Err(format!("the replacement of node {node} moves data between other nodes"))
        }
    }

    /// Elects the optimal layout for the current machines of the first `nodes` nodes. Those in `small` get little
    /// capacity. If the run has drawn its erasure code, it is drawn again.
    pub(super) async fn elect(&self, nodes: usize, small: &[usize]) -> Result<(), String> {
        let world = self.world;
        let cluster = &self.world.cluster;
        let with_role = |member: Member| match cluster.index_of(member.id)? {
            node if small.contains(&node) => {
                Some(Member::storage(member.key, member.disk, member.zone, SMALL_CAPACITY_BYTES))
            }
            node => (node < nodes).then_some(member),
        };
        let members: Vec<Member> = cluster.members().into_iter().filter_map(with_role).collect();
        let (previous, console) = newest_layout(world);
        let knowledge = cluster.layouts(console).expect("the node is up").knowledge();
        let mut requirements = previous.requirements();
        requirements.members = scheme::inherit(&previous, members);
        if let Some(old) = previous.code().filter(|_| !self.plan.starts_with_copies()) {
            let code = scheme::draw_code(world);
            let mut recoded = requirements.clone();
            recoded.replication_factor = code.width();
            recoded.set_code(Some(code));
            // A node cannot re-enter a partition during a transition, so a wider code may need the full nodes.
            let uses_small = |next: &Layout| {
                let mut owners = next.partitions().flat_map(|partition| nodes_of(world, next, partition));
                owners.any(|node| small.contains(&node))
            };
            if code != old && draft(&knowledge, recoded.clone(), None).is_ok_and(|next| !uses_small(&next)) {
                self.log(format!("the operator changes the code from {old} to {code}"));
                world.counters.count("lasting: the code changed with the nodes");
                requirements = recoded;
            }
        }
        self.apply(requirements, &[]).await
    }

    /// Elects a layout, or forces it if nodes are declared `lost`.
    pub(super) async fn apply(&self, requirements: LayoutRequirements, lost: &[usize]) -> Result<(), String> {
        let world = self.world;
        let cluster = &self.world.cluster;
        let lost = BTreeSet::from_iter(lost.iter().map(|node| cluster.id(*node)));
        let next = |knowledge: &Knowledge| {
            let forced = (!lost.is_empty()).then(|| declare_lost(knowledge, &lost));
            draft(knowledge, requirements.clone(), forced)
        };
        world.operator().apply(next).await
    }

    pub(super) async fn await_single_layout(&self) -> Result<(), String> {
        let check = async || {
            if relayout::is_in_transition(self.world) {
                Err("an earlier layout is still active".to_owned())
            } else {
                Ok(())
            }
        };
        eventually(self.world, "a transition does not finish", check).await
    }
}
