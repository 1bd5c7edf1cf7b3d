//! What a [deletion](super::Deletion) must find empty (model-checked as claim `emptiness`).
//!
//! Most buckets have neither versions nor K2V items, and their deletion does not look for them. The bucket's row records
//! both before the first one is written, and cannot change once a deletion has set its state to `Deleting`. The row as
//! it was before that step therefore shows which tables can hold an acknowledged value.

use super::{Emptiness, Gate, contents_are_dead};
use crate::flaw::{Flaw, Rules};
use crate::register::{Accepted, Content, Request};
use crate::row::BucketState;
use crate::stamp::Stamp;

/// A kind of data that prevents the deletion of its bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Table {
    /// Objects, which in a versioned bucket are the null versions.
    Objects,
    /// All other versions and delete markers. A key's current row only copies a version, so it needs no check.
    Versions,
    /// K2V items.
    Items,
}

/// What a bucket can contain, according to its row at the start of a deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Contents {
    /// The gate of the bucket while it is active.
    pub open_gate: Gate,
    /// Whether the row is marked as having K2V items. Only then does the bucket have gates for items, which a deletion
    /// must close.
    pub has_items: bool,
}

impl Contents {
    /// The tables that must all be empty.
    pub fn tables<R: Rules>(self) -> impl Iterator<Item = Table> {
        let has_versions = self.open_gate.is_versioned() && !R::has_flaw(Flaw::DeletionSkipsVersions);
        let has_items = self.has_items && !R::has_flaw(Flaw::DeletionSkipsItems);
        let tables = [(Table::Objects, true), (Table::Versions, has_versions), (Table::Items, has_items)];
        tables.into_iter().filter_map(|(table, is_used)| is_used.then_some(table))
    }
}

impl Emptiness {
    /// Combines the results for all partitions of a table. `None` means that a check was inconclusive.
    pub fn of_all<R: Rules>(results: &[Option<Emptiness>]) -> Option<Emptiness> {
        if results.contains(&Some(Emptiness::Live)) {
            return Some(Emptiness::Live);
        }
        (!results.contains(&None) || R::has_flaw(Flaw::UncheckedPartitionEmpty)).then_some(Emptiness::Empty)
    }
}

/// Whether a bucket in this state can change its settings, or be marked as having K2V items.
pub fn admits_change<R: Rules>(state: &BucketState) -> bool {
    match state {
        BucketState::Active => true,
        BucketState::Deleting { .. } => R::has_flaw(Flaw::BucketChangedDuringDeletion),
        BucketState::Deleted => false,
    }
}

/// The request that replaces a row with a tombstone, if `state`, from a linearizable read, shows that its bucket has been
/// deleted. The closed gate keeps a live value of such a row from being settled. The request needs neither promises nor a
/// quorum, because the row is never served again.
pub fn discard_request<V, R: Rules>(state: &BucketState, ballot: impl FnOnce() -> Stamp) -> Option<Request<V>> {
    let is_claimed = matches!(state, BucketState::Deleting { .. });
    let may_discard = contents_are_dead::<R>(state) || is_claimed && R::has_flaw(Flaw::DiscardsDuringDeletion);
    may_discard.then(|| Request::Accept(Accepted::anonymous(ballot(), Content::Tombstone)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;

    #[test]
    fn table_is_empty_only_if_every_partition_is_known_to_be() {
        let empty = Some(Emptiness::Empty);
        let live = Some(Emptiness::Live);
        assert_eq!(Emptiness::of_all::<Sound>(&[empty, empty]), empty);
        assert_eq!(Emptiness::of_all::<Sound>(&[empty, None]), None);
        assert_eq!(Emptiness::of_all::<Sound>(&[empty, None, live]), live);
    }
}
