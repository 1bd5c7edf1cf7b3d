//! The states and the steps of the [world of shares](super).

use serde::{Deserialize, Serialize};

use trellis_spec::layout::{LayoutVersion, View};
use trellis_spec::share::Pieces;

pub(super) const NODES_MAX: usize = 7;
pub(super) const VERSIONS_MAX: usize = 2;
pub(super) const LAYOUTS_MAX: usize = 3;

/// A set of the indices of nodes, versions or layouts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Set(u8);

/// A [`View`], as indices into the script's layouts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Span {
    pub(super) lo: u8,
    pub(super) hi: u8,
}

/// A state of the world.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    pub(super) nodes: [Node; NODES_MAX],
    pub(super) versions: [Version; VERSIONS_MAX],
    /// The newest view that any node can have.
    pub(super) active: Span,
    /// The layouts that a certificate has made the oldest active one.
    pub(super) certified: Set,
    /// The replies to the requests to cut, by layout and version.
    pub(super) cuts: [[Cuts; VERSIONS_MAX]; LAYOUTS_MAX],
    pub(super) read: Option<Read>,
    /// The number of disk faults so far.
    pub(super) faults: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Node {
    pub(super) view: Span,
    /// The versions whose references the node stores.
    pub(super) references: Set,
    /// The pieces whose files exist. The next three fields are subsets.
    pub(super) stored: Pieces,
    /// The pieces that fail verification.
    pub(super) corrupt: Pieces,
    /// The fragments from a faulty encoder, which match their own hashes.
    pub(super) miscomputed: Pieces,
    /// The pieces that a crash would lose.
    pub(super) volatile: Pieces,
    /// The pieces that a trim is about to delete. It holds the block's lock until then.
    pub(super) trimming: Pieces,
    pub(super) is_full: bool,
    pub(super) sync: SyncProgress,
    /// The layouts for which the node has announced that it is synced.
    pub(super) announced: Set,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct SyncProgress {
    /// The sources that have replied. It becomes [`Set::ALL`] once they are a quorum.
    pub(super) pulled: Set,
    /// The pulled references that remain to be adopted.
    pub(super) pending: Set,
    /// The pending references for which a source has reported data.
    pub(super) with_data: Set,
}

/// An object version that uses the block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Version {
    /// Its coordinator collects votes.
    Placing {
        view: Span,
        copies: Set,
        shares: Set,
    },
    /// Its coordinator has enough votes to write its row.
    Stored,
    Live,
    #[default]
    Dead,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Cuts {
    pub(super) confirmed: Set,
    /// The owners that have replied with the hashes of a faulty encoder.
    pub(super) dissenting: Set,
}

/// A read of the first version, which reaches only one quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Read {
    pub(super) view: Span,
    pub(super) quorum: Set,
    pub(super) finished_rounds: u8,
    /// The owners that have replied in this round, to the request for their copy and to that for their share.
    pub(super) replied: [Set; 2],
    pub(super) found: Pieces,
}

/// One step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// The write of this version starts again under a newer view.
    Retry(usize, Span),
    /// The row of this version is written.
    Commit(usize),
    /// This version is deleted, or its write is abandoned.
    Delete(usize),
    /// A read starts, and will reach only these nodes.
    Read(Set),
    /// The next layout is elected or forced. The nodes that it declares lost are destroyed.
    Elect,
    /// This layout becomes the oldest active one.
    Retire(u8),
    /// The node with this index takes a step.
    Node(usize, Step),
}

/// A step of one node. A `usize` is the index of a version, except in [`Step::Pull`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Stores a reference without data: for a CopyObject, or for a PUT that is interrupted.
    Refer(usize),
    /// Stores a reference and a copy.
    Store(usize),
    /// Serves the read's request for its copy.
    ServeCopy,
    /// Serves the read's request for its share.
    ServeShare,
    /// Persists its share, and confirms it for a reference.
    Cut(usize, Setting),
    /// Accepts a request to trim that was sent under this layout.
    Trim(u8),
    /// Deletes the files of the accepted trim.
    Unlink,
    /// Deletes the fragments beside its copy.
    DeleteRedundant,
    /// Adopts a newer view.
    Learn(Span),
    /// Pulls the references of the node with this index.
    Pull(usize),
    /// Skips the next pulled reference, because the digests match.
    Skip,
    /// Stores the next pulled reference, and the data that it needs.
    Adopt(Setting),
    /// Stores the next pulled reference without data, after a read to which all owners (`true`) or only some replied.
    Abandon(bool),
    /// Announces that it is synced.
    Announce,
    /// Drops the partition, which it has left.
    Leave,
    /// Drops the reference of a dead version.
    Drop(usize),
    /// Deletes the unreferenced block.
    Collect,
    /// Copies a reference from another owner.
    Repair(usize),
    /// Reads the block, and stores what it needs.
    Rebuild(Setting),
    /// Deletes its corrupt files.
    Scrub,
    /// Gets free space.
    Free,
    /// Crashes and restarts.
    Crash,
    /// Its files become corrupt. A scrub turns that into a lost disk.
    Corrupt,
}

/// The setting of a bucket that a step uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Setting {
    /// The bucket's current setting.
    Current,
    /// The setting from before the bucket returned to copies.
    Stale,
}

impl Set {
    pub(super) const NONE: Set = Set(0);
    pub(super) const ALL: Set = Set(u8::MAX);

    pub(super) fn has(self, index: usize) -> bool {
        self.0 & (1 << index) != 0
    }

    pub(super) fn set(&mut self, index: usize, is_member: bool) {
        self.0 = (self.0 & !(1 << index)) | (u8::from(is_member) << index);
    }

    pub(super) fn union(self, other: Set) -> Set {
        Set(self.0 | other.0)
    }

    pub(super) fn iter(self) -> impl Iterator<Item = usize> {
        (0..(u8::BITS - self.0.leading_zeros()) as usize).filter(move |index| self.has(*index))
    }

    pub(super) fn subsets(self) -> impl Iterator<Item = Set> {
        (0..=self.0).map(Set).filter(move |subset| self.union(*subset) == self)
    }

    /// A set of versions as a slice, which needs no allocation.
    pub(super) fn versions(self) -> &'static [usize] {
        const SLICES: [&[usize]; 1 << VERSIONS_MAX] = [&[], &[0], &[1], &[0, 1]];
        SLICES[usize::from(self.0)]
    }
}

impl FromIterator<usize> for Set {
    fn from_iter<T: IntoIterator<Item = usize>>(indices: T) -> Self {
        Set(indices.into_iter().fold(0, |bits, index| bits | (1 << index)))
    }
}

/// The version of the layout with this index.
pub(super) fn layout_version(index: u8) -> LayoutVersion {
    LayoutVersion(u64::from(index) + 1)
}

impl Span {
    /// The view in which only this layout is active.
    pub(super) fn stable(layout: u8) -> Span {
        Span { lo: layout, hi: layout }
    }

    pub(super) fn view(self) -> View {
        let lo = layout_version(self.lo);
        let hi = layout_version(self.hi);
        View { lo, hi }
    }
}

impl Node {
    pub(super) fn verified(&self) -> Pieces {
        self.stored - self.corrupt
    }

    pub(super) fn intact(&self) -> Pieces {
        self.verified() - self.miscomputed
    }

    pub(super) fn is_locked(&self) -> bool {
        !self.trimming.is_empty()
    }

    /// The newest layout for which the node is synced. Every node is synced for the first.
    pub(super) fn synced(&self) -> u8 {
        self.announced.iter().last().unwrap_or(0) as u8
    }

    pub(super) fn write(&mut self, pieces: Pieces) {
        self.delete(pieces);
        self.stored = self.stored | pieces;
    }

    pub(super) fn delete(&mut self, pieces: Pieces) {
        self.stored = self.stored - pieces;
        self.corrupt = self.corrupt - pieces;
        self.miscomputed = self.miscomputed - pieces;
        self.volatile = self.volatile - pieces;
    }
}

impl Version {
    pub(super) fn placing(view: Span) -> Version {
        let copies = Set::NONE;
        let shares = Set::NONE;
        Version::Placing { view, copies, shares }
    }

    pub(super) fn is_in_flight(self) -> bool {
        matches!(self, Version::Placing { .. } | Version::Stored)
    }
}

impl State {
    pub(super) fn live(&self) -> Set {
        (0..VERSIONS_MAX).filter(|version| self.versions[*version] == Version::Live).collect()
    }

    /// Whether a participant with the view `old` can learn `new` in one step.
    pub(super) fn can_learn(&self, old: Span, new: Span) -> bool {
        let is_next_layout = new.lo == old.lo && new.hi == old.hi + 1 && new.hi <= self.active.hi;
        is_next_layout || new.hi == old.hi && new.lo > old.lo && self.certified.has(new.lo.into())
    }
}

/// Makes a step impossible unless the condition holds.
pub(super) fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}
