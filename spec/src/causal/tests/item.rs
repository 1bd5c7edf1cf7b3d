//! Tests of writes to one K2V item: the values that a [`Token`] replaces, and the limits of an item.

use super::*;

/// A client of one item.
struct Client {
    cluster: Cluster,
    issuer: DotIssuer,
}

impl Client {
    fn new() -> Self {
        Client { cluster: Cluster::default(), issuer: DotIssuer::new(Incarnation(1)) }
    }

    /// Writes, and then reads.
    fn write(&mut self, text: Option<&'static str>, token: &Token) -> Siblings<Bytes> {
        let dot = self.issuer.issue::<Sound>();
        let token = Token::decode(&token.encode()).unwrap();
        let value = Value::new(dot, &token, text.map(str::as_bytes), dot.number);
        assert_eq!(self.cluster.run(KEY, Command::Write(value), ALL), Outcome::Written);
        self.cluster.read(KEY, ALL)
    }

    /// Writes, asserts that a read then returns the `expected` values, and returns the token of that read.
    #[track_caller]
    fn write_expecting(&mut self, text: Option<&'static str>, token: &Token, expected: &[Option<&str>]) -> Token {
        let siblings = self.write(text, token);
        let expected: Vec<_> = expected.iter().map(|text| text.map(str::as_bytes)).collect();
        assert_eq!(siblings.distinct(), expected);
        siblings.token::<Sound>()
    }
}

/// The same requests have these results in Garage.
#[test]
fn writes_replace_exactly_the_values_in_their_token() {
    let [a, b, c, d, e] = ["A", "B", "C", "D", "E"].map(Some);
    let mut client = Client::new();
    let no_token = Token::default();
    let first = client.write_expecting(a, &no_token, &[a]);
    client.write_expecting(b, &first, &[b]);
    client.write_expecting(c, &first, &[b, c]);
    let second = client.write_expecting(None, &first, &[b, c, None]);
    client.write_expecting(c, &no_token, &[b, c, None]);
    let newest = client.write_expecting(d, &second, &[c, d]);
    client.write_expecting(None, &newest, &[None]);
    client.write_expecting(e, &first, &[None, e]);
}

#[test]
fn concurrent_writers_with_one_token_are_all_kept() {
    let mut cluster = Cluster::default();
    cluster.put(KEY, &value(1, &[]), ALL);
    for number in 2..26 {
        let first = number as usize % 3;
        cluster.put(KEY, &value(number, &[1]), &[first, (first + 1) % 3]);
    }
    assert_eq!(numbers(cluster.read(KEY, &[0, 2]).values()), Vec::from_iter(2..26));
}

#[test]
fn counts_cover_distinct_live_values() {
    let mut client = Client::new();
    let no_token = Token::default();
    let mut counts = |text| {
        let counts = client.write(text, &no_token).counts();
        (counts.entries, counts.conflicts, counts.values, counts.bytes)
    };
    assert_eq!(counts(None), (0, 0, 0, 0));
    assert_eq!(counts(None), (0, 0, 0, 0));
    assert_eq!(counts(Some("")), (1, 1, 1, 0));
    assert_eq!(counts(Some("abc")), (1, 1, 2, 3));
    assert_eq!(counts(Some("abc")), (1, 1, 2, 3));
}

#[test]
fn token_of_another_item_replaces_nothing() {
    let mut node = Node::default();
    node.write(0, &value(1, &[]));
    node.write(1, &value(3, &[1, 2]));
    node.write(0, &value(2, &[]));
    assert_eq!((node.numbers(0), node.numbers(1)), (vec![1, 2], vec![3]));
}

#[test]
fn write_does_not_replace_itself() {
    let mut node = Node::default();
    node.write(KEY, &value(1, &[1]));
    assert_eq!(node.numbers(KEY), [1]);
}

#[track_caller]
fn assert_rejected(node: &mut Node, value: Value<Bytes>, rejection: Rejection) {
    let before = node.clone();
    assert_eq!(node.serve(KEY, &Request::Write(value)), Response::Rejected(rejection));
    assert!(*node == before, "a rejected write changed the replica");
}

#[test]
fn closed_gate_rejects_only_live_values() {
    for gate in [Gate::Closed, Gate::ClosedVersioned] {
        let mut node = Node::default();
        node.write(KEY, &value(1, &[]));
        node.gate = gate;
        assert_rejected(&mut node, value(2, &[1]), Rejection::Gated);
        node.write(KEY, &Value::new(dot(1, 3), &token([1]), None, 3));
        assert_eq!(node.numbers(KEY), [3]);
    }
}

#[test]
fn value_without_content_is_rejected() {
    let bytes = None;
    let complete = value(1, &[]);
    assert_rejected(&mut Node::default(), Value { bytes, ..complete }, Rejection::Incomplete);
}

#[test]
fn full_item_accepts_offers_and_writes_that_do_not_grow_it() {
    let mut node = Node::default();
    let limit = ITEM_VALUES_MAX as u64;
    let offer = |numbers: core::ops::Range<u64>| {
        let values = numbers.map(|number| value(number, &[])).collect();
        let gone = Vec::new();
        Request::Offer(Offer { values, gone })
    };
    node.serve(KEY, &offer(1..limit));
    node.write(KEY, &value(limit, &[]));
    assert_rejected(&mut node, value(limit + 1, &[]), Rejection::ItemFull);
    node.serve(KEY, &offer(limit + 1..limit + 3));
    node.write(KEY, &value(limit + 3, &[1]));
    assert_eq!(node.numbers(KEY).len(), ITEM_VALUES_MAX + 2);
}

#[test]
fn writes_cannot_grow_an_item_beyond_its_byte_limit() {
    let sized = |number, replaces: &[u64], length: usize| {
        let mut value = value(number, replaces);
        value.entry.length = Some(length as u64);
        value
    };
    let mut node = Node::default();
    node.write(KEY, &sized(1, &[], ITEM_BYTES_MAX - 1));
    node.write(KEY, &sized(2, &[], 1));
    assert_rejected(&mut node, sized(3, &[], 1), Rejection::ItemFull);
    assert_rejected(&mut node, sized(3, &[2], 2), Rejection::ItemFull);
    node.write(KEY, &Value::new(dot(1, 4), &Token::default(), None, 4));

    let values = vec![sized(5, &[], 10)];
    let gone = Vec::new();
    node.serve(KEY, &Request::Offer(Offer { values, gone }));
    assert_eq!(node.numbers(KEY), [1, 2, 4, 5]);
    node.write(KEY, &sized(6, &[5], 9));
    assert_eq!(node.numbers(KEY), [1, 2, 4, 6]);
}

#[test]
fn forged_dots_cannot_grow_an_item_without_bound() {
    let mut node = Node::default();
    let forged = Vec::from_iter(100..100 + ITEM_DOTS_MAX as u64);
    node.write(KEY, &value(1, &forged));
    assert_rejected(&mut node, value(2, &[100]), Rejection::ItemFull);
    assert_rejected(&mut node, value(3, &[1, 99]), Rejection::ItemFull);
    node.write(KEY, &value(4, &[1]));
    assert_eq!(node.numbers(KEY), [4]);
}
