//! Reading a configuration from a file and from environment variables.

use std::net::SocketAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};
use toml::Spanned;
use toml::de::{DeTable, Deserializer};

use trellis_cluster::bandwidth::limit::{InvalidLimit, RATES};
use trellis_env::text;

use crate::variables::{self, Overlay, Variables};
use crate::{BadValue, Config, ConfigError, bad_value, listen, quantities, web};

/// The `[https]` section. It publishes S3 at a second address, so that `s3.listen` can stay where local clients expect it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HttpsConfig {
    /// Second address of the S3 server, such as `"0.0.0.0:443"`. Requires a [certificate](#certificates). Disabled if
    /// unset.
    #[serde(deserialize_with = "listen::deserialize_optional")]
    pub listen: Option<SocketAddr>,
}

impl HttpsConfig {
    pub(crate) fn check(&self, node: &Config) -> Result<(), BadValue> {
        let problem = match self.listen {
            Some(_) if node.certificate.is_empty() => "requires a [[certificate]], but none is configured",
            Some(address) if address.port() != 0 && address == node.s3.listen => {
                "is also the address of s3.listen, which already serves TLS; remove https.listen, or choose another port"
            }
            Some(_) | None => return Ok(()),
        };
        Err(bad_value("https.listen", problem))
    }
}

/// The `[k2v]` section, for the K2V key-value API (`docs/use/k2v.md`). It uses the region, limits, access log and
/// certificates of S3.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct K2vConfig {
    /// Address of the [K2V API](../use/k2v.md). Disabled if unset.
    #[serde(deserialize_with = "listen::deserialize_optional")]
    pub listen: Option<SocketAddr>,
}

/// The `[bandwidth]` section.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BandwidthConfig {
    /// [Limit](../deploy/home-networks.md#limit-background-traffic) on the data that this node sends to other zones for
    /// repairs, migrations and shard moves. 0 means unlimited. `trellis bandwidth set` takes precedence.
    ///
    /// Values: 0, or 10 kB to 1 TiB
    pub background_bytes_per_s: u64,
    /// Whether uploads skip the blocks that the replicas already have. The duration of an upload then reveals whether
    /// anyone stores the same data, so enable it only if all users trust each other. It also slows the upload of new
    /// data on a slow link, because some data is sent twice.
    pub deduplicate_uploads: bool,
    /// The [share of disk time](../operate/repair-and-scrub.md#share-of-disk-time) that background work may use while
    /// clients are being served.
    pub background_disk_percent: u64,
}

impl Default for BandwidthConfig {
    fn default() -> Self {
        BandwidthConfig {
            background_bytes_per_s: 0,
            deduplicate_uploads: false,
            background_disk_percent: trellis_cluster::inventory::disk_share::DISK_PERCENT_DEFAULT.into(),
        }
    }
}

impl BandwidthConfig {
    pub(crate) fn check(&self) -> Result<(), BadValue> {
        match self.background_bytes_per_s {
            rate if rate == 0 || RATES.contains(&rate) => Ok(()),
            rate => Err(bad_value("bandwidth.background_bytes_per_s", InvalidLimit::Rate(rate))),
        }
    }
}

impl Config {
    /// Reads and validates a configuration file, whose keys the `TRELLIS_` variables of this process override. Relative
    /// paths in the file are resolved against its directory.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let bytes = std::fs::read(path).map_err(|source| ConfigError::Io { path: path.to_owned(), source })?;
        let text = trellis_text::decode(&bytes)
            .map_err(|problem| ConfigError::Toml { path: path.to_owned(), problem: problem.to_string() })?;
        let mut config = Self::parse_with(Some(&text), path, &Variables::from_environment())?;
        config.resolve_paths(path.parent().unwrap_or(Path::new("")));
        Ok(config)
    }

    /// Like [`Config::load`], but uses only the variables if there is no file. Also returns the name by which error
    /// messages refer to the configuration.
    pub fn load_optional(path: Option<&Path>) -> Result<(Self, &Path), ConfigError> {
        let name = path.unwrap_or(Path::new("the environment"));
        let config = match path {
            Some(path) => Self::load(path)?,
            None => Self::parse_with(None, name, &Variables::from_environment())?,
        };
        Ok((config, name))
    }

    pub fn parse(text: &str, path: &Path) -> Result<Self, ConfigError> {
        Self::parse_with(Some(text), path, &Variables::default())
    }

    /// Validates the text of a file, if there is one, together with the variables.
    pub(crate) fn parse_with(text: Option<&str>, path: &Path, variables: &Variables) -> Result<Self, ConfigError> {
        let overlay = Overlay::new(variables)?;
        let has_file = text.is_some();
        let text = text.unwrap_or_default();
        let file_error = |mut error: toml::de::Error| {
            error.set_input(Some(text));
            ConfigError::Toml { path: path.to_owned(), problem: text::toml_problem(text, &error) }
        };
        let value_error = |value: BadValue| match overlay.variable_of(&value.key) {
            Some(name) => variables::invalid(name, value.problem),
            None => value.into_error(path),
        };
        let mut digits = Vec::new();
        let mut table = DeTable::parse(text).map_err(file_error)?;
        rename_data_folder(table.get_mut());
        overlay.apply(table.get_mut())?;
        quantities::convert(table.get_mut(), &mut digits).map_err(value_error)?;
        let explain = |error| overlay.explain(&error, has_file).unwrap_or_else(|| file_error(error));
        let mut config = Config::deserialize(Deserializer::from(table)).map_err(explain)?;
        web::normalize_domains(&mut config).map_err(value_error)?;
        config.check().map_err(value_error)?;
        Ok(config)
    }
}

/// Reads the key `data_folder`, which is in the files that version 0.1.0 generated, as `data_dir`. Beside `data_dir`,
/// it stays an unknown key.
fn rename_data_folder(root: &mut DeTable<'_>) {
    if !root.contains_key("data_dir")
        && let Some((key, value)) = root.remove_entry("data_folder")
    {
        root.insert(Spanned::new(key.span(), "data_dir".into()), value);
    }
}
