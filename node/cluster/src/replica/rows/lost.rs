//! Stores the decision that a corrupt row is [lost](trellis_spec::register::loss).
//!
//! A lost row is a head whose inline body has a [`loss_marker`]. It stays listed as corrupt until it is overwritten or
//! deleted, or until a replica supplies the body after all.

use std::collections::BTreeMap;

use trellis_env::seeded::NodeRules;
use trellis_env::tags::table::INLINE_BODIES;
use trellis_spec::block::RefersToBlocks;
use trellis_spec::register::loss::{PLACEHOLDER, replacement};
use trellis_spec::register::{Accepted, Cell, Content, Fetch};
use trellis_spec::row::{self, BlockName, Body, Inline, Object, Row, VersionedKey, gate_of};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{RowId, Version};
use trellis_storage::{Change, Position, SpaceClass, cold, corrupt_key};

use super::corrupt::RowRepair;
use crate::common::keyspace::{CellsError, PartitionEpoch, physical, unconditional};
use crate::replica::cells::loss_marker;
use crate::replica::cells::writer::{Mark, RowChange};
use crate::replica::fencing::{ReplicaError, RequestContext};
use crate::replica::versions::row_of;

/// The metadata that clients see in place of corrupt metadata.
pub(crate) fn unknown_object(now_ms: u64) -> Object {
    Object {
        version: row::VersionId::default(),
        modified_ms: now_ms,
        // A client might copy an empty object without reading it.
        size: 1,
        etag: "0".repeat(32),
        headers: BTreeMap::new(),
        body: Body::Inline(Inline { digest: BlockName::default(), bytes: None }),
    }
}

/// The value that stands for an object or a version whose metadata is lost; `None` for any other row.
pub(crate) fn placeholder(key: &[u8], ballot: Stamp, now_ms: u64) -> Option<Accepted<Row>> {
    let (_, RowId::Version(id)) = VersionedKey::of_row(key, 0)? else {
        return None;
    };
    let version = Version { id, stamp: id.stamp().unwrap_or_default(), ..Version::legacy(unknown_object(now_ms)) };
    Some(unconditional(ballot, PLACEHOLDER, Content::Value(row_of(version))))
}

/// Whether the value stands for lost metadata. A client may have changed the tags or the lock of the placeholder.
pub(crate) fn stands_for_lost_metadata(value: &Accepted<Row>) -> bool {
    value.content.live().is_some_and(Row::is_placeholder)
}

impl RowRepair<'_> {
    /// Stores a [promised ceiling](trellis_spec::register::loss::promised_ceiling), if the head of the row is corrupt.
    pub(super) fn promise_without_head(
        &self,
        context: RequestContext,
        key: &[u8],
        ceiling: Stamp,
    ) -> Result<Position, ReplicaError> {
        let mut rows = self.replica.cells.lock(context.partition);
        let epoch = PartitionEpoch::of(&self.replica.admit(context)?);
        let is_lost = self.replica.versions().has_lost_head(epoch, key);
        cold::check().map_err(CellsError::from)?;
        if !is_lost {
            return Ok(Position::default());
        }
        Ok(rows.raise_ceiling_of(epoch, key, ceiling, self.replica.env.clock.wall_us())?)
    }

    /// Marks the corrupt body of a row as lost, if the row still has this head. Returns whether it did.
    pub(crate) fn give_up_body(
        &self,
        epoch: PartitionEpoch,
        key: &[u8],
        head: &Accepted<Row>,
    ) -> Result<bool, CellsError> {
        let cells = &self.replica.cells;
        let _rows = cells.lock(epoch.partition);
        let error = cells.load(epoch, key, Fetch::Full).err();
        let is_undeclared = error.is_some_and(|error| error.is_corrupt() && !matches!(error, CellsError::LostBody));
        let cell = cells.load(epoch, key, Fetch::Metadata)?.value;
        cold::check()?;
        if !is_undeclared || cell.accepted.as_ref() != Some(head) {
            return Ok(false);
        }
        let entry = (corrupt_key(&physical(INLINE_BODIES, epoch, key)), Change::Put(loss_marker(&cell)));
        cells.rows.apply_within(vec![entry], SpaceClass::Upkeep)?;
        log_loss(key);
        Ok(true)
    }

    /// Replaces a row whose metadata is still corrupt. `promised` must exceed every ballot that it has promised.
    pub(crate) fn give_up_head(
        &self,
        epoch: PartitionEpoch,
        key: &[u8],
        accepted: Option<Accepted<Row>>,
        promised: Stamp,
    ) -> Result<(), CellsError> {
        let mut rows = self.replica.cells.lock(epoch.partition);
        let is_lost = self.replica.versions().has_lost_head(epoch, key);
        let gate = self.replica.gate(epoch, gate_of(key).as_deref())?.value.gate;
        cold::check()?;
        if !is_lost {
            return Ok(());
        }
        let ceiling = rows.ceiling_of(epoch, key, self.replica.env.clock.wall_us())?;
        let row = replacement::<_, NodeRules>(accepted, promised, ceiling);
        let is_versioned = gate.is_versioned() || !key.starts_with(b"o");
        let versioned = VersionedKey::of_row(key, 0).filter(|_| is_versioned);
        let mark = versioned.as_ref().map(|(key, _)| Mark::disagreeing(key));
        let change = RowChange::new(key, Cell::default(), row);
        self.replica.record_replacement(epoch, key);
        rows.replace_all(epoch, vec![change], mark, SpaceClass::Upkeep)?;
        rows.clean_up_corrupt(epoch, key, false)?;
        self.replica.repairs.report_loss(&[epoch.partition]);
        log_loss(key);
        Ok(())
    }
}

fn log_loss(key: &[u8]) {
    tracing::error!(key = %key.escape_ascii(), "a corrupt row cannot be repaired from the remaining nodes; see `trellis repair lost`");
}
