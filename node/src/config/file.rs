//! Reading a configuration file.

use std::net::SocketAddr;
use std::path::Path;

use serde::Deserialize;
use toml::de::{DeTable, Deserializer, ValueDeserializer};

use super::{Config, ConfigError, listen, renamed, web};
use crate::env::text;

/// All sections of a configuration file. Programs can construct a [`Config`], so it cannot gain fields; newer sections are here.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct ConfigFile {
    /// All sections but those below.
    pub node: Config,
    /// The K2V API.
    pub k2v: K2vConfig,
}

/// The K2V API. It uses the region, limits, access log and certificates of S3.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct K2vConfig {
    /// The address of the K2V port, which is disabled if unset.
    #[serde(deserialize_with = "listen::deserialize_optional")]
    pub listen: Option<SocketAddr>,
}

impl ConfigFile {
    /// Reads and validates a configuration. Relative paths in it are resolved against its directory.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let bytes = std::fs::read(path).map_err(|source| ConfigError::Io {
            path: path.to_owned(),
            source,
        })?;
        let text = text::decode(&bytes).map_err(|problem| ConfigError::Toml {
            path: path.to_owned(),
            problem,
        })?;
        let mut file = Self::parse(&text, path)?;
        file.node.resolve_paths(path.parent().unwrap_or(Path::new("")));
        Ok(file)
    }

    pub(super) fn parse(text: &str, path: &Path) -> Result<Self, ConfigError> {
        let mut file = Self::from_toml(text).map_err(|mut error| {
            error.set_input(Some(text));
            ConfigError::Toml {
                path: path.to_owned(),
                problem: renamed::without_former_names(&text::toml_problem(text, &error)),
            }
        })?;
        let checked = web::normalize_domains(&mut file.node).and_then(|()| file.node.check());
        checked.map_err(|value| value.into_error(path))?;
        Ok(file)
    }

    fn from_toml(text: &str) -> Result<Self, toml::de::Error> {
        let mut table = DeTable::parse(text)?;
        let k2v = table.get_mut().remove("k2v").map(ValueDeserializer::from);
        Ok(ConfigFile {
            node: Config::deserialize(Deserializer::from(table))?,
            k2v: k2v.map(K2vConfig::deserialize).transpose()?.unwrap_or_default(),
        })
    }
}
