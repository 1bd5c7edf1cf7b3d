//! Allows a node's initial layout to be corrected as long as the node has stored no data.

use std::path::Path;

use trellis_env::tags::table::LAYOUTS;
use trellis_spec::layout::LayoutVersion;
use trellis_storage::{Change, OpenError, Rows, RowsError, SpaceClass, has_other_rows};

use crate::common::keyspace::SCRUB;
use crate::layouts;
use crate::peers::clock;
use crate::replica::cells::counters::COUNTED_AT;

/// The first layout of every cluster.
const FIRST: LayoutVersion = LayoutVersion(1);

/// Whether a row store's log has only the node's own bookkeeping under its first layout: no row, no promise and no vote
/// for another layout.
pub fn is_untouched(log: &Path) -> Result<bool, OpenError> {
    let has_others = has_other_rows(log, |key| {
        key == SCRUB || key == COUNTED_AT || key == clock::RECORD_KEY || layouts::belongs_to_first_layout(key, FIRST)
    });
    has_others.map(|has_others| !has_others)
}

/// Removes the first layout of a node that [`is_untouched`], so that it can start with another one.
pub fn forget_first_layout(rows: &dyn Rows) -> Result<(), RowsError> {
    let records = rows.scan(&[LAYOUTS], &[LAYOUTS + 1], usize::MAX)?;
    let removals = records.value.into_iter().map(|(key, _)| (key, Change::Remove));
    rows.apply_within(removals.collect(), SpaceClass::Upkeep).map(|_| ())
}
