//! One replica in the [world of reservations](super), and the requests that are on their way to it or waiting at it.

use trellis_spec::hold::{self, Admission, Arrival, HoldId, Holds, Ticket};
use trellis_spec::register::{Cell, Reply, Request};
use trellis_spec::reservation::{Effect, Reservations};
use trellis_spec::stamp::Stamp;

use crate::worlds::rules::MutantRules;
use crate::worlds::versions::script::Object;

const KEY: &[u8] = b"key";
/// The time at which all holds and reservations expire.
const EXPIRES_MS: u64 = 1;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Replica {
    pub(super) cell: Cell<Object>,
    pub(super) holds: Holds,
    pub(super) reservations: Reservations,
    /// Sorted after every step.
    pub(super) inbox: Vec<Message>,
}

/// A request that has not been served.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Message {
    pub(super) op: usize,
    pub(super) request: Request<Object>,
    /// `None` if the coordinator no longer needs the reply.
    pub(super) round: Option<u32>,
    pub(super) holder: Option<HoldId>,
    pub(super) stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Stage {
    InFlight,
    AwaitingHold(Ticket),
    AwaitingReservation,
    /// Its delay has ended, and no later hold applies to it.
    Resuming,
}

impl Message {
    pub(super) fn effect(&self) -> Option<Effect> {
        Effect::of::<_, MutantRules>(&self.request)
    }

    pub(super) fn is_delayed(&self) -> bool {
        matches!(self.stage, Stage::AwaitingHold(_) | Stage::AwaitingReservation)
    }
}

impl Replica {
    /// Serves or rejects a request. Fails with the stage in which the request must wait instead.
    pub(super) fn receive(&mut self, message: &Message) -> Result<Reply<Object>, Stage> {
        if let Some(id) = message.holder {
            self.holds.place(KEY, id, EXPIRES_MS);
        }
        let Some(effect) = message.effect() else {
            return Ok(self.serve(&message.request));
        };
        let ballot = effect.ballot();
        if message.stage == Stage::InFlight && hold::new_ballot(&message.request).is_some() {
            // With three replicas, every unconditional write is an offer.
            let arrival = Arrival::of(effect, true, self.is_reserved(ballot));
            match self.holds.admit::<MutantRules>(KEY, message.holder, arrival) {
                Admission::Serve => {}
                Admission::Delay(ticket) => return Err(Stage::AwaitingHold(ticket)),
                Admission::Reject => return Ok(Reply::Nack { seen: ballot }),
            }
        }
        if let Effect::Reserves { .. } = effect {
            return Ok(self.reserve(ballot, &message.request));
        }
        if self.reservations.delay::<MutantRules>(KEY, ballot).is_some() {
            return Err(Stage::AwaitingReservation);
        }
        let reply = self.serve(&message.request);
        if let Effect::Writes(_) = effect {
            self.reservations.release(ballot);
        }
        Ok(reply)
    }

    pub(super) fn is_reserved(&self, stamp: Stamp) -> bool {
        self.reservations.is_reserved(KEY, stamp)
    }

    /// Ends the delays whose causes have gone.
    pub(super) fn wake(&mut self) {
        for message in &mut self.inbox {
            let blocked_until = match (message.stage, message.effect()) {
                (Stage::AwaitingHold(ticket), _) => self.holds.blocked_until::<MutantRules>(KEY, ticket),
                (Stage::AwaitingReservation, Some(effect)) => {
                    self.reservations.blocked_until::<MutantRules>(KEY, effect.ballot())
                }
                (Stage::InFlight | Stage::AwaitingReservation | Stage::Resuming, _) => continue,
            };
            if blocked_until.is_none() {
                message.stage = Stage::Resuming;
            }
        }
        self.inbox.sort();
        self.inbox.dedup();
    }

    pub(super) fn expire(&mut self) {
        self.holds.expire(EXPIRES_MS);
        self.reservations.expire(EXPIRES_MS);
    }

    fn reserve(&mut self, stamp: Stamp, request: &Request<Object>) -> Reply<Object> {
        if let Err(seen) = self.reservations.reserve::<MutantRules>(KEY, stamp, EXPIRES_MS) {
            return Reply::Nack { seen };
        }
        let reply = self.serve(request);
        if reply != Reply::Accept {
            self.reservations.cancel(stamp);
        }
        reply
    }

    fn serve(&mut self, request: &Request<Object>) -> Reply<Object> {
        let served = self.cell.serve::<MutantRules>(Stamp::ZERO, request);
        if let Some(cell) = served.changed {
            self.cell = cell;
        }
        served.reply
    }
}
