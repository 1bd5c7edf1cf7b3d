//! The fault in which the first row of one replica becomes corrupt.
//!
//! The replica then keeps only its *ceiling*, an upper bound on all ballots that it has promised, and *abstains* from
//! requests that need the row. `layout_state.standing` is the health of its disk. See `docs/design/register.md`.

use trellis_spec::layout::View;
use trellis_spec::register::corrupt::{abstains, raised_ceiling, substitute};
use trellis_spec::register::{Cell, Fetch, Request};
use trellis_spec::replica::Rejection;
use trellis_spec::stamp::Stamp;

use crate::operations::coordinator::{Call, Pull};
use crate::operations::value::{Key, RowValue};
use crate::worlds::rows::{Action, Column, Disk, DiskLoss, State, World};
use crate::worlds::rules::MutantRules;

impl World {
    pub(super) fn corruption_actions(&self, state: &State, column: u8, actions: &mut Vec<Action>) {
        let is_stored = || state.columns[usize::from(column)].rows[0] != Cell::default();
        if self.disk_loss == DiskLoss::CorruptRow && state.lost == 0 && is_stored() {
            actions.push(Action::LoseDisk { column });
        }
    }

    /// Corrupts the first row, so that only the ceiling survives. The ceiling is as low as the protocol allows.
    pub(super) fn corrupt_row(&self, state: &mut State, column: usize) {
        self.protocol.activate();
        state.lost += 1;
        let replica = state.column(column);
        let ceiling = raised_ceiling(Stamp::ZERO, &replica.rows[0], 0).unwrap_or_default();
        replica.rows[0] = substitute::<RowValue, MutantRules>(ceiling);
        replica.layout_state.standing = Disk::CorruptRow;
    }

    /// Whether the replica sends no reply to this call. That includes a request for a page or a digest that covers the
    /// corrupt row, unless pulls return a [substitute](pulled_cell).
    pub(super) fn abstains(&self, index: usize, replica: &Column, view: View, call: &Call) -> bool {
        replica.layout_state.standing == Disk::CorruptRow
            && match call {
                Call::Row(key, request) => {
                    self.serve_row(index, &mut replica.clone(), view, *key, request) == Err(Rejection::CORRUPT)
                }
                Call::Pull(Pull::Rows(_)) if self.pulls_corrupt_rows => false,
                Call::Scan(from) | Call::Pull(Pull::Rows(from)) if *from > Key(0) => false,
                Call::Scan(_) | Call::Pull(_) => abstains::<RowValue, MutantRules>(&Request::Read(Fetch::Metadata)),
            }
    }
}

/// The cell that a pull returns for a corrupt row. Its promise makes the sync settle the row.
pub(super) fn pulled_cell() -> Cell<RowValue> {
    Cell { promised: Stamp::new(0, 1), accepted: None }
}

pub(super) fn is_corrupt(replica: &Column, key: Key) -> bool {
    replica.layout_state.standing == Disk::CorruptRow && key == Key(0)
}

/// The ceiling of the corrupt row. The replica stores a placeholder for that row, whose promise is one time unit above
/// the ceiling.
pub(super) fn ceiling(replica: &Column) -> Stamp {
    Stamp::new(replica.rows[0].promised.time.saturating_sub(1), 0)
}
