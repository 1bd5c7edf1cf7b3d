//! The operations of clients and of the block collector, and their history.
//!
//! [`shards`](crate::worlds::shards) defines *actor* and *map*.

use std::sync::Arc;

use trellis_spec::block::{Finding, Inquiry};
use trellis_spec::gate::Gate;
use trellis_spec::listing::ReplyFilter;
use trellis_spec::local::Token;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{
    Accepted, Attempt, Change, Conditional, ConditionalOutcome, Content, Decision, Fetch, Once, OnceOutcome, OpId,
    Read, ReadOutcome, Route,
};
use trellis_spec::row::{Address, BucketState, VersionId};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{self, Input, Step, Version};

use super::Bucket;
use super::actor::{Event, StepContext, shard_id};
use super::listing::{Deleter, Lister};
use super::replica::{Call, KEYS, Reply, Row, Value};
use super::state::State;
use super::{Role, ShardWorld};
use crate::operations::coordinator::Outcome;
use crate::operations::script::{Kind, Script};
use crate::operations::value::{Condition, OpIndex};
use crate::worlds::rules::MutantRules;
use crate::worlds::versions::script::Object;
use crate::worlds::versions::{self, Sender, Task, VersionWorld, is_inconclusive};

/// The deadline of the block references, in microseconds. Every clock is earlier.
const DEADLINE: u64 = 10_000;
/// The version that the block references name, for every [`Object`].
const BLOCKS_VERSION: VersionId = VersionId([1; 16]);

/// The clients' script, for a bucket without or with versioning.
#[derive(Clone, Debug)]
pub(super) enum Clients {
    Rows(Script),
    Versions(VersionWorld),
}

/// The invocations and responses so far, in the form that the kind of script needs.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum History {
    /// The record of each operation that has started.
    Rows(Vec<Option<Record>>),
    Versions(versions::State),
}

/// The history of one operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Record {
    /// The operations that had a definite result when this one started, as a bit set.
    pub(super) after: u16,
    pub(super) outcome: Option<Outcome>,
}

/// The state machine of a running operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Operation {
    Write(Row, Once<Value, MutantRules>),
    Swap(Row, Conditional<Value, ConditionalChange, MutantRules>),
    Read(Row, Read<Value, MutantRules>),
    Inquire(Row, Inquiry<Value, MutantRules>),
    List(Lister),
    DropBucket(Deleter),
    Versioned(Task),
}

/// Writes the content if the condition holds.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ConditionalChange(Condition, Content<Value>);

impl Change<Value> for ConditionalChange {
    fn decide(&self, current: Option<&Accepted<Value>>) -> Decision<Value> {
        if self.0.holds(writer(current)) { Decision::Write(self.1.clone()) } else { Decision::Refuse }
    }
}

/// The operation that wrote the object in a row.
pub(super) fn writer(row: Option<&Accepted<Value>>) -> Option<OpIndex> {
    Some(OpIndex(row?.content.live()?.body.object()?.0))
}

/// The operations with a definite result, as a bit set.
pub(super) fn definite_operations(records: &[Option<Record>]) -> u16 {
    let outcomes = records.iter().map(|record| record.as_ref()?.outcome.as_ref());
    let bit =
        |(op, outcome): (usize, Option<&Outcome>)| u16::from(!matches!(outcome, None | Some(Outcome::Unknown))) << op;
    outcomes.enumerate().map(bit).sum()
}

impl Clients {
    pub(super) fn new(script: &'static str, bucket: Bucket) -> Self {
        match bucket {
            Bucket::Unversioned => {
                Clients::Rows(Script::parse(&script.replace(':', "|")).expect("scripts of claims are well formed"))
            }
            Bucket::Versioned | Bucket::Legacy => {
                Clients::Versions(VersionWorld::embedded(script, bucket == Bucket::Legacy))
            }
        }
    }

    pub(super) fn empty_history(&self) -> History {
        match self {
            Clients::Rows(script) => History::Rows(vec![None; script.ops().len()]),
            Clients::Versions(world) => History::Versions(world.empty_history()),
        }
    }
}

impl History {
    /// `None` until the operation returns, and then whether its result is definite.
    pub(super) fn is_definite(&self, op: usize) -> Option<bool> {
        Some(match self {
            History::Rows(records) => *records[op].as_ref()?.outcome.as_ref()? != Outcome::Unknown,
            History::Versions(history) => {
                !matches!(history.outcome(op)?, version::Outcome::Unknown | version::Outcome::Unavailable)
            }
        })
    }
}

impl ShardWorld {
    /// Whether an actor is a client that reserves the stamps of its write.
    pub(super) fn reserves(&self, actor: usize) -> bool {
        self.roles[actor] == Role::Client
            && match &self.clients {
                Clients::Rows(script) => matches!(script.ops()[actor].kind, Kind::Write | Kind::Delete),
                Clients::Versions(versions) => versions.reserves(actor),
            }
    }

    /// The route of a write. With near replicas, two of every three operations have one, unless an opening needs their
    /// value to be offered to all replicas.
    fn route(&self, op: usize) -> Route {
        let has_near = self.setup.has_near_replicas && self.setup.opening.is_empty() && op % 3 < 2;
        Route { near: has_near.then_some(NodeId(op as u64 % 3 + 1)), silent: Vec::new() }
    }

    /// The oldest map with which an operation can start; `None` if its client is not ready.
    pub(super) fn oldest_map(&self, state: &State, op: usize) -> Option<usize> {
        let newest = state.maps.len() - 1;
        match (&self.clients, &*state.history) {
            (Clients::Versions(world), History::Versions(history)) => {
                // A coordinator that knows of versioning has read the bucket's row since it was enabled.
                let oldest = match world.sender(op) {
                    Sender::Versioned(gate) if gate.ballot > state.gate.ballot => newest,
                    Sender::Versioned(_) => state.gate_map,
                    Sender::Unversioned => 0,
                };
                world.is_ready(history, op).then_some(oldest)
            }
            (Clients::Rows(script), _) => {
                let script_op = script.ops()[op];
                let follows = op > 0 && script.ops()[op - 1].client == script_op.client;
                let is_ready = !follows || state.history.is_definite(op - 1).is_some();
                is_ready.then_some(if script_op.kind == Kind::DropBucket { newest } else { 0 })
            }
            (Clients::Versions(_), History::Rows(_)) => None,
        }
    }
}

impl Operation {
    /// Creates the actor's operation, and records its invocation.
    pub(super) fn new(context: &mut StepContext<'_>) -> Self {
        let world = context.world;
        let op = context.actor;
        let script = match &world.clients {
            _ if world.roles[op] == Role::Collector => {
                let sets = context.quorum(KEYS[0]);
                let owner = Address::object(shard_id(0), 1, KEYS[0]);
                return Operation::Inquire(Row::object(0), Inquiry::new(sets, owner, BLOCKS_VERSION, DEADLINE));
            }
            Clients::Versions(versions) => return Self::versioned(versions, context),
            Clients::Rows(script) => script,
        };
        if let History::Rows(records) = Arc::make_mut(&mut context.state.history) {
            records[op] = Some(Record { after: definite_operations(records), outcome: None });
        }
        let row = Row::object(script.ops()[op].key.0);
        let id = OpId([op as u8 + 1; 16]);
        let sets = context.quorum(row.key_name());
        let object = Content::Value(Version::legacy(Object(op as u8)));
        let write = |sets, content, until| Operation::Write(row, Once::new(sets, world.route(op), id, content, until));
        let swap = |sets, change, until| Operation::Swap(row, Conditional::new(sets, id, change, until));
        match script.ops()[op].kind {
            Kind::Write => write(sets, object, DEADLINE),
            Kind::Delete => write(sets, Content::Tombstone, u64::MAX),
            Kind::Put(condition) => swap(sets, ConditionalChange(condition, object), DEADLINE),
            Kind::Remove(condition) => swap(sets, ConditionalChange(condition, Content::Tombstone), u64::MAX),
            Kind::Read | Kind::Head => Operation::Read(row, Read::new(sets, Fetch::Full)),
            Kind::List => Operation::List(Lister::new(ReplyFilter::All)),
            Kind::DropBucket => Operation::DropBucket(Deleter::default()),
            Kind::Again(_) | Kind::Elect => unreachable!("no script of this world has this operation"),
        }
    }

    fn versioned(versions: &VersionWorld, context: &mut StepContext<'_>) -> Self {
        let op = context.actor;
        let sets = context.quorum(KEYS[0]);
        if let Sender::Versioned(gate) = versions.sender(op)
            && gate.ballot > context.state.gate.ballot
        {
            (context.state.gate, context.state.gate_map) = (gate, context.endpoint.map);
        }
        let mut task = (versions.invoke(versioned_history(context), op, sets)).expect("the operation is ready");
        if versions.reserves(op) {
            task.on(Input::Route(context.world.route(op)));
        }
        Operation::Versioned(task)
    }

    /// Combines the gates in the replies to an operation that reads, as the node's driver does.
    fn record_gate(&self, context: &mut StepContext<'_>, event: &Event) -> Gate {
        if matches!(self, Operation::Swap(..) | Operation::Read(..) | Operation::List(_)) {
            let reported = match event {
                Event::Reply(_, Reply::Key(_, gate)) => *gate,
                Event::Reply(_, Reply::Scanned(scanned)) => scanned.gate.gate,
                Event::Start
                | Event::Reply(..)
                | Event::NewMap
                | Event::NewView
                | Event::Advance
                | Event::Timeout
                | Event::Crash => Gate::Open,
            };
            context.endpoint.gate = context.endpoint.gate.combined(reported);
        }
        context.endpoint.gate
    }

    /// Handles an event, and returns whether the operation has finished.
    pub(super) fn on(&mut self, context: &mut StepContext<'_>, event: Event) -> bool {
        let mut token = None;
        let gate = self.record_gate(context, &event);
        let outcome = match self {
            Operation::Versioned(task) => return drive_versioned(task, context, event),
            _ if matches!(event, Event::Crash) => Some(Outcome::Unknown),
            Operation::Write(row, write) => drive(write, *row, true, context, event).map(|outcome| match outcome {
                OnceOutcome::Written(stamp) => {
                    token = Some((*row, Token::Ballot(stamp)));
                    Outcome::Wrote
                }
                OnceOutcome::Gated | OnceOutcome::NoQuorum => Outcome::Nothing,
                OnceOutcome::Unknown => Outcome::Unknown,
            }),
            Operation::Swap(row, swap) => drive(swap, *row, true, context, event).map(|outcome| {
                match outcome.behind_gate::<MutantRules>(gate, true) {
                    ConditionalOutcome::Written(written) => {
                        token = Some((*row, Token::Ballot(written.ballot)));
                        Outcome::Wrote
                    }
                    ConditionalOutcome::Refused(found) => Outcome::Refused(writer(found.as_ref())),
                    ConditionalOutcome::Gated | ConditionalOutcome::Unknown => Outcome::Unknown,
                    ConditionalOutcome::NoQuorum => Outcome::Nothing,
                }
            }),
            Operation::Read(row, read) => drive(read, *row, false, context, event).map(|outcome| match outcome {
                ReadOutcome::Found(found) => {
                    token = Some((*row, Token::of::<_, MutantRules>(found.as_ref())));
                    Outcome::Found(writer(found.as_ref()))
                }
                ReadOutcome::Gated | ReadOutcome::NoQuorum => Outcome::Unknown,
            }),
            Operation::Inquire(row, inquiry) => drive(inquiry, *row, false, context, event).map(|finding| {
                context.state.is_dead = matches!(finding, Finding::Dead(_));
                Outcome::Nothing
            }),
            Operation::List(lister) => lister.on(context, event),
            Operation::DropBucket(deleter) => deleter.on(context, event),
        };
        let is_gone =
            gate.effect_on_read::<MutantRules>().checks_bucket && context.state.bucket == BucketState::Deleted;
        let outcome = match outcome {
            Some(Outcome::Found(_) | Outcome::Listed(_)) if is_gone => Some(Outcome::Unknown),
            outcome => outcome,
        };
        let has_finished = outcome.is_some();
        if has_finished && outcome != Some(Outcome::Unknown) {
            context.complete(token);
        }
        if has_finished
            && let History::Rows(records) = Arc::make_mut(&mut context.state.history)
            && let Some(Some(record)) = records.get_mut(context.actor)
        {
            record.outcome = outcome;
        }
        has_finished
    }
}

fn drive<A: Attempt<Value>>(
    attempt: &mut A,
    row: Row,
    is_stamped: bool,
    context: &mut StepContext<'_>,
    event: Event,
) -> Option<A::Outcome> {
    if matches!(event, Event::Start) {
        context.start_attempt(attempt, row, is_stamped.then_some(Stamp::ZERO))
    } else {
        context.drive(attempt, row, event)
    }
}

fn versioned_history<'a>(context: &'a mut StepContext<'_>) -> &'a mut versions::State {
    match Arc::make_mut(&mut context.state.history) {
        History::Versions(history) => history,
        History::Rows(_) => unreachable!("a versioned script has a versioned history"),
    }
}

fn drive_versioned(task: &mut Task, context: &mut StepContext<'_>, event: Event) -> bool {
    let (Clients::Versions(versions), op) = (&context.world.clients, context.actor) else {
        unreachable!("only a versioned script has versioned operations");
    };
    let mut input = match event {
        Event::Start => Input::Start(context.endpoint.issuer.issue(0, Stamp::ZERO)),
        Event::Reply(from, Reply::Key(response, gate)) => {
            task.on_gate(gate);
            if is_inconclusive(&response, context.endpoint.lost.contains(&from)) {
                Input::Inconclusive(context.endpoint.round, from)
            } else {
                Input::Response(context.endpoint.round, from, response)
            }
        }
        Event::NewMap | Event::NewView => Input::View(versions.quorum(op, context.quorum(KEYS[0]))),
        Event::Timeout => Input::Timeout,
        Event::Crash => Input::Deadline,
        Event::Reply(..) | Event::Advance => return false,
    };
    loop {
        let mut step = task.on(input);
        let incarnation = context.endpoint.issuer.incarnation();
        if matches!(step, Step::Send { round, .. } if round > versions.last_round(op, context.world.setup.rounds)) {
            step = task.on(Input::Deadline);
        }
        if step != Step::Wait {
            versions.record(versioned_history(context), op, incarnation, &step);
        }
        input = match step {
            Step::NeedStamp { above, .. } => Input::Stamp(context.endpoint.issuer.issue(0, above)),
            Step::Send { round, audience, request } => {
                context.send_round(KEYS[0], round, audience, Call::Key(0, versions.sender(op), request));
                return false;
            }
            Step::Wait => return false,
            Step::Done(outcome) => {
                context.complete_versioned(task, &outcome);
                return true;
            }
        };
    }
}
