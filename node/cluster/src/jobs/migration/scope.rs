//! The scope of a sync: the part of a partition that it covers, and whether it produces an announcement.

use trellis_spec::digest::leaves::{Extent, LeafSet};
use trellis_spec::layout::Announcement;

/// The part of a partition that is synced, and the result of syncing it.
pub(super) trait Scope: Send + Sync {
    /// The result of a successful sync.
    type Outcome;
    /// The reason for the sync.
    const PURPOSE: Purpose;

    /// The part that is pulled, settled and copied.
    fn extent(&self) -> Extent;

    /// The result after that part is synced. `announcement` is the announcement for a sync of the entire partition.
    fn outcome(&self, announcement: Announcement) -> Self::Outcome;
}

/// The reason why a partition is synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The partition is new on this node, so all references of the previous owners are copied.
    Transition,
    /// Data may be missing. References whose version is dead are not restored.
    Repair,
}

/// The entire partition, because it is new on this node.
pub(super) struct Everything;

/// The leaves that differed in a comparison under the same view.
pub(super) struct RemainingLeaves(pub(super) LeafSet);

/// Leaves in which data may be missing. Syncing them proves nothing about the other leaves.
pub(super) struct SuspectLeaves(pub(super) LeafSet);

impl Scope for Everything {
    type Outcome = Announcement;
    const PURPOSE: Purpose = Purpose::Transition;

    fn extent(&self) -> Extent {
        Extent::Everything
    }

    fn outcome(&self, announcement: Announcement) -> Announcement {
        announcement
    }
}

impl Scope for RemainingLeaves {
    type Outcome = Announcement;
    const PURPOSE: Purpose = Purpose::Transition;

    fn extent(&self) -> Extent {
        Extent::Leaves(self.0)
    }

    fn outcome(&self, announcement: Announcement) -> Announcement {
        announcement
    }
}

impl Scope for SuspectLeaves {
    type Outcome = ();
    const PURPOSE: Purpose = Purpose::Repair;

    fn extent(&self) -> Extent {
        Extent::Leaves(self.0)
    }

    fn outcome(&self, _: Announcement) {}
}
