//! Delays the writes of keys that a read [holds](trellis_spec::hold), and the requests that would overtake a write's
//! [reservation](trellis_spec::reservation).
//!
//! Holds are checked when a request arrives. Reservations are placed and checked under the partition's lock, in the
//! [step](super::step), so that no ballot can pass the check before a reservation and change the row after it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use trellis_env::Env;
use trellis_env::seeded::NodeRules;
use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::hold::{self, Admission, Arrival, HoldId, Holds, Ticket};
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::reservation::{Effect, Reservations};
use trellis_spec::row::RowKey;
use trellis_spec::stamp::Stamp;

use super::serve::Serve;
use super::{Payload, Replica};
use crate::common::limits::Limits;
use crate::wire::{decode, encode};

/// Ends the body of a write whose coordinator has reserved its stamp on some replica.
pub const OFFER: &[u8] = b"offer";

/// The release of the holds of an operation.
#[derive(Serialize, Deserialize)]
pub(crate) struct Release(pub HoldId);

impl Serve for Release {
    async fn serve(self, replica: &Replica) -> Option<()> {
        replica.held_keys.release(self.0);
        Some(())
    }
}

/// The release of the reservations of a stamp.
#[derive(Serialize, Deserialize)]
pub(crate) struct Unreserve(pub Stamp);

impl Serve for Unreserve {
    async fn serve(self, replica: &Replica) -> Option<()> {
        replica.held_keys.unreserve(self.0);
        Some(())
    }
}

/// The body of an offer, or of a reservation that has a priority. Holds that are younger than `priority` let it pass.
pub(crate) fn offer_body(priority: Option<HoldId>) -> Bytes {
    match priority {
        Some(id) => [&encode(&id)[..], OFFER].concat().into(),
        None => Bytes::from_static(OFFER),
    }
}

/// The encoded priority in an [`offer_body`], which can be empty. `None` for any other payload.
pub(super) fn offer_in(payload: &Payload) -> Option<&[u8]> {
    let Payload::Received(body) = payload else { return None };
    body.strip_suffix(OFFER)
}

/// The holds and reservations on this replica, and the requests that wait for them.
pub(crate) struct HeldKeys {
    env: Env,
    /// The lifetime of a hold or a reservation. A write that waits for a failed coordinator still has half of its
    /// deadline left.
    lifetime_ms: u64,
    /// Whether any key may be held, so that ordinary requests need no lock.
    has_holds: AtomicBool,
    /// The same for reservations.
    has_reservations: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    holds: Holds,
    reservations: Reservations,
    delayed: Vec<DelayedRequest>,
}

struct DelayedRequest {
    key: RowKey,
    /// The request's position among the holds; `None` if it waits for reservations.
    ticket: Option<Ticket>,
    ballot: Stamp,
    resume: oneshot::Sender<()>,
}

impl HeldKeys {
    pub(super) fn new(env: Env, limits: &Limits) -> Self {
        HeldKeys {
            env,
            lifetime_ms: limits.request_deadline_ms / 2,
            has_holds: AtomicBool::new(false),
            has_reservations: AtomicBool::new(false),
            state: Mutex::default(),
        }
    }

    /// Whether any key may be held.
    pub(super) fn has_holds(&self) -> bool {
        self.has_holds.load(Ordering::Relaxed)
    }

    /// Whether any key may be reserved. The lock of a partition orders this after the reservations of its keys.
    pub(super) fn has_reservations(&self) -> bool {
        self.has_reservations.load(Ordering::Relaxed)
    }

    /// Places the hold that a call carries, and waits until the holds allow the call. Returns the reply if they do not.
    /// `offer` is the result of [`offer_in`].
    pub(super) async fn admit(&self, call: &Call, holder: Option<HoldId>, offer: Option<&[u8]>) -> Option<CallReply> {
        let ballot = hold::new_ballot_of(call);
        if ballot.is_none() && holder.is_none() {
            return None;
        }
        let key = hold::key_of(call)?;
        let (timeout_ms, resumed) = {
            let (mut state, now_ms) = self.lock();
            if let Some(id) = holder {
                state.holds.place(&key, id, now_ms.saturating_add(self.lifetime_ms));
            }
            self.update_flags(&state);
            let ballot = ballot?;
            let is_reserved = state.reservations.is_reserved(&key, ballot);
            let arrival = Arrival::of(Effect::of_call::<NodeRules>(call)?, offer.is_some(), is_reserved);
            // A write with a priority is admitted like a holder, but holds nothing.
            if let Some(priority) = offer.and_then(|encoded| decode::<HoldId>(encoded).ok())
                && state.holds.admit::<NodeRules>(&key, Some(priority), arrival) == Admission::Serve
            {
                return None;
            }
            let ticket = match state.holds.admit::<NodeRules>(&key, holder, arrival) {
                Admission::Serve => return None,
                Admission::Reject => {
                    // The offer may have overtaken its reservation, which nothing else would end.
                    if arrival == Arrival::Offer {
                        state.reservations.release(ballot);
                    }
                    return Some(hold::rejection(call, ballot));
                }
                Admission::Delay(ticket) => ticket,
            };
            let until_ms = state.holds.blocked_until::<NodeRules>(&key, ticket)?;
            (until_ms.saturating_sub(now_ms), state.delay(&key, Some(ticket), ballot))
        };
        _ = self.env.timeout(Duration::from_millis(timeout_ms), resumed).await;
        None
    }

    /// Removes the holds of an operation.
    pub(crate) fn release(&self, id: HoldId) {
        self.unblock(|state| state.holds.release(id));
    }

    /// Reserves a stamp that the row would accept. Fails with a delayed ballot that the stamp must exceed.
    pub(super) fn reserve(&self, key: &[u8], stamp: Stamp) -> Result<(), Stamp> {
        let (mut state, now_ms) = self.lock();
        let expires_ms = now_ms.saturating_add(self.lifetime_ms);
        let result = state.reservations.reserve::<NodeRules>(key, stamp, expires_ms);
        self.update_flags(&state);
        result
    }

    /// Whether a request with this ballot must wait for a reservation.
    pub(super) fn is_blocked(&self, key: &[u8], ballot: Stamp) -> bool {
        let (mut state, _) = self.lock();
        self.update_flags(&state);
        state.reservations.delay::<NodeRules>(key, ballot).is_some()
    }

    /// Waits for the reservations that are now below `ballot`.
    pub(super) async fn await_reservations(&self, key: &[u8], ballot: Stamp) {
        let (timeout_ms, resumed) = {
            let (mut state, now_ms) = self.lock();
            let Some(until_ms) = state.reservations.delay::<NodeRules>(key, ballot) else {
                return;
            };
            (until_ms.saturating_sub(now_ms), state.delay(key, None, ballot))
        };
        _ = self.env.timeout(Duration::from_millis(timeout_ms), resumed).await;
    }

    /// Ends the reservation of a stamp.
    pub(crate) fn unreserve(&self, stamp: Stamp) {
        self.unblock(|state| state.reservations.release(stamp));
    }

    /// Applies a change, and resumes the requests that nothing blocks afterwards.
    fn unblock(&self, change: impl FnOnce(&mut State)) {
        let mut unblocked: Vec<DelayedRequest> = {
            let (mut state, _) = self.lock();
            change(&mut state);
            self.update_flags(&state);
            let State { holds, reservations, delayed } = &mut *state;
            let is_unblocked = |request: &mut DelayedRequest| match request.ticket {
                Some(ticket) => holds.blocked_until::<NodeRules>(&request.key, ticket).is_none(),
                None => (reservations.blocked_until::<NodeRules>(&request.key, request.ballot)).is_none(),
            };
            delayed.extract_if(.., is_unblocked).collect()
        };
        // In the order of their ballots, the writes do not reject each other.
        unblocked.sort_by_key(|request| request.ballot);
        for request in unblocked {
            _ = request.resume.send(());
        }
    }

    fn update_flags(&self, state: &State) {
        self.has_holds.store(!state.holds.is_empty(), Ordering::Relaxed);
        (self.has_reservations).store(!state.reservations.is_empty(), Ordering::Relaxed);
    }

    /// The state without expired holds and reservations, and the monotonic time in milliseconds.
    fn lock(&self) -> (MutexGuard<'_, State>, u64) {
        let now_ms = u64::try_from(self.env.clock.monotonic().as_millis()).unwrap_or(u64::MAX);
        let mut state = self.state.lock();
        state.holds.expire(now_ms);
        state.reservations.expire(now_ms);
        (state, now_ms)
    }
}

impl State {
    /// Queues a request, and returns the signal that resumes it.
    fn delay(&mut self, key: &[u8], ticket: Option<Ticket>, ballot: Stamp) -> oneshot::Receiver<()> {
        let (resume, resumed) = oneshot::channel();
        self.delayed.retain(|request| !request.resume.is_closed());
        self.delayed.push(DelayedRequest { key: key.to_vec(), ticket, ballot, resume });
        resumed
    }
}
