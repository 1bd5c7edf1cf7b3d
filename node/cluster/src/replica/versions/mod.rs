//! The replica's side of versioning: applies [`KeyRows::serve`](trellis_spec::version::KeyRows::serve) to the stored
//! rows.
//!
//! Clients' operations arrive as `Call::Key`. Repairs, syncs and the garbage collector address single rows with
//! `Call::Row`, and the same rule serves them, so that no path can change one row of a key without regard to the
//! others.
//!
//! In a versioned bucket, each key has one row per version, and a *current row* that points to the newest one
//! (`docs/design/versioning.md`). A *gate* is the row that rejects writes while a bucket is being deleted, and records
//! whether it has versioning.
//!
//! A partition's *epoch* is the layout in which this node last became its replica. The *floor*, or purge watermark, is
//! the stamp above which a replica has purged no tombstone (`docs/design/tombstones.md`).

pub(crate) mod convert;
pub(super) mod corrupt;
mod listing;
pub(crate) mod loaded;

use trellis_env::seeded::NodeRules;
use trellis_spec::gate::{Gate, GateState};
use trellis_spec::peer::{CallReply, rejection};
use trellis_spec::register::corrupt::promises_without_body;
use trellis_spec::register::{Accepted, Cell, Content, Fetch, OpId, Reply, Request as RowRequest};
use trellis_spec::row::{Address, Object, Row, VersionedKey};
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::Record;
use trellis_spec::version::{Request, Response, RowId, Version, VersionId, Window};
use trellis_storage::{Position, SpaceClass, Versioned};

use super::Replica;
use super::cells::reserve;
use super::cells::writer::{Mark, RowChange, Writer};
use super::fencing::{ReplicaError, RequestContext};
use crate::common::keyspace::{CellsError, PartitionEpoch};
use convert::{row_reply, version_request};
use loaded::LoadedKey;

/// The operation ID of every versioned gate. Digests include it, and any coordinator or replica may write the same
/// gate.
pub const GATE_OP: OpId = OpId([0; 16]);

type VersionRequest = RowRequest<Version<Object>>;

/// The key that a row belongs to, if the versioning protocol governs the row. `gate` is the gate of its bucket.
pub(super) fn versioned_row(row: &[u8], gate: Gate) -> Option<(VersionedKey, RowId)> {
    match row.first()? {
        b'o' if !gate.is_versioned() => None,
        // The shard does not affect the keys of rows.
        _ => VersionedKey::of_row(row, 0),
    }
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
        key: &VersionedKey,
        carried: GateState,
        request: &Request<Object>,
    ) -> Result<CallReply, ReplicaError> {
        let gate_key = Address::gate(key.bucket, key.shard).key;
        let is_read = matches!(request, Request::Scan(_) | Request::Row(_, RowRequest::Read(_)));
        if !is_read {
            self.replica.cells.ready().await?;
        }
        // The gate is usually up to date, and is then read only once.
        let mut is_outdated = false;
        let (call_reply, position) = loop {
            if is_outdated {
                Box::pin(self.adopt_gate(context, &gate_key, carried)).await?;
            }
            let _shared = is_read.then(|| self.replica.cells.lock_shared(context.partition));
            let mut writer = (!is_read).then(|| self.replica.cells.lock(context.partition));
            let epoch = PartitionEpoch::of(&self.replica.admit(context)?);
            self.replica.shards().check_fence(context, epoch, key.bucket)?;
            let gate = self.replica.gate(epoch, Some(&gate_key))?;
            if !is_outdated && gate.value.adopted::<NodeRules>(carried).is_some() {
                is_outdated = true;
                continue;
            }
            let served = match request {
                _ if !gate.value.gate.is_versioned() => return Ok(CallReply::Failed),
                Request::Scan(window) => self.scan_key(epoch, key, *window)?,
                Request::Row(row, row_request)
                    if gate.value.refuses_versioned::<_, NodeRules>(carried, row_request) =>
                {
                    Versioned {
                        value: self.rejected(*row, Reply::Gated),
                        written_at: Position::default(),
                    }
                }
                Request::Row(row, row_request) => self.serve_key_row(
                    writer.as_mut(),
                    epoch,
                    key,
                    gate.value.gate,
                    (*row, row_request),
                    request,
                )?,
            };
            let (response, written_at) = (served.value, served.written_at.max(gate.written_at));
            let gate = gate.value.gate;
            break (CallReply::Key { response, gate }, written_at);
        };
        self.replica.durable(position).await?;
        Ok(call_reply)
    }

    /// Stores the gate that a versioned request carries if it is newer than this replica's.
    pub(super) async fn adopt_gate(
        &self,
        context: RequestContext,
        gate_key: &[u8],
        carried: GateState,
    ) -> Result<(), ReplicaError> {
        let epoch = PartitionEpoch::of(&self.replica.admit(context)?);
        let Some(adopted) = self
            .replica
            .gate(epoch, Some(gate_key))?
            .value
            .adopted::<NodeRules>(carried)
        else {
            return Ok(());
        };
        let gate = Accepted {
            ballot: adopted.ballot,
            op: GATE_OP,
            base: None,
            content: Content::Value(Row::Gate(adopted.gate)),
        };
        // A write-back of a missing row would be rejected forever once the purge watermark had passed its ballot. Gates
        // are never purged, so they can be copied regardless. The caller reads the gate again and waits until it is
        // durable.
        Box::pin(self.replica.rows().copy(context, gate_key, &gate))
            .await
            .map(drop)
    }

    fn scan_key(
        &self,
        epoch: PartitionEpoch,
        key: &VersionedKey,
        window: Window,
    ) -> Result<Versioned<Response<Object>>, CellsError> {
        let limit = window
            .limit
            .min(u32::try_from(self.replica.limits.scan_max_rows).unwrap_or(u32::MAX));
        let window = Window { limit, ..window };
        let mut loaded = LoadedKey::load(&self.replica.cells, epoch, key, None)?;
        // This loads the rows on which the snapshot's agreement depends.
        loaded.agrees()?;
        let bound = loaded.add_window(window, self.replica.limits.scan_max_bytes)?;
        Ok(Versioned {
            value: Response::Scan(loaded.rows.snapshot::<NodeRules>(window, bound)),
            written_at: loaded.written_at,
        })
    }

    /// Serves a `Call::Row` that may change a row of a versioned key. Returns `None` if a row of the key is corrupt and
    /// the request may repair it; the caller then serves the single row, and marks the key.
    pub(super) fn serve_versioned_row(
        &self,
        writer: &mut Writer<'_>,
        epoch: PartitionEpoch,
        (key, row): (&VersionedKey, RowId),
        gate: Gate,
        request: &RowRequest<Row>,
    ) -> Result<Option<Versioned<Reply<Row>>>, CellsError> {
        let row_request = version_request(request).filter(|_| !gate.refuses_unversioned::<_, NodeRules>(request));
        let Some(row_request) = row_request else {
            let (value, written_at) = (Reply::Gated, Position::default());
            return Ok(Some(Versioned { value, written_at }));
        };
        let key_request = Request::Row(row, row_request.clone());
        let served = match self.serve_key_row(Some(writer), epoch, key, gate, (row, &row_request), &key_request) {
            Err(error) if error.is_corrupt() && proposed(request).is_some() => return Ok(None),
            served => served?,
        };
        let (Response::Current { reply, .. } | Response::Version { reply, .. }) = served.value else {
            unreachable!("only a scan returns a snapshot");
        };
        let (value, written_at) = (row_reply(reply), served.written_at);
        Ok(Some(Versioned { value, written_at }))
    }

    /// The transaction of `request`, which is `row_request` for `row`. Only a read may come without a writer.
    fn serve_key_row(
        &self,
        mut writer: Option<&mut Writer<'_>>,
        epoch: PartitionEpoch,
        key: &VersionedKey,
        gate: Gate,
        (row, row_request): (RowId, &VersionRequest),
        request: &Request<Object>,
    ) -> Result<Versioned<Response<Object>>, CellsError> {
        if let (Some(writer), RowId::Version(id)) = (&mut writer, row)
            && let Some(discarded) = self.discard_version(writer, epoch, (key, id), gate, row_request)?
        {
            return Ok(discarded);
        }
        let needs_body = matches!(row_request, RowRequest::Read(Fetch::Full) | RowRequest::Prepare { .. });
        let needs_only_head =
            || promises_without_body::<_, NodeRules>(row_request, self.replica.is_sole_replica(epoch.partition));
        let mut loaded = match LoadedKey::load(&self.replica.cells, epoch, key, needs_body.then_some(row)) {
            Err(error) if error.is_corrupt() && needs_only_head() => {
                LoadedKey::load(&self.replica.cells, epoch, key, None)?
            }
            loaded => loaded?,
        };
        let carried = proposed(row_request).map(|new| new.content.live());
        let version = match row {
            RowId::Version(id) => Some(id),
            RowId::Current => {
                // The response reports agreement, whether or not the current row accepts the new value.
                loaded.agrees()?;
                if let Some(new) = carried {
                    loaded.search_above(new.map_or(Stamp::ZERO, |new| new.stamp))?;
                }
                carried.flatten().map(|new| new.id)
            }
        };
        if let Some(id) = version {
            loaded.add(id, Fetch::Head)?;
        }
        let clock_ms = self.replica.dates().due_us / 1000;
        let Some(writer) = writer else {
            let value = loaded.rows.serve::<NodeRules>(Stamp::ZERO, clock_ms, request).response;
            let written_at = loaded.written_at;
            return Ok(Versioned { value, written_at });
        };

        let floor = self.replica.cells.floor(epoch)?;
        let (mut written_at, floor) = (floor.written_at, floor.value.unwrap_or_default());
        let cell = loaded.cell(row).expect("the addressed row was loaded");
        // The rows of a key are ordered together, so a ballot from the future in one of them admits later stamps in
        // all.
        let null = loaded.rows.versions.get(&VersionId::Null);
        let promised = null
            .map_or(Stamp::ZERO, |null| null.promised)
            .max(loaded.rows.current.promised);
        let now_us = self.replica.now_us().max(promised.time);
        let value = match rejection::<_, NodeRules>((cell, floor), gate, now_us, self.replica.skew_us(), row_request) {
            Some(reply) => self.rejected(row, reply),
            None => {
                let saved = loaded.save([row].into_iter().chain(version.map(RowId::Version)));
                let served = loaded.rows.serve::<NodeRules>(floor, clock_ms, request);
                if !served.transaction.is_empty() {
                    let changes = loaded.changes(&served.transaction, saved);
                    written_at = self.store_key(writer, epoch, key, &mut loaded, changes, row_request)?;
                }
                served.response
            }
        };
        let written_at = written_at.max(loaded.written_at);
        Ok(Versioned { value, written_at })
    }

    fn store_key(
        &self,
        writer: &mut Writer<'_>,
        epoch: PartitionEpoch,
        key: &VersionedKey,
        loaded: &mut LoadedKey<'_>,
        changes: Vec<RowChange>,
        request: &VersionRequest,
    ) -> Result<Position, CellsError> {
        let disagrees = !loaded.agrees()?;
        let mark = (disagrees != loaded.is_marked).then_some(Mark { key, disagrees });
        let space_class = match request {
            RowRequest::Write(_) | RowRequest::Accept(_) if changes.iter().any(reserve::adds_version) => {
                SpaceClass::New
            }
            RowRequest::Write(_) | RowRequest::Accept(_) => SpaceClass::Upkeep,
            RowRequest::Read(_) | RowRequest::Prepare { .. } | RowRequest::WriteBack(_) => SpaceClass::Upkeep,
        };
        let newest = changes.iter().map(|change| change.after.promised).max();
        let recorder = self.replica.recorder();
        let traced = changes
            .iter()
            .filter(|change| recorder.is_some_and(|recorder| recorder.is_traced(&change.key)));
        let traced: Vec<Vec<u8>> = traced.map(|change| change.key.clone()).collect();
        let position = writer.replace_all(epoch, changes, mark, space_class)?;
        self.replica.record_stamp(newest.unwrap_or_default());
        // Traces do not contain the steps of this protocol, so to a replay the rows change as they do in a sync.
        for (recorder, key) in recorder.into_iter().cycle().zip(traced) {
            let PartitionEpoch { partition, entered } = epoch;
            recorder.record(&Record::Copied {
                partition,
                entered,
                key,
            });
        }
        Ok(position)
    }

    fn rejected(&self, row: RowId, reply: Reply<Version<Object>>) -> Response<Object> {
        match row {
            RowId::Current => Response::Current {
                reply,
                agrees: true,
                null: None,
            },
            RowId::Version(_) => Response::Version {
                reply,
                clock_ms: self.replica.dates().due_us / 1000,
            },
        }
    }

    /// Whether a key disagrees once `row` is replaced with `after` outside the protocol. It counts as disagreeing if
    /// one of its rows is corrupt.
    pub(super) fn disagrees_with(
        &self,
        epoch: PartitionEpoch,
        (key, row): (&VersionedKey, RowId),
        after: &Cell<Row>,
    ) -> Result<bool, CellsError> {
        let agrees = LoadedKey::load(&self.replica.cells, epoch, key, None).and_then(|mut loaded| {
            loaded.set(row, after.clone())?;
            loaded.agrees()
        });
        match agrees {
            Err(error) if error.is_corrupt() => Ok(true),
            agrees => Ok(!agrees?),
        }
    }
}

fn proposed<V>(request: &RowRequest<V>) -> Option<&Accepted<V>> {
    match request {
        RowRequest::Write(new) | RowRequest::WriteBack(new) | RowRequest::Accept(new) => Some(new),
        RowRequest::Read(_) | RowRequest::Prepare { .. } => None,
    }
}
