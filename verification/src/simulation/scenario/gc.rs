//! Block garbage collection in a scenario: inquiries into whether versions are dead, and the resulting deletions.
//!
//! A version is *dead* once it can never be read again, and its *references* to blocks may then be dropped
//! (docs/design/blocks.md). An *inquiry* is the check that establishes this. It runs on a dedicated node, and its proof
//! is handed to the node that must drop a reference. In production, each node runs its own inquiries. To delete the
//! data, a node runs a collection round with its clock set far ahead. Each node applies its usual safety checks.

use std::collections::BTreeMap;
use std::sync::Arc;

use trellis_cluster::Collector;
use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::block::{Dead, Finding};
use trellis_spec::row::{BlockReference, VersionId};

use super::purger::CLOCK_ADVANCE;
use crate::history::Outcome;
use crate::simulation::World;
use crate::simulation::clients::session::unknown;
use crate::simulation::cluster::SimulatedCluster;
use crate::simulation::interceptor::node_name;

/// Drives the steps of garbage collection.
pub(super) struct BlockGc {
    world: World,
    proofs: Proofs,
}

/// The proofs of the versions that were found to be dead.
type Proofs = Arc<Mutex<BTreeMap<VersionId, Dead>>>;

/// A pending check of whether a version is dead.
pub(super) struct Inquiry {
    reference: BlockReference,
    /// The ETag of the version.
    etag: String,
    proofs: Proofs,
}

impl BlockGc {
    pub(crate) fn new(world: &World) -> Self {
        BlockGc { world: world.clone(), proofs: Proofs::default() }
    }

    /// Prepares an inquiry into the version that has this reference and ETag.
    pub(crate) fn inquiry(&self, reference: BlockReference, etag: &str) -> Inquiry {
        Inquiry { reference, etag: etag.to_owned(), proofs: self.proofs.clone() }
    }

    /// Gives a node the proof that a version is dead, and checks that it drops its reference.
    pub(super) async fn drop_reference(&self, node_index: usize, version: VersionId) -> Result<(), String> {
        let proof = lock_proofs(&self.proofs).get(&version).cloned();
        let proof = proof.ok_or("there is no proof that the version is dead")?;
        let (node, coordinator) = self.world.cluster.coordinator(node_index).ok_or("its node is down")?;
        let dropped = node.run(async move { Collector::new(coordinator).drop_references_of(proof).await });
        match dropped.await {
            Ok(1) => Ok(()),
            Ok(_) | Err(_) => Err(format!("{} keeps its reference", node_name(node_index))),
        }
    }

    /// Runs a collection round on a node with its clock far ahead, and checks that it deletes the data.
    pub(crate) async fn delete(&self, node_index: usize) -> Result<(), String> {
        let (node, coordinator) = self.world.cluster.coordinator(node_index).ok_or("its node is down")?;
        let advance_us = i64::try_from(CLOCK_ADVANCE.as_micros()).unwrap_or(i64::MAX);
        self.world.cluster.set_clock(node_index, advance_us, 0);
        let collected = node.run(async move { Collector::new(coordinator).round().await });
        let collected = collected.await;
        self.world.cluster.set_clock(node_index, 0, 0);
        if collected.is_ok_and(|collected| collected.blocks == 1) {
            Ok(())
        } else {
            Err(format!("{} keeps the data", node_name(node_index)))
        }
    }
}

impl Inquiry {
    /// Runs the inquiry at a node. A dead version is reported as not found.
    pub(crate) async fn send(self, cluster: &SimulatedCluster, node_index: usize) -> Outcome {
        let Some((node, coordinator)) = cluster.coordinator(node_index) else {
            return unknown("the collector's node is down");
        };
        let BlockReference { owner, version, until, .. } = self.reference;
        let finding = node.run(async move { coordinator.inquire(&owner, version, until).await });
        match finding.await {
            Ok(Finding::Dead(proof)) => {
                lock_proofs(&self.proofs).insert(version, proof);
                Outcome::NotFound
            }
            Ok(Finding::Alive(_)) => Outcome::Found { value: self.etag },
            Ok(Finding::NoQuorum) | Err(_) => unknown("the inquiry has no result"),
        }
    }
}

fn lock_proofs(proofs: &Proofs) -> MutexGuard<'_, BTreeMap<VersionId, Dead>> {
    proofs.lock()
}
