//! The requests and responses of the admin API for access keys.

use serde::{Deserialize, Serialize};

/// A request to create an access key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "NewKey"))]
#[serde(deny_unknown_fields)]
pub struct NewKeyName {
    /// The name of the access key.
    pub name: String,
    /// Whether the key may create buckets; true if omitted.
    #[serde(default = "default_true")]
    pub creates_buckets: bool,
    /// Whether the key has full access to the admin API; false if omitted.
    #[serde(default)]
    pub operator: bool,
}

fn default_true() -> bool {
    true
}

/// A change to the global permissions of an access key. At least one field is required.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "KeyRights"))]
#[serde(deny_unknown_fields)]
pub struct NewKeyRights {
    /// Whether the key may create buckets. Unchanged if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub creates_buckets: Option<bool>,
    /// Whether the key has full access to the admin API. Unchanged if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator: Option<bool>,
}

/// The expiry of an access key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "KeyEnd"))]
#[serde(deny_unknown_fields)]
pub struct NewKeyEnd {
    /// The number of seconds from now until the key expires. If null or omitted, the key never expires.
    pub after_s: Option<u64>,
}

/// An access key that was just created or rotated. Its secret is not shown again.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeySecret {
    /// The access key ID.
    pub id: String,
    /// The name of the access key.
    pub name: String,
    /// The secret access key.
    pub secret: String,
}
