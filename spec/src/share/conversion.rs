//! When an owner may replace its copy of a block with its share, and its share with a copy.
//!
//! An owner evaluates these rules and applies their results under the block's lock, which also guards new references.
//! A written share is durable before the owner replies. `V` identifies a reference.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::pieces::{Pieces, Share};
use crate::flaw::{Flaw, Rules};
use crate::layout::{Layout, View};
use crate::quorum::{NodeId, majority};

/// A block with more references stays whole, because each request of a conversion lists them all.
pub const REFERENCES_MAX: usize = 64;

/// The state of a block on one owner.
#[derive(Clone, Copy, Debug)]
pub struct LocalBlock<'a, V> {
    /// The owner's current view of the block's partition.
    pub view: View,
    /// The owner's share in the newest layout of the request's view.
    pub share: Share,
    /// The references that the owner stores.
    pub references: &'a [V],
    /// The pieces whose files exist.
    pub stored: Pieces,
}

/// Whether a conversion may start. `are_all_coded` is whether every reference that it lists is in a coded bucket.
pub fn is_convertible<R: Rules>(layout: &Layout, are_all_coded: bool) -> bool {
    layout.witness().is_some() || layout.code().is_some() && (are_all_coded || R::has_flaw(Flaw::TrimIgnoresBucket))
}

/// In a transition, a majority of the older layout may depend on this copy.
fn is_stable<R: Rules>(view: View) -> bool {
    view.lo == view.hi || R::has_flaw(Flaw::TrimInTransition)
}

/// Whether an owner may persist its share, and confirm it for the `listed` references. `verified` are the pieces whose
/// hashes it has just checked.
pub fn may_cut<R: Rules, V: PartialEq>(local: &LocalBlock<'_, V>, view: View, listed: &[V], verified: Pieces) -> bool {
    // Without a reference, the garbage collector could delete the share although that version is alive.
    let has_references = listed.iter().all(|reference| local.references.contains(reference));
    let usable = if R::has_flaw(Flaw::CutUnverified) { local.stored } else { verified };
    local.view == view
        && is_stable::<R>(view)
        && !listed.is_empty()
        && (has_references || R::has_flaw(Flaw::CutWithoutReference))
        && usable.covers(local.share)
}

/// The replies to the requests to cut one block, under one view. `H` represents the hashes of all its fragments.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Confirmations<H> {
    owners: Vec<NodeId>,
    hashes: BTreeMap<NodeId, H>,
}

impl<H: PartialEq> Confirmations<H> {
    /// Starts to collect the replies of all owners of the block's partition.
    pub fn new(owners: Vec<NodeId>) -> Self {
        let hashes = BTreeMap::new();
        Confirmations { owners, hashes }
    }

    /// Records that an owner has persisted its share.
    pub fn on_cut(&mut self, owner: NodeId, hashes: H) {
        assert!(self.owners.contains(&owner), "only owners are requested to cut");
        self.hashes.insert(owner, hashes);
    }

    /// Whether the owners have computed the same fragments. If not, an encoder or its memory is faulty.
    pub fn agree(&self) -> bool {
        let first = self.hashes.values().next();
        self.hashes.values().all(|hashes| Some(hashes) == first)
    }

    /// Whether the owners may be requested to trim the block.
    pub fn may_trim<R: Rules>(&self) -> bool {
        let needed = if R::has_flaw(Flaw::TrimOnMajority) { majority(self.owners.len()) } else { self.owners.len() };
        self.hashes.len() >= needed && (self.agree() || R::has_flaw(Flaw::TrimIgnoresHashes))
    }
}

/// The pieces that an owner deletes, after all owners have cut the block for the `listed` references under `view`.
/// Returns `None` if it must reject the request.
pub fn trimmed<R: Rules, V: PartialEq>(local: &LocalBlock<'_, V>, view: View, listed: &[V]) -> Option<Pieces> {
    let is_current = local.view == view && is_stable::<R>(view);
    // Another reference may have been acknowledged because of this copy.
    let is_all_listed = local.references.iter().all(|reference| listed.contains(reference));
    let may_trim = (is_current || R::has_flaw(Flaw::TrimIgnoresView))
        && (is_all_listed || R::has_flaw(Flaw::TrimIgnoresNewReference))
        && (local.stored.contains(local.share) || R::has_flaw(Flaw::TrimWithoutShare));
    may_trim.then(|| local.stored - local.share.into())
}

/// The fragments that a node may delete without consulting others, because it can compute them from its copy.
pub fn redundant<R: Rules>(stored: Pieces, verified: Pieces) -> Pieces {
    let usable = if R::has_flaw(Flaw::UnverifiedCopyReplacesShare) { stored } else { verified };
    if usable.has_copy() { stored - Pieces::COPY } else { Pieces::NONE }
}

/// The pieces that the garbage collector deletes when a block is [removable](crate::block::removable).
pub fn collected<R: Rules>(stored: Pieces) -> Pieces {
    if R::has_flaw(Flaw::DeleteKeepsFragments) { stored & Pieces::COPY } else { stored }
}
