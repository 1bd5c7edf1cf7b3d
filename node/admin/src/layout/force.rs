//! The next layout without nodes that are lost, when too many are for an election, or for some partition to have a quorum,
//! or when a transition waits for what only they may have.
//!
//! It is refused where it is not needed, where a node that is to be declared lost may be alive, and where the layout
//! would wait for somebody who is not here.

use std::collections::BTreeSet;
use std::time::Duration;

use hyper::StatusCode;
use trellis_cluster::folder::NodeName;
use trellis_cluster::{self as cluster, ElectError, Elected};
use trellis_link::PeerId;
use trellis_spec::layout::{Epoch, Forced, Knowledge, Layout};
use trellis_spec::quorum::{NodeId, majority};

use super::preview::{planner, previewed};
use super::report::{Force, ForceReport, ForcedReport};
use super::words::{explain, listed, short};
use super::{Staged, broken, forget, load, names, newest, not_elected, wrong};
use crate::plan::{Draft, DraftError, losses};
use crate::refusal::{Refused, refused};
use crate::status::health::Quorums;
use crate::status::observer::Observer;

/// Who was heard of within this time may be alive.
const HEARD: Duration = Duration::from_secs(60);

/// The effects of forcing.
pub async fn preview_force(observer: &Observer, force: Force) -> Result<ForceReport, Refused> {
    let staged = load(observer)?;
    Ok(report_of(observer, drafted(observer, &force, &staged).await?).await)
}

/// Forces the layout that was previewed.
pub async fn force(observer: &Observer, force: Force) -> Result<ForceReport, Refused> {
    let staged = load(observer)?;
    let draft = drafted(observer, &force, &staged).await?;
    let version = draft.next.version.0;
    if force.version != Some(version) {
        return Err(conflict(format!(
            "the next layout would be version {version}, which --version does not specify: preview it without \
             --yes-lose-data, then pass its version. Nothing was changed"
        )));
    }
    let next = draft.next.clone();
    let report = report_of(observer, draft).await;
    let known = names(observer, &observer.layouts().peer.knowledge);
    match cluster::force(observer.coordinator(), &next).await {
        Ok(Elected::Won) => {
            forget(observer, &staged)?;
            Ok(report)
        }
        Ok(Elected::Lost(other)) => Err(conflict(decided_instead(&other))),
        Err(error) => Err(not_forced(&error, &known)),
    }
}

/// The other layout may be what an earlier order forced whose end nobody saw.
fn decided_instead(other: &Layout) -> String {
    let version = other.version.0;
    match &other.forced {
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

/// Where most storage nodes are left, they decide on this layout as well.
fn not_forced(error: &ElectError, known: &BTreeSet<NodeName>) -> Refused {
    let next = match error {
        ElectError::Unreached => {
            "no layout was committed. Most storage nodes are not declared lost, so they must agree: start them or, \
             if they have failed permanently, declare them lost too"
        }
        ElectError::Unknown => {
            "it may still take effect. Check `trellis layout history`; if the layout is not listed, it is safe to \
             force it again"
        }
        ElectError::Unfit(_) | ElectError::Fenced(_) | ElectError::Changed | ElectError::Layouts(_) => {
            return not_elected(error, known);
        }
    };
    refused(StatusCode::SERVICE_UNAVAILABLE, format!("{error}; {next}"))
}

async fn drafted(observer: &Observer, force: &Force, staged: &Staged) -> Result<Draft, Refused> {
    let planner = planner(observer);
    let knowledge = &planner.known.peer.knowledge;
    let named = names(observer, knowledge);
    let lost = lost_nodes(observer, force, staged, &named)?;
    let ids = lost.iter().map(NodeName::id).collect();
    let forced = Forced::judge(knowledge, Epoch(force.epoch), ids);
    needed(knowledge, &forced)?;
    let wanted = staged.wanted(newest(&planner.known)?);
    let draft = planner.plan_forced(wanted, forced).await.map_err(|error| {
        let why = explain(&error, staged, &named);
        if matches!(error, DraftError::Interrupted(_)) {
            return broken(why);
        }
        conflict(format!(
            "{why}. If too few nodes remain for the replication factor, stage a lower one (`trellis layout config --replication-factor \
             N`) or more nodes (`trellis layout assign`) first. Nothing was changed"
        ))
    })?;
    waits_for_nobody(observer, knowledge, &draft.next)?;
    Ok(draft)
}

/// Those who are meant. None of them may be alive.
fn lost_nodes(
    observer: &Observer,
    force: &Force,
    staged: &Staged,
    named: &BTreeSet<NodeName>,
) -> Result<BTreeSet<NodeName>, Refused> {
    let found = force.lost.iter().map(|prefix| staged.find(named, prefix));
    let lost: BTreeSet<NodeName> = found.collect::<Result<_, _>>().map_err(wrong)?;
    let me = observer.membership().mine().name;
    let knowledge = &observer.layouts().peer.knowledge;
    for node in &lost {
        let is_member = knowledge
            .newest_first()
            .any(|layout| layout.member(node.id()).is_some());
        if *node == me || !is_member {
            let why = if is_member { "is this node" } else { "is in no layout" };
            return Err(conflict(format!("node {} {why}, so it cannot be lost", short(node))));
        }
    }
    let is_heard = |node: &&NodeName| {
        let unheard = observer.membership().unheard(node.key);
        observer.is_connected(node.key) || unheard.is_some_and(|unheard| unheard < HEARD)
    };
    let heard: Vec<NodeName> = lost.iter().filter(is_heard).copied().collect();
    if heard.is_empty() || force.although_heard {
        return Ok(lost);
    }
    Err(conflict(format!(
        "these nodes were seen less than {} seconds ago, or this node has not been running for that long: {}. A lost \
         node must be stopped permanently. Make sure that it never starts again, then wait or pass \
         --allow-recently-seen. \
         Nothing was changed",
        HEARD.as_secs(),
        listed(&heard)
    )))
}

/// Where no quorum is lost, and no transition may wait for these nodes, there are better ways, on which nothing is lost.
fn needed(knowledge: &Knowledge, forced: &Forced) -> Result<(), Refused> {
    let (electors, left) = electors(knowledge.newest(), &forced.lost);
    if !forced.doubtful.is_empty() || !forced.gone.is_empty() || left < majority(electors) {
        return Ok(());
    }
    Err(conflict(
        "no quorum is lost with these nodes, so nothing has to be forced: replace them with `trellis node replace`, or \
         stage their removal with `trellis layout remove`. Nothing was changed"
            .to_owned(),
    ))
}

/// A layout that waits for nodes that are neither here nor declared lost would help nobody.
fn waits_for_nobody(observer: &Observer, knowledge: &Knowledge, next: &Layout) -> Result<(), Refused> {
    let mut after = knowledge.clone();
    after
        .learn(next.clone())
        .map_err(|error| broken(format!("{error:?}")))?;
    let member = |node: NodeId| after.newest_first().find_map(|layout| layout.member(node)).cloned();
    let is_up = |node| member(node).is_some_and(|member| observer.is_connected(PeerId(member.key)));
    let Some(lack) = Quorums::of(&after).lack(is_up) else {
        return Ok(());
    };
    let missing = lack.missing.into_iter().filter_map(member);
    let missing: Vec<NodeName> = missing.map(|member| NodeName::of(&member)).collect();
    Err(conflict(format!(
        "{} of {} partitions would still wait for nodes that are not connected: {}. Start them, because their data \
         is needed or, if they have failed permanently, declare them lost too. Nothing was changed",
        lack.partitions,
        next.assignment.len(),
        listed(&missing)
    )))
}

/// How many storage nodes elect the next layout, and how many of them are left.
fn electors(layout: Option<&Layout>, lost: &BTreeSet<NodeId>) -> (usize, usize) {
    let members = layout.into_iter().flat_map(|layout| &layout.members);
    let electors: Vec<NodeId> = members
        .filter(|member| member.role.stores())
        .map(|member| member.id)
        .collect();
    let left = electors.iter().filter(|node| !lost.contains(node)).count();
    (electors.len(), left)
}

async fn report_of(observer: &Observer, draft: Draft) -> ForceReport {
    let knowledge = &observer.layouts().peer.knowledge;
    let forced = draft.next.forced.clone().unwrap_or_default();
    let (electors, electors_left) = electors(Some(&draft.newest), &forced.lost);
    let members = knowledge.newest_first().flat_map(|layout| &layout.members);
    let up = members.filter(|member| observer.is_connected(PeerId(member.key)));
    let up = up.map(|member| member.id).collect();
    let losses = losses(observer.coordinator(), &draft.newest, &forced, &up).await;
    ForceReport {
        forced: report(knowledge, &draft.next, &forced),
        partitions: draft.next.assignment.len(),
        electors,
        electors_left,
        preview: previewed(observer, &planner(observer).count(draft).await),
        losses: Some(losses),
    }
}

/// How a layout was forced, in full names. Partitions are counted once, not for rows and for blocks.
pub(crate) fn report(knowledge: &Knowledge, layout: &Layout, forced: &Forced) -> ForcedReport {
    let name = |node: &NodeId| {
        let member = knowledge.newest_first().find_map(|layout| layout.member(*node));
        member.map_or_else(|| format!("{:016x}", node.0), |member| NodeName::of(member).to_string())
    };
    let (mut doubtful, mut blocks_doubtful, mut gone) = (0, 0, 0);
    for (rows, blocks) in layout.row_partitions().zip(layout.block_partitions()) {
        if forced.gone.contains(&rows) || forced.gone.contains(&blocks) {
            gone += 1;
        } else if forced.doubtful.contains(&rows) {
            doubtful += 1;
        } else if forced.doubtful.contains(&blocks) {
            blocks_doubtful += 1;
        }
    }
    ForcedReport {
        epoch: forced.epoch.0,
        lost: forced.lost.iter().map(name).collect(),
        doubtful,
        blocks_doubtful,
        gone,
    }
}

fn conflict(message: String) -> Refused {
    refused(StatusCode::CONFLICT, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use trellis_spec::layout::{Member, initial};

    #[test]
    fn who_repeats_a_force_is_told_that_it_was_done() {
        let member = Member::storage([1; 32], [1; 16], "zone".to_owned(), 1 << 40);
        let elected = initial(vec![member], 1, 1).unwrap();
        let forced = Layout {
            forced: Some(Forced {
                epoch: Epoch(7),
                ..Forced::default()
            }),
            ..elected.clone()
        };
        assert!(decided_instead(&elected).contains("nothing was forced"));
        assert!(decided_instead(&forced).contains("already forced with epoch 7"));
    }
}
