//! Turns searches, which are listings with a filter (docs/design/search.md), into plain listings.
//!
//! A search cannot distinguish an object that does not match from a missing one. If every such object is replaced by
//! its absence, a linearizable history stays linearizable, and a search becomes a listing.

use super::History;
use super::horizon::ignore;
use crate::history::{Action, Condition, Operation, Outcome};

/// The history as the filter shows it, with the same indices. Conditions are removed, because they can depend on hidden
/// objects.
pub(super) fn project(history: &History) -> Vec<Operation> {
    let matches = |value: &String| history.matching.contains(value);
    let mut operations = history.operations.clone();
    for (index, operation) in operations.iter_mut().enumerate() {
        let condition = Condition::Always;
        operation.action = match operation.action.clone() {
            Action::Put { key, value, .. } if matches(&value) => Action::Put { key, value, condition },
            Action::Put { key, .. } | Action::Delete { key, .. } => Action::Delete { key, condition },
            read @ (Action::Get { .. } | Action::List { .. }) => read,
        };
        match &mut operation.outcome {
            _ if history.searches.contains(&index) => {}
            _ if history.local_reads.contains_key(&index) => ignore(operation),
            Outcome::Found { value } if !matches(value) => operation.outcome = Outcome::NotFound,
            Outcome::Page { entries, .. } => entries.retain(|entry| matches(&entry.value)),
            Outcome::Refused => {
                let reason = "the condition failed".to_owned();
                operation.outcome = Outcome::Failed { reason };
            }
            Outcome::Found { .. } | Outcome::NotFound | Outcome::Done => {}
            Outcome::Failed { .. } | Outcome::Unknown { .. } => {}
        }
    }
    operations
}
