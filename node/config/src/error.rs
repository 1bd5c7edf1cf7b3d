//! Errors in a configuration.

use std::path::{Path, PathBuf};

use trellis_env::advice::advice;
use trellis_env::secret_file::SecretFileError;

use crate::SECRET_VARIABLE;

/// Advice for a missing file that the configuration refers to under `key`.
fn missing_file_advice(key: &str) -> &'static str {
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
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The file is not valid TOML, or has an unknown key or a value of the wrong type.
    #[error("{path}: {problem}")]
    Toml {
        /// The file.
        path: PathBuf,
        /// The problem, with its line number.
        problem: String,
    },
    /// A value is invalid.
    #[error("{path}: {key}: {problem}")]
    Value {
        /// The file.
        path: PathBuf,
        /// The key.
        key: String,
        /// The problem.
        problem: String,
    },
    /// A file that holds a secret cannot be used.
    #[error(transparent)]
    Secret(#[from] SecretFileError),
    /// The cluster secret is not specified, or is specified twice.
    #[error(
        "{path}: the cluster secret must come from exactly one of cluster_secret_file and the environment variable \
         {SECRET_VARIABLE}, but {}; `trellis config secret FILE` creates the secret of a new cluster",
        match found { 0 => "neither is set", _ => "both are set" }
    )]
    Secrets {
        /// The configuration file.
        path: PathBuf,
        /// The number of sources that specify the secret.
        found: u8,
    },
    /// A file that the configuration refers to does not exist.
    #[error("{path}: {key} refers to {file}, which does not exist; {}", missing_file_advice(key))]
    NoFile {
        /// The configuration file.
        path: PathBuf,
        /// The key.
        key: &'static str,
        /// The missing file.
        file: PathBuf,
    },
    /// The cluster secret's environment variable is malformed.
    #[error("{SECRET_VARIABLE} must contain 64 hexadecimal digits")]
    BadVariable,
    /// An environment variable is invalid or missing.
    #[error("{name}: {problem}")]
    Variable {
        /// The variable.
        name: String,
        /// The problem.
        problem: String,
    },
}

/// An invalid value, and its key.
pub struct BadValue {
    pub key: String,
    pub problem: String,
}

impl BadValue {
    /// Converts this into an error about the configuration file at `path`.
    pub fn into_error(self, path: &Path) -> ConfigError {
        ConfigError::Value { path: path.to_owned(), key: self.key, problem: self.problem }
    }
}

pub(crate) fn bad_value(key: impl Into<String>, problem: impl ToString) -> BadValue {
    BadValue { key: key.into(), problem: problem.to_string() }
}
