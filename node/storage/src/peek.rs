//! A look into the log of a row store that need not be open.

use std::path::Path;

use crate::files::FilesToLookAt;
use crate::folder::OpenError;
use crate::log::recovery::{Scan, recover};

/// Whether any row was ever written, as far as the log in `log` remembers, under a key that `is_expected` does not expect.
/// Nothing is changed.
pub fn has_other_rows(log: &Path, is_expected: impl Fn(&[u8]) -> bool) -> Result<bool, OpenError> {
    if !log.exists() {
        return Ok(false);
    }
    let mut found = false;
    let looked = recover(&FilesToLookAt, log, Scan::Everything, &mut |commit| {
        found = commit.rows.iter().any(|row| !is_expected(&row.key));
        // One is enough: the rest need not be read.
        match found {
            true => Err(OpenError::io(log)(std::io::ErrorKind::Interrupted.into())),
            false => Ok(()),
        }
    });
    match looked {
        _ if found => Ok(true),
        Ok(_) => Ok(false),
        Err(error) => Err(error),
    }
}
