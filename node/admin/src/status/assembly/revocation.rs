//! The warnings about removed nodes that are connected, and about the work that remains after a rotation of the cluster
//! secret.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::join;
use trellis_cluster::folder::NodeName;
use trellis_cluster::in_use;
use trellis_env::CollectTree;
use trellis_link::{PeerId, PeerStatus};
use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::layout::Member;
use trellis_spec::quorum::majority;
use trellis_spec::secret::NodeKey;

use super::serving::missing_system_replicas;
use crate::api::operations::cluster_secret::{self, ClusterSecretReport, OutdatedCredential, QuorumLoss};
use crate::context::AdminContext;
use crate::status::NodeStatus;
use crate::status::verdict::problem::{Problem, ProblemCode};

/// How long a status waits for the members and the keys. A slower reply only delays its warnings.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// The minimum interval between two updates of the members, because a migration changes the layouts' state often.
const UPDATE_INTERVAL: Duration = Duration::from_millis(200);

/// The `problem` of a revoked node, by which clients of the status recognise it.
const REVOKED: &str = "the node is revoked";

/// The state from which the warnings are derived.
#[derive(Default)]
pub(crate) struct RevocationState {
    peers: Mutex<ExpectedPeers>,
    /// The generation whose remaining work is known to be done, so that a status needs no further queries.
    completed_generation: AtomicU32,
}

#[derive(Default)]
struct ExpectedPeers {
    /// The members of the active layouts.
    members: BTreeSet<PeerId>,
    /// The removed nodes that have been connected ever since they were members. The operator has yet to stop them.
    departing: BTreeSet<PeerId>,
}

impl NodeStatus {
    /// Whether the node is revoked, so that it can never connect again.
    pub fn is_revoked(&self) -> bool {
        self.problem.as_deref() == Some(REVOKED)
    }
}

impl AdminContext {
    /// The number of partitions that would have no quorum without these nodes. `None` if the partition of the buckets
    /// and access keys is among them.
    pub(crate) fn unavailable_without(&self, excluded: &BTreeSet<NodeKey>) -> Option<u64> {
        let snapshot = self.layouts();
        let mut connected = self.connected_nodes(&self.inner.components.mesh.status());
        let cut_off = self.relayed_only_by(excluded);
        connected.retain(|peer| !excluded.contains(&peer.0) && !cut_off.contains(peer));
        let unavailable = self.unavailable_partitions(&snapshot, &connected);
        let partitions = unavailable.map_or(0, |unavailable| unavailable.partitions as u64);
        missing_system_replicas(&snapshot, &connected).is_empty().then_some(partitions)
    }

    /// The other peers that this node reaches only through these relays.
    pub(crate) fn relayed_only_by(&self, relays: &BTreeSet<NodeKey>) -> BTreeSet<PeerId> {
        let mut links = self.relayed_links();
        links.retain(|link| link.relays().all(|relay| relays.contains(&relay.0)));
        let peers = links.iter().filter_map(|link| link.other_end(self.name().key));
        peers.filter(|peer| !relays.contains(&peer.0)).collect_tree()
    }

    /// The quorums that are impossible without these nodes, even if all other nodes are online.
    pub(crate) fn quorum_loss_without(&self, excluded: &BTreeSet<NodeKey>) -> QuorumLoss {
        if excluded.is_empty() {
            return QuorumLoss::default();
        }
        let snapshot = self.layouts();
        let knowledge = &snapshot.peer.knowledge;
        let remains = |member: &&Member| !excluded.contains(&member.key);
        let members = knowledge.newest_first().flat_map(|layout| &layout.members);
        let remaining = members.filter(remains).map(|member| PeerId(member.key)).collect_tree();
        let unavailable = self.unavailable_partitions(&snapshot, &remaining);
        QuorumLoss {
            partitions: unavailable.map_or(0, |unavailable| unavailable.partitions as u64),
            layout_changes: knowledge.newest().is_some_and(|newest| {
                let electors = newest.members.iter().filter(|member| member.role.stores());
                electors.clone().filter(remains).count() < majority(electors.count())
            }),
        }
    }

    /// Reports the revocation as the reason why a node is not connected, so that nothing advises reconnecting it.
    pub(super) fn mark_revoked(&self, mut nodes: Vec<NodeStatus>) -> Vec<NodeStatus> {
        let revoked = self.revoked_among(&nodes);
        for node in nodes.iter_mut().filter(|node| revoked.contains(&node.id)) {
            (node.problem, node.differs) = (Some(REVOKED.to_owned()), None);
        }
        nodes
    }

    /// The IDs of those nodes that are revoked.
    pub(super) fn revoked_among(&self, nodes: &[NodeStatus]) -> Vec<String> {
        let state = self.store().keychain().state();
        let is_revoked = |name: NodeName| state.history().revoked().contains(&name.key.0);
        let revoked = nodes.iter().filter(|node| node.id.parse().is_ok_and(is_revoked));
        revoked.map(|node| node.id.clone()).collect()
    }

    /// Tracks which removed nodes have stayed connected, until the node stops.
    pub(crate) async fn track_removed_nodes(&self) {
        let mesh = &self.inner.components.mesh;
        let drop_disconnected = |peers: &[PeerStatus]| {
            let is_connected = |key: &PeerId| peers.iter().any(|peer| peer.peer == *key && peer.is_connected());
            self.expected_peers().departing.retain(is_connected);
            false
        };
        let follow_layouts = async {
            let mut changes = self.coordinator().layouts().changes();
            loop {
                self.update_members();
                self.sleep(UPDATE_INTERVAL).await;
                changes.changed().await;
            }
        };
        join(mesh.until(drop_disconnected), follow_layouts).await;
    }

    fn update_members(&self) {
        let snapshot = self.layouts();
        let members = in_use(&snapshot.peer.knowledge).flat_map(|layout| &layout.members);
        let members: BTreeSet<PeerId> = members.map(|member| PeerId(member.key)).collect_tree();
        let mut expected = self.expected_peers();
        let removed = &expected.members - &members;
        (expected.departing).extend(removed.into_iter().filter(|key| self.is_connected(*key)));
        expected.members = members;
    }

    fn expected_peers(&self) -> MutexGuard<'_, ExpectedPeers> {
        let peers = &self.inner.revocation.peers;
        peers.lock()
    }

    /// A warning for each former member that has connected again.
    pub(super) fn removed_node_warnings(&self) -> Vec<Problem> {
        self.update_members();
        let snapshot = self.layouts();
        let ever_members = snapshot.all_members();
        let mut removed: BTreeSet<PeerId> = ever_members.map(|member| PeerId(member.key)).collect_tree();
        let expected = self.expected_peers();
        removed.retain(|key| !expected.members.contains(key) && !expected.departing.contains(key));
        drop(expected);
        let mesh = &self.inner.components.mesh;
        removed.retain(|key| mesh.is_connected(*key) || mesh.source_address(*key).is_some());
        let warning = |key: PeerId| {
            let summary = format!(
                "node {key:.16} was removed from the layout, but has connected again, and has full access to the cluster"
            );
            let action = format!(
                "if it is yours, let it hand over all its data, and then stop it or give it a role; otherwise, run \
                 `trellis node revoke {key:.16}` (docs/operate/stolen-machine.md)"
            );
            Problem::new(ProblemCode::RemovedNodeConnected, summary, action)
        };
        removed.into_iter().map(warning).collect()
    }

    /// The work that remains after a rotation of the cluster secret.
    pub(super) async fn rotation_problems(&self) -> Vec<Problem> {
        let local = cluster_secret::local_report(self);
        let completed = &self.inner.revocation.completed_generation;
        if local.generation == completed.load(Ordering::Relaxed) {
            return describe(&local);
        }
        let full = Box::pin(cluster_secret::report(self));
        let Ok(Ok(report)) = self.inner.components.env.timeout(REPORT_TIMEOUT, full).await else {
            return describe(&local);
        };
        let is_complete = report.not_switched.is_empty()
            && report.encryption_keys.is_empty()
            && exposed(&report.access_keys) + exposed(&report.tokens) == 0;
        if is_complete {
            completed.store(report.generation, Ordering::Relaxed);
        }
        describe(&report)
    }
}

fn exposed(credentials: &[OutdatedCredential]) -> usize {
    credentials.iter().filter(|credential| credential.is_exposed).count()
}

fn describe(report: &ClusterSecretReport) -> Vec<Problem> {
    let mut problems = Vec::new();
    if report.is_pending || !report.encryption_keys.is_empty() {
        problems.push(Problem::new(
            ProblemCode::RotationUnfinished,
            "a rotation of the cluster secret has not finished",
            "if it is no longer running, run `trellis node revoke` or `trellis cluster-secret rotate` again",
        ));
    }
    if !report.is_configured {
        problems.push(Problem::new(
            ProblemCode::SecretOutdated,
            "this node is configured with an earlier cluster secret",
            "back up the output of `trellis cluster-secret export`, put it into cluster_secret_file or \
             TRELLIS_CLUSTER_SECRET, and restart the node",
        ));
    }
    problems.extend(report.not_switched.iter().map(|id| {
        let summary = format!("node {id:.16} is not known to have switched to the current cluster secret");
        let action = "until it reconnects, it admits anyone who has the earlier one, so keep its peer port firewalled";
        Problem::new(ProblemCode::SecretNotSwitched, summary, action).on(id)
    }));
    let loss = report.quorum_loss.summary();
    problems.extend(loss.iter().map(|summary| {
        let action = "run `trellis layout force`, which can lose recent writes (docs/operate/disaster-recovery.md)";
        Problem::new(ProblemCode::QuorumRevoked, summary, action)
    }));
    let replaceable = report.revoked_with_role.iter().filter(|_| loss.is_none());
    problems.extend(replaceable.map(|id| {
        let summary = format!("node {id:.16} is revoked, but still has a role");
        let action = format!(
            "run `trellis node replace {id:.16} NEW` or `trellis layout remove {id:.16}`, and then `trellis layout apply`"
        );
        Problem::new(ProblemCode::RevokedNodeHasRole, summary, action).on(id)
    }));
    let keys = exposed(&report.access_keys);
    let tokens = exposed(&report.tokens);
    if keys + tokens > 0 {
        problems.push(Problem::new(
            ProblemCode::CredentialsExposed,
            format!("a revoked node may know credentials that are still valid (access keys: {keys}, tokens: {tokens})"),
            "`trellis cluster-secret status` lists them",
        ));
    }
    problems
}
