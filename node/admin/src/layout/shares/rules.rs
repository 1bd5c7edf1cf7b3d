//! The conditions for a layout with an erasure code or a witness. Each error is a message with the cause and the next
//! step.

use std::collections::BTreeMap;

use trellis_cluster::folder::NodeName;
use trellis_env::size::format_bytes;
use trellis_spec::layout::assign::{AssignError, Role};
use trellis_spec::layout::{
    ACTIVE_LAYOUTS_MAX, CandidateError, Knowledge, Layout, LayoutRequirements, Member, Partition,
};
use trellis_spec::share::Code;

use crate::layout::Staged;
use crate::layout::messages::{join_short_ids, short_id};
use crate::plan::{DiskCheck, Draft, DraftError, PartitionSizes};

/// The replication factor of two copies and a witness.
pub(in crate::layout) const WITNESS_FACTOR: u8 = 3;
const ACCEPT: &str = "or accept the risk with `trellis layout config --allow-zone-loss`";

/// The members that keep blocks, including those that are left out while they are offline.
fn data_nodes(members: &[Member]) -> impl Iterator<Item = &Member> {
    members.iter().filter(|member| member.role != Role::Gateway && !member.is_witness())
}

/// Whether there is a witness, and enough storage nodes for the two copies.
pub(in crate::layout) fn can_use_witness(members: &[Member]) -> bool {
    members.iter().any(Member::is_witness) && data_nodes(members).count() >= 2
}

/// Rejects the combinations that not even a forced layout can have.
pub(in crate::layout) fn check_combination(requirements: &LayoutRequirements) -> Result<(), String> {
    let witnesses = requirements.members.iter().filter(|member| member.is_witness());
    let witnesses: Vec<NodeName> = witnesses.map(NodeName::of).collect();
    let names = join_short_ids(&witnesses);
    match (witnesses.len(), requirements.code()) {
        (0, _) | (1, None) => Ok(()),
        (1, Some(code)) => Err(format!(
            "a layout cannot have both the erasure code {code} and the witness {names}, because every replica must store \
             a fragment. Remove the code with `trellis layout config --erasure-code none`, or run `trellis layout \
             assign {names} --witness=false --capacity SIZE`"
        )),
        (_, _) => Err(format!(
            "a layout can have only one witness, but would have these: {names}. Remove the others with `trellis layout \
             remove NODE`"
        )),
    }
}

/// Checks the staged changes for an ordinary layout, before it is planned.
pub(in crate::layout) fn check_staged(newest: &Layout, staged: &Staged) -> Result<(), String> {
    let requirements = staged.requirements(newest);
    check_combination(&requirements)?;
    let members = &requirements.members;
    let factor = requirements.replication_factor;
    if let Some(code) = requirements.code() {
        let width = code.width();
        let nodes = data_nodes(members).count();
        if factor != width {
            return Err(format!(
                "the erasure code {code} needs the replication factor {width}, not {factor}. To return all buckets to full \
                 copies, also run `trellis layout config --erasure-code none`"
            ));
        }
        if nodes < usize::from(width) {
            return Err(format!(
                "the erasure code {code} needs {width} storage nodes, but the layout would have {nodes}. Add nodes, or \
                 choose another code with `trellis layout config --erasure-code`"
            ));
        }
    }
    if members.iter().any(Member::is_witness) && !can_use_witness(members) && factor == WITNESS_FACTOR {
        return Err(format!(
            "a witness keeps no copy, so the layout needs 2 other storage nodes, but would have {}. Add or replace a node \
             (`trellis node replace`), or keep a single copy with `trellis layout config --replication-factor 1`",
            data_nodes(members).count()
        ));
    }
    if can_use_witness(members) && factor != WITNESS_FACTOR {
        return Err(format!(
            "a witness needs the replication factor {WITNESS_FACTOR}, for two copies and its vote, not {factor}. Stage that \
             factor, or remove the witness with `trellis layout remove NODE`"
        ));
    }
    // A risk that the current layout already has must not block other changes, such as a replacement.
    match witness_risk(members).filter(|risk| Some(risk) != witness_risk(&newest.members).as_ref()) {
        Some(risk) if !staged.shares.allow_zone_loss => Err(format!(
            "{risk}. Use two zones with equally many storage nodes and a third one for the witness (`trellis invite \
             --machines 2` adds two nodes in one step), {ACCEPT}"
        )),
        Some(_) | None => Ok(()),
    }
}

/// The reason why the witness among these members does not protect against the failure of every zone.
pub(super) fn witness_risk(members: &[Member]) -> Option<String> {
    let witness = members.iter().find(|member| member.is_witness())?;
    let mut sites: BTreeMap<&str, usize> = BTreeMap::new();
    for member in data_nodes(members) {
        *sites.entry(&member.zone).or_default() += 1;
    }
    if sites.contains_key(witness.zone.as_str()) {
        return Some(format!(
            "the witness shares zone {} with a storage node, so they can fail together",
            witness.zone
        ));
    }
    let total: usize = sites.values().sum();
    let (zone, largest) = sites.into_iter().max_by_key(|(_, nodes)| *nodes).filter(|_| total > 1)?;
    if largest == total {
        return Some(format!("both copies are in zone {zone}, whose loss destroys the data"));
    }
    (largest * 2 > total).then(|| {
        format!(
            "the sites have unequal numbers of storage nodes: zone {zone} has {largest} of {total}, so the others and the \
             witness have no majority without it"
        )
    })
}

/// Rejects a draft in which the loss of a zone destroys coded data, unless the operator has accepted that for this
/// layout or for the current one.
pub(in crate::layout) fn check_zones(draft: &Draft, staged: &Staged) -> Result<(), String> {
    let Some(code) = draft.next.code().filter(|_| !staged.shares.allow_zone_loss) else {
        return Ok(());
    };
    let zones = Vec::from_iter(&draft.next.zones_beyond_parity() - &draft.newest.zones_beyond_parity());
    if zones.is_empty() {
        return Ok(());
    }
    let keep = match draft.left_out().next() {
        Some(_) => "keep the offline nodes with `trellis layout config --away keep`, ",
        None => "",
    };
    Err(format!(
        "the loss of zone {} would destroy coded data: it would hold more than {} of the {} fragments of a block with \
         {code}. Add nodes in other zones, {keep}{ACCEPT}",
        zones.join(" or "),
        code.parity(),
        code.width(),
    ))
}

/// Rejects a layout with shares, or the return from one, if its migration would fill a disk. Such a migration needs every
/// new owner, so a full one would stall it.
pub(in crate::layout) fn check_disks(draft: &Draft, sizes: &PartitionSizes) -> Result<(), String> {
    let check = (draft.newest.has_shares() || draft.next.has_shares()).then(|| DiskCheck::of(draft, sizes));
    match check.iter().flat_map(|check| &check.low).find(|disk| disk.overflows()) {
        Some(disk) => Err(format!(
            "the data would not fit: node {} must store another {} before it can delete anything, and has {} free. Delete \
             data, or add disks or nodes. Nothing was changed",
            short_id(&disk.id),
            format_bytes(disk.needed_bytes),
            format_bytes(disk.free_bytes),
        )),
        None => Ok(()),
    }
}

/// Whether no layout could follow `next` until the migration of this partition has advanced.
fn is_last(knowledge: &Knowledge, next: &Layout, partition: Partition) -> bool {
    next.version.0.saturating_sub(knowledge.view(partition).lo.0) + 1 >= ACTIVE_LAYOUTS_MAX
}

/// Rejects a layout that could keep a suspended code from returning. The full copies that replace the fragments may not fit,
/// and only the code ends that migration. `obstacle` is the reason why the replication factor cannot rise, if any.
pub(in crate::layout) fn check_code_can_return(
    knowledge: &Knowledge,
    next: &Layout,
    code: Code,
    obstacle: Option<&str>,
) -> Result<(), String> {
    let has_fragments = |partition| (knowledge.layout(knowledge.view(partition).lo)).is_some_and(Layout::has_shares);
    let mut partitions = next.block_partitions();
    if next.code().is_some() || !partitions.any(|blocks| has_fragments(blocks) && is_last(knowledge, next, blocks)) {
        return Ok(());
    }
    let obstacle = obstacle.map_or_else(String::new, |obstacle| format!(", and {obstacle}"));
    Err(format!(
        "coded data is still returning to full copies after the forced layout{obstacle}. If the copies do not fit, no layout \
         could follow this one. Add enough nodes in one step to have {} storage nodes, which restores the erasure code \
         {code}, or wait until the migration has finished. Nothing was changed",
        code.width()
    ))
}

/// Rejects a layout that would wait for an `offline` owner as the last one that can be active, because that owner could
/// then not be replaced.
pub(in crate::layout) fn check_offline_owners(
    knowledge: &Knowledge,
    next: &Layout,
    offline: &[NodeName],
) -> Result<(), String> {
    let stalls = |node: &&NodeName| {
        next.block_partitions().any(|blocks| next.holds(node.id(), blocks) && is_last(knowledge, next, blocks))
    };
    let stalling: Vec<NodeName> = offline.iter().filter(stalls).copied().collect();
    if stalling.is_empty() || !next.has_shares() {
        return Ok(());
    }
    Err(format!(
        "with an erasure code or a witness, a migration waits for every node, and these are offline: {}. No further layout \
         could follow this one until they return, so start them first, or also stage their replacement (`trellis node \
         replace`). Nothing was changed",
        join_short_ids(&stalling)
    ))
}

/// A suffix for an error that advises waiting for the migration to `newest`, if that migration may never finish.
pub(in crate::layout) fn stalled_migration_advice(
    knowledge: &Knowledge,
    newest: &Layout,
    error: &DraftError,
) -> &'static str {
    let was_forced = knowledge.newest_first().any(|layout| layout.forced.is_some());
    let is_barred =
        matches!(error, DraftError::Assign(AssignError::Stuck(_)) | DraftError::Unfit(CandidateError::ComesBack(..)));
    let is_full = matches!(error, DraftError::Unfit(CandidateError::TooManyActive(_)));
    match newest.has_shares() {
        true if is_barred => {
            ". Only the metadata has to migrate first, which needs a majority of the replicas. If a failed node stalls the \
             rest, keep the former nodes running, and retry later. `trellis status` shows what delays the metadata"
        }
        true if is_full => {
            ". The migration needs every node of the current layout. If one has failed permanently, stage its replacement, \
             and see docs/operate/disaster-recovery.md"
        }
        false if is_full && was_forced && knowledge.has_had_shares() => {
            ". If that migration does not fit on the disks, see \"After a force with an erasure code\" in \
             docs/operate/disaster-recovery.md"
        }
        true | false => "",
    }
}

/// A suffix for the rejection of changes that remove a new node, while the node that it has replaced still has its data.
pub(in crate::layout) fn reversal_advice(knowledge: &Knowledge, staged: &Staged) -> Option<String> {
    let newest = knowledge.newest().filter(|newest| newest.has_shares())?;
    let oldest = newest.block_partitions().map(|blocks| knowledge.view(blocks).lo).min();
    let oldest = knowledge.layout(oldest?)?;
    let remaining = staged.requirements(newest).members;
    let only_in = |layout: &Layout, other: &Layout| {
        let mut members =
            layout.members.iter().filter(|member| member.role.stores() && other.member(member.id).is_none());
        members.find(|member| remaining.iter().all(|kept| kept.id != member.id)).map(NodeName::of)
    };
    let new = only_in(newest, oldest)?;
    let old = only_in(oldest, newest)?;
    let new = short_id(&new);
    let old = short_id(&old);
    Some(format!(
        ". If the former node {old} still has its data, it can return instead: run `trellis layout revert`, and then \
         `trellis node replace {new} {old}`"
    ))
}
