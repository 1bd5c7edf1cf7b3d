//! Checks that a rolling upgrade causes no errors for clients that retry on another node.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Outcome;
use crate::history::{Action, Operation, Outcome as Response};
use crate::s3client::ClientImpact;

/// The number of errors that are shown.
const ERRORS_SHOWN_MAX: usize = 10;

/// Adds the clients' retries to the summary, and reports each of their errors as a violation.
pub(super) fn check(outcome: &mut Outcome) {
    let ClientImpact { retries, mut errors } = std::mem::take(&mut outcome.client_impact);
    errors.extend(conflicts_with_own_attempt(&outcome.history));
    outcome.add(&format!(
        "clients retried {retries} requests, saw {} errors, and waited {} ms at most",
        errors.len(),
        max_latency(&outcome.history).as_millis()
    ));
    let omitted = errors.len().saturating_sub(ERRORS_SHOWN_MAX);
    errors.truncate(ERRORS_SHOWN_MAX);
    let errors = errors.into_iter().map(|error| format!("a client saw an error: {error}"));
    outcome.violations.extend(errors);
    if omitted > 0 {
        outcome.violations.push(format!("clients saw {omitted} more errors"));
    }
}

/// Finds writes whose retry failed its precondition, although a read shows that an earlier attempt had succeeded.
fn conflicts_with_own_attempt(history: &[Operation]) -> Vec<String> {
    let mut read_values = BTreeSet::new();
    for operation in history {
        match &operation.outcome {
            Response::Found { value } => _ = read_values.insert(value),
            Response::Page { entries, .. } => read_values.extend(entries.iter().map(|entry| &entry.value)),
            Response::Done
            | Response::NotFound
            | Response::Refused
            | Response::Failed { .. }
            | Response::Unknown { .. } => {}
        }
    }
    let conflicts = history.iter().filter_map(|operation| match &operation.action {
        Action::Put { key, value, .. } if operation.outcome == Response::Refused && read_values.contains(value) => {
            Some(format!("PUT {key}: its precondition failed, although its write took effect"))
        }
        Action::Put { .. } | Action::Get { .. } | Action::Delete { .. } | Action::List { .. } => None,
    });
    conflicts.collect()
}

/// The highest latency of any request.
fn max_latency(history: &[Operation]) -> Duration {
    let latencies = history.iter().filter_map(|operation| Some(operation.response_time? - operation.call));
    Duration::from_nanos(latencies.max().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Condition;

    fn put(value: &str, outcome: Response) -> Operation {
        Operation {
            client: 1,
            call: 1_000_000,
            response_time: Some(9_000_000),
            action: Action::Put { key: "key".to_owned(), value: value.to_owned(), condition: Condition::Absent },
            outcome,
        }
    }

    #[test]
    fn errors_and_conflicts_with_an_own_attempt_are_violations() {
        let found = Response::Found { value: "b".to_owned() };
        let history = vec![put("a", Response::Refused), put("b", Response::Refused), put("c", found)];
        let mut outcome = Outcome {
            history,
            client_impact: ClientImpact { retries: 3, errors: vec!["GET /bucket/key: 503".to_owned()] },
            ..Outcome::default()
        };
        check(&mut outcome);
        assert_eq!(outcome.violations.len(), 2, "{outcome}");
        assert!(outcome.summary.contains("retried 3 requests, saw 2 errors, and waited 8 ms"));
    }

    #[test]
    fn run_without_errors_passes() {
        let mut outcome = Outcome { history: vec![put("a", Response::Done)], ..Outcome::default() };
        check(&mut outcome);
        assert!(outcome.is_good());
    }
}
