//! [Trace](super) records of the machines that receive pages of rows: a [`Listing`] and a [`Sync`].
//!
//! Pages are large, and the rules that process them read ballots and operation IDs but not values. Records therefore
//! omit the values, and replay runs the machine over [`Omitted`]. Drivers limit the number of rows per record and drop
//! later events, which is valid because any prefix of an attempt can be replayed.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::values::{accepted, cell, reply, request};
use super::{Record, RecordsInput, Run};
use crate::digest::leaves::Extent;
use crate::flaw::Rules;
use crate::layout::{Announcement, Partition, Pulled, Sources, Sync, SyncInput as Input, SyncStep, View};
use crate::listing::{Listing, ListingStep, Page, ReplyFilter, Scanned};
use crate::quorum::{NodeId, ReplicaSets};
use crate::register::{Accepted, Cell, Reply, RoundRequest, Value};
use crate::row::{Row, RowKey, Summary};

/// A placeholder for a value, which preserves only the properties that the rules depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Omitted {
    /// The value has an inline body, which was not included.
    Head,
    /// The value has an inline body, which was included.
    WithBody,
    /// The value has no inline body.
    Whole,
    /// The value is a [gate](crate::gate) or a shard's fence, which [keeps its stamp](Value::keeps_stamp).
    Gate,
    /// The value is a [version](Value::is_versioned).
    Version {
        /// Whether it has an inline body that was included; `None` if it has no inline body.
        has_body: Option<bool>,
    },
}

/// A value that can appear in a recorded page.
pub trait Shape: Value {
    /// The placeholder for this value.
    fn shape(&self) -> Omitted;
}

impl Shape for Row {
    fn shape(&self) -> Omitted {
        Omitted::of(self)
    }
}

impl Shape for Summary {
    fn shape(&self) -> Omitted {
        Omitted::Head
    }
}

/// The record of one page of a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListingRun {
    /// The partition of the rows.
    pub partition: Partition,
    /// The view under which the listing ran.
    pub view: View,
    /// The replicas under that view.
    pub sets: ReplicaSets,
    /// The replies that counted towards the quorum.
    pub counted: ReplyFilter,
    /// The first key, inclusive.
    pub from: RowKey,
    /// The end, exclusive.
    pub to: RowKey,
    /// The maximum number of rows requested.
    pub limit: u32,
    /// The events, in order. They can end at any point.
    pub events: Vec<ListingEvent>,
}

/// One event of a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListingEvent {
    /// The request was sent to this replica.
    Requested(NodeId),
    /// This replica replied, and the listing returned this step.
    Scanned(NodeId, Scanned<RowKey, Omitted>, ListingStep<RowKey, Omitted>),
    /// Later events are omitted, because the record would have too many rows.
    LeftOut,
}

/// The record of one sync of a partition's rows, by a new owner or by a replica that may be missing some.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncRun {
    /// The replicas that the sync pulled from, and its view.
    pub sources: Sources,
    /// The part of the partition that was synced.
    pub extent: Extent,
    /// The events, in order. They can end at any point.
    pub events: Vec<SyncEvent>,
}

/// One event of a sync.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyncEvent {
    /// The sync received this input and returned this action.
    Stepped(SyncInput, SyncStep<RowKey, Omitted, Announcement>),
    /// Later events are omitted, because the record would have too many rows.
    LeftOut,
}

/// A recorded input of a sync.
pub type SyncInput = Input<RowKey, Omitted>;

impl<V: Shape, R: Rules> Run<Listing<RowKey, V, R>> for ListingRun {
    fn leave_out(&mut self) {
        self.events.push(ListingEvent::LeftOut);
    }

    fn record(self, _: &Listing<RowKey, V, R>) -> Record {
        Record::Listing(self)
    }
}

impl<V: Shape, R: Rules> RecordsInput<Listing<RowKey, V, R>, (NodeId, Scanned<RowKey, V>)> for ListingRun {
    type Heard = (NodeId, Scanned<RowKey, Omitted>);

    fn rows((_, reply): &(NodeId, Scanned<RowKey, V>)) -> usize {
        reply.rows.len()
    }

    fn receive(&mut self, (from, reply): &(NodeId, Scanned<RowKey, V>)) -> Self::Heard {
        (*from, scanned(reply))
    }

    fn note(&mut self, (from, reply): Self::Heard, output: &ListingStep<RowKey, V>) {
        self.events.push(ListingEvent::Scanned(from, reply, listing_step(output)));
    }
}

impl<R: Rules> Run<Sync<RowKey, Row, R>> for SyncRun {
    fn leave_out(&mut self) {
        self.events.push(SyncEvent::LeftOut);
    }

    fn record(self, _: &Sync<RowKey, Row, R>) -> Record {
        Record::Sync(self)
    }
}

impl<R: Rules> RecordsInput<Sync<RowKey, Row, R>, Input<RowKey, Row>> for SyncRun {
    type Heard = SyncInput;

    fn rows(input: &Input<RowKey, Row>) -> usize {
        let Input::Pulled(_, _, pulled) = input else { return 1 };
        1 + pulled.rows.len()
    }

    fn receive(&mut self, input: &Input<RowKey, Row>) -> SyncInput {
        match input {
            Input::Start => Input::Start,
            Input::Pulled(round, from, page) => Input::Pulled(*round, *from, pulled(page)),
            Input::Raised => Input::Raised,
            Input::Copied(blocked) => Input::Copied(blocked.clone()),
            Input::Again(stamp) => Input::Again(*stamp),
            Input::Reply(round, from, reply) => Input::Reply(*round, *from, sync_reply(reply)),
            Input::StragglerTimeout => Input::StragglerTimeout,
            Input::Gated(row) => Input::Gated(*row),
            Input::Rerouted => Input::Rerouted,
            Input::Unstored(round, from, reply) => Input::Unstored(*round, *from, sync_reply(reply)),
            Input::SetAside => Input::SetAside,
        }
    }

    fn note(&mut self, recorded: SyncInput, output: &SyncStep<RowKey, Row>) {
        self.events.push(SyncEvent::Stepped(recorded, sync_step(output, Omitted::of)));
    }
}

impl Omitted {
    /// The placeholder for this row.
    pub fn of(row: &Row) -> Self {
        if row.is_versioned() {
            let has_body = (row.has_body() || !row.is_whole()).then(|| row.has_body());
            return Omitted::Version { has_body };
        }
        match (row.keeps_stamp(), row.is_whole(), row.has_body()) {
            (true, _, _) => Omitted::Gate,
            (false, false, _) => Omitted::Head,
            (false, true, true) => Omitted::WithBody,
            (false, true, false) => Omitted::Whole,
        }
    }
}

impl Value for Omitted {
    fn head(&self) -> Self {
        match self {
            Omitted::Head | Omitted::WithBody => Omitted::Head,
            Omitted::Whole => Omitted::Whole,
            Omitted::Gate => Omitted::Gate,
            Omitted::Version { has_body } => Omitted::Version { has_body: has_body.map(|_| false) },
        }
    }

    fn is_whole(&self) -> bool {
        !matches!(self, Omitted::Head | Omitted::Version { has_body: Some(false) })
    }

    fn is_versioned(&self) -> bool {
        matches!(self, Omitted::Version { .. })
    }

    fn keeps_stamp(&self) -> bool {
        *self == Omitted::Gate
    }
}

/// Omits the values from a reply to a scan.
pub fn scanned<V: Shape>(original: &Scanned<RowKey, V>) -> Scanned<RowKey, Omitted> {
    Scanned {
        rows: original.rows.iter().map(omit_row_value).collect(),
        bound: original.bound.clone(),
        gate: original.gate,
    }
}

/// Omits the values from a step of a listing.
pub fn listing_step<V: Shape>(original: &ListingStep<RowKey, V>) -> ListingStep<RowKey, Omitted> {
    match original {
        ListingStep::Wait => ListingStep::Wait,
        ListingStep::Overtaken => ListingStep::Overtaken,
        ListingStep::Done(page) => ListingStep::Done(Page {
            rows: page.rows.iter().map(|(key, stored)| (key.clone(), omit_value(stored))).collect(),
            suspects: page.suspects.clone(),
            bound: page.bound.clone(),
        }),
    }
}

/// Omits the values from a reply to a pull.
pub fn pulled(original: &Pulled<RowKey, Row>) -> Pulled<RowKey, Omitted> {
    let row = |(key, stored): &(RowKey, Cell<Row>)| (key.clone(), cell(stored, &mut Omitted::of));
    Pulled {
        rows: original.rows.iter().map(row).collect(),
        bound: original.bound.clone(),
        watermark: original.watermark,
    }
}

/// Omits the value from a register reply that a sync received.
pub fn sync_reply(original: &Reply<Row>) -> Reply<Omitted> {
    reply(original, &mut Omitted::of)
}

/// Omits the values from a step of a sync.
pub fn sync_step<V: Value>(
    original: &SyncStep<RowKey, V>,
    mut replace: impl FnMut(&V) -> Omitted,
) -> SyncStep<RowKey, Omitted, Announcement> {
    match original {
        SyncStep::Wait => SyncStep::Wait,
        SyncStep::Pull { round, from } => SyncStep::Pull { round: *round, from: from.clone() },
        SyncStep::Raise(watermark) => SyncStep::Raise(*watermark),
        SyncStep::Copy(rows) => {
            let row = |(key, stored): &(RowKey, Accepted<V>)| (key.clone(), accepted(stored, &mut replace));
            SyncStep::Copy(rows.iter().map(row).collect())
        }
        SyncStep::Ask(key, round_request) => {
            let round_request = RoundRequest {
                round: round_request.round,
                audience: round_request.audience,
                request: request(&round_request.request, &mut replace),
            };
            SyncStep::Ask(key.clone(), round_request)
        }
        SyncStep::Again { above } => SyncStep::Again { above: *above },
        SyncStep::Gated(key) => SyncStep::Gated(key.clone()),
        SyncStep::Done(synced) => SyncStep::Done(synced.announcement()),
    }
}

fn omit_row_value<V: Shape>((key, stored): &(RowKey, Accepted<V>)) -> (RowKey, Accepted<Omitted>) {
    (key.clone(), omit_value(stored))
}

fn omit_value<V: Shape>(stored: &Accepted<V>) -> Accepted<Omitted> {
    accepted(stored, &mut V::shape)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;

    #[test]
    fn listing_records_each_reply_with_its_step() {
        let sets = ReplicaSets::new(alloc::vec![(1..=3).map(NodeId).collect()]);
        let mut listing = Listing::<RowKey, Row, Sound>::new(sets.clone(), ReplyFilter::All);
        let mut run = ListingRun {
            partition: Partition(0),
            view: View::default(),
            sets,
            counted: ReplyFilter::All,
            from: Vec::new(),
            to: Vec::new(),
            limit: 1,
            events: Vec::new(),
        };
        let reply = Scanned { rows: Vec::new(), bound: None, gate: Default::default() };
        let input = (NodeId(1), reply.clone());
        let expected = scanned(&reply);
        let recorded = RecordsInput::<Listing<RowKey, Row, Sound>, _>::receive(&mut run, &input);
        let step = listing.on_scanned(input.0, input.1);
        RecordsInput::<Listing<RowKey, Row, Sound>, _>::note(&mut run, recorded, &step);
        assert_eq!(run.events, [ListingEvent::Scanned(NodeId(1), expected, ListingStep::Wait)]);
    }
}
