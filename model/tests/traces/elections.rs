//! Valid and forged traces of elections and bucket deletions.
//!
//! An *election* chooses the next layout by single-decree Paxos, whose acceptors are the *electors*; see
//! `docs/design/layouts.md`.
//!
//! In the records, a `Told` event is an input to a state machine together with its output.

use super::*;

/// An election in which two of three electors accept the layout.
pub(super) fn election() -> Entry {
    let sets = ReplicaSets::new(vec![NODES.to_vec()]);
    let op = OpId([7; 16]);
    let candidate = Candidate(LayoutMark(7));
    let mut election: Election<Candidate, Sound> =
        Conditional::new(sets.clone(), op, Nomination::new(candidate), u64::MAX);
    let mut events = Vec::new();
    let mut push_step = |input: Input<Candidate>, step: Step<Candidate, ConditionalOutcome<Candidate>>| {
        let identity = |candidate: &Candidate| *candidate;
        let output = trace::step(&step, &mut { identity }, |outcome, _| trace::elected(outcome, identity));
        events.push(Event::Stepped(input, output));
        if let Step::Ask(outgoing) = &step {
            events.extend(NODES.map(|node| Event::Sent(node, outgoing.request.clone())));
        }
    };
    push_step(Input::Start(stamp(3)), election.start(stamp(3)));
    let promise = Reply::Promise { accepted: None, watermark: Stamp::ZERO };
    for (round, reply) in [(1, promise), (2, Reply::Accept)] {
        for node in &NODES[..2] {
            let step = election.on_reply(round, *node, reply.clone());
            push_step(Input::Reply(round, *node, reply.clone()), step);
        }
    }
    Entry::Record(Record::Election(ElectionRun { version: LayoutVersion(2), sets, op, candidate, events }))
}

/// Returns the record of an elector's step, and the resulting state.
pub(super) fn elector(cell: &Cell<Candidate>, request: Request<Candidate>, position: u64) -> (Entry, Cell<Candidate>) {
    let served = serve_elector::<Candidate, Sound>(cell, &request);
    let resulting_cell = served.changed.clone().unwrap_or_else(|| cell.clone());
    let step = ElectorStep {
        version: LayoutVersion(2),
        cell: cell.clone(),
        request,
        reply: served.reply,
        kept: served.changed.as_ref().map_or(Replacement::AsItWas, |_| Replacement::Replaced(position)),
        changed: served.changed,
    };
    (Entry::Record(Record::Elector(step)), resulting_cell)
}

pub(super) fn prepare(time: u64) -> Request<Candidate> {
    Request::Prepare { ballot: stamp(time), purpose: Purpose::Propose }
}

/// The deletion of an empty bucket.
pub(super) fn deletion() -> Entry {
    let run = DeletionRun { bucket: BucketId([3; 16]), events: Vec::new() };
    recorded(Deletion::default(), run, |deletion| {
        deletion.on(DeletionInput::Swapped(SwapOutcome::Under(stamp(4))));
        deletion.on(DeletionInput::Gate(GateOutcome::Set));
        deletion.on(DeletionInput::Listed(Emptiness::Empty));
        deletion.on(DeletionInput::Swapped(SwapOutcome::Under(stamp(5))));
    })
}

#[test]
fn wrong_election_step_is_reported() {
    let text = forged_report(|entries| {
        let events = &mut entries[ELECTION].election().events;
        let last = events.len() - 1;
        let Event::Stepped(_, output) = &mut events[last] else { panic!("the last event is an input") };
        *output = Step::Done(Outcome::Conditional(ConditionalOutcome::Unknown));
    });
    assert_contains(
        &text,
        &[
            "record 7: a candidacy for layout 2 at node 0000000000000001",
            "input     node 0000000000000002 to round 2: accepted",
            "expected  done: written the layout 0000000000000007 of operation 07070707 under 3.0007",
            "recorded  done: unknown",
        ],
    );
    let text = forged_report(|entries| _ = entries[ELECTION].election().events.remove(1));
    assert_contains(&text, &["sent to node 0000000000000001", "it was not, before"]);
    let text = forged_report(|entries| entries[ELECTOR].elector().reply = Reply::Accept);
    assert_contains(
        &text,
        &[
            "record 9: the elector of layout 2 at node 0000000000000001",
            "input     promise 4.0007 to propose when it held nothing, promised 3.0007",
            "recorded  accepted; it is then: nothing, promised 4.0007",
        ],
    );
    let text = forged_report(|entries| entries[ELECTOR].elector().kept = Replacement::AsItWas);
    assert_contains(&text, &["expected  a change to nothing, promised 4.0007"]);
    let text = forged_report(|entries| entries[ELECTOR] = elector(&Cell::default(), prepare(4), 9).0);
    assert_contains(&text, &["as it was left: nothing, promised 3.0007"]);
}

#[test]
fn elector_must_keep_durable_promises_across_a_crash() {
    let (entries, _) = valid_trace();
    let after_restart = |cell: &Cell<Candidate>| {
        let (step, _) = elector(cell, prepare(9), 1);
        replay([part(1, &entries), part(2, &[header(2, 0), step])])
    };
    let promised = |time| elector(&Cell::default(), prepare(time), 0).1;
    assert!(after_restart(&promised(4)).is_good() && after_restart(&promised(5)).is_good());
    assert_contains(
        &after_restart(&promised(3)).to_string(),
        &["as it was durable before the crash, or newer: nothing, promised 4.0007"],
    );
}

#[test]
fn wrong_bucket_deletion_step_is_reported() {
    let text = forged_report(|entries| {
        entries[DELETION].deletion().events[2].1 = DeletionStep::Decide(DeletionDecision::Active)
    });
    assert_contains(
        &text,
        &[
            "record 10: the deletion of bucket 03030303030303030303030303030303 at node",
            "input     the bucket is empty",
            "expected  decide: it is deleted",
            "recorded  decide: it is kept",
        ],
    );
    let text = forged_report(|entries| _ = entries[DELETION].deletion().events.remove(1));
    assert_contains(&text, &["a reply to: set the gate Closed under 4.0007"]);
}
