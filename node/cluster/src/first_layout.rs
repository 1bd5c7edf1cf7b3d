//! The layout that a node began with. It says to which cluster the node belongs, and stays once anybody counts on it.

use std::path::Path;

use serde_json::Value;
use trellis_env::{Env, secret_file};
use trellis_s3api::object::{hex, unhex};
use trellis_spec::layout::LayoutHash;
use trellis_storage::{DiskRows, OpenError, RowsConfig};

use crate::folder::{CONTACTS_FILE, FolderError, LOG_FOLDER, NodeFolder, PEERS_FILE, ROWS_FOLDER, read_public};
use crate::{forget_first_layout, is_untouched};

const LAYOUT_FILE: &str = "first-layout";

/// How the first layout of a configuration goes together with the one that the node began with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Beginning {
    /// The node has not begun.
    New,
    /// It is the same.
    Same,
    /// It is another one; but nothing is stored, and no other node has joined, so that it may take the place of the first.
    Corrected,
}

/// Finds that out; refuses another layout than that which others count on. Changes nothing.
pub fn beginning(folder: &Path, layout: &LayoutHash) -> Result<Beginning, FolderError> {
    match read_public(&folder.join(LAYOUT_FILE))? {
        None => Ok(Beginning::New),
        Some(text) if unhex(text.trim()) == Some(*layout) => Ok(Beginning::Same),
        Some(_) if !has_company(folder)? && is_untouched(&folder.join(ROWS_FOLDER).join(LOG_FOLDER))? => {
            Ok(Beginning::Corrected)
        }
        Some(_) => Err(FolderError::OtherLayout {
            folder: folder.to_owned(),
            differences: String::new(),
        }),
    }
}

/// Whether the node ever heard of another one that shares its first layout: all others are refused before they can say
/// anything.
fn has_company(folder: &Path) -> Result<bool, FolderError> {
    let peers = read_public(&folder.join(PEERS_FILE))?.unwrap_or_default();
    let contacts = read_public(&folder.join(CONTACTS_FILE))?.unwrap_or_default();
    let contacts: Value = serde_json::from_str(&contacts).unwrap_or_default();
    let has_contacts = contacts["contacts"].as_array().is_some_and(|others| !others.is_empty());
    Ok(!peers.is_empty() || has_contacts)
}

impl NodeFolder {
    /// Remembers the layout that the node begins with; refuses another one ever after.
    pub fn begin_with(&self, layout: &LayoutHash) -> Result<(), FolderError> {
        let folder = self.folder.path();
        match read_public(&folder.join(LAYOUT_FILE))? {
            None => self.write_first_layout(layout),
            Some(text) if unhex(text.trim()) == Some(*layout) => Ok(()),
            Some(_) => Err(FolderError::OtherLayout {
                folder: folder.to_owned(),
                differences: String::new(),
            }),
        }
    }

    /// Begins with another layout, where that is [`Beginning::Corrected`]. The log goes on where it was: others may remember
    /// how far it is.
    pub fn correct_first_layout(&self, layout: &LayoutHash, env: &Env, rows: RowsConfig) -> Result<(), FolderError> {
        let (rows, _) = DiskRows::open(&self.folder, rows, env.random.clone())?;
        // Should the power go before the file is written, this is done once more.
        let forgotten = forget_first_layout(&rows).and_then(|()| rows.close());
        forgotten.map_err(|error| OpenError::Io {
            folder: self.rows(),
            error: std::io::Error::other(error),
        })?;
        self.write_first_layout(layout)
    }

    fn write_first_layout(&self, layout: &LayoutHash) -> Result<(), FolderError> {
        let file = self.folder.path().join(LAYOUT_FILE);
        Ok(secret_file::write_public(&file, &format!("{}\n", hex(layout)))?)
    }
}
