//! The format of an open data directory.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use trellis_locks::Mutex;

use crate::data_dir::{self, format_of};
use crate::rows::RowsError;

/// Every request reads the format, so that must not wait for an upgrade.
pub(super) struct DirFormat {
    /// The data directory. It is locked while its format is written.
    dir: Mutex<PathBuf>,
    durable: AtomicU32,
}

impl DirFormat {
    pub(super) fn read(dir: &Path) -> io::Result<Self> {
        Ok(DirFormat { dir: Mutex::new(dir.to_owned()), durable: AtomicU32::new(format_of(dir)?) })
    }

    pub(super) fn get(&self) -> u32 {
        self.durable.load(Ordering::Acquire)
    }

    /// Durably raises the format, unless it is already that high. This blocks.
    pub(super) fn raise(&self, format: u32) -> Result<(), RowsError> {
        let dir = self.dir.lock();
        if self.get() < format {
            data_dir::enter_format(&dir, format).map_err(|error| {
                RowsError::Closed(format!("cannot record the new format of {}: {error}", dir.display()))
            })?;
            tracing::info!(format, "data directory upgraded to a new format; older versions can no longer read it");
            self.durable.store(format, Ordering::Release);
        }
        Ok(())
    }
}
