//! The steps of a [`Once`] after scripted replies.

use alloc::vec;
use alloc::vec::Vec;

use super::tests::Text;
use super::{Attempt, Content, Input, Once, OnceOutcome, OpId, Reply, Route, Step};
use crate::flaw::Sound;
use crate::machine::Machine;
use crate::quorum::{NodeId, ReplicaSets};
use crate::stamp::Stamp;

const STAMP: Stamp = Stamp::new(10, 1);
const NEWER: Stamp = Stamp::new(20, 2);
const NACK: Reply<Text> = Reply::Nack { seen: NEWER };
const WRITTEN: Next = Next::Done(OnceOutcome::Written(STAMP));

/// A step, with the numbers of its recipients.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    Wait,
    Reserve(Vec<u64>),
    Send(Vec<u64>),
    Again,
    Done(OnceOutcome),
}

struct Driver {
    write: Once<Text, Sound>,
    sets: ReplicaSets,
    round: u32,
}

fn sets(replicas: u64) -> ReplicaSets {
    ReplicaSets::new(vec![(0..replicas).map(NodeId).collect()])
}

/// The route of a coordinator on replica 0.
fn route(silent: &[u64]) -> Route {
    Route { near: Some(NodeId(0)), silent: silent.iter().copied().map(NodeId).collect() }
}

impl Driver {
    fn start(replicas: u64, silent: &[u64]) -> (Self, Next) {
        let content = Content::Value(Text("a"));
        let mut driver = Driver {
            write: Once::new(sets(replicas), route(silent), OpId::default(), content, NEWER.time + 1),
            sets: sets(replicas),
            round: 0,
        };
        let next = driver.on(Input::Start(STAMP));
        (driver, next)
    }

    /// A write to three replicas, of which the near one has agreed.
    fn offering(silent: &[u64]) -> Self {
        let (mut driver, next) = Driver::start(3, silent);
        assert_eq!(next, Next::Reserve(vec![0]));
        let responsive = [1, 2].into_iter().filter(|node| !silent.contains(node));
        assert_eq!(driver.reply(0, Reply::Accept), Next::Send(responsive.collect()));
        driver
    }

    fn on(&mut self, input: Input<Text>) -> Next {
        match self.write.on(input) {
            Step::Wait => Next::Wait,
            Step::Again { .. } => Next::Again,
            Step::Done(outcome) => Next::Done(outcome),
            Step::Ask(ask) => {
                self.round = ask.round;
                let nodes = ask.audience.recipients(&self.sets).iter().map(|node| node.0).collect();
                match ask.request.reserved_kind() {
                    Some(_) => Next::Reserve(nodes),
                    None => Next::Send(nodes),
                }
            }
        }
    }

    fn reply(&mut self, from: u64, reply: Reply<Text>) -> Next {
        self.on(Input::Reply(self.round, NodeId(from), reply))
    }

    fn decline(&mut self, from: u64) -> Next {
        self.on(Input::Declined(self.round, NodeId(from)))
    }
}

#[test]
fn near_replica_receives_the_value_after_the_first_acceptance_in_the_same_round() {
    let mut driver = Driver::offering(&[]);
    let round = driver.round;
    assert_eq!(driver.reply(2, NACK), Next::Wait);
    assert_eq!(driver.reply(1, Reply::Accept), Next::Send(vec![0]));
    assert_eq!(driver.round, round);
    assert_eq!(driver.reply(0, Reply::Accept), WRITTEN);
}

#[test]
fn sole_replica_needs_no_reservation() {
    let (mut driver, next) = Driver::start(1, &[]);
    assert_eq!(next, Next::Send(vec![0]));
    assert_eq!(driver.reply(0, Reply::Accept), WRITTEN);
}

#[test]
fn write_takes_a_second_stamp_only_after_every_recipient_has_rejected_the_first() {
    let mut driver = Driver::offering(&[]);
    assert_eq!(driver.reply(1, NACK), Next::Wait);
    assert_eq!(driver.on(Input::StragglerTimeout), Next::Wait);
    assert_eq!(driver.write.on_deadline(), OnceOutcome::Unknown);
    assert_eq!(driver.decline(2), Next::Again);
    assert_eq!(driver.write.on_deadline(), OnceOutcome::NoQuorum);
    let beyond_until = Stamp::new(NEWER.time + 2, 1);
    assert_eq!(driver.on(Input::Again(beyond_until)), Next::Done(OnceOutcome::NoQuorum));
}

#[test]
fn inconclusive_reply_ends_a_rejected_write_with_an_unknown_outcome() {
    let mut driver = Driver::offering(&[]);
    assert_eq!(driver.on(Input::Inconclusive(driver.round, NodeId(1))), Next::Wait);
    assert_eq!(driver.reply(2, Reply::Gated), Next::Done(OnceOutcome::Unknown));
}

#[test]
fn silent_replica_receives_an_offer_only_when_it_responds_again_or_is_needed() {
    let mut driver = Driver::offering(&[2]);
    assert_eq!(driver.on(Input::StragglerTimeout), Next::Wait);
    assert_eq!(driver.on(Input::Route(route(&[]))), Next::Send(vec![2]));
    assert_eq!(Driver::offering(&[2]).decline(1), Next::Send(vec![2]));
    assert_eq!(Driver::offering(&[2]).reply(1, NACK), Next::Again);
    assert_eq!(Driver::offering(&[2]).reply(1, Reply::Accept), Next::Send(vec![0, 2]));
}

#[test]
fn write_reserves_at_a_majority_if_its_near_replica_cannot_agree() {
    let events = [
        Input::Declined(1, NodeId(0)),
        Input::Reply(1, NodeId(0), Reply::Gated),
        Input::Reply(1, NodeId(0), Reply::TooFarAhead),
        Input::StragglerTimeout,
        Input::Route(route(&[0])),
    ];
    for event in events {
        let (mut driver, _) = Driver::start(3, &[]);
        assert_eq!(driver.on(event), Next::Reserve(vec![0, 1, 2]));
    }
    assert_eq!(Driver::start(3, &[1, 2]).1, Next::Reserve(vec![0, 1, 2]));
    assert_eq!(Driver::start(4, &[]).1, Next::Reserve(vec![0, 1, 2, 3]));
}

#[test]
fn write_whose_offer_was_open_at_a_view_change_keeps_its_stamp() {
    let mut driver = Driver::offering(&[]);
    assert_eq!(driver.on(Input::View(sets(3))), Next::Reserve(vec![0]));
    assert_eq!(driver.reply(0, NACK), Next::Reserve(vec![0, 1, 2]));
    assert_eq!(driver.reply(0, NACK), Next::Wait);
    assert_eq!(driver.reply(1, NACK), Next::Done(OnceOutcome::Unknown));
}

#[test]
fn value_goes_to_all_replicas_if_an_audience_cannot_name_them() {
    let (mut driver, _) = Driver::start(70, &[69]);
    let last = (0..36).map(|node| driver.reply(node, Reply::Accept)).last();
    assert_eq!(last, Some(Next::Send((0..70).collect())));
}
