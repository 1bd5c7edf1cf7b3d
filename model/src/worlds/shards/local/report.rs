//! The reports that replicas would send for a [local read](super) in a state.
//!
//! [`shards`](crate::worlds::shards) defines *map*, *fence* and *ledger*.

use trellis_spec::local::{Ledger, Report, Token};
use trellis_spec::shard::Fence;
use trellis_spec::version::RowId;

use crate::worlds::rules::MutantRules;
use crate::worlds::shards::ShardWorld;
use crate::worlds::shards::actor::shard_id;
use crate::worlds::shards::replica::{KEYS, Replica, Row, Value};
use crate::worlds::shards::state::State;

/// The row that a coordinator reads and, if it knows of versioning, whether the key's rows agree.
type Subject = (Row, Option<bool>);

/// A replica's report about a row.
pub(super) struct ReplicaReport {
    pub(super) replica: usize,
    pub(super) row: Row,
    pub(super) report: Report<Value>,
}

impl State {
    pub(super) fn now_ms(&self) -> u64 {
        self.completions.len() as u64
    }

    /// The replica's ledger, with all confirmations so far.
    fn informed_ledger(&self, replica: &Replica) -> Ledger {
        let mut ledger = replica.ledger.as_deref().cloned().unwrap_or_default();
        for (row, token) in self.completions.iter().filter_map(|completion| completion.token) {
            if let Token::Ballot(ballot) = token {
                ledger.confirm(row.stored_key(replica.shard), ballot);
            }
        }
        ledger
    }
}

impl ShardWorld {
    /// The distinct reports about a key, from every replica that some map routes it to. A former owner is among them.
    pub(super) fn replica_reports(&self, state: &State, key: u8) -> Vec<ReplicaReport> {
        let mut candidates: Vec<ReplicaReport> = Vec::new();
        for (index, replica) in state
            .replicas
            .iter()
            .enumerate()
            .filter(|(_, replica)| replica.is_open())
        {
            let ledger = state.informed_ledger(replica);
            for fence in fences(state, replica, key) {
                for (row, agrees) in self.subjects(replica, key) {
                    let report = report(replica, &ledger, fence.as_ref(), (row, agrees), state.now_ms());
                    if !candidates
                        .iter()
                        .any(|candidate| candidate.row == row && candidate.report == report)
                    {
                        let replica = index;
                        candidates.push(ReplicaReport { replica, row, report });
                    }
                }
            }
        }
        candidates
    }

    /// The subject of a read by each kind of coordinator.
    fn subjects(&self, replica: &Replica, key: u8) -> impl Iterator<Item = Subject> {
        let versions = self.versions();
        let unversioned = versions.is_none_or(|versions| versions.has_gates());
        let versioned = versions.map(|_| (replica.current_row(), Some(replica.keys[0].agrees::<MutantRules>())));
        versioned
            .into_iter()
            .chain(unversioned.then_some((Row::object(key), None)))
    }
}

/// The fences that a replica can have after it has admitted a request for the key.
fn fences(state: &State, replica: &Replica, key: u8) -> Vec<Option<Fence>> {
    let shard = shard_id(replica.shard);
    let maps = state.maps.iter();
    let maps = maps.filter(|map| map.route::<MutantRules>(KEYS[usize::from(key)]).includes(shard));
    let carried = maps.map(|map| map.fence(shard));
    let adopted = |carried: Fence| match carried.version > 0 && carried.replaces::<MutantRules>(replica.fence.as_ref())
    {
        true => Some(carried),
        false => replica.fence.clone(),
    };
    let mut fences: Vec<_> = carried
        .filter(|fence| !replica.rejects(fence.version))
        .map(adopted)
        .collect();
    fences.dedup();
    fences
}

fn report(
    replica: &Replica,
    ledger: &Ledger,
    fence: Option<&Fence>,
    (row, agrees): Subject,
    now_ms: u64,
) -> Report<Value> {
    let (key, accepted) = (row.stored_key(replica.shard), replica.cell(row));
    let accepted = accepted.and_then(|cell| cell.accepted.clone());
    let is_confirmed = match (&accepted, accepted.as_ref().and_then(|value| value.content.live())) {
        (Some(value), Some(version)) if row.id == RowId::Current => {
            let id = RowId::Version(version.id);
            let version = Row { id, ..row };
            let ballot = replica.cell(version).map(|cell| cell.ballot()).unwrap_or_default();
            ledger
                .is_version_confirmed::<MutantRules>((&key, value.ballot), (&version.stored_key(replica.shard), ballot))
        }
        (Some(value), _) => ledger.is_confirmed::<_, MutantRules>(&key, value),
        (None, _) => ledger.is_absence_confirmed(&key),
    };
    Report {
        accepted,
        is_confirmed,
        staleness_ms: ledger.staleness_ms::<MutantRules>(&key, fence, now_ms),
        gate: replica.gate.gate,
        agrees,
    }
}
