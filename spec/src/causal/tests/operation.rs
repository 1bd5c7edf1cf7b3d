//! Tests of the coordinator's operations on one K2V item: write, read, poll and purge.

use super::*;

fn tombstone(number: u64, replaces: u64) -> Value<Bytes> {
    Value::new(dot(1, number), &token([replaces]), None, number)
}

#[test]
fn write_and_read_take_one_round_trip() {
    let mut cluster = Cluster::default();
    assert_eq!(cluster.run(KEY, Command::Write(value(1, &[])), &[0, 1]), Outcome::Written);
    assert_eq!(cluster.requests.len(), 1);
    assert_eq!(cluster.read(KEY, &[0, 2, 1]).values(), [value(1, &[])]);
    assert_eq!(cluster.requests.len(), 1, "the straggler makes an offer unnecessary");
}

#[test]
fn deadline_without_a_quorum_has_no_definite_result() {
    let mut cluster = Cluster::default();
    assert_eq!(cluster.run(KEY, Command::Write(value(1, &[])), &[0]), Outcome::Unknown);
    assert_eq!(cluster.run(KEY, Command::Read(Audience::All), &[0]), Outcome::Unavailable);
    assert_eq!(cluster.run(KEY, Command::Poll(token([1])), &[0]), Outcome::Unavailable);
}

#[test]
fn write_is_rejected_only_when_no_quorum_can_accept_it() {
    let mut cluster = Cluster::default();
    cluster.nodes[0].gate = Gate::Closed;
    assert_eq!(cluster.run(KEY, Command::Write(value(1, &[])), ALL), Outcome::Written);
    cluster.nodes[1].gate = Gate::Closed;
    let outcome = cluster.run(KEY, Command::Write(value(2, &[])), ALL);
    assert_eq!(outcome, Outcome::Rejected(Rejection::Gated));
}

#[test]
fn read_fetches_content_that_the_nearest_replica_has_lost() {
    let mut cluster = Cluster::default();
    cluster.put(KEY, &value(1, &[]), ALL);
    let corrupt = |node: &mut Node| node.rows.get_mut(&KEY).unwrap().values.insert(dot(1, 1), ValueRow::Corrupt);
    corrupt(&mut cluster.nodes[0]);
    assert_eq!(cluster.read(KEY, &[0, 1]).values(), [value(1, &[])]);
    corrupt(&mut cluster.nodes[1]);
    assert_eq!(cluster.run(KEY, Command::Read(Audience::All), &[0, 1]), Outcome::Unavailable);
    assert_eq!(cluster.read(KEY, ALL).values(), [value(1, &[])]);
    corrupt(&mut cluster.nodes[2]);
    assert_eq!(cluster.run(KEY, Command::Read(Audience::All), ALL), Outcome::Unreadable(token([1])));
}

#[test]
fn read_restores_a_lost_item_row() {
    let mut cluster = Cluster::default();
    cluster.put(KEY, &value(1, &[]), ALL);
    cluster.nodes[0].rows.get_mut(&KEY).unwrap().item = Item::default();
    assert_eq!(cluster.read(KEY, &[1, 0]).values(), [value(1, &[])]);
    assert_eq!(cluster.nodes[0], cluster.nodes[1]);
}

#[test]
fn poll_repairs_a_stale_replica_instead_of_spinning() {
    let mut cluster = Cluster::default();
    cluster.put(KEY, &value(1, &[]), ALL);
    cluster.put(KEY, &value(2, &[1]), &[0, 1]);
    cluster.put(KEY, &value(3, &[2]), &[0, 1]);
    assert_eq!(cluster.run(KEY, Command::Poll(token([3])), &[2, 0, 1]), Outcome::Unchanged);
    assert_eq!(cluster.nodes[2].numbers(KEY), [3]);
}

#[test]
fn poll_returns_a_value_that_only_one_replica_reported() {
    let mut cluster = Cluster::default();
    assert_eq!(cluster.run(KEY, Command::Poll(Token::default()), ALL), Outcome::Unchanged);
    cluster.put(KEY, &value(1, &[]), &[2]);
    let outcome = cluster.run(KEY, Command::Poll(Token::default()), ALL);
    assert_eq!(outcome, Outcome::Found(cluster.read(KEY, &[0, 1])));
    assert_eq!(cluster.nodes[0].numbers(KEY), [1]);
}

#[test]
fn poll_stops_counting_a_disconnected_replica() {
    let mut poll = Operation::<Bytes, Sound>::new(Command::Poll(Token::default()), sets(ALL));
    poll.on(Input::Start);
    for node in [0, 1] {
        poll.on(Input::Response(1, id(node), Response::Watching));
    }
    assert!(poll.is_watching());
    poll.on(Input::Disconnected(id(1)));
    assert_eq!(poll.on(Input::Deadline), Step::Done(Outcome::Unavailable));
}

#[test]
fn purge_removes_only_items_of_old_tombstones() {
    let mut cluster = Cluster::default();
    cluster.put(KEY, &value(1, &[]), ALL);
    assert_eq!(cluster.run(KEY, Command::Purge(u64::MAX), ALL), Outcome::Unchanged);
    cluster.put(KEY, &tombstone(2, 1), &[0, 1]);
    let deleted = cluster.read(KEY, &[0, 1]).token::<Sound>();
    assert_eq!(cluster.run(KEY, Command::Purge(2), &[0, 1]), Outcome::Unchanged);
    assert_eq!(cluster.run(KEY, Command::Purge(3), &[0, 1]), Outcome::Purged);
    assert!(cluster.nodes[0].rows.is_empty());

    assert_eq!(cluster.read(KEY, &[2, 0]).values(), []);
    assert!(cluster.nodes[2].rows.is_empty());
    assert_eq!(cluster.run(KEY, Command::Poll(deleted), ALL), Outcome::Unchanged);
    let empty = Outcome::Found(Siblings::new(Vec::new()));
    assert_eq!(cluster.run(KEY, Command::Poll(token([1])), ALL), empty);
}

#[test]
fn read_ends_once_a_quorum_has_its_offer_although_writes_continue() {
    let mut read = Operation::<Bytes, Sound>::new(Command::Read(Audience::All), sets(ALL));
    let response = |round, node, numbers: &[u64]| {
        let values = numbers.iter().map(|number| value(*number, &[])).collect();
        Input::Response(round, id(node), Response::Values(values))
    };
    for input in [Input::Start, response(1, 0, &[1]), response(1, 1, &[])] {
        read.on(input);
    }
    assert!(matches!(read.on(Input::Timeout), Step::Send { round: 2, .. }));
    assert_eq!(read.on(response(2, 0, &[1, 2])), Step::Wait);
    let found = Outcome::Found(Siblings::new(vec![value(1, &[])]));
    assert_eq!(read.on(response(2, 1, &[1, 3])), Step::Done(found));
}
