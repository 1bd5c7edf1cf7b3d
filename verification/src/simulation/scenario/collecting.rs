//! The collector of a scenario, which asks whether versions are dead, and what nodes do when one is.
//!
//! It asks at a node of its own, and its proof is handed to the node that is to drop a reference; in life each node asks for
//! itself. A node that is to delete the data makes a round of collection, much later. Each obeys by its own guards, as it
//! always does.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use trellis_node::cluster::Collector;
use trellis_spec::block::{Dead, Finding};
use trellis_spec::row::{BlockReference, VersionId};

use super::forgetting::MUCH_LATER;
use crate::history::Outcome;
use crate::simulation::World;
use crate::simulation::clients::session::unknown;
use crate::simulation::cluster::SimulatedCluster;
use crate::simulation::stage::name;

/// See the module.
pub(super) struct Collecting {
    world: World,
    proofs: Proofs,
}

/// What was proved to be dead.
type Proofs = Arc<Mutex<BTreeMap<VersionId, Dead>>>;

/// What the collector asks.
pub(super) struct Question {
    reference: BlockReference,
    /// The entity tag of what it looks for.
    value: String,
    proofs: Proofs,
}

impl Collecting {
    pub(crate) fn new(world: &World) -> Self {
        Collecting {
            world: world.clone(),
            proofs: Proofs::default(),
        }
    }

    /// Is the version dead for which this reference is kept, and which has this entity tag?
    pub(crate) fn question(&self, reference: BlockReference, value: &str) -> Question {
        Question {
            reference,
            value: value.to_owned(),
            proofs: self.proofs.clone(),
        }
    }

    /// A node hears that a version is dead, and must drop its reference.
    pub(super) async fn drop_reference(&self, at: usize, version: VersionId) -> Result<(), String> {
        let dead = proved(&self.proofs).get(&version).cloned();
        let dead = dead.ok_or("nobody proved that the version is dead")?;
        let (node, coordinator) = self.world.cluster.coordinator(at).ok_or("its node is down")?;
        let dropped = node.run(async move { Collector::new(coordinator).take_over(dead).await });
        match dropped.await {
            Ok(1) => Ok(()),
            Ok(_) | Err(_) => Err(format!("{} keeps its reference", name(at))),
        }
    }

    /// A node makes a round of collection much later, and must delete the data.
    pub(crate) async fn delete(&self, at: usize) -> Result<(), String> {
        let (node, coordinator) = self.world.cluster.coordinator(at).ok_or("its node is down")?;
        let later_us = i64::try_from(MUCH_LATER.as_micros()).unwrap_or(i64::MAX);
        self.world.cluster.set_clock(at, later_us, 0);
        let collected = node.run(async move { Collector::new(coordinator).round().await });
        let collected = collected.await;
        self.world.cluster.set_clock(at, 0, 0);
        match collected.is_ok_and(|collected| collected.blocks == 1) {
            true => Ok(()),
            false => Err(format!("{} keeps the data", name(at))),
        }
    }
}

impl Question {
    /// Asks at a node. What is dead is not found.
    pub(crate) async fn ask(self, cluster: &SimulatedCluster, at: usize) -> Outcome {
        let Some((node, coordinator)) = cluster.coordinator(at) else {
            return unknown("the collector's node is down");
        };
        let BlockReference {
            owner, version, until, ..
        } = self.reference;
        let found = node.run(async move { coordinator.inquire(&owner, version, until).await });
        match found.await {
            Ok(Finding::Dead(dead)) => {
                proved(&self.proofs).insert(version, dead);
                Outcome::NotFound
            }
            Ok(Finding::Alive(_)) => Outcome::Found { value: self.value },
            Ok(Finding::Unreached) | Err(_) => unknown("nobody can tell"),
        }
    }
}

fn proved(proofs: &Proofs) -> MutexGuard<'_, BTreeMap<VersionId, Dead>> {
    proofs.lock().unwrap_or_else(PoisonError::into_inner)
}
