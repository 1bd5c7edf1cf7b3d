//! Explains why a node still has data that the layout does not assign to it.

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use trellis_cluster::{HandoverReport, handover_of};
use trellis_spec::quorum::NodeId;

use crate::status::context::AdminContext;
use crate::status::local::no_role::NoRole;
use crate::status::peers::links::node_id;
use crate::status::verdict::node_label;
use crate::status::{LinkState, NodeStatus};

/// A connected node that was removed from the layout, or this node if it keeps data that the owners have lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FormerOwner {
    /// The node ID.
    pub id: String,
    /// Whether the node has handed over all its data, so that it can be erased.
    pub is_empty: bool,
    /// Why the node still has data, and the next step, as a phrase that follows the node's name.
    pub summary: String,
}

impl AdminContext {
    pub(crate) async fn former_owners(&self) -> Vec<FormerOwner> {
        let nodes = self.nodes();
        let query = async |node: &NodeStatus| {
            let is_removed = node.no_role == Some(NoRole::Removed);
            if node.state != LinkState::ThisNode && !(is_removed && node.state == LinkState::Connected) {
                return None;
            }
            let report = handover_of(self.coordinator(), node_id(node)?).await;
            let has_last_copies = report
                .as_ref()
                .is_some_and(|report| report.needed + report.unidentified > 0);
            (is_removed || has_last_copies).then(|| FormerOwner {
                id: node.id.clone(),
                is_empty: report.as_ref().is_some_and(HandoverReport::is_complete),
                summary: summary(report.as_ref(), &nodes),
            })
        };
        let queries: Vec<_> = nodes.iter().map(query).collect();
        join_all(queries).await.into_iter().flatten().collect()
    }
}

fn summary(report: Option<&HandoverReport>, nodes: &[NodeStatus]) -> String {
    let Some(report) = report else {
        return "does not report whether it has handed over its data: keep its directories \
                until all replicas are in sync and no data is lost"
            .to_owned();
    };
    if report.is_complete() {
        return "has handed over all its data".to_owned();
    }
    let mut reasons = Vec::new();
    if report.needed > 0 {
        reasons.push(format!(
            "the owners have no intact copy of {} of its blocks or records, and restore them from it if they can \
             (`trellis repair lost` lists the affected objects)",
            report.needed
        ));
    }
    if report.unidentified > 0 {
        reasons.push(format!(
            "the owners have lost the metadata of {} of its records, which are not restored, because they may have \
             been changed or deleted since (overwrite or delete those that `trellis repair lost` lists)",
            report.unidentified
        ));
    }
    reasons.extend(report.example.iter().map(|example| format!("one example is {example}")));
    if !report.silent.is_empty() {
        let label = |id: &NodeId| match nodes.iter().find(|node| node_id(node) == Some(*id)) {
            Some(node) => node_label(nodes, &node.id),
            None => "a removed node".to_owned(),
        };
        let labels: Vec<String> = report.silent.iter().map(label).collect();
        reasons.push(format!(
            "it needs a confirmation from {} (start or replace any that is offline)",
            labels.join(", ")
        ));
    }
    let other_reasons = [
        (report.awaits_sync, "the new owners have not all finished copying"),
        (report.is_retained, "a forced layout may have lost some of it"),
        (
            report.is_checking,
            "the owners are still verifying their copies, or deleted blocks are still in their grace period",
        ),
    ];
    reasons.extend(
        other_reasons
            .iter()
            .filter(|(applies, _)| *applies)
            .map(|(_, reason)| (*reason).to_owned()),
    );
    reasons.extend(
        report
            .error
            .iter()
            .map(|error| format!("its last check failed: {error}")),
    );
    format!(
        "still has data, so keep it running and do not erase it: {}",
        reasons.join("; ")
    )
}
