//! Evaluates the cluster from a simulated node, which has no [`AdminContext`](crate::AdminContext). The problems of the
//! node's own process are omitted.

use trellis_cluster::folder::NodeName;
use trellis_cluster::health::healing::connected_members;
use trellis_cluster::{Coordinator, Redundancy, assess_redundancy};
use trellis_config::membership::Contact;
use trellis_env::CollectTree;
use trellis_link::{PeerId, RelayedLink};

use super::report::{surveyed_facts, surveyed_status};
use crate::context::member;
use crate::status::LinkState;
use crate::status::health::Quorums;
use crate::status::peers::links::node_id;
use crate::status::peers::nodes::nodes;
use crate::status::peers::votes::Votes;
use crate::status::redundancy::completeness::Completeness;
use crate::status::redundancy::survey::Survey;
use crate::status::verdict::next_step::Diagnosis;
use crate::status::verdict::protection::Protection;
use crate::status::verdict::{Assessment, diagnose};

/// The parts of `trellis status` that a simulated node can report.
#[derive(Debug)]
pub struct SimulatedStatus {
    /// The survey on which the rest is based.
    pub redundancy: Redundancy,
    /// The verdict and the problems.
    pub assessment: Assessment,
    /// The same problems, with the types of their next steps.
    pub diagnoses: Vec<Diagnosis>,
    /// The stated tolerance.
    pub protection: Protection,
}

/// The verdict and the tolerance of [`simulated_status`].
pub async fn evaluate_simulated(coordinator: &Coordinator, links: &[RelayedLink]) -> Option<(Assessment, Protection)> {
    let survey = Survey::run(coordinator, trellis_cluster::survey_redundancy(coordinator)).await;
    let status = evaluate(coordinator, links, survey)?;
    Some((status.assessment, status.protection))
}

/// Surveys and evaluates the cluster. Returns `None` if the node has never been in a layout.
pub async fn simulated_status(coordinator: &Coordinator, links: &[RelayedLink]) -> Option<SimulatedStatus> {
    let survey = Survey::run(coordinator, assess_redundancy(coordinator)).await;
    evaluate(coordinator, links, survey)
}

fn evaluate(coordinator: &Coordinator, links: &[RelayedLink], survey: Survey) -> Option<SimulatedStatus> {
    let snapshot = coordinator.layouts().now();
    let connected = connected_members(&coordinator.replica);
    let knowledge = &snapshot.peer.knowledge;
    let contact = Contact {
        name: NodeName::of(member(&snapshot, coordinator.me())?),
        number: 0,
        addresses: Vec::new(),
        host: String::new(),
    };
    let mut nodes = nodes(knowledge, &[], &contact, &[]);
    for node in nodes.iter_mut().filter(|node| node.state != LinkState::ThisNode) {
        if node_id(node).is_some_and(|id| connected.contains(&id)) {
            node.state = LinkState::Connected;
        }
    }
    let keys = connected.iter().filter_map(|node| Some(PeerId(member(&snapshot, *node)?.key)));
    let votes = Votes::count(coordinator, keys.collect_tree(), Some(&survey));
    let mut status = surveyed_status(coordinator, &snapshot, &survey.redundancy, nodes);
    let facts = surveyed_facts(&status, &snapshot, &Quorums::of(knowledge), &survey, &votes);
    let diagnoses = diagnose(&status, facts);
    status.overall = Assessment::with_problems(&diagnoses);
    let completeness = Completeness::of(&survey.redundancy);
    Some(SimulatedStatus {
        protection: Protection::of(knowledge, &status, &votes, &completeness, links, false),
        redundancy: survey.redundancy,
        assessment: status.overall,
        diagnoses,
    })
}
