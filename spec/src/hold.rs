//! Holds: priority for an operation that writers keep preempting (model-checked as claim `holds`).
//!
//! A read must find its value on a majority, or put it there. A steady writer can make every such attempt fail, and no
//! rule on the coordinator alone can prevent that: a replica that has moved on to a newer ballot can no longer vouch
//! for the value. An operation that has lost once therefore *holds* its key. Each of its requests asks the replica to
//! delay *new ballots* of that key, which are unconditional writes and prepares, until the operation releases the key
//! or the hold expires. Proposals and write-backs pass, so operations that are under way finish, and the key comes to
//! rest.
//!
//! - A delayed request waits only for the holds that preceded it, so a stream of readers cannot starve a writer.
//! - A holder never waits for a hold. Its prepare is rejected while an older operation holds the key, so the oldest
//!   holder always finishes.
//! - A holder can wait for a [reservation](crate::reservation). A write that may have one on any replica therefore
//!   never waits for a hold: it is served if this replica has reserved its stamp, and is rejected otherwise.
//!
//! Holds only delay or reject requests, as the network may. No result depends on them, and they are kept only in
//! memory.

use alloc::borrow::Cow;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
use crate::gate::Gate;
use crate::peer::{Call, CallReply};
use crate::register::{Audience, Reply, Request};
use crate::reservation::Effect;
use crate::row::{RowKey, VersionedKey};
use crate::stamp::Stamp;
use crate::version::{self, Response, RowId, VersionId};

/// The number of released holds that a replica remembers, because a release can overtake a request of its holder.
const RELEASED_MAX: usize = 256;

/// Identifies the holds of one operation. A lower ID is older, and has priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HoldId(pub Stamp);

/// The position of a delayed request among the holds of its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(u64);

/// How a replica treats a new ballot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Serve the request now.
    Serve,
    /// Serve the request once [`Holds::blocked_until`] returns `None` for this ticket.
    Delay(Ticket),
    /// Reply with a [`rejection`], because the request must neither be served nor wait.
    Reject,
}

/// The kind of request that carries a new ballot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrival {
    /// A request whose operation has no reservation elsewhere: a prepare, a plain write, or a reservation at this
    /// replica alone.
    Plain,
    /// A reservation at a majority.
    MajorityReservation,
    /// The value of a [`Once`](crate::register::Once) whose stamp this replica has not reserved.
    Offer,
    /// A request for a stamp that this replica has reserved.
    Reserved,
}

impl Arrival {
    /// Classifies a request. `is_offer` is whether its sender has reserved the stamp at some replica, and `is_reserved`
    /// whether this replica [has that reservation](crate::reservation::Reservations::is_reserved).
    pub fn of(effect: Effect, is_offer: bool, is_reserved: bool) -> Self {
        match effect {
            Effect::Reserves { .. } | Effect::Writes(_) if is_reserved => Arrival::Reserved,
            Effect::Reserves { is_alone: false, .. } => Arrival::MajorityReservation,
            Effect::Writes(_) if is_offer => Arrival::Offer,
            Effect::Reserves { .. } | Effect::Writes(_) | Effect::Raises(_) => Arrival::Plain,
        }
    }
}

/// The holds on one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Holds {
    by_key: BTreeMap<RowKey, Vec<Hold>>,
    released: VecDeque<HoldId>,
    /// The number of holds that were placed so far.
    placed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Hold {
    id: HoldId,
    /// The number of holds that were placed before this one.
    position: u64,
    expires_ms: u64,
}

impl Holds {
    /// Whether no key is held. A hold that has expired counts until [`Self::expire`] removes it.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Holds `key` until `expires_ms`. A repeated request does not extend the hold.
    pub fn place(&mut self, key: &[u8], id: HoldId, expires_ms: u64) {
        if self.released.contains(&id) || self.on(key).any(|hold| hold.id == id) {
            return;
        }
        let position = self.placed;
        self.placed += 1;
        self.by_key.entry(key.to_vec()).or_default().push(Hold { id, position, expires_ms });
    }

    /// Removes the holds of an operation that has finished.
    pub fn release(&mut self, id: HoldId) {
        self.retain(|hold| hold.id != id);
        self.released.truncate(RELEASED_MAX - 1);
        self.released.push_front(id);
    }

    /// Removes the holds that have expired.
    pub fn expire(&mut self, now_ms: u64) {
        self.retain(|hold| hold.expires_ms > now_ms);
    }

    /// Decides on a request that carries a [new ballot](new_ballot) for `key`. `holder` is set if its sender holds the
    /// key.
    pub fn admit<R: Rules>(&self, key: &[u8], holder: Option<HoldId>, arrival: Arrival) -> Admission {
        let mut holds = self.on(key);
        match holder {
            _ if arrival == Arrival::Reserved && !R::has_flaw(Flaw::HoldDelaysReservedWrite) => Admission::Serve,
            Some(id) if holds.any(|hold| hold.id < id) && !R::has_flaw(Flaw::YoungerHolderPrepares) => {
                Admission::Reject
            }
            None if holds.next().is_some() && !R::has_flaw(Flaw::HoldIgnored) => match arrival {
                Arrival::MajorityReservation if !R::has_flaw(Flaw::HoldDelaysMajorityReservation) => Admission::Reject,
                Arrival::Offer if !R::has_flaw(Flaw::HoldDelaysOffer) => Admission::Reject,
                Arrival::Plain | Arrival::MajorityReservation | Arrival::Offer | Arrival::Reserved => {
                    Admission::Delay(Ticket(self.placed))
                }
            },
            Some(_) | None => Admission::Serve,
        }
    }

    /// The time at which the last hold expires that blocks a delayed request, or `None` if no hold does.
    pub fn blocked_until<R: Rules>(&self, key: &[u8], ticket: Ticket) -> Option<u64> {
        let precedes = |hold: &&Hold| hold.position < ticket.0 || R::has_flaw(Flaw::LaterHoldDelaysWrite);
        self.on(key).filter(precedes).map(|hold| hold.expires_ms).max()
    }

    fn on(&self, key: &[u8]) -> impl Iterator<Item = &Hold> + use<'_> {
        self.by_key.get(key).into_iter().flatten()
    }

    fn retain(&mut self, keep: impl Fn(&Hold) -> bool) {
        self.by_key.retain(|_, holds| {
            holds.retain(&keep);
            !holds.is_empty()
        });
    }
}

/// The key under which a call is held. All rows of an object key share the same hold key, whether or not its bucket has
/// versioning.
pub fn key_of(call: &Call) -> Option<Cow<'_, [u8]>> {
    if let Call::Key { key, .. } = call {
        return Some(Cow::Owned(key.version(VersionId::Null).key));
    }
    let Call::Row { key, .. } = call else { return None };
    Some(key_of_row(key))
}

/// The key under which a row is held. It allocates only for the current row and the stamped rows of a versioned key.
pub fn key_of_row(row: &[u8]) -> Cow<'_, [u8]> {
    if row.starts_with(b"o") {
        return Cow::Borrowed(row);
    }
    match VersionedKey::of_row(row, 0) {
        Some((key, _)) => Cow::Owned(key.version(VersionId::Null).key),
        None => Cow::Borrowed(row),
    }
}

/// The ballot with which a request would start a new write or preempt an operation, if any.
pub fn new_ballot<V>(request: &Request<V>) -> Option<Stamp> {
    match request {
        Request::Write(new) => Some(new.ballot),
        Request::Prepare { ballot, .. } => Some(*ballot),
        Request::Read(_) | Request::WriteBack(_) | Request::Accept(_) => None,
    }
}

/// The [new ballot](new_ballot) of a call, if any.
pub fn new_ballot_of(call: &Call) -> Option<Stamp> {
    if let Call::Row { request, .. } = call {
        return new_ballot(request);
    }
    let Call::Key { request: version::Request::Row(_, request), .. } = call else {
        return None;
    };
    // The write that makes a proposed null version live is not a new ballot: it completes a proposal that was already
    // chosen.
    let is_activation =
        matches!(request, Request::Write(new) if new.content.live().is_some_and(|version| !version.is_live()));
    new_ballot(request).filter(|_| !is_activation)
}

/// The reply that makes an operation back off and retry, as if `ballot` had lost to a competing one.
pub fn rejection(call: &Call, ballot: Stamp) -> CallReply {
    // The reply must report the bucket's gate. `Open` is neutral when the coordinator combines the gates of all
    // replies.
    let gate = Gate::Open;
    let Call::Key { request, .. } = call else {
        let reply = Reply::Nack { seen: ballot };
        return CallReply::Row { reply, gate };
    };
    let reply = Reply::Nack { seen: ballot };
    let response = match request {
        version::Request::Row(RowId::Version(_), _) => Response::Version { reply, clock_ms: 0 },
        version::Request::Row(RowId::Current, _) | version::Request::Scan(_) => {
            Response::Current { reply, agrees: true, null: None }
        }
    };
    CallReply::Key { response, gate }
}

/// Decides on the coordinator when an operation starts to hold its key, and how a read retries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Escalation {
    is_holding: bool,
    has_read: bool,
    has_scanned: bool,
    /// Whether the last read held the key, and no prepare has followed it.
    may_settle: bool,
}

/// How a read continues after its write-back or its settling was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// Start a new read. It finds the value that caused the rejection, and preempts no writer.
    Reread,
    /// Have the value accepted again under a new ballot, because a promise blocks the write-back although no writer is
    /// active.
    Settle,
}

impl Escalation {
    /// The state of an operation that has not sent a request yet.
    pub fn new(is_holding: bool) -> Self {
        Escalation { is_holding, ..Escalation::default() }
    }

    /// Whether the operation's requests hold its key.
    pub fn is_holding(self) -> bool {
        self.is_holding
    }

    /// Records a request that is about to be sent. A read that has to be repeated holds the key.
    pub fn on_request<V>(&mut self, audience: Audience, request: &Request<V>) {
        match request {
            Request::Read(_) if audience == Audience::All => {
                self.is_holding |= core::mem::replace(&mut self.has_read, true);
                self.may_settle = self.is_holding;
            }
            Request::Prepare { .. } => self.may_settle = false,
            Request::Read(_) | Request::Write(_) | Request::WriteBack(_) | Request::Accept(_) => {}
        }
    }

    /// Records a scan of a versioned key that is about to be sent. It holds the key unless it is the first request.
    pub fn on_scan(&mut self) {
        self.is_holding |= core::mem::replace(&mut self.has_scanned, true) || self.has_read;
    }

    /// Records that a ballot or a write-back was rejected. The result matters only for a read.
    pub fn on_rejection(&mut self) -> Retry {
        self.is_holding = true;
        if self.may_settle { Retry::Settle } else { Retry::Reread }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;
    use crate::register::{Fetch, Purpose};
    use crate::row::BucketId;

    fn id(time: u64) -> HoldId {
        HoldId(Stamp::new(time, 1))
    }

    #[test]
    fn delayed_request_waits_only_for_earlier_holds_on_its_key() {
        let mut holds = Holds::default();
        holds.place(b"key", id(1), 100);
        holds.place(b"key", id(1), 500);
        assert_eq!(holds.admit::<Sound>(b"other", None, Arrival::Plain), Admission::Serve);
        let Admission::Delay(ticket) = holds.admit::<Sound>(b"key", None, Arrival::Plain) else {
            panic!("the key is held");
        };
        holds.place(b"key", id(2), 200);
        holds.expire(99);
        assert_eq!(holds.blocked_until::<Sound>(b"key", ticket), Some(100));
        holds.expire(100);
        assert_eq!(holds.blocked_until::<Sound>(b"key", ticket), None);
        assert!(!holds.is_empty());
    }

    #[test]
    fn only_the_oldest_holder_may_prepare() {
        let mut holds = Holds::default();
        [2, 1].into_iter().for_each(|time| holds.place(b"key", id(time), 100));
        assert_eq!(holds.admit::<Sound>(b"key", Some(id(1)), Arrival::Plain), Admission::Serve);
        assert_eq!(holds.admit::<Sound>(b"key", Some(id(2)), Arrival::Plain), Admission::Reject);
        holds.release(id(1));
        assert_eq!(holds.admit::<Sound>(b"key", Some(id(2)), Arrival::Plain), Admission::Serve);
    }

    #[test]
    fn write_that_may_have_a_reservation_never_waits_for_a_hold() {
        let mut holds = Holds::default();
        holds.place(b"key", id(1), 100);
        let arrivals = [Arrival::MajorityReservation, Arrival::Offer, Arrival::Reserved];
        let admissions = arrivals.map(|arrival| holds.admit::<Sound>(b"key", None, arrival));
        assert_eq!(admissions, [Admission::Reject, Admission::Reject, Admission::Serve]);
    }

    #[test]
    fn request_that_follows_its_release_holds_nothing() {
        let mut holds = Holds::default();
        holds.release(id(1));
        holds.place(b"key", id(1), 100);
        assert!(holds.is_empty());
    }

    #[test]
    fn all_rows_of_an_object_key_are_held_together() {
        let bucket = BucketId([7; 16]);
        let key = b"key".to_vec();
        let key = VersionedKey { bucket, shard: 0, key };
        let read = |row| Call::Row { key: key.row(row).key, gate: None, request: Request::Read(Fetch::Metadata) };
        let scan = Call::Key {
            key: key.clone(),
            gate: Default::default(),
            request: version::Request::Scan(version::Window::newest(1)),
        };
        let stamped = VersionId::Stamped(Stamp::new(5, 1));
        for row in [RowId::Current, RowId::Version(VersionId::Null), RowId::Version(stamped)] {
            assert_eq!(key_of(&read(row)), key_of(&scan));
        }
    }

    #[test]
    fn read_settles_only_after_a_read_that_held_the_key() {
        let mut escalation = Escalation::default();
        let read = Request::<()>::Read(Fetch::Full);
        escalation.on_request(Audience::All, &read);
        escalation.on_request(Audience::One(Default::default()), &read);
        assert!(!escalation.is_holding());
        assert_eq!(escalation.on_rejection(), Retry::Reread);
        escalation.on_request(Audience::All, &read);
        assert_eq!(escalation.on_rejection(), Retry::Settle);
        let ballot = Stamp::ZERO;
        let purpose = Purpose::Settle;
        escalation.on_request(Audience::All, &Request::<()>::Prepare { ballot, purpose });
        assert_eq!(escalation.on_rejection(), Retry::Reread);
    }
}
