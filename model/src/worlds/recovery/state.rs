//! The partitions and nodes of the world, and the routing of requests.
//!
//! [`recovery`](crate::worlds::recovery) defines *map*, *header* and *mover*.

use std::sync::Arc;

use trellis_spec::gate::{Gate, GateState};
use trellis_spec::recovery::{BucketRecord, Recovery};
use trellis_spec::row::{BucketId, BucketState};
use trellis_spec::shard::{Fence, Header, KeySpan, ShardId, ShardMap};
use trellis_spec::stamp::Stamp;

use super::RecoveryWorld;
use super::client::Client;
use super::force::Failure;
use super::reconciliation::Reconciliation;
use crate::worlds::rules::MutantRules;

/// The possible object keys, which are also the keys at which a move can start.
pub(super) const KEYS: [&[u8]; 3] = [b"", b"b", b"c"];
/// The byte from which the bucket's ID is built. The byte of a shard's ID differs from it by the shard's index.
const BUCKET: u8 = 100;

/// The row of the unversioned object or the null version. The K2V item also has this index, in its own partition.
pub(super) const OBJECT: usize = 0;
/// The row of the newest version.
pub(super) const VERSION: usize = 1;
/// The row that lists the attempts to write the newest version.
pub(super) const LOG: usize = 2;

/// The rows [`OBJECT`], [`VERSION`] and [`LOG`] of the key.
pub(super) type Rows = [Option<Value>; 3];

/// The value of a row. A later value is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Value {
    /// The number of the write, which also identifies its blocks.
    pub(super) write: u8,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Kind {
    Live,
    Locked,
    Tombstone,
}

/// The contents of a shard, or of the partition of the K2V item.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Shard {
    pub(super) fence: Option<Arc<Fence>>,
    pub(super) gate: GateState,
    pub(super) rows: Rows,
    /// The index of the lowest other object key that a move has copied here.
    pub(super) other_key: Option<usize>,
}

/// The bucket's row, which is stored in the system partition.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct BucketRow {
    pub(super) state: BucketState,
    pub(super) record: BucketRecord,
    pub(super) map: Arc<ShardMap>,
}

/// The contents of a partition, and the earlier contents to which a *force* (a forced layout) can roll it back. A
/// partition that is rolled back is *damaged*.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Partition<T> {
    pub(super) current: T,
    /// The contents that a minority may hold, oldest first. Empty after the last force.
    pub(super) history: Arc<Vec<T>>,
    /// The nodes that have not reconciled the bucket since a force damaged the partition, as a bit set.
    pub(super) damaged_for: u8,
}

/// A node that serves clients, with its caches and its progress in reconciling the bucket.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Node {
    pub(super) recovery: Recovery,
    /// The cached map.
    pub(super) map: Arc<ShardMap>,
    /// The cached flag that the bucket has K2V items.
    pub(super) has_items: bool,
    pub(super) reconciliation: Reconciliation,
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    /// The index of the object key.
    pub(super) key: usize,
    /// Whether later shards have lower IDs.
    pub(super) ids_descend: bool,
    /// The partition of the bucket's row.
    pub(super) system: Partition<BucketRow>,
    /// The partition of the K2V item.
    pub(super) items: Partition<Shard>,
    pub(super) shards: Vec<Partition<Shard>>,
    /// The first node also runs the mover and the other background work.
    pub(super) nodes: Vec<Node>,
    pub(super) clients: Vec<Client>,
    /// The index of the mover's next step in the current stage.
    pub(super) mover: usize,
    /// The failure of nodes whose effect on each partition is being decided.
    pub(super) failure: Option<Failure>,
    /// The number of moves that can still start.
    pub(super) moves: u8,
    /// The number of forces that can still occur.
    pub(super) forces: u8,
    /// Whether a node can still restart.
    pub(super) may_restart: bool,
    /// Whether a map can still be proposed without being chosen.
    pub(super) may_propose: bool,
    /// The number of writes so far, and at the last force.
    pub(super) writes: u8,
    pub(super) writes_at_force: u8,
    /// Whether any force has damaged the system partition.
    pub(super) was_rolled_back: bool,
    /// Whether a reconciliation, and the search for locked versions that follows it, have finished since the last
    /// force.
    pub(super) is_reconciled: bool,
    pub(super) is_audited: bool,
    /// What a read must return. Between a force and the first reconciliation, this is a lower bound.
    pub(super) expected: Rows,
    /// The shards that served the key when that lower bound was established.
    pub(super) owners: Vec<usize>,
    /// The writes whose blocks were collected since the last force, as a bit set.
    pub(super) collected: u16,
    pub(super) has_replaced_lock: bool,
    /// The newest write whose tombstone was purged. It stands for the purge watermarks, which claim S1 covers.
    pub(super) purged: u8,
    /// The shards that rebuilds have created, by era (a number that identifies the rebuild) and range.
    pub(super) created: Arc<Vec<((u64, KeySpan), ShardId)>>,
}

/// The index of a shard.
pub(super) fn index(shard: ShardId) -> usize {
    shard.0[0].abs_diff(BUCKET).into()
}

/// The map that a node uses while it has none in its cache.
pub(super) fn default_map() -> Arc<ShardMap> {
    Arc::new(ShardMap::single(BucketId([BUCKET; 16])))
}

/// A value, unless it is a tombstone.
pub(super) fn live(value: Option<Value>) -> Option<Value> {
    value.filter(|value| value.kind != Kind::Tombstone)
}

pub(super) fn is_locked(value: &Option<Value>) -> bool {
    value.is_some_and(|value| value.kind == Kind::Locked)
}

impl<T: Clone + PartialEq> Partition<T> {
    pub(super) fn new(current: T) -> Self {
        Partition { history: Arc::new(vec![current.clone()]), current, damaged_for: 0 }
    }

    pub(super) fn is_damaged(&self, node: usize) -> bool {
        self.damaged_for & 1 << node != 0
    }

    fn record(&mut self, is_needed: bool) {
        if !is_needed && !self.history.is_empty() {
            self.history = Arc::default();
        } else if is_needed && !self.history.contains(&self.current) {
            Arc::make_mut(&mut self.history).push(self.current.clone());
        }
    }
}

impl Shard {
    pub(super) fn adopt(&mut self, gate: GateState) {
        self.gate = self.gate.adopted::<MutantRules>(gate).unwrap_or(self.gate);
    }
}

impl BucketRow {
    /// The gate that a request carries. It has no effect unless the bucket is versioned and active.
    pub(super) fn carried_gate(&self) -> GateState {
        let mut gate = self.record.gate;
        if !gate.gate.is_versioned() || self.state != BucketState::Active {
            gate.ballot = Stamp::ZERO;
        }
        gate
    }
}

impl State {
    pub(super) fn new(world: &RecoveryWorld, key: usize, ids_descend: bool) -> Self {
        let setup = world.setup;
        let map = default_map();
        let node = Node {
            recovery: Recovery::default(),
            map: map.clone(),
            has_items: false,
            reconciliation: Reconciliation::default(),
        };
        let state = BucketState::Active;
        let record = BucketRecord::default();
        State {
            key,
            ids_descend,
            system: Partition::new(BucketRow { state, record, map }),
            items: Partition::new(Shard::default()),
            shards: vec![Partition::new(Shard::default())],
            nodes: vec![node; setup.nodes],
            clients: vec![Client::default(); world.clients.len()],
            mover: 0,
            failure: None,
            moves: setup.splits as u8,
            forces: setup.forces,
            may_restart: setup.faults,
            may_propose: setup.faults,
            writes: 0,
            writes_at_force: 0,
            was_rolled_back: false,
            is_reconciled: true,
            is_audited: true,
            expected: Rows::default(),
            owners: Vec::new(),
            collected: 0,
            has_replaced_lock: false,
            purged: 0,
            created: Arc::default(),
        }
    }

    pub(super) fn key(&self) -> &'static [u8] {
        KEYS[self.key]
    }

    pub(super) fn id(&self, shard: usize) -> ShardId {
        let offset = shard as u8;
        BucketId([if self.ids_descend { BUCKET - offset } else { BUCKET + offset }; 16])
    }

    pub(super) fn row(&self) -> &BucketRow {
        &self.system.current
    }

    pub(super) fn is_forced(&self) -> bool {
        self.nodes[0].recovery != Recovery::default()
    }

    /// Reads the bucket's row, which updates the node's caches.
    pub(super) fn read_row(&mut self, node: usize) {
        let row = &self.system.current;
        let node = &mut self.nodes[node];
        if row.map.version() > node.map.version() {
            node.map = row.map.clone();
        }
        node.has_items |= row.record.has_items;
    }

    /// Replaces the record in the bucket's row. The new ballot is as low as possible, as with a slow clock.
    pub(super) fn write_record(&mut self, node: usize, mut record: BucketRecord) {
        record.gate.ballot = Stamp::new(record.gate.ballot.time + 1, self.nodes[node].recovery.forced.0);
        self.system.current.record = record;
        self.read_row(node);
    }

    /// Writes the gates of all shards, and of the item if the bucket has items, under the ballot of the bucket's row.
    pub(super) fn write_gates(&mut self, gate: Gate) {
        let BucketRow { record, map, .. } = &self.system.current;
        let gate = GateState { gate, ..record.gate };
        for shard in map.gates() {
            self.shards[index(shard)].current.adopt(gate);
        }
        if record.has_items {
            let gate = GateState { gate: if gate.gate.is_closed() { Gate::Closed } else { Gate::Open }, ..gate };
            self.items.current.adopt(gate);
        }
    }

    /// The shards that serve the key according to a map.
    pub(super) fn route(&self, map: &ShardMap) -> Vec<usize> {
        let route = map.route::<MutantRules>(self.key());
        [route.shard].into_iter().chain(route.joint).map(index).collect()
    }

    pub(super) fn accepts(&self, map: &ShardMap, shard: usize) -> bool {
        let stored = self.shards[shard].current.fence.as_ref();
        !stored.is_some_and(|stored| stored.rejects::<MutantRules>(map.fence(stored.shard).version))
    }

    /// Delivers a request's header to a shard; `None` if the shard rejects the request.
    pub(super) fn send_header(&mut self, map: &ShardMap, shard: usize) -> Option<()> {
        self.accepts(map, shard).then_some(())?;
        match map.version() {
            0 => Some(()),
            _ => self.deliver(map.header::<MutantRules>(self.id(shard))),
        }
    }

    /// Delivers any header to its shard; `None` if the shard rejects it.
    pub(super) fn deliver(&mut self, header: Header) -> Option<()> {
        let shard = &mut self.shards[index(header.fence.shard)].current;
        if (shard.fence.as_ref()).is_some_and(|stored| stored.rejects::<MutantRules>(header.fence.version)) {
            return None;
        }
        shard.adopt(header.gate);
        if header.fence.replaces::<MutantRules>(shard.fence.as_deref()) {
            shard.fence = Some(Arc::new(header.fence));
        }
        Some(())
    }

    /// Routes a request with the node's cached map, and returns the shards that serve it; `None` if they reject it even
    /// after the node has read the bucket's row.
    pub(super) fn send_request(&mut self, node: usize) -> Option<Vec<usize>> {
        let cached = &self.nodes[node].map;
        if !self.route(cached).into_iter().all(|shard| self.accepts(cached, shard)) {
            self.read_row(node);
        }
        let map = self.nodes[node].map.clone();
        let route = self.route(&map);
        route.iter().try_for_each(|shard| self.send_header(&map, *shard))?;
        Some(route)
    }

    /// The newest value of each row in these shards.
    pub(super) fn read(&self, route: &[usize]) -> Rows {
        let newest = |row: usize| route.iter().filter_map(|shard| self.shards[*shard].current.rows[row]).max();
        [OBJECT, VERSION, LOG].map(newest)
    }

    /// Adds the current contents of each partition to its history.
    pub(super) fn record_history(&mut self) {
        if self.failure.is_none() {
            let is_needed = self.forces > 0;
            self.system.record(is_needed);
            self.items.record(is_needed);
            self.shards.iter_mut().for_each(|shard| shard.record(is_needed));
        }
    }
}
