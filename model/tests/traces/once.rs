//! The replay of a client's write, which reserves its stamp and names its recipients one group at a time.

use trellis_spec::register::{Once, Route};

use super::*;

/// A write whose near replica agrees. Of the other two, one declines the offer and one accepts it.
fn reserved_write() -> Entry {
    let view = knowledge().view(Partition(5));
    let sets = knowledge().replica_sets::<Sound>(Partition(5), view);
    let route = Route { near: Some(NODES[0]), silent: Vec::new() };
    let write: Once<Row, Sound> = Once::new(sets.clone(), route, OpId([9; 16]), value(3).content, 100);
    let mut values = Values::default();
    let run = AttemptRun {
        key: b"nphotos".to_vec(),
        gate_key: None,
        partition: Partition(5),
        view,
        sets: sets.clone(),
        kind: write.kind(&mut values),
        events: Vec::new(),
        values,
    };
    let inputs = [
        Input::Start(stamp(3)),
        Input::Reply(1, NODES[0], Reply::Accept),
        Input::Declined(2, NODES[1]),
        Input::Reply(2, NODES[2], Reply::Accept),
        Input::Reply(2, NODES[0], Reply::Accept),
    ];
    recorded(write, run, |write| {
        for input in inputs {
            let Step::Ask(ask) = write.on(input) else { continue };
            for node in ask.audience.recipients(&sets) {
                write.record_event(|run| run.record_sent(node, &ask.request));
            }
        }
    })
}

#[test]
fn offer_to_the_near_replica_before_an_acceptance_is_reported() {
    let text = forged_report_of(vec![header(1, 0), layout_snapshot(), reserved_write()], |entries| {
        let Event::Sent(recipient, Request::Write(_)) = &mut entries[2].attempt().events[3] else {
            panic!("the offer follows the reservation");
        };
        *recipient = NODES[0];
    });
    assert_contains(&text, &["to each of [", "] once"]);
}

#[test]
fn second_answer_to_one_offer_is_reported() {
    let text = forged_report_of(vec![header(1, 0), layout_snapshot(), reserved_write()], |entries| {
        let repeated = Event::Stepped(Input::Inconclusive(2, NODES[1]), Step::Wait);
        entries[2].attempt().events.insert(6, repeated);
    });
    assert_contains(&text, &["inconclusive", "one to each"]);
}
