//! Describes the violations of a run, each with the operations that show it and the faults that preceded it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::journal::{FailedCheck, InjectedFault};
use crate::history::Operation;
use crate::history::reads::{Explanation, History, Verdict, Violation};
use crate::history::report::KeyReport;

/// The number of anomalies that are described in full. One defect usually causes many.
const ANOMALIES_SHOWN_MAX: usize = 3;
/// The number of preceding faults that are shown with a violation.
const FAULTS_SHOWN_MAX: usize = 12;

/// Formats violations with their context.
pub(crate) struct Reporter<'a> {
    pub(crate) history: &'a [Operation],
    pub(crate) faults: &'a [InjectedFault],
}

impl Reporter<'_> {
    /// Describes the failed checks. The operations on a key are shown only with its first failure.
    pub(crate) fn failures(&self, failures: &[FailedCheck]) -> Vec<String> {
        let mut shown_keys = BTreeSet::new();
        let describe = |failure: &FailedCheck| match &failure.key {
            Some(key) if shown_keys.insert(key.clone()) => {
                let until = u64::try_from(failure.time.as_nanos()).unwrap_or(u64::MAX);
                let history = self.history;
                let preceding = self.faults_until(failure.time);
                format!("{failure}\n{}{preceding}", KeyReport { key, until, history })
            }
            Some(_) | None => failure.to_string(),
        };
        failures.iter().map(describe).collect()
    }

    /// Describes the anomalies that the history checkers found.
    pub(crate) fn anomalies(&self, history: &History, verdict: &Verdict) -> Vec<String> {
        let describe = |violation: &Violation| {
            let operations = violation.finding.operations.iter();
            let end = operations.filter_map(|index| self.history[*index].response_time).max();
            let preceding = self.faults_until(Duration::from_nanos(end.unwrap_or(0)));
            format!("{}{preceding}", Explanation { violation, history })
        };
        let findings = &verdict.violations;
        let mut anomalies: Vec<String> = findings.iter().take(ANOMALIES_SHOWN_MAX).map(describe).collect();
        if findings.len() > ANOMALIES_SHOWN_MAX {
            let more = findings.len() - ANOMALIES_SHOWN_MAX;
            anomalies.push(format!("... and {more} more anomalies"));
        }
        anomalies
    }

    /// Describes the keys whose history is too hard for the checker. Such a history can hide any anomaly.
    pub(crate) fn undecided(&self, verdict: &Verdict) -> Vec<String> {
        let describe = |key: &String| {
            let operations = KeyReport { key, until: u64::MAX, history: self.history };
            format!("key {key:?}: its history is undecided, because the search has reached its limit\n{operations}")
        };
        verdict.undecided.iter().take(ANOMALIES_SHOWN_MAX).map(describe).collect()
    }

    /// Lists the last faults up to `until`.
    pub(crate) fn faults_until(&self, until: Duration) -> String {
        let preceding: Vec<&InjectedFault> = self.faults.iter().filter(|fault| fault.time <= until).collect();
        let latest = &preceding[preceding.len().saturating_sub(FAULTS_SHOWN_MAX)..];
        let lines: String = latest.iter().map(|fault| format!("\n{fault}")).collect();
        format!("preceding faults:{lines}")
    }
}
