//! The measured costs and availability of one protocol.

use super::run::{Measurement, Run};
use super::zones::{Delays, Zones};
use crate::operations::script::Kind;
use crate::operations::value::Condition;
use crate::workbench::{Conditions, Links, Membership, Protocol};

/// Delays in which every message takes half a round trip, regardless of its zones.
const UNIFORM: Delays = [[HALF_ROUND_TRIP_US; 3]; 3];
const HALF_ROUND_TRIP_US: u64 = 500;

/// The assumed size of an object's row, in bytes.
pub const VALUE_BYTES: u64 = 4096;
/// The assumed size of a message without its values, in bytes: names, stamps, framing and authentication.
pub const HEADER_BYTES: u64 = 128;

/// The costs of a protocol on three nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sheet {
    /// The protocol's assumption about message order.
    pub links: Links,
    /// How failed nodes are replaced.
    pub membership: Membership,
    /// A write to an idle register that already has a value.
    pub write: Costs,
    /// A read of such a register.
    pub read: Costs,
    /// A write on the condition that a value exists, or `None` if the protocol has no conditional writes.
    pub conditional: Option<Costs>,
    /// The availability with one and with two failed nodes.
    pub survives: [Availability; 2],
}

/// The costs of one kind of operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Costs {
    /// The cost when all links have the same delay.
    pub alike: Measurement,
    /// The latency for a client in each zone, in microseconds.
    pub zones_us: Vec<u64>,
}

/// The number of combinations of failed nodes in which an operation still finishes, whichever live node is nearest to
/// the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Availability {
    /// The number of failed nodes.
    pub dead: u32,
    /// The number of combinations of that many failed nodes.
    pub choices: usize,
    /// The number of combinations in which a write finishes.
    pub writes: usize,
    /// The number of combinations in which a read finishes.
    pub reads: usize,
    /// The lower of `writes` and `reads`, measured after the failed nodes have been removed from the configuration, or
    /// `None` if the membership is fixed.
    pub removed: Option<usize>,
}

impl Costs {
    /// The number of round trips until the client receives the response.
    pub fn round_trips(&self) -> f64 {
        self.alike.time_us as f64 / (2 * HALF_ROUND_TRIP_US) as f64
    }

    /// The number of bytes that are sent over the network.
    pub fn bytes(&self) -> u64 {
        self.alike.messages * HEADER_BYTES + self.alike.payloads * VALUE_BYTES
    }
}

/// Measures a protocol, with its latencies in these zones.
pub fn sheet<P: Protocol>(protocol: &P, zones: &Zones) -> Sheet {
    let costs = |kind| costs(protocol, kind, zones);
    Sheet {
        links: P::LINKS,
        membership: P::MEMBERSHIP,
        write: costs(Kind::Write),
        read: costs(Kind::Read),
        conditional: (P::CONDITIONS == Conditions::Offered).then(|| costs(Kind::Put(Condition::Present))),
        survives: [1, 2].map(|failed| availability(protocol, failed)),
    }
}

fn costs<P: Protocol>(protocol: &P, kind: Kind, zones: &Zones) -> Costs {
    let measured = |zones: &Zones, zone: usize| {
        let mut run = run_after_write(protocol, zones.clone());
        let (_, measurement) = run.perform(kind, zone).expect("an operation finishes when no node has failed");
        measurement
    };
    Costs {
        alike: measured(&Zones::with_one_node_each(UNIFORM), 0),
        zones_us: (0..zones.names().len()).map(|zone| measured(zones, zone).time_us).collect(),
    }
}

fn run_after_write<P: Protocol>(protocol: &P, zones: Zones) -> Run<P> {
    let mut run = Run::new(protocol.clone(), zones);
    run.perform(Kind::Write, 0);
    run
}

fn availability<P: Protocol>(protocol: &P, failed: u32) -> Availability {
    let combinations: Vec<u8> = (0_u8..8).filter(|nodes| nodes.count_ones() == failed).collect();
    let count_finishing = |kind: Kind, removal: Removal| {
        let finishes = combinations.iter().filter(|nodes| finishes(protocol, kind, **nodes, removal));
        finishes.count()
    };
    let removed = || count_finishing(Kind::Write, Removal::Removed).min(count_finishing(Kind::Read, Removal::Removed));
    Availability {
        dead: failed,
        choices: combinations.len(),
        writes: count_finishing(Kind::Write, Removal::None),
        reads: count_finishing(Kind::Read, Removal::None),
        removed: (P::MEMBERSHIP != Membership::Fixed).then(removed),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Removal {
    None,
    Removed,
}

/// Whether an operation finishes from the zone of every live node, if the nodes in the bit mask `failed` have failed.
fn finishes<P: Protocol>(protocol: &P, kind: Kind, failed: u8, removal: Removal) -> bool {
    let has_failed = |node: &u8| failed & (1 << node) != 0;
    (0..3).filter(|node| !has_failed(node)).all(|nearest| {
        let mut run = run_after_write(protocol, Zones::with_one_node_each(UNIFORM));
        for node in (0..3).filter(has_failed) {
            run.crash(node);
        }
        for node in (0..3).filter(|node| removal == Removal::Removed && has_failed(node)) {
            run.remove(node);
        }
        run.perform(kind, usize::from(nearest)).is_some()
    })
}
