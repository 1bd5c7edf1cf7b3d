//! Errors in a configuration.

use std::path::{Path, PathBuf};

use trellis_env::advice::advice;
use trellis_env::secret_file::SecretFileError;

use crate::SECRET_VARIABLE;

/// Where a file comes from that the configuration names.
fn of_missing(key: &str) -> &'static str {
    match key {
        "cluster_secret_file" => {
            "copy it from another node or a backup. Only for a new cluster, create it with `trellis config secret FILE`"
        }
        _ => "correct the path, or remove the key if the file is no longer needed",
    }
}

/// Why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration {path}: {source}{}", advice(source))]
    Io {
        /// The file.
        path: PathBuf,
        /// What the operating system said.
        source: std::io::Error,
    },
    /// The file is no TOML, or has a key that is not known or a value of the wrong kind.
    #[error("{path}: {problem}")]
    Toml {
        /// The file.
        path: PathBuf,
        /// What is wrong, with its line.
        problem: String,
    },
    /// A value makes no sense.
    #[error("{path}: {key}: {problem}")]
    Value {
        /// The file.
        path: PathBuf,
        /// The key.
        key: String,
        /// What is wrong.
        problem: String,
    },
    /// A secret cannot be used.
    #[error(transparent)]
    Secret(#[from] SecretFileError),
    /// There is no cluster secret, or there are two.
    #[error(
        "{path}: the cluster secret must come from exactly one of cluster_secret_file and the environment variable \
         {SECRET_VARIABLE}, but {}; `trellis config secret FILE` creates the secret of a new cluster",
        match found { 0 => "neither is set", _ => "both are set" }
    )]
    Secrets {
        /// The configuration.
        path: PathBuf,
        /// How many there are.
        found: u8,
    },
    /// A file that the configuration names is not there.
    #[error("{path}: {key} refers to {file}, which does not exist; {}", of_missing(key))]
    NoFile {
        /// The configuration.
        path: PathBuf,
        /// The key.
        key: &'static str,
        /// The missing file.
        file: PathBuf,
    },
    /// The environment variable does not hold a secret.
    #[error("{SECRET_VARIABLE} must contain 64 hexadecimal digits")]
    BadVariable,
    /// An environment variable is invalid or missing.
    #[error("{name}: {problem}")]
    Variable {
        /// The variable.
        name: String,
        /// What is wrong.
        problem: String,
    },
}

/// A value that makes no sense.
pub struct BadValue {
    pub key: String,
    pub problem: String,
}

impl BadValue {
    /// The error, once it is known where the value stands.
    pub fn into_error(self, path: &Path) -> ConfigError {
        ConfigError::Value {
            path: path.to_owned(),
            key: self.key,
            problem: self.problem,
        }
    }
}

pub(crate) fn bad(key: impl Into<String>, problem: impl ToString) -> BadValue {
    BadValue {
        key: key.into(),
        problem: problem.to_string(),
    }
}
