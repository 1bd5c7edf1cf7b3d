//! Formats single values of a layout.

use trellis_admin::layout::{Preview, Role, Tolerance};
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

/// Formats the desired replication factor as a suffix for [`replication`], if it is not reached, or is low by choice.
pub(super) fn desired(replication_factor: u8, desired: u8) -> String {
    match desired > replication_factor {
        true => format!("; {desired} are desired"),
        false if matches!(desired, 1 | 2) => "; as chosen, more nodes add no replicas".to_owned(),
        false => String::new(),
    }
}

/// Formats the tolerance as a paragraph. A node of an earlier release reports none.
pub(super) fn tolerance(tolerance: &Tolerance) -> String {
    match tolerance.summary.as_str() {
        "" => String::new(),
        summary => format!("\nTolerance: {summary}\n"),
    }
}

/// Points out a change of the replication factor, or the reason why it cannot rise.
pub(super) fn replicas_warning(preview: &Preview) -> String {
    let (before, after) = (preview.replication_factor_before, preview.replication_factor);
    match &preview.replication_warning {
        Some(warning) => format!("\nTOO FEW REPLICAS: {warning}.\n"),
        None if after == before => String::new(),
        None if after > before => format!("\nMORE REPLICAS: the replication factor rises from {before} to {after}.\n"),
        None if after == 1 => {
            format!("\nONE REPLICA: there are {before} now. A single disk failure will then lose data.\n")
        }
        None => format!("\nFEWER REPLICAS: there are {before} now, and will be {after}.\n"),
    }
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
