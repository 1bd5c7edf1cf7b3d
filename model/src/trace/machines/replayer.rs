//! Compares the outputs of a replayed state machine with the recorded ones.

use std::fmt::Debug;

use crate::trace::{MachineCounts, Mismatch};

/// A state machine that is being replayed.
pub(crate) struct Replayer<M> {
    /// Identifies the machine in a mismatch.
    name: String,
    pub(crate) machine: M,
    pub(crate) checked: MachineCounts,
}

impl<M> Replayer<M> {
    /// Starts a replay with the machine in its initial state.
    pub(crate) fn new(name: String, machine: M) -> Self {
        Replayer { name, machine, checked: MachineCounts::default() }
    }

    /// Checks that the machine's output, `expected`, equals the recorded one. For a mismatch, `input` describes the
    /// input and `describe_both` describes both outputs.
    pub(crate) fn check_output<S: PartialEq + Debug>(
        &mut self,
        input: impl FnOnce() -> String,
        expected: &S,
        recorded: &S,
        describe_both: impl FnOnce(&S, &S) -> (String, String),
    ) -> Result<(), Mismatch> {
        if expected != recorded {
            let (expected, recorded) = describe_both(expected, recorded);
            return Err(self.mismatch(&input(), &expected, &recorded));
        }
        self.checked.inputs += 1;
        Ok(())
    }

    /// Returns the mismatch for an input that is invalid at this point. `requirement` states the violated requirement.
    pub(crate) fn invalid_input(&self, input: &str, requirement: &str) -> Mismatch {
        self.mismatch(input, requirement, "it happened")
    }

    pub(crate) fn mismatch(&self, input: &str, expected: &str, recorded: &str) -> Mismatch {
        Mismatch {
            machine: self.name.clone(),
            input: input.to_owned(),
            expected: expected.to_owned(),
            recorded: recorded.to_owned(),
        }
    }
}
