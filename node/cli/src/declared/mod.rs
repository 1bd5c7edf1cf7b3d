//! The declared state of a cluster: the file that `trellis apply` reads, that `trellis export` and `trellis import` write, and
//! that a backup stores in each snapshot. Because of the snapshots, the file is a stored format.
//!
//! Exports and imports name every field of these types, so a new setting does not compile until it is exported, and thereby
//! backed up. A field that is `None` is absent from the file.
//!
//! The *documents* of a bucket are its policy and its CORS, lifecycle and website configurations.

mod literals;
mod values;

use std::collections::BTreeMap;
use std::ops::Not;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use trellis_admin::layout::CodeChoice;
use trellis_admin::{BucketRedundancy, RetentionMode};
use trellis_config::Redundancy;
use trellis_env::text;
use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::settings::consistency::ReadMode;
use trellis_store::access::identity::Tags;

pub(crate) use values::{DeclaredExpiry, DocumentSource};

/// The desired state of a cluster. Anything that the file omits stays unchanged.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct DeclaredState {
    /// Whether a key with an ID is matched only by that, so that its name can be empty or the same as another one.
    pub(crate) identify_keys_by_id: bool,
    pub(crate) encryption_key: Vec<DeclaredEncryptionKey>,
    pub(crate) policy: Vec<DeclaredPolicy>,
    pub(crate) group: Vec<DeclaredGroup>,
    /// The access keys, followed by the properties that each role shares with them.
    pub(crate) key: Vec<DeclaredKey>,
    pub(crate) provider: Vec<DeclaredProvider>,
    pub(crate) role: Vec<DeclaredRole>,
    pub(crate) bucket: Vec<DeclaredBucket>,
    pub(crate) layout: DeclaredLayout,
    pub(crate) node: Vec<DeclaredNode>,
}

impl DeclaredState {
    /// Parses a file with the same tolerance for encodings, and the same hints, as the configuration of a node.
    pub(crate) fn parse(bytes: &[u8]) -> Result<DeclaredState, String> {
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
            if let Some(id) = key.id.clone().filter(|_| declared.identify_keys_by_id || key.has_holder()) {
                key.stored_name = Some(std::mem::replace(&mut key.name, id));
            }
        }
        Ok(declared)
    }

    /// The declared key with this ID or, failing that, the only one with this global name.
    pub(crate) fn find_key(&self, id_or_name: &str) -> Option<&DeclaredKey> {
        let has_id = |key: &&DeclaredKey| key.id.as_deref().or(key.role_id.as_deref()) == Some(id_or_name);
        let by_id = self.key.iter().find(has_id);
        let has_name = |key: &&DeclaredKey| !key.has_holder() && key.name_in_cluster() == id_or_name;
        let mut by_name = self.key.iter().filter(has_name);
        by_id.or_else(|| by_name.next().filter(|_| by_name.next().is_none()))
    }

    /// Whether the file declares a key with this name in the namespace of a bucket.
    pub(crate) fn has_bucket_key(&self, bucket: &str, name: &str) -> bool {
        let is_match = |key: &DeclaredKey| key.bucket.as_deref() == Some(bucket) && key.name_in_cluster() == name;
        self.key.iter().any(is_match)
    }

    /// Declares the ID of the role with this name.
    pub(crate) fn set_role_id(&mut self, name: &str, id: &str) {
        for role in self.role.iter_mut().filter(|role| role.name == name) {
            role.id = Some(id.to_owned());
        }
        for key in self.key.iter_mut().filter(|key| key.is_role && key.name == name) {
            key.role_id = Some(id.to_owned());
        }
    }

    /// Leaves out the settings that would expire, lock or reject objects while they are restored.
    pub(crate) fn postpone_rules(&mut self) {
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
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeclaredKey {
    #[serde(skip)]
    pub(crate) is_role: bool,
    /// The declared ID of a role, which is nevertheless identified by its name.
    #[serde(skip)]
    pub(crate) role_id: Option<String>,
    /// The description of a role.
    #[serde(skip)]
    pub(crate) description: Option<String>,
    /// Unique within the file. For a key that is identified by its ID, this is the ID.
    #[serde(default)]
    pub(crate) name: String,
    /// The declared name of a key that is identified by its ID.
    #[serde(skip)]
    pub(crate) stored_name: Option<String>,
    pub(crate) id: Option<String>,
    pub(crate) secret_file: Option<PathBuf>,
    /// Whether a new key with a declared ID gets a random secret. An existing key keeps its secret.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) generate_secret: bool,
    /// False for a user that signs only with its other access keys.
    pub(crate) has_secret: Option<bool>,
    /// The name or ID of the user that this key signs as.
    pub(crate) user: Option<String>,
    /// The bucket in whose namespace the name is. The key is a child of its owner, unless it is `independent`.
    pub(crate) bucket: Option<String>,
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) independent: bool,
    pub(crate) expires: Option<DeclaredExpiry>,
    pub(crate) rate: Option<DeclaredRate>,
    pub(crate) disabled: Option<bool>,
    pub(crate) create_buckets: Option<bool>,
    pub(crate) operator: Option<bool>,
    /// The complete list of attached policies, if specified. Their order has no effect, but an import keeps it.
    pub(crate) policies: Option<Vec<String>>,
    /// The complete list of the key's groups, if specified.
    pub(crate) groups: Option<Vec<String>>,
    /// All policies that belong to this key alone, by name, if specified.
    pub(crate) inline: Option<BTreeMap<String, DocumentSource>>,
    /// The name or ID of the key whose policies this one inherits. An empty string ends the inheritance.
    pub(crate) inherits_from: Option<String>,
    /// The policy that must also allow each request.
    pub(crate) limit: Option<DocumentSource>,
    /// All tags, if specified.
    pub(crate) tags: Option<Tags>,
}

impl DeclaredKey {
    /// Whether the key belongs to a bucket or a user, which must exist first. Such a key has no global name.
    pub(crate) fn has_holder(&self) -> bool {
        self.bucket.is_some() || self.user.is_some()
    }

    pub(crate) fn name_in_cluster(&self) -> &String {
        self.stored_name.as_ref().unwrap_or(&self.name)
    }
}

/// The rate limits of a key, per second and node. An omitted limit has the configured default, and 0 means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct DeclaredRate {
    pub(crate) requests: Option<u64>,
    #[serde(deserialize_with = "values::rate_bytes")]
    pub(crate) bytes: Option<u64>,
}

/// A named key for SSE-KMS. The cluster generates its material.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeclaredEncryptionKey {
    pub(crate) name: String,
}

/// A policy for access keys, groups and roles.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeclaredPolicy {
    pub(crate) name: String,
    pub(crate) document: DocumentSource,
    pub(crate) description: Option<String>,
    pub(crate) tags: Option<Tags>,
}

/// A group. Its members name it in their `groups`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeclaredGroup {
    pub(crate) name: String,
    /// The complete list of policies, if specified.
    pub(crate) policies: Option<Vec<String>>,
}

/// An OpenID Connect provider. An empty string or list removes a setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeclaredProvider {
    pub(crate) name: String,
    pub(crate) issuer: String,
    pub(crate) audiences: Option<Vec<String>>,
    pub(crate) ca: Option<String>,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) keys: Option<String>,
    pub(crate) keys_file: Option<PathBuf>,
    pub(crate) keys_url: Option<String>,
    pub(crate) bearer_token_file: Option<PathBuf>,
    pub(crate) claims: Option<Vec<String>>,
    pub(crate) groups_claim: Option<String>,
    pub(crate) groups: Option<BTreeMap<String, Vec<String>>>,
    pub(crate) roles: Option<Vec<(String, String)>>,
    pub(crate) default_role: Option<String>,
    pub(crate) client_id: Option<String>,
    pub(crate) client_secret_file: Option<PathBuf>,
    pub(crate) redirect_uris: Option<Vec<String>>,
    pub(crate) scopes: Option<Vec<String>>,
    pub(crate) tags: Option<Tags>,
}

/// A role, identified by its name.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeclaredRole {
    pub(crate) name: String,
    /// The ID that the role gets if it is created.
    pub(crate) id: Option<String>,
    pub(crate) trust_policy: DocumentSource,
    pub(crate) max_duration_s: Option<u64>,
    pub(crate) create_buckets: Option<bool>,
    pub(crate) operator: Option<bool>,
    pub(crate) policies: Option<Vec<String>>,
    pub(crate) groups: Option<Vec<String>>,
    pub(crate) inline: Option<BTreeMap<String, DocumentSource>>,
    pub(crate) limit: Option<DocumentSource>,
    pub(crate) expires: Option<DeclaredExpiry>,
    pub(crate) rate: Option<DeclaredRate>,
    pub(crate) disabled: Option<bool>,
    pub(crate) description: Option<String>,
    pub(crate) tags: Option<Tags>,
}

impl DeclaredRole {
    /// The properties that the role shares with access keys.
    fn as_key(&self) -> DeclaredKey {
        DeclaredKey {
            is_role: true,
            role_id: self.id.clone(),
            description: self.description.clone(),
            name: self.name.clone(),
            stored_name: None,
            id: None,
            secret_file: None,
            generate_secret: false,
            has_secret: None,
            user: None,
            bucket: None,
            independent: false,
            expires: self.expires.clone(),
            rate: self.rate,
            disabled: self.disabled,
            create_buckets: None,
            operator: None,
            policies: self.policies.clone(),
            groups: self.groups.clone(),
            inline: self.inline.clone(),
            inherits_from: None,
            limit: self.limit.clone(),
            tags: self.tags.clone(),
        }
    }
}

/// A bucket and its permissions. Access keys are given by name or ID.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeclaredBucket {
    pub(crate) name: String,
    pub(crate) owner: String,
    /// The complete list of keys with read permission, if specified.
    pub(crate) read: Option<Vec<String>>,
    /// The complete list of keys with read and write permission, if specified.
    pub(crate) write: Option<Vec<String>>,
    /// Whether anonymous users can read the objects.
    pub(crate) public: Option<bool>,
    /// The complete public access block, if specified.
    #[serde(default, deserialize_with = "values::block", serialize_with = "values::write_block")]
    pub(crate) block_public_access: Option<PublicAccessBlock>,
    /// The complete quota, if specified. An empty table removes the quota.
    pub(crate) quota: Option<DeclaredQuota>,
    /// Aliases to add. Existing aliases are never removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) aliases: Vec<String>,
    /// Whether versioning is enabled. False suspends it in a bucket that has it.
    pub(crate) versioning: Option<bool>,
    pub(crate) object_lock: Option<bool>,
    pub(crate) default_retention: Option<DeclaredRetention>,
    pub(crate) content_addressed: Option<bool>,
    pub(crate) allow_delete: Option<bool>,
    pub(crate) consistency: Option<DeclaredConsistency>,
    pub(crate) redundancy: Option<BucketRedundancy>,
    pub(crate) policy: Option<DocumentSource>,
    pub(crate) cors: Option<DocumentSource>,
    pub(crate) lifecycle: Option<DocumentSource>,
    pub(crate) website: Option<DocumentSource>,
}

/// The default retention of Object Lock. An empty table removes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeclaredRetention {
    pub(crate) mode: Option<RetentionMode>,
    pub(crate) days: Option<u32>,
    pub(crate) years: Option<u32>,
}

/// The read modes of a bucket. An empty table restores those of a new bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct DeclaredConsistency {
    pub(crate) mode: Option<ReadMode>,
    pub(crate) per_request: bool,
    /// The staleness bound of local reads, in seconds.
    #[serde(deserialize_with = "values::max_stale", serialize_with = "values::write_duration")]
    pub(crate) max_stale: Option<u32>,
    /// How long beyond that bound a site without a quorum keeps serving, in seconds.
    #[serde(deserialize_with = "values::offline", serialize_with = "values::write_duration")]
    pub(crate) offline: Option<u32>,
    pub(crate) offline_signed: bool,
}

/// The quota of a bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct DeclaredQuota {
    pub(crate) objects: Option<u64>,
    #[serde(deserialize_with = "values::quota_size", serialize_with = "values::write_size")]
    pub(crate) bytes: Option<u64>,
}

/// The replication settings of the layout.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct DeclaredLayout {
    pub(crate) replication_factor: Option<u8>,
    pub(crate) zone_redundancy: Option<Redundancy>,
    pub(crate) erasure_code: Option<CodeChoice>,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) allow_zone_loss: bool,
}

/// The role of a node in the layout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DeclaredNode {
    /// A prefix of the node's ID, its zone, a tag, or its host name.
    pub(crate) name: String,
    pub(crate) zone: Option<String>,
    #[serde(default, deserialize_with = "values::size", serialize_with = "values::write_size")]
    pub(crate) capacity: Option<u64>,
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) gateway: bool,
    pub(crate) witness: Option<bool>,
    pub(crate) tags: Option<Vec<String>>,
}
