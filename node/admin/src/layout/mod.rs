//! Changing the layout: what operators stage, the effects it would have, and the election of the next layout. What the next
//! layout is like is found out by [`cluster::plan`](crate::plan).
//!
//! Changes are staged first, in a file of the node that one talks to, so that several can be looked at together before
//! they are made. A preview finds the best layout for what is staged; applying puts the same layout up for election.

#[cfg(test)]
pub(crate) mod encodings;
pub mod force;
pub mod history;
pub mod preview;
mod report;
mod staged;
#[cfg(test)]
mod tests;
mod words;

use std::collections::BTreeSet;
use std::path::PathBuf;

use hyper::StatusCode;
use trellis_cluster::folder::NodeName;
use trellis_cluster::{self as cluster, ElectError, Elected, Known};
use trellis_config::Redundancy;
use trellis_link::PeerId;
use trellis_spec::layout::assign::ZoneRedundancy;
use trellis_spec::layout::{Knowledge, Layout, Member};

use crate::plan::Planned;
use crate::refusal::{Refused, refused};
use crate::status::nodes::called;
use crate::status::observer::Observer;
use crate::status::transition::{active, roles};
use preview::{planned, planner};
use words::{explain_room, explain_unfit, listed};

pub use crate::plan::{BucketLoss, Copies, Fate, Losses, Room, TooSmall, draft};
pub use crate::status::transition::{LayoutState, Role, RoleReport, Stuck, Transition};
pub use force::{force, preview_force};
pub use history::history_of;
pub use report::{
    Applied, Apply, Away, Change, Force, ForceReport, ForcedReport, History, LayoutReport, NewRole, NodeMoving,
    Placement, Preview, PreviewNode, PreviewZone, StagedReport, VersionReport,
};
pub use staged::{Staged, StagedError, StagedNode};
pub(crate) use words::short;

/// Where changes are staged, in the data folder.
const STAGED_FILE: &str = "layout-staged.json";

/// The newest layout, what is staged, and who has no role yet.
pub async fn show(observer: &Observer) -> Result<LayoutReport, Refused> {
    let survey = observer.survey().await;
    let known = observer.layouts();
    let newest = newest(&known)?;
    let view = history::progress(&known, newest);
    let active = active(&known, newest);
    Ok(LayoutReport {
        version: newest.version.0,
        hash: trellis_s3api::object::hex(&newest.hash()),
        epoch: known.peer.knowledge.epoch().0,
        state: LayoutState::of(active.len()),
        active: active.into_iter().collect(),
        replication_factor: newest.replication_factor,
        zone_redundancy: Redundancy(newest.redundancy),
        partitions: newest.assignment.len(),
        partition_bytes: newest.proof.partition_bytes,
        usable_bytes: newest.usable_bytes(),
        placement: proof(&known, newest),
        shares_synced: view.synced,
        shares: view.shares,
        roles: roles(observer, &known, newest),
        nodes: observer.nodes(),
        staged: load(observer)?.report(newest),
        moving: survey.map_or_else(Vec::new, |survey| history::moving(&survey.redundancy, &known, newest)),
    })
}

/// Checks the proof that the layout carries.
fn proof(known: &Known, newest: &Layout) -> Placement {
    match newest.check(known.before(newest)) {
        Ok(()) => Placement::Proven,
        Err(_) => Placement::NotProven,
    }
}

/// Stages one change.
pub fn stage(observer: &Observer, mut change: Change) -> Result<StagedReport, Refused> {
    let nodes = observer.nodes();
    for node in change.nodes_mut() {
        // What means nobody, or several, is refused below.
        if let [only] = called(&nodes, node)[..] {
            node.clone_from(&only.id);
        }
    }
    let known = observer.layouts();
    let newest = newest(&known)?;
    let knowledge = &known.peer.knowledge;
    let _staging = observer.staging();
    let mut staged = load(observer)?;
    staged
        .take(newest, &names(observer, knowledge), knowledge.lost(), change)
        .map_err(wrong)?;
    staged.save(&file(observer)).map_err(broken)?;
    Ok(staged.report(newest))
}

/// Forgets what is staged.
pub fn revert(observer: &Observer) -> Result<StagedReport, Refused> {
    let known = observer.layouts();
    let newest = newest(&known)?;
    let _staging = observer.staging();
    let staged = load(observer)?;
    Staged::default().save(&file(observer)).map_err(broken)?;
    Ok(staged.report(newest))
}

/// The effects of applying.
pub async fn preview(observer: &Observer) -> Result<Preview, Refused> {
    let (planned, preview) = planned(observer, &load(observer)?).await?;
    let follows = proof(&observer.layouts(), &planned.draft.newest);
    Ok(Preview {
        follows,
        stuck: observer.stuck(),
        ..preview
    })
}

/// Puts the previewed layout up for election.
pub async fn apply(observer: &Observer, apply: Apply) -> Result<Applied, Refused> {
    electable(observer, newest(&observer.layouts())?)?;
    let staged = load(observer)?;
    let (planned, preview) = planned(observer, &staged).await?;
    let draft = &planned.draft;
    let version = draft.next.version.0;
    let is_another_number = apply.version.is_some_and(|wanted| wanted != version);
    if is_another_number || !preview.hash.starts_with(&apply.hash.unwrap_or_default()) {
        let would_be = match is_another_number {
            true => format!("the next layout would now be version {version}"),
            false => {
                "the next layout has changed because of staged changes, node availability or data migration".to_owned()
            }
        };
        let message = format!(
            "{would_be}, so it is not the previewed layout; run `trellis layout preview` again. Nothing was changed"
        );
        return Err(refused(StatusCode::CONFLICT, message));
    }
    applicable(observer, &planned).await?;
    let Preview { moves, copies, .. } = preview;
    let elected = cluster::elect(observer.coordinator(), draft.next.clone()).await;
    match elected {
        Ok(Elected::Won) => {
            forget(observer, &staged)?;
            Ok(Applied { version, moves, copies })
        }
        Ok(Elected::Lost(other)) => Err(refused(StatusCode::CONFLICT, lost(&other))),
        Err(error) => Err(not_elected(
            &error,
            &names(observer, &observer.layouts().peer.knowledge),
        )),
    }
}

/// Previews changes without staging them, and fails if applying them would fail.
pub async fn check(observer: &Observer, changes: Vec<Change>) -> Result<Preview, Refused> {
    let known = observer.layouts();
    let (newest, knowledge) = (newest(&known)?, &known.peer.knowledge);
    let (mut staged, named) = (Staged::default(), names(observer, knowledge));
    for change in changes {
        staged.take(newest, &named, knowledge.lost(), change).map_err(wrong)?;
    }
    electable(observer, newest)?;
    let (planned, preview) = planned(observer, &staged).await?;
    applicable(observer, &planned).await?;
    Ok(preview)
}

/// Fails if the data could not move to the planned layout now.
async fn applicable(observer: &Observer, Planned { draft, stock }: &Planned) -> Result<(), Refused> {
    movable(observer)?;
    reachable(observer, &draft.next)?;
    let older = cluster::nodes_too_old_for_layout(observer.coordinator(), &draft.next).await;
    if let Some(node) = older.first() {
        let message = format!(
            "{node}, which cannot read the cluster's data format: upgrade it, and apply again. Nothing was changed"
        );
        return Err(refused(StatusCode::CONFLICT, message));
    }
    draft
        .fits(stock)
        .map_err(|no_room| refused(StatusCode::CONFLICT, explain_room(&no_room)))
}

/// All layouts that this node knows, and how far the newest is.
pub async fn history(observer: &Observer) -> Result<History, Refused> {
    let survey = observer.survey().await;
    let known = observer.layouts();
    let newest = newest(&known)?;
    Ok(History {
        moving: survey.map_or_else(Vec::new, |survey| history::moving(&survey.redundancy, &known, newest)),
        versions: history_of(&known),
        stuck: observer.stuck(),
    })
}

/// What was applied is not staged any more, unless it was added to meanwhile.
fn forget(observer: &Observer, applied: &Staged) -> Result<(), Refused> {
    let _staging = observer.staging();
    if load(observer)? == *applied {
        Staged::default().save(&file(observer)).map_err(broken)?;
    }
    Ok(())
}

/// The side of a minority is told so at once, and who is missing there.
fn electable(observer: &Observer, newest: &Layout) -> Result<(), Refused> {
    let is_up = |member: &&Member| observer.is_connected(PeerId(member.key));
    let electors: Vec<&Member> = newest.members.iter().filter(|member| member.role.stores()).collect();
    let (up, away): (Vec<&Member>, Vec<&Member>) = electors.iter().partition(|member| is_up(member));
    let needed = electors.len() / 2 + 1;
    if up.len() >= needed {
        return Ok(());
    }
    let away: Vec<NodeName> = away.into_iter().map(NodeName::of).collect();
    let message = format!(
        "this node cannot change the layout, because it can reach only a minority: {needed} of the {} storage nodes \
         of layout {} must agree, and {} can be reached from here. Unreachable: {}. Nothing was changed, and the \
         changes remain staged: apply them once those nodes are back, or stage and apply them on a node that reaches \
         more (`trellis node list`). If the nodes have failed permanently, see `trellis layout force --help`",
        electors.len(),
        newest.version.0,
        match up.len() {
            0 => "none".to_owned(),
            count => format!("only {count}"),
        },
        listed(&away),
    );
    Err(refused(StatusCode::SERVICE_UNAVAILABLE, message))
}

/// What has no majority now could not move to any other layout, and clients would wait for the older one as well.
fn movable(observer: &Observer) -> Result<(), Refused> {
    let Some(Stuck { partitions, of, away }) = observer.stuck() else {
        return Ok(());
    };
    let message = format!(
        "{partitions} of {of} partitions have no quorum, so no layout can migrate them: {}. Start the offline nodes \
         (`trellis node list`) or, if they have failed permanently, see `trellis layout force --help`. Nothing was \
         changed, and the changes remain staged",
        not_connected(&away)
    );
    Err(refused(StatusCode::CONFLICT, message))
}

fn not_connected(nodes: &[NodeName]) -> String {
    let names: Vec<String> = nodes.iter().map(|name| short(name).to_string()).collect();
    match names.as_slice() {
        [one] => format!("node {one} is not connected"),
        more => format!("nodes {} are not connected", more.join(", ")),
    }
}

/// A layout whose replicas cannot be reached would keep everybody waiting, and could not be taken back.
fn reachable(observer: &Observer, next: &Layout) -> Result<(), Refused> {
    let planner = planner(observer);
    let lacking = planner.out_of_reach(next);
    if lacking == 0 {
        return Ok(());
    }
    let away: Vec<NodeName> = planner.absent(next).map(NodeName::of).collect();
    let message = format!(
        "{lacking} of {} partitions would have no quorum: {}. Start the offline nodes (`trellis node list`), or \
         stage their removal. Nothing was changed",
        next.assignment.len(),
        not_connected(&away)
    );
    Err(refused(StatusCode::CONFLICT, message))
}

fn lost(other: &Layout) -> String {
    let zones = match other.redundancy {
        ZoneRedundancy::Maximum => "as many zones as possible".to_owned(),
        ZoneRedundancy::AtLeast(zones) => format!("at least {zones} zones"),
    };
    format!(
        "another layout was committed concurrently as version {}: {} nodes, {} replicas in {zones}. The changes \
         remain staged: run `trellis layout preview`, and apply them again",
        other.version.0,
        other.members.len(),
        other.replication_factor,
    )
}

fn not_elected(error: &ElectError, named: &BTreeSet<NodeName>) -> Refused {
    let (status, message) = match error {
        ElectError::Unfit(unfit) => (StatusCode::CONFLICT, explain_unfit(unfit, named)),
        ElectError::Unreached => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("{error}; no layout was committed, and the changes remain staged: retry once the nodes are back"),
        ),
        ElectError::Unknown => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!(
                "{error}; it may still take effect. The changes remain staged: check `trellis layout history`; if \
                 the layout is not listed, it is safe to apply them again"
            ),
        ),
        ElectError::Fenced(_) => (StatusCode::CONFLICT, error.to_string()),
        ElectError::Changed => (
            StatusCode::CONFLICT,
            format!("{error}: preview the layout again. Nothing was changed"),
        ),
        ElectError::Layouts(_) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    };
    refused(status, message)
}

/// The one of `known` that is meant by a beginning of its id.
pub(crate) fn find(known: &BTreeSet<NodeName>, prefix: &str) -> Result<NodeName, StagedError> {
    Staged::default().find(known, prefix)
}

/// Every node that is known, by its full name.
fn names(observer: &Observer, knowledge: &Knowledge) -> BTreeSet<NodeName> {
    let membership = observer.membership();
    let known = membership.known().into_iter().map(|known| known.name);
    let members = knowledge
        .newest_first()
        .flat_map(|layout| layout.members.iter().map(NodeName::of));
    known.chain(members).chain([membership.mine().name]).collect()
}

fn newest(known: &Known) -> Result<&Layout, Refused> {
    let none = || refused(StatusCode::INTERNAL_SERVER_ERROR, "this node has no layout".to_owned());
    known.peer.knowledge.newest().ok_or_else(none)
}

fn file(observer: &Observer) -> PathBuf {
    observer.data_folder().join(STAGED_FILE)
}

fn load(observer: &Observer) -> Result<Staged, Refused> {
    Staged::load(&file(observer)).map_err(broken)
}

fn wrong(error: StagedError) -> Refused {
    refused(StatusCode::BAD_REQUEST, error.to_string())
}

fn broken(error: impl ToString) -> Refused {
    refused(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
}
