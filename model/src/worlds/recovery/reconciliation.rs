//! The reconciliation that each node runs after a forced layout: it surveys the shards, repairs the bucket's row, and
//! restores the fences.
//!
//! [`recovery`](crate::worlds::recovery) defines *map* and *header*.

use std::sync::Arc;

use trellis_spec::gate::{Gate, GateState};
use trellis_spec::recovery::{GateRepair, Survivors, fences_to_restore};
use trellis_spec::row::BucketState;
use trellis_spec::shard::{Change, Fence, ShardMap, Stage};
use trellis_spec::stamp::Stamp;

use super::rebuild::Rebuild;
use super::state::{BucketRow, LOG, OBJECT, State, VERSION, index, is_locked};
use crate::worlds::rules::MutantRules;

/// The next step of a reconciliation. A step that fails starts the reconciliation again.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Reconciliation {
    /// Reads the fence and the gate of the next shard. After the last shard, it reads the item and replaces the
    /// bucket's row.
    Surveying(Vec<(Option<Arc<Fence>>, GateState)>),
    /// Takes the next step of a rebuild. The last one replaces the bucket's row.
    Rebuilding(Box<Rebuild>),
    /// Sends the header of the map to the last of these shards. After all shards, it finishes.
    Fencing(Arc<ShardMap>, Vec<usize>),
}

impl Default for Reconciliation {
    fn default() -> Self {
        Reconciliation::Surveying(Vec::new())
    }
}

impl Reconciliation {
    pub(super) fn fencing(map: Arc<ShardMap>, newest: &[Fence]) -> Self {
        let shards = fences_to_restore::<MutantRules>(&map, newest);
        Reconciliation::Fencing(map, shards.into_iter().map(index).collect())
    }
}

impl State {
    pub(super) fn reconcile(&mut self, node: usize) {
        let next = match std::mem::take(&mut self.nodes[node].reconciliation) {
            Reconciliation::Surveying(mut survey) => match self.shards.get(survey.len()) {
                Some(shard) if self.system.is_damaged(node) => {
                    survey.push((shard.current.fence.clone(), shard.current.gate));
                    Some(Reconciliation::Surveying(survey))
                }
                Some(_) | None => Some(self.repair_row(node, &survey)),
            },
            Reconciliation::Rebuilding(rebuild) => self.continue_rebuild(node, *rebuild),
            Reconciliation::Fencing(map, mut shards) => match shards.pop() {
                Some(shard) => self.send_header(&map, shard).map(|()| Reconciliation::Fencing(map, shards)),
                None => self.finish(node, &map),
            },
        };
        self.nodes[node].reconciliation = next.unwrap_or_default();
    }

    /// Repairs the bucket's row from the survey. The node opens the gates afterwards, but tolerates a failure, so the
    /// model omits that write.
    fn repair_row(&mut self, node: usize, survey: &[(Option<Arc<Fence>>, GateState)]) -> Reconciliation {
        self.read_row(node);
        let row = self.row().clone();
        if row.state == BucketState::Deleted {
            self.repair_closed_gates(node);
            return Reconciliation::Fencing(row.map, Vec::new());
        }
        let fences: Vec<Fence> = survey.iter().filter_map(|(fence, _)| fence.as_deref().cloned()).collect();
        let newest = row.map.newest_fences(&fences);
        let gates = newest.iter().filter_map(|fence| Some(survey.get(index(fence.shard))?.1));
        let mut survivors = Survivors { gates: gates.collect(), ..Survivors::default() };
        if self.system.is_damaged(node) {
            let items = &self.items.current;
            survivors.gates.push(items.gate);
            survivors.has_items = items.rows[OBJECT].is_some() || items.gate != GateState::default();
        }
        let record = row.record.reconciled::<MutantRules>(&survivors);
        let rival = row.map.rival_merge().filter(|_| self.system.is_damaged(node));
        let has_rival_rows = rival.is_some_and(|(shard, keys)| self.lowest_key(shard, &keys).is_some());
        if let Some(frozen) = row.map.frozen::<MutantRules>(&fences, has_rival_rows) {
            let record = record.unwrap_or(row.record);
            return Reconciliation::Rebuilding(Box::new(Rebuild::new(row, record, frozen)));
        }
        if let Some(record) = record {
            self.system.current.state = BucketState::Active;
            self.write_record(node, record);
        }
        self.repair_closed_gates(node);
        Reconciliation::fencing(row.map, &newest)
    }

    /// If the bucket has gates in damaged partitions, closes them again or aborts its deletion.
    fn repair_closed_gates(&mut self, node: usize) {
        let BucketRow { state, record, map } = self.row().clone();
        let mut damaged = Vec::from_iter(map.gates().into_iter().map(index));
        damaged.retain(|shard| self.shards[*shard].is_damaged(node));
        let are_items_damaged = record.has_items && self.items.is_damaged(node);
        match GateRepair::of::<MutantRules>(&state).filter(|_| are_items_damaged || !damaged.is_empty()) {
            None => {}
            Some(GateRepair::AbortDeletion) => {
                self.system.current.state = BucketState::Active;
                self.write_record(node, record);
            }
            Some(GateRepair::Close) => {
                let ballot = record.gate.ballot;
                for shard in damaged {
                    let gate = record.gate.gate.combined(Gate::Closed);
                    self.shards[shard].current.gate = GateState { gate, ballot };
                }
                if are_items_damaged {
                    let gate = Gate::Closed;
                    self.items.current.gate = GateState { gate, ballot };
                }
            }
        }
    }

    fn finish(&mut self, node: usize, map: &ShardMap) -> Option<Reconciliation> {
        let copying = map.current_move().filter(|moving| moving.stage == Stage::Copying);
        let is_joining = copying.is_some_and(|moving| self.shards[index(moving.source)].is_damaged(node));
        if is_joining && self.row().state != BucketState::Deleted {
            (*self.row().map == *map).then_some(())?;
            if self.row().state != BucketState::Active {
                self.system.current.state = BucketState::Active;
                self.write_record(node, self.row().record);
            }
            self.write_map(node, self.changed_map(Change::Join(Stamp::ZERO))?);
            return Some(Reconciliation::fencing(self.row().map.clone(), &[]));
        }
        let recovery = &mut self.nodes[node].recovery;
        recovery.reconciled = recovery.forced;
        let shards = self.shards.iter_mut().map(|shard| &mut shard.damaged_for);
        for damaged_for in shards.chain([&mut self.system.damaged_for, &mut self.items.damaged_for]) {
            *damaged_for &= !(1 << node);
        }
        if !self.is_reconciled && self.row().state != BucketState::Deleted {
            // The values that are readable now must remain readable.
            let route = self.route(&self.row().map);
            let readable = self.read(&route);
            self.expected = [OBJECT, VERSION, LOG].map(|row| self.expected[row].max(readable[row]));
        }
        (self.is_reconciled, self.owners) = (true, Vec::new());
        Some(Reconciliation::default())
    }

    pub(super) fn audit(&mut self) {
        if self.shards.iter().flat_map(|shard| &shard.current.rows).any(is_locked) {
            self.restore_object_lock(0);
        }
        self.is_audited = true;
    }

    pub(super) fn restore_object_lock(&mut self, node: usize) {
        let survivors = Survivors { has_locks: true, ..Survivors::default() };
        let record = self.row().record.reconciled::<MutantRules>(&survivors);
        if let Some(record) = record.filter(|_| self.row().state != BucketState::Deleted) {
            self.system.current.state = BucketState::Active;
            self.write_record(node, record);
        }
    }
}
