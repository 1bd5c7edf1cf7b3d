//! The request and the response of a restore in the admin API.

use serde::{Deserialize, Serialize};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;

use super::ambiguity::{self, AmbiguousVersion};

/// The maximum number of sample keys in a group.
const SAMPLE_KEYS: usize = 5;

/// A request to restore one page of keys. Repeat it with the cursor of each response until that cursor is null.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestoreRequest {
    /// Restore only the keys that start with this prefix.
    #[serde(default)]
    pub prefix: String,
    /// The time to restore to, in milliseconds since the Unix epoch.
    pub to_ms: u64,
    /// Report the changes without making them.
    #[serde(default)]
    pub dry_run: bool,
    /// Keep objects that did not exist at that time, instead of hiding them behind delete markers.
    #[serde(default)]
    pub keep_newer: bool,
    /// The cursor of the previous response. Null in the first request.
    #[serde(default)]
    pub cursor: Option<String>,
}

/// The result for one page of keys. A page can be empty and still have a cursor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RestorePage {
    #[serde(flatten)]
    pub totals: RestoreTotals,
    /// The keys that were not restored. They are in no group.
    pub failures: Vec<RestoreFailure>,
    /// The cursor for the next request. Null after the last page.
    pub cursor: Option<String>,
}

/// Objects, grouped by the effect of the restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RestoreTotals {
    /// Objects that were overwritten after that time, and get a copy of the earlier version.
    pub roll_back: RestoreGroup,
    /// Objects that were deleted after that time, and get a copy of the earlier version.
    pub undelete: RestoreGroup,
    /// Objects that did not exist at that time, and get a delete marker.
    pub hide: RestoreGroup,
    /// Objects that did not exist at that time, and stay because of `keep_newer`.
    pub keep: RestoreGroup,
    /// Keys that are left alone, because they have only later versions, including a null version, which
    /// may have replaced an object.
    pub no_history: RestoreGroup,
    /// Objects that have not changed since that time, or are already restored.
    pub unchanged: RestoreGroup,
    /// The lifecycle rules that will expire objects which are current after the restore. A restore does not change the rules.
    pub expiring: Vec<RestoreExpiry>,
    /// If `to_ms` is a whole second, the first nine writes during that second and the last one. Unless this is empty,
    /// the request is rejected without `dry_run`.
    pub ambiguous: Vec<AmbiguousVersion>,
}

/// The objects that one lifecycle rule will expire after a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RestoreExpiry {
    /// The ID of the rule.
    pub rule: String,
    /// The number of objects that this rule expires before any other rule does.
    pub objects: u64,
    /// When the first of these objects expires, in milliseconds since the Unix epoch.
    pub first_ms: u64,
}

/// The objects on which a restore has the same effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RestoreGroup {
    /// The number of objects.
    pub objects: u64,
    /// The total size of the earlier versions or, for objects that had none, of the current versions.
    pub bytes: u64,
    /// The first five keys.
    pub sample: Vec<String>,
}

/// A key that was not restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RestoreFailure {
    /// The object key.
    pub key: String,
    /// A human-readable description of the cause.
    pub message: String,
    /// Whether the cause is that a client changed the key during the restore.
    pub modified_concurrently: bool,
}

/// The effect of a restore on one object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    RollBack,
    Undelete,
    Hide,
    Keep,
    NoHistory,
    Unchanged,
}

impl RestoreTotals {
    pub(super) fn record(&mut self, change: Change, key: &ObjectKey, bytes: u64) {
        let group = match change {
            Change::RollBack => &mut self.roll_back,
            Change::Undelete => &mut self.undelete,
            Change::Hide => &mut self.hide,
            Change::Keep => &mut self.keep,
            Change::NoHistory => &mut self.no_history,
            Change::Unchanged => &mut self.unchanged,
        };
        group.add(RestoreGroup { objects: 1, bytes, sample: vec![key.to_string()] });
    }

    pub(super) fn record_expiry(&mut self, expiry: RestoreExpiry) {
        match self.expiring.iter_mut().find(|existing| existing.rule == expiry.rule) {
            Some(existing) => {
                existing.objects += expiry.objects;
                existing.first_ms = existing.first_ms.min(expiry.first_ms);
            }
            None => self.expiring.push(expiry),
        }
    }

    /// Adds the totals of the next page.
    pub fn add(&mut self, page: RestoreTotals) {
        self.roll_back.add(page.roll_back);
        self.undelete.add(page.undelete);
        self.hide.add(page.hide);
        self.keep.add(page.keep);
        self.no_history.add(page.no_history);
        self.unchanged.add(page.unchanged);
        page.expiring.into_iter().for_each(|expiry| self.record_expiry(expiry));
        self.ambiguous.extend(page.ambiguous);
        ambiguity::condense(&mut self.ambiguous);
    }

    /// An error message that names the exact times, if the time of the restore is ambiguous.
    pub fn ambiguity(&self) -> Option<String> {
        ambiguity::explain(&self.ambiguous)
    }

    /// The number of objects that get a new version or a delete marker.
    pub fn changes(&self) -> u64 {
        self.roll_back.objects + self.undelete.objects + self.hide.objects
    }

    /// The number of objects in all groups.
    pub fn objects(&self) -> u64 {
        self.changes() + self.keep.objects + self.no_history.objects + self.unchanged.objects
    }
}

impl RestoreGroup {
    fn add(&mut self, other: RestoreGroup) {
        self.objects += other.objects;
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.sample.extend(other.sample);
        self.sample.truncate(SAMPLE_KEYS);
    }
}

impl RestoreFailure {
    pub(super) fn new(key: &ObjectKey, error: &StoreError) -> RestoreFailure {
        RestoreFailure { key: key.to_string(), message: error.to_string(), modified_concurrently: false }
    }

    pub(super) fn modified(key: &ObjectKey) -> RestoreFailure {
        RestoreFailure {
            key: key.to_string(),
            message: "a client changed the key during the restore, and that change was kept".to_owned(),
            modified_concurrently: true,
        }
    }
}
