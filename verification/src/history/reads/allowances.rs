//! Counts the [allowances](Allowance) on which the verdict about a history of unversioned keys depends.

use std::collections::BTreeSet;

use super::{Claim, History, horizon};
use crate::allowances::Allowance;
use crate::history::linear::{self, Linearizability};
use crate::history::{Action, Operation, Outcome, key};

impl History {
    /// How often a valid history has used each allowance.
    pub fn allowances(&self) -> [(Allowance, usize); 4] {
        let has_several_keys = |operation: &&Operation| match &operation.outcome {
            Outcome::Page { entries, .. } => entries.len() > 1,
            Outcome::Done | Outcome::Found { .. } | Outcome::NotFound | Outcome::Refused => false,
            Outcome::Failed { .. } | Outcome::Unknown { .. } => false,
        };
        let pages = self.operations.iter().filter(has_several_keys).count();
        let adjusted = horizon::apply(self, Claim::A2);
        [
            (Allowance::FailedWriteTookEffect, self.values_of_failed_writes()),
            (Allowance::PageIsNoSnapshot, pages),
            (Allowance::OfflineReadOfUnchosenWrite, adjusted.ignored_offline_reads),
            (Allowance::StaleLocalRead, self.keys_with_stale_reads(adjusted.operations)),
        ]
    }

    /// The number of values that a read returned, although no write of them was acknowledged.
    fn values_of_failed_writes(&self) -> usize {
        let mut found = BTreeSet::new();
        let mut acknowledged = BTreeSet::new();
        for operation in &self.operations {
            match (&operation.action, &operation.outcome) {
                (Action::Get { key, .. }, Outcome::Found { value }) => _ = found.insert((key, value)),
                (Action::Put { key, value, .. }, Outcome::Done) => _ = acknowledged.insert((key, value)),
                _ => {}
            }
        }
        found.difference(&acknowledged).count()
    }

    /// The number of keys that are not linearizable if the local reads in `adjusted` get their real starts back.
    fn keys_with_stale_reads(&self, mut adjusted: Vec<Operation>) -> usize {
        if self.local_reads.is_empty() {
            return 0;
        }
        for index in self.local_reads.keys() {
            adjusted[*index].call = self.operations[*index].call;
        }
        let verdicts = key::split(&adjusted).into_values().map(|key| linear::check(&key.steps));
        verdicts.filter(|verdict| matches!(verdict, Linearizability::Violated { .. })).count()
    }
}
