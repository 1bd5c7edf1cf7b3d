//! Forces a layout that excludes permanently lost nodes. This is needed if the remaining nodes cannot elect a layout
//! (agree on it with Paxos), if a partition has lost its quorum, or if a *transition*, the data migration to a new
//! layout, waits for data that only the lost nodes may have.
//!
//! A request is rejected if forcing is unnecessary, if a node to be declared lost may still be running, or if the
//! forced layout would depend on unreachable nodes.
//!
//! See `docs/design/forced-layouts.md`. [`Forced`] lists the lost nodes, the partitions that lost their quorum
//! (`doubtful`), and those that lost all replicas (`gone`).

use std::collections::BTreeSet;
use std::time::Duration;

use trellis_cluster::folder::NodeName;
use trellis_cluster::{self as cluster, ElectError, ElectionResult};
use trellis_env::CollectTree;
use trellis_link::PeerId;
use trellis_spec::layout::{Epoch, Forced, Knowledge, Layout, SurvivingData};
use trellis_spec::quorum::{NodeId, majority};

use super::messages::{explain, join_short_ids, short_id};
use super::preview::{build_preview, planner};
use super::report::{Force, ForceReport, ForcedReport, Preview};
use super::shares::rules;
use super::{
    Staged, bad_request, clear_applied, election_error, factor, internal_error, known_nodes, load_staged, newest,
};
use crate::context::AdminContext;
use crate::error::AdminError;
use crate::plan::{Draft, DraftError, Survivors, UnrecoverableBlocks, losses, unused_former_owners};
use crate::status::health::Quorums;
use crate::status::verdict::node_label;
use crate::status::{LinkState, NodeRole, NodeStatus};

/// A node that was seen within this time may still be running.
const RECENTLY_SEEN_WINDOW: Duration = Duration::from_secs(60);

/// Reports the effects that forcing would have.
pub async fn preview_force(context: &AdminContext, force: Force) -> Result<ForceReport, AdminError> {
    let staged = load_staged(context)?;
    Ok(build_report(context, draft_forced_layout(context, &force, &staged).await?).await)
}

/// Forces the layout that was previewed.
pub async fn force(context: &AdminContext, force: Force) -> Result<ForceReport, AdminError> {
    let staged = load_staged(context)?;
    let draft = draft_forced_layout(context, &force, &staged).await?;
    let version = draft.next.version.0;
    if force.version != Some(version) {
        return Err(AdminError::conflict(format!(
            "the next layout would be version {version}, which --version does not specify: preview it without \
             --yes-lose-data, then pass its version. Nothing was changed"
        )));
    }
    let next = draft.next.clone();
    let report = build_report(context, draft).await;
    let node_names = known_nodes(context, &context.layouts().peer.knowledge);
    match cluster::force(context.coordinator(), &next).await {
        Ok(ElectionResult::Won) => {
            clear_applied(context, &staged)?;
            Ok(report)
        }
        Ok(ElectionResult::Lost(winner)) => Err(AdminError::conflict(lost_election_message(&winner))),
        Err(error) => Err(force_error(&error, &node_names)),
    }
}

/// The error message if the nodes elected another layout, `winner`, instead of the proposed one. An earlier request
/// whose response was lost may have forced `winner`.
fn lost_election_message(winner: &Layout) -> String {
    let version = winner.version.0;
    match &winner.forced {
        Some(forced) => format!(
            "layout {version} was already forced with epoch {}, so this command changed nothing. `trellis layout \
             history` lists its lost nodes; if they are the ones that you named, no action is needed",
            forced.epoch.0
        ),
        None => format!(
            "another layout was committed concurrently as version {version}, and nothing was forced. Check `trellis \
             layout history`, and preview the forced layout again"
        ),
    }
}

/// The error for a failed attempt to force a layout. If a majority of the storage nodes remains, even a forced layout
/// needs the votes of that majority.
fn force_error(error: &ElectError, node_names: &BTreeSet<NodeName>) -> AdminError {
    let next_step = match error {
        ElectError::NoQuorum => {
            "no layout was committed. Most storage nodes are not declared lost, so they must agree: start them or, \
             if they have failed permanently, declare them lost too"
        }
        ElectError::Unknown => {
            "it may still take effect. Check `trellis layout history`; if the layout is not listed, it is safe to \
             force it again"
        }
        ElectError::Unfit(_) | ElectError::Fenced(_) | ElectError::Changed | ElectError::Layouts(_) => {
            return election_error(error, node_names);
        }
    };
    AdminError::unavailable(format!("{error}; {next_step}"))
}

async fn draft_forced_layout(context: &AdminContext, force: &Force, staged: &Staged) -> Result<Draft, AdminError> {
    let planner = planner(context);
    let knowledge = &planner.known.peer.knowledge;
    let node_names = known_nodes(context, knowledge);
    let lost = lost_nodes(context, force, staged, &node_names)?;
    let ids = lost.iter().map(NodeName::id).collect_tree();
    let mut forced = Forced::assess(knowledge, Epoch(force.epoch), ids);
    if require_force_needed(knowledge, &forced).is_err() {
        forced = forced.with_stalled_transitions(knowledge);
    }
    require_force_needed(knowledge, &forced)?;
    let requirements = staged.requirements(newest(&planner.known)?);
    let draft = planner.plan_forced(requirements, forced).await.map_err(|error| {
        let reason = explain(&error, staged, &node_names);
        if matches!(error, DraftError::Interrupted(_)) {
            return internal_error(reason);
        }
        AdminError::conflict(format!(
            "{reason}. If too few nodes remain for the replication factor, stage a lower one (`trellis layout config --replication-factor \
             N`) or more nodes (`trellis layout assign`) first. Nothing was changed"
        ))
    })?;
    rules::check_combination(&draft.next.requirements()).map_err(AdminError::conflict)?;
    require_reachable_quorums(context, knowledge, &draft.next)?;
    Ok(draft)
}

/// Resolves the nodes to declare lost. Fails if one of them may still be running, unless the request overrides that
/// check.
fn lost_nodes(
    context: &AdminContext,
    force: &Force,
    staged: &Staged,
    node_names: &BTreeSet<NodeName>,
) -> Result<BTreeSet<NodeName>, AdminError> {
    let matches = force.lost.iter().map(|prefix| staged.find(node_names, prefix));
    let lost: BTreeSet<NodeName> = matches.collect::<Result<_, _>>().map_err(bad_request)?;
    if lost.is_empty() {
        return Err(AdminError::conflict("no node is declared lost, so nothing has to be forced".to_owned()));
    }
    let own_name = context.membership().own_contact().name;
    let knowledge = &context.layouts().peer.knowledge;
    for node in &lost {
        let is_member = knowledge.newest_first().any(|layout| layout.member(node.id()).is_some());
        if *node == own_name || !is_member {
            let reason = if is_member { "is this node" } else { "is in no layout" };
            return Err(AdminError::conflict(format!("node {} {reason}, so it cannot be lost", short_id(node))));
        }
    }
    let was_recently_seen = |node: &&NodeName| {
        let since_last_seen = context.membership().time_since_seen(node.key);
        context.is_connected(node.key)
            || since_last_seen.is_some_and(|since_last_seen| since_last_seen < RECENTLY_SEEN_WINDOW)
    };
    let recently_seen: Vec<NodeName> = lost.iter().filter(was_recently_seen).copied().collect();
    if recently_seen.is_empty() || force.allow_recently_seen {
        return Ok(lost);
    }
    Err(AdminError::conflict(format!(
        "these nodes were seen less than {} seconds ago, or this node has not been running for that long: {}. A lost \
         node must be stopped permanently. Make sure that it never starts again, then wait or pass \
         --allow-recently-seen. \
         Nothing was changed",
        RECENTLY_SEEN_WINDOW.as_secs(),
        join_short_ids(&recently_seen)
    )))
}

/// Fails if no quorum is lost and no transition can be waiting for the lost nodes. An ordinary layout change then
/// works, and loses no data.
fn require_force_needed(knowledge: &Knowledge, forced: &Forced) -> Result<(), AdminError> {
    let (electors, survivors) = electors(knowledge.newest(), &forced.lost);
    if !forced.doubtful.is_empty() || !forced.gone.is_empty() || survivors < majority(electors) {
        return Ok(());
    }
    Err(AdminError::conflict(
        "no quorum is lost with these nodes, so nothing has to be forced: replace them with `trellis node replace`, or \
         stage their removal with `trellis layout remove`. Nothing was changed"
            .to_owned(),
    ))
}

/// Fails if the layout would depend on nodes that are neither connected nor declared lost, because it would not restore
/// service.
fn require_reachable_quorums(context: &AdminContext, knowledge: &Knowledge, next: &Layout) -> Result<(), AdminError> {
    let mut next_knowledge = knowledge.clone();
    next_knowledge.learn(next.clone()).map_err(|error| internal_error(format!("{error:?}")))?;
    let member = |node: NodeId| next_knowledge.newest_first().find_map(|layout| layout.member(node)).cloned();
    let is_connected = |node| member(node).is_some_and(|member| context.is_connected(PeerId(member.key)));
    let Some(unavailable) = Quorums::of(&next_knowledge).find_unavailable(is_connected) else {
        return Ok(());
    };
    let missing = unavailable.missing.into_iter().filter_map(member);
    let missing: Vec<NodeName> = missing.map(|member| NodeName::of(&member)).collect();
    Err(AdminError::conflict(format!(
        "{} of {} partitions would still wait for nodes that are not connected: {}. Start them, because their data \
         is needed or, if they have failed permanently, declare them lost too. Nothing was changed",
        unavailable.partitions,
        next.assignment.len(),
        join_short_ids(&missing)
    )))
}

/// Returns the number of storage nodes that elect the next layout, and how many of them are not lost.
fn electors(layout: Option<&Layout>, lost: &BTreeSet<NodeId>) -> (usize, usize) {
    let members = layout.into_iter().flat_map(|layout| &layout.members);
    let electors: Vec<NodeId> = members.filter(|member| member.role.stores()).map(|member| member.id).collect();
    let survivors = electors.iter().filter(|node| !lost.contains(node)).count();
    (electors.len(), survivors)
}

async fn build_report(context: &AdminContext, draft: Draft) -> ForceReport {
    let knowledge = &context.layouts().peer.knowledge;
    let forced = draft.next.forced.clone().unwrap_or_default();
    let (electors, electors_left) = electors(Some(&draft.newest), &forced.lost);
    let members = knowledge.newest_first().flat_map(|layout| &layout.members);
    let connected = members.filter(|member| context.is_connected(PeerId(member.key)));
    let connected = connected.map(|member| member.id).collect_tree();
    let survivors = Survivors::survey(context.coordinator(), &forced).await;
    let losses = losses(context.coordinator(), &draft.newest, &survivors, &connected).await;
    let desired = factor::read(context, knowledge).await;
    let desired = desired.unwrap_or_else(|_| factor::upper_bound(knowledge)).max(draft.next.replication_factor);
    let unrecoverable = UnrecoverableBlocks::of(knowledge, &forced);
    let mut report = ForceReport {
        forced: report(knowledge, &draft.next, &forced),
        partitions: draft.next.assignment.len(),
        electors,
        electors_left,
        preview: Preview {
            desired_replication_factor: desired,
            ..build_preview(context, &planner(context).count(draft).await)
        },
        losses,
    };
    report.preview.coding.notes.extend(unrecoverable.warnings());
    report.preview.coding.notes.extend(unsynced_warning(&survivors, &unrecoverable));
    report.preview.coding.notes.extend(unverified_warning(&survivors, &unrecoverable));
    report.preview.coding.notes.extend(former_owners_warning(context, &forced).await);
    report.preview.coding.notes.extend(cut_off_warning(context));
    report
}

/// A warning if the only survivors of a partition were still being filled.
fn unsynced_warning(survivors: &Survivors<'_>, unrecoverable: &UnrecoverableBlocks) -> Option<String> {
    // Those that only the witness survives have a separate warning.
    let unsynced = &survivors.partitions(SurvivingData::Unsynced, false) - &unrecoverable.only_witness;
    let warning = "OBJECTS ARE LOST: the surviving owners had not finished copying their data. Keep the disks of all \
                   other nodes: `trellis repair import-blocks` can restore blocks from their files.";
    (!unsynced.is_empty()).then(|| warning.to_owned())
}

/// A warning if the survivors of a partition are not known to have its data.
fn unverified_warning(survivors: &Survivors<'_>, unrecoverable: &UnrecoverableBlocks) -> Option<String> {
    let copies = &survivors.partitions(SurvivingData::Unverified, false) - &unrecoverable.only_witness;
    let coded = &survivors.partitions(SurvivingData::Unverified, true) - &unrecoverable.too_few_fragments;
    let is_unverified = !copies.is_empty() || !coded.is_subset(&unrecoverable.only_witness);
    let warning = "OBJECTS OF ANY AGE MAY BE LOST: the surviving replicas are still catching up, or have not been verified since \
                   their nodes started. If you can, start a missing node instead, and let them catch up. Otherwise, keep the \
                   disks of all other nodes: `trellis repair import-blocks` can restore blocks from their files.";
    is_unverified.then(|| warning.to_owned())
}

async fn former_owners_warning(context: &AdminContext, forced: &Forced) -> Option<String> {
    let snapshot = context.layouts();
    let member = |node| snapshot.peer.knowledge.newest_first().find_map(|layout| layout.member(node));
    let former = unused_former_owners(context.coordinator(), forced).await;
    let names = Vec::from_iter(former.into_iter().filter_map(member).map(NodeName::of));
    (!names.is_empty()).then(|| {
        format!(
            "The forced layout does not copy from these former owners, which may still have affected objects: {}. \
             Keep their directories. While they are running, they supply missing blocks, but no lost metadata \
             (docs/reference/failures.md).",
            join_short_ids(&names)
        )
    })
}

/// A warning if one failed link could explain why the lost nodes are unreachable. They would then still be serving.
fn cut_off_warning(context: &AdminContext) -> Option<String> {
    let nodes = context.nodes();
    let this_node = nodes.iter().find(|node| node.state == LinkState::ThisNode)?;
    let is_remote = |node: &NodeStatus| node.role != NodeRole::None && node.zone != this_node.zone;
    let connected = || nodes.iter().filter(|node| node.state == LinkState::Connected);
    let cause = if let Some(lost) = context.lost_relays(&nodes).first() {
        let relay = node_label(&nodes, &lost.relay);
        format!("this node has lost its relay, {relay}. Restore or replace the relay instead (docs/deploy/relays.md)")
    } else if connected().next().is_none() {
        "this node reaches no other node. Check its own network connection, and any relay or VPN".to_owned()
    } else if nodes.iter().any(is_remote) && !connected().any(is_remote) {
        "this node reaches no other zone. Check its own network connection, and any relay or VPN".to_owned()
    } else {
        return None;
    };
    Some(format!(
        "THE MISSING NODES MAY ONLY BE CUT OFF: {cause}. If they are still running, forcing a layout expels intact nodes, \
         and loses the writes that they have accepted."
    ))
}

/// Describes a forced layout, with full node IDs. The rows and blocks of a partition count as one partition.
pub(crate) fn report(knowledge: &Knowledge, layout: &Layout, forced: &Forced) -> ForcedReport {
    let name = |node: &NodeId| {
        let member = knowledge.newest_first().find_map(|layout| layout.member(*node));
        member.map_or_else(|| format!("{:016x}", node.0), |member| NodeName::of(member).to_string())
    };
    let mut lost_quorum = 0;
    let mut may_lose_blocks = 0;
    let mut lost_all_replicas = 0;
    for (rows, blocks) in layout.row_partitions().zip(layout.block_partitions()) {
        if forced.gone.contains(&rows) || forced.gone.contains(&blocks) {
            lost_all_replicas += 1;
        } else if forced.doubtful.contains(&rows) {
            lost_quorum += 1;
        } else if forced.doubtful.contains(&blocks) {
            may_lose_blocks += 1;
        }
    }
    ForcedReport {
        epoch: forced.epoch.0,
        lost: forced.lost.iter().map(name).collect(),
        doubtful: lost_quorum,
        blocks_doubtful: may_lose_blocks,
        gone: lost_all_replicas,
    }
}

#[cfg(test)]
mod tests {
    use trellis_spec::layout::{Member, initial};

    use super::*;

    #[test]
    fn repeated_force_reports_that_the_layout_was_already_forced() {
        let member = Member::storage([1; 32], [1; 16], "zone".to_owned(), 1 << 40);
        let elected = initial(vec![member], 1, 1).unwrap();
        let forced = Layout { forced: Some(Forced { epoch: Epoch(7), ..Forced::default() }), ..elected.clone() };
        assert!(lost_election_message(&elected).contains("nothing was forced"));
        assert!(lost_election_message(&forced).contains("already forced with epoch 7"));
    }
}
