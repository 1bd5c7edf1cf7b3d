//! Replays state machines. Each receives its recorded inputs, and must produce the recorded outputs.

pub(super) mod attempt;
pub(super) mod blocks;
pub(super) mod deletion;
pub(super) mod pages;
pub(super) mod replayer;
pub(super) mod sync;
