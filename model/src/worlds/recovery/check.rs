//! What must hold in every state, and what must be reachable.
//!
//! A value *survives* a force if a shard that served its key still holds it. That excludes former owners, and the
//! copies of a move before its joint stage.
//!
//! [`recovery`](crate::worlds::recovery) defines *force* and *map*.

use trellis_spec::row::BucketState;
use trellis_spec::shard::ShardMap;

use super::RecoveryWorld;
use super::client::Operation;
use super::state::{OBJECT, State, VERSION, default_map, is_locked, live};

/// A name, and a situation that must be reachable for a size to be meaningful.
pub(super) type Witness = (&'static str, fn(&RecoveryWorld, &State) -> bool);

/// A rebuilt map skips many versions, so only a rebuilt map can reach this version.
const REBUILT_VERSION_MIN: u64 = 100;

impl State {
    /// The first guarantee that this state violates. Every read is checked that a node could start once it has
    /// *reconciled* (repaired) the bucket after a force.
    pub(super) fn violation(&self) -> Option<&'static str> {
        if self.failure.is_some() {
            return None;
        }
        let row = self.row();
        let has_item = self.items.current.rows[OBJECT].is_some();
        let objects = [OBJECT, VERSION].map(|row| live(self.expected[row]));
        let is_collected = (objects.iter().flatten()).any(|value| self.collected & 1 << value.write != 0);
        let is_deleted = row.state == BucketState::Deleted;
        let has_lost_lock = self.is_audited && objects.iter().any(is_locked) && !row.record.has_object_lock;
        let permanent = first_of([
            (self.has_replaced_lock, "a locked version was replaced"),
            (is_collected, "the blocks of a surviving object were collected"),
            (is_deleted && objects != [None; 2], "a deleted bucket has an object"),
            (is_deleted && has_item, "a deleted bucket has an item"),
            (has_lost_lock, "a bucket with a locked version has no Object Lock"),
        ]);
        if permanent.is_some() || is_deleted || !self.is_reconciled {
            return permanent;
        }
        let is_versioned = row.record.gate.gate.is_versioned();
        let gates = self.route(&row.map).into_iter().map(|shard| self.shards[shard].current.gate);
        let is_gated = (gates.chain([self.items.current.gate]))
            .any(|gate| gate.ballot > row.record.gate.ballot || (gate.gate.is_versioned() && !is_versioned));
        let hidden = first_of([
            (objects[VERSION].is_some() && !is_versioned, "a version is hidden"),
            (has_item && !row.record.has_items, "an item is hidden"),
            (is_gated, "a gate rejects all writes"),
        ]);
        let reconciled = self.nodes.iter().filter(|node| !node.recovery.is_pending());
        let mut maps = reconciled.map(|node| node.map.clone()).chain([default_map()]);
        hidden.or_else(|| maps.find_map(|cached| self.read_violation(&cached)))
    }

    /// The guarantee that a read violates if it starts with this cached map.
    fn read_violation(&self, cached: &ShardMap) -> Option<&'static str> {
        let accepted_route = |map: &ShardMap| {
            let route = self.route(map);
            route.iter().all(|shard| self.accepts(map, *shard)).then_some(route)
        };
        let Some(route) = accepted_route(&self.row().map).map(|current| accepted_route(cached).unwrap_or(current))
        else {
            return Some("a fence rejects all requests");
        };
        let mut rows = self.read(&route).into_iter().zip(self.expected);
        rows.find_map(|(value, expected)| {
            let is_lost = value < expected && live(expected).is_some();
            let is_different = live(value) != live(expected);
            first_of([
                (is_lost, "a surviving or acknowledged value is lost"),
                (is_different, "a lost or deleted value has reappeared"),
            ])
        })
    }

    /// Whether a force has left a value in the shard that owns it, and the bucket is not yet reconciled.
    fn has_survivor(&self, row: usize) -> bool {
        self.failure.is_none() && !self.is_reconciled && live(self.expected[row]).is_some()
    }
}

fn first_of<const N: usize>(violations: [(bool, &'static str); N]) -> Option<&'static str> {
    let mut violations = violations.into_iter();
    violations.find_map(|(is_violated, violation)| is_violated.then_some(violation))
}

impl RecoveryWorld {
    pub(super) fn witnesses(&self) -> Vec<Witness> {
        let has_moves = self.setup.moves > 0;
        let has_shards = self.setup.splits > 0;
        let witnesses: [(bool, Witness); 8] = [
            (true, ("all operations, moves and reconciliations finish", has_finished)),
            (has_moves || has_shards, ("a map is rebuilt", is_rebuilt)),
            (has_moves, ("a rebuild creates a shard", creates_shard)),
            (self.has(Operation::Enable), ("the row loses its versioning", hides_version)),
            (self.has(Operation::Lock), ("the row loses its Object Lock", hides_lock)),
            (self.has(Operation::Item), ("the row loses its K2V mark", hides_item)),
            (self.has(Operation::Collect), ("garbage collection resumes", has_collected)),
            (self.has(Operation::Drop), ("a gate outlives its deletion", has_orphaned_gate)),
        ];
        let relevant = witnesses.into_iter().filter(|(is_relevant, _)| *is_relevant);
        relevant.map(|(_, witness)| witness).collect()
    }
}

fn has_finished(world: &RecoveryWorld, state: &State) -> bool {
    let mut clients = state.clients.iter().zip(&world.clients);
    clients.all(|(client, operations)| client.finished_count == operations.len())
        && state.nodes.iter().all(|node| !node.recovery.is_pending())
        && state.was_rolled_back
        && (state.forces, state.moves, state.row().map.current_move()) == (0, 0, None)
}

fn is_rebuilt(_: &RecoveryWorld, state: &State) -> bool {
    state.row().map.version() >= REBUILT_VERSION_MIN
}

fn creates_shard(world: &RecoveryWorld, state: &State) -> bool {
    is_rebuilt(world, state) && !state.created.is_empty()
}

fn hides_version(_: &RecoveryWorld, state: &State) -> bool {
    (state.has_survivor(VERSION) || state.has_survivor(OBJECT))
        && !state.row().record.gate.gate.is_versioned()
        && state.shards.iter().any(|shard| shard.current.gate.gate.is_versioned())
}

fn hides_lock(_: &RecoveryWorld, state: &State) -> bool {
    state.is_reconciled && state.expected.iter().any(is_locked) && !state.row().record.has_object_lock
}

fn hides_item(_: &RecoveryWorld, state: &State) -> bool {
    state.failure.is_none() && state.items.current.rows[OBJECT].is_some() && !state.row().record.has_items
}

fn has_collected(_: &RecoveryWorld, state: &State) -> bool {
    state.is_forced() && state.collected != 0
}

fn has_orphaned_gate(_: &RecoveryWorld, state: &State) -> bool {
    let gate = state.shards[0].current.gate;
    state.failure.is_none() && gate.gate.is_closed() && gate.ballot > state.row().record.gate.ballot
}
