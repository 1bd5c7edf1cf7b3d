//! The claims, as predicates on a state and its history.
//!
//! A state is checked against every read that could follow it: under any map that a quorum does not reject, and with
//! any quorum. Scripts therefore need no final read.
//!
//! [`shards`](crate::worlds::shards) defines *map* and *joint*.

use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Accepted, WriteMode};
use trellis_spec::row::BucketState;
use trellis_spec::shard::Stage;
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{RowId, VersionId};

use super::actor::{is_quorum, shard_index};
use super::client::{Clients, History, Record, definite_operations, writer};
use super::repair::Repair;
use super::replica::{Replica, Row, Value, View};
use super::state::State;
use super::{Moves, ShardWorld};
use crate::operations::coordinator::Outcome;
use crate::operations::script::{Kind, Script};
use crate::operations::value::{Key, OpIndex};
use crate::search::history::{self, Entry};
use crate::worlds::rules::MutantRules;
use crate::worlds::versions::{self, VersionWorld};

impl ShardWorld {
    /// The claim that the state violates.
    pub(super) fn violation(&self, state: &State, has_new_response: bool) -> Option<&'static str> {
        match (&self.clients, &*state.history) {
            (Clients::Rows(script), History::Rows(records)) => self.row_violation(state, script, records),
            (Clients::Versions(world), History::Versions(history)) => {
                self.version_violation(state, world, history, has_new_response)
            }
            _ => unreachable!("the history is that of the script"),
        }
    }

    pub(super) fn version_violation(
        &self,
        state: &State,
        world: &VersionWorld,
        history: &versions::State,
        has_new_response: bool,
    ) -> Option<&'static str> {
        let is_stored = |id: VersionId, is_expected: &dyn Fn(&Value) -> bool| {
            let id = RowId::Version(id);
            let rows = self.readable_values(state, Row { key: 0, id });
            let mut versions = rows.into_iter().map(|row| row?.content.live());
            versions.all(|version| version.is_some_and(|version| version.is_live() && is_expected(version)))
        };
        let violated = world.violation(history, has_new_response, &is_stored);
        violated.map(|violated| violated.name())
    }

    fn row_violation(&self, state: &State, script: &Script, records: &[Option<Record>]) -> Option<&'static str> {
        let mut entries = entries(script, records);
        // During and after a deletion, closed gates prevent a read from returning a value that only a minority holds,
        // so only the history is checked.
        if state.bucket != BucketState::Active {
            let holds = history::is_valid(&entries, script.keys(), WriteMode::Strict);
            return (!holds).then_some("no object is acknowledged in a deleted bucket");
        }
        for key in 0..script.keys() {
            let mut objects: Vec<_> = self.readable_values(state, Row::object(key)).into_iter().map(writer).collect();
            objects.sort_unstable();
            objects.dedup();
            for object in objects {
                if state.is_dead && key == 0 && object.is_some() {
                    return Some("no object outlives its blocks");
                }
                let read = Record { after: definite_operations(records), outcome: Some(Outcome::Found(object)) };
                entries.push(entry(records.len(), Kind::Read, Key(key), read));
                if !history::is_valid(&entries, script.keys(), WriteMode::Strict) {
                    return Some("the history and any next read are linearizable");
                }
                entries.pop();
            }
        }
        None
    }

    /// The values of a row that are the newest on some quorum.
    pub(super) fn readable_values<'a>(&self, state: &'a State, row: Row) -> Vec<Option<&'a Accepted<Value>>> {
        let value_of = |replica: &'a Replica| replica.cell(row)?.accepted.as_ref();
        let ballot = |replica: &'a Replica| value_of(replica).map_or(Stamp::ZERO, |value| value.ballot);
        let mut values = Vec::new();
        for map in &state.maps {
            let route = map.route::<MutantRules>(row.key_name());
            let shards = [Some(route.shard), route.joint].into_iter().flatten();
            let shards: Vec<_> = shards.map(|id| (shard_index(id), map.fence(id).version)).collect();
            let responder = |(shard, version): (usize, u64), node: NodeId| {
                let replica: &'a Replica = &state.replicas[self.partitions[shard].replica(node)];
                (!replica.rejects(version) && replica.is_open()).then_some(replica)
            };
            let sets = |shard: usize| self.partitions[shard].sets(state.views[shard]);
            let has_quorum = |max_ballot: Option<Stamp>| {
                let is_counted = |replica| max_ballot.is_none_or(|max_ballot| ballot(replica) <= max_ballot);
                (shards.iter())
                    .all(|shard| is_quorum(sets(shard.0), |node| responder(*shard, node).is_some_and(is_counted)))
            };
            for shard in shards.iter().filter(|_| has_quorum(None)) {
                for replica in sets(shard.0).members().into_iter().filter_map(|node| responder(*shard, node)) {
                    if !values.contains(&value_of(replica)) && has_quorum(Some(ballot(replica))) {
                        values.push(value_of(replica));
                    }
                }
            }
        }
        values
    }

    pub(super) fn has_finished(&self, state: &State) -> bool {
        let has_result = |op| {
            (state.history.is_definite(op)).is_some_and(|is_definite| is_definite || self.is_preempted_by_opening(op))
        };
        let mut partitions = self.partitions.iter().zip(state.views);
        state.moves == self.setup.moves.plan().len()
            && state.map().current_move().is_none()
            && partitions.all(|(partition, view)| !partition.changes() || view == View::New)
            && (0..self.operations()).all(has_result)
    }

    /// Whether the opening offers the write of an operation, and then lets a sync settle the row. Such a write cannot
    /// reach a quorum, and must not take a second stamp, so its outcome is always unknown.
    fn is_preempted_by_opening(&self, op: usize) -> bool {
        self.setup.has_full_disks() && self.reserves(op) && self.setup.opening.contains(&format!(" {op}>"))
    }

    /// Whether two layouts are active in the joint stage. Trivially true if no layout changes, if no range moves, or if
    /// the world starts with a fixed sequence of steps.
    pub(super) fn has_overlap(&self, state: &State) -> bool {
        let is_joint = state.map().current_move().is_some_and(|moving| moving.stage == Stage::Joint);
        !self.setup.layouts.contains(&true)
            || self.setup.moves == Moves::Fixed
            || !self.setup.opening.is_empty()
            || (is_joint && state.views.contains(&View::Both))
    }

    pub(super) fn settles_unstored(&self, state: &State) -> bool {
        let mut repairs = state.actors.iter().filter_map(|actor| actor.job.repair());
        !self.setup.has_full_disks() || repairs.any(Repair::has_settled_unstored)
    }
}

/// The operations that have started.
pub(super) fn entries(script: &Script, records: &[Option<Record>]) -> Vec<Entry> {
    let started = script.ops().iter().zip(records).enumerate();
    let started =
        started.filter_map(|(op, (script_op, record))| Some(entry(op, script_op.kind, script_op.key, record.clone()?)));
    started.collect()
}

pub(super) fn entry(op: usize, kind: Kind, key: Key, record: Record) -> Entry {
    Entry {
        op: OpIndex(op as u8),
        kind,
        key,
        author: OpIndex(op as u8),
        outcome: record.outcome,
        after: record.after,
        attempts: 1,
    }
}
