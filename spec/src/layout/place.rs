//! Translates between a layout and the [solver](super::assign), which knows neither witnesses nor slots.
//!
//! The solver places only the replicas that keep blocks. A witness is then added to every partition, so its capacity
//! does not limit that of the cluster. With an erasure code, the owners are finally put in the order of their slots.

use alloc::vec::Vec;

use super::assign::{self, AssignError, History, Requirements, Violation, ZoneRedundancy};
use super::table::{Layout, Partition};
use crate::quorum::NodeId;

/// The inputs of the solver.
struct Inputs {
    requirements: Requirements,
    history: History,
    zone_limit: Option<usize>,
}

impl Layout {
    /// Completes a draft with its assignment and its proof. `before` is the preceding layout, if there is one.
    pub(super) fn place(self, partitions: u32, before: Option<&Layout>) -> Result<Layout, AssignError> {
        if let Some(partition) = self.partition_barred_to_witness() {
            return Err(AssignError::Stuck(partition));
        }
        let inputs = self.solver_inputs(self.requirements_for(partitions), before);
        let limit = inputs.zone_limit.filter(|_| before.is_some() || self.code().is_some());
        let mut placement = assign::assign_preferring(&inputs.requirements, &inputs.history, limit)?;
        let witness = self.witness();
        for (owners, partition) in placement.replicas.iter_mut().zip((0..).map(Partition)) {
            owners.extend(witness);
            owners.sort_unstable();
            if self.code().is_some() {
                *owners = in_slots(owners, &self.inherited_slots(before, partition), partition);
            }
        }
        let assignment = placement.to_member_indices(&self.members);
        Ok(Layout { assignment: assignment.expect("the placement uses only members"), proof: placement.proof, ..self })
    }

    /// Gives the owners the slots that they had in `earlier`, which has the same code.
    pub(super) fn with_slots_of(self, earlier: &Layout) -> Layout {
        let mut placement = self.placement();
        for (owners, partition) in placement.replicas.iter_mut().zip(self.row_partitions()) {
            *owners = in_slots(owners, &self.inherited_slots(Some(earlier), partition), partition);
        }
        let assignment = placement.to_member_indices(&self.members);
        Layout { assignment: assignment.expect("the placement uses only members"), ..self }
    }

    /// Verifies that the witness is in every partition, and that the other replicas are placed optimally.
    pub(super) fn check_placement(&self, before: Option<&Layout>) -> Result<(), Violation> {
        if let Some(partition) = self.partition_barred_to_witness() {
            return Err(Violation::Barred(partition));
        }
        let mut placement = self.placement();
        if let Some(witness) = self.witness() {
            for (owners, partition) in placement.replicas.iter_mut().zip(self.row_partitions()) {
                let position = owners.iter().position(|owner| *owner == witness);
                owners.remove(position.ok_or(Violation::Replicas(partition))?);
            }
        }
        let inputs = self.solver_inputs(self.placement_requirements(), before);
        assign::check_preferring(&inputs.requirements, &inputs.history, &placement, inputs.zone_limit).map(|_| ())
    }

    /// Verifies that the owners that stay keep their slots. Another slot would make them rebuild their fragments.
    pub(super) fn check_slots(&self, before: Option<&Layout>) -> Result<(), Violation> {
        let moves_a_slot = |partition: &Partition| {
            let mut slots = self.inherited_slots(before, *partition).into_iter().zip(self.shares(*partition));
            slots.any(|(old, (new, _))| old != new && self.holds(old, *partition))
        };
        let moved = self.row_partitions().find(moves_a_slot);
        moved.map_or(Ok(()), |partition| Err(Violation::Moves(partition)))
    }

    fn solver_inputs(&self, mut requirements: Requirements, before: Option<&Layout>) -> Inputs {
        let witnesses = self.members.iter().filter(|member| member.is_witness());
        let mut witnesses: Vec<NodeId> = witnesses.map(|member| member.id).collect();
        requirements.nodes.retain(|spec| !witnesses.contains(&spec.node));
        if self.witness().is_some() {
            requirements.replication_factor -= 1;
            requirements.redundancy = ZoneRedundancy::Maximum;
        }
        // A former witness has no blocks, so every replica that it gets is a move.
        witnesses.extend(before.and_then(Layout::witness));
        let mut history = self.placement_history(before);
        for owners in &mut history.previous {
            owners.retain(|owner| !witnesses.contains(owner));
        }
        let zone_limit = match self.code() {
            Some(code) => Some(usize::from(code.parity())).filter(|limit| requirements.can_limit_zones_to(*limit)),
            None => assign::zone_limit(&requirements),
        };
        Inputs { requirements, history, zone_limit }
    }

    fn partition_barred_to_witness(&self) -> Option<Partition> {
        let witness = self.witness()?;
        let mut barred = self.barred.iter();
        barred.find_map(|(partition, nodes)| nodes.contains(&witness).then_some(*partition))
    }

    /// The owners in the preceding layout, by slot. It is empty unless both layouts have the same code.
    fn inherited_slots(&self, before: Option<&Layout>, partition: Partition) -> Vec<NodeId> {
        let before = before.filter(|before| self.code().is_some() && before.code() == self.code());
        let shares = before.into_iter().flat_map(|before| before.shares(partition));
        shares.map(|(owner, _)| owner).collect()
    }
}

/// Orders the owners by slot. Those in `inherited` keep their positions. The others fill the free slots in an order
/// that rotates with the partition, so that all nodes get equally many data slots, which serve the range reads.
fn in_slots(owners: &[NodeId], inherited: &[NodeId], partition: Partition) -> Vec<NodeId> {
    let kept = |slot: usize| inherited.get(slot).copied().filter(|owner| owners.contains(owner));
    let slots: Vec<Option<NodeId>> = (0..owners.len()).map(kept).collect();
    let mut new: Vec<NodeId> = owners.iter().copied().filter(|owner| !slots.contains(&Some(*owner))).collect();
    let rotation = usize::from(partition.0) % new.len().max(1);
    new.rotate_left(rotation);
    let mut new = new.into_iter();
    slots.into_iter().filter_map(|kept| kept.or_else(|| new.next())).collect()
}
