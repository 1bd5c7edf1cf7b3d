//! The first row of one replica becomes corrupt.

use trellis_spec::register::corrupt::{abstains, raised_ceiling, substitute};
use trellis_spec::register::{Cell, Fetch, Request};
use trellis_spec::stamp::Stamp;

use crate::operations::coordinator::{Call, Pull};
use crate::operations::value::{Key, RowValue};
use crate::worlds::rows::{Action, Column, Disk, DiskLoss, State, World};
use crate::worlds::rules::MutantRules;

impl World {
    pub(super) fn possible_corruption(&self, state: &State, column: u8, actions: &mut Vec<Action>) {
        let is_stored = || state.columns[usize::from(column)].rows[0] != Cell::default();
        if self.disk_loss == DiskLoss::CorruptRow && state.lost == 0 && is_stored() {
            actions.push(Action::LoseDisk { column });
        }
    }

    /// Only the ceiling survives. It has no headroom here, which is the least that a node may keep.
    pub(super) fn corrupt_row(&self, state: &mut State, column: usize) {
        self.protocol.take_effect();
        state.lost += 1;
        let at = state.column(column);
        let ceiling = raised_ceiling(Stamp::ZERO, &at.rows[0], 0).unwrap_or_default();
        at.rows[0] = substitute::<RowValue, MutantRules>(ceiling);
        at.seat.standing = Disk::CorruptRow;
    }
}

/// Whether the replica leaves this call unanswered. A page or a digest that covers the row has to read it.
pub(super) fn is_abstaining(at: &Column, call: &Call) -> bool {
    at.seat.standing == Disk::CorruptRow
        && match call {
            Call::Row(key, request) => *key == Key(0) && abstains::<RowValue, MutantRules>(request),
            Call::Scan(from) | Call::Pull(Pull::Rows(from)) if *from > Key(0) => false,
            Call::Scan(_) | Call::Pull(_) => abstains::<RowValue, MutantRules>(&Request::Read(Fetch::Head)),
        }
}
