//! Checks of the repository, the history checkers and the parsers.

#![expect(clippy::unwrap_used, reason = "test helpers fail like tests")]

mod blocking;
mod dependencies;
mod fuzz;
mod histories;
mod pages;
mod permits;
mod properties;
mod tidy;
mod tiers;
