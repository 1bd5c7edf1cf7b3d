//! The date by which a node decides that something irreversible is due (model-checked as claim `date`).
//!
//! Lifecycle rules, the end of a lock, the expiry of uploads and garbage collection all use [`Dates::due_us`]: the
//! latest time that this node's clock and the clocks of a majority of every active layout have reached. Only physical
//! clocks count. A stamp is no evidence of the time, because any node can raise it.
//!
//! A node also needs a second source of time before it writes. Its clock is *confirmed* once a majority is within the
//! permitted skew of it, and stays confirmed until it jumps. An unconfirmed clock may be behind, and new objects would
//! then expire early, so the node coordinates no writes. It may also be ahead, so the ballots of reads and repairs are
//! taken from the due date instead.
//!
//! A single node compares its clock with the last date that it [recorded](Record). If the clock is behind that date, the
//! record dates new data instead, but only if it has been kept without interruption: it omits the time of a shutdown.

mod record;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

pub use record::{GRACE_US, JUMP_MAX_US, Record};

use crate::flaw::{Flaw, Rules};

/// A clock step below this size is not a jump, whatever the permitted skew: a thread can be delayed between reading the
/// two clocks.
const STEP_MAX_US: u64 = 1_000_000;
/// The number of peers that can confirm a clock for writes without being a majority, if no reachable peer disagrees.
const MIN_WITNESSES: usize = 2;

/// A node's own clocks at one moment, in microseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Now {
    /// The time since the Unix epoch. It can be wrong by any amount, and can jump.
    pub wall_us: u64,
    /// The time since an arbitrary moment before the process started.
    pub monotonic_us: u64,
}

/// A peer's reply to a query for its clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The peer's wall clock.
    pub wall_us: u64,
    /// This node's monotonic time when it sent the query.
    pub sent_us: u64,
}

/// The degree to which a node's own clock is confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Trust {
    /// A majority agrees with the clock. On a single node, the clock has not jumped.
    Confirmed,
    /// The clock was confirmed earlier or by a few peers, but no majority agrees with it now.
    Retained,
    /// Too few peers have replied since the process started or the clock jumped.
    Unknown,
    /// Like `Unknown`, but the clock of a peer differs. Either clock may be wrong.
    Disputed,
    /// Most peers are ahead by at least this many microseconds, or behind if it is negative.
    Outvoted(i64),
    /// The clock of a single node has jumped.
    Jumped {
        /// The time according to the [`Record`].
        expected_us: u64,
        /// The time until the node accepts the new clock. It is `None` after a backward jump, which only an operator
        /// can confirm.
        remaining_us: Option<u64>,
    },
    /// The clock of a single node is far behind its [`Record`], and has not been accepted since the process started.
    /// Both are then too early by an unknown amount, unless the record is wrong.
    StartedBehind {
        /// The time according to the [`Record`].
        expected_us: u64,
    },
}

/// The time for each purpose, in microseconds since the Unix epoch. All are equal if all clocks are right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dates {
    /// The degree to which the node's clock is confirmed.
    pub trust: Trust,
    /// An irreversible action is due only if its time is not after this one.
    pub due_us: u64,
    /// The time of new stamps.
    pub stamp_us: u64,
    /// The creation time of new data, from which its age is counted. If the clock is uncertain, it errs on the late
    /// side.
    pub creation_us: u64,
    /// The time with which a replica compares new stamps, to reject those that are too far ahead.
    pub admission_us: u64,
}

/// A wall clock, as the time that it showed when this node's monotonic clock was zero. It changes only if that clock is
/// set or drifts.
type Origin = i128;

/// The bounds of a peer's clock, which differ by the round-trip time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Bounds {
    earliest: Origin,
    latest: Origin,
}

/// One process's knowledge of the date. `P` identifies a peer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Calendar<P> {
    skew_us: u64,
    /// The other storage nodes of each active layout.
    voters: Vec<Vec<P>>,
    readings: BTreeMap<P, Bounds>,
    /// This node's clock at the last call.
    own_origin: Origin,
    /// The monotonic time at which the process started.
    started_us: u64,
    /// The monotonic time at which the last jump was noticed.
    jumped_us: Option<u64>,
    /// This node's clock when it was last confirmed.
    confirmed: Option<Origin>,
    trust: Trust,
    /// The latest clock that a majority has reached, if a majority is reachable.
    agreed: Option<Origin>,
    /// The last due date. It does not advance without a majority.
    due_us: u64,
    /// The record, and the monotonic time at which it was current.
    record: Option<(Record, u64)>,
    /// Whether the record may omit a shutdown, because this process has not yet accepted its clock.
    is_record_stale: bool,
}

impl Now {
    fn origin(self) -> Origin {
        Origin::from(self.wall_us) - Origin::from(self.monotonic_us)
    }

    /// The time that a clock shows now.
    fn time_on(self, clock: Origin) -> u64 {
        u64::try_from((clock + Origin::from(self.monotonic_us)).max(0)).unwrap_or(u64::MAX)
    }
}

impl Trust {
    /// Whether the node may coordinate writes.
    pub fn allows_writes(self) -> bool {
        matches!(self, Trust::Confirmed | Trust::Retained | Trust::Jumped { .. })
    }

    /// Whether the node may run the workers that delete by date. They are still limited by [`Dates::due_us`].
    pub fn allows_expiry(self) -> bool {
        matches!(self, Trust::Confirmed | Trust::Retained)
    }

    /// Whether the node may run the block collector, which is limited by [`Calendar::collection_us`]. It removes only
    /// what no row refers to, so it continues while a single node waits to accept a forward jump.
    pub fn allows_collection(self) -> bool {
        self.allows_expiry() || matches!(self, Trust::Jumped { remaining_us, .. } if remaining_us.is_some())
    }
}

impl Dates {
    /// The dates of a clock that is known to be right.
    pub fn exact(wall_us: u64) -> Self {
        Dates {
            trust: Trust::Confirmed,
            due_us: wall_us,
            stamp_us: wall_us,
            creation_us: wall_us,
            admission_us: wall_us,
        }
    }

    /// The time with which a replica compares new stamps, to reject those that are too far ahead. `greatest_us` is the
    /// greatest stamp that the replica has stored. Only flawed rules use it, because it may come from a wrong clock.
    pub fn admission<R: Rules>(&self, greatest_us: u64) -> u64 {
        if R::has_flaw(Flaw::DueByOwnClock) { self.admission_us.max(greatest_us) } else { self.admission_us }
    }
}

/// How much later than usual the deadline of a write must be if its row rejects stamps up to `row_us`. Ballots never
/// decrease, so a row with a ballot from the future could otherwise not be written until that time.
pub fn deadline_extension_us<R: Rules>(clock_us: u64, row_us: u64) -> u64 {
    if R::has_flaw(Flaw::StampsFromOwnClock) { 0 } else { row_us.saturating_sub(clock_us) }
}

impl<P: Copy + Ord> Calendar<P> {
    /// The knowledge of a process that starts now. `voters` are the other storage nodes of each active layout.
    pub fn new(skew_us: u64, voters: Vec<Vec<P>>, now: Now) -> Self {
        Calendar {
            skew_us,
            voters,
            readings: BTreeMap::new(),
            own_origin: now.origin(),
            started_us: now.monotonic_us,
            jumped_us: None,
            confirmed: None,
            trust: Trust::Unknown,
            agreed: None,
            due_us: 0,
            record: None,
            is_record_stale: false,
        }
    }

    /// Continues from the record of an earlier process. Without a record, a single node accepts its clock.
    pub fn restore(&mut self, record: Record, now: Now) {
        (self.record, self.is_record_stale) = (Some((record, now.monotonic_us)), true);
    }

    /// The record that a single node must persist, as of the last call of [`Calendar::dates`].
    pub fn record(&self) -> Option<Record> {
        self.record.filter(|_| self.is_alone()).map(|(record, _)| record)
    }

    /// Whether there is no other storage node.
    pub fn is_alone(&self) -> bool {
        self.voters.iter().all(Vec::is_empty)
    }

    /// The monotonic time at which the last jump of this node's clock was noticed.
    pub fn jumped_us(&self) -> Option<u64> {
        self.jumped_us
    }

    /// Replaces the voters after a layout change.
    pub fn set_voters<R: Rules>(&mut self, voters: Vec<Vec<P>>, now: Now) {
        self.detect_jump::<R>(now);
        self.voters = voters;
        self.evaluate::<R>(now);
    }

    /// Records the clock of a peer, or `None` if the peer did not reply.
    pub fn on_reading<R: Rules>(&mut self, peer: P, reading: Option<Reading>, now: Now) {
        self.detect_jump::<R>(now);
        match reading.filter(|reading| Some(reading.sent_us) >= self.jumped_us) {
            Some(reading) => {
                let origin = |monotonic_us| Origin::from(reading.wall_us) - Origin::from(monotonic_us);
                let earliest = origin(now.monotonic_us);
                let latest = origin(reading.sent_us);
                self.readings.insert(peer, Bounds { earliest, latest });
            }
            None if self.readings.remove(&peer).is_none() => return,
            None => {}
        }
        self.evaluate::<R>(now);
    }

    /// An operator confirms that the clock of a single node is right.
    pub fn confirm(&mut self, now: Now) {
        (self.record, self.is_record_stale) = (Some((Record::at(now.wall_us), now.monotonic_us)), false);
    }

    /// The dates at this moment.
    pub fn dates<R: Rules>(&mut self, now: Now) -> Dates {
        self.detect_jump::<R>(now);
        if self.is_alone() {
            let (record, since_us) = self.record.unwrap_or((Record::at(now.wall_us), now.monotonic_us));
            let record = record.advanced::<R>(now.monotonic_us.saturating_sub(since_us), now.wall_us);
            self.record = Some((record, now.monotonic_us));
            let dates = record.dates(now.wall_us, self.is_record_stale && !R::has_flaw(Flaw::StaleRecordDatesWrites));
            self.is_record_stale &= dates.trust != Trust::Confirmed;
            return dates;
        }
        if let Some(agreed) = self.agreed {
            self.due_us = now.time_on(agreed).min(now.wall_us);
        }
        let mut dates = Dates { trust: self.trust, ..Dates::exact(now.wall_us) };
        if !R::has_flaw(Flaw::DueByOwnClock) {
            dates.due_us = self.due_us.min(now.wall_us);
        }
        if !self.trust.allows_writes() {
            let peers = self.readings.values().map(|peer| now.time_on(peer.earliest));
            dates.stamp_us = dates.due_us;
            dates.admission_us = self.confirmed.map_or(0, |clock| now.time_on(clock)).max(now.wall_us);
            dates.creation_us = peers.fold(dates.admission_us, u64::max);
        }
        dates
    }

    /// The time with which the block collector compares the end of a grace period of `grace_us` (model-checked as claim
    /// `grace`). It is the due date, unless a single node waits to accept a forward jump.
    ///
    /// Such a node dates its deletion marks by its clock, which the due date may not reach for years. It therefore uses
    /// that clock once it has run for a grace period without a jump. An older mark has then waited for that long, and the
    /// age of a newer one is running time.
    pub fn collection_us<R: Rules>(&mut self, now: Now, grace_us: u64) -> u64 {
        let dates = self.dates::<R>(now);
        let steady_us = now.monotonic_us.saturating_sub(self.jumped_us.unwrap_or(self.started_us));
        let is_steady = steady_us >= grace_us || R::has_flaw(Flaw::JumpEndsGrace);
        if dates.trust.allows_collection() && !dates.trust.allows_expiry() && is_steady {
            dates.creation_us
        } else {
            dates.due_us
        }
    }

    /// Discards the readings if this node's clock has jumped. Otherwise, a peer that was wrong a moment ago could
    /// confirm it.
    fn detect_jump<R: Rules>(&mut self, now: Now) {
        let before = core::mem::replace(&mut self.own_origin, now.origin());
        if self.is_jump(before) {
            if !R::has_flaw(Flaw::ReadingsOutliveJump) {
                self.readings.clear();
            }
            self.jumped_us = Some(now.monotonic_us);
            self.evaluate::<R>(now);
        }
    }

    fn is_jump(&self, from: Origin) -> bool {
        self.own_origin.abs_diff(from) > u128::from(self.skew_us.max(STEP_MAX_US))
    }

    /// Recomputes the clock that a majority has reached, and the trust in this node's clock.
    fn evaluate<R: Rules>(&mut self, now: Now) {
        if self.is_alone() {
            (self.trust, self.agreed) = (Trust::Unknown, None);
            return;
        }
        let reached = self.voters.iter().map(|set| self.reached_by_majority(set));
        self.agreed = reached.min().flatten();
        self.trust = self.assess::<R>();
        if self.trust == Trust::Confirmed {
            self.confirmed = Some(self.own_origin);
            self.confirm(now);
        }
    }

    /// The latest clock that enough of these peers have reached to be a majority together with this node.
    fn reached_by_majority(&self, set: &[P]) -> Option<Origin> {
        let Some(rank) = peers_needed(set).checked_sub(1) else {
            return Some(Origin::from(u64::MAX));
        };
        let readings = set.iter().filter_map(|peer| self.readings.get(peer));
        let mut clocks: Vec<Origin> = readings.map(|peer| peer.earliest).collect();
        clocks.sort_unstable();
        clocks.into_iter().rev().nth(rank)
    }

    /// By how much a peer's clock is certainly ahead; zero if it is within the permitted skew.
    fn offset(&self, peer: &P) -> Option<i64> {
        let bounds = self.readings.get(peer)?;
        let offset = (bounds.earliest - self.own_origin).max(0) + (bounds.latest - self.own_origin).min(0);
        let offset = i64::try_from(offset).unwrap_or(if offset < 0 { i64::MIN } else { i64::MAX });
        Some(if offset.unsigned_abs() > self.skew_us { offset } else { 0 })
    }

    /// Compares this node's clock with the readings of its peers.
    fn assess<R: Rules>(&self) -> Trust {
        let mut peers = self.voters.concat();
        peers.sort_unstable();
        peers.dedup();
        let mut offsets: Vec<i64> = peers.iter().filter_map(|peer| self.offset(peer)).collect();
        offsets.sort_unstable();
        let behind = &offsets[..offsets.partition_point(|offset| *offset < 0)];
        let ahead = &offsets[offsets.partition_point(|offset| *offset <= 0)..];
        if let Some(majority) = [ahead, behind].into_iter().find(|side| side.len() * 2 > peers.len()) {
            return Trust::Outvoted(majority[majority.len() / 2]);
        }
        let confirms =
            |set: &Vec<P>| set.iter().filter(|peer| self.offset(peer) == Some(0)).count() >= peers_needed(set);
        if self.voters.iter().all(confirms) {
            return Trust::Confirmed;
        }
        let is_disputed = !ahead.is_empty() || !behind.is_empty();
        let is_retained = self.confirmed.is_some_and(|clock| !self.is_jump(clock))
            || (!is_disputed && offsets.len() >= MIN_WITNESSES)
            || R::has_flaw(Flaw::DueByOwnClock)
            || R::has_flaw(Flaw::StampsFromOwnClock)
            || (!ahead.is_empty() && R::has_flaw(Flaw::DisputedClockWrites));
        match (is_retained, is_disputed) {
            (true, _) => Trust::Retained,
            (false, true) => Trust::Disputed,
            (false, false) => Trust::Unknown,
        }
    }
}

/// How many of these peers are a majority together with this node.
fn peers_needed<P>(set: &[P]) -> usize {
    set.len().div_ceil(2)
}
