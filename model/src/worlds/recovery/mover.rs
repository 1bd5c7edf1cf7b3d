//! The background work of the first node: moving ranges, removing departed rows, and purging tombstones.
//!
//! [`recovery`](crate::worlds::recovery) defines *map*, *header*, *mover* and *departed*.

use std::sync::Arc;

use trellis_spec::shard::{Change, MoverStep, ShardId, ShardMap, Stage};
use trellis_spec::stamp::Stamp;

use super::Action;
use super::state::{BucketRow, KEYS, OBJECT, Partition, Rows, Shard, State, index, live};
use crate::worlds::rules::MutantRules;

impl State {
    pub(super) fn background_actions(&self, keys: usize, actions: &mut Vec<Action>) {
        let moving = self.row().map.current_move();
        let shards = moving.iter().flat_map(|moving| [moving.source, moving.destination]);
        actions.extend(shards.map(index).map(Action::Fence));
        if !self.nodes[0].recovery.allows_deletion::<MutantRules>() {
            return;
        }
        for is_chosen in [true, false].into_iter().take(1 + usize::from(self.may_propose)) {
            if moving.is_none() && self.moves > 0 {
                let starts = (0..keys).flat_map(|from| [(from, false), (from, true)]);
                actions.extend(starts.map(|(from, merges)| Action::StartMove { from, merges, is_chosen }));
            }
            actions.extend((self.row().map.can_abandon::<MutantRules>()).then_some(Action::Abandon { is_chosen }));
        }
        actions.extend(moving.map(|_| Action::Mover));
        for shard in 0..self.shards.len() {
            actions.extend(self.has_departed_rows(shard).then_some(Action::Remove(shard)));
            actions.extend(self.may_purge(shard).then_some(Action::Purge(shard)));
        }
    }

    pub(super) fn start_move(&mut self, from: usize, merges: bool, is_chosen: bool) -> Option<()> {
        let map = &self.row().map;
        let destination = if merges { map.shards().get(map.index_of(KEYS[from]) + 1)?.id } else { self.add_shard() };
        self.moves -= u8::from(is_chosen);
        let change = Change::Start { from: KEYS[from].to_vec(), destination, now_ms: 0, bytes: 0, overlap: None };
        self.propose(change, is_chosen)
    }

    pub(super) fn add_shard(&mut self) -> ShardId {
        self.shards.push(Partition::new(Shard::default()));
        self.id(self.shards.len() - 1)
    }

    pub(super) fn abandon_move(&mut self, is_chosen: bool) -> Option<()> {
        self.propose(Change::Abandon, is_chosen)
    }

    fn propose(&mut self, change: Change, is_chosen: bool) -> Option<()> {
        let map = self.changed_map(change)?;
        if is_chosen {
            self.write_map(0, map);
        } else {
            let row = BucketRow { map: Arc::new(map), ..self.row().clone() };
            Arc::make_mut(&mut self.system.history).push(row);
            self.may_propose = false;
        }
        Some(())
    }

    pub(super) fn changed_map(&self, change: Change) -> Option<ShardMap> {
        let row = self.row();
        row.map.changed::<MutantRules>(change, &row.state, row.carried_gate()).ok()
    }

    /// Replaces the map in the bucket's row. Claim S1 covers movers that continue under the previous map.
    pub(super) fn write_map(&mut self, node: usize, map: ShardMap) {
        (self.system.current.map, self.mover) = (Arc::new(map), 0);
        self.read_row(node);
    }

    pub(super) fn drive_move(&mut self) -> Option<()> {
        let map = self.row().map.clone();
        let moving = map.current_move()?;
        let source = index(moving.source);
        let destination = index(moving.destination);
        match moving.stage.steps::<MutantRules>().get(self.mover) {
            Some(MoverStep::FenceDestination) => self.send_header(&map, destination)?,
            Some(MoverStep::FenceSource) => self.send_header(&map, source)?,
            Some(MoverStep::Precopy | MoverStep::Transfer) => {
                self.send_header(&map, source)?;
                if moving.keys.contains(self.key()) && self.shards[source].current.rows != Rows::default() {
                    self.send_header(&map, destination)?;
                    self.shards[destination].current.rows = self.read(&[source, destination]);
                }
                // If the key is already in the destination, the move brings in the rows of another object. This covers
                // a rebuild of the map that replaces the shard which owns the key.
                if map.route::<MutantRules>(self.key()).shard == moving.destination {
                    self.send_header(&map, destination)?;
                    self.shards[destination].current.other_key = KEYS.iter().position(|key| **key == *moving.keys.from);
                }
            }
            Some(MoverStep::AwaitRemoval) if self.has_departed_rows(source) => return None,
            Some(MoverStep::AwaitRemoval) => {}
            None => {
                let change = match moving.stage {
                    Stage::Copying => Change::Join(Stamp::ZERO),
                    Stage::Joint => Change::Commit(None),
                    Stage::Moved | Stage::Abandoned => Change::Finish,
                };
                return self.propose(change, true);
            }
        }
        self.mover += 1;
        Some(())
    }

    fn has_departed_rows(&self, shard: usize) -> bool {
        let shard = &self.shards[shard].current;
        let departed = shard.fence.as_ref().and_then(|fence| fence.removable_keys::<MutantRules>());
        shard.rows != Rows::default() && departed.is_some_and(|keys| keys.contains(self.key()))
    }

    pub(super) fn remove_departed(&mut self, shard: usize) {
        if self.has_departed_rows(shard) {
            self.shards[shard].current.rows = Rows::default();
        }
    }

    fn may_purge(&self, shard: usize) -> bool {
        let Shard { fence, rows, .. } = &self.shards[shard].current;
        let is_tombstone = rows[OBJECT] != live(rows[OBJECT]);
        is_tombstone
            && (fence.as_ref()).is_none_or(|fence| fence.allows_purge::<MutantRules>(fence.version, self.key()))
    }

    /// Purges the object's tombstone. Every replica has reported it, so no rollback can restore an earlier value.
    pub(super) fn purge(&mut self, shard: usize) {
        let Partition { current, history, .. } = &mut self.shards[shard];
        self.purged = self.purged.max(current.rows[OBJECT].map_or(0, |tombstone| tombstone.write));
        for contents in Arc::make_mut(history).iter_mut().chain([current]) {
            contents.rows[OBJECT] = None;
        }
    }
}
