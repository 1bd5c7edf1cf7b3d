//! The faults that a run injects into processes, links, disks, clocks and layouts.

pub(super) mod cuts;
pub(super) mod decay;
pub(super) mod inject;
pub(super) mod moment;
pub(super) mod relayout;
pub(super) mod replacement;
pub(super) mod storm;
pub(crate) mod theft;
