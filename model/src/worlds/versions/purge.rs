//! The tombstones that a replica may purge.

use std::sync::Arc;

use trellis_spec::tombstone;

use super::layout::View;
use super::replica::Replica;
use super::state::State;

/// Records each tombstone that all active replicas hold.
pub(super) fn collect_purgeable(state: &mut State) {
    let active = &state.replicas[usize::from(state.transition.view == View::New)..];
    for row in active[0].row_ids() {
        let tombstone = |replica: &Arc<Replica>| replica.cell(row).and_then(tombstone::tombstone_ballot);
        if let Some(ballot) = tombstone(&active[0])
            && active.iter().all(|replica| tombstone(replica) == Some(ballot))
            && let Err(index) = state.purgeable.binary_search(&(row, ballot))
        {
            state.purgeable.insert(index, (row, ballot));
        }
    }
}
