//! Corrupt rows of a versioned key that no other replica can repair ([`trellis_spec::register::corrupt`]).
//!
//! In a versioned bucket, each key has one row per version, and a *current row* that points to the newest one
//! (`docs/design/versioning.md`).

use trellis_env::seeded::NodeRules;
use trellis_env::tags::table::{DISAGREEMENTS, INLINE_BODIES};
use trellis_spec::derived;
use trellis_spec::register::{Cell, Content, Fetch, OpId};
use trellis_spec::row::{Blob, BlockName, Row, RowKey, VersionedKey};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::RowId;
use trellis_storage::SpaceClass;

use super::VersionReplica;
use super::convert::{row_of, version_of};
use super::keys::mark_of;
use crate::common::keyspace::{CellsError, PartitionEpoch, physical, unconditional};
use crate::replica::cells::body_digest;
use crate::replica::cells::writer::{Mark, RowChange, Writer};

/// The other row that can hold the same inline body as this one, whose head is `head`.
pub(crate) fn row_with_copy(row: &[u8], head: &Row) -> Option<RowKey> {
    // The shard number does not affect the keys of rows, so 0 is passed.
    let (key, row) = VersionedKey::of_row(row, 0)?;
    let other = match row {
        RowId::Current => RowId::Version(version_of(head.clone())?.id),
        RowId::Version(_) => RowId::Current,
    };
    Some(key.row(other).key)
}

fn cell_under(ballot: Stamp, content: Content<Row>) -> Cell<Row> {
    Cell { promised: ballot, accepted: Some(unconditional(ballot, OpId::default(), content)) }
}

impl VersionReplica<'_> {
    /// Replaces a version whose metadata is lost with its copy in the current row, if that is up to date. Only the sole
    /// replica may do this, because `ballot` would outvote changes that this replica has missed.
    pub fn restore_version(&self, epoch: PartitionEpoch, row: &[u8], ballot: Stamp) -> Result<(), CellsError> {
        let Some((key, RowId::Version(id))) = VersionedKey::of_row(row, 0) else {
            return Ok(());
        };
        let mut writer = self.replica.cells.lock(epoch.partition);
        let current = key.row(RowId::Current).key;
        if !self.has_lost_head(epoch, row) || self.has_lost_head(epoch, &current) {
            return Ok(());
        }
        let mark = self.replica.cells.rows.get(&physical(DISAGREEMENTS, epoch, &mark_of(&key)));
        let agreed = mark.is_ok_and(|mark| mark.value.is_none());
        let current_value = self.replica.cells.load(epoch, &current, Fetch::Metadata)?.value.accepted;
        let copy = current_value.as_ref().and_then(|current_value| version_of(current_value.content.live()?.clone()));
        let Some(version) = copy.and_then(|copy| derived::version::<_, NodeRules>(id, copy, agreed)) else {
            return Ok(());
        };
        let mut restored = row_of(version);
        for source in [row, &current[..]] {
            let body = self.replica.cells.rows.get(&physical(INLINE_BODIES, epoch, source));
            let body = body.ok().and_then(|body| body.value);
            if let Some(body) = body.filter(|body| restored.body_digest() == Some(BlockName::of(body))) {
                restored.attach(Blob::from(&body[..]));
            }
        }
        let after = cell_under(ballot, Content::Value(restored));
        self.replace_lost_head(&mut writer, epoch, &key, row, after)
    }

    /// Replaces a corrupt current row with a tombstone above the ceiling. It disagrees with the key's versions, so the
    /// next reader copies the newest of them. Only the sole replica may do this, because others would outvote the
    /// tombstone.
    pub(crate) fn reset_current_row(&self, epoch: PartitionEpoch, row: &[u8], ballot: Stamp) -> Result<(), CellsError> {
        let Some((key, RowId::Current)) = VersionedKey::of_row(row, 0) else {
            return Ok(());
        };
        let mut writer = self.replica.cells.lock(epoch.partition);
        if self.has_lost_head(epoch, row) {
            let tombstone = cell_under(ballot, Content::Tombstone);
            self.replace_lost_head(&mut writer, epoch, &key, row, tombstone)?;
        }
        Ok(())
    }

    fn replace_lost_head(
        &self,
        writer: &mut Writer<'_>,
        epoch: PartitionEpoch,
        key: &VersionedKey,
        row: &[u8],
        after: Cell<Row>,
    ) -> Result<(), CellsError> {
        self.replica.record_replacement(epoch, row);
        let has_body = body_digest(&after).is_some();
        let change = RowChange::new(row, Cell::default(), after);
        writer.replace_all(epoch, vec![change], Some(Mark::disagreeing(key)), SpaceClass::Upkeep)?;
        writer.clean_up_corrupt(epoch, row, has_body)?;
        self.replica.repairs.report_loss(&[epoch.partition]);
        Ok(())
    }

    pub(in crate::replica) fn has_lost_head(&self, epoch: PartitionEpoch, row: &[u8]) -> bool {
        let head = self.replica.cells.load(epoch, row, Fetch::Metadata);
        head.is_err_and(|error| error.is_corrupt())
    }
}
