//! Decides whether a repair counts this node's own page of rows.
//!
//! A repair prefers the pages of the other replicas, because the rows on which they agree are copied without a round of
//! consensus. However, those pages do not show a failed write that reached only this node, so its digest would differ
//! forever. Any majority of pages is correct, so the choice affects only progress.

use trellis_spec::layout::Pulled;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Cell;
use trellis_spec::row::{Row, RowKey};

type Page = Pulled<RowKey, Row>;

/// The state of this node's page in the current round of pulls. It is counted at most once.
#[derive(Default)]
pub(super) enum OwnPage {
    /// It is counted when this node's delayed reply arrives.
    #[default]
    Delayed,
    /// It has been read in advance, and is counted early if it has a newer value than another page.
    Held(Page),
    Counted,
}

impl OwnPage {
    /// Returns the pages to count, in order, now that the page of `node` has arrived.
    pub(super) fn on_page(&mut self, me: NodeId, node: NodeId, page: Page) -> Vec<(NodeId, Page)> {
        match std::mem::replace(self, Self::Counted) {
            Self::Counted if node == me => Vec::new(),
            Self::Delayed | Self::Held(_) if node == me => vec![(me, page)],
            Self::Held(own) if has_newer_value(&own, &page) => vec![(me, own), (node, page)],
            unchanged @ (Self::Delayed | Self::Held(_) | Self::Counted) => {
                *self = unchanged;
                vec![(node, page)]
            }
        }
    }
}

/// Whether `own` has a live value that is newer than the row in `other`. Tombstones do not count, because replicas
/// purge them one after another.
fn has_newer_value(own: &Page, other: &Page) -> bool {
    let is_covered = |key: &RowKey| other.bound.as_ref().is_none_or(|bound| key < bound);
    let is_live = |cell: &Cell<Row>| (cell.accepted.as_ref()).is_some_and(|accepted| accepted.content.live().is_some());
    let is_newer = |key: &RowKey, cell: &Cell<Row>| match other.rows.binary_search_by(|(row, _)| row.cmp(key)) {
        Ok(index) => other.rows[index].1.ballot() < cell.ballot(),
        Err(_) => true,
    };
    (own.rows.iter()).any(|(key, cell)| is_covered(key) && is_live(cell) && is_newer(key, cell))
}
