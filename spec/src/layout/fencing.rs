//! *Epoch fencing*: a replica rejects a request whose [view](View) of the layouts is older than its own.
//!
//! The input to that check is the node's own view of the partition, and the layouts in which it holds that partition.
//! This state is separate from the layouts themselves, so that trace replay can repeat the check from a few numbers.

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
    #[serde(rename = "part")]
    pub(super) tenure: Option<Tenure>,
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
    pub fn tenure(self) -> Option<Tenure> {
        self.tenure
    }

    /// Whether the sender and this node know different layouts under the same version, which only a forced layout can
    /// cause. `local_newest` and `sender_newest` identify the newest layout of this node and of the sender, and
    /// `requested` is the request's view.
    pub fn is_contradicted(self, local_newest: LayoutMark, requested: View, sender_newest: LayoutMark) -> bool {
        requested.hi == self.view.hi && sender_newest != local_newest
    }

    /// Epoch fencing: decides whether the node can serve a request for the partition that carries the view `requested`.
    pub fn admit<R: Rules>(self, partition: Partition, requested: View) -> Result<Admitted, Refusal> {
        let mut local_view = self.view;
        if R::has_flaw(Flaw::ServesOlderLo) {
            local_view.lo = requested.lo;
        }
        let ignores_view = R::has_flaw(Flaw::NoViewOnRequests);
        let is_ahead =
            (local_view.hi > requested.hi && !R::has_flaw(Flaw::ServesOlderHi)) || local_view.lo > requested.lo;
        if is_ahead && !ignores_view {
            return Err(Refusal::Stale(local_view));
        }
        let view =
            if ignores_view || R::has_flaw(Flaw::ViewNotAdopted) { local_view } else { local_view.join(requested) };
        // Layouts are learned in order and never discarded, so a node that knows the newest one knows all earlier ones.
        let is_known = view.hi <= local_view.hi && local_view.hi > LayoutVersion::default();
        if !is_known {
            return Err(Refusal::NeedLayout(view.hi));
        }
        match self.tenure.filter(|tenure| tenure.last >= view.lo) {
            Some(tenure) => Ok(Admitted::new(partition, view, tenure.entered, view != local_view)),
            None => Err(Refusal::NotOwner(view)),
        }
    }
}
