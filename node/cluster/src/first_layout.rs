//! A node's first layout, which identifies its cluster. It cannot change once data or other nodes depend on it.

use std::path::Path;

use serde_json::Value;
use trellis_env::{Env, secret_file};
use trellis_s3api::object::{hex, unhex};
use trellis_spec::layout::LayoutHash;
use trellis_storage::{DiskRows, OpenError, RowsConfig};

use crate::folder::{
    CONTACTS_FILE, LOG_DIRECTORY, NodeDirectory, NodeDirectoryError, PEERS_FILE, ROWS_DIRECTORY, read_public,
};
use crate::{forget_first_layout, is_untouched};

const LAYOUT_FILE: &str = "first-layout";

/// How the configured first layout relates to the one that the node has recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FirstLayoutState {
    /// The node has not recorded a first layout yet.
    New,
    /// The layouts are identical.
    Same,
    /// The layouts differ, but the node stores no data and no other node has joined, so the recorded one may be
    /// replaced.
    Corrected,
}

/// Compares `layout` with the recorded first layout, without changing anything. Fails if it differs and the recorded
/// one is in use.
pub fn first_layout_state(directory: &Path, layout: &LayoutHash) -> Result<FirstLayoutState, NodeDirectoryError> {
    match read_public(&directory.join(LAYOUT_FILE))? {
        None => Ok(FirstLayoutState::New),
        Some(text) if unhex(text.trim()) == Some(*layout) => Ok(FirstLayoutState::Same),
        Some(_)
            if !has_known_peers(directory)? && is_untouched(&directory.join(ROWS_DIRECTORY).join(LOG_DIRECTORY))? =>
        {
            Ok(FirstLayoutState::Corrected)
        }
        Some(_) => Err(NodeDirectoryError::OtherLayout { directory: directory.to_owned(), differences: String::new() }),
    }
}

/// Whether the node has ever been in contact with a peer that has the same first layout. Any other peer is rejected
/// before it can be recorded.
fn has_known_peers(directory: &Path) -> Result<bool, NodeDirectoryError> {
    let peers = read_public(&directory.join(PEERS_FILE))?.unwrap_or_default();
    let contacts = read_public(&directory.join(CONTACTS_FILE))?.unwrap_or_default();
    let contacts: Value = serde_json::from_str(&contacts).unwrap_or_default();
    let has_contacts = contacts["contacts"].as_array().is_some_and(|others| !others.is_empty());
    Ok(!peers.is_empty() || has_contacts)
}

impl NodeDirectory {
    /// Records the node's first layout. Fails if a different one has been recorded.
    pub fn record_first_layout(&self, layout: &LayoutHash) -> Result<(), NodeDirectoryError> {
        let directory = self.directory.path();
        match read_public(&directory.join(LAYOUT_FILE))? {
            None => self.write_first_layout(layout),
            Some(text) if unhex(text.trim()) == Some(*layout) => Ok(()),
            Some(_) => {
                Err(NodeDirectoryError::OtherLayout { directory: directory.to_owned(), differences: String::new() })
            }
        }
    }

    /// Replaces the first layout; valid only for [`FirstLayoutState::Corrected`]. The commit log keeps its position,
    /// because peers may have recorded it.
    pub fn correct_first_layout(
        &self,
        layout: &LayoutHash,
        env: &Env,
        rows: RowsConfig,
    ) -> Result<(), NodeDirectoryError> {
        let (rows, _) = DiskRows::open(&self.directory, rows, env.random.clone())?;
        // If the power fails before the file is written, the next start repeats this step.
        let result = forget_first_layout(&rows).and_then(|()| rows.close());
        result.map_err(|error| OpenError::Io { directory: self.rows(), error: std::io::Error::other(error) })?;
        self.write_first_layout(layout)
    }

    fn write_first_layout(&self, layout: &LayoutHash) -> Result<(), NodeDirectoryError> {
        let file = self.directory.path().join(LAYOUT_FILE);
        Ok(secret_file::write_public(&file, &format!("{}\n", hex(layout)))?)
    }
}
