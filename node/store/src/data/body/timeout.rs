//! Fails an upload as soon as its [deadline](BlockOwner::until_us) has passed, with an error that names the setting.
//!
//! Safety does not depend on this module, because the register never proposes a row after its deadline. Without it, the
//! client would send the rest of the body in vain, and would not learn why the write failed.

use std::time::Duration;

use trellis_cluster::Coordinator;
use trellis_s3api::error::StoreError;

use super::ingest::BlockOwner;
use crate::common::support::CoordinatorExt;

/// The shortest wait before the deadline is checked again. The time of stamps can stand still while the clock is in
/// doubt.
const RECHECK_MIN: Duration = Duration::from_millis(100);
/// The longest single wait. A ballot from the future can extend a deadline by more than a timer supports.
const RECHECK_MAX: Duration = Duration::from_secs(3600);

/// The time in which the body of one upload must be stored.
#[derive(Clone, Copy)]
pub(crate) struct UploadTimeout<'a> {
    coordinator: &'a Coordinator,
    until_us: u64,
    /// The declared size of the body.
    size: Option<u64>,
}

impl<'a> UploadTimeout<'a> {
    pub(crate) fn new(coordinator: &'a Coordinator, owner: &BlockOwner, size: Option<u64>) -> Self {
        UploadTimeout { coordinator, until_us: owner.until_us, size }
    }

    /// Runs `transfer`, and cancels it when the timeout expires. The blocks that it has stored are then garbage, as
    /// they are after a client has disconnected.
    ///
    /// A body that is stored inline needs no timer, because little of it can remain to be sent.
    pub(crate) async fn limit<T>(
        self,
        mut transfer: impl Future<Output = Result<T, StoreError>> + Unpin,
    ) -> Result<T, StoreError> {
        let inline_max_bytes = self.coordinator.limits.inline_max_bytes as u64;
        if self.size.is_some_and(|bytes| bytes <= inline_max_bytes) {
            return transfer.await;
        }
        while let Some(remaining) = self.remaining() {
            let wait = remaining.clamp(RECHECK_MIN, RECHECK_MAX);
            if let Ok(result) = self.coordinator.env.timeout(wait, &mut transfer).await {
                return result;
            }
        }
        Err(self.report())
    }

    /// Fails if the timeout has expired.
    pub(crate) fn check(self) -> Result<(), StoreError> {
        if self.has_expired() { Err(self.report()) } else { Ok(()) }
    }

    pub(crate) fn has_expired(self) -> bool {
        self.remaining().is_none()
    }

    /// The time until the deadline. It is measured on the clock of stamps, so an upload fails here only if its row
    /// could no longer be proposed under a new stamp.
    fn remaining(self) -> Option<Duration> {
        let now_us = self.coordinator.replica.dates().stamp_us;
        self.until_us.checked_sub(now_us).map(Duration::from_micros)
    }

    /// Logs the expiry, and returns the error for the client. Clients retry that error, which succeeds if the link or
    /// the cluster was slow only for a while.
    pub(crate) fn report(self) -> StoreError {
        let limits = &self.coordinator.limits;
        let advice = if self.coordinator.upload_timeout_s(self.size) < limits.upload_timeout_max_s {
            format!(
                "its timeout is limits.upload_timeout_min_s ({}) plus its transfer time at \
                 limits.upload_min_rate_kib_s ({}). Run fewer uploads at once, or lower that rate on the node",
                limits.upload_timeout_min_s, limits.upload_min_rate_kib_s
            )
        } else {
            format!(
                "its timeout is limits.upload_timeout_max_s ({}). Upload it in smaller parts, or raise that limit on \
                 all nodes",
                limits.upload_timeout_max_s
            )
        };
        tracing::warn!(bytes = self.size, "an upload was too slow and has failed: {advice}");
        StoreError::Unavailable(format!("the upload was too slow: {advice}"))
    }
}
