//! The pages that a [sync](super::Sync) pulls, and what the pages of a quorum establish about each row.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
use crate::quorum::{NodeId, ReplicaSets};
use crate::register::{Accepted, Cell, Value};
use crate::stamp::Stamp;

/// One source's page of rows, including promises.
///
/// Each row was read at some moment after the source had adopted the pull's view. Neither a page nor a sequence of
/// pages needs to be a snapshot, because each row is evaluated independently.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Pulled<K, V> {
    /// The rows, in key order.
    pub rows: Vec<(K, Cell<V>)>,
    /// The exclusive end of the scanned keys, or `None` if the scan reached the end of the range.
    pub bound: Option<K>,
    /// The source's [purge watermark](crate::tombstone). The source has purged no tombstone above this stamp.
    pub watermark: Stamp,
}

/// The page of each source that has replied.
pub(super) type Pages<K, V> = BTreeMap<NodeId, Pulled<K, V>>;

/// The state of one row according to the pages.
pub(super) enum RowState<V> {
    /// The sources agree on this value, and none has a promise above it, so it can be copied.
    Settled(Option<Accepted<V>>),
    /// The row must be *settled*: its newest value must be accepted again, under a ballot above this stamp.
    Unsettled(Stamp),
}

/// Builds the reply to a pull from at most `limit` rows, skipping those that have neither a value nor a promise.
pub fn pulled_rows<K: Clone, V: Value>(
    cells: impl IntoIterator<Item = (K, Cell<V>)>,
    watermark: Stamp,
    limit: usize,
) -> Pulled<K, V> {
    let mut rows: Vec<(K, Cell<V>)> = cells.into_iter().filter(|(_, cell)| *cell != Cell::default()).collect();
    let bound = rows.get(limit).map(|(key, _)| key.clone());
    rows.truncate(limit);
    Pulled { rows, bound, watermark }
}

/// The key below which all pages are complete; `None` if they all reach the end of the partition.
pub(super) fn common_bound<K: Ord + Clone, V>(pages: &Pages<K, V>) -> Option<K> {
    pages.values().filter_map(|page| page.bound.clone()).min()
}

/// The keys below the bound that are in any page.
pub(super) fn keys<K: Ord + Clone, V>(pages: &Pages<K, V>, bound: Option<&K>) -> Vec<K> {
    let page_keys = pages.values().flat_map(|page| page.rows.iter().map(|(key, _)| key));
    let mut keys: Vec<K> = page_keys.filter(|key| bound.is_none_or(|bound| *key < bound)).cloned().collect();
    keys.sort();
    keys.dedup();
    keys
}

/// The newest value of a row, if it is a [gate](crate::gate) or the fence of a [shard](crate::shard).
pub(super) fn newest_gate<K: Ord, V: Value>(pages: &Pages<K, V>, key: &K) -> Option<Accepted<V>> {
    let values = pages.values().filter_map(|page| cell(page, key).accepted);
    values.max_by_key(|accepted| accepted.ballot).filter(keeps_stamp)
}

/// Evaluates a row on the pages, which must come from a majority of each set.
pub(super) fn row_state<K: Ord, V: Value, R: Rules>(sets: &ReplicaSets, pages: &Pages<K, V>, key: &K) -> RowState<V> {
    let cells: BTreeMap<NodeId, Cell<V>> = pages.iter().map(|(node, page)| (*node, cell(page, key))).collect();
    let newest = cells.values().filter_map(|cell| cell.accepted.clone()).max_by_key(|accepted| accepted.ballot);
    let in_set = |set: &[NodeId]| cells.iter().filter(|(node, _)| set.contains(node)).map(|(_, cell)| cell).collect();
    if newest.as_ref().is_some_and(keeps_stamp) && !R::has_flaw(Flaw::GateSettled) {
        return RowState::Settled(newest);
    }
    let is_settled = sets.iter().all(|set| agree::<V, R>(&in_set(set.nodes())));
    if is_settled || R::has_flaw(Flaw::SyncJoins) {
        return RowState::Settled(newest);
    }
    let above = cells.values().map(|cell| cell.promised.max(cell.ballot())).max();
    RowState::Unsettled(above.unwrap_or(Stamp::ZERO))
}

fn keeps_stamp<V: Value>(accepted: &Accepted<V>) -> bool {
    accepted.content.live().is_some_and(Value::keeps_stamp)
}

fn cell<K: Ord, V: Value>(page: &Pulled<K, V>, key: &K) -> Cell<V> {
    let found = page.rows.iter().find(|(row_key, _)| row_key == key);
    found.map_or_else(Cell::default, |(_, cell)| cell.clone())
}

/// Whether all cells hold the same value, with no promise above it.
fn agree<V: Value, R: Rules>(cells: &Vec<&Cell<V>>) -> bool {
    let value_id = |cell: &Cell<V>| cell.accepted.as_ref().map(|accepted| (accepted.ballot, accepted.op));
    let is_outbid = |cell: &&Cell<V>| cell.has_open_promise() && !R::has_flaw(Flaw::SyncIgnoresPromises);
    let are_equal = cells.windows(2).all(|pair| value_id(pair[0]) == value_id(pair[1]));
    are_equal && !cells.iter().any(is_outbid)
}
