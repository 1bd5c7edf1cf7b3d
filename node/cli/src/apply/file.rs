//! The description of a cluster that `trellis apply` reads.
//!
//! The *documents* of a bucket are its policy and its CORS, lifecycle and website configurations.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Deserializer, de};
use trellis_admin::layout::CodeChoice;
use trellis_admin::{BucketRedundancy, RetentionMode};
use trellis_config::Redundancy;
use trellis_env::size::parse_bytes;
use trellis_env::text;
use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::settings::consistency::ReadMode;

use super::federation::{DeclaredProvider, DeclaredRole};
use super::key_state::{DeclaredEncryptionKey, DeclaredExpiry, DeclaredRate};
use super::literals;
use super::policies::{DeclaredGroup, DeclaredPolicy};
use crate::bucket::consistency;

/// The desired state of a cluster. Anything that the file omits stays unchanged.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct DeclaredState {
    /// Whether a key with an ID is matched only by that, so that its name can be empty or the same as another one.
    pub(super) identify_keys_by_id: bool,
    pub(super) encryption_key: Vec<DeclaredEncryptionKey>,
    pub(super) policy: Vec<DeclaredPolicy>,
    pub(super) group: Vec<DeclaredGroup>,
    /// The access keys, followed by the properties that each role shares with them.
    pub(super) key: Vec<DeclaredKey>,
    pub(super) provider: Vec<DeclaredProvider>,
    pub(super) role: Vec<DeclaredRole>,
    pub(super) bucket: Vec<DeclaredBucket>,
    pub(super) layout: DeclaredLayout,
    pub(super) node: Vec<DeclaredNode>,
}

impl DeclaredState {
    /// Parses a file with the same tolerance for encodings, and the same hints, as the configuration of a node.
    pub(super) fn parse(bytes: &[u8]) -> Result<DeclaredState, String> {
        let text = trellis_text::decode(bytes).map_err(|error| error.to_string())?;
        let mut declared: DeclaredState = toml::from_str(&text).map_err(|error| match error.message() {
            // The usual message quotes the line, which would put the secret in a log.
            message if message.starts_with("unknown field `secret") => {
                "a secret cannot be part of this file; name a file that contains it with `secret_file`".to_owned()
            }
            message
                if message.starts_with("unknown field `client_secret")
                    || message.starts_with("unknown field `bearer_token") =>
            {
                "a secret cannot be part of this file; use `client_secret_file` or `bearer_token_file`".to_owned()
            }
            _ => text::toml_problem(&text, &error),
        })?;
        literals::check(&text)?;
        declared.key.extend(declared.role.iter().map(DeclaredRole::as_key));
        for key in &mut declared.key {
            if let Some(id) = key.id.clone().filter(|_| declared.identify_keys_by_id || key.bucket.is_some()) {
                key.stored_name = Some(std::mem::replace(&mut key.name, id));
            }
        }
        Ok(declared)
    }

    /// The declared key with this ID or, failing that, the only one with this global name.
    pub(super) fn find_key(&self, id_or_name: &str) -> Option<&DeclaredKey> {
        let has_id = |key: &&DeclaredKey| key.id.as_deref().or(key.role_id.as_deref()) == Some(id_or_name);
        let by_id = self.key.iter().find(has_id);
        let has_name = |key: &&DeclaredKey| key.bucket.is_none() && key.name_in_cluster() == id_or_name;
        let mut by_name = self.key.iter().filter(has_name);
        by_id.or_else(|| by_name.next().filter(|_| by_name.next().is_none()))
    }

    /// Whether the file declares a key with this name in the namespace of a bucket.
    pub(super) fn has_bucket_key(&self, bucket: &str, name: &str) -> bool {
        let is_match = |key: &DeclaredKey| key.bucket.as_deref() == Some(bucket) && key.name_in_cluster() == name;
        self.key.iter().any(is_match)
    }

    /// Declares the ID of the role with this name.
    pub(super) fn set_role_id(&mut self, name: &str, id: &str) {
        for role in self.role.iter_mut().filter(|role| role.name == name) {
            role.id = Some(id.to_owned());
        }
        for key in self.key.iter_mut().filter(|key| key.is_role && key.name == name) {
            key.role_id = Some(id.to_owned());
        }
    }

    /// Leaves out the settings that would expire, lock or reject objects while they are restored.
    pub(super) fn postpone_rules(&mut self) {
        for bucket in &mut self.bucket {
            (bucket.lifecycle, bucket.default_retention, bucket.quota) = (None, None, None);
            // A policy can deny the uploads. It can also restrict public access, which must not start without it.
            if bucket.policy.take().is_some() {
                bucket.public = bucket.public.filter(|is_public| !is_public);
                bucket.website = None;
            }
        }
    }
}

/// An access key, identified by its name.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DeclaredKey {
    #[serde(skip)]
    pub(super) is_role: bool,
    /// The declared ID of a role, which is nevertheless identified by its name.
    #[serde(skip)]
    pub(super) role_id: Option<String>,
    /// Unique within the file. For a key that is identified by its ID, this is the ID.
    pub(super) name: String,
    /// The declared name of a key that is identified by its ID.
    #[serde(skip)]
    pub(super) stored_name: Option<String>,
    pub(super) id: Option<String>,
    pub(super) secret_file: Option<PathBuf>,
    /// Whether a new key with a declared ID gets a random secret. An existing key keeps its secret.
    #[serde(default)]
    pub(super) generate_secret: bool,
    /// The bucket in whose namespace the name is. The key is a child of its owner, unless it is `independent`.
    pub(super) bucket: Option<String>,
    #[serde(default)]
    pub(super) independent: bool,
    pub(super) expires: Option<DeclaredExpiry>,
    pub(super) rate: Option<DeclaredRate>,
    pub(super) disabled: Option<bool>,
    pub(super) create_buckets: Option<bool>,
    pub(super) operator: Option<bool>,
    /// The complete list of attached policies, if specified.
    pub(super) policies: Option<BTreeSet<String>>,
    /// The complete list of the key's groups, if specified.
    pub(super) groups: Option<BTreeSet<String>>,
    /// All policies that belong to this key alone, by name, if specified.
    pub(super) inline: Option<BTreeMap<String, DocumentSource>>,
    /// The name or ID of the key whose policies this one inherits. An empty string ends the inheritance.
    pub(super) inherits_from: Option<String>,
    /// The policy that must also allow each request.
    pub(super) limit: Option<DocumentSource>,
}

impl DeclaredKey {
    pub(super) fn name_in_cluster(&self) -> &String {
        self.stored_name.as_ref().unwrap_or(&self.name)
    }
}

/// A bucket and its permissions. Access keys are given by name or ID.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DeclaredBucket {
    pub(super) name: String,
    pub(super) owner: String,
    /// The complete list of keys with read permission, if specified.
    pub(super) read: Option<Vec<String>>,
    /// The complete list of keys with read and write permission, if specified.
    pub(super) write: Option<Vec<String>>,
    /// Whether anonymous users can read the objects.
    pub(super) public: Option<bool>,
    /// The complete public access block, if specified.
    #[serde(default, deserialize_with = "super::block::deserialize")]
    pub(super) block_public_access: Option<PublicAccessBlock>,
    /// The complete quota, if specified. An empty table removes the quota.
    pub(super) quota: Option<DeclaredQuota>,
    /// Aliases to add. Existing aliases are never removed.
    #[serde(default)]
    pub(super) aliases: Vec<String>,
    /// Whether versioning is enabled. False suspends it in a bucket that has it.
    pub(super) versioning: Option<bool>,
    pub(super) object_lock: Option<bool>,
    pub(super) default_retention: Option<DeclaredRetention>,
    pub(super) content_addressed: Option<bool>,
    pub(super) allow_delete: Option<bool>,
    pub(super) consistency: Option<DeclaredConsistency>,
    pub(super) redundancy: Option<BucketRedundancy>,
    pub(super) policy: Option<DocumentSource>,
    pub(super) cors: Option<DocumentSource>,
    pub(super) lifecycle: Option<DocumentSource>,
    pub(super) website: Option<DocumentSource>,
}

/// Where a policy or another document comes from.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum DocumentSource {
    /// The name of a file, or the JSON or XML itself.
    Text(String),
    /// The fields of the JSON document. An empty table removes the document.
    Inline(toml::Table),
}

impl<'de> Deserialize<'de> for DocumentSource {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = toml::Value::deserialize(deserializer)?;
        let text = value.as_str().map(|text| DocumentSource::Text(text.to_owned()));
        let source = text.or_else(|| value.as_table().cloned().map(DocumentSource::Inline));
        source.ok_or_else(|| de::Error::custom("expected a file name or a table; `{}` removes the document"))
    }
}

/// The default retention of Object Lock. An empty table removes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DeclaredRetention {
    pub(super) mode: Option<RetentionMode>,
    pub(super) days: Option<u32>,
    pub(super) years: Option<u32>,
}

/// The read modes of a bucket. An empty table restores those of a new bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct DeclaredConsistency {
    pub(super) mode: Option<ReadMode>,
    pub(super) per_request: bool,
    /// The staleness bound of local reads, in seconds.
    #[serde(deserialize_with = "max_stale")]
    pub(super) max_stale: Option<u32>,
    /// How long beyond that bound a site without a quorum keeps serving, in seconds.
    #[serde(deserialize_with = "offline")]
    pub(super) offline: Option<u32>,
    pub(super) offline_signed: bool,
}

fn max_stale<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u32>, D::Error> {
    duration(deserializer, consistency::max_stale)
}

fn offline<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u32>, D::Error> {
    duration(deserializer, consistency::offline)
}

fn duration<'de, D: Deserializer<'de>>(
    deserializer: D,
    parse: fn(&str) -> Result<u32, String>,
) -> Result<Option<u32>, D::Error> {
    let expected = "a duration is a number and a unit in quotes, such as \"90s\" or \"7d\"";
    let text = String::deserialize(deserializer).map_err(|_| de::Error::custom(expected))?;
    parse(&text).map(Some).map_err(de::Error::custom)
}

/// The quota of a bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct DeclaredQuota {
    pub(super) objects: Option<u64>,
    #[serde(deserialize_with = "quota_size")]
    pub(super) bytes: Option<u64>,
}

/// The replication settings of the layout.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct DeclaredLayout {
    pub(super) replication_factor: Option<u8>,
    pub(super) zone_redundancy: Option<Redundancy>,
    pub(super) erasure_code: Option<CodeChoice>,
    pub(super) allow_zone_loss: bool,
}

/// The role of a node in the layout.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DeclaredNode {
    /// A prefix of the node's ID, its zone, a tag, or its host name.
    pub(super) name: String,
    pub(super) zone: Option<String>,
    #[serde(default, deserialize_with = "size")]
    pub(super) capacity: Option<u64>,
    #[serde(default)]
    pub(super) gateway: bool,
    pub(super) witness: Option<bool>,
    pub(super) tags: Option<Vec<String>>,
}

/// A size with a unit, or a number of bytes.
#[derive(Deserialize)]
#[serde(untagged, expecting = "a size is a number and a unit in quotes, such as \"500GB\" or \"1.5TiB\"")]
enum Size {
    Bytes(u64),
    Text(String),
}

/// Like [`size`], but `"0B"` closes a bucket to uploads.
fn quota_size<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    let value = toml::Value::deserialize(deserializer)?;
    match value.as_str() {
        Some("0B") => Ok(Some(0)),
        Some(_) | None => size(value).map_err(|error| de::Error::custom(error.message())),
    }
}

fn size<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    let text = match Size::deserialize(deserializer)? {
        Size::Bytes(bytes) => bytes.to_string(),
        Size::Text(text) => text,
    };
    parse_bytes(&text).map(Some).map_err(de::Error::custom)
}
