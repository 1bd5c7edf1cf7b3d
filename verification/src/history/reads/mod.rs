//! The checker for [local reads](trellis_spec::local) (claims L1 to L4 and A2) and searches (Q1).
//!
//! A *local read* is served by one replica instead of a quorum (docs/design/local-reads.md). It must return a state
//! that its key had at some time between a *horizon* and the response. It is therefore a linearizable read whose start
//! is moved back to the horizon, and [`check`](super::check) decides the rest. The end of the read does not move, so a
//! later linearizable read must not return anything older, but a later local read may.
//!
//! | Read | Horizon |
//! |---|---|
//! | Bounded or offline | Its start, minus the lower of the bound and the reported staleness. |
//! | Session | The same, but not before the operation that returned its token can have taken effect. |
//! | Content-addressed, without deletion | Its start. |
//!
//! These are necessary conditions, so a valid history is never rejected.
//!
//! A write with an unknown outcome can take effect just before any later write, so a violation of L1 is mostly visible
//! on keys that are no longer written. A saved history has the moved starts, and omits the results of searches and of
//! the offline reads that are exempt from L1.

mod allowances;
mod horizon;
mod search;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};

use super::anomaly::{Finding, Kind};
use super::report::FindingReport;
use super::{Action, Operation};

/// The resolution of a reported staleness, which a replica measures in whole milliseconds.
pub const STALENESS_RESOLUTION_NS: u64 = 1_000_000;

/// A history in which some reads were local. Times and durations are in nanoseconds.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The operations, in the order of their responses.
    pub operations: Vec<Operation>,
    /// The reads that a single replica served, by index. All other reads must be linearizable.
    pub local_reads: BTreeMap<usize, LocalRead>,
    /// The indices of the listings that are searches. They all have the same filter.
    pub searches: BTreeSet<usize>,
    /// The values that the filter matches.
    pub matching: BTreeSet<String>,
}

/// A read that a single replica served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalRead {
    /// The guarantee that the client requested.
    pub mode: Mode,
    /// The greatest staleness that the bucket allows in this mode.
    pub bound: u64,
    /// The staleness that the response reported.
    pub staleness: u64,
}

/// The guarantee of a local read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The read may be stale up to a bound (L1 and L2).
    Bounded,
    /// A bounded read that may have been served without a quorum (L2 and L3).
    Offline,
    /// A bounded read that is no older than the operation that returned its session token (L1, L2 and L4).
    Session {
        /// The index of the operation that returned the token, if the read had one.
        after: Option<usize>,
    },
    /// A read in a content-addressed bucket without deletion (A2).
    ContentAddressed,
}

/// A guarantee. Each is checked together with those before it, and a violation is attributed to the first that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Claim {
    /// The operations other than local reads and searches are linearizable.
    Linearizability,
    /// A local read returns a chosen value.
    L1,
    /// An offline read returns a chosen value, or that of an unconditional write that has not failed.
    L3,
    /// A local read is within its staleness bound.
    L2,
    /// A session read is no older than its token.
    L4,
    /// A content-addressed read is linearizable as to the existence of the object.
    A2,
    /// For each key, a search is a linearizable read of whether the filter matches.
    Q1,
}

/// A violated claim, and the operations that contradict each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The claim.
    pub claim: Claim,
    /// The key and the operations.
    pub finding: Finding,
}

/// The result of a check.
#[derive(Debug, Default)]
pub struct Verdict {
    /// At most one violation for each key.
    pub violations: Vec<Violation>,
    /// The number of keys.
    pub keys: usize,
    /// The keys for which the search for a linearization reached its limit.
    pub undecided: BTreeSet<String>,
}

/// A violation together with its history, for display.
pub struct Explanation<'a> {
    /// The violation.
    pub violation: &'a Violation,
    /// The history.
    pub history: &'a History,
}

impl History {
    /// An ordinary history, in which each local read starts at its horizon and searches have no result.
    pub fn with_horizons(&self) -> Vec<Operation> {
        horizon::apply(self, Claim::A2).operations
    }

    /// Checks all claims.
    pub fn check(&self) -> Verdict {
        let adjusted = horizon::apply(self, Claim::A2);
        let result = super::check(&adjusted.operations);
        let mut verdict =
            Verdict { violations: Vec::new(), keys: result.keys, undecided: result.undecided.into_iter().collect() };
        if !result.findings.is_empty() {
            for claim in [Claim::Linearizability, Claim::L1, Claim::L3, Claim::L2, Claim::L4] {
                verdict.add(claim, super::check(&horizon::apply(self, claim).operations).findings);
            }
        }
        verdict.add(Claim::A2, result.findings);
        verdict.add(Claim::L2, self.reads_beyond_bound());
        verdict.add(Claim::L4, adjusted.older_than_token);
        if !self.searches.is_empty() {
            let result = super::check(&search::project(self));
            verdict.add(Claim::Q1, result.findings);
            verdict.undecided.extend(result.undecided);
        }
        verdict
    }

    /// The reads whose own response reports more staleness than the bucket allows.
    fn reads_beyond_bound(&self) -> Vec<Finding> {
        let reads = self.local_reads.iter();
        let stale = reads.filter(|(_, read)| read.staleness > read.bound);
        stale.map(|(index, _)| self.finding(Kind::TooStale, vec![*index])).collect()
    }

    fn finding(&self, kind: Kind, operations: Vec<usize>) -> Finding {
        let key = match &self.operations[operations[0]].action {
            Action::Get { key, .. } | Action::Put { key, .. } | Action::Delete { key, .. } => key.clone(),
            Action::List { prefix, .. } => prefix.clone(),
        };
        Finding { key, kind, operations }
    }
}

impl Verdict {
    fn add(&mut self, claim: Claim, findings: Vec<Finding>) {
        for finding in findings {
            if self.violations.iter().all(|violation| violation.finding.key != finding.key) {
                self.violations.push(Violation { claim, finding });
            }
        }
    }
}

impl Display for Explanation<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Violation { claim, finding } = self.violation;
        let history = &self.history.operations;
        write!(f, "{claim:?} is violated: {}", FindingReport { finding, history })?;
        let seconds = |nanoseconds: u64| nanoseconds as f64 / 1e9;
        for index in &finding.operations {
            let start = seconds(history[*index].call);
            if self.history.searches.contains(index) {
                writeln!(f, "  the listing at {start:.6} s is a search")?;
            }
            let Some(read) = self.history.local_reads.get(index) else {
                continue;
            };
            let mode = match read.mode {
                Mode::Bounded => "bounded".to_owned(),
                Mode::Offline => "bounded, possibly offline".to_owned(),
                Mode::Session { after: None } => "session without a token".to_owned(),
                Mode::Session { after: Some(after) } => {
                    format!("session after the request at {:.6} s", seconds(history[after].call))
                }
                Mode::ContentAddressed => "content-addressed".to_owned(),
            };
            let staleness = seconds(read.staleness);
            writeln!(f, "  the GET at {start:.6} s is local: {mode}, staleness {staleness:.3} s")?;
        }
        Ok(())
    }
}
