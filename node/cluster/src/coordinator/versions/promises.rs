//! Reorders the promises of a conditional PUT, so that a quorum that agrees on the current row comes first.
//!
//! The operation evaluates its condition on the first quorum of promises, and scans the key if they differ. A scan that
//! finds another, consistent quorum repairs nothing. If a stale replica always responds early, as the coordinator's own
//! does, the operation would therefore repeat both steps until its deadline.
//!
//! The network can delay responses in the same way, so their order cannot affect safety.

use std::collections::VecDeque;

use trellis_spec::peer::CallReply;
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::{Reply, Request as RowRequest};
use trellis_spec::row::Object;
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{Request, Response, RowId};

use crate::coordinator::quorum::driver::Event;

/// One scan usually removes the difference, and reordering can mean waiting for an offline replica.
const SCANS_BEFORE_REORDERING: u32 = 2;

#[derive(Default)]
pub(super) struct PromiseOrder {
    scans: u32,
    /// The round whose promises are being delayed.
    round: Option<u32>,
    delayed: VecDeque<Event>,
}

struct Promise {
    node: NodeId,
    /// The ballots of the current row and of the null version. `None` if the replica's own rows disagree.
    ballots: Option<[Option<Stamp>; 2]>,
}

impl Promise {
    fn of(event: &Event) -> Option<Promise> {
        if let Event::Reply(_, node, CallReply::Key { response, .. }) = event
            && let Response::Current { reply, agrees, null } = response
            && let Reply::Promise { accepted, .. } = reply
        {
            let ballots = agrees.then(|| [accepted, null].map(|row| row.as_ref().map(|row| row.ballot)));
            return Some(Promise { node: *node, ballots });
        }
        None
    }
}

impl PromiseOrder {
    pub(super) fn on_request(&mut self, round: u32, request: &Request<Object>) {
        self.scans += u32::from(matches!(request, Request::Scan(_)));
        let is_prepare = matches!(request, Request::Row(RowId::Current, RowRequest::Prepare { .. }));
        self.round = (is_prepare && self.scans >= SCANS_BEFORE_REORDERING).then_some(round);
        // The operation ignores the responses of earlier rounds.
        self.delayed.retain(|event| matches!(event, Event::Reply(replied, ..) if *replied == round));
    }

    /// The next promise whose delay has ended.
    pub(super) fn take_released(&mut self) -> Option<Event> {
        self.round.is_none().then(|| self.delayed.pop_front())?
    }

    /// Returns the event, unless it is delayed. A rejection, a timeout or a new view ends the delay.
    pub(super) fn admit(&mut self, event: Event, sets: &ReplicaSets) -> Option<Event> {
        if matches!(event, Event::Reply(round, ..) if Some(round) != self.round) {
            return Some(event);
        }
        let Some(latest) = Promise::of(&event) else {
            self.round = None;
            return Some(event);
        };
        self.delayed.push_back(event);
        let is_equal = |promise: &Promise| promise.ballots.is_some() && promise.ballots == latest.ballots;
        let is_counted = |node| {
            let mut promises = self.delayed.iter().filter_map(Promise::of);
            promises.any(|promise| promise.node == node && is_equal(&promise))
        };
        if sets.has_quorum(is_counted) || self.delayed.len() >= sets.members().len() {
            let differs = |event: &Event| Promise::of(event).is_none_or(|promise| !is_equal(&promise));
            self.delayed.make_contiguous().sort_by_key(differs);
            self.round = None;
        }
        None
    }
}
