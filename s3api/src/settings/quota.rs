//! Bucket quotas, which operators set.

use serde::{Deserialize, Serialize};

use super::{Setting, Settings, SettingsChange};
use crate::error::ExceededQuota;

/// The usage of a bucket, or an increase of it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// The number of objects.
    pub objects: u64,
    /// The total size of the objects, in bytes.
    pub bytes: u64,
}

/// The quota of a bucket. A null or omitted field means no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Quota {
    /// The maximum number of objects.
    #[serde(default)]
    pub objects: Option<u64>,
    /// The maximum total size of the objects, in bytes.
    #[serde(default)]
    pub bytes: Option<u64>,
}

impl Usage {
    /// The saturating sum of two usages.
    #[must_use]
    pub fn plus(self, other: Usage) -> Usage {
        Usage { objects: self.objects.saturating_add(other.objects), bytes: self.bytes.saturating_add(other.bytes) }
    }
}

impl Quota {
    /// Reads the quota from a bucket's settings. A quota from a later release that cannot be parsed counts as
    /// unlimited.
    pub fn from_settings(settings: &Settings) -> Quota {
        let document = settings.get(Setting::Quota);
        document.and_then(|document| serde_json::from_str(document).ok()).unwrap_or_default()
    }

    /// Whether there is no limit.
    pub fn is_none(&self) -> bool {
        *self == Quota::default()
    }

    /// The change of settings that sets this quota.
    pub fn change(&self) -> SettingsChange {
        let document = serde_json::to_string(self).ok().filter(|_| !self.is_none());
        SettingsChange::from([(Setting::Quota, document)])
    }

    /// Checks that a bucket with this `usage` may grow by `increase`. A limit applies only if its quantity grows, so a
    /// write that adds nothing is allowed even above the quota.
    pub fn admits(&self, usage: Usage, increase: Usage) -> Result<(), ExceededQuota> {
        let after = usage.plus(increase);
        let is_over =
            |increase: u64, after: u64, limit: Option<u64>| limit.filter(|limit| increase > 0 && after > *limit);
        if let Some(limit) = is_over(increase.objects, after.objects, self.objects) {
            return Err(ExceededQuota::Objects(limit));
        }
        is_over(increase.bytes, after.bytes, self.bytes).map_or(Ok(()), |limit| Err(ExceededQuota::Bytes(limit)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(objects: u64, bytes: u64) -> Usage {
        Usage { objects, bytes }
    }

    #[test]
    fn quota_rejects_only_writes_that_grow_usage_beyond_a_limit() {
        let quota = Quota { objects: Some(3), bytes: Some(100) };
        assert_eq!(quota.admits(usage(2, 90), usage(1, 10)), Ok(()));
        assert_eq!(quota.admits(usage(3, 90), usage(1, 0)), Err(ExceededQuota::Objects(3)));
        assert_eq!(quota.admits(usage(2, 90), usage(1, 11)), Err(ExceededQuota::Bytes(100)));
        assert_eq!(quota.admits(usage(2, 90), usage(0, 11)), Err(ExceededQuota::Bytes(100)));
        assert_eq!(quota.admits(usage(9, 900), usage(0, 0)), Ok(()));
        assert_eq!(Quota::default().admits(usage(9, 900), usage(9, u64::MAX)), Ok(()));
    }

    #[test]
    fn quota_round_trips_through_settings() {
        let quota = Quota { objects: None, bytes: Some(1 << 40) };
        let settings = Settings::default().changed(&quota.change()).unwrap();
        assert_eq!(Quota::from_settings(&settings), quota);
        let none = settings.changed(&Quota::default().change()).unwrap();
        assert!(none.is_empty() && Quota::from_settings(&none).is_none());
    }
}
