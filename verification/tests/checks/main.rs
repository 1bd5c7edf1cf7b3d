//! Checks of the history checkers and the parsers.

#![expect(clippy::unwrap_used, reason = "test helpers fail like tests")]

mod fuzz;
mod histories;
mod properties;
