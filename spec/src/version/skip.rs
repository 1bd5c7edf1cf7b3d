//! Skipping deleted versions in the listings of a versioned bucket (model-checked as claim `version-skips`).
//!
//! After a page without entries, the coordinator finds the [run of tombstones](crate::listing::Skip) that follows in
//! each of the three tables: stamped versions, null versions and current rows. The listing resumes with an ordinary
//! page at the first row that any run does not cover. The [parent module](super) defines the rows.

use super::row::successor;
use crate::flaw::{Flaw, Rules};
use crate::row::RowKey;
use crate::stamp::Stamp;

/// A position in a listing of versions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The object key.
    pub key: RowKey,
    /// The key's versions with lower stamps follow. `None` is the position of its newest version.
    pub below: Option<Stamp>,
}

/// Where the runs of tombstones end. `None` means that a run reaches the end of the listed range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Runs {
    /// The end of the run of deleted versions, other than null versions, that starts at the listing's position.
    pub versions: Option<Position>,
    /// The object key that ends the run of null versions, which starts at the listing's key.
    pub nulls: Option<RowKey>,
    /// The object key that ends the run of current rows, which starts at the listing's key.
    pub currents: Option<RowKey>,
}

impl Position {
    /// The position at which a listing continues with the version that has this stamp.
    pub fn at(key: RowKey, stamp: Stamp) -> Self {
        let below = Some(successor(stamp));
        Position { key, below }
    }

    /// Whether a listing that has skipped from `start` to this position must read the key again from its newest
    /// version. `current` is the stamp of the key's current version in the page that was read here.
    ///
    /// Otherwise, after a write that follows the skip, no entry of the key would be marked as the latest. A key that the
    /// client's previous page began is not read again, because that would repeat entries.
    pub fn requires_restart<R: Rules>(&self, start: &Position, current: Option<Stamp>) -> bool {
        let is_continued = start.key == self.key && start.below.is_some();
        let omits_current = current.zip(self.below).is_some_and(|(current, below)| current >= below);
        omits_current && !is_continued && !R::has_flaw(Flaw::SkipMissesNewVersion)
    }
}

impl Runs {
    /// The first key that a listing must examine.
    ///
    /// A key whose current row still holds a deleted version is among them. Otherwise, a condition on that version
    /// could succeed after the listing had shown its deletion.
    pub fn first_key<R: Rules>(&self) -> Option<&RowKey> {
        let currents = (self.currents.as_ref()).filter(|_| !R::has_flaw(Flaw::SkipIgnoresCurrentRows));
        let versions = self.versions.as_ref().map(|end| &end.key);
        [versions, self.nulls.as_ref(), currents].into_iter().flatten().min()
    }

    /// The position at which a listing that had reached `start` resumes, or `None` if it is complete. `null` is the
    /// stamp of the null version of `start`'s key, which has a position among the stamped versions.
    pub fn resume<R: Rules>(&self, start: &Position, null: Option<Stamp>) -> Option<Position> {
        let key = self.first_key::<R>()?.clone();
        if key != start.key {
            return Some(Position { key, below: None });
        }
        let versions = match self.versions.as_ref().filter(|end| end.key == key) {
            Some(end) => end.clone(),
            None => Position::at(key.clone(), Stamp::ZERO),
        };
        let is_ahead = |stamp: &Stamp| start.below.is_none_or(|below| *stamp < below);
        let null = null.filter(|stamp| is_ahead(stamp) && !R::has_flaw(Flaw::SkipPassesNullVersion));
        Some(match null {
            Some(stamp) if versions.below.is_some_and(|below| stamp >= below) => Position::at(key, stamp),
            Some(_) | None => versions,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;

    #[test]
    fn listing_resumes_where_the_shortest_run_ends() {
        let key = |name: &str| Some(name.as_bytes().to_vec());
        let runs = |versions, nulls, currents| Runs {
            versions: key(versions).map(|key| Position { key, below: None }),
            nulls: key(nulls),
            currents: key(currents),
        };
        for runs in [runs("a", "b", "c"), runs("b", "a", "c"), runs("b", "c", "a")] {
            assert_eq!(runs.first_key::<Sound>(), key("a").as_ref());
        }
    }

    #[test]
    fn listing_restarts_a_key_only_if_it_skipped_the_current_version() {
        let stamp = |time| Stamp::new(time, 0);
        let position = |key: u8, below: Option<u64>| Position { key: [key].into(), below: below.map(stamp) };
        let restarts =
            |start, current: Option<u64>| position(1, Some(20)).requires_restart::<Sound>(&start, current.map(stamp));
        assert!(restarts(position(1, None), Some(20)) && restarts(position(0, Some(30)), Some(21)));
        assert!(!restarts(position(1, None), Some(19)) && !restarts(position(1, None), None));
        assert!(!restarts(position(1, Some(30)), Some(40)), "the key was continued");
    }
}
