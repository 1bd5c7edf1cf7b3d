//! Adding a reference to a converted block, and reading one.

use alloc::vec::Vec;

use crate::block::{StoreReply, Stored};
use crate::flaw::{Flaw, Rules};
use crate::layout::View;
use crate::quorum::NodeId;
use crate::row::Block;

/// The second way to acknowledge a new reference, beside [`Placing`](crate::block::Placing): all owners have stored it,
/// and each has a verified share or copy. All replies must be to requests under the same view.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShareVotes {
    block: Block,
    awaited: Vec<NodeId>,
}

impl ShareVotes {
    /// Starts to count the votes of `owners`, the owners in the newest layout. Returns `None` if the reference needs
    /// copies.
    pub fn new<R: Rules>(block: Block, owners: Vec<NodeId>, view: View, is_bucket_coded: bool) -> Option<Self> {
        let suffice = (view.lo == view.hi || R::has_flaw(Flaw::SharesInTransition))
            && (is_bucket_coded || R::has_flaw(Flaw::SharesForCopiesBucket));
        suffice.then_some(ShareVotes { block, awaited: owners })
    }

    /// How the reply of an owner that has only its share counts in [`Placing`](crate::block::Placing).
    pub fn reply_of_share<R: Rules>() -> StoreReply {
        if R::has_flaw(Flaw::ShareVotesAsCopy) { StoreReply::Both } else { StoreReply::NeedData }
    }

    /// Records that an owner has stored the reference, and has a verified share or copy.
    pub fn on_covered(&mut self, owner: NodeId) {
        self.awaited.retain(|node| *node != owner);
    }

    /// The proof that a row may refer to the block, if all owners have voted.
    pub fn stored(&self) -> Option<Stored> {
        self.awaited.is_empty().then(|| Stored::new(self.block))
    }
}

/// How many rounds of requests a read makes before it fails. In each round, it requests from every owner its copy and
/// its share, which an owner with a copy computes. It keeps the fragments of earlier rounds.
///
/// One round does not suffice: an owner can reply before a repair gives it the block, and another one after the
/// conversion that follows. Once any owner has trimmed the block, all owners can supply their shares, so the second
/// round succeeds.
pub fn read_rounds<R: Rules>() -> usize {
    if R::has_flaw(Flaw::ReadRacesWithTrim) { 1 } else { 2 }
}
