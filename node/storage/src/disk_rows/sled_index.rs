//! Converts the sled 0.34.7 index of earlier versions at the first start, which avoids reading the entire log.
//!
//! sled's files are reliable only after a clean shutdown, and opening them modifies them. They are therefore moved
//! aside first, and read at most once. After any failure, the index is rebuilt from the log. After a downgrade, the
//! earlier version likewise rebuilds its sled index from the log.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io, panic};

use bytes::Bytes;

use crate::data_dir::OpenError;
use crate::engine::{INDEX_DIR, RowsConfig, closed_at};
use crate::files::{Files, RealFiles, remove_leftover};
use crate::index::{Checkpoint, Entry, Index, IndexError};
use crate::log::RecordLocation;

/// The files that sled creates in its directory.
const SLED_NAMES: [&str; 3] = ["blobs", "conf", "db"];
const OLD_INDEX_DIR: &str = "index.old";
/// The sled tree and key that record the log position of the index at shutdown.
const NOTES_TREE: &str = "notes";
const CLOSED_AT: &str = "closed at";

/// Converts the sled index of the row store in `rows`, if it has one, and removes sled's files.
pub(super) fn convert(rows: &Path, config: &RowsConfig) -> Result<(), OpenError> {
    let dir = rows.join(INDEX_DIR);
    let old_dir = rows.join(OLD_INDEX_DIR);
    remove(&old_dir).map_err(OpenError::io(&old_dir))?;
    if !SLED_NAMES.iter().any(|name| dir.join(name).exists()) {
        return Ok(());
    }
    let checkpoint = closed_at(&RealFiles, rows)?;
    fs::rename(&dir, &old_dir)
        .and_then(|()| RealFiles.create_dir(&dir))
        .and_then(|()| RealFiles.sync_dir(rows))
        .map_err(OpenError::io(&dir))?;
    if let Some(checkpoint) = checkpoint {
        tracing::info!("converting the index of an earlier version");
        // On a file that it does not understand, sled may panic instead of returning an error.
        let copied = panic::catch_unwind(|| copy(&old_dir, &dir, config, &checkpoint));
        if let Err(error) = copied.unwrap_or_else(|_| Err(IndexError::new("sled panicked"))) {
            tracing::warn!(%error, "cannot convert the index; rebuilding it");
        }
    }
    remove(&old_dir).map_err(OpenError::io(&old_dir))
}

fn copy(from: &Path, to: &Path, config: &RowsConfig, checkpoint: &Checkpoint) -> Result<(), IndexError> {
    let sled = sled::Config::new().path(from).cache_capacity(config.cache_bytes);
    let db = sled.flush_every_ms(None).open().map_err(IndexError::new)?;
    let recorded_position = db.open_tree(NOTES_TREE).and_then(|notes| notes.get(CLOSED_AT));
    if recorded_position.map_err(IndexError::new)?.as_deref() != Some(&checkpoint.position.to_le_bytes()) {
        return Err(IndexError::new("the index does not match the log position at the last shutdown"));
    }
    let entries = db.iter().map(|row| {
        let (key, value) = row.map_err(IndexError::new)?;
        let entry = decode_entry(&value).ok_or_else(|| IndexError::new("an index entry is corrupt"))?;
        Ok((Bytes::copy_from_slice(&key), entry))
    });
    Index::open(Arc::new(RealFiles), to, config.index_sizes())?.import(entries, checkpoint)
}

fn decode_entry(bytes: &[u8]) -> Option<Entry> {
    let (segment, rest) = bytes.split_first_chunk()?;
    let (offset, rest) = rest.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let location = RecordLocation {
        segment: u64::from_le_bytes(*segment),
        offset: u32::from_le_bytes(*offset),
        bytes: u32::from_le_bytes(*length),
    };
    let value = rest.split_first().map(|(_, value)| Bytes::copy_from_slice(value));
    Some(Entry { location, value })
}

/// Removes sled's files, and their directory unless other software has created a subdirectory in it.
fn remove(dir: &Path) -> io::Result<()> {
    if !dir.try_exists()? {
        return Ok(());
    }
    for name in RealFiles.list(dir)? {
        let path = dir.join(&name);
        if SLED_NAMES.contains(&name.as_str()) && path.is_dir() {
            fs::remove_dir_all(path)?
        } else {
            remove_leftover(&RealFiles, &path)?
        }
    }
    match fs::remove_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
        removed => removed,
    }
}
