//! The fixture of the K2V tests: a partition of three replicas in memory. The [parent module](super) defines the terms.

mod change_log;
mod index;
mod item;
mod laws;
mod limits;
mod operation;
mod range;
mod rescue;
mod sync;
mod token;

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;

use proptest::test_runner::{Config, RngSeed};

use super::sync::{Pull, SourcePage, SyncStep};
use super::*;
use crate::flaw::Sound;
use crate::gate::Gate;
use crate::machine::Machine;
use crate::quorum::{NodeId, ReplicaSets};
use crate::register::Audience;
use crate::stamp::Incarnation;

type Bytes = &'static [u8];
type Key = u8;

const KEY: Key = 0;
const ALL: &[usize] = &[0, 1, 2];

fn seeded_config() -> Config {
    Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() }
}

fn dot(by: u64, number: u64) -> Dot {
    let by = Incarnation(by);
    Dot { by, number }
}

fn token(numbers: impl IntoIterator<Item = u64>) -> Token {
    Token::new(numbers.into_iter().map(|number| dot(1, number)).collect(), true)
}

/// The value of write `number` of process 1. It replaces the writes of that process whose numbers are in `replaces`.
fn value(number: u64, replaces: &[u64]) -> Value<Bytes> {
    Value::new(dot(1, number), &token(replaces.iter().copied()), Some(b"v"), number)
}

fn numbers(values: &[Value<Bytes>]) -> Vec<u64> {
    values.iter().map(|value| value.dot.number).collect()
}

fn id(node: usize) -> NodeId {
    NodeId(node as u64)
}

fn sets(nodes: &[usize]) -> ReplicaSets {
    ReplicaSets::new(vec![nodes.iter().copied().map(id).collect()])
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Node {
    replica: Replica<Key>,
    rows: BTreeMap<Key, ItemRows<Bytes>>,
    gate: Gate,
}

impl Node {
    fn rows(&self, key: Key) -> ItemRows<Bytes> {
        self.rows.get(&key).cloned().unwrap_or_default()
    }

    fn numbers(&self, key: Key) -> Vec<u64> {
        numbers(&self.rows(key).to_values())
    }

    fn commit(&mut self, batch: Batch<Key, Bytes>) {
        self.replica.commit::<_, Sound>(&batch);
        for (key, change) in batch.items {
            self.rows.entry(key).or_default().commit(change);
        }
        self.rows.retain(|_, rows| *rows != ItemRows::default());
    }

    fn serve(&mut self, key: Key, request: &Request<Bytes>) -> Response<Bytes> {
        let (response, batch) =
            self.replica.serve::<_, Sound>(&key, &self.rows(key), self.gate, request, &ContentDigests::new());
        self.commit(batch);
        response
    }

    fn write(&mut self, key: Key, value: &Value<Bytes>) {
        assert_eq!(self.serve(key, &Request::Write(value.clone())), Response::Written);
    }

    fn prune(&mut self) {
        for (key, rows) in self.rows.clone() {
            self.commit(self.replica.prune(&key, &rows.item));
        }
    }

    /// Joins the source's next page, which has one item.
    fn join(&mut self, request_id: u64, source: &Node, start: Option<Key>) -> SyncStep<Key> {
        let start = start.unwrap_or(0);
        let mut rows = source.rows.range(start..);
        let page = SourcePage {
            rows: BTreeMap::from_iter(rows.next().map(|(key, rows)| (*key, rows.export::<Sound>()))),
            bound: rows.next().map(|(key, _)| *key),
            generation: source.replica.generation(),
        };
        let mut local_rows = self.rows.clone();
        local_rows.retain(|key, _| *key >= start && page.bound.is_none_or(|bound| *key < bound));
        let (step, batch) = self.replica.on_page::<_, Sound>(request_id, id(0), &page, &local_rows);
        self.commit(batch);
        step
    }

    /// Runs one request of a sync from `source`, which is node 0.
    fn pull(&mut self, source: &Node, step: SyncStep<Key>) -> SyncStep<Key> {
        match step {
            SyncStep::Send(request_id, Pull::Summary) => {
                self.replica.on_summary(request_id, id(0), source.replica.summary())
            }
            SyncStep::Send(request_id, Pull::Page(start)) => self.join(request_id, source, start),
            SyncStep::Wait | SyncStep::Done => panic!("the sync has no request"),
        }
    }

    fn start_repair(&mut self) -> SyncStep<Key> {
        SyncStep::Send(self.replica.start_sync(sets(&[0])), Pull::Summary)
    }

    fn finish_repair(&mut self, source: &Node, mut step: SyncStep<Key>) {
        while step != SyncStep::Done {
            step = self.pull(source, step);
        }
    }

    fn repair(&mut self, source: &Node) {
        let step = self.start_repair();
        self.finish_repair(source, step);
    }
}

#[derive(Default)]
struct Cluster {
    nodes: [Node; 3],
    /// The requests of the last operation.
    requests: Vec<Request<Bytes>>,
}

impl Cluster {
    fn put(&mut self, key: Key, value: &Value<Bytes>, nodes: &[usize]) {
        nodes.iter().for_each(|node| self.nodes[*node].write(key, value));
    }

    /// Runs an operation on the reachable nodes, in that order, until it finishes or reaches its deadline.
    fn run(&mut self, key: Key, command: Command<Bytes>, reachable: &[usize]) -> Outcome<Bytes> {
        let mut operation = Operation::<_, Sound>::new(command, sets(ALL));
        let mut step = operation.on(Input::Start);
        self.requests.clear();
        loop {
            step = match step {
                Step::Done(outcome) => return outcome,
                Step::Wait => operation.on(Input::Deadline),
                Step::Send { round, request } => {
                    assert!(self.requests.len() < 10, "the operation does not terminate");
                    self.requests.push(request.clone());
                    let mut responses = Vec::new();
                    for node in reachable {
                        let mut response = self.nodes[*node].serve(key, &request);
                        if let Response::Values(values) = &mut response {
                            for value in values {
                                value.bytes = value.bytes.filter(|_| request.needs_bytes(id(*node), value.dot));
                            }
                        }
                        responses.push(Input::Response(round, id(*node), response));
                    }
                    let inputs = responses.into_iter().chain([Input::Timeout]);
                    let mut steps = inputs.map(|input| operation.on(input));
                    steps.find(|step| *step != Step::Wait).unwrap_or(Step::Wait)
                }
            };
        }
    }

    fn read(&mut self, key: Key, reachable: &[usize]) -> Siblings<Bytes> {
        let outcome = self.run(key, Command::Read(Audience::One(id(reachable[0]))), reachable);
        let Outcome::Found(siblings) = outcome else { panic!("the read ended with {outcome:?}") };
        siblings
    }
}
