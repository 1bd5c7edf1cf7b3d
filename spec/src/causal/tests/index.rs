//! Tests of the index of a K2V bucket, and of the emptiness check that precedes its deletion.

use super::*;
use crate::causal::index::{EmptinessCheck, IndexPage, IndexReport, IndexScan, Occupancy, Totals};
use crate::gate::{Emptiness, GateState};
use crate::stamp::Stamp;

const ONE_ITEM: Counts = Counts { entries: 1, conflicts: 0, values: 1, bytes: 1 };
const BALLOT: Stamp = Stamp { time: 7, by: Incarnation(1) };
const CLOSED: GateState = GateState { gate: Gate::Closed, ballot: BALLOT };

/// A response in the first round, in which each partition key has one item with the given digest.
fn report(node: usize, digests: &[(Key, u64)], bound: Option<Key>) -> Input<IndexReport<Key>> {
    let counts = ONE_ITEM;
    let totals = digests.iter().map(|&(key, digest)| (key, Totals { counts, digest }));
    let totals = totals.collect();
    Input::Response(1, id(node), IndexReport { totals, bound })
}

fn page(counts: &[(Key, Option<Counts>)], bound: Option<Key>) -> Step<(), Option<IndexPage<Key>>> {
    let counts = counts.iter().copied().collect();
    Step::Done(Some(IndexPage { counts, bound }))
}

fn occupancy(node: usize, gate: GateState, has_live_value: bool) -> Input<Occupancy> {
    Input::Response(1, id(node), Occupancy { gate, has_live_value })
}

/// Starts the machine, and returns its step after the last input. It must not finish earlier.
#[track_caller]
fn run<T, O>(
    mut machine: impl Machine<Input<T>, Step = Step<(), O>>,
    inputs: impl IntoIterator<Item = Input<T>>,
) -> Step<(), O> {
    let mut step = machine.on(Input::Start);
    for input in inputs {
        assert!(!matches!(step, Step::Done(_)), "the machine finished before its last input");
        step = machine.on(input);
    }
    step
}

#[track_caller]
fn scan(inputs: impl IntoIterator<Item = Input<IndexReport<Key>>>) -> Step<(), Option<IndexPage<Key>>> {
    run(IndexScan::<Key, Sound>::new(sets(ALL)), inputs)
}

#[track_caller]
fn check(inputs: impl IntoIterator<Item = Input<Occupancy>>) -> Step<(), Option<Emptiness>> {
    run(EmptinessCheck::<Sound>::new(BALLOT, sets(ALL)), inputs)
}

#[test]
fn index_page_ends_at_the_smallest_bound() {
    let step = scan([report(0, &[(0, 1)], Some(1)), report(1, &[(0, 1), (2, 2)], Some(3))]);
    assert_eq!(step, page(&[(0, Some(ONE_ITEM))], Some(1)));
}

#[test]
fn index_has_no_counts_for_a_key_whose_digests_differ() {
    let differing = || [report(0, &[(0, 1), (1, 3)], None), report(1, &[(0, 2), (1, 3)], None)];
    for last in [Input::Timeout, Input::Deadline, report(2, &[(1, 3)], None)] {
        let step = scan(differing().into_iter().chain([last]));
        assert_eq!(step, page(&[(0, None), (1, Some(ONE_ITEM))], None));
    }
}

#[test]
fn straggler_decides_between_differing_index_reports() {
    let with_straggler = |digests| scan([report(0, &[(0, 1)], None), report(1, &[], None), report(2, digests, None)]);
    assert_eq!(with_straggler(&[(0, 1)]), page(&[(0, Some(ONE_ITEM))], None));
    assert_eq!(with_straggler(&[]), page(&[], None));
}

#[test]
fn index_needs_a_quorum_in_one_view() {
    let empty = |node| report(node, &[], None);
    let step = scan([empty(0), empty(0), Input::Timeout, Input::Deadline]);
    assert_eq!(step, Step::Done(None));
    let step = scan([empty(0), Input::View(sets(ALL)), empty(1), empty(2), Input::Deadline]);
    assert_eq!(step, Step::Done(None));
}

#[test]
fn partition_is_empty_only_if_a_quorum_has_no_live_value() {
    let empty = |node| occupancy(node, CLOSED, false);
    let live = |node| occupancy(node, CLOSED, true);
    let finished_with = |emptiness| Step::Done(Some(emptiness));
    assert_eq!(check([empty(0), empty(1)]), finished_with(Emptiness::Empty));
    assert_eq!(check([empty(0), live(1), empty(2)]), finished_with(Emptiness::Empty));
    assert_eq!(check([live(0), live(1)]), finished_with(Emptiness::Live));
    assert_eq!(check([empty(0), live(1), Input::Timeout]), finished_with(Emptiness::Live));
    assert_eq!(check([empty(0), Input::Timeout, Input::Deadline]), Step::Done(None));
    assert_eq!(check([empty(0), Input::View(sets(ALL))]), Step::Done(None));
}

#[test]
fn emptiness_check_counts_only_gates_that_its_deletion_closed() {
    for (gate, ballot) in [(Gate::Open, BALLOT), (Gate::Closed, Stamp::ZERO)] {
        let step = check([
            occupancy(0, CLOSED, false),
            occupancy(1, GateState { gate, ballot }, false),
            Input::Timeout,
            occupancy(1, CLOSED, false),
        ]);
        assert_eq!(step, Step::Done(Some(Emptiness::Empty)));
    }
}
