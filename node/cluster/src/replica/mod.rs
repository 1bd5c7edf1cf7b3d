//! The replica: serves the requests of coordinators, including that of its own node.
//!
//! Every reply, even to a read or with a rejection, waits until the state that it reports is durable. Group commit
//! makes rows visible before they are on disk, and a reply about such a row would promise something that a crash can
//! undo.
//!
//! See `docs/concepts/glossary.md` for the terms.
//!
//! [`Replica`] owns a node's replicated state, and provides epoch fencing, durability and the date. Types that borrow
//! it serve the requests: `RowReplica`, `VersionReplica`, `ItemReplica`, `ShardReplica`, `Digests` and `RowRepair`. All
//! requests about one row or object key go to `step`, which lets `trellis_spec` decide. `cells` stores the rows.

mod background;
pub mod blocks;
pub mod cells;
pub(crate) mod changes;
mod date;
pub(crate) mod digest;
pub(crate) mod fencing;
mod formats;
pub(crate) mod handover;
pub(crate) mod holds;
pub mod items;
mod page_slots;
mod partitions;
mod payload;
mod presence;
mod reading;
pub(crate) mod references;
pub(crate) mod relay;
pub mod rows;
pub(crate) mod serve;
pub mod shards;
pub(crate) mod shares;
mod step;
pub(crate) mod usage;
pub(crate) mod versions;

pub use holds::OFFER;
pub(crate) use holds::offer_body;
pub use payload::Payload;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use trellis_env::Env;
use trellis_link::Network;
use trellis_spec::gate::{Gate, GateState};
use trellis_spec::hold::HoldId;
use trellis_spec::layout::Partition;
use trellis_spec::local;
use trellis_spec::peer::{Call, CallReply, Envelope, Peer};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Row, Summary};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::Periods;
use trellis_spec::trace::Record;
use trellis_storage::{Block, Blocks, BlocksError, Position, Rows, Urgency, Versioned};

use crate::bandwidth::Bandwidth;
use crate::blocks::block_store::BlockStore;
use crate::common::disk_queue::DiskQueue;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::common::limits::Limits;
use crate::common::reader::RowReader;
use crate::events::Queue;
use crate::inventory::conversion::ConversionState;
use crate::inventory::disks::DiskProbe;
use crate::inventory::repair_state::RepairState;
use crate::inventory::traffic::TrafficHistory;
use crate::layouts::{Layouts, LayoutsError};
use crate::peers::trust::PeerTrust;
use crate::trace::Recorder;
use cells::{Cells, counters};
use digest::Digests;
use fencing::RequestContext;
use holds::{HeldKeys, offer_in};
use items::{ItemReplica, Items};
use page_slots::PageSlots;
use rows::RowReplica;
use rows::abridged::AbridgedCall;
use rows::corrupt::RowRepair;
use rows::watermarks::ActivePulls;
use shards::{ShardReplica, ShardState};
use versions::VersionReplica;

/// A reply, and the message body that accompanies it, such as a block.
pub(crate) type ReplyWithBody = (CallReply, Bytes);

/// One node's rows and blocks, as its peers see them.
///
/// It owns the state, and provides what all requests share: epoch fencing, durability and the date. Each kind of data
/// has a type that borrows the replica and serves its requests, such as [`RowReplica`]. They pass every request about
/// one row or object key to the [step](trellis_spec::replica).
pub struct Replica {
    pub env: Env,
    pub layouts: Arc<Layouts>,
    pub cells: Cells,
    items: Items,
    /// The keys whose writes are delayed in favour of a read, or of a write that has reserved its stamp.
    pub(crate) held_keys: HeldKeys,
    /// Whether this node's operations place no holds.
    pub(crate) holds_disabled: AtomicBool,
    page_slots: PageSlots,
    reader: RowReader,
    block_queue: DiskQueue,
    pub shards: ShardState,
    pub block_store: BlockStore,
    repairs: RepairState,
    scan_locks: presence::ScanLocks,
    pub(crate) conversion: ConversionState,
    /// The syncs that are pulling rows into this node.
    pub(crate) active_pulls: ActivePulls,
    pub limits: Limits,
    /// The time of the greatest stamp that was accepted here.
    greatest_us: AtomicU64,
    /// The log position that must be durable for all rows that syncs have copied.
    pub copied: AtomicU64,
    /// Whether the peers trust this node; `None` if trust is not checked.
    peer_trust: Option<Arc<PeerTrust>>,
    /// The trace recorder, if tracing is enabled.
    recorder: Option<Arc<Recorder>>,
    /// Reports the state of the node's disks, if it has any.
    pub disks: Option<DiskProbe>,
    /// The queue of pending events, if event notifications are enabled.
    pub events: Option<Arc<Queue>>,
    /// The client requests that this node served recently.
    pub traffic: TrafficHistory,
    /// The node's network, for fetching relayed blocks. The coordinator owns it.
    pub(crate) network: OnceLock<Weak<dyn Network>>,
    /// The limits and the throughput of this node's links.
    pub bandwidth: Bandwidth,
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
        let block_deadline = Duration::from_millis(limits.block_deadline_ms);
        let replica = Replica {
            block_queue: DiskQueue::new(env.clone(), blocks.disk_count(), block_deadline),
            block_store: BlockStore::new(env.clone(), layouts.clone(), rows.clone(), blocks),
            held_keys: HeldKeys::new(env.clone(), &limits),
            reader: RowReader::new(env.clone(), rows.clone(), Duration::from_millis(limits.request_deadline_ms)),
            env,
            layouts,
            cells: Cells::new(rows, Periods::of_age(limits.tombstone_age_us())).with_counters(has_counters),
            items: Items::new(),
            holds_disabled: AtomicBool::new(false),
            page_slots: PageSlots::default(),
            shards: ShardState::default(),
            repairs: RepairState::default(),
            scan_locks: presence::ScanLocks::default(),
            conversion: ConversionState::default(),
            active_pulls: ActivePulls::default(),
            limits,
            greatest_us,
            copied: AtomicU64::new(0),
            peer_trust: None,
            recorder: None,
            disks: None,
            events: None,
            traffic: TrafficHistory::default(),
            network: OnceLock::new(),
            bandwidth: Bandwidth::default(),
        };
        if let Err(error) = replica.enter_format_of_buckets() {
            tracing::warn!(%error, "cannot determine the data format that the buckets need");
        }
        Ok(replica)
    }

    /// Those of the selected nodes that did not reply to the latest request.
    pub(crate) fn unreachable(&self, is_selected: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        self.repairs.contact.unreachable(is_selected)
    }

    /// Enables peer trust: the replica then serves only peers that trust this node.
    pub fn with_peer_trust(self, peer_trust: Arc<PeerTrust>) -> Self {
        peer_trust.clock().persist_in(&self.cells.rows);
        Replica { peer_trust: Some(peer_trust), ..self }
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
        Replica { events: Some(events), ..self }
    }

    /// Lets the replica report the state of the node's disks.
    pub fn with_disks(self, disks: DiskProbe) -> Self {
        Replica { disks: Some(disks), ..self }
    }

    /// The trace recorder, if tracing is enabled.
    pub fn recorder(&self) -> Option<&Recorder> {
        self.recorder.as_deref()
    }

    /// Traces that a row is about to be replaced or removed outside the step. The caller holds the partition's lock.
    fn record_replacement(&self, PartitionEpoch { partition, entered }: PartitionEpoch, key: &[u8]) {
        if let Some(recorder) = self.recorder().filter(|recorder| recorder.is_traced(key)) {
            let key = key.to_vec();
            recorder.record(&Record::Copied { partition, entered, key });
        }
    }

    /// The format of the data directory.
    pub fn rows_format(&self) -> u32 {
        self.cells.rows.format()
    }

    /// Whether the peers trust this node; `None` if trust is not checked.
    pub fn peer_trust(&self) -> Option<&PeerTrust> {
        self.peer_trust.as_deref()
    }

    /// Serves a request from this node's own coordinator.
    pub(crate) async fn serve_own_call(
        &self,
        envelope: Envelope,
        payload: Payload,
        holder: Option<HoldId>,
    ) -> ReplyWithBody {
        if self.may_serve_here().await {
            self.serve_holding(envelope, payload, holder).await
        } else {
            (CallReply::Failed, Bytes::new())
        }
    }

    /// Whether this node may serve its own requests: it is not fenced, and its peers trust it.
    pub(crate) async fn may_serve_here(&self) -> bool {
        match &self.peer_trust {
            _ if self.layouts.now().fenced().is_some() => false,
            Some(peer_trust) => !peer_trust.is_refused() && peer_trust.is_accepted().await,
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
    pub async fn sleep(&self, duration: Duration) {
        self.env.clock.sleep(duration).await;
    }

    /// Records that a row with this stamp was stored.
    pub(crate) fn record_stamp(&self, stamp: Stamp) {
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

    /// This node's stored rows.
    pub fn cells(&self) -> &Cells {
        &self.cells
    }

    /// The operations on rows.
    pub fn rows(&self) -> RowReplica<'_> {
        RowReplica { replica: self }
    }

    /// The operations on versioned keys.
    pub fn versions(&self) -> VersionReplica<'_> {
        VersionReplica { replica: self }
    }

    /// The operations on K2V items.
    pub fn items(&self) -> ItemReplica<'_> {
        ItemReplica { replica: self }
    }

    /// The operations on range shards.
    pub fn shards(&self) -> ShardReplica<'_> {
        ShardReplica { replica: self }
    }

    /// The digest trees of the partitions.
    pub fn digests(&self) -> Digests<'_> {
        Digests { replica: self }
    }

    /// The operations on corrupt rows.
    pub fn row_repair(&self) -> RowRepair<'_> {
        RowRepair { replica: self }
    }

    /// Hashes data, so that it can be stored as a block.
    pub async fn hash_block(&self, data: Bytes, urgency: Urgency) -> Result<Block, BlocksError> {
        self.block_store.hash(data, urgency).await
    }

    /// Serves one request.
    pub fn serve_call(&self, envelope: Envelope, payload: Payload) -> impl Future<Output = ReplyWithBody> {
        self.serve_holding(envelope, payload, None)
    }

    /// Serves one request. If `holder` is set, the request [holds](trellis_spec::hold) its key, which delays other
    /// writes. Rare requests are boxed, because otherwise every call would allocate and copy the largest future.
    pub(crate) async fn serve_holding(
        &self,
        envelope: Envelope,
        mut payload: Payload,
        holder: Option<HoldId>,
    ) -> ReplyWithBody {
        let mut context = RequestContext::of(&envelope);
        let mut call = envelope.call;
        let mut header = None;
        if let Call::Shard(carried) = call {
            let Some(inner) = payload.take_call() else {
                return (CallReply::Failed, Bytes::new());
            };
            (header, call) = (Some(carried), inner);
        }
        let header = header.as_deref();
        // The shard header carries the sender's version of the shard map. For a request about one row or key, the
        // replica's step checks it; for other requests, it is checked here.
        let is_step = matches!(call, Call::Row { .. } | Call::Key { .. } | Call::Local(local::Request::Read { .. }));
        if let Some(header) = header.filter(|_| !is_step) {
            context = match Box::pin(self.shards().enter_shard(context, header)).await {
                Ok(context) => context,
                Err(rejection) => return Box::pin(self.reject(rejection)).await,
            };
        }
        context.is_offer = offer_in(&payload).is_some();
        if (holder.is_some() || self.held_keys.has_holds())
            && let Some(rejection) = Box::pin(self.held_keys.admit(&call, holder, offer_in(&payload))).await
        {
            return (rejection, Bytes::new());
        }
        let _slot = self.page_slots.acquire_for(&call).await;
        let abridged = AbridgedCall::of(&call, &payload);
        let result = match call {
            Call::Row { key, gate, request } => {
                let gate = gate.as_deref();
                self.rows().serve_row(context, header, &key, gate, &request).await
            }
            Call::Key { key, gate, request } => {
                Box::pin(self.versions().serve_key(context, header, &key, gate, &request)).await
            }
            Call::ListCurrent(range) => {
                Box::pin(self.versions().list_current(context, &range)).await.map(CallReply::Current)
            }
            Call::ListCurrentHeads(range) => {
                Box::pin(self.versions().list_current(context, &range)).await.map(CallReply::CurrentHeads)
            }
            Call::ListVersions { range, below } => {
                Box::pin(self.versions().list_versions(context, &range, below)).await
            }
            Call::Search(request) => Box::pin(self.rows().search(context, &request)).await,
            Call::Scan { from, to, limit, gate } => {
                let gate = gate.as_deref();
                Box::pin(self.rows().scan::<Row>(context, &from, &to, limit, gate)).await
            }
            Call::Summarize { from, to, limit, gate } => {
                let gate = gate.as_deref();
                Box::pin(self.rows().scan::<Summary>(context, &from, &to, limit, gate)).await
            }
            Call::Skip { from, to, limit } => {
                Box::pin(self.rows().summarize_tombstones(context, from, &to, limit)).await
            }
            Call::StoreBlock(reference) => {
                let block = payload.into_block(reference.block);
                Box::pin(self.store_block(context, reference, Some(block))).await
            }
            Call::ReferBlock(reference) => match Box::pin(self.refer_block(context, reference)).await {
                Ok(result) => return result,
                Err(rejection) => Err(rejection),
            },
            Call::FetchBlock(name) => match Box::pin(self.fetch_block(context, name)).await {
                Ok(result) => return result,
                Err(rejection) => Err(rejection),
            },
            Call::FetchWithin { block, from, to } => {
                match Box::pin(self.fetch_range(context, block, from as usize..to as usize)).await {
                    Ok(result) => return result,
                    Err(rejection) => Err(rejection),
                }
            }
            Call::Pull { extent, from, limit } => {
                let _permit = self.repairs.disk_share.immediate_permit(&self.env);
                Box::pin(self.rows().pull(context, &extent, from.unwrap_or_default(), limit)).await
            }
            Call::Digest(scope) => Box::pin(self.digests().digest(context, scope)).await,
            Call::Leaves(root) => Box::pin(self.digests().leaves(context, root)).await,
            Call::PullReferences { extent, after, limit } => {
                Box::pin(self.pull_references(context, &extent, after, limit)).await
            }
            Call::Items => match self.items().serve_items_body(context, payload.into_bytes()).await {
                Ok(result) => return result,
                Err(rejection) => Err(rejection),
            },
            Call::Move(request) => Box::pin(self.shards().serve_move(context, request)).await,
            Call::Local(request) => Box::pin(self.rows().serve_local(context, header, request)).await,
            // Headers are not nested.
            Call::Shard(_) => Ok(CallReply::Failed),
            Call::Report(keys) => Box::pin(self.rows().report(context, &keys)).await,
            Call::Forget(tombstones) => Box::pin(self.rows().purge(context, &tombstones)).await,
        };
        match result {
            Ok(call_reply) => match abridged {
                Some(call) => self.rows().abridge(context, *call, call_reply).await,
                None => rows::incomplete::wrap(call_reply),
            },
            Err(rejection) => Box::pin(self.reject(rejection)).await,
        }
    }

    /// The state of the gate in the row `key`. The gate is open if there is no key or no such row.
    pub fn gate(&self, epoch: PartitionEpoch, key: Option<&[u8]>) -> Result<Versioned<GateState>, CellsError> {
        let Some(key) = key else {
            return Ok(Versioned { value: GateState::default(), written_at: Position::default() });
        };
        let cell = self.cells.load(epoch, key, Fetch::Metadata)?;
        let ballot = cell.value.ballot();
        let row = cell.value.accepted.as_ref().and_then(|accepted| accepted.content.live());
        let gate = row.and_then(Row::gate).copied();
        let value = GateState { gate: gate.unwrap_or(Gate::Open), ballot };
        Ok(Versioned { value, written_at: cell.written_at })
    }

    /// Limits the number of rows or references that a peer requests for one page.
    fn pull_limit(&self, requested: u32) -> usize {
        self.limits.scan_max_rows.min(requested as usize).max(1)
    }
}
