//! Variables and files of secrets that are probably wrong, but that an earlier release accepted or ignored.
//!
//! They stop a new node. An existing node only warns, so that an upgrade does not stop it.

use std::path::Path;

use trellis_cluster::folder::has_run;
use trellis_config::variables::Variables;
use trellis_config::{Config, ConfigError};
use trellis_env::secret_file;
use trellis_store::NewKey;

use crate::bucket_variables::BucketVariables;

/// Checks the variables, and returns the warnings.
pub fn check(variables: &Variables, data_dir: &Path) -> Result<Vec<String>, ConfigError> {
    let (_, invalid) = BucketVariables::read(variables);
    reject_or_warn(variables.ambiguities().into_iter().chain(invalid), data_dir)
}

/// Checks the files that the configuration at `path` names, and returns the warnings.
pub fn check_files(config: &Config, path: &Path, first_key: Option<&NewKey>) -> Result<Vec<String>, ConfigError> {
    let error = |key: &str, problem: String| ConfigError::Value { path: path.to_owned(), key: key.to_owned(), problem };
    let mut errors = Vec::new();
    // Dropping the comment would give an existing cluster another operator key.
    let has_comment = |key: &NewKey| [" #", "\t#"].iter().any(|start| key.id.as_str().contains(start));
    if let Some(file) = &config.first_access_key_file
        && first_key.is_some_and(has_comment)
    {
        let problem = format!(
            "in {}, the text after # is read as part of AWS_ACCESS_KEY_ID; move the comment to a line of its own",
            file.display()
        );
        errors.push(error("first_access_key_file", problem));
    }
    for file in config.webhook.iter().filter_map(|webhook| webhook.authorization_file.as_ref()) {
        // A file that cannot be read is reported when the node starts the webhook.
        if matches!(secret_file::read_text(file), Ok(Some(text)) if text.trim().is_empty()) {
            let problem = format!("{} is empty; write the token to it, or remove the setting", file.display());
            errors.push(error("webhook.authorization_file", problem));
        }
    }
    reject_or_warn(errors.into_iter(), &config.data_dir)
}

fn reject_or_warn(mut errors: impl Iterator<Item = ConfigError>, data_dir: &Path) -> Result<Vec<String>, ConfigError> {
    if has_run(data_dir) {
        Ok(errors.map(|error| error.to_string()).collect())
    } else {
        errors.next().map_or(Ok(Vec::new()), Err)
    }
}
