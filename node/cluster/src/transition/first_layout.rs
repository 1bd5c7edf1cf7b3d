//! Until a node has kept anything for anybody, the layout that it began with may be corrected.

use std::path::Path;

use trellis_env::tags::table::LAYOUTS;
use trellis_spec::layout::LayoutVersion;
use trellis_storage::{Change, OpenError, Room, Rows, RowsError, has_other_rows};

use crate::common::keyspace::SCRUB;
use crate::layouts;
use crate::peers::clock;
use crate::replica::tallies::COUNTED_AT;

/// The first layout of every cluster.
const FIRST: LayoutVersion = LayoutVersion(1);

/// Whether the log of a row store has nothing but what a node writes down by itself while it knows its first layout alone: no
/// row, no promise, no vote for another layout.
pub fn is_untouched(log: &Path) -> Result<bool, OpenError> {
    let others = has_other_rows(log, |key| {
        key == SCRUB || key == COUNTED_AT || key == clock::RECORD_KEY || layouts::is_of_first(key, FIRST)
    });
    others.map(|others| !others)
}

/// Forgets the first layout of a node that is untouched, so that it begins with another one.
pub fn forget_first_layout(rows: &dyn Rows) -> Result<(), RowsError> {
    let known = rows.scan(&[LAYOUTS], &[LAYOUTS + 1], usize::MAX)?;
    let gone = known.value.into_iter().map(|(key, _)| (key, Change::Remove));
    rows.apply_within(gone.collect(), Room::Upkeep).map(|_| ())
}
