//! Error messages for layout changes. They name the affected nodes and the next step.
//!
//! Layout changes are *staged* when an operator has requested them on one node, but has not applied them yet.

use std::collections::BTreeSet;
use std::fmt;

use trellis_cluster::folder::NodeName;
use trellis_spec::layout::CandidateError;
use trellis_spec::quorum::NodeId;

use super::staged::Staged;
use crate::plan::{CapacityError, DraftError};

/// The length of an abbreviated node ID.
const SHORT_DIGITS: usize = 16;
const GIB: u64 = 1 << 30;

/// Abbreviates a node ID.
pub(crate) fn short_id(name: &NodeName) -> impl fmt::Display {
    let mut text = name.to_string();
    text.truncate(SHORT_DIGITS);
    text
}

/// Formats abbreviated node IDs as a comma-separated list.
pub(crate) fn join_short_ids(names: &[NodeName]) -> String {
    let names: Vec<String> = names.iter().map(|name| short_id(name).to_string()).collect();
    names.join(", ")
}

/// Explains why no layout could be planned for the staged changes.
pub(super) fn explain(error: &DraftError, staged: &Staged, node_names: &BTreeSet<NodeName>) -> String {
    match error {
        DraftError::Unchanged if staged.is_empty() => {
            "nothing is staged on this node; `trellis layout assign`, `remove` and `config` stage changes on the \
             node that they query. No node has been offline long enough to be left out (`limits.absent_after_s`), \
             and no node that was left out is back"
                .to_owned()
        }
        DraftError::Unchanged => {
            "the staged changes match the current layout; `trellis layout revert` discards them".to_owned()
        }
        DraftError::Assign(error) => {
            format!("no layout satisfies the staged changes: {}", with_node_names(error, node_names))
        }
        DraftError::NotProven(violation) => format!(
            "the computed layout is not optimal ({}); this is a bug in Trellis. \
             Nothing was changed",
            with_node_names(violation, node_names)
        ),
        DraftError::Unfit(candidate_error) => explain_candidate_error(candidate_error, node_names),
        DraftError::Interrupted(error) => error.clone(),
    }
}

/// Explains why the stored data does not fit in a layout, or is not known to fit.
pub(super) fn explain_capacity(error: &CapacityError) -> String {
    let (excess_bytes, nodes, uncounted) = match error {
        CapacityError::Uncounted => {
            return "the layout has less capacity than the current one or needs more space, and the stored data has not \
                been counted yet. Nodes count it after they start, so apply again in a few minutes. Nothing was changed"
                .to_owned();
        }
        CapacityError::TooSmall { lacking_bytes: excess_bytes, nodes, uncounted } => (excess_bytes, nodes, uncounted),
    };
    let estimate_note = match uncounted {
        0 => String::new(),
        count => format!(
            "This is an estimate, because {} partitions have not been counted yet; they will be within a few minutes. ",
            count.div_ceil(2)
        ),
    };
    format!(
        "the stored data would not fit: {} GiB too much for {}. Keep more nodes in the layout, add nodes, or \
         increase their capacity \
         (`trellis layout assign NODE --capacity SIZE`), and run `trellis layout preview`. {estimate_note}Nothing was changed",
        excess_bytes.div_ceil(GIB),
        join_short_ids(nodes),
    )
}

/// Formats an error, and replaces the planner's internal node numbers with the node IDs that operators know.
pub(super) fn with_node_names(error: &impl ToString, node_names: &BTreeSet<NodeName>) -> String {
    node_names.iter().fold(error.to_string(), |text, name| {
        text.replace(&format!("{:016x}", name.id().0), &short_id(name).to_string())
    })
}

/// Explains why a layout cannot follow the newest one, and what to do about it.
pub(super) fn explain_candidate_error(candidate_error: &CandidateError, node_names: &BTreeSet<NodeName>) -> String {
    const WAIT: &str = "Wait for the migration to progress (see `trellis layout history`), and apply again; the \
        changes remain staged";
    match candidate_error {
        CandidateError::Number(_) | CandidateError::Previous => {
            "a newer layout was committed concurrently. The changes remain staged on this node: run `trellis layout \
             preview`, and apply them again"
                .to_owned()
        }
        CandidateError::Partitions => "the number of partitions cannot change".to_owned(),
        CandidateError::Replicas(partition) => format!(
            "partition {} cannot change its number of replicas during the current migration. {WAIT}",
            partition.0
        ),
        CandidateError::TooManyActive(_) => {
            format!("the maximum number of active layouts has been reached. {WAIT}")
        }
        CandidateError::Lost(node) => format!(
            "{} was declared permanently lost when a layout was forced; it can rejoin only as a new node with an \
             empty directory (`trellis node init`). Keep its old directories until you have verified that no data is \
             missing. `trellis layout revert` discards the staged changes",
            node_name(*node, node_names)
        ),
        CandidateError::Epoch(epoch) => format!(
            "a forced layout needs an epoch greater than all earlier ones: at least {}. Nothing was changed",
            epoch.0.saturating_add(1)
        ),
        CandidateError::ComesBack(node, partition) => format!(
            "{} left partition {} in a migration that is still in progress, and can rejoin it only afterwards. {WAIT}",
            node_name(*node, node_names),
            partition.0
        ),
    }
}

fn node_name(node: NodeId, node_names: &BTreeSet<NodeName>) -> String {
    let name = node_names.iter().find(|name| name.id() == node);
    name.map_or_else(|| "a node".to_owned(), |name| format!("node {}", short_id(name)))
}
