//! Formats single values of a layout.

use trellis_admin::layout::Role;
use trellis_config::Redundancy;
use trellis_spec::layout::assign::ZoneRedundancy;

use crate::cli::terminal::output::{bytes, counted};

/// Formats a role, which for a storage node is its capacity.
pub(super) fn role(role: Role) -> String {
    match role {
        Role::Storage { capacity_bytes } => bytes(capacity_bytes),
        Role::Gateway => "gateway".to_owned(),
        Role::Absent { capacity_bytes } => format!("{}, LEFT OUT", bytes(capacity_bytes)),
    }
}

/// Formats the replication factor and the zone redundancy.
pub(super) fn replication(replication_factor: u8, redundancy: Redundancy) -> String {
    let zones = match redundancy.0 {
        ZoneRedundancy::Maximum => "as many zones as possible".to_owned(),
        ZoneRedundancy::AtLeast(1) => "any zones".to_owned(),
        ZoneRedundancy::AtLeast(zones) => format!("at least {zones} zones"),
    };
    format!(
        "{}, in {zones}",
        counted(u64::from(replication_factor), "replica", "replicas")
    )
}

/// Formats the number of partitions that a node gains and loses.
pub(super) fn change(gains: u64, loses: u64) -> String {
    match (gains, loses) {
        (0, 0) => "-".to_owned(),
        (gains, 0) => format!("+{gains}"),
        (0, loses) => format!("-{loses}"),
        (gains, loses) => format!("+{gains} -{loses}"),
    }
}
