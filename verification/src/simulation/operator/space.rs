//! The operator's commands that concern the files that a node retains after a forced layout.

use trellis_admin::NextStep;
use trellis_cluster::folder::NodeName;
use trellis_cluster::{free_retained, retained_bytes};

use super::Operator;

impl Operator<'_> {
    /// The bytes that a node's own status reports as retained, if it advises the operator to free them.
    pub(in crate::simulation) async fn retained_bytes(self, node: usize) -> Option<u64> {
        let cluster = &self.world.cluster;
        let (_, coordinator) = cluster.coordinator(node)?;
        // This is the number in the status. The survey for the advice is only needed if there is one.
        let bytes = retained_bytes(&coordinator.replica)?;
        let mut diagnoses = cluster.status(node).await?.diagnoses;
        diagnoses.retain(|diagnosis| diagnosis.step == Some(NextStep::FreeRetained));
        let names = diagnoses.into_iter().filter_map(|diagnosis| diagnosis.problem.node);
        let mut advised = names.filter_map(|name| name.parse::<NodeName>().ok());
        advised.any(|name| name.id() == cluster.id(node)).then_some(bytes)
    }

    /// Runs `trellis repair free-retained` on a node if its status advises that. Returns whether it does.
    pub(in crate::simulation) async fn free_retained_files(self, index: usize) -> Result<bool, String> {
        let cluster = &self.world.cluster;
        if self.retained_bytes(index).await.is_none() {
            return Ok(false);
        }
        self.log(format!("the operator frees the retained files of node {index}"));
        cluster.removals().release_retained(cluster.id(index));
        let (node, coordinator) = cluster.coordinator(index).expect("the node is up");
        let command = node.run(async move { free_retained(&coordinator).await });
        match command.await.expect("the node is up") {
            Ok(_) => Ok(true),
            Err(error) => Err(format!("node {index} cannot free its retained files: {error}")),
        }
    }
}
