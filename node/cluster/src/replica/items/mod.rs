//! The replica of K2V items. [`trellis_spec::causal`] has the rules; this module stores their results.
//!
//! Items have their own lock for each partition. A request passes epoch fencing and reads the gate under that lock, so
//! a sync or an emptiness check that follows a change of view or gate sees every write that preceded it.
//!
//! `docs/design/k2v.md` defines the terms of the protocol. See `docs/concepts/glossary.md` for the terms.

mod audit;
mod change_logs;
mod handover;
pub(crate) mod message;
mod pull;
mod rejections;
mod scan;
pub mod sums;
mod sweep;
pub mod tables;
mod traced;
pub(crate) mod watches;
mod writer;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_env::tags::table::BUCKET_ITEM_SUMS;
use trellis_link::Lane;
use trellis_spec::causal::index::Occupancy;
use trellis_spec::causal::{ContentDigests, ItemRows, Rejection, Request, Response, needs_digests};
use trellis_spec::gate::{Gate, GateState};
use trellis_spec::layout::Partition;
use trellis_spec::peer::CallReply;
use trellis_spec::row::{Address, Blob, BucketId, RowKey};
use trellis_spec::trace::items::{Redact, ReplicaEvent, Rule};
use trellis_storage::{Position, SpaceClass, Versioned, cold};

use super::fencing::{ReplicaError, RequestContext};
use super::{Replica, ReplyWithBody};
use crate::common::amount::Amount;
use crate::common::item_keys::{NO_ITEM, bucket_in};
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::common::running_total::PartitionLocks;
use crate::wire::{decode, encode, encoded_bytes};
use change_logs::ChangeLogs;
use message::{ItemCall, ItemMessage, ItemReply, ItemResponse, ScanRequest};
use sums::Sums;
use tables::Tables;
use watches::{WatchId, Watched, Watches};
use writer::{ItemWriter, PartitionItems, space_class};

/// The maximum size of a response on the control lane, which leaves room for the head of its message.
const CONTROL_REPLY_MAX_BYTES: usize = Lane::Control.message_max_bytes() - 1024;
/// A larger reply to a client's read needs a [slot](super::page_slots) while it waits for the disk.
const SMALL_REPLY_MAX_BYTES: usize = 64 << 10;

/// The state of a node's items that is not in the row store.
#[derive(Debug)]
pub(super) struct Items {
    partitions: PartitionLocks<BTreeMap<Partition, PartitionItems>>,
    watches: Watches,
    change_logs: ChangeLogs,
}

impl Items {
    pub(super) fn new() -> Self {
        Items { partitions: PartitionLocks::new(), watches: Watches::default(), change_logs: ChangeLogs::default() }
    }
}

/// A response, the gate of its bucket, and the position that must be durable before it is sent.
struct Served {
    reply: ItemReply,
    gate: Gate,
    written_at: Position,
}

impl Served {
    fn new(reply: ItemReply, gate: &Versioned<GateState>, written_at: Position) -> Self {
        Served { reply, gate: gate.value.gate, written_at: written_at.max(gate.written_at) }
    }

    /// A response that concerns no particular bucket.
    fn ungated(reply: ItemReply, written_at: Position) -> Self {
        let gate = Gate::Open;
        Served { reply, gate, written_at }
    }
}

/// Serves the requests about a replica's K2V items.
pub struct ItemReplica<'a> {
    pub(super) replica: &'a Replica,
}

impl ItemReplica<'_> {
    /// Serves the body of a [`Call::Items`](trellis_spec::peer::Call::Items).
    #[boxed]
    pub(super) async fn serve_items_body(
        &self,
        context: RequestContext,
        body: Bytes,
    ) -> Result<ReplyWithBody, ReplicaError> {
        let Ok(ItemMessage { call, watch, is_bulk }) = decode::<ItemMessage>(&body) else {
            tracing::warn!("cannot decode a peer's request about items");
            return Ok((CallReply::Failed, Bytes::new()));
        };
        let (call_reply, reply) = self.serve_items(context, &call, watch).await?;
        match encode(&reply) {
            body if is_bulk || body.len() <= CONTROL_REPLY_MAX_BYTES => Ok((call_reply, body)),
            _ => Ok((call_reply, encode(&ItemReply::TooLarge))),
        }
    }

    /// Serves a request of this node, without encoding it.
    pub(crate) async fn serve_items_here(
        &self,
        context: RequestContext,
        call: &ItemCall,
        watch: Option<WatchId>,
    ) -> ItemResponse {
        if !self.replica.may_serve_here().await {
            return ItemResponse::failed();
        }
        match self.serve_items(context, call, watch).await {
            Ok((call_reply, reply)) => ItemResponse::served(call_reply, reply),
            Err(rejection) => ItemResponse::rejected(Box::pin(self.replica.reject(rejection)).await),
        }
    }

    #[boxed]
    async fn serve_items(
        &self,
        context: RequestContext,
        call: &ItemCall,
        watch: Option<WatchId>,
    ) -> Result<(CallReply, ItemReply), ReplicaError> {
        let slots = &self.replica.page_slots;
        let mut slot = if matches!(call, ItemCall::Scan(_) | ItemCall::ScanAbridged(_)) {
            Some(slots.acquire().await)
        } else {
            None
        };
        // The size of other replies is known only once they are built. If a large one finds no free slot, the request
        // is executed again after waiting for one, which is safe for every request.
        let served = loop {
            let served = self.execute(context, call, watch).await?;
            let has_values = matches!(served.reply, ItemReply::Item(Response::Values(_)) | ItemReply::Range(_));
            if slot.is_some() || !has_values || encoded_bytes(&served.reply) <= SMALL_REPLY_MAX_BYTES {
                break served;
            }
            slot = slots.try_acquire();
            if slot.is_some() {
                break served;
            }
            drop(served);
            slot = Some(slots.acquire().await);
        };
        self.replica.durable(served.written_at).await?;
        if let Some(recorder) = self.replica.recorder() {
            recorder.record_durable(served.written_at);
        }
        let call_reply = CallReply::Items {
            gate: served.gate,
            is_rejected: matches!(served.reply, ItemReply::Item(Response::Rejected(_))),
        };
        Ok((call_reply, served.reply))
    }

    async fn execute(
        &self,
        context: RequestContext,
        call: &ItemCall,
        watch: Option<WatchId>,
    ) -> Result<Served, ReplicaError> {
        let limit = match call {
            ItemCall::WatchRange(range, marker) => {
                return Box::pin(self.watch_range(context, range, marker, watch)).await;
            }
            ItemCall::Item(key, request @ Request::Write(value)) if key == NO_ITEM && value.is_cancellation() => {
                return Box::pin(self.cancel_unstored(context, request)).await;
            }
            ItemCall::Item(_, Request::Read(_)) | ItemCall::Occupancy(_) | ItemCall::Summary => 0,
            ItemCall::Item(..) => self.replica.cells.ready().await.map(|()| 0)?,
            ItemCall::Scan(ScanRequest { limit, .. })
            | ItemCall::ScanAbridged(ScanRequest { limit, .. })
            | ItemCall::Index(_, limit) => self.replica.pull_limit(*limit),
            ItemCall::Pull(_) => pull::PAGE_ITEMS,
        };
        let execute = |limit| match call {
            ItemCall::Item(key, request @ Request::Read(_)) => self.read_item(context, key, request),
            ItemCall::Item(key, request) => self.change_item(context, key, request, watch),
            ItemCall::Scan(request) => self.scan_items(context, request, limit),
            ItemCall::ScanAbridged(request) => self.scan_items(context, request, limit).map(|page| self.abridge(page)),
            ItemCall::Index(range, _) => self.scan_index(context, range, limit),
            ItemCall::Occupancy(bucket) => self.occupancy(context, *bucket),
            ItemCall::Summary => self.summarize_items(context),
            ItemCall::Pull(request) => self.export_items(context, request, limit),
            ItemCall::WatchRange(..) => unreachable!("it was served above"),
        };
        self.replica.serve_page(limit, execute).await
    }

    /// The sums of a bucket's items in one partition.
    pub(super) fn item_sums(&self, epoch: PartitionEpoch, bucket: BucketId) -> Result<Versioned<Sums>, CellsError> {
        self.tables(epoch).sums(BUCKET_ITEM_SUMS, &bucket.0)
    }

    /// The number and size of the live items in one partition.
    pub(super) fn item_amount(&self, partition: Partition) -> Amount {
        let total = self.replica.epoch(partition).and_then(|epoch| self.tables(epoch).total().ok());
        let counts = total.unwrap_or_default().totals.counts;
        Amount { rows: counts.entries, blocks: 0, bytes: counts.bytes }
    }

    fn read_item(&self, context: RequestContext, key: &[u8], request: &Request<Blob>) -> Result<Served, ReplicaError> {
        self.reading_items(context, |tables| {
            let Versioned { value, written_at } = tables.item(key)?;
            let me = self.replica.layouts.now().peer.me;
            let item = value.item;
            let values = BTreeMap::new();
            let mut rows = ItemRows { item, values };
            tables.load_values(key, &mut rows, |dot| request.needs_bytes(me, dot))?;
            (self.tracer(tables.epoch)).record(|| ReplicaEvent::Read(key.to_vec(), rows.item.clone()));
            let reply = ItemReply::Item(Response::Values(rows.to_values()));
            Ok(Served::new(reply, &self.item_gate(tables, bucket_in(key))?, written_at))
        })
    }

    fn change_item(
        &self,
        context: RequestContext,
        key: &RowKey,
        request: &Request<Blob>,
        watch: Option<WatchId>,
    ) -> Result<Served, ReplicaError> {
        self.writing_items(context, |writer| {
            let me = self.replica.layouts.now().peer.me;
            let gate = self.item_gate(writer.tables, bucket_in(key))?;
            let mut rows = writer.tables.rows_of(key)?;
            (writer.tables).load_values(key, &mut rows, |dot| request.needs_bytes(me, dot))?;
            cold::check()?;
            let mut digests = ContentDigests::new();
            if let Request::Write(value) = request {
                if writer.state.rejected_writes.rejects(value) && !writer.state.replica.vector().contains(value.dot) {
                    let reply = ItemReply::Item(Response::Rejected(Rejection::ItemFull));
                    return Ok(Served::new(reply, &gate, writer.state.written_at));
                }
                if needs_digests(&rows.item, value) {
                    digests = writer.tables.content_digests(key, value)?;
                }
            }
            let replica = &writer.state.replica;
            let (response, batch) = replica.serve::<_, NodeRules>(key, &rows, gate.value.gate, request, &digests);
            if let (Request::Write(value), Response::Rejected(Rejection::ItemFull)) = (request, &response) {
                writer.state.rejected_writes.add(value.dot);
            }
            writer.record_rule(&writer.state.replica, &batch, || Rule::Serve {
                key: key.clone(),
                rows: rows.redact(),
                gate: gate.value.gate,
                request: request.redact(),
                digests,
                response: response.redact(),
            });
            let for_content = match request {
                Request::Write(_) => SpaceClass::New,
                Request::Read(_) | Request::Offer(_) | Request::Watch(..) => SpaceClass::WriteBack,
            };
            writer.commit(&batch, space_class(&batch, for_content))?;
            let reply = match (response, watch) {
                (Response::Watching, Some(id)) => {
                    ItemReply::Watching(self.watch(id, context, Watched::Item(key.clone())))
                }
                (response, _) => ItemReply::Item(response),
            };
            Ok(Served::new(reply, &gate, writer.state.written_at))
        })
    }

    /// Cancels a write that every replica has shed. This reads no item, so it is served despite the overload.
    async fn cancel_unstored(&self, context: RequestContext, request: &Request<Blob>) -> Result<Served, ReplicaError> {
        self.replica.cells.ready().await?;
        self.update_items(context, |writer| {
            let key = NO_ITEM.to_vec();
            let rows = ItemRows::<Blob>::default();
            let gate = Gate::Open;
            let (response, batch) =
                (writer.state.replica).serve::<_, NodeRules>(&key, &rows, gate, request, &ContentDigests::new());
            writer.record_rule(&writer.state.replica, &batch, || Rule::Serve {
                key,
                rows: rows.redact(),
                gate,
                request: request.redact(),
                digests: ContentDigests::new(),
                response: response.redact(),
            });
            writer.commit(&batch, SpaceClass::Upkeep)?;
            Ok(Served::ungated(ItemReply::Item(response), writer.state.written_at))
        })
        .await
    }

    fn occupancy(&self, context: RequestContext, bucket: BucketId) -> Result<Served, ReplicaError> {
        self.reading_items(context, |tables| {
            let gate = self.item_gate(tables, bucket)?;
            let sums = self.item_sums(tables.epoch, bucket)?;
            let reply = ItemReply::Occupancy(Occupancy {
                gate: gate.value,
                has_live_value: sums.value.totals.counts.entries != 0,
            });
            Ok(Served::new(reply, &gate, sums.written_at))
        })
    }

    fn item_gate(&self, tables: Tables<'_>, bucket: BucketId) -> Result<Versioned<GateState>, CellsError> {
        self.replica.gate(tables.epoch, Some(&Address::item_gate(bucket, 0).key))
    }

    fn tables(&self, epoch: PartitionEpoch) -> Tables<'_> {
        let rows = &*self.replica.cells.rows;
        Tables { rows, epoch }
    }

    /// Admits a request, and runs `work` while the partition's items cannot change.
    fn reading_items<T>(
        &self,
        context: RequestContext,
        work: impl FnOnce(Tables<'_>) -> Result<T, CellsError>,
    ) -> Result<T, ReplicaError> {
        let _shared = self.replica.items.partitions.lock_shared(context.partition);
        Ok(work(self.tables(PartitionEpoch::of(&self.replica.admit(context)?)))?)
    }

    /// Like [`Self::writing_items`], for background work. `work` runs again if its data has to be loaded.
    async fn update_items<T>(
        &self,
        context: RequestContext,
        mut work: impl FnMut(&mut ItemWriter<'_>) -> Result<T, CellsError>,
    ) -> Result<T, ReplicaError> {
        self.replica.read(|| self.writing_items(context, &mut work)).await
    }

    /// Admits a request, and runs `work` with exclusive access to the partition's items.
    fn writing_items<T>(
        &self,
        context: RequestContext,
        work: impl FnOnce(&mut ItemWriter<'_>) -> Result<T, CellsError>,
    ) -> Result<T, ReplicaError> {
        let mut partitions = self.replica.items.partitions.lock(context.partition);
        let tables = self.tables(PartitionEpoch::of(&self.replica.admit(context)?));
        let state = match partitions.entry(context.partition) {
            Entry::Occupied(occupied) => occupied.into_mut(),
            Entry::Vacant(vacant) => vacant.insert(PartitionItems::load(tables)?),
        };
        if state.epoch != tables.epoch {
            *state = PartitionItems::load(tables)?;
        }
        let watches = &self.replica.items.watches;
        let tracer = self.tracer(tables.epoch);
        Ok(work(&mut ItemWriter {
            tables,
            state,
            watches,
            change_logs: &self.replica.items.change_logs,
            tombstones: &self.replica.cells.item_tombstones,
            tracer,
        })?)
    }
}
