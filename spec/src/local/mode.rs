//! The coordinator's decision whether one replica's report can be returned as a [local read](super).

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
            None if R::has_flaw(Flaw::MissingRowResetsToken) => Token::None,
            // The tombstone may have been purged, while a replica that has left the partition still holds the object.
            None => Token::Quorum,
        }
    }

    fn is_met_by<R: Rules>(self, ballot: Stamp) -> bool {
        match self {
            Token::None => true,
            Token::Ballot(session_ballot) => ballot >= session_ballot || R::has_flaw(Flaw::TokenBallotIgnored),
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
        (is_fresh || R::has_flaw(Flaw::StaleReplicaServes))
            && report.describes_key::<R>()
            && self.accepts_value::<V, R>(report)
    }

    fn accepts_value<V: Value, R: Rules>(self, report: &Report<V>) -> bool {
        let is_confirmed = report.is_confirmed || R::has_flaw(Flaw::UnconfirmedRowServed);
        match (self, &report.accepted) {
            // For a versioned key, an absence must be confirmed: the null version may have been deleted and purged
            // after a PUT that the replica has missed.
            (Mode::Bounded { .. } | Mode::Offline { .. }, None) => {
                report.agrees.is_none() || is_confirmed || R::has_flaw(Flaw::PurgedNullVersionTrusted)
            }
            (Mode::Bounded { .. }, Some(_)) => is_confirmed,
            // A conditional write that reached only a minority may have lost, and its client may have been told so. Its
            // value must therefore be confirmed.
            (Mode::Offline { .. }, Some(row)) => {
                is_confirmed || row.base.is_none() || R::has_flaw(Flaw::OfflineServesProposal)
            }
            (Mode::Session { .. }, None) => R::has_flaw(Flaw::SessionTrustsMissingRow),
            (Mode::Session { token, .. }, Some(row)) => is_confirmed && token.is_met_by::<R>(row.ballot),
            (Mode::Immutable { .. }, Some(row)) if row.content.live().is_some() => is_confirmed,
            (Mode::Immutable { .. }, _) => R::has_flaw(Flaw::ImmutableMissTrusted),
        }
    }
}

impl<V> Report<V> {
    /// Whether the row alone determines the state of its key.
    fn describes_key<R: Rules>(&self) -> bool {
        let is_open = !self.gate.is_closed() || R::has_flaw(Flaw::ClosedGateServedLocally);
        is_open
            && match self.agrees {
                Some(agrees) => agrees || R::has_flaw(Flaw::DisagreementServedLocally),
                None => !self.gate.invalidates_unversioned_read::<R>(),
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;
    use crate::register::Content;
    use crate::register::tests::Text;

    const BALLOT: Stamp = Stamp::new(5, 1);

    /// Whether a bounded, a session, an offline and a content-addressed read accept the report of a fresh and confirmed
    /// value after this change.
    fn accepted_after(token: Token, change: fn(&mut Report<Text>)) -> [bool; 4] {
        let mut report = Report {
            accepted: Some(Accepted::anonymous(BALLOT, Content::Value(Text("a")))),
            is_confirmed: true,
            staleness_ms: Some(10),
            gate: Gate::Open,
            agrees: None,
        };
        change(&mut report);
        let max_stale_ms = 10;
        let modes = [
            Mode::Bounded { max_stale_ms },
            Mode::Session { max_stale_ms, token },
            Mode::Offline { max_stale_ms },
            Mode::Immutable { max_stale_ms },
        ];
        modes.map(|mode| mode.accepts::<_, Sound>(&report))
    }

    #[test]
    fn no_mode_accepts_a_stale_report_or_a_row_that_does_not_describe_its_key() {
        let accepted = |change| accepted_after(Token::None, change);
        assert_eq!(accepted(|_| ()), [true; 4]);
        assert_eq!(accepted(|report| report.staleness_ms = Some(11)), [false; 4]);
        assert_eq!(accepted(|report| report.staleness_ms = None), [false; 4]);
        assert_eq!(accepted(|report| report.gate = Gate::Closed), [false; 4]);
        assert_eq!(accepted(|report| report.gate = Gate::Enabled), [false; 4]);
        assert_eq!(accepted(|report| report.agrees = Some(false)), [false; 4]);
    }

    #[test]
    fn only_an_offline_read_accepts_an_unconfirmed_value_and_only_of_an_unconditional_write() {
        let accepted = |change| accepted_after(Token::None, change);
        assert_eq!(accepted(|report| report.is_confirmed = false), [false, false, true, false]);
        let proposal = accepted(|report| {
            report.is_confirmed = false;
            report.accepted.iter_mut().for_each(|row| row.base = Some(Stamp::ZERO));
        });
        assert_eq!(proposal, [false; 4]);
    }

    #[test]
    fn session_and_content_addressed_reads_do_not_trust_a_missing_object() {
        let accepted = |change| accepted_after(Token::None, change);
        assert_eq!(accepted(|report| report.accepted = None), [true, false, true, false]);
        let deleted = accepted(|report| (report.accepted.iter_mut()).for_each(|row| row.content = Content::Tombstone));
        assert_eq!(deleted, [true, true, true, false]);
    }

    #[test]
    fn missing_row_of_a_versioned_key_counts_only_if_its_absence_is_confirmed() {
        let accepted = |change| accepted_after(Token::None, change);
        let confirmed = accepted(|report| (report.accepted, report.agrees) = (None, Some(true)));
        assert_eq!(confirmed, [true, false, true, false]);
        let unconfirmed =
            accepted(|report| (report.accepted, report.agrees, report.is_confirmed) = (None, Some(true), false));
        assert_eq!(unconfirmed, [false; 4]);
    }

    #[test]
    fn session_read_accepts_no_value_older_than_its_token() {
        let tokens = [Token::Ballot(BALLOT), Token::Ballot(Stamp::new(6, 1)), Token::Quorum];
        assert_eq!(tokens.map(|token| accepted_after(token, |_| ())[1]), [true, false, false]);
    }
}
