//! The buckets that have nearly reached their quota. They are not a problem of the cluster, so they affect no verdict.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};
use trellis_store::ClusterStore;

use crate::api::buckets::quota_percent;

/// The share of a quota from which a bucket is reported. `deploy/monitoring/alerts.yaml` and the console have the same.
const WARNING_PERCENT: u64 = 90;

/// A bucket that uses at least 90% of its quota.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QuotaWarning {
    /// The name of the bucket.
    pub bucket: String,
    /// The higher of the percentages of its size limit and its object limit, rounded down.
    pub percent: u64,
}

/// The buckets, with the fullest first. `None` if the quotas cannot be read.
pub(crate) async fn warnings(store: &ClusterStore) -> Option<Vec<QuotaWarning>> {
    let listed = store.buckets.buckets_with_quotas().await.ok()?;
    // Without one of the quotas, the list would wrongly imply that this bucket has room.
    let listed: Vec<_> = listed.into_iter().map(|(bucket, quota)| Some((bucket, quota?))).collect::<Option<_>>()?;
    let (buckets, quotas): (Vec<_>, Vec<_>) = listed.into_iter().filter(|(_, quota)| !quota.is_none()).unzip();
    if buckets.is_empty() {
        return Some(Vec::new());
    }
    let usage = store.buckets.usage(&buckets).await;
    let warnings = buckets.iter().zip(quotas).filter_map(|(bucket, quota)| {
        let percent = quota_percent(quota, *usage.get(&bucket.id)?)?;
        (percent >= WARNING_PERCENT).then(|| QuotaWarning { bucket: bucket.name.to_string(), percent })
    });
    let mut warnings: Vec<QuotaWarning> = warnings.collect();
    warnings.sort_by_key(|warning| Reverse(warning.percent));
    Some(warnings)
}
