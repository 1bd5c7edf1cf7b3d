//! Garbage whose deadline is far in the future, because of clock skew or because its row has a ballot from the future.
//!
//! No clock reaches such a deadline for years. A write had the time between its row's ballot and its deadline, so the
//! collector waits that long on the monotonic clock instead. This only decides when to try an *inquiry*: the quorum
//! operation that proves a version *dead*, so that no row refers to it or ever can. After a restart, the wait starts
//! over.

use std::collections::BTreeMap;
use std::time::Duration;

use trellis_spec::block::RefersToBlocks;
use trellis_spec::register::Fetch;
use trellis_spec::row::VersionId;

use super::{Collector, LIVE_SAMPLE_RATIO, Version};
use crate::blocks::block_store::BlockStoreError;
use crate::coordinator::routing::place::Target;

/// The maximum number of versions that wait at once. It limits the memory to a few megabytes.
const WAITING_MAX: usize = 1 << 16;

/// The monotonic time at which garbage with a future date was first found.
#[derive(Default)]
pub(super) struct FutureGarbage {
    versions: BTreeMap<VersionId, Duration>,
    /// The `versions` of the previous round. A version that is not found again is dropped.
    previous: BTreeMap<VersionId, Duration>,
    /// When a deletion mark with a future date was first found.
    pub(super) marks: Option<Duration>,
}

impl FutureGarbage {
    pub(super) fn end_round(&mut self) {
        self.previous = std::mem::take(&mut self.versions);
    }

    fn is_waiting(&self, version: VersionId) -> bool {
        self.versions.contains_key(&version) || self.previous.contains_key(&version)
    }

    /// Starts or continues the wait of a version, and returns its duration so far.
    fn waited(&mut self, version: VersionId, now: Duration) -> Duration {
        let since = self.previous.remove(&version).unwrap_or(now);
        now.saturating_sub(*self.versions.entry(version).or_insert(since))
    }
}

impl Collector {
    /// Whether the deadline of a version is far in the future, and the time allowed for its write has elapsed.
    pub(super) async fn has_write_time_elapsed(
        &mut self,
        version: &Version,
        until_us: u64,
    ) -> Result<bool, BlockStoreError> {
        if !self.coordinator.is_far_ahead(until_us) {
            return Ok(false);
        }
        if !self.future.is_waiting(version.1) {
            let seems_live = self.is_referenced_locally(version)?
                && !self.coordinator.env.random_u64().is_multiple_of(LIVE_SAMPLE_RATIO);
            if seems_live || self.future.versions.len() >= WAITING_MAX {
                return Ok(false);
            }
        }
        self.throttle_live_checks(1).await;
        let read_result = self
            .coordinator
            .read_row(&Target::of(version.0.clone()), Fetch::Head)
            .await;
        let Some(row) = read_result.ok().and_then(|found| found.accepted) else {
            return Ok(false);
        };
        let is_live = row.content.live().is_some_and(|row| row.names(version.1));
        // If the row's ballot is not in the future already, an inquiry would move it there.
        if is_live || row.ballot.time <= self.coordinator.latest_us() {
            return Ok(false);
        }
        let waited = self.future.waited(version.1, self.coordinator.env.clock.monotonic());
        Ok(waited >= Duration::from_micros(until_us.saturating_sub(row.ballot.time)))
    }
}
