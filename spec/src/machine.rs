//! The common interface of all state machines.
//!
//! A machine consumes inputs and returns the next action. Both are plain values, so one driver can run many machines,
//! one recorder can trace them ([`crate::trace::Recorded`]), and a trace can be replayed.

/// A state machine that accepts inputs of type `I`. One machine can accept several input types.
pub trait Machine<I> {
    /// The output, usually the next action for the driver.
    type Step;

    /// Consumes one input and returns the next action.
    fn on(&mut self, input: I) -> Self::Step;
}
