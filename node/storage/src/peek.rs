//! Read-only inspection of the log of a row store that need not be open.

use std::path::Path;

use crate::data_dir::OpenError;
use crate::files::ReadOnlyFiles;
use crate::log::recovery::{Scan, recover};

/// Whether the log in `log` contains a change of any key for which `is_expected` is false. Nothing is modified.
pub fn has_other_rows(log: &Path, is_expected: impl Fn(&[u8]) -> bool) -> Result<bool, OpenError> {
    if !log.exists() {
        return Ok(false);
    }
    let mut found = false;
    let scanned = recover(&ReadOnlyFiles, log, Scan::Everything, &mut |commit| {
        found = commit.rows.iter().any(|row| !is_expected(&row.key));
        // Stop at the first match.
        if found { Err(OpenError::io(log)(std::io::ErrorKind::Interrupted.into())) } else { Ok(()) }
    });
    match scanned {
        _ if found => Ok(true),
        Ok(_) => Ok(false),
        Err(error) => Err(error),
    }
}
