//! Quorum operations on K2V items.
//!
//! `docs/design/k2v.md` describes the protocol. See `docs/concepts/glossary.md` for the terms.

mod copies;
mod dots;
mod driver;
mod index;
pub(super) mod listeners;
mod range;
mod traced;
mod write;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::causal::{Command, Operation, Outcome, Rejection, Response, Siblings, Token, Value};
use trellis_spec::gate::Gate;
use trellis_spec::quorum::ReplicaSets;
use trellis_spec::register::Audience;
use trellis_spec::row::{Blob, RowKey};
use trellis_spec::trace::items::ItemRecord;

use super::routing::place::Place;
use super::rows::operations::ClusterError;
use super::{AttemptResult, Coordinator};
use crate::common::item_keys::placement_of;
use crate::permit::{Permit, Removal};
use crate::replica::items::message::{ItemCall, ItemReply};
pub(super) use dots::Dots;
use driver::Exchange;
pub use range::{ChangeCursor, ChangedItems, ChangesEnd, ItemPage};
use traced::RunOf;
pub use write::PendingWrite;

/// Why an operation on items failed.
#[derive(Debug, thiserror::Error)]
pub enum ItemError {
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The item cannot hold another value. Unless every replica rejected the write, it can still appear.
    #[error("the item has too many concurrent values")]
    ItemFull { is_rejected_by_all: bool },
    /// A value of the item is lost. A write with this token replaces the item's values.
    #[error("a value of an item is corrupt on every replica")]
    Unreadable(RowKey, Token),
    /// A deletion since the marker of a range poll may have been purged.
    #[error("the marker has expired")]
    MarkerExpired,
}

/// The operations of one request on items. It records whether they encountered a closed gate.
pub struct ItemClient<'a> {
    coordinator: &'a Coordinator,
    has_seen_closed_gate: AtomicBool,
}

impl<'a> ItemClient<'a> {
    pub fn new(coordinator: &'a Coordinator) -> Self {
        ItemClient { coordinator, has_seen_closed_gate: AtomicBool::new(false) }
    }

    /// The state of the bucket's gate. It is closed if any replica has reported so, in which case the bucket may have
    /// been deleted.
    pub fn gate(&self) -> Gate {
        if self.has_seen_closed_gate.load(Ordering::Relaxed) { Gate::Closed } else { Gate::Open }
    }

    /// Reads an item.
    pub async fn read(&self, key: &RowKey) -> Result<Siblings<Blob>, ItemError> {
        let place = self.place(key);
        let me = self.coordinator.me();
        // A local replica supplies the content of the values. Without one, all replicas send it, because a single
        // remote one could be slow and cost the read a second round.
        let is_replica = place.sets.members().contains(&me);
        let command = Command::Read(if is_replica { Audience::One(me) } else { Audience::All });
        siblings_in(self.run(key, place, command, None).await?)
    }

    /// Waits until the item has a write that the token does not cover, or returns `None` at the timeout.
    pub async fn poll(
        &self,
        key: &RowKey,
        token: Token,
        timeout: Duration,
    ) -> Result<Option<Siblings<Blob>>, ItemError> {
        match self.run(key, self.place(key), Command::Poll(token), Some(timeout)).await? {
            Outcome::Found(siblings) => Ok(Some(siblings)),
            Outcome::Unchanged | Outcome::Written | Outcome::Purged => Ok(None),
            Outcome::Rejected(_) | Outcome::Unreadable(_) | Outcome::Unknown | Outcome::Unavailable => {
                Err(ClusterError::NoQuorum.into())
            }
        }
    }

    /// Purges an item if it has only tombstones from before this time, and returns whether it did.
    pub(crate) async fn purge(&self, permit: &Permit, key: &RowKey, before_ms: u64) -> Result<bool, ItemError> {
        permit.assert_for(Removal::Rows);
        let outcome = self.run(key, self.place(key), Command::Purge(before_ms), None).await?;
        Ok(outcome == Outcome::Purged)
    }

    /// Reads an item of which a range operation has seen these values.
    async fn resolve(&self, key: &RowKey, values: Vec<Value<Blob>>) -> Result<Siblings<Blob>, ItemError> {
        siblings_in(self.run(key, self.place(key), Command::Resolve(values), None).await?)
    }

    /// Runs a command, and converts its failures to errors.
    #[boxed]
    async fn run(
        &self,
        key: &RowKey,
        place: Place,
        command: Command<Blob>,
        timeout: Option<Duration>,
    ) -> Result<Outcome<Blob>, ItemError> {
        let call_for = |request| ItemCall::Item(key.clone(), request);
        let result = (self.coordinator).exchange::<Operation<Blob, NodeRules>>(place, command, call_for, timeout).await;
        let rejections = result.rejections;
        match self.record_gate(result) {
            Outcome::Rejected(Rejection::Gated) => Err(ClusterError::Gated.into()),
            Outcome::Rejected(Rejection::ItemFull) => {
                Err(ItemError::ItemFull { is_rejected_by_all: rejections.by_all })
            }
            Outcome::Unreadable(token) => Err(ItemError::Unreadable(key.clone(), token)),
            // The item is full on only some replicas, and the others are too few for a quorum.
            Outcome::Unknown if rejections.is_item_full => Err(ItemError::ItemFull { is_rejected_by_all: false }),
            Outcome::Unknown => Err(rejections.or_unknown().into()),
            Outcome::Unavailable => Err(rejections.or_no_quorum().into()),
            Outcome::Rejected(Rejection::Incomplete) => Err(ClusterError::NoQuorum.into()),
            outcome @ (Outcome::Written | Outcome::Found(_) | Outcome::Unchanged | Outcome::Purged) => Ok(outcome),
        }
    }

    /// Records the gate that an attempt encountered, and returns the attempt's outcome.
    fn record_gate<O>(&self, result: AttemptResult<O>) -> O {
        (self.has_seen_closed_gate).fetch_or(result.gate.is_closed(), Ordering::Relaxed);
        result.outcome
    }

    fn place(&self, key: &[u8]) -> Place {
        self.coordinator.place(&placement_of(key))
    }
}

fn siblings_in(outcome: Outcome<Blob>) -> Result<Siblings<Blob>, ItemError> {
    let Outcome::Found(siblings) = outcome else {
        return Err(ClusterError::NoQuorum.into());
    };
    Ok(siblings)
}

impl Exchange for Operation<Blob, NodeRules> {
    type Argument = Command<Blob>;
    type Request = trellis_spec::causal::Request<Blob>;
    type Response = Response<Blob>;
    type Outcome = Outcome<Blob>;

    fn create(command: Command<Blob>, sets: ReplicaSets) -> Self {
        Self::new(command, sets)
    }

    fn record(run: RunOf<Self>) -> ItemRecord {
        ItemRecord::Operation(run)
    }

    fn response(reply: ItemReply) -> Option<Self::Response> {
        if let ItemReply::Item(response) = reply {
            return Some(response);
        }
        matches!(reply, ItemReply::Watching(_)).then_some(Response::Watching)
    }

    fn is_waiting(&self) -> bool {
        self.is_watching()
    }

    fn is_item_full(outcome: &Self::Outcome) -> bool {
        *outcome == Outcome::Rejected(Rejection::ItemFull)
    }
}
