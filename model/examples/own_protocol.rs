//! A protocol that is defined outside the model checker: write to all nodes, and read from the nearest one.
//!
//! Run it with `cargo run --profile test -p trellis-model --example own_protocol`, or copy it to a new file in this
//! directory. `docs/development/workbench.md` explains the scripts and the guarantees.

use std::error::Error;
use std::io::{self, Write};

use trellis_model::operations::coordinator::Outcome;
use trellis_model::operations::value::OpIndex;
use trellis_model::workbench::guarantee::Guarantee;
use trellis_model::workbench::trial::NO_CRASHES;
use trellis_model::workbench::{Conditions, Context, Links, Membership, Nodes, Party, Protocol, Request, check};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct WriteAll;

/// A value is identified by the operation that wrote it. `None` is a missing object.
type Value = Option<OpIndex>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    value: Value,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Message {
    Read,
    Found(Value),
    Store(Value),
    Stored,
}

impl Protocol for WriteAll {
    type Message = Message;
    type Node = Node;
    /// The nodes that have confirmed the write.
    type Client = Nodes;

    const LINKS: Links = Links::Unordered;
    const MEMBERSHIP: Membership = Membership::Fixed;
    const CONDITIONS: Conditions = Conditions::NotOffered;

    fn begin(&self, request: Request, ctx: &mut Context<'_, Message>) -> Nodes {
        if request.is_read() {
            ctx.send(Party::Node(ctx.nearest), Message::Read);
        } else {
            let (value, _) = request.apply(None);
            ctx.send_all(&Message::Store(value));
        }
        Nodes::default()
    }

    fn serve(&self, node: &mut Node, from: Party, message: Message, ctx: &mut Context<'_, Message>) {
        match message {
            Message::Read => ctx.send(from, Message::Found(node.value)),
            Message::Store(value) => {
                node.value = value;
                ctx.store();
                ctx.send(from, Message::Stored);
            }
            Message::Found(_) | Message::Stored => {}
        }
    }

    fn hear(
        &self,
        confirmed: &mut Nodes,
        from: Party,
        message: Message,
        ctx: &mut Context<'_, Message>,
    ) -> Option<Outcome> {
        match message {
            Message::Found(value) => Some(Outcome::Found(value)),
            Message::Stored => {
                confirmed.add(from);
                (confirmed.count() == ctx.config.members.len()).then_some(Outcome::Wrote)
            }
            Message::Read | Message::Store(_) => None,
        }
    }

    fn value(node: &Node) -> Value {
        node.value
    }

    fn payload(message: &Message) -> usize {
        usize::from(matches!(message, Message::Found(_) | Message::Store(_)))
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    // One client writes, while another reads twice.
    for guarantee in [Guarantee::ReadAfterWrite, Guarantee::Linearizable] {
        writeln!(io::stdout(), "{}", check(&WriteAll, guarantee, "W|RR", NO_CRASHES)?)?;
    }
    Ok(())
}

#[test]
fn reads_follow_writes_but_are_not_linearizable() {
    let finding = |guarantee| check(&WriteAll, guarantee, "W|RR", NO_CRASHES).unwrap();
    assert!(finding(Guarantee::ReadAfterWrite).holds());
    let violation = finding(Guarantee::Linearizable).to_string();
    assert!(violation.ends_with("violated: linearizable\n"), "{violation}");
}
