//! Variables that are probably wrong, but that an earlier release accepted or ignored.

use std::path::Path;

use trellis_cluster::folder::has_run;
use trellis_config::ConfigError;
use trellis_config::variables::Variables;

use super::bucket_variables::BucketVariables;

/// Rejects such variables for a new node. For an existing node, returns them as warnings, so that an upgrade does not
/// stop it.
pub(crate) fn check(variables: &Variables, data_dir: &Path) -> Result<Vec<String>, ConfigError> {
    let (_, invalid) = BucketVariables::read(variables);
    let mut errors = variables.ambiguities().into_iter().chain(invalid);
    match has_run(data_dir) {
        true => Ok(errors.map(|error| error.to_string()).collect()),
        false => errors.next().map_or(Ok(Vec::new()), Err),
    }
}
