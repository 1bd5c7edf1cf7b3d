//! The condition of this node's process: its clock, role, resources and workers.

pub(crate) mod clock;
pub(crate) mod descriptors;
pub(crate) mod exclusion;
pub(crate) mod no_role;
pub(crate) mod setup_variables;
pub(crate) mod warnings;
pub(crate) mod workers;
