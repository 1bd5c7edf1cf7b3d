//! Knowledge of layouts, change signals, and the scheduling of background checks.

#[path = "../../../../node/cluster/src/changes.rs"]
pub(crate) mod changes;
#[path = "../../../../node/cluster/src/inventory/due.rs"]
mod due;
#[path = "../../../../node/cluster/src/layouts/mod.rs"]
mod layouts;
#[path = "../../../../node/cluster/src/blocks/presence/mod.rs"]
mod presence;

mod coordinator;
mod knowledge;
mod scheduling;
mod signals;

pub(crate) use coordinator::{Coordinator, PossibleHolders, Redundancy, possible_holders, survey_redundancy};

pub(crate) mod wire {
    pub(crate) use cluster_crate::{DecodeError, SINCE_SHARES, decode, encode};
}
