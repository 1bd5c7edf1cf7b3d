//! A replica's pages of the listings of a versioned bucket ([`trellis_spec::version::page`]).
//!
//! In a versioned bucket, each key has one row per version, and a *current row* that points to the newest one
//! (`docs/design/versioning.md`). A key has a disagreement *mark* while its current row may not point to its newest
//! version.

use std::collections::BTreeMap;

use trellis_env::seeded::NodeRules;
use trellis_env::tags::table::DISAGREEMENTS;
use trellis_spec::listing::Scanned;
use trellis_spec::listing::unreadable::stand_in;
use trellis_spec::peer::{CallReply, KeyRange, scanned_rows};
use trellis_spec::row::{BucketId, Object, Row, RowKey, VersionedKey, successor};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::page::{CurrentPage, VersionsPage};
use trellis_spec::version::{KeyRows, RowId, Window};
use trellis_storage::{Position, RowsError, Versioned};

use super::VersionReplica;
use super::convert::{map_snapshot, version_of};
use super::keys::after_version;
use crate::common::keyspace::{CellsError, PREFIX_BYTES, PartitionEpoch, end_of, physical};
use crate::replica::cells::Range;
use crate::replica::cells::summary::{Listable, summarize};
use crate::replica::fencing::{ReplicaError, RequestContext};
use crate::wire::DecodeError;

/// Encodes the lowest row key of a table that belongs to an object key or a later one.
type Table = fn(BucketId, &[u8]) -> RowKey;

/// Keys with a disagreement mark, and the first key that was not examined.
type MarkedKeys = (Vec<RowKey>, Option<RowKey>);

/// The length of the table's letter and the bucket's ID, which precede the object key in current rows and null
/// versions.
const TABLE_PREFIX_BYTES: usize = 17;

impl VersionReplica<'_> {
    /// A page of current versions.
    pub(in crate::replica) async fn list_current<V: Listable>(
        &self,
        context: RequestContext,
        range: &KeyRange,
    ) -> Result<CurrentPage<V>, ReplicaError> {
        let (epoch, gate) = self.enter_range(context, range).await?;
        let read_page = |limit| {
            // The marks come first: a change that removes one has updated the current row, which is read afterwards.
            let marks = self.scan_marks(epoch, range)?;
            let nulls = self.scan_table::<V>(epoch, range, BucketId::objects_from, None, limit)?;
            let currents = self.scan_table::<V>(epoch, range, BucketId::currents_from, None, limit)?;
            self.leave_range(context, epoch, range)?;
            Ok((marks, nulls, currents))
        };
        let limit = self.replica.pull_limit(range.limit);
        let (marks, nulls, currents) = self.replica.serve_page(limit, read_page).await?;
        let written_at = [gate.written_at, marks.written_at, nulls.written_at, currents.written_at];
        self.replica.durable(written_at.into_iter().max().unwrap_or_default()).await?;

        let object_key = |mut row: RowKey| row.split_off(TABLE_PREFIX_BYTES);
        let (disagreeing, marks_bound) = marks.value;
        let bounds = [nulls.value.bound, currents.value.bound].into_iter().flatten();
        let bound = bounds.map(object_key).chain(marks_bound).min();
        let rows = scanned_rows(nulls.value.cells).into_iter();
        let rows = rows.chain(scanned_rows(currents.value.cells));
        let mut rows: BTreeMap<_, _> = rows.map(|(row, accepted)| (object_key(row), accepted)).collect();
        if let Some(bound) = &bound {
            rows.split_off(bound);
        }
        let rows = rows.into_iter().collect();
        let gate = gate.value;
        let scanned = Scanned { rows, bound, gate };
        Ok(CurrentPage { scanned, disagreeing })
    }

    /// A page of versions.
    pub(in crate::replica) async fn list_versions(
        &self,
        context: RequestContext,
        range: &KeyRange,
        below: Option<Stamp>,
    ) -> Result<CallReply, ReplicaError> {
        let (epoch, gate) = self.enter_range(context, range).await?;
        let read_page = |limit| {
            let page = self.read_versions(epoch, range, below, limit)?;
            self.leave_range(context, epoch, range)?;
            Ok(page)
        };
        let limit = self.replica.pull_limit(range.limit);
        let Versioned { value, written_at } = self.replica.serve_page(limit, read_page).await?;
        self.replica.durable(written_at.max(gate.written_at)).await?;
        let keys = value.keys.into_iter();
        let keys = keys.map(|(key, snapshot)| (key, map_snapshot(snapshot, |object| summarize(&object))));
        let keys = keys.collect();
        let bound = value.bound;
        let gate = gate.value.gate;
        let page = VersionsPage { keys, bound };
        Ok(CallReply::Versions { page, gate })
    }

    /// The local rows of the keys in a range, durable or not. For the first key, only versions below `below` are
    /// included. Fails if any of the rows is corrupt.
    pub async fn scan_versions(
        &self,
        epoch: PartitionEpoch,
        range: &KeyRange,
        below: Option<Stamp>,
    ) -> Result<Versioned<VersionsPage<Object>>, CellsError> {
        let limit = self.replica.pull_limit(range.limit);
        let page = self.replica.read(|| self.read_versions(epoch, range, below, limit)).await?;
        if page.value.keys.iter().any(|(_, snapshot)| snapshot.has_stand_in()) {
            Err(RowsError::Corrupt.into())
        } else {
            Ok(page)
        }
    }

    fn read_versions(
        &self,
        epoch: PartitionEpoch,
        range: &KeyRange,
        below: Option<Stamp>,
        limit: usize,
    ) -> Result<Versioned<VersionsPage<Object>>, CellsError> {
        let key_named = |key: RowKey| VersionedKey { bucket: range.bucket, shard: range.shard, key };
        let decode = |row: &[u8]| VersionedKey::of_row(row, range.shard).ok_or(DecodeError::NoObject);
        // Each key's snapshot must show its rows at one instant.
        let _shared = self.replica.cells.lock_shared(epoch.partition);
        let start = below.map(|below| after_version(&key_named(range.from.clone()), below));
        let tables = [
            self.scan_table::<Row>(epoch, range, BucketId::versions_from, start, limit)?,
            self.scan_table::<Row>(epoch, range, BucketId::currents_from, None, limit)?,
            self.scan_table::<Row>(epoch, range, BucketId::objects_from, None, limit)?,
        ];

        let mut keys = BTreeMap::<RowKey, KeyRows<Object>>::new();
        let mut bounds = Vec::new();
        let mut written_at = Position::default();
        let mut cut = None;
        for table in tables {
            written_at = written_at.max(table.written_at);
            let last = table.value.cells.last().map(|(row, _)| decode(row)).transpose()?;
            match table.value.bound.as_deref().map(decode).transpose()? {
                // The page ends within the versions of this key.
                Some((key, RowId::Version(id))) if last.is_some_and(|(last, _)| last == key) => {
                    bounds.push([&key.key[..], &[0]].concat());
                    cut = Some((key.key, id.stamp()));
                }
                bound => bounds.extend(bound.map(|(key, _)| key.key)),
            }
            for (row, cell) in table.value.cells {
                let (key, row) = decode(&row)?;
                let cell = cell.try_map(version_of).ok_or(DecodeError::NoObject)?;
                let rows = keys.entry(key.key).or_default();
                match row {
                    RowId::Current => rows.current = cell,
                    RowId::Version(id) => drop(rows.versions.insert(id, cell)),
                }
            }
        }
        let bound = bounds.into_iter().min();
        if let Some(bound) = &bound {
            keys.split_off(bound);
        }

        let mut snapshots = Vec::with_capacity(keys.len());
        for (key, rows) in keys {
            let below = below.filter(|_| key == range.from);
            let cut = cut.as_ref().filter(|(cut, _)| *cut == key).and_then(|(_, stamp)| *stamp);
            let mut snapshot = rows.snapshot::<NodeRules>(Window { below, limit: u32::MAX }, cut);
            if below.is_some() || cut.is_some() {
                // Agreement can depend on rows outside the page.
                match self.replica.key_agrees(epoch, &key_named(key.clone())) {
                    Ok(agrees) => (snapshot.agrees, written_at) = (agrees.value, written_at.max(agrees.written_at)),
                    Err(error) if error.is_corrupt() => snapshot.agrees = false,
                    Err(error) => return Err(error),
                }
            }
            snapshots.push((key, snapshot));
        }
        let value = VersionsPage { keys: snapshots, bound };
        Ok(Versioned { value, written_at })
    }

    /// Scans one table from the start of the range, or from the row key `start`.
    fn scan_table<V: Listable>(
        &self,
        epoch: PartitionEpoch,
        range: &KeyRange,
        table: Table,
        start: Option<RowKey>,
        limit: usize,
    ) -> Result<Versioned<Range<V>>, CellsError> {
        let from = start.unwrap_or_else(|| table(range.bucket, &range.from));
        let to = successor(&table(range.bucket, &range.prefix));
        // Each table gets half of the size limit, because a current row and a null version can accompany every version.
        let max_bytes = self.replica.limits.scan_max_bytes.div_ceil(2);
        self.replica.cells.scan_substituting(
            epoch,
            (from.as_slice(), to.as_deref()),
            (limit, max_bytes),
            &stand_in::<V, NodeRules>(),
        )
    }

    /// The marked keys of a range.
    fn scan_marks(&self, epoch: PartitionEpoch, range: &KeyRange) -> Result<Versioned<MarkedKeys>, CellsError> {
        /// The maximum number of marks in a page. Each marked key costs the coordinator several round trips.
        const MARKS_MAX: usize = 128;
        let mark = |key: &[u8]| physical(DISAGREEMENTS, epoch, &[&range.bucket.0[..], key].concat());
        let from = mark(&range.from);
        let to = end_of(&mark(&range.prefix));
        let Versioned { value, written_at } = self.replica.cells.rows.scan(&from, &to, MARKS_MAX + 1)?;
        let object_key = |(mark, _): (bytes::Bytes, _)| mark[PREFIX_BYTES + range.bucket.0.len()..].to_vec();
        let mut keys: Vec<RowKey> = value.into_iter().map(object_key).collect();
        let bound = keys.get(MARKS_MAX).cloned();
        keys.truncate(MARKS_MAX);
        let value = (keys, bound);
        Ok(Versioned { value, written_at })
    }
}
