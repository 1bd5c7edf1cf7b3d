//! The invariants of a block world, and the search for violations.
//!
//! [`blocks`](crate::worlds::blocks) defines *reference* and *mark*.

use std::sync::Arc;

use stateright::Path;

use trellis_spec::block::Data;
use trellis_spec::register::Accepted;
use trellis_spec::row::{Row, VersionId};

use super::bucket::is_deleted;
use super::state::{Node, State};
use super::{Action, BlockWorld, Verdict};
use crate::search::check::{Report, Search, explore};
use crate::story::walk::Replayable;

/// Whether claim C10 holds, in a stronger form: the block is stored for every version that a read can return, whether
/// or not it was acknowledged.
pub(super) fn all_readable_are_stored(state: &State) -> bool {
    readable_versions(state).into_iter().all(|version| is_stored(state, version))
}

/// The versions that a read from some majority would return. Reads in a deleted bucket fail.
fn readable_versions(state: &State) -> Vec<VersionId> {
    let replicas = state.row_nodes();
    if is_deleted(replicas.iter()) {
        return Vec::new();
    }
    let newest_without = |excluded: usize| {
        let others = replicas.iter().enumerate().filter(|(index, _)| *index != excluded);
        let rows = others.filter_map(|(_, node)| node.object.accepted.as_ref());
        rows.max_by_key(|accepted| accepted.ballot).and_then(version)
    };
    (0..replicas.len()).filter_map(newest_without).collect()
}

pub(super) fn version(accepted: &Accepted<Row>) -> Option<VersionId> {
    accepted.content.live()?.object().map(|object| object.version)
}

/// Whether the version's block is on a majority of the oldest active layout, and on every owner that synced after the
/// block was stored.
fn is_stored(state: &State, version: VersionId) -> bool {
    let oldest = state.nodes.iter().map(|node| node.view.lo.0).max().unwrap_or(1);
    let first = usize::try_from(oldest - 1).unwrap_or(0);
    let holders = state.nodes[first..first + 3].iter().filter(|node| node.has(version));
    let mut synced = state.nodes.iter().filter(|node| node.synced);
    holders.count() >= 2 && (!state.stored_before.contains(&version) || synced.all(|node| node.has(version)))
}

/// Whether every node that has the data also has a reference or a mark, without which it could never collect the data.
pub(super) fn all_data_is_accounted_for(state: &State) -> bool {
    let is_accounted_for = |node: &Arc<Node>| !node.references.is_empty() || node.mark.is_some();
    state.nodes.iter().all(|node| node.data == Data::Absent || is_accounted_for(node))
}

/// Searches a world.
pub fn search(world: BlockWorld, search: Search) -> Report<Path<State, Action>> {
    explore(world, search, |path| up_to_failure(&world, path))
}

/// Truncates a path at its first violation, because a search may report a path that continues beyond it.
fn up_to_failure(world: &BlockWorld, path: Path<State, Action>) -> Path<State, Action> {
    let start = path.clone().into_states().into_iter().next().expect("a path has an initial state");
    let steps = path.into_vec().into_iter();
    let steps = steps.take_while(|(state, _)| world.verdict(state) == Verdict::Fine);
    let actions: Vec<Action> = steps.filter_map(|(_, action)| action).collect();
    Path::from_actions(world, start, &actions).expect("the search took these steps")
}
