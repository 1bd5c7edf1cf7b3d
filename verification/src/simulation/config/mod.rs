//! The configuration of a run: the setup that the user chooses, and the parameters that are drawn from its seed.

pub(super) mod features;
pub(super) mod forced;
mod limits;
pub(super) mod options;
pub(super) mod params;
pub(super) mod profile;
pub(super) mod setup;
pub(super) mod shrink;
pub(super) mod sim;
