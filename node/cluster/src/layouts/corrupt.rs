//! Corrupt records of layouts. A running node has all layouts in memory, and rewrites their records from there.

use bytes::Bytes;
use trellis_env::tags::layout_record;
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;
use trellis_storage::{Change, RowsError, SpaceClass};

use super::{CONTENTS, LayoutSnapshot, Layouts, OLDEST, SYNCED, number_at};
use crate::wire::encode;

/// Whether the node's knowledge of layouts depends on this record.
pub(crate) fn is_knowledge(key: &[u8]) -> bool {
    [CONTENTS, OLDEST, SYNCED].iter().any(|prefix| key.starts_with(prefix))
}

impl Layouts {
    /// Replaces a corrupt record. Returns false for a vote in an election that is not decided yet, in which the node
    /// abstains.
    pub fn rewrite(&self, key: &[u8]) -> Result<bool, RowsError> {
        let _writing = self.lock();
        let Some(change) = replacement(&self.now(), key) else {
            return Ok(false);
        };
        let batch = vec![(Bytes::copy_from_slice(key), change)];
        self.rows.apply_within(batch, SpaceClass::Upkeep).map(|_| true)
    }
}

/// The change that restores a record from memory, or removes it. `None` if it can be neither restored nor removed.
fn replacement(snapshot: &LayoutSnapshot, key: &[u8]) -> Option<Change> {
    let number = key.last_chunk().copied().map(u64::from_be_bytes);
    let version = number.map(LayoutVersion);
    let partition = number_at(key, 2).map(Partition);
    let knowledge = &snapshot.peer.knowledge;
    Some(match *key.get(1)? {
        layout_record::CONTENTS => Change::Put(encode(knowledge.layout(version?)?)),
        layout_record::OLDEST => Change::Put(encode(&knowledge.view(partition?).lo)),
        layout_record::SYNCED => Change::Put(encode(&snapshot.synced(partition?, NodeId(number?)))),
        layout_record::DATES => Change::Put(encode(&snapshot.dates(version?))),
        layout_record::ELECTIONS if version? <= snapshot.newest() => Change::Remove,
        // Without this record, the node repeats the reconciliation that follows a forced layout at its next start.
        layout_record::RECOVERY => Change::Remove,
        // Without this record, the countdowns of automatic re-replication start again after a restart.
        layout_record::HEALING => Change::Remove,
        // These records serve only reports.
        layout_record::DAMAGED_RANGES | layout_record::MISSING_KEYS => Change::Remove,
        _ => return None,
    })
}
