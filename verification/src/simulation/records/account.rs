//! What is wrong with a run, in words: each fault with the few operations that show it and the harm before it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::journal::{Complaint, Harm};
use crate::history::report::{Course, Shown};
use crate::history::{Judgement, Operation};

/// Anomalies that are told in full; where one is, there are others.
const ANOMALIES_SHOWN_MAX: usize = 3;
/// Harms that are told with a fault, the last ones before it.
const HARMS_SHOWN_MAX: usize = 12;

/// What happened in a run.
pub(crate) struct Account<'a> {
    pub(crate) history: &'a [Operation],
    pub(crate) harms: &'a [Harm],
}

impl Account<'_> {
    /// What was wrong, no matter what clients were told. What was asked of a key is told once.
    pub(crate) fn complaints(&self, complaints: &[Complaint]) -> Vec<String> {
        let mut told = BTreeSet::new();
        let tell = |complaint: &Complaint| match &complaint.key {
            Some(key) if told.insert(key.clone()) => {
                let until = u64::try_from(complaint.at.as_nanos()).unwrap_or(u64::MAX);
                let (history, before) = (self.history, self.harm_until(complaint.at));
                format!("{complaint}\n{}{before}", Course { key, until, history })
            }
            Some(_) | None => complaint.to_string(),
        };
        complaints.iter().map(tell).collect()
    }

    /// What the checkers found.
    pub(crate) fn anomalies(&self, verdict: &Judgement) -> Vec<String> {
        let tell = |finding| {
            let history = self.history;
            let shown = Shown { finding, history };
            let last = shown
                .operations()
                .last()
                .map_or(0, |last| last.answer.unwrap_or(last.call));
            format!("{shown}{}", self.harm_until(Duration::from_nanos(last)))
        };
        let findings = &verdict.findings;
        let mut anomalies: Vec<String> = findings.iter().take(ANOMALIES_SHOWN_MAX).map(tell).collect();
        if findings.len() > ANOMALIES_SHOWN_MAX {
            let more = findings.len() - ANOMALIES_SHOWN_MAX;
            anomalies.push(format!("... and {more} more anomalies"));
        }
        anomalies
    }

    /// The last harm before a moment.
    pub(crate) fn harm_until(&self, until: Duration) -> String {
        let before: Vec<&Harm> = self.harms.iter().filter(|harm| harm.at <= until).collect();
        let latest = &before[before.len().saturating_sub(HARMS_SHOWN_MAX)..];
        let lines: String = latest.iter().map(|harm| format!("\n{harm}")).collect();
        format!("what was done to the cluster until then:{lines}")
    }
}
