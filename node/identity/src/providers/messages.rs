//! The requests and responses of the admin API for providers.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{BEARER_TOKEN, CLIENT_SECRET, NAME_MAX_BYTES, ProviderSettings};

const SECRET_MAX_BYTES: usize = 8192;

/// A client secret or a bearer token. Its debug output does not contain it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
pub struct ProviderSecret(pub String);

impl fmt::Debug for ProviderSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ProviderSecret(..)")
    }
}

/// A request to add a provider.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewProvider {
    /// The name of the provider: 1 to 64 letters, digits, `-`, `_` and `.`.
    pub name: String,
    /// The settings of the provider.
    pub settings: ProviderSettings,
    /// The client secret for console sign-in. It is never shown again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<ProviderSecret>,
    /// The bearer token with which nodes fetch the discovery document and the keys. It is never shown again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bearer_token: Option<ProviderSecret>,
    /// Whether the request restores a backup, whose operator roles and mapped roles may admit all users of a provider.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restore: bool,
}

/// A request to replace the settings of a provider.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ProviderChange {
    /// All settings of the provider. The issuer cannot change.
    pub settings: ProviderSettings,
    /// The new client secret. If it is absent, the current one is kept. An empty string removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<ProviderSecret>,
    /// The new bearer token. If it is absent, the current one is kept. An empty string removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bearer_token: Option<ProviderSecret>,
    /// Whether the request restores a backup, whose operator roles and mapped roles may admit all users of a provider.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restore: bool,
}

/// A provider, without its secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Provider"))]
pub struct ProviderReport {
    /// The name of the provider.
    pub name: String,
    /// The ARN by which trust policies refer to the provider.
    pub arn: String,
    /// The settings of the provider.
    pub settings: ProviderSettings,
    /// Whether a client secret is stored.
    pub has_client_secret: bool,
    /// Whether a bearer token is stored.
    pub has_bearer_token: bool,
    /// The IDs of the known signing keys.
    pub key_ids: Vec<String>,
    /// When the keys were last fetched, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys_fetched_ms: Option<u64>,
    /// In the response to a change: why the keys could not be fetched. The change was made regardless.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

impl NewProvider {
    /// Checks everything that does not depend on the cluster or on the provider.
    pub fn validate(&self) -> Result<(), String> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let name = &self.name;
        if name.len() > NAME_MAX_BYTES || !name.bytes().all(is_allowed) || name.trim_matches('.').is_empty() {
            return Err(format!(
                "the name of a provider must have 1 to {NAME_MAX_BYTES} letters, digits, `-`, `_` and `.`"
            ));
        }
        for (kind, secret) in [(CLIENT_SECRET, &self.client_secret), (BEARER_TOKEN, &self.bearer_token)] {
            let is_invalid = |ProviderSecret(text): &ProviderSecret| {
                text.len() > SECRET_MAX_BYTES || text.contains(char::is_control)
            };
            if secret.as_ref().is_some_and(is_invalid) {
                return Err(format!("the {kind} must be one line of at most {SECRET_MAX_BYTES} bytes"));
            }
        }
        self.settings.validate()
    }
}

impl ProviderChange {
    /// The same values as a request to add a provider.
    pub fn with_name(self, name: String) -> NewProvider {
        NewProvider {
            name,
            settings: self.settings,
            client_secret: self.client_secret,
            bearer_token: self.bearer_token,
            restore: self.restore,
        }
    }
}
