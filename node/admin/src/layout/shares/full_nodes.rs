//! Checks that a new erasure code can free the space of a node that is full, and has missed uploads.

use trellis_cluster::folder::NodeName;
use trellis_cluster::{Condition, Redundancy};
use trellis_env::seeded::NodeRules;
use trellis_env::size::format_bytes;
use trellis_spec::layout::{Knowledge, Layout, Member, Partition};
use trellis_spec::share::{Code, may_skip_sync};

use crate::layout::messages::short_id;
use crate::plan::{Draft, PartitionSizes};
use crate::status::redundancy::writes::free_for_blocks;

/// Rejects a layout that adds `code`, if a full node would stall its migration or could not store even its fragments.
pub(in crate::layout) fn check(
    knowledge: &Knowledge,
    draft: &Draft,
    code: Code,
    sizes: &PartitionSizes,
    survey: &Redundancy,
) -> Result<(), String> {
    let next = &draft.next;
    let mut next_knowledge = knowledge.clone();
    next_knowledge.learn(next.clone()).map_err(|error| format!("{error:?}"))?;
    for member in &next.members {
        let Some(condition) = survey.conditions.get(&member.id).and_then(|reply| reply.condition()) else {
            continue;
        };
        // After a forced layout, the node is missing only copies, and still has its fragments of the returning code.
        let has_fragments = |partition| {
            let oldest = knowledge.layout(knowledge.view(partition).lo);
            oldest.is_some_and(|oldest| oldest.code() == Some(code))
        };
        let is_incomplete = |partition: &Partition| {
            next.is_block_partition(*partition) && next.holds(member.id, *partition) && !has_fragments(*partition)
        };
        let incomplete = Vec::from_iter(condition.without_capacity.iter().copied().filter(is_incomplete));
        if incomplete.is_empty() {
            continue;
        }
        let name = NodeName::of(member);
        let id = short_id(&name);
        if !(incomplete.iter()).all(|partition| may_skip_sync::<NodeRules>(&next_knowledge, *partition)) {
            return Err(format!(
                "node {id} is full and is missing data, and this layout moves data, so its migration could not finish and \
                 would free no space. First apply a code that keeps the current nodes and their number of replicas, or delete \
                 data, or add a disk to that node. Nothing was changed"
            ));
        }
        if let Some(shortfall) = shortfall(next, code, member, condition, sizes) {
            return Err(format!(
                "the data would not fit: node {id} is full, and would need {} more space even if all buckets were coded with \
                 {code}. Delete data, or add a disk to that node. Nothing was changed",
                format_bytes(shortfall)
            ));
        }
    }
    Ok(())
}

/// The amount by which a node's rows and fragments would exceed its disks. `None` if they fit, or if that is unknown.
fn shortfall(next: &Layout, code: Code, member: &Member, condition: &Condition, sizes: &PartitionSizes) -> Option<u64> {
    let size = sizes.estimator(next);
    let coded_size = |partition| {
        if next.is_block_partition(partition) { size(partition) / u64::from(code.data()) } else { size(partition) }
    };
    let held = next.partitions().filter(|partition| next.holds(member.id, *partition));
    let needed_bytes = held.map(coded_size).fold(0, u64::saturating_add);
    let available_bytes = condition.stored_bytes?.saturating_add(free_for_blocks(&condition.disks)?);
    needed_bytes.checked_sub(available_bytes).filter(|bytes| *bytes > 0)
}
