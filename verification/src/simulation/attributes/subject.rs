//! The attributes of the [workload](super), and the objects, buckets and access key that have them.

use std::time::Duration;

use serde::Deserialize;
use trellis_s3api::bucket::{AccessKey, BucketInfo};
use trellis_s3api::object::ObjectKey;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::settings::versioning::{ObjectLock, Versioning};
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::{HeadObject, ObjectStore};

use super::requests::{EXISTS, FIRST_KEY_NAME, Value};
use crate::history::Condition;
use crate::simulation::clients::session::{ObjectPath, Session, Size, key};
use crate::simulation::clients::transient::BucketLookup;
use crate::simulation::cluster::Response;
use crate::simulation::faults::cuts::Change;

/// The start of the name of each bucket.
pub(super) const BUCKET_PREFIX: &str = "attributes";
/// Even without faults, a request can lose a race against a repair.
const SETUP_ATTEMPTS: usize = 5;
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Something that clients set, read and restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Attribute {
    Tags,
    Acl,
    LegalHold,
    Retention,
    Annotation,
    BucketTags,
    /// The permission of the access key in the bucket.
    Permission,
    /// Whether the bucket has a second name.
    Alias,
    KeyName,
    /// The document of a named policy.
    Policy,
    /// Whether a group exists.
    Group,
}

/// The versioning of a bucket. All buckets start without it, and with one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum BucketKind {
    Unversioned,
    /// Versioning and Object Lock are enabled.
    Locked,
    /// Versioning was enabled, and is suspended.
    Suspended,
}

/// The only version of a key, its bucket, and the access key that all subjects share.
#[derive(Clone)]
pub(super) struct Subject {
    pub(super) kind: BucketKind,
    pub(super) bucket: BucketInfo,
    pub(super) key: ObjectKey,
    pub(super) version: VersionId,
    pub(super) access_key: AccessKey,
}

impl Attribute {
    /// All attributes. Those with a separate protocol for each kind of bucket occur twice.
    pub(super) const WEIGHTED: [Attribute; 13] = [
        Attribute::Tags,
        Attribute::Tags,
        Attribute::Acl,
        Attribute::Acl,
        Attribute::LegalHold,
        Attribute::Retention,
        Attribute::Annotation,
        Attribute::BucketTags,
        Attribute::Permission,
        Attribute::Alias,
        Attribute::KeyName,
        Attribute::Policy,
        Attribute::Group,
    ];
    /// Attributes whose reads together return all of them.
    pub(super) const SEPARATELY_READ: [Attribute; 8] = [
        Attribute::Tags,
        Attribute::Annotation,
        Attribute::BucketTags,
        Attribute::Permission,
        Attribute::Alias,
        Attribute::KeyName,
        Attribute::Policy,
        Attribute::Group,
    ];

    pub(super) fn is_lock(self) -> bool {
        matches!(self, Attribute::LegalHold | Attribute::Retention)
    }

    /// The values that clients set, including the initial one, `None`.
    pub(super) fn values(self) -> Vec<Value> {
        let texts: &[&str] = match self {
            Attribute::Tags => &["state=red", "state=green", "state=blue"],
            Attribute::Acl => &["public-read", "public-read-write", "authenticated-read"],
            Attribute::LegalHold => &["held"],
            // These times, in milliseconds, are later than the date of any wrong clock.
            Attribute::Retention => &["7000000000000", "8000000000000", "9000000000000"],
            Attribute::Annotation | Attribute::BucketTags | Attribute::KeyName | Attribute::Policy => {
                &["red", "green", "blue"]
            }
            Attribute::Permission => &["ReadWrite"],
            Attribute::Alias | Attribute::Group => &[EXISTS],
        };
        let values = texts.iter().map(|text| Some((*text).to_owned()));
        values.chain([None]).collect()
    }

    pub(super) fn change(self) -> Change {
        match self {
            Attribute::Tags => Change::Tags,
            Attribute::Acl => Change::Acl,
            Attribute::LegalHold => Change::LegalHold,
            Attribute::Retention => Change::Retention,
            Attribute::Annotation => Change::Annotation,
            Attribute::BucketTags => Change::Settings,
            Attribute::Permission => Change::Permission,
            Attribute::Alias => Change::Alias,
            Attribute::KeyName => Change::RenameKey,
            Attribute::Policy => Change::Policy,
            Attribute::Group => Change::Group,
        }
    }
}

impl Subject {
    /// The key of an attribute in the history.
    pub(super) fn register(&self, attribute: Attribute) -> String {
        let bucket = &self.bucket.name;
        match attribute {
            Attribute::Tags | Attribute::Acl | Attribute::LegalHold | Attribute::Retention | Attribute::Annotation => {
                format!("{attribute:?} of {bucket}/{}", self.key)
            }
            Attribute::BucketTags | Attribute::Permission | Attribute::Alias => format!("{attribute:?} of {bucket}"),
            Attribute::Policy | Attribute::Group => format!("{attribute:?}"),
            Attribute::KeyName => format!("{attribute:?} of {}", self.access_key.as_str()),
        }
    }

    /// The event that counts the changes that were acknowledged only after another client had undone them.
    pub(super) fn early_undo_event(&self, attribute: Attribute) -> &'static str {
        match (attribute, self.kind) {
            (Attribute::Tags | Attribute::Acl, BucketKind::Unversioned) => {
                "attributes: tags or an ACL were restored during their change, without versioning"
            }
            (Attribute::Tags | Attribute::Acl, BucketKind::Locked | BucketKind::Suspended) => {
                "attributes: tags or an ACL were restored during their change, with versioning"
            }
            (Attribute::LegalHold | Attribute::Retention, _) => "attributes: a lock was restored during its change",
            (Attribute::Annotation, _) => "attributes: an annotation was restored during its change",
            (
                Attribute::BucketTags
                | Attribute::Permission
                | Attribute::Alias
                | Attribute::KeyName
                | Attribute::Policy
                | Attribute::Group,
                _,
            ) => "attributes: a setting, a permission or a name was restored during its change",
        }
    }
}

/// Creates the subjects, before any fault: a version for each state of versioning that a bucket has had.
pub(super) async fn create(session: &Session) -> Vec<Subject> {
    use Versioning::{Enabled, Suspended, Unversioned};
    let access_key = retry(async || session.create_key(0, FIRST_KEY_NAME).await).await;
    let mut subjects = Vec::new();
    for (kind, name, states) in [
        (BucketKind::Unversioned, "attributes", &[Unversioned][..]),
        (BucketKind::Locked, "attributes-locked", &[Unversioned, Enabled]),
        (BucketKind::Suspended, "attributes-suspended", &[Unversioned, Enabled, Suspended]),
    ] {
        let bucket = retry(async || create_bucket(session, name).await).await;
        for &state in states {
            if state != Unversioned {
                configure(session, &bucket, Setting::Versioning, state.document()).await;
            }
            let path = ObjectPath { bucket: bucket.clone(), key: format!("{state:?}").to_lowercase() };
            subjects.push(Subject {
                kind,
                version: retry(async || create_object(session, &path).await).await,
                key: key(&path),
                bucket: path.bucket,
                access_key: access_key.clone(),
            });
        }
        if kind == BucketKind::Locked {
            let document = ObjectLock::default().document();
            configure(session, &bucket, Setting::ObjectLock, Some(document)).await;
        }
    }
    // A node rejects locks for as long as it has older settings in its cache.
    let cache_ttl = Duration::from_millis(session.world.params.limits.metadata_cache_ttl_ms);
    session.world.sim.sleep(cache_ttl).await;
    subjects
}

async fn retry<T>(attempt: impl AsyncFn() -> Option<T>) -> T {
    for _ in 0..SETUP_ATTEMPTS {
        if let Some(result) = Box::pin(attempt()).await {
            return result;
        }
    }
    panic!("the attributes cannot be set up, although no fault has been injected yet")
}

async fn create_bucket(session: &Session, name: &str) -> Option<BucketInfo> {
    session.create_bucket(0, name).await;
    match session.find_bucket(0, name).await? {
        BucketLookup::Bucket(bucket) => Some(bucket),
        BucketLookup::Missing => None,
    }
}

/// Writes an inline object. The condition keeps a repeated attempt from replacing it later.
async fn create_object(session: &Session, path: &ObjectPath) -> Option<VersionId> {
    session.put(0, path, Size::Small, Condition::Absent).await;
    let bucket = path.bucket.clone();
    let key = key(path);
    let response =
        session.send(0, |store| async move { store.head_object(HeadObject::current(&bucket, &key)).await.result });
    let Response::Received(Ok(info)) = response.await else {
        return None;
    };
    Some(VersionId::from_metadata(&info.metadata).unwrap_or_else(VersionId::null))
}

async fn configure(session: &Session, bucket: &BucketInfo, setting: Setting, document: Option<String>) {
    let change = SettingsChange::from([(setting, document)]);
    let until = session.world.sim.now() + SETUP_TIMEOUT;
    let is_done = session.change_settings(bucket, change, until).await;
    assert!(is_done, "no fault has been injected yet");
}
