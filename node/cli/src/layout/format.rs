//! Formats single values of a layout.

use trellis_admin::layout::{CodingReport, Preview, Role, ShareChanges, Tolerance};
use trellis_config::Redundancy;
use trellis_spec::layout::assign::ZoneRedundancy;

use crate::terminal::output::{bytes, counted, short_id};

/// Formats a role, which for a storage node is its capacity.
pub(super) fn role(role: Role) -> String {
    match role {
        Role::Storage { capacity_bytes } => bytes(capacity_bytes),
        Role::Gateway => "gateway".to_owned(),
        Role::Absent { capacity_bytes } => format!("{}, LEFT OUT", bytes(capacity_bytes)),
    }
}

/// Like [`role`], for a node that may be the witness.
pub(super) fn role_or_witness(assigned: Role, is_witness: bool) -> String {
    if is_witness { "witness".to_owned() } else { role(assigned) }
}

/// Formats the erasure code or the witness as a suffix for [`replication`].
pub(super) fn coding(coding: &CodingReport, replication_factor: u8) -> String {
    match (coding.erasure_code, &coding.witness) {
        (Some(code), _) => format!("; coded buckets use {code}"),
        (None, Some(_)) if replication_factor == 3 => ": 2 copies and a witness".to_owned(),
        (None, _) => String::new(),
    }
}

/// Formats the usable capacity with copies and, if there is a code, for coded data.
pub(super) fn usable(usable_bytes: u64, coding: &CodingReport) -> String {
    let coded = coding.usable_bytes.map(|coded| format!(" with copies (up to {} coded)", bytes(coded)));
    format!("{} usable{}", bytes(usable_bytes), coded.unwrap_or_default())
}

/// Formats each note about the code or the witness as a paragraph.
pub(super) fn coding_notes(coding: &CodingReport) -> String {
    coding.notes.iter().map(|note| format!("\n{note}\n")).collect()
}

/// Describes each change of the code or of the witness.
pub(crate) fn share_changes(changes: &ShareChanges) -> Vec<String> {
    let witnesses = changes.witnesses.iter().map(|(id, is_witness)| {
        if *is_witness {
            format!("node {} becomes the witness", short_id(id))
        } else {
            format!("node {} is no longer a witness", short_id(id))
        }
    });
    let code = changes.erasure_code.map(|code| format!("erasure code {code}"));
    let zone_loss = changes.allow_zone_loss.then(|| "accept the risk of losing a zone".to_owned());
    witnesses.chain(code).chain(zone_loss).collect()
}

/// Formats the replication factor and the zone redundancy.
pub(super) fn replication(replication_factor: u8, redundancy: Redundancy) -> String {
    let zones = match redundancy.0 {
        ZoneRedundancy::Maximum => "as many zones as possible".to_owned(),
        ZoneRedundancy::AtLeast(1) => "any zones".to_owned(),
        ZoneRedundancy::AtLeast(zones) => format!("at least {zones} zones"),
    };
    format!("{}, in {zones}", counted(u64::from(replication_factor), "replica", "replicas"))
}

/// Formats the desired replication factor as a suffix for [`replication`], if it is not reached, or is low by choice.
pub(super) fn desired(replication_factor: u8, desired: u8) -> String {
    match desired > replication_factor {
        true => format!("; {desired} are desired"),
        false if matches!(desired, 1 | 2) => "; as chosen, more nodes add no replicas".to_owned(),
        false => String::new(),
    }
}

/// Formats the tolerance as a paragraph.
pub(super) fn tolerance(tolerance: &Tolerance) -> String {
    format!("\nTolerance: {}\n", tolerance.summary)
}

/// Points out a change of the replication factor, or the reason why it cannot rise.
pub(super) fn replicas_warning(preview: &Preview) -> String {
    let before = preview.replication_factor_before;
    let after = preview.replication_factor;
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
