//! The reconciliation that each node runs after a force.

use std::sync::Arc;

use trellis_spec::gate::GateState;
use trellis_spec::recovery::{Survivors, fences_to_restore};
use trellis_spec::row::BucketState;
use trellis_spec::shard::{Change, Fence, ShardMap, Stage};
use trellis_spec::stamp::Stamp;

use super::rebuild::Rebuild;
use super::state::{LOG, OBJECT, State, VERSION, index, is_locked};
use crate::worlds::rules::MutantRules;

/// The next step. A step that fails starts the reconciliation again.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Pass {
    /// Reads the fence and the gate of the next shard. After the last shard, it reads the item and replaces the
    /// bucket's row.
    Surveying(Vec<(Option<Arc<Fence>>, GateState)>),
    /// Takes the next step of a rebuild. The last one replaces the bucket's row.
    Rebuilding(Box<Rebuild>),
    /// Sends the header of the map to the last of these shards. After all shards, it finishes.
    Fencing(Arc<ShardMap>, Vec<usize>),
}

impl Default for Pass {
    fn default() -> Self {
        Pass::Surveying(Vec::new())
    }
}

impl Pass {
    pub(super) fn fencing(map: Arc<ShardMap>, newest: &[Fence]) -> Self {
        let shards = fences_to_restore::<MutantRules>(&map, newest);
        Pass::Fencing(map, shards.into_iter().map(index).collect())
    }
}

impl State {
    pub(super) fn reconcile(&mut self, node: usize) {
        let next = match std::mem::take(&mut self.nodes[node].pass) {
            Pass::Surveying(mut survey) => match self.shards.get(survey.len()) {
                Some(shard) if self.system.is_damaged(node) => {
                    survey.push((shard.now.fence.clone(), shard.now.gate));
                    Some(Pass::Surveying(survey))
                }
                Some(_) | None => Some(self.repair_row(node, &survey)),
            },
            Pass::Rebuilding(rebuild) => self.continue_rebuild(node, *rebuild),
            Pass::Fencing(map, mut shards) => match shards.pop() {
                Some(shard) => self.send_header(&map, shard).map(|()| Pass::Fencing(map, shards)),
                None => self.finish(node, &map),
            },
        };
        self.nodes[node].pass = next.unwrap_or_default();
    }

    /// The node writes the gates afterwards, but tolerates a failure, so the model omits that write.
    fn repair_row(&mut self, node: usize, survey: &[(Option<Arc<Fence>>, GateState)]) -> Pass {
        self.read_row(node);
        let row = self.row().clone();
        if row.state == BucketState::Deleted {
            return Pass::Fencing(row.map, Vec::new());
        }
        let fences: Vec<Fence> = survey
            .iter()
            .filter_map(|(fence, _)| fence.as_deref().cloned())
            .collect();
        let newest = row.map.newest_fences(&fences);
        let gates = newest
            .iter()
            .filter_map(|fence| Some(survey.get(index(fence.shard))?.1));
        let mut survivors = Survivors {
            gates: gates.collect(),
            ..Survivors::default()
        };
        if self.system.is_damaged(node) {
            let items = &self.items.now;
            survivors.gates.push(items.gate);
            survivors.has_items = items.rows[OBJECT].is_some() || items.gate != GateState::default();
        }
        let record = row.record.reconciled::<MutantRules>(&survivors);
        let rival = row.map.rival_merge().filter(|_| self.system.is_damaged(node));
        let has_rival_rows = rival.is_some_and(|(shard, keys)| self.lowest_key(shard, &keys).is_some());
        if let Some(frozen) = row.map.frozen::<MutantRules>(&fences, has_rival_rows) {
            let record = record.unwrap_or(row.record);
            return Pass::Rebuilding(Box::new(Rebuild::new(row, record, frozen)));
        }
        if let Some(record) = record {
            self.system.now.state = BucketState::Active;
            self.write_record(node, record);
        }
        Pass::fencing(row.map, &newest)
    }

    fn finish(&mut self, node: usize, map: &ShardMap) -> Option<Pass> {
        let copying = map.moving().filter(|moving| moving.stage == Stage::Copying);
        let is_joining = copying.is_some_and(|moving| self.shards[index(moving.source)].is_damaged(node));
        if is_joining && self.row().state != BucketState::Deleted {
            (*self.row().map == *map).then_some(())?;
            if self.row().state != BucketState::Active {
                self.system.now.state = BucketState::Active;
                self.write_record(node, self.row().record);
            }
            self.write_map(node, self.changed_map(Change::Join(Stamp::ZERO))?);
            return Some(Pass::fencing(self.row().map.clone(), &[]));
        }
        let recovery = &mut self.nodes[node].recovery;
        recovery.reconciled = recovery.forced;
        let shards = self.shards.iter_mut().map(|shard| &mut shard.damaged_for);
        for damaged_for in shards.chain([&mut self.system.damaged_for]) {
            *damaged_for &= !(1 << node);
        }
        if !self.is_reconciled && self.row().state != BucketState::Deleted {
            // Whatever is readable now must stay so.
            let route = self.route(&self.row().map);
            let found = self.read(&route);
            self.expected = [OBJECT, VERSION, LOG].map(|row| self.expected[row].max(found[row]));
        }
        (self.is_reconciled, self.owners) = (true, Vec::new());
        Some(Pass::default())
    }

    pub(super) fn audit(&mut self) {
        if self.shards.iter().flat_map(|shard| &shard.now.rows).any(is_locked) {
            self.restore_object_lock(0);
        }
        self.is_audited = true;
    }

    pub(super) fn restore_object_lock(&mut self, node: usize) {
        let survivors = Survivors {
            has_locks: true,
            ..Survivors::default()
        };
        let record = self.row().record.reconciled::<MutantRules>(&survivors);
        if let Some(record) = record.filter(|_| self.row().state != BucketState::Deleted) {
            self.system.now.state = BucketState::Active;
            self.write_record(node, record);
        }
    }
}
