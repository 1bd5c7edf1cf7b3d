//! Reads the rows that the surviving nodes hold of a partition, without a quorum. The results are only for display.
//!
//! No normal read finishes once a majority is lost, but an operator who considers forcing a layout needs to see the
//! remaining data.

use std::collections::BTreeMap;
use std::time::Duration;

use trellis_link::Lane;
use trellis_spec::layout::Partition;
use trellis_spec::peer::{Call, CallReply, scanned_rows};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Accepted;
use trellis_spec::row::{Row, RowKey};

use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Spread;

/// The timeout for one page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of rows in one page.
const PAGE_ROWS: u32 = 1000;

/// One page of the rows that survive on the queried nodes.
#[derive(Debug, Default)]
pub struct SurvivingRows {
    /// The newest value that any node returned for each row, settled or not, including tombstones.
    pub rows: BTreeMap<RowKey, Accepted<Row>>,
    /// The key at which the next page starts, if there is one.
    pub next: Option<RowKey>,
}

impl SurvivingRows {
    fn add(&mut self, rows: Vec<(RowKey, Accepted<Row>)>, bound: Option<RowKey>) {
        for (key, accepted) in rows {
            let newest = self.rows.get(&key).map(|existing| existing.ballot);
            if newest.is_none_or(|newest| newest < accepted.ballot) {
                self.rows.insert(key, accepted);
            }
        }
        self.next = match (self.next.take(), bound) {
            (Some(left), Some(right)) => Some(left.min(right)),
            (left, right) => left.or(right),
        };
    }
}

/// The nodes that may hold rows of a partition under its active layouts.
pub fn holders(coordinator: &Coordinator, partition: Partition) -> Vec<NodeId> {
    coordinator.place_of(partition, Spread::Majorities).sets.members()
}

/// Reads one page of a key range from `nodes`, without a quorum. Returns `None` if none of them replies.
pub async fn scan_surviving_rows(
    coordinator: &Coordinator,
    partition: Partition,
    nodes: &[NodeId],
    from: &RowKey,
    to: &RowKey,
) -> Option<SurvivingRows> {
    let mut surviving = SurvivingRows::default();
    let mut has_reply = false;
    if nodes.contains(&coordinator.me()) {
        // The local rows are read directly, because no peer may be left to accept this incarnation.
        let local_rows = coordinator.replica.rows().scan_local(partition, from, to, PAGE_ROWS as usize).ok()?;
        surviving.add(scanned_rows(local_rows.cells), local_rows.bound);
        has_reply = true;
    }
    let others: Vec<NodeId> = nodes.iter().copied().filter(|node| *node != coordinator.me()).collect();
    let request = |node| {
        let from = from.clone();
        let to = to.clone();
        let limit = PAGE_ROWS;
        let gate = None;
        (node, Call::Scan { from, to, limit, gate })
    };
    let scanned = |reply| {
        let CallReply::Scanned(scanned) = reply else {
            return None;
        };
        Some(scanned)
    };
    let place = coordinator.place_of(partition, Spread::Majorities);
    let requests = others.iter().copied().map(request);
    let node_count = others.len();
    let replies = coordinator
        .poll(&place, Lane::Bulk, requests, PAGE_TIMEOUT, scanned, |replies| replies.len() == node_count)
        .await;
    has_reply |= !replies.is_empty();
    for scanned in replies.into_values() {
        surviving.add(scanned.rows, scanned.bound);
    }
    if let Some(next) = &surviving.next {
        // From this key on, the pages of some nodes are incomplete.
        surviving.rows.split_off(next);
    }
    has_reply.then_some(surviving)
}
