//! Windows: the part of a [key's versions](super) that one scan examines.
//!
//! A *stamped row* holds a version other than the null version, and is ordered by the stamp under which it was created.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::row::{Version, successor};
use crate::stamp::Stamp;

/// The stamped rows that a scan requests, newest first. Tombstones count as rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Window {
    /// The rows have stamps strictly below this one. `None` starts at the newest row.
    pub below: Option<Stamp>,
    /// The maximum number of rows. Zero is treated as one, so that every scan makes progress.
    pub limit: u32,
}

/// The live versions in a window of a key on whose rows a quorum agrees.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Listed<P> {
    /// The versions, newest first and without inline bodies. The null version is included if its position is in the
    /// window. The list can be empty although older versions exist.
    pub versions: Vec<Version<P>>,
    /// The creation stamp of the current version, which need not be in the window.
    pub current: Option<Stamp>,
    /// Versions at or below this stamp were not examined, and [`Window::at_or_below`] continues with them. `None` means
    /// that the scan reached the oldest row.
    pub bound: Option<Stamp>,
}

impl Window {
    /// The newest rows of a key.
    pub const fn newest(limit: u32) -> Self {
        Window { below: None, limit }
    }

    /// The rows that a scan with this bound did not examine.
    pub fn at_or_below(bound: Stamp, limit: u32) -> Self {
        let below = Some(successor(bound));
        Window { below, limit }
    }

    /// Whether a scan of this window that stopped at `bound` covers the position `stamp`. Only a scan that reached the
    /// oldest row covers a version from before versioning was enabled.
    pub fn covers(self, bound: Option<Stamp>, stamp: Stamp) -> bool {
        self.below.is_none_or(|below| stamp < below) && Some(stamp) > bound
    }
}
