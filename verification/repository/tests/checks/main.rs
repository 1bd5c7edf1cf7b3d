//! Checks of the source tree and the manual.

#![expect(clippy::unwrap_used, reason = "test helpers fail like tests")]

mod blocking;
mod dependencies;
mod pages;
mod permits;
mod tidy;
mod tiers;
mod words;
