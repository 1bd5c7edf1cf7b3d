//! An adoption: any replicas are restored from backups, and a forced layout without lost nodes accepts them.
//!
//! Each replica can be backed up once, at any moment. The restore and the adoption are one step, because a restored
//! node does not serve in between. The last operation of each client starts after that step, and all others end before
//! it. Their outcomes stay binding unless no replica has kept the newest acknowledged value.

use trellis_spec::layout::{LayoutVersion, View};

use super::layouts::oldest_needed;
use crate::worlds::rows::{Progress, State, World};

impl World {
    /// The version of the layout that is an adoption, if any.
    pub(crate) fn adoption(&self) -> Option<u8> {
        let force = self.force.as_ref()?;
        force.lost.is_empty().then_some(force.layout)
    }

    pub(super) fn is_before_adoption(&self, state: &State) -> bool {
        self.adoption().is_some_and(|layout| state.decided < layout)
    }

    /// Whether the replicas of this layout may have been restored.
    pub(super) fn is_adopted(&self, state: &State, version: LayoutVersion) -> bool {
        (self.adoption()).is_some_and(|layout| state.decided >= layout && version.0 < layout.into())
    }

    /// Whether an operation cannot start yet.
    pub(super) fn awaits_adoption(&self, state: &State, op: usize) -> bool {
        let client = |op: usize| self.script.ops().get(op).map(|script_op| script_op.client);
        self.is_before_adoption(state) && client(op) != client(op + 1)
    }

    /// Whether an operation that precedes the adoption has not ended.
    pub(super) fn delays_adoption(&self, state: &State) -> bool {
        let is_idle =
            |op: usize| self.awaits_adoption(state, op) || matches!(state.ops[op].progress, Progress::Responded { .. });
        self.is_before_adoption(state) && !(0..self.script.ops().len()).all(is_idle)
    }

    pub(super) fn restore_backups(&self, state: &mut State) {
        let lo = oldest_needed(state);
        let hi = LayoutVersion(state.decided.into());
        for index in 0..state.columns.len() {
            let replica = state.column(index);
            replica.late.clear();
            if let Some(backup) = replica.snapshot.take().filter(|backup| *backup != replica.rows) {
                replica.rows = backup;
                self.raise_view(index, replica, View { lo, hi });
                state.lost += 1;
            }
        }
        let acknowledged = state.ghost.answered.clone();
        self.allow_loss(state, lo);
        if state.ghost.answered == acknowledged {
            state.forgiven = 0;
        }
    }
}
