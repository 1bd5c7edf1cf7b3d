//! Settings for server-side encryption.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use trellis_s3api::settings::encryption::{Defaults, InvalidDefaults};

/// The `[encryption]` section.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct EncryptionConfig {
    /// [Encryption](../use/encryption.md) for objects when neither the request nor the bucket specifies one.
    ///
    /// Values: `"none"`, `"AES256"`, `"aws:kms:NAME"`
    pub default: DefaultEncryption,
    /// Accept SSE-C keys over unencrypted connections from other machines.
    pub customer_keys_over_http: bool,
}

/// `none`, `AES256`, `aws:kms` or `aws:kms:NAME`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct DefaultEncryption(pub Option<Defaults>);

const NONE: &str = "none";

impl TryFrom<String> for DefaultEncryption {
    type Error = InvalidDefaults;

    fn try_from(text: String) -> Result<Self, InvalidDefaults> {
        match text.as_str() {
            NONE => Ok(DefaultEncryption(None)),
            text => Defaults::from_str(text).map(|defaults| DefaultEncryption(Some(defaults))),
        }
    }
}

impl From<DefaultEncryption> for String {
    fn from(default: DefaultEncryption) -> String {
        default.to_string()
    }
}

impl fmt::Display for DefaultEncryption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            None => f.write_str(NONE),
            Some(defaults) => defaults.fmt(f),
        }
    }
}
