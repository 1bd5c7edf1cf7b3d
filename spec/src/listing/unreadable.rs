//! Listings that continue past [corrupt](crate::register::corrupt) rows (model-checked as claim `lost-rows`).
//!
//! A replica sends a *stand-in* for a row whose metadata is corrupt, so its page still counts for all other rows. The
//! coordinator reads that row from a quorum, like any suspect. If corruption prevents that, a client's listing shows a
//! *placeholder*: the key without its metadata. Omitting the key would present it as deleted, and the copy of a
//! minority may be outdated. Neither stand-ins nor these placeholders are stored.

use crate::flaw::{Flaw, Rules};
use crate::register::{Accepted, Cell, Content};
use crate::stamp::Stamp;

/// The ballot of stand-ins. No replica accepts it, and it prevails in a merge.
const STAND_IN: Stamp = Stamp::new(u64::MAX, u64::MAX);

fn unstored<V>(content: Content<V>) -> Accepted<V> {
    Accepted::anonymous(STAND_IN, content)
}

/// The row that a page has in place of a corrupt one.
pub fn stand_in<V, R: Rules>() -> Cell<V> {
    Cell {
        promised: STAND_IN,
        accepted: (!R::has_flaw(Flaw::CorruptRowNotListed)).then(|| unstored(Content::Tombstone)),
    }
}

/// Whether this value of a page stands for a corrupt row.
pub fn is_stand_in<V>(value: &Accepted<V>) -> bool {
    value.ballot == STAND_IN
}

/// The value that a client's listing shows for a suspect that corruption keeps a quorum from reading.
pub fn listed_instead<V, R: Rules>(placeholder: V) -> Option<Accepted<V>> {
    (!R::has_flaw(Flaw::UnreadableRowOmitted)).then(|| unstored(Content::Value(placeholder)))
}
