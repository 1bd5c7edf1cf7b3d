//! The output of `trellis --version`.

use trellis_storage::{DATA_FORMAT, FIRST_FORMAT};

/// The text that follows the binary's name. Scripts parse its first line, which must contain only the version.
pub(super) fn long_version(commit: Option<&str>) -> String {
    format!(
        "{}\ncommit: {}\ndata formats: {FIRST_FORMAT} to {DATA_FORMAT}\nlink versions: {} to {}",
        env!("CARGO_PKG_VERSION"),
        commit.unwrap_or("unknown"),
        trellis_link::OLDEST_VERSION,
        trellis_link::VERSION,
    )
}
