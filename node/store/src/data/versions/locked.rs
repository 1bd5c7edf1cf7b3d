//! Searches for a locked version that depends on an encryption key ([`trellis_spec::key_deletion`]).

use std::fmt;

use time::OffsetDateTime;
use time::macros::format_description;
use trellis_cluster::{KeyCommand, KeyOutcome};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_spec::key_deletion::protects_key;
use trellis_spec::row::Object;
use trellis_spec::version::lock::{Lock, Mode};
use trellis_spec::version::{Version, VersionId, Window};

use super::convert::client_id;
use super::{Versions, unexpected};
use crate::common::support::CoordinatorExt;
use crate::data::listing::version_rows::VersionRows;
use crate::encryption::intents::deletable_key;

/// A version whose lock prevents the deletion of its encryption key. It is displayed with the operator's next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockedVersion {
    bucket: String,
    key: String,
    id: VersionId,
    lock: Lock,
}

impl fmt::Display for LockedVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bucket = &self.bucket;
        let key = &self.key;
        let id = client_id(self.id);
        write!(f, "version {id} of object {key:?} in bucket {bucket} ")?;
        let Some(retention) = self.lock.retention.filter(|_| !self.lock.legal_hold) else {
            return f.write_str("has a legal hold; remove it with `aws s3api put-object-legal-hold` and retry");
        };
        let until = utc(retention.until_ms);
        match retention.mode {
            Mode::Compliance => write!(f, "is retained in compliance mode until {until}; retry after that date"),
            Mode::Governance => write!(
                f,
                "is retained in governance mode until {until}; retry after that date, or first delete the version with \
                 `aws s3api delete-object --version-id {id} --bypass-governance-retention`"
            ),
        }
    }
}

fn utc(ms: u64) -> String {
    let form = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z");
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).ok();
    let text = time.and_then(|time| time.format(form).ok());
    text.unwrap_or_else(|| format!("{ms} ms after the Unix epoch"))
}

impl Versions {
    /// Scans every bucket with Object Lock for a locked version that is encrypted with the named key. Fails if a bucket
    /// cannot be scanned.
    #[boxed]
    pub async fn find_locked(&self, encryption_key: &str) -> Result<Option<LockedVersion>, StoreError> {
        let buckets = self.buckets.buckets_with_settings(|_| true).await?;
        for (bucket, _) in buckets.iter().filter(|(_, settings)| settings.object_lock().is_some()) {
            let found = self.find_locked_in(bucket, encryption_key).await.map_err(|error| {
                let name = &bucket.name;
                StoreError::Unavailable(format!(
                    "cannot scan bucket {name} for locked versions ({error}); check `trellis status` and retry"
                ))
            })?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    async fn find_locked_in(
        &self,
        bucket: &BucketInfo,
        encryption_key: &str,
    ) -> Result<Option<LockedVersion>, StoreError> {
        let now_ms = self.coordinator.due_ms();
        let skew_ms = self.coordinator.limits.clock_skew_max_ms;
        let uses_key = |object: &Object| deletable_key(&object.headers).as_deref() == Some(encryption_key);
        let mut rows = VersionRows::of(&self.coordinator, bucket);
        while let Some(page) = rows.next_page().await? {
            for (key, version) in page {
                if protects_key(version.lock, now_ms, skew_ms)
                    && version.body.object().is_some_and(uses_key)
                    && (version.is_live() || self.is_activated(bucket, &key, &version).await?)
                {
                    let bucket = bucket.name.to_string();
                    let id = version.id;
                    let lock = version.lock;
                    return Ok(Some(LockedVersion { bucket, key, id, lock }));
                }
            }
        }
        Ok(None)
    }

    /// Whether a *pending* version, whose write has not finished, takes effect. Listing the version forces that
    /// decision.
    async fn is_activated(
        &self,
        bucket: &BucketInfo,
        key: &str,
        pending: &Version<Object>,
    ) -> Result<bool, StoreError> {
        let key = ObjectKey::parse(key).map_err(|_| StoreError::Internal(format!("invalid object key {key:?}")))?;
        let list = KeyCommand::List(Window::at_or_below(pending.stamp, 1));
        let KeyOutcome::Listed(listing) = self.run(bucket, &key, list).await? else {
            return Err(unexpected());
        };
        Ok(listing.versions.iter().any(|version| version.id == pending.id))
    }
}
