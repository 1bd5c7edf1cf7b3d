//! Since when nobody begins to read what is dead, or will be.
//!
//! Two times must pass before data may be deleted: the one in which their version may still be proposed, and the grace of
//! downloads that were under way when it was replaced. They need not pass one after the other. So what was seen to be
//! replaced is noted, and the mark of a block says since when its last version was not read.
//!
//! All of this is in memory alone. Where it is lost the grace begins when the reference goes, which is later.

use std::collections::BTreeMap;

use trellis_spec::block::Dropped;
use trellis_spec::register::OpId;
use trellis_spec::row::BlockName;

use super::Version;

/// Versions that are noted; more have to wait longer. Some megabytes.
const NOTES_MAX: usize = 1 << 16;
/// Blocks of which it is known since when they are not read by one version, while others need them.
pub const SHARED_MAX: usize = 1 << 16;

/// See the module.
#[derive(Default)]
pub struct Unread {
    notes: BTreeMap<Version, Note>,
    /// Blocks that lost a reference and have others.
    shared: BTreeMap<BlockName, u64>,
    /// What `shared` had to forget was not read since this moment, or one before.
    forgotten_us: u64,
    round: u64,
}

struct Note {
    since_us: u64,
    replaced_by: Option<OpId>,
    /// The last round that met it.
    round: u64,
}

impl Unread {
    /// The version was seen to be replaced, by an operation on its row or for good.
    pub fn note(&mut self, version: Version, replaced_by: Option<OpId>, now_us: u64) {
        if self.notes.len() < NOTES_MAX || self.notes.contains_key(&version) {
            let round = self.round;
            let fresh = Note {
                since_us: now_us,
                replaced_by,
                round,
            };
            self.notes.entry(version).or_insert(fresh).round = round;
        }
    }

    /// Is something noted of the version? Then it stays so for another round.
    pub fn meet(&mut self, version: &Version) -> bool {
        let note = self.notes.get_mut(version);
        note.map(|note| note.round = self.round).is_some()
    }

    /// Since when the version is not read, as far as it is noted.
    pub fn since_us(&self, version: &Version) -> Option<u64> {
        self.notes.get(version).map(|note| note.since_us)
    }

    /// What replaced the version, if it matters whether that is still there.
    pub(super) fn replaced_by(&self, version: &Version) -> Option<OpId> {
        self.notes.get(version)?.replaced_by
    }

    /// The version was there again meanwhile.
    pub(super) fn forget(&mut self, version: &Version) {
        self.notes.remove(version);
    }

    /// Since when nobody reads a block that loses its reference of this version now, if that is the last.
    pub fn block_since_us(&self, version: &Version, block: BlockName, now_us: u64) -> u64 {
        let of_version = self.since_us(version).unwrap_or(now_us);
        let of_others = self.shared.get(&block).copied().unwrap_or(0);
        of_version.max(of_others).max(self.forgotten_us).min(now_us)
    }

    /// A block lost a reference of a version that was not read since then.
    pub fn dropped(&mut self, block: BlockName, since_us: u64, dropped: Dropped) {
        match dropped {
            Dropped::Gone => {
                if self.shared.len() >= SHARED_MAX {
                    let newest = self.shared.values().copied().max();
                    self.forgotten_us = self.forgotten_us.max(newest.unwrap_or(0));
                    self.shared.clear();
                }
                self.shared.insert(block, since_us);
            }
            Dropped::Replaced(_) => drop(self.shared.remove(&block)),
            Dropped::Kept => {}
        }
    }

    /// A round met everything that there is.
    pub fn end_round(&mut self) {
        let round = self.round;
        self.notes.retain(|_, note| note.round == round);
        self.round += 1;
    }
}
