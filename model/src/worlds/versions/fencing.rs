//! Epoch fencing for coordinators that learn of the second layout at different times.
//!
//! A replica that has served a request under both layouts rejects those under only the first. The new owner *opens* before
//! its first request: it makes a majority of the first layout do the same, and adopts their gate. Claim V7 depends on these
//! rules. If the bucket is already versioned, they are omitted, which only allows more behaviours.

use std::sync::Arc;

use super::layout::{NEW_OWNER, View};
use super::state::State;
use super::{REPLICAS, VersionWorld};

impl VersionWorld {
    /// Whether a replica serves a request under `view`. If so, the replica adopts the view.
    pub(super) fn admit(&self, state: &mut State, replica: usize, view: View) -> bool {
        if !(self.setup.changes_view && self.setup.has_gates) {
            return true;
        }
        let has_adopted = state.transition.adopters & 1 << replica != 0;
        if view == View::Old {
            return !has_adopted;
        }
        if replica == NEW_OWNER && !has_adopted {
            open_new_owner(state);
        }
        state.transition.adopters |= 1 << replica;
        true
    }
}

/// The sources are the two replicas with the oldest gates, which is the least that the new owner can learn.
fn open_new_owner(state: &mut State) {
    let mut replicas = Vec::from_iter(0..REPLICAS);
    replicas.sort_by_key(|replica| state.replicas[*replica].gate.ballot);
    let older = replicas[0];
    let newer = replicas[1];
    let gate = state.replicas[newer].gate;
    Arc::make_mut(&mut state.replicas[NEW_OWNER]).gate = gate;
    state.transition.adopters |= 1 << older | 1 << newer;
}
