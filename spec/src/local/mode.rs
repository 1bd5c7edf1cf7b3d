//! The coordinator's decision whether one replica's report can be returned as a [local read](super). The parent module
//! states the claims L1 to L4 and A2.

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
use crate::gate::Gate;
use crate::register::{Accepted, Value};
use crate::stamp::Stamp;

/// One replica's state of a row, at one instant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Report<V> {
    /// The row's value, if it has one.
    pub accepted: Option<Accepted<V>>,
    /// Whether that value is [confirmed](super::Ledger::is_confirmed), or else its
    /// [absence](super::Ledger::is_absence_confirmed).
    pub is_confirmed: bool,
    /// The replica's [staleness](super::Ledger::staleness_ms).
    pub staleness_ms: Option<u64>,
    /// The replica's [gate](crate::gate) for the row's bucket.
    pub gate: Gate,
    /// For a versioned key, whether the current row [agrees](crate::version::KeyRows::agrees) with the version rows.
    pub agrees: Option<bool>,
}

/// The newest state of one row that a session has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Token {
    /// The session has not used the row.
    None,
    /// The value with this ballot, which a majority has accepted.
    Ballot(Stamp),
    /// A state without a ballot, such as a missing row. Only a quorum can show that a value is no older.
    Quorum,
}

/// The guarantee that a local read must meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mode {
    /// The value was chosen, and is within the staleness bound (L1 and L2).
    Bounded {
        /// The staleness bound.
        max_stale_ms: u64,
    },
    /// Like `Bounded`, and the value is no older than the one that the session last read or wrote (L4).
    Session {
        /// The staleness bound.
        max_stale_ms: u64,
        /// The client's token for the row.
        token: Token,
    },
    /// Like `Bounded`, but the value may come from a write with an unknown outcome (L2 and L3). A coordinator uses it
    /// only if no quorum responds.
    Offline {
        /// The staleness bound.
        max_stale_ms: u64,
    },
    /// A read of a content-addressed object: L1 and L2 if the object is found, and linearizable if it is not. Without
    /// deletion, the bound is `u64::MAX` and A2 holds.
    Immutable {
        /// The staleness bound.
        max_stale_ms: u64,
    },
}

impl Token {
    /// The token of a read that returned this row.
    pub fn of<V, R: Rules>(row: Option<&Accepted<V>>) -> Token {
        match row {
            Some(row) => Token::Ballot(row.ballot),
            None if R::lacks(Flaw::MissingRowResetsToken) => Token::None,
            // The tombstone may have been purged, while a replica that has left the partition still holds the object.
            None => Token::Quorum,
        }
    }

    fn is_met_by<R: Rules>(self, ballot: Stamp) -> bool {
        match self {
            Token::None => true,
            Token::Ballot(session_ballot) => ballot >= session_ballot || R::lacks(Flaw::TokenBallotIgnored),
            Token::Quorum => false,
        }
    }
}

impl Mode {
    /// The staleness bound.
    pub fn max_stale_ms(self) -> u64 {
        match self {
            Mode::Bounded { max_stale_ms }
            | Mode::Session { max_stale_ms, .. }
            | Mode::Offline { max_stale_ms }
            | Mode::Immutable { max_stale_ms } => max_stale_ms,
        }
    }

    /// Whether a read in this mode may return the report's value.
    pub fn accepts<V: Value, R: Rules>(self, report: &Report<V>) -> bool {
        let is_fresh = report.staleness_ms.is_some_and(|ms| ms <= self.max_stale_ms());
        (is_fresh || R::lacks(Flaw::StaleReplicaServes))
            && report.describes_key::<R>()
            && self.accepts_value::<V, R>(report)
    }

    fn accepts_value<V: Value, R: Rules>(self, report: &Report<V>) -> bool {
        let is_confirmed = report.is_confirmed || R::lacks(Flaw::UnconfirmedRowServed);
        match (self, &report.accepted) {
            // A versioned key's null version may have been deleted after a PUT that the replica has missed.
            (Mode::Bounded { .. } | Mode::Offline { .. }, None) => {
                report.agrees.is_none() || is_confirmed || R::lacks(Flaw::PurgedNullVersionTrusted)
            }
            (Mode::Bounded { .. }, Some(_)) => is_confirmed,
            // A conditional write that reached a minority may have lost, and its client may have received that result.
            (Mode::Offline { .. }, Some(row)) => {
                is_confirmed || row.base.is_none() || R::lacks(Flaw::OfflineServesProposal)
            }
            (Mode::Session { .. }, None) => R::lacks(Flaw::SessionTrustsMissingRow),
            (Mode::Session { token, .. }, Some(row)) => is_confirmed && token.is_met_by::<R>(row.ballot),
            (Mode::Immutable { .. }, Some(row)) if row.content.live().is_some() => is_confirmed,
            (Mode::Immutable { .. }, _) => R::lacks(Flaw::ImmutableMissTrusted),
        }
    }
}

impl<V> Report<V> {
    /// Whether the row alone determines the state of its key.
    fn describes_key<R: Rules>(&self) -> bool {
        let is_open = !self.gate.is_closed() || R::lacks(Flaw::ClosedGateServedLocally);
        is_open
            && match self.agrees {
                Some(agrees) => agrees || R::lacks(Flaw::DisagreementServedLocally),
                None => !self.gate.invalidates_unversioned_read::<R>(),
            }
    }
}
