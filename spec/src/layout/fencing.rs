//! The input to epoch fencing: a node's position in a partition, according to the layouts that it knows.
//!
//! It is separate from the layouts themselves, so that trace replay can repeat the check from a few numbers.

use serde::{Deserialize, Serialize};

use super::table::{LayoutMark, LayoutVersion, Partition};
use super::view::{Admitted, Refusal, View};
use crate::flaw::{Flaw, Rules};

/// A node's view of a partition, and its tenure there.
///
/// Traces record this state. A node must never serve requests on the basis of a state that was read from a trace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FencingState {
    pub(super) view: View,
    pub(super) part: Option<Tenure>,
}

/// The most recent sequence of consecutive layouts in which a node holds a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Tenure {
    /// The first of these layouts, at which the node entered the partition.
    pub entered: LayoutVersion,
    /// The last of these layouts.
    pub last: LayoutVersion,
}

impl FencingState {
    /// The node's view of the partition.
    pub fn view(self) -> View {
        self.view
    }

    /// The node's tenure, or `None` if it has never held the partition or was declared lost.
    pub fn part(self) -> Option<Tenure> {
        self.part
    }

    /// Whether the sender and this node know different layouts under the same version, which only a forced layout can
    /// cause. `mine` and `newest` identify the newest layout of this node and of the sender, and `requested` is the
    /// request's view.
    pub fn is_contradicted(self, mine: LayoutMark, requested: View, newest: LayoutMark) -> bool {
        requested.hi == self.view.hi && newest != mine
    }

    /// Epoch fencing: decides whether the node can serve a request for the partition that carries the view `requested`.
    pub fn admit<R: Rules>(self, partition: Partition, requested: View) -> Result<Admitted, Refusal> {
        let mut mine = self.view;
        if R::lacks(Flaw::ServesOlderLo) {
            mine.lo = requested.lo;
        }
        let ignores_view = R::lacks(Flaw::NoViewOnRequests);
        let ahead = (mine.hi > requested.hi && !R::lacks(Flaw::ServesOlderHi)) || mine.lo > requested.lo;
        if ahead && !ignores_view {
            return Err(Refusal::Stale(mine));
        }
        let view = if ignores_view || R::lacks(Flaw::ViewNotAdopted) {
            mine
        } else {
            mine.join(requested)
        };
        // Layouts are learned in order and never discarded, so a node that knows the newest one knows all earlier ones.
        let is_known = view.hi <= mine.hi && mine.hi > LayoutVersion::default();
        if !is_known {
            return Err(Refusal::NeedLayout(view.hi));
        }
        match self.part.filter(|part| part.last >= view.lo) {
            Some(part) => Ok(Admitted::new(partition, view, part.entered, view != mine)),
            None => Err(Refusal::NotOwner(view)),
        }
    }
}
