//! The additional rules for the [sync](crate::block::Pulling) of a partition that has, or has had, shares.

use super::pieces::{Pieces, Share};
use crate::flaw::{Flaw, Rules};
use crate::layout::{Knowledge, Layout, LayoutVersion, Partition};
use crate::quorum::NodeId;

/// Whether a node with these pieces reports that it has the block's data, so that a new owner must obtain the block.
pub fn is_source<R: Rules>(stored: Pieces) -> bool {
    stored.has_copy() || !stored.is_empty() && !R::has_flaw(Flaw::SyncIgnoresFragments)
}

/// Whether a new owner has the data that it [needs](Share::needed) for a reference. It checks this under the block's
/// lock, because a trim under the previous layout may be about to delete its copy.
pub fn is_synced_with<R: Rules>(stored: Pieces, needed: Share) -> bool {
    stored.covers(needed) || !stored.is_empty() && R::has_flaw(Flaw::SyncAcceptsAnyFragment)
}

/// Whether the owners of a block partition are synced for the newest layout, which has shares, without copying data.
///
/// That holds if all active layouts have the same owners, and each owner can derive its new share from its earlier one.
/// A quorum that can decode a block under the oldest layout can then decode it under the newest. An owner that has missed
/// a block repairs it afterwards, as it would without a layout change. A full owner therefore does not delay the
/// conversion that frees its space.
pub fn may_skip_sync<R: Rules>(knowledge: &Knowledge, partition: Partition) -> bool {
    let view = knowledge.view(partition);
    let keeps_share = |earlier: Option<Share>, later: Share| match earlier {
        Some(earlier) => Pieces::from(earlier).covers(later) || R::has_flaw(Flaw::SyncSkippedForNewShares),
        None => R::has_flaw(Flaw::SyncSkippedForNewOwners),
    };
    let keeps_data = |(earlier, later): (&Layout, &Layout)| {
        let mut shares = later.shares(partition);
        // The owners of a forced layout may have been restored from backups, and must merge their data.
        later.forced.is_none()
            && later.replication_factor == earlier.replication_factor
            && shares.all(|(owner, share)| keeps_share(earlier.share(owner, partition), share))
    };
    let mut changes = knowledge.since(view.lo).zip(knowledge.since(view.lo.next()));
    let has_shares = knowledge.newest().is_some_and(|newest| newest.has_shares_in(partition));
    view.lo < view.hi && has_shares && changes.all(keeps_data)
}

/// Whether a sync may finish without a block of which some fragments remain. `found` are the pieces that a read has
/// received, and `have_all_replied` is whether every owner that has not been declared lost has replied to it.
pub fn is_lost<R: Rules>(found: Pieces, have_all_replied: bool) -> bool {
    !found.decodes() && (have_all_replied || R::has_flaw(Flaw::FragmentsNotAwaited))
}

/// Whether the pieces that a read has `found` are the remains of a failed upload, so that a sync waits for further
/// owners only if a row uses the block. `have_sources_replied` is whether the read has reached the quorum from which the
/// sync has pulled. That quorum can decode every acknowledged block, unless a disk has lost data.
pub fn is_remnant<R: Rules>(found: Pieces, have_sources_replied: bool) -> bool {
    !found.is_empty() && is_lost::<R>(found, have_sources_replied)
}

/// The nodes that have replied to a search for a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repliers {
    /// Every owner that has not been declared lost.
    All,
    /// The quorum from which the sync has pulled, but not every owner.
    Sources,
    /// Not even that quorum.
    Fewer,
}

/// Whether a transition must wait for a block that its search has not obtained, and whose version is not known to be dead.
///
/// `is_reported` is whether a source has reported the block's data, and `found` are the pieces that the search has
/// received, if the block may be coded. `is_live` is whether a row uses the block; it is irrelevant if all have replied.
pub fn must_wait_for_block<R: Rules>(
    is_reported: bool,
    found: Option<Pieces>,
    repliers: Repliers,
    is_live: bool,
) -> bool {
    let have_all_replied = repliers == Repliers::All;
    // A repair can spread the fragments of a failed upload, which must not make a transition wait for a minority.
    let is_beyond_repair = found.is_some_and(|found| {
        is_lost::<R>(found, have_all_replied) || is_remnant::<R>(found, repliers != Repliers::Fewer)
    });
    let is_promised = is_reported && !is_beyond_repair && !R::has_flaw(Flaw::ReportedBlockNotAwaited);
    // Data that no node of a majority has was never acknowledged, unless a disk has lost it. In that case a row uses the
    // block, and a silent node may still have it.
    is_promised || is_live && !have_all_replied
}

/// Whether a node that has left a partition may drop the reference of a version that is not known to be dead. `stored`
/// are its own pieces of the block, and `found` those that owners with the same reference have just verified. A sync
/// finishes without a [lost](is_lost) block, and a disk can fail after it. Even a single fragment can still restore the
/// block together with the disk of a failed node.
pub fn may_release<R: Rules>(stored: Pieces, found: Pieces) -> bool {
    let flaw = match stored.fragments().next() {
        Some(_) => Flaw::LastFragmentsReleased,
        None => Flaw::BlocksDroppedOnAnnouncement,
    };
    stored.is_empty() || found.decodes() || R::has_flaw(flaw)
}

/// Whether `me`, which is synced for the layout `synced`, may skip the references whose digests match those of its
/// sources. A digest shows only that the node had its share or a copy at some time, so its share must be unchanged.
pub fn may_compare_digests<R: Rules>(
    knowledge: &Knowledge,
    me: NodeId,
    partition: Partition,
    synced: LayoutVersion,
) -> bool {
    let newest = knowledge.newest().and_then(|layout| layout.share(me, partition));
    knowledge.since(synced).all(|layout| !layout.has_shares())
        || knowledge.since(synced).all(|layout| layout.share(me, partition) == newest)
        || R::has_flaw(Flaw::DigestsHideChangedShare)
}
