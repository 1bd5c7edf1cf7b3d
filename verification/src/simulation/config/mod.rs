//! The configuration of a run: the setup that the user chooses, and the parameters that are drawn from its seed.

mod limits;
pub(super) mod params;
pub(super) mod setup;
pub(super) mod shrink;
pub(super) mod sim;
