//! Describes the erasure code and the witness of a layout, and the consequences of changing them.

use serde::{Deserialize, Serialize};
use trellis_cluster::folder::NodeName;
use trellis_cluster::layouts::format::needs_shares_format;
use trellis_spec::layout::Layout;
use trellis_spec::share::Code;

use super::rules::witness_risk;
use crate::layout::short_id;

/// The erasure code and the witness of a layout.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LayoutCoding"))]
pub struct CodingReport {
    /// The code of coded buckets, such as `2+1`.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub erasure_code: Option<Code>,
    /// The usable capacity if all data were coded. Null without a code.
    pub usable_bytes: Option<u64>,
    /// The ID of the witness. It holds no partitions while the replication factor is below 3.
    pub witness: Option<String>,
    /// Human-readable statements of what the data survives and, in a preview, of the consequences of the change.
    pub notes: Vec<String>,
}

impl CodingReport {
    pub(in crate::layout) fn of(layout: &Layout) -> Self {
        let code = layout.code();
        let witness = layout.members.iter().find(|member| member.is_witness()).map(NodeName::of);
        let notes = [code.map(|code| code_note(layout, code)), witness.map(|witness| witness_note(layout, &witness))];
        CodingReport {
            erasure_code: code,
            usable_bytes: code.map(|code| layout.usable_bytes().saturating_mul(code.data().into())),
            witness: witness.map(|witness| witness.to_string()),
            notes: notes.into_iter().flatten().collect(),
        }
    }

    /// Describes `next`, and how it differs from `newest`.
    pub(in crate::layout) fn of_change(newest: &Layout, next: &Layout) -> Self {
        let mut report = CodingReport::of(next);
        report.notes.extend(code_change(newest, next));
        if newest.witness().is_some() && report.witness.is_none() {
            report.notes.push("THE WITNESS IS REMOVED: every replica will store data.".to_owned());
        }
        if needs_shares_format(next) && !needs_shares_format(newest) {
            let note = "Afterwards, no node can be rolled back to a version without erasure codes and witnesses.";
            report.notes.push(note.to_owned());
        }
        report
    }
}

fn code_note(layout: &Layout, code: Code) -> String {
    let (nodes, warning) = match code.parity() {
        1 => (
            "node",
            " During a rebuild, one unreadable sector destroys an object, so code only data that also exists elsewhere.",
        ),
        _ => ("nodes", ""),
    };
    let zones = match Vec::from_iter(layout.zones_beyond_parity()).as_slice() {
        [] => ", or of any zone.".to_owned(),
        zones => format!(". THE LOSS OF ZONE {} DESTROYS IT.", zones.join(" or ")),
    };
    format!("Coded data survives the loss of any {} {nodes}{zones}{warning}", code.parity())
}

fn witness_note(layout: &Layout, witness: &NodeName) -> String {
    let id = short_id(witness);
    if layout.witness().is_none() {
        return format!(
            "THE WITNESS IS NOT USED: {id} protects nothing until there are two storage sites and a replication factor of 3."
        );
    }
    let risk = witness_risk(&layout.members).map_or_else(String::new, |risk| format!(" WARNING: {risk}."));
    format!(
        "The witness {id} votes, and stores metadata and small objects. It holds other data only while a storage node is \
         unavailable.{risk}"
    )
}

fn code_change(newest: &Layout, next: &Layout) -> Option<String> {
    match (newest.code(), next.code()) {
        (None, None) => None,
        (None, Some(_)) => Some("The code applies only to buckets that are set to `coded`; see `trellis bucket redundancy`.".to_owned()),
        (Some(old), Some(new)) => (old != new).then(|| {
            format!(
                "THE CODE CHANGES from {old} to {new}: every node downloads the coded data of its partitions, and stores its \
                 old and new fragments until the migration has finished."
            )
        }),
        (Some(old), None) if next.forced.is_some() && next.replication_factor < old.width() => Some(format!(
            "THE ERASURE CODE {old} IS REMOVED until there are {} storage nodes again: meanwhile, coded buckets return to full \
             copies, which need {} times the space on each replica, and can fill the disks. To keep the code, assign new nodes \
             before you force the layout, instead of lowering the replication factor.",
            old.width(),
            old.data()
        )),
        (Some(old), None) => Some(format!(
            "THE ERASURE CODE {old} IS REMOVED: coded buckets return to full copies, which need {} times the space on \
             each replica. `trellis layout config --erasure-code {old}` restores the code.",
            old.data()
        )),
    }
}
