//! The rebuild of a shard map, which is part of a reconciliation.
//!
//! A rebuild *freezes* each shard by raising its fence, and then merges their rows into the shards of a new map.
//!
//! [`recovery`](crate::worlds::recovery) defines *map* and *header*.

use std::sync::Arc;

use trellis_spec::recovery::BucketRecord;
use trellis_spec::row::{BucketState, RowKey};
use trellis_spec::shard::{Fence, FrozenShard, Header, KeySpan, Merge, RebuildContext, Rebuilt, ShardId, ShardMap};
use trellis_spec::stamp::Stamp;

use super::reconciliation::Reconciliation;
use super::state::{BucketRow, KEYS, Rows, State, Value, index};
use crate::worlds::rules::MutantRules;

/// The progress of one node. Each step freezes a shard, runs a merge, or replaces the bucket's row.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Rebuild {
    /// The bucket's row that the rebuild replaces. `record` is the content of the new row.
    row: BucketRow,
    record: BucketRecord,
    fences: Vec<Fence>,
    /// The reports of the shards that are frozen so far, in the order of `fences`.
    frozen: Vec<FrozenShard>,
    /// The new map, with the merges that have yet to run.
    rebuilt: Option<Rebuilt>,
}

impl Rebuild {
    pub(super) fn new(row: BucketRow, record: BucketRecord, fences: Vec<Fence>) -> Self {
        Rebuild { row, record, fences, frozen: Vec::new(), rebuilt: None }
    }

    /// Whether the new map has been computed, and a merge has run.
    pub(super) fn has_plan(&self) -> bool {
        self.rebuilt.is_some()
    }
}

/// The ballot of a write.
fn ballot(write: u8) -> Stamp {
    Stamp::new(write.into(), 0)
}

impl State {
    /// Takes the next step of a rebuild. Returns `None` if a shard rejects the step, or the bucket's row has changed.
    pub(super) fn continue_rebuild(&mut self, node: usize, mut rebuild: Rebuild) -> Option<Reconciliation> {
        if let Some(fence) = rebuild.fences.get(rebuild.frozen.len()) {
            self.deliver(Header::from(fence.clone()))?;
            rebuild.frozen.push(FrozenShard {
                fence: fence.clone(),
                lowest_unclaimed: self.lowest_key(fence.shard, &fence.unclaimed()),
                is_damaged: self.shards[index(fence.shard)].is_damaged(node),
            });
            return Some(Reconciliation::Rebuilding(Box::new(rebuild)));
        }
        let mut rebuilt = rebuild.rebuilt.take().unwrap_or_else(|| self.plan(&rebuild));
        if let Some(merge) = rebuilt.merges.pop() {
            self.merge(&rebuilt.map, &merge)?;
            rebuild.rebuilt = Some(rebuilt);
            return Some(Reconciliation::Rebuilding(Box::new(rebuild)));
        }
        (*self.row() == rebuild.row).then_some(())?;
        self.system.current.state = BucketState::Active;
        self.write_record(node, rebuild.record);
        self.write_map(node, rebuilt.map);
        if !self.is_reconciled {
            // From now on, only the shards to which the new map routes the key count as its owners.
            self.owners = self.route(&self.row().map);
        }
        Some(Reconciliation::fencing(self.row().map.clone(), &rebuild.fences))
    }

    /// The lowest of these keys for which a shard has a row.
    pub(super) fn lowest_key(&self, shard: ShardId, keys: &KeySpan) -> Option<RowKey> {
        let shard = &self.shards[index(shard)].current;
        let object_key = (shard.rows != Rows::default()).then_some(self.key);
        let stored_keys = object_key.into_iter().chain(shard.other_key).map(|key| KEYS[key]);
        stored_keys.filter(|key| keys.contains(key)).min().map(<[u8]>::to_vec)
    }

    /// Computes the new map. Omits the merges that do not concern the object.
    fn plan(&mut self, rebuild: &Rebuild) -> Rebuilt {
        let context = RebuildContext {
            watermark: ballot(self.purged),
            forced: None,
            gate: rebuild.record.inherited_gate(&rebuild.row.state),
            now_ms: 0,
        };
        let new_shard = |era, keys: &KeySpan| self.created_shard((era, keys.clone()));
        let mut rebuilt = rebuild.row.map.rebuilt::<MutantRules>(&rebuild.frozen, context, new_shard);
        rebuilt.merges.retain(|merge| merge.keys.contains(self.key()));
        rebuilt
    }

    fn created_shard(&mut self, name: (u64, KeySpan)) -> ShardId {
        if let Some((_, id)) = self.created.iter().find(|(other, _)| *other == name) {
            return *id;
        }
        let id = self.add_shard();
        Arc::make_mut(&mut self.created).push((name, id));
        id
    }

    fn merge(&mut self, map: &ShardMap, merge: &Merge) -> Option<()> {
        let header = |fence: &Fence| Header { fence: fence.clone(), ..map.header::<MutantRules>(fence.shard) };
        self.deliver(header(&merge.source))?;
        let is_copied = |value: &Value| ballot(value.write) > merge.cutoff;
        let rows = self.shards[index(merge.source.shard)].current.rows;
        let rows = rows.map(|value| value.filter(is_copied));
        if rows != Rows::default() {
            self.deliver(header(&merge.destination))?;
            let stored = &mut self.shards[index(merge.destination.shard)].current.rows;
            for (stored, value) in stored.iter_mut().zip(rows) {
                *stored = value.max(*stored);
            }
        }
        Some(())
    }
}
