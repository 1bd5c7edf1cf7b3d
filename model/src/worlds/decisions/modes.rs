//! The choice of a read mode at a site with one replica of a key ([`trellis_spec::local::Policy`]).
//!
//! The key starts with an object from before versioning, whose ballot is from a clock that was ahead. The replica's
//! reports are correct by construction; claims L1 to L4 check how a replica produces them.
//!
//! | Letter | Actor |
//! |---|---|
//! | `T` | Advances the time. |
//! | `W` | Writes two versions, and gives the session their tokens. |
//! | `S` | Brings the replica up to date. |
//! | `U` | Makes the other replicas unreachable, one at a time. |
//! | `R` | Reads with any guarantee. |

use trellis_spec::gate::Gate;
use trellis_spec::local::{Connectivity, Guarantee, Policy, Report, Token};
use trellis_spec::register::{Accepted, Content};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{RowId, VersionId};

use super::key::{object, replica_sets};
use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const IS_WITHIN_BOUND: &str = "a local read exceeds the staleness bound only offline, and never in a session";
const MEETS_TOKEN: &str = "a session read is no older than its token";
const SERVED_OFFLINE: &str = "an offline read exceeds the staleness bound";
const SERVED_IN_SESSION: &str = "a session reads its write locally";

const MAX_STALE_MS: u64 = 1;
const OFFLINE_LIMIT_MS: u64 = 2;
const POLICY: Policy =
    Policy { max_stale_ms: MAX_STALE_MS, offline_limit_ms: Some(OFFLINE_LIMIT_MS), is_permanent: false };
const REPLICAS: usize = 3;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Site {
    now_ms: u64,
    /// When each version was acknowledged.
    writes_ms: Vec<u64>,
    /// The number of versions that the replica has, and when it was last up to date.
    local_writes: usize,
    compared_ms: u64,
    unreachable: u64,
}

/// The row and the ballot of the key after this number of writes.
fn position(writes: usize) -> (RowId, Stamp) {
    match writes {
        0 => (RowId::Version(VersionId::Null), Stamp::new(9, 0)),
        _ => (RowId::Current, Stamp::new(writes as u64, 0)),
    }
}

impl Site {
    fn read(&self, choice: usize, findings: &mut Findings) -> Option<&'static str> {
        let (row, ballot) = position(self.local_writes);
        let (token_row, token_ballot) = position(self.writes_ms.len());
        let token = Token::Ballot(token_ballot).for_row::<_, MutantRules>(token_row, row);
        let (guarantee, description) = [
            (Guarantee::Bounded, "bounded read"),
            (Guarantee::ContentAddressed, "read of a content-addressed object"),
            (Guarantee::Session(Token::None), "first read of a session"),
            (Guarantee::Session(token), "session read"),
        ][choice];
        let report = Report {
            accepted: Some(Accepted::anonymous(ballot, Content::Value(object(0)))),
            is_confirmed: true,
            staleness_ms: Some(self.now_ms - self.compared_ms),
            gate: Gate::Enabled,
            agrees: Some(true),
        };
        let connectivity = Connectivity::of::<MutantRules>(&replica_sets(REPLICAS), |node| node.0 < self.unreachable);
        let mode = POLICY.mode::<MutantRules>(guarantee, connectivity)?;
        mode.accepts::<_, MutantRules>(&report).then_some(())?;

        let missed_for_ms = self.writes_ms.get(self.local_writes).map(|write_ms| self.now_ms - write_ms);
        let is_extended = self.unreachable > 1 && !matches!(guarantee, Guarantee::Session(_));
        let bound_ms = if is_extended { OFFLINE_LIMIT_MS } else { MAX_STALE_MS };
        findings.require(IS_WITHIN_BOUND, missed_for_ms <= Some(bound_ms));
        findings.witness(SERVED_OFFLINE, missed_for_ms > Some(MAX_STALE_MS));
        if guarantee == Guarantee::Session(token) {
            findings.require(MEETS_TOKEN, missed_for_ms.is_none());
            findings.witness(SERVED_IN_SESSION, self.local_writes > 0);
        }
        Some(description)
    }
}

impl System for Site {
    const INVARIANTS: &[&str] = &[IS_WITHIN_BOUND, MEETS_TOKEN];
    const WITNESSES: &[&str] = &[SERVED_OFFLINE, SERVED_IN_SESSION];

    fn new(_: &str, _: usize) -> Self {
        Site::default()
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'T' => ("time", 1),
            'W' => ("writer", 1),
            'S' => ("repair", 1),
            'U' => ("network", 1),
            _ => ("reader", 4),
        }
    }

    fn step(&mut self, letter: char, action: Action, findings: &mut Findings) -> Option<&'static str> {
        Some(match letter {
            'T' if self.now_ms <= OFFLINE_LIMIT_MS => {
                self.now_ms += 1;
                "advance"
            }
            'W' if self.writes_ms.len() < 2 => {
                self.writes_ms.push(self.now_ms);
                "write a version"
            }
            'S' if self.unreachable < 2 => {
                (self.local_writes, self.compared_ms) = (self.writes_ms.len(), self.now_ms);
                "bring the replica up to date"
            }
            'U' if self.unreachable < 2 => {
                self.unreachable += 1;
                "disconnect another replica"
            }
            'R' => self.read(action.choice, findings)?,
            _ => return None,
        })
    }

    fn facts(&self) -> Vec<String> {
        vec![
            format!("time {}", self.now_ms),
            format!("the replica has {} of {} versions", self.local_writes, self.writes_ms.len()),
            format!("{} replicas are unreachable", self.unreachable),
        ]
    }
}
