//! Finds the *pieces* of a block, its copies and fragments, on the simulated disks.

use std::collections::BTreeMap;

use trellis_cluster::decode;
use trellis_spec::layout::Layout;
use trellis_spec::quorum::{NodeId, majority};
use trellis_spec::row::{BlockName, BlockReference};
use trellis_spec::share::{Code, Pieces, Share};
use trellis_storage::fragment;

use crate::simulation::World;
use crate::stored;

/// The pieces of a block whose files exist on a node.
pub(crate) fn pieces(world: &World, node: usize, block: BlockName) -> Pieces {
    let disk = world.cluster.block_disk(node);
    let is_possible = |code: &Code| world.params.has_shares() && usize::from(code.width()) <= world.params.nodes;
    let fragments = Code::ALL.into_iter().filter(is_possible).flat_map(Code::fragments);
    let fragments = fragments.filter(|fragment| disk.has(fragment::name_of(block, *fragment)));
    let copy = disk.has(block).then_some(Share::Copy);
    fragments.map(Share::Fragment).chain(copy).collect()
}

/// Whether a node has a copy of a block, or its share in `layout`. Without a code or a witness, that is also a copy.
pub(crate) fn has_share(world: &World, layout: &Layout, node: usize, block: BlockName) -> bool {
    let share = layout.share(world.cluster.id(node), layout.block_partition_of(&block.0));
    pieces(world, node, block).covers(share.unwrap_or(Share::Copy))
}

/// Whether `later` has a code or a witness, the same owners as `earlier`, and only shares that each owner can derive
/// from its own.
pub(super) fn are_shares_derivable(earlier: &BTreeMap<NodeId, Share>, later: &BTreeMap<NodeId, Share>) -> bool {
    let is_derivable = |(from, to): (&Share, &Share)| from == to || *from == Share::Copy || *to == Share::Nothing;
    later.values().any(|share| *share != Share::Copy)
        && earlier.keys().eq(later.keys())
        && earlier.values().zip(later.values()).all(is_derivable)
}

/// Whether the combined pieces of every majority of the owners satisfy a predicate.
pub(crate) fn holds_for_every_majority(owners: &[Pieces], predicate: fn(Pieces) -> bool) -> bool {
    let combine = |set: u32| {
        let members = (0..owners.len()).filter(|owner| (set >> owner) & 1 == 1);
        members.fold(Pieces::NONE, |all, owner| all | owners[owner])
    };
    let majorities = (0..1_u32 << owners.len()).filter(|set| set.count_ones() as usize == majority(owners.len()));
    majorities.map(combine).all(predicate)
}

/// The readable block references of a node, unless it is down.
pub(crate) fn references(world: &World, node: usize) -> Vec<BlockReference> {
    let rows = world.cluster.row_store(node);
    let scanned = rows.and_then(|rows| rows.scan(&[stored::REFERENCES], &[stored::REFERENCES + 1], usize::MAX).ok());
    let values = scanned.into_iter().flat_map(|scanned| scanned.value);
    values.filter_map(|(_, value)| decode(&value).ok()).collect()
}

/// Counts the damage of a file if it is a fragment.
pub(crate) fn count_damage(world: &World, node: usize, file: BlockName) {
    let is_fragment_of = |reference: &BlockReference| {
        let mut fragments = Code::ALL.into_iter().flat_map(Code::fragments);
        fragments.any(|fragment| fragment::name_of(reference.block, fragment) == file)
    };
    if world.params.has_shares() && references(world, node).iter().any(is_fragment_of) {
        world.counters.count("coding: a fragment was damaged");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owners(first: u64, shares: [Share; 3]) -> BTreeMap<NodeId, Share> {
        (first..).map(NodeId).zip(shares).collect()
    }

    #[test]
    fn shares_are_derivable_only_if_no_owner_needs_new_data() {
        let copies = owners(1, [Share::Copy; 3]);
        let witness = owners(1, [Share::Nothing, Share::Copy, Share::Copy]);
        let other_witness = owners(1, [Share::Copy, Share::Nothing, Share::Copy]);
        let other_owners = owners(2, [Share::Nothing, Share::Copy, Share::Copy]);
        assert!(are_shares_derivable(&copies, &witness));
        assert!(are_shares_derivable(&witness, &witness));
        assert!(!are_shares_derivable(&copies, &copies));
        assert!(!are_shares_derivable(&witness, &copies));
        assert!(!are_shares_derivable(&witness, &other_witness));
        assert!(!are_shares_derivable(&copies, &other_owners));
    }
}
