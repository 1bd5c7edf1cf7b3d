//! Reads the knowledge of layouts from the row store when the node starts.

use std::collections::BTreeMap;

use bytes::Bytes;
use trellis_env::tags::table::LAYOUTS;
use trellis_spec::layout::{Announcement, Knowledge, Layout, LayoutVersion, Partition, View};
use trellis_spec::peer::Peer;
use trellis_spec::quorum::NodeId;
use trellis_storage::{Batch, CORRUPT_VALUE, Change, Rows, RowsError, SpaceClass};

use super::format::enter_format_for;
use super::keys::contents_key;
use super::{CONTENTS, DATES, LayoutSnapshot, LayoutsError, OLDEST, SYNCED, number_at};
use crate::wire::{DecodeError, decode, encode};

/// Loads the layouts from the row store. Returns `None` at the first start.
pub(super) fn load(rows: &dyn Rows, configured: &Peer) -> Result<Option<LayoutSnapshot>, LayoutsError> {
    let me = configured.me;
    let mut knowledge = None::<Knowledge>;
    for (key, content) in scan_table(rows, CONTENTS)? {
        // A corrupt record of the first layout is replaced from the configuration.
        let mut first = configured.knowledge.newest_first();
        let first = first.find(|layout| key == contents_key(layout.version));
        let layout: Layout = match (decode(&content), first) {
            (Err(DecodeError::Corrupt), Some(first)) => first.clone(),
            (decoded, _) => decoded?,
        };
        match &mut knowledge {
            None => knowledge = Some(Knowledge::of(layout)),
            Some(knowledge) => {
                let version = layout.version;
                knowledge.learn(layout).map_err(|_| LayoutsError::Conflict(version))?;
            }
        }
    }
    let Some(mut knowledge) = knowledge else {
        return Ok(None);
    };
    // The file with the format may be older than the rows, if the directory was copied while the node ran.
    enter_format_for(rows, knowledge.newest_first())?;
    for (key, lo) in scan_table(rows, OLDEST)? {
        if let Some(partition) = number_at(&key, OLDEST.len()) {
            let lo = decode(&lo)?;
            let hi = LayoutVersion::default();
            knowledge.adopt_view(Partition(partition), View { lo, hi });
        }
    }
    let mut stored_announcements = Vec::new();
    for (key, version) in scan_table(rows, SYNCED)? {
        let node = key.get(SYNCED.len() + 2..).and_then(|node| node.try_into().ok());
        if let (Some(partition), Some(node)) = (number_at(&key, SYNCED.len()), node) {
            stored_announcements.push(Announcement {
                node: NodeId(u64::from_be_bytes(node)),
                partition: Partition(partition),
                version: decode(&version)?,
            });
        }
    }
    let mut dates = BTreeMap::new();
    for (key, date) in scan_table(rows, DATES)? {
        let version = key.get(DATES.len()..).and_then(|version| version.try_into().ok());
        if let Some(version) = version.filter(|_| date != CORRUPT_VALUE) {
            dates.insert(LayoutVersion(u64::from_be_bytes(version)), decode(&date)?);
        }
    }
    Ok(Some(LayoutSnapshot {
        announcements: stored_announcements.into_iter().collect(),
        dates,
        ..LayoutSnapshot::begin(Peer { me, knowledge })
    }))
}

pub(super) fn store_first(rows: &dyn Rows, peer: Peer) -> Result<LayoutSnapshot, LayoutsError> {
    enter_format_for(rows, peer.knowledge.newest_first())?;
    let contents = peer.knowledge.since(LayoutVersion::default());
    let batch: Batch = contents.map(|layout| (contents_key(layout.version), Change::Put(encode(layout)))).collect();
    let written_at = rows.apply_within(batch, SpaceClass::Upkeep)?;
    Ok(LayoutSnapshot { written_at, ..LayoutSnapshot::begin(peer) })
}

fn scan_table(rows: &dyn Rows, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>, RowsError> {
    let end = [LAYOUTS, prefix[1] + 1];
    Ok(rows.scan(prefix, &end, usize::MAX)?.value)
}
