//! Scripted scenarios on one register, with the real attempts and the real replica rule.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;

use super::*;
use crate::flaw::Sound;
use crate::quorum::{NodeId, ReplicaSets};
use crate::stamp::Stamp;

/// A value for tests, without a body.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Text(pub(crate) &'static str);

impl Value for Text {
    fn head(&self) -> Self {
        self.clone()
    }
    fn is_whole(&self) -> bool {
        true
    }
    fn keeps_stamp(&self) -> bool {
        self.0 == "gate"
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct IfAbsent(Text);

impl Change<Text> for IfAbsent {
    fn decide(&self, current: Option<&Accepted<Text>>) -> Decision<Text> {
        match current.and_then(|accepted| accepted.content.live()) {
            None => Decision::Write(Content::Value(self.0.clone())),
            Some(_) => Decision::Refuse,
        }
    }
}

fn stamp(time: u64) -> Stamp {
    Stamp::new(time, 1)
}

fn op(id: u8) -> OpId {
    OpId([id; 16])
}

/// Three replicas of one row. The `reachable` argument of a method lists those that are reachable.
struct Replicas(BTreeMap<NodeId, Cell<Text>>);

impl Replicas {
    fn new() -> Self {
        Replicas((1..=3).map(|id| (NodeId(id), Cell::default())).collect())
    }

    fn sets() -> ReplicaSets {
        ReplicaSets::new(vec![vec![NodeId(1), NodeId(2), NodeId(3)]])
    }

    fn serve(&mut self, node: NodeId, request: &Request<Text>) -> Reply<Text> {
        let cell = self.0.get_mut(&node).unwrap();
        let served = cell.serve::<Sound>(Stamp::ZERO, request);
        if let Some(changed) = served.changed {
            *cell = changed;
        }
        served.reply
    }

    /// Runs an attempt to completion while only the replicas in `reachable` reply. `times` supplies the fresh stamps.
    fn run<A: Attempt<Text>>(&mut self, attempt: &mut A, reachable: &[u64], times: &[u64]) -> A::Outcome {
        let mut times = times.iter().copied();
        let mut fresh = move || stamp(times.next().expect("the scenario supplies enough stamps"));
        let mut step = attempt.start(fresh());
        loop {
            step = match step {
                Step::Done(outcome) => return outcome,
                Step::Again { .. } => attempt.again(fresh()),
                Step::Wait => return attempt.on_deadline(),
                Step::Ask(round_request) => {
                    let mut next = Step::Wait;
                    for node in reachable.iter().map(|id| NodeId(*id)) {
                        if matches!(next, Step::Wait) && matches!(round_request.audience, Audience::All) {
                            let reply = self.serve(node, &round_request.request);
                            next = attempt.on_reply(round_request.round, node, reply);
                        }
                    }
                    if matches!(next, Step::Wait) { attempt.on_straggler_timeout() } else { next }
                }
            };
        }
    }

    fn write(&mut self, id: u8, value: &'static str, reachable: &[u64], times: &[u64]) -> WriteOutcome {
        let content = Content::Value(Text(value));
        self.run(
            &mut Write::<_, Sound>::new(WriteMode::Available, Self::sets(), op(id), content, u64::MAX),
            reachable,
            times,
        )
    }

    fn read(&mut self, reachable: &[u64], times: &[u64]) -> Option<&'static str> {
        match self.run(&mut Read::<_, Sound>::new(Self::sets(), Fetch::Full), reachable, times) {
            ReadOutcome::Found(found) => found.and_then(|accepted| accepted.content.live().map(|text| text.0)),
            outcome @ (ReadOutcome::Gated | ReadOutcome::NoQuorum) => panic!("{outcome:?}"),
        }
    }

    fn create(&mut self, id: u8, value: &'static str, reachable: &[u64], times: &[u64]) -> ConditionalOutcome<Text> {
        let change = IfAbsent(Text(value));
        self.run(&mut Conditional::<_, _, Sound>::new(Self::sets(), op(id), change, u64::MAX), reachable, times)
    }
}

#[test]
fn a_write_that_reached_two_of_three_is_read_by_any_two() {
    let mut replicas = Replicas::new();
    assert_eq!(replicas.write(1, "a", &[1, 2], &[10]), WriteOutcome::Written(stamp(10)));
    for pair in [[1, 2], [2, 3], [1, 3]] {
        assert_eq!(replicas.read(&pair, &[0]), Some("a"));
    }
}

#[test]
fn read_writes_a_minority_value_back_to_a_majority() {
    let mut replicas = Replicas::new();
    assert_eq!(replicas.write(1, "a", &[1], &[10]), WriteOutcome::Unknown);
    assert_eq!(replicas.read(&[2, 3], &[0]), None);
    assert_eq!(replicas.read(&[1, 2], &[0]), Some("a"));
    assert_eq!(replicas.read(&[2, 3], &[0]), Some("a"));
}

#[test]
fn write_from_a_slow_clock_retries_in_available_mode() {
    let mut replicas = Replicas::new();
    replicas.write(1, "a", &[1, 2, 3], &[50]);
    assert_eq!(replicas.write(2, "b", &[1, 2, 3], &[20, 60]), WriteOutcome::Written(stamp(60)));
    assert_eq!(replicas.read(&[1, 3], &[0]), Some("b"));
}

#[test]
fn second_conditional_create_fails_on_the_value_of_the_first() {
    let mut replicas = Replicas::new();
    assert!(matches!(replicas.create(1, "a", &[1, 2], &[10]), ConditionalOutcome::Written(_)));
    let outcome = replicas.create(2, "b", &[2, 3], &[20]);
    assert!(
        matches!(outcome, ConditionalOutcome::Refused(Some(accepted)) if accepted.op == op(1) && accepted.ballot == stamp(20))
    );
    assert_eq!(replicas.read(&[1, 3], &[30]), Some("a"));
}

#[test]
fn a_promise_left_by_a_dead_coordinator_does_not_stop_a_read() {
    let mut replicas = Replicas::new();
    replicas.write(1, "a", &[1], &[10]);
    let prepare = Request::Prepare { ballot: stamp(40), purpose: Purpose::Propose };
    replicas.serve(NodeId(2), &prepare);
    replicas.serve(NodeId(3), &prepare);
    assert_eq!(replicas.read(&[1, 2], &[0, 50]), Some("a"));
    assert_eq!(replicas.read(&[2, 3], &[0]), Some("a"));
}

#[test]
fn retry_that_finds_its_own_proposal_does_not_reevaluate_the_condition() {
    let mut replicas = Replicas::new();
    let mut attempt = Conditional::<_, _, Sound>::new(Replicas::sets(), op(1), IfAbsent(Text("a")), u64::MAX);
    replicas.propose_to_one(&mut attempt);
    // A reader writes the proposal back to replica 2, so the proposer finds its own value when it retries.
    assert_eq!(replicas.read(&[1, 2], &[0, 20]), Some("a"));
    let retry = attempt.again(stamp(30));
    let outcome = replicas.resume(&mut attempt, retry, &[1, 2, 3]);
    assert!(
        matches!(outcome, Some(ConditionalOutcome::Written(accepted)) if accepted.op == op(1)),
        "the condition was evaluated on the operation's own proposal"
    );
}

/// A conditional create has reached one replica when another coordinator settles the row on the other two, under a
/// higher ballot. No other value was created, so the retry succeeds instead of reporting a conflict.
#[test]
fn concurrent_settle_does_not_fail_a_conditional_write() {
    for is_deleted in [false, true] {
        let mut replicas = Replicas::new();
        if is_deleted {
            let sets = Replicas::sets();
            let tombstone = Content::Tombstone;
            let mut delete = Write::<_, Sound>::new(WriteMode::Strict, sets, op(2), tombstone, u64::MAX);
            replicas.run(&mut delete, &[1, 2, 3], &[5]);
        }
        let change = IfAbsent(Text("a"));
        let mut attempt = Conditional::<_, _, Sound>::new(Replicas::sets(), op(1), change, u64::MAX);
        replicas.propose_to_one(&mut attempt);
        let mut settle = Settle::<_, Sound>::new(Replicas::sets(), 0);
        let settled = replicas.run(&mut settle, &[2, 3], &[20]);
        assert!(matches!(settled, SettleOutcome::Settled(_)));
        let retry = attempt.again(stamp(30));
        let outcome = replicas.resume(&mut attempt, retry, &[1, 2, 3]);
        assert!(matches!(outcome, Some(ConditionalOutcome::Written(_))), "{outcome:?}");
    }
}

impl Replicas {
    /// Starts a conditional write, for which two replicas make a promise and only one accepts the value.
    fn propose_to_one(&mut self, attempt: &mut Conditional<Text, IfAbsent, Sound>) {
        let mut step = attempt.start(stamp(10));
        for reachable in [[1, 2].as_slice(), &[1]] {
            let Step::Ask(round_request) = step else { panic!("{step:?}") };
            step = Step::Wait;
            for node in reachable.iter().map(|id| NodeId(*id)) {
                let reply = self.serve(node, &round_request.request);
                step = attempt.on_reply(round_request.round, node, reply);
            }
        }
        assert_eq!(step, Step::Wait);
    }

    fn resume<A: Attempt<Text>>(
        &mut self,
        attempt: &mut A,
        mut step: Step<Text, A::Outcome>,
        reachable: &[u64],
    ) -> Option<A::Outcome> {
        let mut requests: Vec<RoundRequest<Text>> = Vec::new();
        loop {
            match step {
                Step::Done(outcome) => return Some(outcome),
                Step::Wait | Step::Again { .. } => return None,
                Step::Ask(round_request) => requests.push(round_request),
            }
            let round_request = requests.pop()?;
            step = Step::Wait;
            for node in reachable.iter().map(|id| NodeId(*id)) {
                if matches!(step, Step::Wait) {
                    let reply = self.serve(node, &round_request.request);
                    step = attempt.on_reply(round_request.round, node, reply);
                }
            }
        }
    }
}

fn other_sets() -> ReplicaSets {
    ReplicaSets::new(vec![vec![NodeId(1), NodeId(2), NodeId(3)], vec![NodeId(3), NodeId(4), NodeId(5)]])
}

#[test]
fn view_change_resends_a_write_under_its_stamp_and_discards_earlier_replies() {
    let content = Content::Value(Text("a"));
    let mut write = Write::<_, Sound>::new(WriteMode::Strict, Replicas::sets(), op(1), content, u64::MAX);
    let Step::Ask(first) = write.start(stamp(10)) else { panic!() };
    assert_eq!(write.on_reply(first.round, NodeId(1), Reply::Accept), Step::Wait);
    let Step::Ask(second) = write.on_view(other_sets()) else { panic!() };
    assert_eq!(second.request, first.request);
    assert_eq!(write.on_reply(first.round, NodeId(2), Reply::Accept), Step::Wait);
    for node in [2, 3] {
        assert_eq!(write.on_reply(second.round, NodeId(node), Reply::Accept), Step::Wait);
    }
    let done = write.on_reply(second.round, NodeId(4), Reply::Accept);
    assert_eq!(done, Step::Done(WriteOutcome::Written(stamp(10))));
}

#[test]
fn view_change_restarts_a_conditional_write_with_a_new_ballot() {
    let change = IfAbsent(Text("a"));
    let mut attempt = Conditional::<_, _, Sound>::new(Replicas::sets(), op(1), change, u64::MAX);
    attempt.start(stamp(10));
    assert_eq!(attempt.on_view(other_sets()), Step::Again { above: stamp(10) });
}

#[test]
fn a_read_whose_quorum_changes_during_its_write_back_starts_again() {
    let mut replicas = Replicas::new();
    assert_eq!(replicas.write(1, "a", &[1], &[10]), WriteOutcome::Unknown);
    let mut read = Read::<_, Sound>::new(Replicas::sets(), Fetch::Full);
    let Step::Ask(first) = read.start(Stamp::ZERO) else { panic!() };
    let [_, step] = [1, 2].map(|id| read.on_reply(first.round, NodeId(id), replicas.serve(NodeId(id), &first.request)));
    assert!(matches!(step, Step::Ask(round_request) if matches!(round_request.request, Request::WriteBack(_))));

    let Step::Ask(retry) = read.on_view(ReplicaSets::new(vec![vec![NodeId(3)]])) else { panic!() };
    assert_eq!(retry.request, first.request);
    let done = read.on_reply(retry.round, NodeId(3), replicas.serve(NodeId(3), &retry.request));
    assert_eq!(done, Step::Done(ReadOutcome::Found(None)));
}

#[test]
fn rejected_write_retries_above_the_highest_stamp_that_was_reported() {
    let content = Content::Value(Text("a"));
    let mut write = Write::<_, Sound>::new(WriteMode::Available, Replicas::sets(), op(1), content, u64::MAX);
    write.start(stamp(1));
    write.on_reply(1, NodeId(1), Reply::Nack { seen: stamp(9) });
    let step = write.on_reply(1, NodeId(2), Reply::Nack { seen: stamp(5) });
    assert_eq!(step, Step::Again { above: stamp(9) });
}

#[test]
fn recheck_refuses_only_on_a_value_that_a_majority_holds() {
    let rival = Accepted { ballot: stamp(5), op: op(2), base: None, content: Content::Value(Text("rival")) };
    let after_replies = |second: Option<Accepted<Text>>| {
        let mut write = Conditional::<_, _, Sound>::new(Replicas::sets(), op(1), IfAbsent(Text("a")), u64::MAX);
        write.start(stamp(1));
        write.again(stamp(9));
        let accepted = Some(rival.clone());
        assert_eq!(write.on_reply(2, NodeId(1), Reply::Row { accepted }), Step::Wait);
        write.on_reply(2, NodeId(2), Reply::Row { accepted: second })
    };
    let refused = ConditionalOutcome::Refused(Some(rival.clone()));
    assert_eq!(after_replies(Some(rival.clone())), Step::Done(refused));
    assert!(matches!(after_replies(None), Step::Ask(next) if matches!(next.request, Request::Prepare { .. })));
}
