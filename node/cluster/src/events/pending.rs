//! An in-memory index of this node's undelivered changes, by row. It serves queries about whether an older change of a
//! row is pending here ([`trellis_spec::events`]).

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde::{Deserialize, Serialize};
use trellis_env::seeded::NodeRules;
use trellis_s3api::settings::events::Event;
use trellis_spec::events::{OrderQuery, OrderReply, PendingChange, serve_query};
use trellis_spec::stamp::Stamp;

/// A hash of a row's name. After a collision, the events of two rows occasionally wait for each other, which is
/// harmless.
type RowHash = u64;

/// A query about whether a node has an older change that must be delivered before this event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventQuery {
    webhook: String,
    bucket: String,
    key: String,
    order_query: OrderQuery,
}

impl EventQuery {
    pub(super) fn of(webhook: &str, event: &Event, order_query: OrderQuery) -> Self {
        EventQuery { webhook: webhook.to_owned(), bucket: event.bucket.clone(), key: event.key.clone(), order_query }
    }
}

/// The row of an event, and its position among the changes of that row.
#[derive(Clone, Copy)]
pub(super) struct ChangePosition {
    row: RowHash,
    stamp: Stamp,
}

impl ChangePosition {
    pub(super) fn of(event: &Event) -> Self {
        ChangePosition { row: row_hash(&event.bucket, &event.key), stamp: commit_stamp(event) }
    }
}

/// The changes whose outcome is unknown, and the events that are queued for webhooks.
#[derive(Default)]
pub(super) struct PendingIndex {
    unresolved: BTreeSet<(RowHash, u64)>,
    queued: BTreeSet<(RowHash, String, Stamp, u64)>,
}

impl PendingIndex {
    /// Adds a change that is about to be made.
    pub(super) fn add_unresolved(&mut self, event: &Event, number: u64) {
        self.unresolved.insert((row_hash(&event.bucket, &event.key), number));
    }

    /// Removes a change whose outcome is now known.
    pub(super) fn remove_unresolved(&mut self, event: &Event, number: u64) {
        self.unresolved.remove(&(row_hash(&event.bucket, &event.key), number));
    }

    /// Adds an event that is queued for a webhook.
    pub(super) fn add_queued(&mut self, webhook: &str, position: ChangePosition, number: u64) {
        self.queued.insert((position.row, webhook.to_owned(), position.stamp, number));
    }

    /// Removes an event that was delivered or dropped.
    pub(super) fn remove_queued(&mut self, webhook: &str, position: ChangePosition, number: u64) {
        self.queued.remove(&(position.row, webhook.to_owned(), position.stamp, number));
    }

    /// The number of changes whose outcome is unknown, and of queued events.
    pub(super) fn count(&self) -> u64 {
        (self.unresolved.len() + self.queued.len()) as u64
    }

    /// Serves a query. `last_number` is the highest number assigned so far. Events with numbers in `in_batch` are
    /// ignored, because they are in the caller's batch, which is delivered in order.
    pub(super) fn serve_query(&self, query: &EventQuery, last_number: u64, in_batch: &BTreeSet<u64>) -> OrderReply {
        let row = row_hash(&query.bucket, &query.key);
        let unresolved = self.unresolved.range((row, 0)..=(row, u64::MAX)).next();
        let unresolved = unresolved.map(|(_, number)| PendingChange::Unsettled(*number));
        let position = |stamp| (row, query.webhook.clone(), stamp, 0);
        let mut older = self.queued.range(position(Stamp::ZERO)..position(query.order_query.made));
        let queued = older.find(|(.., number)| !in_batch.contains(number));
        let queued = queued.map(|(_, _, stamp, _)| PendingChange::Made(*stamp));
        serve_query::<NodeRules>(query.order_query, last_number, unresolved.into_iter().chain(queued))
    }
}

fn row_hash(bucket: &str, key: &str) -> RowHash {
    let mut hasher = DefaultHasher::new();
    (bucket, key).hash(&mut hasher);
    hasher.finish()
}

/// Encodes the stamp of a change as an event's `sequencer`, which orders the changes of a row.
pub(super) fn sequencer(stamp: Stamp) -> String {
    format!("{:016X}{:016X}", stamp.time, stamp.by.0)
}

/// Decodes the stamp from an event's `sequencer`. Returns zero if it is empty or malformed.
pub(super) fn commit_stamp(event: &Event) -> Stamp {
    let part = |from: usize| {
        let digits = event.sequencer.get(from..from + 16);
        digits.and_then(|digits| u64::from_str_radix(digits, 16).ok())
    };
    match (part(0), part(16)) {
        (Some(time), Some(by)) => Stamp::new(time, by),
        _ => Stamp::ZERO,
    }
}
