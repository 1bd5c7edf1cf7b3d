//! Reservations: the delay that lets a [`Once`](crate::register::Once) reach its quorum (model-checked as claim
//! `holds`).
//!
//! A write whose offer one replica has accepted cannot take a second stamp. It therefore needs the replica that agreed
//! to its stamp, which must not accept or promise a higher ballot in the meantime.
//!
//! - A reservation delays every request with a higher ballot for its [key](crate::hold::key_of), including write-backs
//!   and proposals. Requests wait only for lower stamps, so there is no cycle.
//! - It ends when the replica has served the coordinator's own `Write`, with a release, or when it expires.
//! - A new reservation does not wait. It must exceed the delayed ballots, so that they do not starve.
//!
//! Like [holds](crate::hold), reservations only delay or reject requests, as the network may. No result depends on
//! them, and they are kept only in memory.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::flaw::{Flaw, Rules};
use crate::peer::Call;
use crate::register::{Purpose, Request};
use crate::row::RowKey;
use crate::stamp::Stamp;
use crate::version;

/// The number of ended reservations that a replica remembers, because a write or a release can overtake the request
/// that it ends.
const ENDED_MAX: usize = 256;

/// What a request means for the reservations of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It reserves this stamp, and never waits for another reservation.
    Reserves {
        /// The stamp.
        stamp: Stamp,
        /// Whether this replica is the only one that was asked.
        is_alone: bool,
    },
    /// It can raise the row's promise to this ballot.
    Raises(Stamp),
    /// As `Raises`, and it ends the reservation of this stamp once it has been served.
    Writes(Stamp),
}

impl Effect {
    /// The effect of a request; `None` for a read.
    pub fn of<V, R: Rules>(request: &Request<V>) -> Option<Effect> {
        Some(match request {
            Request::Read(_) => return None,
            &Request::Prepare { ballot: stamp, purpose: Purpose::Reserve { is_alone, .. } } => {
                Effect::Reserves { stamp, is_alone }
            }
            Request::Prepare { ballot, .. } => Effect::Raises(*ballot),
            Request::Write(new) => Effect::Writes(new.ballot),
            // After a write-back of the reserved value, a higher ballot could otherwise replace it before the writer
            // has this replica's acceptance.
            Request::WriteBack(new) if R::has_flaw(Flaw::WriteBackEndsReservation) => Effect::Writes(new.ballot),
            Request::WriteBack(new) | Request::Accept(new) => Effect::Raises(new.ballot),
        })
    }

    /// The effect of a call, if it has one.
    pub fn of_call<R: Rules>(call: &Call) -> Option<Effect> {
        if let Call::Row { request, .. } = call {
            return Effect::of::<_, R>(request);
        }
        let Call::Key { request: version::Request::Row(_, request), .. } = call else {
            return None;
        };
        Effect::of::<_, R>(request)
    }

    /// The ballot of the request.
    pub fn ballot(self) -> Stamp {
        let (Effect::Reserves { stamp, .. } | Effect::Raises(stamp) | Effect::Writes(stamp)) = self;
        stamp
    }
}

/// The reservations on one replica. There is at most one for each write in flight.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Reservations {
    /// Sorted by key and stamp.
    active: Vec<Reservation>,
    ended: VecDeque<Stamp>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Reservation {
    key: RowKey,
    stamp: Stamp,
    expires_ms: u64,
    /// The highest ballot that the reservation has delayed.
    delayed: Stamp,
}

impl Reservations {
    /// Whether no key is reserved. A reservation that has expired counts until [`Self::expire`] removes it.
    pub fn is_empty(&self) -> bool {
        self.active.is_empty()
    }

    /// Reserves `stamp` until `expires_ms`. A repeated request does not extend the reservation. The caller serves the
    /// request afterwards, and [cancels](Self::cancel) the reservation unless the replica agrees.
    ///
    /// Fails with the delayed ballot that the stamp must exceed, for a [rejection](crate::hold::rejection).
    pub fn reserve<R: Rules>(&mut self, key: &[u8], stamp: Stamp, expires_ms: u64) -> Result<(), Stamp> {
        let Err(index) = self.find(key, stamp) else {
            return Ok(());
        };
        let delayed = self.on(key).map(|reservation| reservation.delayed).max();
        if let Some(delayed) = delayed.filter(|delayed| *delayed > stamp)
            && !R::has_flaw(Flaw::ReservationOvertakesDelayed)
        {
            return Err(delayed);
        }
        if !self.ended.contains(&stamp) {
            let reservation = Reservation { key: key.to_vec(), stamp, expires_ms, delayed: Stamp::ZERO };
            self.active.insert(index, reservation);
        }
        Ok(())
    }

    /// Whether `stamp` is reserved for `key`.
    pub fn is_reserved(&self, key: &[u8], stamp: Stamp) -> bool {
        self.find(key, stamp).is_ok()
    }

    /// Decides on a request that [raises](Effect::Raises) or [writes](Effect::Writes) `ballot`. If it must wait,
    /// records that, and returns [`Self::blocked_until`]. Delayed requests resume in the order of their ballots.
    pub fn delay<R: Rules>(&mut self, key: &[u8], ballot: Stamp) -> Option<u64> {
        let until_ms = self.blocked_until::<R>(key, ballot)?;
        let first = self.first_of(key);
        let blocks = |reservation: &&mut Reservation| reservation.key == key && reservation.stamp < ballot;
        for reservation in self.active[first..].iter_mut().take_while(blocks) {
            reservation.delayed = reservation.delayed.max(ballot);
        }
        Some(until_ms)
    }

    /// The time at which the last reservation below `ballot` expires, or `None` if there is none.
    pub fn blocked_until<R: Rules>(&self, key: &[u8], ballot: Stamp) -> Option<u64> {
        let blocks = |reservation: &&Reservation| reservation.stamp < ballot && !R::has_flaw(Flaw::ReservationIgnored);
        let blocking = self.on(key).filter(blocks);
        blocking.map(|reservation| reservation.expires_ms).max()
    }

    /// Ends the reservation of `stamp`, because its write has been served or its coordinator has given up the stamp.
    pub fn release(&mut self, stamp: Stamp) {
        self.cancel(stamp);
        self.ended.truncate(ENDED_MAX - 1);
        self.ended.push_front(stamp);
    }

    /// Removes a reservation to which the replica has not agreed. The stamp can be reserved again, for example under a
    /// newer view.
    pub fn cancel(&mut self, stamp: Stamp) {
        self.active.retain(|reservation| reservation.stamp != stamp);
    }

    /// Removes the reservations that have expired.
    pub fn expire(&mut self, now_ms: u64) {
        self.active.retain(|reservation| reservation.expires_ms > now_ms);
    }

    fn find(&self, key: &[u8], stamp: Stamp) -> Result<usize, usize> {
        (self.active).binary_search_by(|reservation| (&reservation.key[..], reservation.stamp).cmp(&(key, stamp)))
    }

    fn first_of(&self, key: &[u8]) -> usize {
        self.active.partition_point(|reservation| &reservation.key[..] < key)
    }

    fn on(&self, key: &[u8]) -> impl Iterator<Item = &Reservation> {
        let from_first = self.active[self.first_of(key)..].iter();
        from_first.take_while(move |reservation| reservation.key == key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;

    fn stamp(time: u64) -> Stamp {
        Stamp::new(time, 1)
    }

    #[test]
    fn reservation_delays_only_higher_ballots_of_its_key_until_it_ends() {
        let mut reservations = Reservations::default();
        for (time, expires_ms) in [(7, 200), (5, 100), (5, 900)] {
            assert_eq!(reservations.reserve::<Sound>(b"key", stamp(time), expires_ms), Ok(()));
        }
        let delays = [4, 5, 6, 8].map(|time| reservations.delay::<Sound>(b"key", stamp(time)));
        assert_eq!(delays, [None, None, Some(100), Some(200)]);
        assert_eq!(reservations.delay::<Sound>(b"kex", stamp(8)), None);
        reservations.expire(100);
        assert_eq!(reservations.blocked_until::<Sound>(b"key", stamp(6)), None);
        reservations.release(stamp(7));
        assert!(reservations.is_empty());
    }

    #[test]
    fn only_a_new_reservation_must_exceed_the_delayed_ballots() {
        let mut reservations = Reservations::default();
        assert_eq!(reservations.reserve::<Sound>(b"key", stamp(5), 100), Ok(()));
        reservations.delay::<Sound>(b"key", stamp(8));
        let results = [5, 6, 9].map(|time| reservations.reserve::<Sound>(b"key", stamp(time), 100));
        assert_eq!(results, [Ok(()), Err(stamp(8)), Ok(())]);
    }

    #[test]
    fn released_stamp_reserves_nothing_but_a_cancelled_one_does() {
        let mut reservations = Reservations::default();
        reservations.release(stamp(5));
        reservations.cancel(stamp(6));
        for (time, is_reserved) in [(5, false), (6, true)] {
            assert_eq!(reservations.reserve::<Sound>(b"key", stamp(time), 100), Ok(()));
            assert_eq!(reservations.is_reserved(b"key", stamp(time)), is_reserved);
        }
    }
}
