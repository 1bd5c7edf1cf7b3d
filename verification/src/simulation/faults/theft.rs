//! Rotations of the cluster secret, and the theft and revocation of a machine (docs/design/secret-rotation.md).
//!
//! An operator rotates the secret through random nodes, which often crash at a random step. The [victim](VICTIM)'s
//! machine is then stolen, revoked and replaced. The thief runs it with its own key and with a new one, and must
//! complete no operation once a majority has switched. The clients' checks show that encrypted objects stay readable.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use trellis_s3api::store::ObjectStore;
use trellis_spec::layout::{Layout, Member};
use trellis_spec::quorum::majority;
use trellis_spec::row::Placement;
use trellis_spec::secret::{Membership, NodeKey};
use trellis_store::NewKey;

use super::replacement::{self, VICTIM};
use crate::simulation::cluster::Response;
use crate::simulation::config::forced::Choice;
use crate::simulation::records::outages::Impairment;
use crate::simulation::slot::Machine;
use crate::simulation::{FaultClass, World};

/// A coordinator crashes after a random number of polls up to this limit, which spans a rotation under load.
const POLLS_BEFORE_CRASH_MAX: u64 = 600;
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The most revocations that are tried after the faults have ended.
const ATTEMPTS_MAX: usize = 10;
/// The time in which connected nodes perform a handshake.
const SPREAD_TIME: Duration = Duration::from_secs(5);

/// The state of the operator and the thief.
#[derive(Default)]
pub(crate) struct Theft {
    stolen: RefCell<Option<Machine>>,
    /// The access keys that were created under the various secrets.
    keys: RefCell<Vec<NewKey>>,
}

impl Theft {
    /// Rotates the secret, steals the victim's machine at a random time, and tries to revoke it until `until`.
    pub(crate) async fn run(&self, world: &World, until: Duration) {
        let sim = &world.sim;
        let stolen_at = sim.now() + sim.up_to(world.params.fault_time * 2 / 3);
        while sim.now() < stolen_at {
            sim.sleep_up_to(world.params.fault_gap).await;
            self.rotate(world, true).await;
        }
        if world.params.has_victim() {
            self.steal(world);
            if sim.choose(Choice::EarlyThief, false) {
                self.attack(world).await;
            }
        }
        let mut is_revoked = false;
        while sim.now() < until {
            sim.sleep_up_to(world.params.fault_gap).await;
            if !is_revoked || sim.percent(30) {
                is_revoked |= self.rotate(world, true).await;
            }
            if world.params.has_victim() {
                replacement::propose(world).await;
                self.attack(world).await;
            }
        }
    }

    /// Finishes the revocation after the faults have ended, and checks its result.
    pub(crate) async fn finish(&self, world: &World) {
        let mut attempts = 0;
        while !self.rotate(world, false).await {
            attempts += 1;
            if attempts == ATTEMPTS_MAX {
                let problem = "without faults, the cluster secret cannot be rotated";
                return world.journal.fail(problem.to_owned());
            }
            world.sim.sleep(RETRY_DELAY).await;
        }
        world.sim.sleep(SPREAD_TIME).await;
        let cluster = &world.cluster;
        if (1..cluster.len()).any(|node| cluster.secret_history(node) != cluster.secret_history(0)) {
            let problem = "without faults, the nodes do not agree on the cluster secret";
            return world.journal.fail(problem.to_owned());
        }
        self.attack(world).await;
        for key in self.keys.take() {
            let node = world.sim.below(cluster.len());
            let id = key.id.clone();
            let lookup = cluster.send(node, None, |store| async move {
                store.signer(&id).await.map(|signer| signer.map(|signer| signer.credential))
            });
            match lookup.await {
                Response::Received(Ok(Some(credential))) if credential.secret.0 == key.secret.0 => {
                    world.counters.count("rotation: an access key was decrypted");
                }
                Response::Received(_) | Response::NotSent | Response::Crashed | Response::Abandoned => {
                    world.journal.fail(format!("node {node} cannot use the access key {}", key.id.0));
                }
            }
        }
    }

    fn steal(&self, world: &World) {
        let cluster = &world.cluster;
        world.journal.log_fault(format!("the machine of node {VICTIM} is stolen"));
        cluster.node(VICTIM).crash();
        self.stolen.replace(Some(cluster.snapshot(VICTIM)));
        cluster.replace_machine(VICTIM);
        // An interrupted rotation, which does not list the new machine, can exclude it until the next one finishes.
        cluster.outages().begin(Impairment::Secret(VICTIM));
        cluster.start(VICTIM);
    }

    /// Rotates the secret through a random node, and revokes the stolen machine. Returns whether the rotation finished.
    async fn rotate(&self, world: &World, may_crash: bool) -> bool {
        let sim = &world.sim;
        let cluster = &world.cluster;
        let index = sim.below(cluster.len());
        let membership = Membership {
            members: cluster.members().iter().map(|member| member.key).collect(),
            revoked: self.stolen.borrow().iter().map(|machine| machine.member.key).collect(),
        };
        let is_revocation = !membership.revoked.is_empty();
        let crashes = may_crash
            && world.params.injects(FaultClass::Processes)
            && cluster.is_up(index)
            && sim.decide(Choice::RotationCrash, 40);
        if crashes {
            cluster.node(index).crash_after_polls(sim.between(0, POLLS_BEFORE_CRASH_MAX));
        }
        let generation = cluster.secret_history(index).generation();
        world.journal.log_fault(format!("node {index} rotates the secret of generation {generation}"));
        let rotation = cluster.send(index, None, |store| async move {
            let result = store.rotate_cluster_secret(membership).await.map_err(|error| error.to_string());
            Ok((result, store.create_key("rotation", false).await.ok()))
        });
        let response = rotation.await;
        if crashes {
            cluster.node(index).crash();
            cluster.outages().begin(Impairment::Start(index));
            sim.sleep_up_to(world.params.downtime_max).await;
            cluster.start(index);
        }
        let Response::Received(Ok((result, key))) = response else {
            if matches!(response, Response::Crashed) {
                world.counters.count("rotation: the coordinator crashed");
            }
            return false;
        };
        world.journal.log_fault(format!("the rotation through node {index} ends: {result:?}"));
        self.keys.borrow_mut().extend(key);
        if result.is_err() {
            return false;
        }
        if cluster.secret_history(index).generation() > generation + 1 {
            world.counters.count("rotation: an interrupted rotation was finished");
        }
        world.counters.count(if is_revocation {
            "rotation: a node was revoked"
        } else {
            "rotation: the secret was rotated"
        });
        cluster.end_impairment(Impairment::Secret(VICTIM));
        true
    }

    /// Starts the stolen machine with its own key or a new one, and tries to create an access key through it.
    async fn attack(&self, world: &World) {
        let cluster = &world.cluster;
        let Some(stolen) = self.stolen.borrow().clone() else {
            return;
        };
        let has_revoked = |node: &usize| cluster.secret_history(*node).revoked().contains(&stolen.member.key);
        let switched: BTreeSet<NodeKey> =
            (0..cluster.len()).filter(has_revoked).map(|node| cluster.peer(node).0).collect();
        let (machine, rejection) = if world.sim.decide(Choice::ThiefKeepsKey, 50) {
            (stolen, "rotation: the stolen node was rejected")
        } else {
            let mut key = [0xee; 32];
            key[..8].copy_from_slice(&world.sim.between(0, u64::MAX).to_le_bytes());
            let machine = Machine {
                secrets: stolen.secrets.copy(),
                ..Machine::new(Member::storage(key, [0xee; 16], "thief", 1 << 40))
            };
            (machine, "rotation: the thief's new key was rejected")
        };
        let Some((process, thief)) = cluster.start_outside(&machine) else {
            return;
        };
        let store = thief.store.clone();
        let layouts = thief.coordinator.layouts().clone();
        let first_version = layouts.now().newest();
        let attempt = process.run(async move { store.create_key("thief", true).await.is_ok() });
        let has_succeeded = attempt.await.unwrap_or(false);
        process.crash();

        let has_switched = |layout: &Layout| {
            let replicas = layout.replicas(Placement::System.partition(layout));
            let members = replicas.iter().filter_map(|replica| layout.member(*replica));
            members.filter(|member| switched.contains(&member.key)).count() >= majority(replicas.len())
        };
        let is_excluded = layouts.knowledge().since(first_version).all(has_switched);
        match (has_succeeded, is_excluded) {
            (true, true) => {
                let problem = "a revoked node completed an operation after a majority had switched";
                world.journal.fail(problem.to_owned());
            }
            (true, false) => world.counters.count("rotation: the thief had access before the switch"),
            (false, true) => world.counters.count(rejection),
            (false, false) => {}
        }
    }
}
