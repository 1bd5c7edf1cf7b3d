//! Rotations of the cluster secret that are interrupted, forged or impossible.

use std::collections::BTreeSet;
use std::time::Duration;

use trellis_link::PeerId;
use trellis_s3api::object::hex;
use trellis_spec::flaw::Sound;
use trellis_spec::row::Blob;
use trellis_spec::secret::{Membership, RotationFailure, Secret};
use trellis_store::RotationError;

use super::{Cluster, Simulation};

const EARLIER_SECRET: Secret = Secret([9; 32]);

impl Cluster {
    /// Three replicas and a node without a role, whose connections depend on their secrets.
    pub(super) async fn with_keychains(simulation: &Simulation) -> Self {
        let cluster = Cluster::start(simulation, 4, 3).await;
        for node in &cluster.nodes {
            let keychain = node.store.keychain().clone();
            cluster.world.network.set_keychain(PeerId(node.member.key), keychain);
        }
        cluster
    }

    /// All nodes, of which the one without a role is revoked.
    pub(super) fn without_outsider(&self) -> Membership {
        Membership {
            members: self.nodes.iter().map(|node| node.member.key).collect(),
            revoked: BTreeSet::from([self.nodes[3].member.key]),
        }
    }

    async fn revoke_through(&self, node: usize) -> Result<(), RotationError> {
        self.nodes[node].store.rotate_cluster_secret(self.without_outsider()).await
    }

    /// Leaves the state of a revocation whose coordinator crashed after its decision.
    async fn decide_earlier_secret(&self, holders: &[usize]) {
        for holder in holders {
            let keychain = self.nodes[*holder].store.keychain();
            let proposal = (keychain.state().history()).successor::<Sound>(EARLIER_SECRET, &self.without_outsider());
            assert_eq!(keychain.store_proposal(proposal).await, Ok(true));
        }
        let id = Blob::from(hex(&EARLIER_SECRET.id().0).as_bytes());
        let decision = self.nodes[0].store.change_entry("cluster-secret", "1", None, Some(id));
        assert_eq!(decision.await, Ok(true));
    }

    fn generations(&self) -> Vec<u32> {
        self.nodes.iter().map(|node| node.store.keychain().generation()).collect()
    }
}

#[test]
fn interrupted_revocation_is_finished_by_any_member_but_not_by_the_revoked_node() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::with_keychains(&simulation).await;
        cluster.decide_earlier_secret(&[0, 1]).await;
        let plain_rotation = Membership { revoked: BTreeSet::new(), ..cluster.without_outsider() };
        let result = cluster.nodes[3].store.rotate_cluster_secret(plain_rotation).await;
        assert!(matches!(result, Err(RotationError::Failed(RotationFailure::CoordinatorExcluded))), "{result:?}");

        cluster.nodes[0].process.crash();
        cluster.revoke_through(2).await.unwrap();
        assert_eq!(cluster.generations(), [0, 2, 2, 0]);
        let state = cluster.nodes[2].store.keychain().state();
        assert_eq!(state.history().generation_of(EARLIER_SECRET), Some(1));
    });
}

#[test]
fn forged_decision_is_replaced_only_once_every_member_has_replied() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::with_keychains(&simulation).await;
        cluster.decide_earlier_secret(&[]).await;
        let [from, to] = [0, 2].map(|node| PeerId(cluster.nodes[node].member.key));
        cluster.world.network.cut(from, to);
        let result = cluster.revoke_through(0).await;
        assert!(matches!(result, Err(RotationError::Failed(RotationFailure::ProposalUnreachable))), "{result:?}");

        cluster.world.network.heal();
        simulation.sleep(Duration::from_secs(1)).await;
        cluster.revoke_through(0).await.unwrap();
        assert_eq!(cluster.generations(), [1, 1, 1, 0]);
    });
}
