//! The index of earlier versions, in sled 0.34.7. It is converted at the first start, which then need not read the whole log.
//!
//! sled's files can be trusted only after an orderly close, and it writes to them when they are opened. So they are moved aside
//! first, and read once at most. Whatever goes wrong, the index is rebuilt from the log. An earlier version that finds
//! today's index does that too.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io, panic};

use bytes::Bytes;

use crate::engine::{INDEX_FOLDER, RowsConfig, closed_at};
use crate::files::{Files, RealFiles};
use crate::folder::OpenError;
use crate::index::{Checkpoint, Entry, Index, IndexError};
use crate::log::LogPosition;

/// Of what sled makes in its folder.
const SLED_NAMES: [&str; 3] = ["blobs", "conf", "db"];
const ASIDE_FOLDER: &str = "index.old";
/// The tree beside the rows' and the key in it that says how far the index was when it was closed.
const NOTES_TREE: &str = "notes";
const CLOSED_AT: &str = "closed at";

/// Leaves nothing of sled in the folder of a row store.
pub(super) fn convert(rows: &Path, config: &RowsConfig) -> Result<(), OpenError> {
    let (folder, aside) = (rows.join(INDEX_FOLDER), rows.join(ASIDE_FOLDER));
    remove(&aside).map_err(OpenError::io(&aside))?;
    if !SLED_NAMES.iter().any(|name| folder.join(name).exists()) {
        return Ok(());
    }
    let closed = closed_at(&RealFiles, rows)?;
    fs::rename(&folder, &aside)
        .and_then(|()| RealFiles.create_folder(&folder))
        .and_then(|()| RealFiles.sync_folder(rows))
        .map_err(OpenError::io(&folder))?;
    if let Some(closed) = closed {
        tracing::info!("converting the index of an earlier version");
        // On a file that it does not understand, sled may panic instead of returning an error.
        let copied = panic::catch_unwind(|| copy(&aside, &folder, config, &closed));
        if let Err(error) = copied.unwrap_or_else(|_| Err(IndexError::new("sled panicked"))) {
            tracing::warn!(%error, "cannot convert the index; rebuilding it");
        }
    }
    remove(&aside).map_err(OpenError::io(&aside))
}

fn copy(from: &Path, to: &Path, config: &RowsConfig, closed: &Checkpoint) -> Result<(), IndexError> {
    let sled = sled::Config::new().path(from).cache_capacity(config.cache_bytes);
    let db = sled.flush_every_ms(None).open().map_err(IndexError::new)?;
    let noted = db.open_tree(NOTES_TREE).and_then(|notes| notes.get(CLOSED_AT));
    if noted.map_err(IndexError::new)?.as_deref() != Some(&closed.position.to_le_bytes()) {
        return Err(IndexError::new(
            "the index does not match the log position at the last shutdown",
        ));
    }
    let entries = db.iter().map(|row| {
        let (key, value) = row.map_err(IndexError::new)?;
        let entry = entry(&value).ok_or_else(|| IndexError::new("an index entry is corrupt"))?;
        Ok((Bytes::copy_from_slice(&key), entry))
    });
    Index::open(Arc::new(RealFiles), to, config.index_sizes())?.import(entries, closed)
}

fn entry(bytes: &[u8]) -> Option<Entry> {
    let (segment, rest) = bytes.split_first_chunk()?;
    let (offset, rest) = rest.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let place = LogPosition {
        segment: u64::from_le_bytes(*segment),
        offset: u32::from_le_bytes(*offset),
        bytes: u32::from_le_bytes(*length),
    };
    let value = rest.split_first().map(|(_, value)| Bytes::copy_from_slice(value));
    Some(Entry { place, value })
}

fn remove(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
