//! A planned layout as operators see it: in words and numbers.

use std::collections::BTreeMap;

use hyper::StatusCode;
use trellis_cluster::folder::NodeName;
use trellis_config::{Redundancy, partitions};
use trellis_link::PeerId;
use trellis_s3api::object::hex;
use trellis_spec::layout::assign::{self, NodeChange};
use trellis_spec::layout::{Layout, LayoutHash, Member};
use trellis_spec::quorum::NodeId;

use super::report::{Away, Placement, Preview, PreviewNode, PreviewZone};
use super::staged::Staged;
use super::words::{explain, listed, with_names};
use super::{broken, names, newest};
use crate::plan::{Draft, DraftError, Planned, Planner, Room, Stays, Stock, WhyStays};
use crate::refusal::{Refused, refused};
use crate::status::observer::Observer;
use crate::status::transition::Role;

/// What plans for the cluster of a node, as that node sees it.
pub(super) fn planner(observer: &Observer) -> Planner<'_, impl Fn(&Member) -> bool + Sync> {
    let is_here = |member: &Member| observer.is_connected(PeerId(member.key));
    Planner::new(observer.coordinator(), is_here)
}

/// The next layout for what is staged, and its effects.
pub(super) async fn planned(observer: &Observer, staged: &Staged) -> Result<(Planned, Preview), Refused> {
    let planner = planner(observer);
    let named = names(observer, &planner.known.peer.knowledge);
    let wanted = staged.wanted(newest(&planner.known)?);
    let (planned, stay) = planner.plan(&wanted, staged.away == Some(Away::Keep)).await;
    let why = |Stays { node, why }: &Stays| {
        let why = match why {
            WhyStays::NoLayout(DraftError::Assign(error)) => with_names(error, &named),
            WhyStays::NoLayout(error) => explain(error, staged, &named),
            WhyStays::NoRoom => "the other nodes have no capacity for its data".to_owned(),
            WhyStays::OthersAway => "its data would go to nodes that are also offline".to_owned(),
        };
        format!("{}: {why}", listed(&[*node]))
    };
    let stay: Vec<String> = stay.iter().map(why).collect();
    let stays = (!stay.is_empty()).then(|| stay.join("; "));
    let planned = planned.map_err(|error| match (&error, &stays) {
        (DraftError::Interrupted(error), _) => broken(error),
        (DraftError::Unchanged, Some(stays)) if staged.is_empty() => refused(
            StatusCode::CONFLICT,
            format!("nothing is staged, and the offline nodes cannot be left out. {stays}"),
        ),
        (error, _) => refused(StatusCode::CONFLICT, explain(error, staged, &named)),
    })?;
    let preview = previewed(observer, &planned);
    Ok((planned, Preview { stays, ..preview }))
}

/// The effects of a planned layout now: how long copying will take, and which nodes are away.
pub(super) fn previewed(observer: &Observer, Planned { draft, stock }: &Planned) -> Preview {
    let per_s = observer.coordinator().limits.sync_busy_bytes_per_s.max(1);
    let planner = planner(observer);
    let away = planner
        .absent(&draft.next)
        .map(|member| NodeName::of(member).to_string());
    Preview {
        seconds_while_serving: draft.most_bytes(stock) / per_s,
        not_connected: away.collect(),
        ..draft.preview(stock)
    }
}

impl Draft {
    /// It in words and numbers, where there is so much of what it moves.
    pub fn preview(&self, stock: &Stock) -> Preview {
        let (next, plan) = (&self.next, &self.plan);
        let mut nodes: Vec<PreviewNode> = plan
            .nodes
            .iter()
            .filter_map(|(id, node)| self.node(*id, node, stock))
            .collect();
        nodes.sort_by(|a, b| (&a.zone, &a.id).cmp(&(&b.zone, &b.id)));
        let zone = |(zone, change): (&String, &assign::Change)| PreviewZone {
            zone: zone.clone(),
            capacity_bytes: change.capacity_bytes,
            before: change.before,
            after: change.after,
        };
        Preview {
            version: next.version.0,
            replication_factor: next.replication_factor,
            replication_factor_before: self.newest.replication_factor,
            zone_redundancy: Redundancy(next.redundancy),
            usable_bytes_before: plan.usable_bytes_before,
            usable_bytes_after: plan.usable_bytes_after,
            moves: plan.moves,
            copies: nodes.iter().map(|node| node.copies).sum(),
            seconds_while_serving: 0,
            bytes_to_move_at_most: plan.bytes_to_move_at_most,
            room: Room::of(&self.newest, next, stock),
            left: plan.left.len(),
            nodes,
            zones: plan.zones.iter().map(zone).collect(),
            follows: Placement::Proven,
            not_connected: Vec::new(),
            hash: hex(&who_gets_what(next)),
            stays: None,
            left_out: self.left_out().map(|member| NodeName::of(member).to_string()).collect(),
            stuck: None,
            partitions_warning: partitions::warning(next),
        }
    }

    fn node(&self, id: NodeId, node: &NodeChange, stock: &Stock) -> Option<PreviewNode> {
        let stays = self.next.member(id);
        let member: &Member = stays.or_else(|| self.newest.member(id))?;
        let NodeChange { zone, change } = node;
        Some(PreviewNode {
            id: NodeName::of(member).to_string(),
            zone: zone.clone(),
            role: stays.map(|member| Role::of(member.role)),
            usable_bytes: self.plan.partition_bytes_after.saturating_mul(change.after),
            before: change.before,
            after: change.after,
            gains: change.gains,
            loses: change.loses,
            copies: self.copies(id, stock),
        })
    }
}

/// A hash that stays the same while data move.
fn who_gets_what(next: &Layout) -> LayoutHash {
    let told = Layout {
        barred: BTreeMap::new(),
        proof: assign::Proof::default(),
        ..next.clone()
    };
    told.hash()
}
