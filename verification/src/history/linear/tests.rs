//! Compares the exact checker with the brute-force reference.

use proptest::prelude::*;

use super::*;
use crate::history::brute;

/// An arbitrary step over three values, small enough for the brute-force checker.
fn step() -> impl Strategy<Value = Step> {
    let state = prop_oneof![Just(State::Absent), (0_u32..3).prop_map(State::Value)];
    let guard = prop_oneof![
        3 => Just(Guard::Always),
        2 => Just(Guard::Absent),
        1 => Just(Guard::Present),
        3 => (0_u32..3).prop_map(Guard::Is),
        1 => (0_u32..3).prop_map(Guard::IsNot),
    ];
    let effect = prop_oneof![
        3 => state.clone().prop_map(Effect::Observed),
        1 => guard.clone().prop_map(|guard| if guard == Guard::Always { Guard::Absent } else { guard }).prop_map(Effect::Refuted),
        4 => (state, guard).prop_map(|(to, guard)| Effect::Write { to, guard }),
    ];
    (0_u64..12, 0_u64..6, effect, 0..5).prop_map(|(call, length, effect, outcome_roll)| Step {
        operation: 0,
        call,
        end: (outcome_roll > 0 || !matches!(effect, Effect::Write { .. })).then_some(call + length),
        effect,
    })
}

/// Histories of a correct register: each effect has a point in time and a random interval around it. At most one
/// response is forged.
fn register_history() -> impl Strategy<Value = Vec<Step>> {
    let planned_step = (0_u64..25, 0_u64..25, 0..8, 0_u32..8, 0..6);
    (proptest::collection::vec(planned_step, 1..9), proptest::option::of((0_usize..9, 0_u32..8))).prop_map(
        |(plan, forged)| {
            let mut state = State::Absent;
            let mut steps = Vec::new();
            for (index, (before, after, kind, value, outcome_roll)) in plan.into_iter().enumerate() {
                let value = State::Value(value);
                let point = 100 + 10 * index as u64;
                let guard = match state {
                    State::Value(current) => Guard::Is(current),
                    State::Absent | State::Unmentioned => Guard::Absent,
                };
                let write = |to, guard| Effect::Write { to, guard };
                let effect = match kind {
                    0..=2 => Effect::Observed(state),
                    3 => write(State::Absent, Guard::Always),
                    4 => write(value, guard),
                    5 => write(State::Absent, guard),
                    _ => write(value, Guard::Always),
                };
                if let Effect::Write { to, .. } = effect {
                    state = to;
                }
                let is_known = outcome_roll > 0 || !matches!(effect, Effect::Write { .. });
                steps.push(Step { operation: 0, call: point - before, end: is_known.then_some(point + after), effect });
            }
            if let Some((position, value)) = forged
                && let Some(step) = steps.get_mut(position)
                && let Effect::Observed(state) = &mut step.effect
            {
                *state = State::Value(value);
            }
            steps
        },
    )
}

fn assert_checkers_agree(steps: &[Step]) -> Result<(), TestCaseError> {
    let expected = brute::is_linearizable(steps);
    let verdict = check(steps);
    prop_assert_ne!(verdict, Linearizability::Undecided);
    prop_assert_eq!(verdict == Linearizability::Linearizable, expected, "{:?} of {:#?}", verdict, steps);
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 20_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn agrees_with_brute_force_on_arbitrary_steps(steps in proptest::collection::vec(step(), 0..8)) {
        assert_checkers_agree(&steps)?;
    }

    #[test]
    fn agrees_with_brute_force_on_register_histories(steps in register_history()) {
        assert_checkers_agree(&steps)?;
    }
}

/// Both verdicts must be frequent, or the two properties above would test little.
#[test]
fn generators_produce_valid_and_invalid_histories() {
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    for strategy in [proptest::collection::vec(step(), 0..8).boxed(), register_history().boxed()] {
        let valid =
            (0..400).filter(|_| brute::is_linearizable(&strategy.new_tree(&mut runner).unwrap().current())).count();
        assert!((20..=380).contains(&valid), "{valid} of 400 are valid");
    }
}

#[test]
fn a_long_run_of_unknown_outcomes_stays_cheap() {
    let mut steps = Vec::new();
    for round in 0_u32..3000 {
        let call = u64::from(round) * 10;
        let write = |value, guard, end| Step {
            operation: 0,
            call,
            end,
            effect: Effect::Write { to: State::Value(value), guard },
        };
        steps.push(write(3 * round, Guard::Always, Some(call + 3)));
        steps.push(write(3 * round + 1, Guard::Always, None));
        steps.push(write(3 * round + 2, Guard::Is(3 * round), None));
        let observed = 3 * round + u32::from(round % 7 == 0);
        steps.push(Step {
            operation: 0,
            call: call + 5,
            end: Some(call + 6),
            effect: Effect::Observed(State::Value(observed)),
        });
    }
    assert_eq!(check(&steps), Linearizability::Linearizable);
}

/// Each of 32 concurrent writes of the same few states can explain each read, but only one of them.
#[test]
fn racing_writes_explain_as_many_changes_as_there_are_writes() {
    let history = |reads: u64, end: Option<u64>| {
        let state = |number: u64| [State::Value(0), State::Absent][usize::from(number % 2 == 1)];
        let write = |number| Step {
            operation: 0,
            call: 0,
            end,
            effect: Effect::Write { to: state(number), guard: Guard::Always },
        };
        let read = |number| Step {
            operation: 0,
            call: 10 * number + 1,
            end: Some(10 * number + 2),
            effect: Effect::Observed(state(number)),
        };
        Vec::from_iter((0..32).map(write).chain((0..reads).map(read)))
    };
    for end in [Some(1000), None] {
        assert_eq!(check(&history(32, end)), Linearizability::Linearizable);
        assert_eq!(check(&history(33, end)), Linearizability::Violated { step: 64 });
    }
}
