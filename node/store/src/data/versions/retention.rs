//! Requests that arrive as a retention period ends.
//!
//! Replicas evaluate a lock at their [due date](trellis_spec::date), which trails the true time by the latency of a clock
//! reading, and stops while a replica has too few readings. Clients do not retry a denial, so it must not result from
//! that delay. The coordinator repeats the request instead; the replicas alone still decide whether it takes effect.

use std::time::Duration;

use trellis_cluster::{Coordinator, KeyCommand, KeyOutcome};
use trellis_s3api::error::StoreError;
use trellis_spec::date::Trust;

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Whether a lock has denied a command that it permits by this node's clock, unless that clock is suspect.
pub(super) fn may_have_ended(coordinator: &Coordinator, command: &KeyCommand, outcome: &KeyOutcome) -> bool {
    let KeyOutcome::Denied(version) = outcome else {
        return false;
    };
    let dates = coordinator.replica.dates();
    let now_ms = dates.creation_us / 1000;
    let is_permitted = if let KeyCommand::DeleteVersion(_, bypass) | KeyCommand::DeleteVersionIf(_, bypass, _) = command
    {
        version.lock.permits_deletion(now_ms, *bypass)
    } else {
        matches!(command, KeyCommand::ChangeLock(_, change) if version.lock.changed(*change, now_ms).is_some())
    };
    is_permitted && (dates.trust.allows_expiry() || dates.trust == Trust::Unknown)
}

/// Waits before the next attempt, or fails once `deadline` has passed. The first call sets the deadline.
pub(super) async fn wait_for_retry(
    coordinator: &Coordinator,
    deadline: &mut Option<Duration>,
) -> Result<(), StoreError> {
    let clock = &coordinator.env.clock;
    let timeout = Duration::from_millis(coordinator.limits.request_deadline_ms);
    if clock.monotonic() >= *deadline.get_or_insert(clock.monotonic() + timeout) {
        let message = "the retention period has ended by this node's clock, but a majority of the nodes has not \
                       confirmed that; check the clocks in `trellis status` and retry";
        return Err(StoreError::Unavailable(message.to_owned()));
    }
    clock.sleep(RETRY_DELAY).await;
    Ok(())
}
