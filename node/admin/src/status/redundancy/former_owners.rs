//! Explains why a node still has data that the layout does not assign to it.

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use trellis_cluster::{HandoverReply, HandoverReport, query_handover};
use trellis_spec::quorum::NodeId;

use crate::context::AdminContext;
use crate::status::local::no_role::NoRole;
use crate::status::peers::links::node_id;
use crate::status::redundancy::survey::Survey;
use crate::status::verdict::problem::Problem;
use crate::status::verdict::{node_label, webhooks};
use crate::status::{LinkState, NodeStatus, Status};

/// A connected node that was removed from the layout, or this node if it keeps data that the owners have lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FormerOwner {
    /// The node ID.
    pub id: String,
    /// Whether the node has handed over all its data, and delivered all its events, so that it can be erased.
    pub is_empty: bool,
    /// Why the node still has data, and the next step, as a phrase that follows the node's name.
    pub summary: String,
}

impl AdminContext {
    pub(crate) async fn former_owners(&self) -> Vec<FormerOwner> {
        let nodes = self.nodes();
        let query = async |node: &NodeStatus| {
            let is_removed = node.no_role == Some(NoRole::Removed);
            if !is_queried(node) {
                return None;
            }
            let reply = query_handover(self.coordinator(), node_id(node)?).await;
            let has_last_copies =
                reply.as_ref().is_some_and(|reply| reply.handover.needed + reply.handover.unidentified > 0);
            (is_removed || has_last_copies).then(|| FormerOwner {
                id: node.id.clone(),
                is_empty: reply.as_ref().is_some_and(is_empty),
                summary: summary(reply.as_ref(), &nodes),
            })
        };
        let queries: Vec<_> = nodes.iter().map(query).collect();
        join_all(queries).await.into_iter().flatten().collect()
    }

    /// The problems with the webhooks of the nodes that the survey omits, because they are not in the layout.
    pub(crate) async fn unsurveyed_webhook_problems(&self, status: &Status, survey: &Survey) -> Vec<Problem> {
        let query = async |node: &NodeStatus| {
            let id = node_id(node).filter(|id| !survey.redundancy.conditions.contains_key(id))?;
            let reply = query_handover(self.coordinator(), id).await?;
            Some(webhooks::problems(status, &node.id, &reply.webhook_faults))
        };
        let queries: Vec<_> = status.nodes.iter().filter(|node| is_queried(node)).map(query).collect();
        join_all(queries).await.into_iter().flatten().flatten().collect()
    }
}

/// Whether this is the local node, or a removed one that is still connected.
fn is_queried(node: &NodeStatus) -> bool {
    node.state == LinkState::ThisNode || (node.no_role == Some(NoRole::Removed) && node.state == LinkState::Connected)
}

fn is_empty(reply: &HandoverReply) -> bool {
    reply.handover.is_complete() && reply.undelivered_events == Some(0)
}

fn summary(reply: Option<&HandoverReply>, nodes: &[NodeStatus]) -> String {
    let Some(reply) = reply else {
        return "does not report whether it still has data, so keep it running and do not erase it".to_owned();
    };
    if is_empty(reply) {
        return "has handed over all its data".to_owned();
    }
    let mut reasons = reasons(&reply.handover, nodes);
    match reply.undelivered_events {
        None if reasons.is_empty() => {
            return "runs an older version, which does not report everything that it still has: upgrade it, or erase it \
                    only if, on that node, `trellis status` confirms the handover and `trellis webhook list` shows no events"
                .to_owned();
        }
        None | Some(0) => {}
        Some(count) => reasons.push(format!(
            "it has yet to deliver {count} of its events (`trellis webhook list` on that node shows why; if their \
             webhook is missing there, restore it in the configuration)"
        )),
    }
    format!("still has data, so keep it running and do not erase it: {}", reasons.join("; "))
}

/// The reasons why a node still has rows or blocks.
fn reasons(report: &HandoverReport, nodes: &[NodeStatus]) -> Vec<String> {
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
        reasons
            .push(format!("it needs a confirmation from {} (start or replace any that is offline)", labels.join(", ")));
    }
    let other_reasons = [
        (report.awaits_sync, "the new owners have not all finished copying"),
        (report.is_retained, "a forced layout may have lost some of it"),
        (
            report.is_checking,
            "the owners are still verifying their copies, or deleted blocks are still in their grace period",
        ),
    ];
    reasons.extend(other_reasons.iter().filter(|(applies, _)| *applies).map(|(_, reason)| (*reason).to_owned()));
    reasons.extend(report.error.iter().map(|error| format!("its last check failed: {error}")));
    reasons
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn node_is_empty_only_if_it_reports_neither_data_nor_events() {
        let cases = [
            (json!({"handover": {}, "undelivered_events": 0}), "has handed over all its data"),
            (json!({"handover": {}, "undelivered_events": 5}), "deliver 5 of its events"),
            (json!({"handover": {"needed": 1}, "undelivered_events": 0}), "no intact copy"),
            (json!({"handover": {}}), "runs an older version"),
            (json!(null), "does not report whether"),
        ];
        for (index, (reply, expected)) in cases.into_iter().enumerate() {
            let reply: Option<HandoverReply> = serde_json::from_value(reply).unwrap();
            let summary = summary(reply.as_ref(), &[]);
            assert!(summary.contains(expected), "{summary}");
            assert_eq!(summary.contains("handed over"), index == 0, "{summary}");
            assert_eq!(reply.as_ref().is_some_and(is_empty), index == 0, "{summary}");
        }
    }
}
