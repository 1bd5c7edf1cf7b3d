//! The settings of a bucket. Most are applied after its objects, so that they cannot expire or lock a partial copy.

mod backup;
pub(crate) mod block;
mod implicit;
mod lifecycle;
mod minio_policy;
mod origin;
pub(crate) mod policy;
mod prepare;
mod privacy;
mod record;

use std::sync::atomic::Ordering;
use std::time::Duration;

use trellis_s3api::settings::compatibility::Dialect;

use crate::bucket::{BUCKET_ACL, OBJECT_LOCK, Reading, Subresource, VERSIONING, Versioning};
use crate::error::Result;
use crate::job::Job;
use crate::ledger::Subject;
use crate::loss::Loss;
use crate::xml::Element;
pub(crate) use origin::Stores;
pub(crate) use privacy::Restriction;
pub(crate) use record::{Marks, is_record_key};

/// Defines a setting by its query parameter, the name of its operations, and the roots of its document.
macro_rules! setting {
    ($query:literal, $name:literal $(, $root:literal)*) => {
        Subresource {
            query: $query,
            operations: [concat!("Get", $name), concat!("Put", $name)],
            roots: &[$($root),*],
        }
    };
}

const ENCRYPTION: Subresource = setting!("encryption", "BucketEncryption", "ServerSideEncryptionConfiguration");
pub(crate) const PUBLIC_ACCESS_BLOCK: Subresource =
    setting!("publicAccessBlock", "PublicAccessBlock", "PublicAccessBlockConfiguration");
pub(crate) const OWNERSHIP: Subresource = setting!("ownershipControls", "BucketOwnershipControls", "OwnershipControls");
pub(crate) const LIFECYCLE: Subresource =
    setting!("lifecycle", "BucketLifecycleConfiguration", "LifecycleConfiguration");
pub(crate) const POLICY: Subresource = setting!("policy", "BucketPolicy");
const TAGGING: Subresource = setting!("tagging", "BucketTagging", "Tagging");
pub(crate) const CORS: Subresource = setting!("cors", "BucketCors", "CORSConfiguration");
pub(crate) const WEBSITE: Subresource = setting!("website", "BucketWebsite", "WebsiteConfiguration");
const NOTIFICATION: Subresource =
    setting!("notification", "BucketNotificationConfiguration", "NotificationConfiguration");

/// The settings that are copied after the objects, in this order. The policy is late, because it can deny the others.
/// The website follows it, because Garage and nodes of 0.5.0 serve a whole bucket that has no policy.
pub(crate) const COPIED: [Subresource; 9] =
    [TAGGING, CORS, ENCRYPTION, NOTIFICATION, OWNERSHIP, OBJECT_LOCK, LIFECYCLE, POLICY, WEBSITE];
/// The settings that `--delete` removes. The others protect the data.
const REMOVABLE: [&str; 5] = ["tagging", "cors", "website", "lifecycle", "policy"];
/// The settings that refer to other resources of the source's provider, and are only reported.
const NOT_COPIED: [Subresource; 8] = [
    setting!("replication", "BucketReplication", "ReplicationConfiguration"),
    setting!("logging", "BucketLogging", "BucketLoggingStatus"),
    setting!("accelerate", "BucketAccelerateConfiguration", "AccelerateConfiguration"),
    setting!("requestPayment", "BucketRequestPayment", "RequestPaymentConfiguration"),
    setting!("analytics", "BucketAnalyticsConfiguration", "ListBucketAnalyticsConfigurationResult"),
    setting!("inventory", "BucketInventoryConfiguration", "ListInventoryConfigurationsResult"),
    setting!("metrics", "BucketMetricsConfiguration", "ListMetricsConfigurationsResult"),
    setting!(
        "intelligent-tiering",
        "BucketIntelligentTieringConfiguration",
        "ListBucketIntelligentTieringConfigurationsOutput"
    ),
];
/// Elements that are present even if nothing is configured.
const DEFAULTS: [(&str, &str); 4] =
    [("IsTruncated", "false"), ("Payer", "BucketOwner"), ("Status", "Suspended"), ("ObjectLockEnabled", "Enabled")];
/// The part of a lifecycle configuration that is a header.
const MINIMUM_SIZE: &str = "x-amz-transition-default-minimum-object-size";
/// How long a node of a cluster may return a setting from its cache.
const CACHE_TIME: Duration = Duration::from_secs(3);

/// The value of a setting that is configured.
#[derive(Debug, PartialEq)]
enum Value {
    Xml(Element),
    Json(String),
}

impl Value {
    fn of(reading: &Reading) -> Option<Value> {
        let Reading::Present(reply, document) = reading else {
            return None;
        };
        if document.name.is_empty() {
            return Some(Value::Json(String::from_utf8_lossy(&reply.body).into_owned()));
        }
        let mut document = document.clone();
        // MinIO adds the time of the last change.
        document.children.retain(|child| child.name != "ExpiryUpdatedAt");
        let is_default = |child: &Element| {
            let is_empty = child.leaves().is_empty() && child.name != "EventBridgeConfiguration";
            is_empty || DEFAULTS.contains(&(child.name.as_str(), child.text.as_str()))
        };
        (!document.children.iter().all(is_default)).then_some(Value::Xml(document))
    }

    fn xml(&self) -> Option<&Element> {
        match self {
            Value::Xml(document) => Some(document),
            Value::Json(_) => None,
        }
    }

    /// Whether two values differ at most in their formatting.
    fn is_equivalent(&self, other: &Value) -> bool {
        let json = |value: &Value| serde_json::from_slice(&value.to_bytes()).ok().map(policy::normalise);
        self == other || json(self).is_some_and(|document| Some(document) == json(other))
    }

    fn to_bytes(&self) -> Vec<u8> {
        match self {
            Value::Xml(document) => document.to_document().into_bytes(),
            Value::Json(text) => text.clone().into_bytes(),
        }
    }

    /// A value of this setting that a store has dropped from `stored`. Stores may reorder and add elements, and write
    /// dates and the IDs of keys differently. A policy is either stored or rejected.
    fn missing_from(&self, stored: Option<&Value>) -> Option<String> {
        let Some(stored) = stored else {
            return Some("it".to_owned());
        };
        let stored: Vec<String> = stored.xml()?.leaves().into_iter().map(essence).collect();
        let is_missing = |leaf: &&Element| is_significant(leaf) && !stored.contains(&essence(leaf));
        self.xml()?.leaves().into_iter().find(is_missing).map(|leaf| leaf.name.clone())
    }

    /// Whether `stored` may be this setting in a store's own form, in which rules can have generated IDs.
    fn may_be_stored_as(&self, stored: Option<&Value>) -> bool {
        let values = |document: &Element| {
            let leaves = document.leaves().into_iter();
            let chosen = leaves.filter(|leaf| is_significant(leaf) && !leaf.name.eq_ignore_ascii_case("id"));
            let mut values: Vec<String> = chosen.map(essence).collect();
            values.sort();
            values
        };
        let documents = self.xml().zip(stored.and_then(Value::xml));
        documents.is_some_and(|(wanted, stored)| values(wanted) == values(stored))
            && self.missing_from(stored).is_none()
    }
}

/// The part of an element's text that all stores write alike.
fn essence(leaf: &Element) -> String {
    match leaf.name.as_str() {
        "Date" => leaf.text.chars().take("2026-01-31".len()).collect(),
        "KMSMasterKeyID" => leaf.text.rsplit([':', '/']).next().unwrap_or_default().to_owned(),
        _ => leaf.text.trim().to_ascii_lowercase(),
    }
}

/// Whether an element means something else than its absence.
fn is_significant(leaf: &Element) -> bool {
    !matches!(leaf.text.as_str(), "false" | "0")
}

impl Job {
    pub(crate) async fn mirror_settings(&self) -> Result<()> {
        for setting in NOT_COPIED {
            match self.source_setting(setting).await? {
                // Trellis has none of these.
                Reading::Denied(error) if !self.source.is_trellis() => self.lose_setting(setting, &error),
                reading if Value::of(&reading).is_some() => {
                    self.lose_setting(setting, "refers to the source's provider, and is never copied");
                }
                Reading::Present(..) | Reading::Absent | Reading::Unsupported | Reading::Denied(_) => {}
            }
        }
        // The state that a listing suggests is wrong if it is suspended, or if no version has been written yet.
        if let Reading::Denied(error) = self.source_setting(VERSIONING).await? {
            self.lose_unless_recorded(VERSIONING, &error);
        }
        self.report_source_marks();
        self.mirror_suspension().await?;
        if self.options().backup {
            // The default encryption only protects the copies, and the rules are disabled.
            self.mirror_setting(ENCRYPTION).await?;
            return self.mirror_setting(LIFECYCLE).await.map(drop);
        }
        self.mirror_bucket_acl().await?;
        let mut has_policy = true;
        for setting in COPIED {
            if setting.query == WEBSITE.query && !has_policy {
                self.postpone_website().await?;
            } else if !self.waits_for_objects(setting) {
                let is_applied = self.mirror_setting(setting).await?;
                has_policy &= is_applied || setting.query != POLICY.query;
            }
        }
        self.note_implicit_website_access().await
    }

    /// Whether a setting could expire or lock a partial copy, and so is not applied yet.
    pub(crate) fn waits_for_objects(&self, setting: Subresource) -> bool {
        let needs_all_objects = [OBJECT_LOCK.query, LIFECYCLE.query].contains(&setting.query);
        let waits = needs_all_objects && self.gaps.load(Ordering::Relaxed) > 0;
        if waits {
            self.session.note(
                "Lifecycle rules and default retention are applied only once all objects of a bucket are copied.",
            );
        }
        waits
    }

    /// Reports a website that is not applied, because it could serve objects that the source's policy withholds.
    pub(crate) async fn postpone_website(&self) -> Result<()> {
        if Value::of(&self.source_setting(WEBSITE).await?).is_some() {
            self.note_bucket("A website is applied only together with the bucket policy.");
        }
        Ok(())
    }

    /// Adds a note on the destination bucket.
    fn note_bucket(&self, note: &str) {
        self.session.note_bucket(&self.destination.name, note);
    }

    pub(crate) fn lose_setting(&self, setting: Subresource, detail: &str) {
        let loss = if setting.query == OBJECT_LOCK.query {
            Loss::Locks
        } else if setting.query == BUCKET_ACL.query {
            Loss::Acls
        } else {
            Loss::BucketSettings
        };
        self.lose(loss, None, format!("{}: {detail}", setting.query));
    }

    /// Reports a setting that the destination cannot apply. A backup has it in its record.
    fn lose_unless_recorded(&self, setting: Subresource, detail: &str) {
        if !self.options().backup {
            self.lose_setting(setting, detail);
        }
    }

    /// The source's versioning state or, if a backup has none, that of its origin.
    fn wanted_versioning(&self) -> Versioning {
        let recorded =
            self.source_record().filter(|_| !self.source.is_versioned()).map(|record| record.read(VERSIONING));
        match recorded.as_ref().and_then(|reading| reading.document()?.get("Status")) {
            Some("Enabled") => Versioning::Enabled,
            Some("Suspended") => Versioning::Suspended,
            _ => self.source.versioning,
        }
    }

    /// Suspends the destination's versioning if the source's is suspended, or if only this run has enabled it.
    async fn mirror_suspension(&self) -> Result<()> {
        let destination = &self.destination;
        let subject = Subject::Setting(VERSIONING.query);
        if self.keeps_suspension {
            self.conflict(None, VERSIONING.query);
            return Ok(());
        } else if self.wanted_versioning() == Versioning::Enabled {
            if destination.versioning == Versioning::Suspended {
                self.fail_verification("versioning is suspended in the destination");
            }
            self.resume_versioning().await?;
            self.record_copy(subject, Some(&"Enabled"));
            return Ok(());
        }
        let is_enabled = destination.versioning == Versioning::Enabled || self.resumption.initialized();
        let is_wanted = self.wanted_versioning() == Versioning::Suspended || self.resumption.initialized();
        if is_wanted && !is_enabled {
            self.record_copy(subject, Some(&"Suspended"));
        }
        if !is_enabled || !is_wanted || destination.has_lock != Some(false) {
            return Ok(());
        }
        if !self.has_enabled_versioning
            && !self.resumption.initialized()
            && !self.may_replace(subject, Some(&"Enabled"))
        {
            self.conflict(None, VERSIONING.query);
        } else if self.options().dry_run {
            self.fail_verification("versioning is not suspended in the destination");
        } else {
            self.record_attempt(subject, Some(&"Suspended"));
            match destination.try_write(destination.put_versioning("Suspended")).await? {
                Some(error) => self.lose_setting(VERSIONING, &error),
                None => self.record_copy(subject, Some(&"Suspended")),
            }
        }
        Ok(())
    }

    /// A policy of the source, with the destination's name in its resources.
    fn rename_in_policy(&self, text: &str) -> String {
        let original_name = self.source_record().map_or(&self.source.name, |record| &record.bucket);
        policy::rename_bucket(text, original_name, &self.destination.name)
    }

    /// Returns whether the destination has the source's value afterwards, or needs none.
    pub(crate) async fn mirror_setting(&self, setting: Subresource) -> Result<bool> {
        let options = self.options();
        let destination = &self.destination;
        let original = self.source_setting(setting).await?;
        if let Reading::Denied(error) = &original {
            self.lose_unless_recorded(setting, error);
            return Ok(false);
        }
        let mut value = self.explicit_value(&original);
        let is_lifecycle = setting.query == LIFECYCLE.query;
        let leaves_minio = self.source_dialect() == Some(Dialect::Minio) && !destination.is_minio();
        if leaves_minio && let Some(Value::Json(policy)) = &value {
            value = self.convert_minio_policy(policy).map(Value::Json);
        }
        // MinIO allows cross-origin requests without any rule.
        let is_implicit = leaves_minio && setting.query == CORS.query;
        let may_remove = options.delete && !options.backup && REMOVABLE.contains(&setting.query) && !is_implicit;
        let may_remove = (may_remove || (is_lifecycle && options.backup)) && !matches!(original, Reading::Unsupported);
        let lacks_policy = setting.query == POLICY.query && matches!(original, Reading::Absent);
        if value.is_none() && !may_remove && !lacks_policy {
            return Ok(true);
        }
        let reading = destination.read(setting, None).await?;
        let existing = self.explicit_value(&reading);
        let wanted = match value {
            value if is_lifecycle && options.backup => {
                let rules =
                    lifecycle::for_backup(value.as_ref().and_then(Value::xml), existing.as_ref().and_then(Value::xml));
                (!rules.children.is_empty()).then_some(Value::Xml(rules))
            }
            // A snapshot of a mirror backup is restored as that backup, whose rules are disabled.
            Some(Value::Xml(rules)) if is_lifecycle && !self.is_restore() => {
                Some(Value::Xml(lifecycle::for_mirror(&rules)))
            }
            Some(Value::Json(text)) => {
                let text = self.rename_in_policy(&text);
                let parsed = serde_json::from_str(&text).unwrap_or_default();
                if self.would_publish(&parsed).await? {
                    self.lose_public_policy();
                    policy::only_denials(parsed).map(|denials| Value::Json(denials.to_string()))
                } else {
                    Some(Value::Json(text))
                }
            }
            // The source has become private, so an earlier copy of its policy must not keep the destination public.
            None if !may_remove => match self.copied_public_policy(existing.as_ref()) {
                Some(copy) => policy::only_denials(copy).map(|denials| Value::Json(denials.to_string())),
                None => return Ok(true),
            },
            value => value,
        };
        let subject = Subject::Setting(setting.query);
        let existing_bytes = existing.as_ref().map(Value::to_bytes);
        let is_equal = match (&wanted, &existing) {
            (Some(wanted), Some(existing)) => wanted.is_equivalent(existing),
            (wanted, existing) => wanted == existing,
        };
        if is_equal {
            self.record_copy(subject, existing_bytes.as_ref());
            return Ok(true);
        } else if reading.obstacle().is_none() && !self.may_replace(subject, existing_bytes.as_ref()) {
            self.conflict(None, setting.query);
            return Ok(false);
        }
        if let Some(obstacle) = reading.obstacle() {
            self.lose_unless_recorded(setting, &obstacle);
            return Ok(false);
        }
        let creates_website = setting.query == WEBSITE.query && existing.is_none();
        if creates_website && self.would_website_publish_more() {
            self.lose_setting(
                setting,
                "Garage would publish every object of the bucket; if that is intended, run `garage bucket website --allow`",
            );
            return Ok(false);
        }
        if options.dry_run {
            let is_stored = wanted.is_some_and(|wanted| wanted.may_be_stored_as(existing.as_ref()));
            if !is_stored {
                self.session.count(|counts| counts.settings += 1);
            }
            return Ok(true);
        }
        let call = match (&wanted, &original) {
            (Some(wanted), Reading::Present(reply, _)) => {
                let call = destination.put(setting, None, wanted.to_bytes());
                call.headers(reply.header(MINIMUM_SIZE).map(|value| (MINIMUM_SIZE, value)))
            }
            (Some(wanted), _) => destination.put(setting, None, wanted.to_bytes()),
            (None, _) => destination.remove(setting),
        };
        self.record_attempt(subject, wanted.as_ref().map(Value::to_bytes).as_ref());
        match destination.try_write(call).await? {
            // Rules that an earlier mirror has enabled in a backup stay in effect.
            Some(error) if is_lifecycle && existing.is_some() => self.lose_setting(setting, &error),
            Some(error) => self.lose_unless_recorded(setting, &error),
            None => return self.check_setting(setting, wanted, existing).await.map(|()| true),
        }
        Ok(false)
    }

    /// Reads a setting back, because a store can accept elements that it ignores.
    async fn check_setting(&self, setting: Subresource, wanted: Option<Value>, previous: Option<Value>) -> Result<()> {
        let missing = |stored: &Option<Value>| wanted.as_ref().and_then(|wanted| wanted.missing_from(stored.as_ref()));
        let reading = self.destination.read(setting, None).await?;
        let mut stored = self.explicit_value(&reading);
        if missing(&stored).is_some() && reading.obstacle().is_none() {
            self.session.env.clock.sleep(CACHE_TIME).await;
            stored = self.explicit_value(&self.destination.read(setting, None).await?);
        }
        // A new policy may deny reading it.
        let value = if reading.obstacle().is_none() { &stored } else { &wanted };
        self.record_copy(Subject::Setting(setting.query), value.as_ref().map(Value::to_bytes).as_ref());
        if let Some(element) = missing(&stored).filter(|_| reading.obstacle().is_none()) {
            self.lose_unless_recorded(setting, &format!("the destination did not store {element}"));
        }
        self.session.count(|counts| counts.settings += u64::from(stored != previous));
        Ok(())
    }
}
