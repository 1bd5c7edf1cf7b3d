//! The replica's side of versioning, other than the [step](trellis_spec::replica) that serves a single key: listings,
//! and the repair of corrupt rows.
//!
//! In a versioned bucket, each key has one row per version, and a *current row* that points to the newest one
//! (`docs/design/versioning.md`).

use std::collections::BTreeMap;

use trellis_env::seeded::NodeRules;
use trellis_env::tags::table::{DISAGREEMENTS, INLINE_BODIES};
use trellis_spec::derived;
use trellis_spec::gate::GateState;
use trellis_spec::listing::Scanned;
use trellis_spec::listing::unreadable::stand_in;
use trellis_spec::peer::{CallReply, KeyRange, scanned_rows};
use trellis_spec::register::{Accepted, Cell, Content, Fetch, OpId};
use trellis_spec::replica::Operation;
use trellis_spec::row::{Address, Blob, BlockName, BucketId, Object, Row, RowKey, VersionedKey, successor};
use trellis_spec::shard::Header;
use trellis_spec::stamp::Stamp;
use trellis_spec::version::page::{CurrentPage, VersionsPage};
use trellis_spec::version::{Body, KeyRows, Request, RowId, Snapshot, Version, VersionId, Window};
use trellis_storage::{Position, RowsError, SpaceClass, Versioned};

use super::Replica;
use super::fencing::{ReplicaError, RequestContext};
use super::step::{Location, StepRequest};
use crate::common::keyspace::{CellsError, PREFIX_BYTES, PartitionEpoch, end_of, physical, unconditional};
use crate::replica::cells::summary::{Listable, map_accepted, summarize};
use crate::replica::cells::writer::{Mark, RowChange, Writer};
use crate::replica::cells::{Range, body_digest};
use crate::wire::{DecodeError, object_row};

/// The operation ID of every versioned gate. Digests include it, and any coordinator or replica may write the same
/// gate.
pub const GATE_OP: OpId = OpId([0; 16]);

/// The row that stores an adopted gate.
pub(super) fn gate_row(gate: GateState) -> Accepted<Row> {
    unconditional(gate.ballot, GATE_OP, Content::Value(Row::Gate(gate.gate)))
}

/// Serves the requests about a replica's versioned keys.
pub struct VersionReplica<'a> {
    pub(super) replica: &'a Replica,
}

impl VersionReplica<'_> {
    /// Serves a request about one key.
    pub(super) async fn serve_key(
        &self,
        context: RequestContext,
        header: Option<&Header>,
        key: &VersionedKey,
        carried: GateState,
        request: &Request<Object>,
    ) -> Result<CallReply, ReplicaError> {
        let gate_key = Address::gate(key.bucket, key.shard).key;
        let request = StepRequest {
            context,
            header,
            location: Location::Key(key),
            gate_key: Some(&gate_key),
            operation: Operation::Key(carried, request),
        };
        self.replica.serve_step(request).await
    }

    /// Stores the gate that a request about a range carries if it is newer than this replica's. Returns the epoch and
    /// the resulting gate, which may not be durable yet.
    pub(super) async fn enter_range(
        &self,
        context: RequestContext,
        range: &KeyRange,
    ) -> Result<(PartitionEpoch, Versioned<GateState>), ReplicaError> {
        let gate_key = Address::gate(range.bucket, range.shard).key;
        let read_gate = || {
            let epoch = PartitionEpoch::of(&self.replica.admit(context)?);
            Ok((epoch, self.replica.gate(epoch, Some(&gate_key))?))
        };
        let (epoch, stored) = self.replica.serve_read(read_gate).await?;
        let adopted = stored.value.adopted::<NodeRules>(range.gate);
        let Some(adopted) = adopted.filter(|_| range.gate.gate.is_versioned()) else {
            return Ok((epoch, stored));
        };
        Box::pin(self.replica.rows().copy(context.without_fence(), &gate_key, &gate_row(adopted))).await?;
        self.replica.serve_read(read_gate).await
    }

    /// Fails if a newer view or fence has taken effect, because the rows that were read since then must not be sent
    /// under the older one.
    pub(super) fn leave_range(
        &self,
        context: RequestContext,
        epoch: PartitionEpoch,
        range: &KeyRange,
    ) -> Result<(), ReplicaError> {
        self.replica.admit(context)?;
        self.replica.shards().check_fence(context, epoch, range.bucket)
    }
}

// Conversions between stored rows and the values of the versioning protocol.

/// The version in a row. An object that is not stored as a version is from before versioning was enabled.
pub fn version_of(row: Row) -> Option<Version<Object>> {
    row.into_version()
}

/// The inverse of [`version_of`].
pub(super) fn row_of(version: Version<Object>) -> Row {
    Row::from_version(version, object_row)
}

/// Converts the payload of a version.
pub(crate) fn map_version<P, Q>(version: Version<P>, convert: impl FnOnce(P) -> Q) -> Version<Q> {
    let body = match version.body {
        Body::Object(payload) => Body::Object(convert(payload)),
        Body::DeleteMarker => Body::DeleteMarker,
    };
    Version {
        id: version.id,
        stamp: version.stamp,
        state: version.state,
        lock: version.lock,
        revision: version.revision,
        body,
    }
}

/// Converts the payloads in a snapshot.
fn map_snapshot<P, Q>(snapshot: Snapshot<P>, convert: impl Fn(P) -> Q) -> Snapshot<Q> {
    let map = |accepted| map_accepted(accepted, |version| Some(map_version(version, &convert)));
    let versions = snapshot.versions.into_iter();
    Snapshot {
        current: snapshot.current.and_then(map),
        versions: versions.filter_map(|(id, accepted)| Some((id, map(accepted)?))).collect(),
        agrees: snapshot.agrees,
        bound: snapshot.bound,
    }
}

// Corrupt rows of a versioned key that no other replica can repair (`trellis_spec::register::corrupt`).
//
// In a versioned bucket, each key has one row per version, and a *current row* that points to the newest one
// (`docs/design/versioning.md`).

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

    pub(super) fn has_lost_head(&self, epoch: PartitionEpoch, row: &[u8]) -> bool {
        let head = self.replica.cells.load(epoch, row, Fetch::Metadata);
        head.is_err_and(|error| error.is_corrupt())
    }
}

// The keys under which a replica stores the marks and the versions of an object key.

/// The key of a mark within its epoch.
pub(crate) fn mark_of(key: &VersionedKey) -> Vec<u8> {
    [&key.bucket.0[..], &key.key].concat()
}

/// The lowest row key of the versions that are older than `stamp`.
pub(crate) fn after_version(key: &VersionedKey, stamp: Stamp) -> Vec<u8> {
    let mut row = key.version(VersionId::Stamped(stamp)).key;
    row.push(0);
    row
}

// A replica's pages of the listings of a versioned bucket (`trellis_spec::version::page`).
//
// In a versioned bucket, each key has one row per version, and a *current row* that points to the newest one
// (`docs/design/versioning.md`). A key has a disagreement *mark* while its current row may not point to its newest
// version.

/// Encodes the lowest row key of a table that belongs to an object key or a later one.
type Table = fn(BucketId, &[u8]) -> RowKey;

/// Keys with a disagreement mark, and the first key that was not examined.
type MarkedKeys = (Vec<RowKey>, Option<RowKey>);

/// The length of the table's letter and the bucket's ID, which precede the object key in current rows and null
/// versions.
const TABLE_PREFIX_BYTES: usize = 17;

impl VersionReplica<'_> {
    /// A page of current versions.
    pub(super) async fn list_current<V: Listable>(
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
    pub(super) async fn list_versions(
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
