//! Bucket settings: one document for each [`Setting`].
//!
//! A store keeps the documents as opaque text. All settings of a bucket are changed and read atomically, so a request
//! never sees part of a change. A document is validated when it is set. Its parsed form is cached, so that it is parsed
//! once per change instead of once per request.

pub mod access;
pub mod compatibility;
pub mod consistency;
pub mod content_addressing;
pub mod cors;
pub mod encryption;
pub mod events;
pub mod exposure;
pub mod lifecycle;
pub mod quota;
pub mod versioning;
pub(crate) mod website;

use std::collections::BTreeMap;
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::access::{PublicAccessBlock, Rules};
use crate::bucket::BucketInfo;
use crate::object::hex;
use consistency::Consistency;
use lifecycle::Lifecycle;
use versioning::{ObjectLock, Versioning};

/// The maximum total size of a bucket's documents and their names.
pub const SETTINGS_MAX_BYTES: usize = 384 << 10;

/// A kind of bucket setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Setting {
    /// The bucket policy, in JSON as it was received.
    Policy,
    /// The public access block, which restricts public policies and ACLs.
    PublicAccessBlock,
    /// The object ownership, which determines whether ACLs apply.
    Ownership,
    /// The ACL of the bucket.
    Acl,
    /// The CORS rules.
    Cors,
    /// The website configuration.
    Website,
    /// The tags of the bucket.
    Tagging,
    /// The lifecycle rules.
    Lifecycle,
    /// The default encryption.
    Encryption,
    /// The event notification rules.
    Notification,
    /// The quota.
    Quota,
    /// The access keys that the key names in the policy resolve to.
    PolicyKeys,
    /// The versioning state.
    Versioning,
    /// The Object Lock configuration.
    ObjectLock,
    /// The read modes.
    Consistency,
    /// The configuration of a content-addressed bucket.
    ContentAddressing,
}

/// A snapshot of the settings of a bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub struct Settings {
    /// The documents, by setting name. Unknown settings from a later release are preserved.
    documents: BTreeMap<String, String>,
    parsed: Parsed,
}

/// The serialised form of [`Settings`].
#[derive(Serialize, Deserialize)]
struct Stored {
    documents: BTreeMap<String, String>,
}

impl From<Stored> for Settings {
    fn from(Stored { documents }: Stored) -> Settings {
        let parsed = Parsed::default();
        Settings { documents, parsed }
    }
}

impl From<Settings> for Stored {
    fn from(Settings { documents, .. }: Settings) -> Stored {
        Stored { documents }
    }
}

/// An atomic change of settings: the new document of each, or `None` to remove it.
pub type SettingsChange = BTreeMap<Setting, Option<String>>;

impl Setting {
    /// The settings other than those of versioning, Object Lock, read modes and content addressing.
    pub const ALL: [Setting; 12] = [
        Setting::Policy,
        Setting::PublicAccessBlock,
        Setting::Ownership,
        Setting::Acl,
        Setting::Cors,
        Setting::Website,
        Setting::Tagging,
        Setting::Lifecycle,
        Setting::Encryption,
        Setting::Notification,
        Setting::Quota,
        Setting::PolicyKeys,
    ];

    /// The name under which the setting is stored and displayed.
    pub fn name(self) -> &'static str {
        match self {
            Setting::Policy => "policy",
            Setting::PublicAccessBlock => "public-access-block",
            Setting::Ownership => "ownership",
            Setting::Acl => "acl",
            Setting::Cors => "cors",
            Setting::Website => "website",
            Setting::Tagging => "tagging",
            Setting::Lifecycle => "lifecycle",
            Setting::Encryption => "encryption",
            Setting::Notification => "notification",
            Setting::Quota => "quota",
            Setting::PolicyKeys => "policy-keys",
            Setting::Versioning => "versioning",
            Setting::ObjectLock => "object-lock",
            Setting::Consistency => "consistency",
            Setting::ContentAddressing => "content-addressing",
        }
    }
}

impl Settings {
    /// The settings that a store writes together with a new bucket.
    pub fn for_new_bucket(block: PublicAccessBlock, addressing: Option<consistency::ContentAddressing>) -> Settings {
        let settings = addressing.map(|addressing| addressing.settings()).unwrap_or_default();
        let settings = settings.changed(&exposure::block_public_access(block));
        settings.expect("two small documents are within the size limit")
    }

    /// The document of a setting, if it is set.
    pub fn get(&self, setting: Setting) -> Option<&str> {
        self.documents.get(setting.name()).map(String::as_str)
    }

    /// The names of the settings that are set.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.documents.keys().map(String::as_str)
    }

    /// The access rules. `bucket` must be the bucket that these settings belong to.
    pub(crate) fn rules(&self, bucket: &BucketInfo) -> &Rules {
        self.parsed.rules.get_or_init(|| Rules::from_settings(self, bucket))
    }

    /// The lifecycle rules, if they are set and this release can parse them.
    pub(crate) fn lifecycle(&self) -> Option<&Lifecycle> {
        let parse = || Lifecycle::parse(self.get(Setting::Lifecycle)?);
        self.parsed.lifecycle.get_or_init(parse).as_ref()
    }

    /// Whether nothing is set.
    pub fn is_empty(&self) -> bool {
        self.documents.is_empty()
    }

    /// The settings after a change; `None` if they would exceed [`SETTINGS_MAX_BYTES`].
    pub fn changed(&self, change: &SettingsChange) -> Option<Settings> {
        let mut documents = self.documents.clone();
        for (setting, document) in change {
            match document {
                Some(document) => documents.insert(setting.name().to_owned(), document.clone()),
                None => documents.remove(setting.name()),
            };
        }
        let bytes: usize = documents.iter().map(|(name, text)| name.len() + text.len()).sum();
        let parsed = Parsed::default();
        (bytes <= SETTINGS_MAX_BYTES).then_some(Settings { documents, parsed })
    }
}

/// A cache of the parsed documents.
#[derive(Debug, Default)]
struct Parsed {
    rules: OnceLock<Rules>,
    lifecycle: OnceLock<Option<Lifecycle>>,
    versioning: OnceLock<Versioning>,
    object_lock: OnceLock<Option<ObjectLock>>,
    consistency: OnceLock<Consistency>,
}

/// A clone starts with an empty cache, because its documents may be changed.
impl Clone for Parsed {
    fn clone(&self) -> Parsed {
        Parsed::default()
    }
}

/// The cache does not affect the equality of settings.
impl PartialEq for Parsed {
    fn eq(&self, _: &Parsed) -> bool {
        true
    }
}

impl Eq for Parsed {}

/// Generates IDs for the rules of a document that have none. They depend only on the document and the rule's position,
/// so sending the document again changes nothing. The document is hashed once, however many rules it has.
fn rule_ids(document: &[u8]) -> impl Fn(usize) -> String {
    let document_hash = std::cell::LazyCell::new(move || Sha256::new().chain_update(document));
    move |position| {
        let digest = Sha256::clone(&document_hash).chain_update(position.to_le_bytes()).finalize();
        hex(digest.first_chunk::<16>().map_or(&[], |start| start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_preserves_other_settings_including_unknown_ones() {
        let stored = r#"{"documents":{"cors":"<a/>","mood":"good","policy":"{}"}}"#;
        let settings: Settings = serde_json::from_str(stored).unwrap();
        let change = SettingsChange::from([(Setting::Policy, None), (Setting::Website, Some("<w/>".to_owned()))]);
        let changed = settings.changed(&change).unwrap();
        assert_eq!(changed.get(Setting::Policy), None);
        assert_eq!((changed.get(Setting::Cors), changed.get(Setting::Website)), (Some("<a/>"), Some("<w/>")));
        assert_eq!(changed.documents.get("mood").map(String::as_str), Some("good"));
    }

    #[test]
    fn settings_have_unique_names_and_a_total_size_limit() {
        let names: std::collections::BTreeSet<&str> = Setting::ALL.iter().map(|setting| setting.name()).collect();
        assert_eq!(names.len(), Setting::ALL.len());
        let long = "x".repeat(SETTINGS_MAX_BYTES - "cors".len());
        let fits = SettingsChange::from([(Setting::Cors, Some(long))]);
        let settings = Settings::default().changed(&fits).unwrap();
        assert_eq!(settings.changed(&SettingsChange::from([(Setting::Acl, Some("x".to_owned()))])), None);
        assert!(settings.changed(&SettingsChange::from([(Setting::Cors, None)])).unwrap().is_empty());
    }
}
