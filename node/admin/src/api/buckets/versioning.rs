//! Versioning, Object Lock and point-in-time restore.

use std::fmt;

use serde::{Deserialize, Serialize};
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::object::lock::Mode;
use trellis_s3api::settings::access::policy_warnings;
use trellis_s3api::settings::versioning::{self as s3, Period, RETENTION_MAX_DAYS, RETENTION_MAX_YEARS, Versioning};
use trellis_s3api::settings::{Setting, Settings, SettingsChange};
use trellis_s3api::store::{ObjectStore, Origin};
use trellis_store::{RestorePage, RestoreRequest};

use crate::context::AdminContext;
use crate::error::AdminError;

/// The versioning state and the Object Lock configuration of a bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BucketVersioning {
    /// The versioning state. Null if the bucket has never had versioning.
    pub versioning: Option<VersioningStatus>,
    /// The Object Lock configuration. Null if the bucket does not have Object Lock.
    pub object_lock: Option<ObjectLock>,
}

/// The versioning state and the Object Lock configuration of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "BucketVersioning"))]
pub struct VersioningReport {
    #[serde(flatten)]
    pub state: BucketVersioning,
    /// The statements of the policy that protect less than they appear to, such as a `Deny` without its version action.
    pub policy_warnings: Vec<String>,
}

/// Whether writes keep the previous version of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum VersioningStatus {
    /// Every write creates a version.
    Enabled,
    /// A write replaces the null version and keeps all other versions.
    Suspended,
}

/// A change of the versioning state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewVersioning {
    /// The new state.
    pub versioning: VersioningStatus,
}

/// The configuration of a bucket that has Object Lock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ObjectLock {
    /// The retention of new versions that do not specify one. Null if they get none.
    pub default_retention: Option<DefaultRetention>,
}

/// A retention that starts when a version is written. It has either `days` or `years`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DefaultRetention {
    /// Who can override the retention.
    pub mode: RetentionMode,
    /// The period in days, from 1 to 36500.
    pub days: Option<u32>,
    /// The period in years, from 1 to 100.
    pub years: Option<u32>,
}

/// Who can override a retention.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum RetentionMode {
    /// Callers with the permission `s3:BypassGovernanceRetention` can shorten the retention or delete the version.
    #[serde(alias = "GOVERNANCE")]
    Governance,
    /// No caller can shorten the retention or delete the version, not even an operator.
    #[serde(alias = "COMPLIANCE")]
    Compliance,
}

impl BucketVersioning {
    pub(crate) fn of(settings: &Settings) -> BucketVersioning {
        BucketVersioning {
            versioning: match settings.versioning() {
                Versioning::Unversioned => None,
                Versioning::Enabled => Some(VersioningStatus::Enabled),
                Versioning::Suspended => Some(VersioningStatus::Suspended),
            },
            object_lock: settings
                .object_lock()
                .map(|lock| ObjectLock { default_retention: lock.default_retention.map(DefaultRetention::from) }),
        }
    }

    /// Checks that versioning can change to `status`.
    pub(crate) fn check_change(self, bucket: &str, status: VersioningStatus) -> Result<(), AdminError> {
        if status == VersioningStatus::Suspended && self.object_lock.is_some() {
            let message = format!(
                "versioning cannot be suspended in bucket {bucket}, because it has Object Lock; to limit the space that old \
                 versions use, add a lifecycle rule that expires them"
            );
            return Err(AdminError::conflict(message));
        }
        Ok(())
    }
}

impl ObjectLock {
    /// Checks the period of the default retention.
    pub fn validate(self) -> Result<s3::ObjectLock, AdminError> {
        let default_retention = self.default_retention.map(DefaultRetention::validate).transpose()?;
        Ok(s3::ObjectLock { default_retention })
    }
}

impl DefaultRetention {
    fn validate(self) -> Result<s3::DefaultRetention, AdminError> {
        let period = match (self.days, self.years) {
            (Some(days @ 1..=RETENTION_MAX_DAYS), None) => Period::Days(days),
            (None, Some(years @ 1..=RETENTION_MAX_YEARS)) => Period::Years(years),
            _ => {
                let message = format!(
                    "a default retention needs either 1 to {RETENTION_MAX_DAYS} days or 1 to {RETENTION_MAX_YEARS} years"
                );
                return Err(AdminError::invalid(message));
            }
        };
        let mode = match self.mode {
            RetentionMode::Governance => Mode::Governance,
            RetentionMode::Compliance => Mode::Compliance,
        };
        Ok(s3::DefaultRetention { mode, period })
    }
}

impl From<s3::DefaultRetention> for DefaultRetention {
    fn from(retention: s3::DefaultRetention) -> Self {
        let (days, years) = match retention.period {
            Period::Days(days) => (Some(days), None),
            Period::Years(years) => (None, Some(years)),
        };
        let mode = match retention.mode {
            Mode::Governance => RetentionMode::Governance,
            Mode::Compliance => RetentionMode::Compliance,
        };
        DefaultRetention { mode, days, years }
    }
}

impl fmt::Display for VersioningStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            VersioningStatus::Enabled => "enabled",
            VersioningStatus::Suspended => "suspended",
        })
    }
}

pub(crate) async fn set(
    context: &AdminContext,
    bucket: &BucketInfo,
    request: NewVersioning,
) -> Result<VersioningReport, AdminError> {
    let current = BucketVersioning::of(&*context.buckets().settings_uncached(bucket).await?);
    current.check_change(bucket.name.as_str(), request.versioning)?;
    let versioning = match request.versioning {
        VersioningStatus::Enabled => Versioning::Enabled,
        VersioningStatus::Suspended => Versioning::Suspended,
    };
    change(context, bucket, [(Setting::Versioning, versioning.document())].into()).await
}

/// Sets the Object Lock configuration, and enables versioning in the same atomic step.
pub(crate) async fn set_lock(
    context: &AdminContext,
    bucket: &BucketInfo,
    lock: ObjectLock,
) -> Result<VersioningReport, AdminError> {
    let settings = [
        (Setting::Versioning, Versioning::Enabled.document()),
        (Setting::ObjectLock, Some(lock.validate()?.document())),
    ];
    change(context, bucket, settings.into()).await
}

async fn change(
    context: &AdminContext,
    bucket: &BucketInfo,
    change: SettingsChange,
) -> Result<VersioningReport, AdminError> {
    let store = context.store();
    let origin = Origin::new(bucket.owner.clone());
    store.change_settings(&origin, bucket, change).await?;
    let settings = store.buckets.settings_uncached(bucket).await?;
    Ok(VersioningReport { state: BucketVersioning::of(&settings), policy_warnings: policy_warnings(bucket, &settings) })
}

pub(crate) async fn restore(
    context: &AdminContext,
    bucket: &BucketInfo,
    request: RestoreRequest,
) -> Result<RestorePage, AdminError> {
    Ok(context.store().restore_page(bucket, &request).await?)
}
