//! Deciding which rows can be copied when a range of keys moves from a source [shard](super) to a destination.
//!
//! A row is *settled* if a quorum of the source holds the same value, and has promised nothing above it. Such a row is
//! copied with [`Cell::copy`]. Any other row has an operation in flight or incomplete, and is settled on the [joint
//! quorum](super::joint_quorum) of both shards, which also voids the promises of the source's earlier coordinators in
//! the destination.
//!
//! The *mover* is the node that copies the range. A replica that has stored the mover's [fence](crate::shard::Fence)
//! rejects older maps.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::flaw::{Flaw, Rules};
use crate::layout::{LayoutVersion, Pulled};
use crate::quorum::{NodeId, ReplicaSets, Verdict, Vote};
use crate::register::{Accepted, Cell, OpId, Value};
use crate::stamp::Stamp;

/// The rows of one page of the source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TransferPage<K, V> {
    /// The settled rows, including tombstones.
    pub copies: Vec<(K, Accepted<V>)>,
    /// The other rows, each with the highest stamp that was seen.
    pub unsettled: Vec<(K, Stamp)>,
    /// The start of the next page; `None` at the end of the range.
    pub bound: Option<K>,
}

/// Merges the pages that replicas of the source returned under one view, after they had adopted the mover's fence.
/// Returns `None` unless they are a quorum.
pub fn transfer_page<K: Ord + Clone, V: Value, R: Rules>(
    source: &ReplicaSets,
    pages: &BTreeMap<NodeId, Pulled<K, V>>,
) -> Option<TransferPage<K, V>> {
    let quorum_reduction = usize::from(R::has_flaw(Flaw::TransferBelowQuorum));
    if !is_quorum(source, quorum_reduction, |node| pages.contains_key(&node)) {
        return None;
    }
    let bounds = pages.values().map(|page| page.bound.clone());
    let bound = if R::has_flaw(Flaw::TransferBeyondBound) {
        bounds.max_by_key(|bound| (bound.is_none(), bound.clone())).flatten()
    } else {
        bounds.flatten().min()
    };
    let keys = pages.values().flat_map(|page| &page.rows).map(|(key, _)| key);
    let keys: BTreeSet<&K> = keys.filter(|key| bound.as_ref().is_none_or(|bound| *key < bound)).collect();
    let mut copies = Vec::new();
    let mut unsettled = Vec::new();
    let absent = Cell::default();
    for key in keys {
        let mut cells: Vec<(NodeId, &Cell<V>)> = Vec::with_capacity(pages.len());
        for (node, page) in pages {
            let found = page.rows.binary_search_by(|(row, _)| row.cmp(key));
            cells.push((*node, found.map_or(&absent, |index| &page.rows[index].1)));
        }
        let is_settled = |candidate: &&Cell<V>| {
            let agrees = |cell: &Cell<V>| {
                value_id(cell) == value_id(candidate)
                    && (!cell.has_open_promise() || R::has_flaw(Flaw::MoveIgnoresPromises))
            };
            is_quorum(source, quorum_reduction, |node| cells.iter().any(|(from, cell)| *from == node && agrees(cell)))
        };
        match cells.iter().map(|(_, cell)| *cell).find(is_settled) {
            Some(cell) => {
                let is_copied = |accepted: &Accepted<V>| {
                    accepted.content.live().is_some() || !R::has_flaw(Flaw::TombstoneNotCopied)
                };
                copies.extend(cell.accepted.clone().filter(is_copied).map(|accepted| (key.clone(), accepted)));
            }
            None if R::has_flaw(Flaw::UnsettledRowSkipped) => {}
            None => {
                let above = cells.iter().map(|(_, cell)| cell.promised.max(cell.ballot())).max();
                unsettled.push((key.clone(), above.unwrap_or_default()));
            }
        }
    }
    Some(TransferPage { copies, unsettled, bound })
}

/// Whether enough replicas of the destination have reported, under one view, that they store a copied value or a newer
/// one. Otherwise, the mover must settle the row.
pub fn is_copied<R: Rules>(destination: &ReplicaSets, stores: impl Fn(NodeId) -> bool) -> bool {
    is_quorum(destination, usize::from(R::has_flaw(Flaw::CopyBelowQuorum)), stores)
}

/// Whether a replica of the destination may store a mover's copies. It entered the partition at the layout `entered`,
/// and is synced for the layout `synced`.
///
/// A copy ignores the [purge watermark](crate::tombstone), so only the fence keeps a superseded mover from restoring a
/// value whose tombstone was purged after the move. A replica that is new to the partition normally has that fence
/// before it serves requests, but not if it started to serve under an earlier release.
pub fn accepts_copies<R: Rules>(entered: LayoutVersion, synced: LayoutVersion) -> bool {
    synced >= entered || R::has_flaw(Flaw::CopyBeforeSync)
}

fn is_quorum(sets: &ReplicaSets, quorum_reduction: usize, counts: impl Fn(NodeId) -> bool) -> bool {
    let vote = |node| if counts(node) { Vote::Yes } else { Vote::No };
    sets.verdict_short_of(quorum_reduction, vote) == Verdict::Reached
}

fn value_id<V>(cell: &Cell<V>) -> Option<(Stamp, OpId)> {
    cell.accepted.as_ref().map(|accepted| (accepted.ballot, accepted.op))
}
