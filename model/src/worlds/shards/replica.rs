//! One replica of a shard, and the messages that it serves.
//!
//! [`shards`](crate::worlds::shards) defines *map*, *header* and *ledger*.

use std::sync::Arc;

use trellis_spec::digest::comparison::DigestScope;
use trellis_spec::digest::leaves::Tree;
use trellis_spec::gate::{Gate, GateState};
use trellis_spec::layout::{LayoutVersion, Pulled, Refusal, is_open, pulled_rows};
use trellis_spec::listing::Scanned;
use trellis_spec::local::Ledger;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{self, Accepted, Cell};
use trellis_spec::replica::{self, CopyOutcome, Interruption, Operation, Rejection};
use trellis_spec::row::RowKey;
use trellis_spec::shard::{Fence, Header, KeySpan};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone;
use trellis_spec::version::{KeyRows, Request, Response, RowId, Version, VersionId};

use super::Fate;
use super::slot::{Slot, Stored};
use super::step::{Position, StepRequest};
use crate::worlds::rules::MutantRules;
use crate::worlds::versions::script::Object;
use crate::worlds::versions::{Sender, is_offer, is_reservation, task_response};

/// The object keys.
pub(super) const KEYS: [&[u8]; 2] = [b"a", b"b"];

pub(super) type Value = Version<Object>;

/// A row of a key. An object without versioning is in the null version's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Row {
    pub(super) key: u8,
    pub(super) id: RowId,
}

/// The active layouts of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum View {
    #[default]
    Old,
    Both,
    New,
}

/// The rows, the fence and the layout state of one replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Replica {
    pub(super) shard: usize,
    pub(super) keys: [KeyRows<Object>; 2],
    pub(super) watermark: Stamp,
    pub(super) gate: GateState,
    pub(super) fence: Option<Fence>,
    pub(super) view: View,
    /// The layout in which it entered the partition.
    pub(super) entered: LayoutVersion,
    /// The layout for which a sync has raised its watermark.
    pub(super) raised: LayoutVersion,
    /// The newest layout for which it is synced.
    pub(super) synced: LayoutVersion,
    pub(super) clock_ms: u64,
    /// `None` without local reads, and from a restart until the next comparison.
    pub(super) ledger: Option<Arc<Ledger>>,
}

/// A request in flight to the replica with the index `to`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Message {
    pub(super) to: usize,
    /// The recipient's name in the sender's quorum.
    pub(super) member: NodeId,
    pub(super) view: View,
    pub(super) header: Option<Arc<Header>>,
    pub(super) call: Arc<Call>,
}

/// The content of a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Call {
    Key(u8, Sender, Request<Object>),
    /// Lists all objects of the shard from this key on, whether or not the shard serves them.
    Scan(RowKey),
    SetGate(GateState),
    Watermark,
    /// A request for a page of a range that is moving to another shard. Every page has one row.
    Pull(Option<Row>, KeySpan),
    Copy(Row, Accepted<Value>),
    /// A comparison's request for the fence.
    ReadFence,
    /// A repair's request for a page.
    PullAll(Option<Slot>),
    Report(Row),
    Purge(Row, Stamp),
    /// Requests a digest of these kinds of rows.
    Digest(DigestScope),
}

/// A replica's reply.
#[derive(Clone, Debug)]
pub(super) enum Reply {
    Key(Response<Object>, Gate),
    Scanned(Scanned<u8, Value>),
    /// Whether the request had the intended effect.
    Done(bool),
    /// A watermark, or a reported ballot.
    Stamp(Stamp),
    Pulled(Pulled<Row, Value>),
    Page(Pulled<Slot, Stored>),
    Fence(Option<Fence>),
    Tree(Tree),
    /// The reply that a full replica would have sent if it had stored its vote.
    Unstored(Box<Reply>),
    StaleMap,
    StaleView(View),
}

impl Row {
    pub(super) fn object(key: u8) -> Self {
        let id = RowId::Version(VersionId::Null);
        Row { key, id }
    }

    pub(super) fn key_name(self) -> &'static [u8] {
        KEYS[usize::from(self.key)]
    }
}

impl Message {
    pub(super) fn is_reservation(&self) -> bool {
        matches!(&*self.call, Call::Key(.., request) if is_reservation(request))
    }

    pub(super) fn is_offer(&self) -> bool {
        matches!(&*self.call, Call::Key(.., request) if is_offer(request))
    }

    fn version(&self) -> u64 {
        self.header.as_ref().map_or(0, |header| header.fence.version)
    }

    /// The request to the replica's step. For a call that is not about one key, the step runs only its initial checks.
    fn step_request(&self) -> StepRequest<'_> {
        let header = self.header.as_deref();
        let (row, operation) = match &*self.call {
            Call::Key(key, sender, request) => {
                let (id, operation) = sender.operation(request);
                (Some(Row { key: *key, id }), operation)
            }
            Call::Copy(row, value) => {
                let mover = header.map(|header| (header.fence.shard, header.fence.version));
                (Some(*row), Operation::Copy { value, mover })
            }
            Call::Scan(_) | Call::Watermark | Call::Pull(..) => (Some(Row::object(0)), Operation::Enter),
            Call::SetGate(_) | Call::Report(_) | Call::Purge(..) => (None, Operation::Enter),
            Call::ReadFence | Call::PullAll(_) | Call::Digest(_) => (None, Operation::Enter),
        };
        StepRequest {
            view: self.view,
            needs_watermark: !matches!(*self.call, Call::PullAll(_) | Call::Digest(_)),
            header,
            row,
            operation,
        }
    }

    /// Whether it can change a row or a gate.
    pub(super) fn writes(&self) -> bool {
        match &*self.call {
            Call::Key(_, _, Request::Row(_, request)) => {
                !matches!(request, register::Request::Read(_)) && !self.is_reservation()
            }
            Call::SetGate(_) | Call::Copy(..) | Call::Purge(..) => true,
            Call::Key(..) | Call::Scan(_) | Call::Watermark | Call::Pull(..) => false,
            Call::ReadFence | Call::PullAll(_) | Call::Report(_) | Call::Digest(_) => false,
        }
    }
}

impl Replica {
    pub(super) fn cell(&self, row: Row) -> Option<&Cell<Value>> {
        let rows = &self.keys[usize::from(row.key)];
        match row.id {
            RowId::Current => Some(&rows.current),
            RowId::Version(id) => rows.versions.get(&id),
        }
    }

    pub(super) fn set(&mut self, row: Row, cell: Option<Cell<Value>>) {
        let rows = &mut self.keys[usize::from(row.key)];
        match (row.id, cell) {
            (RowId::Current, cell) => rows.current = cell.unwrap_or_default(),
            (RowId::Version(id), Some(cell)) => _ = rows.versions.insert(id, cell),
            (RowId::Version(id), None) => _ = rows.versions.remove(&id),
        }
    }

    /// The rows that hold or promise something, in order.
    pub(super) fn rows(&self) -> impl Iterator<Item = (Row, &Cell<Value>)> {
        let cells = (0..).zip(&self.keys).flat_map(|(key, rows)| {
            let versions = rows.versions.iter().map(|(id, cell)| (RowId::Version(*id), cell));
            let cells = [(RowId::Current, &rows.current)].into_iter().chain(versions);
            cells.map(move |(id, cell)| (Row { key, id }, cell))
        });
        cells.filter(|(_, cell)| **cell != Cell::default())
    }

    pub(super) fn is_open(&self) -> bool {
        is_open::<MutantRules>(self.entered, self.synced, self.raised)
    }

    pub(super) fn rejects(&self, version: u64) -> bool {
        self.fence.as_ref().is_some_and(|fence| fence.rejects::<MutantRules>(version))
    }

    pub(super) fn allows_purge(&self, version: u64, row: Row) -> bool {
        (self.fence.as_ref()).is_none_or(|fence| fence.allows_purge::<MutantRules>(version, row.key_name()))
    }

    pub(super) fn has_departed(&self, row: Row) -> bool {
        let departed = self.fence.as_ref().and_then(Fence::removable_keys::<MutantRules>);
        departed.is_some_and(|keys| keys.contains(row.key_name()))
    }

    /// Serves a request. `may_purge` is the verdict of [`tombstone::may_purge`]. Returns `None` if the replica
    /// crashes, or does not reply.
    pub(super) fn serve(
        &mut self,
        position: Position<'_>,
        message: &Message,
        fate: Fate,
        may_purge: bool,
    ) -> Option<Reply> {
        if fate == Fate::Unstored {
            let before = self.keys.clone();
            let reply = self.serve(position, message, Fate::Received, may_purge)?;
            let after = std::mem::replace(&mut self.keys, before);
            return Some(if after == self.keys { reply } else { Reply::Unstored(Box::new(reply)) });
        }
        let request = message.step_request();
        if matches!(fate, Fate::CrashBeforeFence | Fate::CrashAfterFence) {
            let operation = Operation::Enter;
            let _ = self.step(position, StepRequest { operation, ..request }, fate == Fate::CrashBeforeFence);
            return None;
        }
        let reply = match self.step(position, request, false) {
            Ok(reply) => reply,
            Err(Interruption::Reject(Rejection::Refused(Refusal::Stale(_)))) => {
                return Some(Reply::StaleView(self.view));
            }
            Err(Interruption::Reject(Rejection::Resharded(_))) => return Some(Reply::StaleMap),
            Err(Interruption::Reject(Rejection::NotSynced)) => return Some(Reply::Done(false)),
            Err(_) => return None,
        };
        Some(match &*message.call {
            Call::Key(..) => {
                let (response, gate) = task_response(request.row?.id, reply);
                Reply::Key(response, gate)
            }
            Call::Copy(..) => Reply::Done(!matches!(reply, replica::Reply::Copied(CopyOutcome::Promised(_)))),
            Call::ReadFence => Reply::Fence(self.fence.clone()),
            Call::Digest(scope) => Reply::Tree(self.tree(*scope)),
            Call::PullAll(from) => Reply::Page(self.page(message.member, *from)),
            Call::Report(row) | Call::Purge(row, _) if !self.allows_purge(message.version(), *row) => {
                Reply::Done(false)
            }
            Call::Report(row) => Reply::Stamp(self.cell(*row).map_or(Stamp::ZERO, tombstone::report)),
            Call::Purge(row, ballot) => Reply::Done(may_purge && self.purge(*row, *ballot)),
            Call::Scan(from) => Reply::Scanned(self.scan(from)),
            Call::SetGate(gate) => {
                if gate.ballot > self.gate.ballot {
                    self.gate = *gate;
                }
                Reply::Done(self.gate == *gate)
            }
            Call::Watermark => Reply::Stamp(self.watermark),
            Call::Pull(from, keys) => self.pull(*from, keys),
        })
    }

    fn scan(&self, from: &[u8]) -> Scanned<u8, Value> {
        let rows = self.rows().filter(|(row, _)| row.key_name() >= from);
        let rows = rows.filter_map(|(row, cell)| Some((row.key, cell.accepted.clone()?)));
        Scanned { rows: rows.collect(), bound: None, gate: self.gate }
    }

    fn pull(&self, from: Option<Row>, keys: &KeySpan) -> Reply {
        let rows = self.rows().filter(|(row, _)| Some(*row) >= from && keys.contains(row.key_name()));
        Reply::Pulled(pulled_rows(rows.map(|(row, cell)| (row, cell.clone())), self.watermark, 1))
    }

    fn purge(&mut self, row: Row, ballot: Stamp) -> bool {
        let purged = |cell| tombstone::watermark_after_purge::<_, MutantRules>(cell, self.watermark, ballot);
        let Some(watermark) = self.cell(row).and_then(purged) else {
            return false;
        };
        self.watermark = watermark;
        self.set(row, None);
        if let Some(ledger) = &mut self.ledger {
            Arc::make_mut(ledger).record_purge(&row.stored_key(self.shard));
        }
        true
    }
}
