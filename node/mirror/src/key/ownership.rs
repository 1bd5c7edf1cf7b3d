//! Limits `--delete` to the versions that the [ledger](crate::ledger) records as copies.

use std::collections::HashSet;

use super::KeyJob;
use crate::ledger::Subject;
use crate::listing::{CURRENT_VERSION, Entry, NULL_VERSION};
use crate::object::Signature;
use crate::plan::{Plan, Policy, Slot, plan};

/// Whether no later write can get the ID of this version.
fn has_unique_id(entry: &Entry) -> bool {
    ![NULL_VERSION, CURRENT_VERSION].contains(&&*entry.version)
}

impl KeyJob<'_> {
    /// Plans the key. Also returns whether the plan spares versions that `--delete` would remove or hide if they were copies.
    pub(super) fn plan_key(&self, slots: &[Vec<Slot>; 2], destination: &[Entry], policy: &Policy) -> (Plan, bool) {
        let [source_slots, destination_slots] = slots;
        let job = self.job;
        let options = self.job.options();
        if !job.destination.is_versioned() {
            return (plan(source_slots, destination_slots, policy), false);
        }
        // This is the plan if every version in the destination is a copy.
        let unrestricted = Policy { overwrites: policy.overwrites || options.delete, ..*policy };
        let full = plan(source_slots, destination_slots, &unrestricted);
        let recognised = recognised_copies(&full, destination_slots);
        for index in &recognised {
            self.record_version(&destination[*index]);
        }
        if policy.overwrites || !options.delete || destination.is_empty() {
            return (full, false);
        }

        let is_copy = |index: usize| recognised.binary_search(&index).is_ok() || self.is_recorded(&destination[index]);
        let has_foreign_current = !is_copy(destination.len() - 1);
        let affects_foreign = if policy.mirrors_history {
            // A client's version can take the place of a copy with equal content, so the paired ones must be copies too.
            full.pairs.len() < destination.len() && !(0..destination.len()).all(is_copy)
        } else {
            has_foreign_current && (full.deletes_key || full.first_copy < source_slots.len())
        };
        // While versioning is suspended, a delete marker destroys the null version.
        let may_destroy_null = full.deletes_key && job.keeps_suspension;
        if !affects_foreign && !may_destroy_null {
            return (full, false);
        }
        let restricted = Policy { deletes: false, ..*policy };
        let mut plan = plan(source_slots, destination_slots, &restricted);
        if has_foreign_current {
            (plan.has_conflict, plan.first_copy) = (true, source_slots.len());
        }
        (plan, true)
    }

    /// Records that a version or a delete marker in a destination with versioning is a copy.
    pub(super) fn record_version(&self, entry: &Entry) {
        let job = self.job;
        if has_unique_id(entry) {
            job.record_copy(Subject::Version(self.key, &entry.version), Some(&()));
        } else if job.destination.is_versioned() {
            job.record_copy(Subject::Object(self.key), Some(&Signature::stored(entry)));
        }
    }

    fn is_recorded(&self, entry: &Entry) -> bool {
        if has_unique_id(entry) {
            self.job.may_replace(Subject::Version(self.key, &entry.version), Some(&()))
        } else {
            self.job.may_replace_content(self.version(entry), None)
        }
    }
}

/// The ascending indices of the versions in the destination that are copies whatever the ledger says: the source has them,
/// and no unpaired version with equal content could be the copy instead.
fn recognised_copies(plan: &Plan, destination: &[Slot]) -> Vec<usize> {
    let unpaired = plan.extra.iter().chain(&plan.restored);
    let doubtful: HashSet<u32> = unpaired.map(|index| destination[*index].content).collect();
    let paired = plan.pairs.iter().map(|(_, copy)| *copy);
    paired.filter(|index| !doubtful.contains(&destination[*index].content)).collect()
}
