//! The index from an object version to its local *dependents*: the block references, parts, manifest pages, annotations
//! and attempt logs that become garbage with it. Also notices the changes that can create garbage.
//!
//! The functions here add records to the batch of the change itself, and read nothing. The records only tell the
//! collector where to look: a missing one delays a deletion until the next sweep, and a wrong one costs a check.

use bytes::Bytes;
use trellis_env::tags::garbage_record::{ADDED, ANNOTATED, DEPENDENTS, DROPPED};
use trellis_env::tags::table::GARBAGE;
use trellis_locks::Mutex;
use trellis_spec::block::RefersToBlocks;
use trellis_spec::layout::Partition;
use trellis_spec::register::Cell;
use trellis_spec::row::{BlockReference, Body, BucketState, NeededBy, Row, RowKey, UploadState, VersionId, bucket_of};
use trellis_storage::{Batch, Change};

use crate::wire::encode;

/// The table of a dependent that is a block reference. It sorts after the tables of rows.
pub(crate) const REFERENCE: u8 = b'r';
/// The table of a dependent that is a part.
pub(crate) const PART: u8 = b'p';
/// Stands for every queued version. It is reported as dropped when a bucket is deleted, which ends its open uploads.
pub(crate) const ALL_QUEUED: VersionId = VersionId([0; 16]);
/// The maximum number of versions in [`InlineDrops`].
const INLINE_DROPS_MAX: usize = 1 << 16;

/// The key of a [record](trellis_env::tags::garbage_record) of the collector.
pub(crate) fn record_key(record: u8, rest: &[u8]) -> Bytes {
    [&[GARBAGE, record][..], rest].concat().into()
}

/// The version with which the rest of a record's key starts.
pub(crate) fn version_in(record_key: &[u8]) -> Option<VersionId> {
    Some(VersionId(*record_key.get(2..)?.first_chunk()?))
}

/// A record of which only the presence matters.
fn flag(key: Bytes) -> (Bytes, Change) {
    (key, Change::Put(encode(&())))
}

/// An entry of the index.
pub(crate) struct Dependent {
    pub version: VersionId,
    /// The first byte of the row's key, or [`REFERENCE`].
    pub table: u8,
    pub partition: Partition,
    /// The stored key of the row, or the hash of the block.
    pub key: RowKey,
}

impl Dependent {
    pub(crate) fn of_reference(partition: Partition, reference: &BlockReference) -> Self {
        Dependent { version: reference.version, table: REFERENCE, partition, key: reference.block.0.to_vec() }
    }

    pub(crate) fn of_row(partition: Partition, key: &[u8], cell: &Cell<Row>) -> Option<Self> {
        let row = live(cell)?;
        let version = match row.needed_by() {
            Some(NeededBy::Version { version, .. }) => version,
            Some(NeededBy::Upload(upload)) => VersionId(upload.uploaded_object()?.1.0),
            None => row.attempt_log()?.object,
        };
        Some(Dependent { version, table: *key.first()?, partition, key: key.to_vec() })
    }

    /// The common prefix of the index keys of a version's dependents in one table.
    pub(crate) fn prefix(version: VersionId, table: u8) -> Bytes {
        record_key(DEPENDENTS, &[&version.0[..], &[table]].concat())
    }

    pub(crate) fn index_key(&self) -> Bytes {
        let prefix = Self::prefix(self.version, self.table);
        [&prefix[..], &self.partition.0.to_be_bytes(), &self.key].concat().into()
    }

    /// The inverse of [`Self::index_key`].
    pub(crate) fn parse(index_key: &[u8]) -> Option<Self> {
        let (version, rest) = index_key.get(2..)?.split_first_chunk::<16>()?;
        let (&[table, high, low], key) = rest.split_first_chunk::<3>()?;
        Some(Dependent {
            version: VersionId(*version),
            table,
            partition: Partition(u16::from_be_bytes([high, low])),
            key: key.to_vec(),
        })
    }

    pub(crate) fn stage_entry(&self, batch: &mut Batch) {
        batch.push(flag(self.index_key()));
        if self.table == b'a' {
            batch.push(flag(record_key(ANNOTATED, &[])));
        }
    }

    /// Indexes the dependent, and requests one check of its version, whose write may fail or may have been replaced.
    pub(crate) fn stage_addition(&self, batch: &mut Batch) {
        self.stage_entry(batch);
        batch.push(flag(record_key(ADDED, &self.version.0)));
    }

    pub(crate) fn stage_removal(&self, batch: &mut Batch) {
        batch.push((self.index_key(), Change::Remove));
    }
}

/// The unversioned inline objects that were recently dropped. Only annotations can depend on them, which does not
/// justify a durable record for every small overwrite.
#[derive(Default)]
pub(crate) struct InlineDrops(Mutex<Vec<VersionId>>);

impl InlineDrops {
    /// Records a change of a row that has been applied.
    pub(crate) fn record(&self, before: &Cell<Row>, after: &Cell<Row>) {
        if let Some(object) = live(before).filter(|row| is_plain_inline(row)).and_then(Row::object)
            && !names(after, object.version)
        {
            let mut versions = self.0.lock();
            if versions.len() < INLINE_DROPS_MAX {
                versions.push(object.version);
            }
        }
    }

    pub(crate) fn take(&self, limit: usize) -> Vec<VersionId> {
        let mut versions = self.0.lock();
        let kept = versions.len().saturating_sub(limit);
        versions.split_off(kept)
    }
}

/// Adds the records that follow from the change of a row to its batch.
pub(crate) fn stage_change(partition: Partition, key: &[u8], before: &Cell<Row>, after: &Cell<Row>, batch: &mut Batch) {
    let op = |cell: &Cell<Row>| cell.accepted.as_ref().map(|accepted| accepted.op);
    match [before, after].map(|cell| Dependent::of_row(partition, key, cell)) {
        [old, Some(new)] if old.is_none() || op(before) != op(after) => new.stage_addition(batch),
        [Some(old), None] => old.stage_removal(batch),
        _ => {}
    }
    // The current row of a versioned key is only a copy.
    if let Some(old) = live(before).filter(|old| !key.starts_with(b"c") && !is_plain_inline(old)) {
        let dropped = named_versions(old).filter(|version| !names(after, *version));
        let ended = live(after).and_then(|new| ended_uploads(key, old, new));
        batch.extend(dropped.chain(ended).map(|version| flag(record_key(DROPPED, &version.0))));
    }
}

pub(crate) fn live(cell: &Cell<Row>) -> Option<&Row> {
    cell.accepted.as_ref()?.content.live()
}

pub(crate) fn names(cell: &Cell<Row>, version: VersionId) -> bool {
    live(cell).is_some_and(|row| row.names(version))
}

fn is_plain_inline(row: &Row) -> bool {
    row.version().is_none() && row.object().is_some_and(|object| matches!(object.body, Body::Inline(_)))
}

/// The versions for which [`RefersToBlocks::names`] is true.
fn named_versions(row: &Row) -> impl Iterator<Item = VersionId> {
    let object = row.object().map(|object| object.version);
    let body_owner = row.object().map(|object| object.body_owner());
    let versions = [
        object,
        body_owner.filter(|_| body_owner != object),
        row.attempt_log().map(|log| log.object),
        row.part().map(|part| part.version),
        row.annotation().map(|annotation| annotation.text.version),
    ];
    versions.into_iter().flatten()
}

/// The upload that a change finishes, or [`ALL_QUEUED`] if it deletes a bucket.
fn ended_uploads(key: &[u8], old: &Row, new: &Row) -> Option<VersionId> {
    if let Some((old, new)) = old.bucket().zip(new.bucket()) {
        return (old.state != new.state && new.state == BucketState::Deleted).then_some(ALL_QUEUED);
    }
    let is_final = |state: &UploadState| matches!(state, UploadState::Completed(_) | UploadState::Aborted);
    let has_ended = !is_final(&old.upload()?.state) && is_final(&new.upload()?.state);
    let (_, upload) = bucket_of(key)?.upload_key(key)?;
    has_ended.then_some(VersionId(upload.0))
}
