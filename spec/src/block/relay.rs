//! Storing a block that is fetched from another replica, so that the coordinator sends it only once.
//!
//! Only data is relayed, never a vote. The replica fetches the block, verifies its hash, and then handles the request
//! as if the coordinator's request with the data had just arrived: it checks the view, runs
//! [`Storing`](super::Storing), and replies to the coordinator directly.

use crate::flaw::{Flaw, Rules};

/// A replica's action for a request to store a block from another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RelayStep {
    /// Fetch the data from the source, and verify its hash. This can take any length of time.
    Fetch,
    /// Check the request's view, and reject the request if the replica has a newer one.
    CheckView,
}

/// The steps that precede [`Storing`](super::Storing), in order.
///
/// The view is checked last. During the fetch, a new owner may pull this replica's references; a reference that was
/// stored afterwards under the older view would count towards a majority although no new owner receives it.
pub fn relay_steps<R: Rules>() -> [RelayStep; 2] {
    if R::has_flaw(Flaw::ViewCheckedBeforeFetch) {
        [RelayStep::CheckView, RelayStep::Fetch]
    } else {
        [RelayStep::Fetch, RelayStep::CheckView]
    }
}
