//! Tests of equal values in a full K2V item, and of the cancellation of rejected writes.

use super::*;

/// A value that reports this length. [`try_write`] uses the first byte of `content` as its digest.
fn sized(number: u64, content: Bytes, length: usize) -> Value<Bytes> {
    let mut value = Value::new(dot(1, number), &Token::default(), Some(content), number);
    value.entry.length = Some(length as u64);
    value
}

/// Serves a write as a node does, and returns whether it was accepted.
fn try_write(node: &mut Node, value: &Value<Bytes>) -> bool {
    let rows = node.rows(KEY);
    let request = Request::Write(value.clone());
    let mut digests = ContentDigests::new();
    if needs_digests(&rows.item, value) {
        let values = rows.to_values().into_iter().chain([value.clone()]);
        digests.extend(values.map(|value| (value.dot, u64::from(value.bytes.unwrap()[0]))));
    }
    let (response, batch) = (node.replica).serve::<_, Sound>(&KEY, &rows, Gate::Open, &request, &digests);
    node.commit(batch);
    response == Response::Written
}

#[test]
fn duplicates_leave_room_for_other_values_and_are_replaced_by_an_equal_one() {
    let mut node = Node::default();
    let count = ITEM_VALUES_MAX as u64;
    let values = (1..=count).map(|number| sized(number, b"a", 1)).collect();
    let gone = Vec::new();
    node.serve(KEY, &Request::Offer(Offer { values, gone }));
    assert!(try_write(&mut node, &sized(count + 1, b"a", 1)));
    assert!(!try_write(&mut node, &sized(count + 2, b"a", 1)));
    assert!(try_write(&mut node, &sized(count + 3, b"b", 1)));
    let token = Token::default().with_equal_values::<_, Sound>(&node.rows(KEY).to_values(), Some(b"a"));
    assert!(try_write(&mut node, &Value::new(dot(1, count + 4), &token, Some(b"a"), 0)));
    assert_eq!(node.numbers(KEY), [count + 3, count + 4]);
}

#[test]
fn duplicates_have_their_own_limit_in_bytes() {
    let mut node = Node::default();
    let length = DUPLICATE_BYTES_MAX;
    let accepted = [
        sized(1, b"a", length),
        sized(2, b"a", length),
        sized(3, b"a", length),
        sized(4, b"b", ITEM_BYTES_MAX - length),
        sized(5, b"c", 1),
    ];
    let accepted = accepted.map(|value| try_write(&mut node, &value));
    assert_eq!(accepted, [true, true, false, true, false]);
}

#[test]
fn tombstones_equal_only_each_other() {
    let lost = Value { bytes: None, ..value(3, &[]) };
    let values = [sized(1, b"", 0), Value::new(dot(1, 2), &Token::default(), None, 2), lost];
    assert_eq!(token([9]).with_equal_values::<_, Sound>(&values, None), token([2, 9]));
    assert_eq!(token([]).with_equal_values::<_, Sound>(&values, Some(b"")), token([1]));
}

#[test]
fn cancellation_fills_the_gap_in_the_vector_and_changes_no_item() {
    let mut node = Node::default();
    node.write(KEY, &value(1, &[]));
    node.write(KEY, &value(3, &[]));
    let rows = node.rows.clone();
    node.gate = Gate::Closed;
    node.write(KEY, &Value::cancellation(dot(1, 2)));
    assert_eq!((node.replica.vector().runs().len(), &node.rows), (1, &rows));
    assert!(Value::<Bytes>::cancellation(dot(1, 2)).is_cancellation() && !value(2, &[2]).is_cancellation());
}

#[test]
fn only_the_rejections_of_all_replicas_in_the_first_round_are_final() {
    let is_final = |(round, rejections)| is_rejected_by_all::<Sound>(round, &sets(ALL), rejections);
    assert_eq!([(1, 3), (1, 2), (2, 3)].map(is_final), [true, false, false]);
}
