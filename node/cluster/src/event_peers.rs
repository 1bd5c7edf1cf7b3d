//! Nodes ask each other whether older events of a key wait there ([`crate::events`]).

use bytes::Bytes;
use trellis_env::Boxed;
use trellis_env::tags::message::EVENTS;
use trellis_link::{Message, SINCE_EVENTS};
use trellis_spec::events::Answer;
use trellis_spec::quorum::NodeId;

use crate::coordinator::Coordinator;
use crate::coordinator::quorum::calls::Calls;
use crate::events::{Asked, Heard, Nodes};
use crate::health::format::in_use;
use crate::replica::Replica;
use crate::wire::{decode, encode};

impl Replica {
    /// Answers a question of a peer; nothing if the message is none.
    pub(crate) fn answer_events(&self, message: &Message) -> Option<Message> {
        let asked = decode::<Vec<Asked>>(message.head.strip_prefix(&[EVENTS])?);
        let answers = match (asked, &self.events) {
            (Ok(asked), None) => vec![Answer::Clear; asked.len()],
            // Where the row store has closed itself nothing is told any more, so nobody may wait for it.
            (Ok(asked), Some(events)) if self.cells.check().is_ok() => events.answer_peer(&asked),
            (Ok(_) | Err(_), _) => Vec::new(),
        };
        Some(Message {
            head: encode(&answers),
            body: Bytes::new(),
        })
    }
}

/// Gives the webhook sender access to the other nodes of the cluster.
pub struct EventPeers {
    calls: Calls,
}

impl EventPeers {
    pub fn new(coordinator: &Coordinator) -> Self {
        EventPeers {
            calls: coordinator.calls.clone(),
        }
    }
}

impl Nodes for EventPeers {
    fn me(&self) -> NodeId {
        self.calls.me
    }

    fn all(&self) -> Vec<NodeId> {
        let known = self.calls.replica.layouts().now();
        let knowledge = &known.peer.knowledge;
        let members = in_use(knowledge).flat_map(|layout| &layout.members);
        let mut nodes: Vec<NodeId> = members.map(|member| member.id).chain([self.calls.me]).collect();
        nodes.retain(|node| !knowledge.lost().contains(node));
        nodes
    }

    fn ask<'a>(&'a self, node: NodeId, asked: &'a [Asked]) -> Boxed<'a, Heard> {
        Box::pin(async move {
            if !self.calls.speaks(node, SINCE_EVENTS) {
                return Heard::Unable;
            }
            let message = Message {
                head: [&[EVENTS], &encode(&asked)[..]].concat().into(),
                body: Bytes::new(),
            };
            let answer = self.calls.send_once(node, message).await;
            let answers = answer.and_then(|answer| decode(&answer.head).ok());
            answers.map_or(Heard::Nothing, Heard::Answers)
        })
    }
}
