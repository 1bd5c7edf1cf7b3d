//! `progress`: operations terminate.
//!
//! [`crate::operations::script`] explains the scripts. In titles, a "dead" replica has failed permanently.

use stateright::Property;

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size};
use crate::worlds::rows::search::drain::{nothing_is_stuck, operations_finish};
use crate::worlds::rows::{Clocks, Resend, World};

pub(super) fn claim() -> Claim {
    Claim {
        name: "progress",
        sentence: "While a majority responds and lost messages are resent, every client has a response in every terminal \
             state, and from every state all operations finish if they run one after another with stamps above all \
             others. A client's write whose offer only a failed replica has left unanswered ends at its deadline.",
        source: "own; obstruction freedom as in Paxos (Lamport 2001), with back-off for the rest",
        sizes: vec![
            Size::small("W|INM", "available", 27_657, with_liveness).took(1),
            Size::small("INM|INM", "one dead replica, clocks in order", 13_826, one_failed).took(0),
            Size::small("W|RR", "one dead replica", 256, one_failed).took(0),
            Size::small("W|W", "once AB", 3_538, |world| {
                with_liveness(world);
                world.write_once("AB");
            }),
            Size::small("W|W|R", "once B-, one dead replica", 37_672, |world| {
                one_failed(world);
                world.write_once("B-");
            }),
            Size::long_breadth_first("INM|INM|INM", "one dead replica, clocks in order", one_failed),
            Size::long_breadth_first("W|INM|R", "one dead replica, clocks in order", one_failed),
        ],
        mutants: vec![
            Mutant::configured(
                "two-dead",
                "a majority responds",
                Size::breadth_first("W|R", "two dead replicas", two_failed),
            ),
            Mutant::configured(
                "lost-for-good",
                "a request whose reply was lost is resent",
                Size::breadth_first("W|RR", "one dead replica, no resends", without_resends),
            ),
            Mutant::rule(
                Flaw::GatewaysElect,
                Size::breadth_first(
                    "ELECT|ELECT",
                    "one dead replica, one dead gateway, clocks in order",
                    failed_gateway,
                ),
            ),
        ],
    }
}

fn with_liveness(world: &mut World) {
    world.resend = Resend::Allowed;
    world.claims = vec![
        Property::always("nothing is stuck", nothing_is_stuck),
        Property::always("all operations finish", operations_finish),
    ];
}

fn one_failed(world: &mut World) {
    with_liveness(world);
    world.clocks = Clocks::InOrder;
    world.dead = vec![0];
}

fn two_failed(world: &mut World) {
    one_failed(world);
    world.dead = vec![0, 1];
}

fn failed_gateway(world: &mut World) {
    one_failed(world);
    world.gateways = 1;
}

fn without_resends(world: &mut World) {
    one_failed(world);
    world.resend = Resend::Never;
}
