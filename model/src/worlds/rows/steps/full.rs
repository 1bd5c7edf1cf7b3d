//! The fault in which disks fill up, and can regain space.
//!
//! A full replica still adopts views, purges tombstones, and stores deletes and gates, because space is reserved for
//! them. During a transition, it replies to a sync without storing its vote. It rejects every other change.

use trellis_spec::layout::{Refusal, View};
use trellis_spec::register::{Request, Value};
use trellis_spec::replica::Rejection;

use crate::operations::coordinator::{Call, CallReply};
use crate::operations::value::RowValue;
use crate::worlds::rows::{Action, Column, Disk, State, World};

/// How often disks fill up or regain space, in total.
const CHANGES_MAX: u8 = 2;

/// The rejection of a change that does not fit. Like that of a node that is not open yet, it leaves the request open.
pub(super) const NO_SPACE: Rejection = Rejection::Refused(Refusal::Entering);

impl World {
    /// The initial states in which one of the small disks is already full.
    pub(crate) fn with_one_full_disk(&self, first: &State) -> impl Iterator<Item = State> {
        self.small_disks.iter().map(|column| {
            let mut state = first.clone();
            toggle_full(&mut state, *column);
            state
        })
    }

    pub(super) fn full_disk_actions(&self, state: &State, column: u8, actions: &mut Vec<Action>) {
        if self.small_disks.contains(&column) && state.lost < CHANGES_MAX {
            actions.push(Action::LoseDisk { column });
        }
    }

    /// Whether a replica evaluates the requests of this operation without storing the result.
    pub(super) fn votes_unstored(&self, op: usize, replica: &Column, view: View) -> bool {
        replica.layout_state.standing == Disk::Full && op >= self.script.ops().len() && view.lo < view.hi
    }

    pub(super) fn serve_unstored(&self, index: usize, replica: &mut Column, view: View, call: Call) -> CallReply {
        let mut with_space = replica.clone();
        with_space.layout_state.standing = Disk::Whole;
        let reply = self.serve_call(index, &mut with_space, view, call, true);
        self.raise_view(index, replica, with_space.layout_state.view);
        if with_space.rows != replica.rows
            && let CallReply::Row(vote) = reply
        {
            return CallReply::Unstored(vote);
        }
        reply
    }

    /// Whether a full replica rejects a call. That is equivalent to losing the request.
    pub(super) fn lacks_space(&self, op: usize, index: usize, replica: &Column, view: View, call: &Call) -> bool {
        let Call::Row(key, request) = call else { return false };
        !fits(replica, request)
            && !self.votes_unstored(op, replica, view)
            && self.serve_row(index, &mut replica.clone(), view, *key, request) == Err(NO_SPACE)
    }
}

/// Fills a disk, or frees space on a full one.
pub(super) fn toggle_full(state: &mut State, column: u8) {
    state.lost += 1;
    let disk = &mut state.column(column.into()).layout_state.standing;
    *disk = if *disk == Disk::Full { Disk::Whole } else { Disk::Full };
}

/// Whether a replica has the space for the change that a request causes.
pub(super) fn fits(replica: &Column, request: &Request<RowValue>) -> bool {
    replica.layout_state.standing != Disk::Full
        || matches!(request, Request::Write(new) if new.content.live().is_none_or(Value::keeps_stamp))
}
