//! Raises the data format for layouts with an erasure code or a witness.
//!
//! A binary that predates that format can decode such a layout, but would take every replica for a full copy, and retire
//! the preceding layout too early. A node therefore raises its data format before it stores the layout, even as a vote.

use trellis_spec::layout::{Layout, Member};
use trellis_spec::register::Request;
use trellis_storage::{Rows, RowsError};

use crate::wire::SINCE_SHARES;

/// Whether only versions with [`SINCE_SHARES`] may know this layout. That includes a witness that holds no partition
/// yet, because an older version would assign copies to it.
pub fn needs_shares_format(layout: &Layout) -> bool {
    layout.has_shares() || layout.members.iter().any(Member::is_witness)
}

/// The layout that a request to an elector carries.
pub(super) fn candidate(request: &Request<Layout>) -> Option<&Layout> {
    match request {
        Request::Accept(accepted) | Request::Write(accepted) | Request::WriteBack(accepted) => accepted.content.live(),
        Request::Read(_) | Request::Prepare { .. } => None,
    }
}

/// Durably raises the data format, if one of these layouts requires that.
pub(super) fn enter_format_for<'l>(
    rows: &dyn Rows,
    layouts: impl IntoIterator<Item = &'l Layout>,
) -> Result<(), RowsError> {
    if layouts.into_iter().any(needs_shares_format) { rows.enter_format(SINCE_SHARES) } else { Ok(()) }
}
