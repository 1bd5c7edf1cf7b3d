//! Replays rules: single steps, each of which must receive the state that the previous step left.

pub(super) mod elector;
pub(super) mod fencing;
pub(super) mod issuers;
pub(super) mod layouts;
pub(super) mod purge;
pub(super) mod replica;
mod replica_text;
pub(super) mod rows;
pub(super) mod scans;
