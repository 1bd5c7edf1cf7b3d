//! The loss of nodes, and the forced layout that follows.
//!
//! [`recovery`](crate::worlds::recovery) defines *map*, *header* and *mover*.
//!
//! An *owner* is a shard that served the object key.

use std::sync::Arc;

use trellis_spec::recovery::Recovery;
use trellis_spec::row::BucketState;
use trellis_spec::shard::{KeySpan, Stage};
use trellis_spec::stamp::Stamp;

use super::RecoveryWorld;
use super::client::Operation;
use super::reconciliation::Reconciliation;
use super::state::{LOG, OBJECT, Partition, Rows, Shard, State, VERSION, default_map, index};
use crate::worlds::rules::MutantRules;

/// The numbers of the partitions. The shards follow.
const SYSTEM: usize = 0;
const ITEMS: usize = 1;
const SHARDS: usize = 2;

/// A Paxos round on the bucket's row raises its ballot by this much, so that it exceeds the ballot of every gate.
const SETTLE_BALLOT_GAP: u64 = 100;

/// The progress in deciding which partitions survive a failure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Failure {
    /// The next partition.
    pub(super) next: usize,
    /// The partitions that have lost their majority, as a bit set.
    damaged: u32,
}

impl Partition<Shard> {
    /// The states in which a surviving minority of the shard's replicas may be. Each row can be stale or absent
    /// independently, but a replica stores the header of a request before its row, so no row is newer than the fence
    /// and the gate.
    fn survivors(&self) -> Vec<Shard> {
        let mut survivors = Vec::new();
        for (position, header) in self.history.iter().enumerate() {
            let mut choices = vec![Rows::default()];
            for row in [OBJECT, VERSION, LOG] {
                let mut values =
                    Vec::from_iter(self.history[..=position].iter().map(|shard| shard.rows[row]).chain([None]));
                values.sort();
                values.dedup();
                for mut rows in std::mem::take(&mut choices) {
                    for value in &values {
                        rows[row] = *value;
                        choices.push(rows);
                    }
                }
            }
            for rows in choices {
                let survivor = Shard { rows, ..header.clone() };
                if !survivors.contains(&survivor) {
                    survivors.push(survivor);
                }
            }
        }
        survivors
    }
}

impl<T> Partition<T> {
    /// Replaces the contents with those of a survivor, which may have missed any change.
    fn roll_back(&mut self, survivor: T) {
        (self.current, self.history) = (survivor, Arc::default());
    }
}

impl RecoveryWorld {
    /// The number of states to which a partition can be rolled back.
    pub(super) fn rollbacks(&self, state: &State, partition: usize) -> usize {
        match partition {
            SYSTEM => state.system.history.len() * (1 + usize::from(self.uses_gates())),
            ITEMS => state.items.survivors().len(),
            _ => state.shards[partition - SHARDS].survivors().len(),
        }
    }

    fn uses_gates(&self) -> bool {
        self.has(Operation::Enable) || self.has(Operation::Drop)
    }

    /// Keeps the next partition intact, or rolls it back. After the last partition, the layout is forced.
    pub(super) fn decide_partition(&self, state: &mut State, rollback: Option<usize>) {
        let mut failure = state.failure.take().unwrap_or_default();
        match (failure.next, rollback) {
            (_, None) => {}
            (SYSTEM, Some(choice)) => {
                let rows = &state.system.history;
                let mut row = rows[choice % rows.len()].clone();
                if choice >= rows.len() {
                    let force = state.nodes[0].recovery.forced.0 + 1;
                    row.record.gate.ballot = Stamp::new(SETTLE_BALLOT_GAP * force, force);
                }
                state.system.roll_back(row);
            }
            (ITEMS, Some(choice)) => state.items.roll_back(state.items.survivors().swap_remove(choice)),
            (partition, Some(choice)) => {
                let shard = &mut state.shards[partition - SHARDS];
                shard.roll_back(shard.survivors().swap_remove(choice));
            }
        }
        failure.damaged |= u32::from(rollback.is_some()) << failure.next;
        failure.next += 1 + usize::from(failure.next == SYSTEM && !self.has(Operation::Item));
        if failure.next < SHARDS + state.shards.len() {
            state.failure = Some(failure);
        } else {
            state.force(|partition| failure.damaged & 1 << partition != 0)
        }
    }
}

impl State {
    pub(super) fn fail(&mut self) {
        if self.is_reconciled {
            self.owners = self.route(&self.row().map);
        }
        (self.failure, self.forces) = (Some(Failure::default()), self.forces - 1);
    }

    fn force(&mut self, is_damaged: impl Fn(usize) -> bool) {
        let all_nodes = (1u8 << self.nodes.len()) - 1;
        let shards = (SHARDS..).zip(self.shards.iter_mut().map(|shard| &mut shard.damaged_for));
        for (partition, damaged_for) in
            shards.chain([(SYSTEM, &mut self.system.damaged_for), (ITEMS, &mut self.items.damaged_for)])
        {
            *damaged_for |= if is_damaged(partition) { all_nodes } else { 0 };
        }
        self.lower_expectations();
        let before = self.nodes[0].recovery;
        for node in &mut self.nodes {
            let cached = node.recovery.forced;
            node.recovery.forced.0 += 1;
            node.reconciliation = Reconciliation::default();
            if is_damaged(SYSTEM) && !node.recovery.trusts_cache::<MutantRules>(cached) {
                (node.map, node.has_items) = (default_map(), false);
            }
        }
        // The mover's progress implies that the destination has all rows. If the force may have invalidated that, the
        // mover starts its stage again.
        if !Recovery::proves_absence::<MutantRules>(before, self.nodes[0].recovery) {
            self.mover = 0;
        }
        self.was_rolled_back |= is_damaged(SYSTEM);
        (self.is_reconciled, self.is_audited) = (false, false);
        (self.writes_at_force, self.collected) = (self.writes, 0);
        self.may_propose &= self.forces > 0;
    }

    /// Reduces the expected values to those that the shards which served the key still hold.
    fn lower_expectations(&mut self) {
        let map = &self.row().map;
        let is_rolled_back = self.system.damaged_for != 0;
        let fence = |shard: usize| self.shards[shard].current.fence.as_deref();
        // A proposal to abandon a move counts as chosen if it survives, unless the destination has seen a competing
        // map.
        let abandoned = map.current_move().filter(|moving| moving.stage == Stage::Abandoned);
        let is_abandoned = |shard: usize| {
            let is_proposed = abandoned.is_some_and(|moving| index(moving.destination) == shard);
            fence(shard)
                .is_some_and(|fence| fence.end == KeySpan::EMPTY.to || (is_proposed && fence.version < map.version()))
        };
        let remaining_owners = Vec::from_iter(self.owners.iter().copied().filter(|shard| !is_abandoned(*shard)));
        // Unless the owner's fence covers the key, a rebuild of the map cannot detect that a former owner, which was
        // rolled back, has rows whose tombstones were purged.
        let is_claimed = fence(self.owners[0])
            .is_none_or(|fence| fence.stable != KeySpan::EMPTY && *fence.stable.from <= *self.key());
        let is_damaged = |shard: usize| self.shards[shard].damaged_for != 0;
        let may_merge_former_owner = is_rolled_back && !is_claimed && (0..self.shards.len()).any(is_damaged);
        if self.row().state == BucketState::Deleted {
            self.expected = Rows::default();
        } else if self.owners.iter().any(|shard| is_damaged(*shard)) || may_merge_former_owner {
            let surviving = self.read(&remaining_owners);
            self.expected = [OBJECT, VERSION, LOG].map(|row| self.expected[row].min(surviving[row]));
        }
    }

    pub(super) fn restart(&mut self, node: usize) {
        let restarted = &mut self.nodes[node];
        (restarted.map, restarted.has_items, restarted.reconciliation) =
            (default_map(), false, Reconciliation::default());
        self.may_restart = false;
    }
}
