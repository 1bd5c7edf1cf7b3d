//! Runs a protocol in simulated time. Nodes fail only on request, and a message takes the delay between its zones.
//!
//! Handlers take no time, and durable writes only break ties: of two messages that arrive together, the one that waited
//! for fewer durable writes is handled first. The last message that an operation waits for is therefore on its critical
//! path.

use std::collections::BTreeMap;

use super::zones::{NODES, Zones};
use crate::operations::coordinator::Outcome;
use crate::operations::script::Kind;
use crate::operations::value::{Key, OpIndex};
use crate::workbench::state::{Envelope, Origin, Progress};
use crate::workbench::{Party, Protocol, Request, Sent, State};

/// A simulation of one register and its nodes.
#[derive(Debug)]
pub struct Run<P: Protocol> {
    protocol: P,
    zones: Zones,
    state: State<P>,
    /// The zone of each operation's client.
    client_zones: Vec<usize>,
    queue: BTreeMap<DeliveryOrder, Envelope<P::Message>>,
    sent: u64,
    payloads: BTreeMap<Party, u64>,
}

/// The order of delivery: the arrival time in microseconds, then the number of durable writes that the message waited
/// for, then the order of sending.
type DeliveryOrder = (u64, u32, u64);

/// The measured cost of one operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Measurement {
    /// The time until the client received the response, in microseconds.
    pub time_us: u64,
    /// The number of sequential durable writes that the response waited for.
    pub durable: u32,
    /// The number of messages, including those that followed the response.
    pub messages: u64,
    /// The number of values that those messages carried.
    pub payloads: u64,
    /// The largest number of values that a single party sent.
    pub most_from_one: u64,
}

impl<P: Protocol> Run<P> {
    /// Creates a simulation with three empty nodes.
    pub fn new(protocol: P, zones: Zones) -> Self {
        Run {
            protocol,
            zones,
            state: State::new(NODES, NODES, 0),
            client_zones: Vec::new(),
            queue: BTreeMap::new(),
            sent: 0,
            payloads: BTreeMap::new(),
        }
    }

    /// Crashes a node.
    pub fn crash(&mut self, node: u8) {
        self.state.nodes[usize::from(node)] = None;
    }

    /// Removes a node from the configuration, and notifies all remaining members.
    pub fn remove(&mut self, node: u8) {
        let next = self.state.newest().without(node);
        self.state.configs.push(next.clone());
        for member in next.members {
            let sent = self.state.inform(&self.protocol, member);
            self.send_all((0, 0), Party::Node(member), sent);
        }
        self.drain(None);
    }

    /// Runs an operation from a client in `zone` until no message is in flight. Returns `None` if the client receives
    /// no response.
    pub fn perform(&mut self, kind: Kind, zone: usize) -> Option<(Outcome, Measurement)> {
        let op = OpIndex(self.state.ops.len() as u8);
        self.state.ops.push(Progress::Waiting);
        self.client_zones.push(zone);
        self.payloads.clear();
        let origin = Origin {
            epoch: self.state.newest().epoch,
            nearest: self.zones.nearest(zone),
            key: Key::default(),
            previous: None,
        };
        let sent = self.state.begin(&self.protocol, Request { op, kind }, origin);
        self.send_all((0, 0), Party::Client(op), sent);
        let measurement = self.drain(Some(op))?;
        Some((self.state.outcome(op)?.clone(), measurement))
    }

    /// Delivers messages until none is in flight. Returns the cost of `op` if it received a response.
    fn drain(&mut self, op: Option<OpIndex>) -> Option<Measurement> {
        let mut measurement = None;
        let mut messages = 0;
        while let Some(((time, durable, _), envelope)) = self.queue.pop_first() {
            messages += 1;
            let to = envelope.to;
            let sent = self.state.receive(&self.protocol, envelope);
            self.send_all((time, durable), to, sent);
            if measurement.is_none() && op.is_some_and(|op| self.state.outcome(op).is_some()) {
                measurement = Some((time, durable));
            }
        }
        measurement.map(|(time_us, durable)| Measurement {
            time_us,
            durable,
            messages,
            payloads: self.payloads.values().sum(),
            most_from_one: self.payloads.values().copied().max().unwrap_or(0),
        })
    }

    fn send_all(&mut self, (time, durable): (u64, u32), from: Party, sent: Vec<Sent<P::Message>>) {
        for sent in sent {
            let delay = if from == sent.to { 0 } else { self.zones.delay_us(self.zone(from), self.zone(sent.to)) };
            self.sent += 1;
            *self.payloads.entry(from).or_default() += P::payload(&sent.message) as u64;
            let order = (time + delay, durable + sent.stores, self.sent);
            self.queue.insert(order, Envelope::of(from, sent));
        }
    }

    fn zone(&self, party: Party) -> usize {
        match party {
            Party::Node(node) => self.zones.zone_of(node),
            Party::Client(op) => self.client_zones[usize::from(op.0)],
        }
    }
}
