//! The rows that a sync cannot settle or store, and the reason that is reported for them.

use std::collections::{BTreeMap, BTreeSet};

use trellis_spec::peer::CallReply;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{RowKey, bucket_of};

use super::Interrupted;
use super::unavailable::names;
use crate::common::row_names::describe;
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Place;
use crate::inventory::retries::Cause;
use crate::replica::fencing::CORRUPT_ROW;

/// Why a replica that responds does not serve a request of a sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    Full,
    /// The replica is full, but its vote counts in the older layouts.
    Unstored,
    Corrupt,
    Failing,
}

pub(super) type Obstacles = BTreeMap<NodeId, Obstacle>;

impl Obstacle {
    pub(super) fn of(reply: &CallReply, body: &[u8]) -> Option<Self> {
        if *reply == CallReply::Full {
            return Some(Obstacle::Full);
        }
        let obstacle = if body == CORRUPT_ROW { Obstacle::Corrupt } else { Obstacle::Failing };
        (*reply == CallReply::Failed).then_some(obstacle)
    }

    pub(super) fn is_full(self) -> bool {
        matches!(self, Obstacle::Full | Obstacle::Unstored)
    }
}

/// Describes the replicas that have not served a request, each with the operator's next step.
pub(super) fn explain(coordinator: &Coordinator, place: &Place, obstacles: &Obstacles) -> String {
    let remaining = coordinator.remaining_members(place);
    let has_corrupt_copy = obstacles.values().any(|obstacle| *obstacle == Obstacle::Corrupt);
    let cause = |node: NodeId| {
        let name = names(coordinator, &[node]);
        Some(match obstacles.get(&node) {
            Some(Obstacle::Full | Obstacle::Unstored) => {
                format!("the disk of node {name} is full (delete data, or add capacity)")
            }
            Some(Obstacle::Corrupt) => {
                format!("the copy on node {name} is corrupt (see docs/operate/corrupt-files.md)")
            }
            Some(Obstacle::Failing) => format!("node {name} rejects requests (run `trellis status` there)"),
            None if coordinator.is_connected(node) => return None,
            None if remaining.contains(&node) => format!("node {name} is offline (start or replace it)"),
            None if has_corrupt_copy => format!(
                "the removed node {name} is offline (start it; if it has failed permanently, see \
                 docs/operate/corrupt-files.md)"
            ),
            None => format!("the removed node {name} is offline"),
        })
    };
    let causes: Vec<String> = place.sets.members().into_iter().filter_map(cause).collect();
    if causes.is_empty() { "its replicas did not agree on it in time".to_owned() } else { causes.join("; ") }
}

/// The rows that one pass over a partition has set aside.
#[derive(Default)]
pub(super) struct SetAside {
    count: u64,
    first: Option<(RowKey, Obstacles)>,
    /// Whether a row did not fit on this node.
    pub(super) is_full: bool,
    /// The replicas on which a row did not fit.
    pub(super) full_nodes: BTreeSet<NodeId>,
    /// Whether a full quorum has discarded a failed write.
    pub(super) has_discarded: bool,
}

impl SetAside {
    pub(super) fn add(&mut self, me: NodeId, key: RowKey, obstacles: Obstacles) {
        self.count += 1;
        self.is_full |= obstacles.get(&me).is_some_and(|obstacle| obstacle.is_full());
        let full = obstacles.iter().filter(|(_, obstacle)| obstacle.is_full());
        self.full_nodes.extend(full.map(|(node, _)| *node));
        self.first.get_or_insert((key, obstacles));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    fn cause(&self, coordinator: &Coordinator) -> Cause {
        // Discarding failed writes can take several passes. They must finish before there is space again, or those writes
        // would fill it.
        if self.has_discarded {
            Cause::Unknown
        } else if self.is_full {
            Cause::LocalRows
        } else if self.full_nodes.iter().any(|node| coordinator.is_connected(*node)) {
            Cause::FullPeer
        } else {
            Cause::Unknown
        }
    }

    /// Fails if any row was set aside.
    pub(super) async fn check(&self, coordinator: &Coordinator, place: &Place) -> Result<(), Interrupted> {
        let Some((key, obstacles)) = &self.first else {
            return Ok(());
        };
        let key = coordinator.logical_key(place.partition, key);
        let mut bucket_name = None;
        if let Some(bucket) = bucket_of(&key) {
            bucket_name = coordinator.read_bucket_name(bucket).await;
        }
        let row = describe(Some(&key), bucket_name.as_deref());
        let others = match self.count - 1 {
            0 => String::new(),
            others => format!(" and {others} more"),
        };
        Err(Interrupted::SetAside {
            explanation: format!("cannot copy {row}{others}: {}", explain(coordinator, place, obstacles)),
            is_full: self.is_full,
            cause: self.cause(coordinator),
        })
    }
}
