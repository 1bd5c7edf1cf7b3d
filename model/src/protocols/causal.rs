//! K2V items and last-writer-wins, on the replicas and coordinators of [`trellis_spec::causal`].
//!
//! The two differ only in what a write replaces. In K2V, the key-value API of Trellis, a write replaces the values that
//! the client has read. Workbench clients keep no state between operations, so their writes replace nothing; claims K1
//! to K5 cover causality tokens. Under last-writer-wins, a write replaces every write with an earlier timestamp,
//! whether or not the client has seen it. Timestamps increase in the order in which the script lists the operations.
//!
//! The [parent module](super) explains the notation of the claims and mutants at the end of this file.

use trellis_spec::causal::{
    self, Command, ContentDigests, Dot, Entry, Input, ItemRows, Operation, Replica, Request, Response, Step, Value,
};
use trellis_spec::flaw::Flaw;
use trellis_spec::gate::Gate;
use trellis_spec::machine::Machine;
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::Audience;
use trellis_spec::stamp::Incarnation;

use super::{breaks, keeps, mutant};
use crate::operations::coordinator::Outcome;
use crate::operations::value::{Key, OpIndex};
use crate::parts::{Claim, Size};
use crate::search::check::Search;
use crate::workbench::guarantee::Guarantee::{self, Converges, ReadAfterWrite};
use crate::workbench::state::Progress;
use crate::workbench::trial::NO_CRASHES;
use crate::workbench::{self, Conditions, Context, Links, Membership, Party, Protocol, Reductions, State};
use crate::worlds::rules::{MutantRules, sound, without};

pub(super) const KEEPS_WRITES: Guarantee = Guarantee::Invariant("unread writes are kept");

type Bytes = [u8; 1];

/// The protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Causal {
    replaces_earlier_writes: bool,
    defect: Defect,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Defect {
    None,
    AcceptsReplacedWrite,
    ReadsMinority,
}

/// A replica with one item.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Node {
    replica: Replica<usize>,
    rows: ItemRows<Bytes>,
}

/// A message of one round.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// To a replica.
    Request(u32, Request<Bytes>),
    /// To a coordinator.
    Response(u32, Response<Bytes>),
}

/// The dot (the unique name) of an operation's write. Its number is also the timestamp.
fn dot(op: u8) -> Dot {
    Dot { by: Incarnation(1), number: u64::from(op) }
}

fn writer(dot: &Dot) -> OpIndex {
    OpIndex(dot.number as u8)
}

fn show<'a>(dots: impl IntoIterator<Item = &'a Dot>) -> String {
    let names: Vec<String> = dots.into_iter().map(|dot| format!("{:?}", writer(dot))).collect();
    format!("[{}]", names.join(" "))
}

fn values_in(message: &Message) -> &[Value<Bytes>] {
    match message {
        Message::Request(_, Request::Write(value)) => std::slice::from_ref(value),
        Message::Request(_, Request::Offer(offer) | Request::Watch(_, offer)) => &offer.values,
        Message::Response(_, Response::Values(values)) => values,
        Message::Request(_, Request::Read(_))
        | Message::Response(_, Response::Written | Response::Watching | Response::Rejected(_)) => &[],
    }
}

/// Whether every read returns all writes that were acknowledged before it started.
pub(super) fn keeps_writes<P: Protocol>(state: &State<P>) -> bool {
    let is_write = |op: &OpIndex| state.outcome(*op) == Some(&Outcome::Wrote);
    state.ops.iter().all(|progress| {
        let Progress::Responded { outcome, after } = progress else {
            return true;
        };
        let earlier = (0..state.ops.len() as u8).filter(|op| after >> op & 1 == 1);
        earlier.map(OpIndex).filter(is_write).all(|write| match outcome {
            Outcome::Found(found) => *found == Some(write),
            Outcome::Listed(found) => found.contains(&(Key(0), write)),
            Outcome::Wrote
            | Outcome::Refused(_)
            | Outcome::Dropped
            | Outcome::Synced
            | Outcome::Unknown
            | Outcome::Nothing => true,
        })
    })
}

impl Causal {
    fn select_rules(&self) {
        let flaw = match self.defect {
            Defect::None => None,
            Defect::AcceptsReplacedWrite => Some(Flaw::EarlyDotNotRecorded),
            Defect::ReadsMinority => Some(Flaw::ReadBelowQuorum),
        };
        flaw.map_or_else(sound, without).activate();
    }

    fn drive(
        &self,
        operation: &mut Operation<Bytes, MutantRules>,
        input: Input<Response<Bytes>>,
        ctx: &mut Context<'_, Message>,
    ) -> Option<Outcome> {
        self.select_rules();
        match operation.on(input) {
            Step::Wait => None,
            Step::Send { round, request } => {
                ctx.send_all(&Message::Request(round, request));
                None
            }
            Step::Done(causal::Outcome::Written) => Some(Outcome::Wrote),
            Step::Done(causal::Outcome::Found(siblings)) => Some(match siblings.values() {
                [] => Outcome::Found(None),
                [value] => Outcome::Found(Some(writer(&value.dot))),
                values => Outcome::Listed(values.iter().map(|value| (Key(0), writer(&value.dot))).collect()),
            }),
            Step::Done(_) => Some(Outcome::Unknown),
        }
    }
}

impl Protocol for Causal {
    type Message = Message;
    type Node = Node;
    type Client = Operation<Bytes, MutantRules>;

    const LINKS: Links = Links::Unordered;
    const MEMBERSHIP: Membership = Membership::Fixed;
    const CONDITIONS: Conditions = Conditions::NotOffered;
    const REDUCTIONS: Reductions = Reductions::All;

    fn begin(&self, request: workbench::Request, ctx: &mut Context<'_, Message>) -> Self::Client {
        let op = request.op.0;
        let entry = Entry {
            replaces: (0..op).filter(|_| self.replaces_earlier_writes).map(dot).collect(),
            length: Some(1),
            time_ms: u64::from(op),
        };
        let dot = dot(op);
        let bytes = Some([op]);
        let command = if request.is_read() {
            Command::Read(Audience::One(NodeId(u64::from(ctx.nearest))))
        } else {
            Command::Write(Value { dot, entry, bytes })
        };
        let members = ctx.config.members.iter().map(|member| NodeId(u64::from(*member)));
        let mut operation = Operation::new(command, ReplicaSets::new(vec![members.collect()]));
        // The workbench has no timers, so a read never waits for stragglers.
        for input in [Input::Start, Input::Timeout] {
            self.drive(&mut operation, input, ctx);
        }
        operation
    }

    fn serve(&self, node: &mut Node, from: Party, message: Message, ctx: &mut Context<'_, Message>) {
        let (Message::Request(round, request), Party::Node(me)) = (message, ctx.me) else {
            return;
        };
        self.select_rules();
        let (mut response, batch) =
            node.replica.serve::<_, MutantRules>(&0, &node.rows, Gate::Open, &request, &ContentDigests::new());
        if !batch.is_empty() {
            node.replica.commit::<_, MutantRules>(&batch);
            batch.items.into_iter().for_each(|(_, change)| node.rows.commit(change));
            ctx.store();
        }
        if let Response::Values(values) = &mut response {
            for value in values {
                value.bytes = value.bytes.filter(|_| request.needs_bytes(NodeId(me.into()), value.dot));
            }
        }
        ctx.send(from, Message::Response(round, response));
    }

    fn hear(
        &self,
        client: &mut Self::Client,
        from: Party,
        message: Message,
        ctx: &mut Context<'_, Message>,
    ) -> Option<Outcome> {
        let (Message::Response(round, response), Party::Node(node)) = (message, from) else {
            return None;
        };
        self.drive(client, Input::Response(round, NodeId(node.into()), response), ctx)
    }

    /// The oldest value, which differs between replicas if one has kept a value that another has replaced.
    fn value(node: &Node) -> Option<OpIndex> {
        node.rows.item.entries.keys().next().map(writer)
    }

    fn payload(message: &Message) -> usize {
        values_in(message).iter().filter(|value| value.bytes.is_some()).count()
    }

    fn invariant(&self, state: &State<Self>) -> bool {
        keeps_writes(state)
    }

    fn show_message(message: &Message) -> String {
        let values = show(values_in(message).iter().map(|value| &value.dot));
        match message {
            Message::Request(_, Request::Write(_)) => format!("write {values}"),
            Message::Request(_, Request::Read(_)) => "read".to_owned(),
            Message::Request(_, Request::Offer(offer) | Request::Watch(_, offer)) => {
                format!("offer {values}, replaced {}", show(&offer.gone))
            }
            Message::Response(_, Response::Values(_)) => format!("has {values}"),
            Message::Response(_, response) => workbench::show::words(response),
        }
    }

    fn show_node(node: &Node) -> Vec<(String, String)> {
        let item = &node.rows.item;
        vec![
            ("values".to_owned(), show(item.entries.keys())),
            ("replaced before arrival".to_owned(), show(&item.early)),
        ]
    }

    fn show_client(_: &Self::Client) -> String {
        String::new()
    }
}

const K2V: Causal = Causal { replaces_earlier_writes: false, defect: Defect::None };
const LAST_WRITER_WINS: Causal = Causal { replaces_earlier_writes: true, ..K2V };

pub(crate) fn last_writer_wins() -> Claim {
    const FLAWED: Causal = Causal { defect: Defect::AcceptsReplacedWrite, ..LAST_WRITER_WINS };
    Claim {
        name: "lww",
        sentence: "Last-writer-wins converges on the write with the latest timestamp. It discards writes that no client \
                   has read, and even a later write if that writer's clock is behind.",
        source: "the K2V protocol with timestamps instead of tokens",
        sizes: vec![
            keeps(&LAST_WRITER_WINS, Converges, "W|W", NO_CRASHES, 1_793),
            // A depth-first search finds this violation much sooner.
            Size { search: Search::Exhaustive, ..breaks(&LAST_WRITER_WINS, ReadAfterWrite, "W;R|W", NO_CRASHES) },
            breaks(&LAST_WRITER_WINS, KEEPS_WRITES, "W;W;R", NO_CRASHES),
        ],
        mutants: vec![mutant(
            "lww-accepts-older-write",
            "a replica discards a write that arrives after a newer one",
            breaks(&FLAWED, Converges, "W|W", NO_CRASHES),
        )],
    }
}

pub(crate) fn k2v() -> Claim {
    const FLAWED: Causal = Causal { defect: Defect::ReadsMinority, ..K2V };
    Claim {
        name: "k2v",
        sentence: "A K2V item keeps every write that no client has read and replaced. It costs as much as \
                   last-writer-wins.",
        source: "docs/design/k2v.md; its own claims are K1 to K6",
        sizes: vec![
            keeps(&K2V, ReadAfterWrite, "W|R", NO_CRASHES, 3_977),
            keeps(&K2V, KEEPS_WRITES, "W;W;R", NO_CRASHES, 2_028),
        ],
        mutants: vec![mutant(
            "k2v-reads-minority",
            "a read needs the responses of a majority",
            breaks(&FLAWED, KEEPS_WRITES, "W;R", NO_CRASHES),
        )],
    }
}
