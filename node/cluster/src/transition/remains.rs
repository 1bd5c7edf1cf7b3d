//! What the nodes that are left hold of a partition when others are lost: a look at rows, on which nothing rests.
//!
//! Where a majority is lost, no read ends. An operator who is to decide without it wants to see what there is all the same.

use std::collections::BTreeMap;
use std::time::Duration;

use trellis_link::Lane;
use trellis_spec::layout::Partition;
use trellis_spec::peer::{Answer, Call, scanned_rows};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Accepted;
use trellis_spec::row::{Row, RowKey};

use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Spread;

/// How long nodes may take for one page.
const WITHIN: Duration = Duration::from_secs(1);
/// Rows of one page.
const ROWS: u32 = 1000;

/// One page of rows.
#[derive(Debug, Default)]
pub struct Remains {
    /// The newest version that any node showed of each row, settled or not, tombstones included.
    pub rows: BTreeMap<RowKey, Accepted<Row>>,
    /// Where to go on, if the range does.
    pub next: Option<RowKey>,
}

impl Remains {
    fn add(&mut self, rows: Vec<(RowKey, Accepted<Row>)>, bound: Option<RowKey>) {
        for (key, held) in rows {
            let newest = self.rows.get(&key).map(|known| known.ballot);
            if newest.is_none_or(|newest| newest < held.ballot) {
                self.rows.insert(key, held);
            }
        }
        self.next = match (self.next.take(), bound) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        };
    }
}

/// The nodes that may hold rows of a partition under its active layouts.
pub fn holders(coordinator: &Coordinator, partition: Partition) -> Vec<NodeId> {
    coordinator.place_of(partition, Spread::Majorities).sets.members()
}

/// Reads one page of a key range from `nodes`, without a quorum. Returns `None` if none of them replies.
pub async fn scan_remains(
    coordinator: &Coordinator,
    partition: Partition,
    nodes: &[NodeId],
    from: &RowKey,
    to: &RowKey,
) -> Option<Remains> {
    let (mut remains, mut is_told) = (Remains::default(), false);
    if nodes.contains(&coordinator.me()) {
        // Its own rows can be looked at even if nobody is left who would welcome this life of the node.
        let own = coordinator.replica.look(partition, from, to, ROWS as usize).ok()?;
        remains.add(scanned_rows(own.cells), own.bound);
        is_told = true;
    }
    let others: Vec<NodeId> = nodes.iter().copied().filter(|node| *node != coordinator.me()).collect();
    let ask = |node| {
        let (from, to) = (from.clone(), to.clone());
        let (limit, gate) = (ROWS, None);
        (node, Call::Scan { from, to, limit, gate })
    };
    let scanned = |answer| {
        let Answer::Scanned(scanned) = answer else { return None };
        Some(scanned)
    };
    let place = coordinator.place_of(partition, Spread::Majorities);
    let (asked, all) = (others.iter().copied().map(ask), others.len());
    let told = coordinator
        .poll(&place, Lane::Bulk, asked, WITHIN, scanned, |told| told.len() == all)
        .await;
    is_told |= !told.is_empty();
    for scanned in told.into_values() {
        remains.add(scanned.rows, scanned.bound);
    }
    if let Some(next) = &remains.next {
        // Above it somebody may have more.
        remains.rows.split_off(next);
    }
    is_told.then_some(remains)
}
