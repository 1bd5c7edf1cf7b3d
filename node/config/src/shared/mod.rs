//! The settings that the nodes of a cluster share.
//!
//! A node that joins *inherits* them: they are written to its configuration file. Running nodes compare those that must
//! agree, by exchanging a [`Summary`]. `keys.rs` lists the keys of both kinds.

mod inherit;
mod keys;
mod listeners;
mod summary;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use trellis_cluster::Limits;
use trellis_cluster::events::WebhookConfig;
use trellis_link::Timing;
use trellis_storage::BlocksConfig;

use crate::settings::Settings;
use crate::{BandwidthConfig, Config, DefaultEncryption, EncryptionConfig, S3Config};
pub use inherit::{InheritError, write_config};
pub use listeners::ListenAddresses;
pub use summary::{Difference, Summary, differences};

/// A larger file of certificate authorities is not copied to a new node, because a join reply is limited to 64 KiB.
const CA_MAX_BYTES: usize = 16 << 10;

/// The values of the shared keys on one node. They include the credentials of webhooks.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SharedSettings {
    /// The value of each key that is set or has a default, other than the keys of webhooks.
    values: BTreeMap<String, Value>,
    webhooks: Vec<SharedWebhook>,
}

/// A webhook, with the content of its files.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SharedWebhook {
    name: String,
    url: String,
    /// The header value from `authorization_file`.
    authorization: Option<String>,
    ca_file: Option<PathBuf>,
    /// The content of `ca_file`, unless it is too large.
    ca_certificates: Option<String>,
    queue_max: u64,
}

impl SharedSettings {
    /// The settings of a configuration. This reads the files of its webhooks.
    pub fn of(config: &Config) -> Self {
        let tables = json!({
            "s3": config.s3, "encryption": config.encryption, "website": config.website, "limits": config.limits,
            "links": { "timing": config.links.timing }, "blocks": config.blocks, "bandwidth": config.bandwidth,
        });
        Self::from_tables(&tables, &config.webhook)
    }

    /// The settings of a node that has no configuration file, such as a node of `trellis dev`.
    pub fn of_runtime(settings: &Settings) -> Self {
        let tables = json!({
            "s3": { "region": settings.front.region, "domain": settings.front.domain },
            "encryption": { "default": DefaultEncryption(settings.front.default_encryption.clone()) },
            "limits": settings.limits, "links": { "timing": settings.timing }, "blocks": settings.blocks,
        });
        Self::from_tables(&tables, &settings.webhooks)
    }

    fn defaults() -> Self {
        let tables = json!({
            "s3": S3Config::default(), "encryption": EncryptionConfig::default(), "limits": Limits::default(),
            "links": { "timing": Timing::default() }, "blocks": BlocksConfig::default(),
            "bandwidth": BandwidthConfig::default(),
        });
        Self::from_tables(&tables, &[])
    }

    fn from_tables(tables: &Value, webhooks: &[WebhookConfig]) -> Self {
        let entry = |key: &str| {
            let value = key.split('.').fold(tables, |table, name| &table[name]);
            (!value.is_null()).then(|| (key.to_owned(), value.clone()))
        };
        SharedSettings {
            values: shared_keys().filter_map(entry).collect(),
            webhooks: webhooks.iter().map(SharedWebhook::of).collect(),
        }
    }

    /// The value of `s3.region`, unless the settings are empty.
    pub(crate) fn region(&self) -> Option<&str> {
        self.values.get("s3.region")?.as_str()
    }

    /// The keys whose values are not the defaults, with `webhook` if there are any webhooks.
    pub fn custom_keys(&self) -> Vec<&'static str> {
        let webhook = (!self.webhooks.is_empty()).then_some("webhook");
        let keys = self.custom_values().into_iter().map(|(key, _)| key);
        keys.chain(webhook).collect()
    }

    /// The values that are not the defaults. Keys that only another version has are omitted.
    fn custom_values(&self) -> Vec<(&'static str, &Value)> {
        let defaults = Self::defaults().values;
        let values = shared_keys().filter_map(|key| Some((key, self.values.get(key)?)));
        values.filter(|(key, value)| defaults.get(*key) != Some(*value)).collect()
    }
}

impl fmt::Debug for SharedSettings {
    /// Omits the webhooks, which contain secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut output = f.debug_struct("SharedSettings");
        output.field("values", &self.values).finish_non_exhaustive()
    }
}

impl SharedWebhook {
    fn of(config: &WebhookConfig) -> Self {
        // A file that cannot be read is reported when the node starts the webhook.
        let authorization = config.authorization_file.as_ref();
        let authorization = authorization.and_then(|_| config.open().ok()?.authorization);
        let certificates = config.ca_file.as_ref();
        let certificates = certificates.and_then(|file| std::fs::read_to_string(file).ok());
        SharedWebhook {
            name: config.name.clone(),
            url: config.url.clone(),
            authorization,
            ca_file: config.ca_file.clone().filter(|file| file.to_str().is_some()),
            ca_certificates: certificates.filter(|text| text.len() <= CA_MAX_BYTES),
            queue_max: config.queue_max,
        }
    }
}

fn shared_keys() -> impl Iterator<Item = &'static str> {
    keys::MUST_AGREE.iter().chain(keys::INHERITED).copied()
}
