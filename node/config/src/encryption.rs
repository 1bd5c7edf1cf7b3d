//! How objects are encrypted.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use trellis_s3api::settings::encryption::{Defaults, InvalidDefaults};

/// How objects are encrypted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct EncryptionConfig {
    /// For objects of which neither their writers nor their buckets say it.
    pub default: DefaultEncryption,
    /// Whether clients may send keys of their own without TLS, from other machines.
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
