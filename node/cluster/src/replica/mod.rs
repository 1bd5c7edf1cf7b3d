//! The replica: serves the requests of coordinators, including that of its own node.
//!
//! Every reply, even to a read or with a rejection, waits until the state that it reports is durable. Group commit
//! makes rows visible before they are on disk, and a reply about such a row would promise something that a crash can
//! undo.

pub mod blocks;
pub mod cells;
mod date;
pub(crate) mod digest;
pub(crate) mod fencing;
mod formats;
pub mod items;
mod partitions;
mod payload;
pub mod rows;
mod service;
pub mod shards;
pub(crate) mod versions;

pub use payload::Payload;
pub use service::ReplicaService;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use trellis_env::Env;
use trellis_env::seeded::{NodeFlaw, NodeRules, lacks};
use trellis_spec::gate::{Gate, GateState};
use trellis_spec::layout::Partition;
use trellis_spec::peer::{Call, CallReply, Envelope, Peer, StoredRow, newest_stamp, serve_row};
use trellis_spec::register::corrupt::{abstains, substitute};
use trellis_spec::register::{Fetch, Reply, Request};
use trellis_spec::row::{Row, Summary};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::Periods;
use trellis_spec::trace::RowContext;
use trellis_storage::{Block, Blocks, BlocksError, Position, Rows, StorageFault, Urgency, Versioned};

use crate::blocks::block_store::BlockStore;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::common::limits::Limits;
use crate::events::Queue;
use crate::inventory::disks::DiskProbe;
use crate::inventory::evidence::RepairState;
use crate::inventory::traffic::TrafficHistory;
use crate::layouts::{Layouts, LayoutsError};
use crate::peers::trust::PeerTrust;
use crate::trace::Recorder;
use cells::Cells;
use cells::reserve;
use cells::writer::{Mark, RowChange};
use fencing::{ReplicaError, RequestContext};
use items::Items;
use rows::floors::ActivePulls;
use shards::ShardState;

/// A reply, and the message body that accompanies it, such as a block.
pub(crate) type ReplyWithBody = (CallReply, Bytes);

/// One node's rows and blocks, as its peers see them.
pub struct Replica {
    pub env: Env,
    pub layouts: Arc<Layouts>,
    pub cells: Cells,
    items: Items,
    pub shards: ShardState,
    pub block_store: BlockStore,
    repairs: RepairState,
    /// The syncs that are pulling rows into this node.
    pub(crate) active_pulls: ActivePulls,
    pub limits: Limits,
    /// The time of the greatest stamp that was accepted here.
    greatest_us: AtomicU64,
    /// The log position that must be durable for all rows that syncs have copied.
    pub copied: AtomicU64,
    /// Whether the peers trust this node; `None` if trust is not checked.
    standing: Option<Arc<PeerTrust>>,
    /// The trace recorder, if tracing is enabled.
    recorder: Option<Arc<Recorder>>,
    /// Reports the state of the node's disks, if it has any.
    pub disks: Option<DiskProbe>,
    /// The queue of pending events, if event notifications are enabled.
    pub events: Option<Arc<Queue>>,
    /// The client requests that this node served recently.
    pub traffic: TrafficHistory,
}

impl Replica {
    /// Opens a replica on a node's storage. `peer` holds the node's ID and the first layout of its cluster.
    pub fn new(
        env: Env,
        peer: Peer,
        rows: Arc<dyn Rows>,
        blocks: Arc<dyn Blocks>,
        limits: Limits,
    ) -> Result<Self, LayoutsError> {
        let layouts = Arc::new(Layouts::open(env.clone(), rows.clone(), peer)?);
        let has_counters = counters::record_start(rows.as_ref())?;
        let greatest_us = AtomicU64::new(0);
        let replica = Replica {
            block_store: BlockStore::new(env.clone(), rows.clone(), blocks),
            env,
            layouts,
            cells: Cells::new(rows, Periods::of_age(limits.tombstone_age_us())).with_counters(has_counters),
            items: Items::new(),
            shards: ShardState::default(),
            repairs: RepairState::default(),
            active_pulls: ActivePulls::default(),
            limits,
            greatest_us,
            copied: AtomicU64::new(0),
            standing: None,
            recorder: None,
            disks: None,
            events: None,
            traffic: TrafficHistory::default(),
        };
        if let Err(error) = replica.enter_format_of_buckets() {
            tracing::warn!(%error, "cannot determine the data format that the buckets need");
        }
        Ok(replica)
    }

    /// Enables peer trust: the replica then serves only peers that trust this node.
    pub fn with_standing(self, standing: Arc<PeerTrust>) -> Self {
        standing.clock().persist_in(&self.cells.rows);
        Replica {
            standing: Some(standing),
            ..self
        }
    }

    /// Sets the recorder that traces this replica and its node's coordinator.
    pub fn with_recorder(self, recorder: Option<Arc<Recorder>>) -> Self {
        if let Some(recorder) = &recorder {
            self.layouts.record_to(recorder);
            self.block_store.record_to(recorder);
        }
        Replica { recorder, ..self }
    }

    /// Lets peers query this queue of events.
    pub fn with_events(self, events: Arc<Queue>) -> Self {
        Replica {
            events: Some(events),
            ..self
        }
    }

    /// Lets the replica report the state of the node's disks.
    pub fn with_disks(self, disks: DiskProbe) -> Self {
        Replica {
            disks: Some(disks),
            ..self
        }
    }

    /// The trace recorder, if tracing is enabled.
    pub fn recorder(&self) -> Option<&Recorder> {
        self.recorder.as_deref()
    }

    /// The format of the data directory.
    pub fn rows_format(&self) -> u32 {
        self.cells.rows.format()
    }

    /// The temporary fault for which the row store rejects writes, if there is one.
    pub fn rows_fault(&self) -> Option<StorageFault> {
        self.cells.rows.fault()
    }

    /// Whether the peers trust this node; `None` if trust is not checked.
    pub fn standing(&self) -> Option<&PeerTrust> {
        self.standing.as_deref()
    }

    /// Serves a request from this node's own coordinator.
    pub(crate) async fn serve_own_call(&self, envelope: Envelope, payload: Payload) -> ReplyWithBody {
        match self.may_serve_here().await {
            true => self.serve_call(envelope, payload).await,
            false => (CallReply::Failed, Bytes::new()),
        }
    }

    /// Whether this node may serve its own requests: it is not fenced, and its peers trust it.
    async fn may_serve_here(&self) -> bool {
        match &self.standing {
            _ if self.layouts.now().fenced().is_some() => false,
            Some(standing) => !standing.is_refused() && standing.is_accepted().await,
            None => true,
        }
    }

    /// This node's identity and its knowledge of layouts.
    pub fn layouts(&self) -> &Arc<Layouts> {
        &self.layouts
    }

    /// The epoch under which a partition's rows are stored; `None` if this node is not one of its replicas.
    pub fn epoch(&self, partition: Partition) -> Option<PartitionEpoch> {
        let peer = &self.layouts.now().peer;
        let entered = peer.knowledge.entered(peer.me, partition)?;
        Some(PartitionEpoch { partition, entered })
    }

    /// Sleeps, so that other tasks can run.
    pub async fn sleep(&self, pause: Duration) {
        self.env.clock.sleep(pause).await;
    }

    /// Records that a row with this stamp was stored.
    pub(crate) fn note_stamp(&self, stamp: Stamp) {
        self.greatest_us.fetch_max(stamp.time, Ordering::Relaxed);
    }

    /// The time of the greatest stamp that was accepted here.
    pub fn greatest_us(&self) -> u64 {
        self.greatest_us.load(Ordering::Relaxed)
    }

    /// This node's block store.
    pub fn block_store(&self) -> &BlockStore {
        &self.block_store
    }

    /// The repair state of this node's partitions.
    pub fn repairs(&self) -> &RepairState {
        &self.repairs
    }

    /// This node's rows.
    pub fn cells(&self) -> &Cells {
        &self.cells
    }

    /// Hashes data, so that it can be stored as a block.
    pub async fn hash_block(&self, data: Bytes, urgency: Urgency) -> Result<Block, BlocksError> {
        self.block_store.name(data, urgency).await
    }

    /// Serves one request. Rare requests are boxed, because otherwise every call would allocate and copy the largest
    /// future.
    pub async fn serve_call(&self, envelope: Envelope, mut payload: Payload) -> ReplyWithBody {
        let (mut at, mut call) = (RequestContext::of(&envelope), envelope.call);
        if let Call::Shard(header) = &call {
            let inner = std::mem::replace(&mut payload, Payload::Nothing).into_call();
            let entered = Box::pin(self.enter_shard(at, header)).await;
            (at, call) = match (entered, inner) {
                (Ok(at), Some(inner)) => (at, inner),
                (Ok(_), None) => return (CallReply::Failed, Bytes::new()),
                (Err(rejection), _) => return (self.error_reply(rejection).await, Bytes::new()),
            };
        }
        let result = match call {
            Call::Row { key, gate, request } => self.row(at, &key, gate.as_deref(), &request).await,
            Call::Key { key, gate, request } => Box::pin(self.key(at, &key, gate, &request)).await,
            Call::ListCurrent(range) => Box::pin(self.list_current(at, &range)).await.map(CallReply::Current),
            Call::ListCurrentHeads(range) => Box::pin(self.list_current(at, &range))
                .await
                .map(CallReply::CurrentHeads),
            Call::ListVersions { range, below } => Box::pin(self.list_versions(at, &range, below)).await,
            Call::Search(request) => Box::pin(self.search(at, &request)).await,
            Call::Scan { from, to, limit, gate } => {
                let gate = gate.as_deref();
                Box::pin(self.scan::<Row>(at, &from, &to, limit, gate)).await
            }
            Call::Summarize { from, to, limit, gate } => {
                let gate = gate.as_deref();
                Box::pin(self.scan::<Summary>(at, &from, &to, limit, gate)).await
            }
            Call::Skip { from, to, limit } => Box::pin(self.summarize_tombstones(at, from, &to, limit)).await,
            Call::StoreBlock(reference) => {
                let block = payload.into_block(reference.block);
                Box::pin(self.store_block(at, reference, Some(block))).await
            }
            Call::ReferBlock(reference) => Box::pin(self.store_block(at, reference, None)).await,
            Call::FetchBlock(name) => match self.enter(at) {
                Ok(admitted) => {
                    let found = Box::pin(self.block_store.fetch(name)).await;
                    return self.block_reply(admitted.partition(), name, found);
                }
                Err(rejection) => Err(rejection),
            },
            Call::FetchWithin { block, from, to } => match self.enter(at) {
                Ok(admitted) => {
                    let found = Box::pin(self.block_store.fetch_within(block, from as usize..to as usize)).await;
                    return self.block_reply(admitted.partition(), block, found);
                }
                Err(rejection) => Err(rejection),
            },
            Call::Pull { extent, from, limit } => {
                Box::pin(self.pull(at, &extent, from.unwrap_or_default(), limit)).await
            }
            Call::Digest(scope) => Box::pin(self.digest(at, scope)).await,
            Call::Leaves(root) => Box::pin(self.leaves(at, root)).await,
            Call::PullReferences { extent, after, limit } => {
                Box::pin(self.pull_references(at, &extent, after, limit)).await
            }
            Call::Items => match self.serve_items_body(at, payload.into_bytes()).await {
                Ok(result) => return result,
                Err(rejection) => Err(rejection),
            },
            Call::Move(request) => Box::pin(self.serve_move(at, request)).await,
            Call::Local(request) => Box::pin(self.serve_local(at, request)).await,
            // Headers are not nested.
            Call::Shard(_) => Ok(CallReply::Failed),
            Call::Report(keys) => Box::pin(self.report(at, &keys)).await,
            Call::Forget(tombstones) => Box::pin(self.purge(at, &tombstones)).await,
        };
        match result {
            Ok(call_reply) => (call_reply, Bytes::new()),
            Err(rejection) => {
                let cause = StorageFault::encode(rejection.fault());
                (self.error_reply(rejection).await, cause)
            }
        }
    }

    async fn row(
        &self,
        at: RequestContext,
        key: &[u8],
        gate: Option<&[u8]>,
        request: &Request<Row>,
    ) -> Result<CallReply, ReplicaError> {
        if !matches!(request, Request::Read(_)) {
            self.cells.ready().await?;
        }
        let (call_reply, position) = self.serve(at, key, gate, request)?;
        // Clients read objects through their gate. A read without it is a repair, or follows a failed authentication.
        if let (None, Request::Read(Fetch::Full), CallReply::Row { reply, .. }) = (gate, request, &call_reply)
            && let Reply::Row { accepted: Some(held) } = reply
        {
            self.verify_body(at.partition, key, held);
        }
        self.durable(position).await?;
        if let Some(recorder) = &self.recorder {
            recorder.durable(position);
        }
        Ok(call_reply)
    }

    /// The transaction of a row request: checks the view, reads the row and the gate, applies the rule, and makes the
    /// change visible.
    fn serve(
        &self,
        at: RequestContext,
        key: &[u8],
        gate: Option<&[u8]>,
        request: &Request<Row>,
    ) -> Result<(CallReply, Position), ReplicaError> {
        // The view is checked under the lock, so a pull under a newer view waits for this change and cannot miss it.
        let is_read = matches!(request, Request::Read(_));
        let _shared = is_read.then(|| self.cells.share(at.partition));
        let mut rows = (!is_read).then(|| self.cells.lock(at.partition));
        let (shown, admitted) = self.enter_for(at, key)?;
        let epoch = PartitionEpoch::of(&admitted);
        self.check_row_fence(at, epoch, key)?;
        let gate_key = gate;
        let gate = self.gate(epoch, gate_key)?;
        let versioned = rows
            .as_ref()
            .and_then(|_| versions::versioned_row(key, gate.value.gate));
        if let Some((rows, (key, row))) = rows.as_mut().zip(versioned.as_ref())
            && let Some(served) = self.serve_versioned_row(rows, epoch, (key, *row), gate.value.gate, request)?
        {
            let (reply, position) = (served.value, served.written_at.max(gate.written_at));
            let gate = gate.value.gate;
            return Ok((CallReply::Row { reply, gate }, position));
        }
        let (cell, is_corrupt) = match self.load_for(epoch, key, request) {
            Err(error) if error.is_corrupt() && !abstains::<Row, NodeRules>(request) => {
                let ceiling = rows
                    .as_mut()
                    .map(|rows| rows.ceiling_of(epoch, key, self.env.clock.wall_us()));
                let value = substitute::<Row, NodeRules>(ceiling.transpose()?.unwrap_or_default());
                let written_at = Position::default();
                (Versioned { value, written_at }, true)
            }
            loaded => (loaded?, false),
        };
        let floor = self.floor_under(epoch, key, &cell.value, request)?;
        let stored = StoredRow {
            cell: cell.value,
            floor: floor.value,
            gate: gate.value,
        };
        let (now_us, skew_us) = (self.now_us(), self.skew_us());
        let served = serve_row::<Row, NodeRules>(&admitted, &stored, now_us, skew_us, request);
        let at = RowContext {
            admitted,
            shown,
            key,
            gate_key,
            now_us,
            skew_us,
        };
        let recorder = self.recorder.as_ref();
        let mut step = recorder.and_then(|recorder| recorder.start_step(at, &stored, request, &served));
        let mut position = cell.written_at.max(gate.written_at).max(floor.written_at);
        if let Some(changed) = served.changed.filter(|_| !self.drops_change(request)) {
            let room = reserve::for_request(request, &stored.cell);
            let rows = rows.as_mut().expect("a read changes nothing");
            let replaced = match &versioned {
                None => rows.replace(epoch, key, &stored.cell, changed, room)?,
                // Some row of the key is corrupt.
                Some((versioned, _)) => {
                    let change = RowChange::new(key, stored.cell, changed);
                    rows.replace_all(epoch, vec![change], Some(Mark::disagreeing(versioned)), room)?
                }
            };
            if is_corrupt {
                rows.replaced_corrupt(epoch, key)?;
                self.repairs.report_loss(&[epoch.partition]);
            }
            step.iter_mut().for_each(|step| step.stored(replaced));
            position = position.max(replaced);
            self.note_stamp(newest_stamp(request).unwrap_or_default());
        }
        Ok((
            CallReply::Row {
                reply: served.reply,
                gate: gate.value.gate,
            },
            position,
        ))
    }

    /// Whether a seeded defect drops this change. Only test builds have such defects.
    fn drops_change(&self, request: &Request<Row>) -> bool {
        let forgotten = matches!(request, Request::Prepare { .. }) && lacks(NodeFlaw::PromisesForgotten);
        forgotten || lacks(NodeFlaw::ChangesLost) && self.env.random_u64().is_multiple_of(50)
    }

    pub fn gate(&self, epoch: PartitionEpoch, key: Option<&[u8]>) -> Result<Versioned<GateState>, CellsError> {
        let Some(key) = key else {
            return Ok(Versioned {
                value: GateState::default(),
                written_at: Position::default(),
            });
        };
        let cell = self.cells.load(epoch, key, Fetch::Head)?;
        let ballot = cell.value.ballot();
        let row = cell
            .value
            .accepted
            .as_ref()
            .and_then(|accepted| accepted.content.live());
        let gate = row.and_then(Row::gate).copied();
        let value = GateState {
            gate: gate.unwrap_or(Gate::Open),
            ballot,
        };
        Ok(Versioned {
            value,
            written_at: cell.written_at,
        })
    }
}
