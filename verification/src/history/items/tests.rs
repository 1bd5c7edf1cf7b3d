//! Valid histories of a K2V item, and violations of each rule of the [checker](super).

use super::{Operation, Poll, Rule, Span, View, check};

const PURGE_AGE: u64 = 1_000;
/// Stands for a tombstone in a list of values.
const TOMBSTONE: u64 = 0;

/// Builds a history whose operations follow each other, unless they are concurrent with the previous one.
#[derive(Default)]
struct History {
    operations: Vec<Operation>,
    now: u64,
}

impl History {
    fn span(&mut self) -> Span {
        self.now += 10;
        Span { start: self.now, end: self.now + 5 }
    }

    fn concurrently(&mut self) -> &mut Self {
        self.now -= 9;
        self
    }

    fn send(&mut self, value: u64, token: Option<&View>, is_acknowledged: bool) {
        let span = self.span();
        self.operations.push(Operation::Write {
            span,
            value: (value != TOMBSTONE).then_some(value),
            token: token.cloned(),
            is_acknowledged,
        });
    }

    fn write(&mut self, value: u64, token: Option<&View>) {
        self.send(value, token, true);
    }

    fn write_unacknowledged(&mut self, value: u64, token: Option<&View>) {
        self.send(value, token, false);
    }

    fn read(&mut self, values: &[u64]) -> View {
        let view = View {
            span: self.span(),
            values: values.iter().copied().filter(|value| *value != TOMBSTONE).collect(),
            has_tombstone: values.contains(&TOMBSTONE),
        };
        self.operations.push(Operation::Read(view.clone()));
        view
    }

    fn unchanged(&mut self, poll: Poll, view: &View) {
        let span = self.span();
        let view = view.clone();
        self.operations.push(Operation::Unchanged { span, poll, view });
    }

    /// Asserts that the last operation breaks this rule, and that no other operation breaks any.
    #[track_caller]
    fn assert_last_breaks(&self, rule: Rule) {
        let violations = check(&self.operations, PURGE_AGE);
        let broken: Vec<_> = violations.iter().map(|violation| (violation.rule, violation.operation)).collect();
        assert_eq!(broken, [(rule, self.operations.len() - 1)]);
    }

    #[track_caller]
    fn assert_valid(&self) {
        assert_eq!(check(&self.operations, PURGE_AGE), []);
    }
}

/// A history in which the value 1 was written and read, and the view of that read.
fn with_one_value() -> (History, View) {
    let mut history = History::default();
    history.write(1, None);
    let view = history.read(&[1]);
    (history, view)
}

#[test]
fn writes_replace_exactly_what_their_tokens_showed() {
    let (mut history, first) = with_one_value();
    history.write(2, Some(&first));
    history.write(3, Some(&first));
    history.write(TOMBSTONE, Some(&first));
    let second = history.read(&[2, 3, TOMBSTONE]);
    history.write(4, None);
    history.write(5, Some(&second));
    let third = history.read(&[4, 5]);
    history.write(TOMBSTONE, Some(&third));
    history.read(&[TOMBSTONE]);
    history.write(6, Some(&first));
    history.read(&[TOMBSTONE, 6]);
    history.assert_valid();
}

#[test]
fn a_concurrent_read_may_show_either_state() {
    for shown in [1, 2] {
        let (mut history, token) = with_one_value();
        history.write(2, Some(&token));
        history.concurrently().read(&[shown]);
        history.assert_valid();
    }
}

#[test]
fn an_unacknowledged_write_may_appear_late() {
    let (mut history, token) = with_one_value();
    history.write_unacknowledged(2, Some(&token));
    history.read(&[1]);
    history.read(&[2]);
    history.assert_valid();
}

#[test]
fn a_value_needs_a_write_that_has_started() {
    let (mut history, _) = with_one_value();
    history.read(&[1, 2]);
    history.assert_last_breaks(Rule::UnwrittenValue);
    history.write(2, None);
    assert_eq!(check(&history.operations, PURGE_AGE)[0].rule, Rule::UnwrittenValue);
}

#[test]
fn a_tombstone_needs_a_delete_that_was_not_replaced() {
    let (mut history, _) = with_one_value();
    history.read(&[1, TOMBSTONE]);
    history.assert_last_breaks(Rule::UnexplainedTombstone);

    let (mut history, token) = with_one_value();
    history.write(TOMBSTONE, Some(&token));
    let deleted = history.read(&[TOMBSTONE]);
    history.write(2, Some(&deleted));
    history.read(&[2, TOMBSTONE]);
    history.assert_last_breaks(Rule::UnexplainedTombstone);
}

#[test]
fn an_acknowledged_write_must_not_be_lost() {
    for (value, shown) in [(2, &[1][..]), (TOMBSTONE, &[1]), (2, &[])] {
        let (mut history, _) = with_one_value();
        history.write(value, None);
        history.read(shown);
        history.assert_last_breaks(Rule::LostWrite);
    }
}

#[test]
fn a_value_must_not_vanish_without_its_replacement() {
    let (mut history, token) = with_one_value();
    history.write_unacknowledged(2, Some(&token));
    history.read(&[]);
    history.assert_last_breaks(Rule::LostWrite);
}

#[test]
fn a_token_must_not_cover_a_value_that_its_read_did_not_show() {
    let (mut history, _) = with_one_value();
    history.write(2, None);
    let token = history.concurrently().read(&[1]);
    history.write(3, Some(&token));
    history.read(&[3]);
    history.assert_last_breaks(Rule::LostWrite);
}

#[test]
fn a_returned_value_must_not_be_lost() {
    let mut history = History::default();
    history.write_unacknowledged(1, None);
    history.read(&[1]);
    history.read(&[]);
    history.assert_last_breaks(Rule::LostReturnedValue);
}

#[test]
fn a_replaced_value_must_not_be_returned() {
    for successor in [2, TOMBSTONE] {
        let (mut history, token) = with_one_value();
        history.write(successor, Some(&token));
        history.read(&[1, successor]);
        history.assert_last_breaks(Rule::ReplacedValueReturned);
    }
}

#[test]
fn a_value_that_a_read_found_replaced_must_not_reappear() {
    for successor in [2, TOMBSTONE] {
        let (mut history, token) = with_one_value();
        history.write_unacknowledged(successor, Some(&token));
        history.read(&[successor]);
        history.read(&[1]);
        history.assert_last_breaks(Rule::ValueReappeared);
    }
}

#[test]
fn a_value_must_not_be_returned_with_its_replacement() {
    let (mut history, token) = with_one_value();
    history.write_unacknowledged(2, Some(&token));
    history.read(&[1, 2]);
    history.assert_last_breaks(Rule::ValueReappeared);
}

#[test]
fn a_tombstone_may_be_purged_only_when_it_is_old() {
    let deleted = |age| {
        let (mut history, token) = with_one_value();
        history.write(TOMBSTONE, Some(&token));
        history.now += age;
        history.read(&[]);
        history
    };
    deleted(0).assert_last_breaks(Rule::LostWrite);

    let mut history = deleted(PURGE_AGE);
    history.read(&[TOMBSTONE]);
    history.assert_valid();
    history.read(&[1]);
    history.assert_last_breaks(Rule::ReplacedValueReturned);
}

#[test]
fn a_poll_must_not_miss_an_earlier_write() {
    for (poll, value) in [(Poll::Item, 2), (Poll::Range, 2), (Poll::Range, TOMBSTONE)] {
        let (mut history, view) = with_one_value();
        history.write(value, None);
        history.concurrently().unchanged(poll, &view);
        history.assert_valid();
        history.unchanged(poll, &view);
        history.assert_last_breaks(Rule::MissedChange);
    }
}

#[test]
fn a_marker_must_not_cover_a_value_that_was_not_sent() {
    let (mut history, _) = with_one_value();
    history.write(2, None);
    let view = history.concurrently().read(&[1]);
    history.unchanged(Poll::Range, &view);
    history.assert_last_breaks(Rule::MissedChange);
}

#[test]
fn only_a_range_poll_may_miss_a_purged_deletion() {
    let (mut history, view) = with_one_value();
    history.write(TOMBSTONE, Some(&view));
    history.now += PURGE_AGE;
    history.unchanged(Poll::Range, &view);
    history.assert_valid();
    history.unchanged(Poll::Item, &view);
    history.assert_last_breaks(Rule::MissedChange);
}
