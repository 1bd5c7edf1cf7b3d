//! The reports that replicas would send for a [local read](super) in a state.
//!
//! [`shards`](crate::worlds::shards) defines *map*, *header* and *ledger*.

use trellis_spec::local::{Ledger, Report, Token};
use trellis_spec::register::Fetch;
use trellis_spec::replica::{Operation, Reply};
use trellis_spec::shard::Header;

use crate::worlds::key_store::KeyStore;
use crate::worlds::rules::MutantRules;
use crate::worlds::shards::ShardWorld;
use crate::worlds::shards::actor::shard_id;
use crate::worlds::shards::replica::{KEYS, Replica, Row, Value};
use crate::worlds::shards::state::State;
use crate::worlds::shards::step::StepRequest;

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

    /// The distinct headers of the requests that some map routes to this shard for the key.
    fn headers(&self, shard: usize, key: u8) -> Vec<Option<Header>> {
        let maps = self.maps.iter().enumerate();
        let maps = maps.filter(|(_, map)| map.route::<MutantRules>(KEYS[usize::from(key)]).includes(shard_id(shard)));
        let header = maps.map(|(version, map)| (version > 0).then(|| map.header::<MutantRules>(shard_id(shard))));
        let mut headers: Vec<_> = header.collect();
        headers.dedup();
        headers
    }
}

impl ShardWorld {
    /// The distinct reports about a key, from every replica that some map routes it to. That includes the replicas of
    /// shards that no longer own the key.
    pub(super) fn replica_reports(&self, state: &State, key: u8) -> Vec<ReplicaReport> {
        let mut candidates: Vec<ReplicaReport> = Vec::new();
        for (shard, partition) in self.partitions.iter().enumerate() {
            let headers = state.headers(shard, key);
            for index in (partition.first..).take(partition.nodes()).filter(|_| !headers.is_empty()) {
                for found in self.reports_of(state, index, key, &headers) {
                    let is_same = |other: &ReplicaReport| other.row == found.row && other.report == found.report;
                    if !candidates.iter().any(is_same) {
                        candidates.push(found);
                    }
                }
            }
        }
        candidates
    }

    /// The reports with which one replica would serve each kind of coordinator under each header. Newer state that the
    /// replica takes from a header is not stored, because a local read is not a step of the world.
    fn reports_of(&self, state: &State, index: usize, key: u8, headers: &[Option<Header>]) -> Vec<ReplicaReport> {
        let replica = &state.replicas[index];
        let versions = self.versions();
        let partition = &self.partitions[replica.shard];
        let fencing_state = replica.fencing_state((partition, partition.node(index)));
        let ledger = state.informed_ledger(replica);
        let row_key = |id| Row { key, id }.stored_key(replica.shard);
        let unversioned = versions.is_none_or(|versions| versions.has_gates());
        let rows = [versions.map(|_| Row::CURRENT), unversioned.then(|| Row::object(key))];
        let mut reports = Vec::new();
        for header in headers {
            for row in rows.into_iter().flatten() {
                let request = StepRequest {
                    view: replica.view,
                    needs_watermark: true,
                    header: header.as_ref(),
                    row: Some(row),
                    operation: Operation::Report(Fetch::Full),
                };
                let mut store =
                    KeyStore { ledger: Some((&ledger, state.now_ms())), ..replica.key_store(row, &row_key) };
                let served = store.serve(&request.at(replica.shard, fencing_state));
                if let Ok(Reply::Report { report, is_legacy }) = served.map(|served| served.reply) {
                    reports.push(ReplicaReport {
                        replica: index,
                        row: if is_legacy { Row::object(key) } else { row },
                        report,
                    });
                }
            }
        }
        reports
    }
}
