//! The *desired replication factor*, which proposed layouts approach as far as their storage nodes allow.
//!
//! It is 3 unless an operator chose another. Most choices are evident from the history of layouts, which every node
//! has, even without a quorum and whichever version applied them: a factor above the desired one, or a factor that was
//! lowered by more than the remaining nodes required.
//!
//! Keeping a low factor, or raising it only partly, looks like any other layout. Such a choice is *recorded* before the
//! election, in an entry that is named after the layout's hash, so it takes effect exactly if that layout is elected.
//!
//! An erasure code or a witness determines the factor, so a layout with either is a choice too. A forced layout
//! with too few nodes only *suspends* the code, which returns together with its factor.

use std::collections::BTreeSet;
use std::time::Duration;

use trellis_env::CollectTree;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::hex;
use trellis_spec::layout::assign::zone_limit;
use trellis_spec::layout::{Knowledge, Layout, LayoutRequirements, LayoutVersion, Member};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::Blob;
use trellis_spec::share::Code;

use super::shares::rules::{WITNESS_FACTOR, can_use_witness};
use super::{Tolerance, newest};
use crate::context::AdminContext;
use crate::error::AdminError;

const DEFAULT_FACTOR: u8 = 3;
const ENTRY_KIND: &str = "replication-choice";
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const PREVIEW_AND_APPLY: &str = "`trellis layout preview` and `trellis layout apply`";

/// A way in which a new layout would protect the data better.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advice {
    /// The weakness of the current layout.
    pub summary: String,
    /// The commands that remove it.
    pub next_step: String,
}

/// The desired factor, given the names of the recorded choices. It is never below that of the newest layout.
pub(super) fn desired(knowledge: &Knowledge, recorded: &BTreeSet<String>) -> u8 {
    let mut desired = DEFAULT_FACTOR;
    let mut before = DEFAULT_FACTOR;
    for layout in knowledge.since(LayoutVersion(0)) {
        let is_recorded = !recorded.is_empty() && recorded.contains(&record_name(layout));
        desired = desired_after(desired, before, layout, is_recorded);
        before = layout.replication_factor;
    }
    desired
}

/// The desired factor without the recorded choices, which can only lower it.
pub(super) fn upper_bound(knowledge: &Knowledge) -> u8 {
    desired(knowledge, &BTreeSet::new())
}

/// The desired factor once `layout` has followed one with the factor `before`. `is_explicit` is whether the operator
/// specified its factor.
pub(super) fn desired_after(desired: u8, before: u8, layout: &Layout, is_explicit: bool) -> u8 {
    let factor = layout.replication_factor;
    let is_choice =
        if factor < before { layout.forced.is_none() && factor < storage_nodes(&layout.members) } else { is_explicit };
    if is_choice || layout.has_shares() { factor } else { desired.max(factor) }
}

/// The code that a forced layout has removed, unless a later layout has had shares or enough replicas for it.
pub(super) fn suspended_code(knowledge: &Knowledge) -> Option<Code> {
    let mut suspended = None;
    let mut previous = None;
    for layout in knowledge.since(LayoutVersion(0)) {
        let removed = previous.filter(|_| layout.forced.is_some());
        let lacks_nodes = |code: &Code| !layout.has_shares() && layout.replication_factor < code.width();
        suspended = suspended.or(removed).filter(lacks_nodes);
        previous = layout.code();
    }
    suspended
}

/// Adds the `suspended` code to requirements that have its replication factor.
pub(super) fn with_code(mut requirements: LayoutRequirements, suspended: Option<Code>) -> LayoutRequirements {
    let has_witness = requirements.members.iter().any(Member::is_witness);
    if suspended.is_some_and(|code| code.width() == requirements.replication_factor) && !has_witness {
        requirements.set_code(suspended);
    }
    requirements
}

/// Whether the choice of this factor for the next layout would not be evident from the layouts.
pub(super) fn needs_record(knowledge: &Knowledge, factor: u8) -> bool {
    let is_lowered = knowledge.newest().is_some_and(|newest| factor < newest.replication_factor);
    !is_lowered && factor < upper_bound(knowledge)
}

pub(super) fn record_name(layout: &Layout) -> String {
    hex(&layout.hash())
}

/// The requirements with a factor that is closer to the desired one, if the nodes other than `offline` allow one.
pub(super) fn raise(
    requirements: &LayoutRequirements,
    desired: u8,
    offline: &BTreeSet<NodeId>,
) -> Option<LayoutRequirements> {
    let online = requirements.clone().without_offline(|node| offline.contains(&node));
    let replication_factor = desired.min(storage_nodes(&online.members));
    (replication_factor > requirements.replication_factor && requirements.code().is_none())
        .then(|| LayoutRequirements { replication_factor, ..requirements.clone() })
}

/// The number of nodes that can be replicas of one partition. A witness is one only together with exactly two others.
fn storage_nodes(members: &[Member]) -> u8 {
    if can_use_witness(members) {
        return WITNESS_FACTOR;
    }
    let nodes = members.iter().filter(|member| member.role.stores() && !member.is_witness());
    u8::try_from(nodes.count()).unwrap_or(u8::MAX)
}

/// Reads the desired factor. A cluster that has reached it according to its layouts sends no request.
pub(super) async fn read(context: &AdminContext, knowledge: &Knowledge) -> Result<u8, AdminError> {
    let bound = upper_bound(knowledge);
    if knowledge.newest().is_none_or(|newest| newest.replication_factor == bound) {
        return Ok(bound);
    }
    let failure = |cause: &str| {
        let message = format!(
            "cannot read the desired replication factor ({cause}); retry, or specify the factor with `trellis layout \
             config --replication-factor N`"
        );
        AdminError::unavailable(message)
    };
    if context.stuck().is_some() {
        return Err(failure("some partitions have no quorum"));
    }
    let listing = context.store().entries(ENTRY_KIND);
    let entries = context.coordinator().env.timeout(READ_TIMEOUT, listing).await;
    let entries = entries.map_err(|_| failure("the request timed out"))?;
    let entries = entries.map_err(|error| failure(&error.to_string()))?;
    Ok(desired(knowledge, &entries.into_iter().map(|(name, _)| name).collect_tree()))
}

/// Records that the operator chose the factor of this candidate. An earlier attempt may have done so already.
pub(super) async fn record(context: &AdminContext, candidate: &Layout) -> Result<(), StoreError> {
    let name = record_name(candidate);
    let text = Blob::from(&b"{}"[..]);
    context.store().change_entry(ENTRY_KIND, &name, None, Some(text)).await?;
    Ok(())
}

/// Advises more replicas if the storage nodes allow a factor that is closer to the desired one.
pub async fn too_few_replicas(context: &AdminContext) -> Result<Option<Advice>, AdminError> {
    let snapshot = context.layouts();
    let newest = newest(&snapshot)?;
    let factor = newest.replication_factor;
    let nodes = storage_nodes(&newest.members);
    if factor >= nodes {
        return Ok(None);
    }
    let desired = read(context, &snapshot.peer.knowledge).await?;
    // Specifying a factor below the desired one would be a choice, which ends the growth.
    let stage = if desired <= nodes {
        format!("`trellis layout config --replication-factor {desired}`, ")
    } else {
        String::new()
    };
    Ok((factor < desired).then(|| Advice {
        summary: format!(
            "the replication factor is only {factor}, although the {nodes} storage nodes allow {}",
            desired.min(nodes)
        ),
        next_step: format!(
            "run {stage}{PREVIEW_AND_APPLY}; to keep the current factor instead, run `trellis layout config \
             --replication-factor {factor}` and apply that"
        ),
    }))
}

/// Advises a new layout if this one depends on a zone although it need not. Initial layouts, and those of earlier
/// releases, do not limit the replicas in a zone.
pub fn avoidable_zone_risk(newest: &Layout) -> Option<Advice> {
    zone_limit(&newest.placement_requirements())?;
    let zones = Tolerance::after_migration(newest, &BTreeSet::new(), &[]).critical_zones;
    (!zones.is_empty()).then(|| Advice {
        summary: format!(
            "the failure of zone {} would stop requests, which another placement avoids",
            zones.join(" or ")
        ),
        next_step: format!(
            "run {PREVIEW_AND_APPLY}; to keep the placement instead, specify a number with `trellis layout config \
             --zone-redundancy`"
        ),
    })
}
