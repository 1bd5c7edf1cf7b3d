//! Tracks since when versions have been unreadable, so that their grace period can start early.
//!
//! Two periods must end before data is deleted: the time in which its version can still be proposed, and the grace
//! period for downloads that were in progress when the version was replaced. They may overlap. The collector therefore
//! records when it saw that a version was replaced, and a block's deletion mark has the time at which its last version
//! became unreadable.
//!
//! This state is kept only in memory. If it is lost, the grace period starts later, when the reference is dropped.

use std::collections::BTreeMap;

use trellis_spec::block::DropOutcome;
use trellis_spec::register::OpId;
use trellis_spec::row::BlockName;

use super::Version;

/// The maximum number of tracked versions; others are collected later. It limits the memory to a few megabytes.
const VERSIONS_MAX: usize = 1 << 16;
/// The maximum number of tracked blocks that have lost one reference and still have others.
pub const SHARED_MAX: usize = 1 << 16;

/// The times since which no read of a version or a shared block has started.
#[derive(Default)]
pub struct UnreadableSince {
    versions: BTreeMap<Version, Entry>,
    /// The times of blocks that have lost a reference and still have others.
    shared: BTreeMap<BlockName, u64>,
    /// An upper bound on the times that were evicted from `shared`.
    evicted_us: u64,
    round: u64,
}

struct Entry {
    since_us: u64,
    replaced_by: Option<OpId>,
    /// The last round that encountered the version.
    round: u64,
}

impl UnreadableSince {
    /// Records that a version has been replaced, either by an operation on its row or permanently (`None`).
    pub fn record(&mut self, version: Version, replaced_by: Option<OpId>, now_us: u64) {
        if self.versions.len() < VERSIONS_MAX || self.versions.contains_key(&version) {
            let round = self.round;
            let fresh = Entry {
                since_us: now_us,
                replaced_by,
                round,
            };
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
    pub(super) fn replaced_by(&self, version: &Version) -> Option<OpId> {
        self.versions.get(version)?.replaced_by
    }

    /// Stops tracking a version that may have been readable again.
    pub(super) fn remove(&mut self, version: &Version) {
        self.versions.remove(version);
    }

    /// Since when a block has been unreadable, assuming that the reference of `version` is its last one.
    pub fn block_since_us(&self, version: &Version, block: BlockName, now_us: u64) -> u64 {
        let version_us = self.since_us(version).unwrap_or(now_us);
        let others_us = self.shared.get(&block).copied().unwrap_or(0);
        version_us.max(others_us).max(self.evicted_us).min(now_us)
    }

    /// Records that a block has lost the reference of a version that has been unreadable since `since_us`.
    pub fn record_drop(&mut self, block: BlockName, since_us: u64, outcome: DropOutcome) {
        match outcome {
            DropOutcome::Gone => {
                if self.shared.len() >= SHARED_MAX {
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
