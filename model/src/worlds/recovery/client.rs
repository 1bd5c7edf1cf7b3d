//! The operations of clients and of the block collector. A step that returns `None` waits.
//!
//! [`recovery`](crate::worlds::recovery) defines *map*.

use trellis_spec::gate::{Deletion, DeletionDecision, DeletionStep, Emptiness, Gate, GateOutcome, SwapOutcome};
use trellis_spec::recovery::{Recovery, must_check_null_lock, must_search_versions};
use trellis_spec::register::{Accepted, Content, OpId, Request};
use trellis_spec::row::BucketState;
use trellis_spec::stamp::Stamp;

use super::RecoveryWorld;
use super::state::{Kind, LOG, OBJECT, Rows, State, VERSION, Value, index, is_locked, live};
use crate::worlds::rules::MutantRules;

/// The bucket's state during its deletion. A script has at most one, so the ID is constant.
const DELETING: BucketState = BucketState::Deleting { by: OpId([1; 16]), since_ms: 0 };

/// Stands for any write, because a gate distinguishes only the kinds of requests.
const WRITE: Request<()> =
    Request::Write(Accepted { ballot: Stamp::ZERO, op: OpId([1; 16]), base: None, content: Content::Value(()) });

/// An operation of the script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Write,
    Delete,
    Enable,
    Suspend,
    EnableLock,
    Lock,
    Item,
    Collect,
    Drop,
}

/// A client's progress in its operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Client {
    /// The number of finished operations.
    pub(super) finished_count: usize,
    /// The node's recovery state and the number of writes when the current operation started.
    started: Option<(Recovery, u8)>,
    deletion: Deletion,
}

impl Operation {
    pub(super) fn parse(word: &str) -> Self {
        match word {
            "W" => Operation::Write,
            "DEL" => Operation::Delete,
            "ON" => Operation::Enable,
            "OFF" => Operation::Suspend,
            "LOCK" => Operation::EnableLock,
            "K" => Operation::Lock,
            "I" => Operation::Item,
            "GC" => Operation::Collect,
            "DROP" => Operation::Drop,
            _ => unreachable!("scripts of claims are well formed"),
        }
    }
}

impl RecoveryWorld {
    pub(super) fn run_client(&self, state: &mut State, index: usize) -> Option<()> {
        let mut client = state.clients[index];
        let node = index.saturating_sub(1) % state.nodes.len();
        let operation = *self.clients[index].get(client.finished_count)?;
        let recovery = state.nodes[node].recovery;
        let is_admitted = recovery.trusts_gates::<MutantRules>() || state.row().state == BucketState::Active;
        // A rejected write fails if the bucket is deleted, and otherwise waits.
        let if_rejected = (state.row().state == BucketState::Deleted).then_some(true);
        let is_deciding = client.deletion == Deletion::Deciding(DeletionDecision::Deleted);
        let has_finished = match (operation, client.started) {
            (Operation::Write | Operation::Delete | Operation::Item, _) if !is_admitted => if_rejected?,
            (Operation::Write, _) => state.write(node, Kind::Live).or(if_rejected)?,
            (Operation::Item, _) => state.write_item(node).or(if_rejected)?,
            _ if state.row().state == BucketState::Deleted => true,
            (Operation::Delete, _) => state.write(node, Kind::Tombstone)?,
            (Operation::Lock, _) => state.lock(node)?,
            (Operation::Enable | Operation::Suspend | Operation::EnableLock, _) => state.configure(node, operation),
            (Operation::Collect | Operation::Drop, None) => {
                recovery.allows_deletion::<MutantRules>().then_some(())?;
                client.started = Some((recovery, state.writes));
                false
            }
            (_, Some((before, _))) if is_deciding && before.forced != recovery.forced => state.choose_deletion(node),
            (_, Some((before, _))) if !before.proves_absence::<MutantRules>(recovery) => true,
            (Operation::Collect, Some((_, writes))) => state.collect(node, writes)?,
            (Operation::Drop, Some(_)) => state.delete_bucket(node, &mut client.deletion)?,
        };
        let next = Client { finished_count: client.finished_count + 1, ..Client::default() };
        state.clients[index] = if has_finished { next } else { client };
        Some(())
    }
}

/// Each step returns whether its operation has finished.
impl State {
    /// The shards that accept a write. If a gate rejects the write, the node rewrites the bucket's gates, and the
    /// result is empty.
    fn admit(&mut self, node: usize) -> Option<Vec<usize>> {
        let recovery = self.nodes[node].recovery;
        let is_rolled_back = self.system.is_damaged(node);
        if recovery.is_pending() {
            self.read_row(node);
        }
        let shards = self.nodes[node].map.gates();
        let is_unfenced = shards.iter().any(|shard| self.shards[index(*shard)].is_damaged(node));
        recovery.allows_write::<MutantRules>(is_rolled_back && is_unfenced).then_some(())?;
        let route = self.send_request(node)?;
        let carried_gate = self.row().carried_gate();
        let mut is_rejected = false;
        for shard in &route {
            let shard = &mut self.shards[*shard].current;
            shard.adopt(carried_gate);
            is_rejected |= shard.gate.gate.is_closed()
                || if carried_gate.gate.is_versioned() {
                    shard.gate.refuses_versioned::<_, MutantRules>(carried_gate, &WRITE)
                } else {
                    shard.gate.gate.refuses_unversioned::<_, MutantRules>(&WRITE)
                };
        }
        if is_rejected { self.reopen_gates(node).map(|()| Vec::new()) } else { Some(route) }
    }

    /// Writes the gates from the bucket's row. This waits while a forced layout may have rolled that row back. Reading
    /// the stale row could give it a new, higher ballot, with which it would override the gates that record versioning.
    fn reopen_gates(&mut self, node: usize) -> Option<()> {
        let is_allowed = self.nodes[node].recovery.allows_write::<MutantRules>(self.system.is_damaged(node));
        (is_allowed && self.row().state == BucketState::Active).then_some(())?;
        self.read_row(node);
        self.write_gates(self.row().record.gate.gate);
        Some(())
    }

    fn acknowledge(&mut self, route: Vec<usize>, row: usize, value: Value) {
        for shard in &route {
            self.shards[*shard].current.rows[row] = Some(value);
        }
        self.expected[row] = Some(value);
        if !self.is_reconciled {
            self.owners = route;
        }
    }

    fn write(&mut self, node: usize, kind: Kind) -> Option<bool> {
        let route = self.admit(node)?;
        let gate = self.row().record.gate.gate;
        if route.is_empty() {
            return Some(false);
        }
        let replaces_lock = gate != Gate::Enabled && is_locked(&self.read(&route)[OBJECT]);
        if replaces_lock && gate == Gate::Suspended && must_check_null_lock::<MutantRules>(self.was_rolled_back) {
            self.restore_object_lock(node);
            return Some(false);
        }
        self.has_replaced_lock |= replaces_lock;
        self.writes += 1;
        let value = Value { write: self.writes, kind };
        match (gate, kind) {
            // A delete marker hides no row of this world.
            (Gate::Enabled, Kind::Tombstone) => {}
            (Gate::Enabled, _) => {
                self.acknowledge(route.clone(), LOG, value);
                self.acknowledge(route, VERSION, value);
            }
            _ => self.acknowledge(route, OBJECT, value),
        }
        Some(true)
    }

    fn lock(&mut self, node: usize) -> Option<bool> {
        if !self.row().record.has_object_lock {
            return Some(true);
        }
        let route = self.admit(node)?;
        let kind = Kind::Locked;
        for row in [OBJECT, VERSION] {
            if let Some(value) = live(self.read(&route)[row]) {
                self.acknowledge(route.clone(), row, Value { kind, ..value });
            }
        }
        Some(!route.is_empty())
    }

    fn configure(&mut self, node: usize, operation: Operation) -> bool {
        let mut record = self.row().record;
        let is_allowed = if operation == Operation::EnableLock {
            record.has_object_lock = true;
            record.gate.gate == Gate::Enabled
        } else {
            let suspends = operation == Operation::Suspend;
            record.gate.gate = if suspends { Gate::Suspended } else { Gate::Enabled };
            !record.has_object_lock
        };
        if is_allowed && self.row().state == BucketState::Active {
            self.write_record(node, record);
            self.write_gates(record.gate.gate);
        }
        true
    }

    fn write_item(&mut self, node: usize) -> Option<bool> {
        self.read_row(node);
        if !self.nodes[node].has_items {
            let mut record = self.row().record;
            record.has_items = true;
            (self.row().state == BucketState::Active).then(|| self.write_record(node, record))?;
            return Some(false);
        }
        if self.items.current.gate.gate.is_closed() {
            return self.reopen_gates(node).map(|()| false);
        }
        let write = 0;
        let kind = Kind::Live;
        self.items.current.rows[OBJECT] = Some(Value { write, kind });
        Some(true)
    }

    /// Checks whether the blocks of the first `writes` writes can be collected.
    fn collect(&mut self, node: usize, writes: u8) -> Option<bool> {
        let route = self.send_request(node)?;
        let rows = self.read(&route);
        for write in 1..=writes {
            let refers_to = |row: usize| rows[row].is_some_and(|value| value.write == write);
            let searches = must_search_versions::<MutantRules>(write <= self.writes_at_force);
            let is_alive = refers_to(OBJECT) || refers_to(LOG) || (searches && refers_to(VERSION));
            self.collected |= u16::from(!is_alive) << write;
        }
        Some(true)
    }

    fn delete_bucket(&mut self, node: usize, deletion: &mut Deletion) -> Option<bool> {
        let record = self.row().record;
        *deletion = match deletion.step() {
            DeletionStep::Claim => deletion.on_swapped(self.swap_state(node, DELETING)),
            DeletionStep::Done(_) => return Some(true),
            DeletionStep::SetGate(gate) if gate.ballot != record.gate.ballot => deletion.on_gate(GateOutcome::Newer),
            DeletionStep::SetGate(gate) => {
                self.write_gates(if gate.gate.is_closed() {
                    record.gate.gate.combined(Gate::Closed)
                } else {
                    record.gate.gate
                });
                deletion.on_gate(GateOutcome::Set)
            }
            DeletionStep::List(ballot) => {
                let route = self.send_request(node)?;
                let is_counted = |shard: &usize| self.shards[*shard].current.gate.counts_for::<MutantRules>(ballot);
                route.iter().all(is_counted).then_some(())?;
                let mut rows: Rows = self.read(&route);
                rows[VERSION] = rows[VERSION].filter(|_| record.gate.gate.is_versioned());
                let item = self.items.current.rows[OBJECT].filter(|_| record.has_items);
                deletion.on_listed(match live(rows[OBJECT]).or(rows[VERSION]).or(item) {
                    Some(_) => Emptiness::Live,
                    None => Emptiness::Empty,
                })
            }
            DeletionStep::Decide(_) if self.row().state != DELETING => deletion.on_swapped(SwapOutcome::Lost),
            DeletionStep::Decide(DeletionDecision::Active) => {
                deletion.on_swapped(self.swap_state(node, BucketState::Active))
            }
            DeletionStep::Decide(DeletionDecision::Deleted) => {
                deletion.on_swapped(self.swap_state(node, BucketState::Deleted))
            }
        };
        Some(false)
    }

    /// Completes the decision of a deletion that a force has interrupted. A minority may hold that decision, so it can be
    /// chosen at any time. The bucket was empty before the force, so objects that the force has brought back do not count.
    fn choose_deletion(&mut self, node: usize) -> bool {
        if self.row().state == DELETING {
            let writes_at_force = self.writes_at_force;
            self.expected = (self.expected).map(|value| value.filter(|value| value.write > writes_at_force));
            self.swap_state(node, BucketState::Deleted);
        }
        true
    }

    fn swap_state(&mut self, node: usize, state: BucketState) -> SwapOutcome {
        self.system.current.state = state;
        self.write_record(node, self.row().record);
        SwapOutcome::Under(self.row().record.gate.ballot)
    }
}
