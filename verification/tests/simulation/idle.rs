//! Revocations on an idle cluster.

use crate::runs::Runs;

const IDLE: &str = "--profile idle --nodes 3 --safety-max-s 0";

#[test]
fn no_request_succeeds_a_cache_lifetime_after_its_revocation() {
    let runs = Runs::forced([IDLE, "--profile idle --nodes 5 --safety-max-s 0"]);
    runs.assert_pass_with(&["a request followed a revocation"]);
}

#[test]
fn response_without_a_confirmation_is_detected() {
    for bug in ["responds-before-confirmation", "changed-rows-confirm-value"] {
        Runs::forced([IDLE]).assert_bug_detected(bug, &["a cache lifetime after the revocation"]);
    }
}
