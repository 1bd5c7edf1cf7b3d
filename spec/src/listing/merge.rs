//! Merging the replies of a quorum into one page of a [listing](super). A row on which no quorum agrees is a *suspect*.

use alloc::vec::{IntoIter, Vec};
use core::cmp::Ordering;
use core::iter::Peekable;

use super::unreadable::is_stand_in;
use super::{Page, Scanned};
use crate::flaw::{Flaw, Rules};
use crate::quorum::{NodeId, ReplicaSets, Verdict, Vote};
use crate::register::{Accepted, Value};

/// One replica's rows that have not been merged yet, in key order.
type RemainingRows<K, V> = Peekable<IntoIter<(K, Accepted<V>)>>;

/// Merges the replies of a quorum into one page.
pub(super) fn merge<K: Ord + Clone, V: Value, R: Rules>(
    sets: &ReplicaSets,
    replies: Vec<(NodeId, Scanned<K, V>)>,
) -> Page<K, V> {
    let bound = common_bound::<K, V, R>(&replies);
    let truncated = |(node, scanned)| (node, rows_below::<K, V, R>(scanned, bound.as_ref()));
    let mut replies: Vec<(NodeId, RemainingRows<K, V>)> = replies.into_iter().map(truncated).collect();
    let mut rows = Vec::new();
    let mut suspects = Vec::new();
    let mut holders = Vec::with_capacity(replies.len());
    while let Some((key, newest)) = next_row(&mut replies, &mut holders) {
        if is_suspect::<V, R>(sets, &holders, &newest) {
            suspects.push(key.clone());
        }
        rows.push((key, newest));
    }
    Page { rows: rows.into_iter().collect(), suspects, bound }
}

/// Consumes the lowest remaining key of all replies, and returns its newest value. Sets `holders` to the replicas that
/// have that value.
fn next_row<K: Ord, V: Value>(
    replies: &mut [(NodeId, RemainingRows<K, V>)],
    holders: &mut Vec<NodeId>,
) -> Option<(K, Accepted<V>)> {
    let keys = replies.iter_mut().map(|(_, remaining)| remaining.peek().map(|(key, _)| key));
    let (_, first) = keys.zip(0..).filter_map(|(key, index)| Some((key?, index))).min()?;
    let (node, remaining) = replies.get_mut::<usize>(first)?;
    let (key, mut newest) = remaining.next()?;
    holders.clear();
    holders.push(*node);
    for (node, remaining) in replies.iter_mut().skip(first + 1) {
        let Some((_, accepted)) = remaining.next_if(|(next, _)| *next == key) else {
            continue;
        };
        match accepted.ballot.cmp(&newest.ballot) {
            Ordering::Less => continue,
            Ordering::Equal => {}
            Ordering::Greater => holders.clear(),
        }
        holders.push(*node);
        newest = accepted;
    }
    Some((key, newest))
}

/// The smallest bound of all replies. Beyond it, at least one replica has not scanned, so the other replies are not a
/// quorum.
fn common_bound<K: Ord + Clone, V, R: Rules>(replies: &[(NodeId, Scanned<K, V>)]) -> Option<K> {
    let bounds = replies.iter().filter_map(|(_, scanned)| scanned.bound.clone());
    if R::has_flaw(Flaw::MergeBeyondBound) {
        let reaches_end = replies.iter().any(|(_, scanned)| scanned.bound.is_none());
        return bounds.max().filter(|_| !reaches_end);
    }
    bounds.min()
}

fn rows_below<K: Ord, V: Value, R: Rules>(scanned: Scanned<K, V>, bound: Option<&K>) -> RemainingRows<K, V> {
    let mut rows = scanned.rows;
    if let Some(bound) = bound {
        rows.truncate(rows.partition_point(|(key, _)| key < bound));
    }
    if R::has_flaw(Flaw::FilterBeforeMerge) {
        rows.retain(|(_, accepted)| accepted.content.live().is_some());
    }
    rows.into_iter().peekable()
}

/// Whether no quorum holds the newest value, so that the row needs a repair.
fn is_suspect<V: Value, R: Rules>(sets: &ReplicaSets, holders: &[NodeId], newest: &Accepted<V>) -> bool {
    let is_live = newest.content.live().is_some();
    if R::has_flaw(Flaw::ListingWithoutRepair) || (!is_live && R::has_flaw(Flaw::RepairLiveRowsOnly)) {
        return false;
    }
    let vote = |node| if holders.contains(&node) { Vote::Yes } else { Vote::No };
    sets.verdict(vote) != Verdict::Reached || is_stand_in(newest)
}
