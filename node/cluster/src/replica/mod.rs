//! The replica: answers requests of coordinators, its own node's included.
//!
//! Every answer, also a refusal or a read, waits until each row version that it tells of is on disk: group commit makes
//! rows visible before they are durable, and an answer about such a row would promise what a crash can take back.

pub mod blocks;
pub mod cells;
pub(crate) mod corrupt;
mod date;
pub mod deleted;
pub(crate) mod digest;
pub(crate) mod fencing;
pub(crate) mod floors;
mod formats;
pub mod items;
pub(crate) mod local;
mod partitions;
mod payload;
pub(crate) mod pull;
pub(crate) mod room;
pub(crate) mod scan;
pub(crate) mod search;
mod service;
pub mod shards;
pub mod summary;
pub mod sums;
pub mod tallies;
pub(crate) mod usage;
pub(crate) mod versions;
pub(crate) mod writer;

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
use trellis_spec::peer::{Answer, Call, Envelope, Peer, StoredRow, newest_stamp, serve_row};
use trellis_spec::register::corrupt::{abstains, substitute};
use trellis_spec::register::{Fetch, Reply, Request};
use trellis_spec::row::{Row, Summary};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::Periods;
use trellis_spec::trace::Circumstances;
use trellis_storage::{Block, Blocks, BlocksError, Position, Rows, StorageFault, Urgency, Versioned};

use crate::blocks::keeper::Keeper;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::common::limits::Limits;
use crate::events::Queue;
use crate::inventory::disks::LookAtDisks;
use crate::inventory::evidence::Repairs;
use crate::inventory::traffic::TrafficHistory;
use crate::layouts::{Layouts, LayoutsError};
use crate::peers::standing::Standing;
use crate::trace::Recorder;
use cells::Cells;
use fencing::{Refused, RequestContext};
use floors::Inflows;
use items::Items;
use shards::ShardState;
use writer::{Mark, RowChange};

/// An answer and the block that travels behind it.
pub(crate) type Answered = (Answer, Bytes);

/// One node's rows and blocks, as its peers see them.
pub struct Replica {
    pub env: Env,
    pub layouts: Arc<Layouts>,
    pub cells: Cells,
    items: Items,
    pub shards: ShardState,
    pub keeper: Keeper,
    repairs: Repairs,
    /// Syncs that pull rows into this node.
    pub(crate) inflows: Inflows,
    pub limits: Limits,
    /// The time of the greatest stamp that was accepted here.
    greatest_us: AtomicU64,
    /// How far the log must be durable for all rows that syncs took in.
    pub copied: AtomicU64,
    /// Whether the peers trust this node; nothing where nobody asks them.
    standing: Option<Arc<Standing>>,
    /// Who writes down what this node does, if anybody.
    recorder: Option<Arc<Recorder>>,
    /// Who looks at the disks, where there are any.
    pub disks: Option<LookAtDisks>,
    /// The events that wait here, where webhooks are told of any.
    pub events: Option<Arc<Queue>>,
    /// The client requests that this node served recently.
    pub traffic: TrafficHistory,
}

impl Replica {
    /// A replica over what a node has on disk. `peer` is who it is, and the layout that its cluster began with.
    pub fn new(
        env: Env,
        peer: Peer,
        rows: Arc<dyn Rows>,
        blocks: Arc<dyn Blocks>,
        limits: Limits,
    ) -> Result<Self, LayoutsError> {
        let layouts = Arc::new(Layouts::open(env.clone(), rows.clone(), peer)?);
        let has_tallies = tallies::begin(rows.as_ref())?;
        let greatest_us = AtomicU64::new(0);
        let replica = Replica {
            keeper: Keeper::new(env.clone(), rows.clone(), blocks),
            env,
            layouts,
            cells: Cells::new(rows, Periods::of_age(limits.tombstone_age_us())).with_tallies(has_tallies),
            items: Items::new(),
            shards: ShardState::default(),
            repairs: Repairs::default(),
            inflows: Inflows::default(),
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

    /// From now on it answers only those who trust the node.
    pub fn with_standing(self, standing: Arc<Standing>) -> Self {
        standing.clock().persist_in(&self.cells.rows);
        Replica {
            standing: Some(standing),
            ..self
        }
    }

    /// Its steps, and those of the coordinator beside it, are recorded if anybody does.
    pub fn with_recorder(self, recorder: Option<Arc<Recorder>>) -> Self {
        if let Some(recorder) = &recorder {
            self.layouts.record_to(recorder);
            self.keeper.record_to(recorder);
        }
        Replica { recorder, ..self }
    }

    /// From now on peers can ask for these events.
    pub fn with_events(self, events: Arc<Queue>) -> Self {
        Replica {
            events: Some(events),
            ..self
        }
    }

    /// From now on it can say how the disks of its node are.
    pub fn with_disks(self, look: LookAtDisks) -> Self {
        Replica {
            disks: Some(look),
            ..self
        }
    }

    /// Who writes down what this node does, if anybody.
    pub fn recorder(&self) -> Option<&Recorder> {
        self.recorder.as_deref()
    }

    /// The format of what the data folder holds.
    pub fn rows_format(&self) -> u32 {
        self.cells.rows.format()
    }

    /// The temporary fault for which the row store rejects writes, if there is one.
    pub fn rows_fault(&self) -> Option<StorageFault> {
        self.cells.rows.fault()
    }

    /// Whether the peers trust this node, where they are asked.
    pub fn standing(&self) -> Option<&Standing> {
        self.standing.as_deref()
    }

    /// Answers a request of this very node.
    pub(crate) async fn answer_here(&self, envelope: Envelope, payload: Payload) -> Answered {
        match self.may_serve_here().await {
            true => self.answer(envelope, payload).await,
            false => (Answer::Failed, Bytes::new()),
        }
    }

    /// Whether this node may serve its own requests: it is not fenced, and its peers trust it.
    async fn may_serve_here(&self) -> bool {
        match &self.standing {
            _ if self.layouts.now().fenced().is_some() => false,
            Some(standing) => !standing.is_refused() && standing.is_welcome().await,
            None => true,
        }
    }

    /// What this node knows of layouts, and who it is.
    pub fn layouts(&self) -> &Arc<Layouts> {
        &self.layouts
    }

    /// Where the rows of a partition lie here, if this node has a part in it.
    pub fn epoch(&self, partition: Partition) -> Option<PartitionEpoch> {
        let peer = &self.layouts.now().peer;
        let entered = peer.knowledge.entered(peer.me, partition)?;
        Some(PartitionEpoch { partition, entered })
    }

    /// Lets others have their turn.
    pub async fn rest(&self, pause: Duration) {
        self.env.clock.sleep(pause).await;
    }

    /// A row with this stamp was taken in.
    pub(crate) fn note_stamp(&self, stamp: Stamp) {
        self.greatest_us.fetch_max(stamp.time, Ordering::Relaxed);
    }

    /// The time of the greatest stamp that was accepted here.
    pub fn greatest_us(&self) -> u64 {
        self.greatest_us.load(Ordering::Relaxed)
    }

    /// The keeper of this node's blocks.
    pub fn keeper(&self) -> &Keeper {
        &self.keeper
    }

    /// What is known of how whole this node's copies are.
    pub fn repairs(&self) -> &Repairs {
        &self.repairs
    }

    /// This node's rows.
    pub fn cells(&self) -> &Cells {
        &self.cells
    }

    /// Names data, so that they can be stored as a block.
    pub async fn name_block(&self, data: Bytes, urgency: Urgency) -> Result<Block, BlocksError> {
        self.keeper.name(data, urgency).await
    }

    /// Answers one request. The rarer ones are boxed: every call would allocate and copy room for the largest.
    pub async fn answer(&self, envelope: Envelope, mut payload: Payload) -> Answered {
        let (mut at, mut call) = (RequestContext::of(&envelope), envelope.call);
        if let Call::Shard(header) = &call {
            let inner = std::mem::replace(&mut payload, Payload::Nothing).into_call();
            let entered = Box::pin(self.enter_shard(at, header)).await;
            (at, call) = match (entered, inner) {
                (Ok(at), Some(inner)) => (at, inner),
                (Ok(_), None) => return (Answer::Failed, Bytes::new()),
                (Err(refused), _) => return (self.refuse(refused).await, Bytes::new()),
            };
        }
        let answered = match call {
            Call::Row { key, gate, request } => self.row(at, &key, gate.as_deref(), &request).await,
            Call::Key { key, gate, request } => Box::pin(self.key(at, &key, gate, &request)).await,
            Call::ListCurrent(range) => Box::pin(self.list_current(at, &range)).await.map(Answer::Current),
            Call::ListCurrentHeads(range) => Box::pin(self.list_current(at, &range)).await.map(Answer::CurrentHeads),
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
            Call::Skip { from, to, limit } => Box::pin(self.deleted(at, from, &to, limit)).await,
            Call::StoreBlock(reference) => {
                let block = payload.into_block(reference.block);
                Box::pin(self.keep_block(at, reference, Some(block))).await
            }
            Call::ReferBlock(reference) => Box::pin(self.keep_block(at, reference, None)).await,
            Call::FetchBlock(name) => match self.enter(at) {
                Ok(admitted) => {
                    let found = Box::pin(self.keeper.fetch(name)).await;
                    return self.tell_block(admitted.partition(), name, found);
                }
                Err(refused) => Err(refused),
            },
            Call::FetchWithin { block, from, to } => match self.enter(at) {
                Ok(admitted) => {
                    let found = Box::pin(self.keeper.fetch_within(block, from as usize..to as usize)).await;
                    return self.tell_block(admitted.partition(), block, found);
                }
                Err(refused) => Err(refused),
            },
            Call::Pull { extent, from, limit } => {
                Box::pin(self.pull(at, &extent, from.unwrap_or_default(), limit)).await
            }
            Call::Digest(summed) => Box::pin(self.digest(at, summed)).await,
            Call::Leaves(root) => Box::pin(self.leaves(at, root)).await,
            Call::PullReferences { extent, after, limit } => {
                Box::pin(self.pull_references(at, &extent, after, limit)).await
            }
            Call::Items => match self.answer_items(at, payload.into_bytes()).await {
                Ok(answered) => return answered,
                Err(refused) => Err(refused),
            },
            Call::Move(request) => Box::pin(self.serve_move(at, request)).await,
            Call::Local(request) => Box::pin(self.serve_local(at, request)).await,
            // Headers are not nested.
            Call::Shard(_) => Ok(Answer::Failed),
            Call::Report(keys) => Box::pin(self.report(at, &keys)).await,
            Call::Forget(tombstones) => Box::pin(self.forget(at, &tombstones)).await,
        };
        match answered {
            Ok(answer) => (answer, Bytes::new()),
            Err(refused) => {
                let cause = StorageFault::encode(refused.fault());
                (self.refuse(refused).await, cause)
            }
        }
    }

    async fn row(
        &self,
        at: RequestContext,
        key: &[u8],
        gate: Option<&[u8]>,
        request: &Request<Row>,
    ) -> Result<Answer, Refused> {
        if !matches!(request, Request::Read(_)) {
            self.cells.ready().await?;
        }
        let (answer, position) = self.serve(at, key, gate, request)?;
        // Clients read objects through their gate. A read without it is a repair, or follows a failed authentication.
        if let (None, Request::Read(Fetch::Full), Answer::Row { reply, .. }) = (gate, request, &answer)
            && let Reply::Row { accepted: Some(held) } = reply
        {
            self.verify_body(at.partition, key, held);
        }
        self.durable(position).await?;
        if let Some(recorder) = &self.recorder {
            recorder.durable(position);
        }
        Ok(answer)
    }

    /// The transaction: the view is compared, row and gate are read, the rule is applied, the change is made visible.
    fn serve(
        &self,
        at: RequestContext,
        key: &[u8],
        gate: Option<&[u8]>,
        request: &Request<Row>,
    ) -> Result<(Answer, Position), Refused> {
        // The view is compared under the lock: who pulls rows under a newer one waits for it, and misses nothing.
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
            return Ok((Answer::Row { reply, gate }, position));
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
        let at = Circumstances {
            admitted,
            shown,
            key,
            gate_key,
            now_us,
            skew_us,
        };
        let recorder = self.recorder.as_ref();
        let mut step = recorder.and_then(|recorder| recorder.stepped(at, &stored, request, &served));
        let mut position = cell.written_at.max(gate.written_at).max(floor.written_at);
        if let Some(changed) = served.changed.filter(|_| !self.lacks(request)) {
            let room = room::asked(request, &stored.cell);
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
                self.repairs.doubt(&[epoch.partition]);
            }
            step.iter_mut().for_each(|step| step.stored(replaced));
            position = position.max(replaced);
            self.note_stamp(newest_stamp(request).unwrap_or_default());
        }
        Ok((
            Answer::Row {
                reply: served.reply,
                gate: gate.value.gate,
            },
            position,
        ))
    }

    /// Is this change not to be stored? In builds for tests alone.
    fn lacks(&self, request: &Request<Row>) -> bool {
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
