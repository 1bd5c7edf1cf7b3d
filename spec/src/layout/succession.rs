//! Chooses the next layout so that a recovery moves no more data than it must.
//!
//! The [solver](super::assign) knows only the newest layout, and treats all moves as equal. Two recoveries need more:
//!
//! - In a *substitution*, nodes are replaced by others of the same zone and capacity. Each new node gets exactly the
//!   partitions and the slots of its predecessor, so that the other nodes, which may be full, receive nothing.
//! - When an erasure code returns after a forced layout, the survivors get their former slots, for which they may still
//!   have fragments.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::assign::{AssignError, Proof, Role, Violation};
use super::create::{LayoutRequirements, barred, successor};
use super::table::{Layout, Member};
use super::view::Knowledge;
use crate::quorum::NodeId;

/// Creates a candidate for the successor of `newest`, the newest layout in `knowledge`.
pub fn next_layout(
    knowledge: &Knowledge,
    newest: &Layout,
    requirements: LayoutRequirements,
) -> Result<Layout, AssignError> {
    let barred = barred(knowledge, |partition| knowledge.view(partition).lo);
    if let Some(next) = substitution(newest, requirements.clone().draft_after(newest, barred.clone())) {
        return Ok(next);
    }
    let next = successor(newest, requirements, barred)?;
    let last_with_code = knowledge.newest_first().find(|layout| layout.code() == next.code());
    Ok(match last_with_code {
        Some(earlier) if next.code().is_some() && earlier.version < newest.version => next.with_slots_of(earlier),
        Some(_) | None => next,
    })
}

/// Like [`Layout::check`], for a result of [`next_layout`]. A substitution keeps the capacity of `newest`, even if another
/// placement would have more.
pub fn check_next_layout(newest: &Layout, next: &Layout) -> Result<(), Violation> {
    match next.check(Some(newest)) {
        Err(Violation::Size) if substitution(newest, next.clone()).as_ref() == Some(next) => Ok(()),
        result => result,
    }
}

/// Completes a draft with the assignment of `newest`, if it only substitutes nodes and that is a valid placement.
fn substitution(newest: &Layout, draft: Layout) -> Option<Layout> {
    let settings = |layout: &Layout| (layout.replication_factor, layout.redundancy, layout.code());
    if settings(&draft) != settings(newest) {
        return None;
    }
    let substitutes = substitutes(newest, &draft)?;
    let new_index = |old_index: &u16| {
        let node = substitutes.get(&newest.members.get(usize::from(*old_index))?.id)?;
        let index = draft.members.binary_search_by_key(node, |member| member.id).ok()?;
        u16::try_from(index).ok()
    };
    let mut assignment = Vec::with_capacity(newest.assignment.len());
    for old_entry in &newest.assignment {
        let mut entry: Vec<u16> = old_entry.iter().map(new_index).collect::<Option<_>>()?;
        if draft.code().is_none() {
            entry.sort_unstable();
        }
        assignment.push(entry);
    }
    // The proof needs no prices, because only the replicas of departed nodes move.
    let bottleneck = newest.proof.bottleneck.iter();
    let proof = Proof {
        partition_bytes: newest.proof.partition_bytes,
        bottleneck: bottleneck.filter_map(|node| substitutes.get(node).copied()).collect(),
        ..Proof::default()
    };
    let next = Layout { assignment, proof, ..draft };
    matches!(next.check(Some(newest)), Ok(()) | Err(Violation::Size)).then_some(next)
}

/// Maps each storage node of `newest` to itself, or to the node that takes its place in `draft`. Returns `None` if no node
/// is replaced, or if the storage nodes change in any other way.
fn substitutes(newest: &Layout, draft: &Layout) -> Option<BTreeMap<NodeId, NodeId>> {
    let has_storage_role = |member: &&Member| member.role != Role::Gateway;
    let is_equivalent = |old: &Member, new: &Member| {
        old.zone == new.zone && old.role == new.role && old.is_witness() == new.is_witness()
    };
    let is_new = |member: &&Member| newest.member(member.id).filter(has_storage_role).is_none();
    let mut new_members: Vec<&Member> = draft.members.iter().filter(has_storage_role).filter(is_new).collect();
    if new_members.is_empty() {
        return None;
    }
    let mut substitutes = BTreeMap::new();
    for old in newest.members.iter().filter(has_storage_role) {
        let new = match draft.member(old.id).filter(has_storage_role) {
            Some(staying) => is_equivalent(old, staying).then_some(staying)?,
            None => new_members.remove(new_members.iter().position(|new| is_equivalent(old, new))?),
        };
        substitutes.insert(old.id, new.id);
    }
    new_members.is_empty().then_some(substitutes)
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;
    use alloc::format;

    use super::*;
    use crate::layout::assign::ZoneRedundancy;
    use crate::layout::{Epoch, Forced, first};
    use crate::share::Code;

    fn member(id: u64, zone: u64, gigabytes: u64) -> Member {
        let capacity_bytes = gigabytes << 30;
        Member { role: Role::Storage { capacity_bytes }, ..Member::test(id, &format!("zone-{zone}")) }
    }

    fn requirements(members: Vec<Member>, replication_factor: u8, code: Option<Code>) -> LayoutRequirements {
        let mut requirements = LayoutRequirements { members, replication_factor, redundancy: ZoneRedundancy::Maximum };
        requirements.set_code(code);
        requirements
    }

    fn uneven_members() -> Vec<Member> {
        let capacities = (1..).zip([1000, 2000, 2000, 1000, 500]);
        capacities.map(|(id, size)| member(id, id, size)).collect()
    }

    /// The layout in which node 9 replaces the member with this index.
    fn replace(newest: &Layout, index: usize) -> Layout {
        let mut requirements = newest.requirements();
        requirements.members[index].id = NodeId(9);
        next_layout(&Knowledge::of(newest.clone()), newest, requirements).unwrap()
    }

    #[test]
    fn equivalent_node_gets_exactly_the_partitions_and_slots_of_its_predecessor() {
        for code in [None, Some(Code::TwoOne)] {
            let newest = first(requirements(uneven_members(), 3, code), 256).unwrap();
            for (index, old) in newest.members.iter().enumerate() {
                let next = replace(&newest, index);
                assert_eq!(next.check(Some(&newest)), Ok(()));
                for partition in newest.partitions() {
                    for (owner, share) in newest.shares(partition) {
                        let owner = if owner == old.id { NodeId(9) } else { owner };
                        assert_eq!(next.share(owner, partition), Some(share));
                    }
                }
            }
        }
    }

    #[test]
    fn substitution_keeps_a_placement_whose_capacity_is_not_maximal() {
        let mut newest = first(requirements(uneven_members(), 3, None), 16).unwrap();
        newest.assignment.fill([0, 1, 2].into());
        newest.proof.partition_bytes = 1 << 30;
        let next = replace(&newest, 0);
        let owners = [2, 3, 9].map(NodeId);
        assert!(next.partitions().all(|partition| next.replicas(partition) == owners));
        assert_eq!(next.check(Some(&newest)), Err(Violation::Size));
        assert_eq!(check_next_layout(&newest, &next), Ok(()));
    }

    #[test]
    fn larger_replacement_gets_more_partitions() {
        let newest = first(requirements(uneven_members(), 3, None), 64).unwrap();
        let mut members = uneven_members();
        members[4] = member(9, 5, 2000);
        let next = next_layout(&Knowledge::of(newest.clone()), &newest, requirements(members, 3, None)).unwrap();
        assert!(next.usable_bytes() > newest.usable_bytes());
    }

    #[test]
    fn survivors_get_their_former_slots_when_the_code_returns() {
        let nodes = |ids: &[u64]| ids.iter().map(|id| member(*id, *id, 1000)).collect();
        let code = Some(Code::TwoTwo);
        let coded = first(requirements(nodes(&[1, 2, 3, 4]), 4, code), 8).unwrap();
        let mut knowledge = Knowledge::of(coded.clone());
        let lost = BTreeSet::from([1, 2].map(NodeId));
        let forced = Layout {
            forced: Some(Forced::assess(&knowledge, Epoch(1), lost)),
            ..next_layout(&knowledge, &coded, requirements(nodes(&[3, 4]), 2, None)).unwrap()
        };
        knowledge.learn(forced.clone()).unwrap();
        let restored = next_layout(&knowledge, &forced, requirements(nodes(&[3, 4, 5, 6]), 4, code)).unwrap();
        assert_eq!(restored.check(Some(&forced)), Ok(()));
        for partition in coded.block_partitions() {
            for survivor in [3, 4].map(NodeId) {
                assert_eq!(restored.share(survivor, partition), coded.share(survivor, partition));
            }
        }
    }
}
