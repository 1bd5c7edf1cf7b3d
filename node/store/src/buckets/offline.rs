//! Whether this node can serve any bucket while the system partition, which stores all buckets, has no quorum.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use trellis_cluster::stale_system_table;
use trellis_env::boxed;
use trellis_locks::Mutex;
use trellis_s3api::bucket::BucketName;
use trellis_s3api::settings::Settings;
use trellis_spec::row::BucketState;

use super::Buckets;
use super::control::is_readable_offline;
use super::row::BucketRow;

/// How long the result of a check is reused. Anyone can trigger a check, and each one reads all buckets.
const RESULT_TTL: Duration = Duration::from_secs(2);
/// The number of buckets that a check tries. Those that tolerate the most staleness come first, so the others would
/// matter only if these had been deleted or changed.
const CANDIDATES_MAX: usize = 4;

/// The buckets that may be readable without a quorum.
#[derive(Default)]
pub(super) struct OfflineBuckets {
    /// The staleness limit in milliseconds of each such bucket that this node has looked up. A node without a replica
    /// of the system partition knows no other buckets.
    limits_ms: Mutex<BTreeMap<String, u64>>,
    /// The time and the result of the last check.
    last_check: tokio::sync::Mutex<Option<(Duration, bool)>>,
}

fn limit_ms(settings: &Settings) -> Option<u64> {
    let consistency = settings.consistency();
    consistency.allows_local_reads().then(|| consistency.offline_limit_ms())
}

impl OfflineBuckets {
    /// Records the result of looking up a bucket.
    pub(super) fn record(&self, name: &BucketName, settings: Option<&Settings>) {
        let mut limits_ms = self.limits_ms.lock();
        match settings.and_then(limit_ms) {
            Some(limit_ms) => limits_ms.insert(name.to_string(), limit_ms),
            None => limits_ms.remove(name.as_str()),
        };
    }
}

impl Buckets {
    /// Whether a reachable replica is recent enough to authorise reads in some bucket without a quorum.
    #[boxed]
    pub async fn serves_offline(&self) -> bool {
        let mut last_check = self.offline.last_check.lock().await;
        let clock = &self.coordinator.env.clock;
        if let Some((time, result)) = *last_check
            && clock.monotonic().saturating_sub(time) < RESULT_TTL
        {
            return result;
        }
        let mut result = false;
        for name in self.offline_candidates() {
            result = result || is_readable_offline(&self.coordinator, name).await;
        }
        *last_check = Some((clock.monotonic(), result));
        result
    }

    fn offline_candidates(&self) -> Vec<BucketName> {
        let mut limits_ms = self.offline.limits_ms.lock().clone();
        let rows = stale_system_table(&self.coordinator.replica, b"b").into_iter();
        let active_rows =
            rows.filter_map(|(_, row)| BucketRow::read(&row)).filter(|row| row.bucket.state == BucketState::Active);
        limits_ms.extend(active_rows.filter_map(|row| Some((row.bucket.name, limit_ms(&row.settings)?))));
        let mut candidates: Vec<(String, u64)> = limits_ms.into_iter().collect();
        candidates.sort_by_key(|(_, limit_ms)| Reverse(*limit_ms));
        let names = candidates.iter().filter_map(|(name, _)| BucketName::parse(name).ok());
        names.take(CANDIDATES_MAX).collect()
    }
}
