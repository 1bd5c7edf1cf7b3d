//! Retries of requests that were not sent, got no response, or got a transient error.
//!
//! An SDK retries with the same invocation ID, and a load balancer or a list of endpoints sends the retry to another
//! node. SDKs also back off, which would only make the test easier, so this client tries the next node immediately.
//!
//! After a retry, the history needs more than the last response, because an earlier attempt may have taken effect or
//! may do so at any later time. The client's application sees only the last response.

use std::iter::repeat_n;

use hyper::StatusCode;

use super::{Failure, Reply, Request, Session};
use crate::history::Outcome;

/// The default number of attempts in SDKs, including the first (boto3 in standard mode, and most others).
pub const SDK_DEFAULT_ATTEMPTS: u32 = 3;

/// The result of all attempts of a request.
pub(super) struct Attempts {
    /// The result of the last attempt.
    pub(super) response: Result<Reply, Failure>,
    /// The start time of the first attempt.
    pub(super) first_start: u64,
    /// The start time of the last attempt.
    pub(super) last_start: u64,
    /// The number of earlier attempts that may have taken effect, or may still do so.
    uncertain: usize,
}

impl Session {
    /// Sends a request up to the target's number of attempts, each time to the next endpoint.
    pub(super) async fn send(&mut self, request: &Request) -> Attempts {
        let first_start = self.recorder.now();
        let mut last_start = first_start;
        let mut uncertain = 0;
        let mut response = self.send_once(request).await;
        for _ in 1..self.target.attempts {
            if !is_retryable(&response) {
                break;
            }
            if !matches!(response, Err(Failure::NotSent(_))) {
                uncertain += 1;
            }
            self.recorder.record_retry();
            last_start = self.recorder.now();
            response = self.send_once(request).await;
        }
        if let Some(error) = visible_error(&response) {
            self.recorder.record_error(format!("{request}: {error}"));
        }
        Attempts { response, first_start, last_start, uncertain }
    }
}

impl Attempts {
    /// The history entries for a write, each with its start time and outcome. An entry takes effect at most once.
    pub(super) fn entries(&self, outcome: &Outcome) -> Vec<(u64, Outcome)> {
        let start = match outcome {
            // The condition was false at some point during the last attempt.
            Outcome::Refused => self.last_start,
            // The last attempt starts with the first, because it may return the result of the first.
            Outcome::Done
            | Outcome::Found { .. }
            | Outcome::NotFound
            | Outcome::Page { .. }
            | Outcome::Failed { .. }
            | Outcome::Unknown { .. } => self.first_start,
        };
        let earlier = repeat_n((self.first_start, unknown_attempt()), self.uncertain);
        earlier.chain([(start, outcome.clone())]).collect()
    }

    /// The outcome that the client can conclude for a write whose last attempt had this outcome.
    pub(super) fn concluded_outcome(&self, outcome: Outcome) -> Outcome {
        // An earlier attempt may have changed the state on which the last one was evaluated.
        let is_uncertain = self.uncertain > 0 && matches!(outcome, Outcome::Refused | Outcome::Failed { .. });
        if is_uncertain { unknown_attempt() } else { outcome }
    }
}

fn unknown_attempt() -> Outcome {
    Outcome::Unknown { reason: "an earlier attempt had an unknown outcome".to_owned() }
}

/// Whether an SDK would retry after this result.
fn is_retryable(response: &Result<Reply, Failure>) -> bool {
    const TRANSIENT: [StatusCode; 4] = [
        StatusCode::INTERNAL_SERVER_ERROR,
        StatusCode::BAD_GATEWAY,
        StatusCode::SERVICE_UNAVAILABLE,
        StatusCode::GATEWAY_TIMEOUT,
    ];
    match response {
        Ok(reply) => TRANSIENT.contains(&reply.status) || reply.has_code("RequestTimeout"),
        Err(Failure::NotSent(_) | Failure::NoResponse(_)) => true,
    }
}

/// The error that the application sees, if any. A missing object, a failed condition and a conflict are not errors,
/// because they also occur in a healthy cluster.
fn visible_error(response: &Result<Reply, Failure>) -> Option<String> {
    const EXPECTED: [StatusCode; 3] = [StatusCode::NOT_FOUND, StatusCode::CONFLICT, StatusCode::PRECONDITION_FAILED];
    match response {
        Ok(reply) if reply.has_code("NoSuchUpload") => Some(reply.describe()),
        Ok(reply) if EXPECTED.contains(&reply.status) => None,
        Ok(reply) => (reply.status.is_client_error() || reply.status.is_server_error()).then(|| reply.describe()),
        Err(failure) => Some(failure.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempts(uncertain: usize) -> Attempts {
        Attempts { response: Err(Failure::NotSent(String::new())), first_start: 1, last_start: 2, uncertain }
    }

    #[test]
    fn each_earlier_attempt_is_recorded_with_an_unknown_outcome() {
        let single = attempts(0);
        let retried = attempts(2);
        assert_eq!(single.entries(&Outcome::Done), [(1, Outcome::Done)]);
        assert_eq!(
            retried.entries(&Outcome::Done),
            [(1, unknown_attempt()), (1, unknown_attempt()), (1, Outcome::Done)]
        );
        assert_eq!(retried.concluded_outcome(Outcome::Done), Outcome::Done);
    }

    #[test]
    fn failed_condition_applies_only_to_the_last_attempt() {
        let single = attempts(0);
        let retried = attempts(1);
        assert_eq!(single.concluded_outcome(Outcome::Refused), Outcome::Refused);
        assert_eq!(retried.concluded_outcome(Outcome::Refused), unknown_attempt());
        assert_eq!(retried.entries(&Outcome::Refused), [(1, unknown_attempt()), (2, Outcome::Refused)]);
    }
}
