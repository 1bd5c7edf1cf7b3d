//! Tracks since when versions have been unreadable, so that their grace period can start early (model-checked as claim
//! `grace`).
//!
//! Two periods must end before data is deleted: the time in which its version can still be proposed, and the grace
//! period for downloads that were in progress when the version was replaced. They may overlap. The collector therefore
//! records when it saw that a version was replaced, and a block's deletion mark has the time at which its last version
//! became unreadable.
//!
//! This state is kept only in memory. If it is lost, the grace period starts later, when the reference is dropped.

use alloc::collections::BTreeMap;

use super::DropOutcome;
use crate::flaw::{Flaw, Rules};
use crate::register::OpId;
use crate::row::{Address, BlockName, VersionId};

/// An object version, and the row that owns it.
type Version = (Address, VersionId);

/// The maximum number of tracked versions; the grace period of any other version starts later. This limits the memory
/// to a few megabytes.
const VERSIONS_MAX: usize = 1 << 16;

/// The times since which no read of a version or a shared block has started.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct UnreadableSince {
    versions: BTreeMap<Version, Entry>,
    /// For each block that has lost a reference and still has others, the time since which that version is unreadable.
    shared: BTreeMap<BlockName, u64>,
    shared_max: usize,
    /// An upper bound on the times that were evicted from `shared`.
    evicted_us: u64,
    round: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Entry {
    since_us: u64,
    replaced_by: Option<OpId>,
    /// The last garbage collection round that encountered the version.
    round: u64,
}

impl UnreadableSince {
    /// Creates an empty tracker. At most `shared_max` blocks that have lost one reference and still have others are
    /// tracked individually.
    pub fn new(shared_max: usize) -> Self {
        UnreadableSince { versions: BTreeMap::new(), shared: BTreeMap::new(), shared_max, evicted_us: 0, round: 0 }
    }

    /// Records that a version has been replaced. `replaced_by` is the operation that overwrote its row, or `None` if
    /// the version can never be readable again.
    pub fn record(&mut self, version: Version, replaced_by: Option<OpId>, now_us: u64) {
        if self.versions.len() < VERSIONS_MAX || self.versions.contains_key(&version) {
            let round = self.round;
            let fresh = Entry { since_us: now_us, replaced_by, round };
            self.versions.entry(version).or_insert(fresh).round = round;
        }
    }

    /// Returns whether the version is tracked, and if so keeps it for another round.
    pub fn touch(&mut self, version: &Version) -> bool {
        let entry = self.versions.get_mut(version);
        entry.map(|entry| entry.round = self.round).is_some()
    }

    /// Since when the version has been unreadable, if it is tracked.
    pub fn since_us(&self, version: &Version) -> Option<u64> {
        self.versions.get(version).map(|entry| entry.since_us)
    }

    /// The operation that replaced the version, if the recorded time is valid only while the row still holds its value.
    pub fn replaced_by(&self, version: &Version) -> Option<OpId> {
        self.versions.get(version)?.replaced_by
    }

    /// Validates the time of a version that has been found *dead*, or unable ever to be current again. `last_op` is the
    /// operation whose value its row holds now, if that is known. If the row has changed since the replacement was
    /// seen, the version may have been readable again.
    pub fn on_dead<R: Rules>(&mut self, version: &Version, last_op: Option<OpId>) {
        let has_changed = self.replaced_by(version).is_some_and(|op| last_op != Some(op));
        if has_changed && !R::has_flaw(Flaw::ReadableAgainIgnored) {
            self.versions.remove(version);
        }
    }

    /// Since when a block has been unreadable, assuming that the reference of `version` is its last one.
    pub fn block_since_us<R: Rules>(&self, version: &Version, block: BlockName, now_us: u64) -> u64 {
        let version_us = self.since_us(version).unwrap_or(now_us);
        let others_us = (self.shared.get(&block).copied()).filter(|_| !R::has_flaw(Flaw::SharedBlockGraceIgnored));
        let evicted_us = (!R::has_flaw(Flaw::EvictedGraceIgnored)).then_some(self.evicted_us);
        version_us.max(others_us.max(evicted_us).unwrap_or(0)).min(now_us)
    }

    /// Records that a block has lost the reference of a version that has been unreadable since `since_us`.
    pub fn record_drop(&mut self, block: BlockName, since_us: u64, outcome: DropOutcome) {
        match outcome {
            DropOutcome::Gone => {
                if self.shared.len() >= self.shared_max {
                    let newest = self.shared.values().copied().max();
                    self.evicted_us = self.evicted_us.max(newest.unwrap_or(0));
                    self.shared.clear();
                }
                self.shared.insert(block, since_us);
            }
            DropOutcome::Replaced(_) => drop(self.shared.remove(&block)),
            DropOutcome::Kept => {}
        }
    }

    /// Ends a complete round, and evicts the versions that it did not encounter.
    pub fn end_round(&mut self) {
        let round = self.round;
        self.versions.retain(|_, entry| entry.round == round);
        self.round += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::block::Mark;
    use crate::flaw::Sound;
    use crate::row::BucketId;

    const SHARED_MAX: usize = 16;

    fn version(number: u8) -> Version {
        (Address::bucket(BucketId([1; 16])), VersionId([number; 16]))
    }

    #[test]
    fn block_is_unreadable_only_since_its_last_version_became_unreadable() {
        let mut unreadable = UnreadableSince::new(SHARED_MAX);
        let block = BlockName([7; 32]);
        unreadable.record(version(1), None, 100);
        unreadable.record(version(1), None, 150);
        assert_eq!(unreadable.block_since_us::<Sound>(&version(1), block, 900), 100);
        assert_eq!(unreadable.block_since_us::<Sound>(&version(2), block, 900), 900, "the version is not tracked");
        unreadable.record_drop(block, 500, DropOutcome::Gone);
        assert_eq!(unreadable.block_since_us::<Sound>(&version(1), block, 900), 500);
        unreadable.record_drop(block, 500, DropOutcome::Replaced(Mark { since_us: 500 }));
        assert_eq!(unreadable.block_since_us::<Sound>(&version(1), block, 900), 100);
        for number in 0..=SHARED_MAX {
            let mut name = [0; 32];
            name[..8].copy_from_slice(&number.to_le_bytes());
            unreadable.record_drop(BlockName(name), 600, DropOutcome::Gone);
        }
        assert_eq!(unreadable.block_since_us::<Sound>(&version(1), block, 900), 600);
    }

    #[test]
    fn version_not_seen_for_a_round_is_evicted() {
        let mut unreadable = UnreadableSince::new(SHARED_MAX);
        unreadable.record(version(1), None, 100);
        unreadable.end_round();
        assert!(unreadable.touch(&version(1)));
        unreadable.end_round();
        assert_eq!(unreadable.since_us(&version(1)), Some(100));
        unreadable.end_round();
        assert_eq!(unreadable.since_us(&version(1)), None);
    }
}
