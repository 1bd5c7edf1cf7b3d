//! The versioning state and the Object Lock configuration of a bucket.

use super::lifecycle::DAY_MS;
use super::{Setting, Settings};
use crate::error::StoreError;
use crate::http::error::{Code, S3Error};
use crate::http::xml::schema::{choice, group, int, opaque};
use crate::http::xml::{self, Element, Schema, Writer};
use crate::object::Timestamp;
use crate::object::lock::{Mode, Retention};

/// The longest default retention, in years.
pub const RETENTION_MAX_YEARS: u32 = 100;
/// The longest default retention, in days.
pub const RETENTION_MAX_DAYS: u32 = 36_500;

const VERSIONING: Schema = group(
    "VersioningConfiguration",
    &[
        choice("Status", &["Enabled", "Suspended"]),
        choice("MfaDelete", &["Enabled", "Disabled"]),
        // The spelling of MinIO's Java and Python SDKs.
        choice("MFADelete", &["Enabled", "Disabled"]),
    ],
);
const OBJECT_LOCK: Schema = group(
    "ObjectLockConfiguration",
    &[choice("ObjectLockEnabled", &["Enabled"]).required(), group("Rule", &[DEFAULT_RETENTION.required()])],
);
const DEFAULT_RETENTION: Schema = group(
    "DefaultRetention",
    &[choice("Mode", &["GOVERNANCE", "COMPLIANCE"]).required(), int("Days"), int("Years"), opaque("DefaultEventHold")],
);

/// The versioning state of a bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Versioning {
    /// The bucket never had versioning.
    #[default]
    Unversioned,
    /// Every write creates a version with a new ID.
    Enabled,
    /// A write replaces the null version and keeps all other versions.
    Suspended,
}

/// The configuration of a bucket that has Object Lock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ObjectLock {
    /// The retention of new versions that do not specify one.
    pub default_retention: Option<DefaultRetention>,
}

/// A retention that starts when a version is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DefaultRetention {
    /// Who can override the retention.
    pub mode: Mode,
    /// How long the retention lasts.
    pub period: Period,
}

/// The length of a default retention.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Period {
    /// 1 to [`RETENTION_MAX_DAYS`] days.
    Days(u32),
    /// 1 to [`RETENTION_MAX_YEARS`] years.
    Years(u32),
}

impl Versioning {
    /// The document to store as [`Setting::Versioning`]; `None` for [`Versioning::Unversioned`].
    pub fn document(self) -> Option<String> {
        let status = match self {
            Versioning::Unversioned => return None,
            Versioning::Enabled => "Enabled",
            Versioning::Suspended => "Suspended",
        };
        let mut writer = Writer::new("VersioningConfiguration");
        writer.text("Status", status);
        Some(writer.finish())
    }

    /// Parses a request body or a stored document. A document without a status is [`Versioning::Unversioned`].
    pub(crate) fn parse(document: &[u8]) -> Result<Versioning, S3Error> {
        let configuration = xml::read(document, &VERSIONING)?;
        if [configuration.text("MfaDelete"), configuration.text("MFADelete")].contains(&Some("Enabled")) {
            let text = "MFA delete is not implemented. Use Object Lock or a bucket policy to protect versions.";
            return Err(S3Error::with(Code::NotImplemented, text));
        }
        Ok(match configuration.text("Status") {
            None => Versioning::Unversioned,
            Some("Enabled") => Versioning::Enabled,
            Some(_) => Versioning::Suspended,
        })
    }
}

impl ObjectLock {
    /// The document to store as [`Setting::ObjectLock`].
    pub fn document(&self) -> String {
        let mut writer = Writer::new("ObjectLockConfiguration");
        writer.text("ObjectLockEnabled", "Enabled");
        if let Some(DefaultRetention { mode, period }) = self.default_retention {
            let (unit, count) = match period {
                Period::Days(days) => ("Days", days),
                Period::Years(years) => ("Years", years),
            };
            writer.group("Rule", |rule| {
                rule.group("DefaultRetention", |retention| {
                    retention.text("Mode", mode.name()).value(unit, count);
                });
            });
        }
        writer.finish()
    }

    /// Parses a request body or a stored document.
    pub(crate) fn parse(document: &[u8]) -> Result<ObjectLock, S3Error> {
        let configuration = xml::read(document, &OBJECT_LOCK)?;
        let retention = configuration.child("Rule").and_then(|rule| rule.child("DefaultRetention"));
        Ok(ObjectLock { default_retention: retention.map(DefaultRetention::parse).transpose()? })
    }
}

impl DefaultRetention {
    /// The length of the retention in milliseconds. Years include their share of leap days, rounded up to a whole day,
    /// so that a retention is never shorter than the same number of calendar years.
    pub fn period_ms(&self) -> u64 {
        let days = match self.period {
            Period::Days(days) => u64::from(days),
            Period::Years(years) => u64::from(years) * 365 + u64::from(years).div_ceil(4),
        };
        days * DAY_MS
    }

    /// The retention of a version that is written at the time `written`.
    pub fn starting_at(&self, written: Timestamp) -> Retention {
        Retention { mode: self.mode, until: Timestamp::from_ms(written.ms().saturating_add(self.period_ms())) }
    }

    fn parse(element: &Element) -> Result<DefaultRetention, S3Error> {
        if element.has("DefaultEventHold") {
            return Err(S3Error::not_implemented("An event hold"));
        }
        let malformed = |cause| xml::malformed("ObjectLockConfiguration/Rule/DefaultRetention", cause);
        let count = |unit: &str, count: i64, max: u32| {
            let valid = u32::try_from(count).ok().filter(|count| (1..=max).contains(count));
            valid.ok_or_else(|| {
                let text = format!("Default retention period must be a positive integer value of at most {max}.");
                S3Error::argument(unit, &count.to_string(), text)
            })
        };
        let period = match (element.integer("Days"), element.integer("Years")) {
            (Some(days), None) => Period::Days(count("Days", days, RETENTION_MAX_DAYS)?),
            (None, Some(years)) => Period::Years(count("Years", years, RETENTION_MAX_YEARS)?),
            _ => return Err(malformed("expected exactly one of Days and Years")),
        };
        let mode = element.text("Mode").and_then(Mode::parse);
        let mode = mode.ok_or_else(|| malformed("the Mode is missing"))?;
        Ok(DefaultRetention { mode, period })
    }
}

impl Settings {
    /// The versioning state. A document that this release cannot parse counts as enabled, because that loses no data.
    pub fn versioning(&self) -> Versioning {
        *self.parsed.versioning.get_or_init(|| match self.get(Setting::Versioning) {
            Some(document) => Versioning::parse(document.as_bytes()).unwrap_or(Versioning::Enabled),
            None => Versioning::Unversioned,
        })
    }

    /// The Object Lock configuration; `None` if the bucket does not have Object Lock.
    pub fn object_lock(&self) -> Option<ObjectLock> {
        let parse = |document: &str| ObjectLock::parse(document.as_bytes()).unwrap_or_default();
        let parsed = &self.parsed.object_lock;
        *parsed.get_or_init(|| self.get(Setting::ObjectLock).map(parse))
    }

    /// Checks that these settings may be replaced by `next`. A store calls this in the same atomic step as the change.
    ///
    /// Versioning never returns to [`Versioning::Unversioned`]. Object Lock requires [`Versioning::Enabled`] and is
    /// never removed. Content addressing never changes, and excludes versioning.
    pub fn check_transition(&self, next: &Settings) -> Result<(), StoreError> {
        self.check_content_addressing(next)?;
        let invalid = |text: &str| Err(StoreError::InvalidBucketState(text.to_owned()));
        if self.versioning() != Versioning::Unversioned && next.versioning() == Versioning::Unversioned {
            return invalid("Versioning cannot be removed from a bucket. Suspend it instead.");
        }
        if let Some(document) = next.get(Setting::ObjectLock) {
            // Callers other than the S3 server build the document themselves, possibly with a period that is out of
            // range.
            if self.get(Setting::ObjectLock) != Some(document) {
                ObjectLock::parse(document.as_bytes())
                    .map_err(|error| StoreError::InvalidRequest(error.message.into()))?;
            }
        }
        match (self.object_lock(), next.object_lock(), next.versioning()) {
            (Some(_), None, _) => invalid("Object Lock cannot be disabled. Remove the default retention instead."),
            (None, None, _) | (_, Some(_), Versioning::Enabled) => Ok(()),
            (None, Some(_), _) => {
                invalid("Versioning must be 'Enabled' on the bucket to apply an Object Lock configuration.")
            }
            (Some(_), Some(_), _) => invalid(
                "An Object Lock configuration is present on this bucket, so the versioning state cannot be changed.",
            ),
        }
    }
}
