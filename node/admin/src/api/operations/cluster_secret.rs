//! The routes that rotate the cluster secret and revoke nodes (`docs/operate/stolen-machine.md`).

use std::collections::BTreeSet;
use std::time::Duration;

use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use trellis_cluster::folder::NodeName;
use trellis_cluster::in_use;
use trellis_env::CollectTree;
use trellis_link::PeerId;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::hex;
use trellis_spec::layout::Knowledge;
use trellis_spec::secret::{Membership, NodeKey, RotationFailure};
use trellis_store::RotationError;

use super::forget::find_node;
use crate::api::access::tokens;
use crate::context::AdminContext;
use crate::error::AdminError;
use crate::layout::short_id;

/// A request to preview a rotation of the cluster secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PreviewRotation {
    /// The nodes to revoke, each as its ID or a unique prefix of it.
    pub revoke: Vec<String>,
    /// The nodes without a role that should receive the new secret, each as its ID or a unique prefix of it.
    pub keep: Vec<String>,
}

/// The effect that a rotation would have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RotationPreview {
    /// The IDs of the nodes that would receive the new secret.
    pub members: Vec<String>,
    /// The IDs of the nodes that would be revoked.
    pub revoke: Vec<String>,
    /// The IDs of the other known nodes. They would be disconnected until they are configured with the new secret.
    pub left_out: Vec<String>,
    /// The number of partitions that would have no quorum among the members that are connected now.
    pub unavailable_partitions: u64,
    /// The quorums that would not return with the offline nodes. Its partitions are among `unavailable_partitions`.
    pub quorum_loss: QuorumLoss,
}

/// The quorums that are permanently lost without the revoked nodes. Only a forced layout restores them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QuorumLoss {
    /// The number of partitions with too few remaining replicas.
    pub partitions: u64,
    /// Whether too few storage nodes remain to agree on a new layout.
    pub layout_changes: bool,
}

impl QuorumLoss {
    /// Describes the loss and its remedy. `None` if no quorum is lost.
    pub fn describe(self) -> Option<String> {
        Some(format!(
            "{}. The only remedy is `trellis layout force`, which can lose recent writes \
             (docs/operate/disaster-recovery.md)",
            self.summary()?
        ))
    }

    /// Describes only the loss.
    pub(crate) fn summary(self) -> Option<String> {
        let subject = match self.partitions {
            0 if self.layout_changes => "layout changes have".to_owned(),
            0 => return None,
            1 => "1 partition has".to_owned(),
            count => format!("{count} partitions have"),
        };
        Some(format!("without the revoked nodes, {subject} no quorum, PERMANENTLY"))
    }
}

/// A request to rotate the cluster secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RotateSecret {
    /// The IDs of the nodes that receive the new secret, as in the preview.
    pub members: Vec<String>,
    /// The IDs of the nodes to revoke.
    #[serde(default)]
    pub revoke: Vec<String>,
    /// Revoke the nodes even if a quorum is permanently lost as a result.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_quorum_loss: bool,
}

/// The state of the cluster secret, and the work that remains after a rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ClusterSecretReport {
    /// The number of rotations so far.
    pub generation: u32,
    /// The fingerprint of the current secret.
    pub fingerprint: String,
    /// Whether the configuration of the queried node has the current secret.
    pub is_configured: bool,
    /// Whether a rotation is in progress, or was interrupted before the queried node switched.
    pub is_pending: bool,
    /// The public keys of all revoked nodes.
    pub revoked: Vec<String>,
    /// The IDs of the revoked nodes that still have a role.
    pub revoked_with_role: Vec<String>,
    /// The quorums that are permanently lost without the revoked nodes.
    pub quorum_loss: QuorumLoss,
    /// The IDs of the nodes of active layouts that are not known to have switched. They still admit revoked nodes.
    pub not_switched: Vec<String>,
    /// The encryption keys that have no version under the current secret, because a rotation was interrupted.
    pub encryption_keys: Vec<String>,
    /// The access keys that were created or last rotated under an earlier secret.
    pub access_keys: Vec<OutdatedCredential>,
    /// The unexpired tokens that were created under an earlier secret.
    pub tokens: Vec<OutdatedCredential>,
}

/// An access key or a token that predates the current cluster secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OutdatedCredential {
    /// The access key ID, or the name of the token.
    pub id: String,
    /// The name.
    pub name: String,
    /// Whether it has full access to the admin API.
    pub operator: bool,
    /// Whether it also predates the last revocation, so that a revoked node may know it.
    pub is_exposed: bool,
}

/// The current cluster secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ExportedSecret {
    /// The secret, as 64 hexadecimal digits.
    pub secret: String,
}

pub(crate) fn preview(context: &AdminContext, request: PreviewRotation) -> Result<RotationPreview, AdminError> {
    let revoke = resolve(context, &request.revoke)?;
    let mut members = resolve(context, &request.keep)?;
    members.extend(required_members(context));
    let state = context.store().keychain().state();
    let is_revoked = |name: &NodeName| {
        state.history().revoked().contains(&name.key.0) || revoke.iter().any(|revoked| revoked.key == name.key)
    };
    members.retain(|name| !is_revoked(name));
    let unavailable_partitions = check(context, &members, &revoke)?;
    let known = context.membership().known_peers().into_iter().map(|peer| peer.name);
    Ok(RotationPreview {
        quorum_loss: quorum_loss(context, &revoke),
        left_out: ids(known.filter(|name| !members.contains(name) && !is_revoked(name))),
        members: ids(members),
        revoke: ids(revoke),
        unavailable_partitions,
    })
}

pub(crate) async fn rotate(context: &AdminContext, request: RotateSecret) -> Result<ClusterSecretReport, AdminError> {
    let members = resolve(context, &request.members)?;
    let revoke = resolve(context, &request.revoke)?;
    check(context, &members, &revoke)?;
    let loss = quorum_loss(context, &revoke);
    // A loss that an earlier revocation caused has already been accepted.
    if !request.allow_quorum_loss
        && loss != quorum_loss(context, &BTreeSet::new())
        && let Some(loss) = loss.describe()
    {
        let message = format!(
            "nothing was changed: {loss}. If the nodes are still under your control, first remove them with `trellis \
             layout remove` and `trellis layout apply --wait`. To revoke them now, add --allow-quorum-loss \
             (`allow_quorum_loss` in the admin API)"
        );
        return Err(AdminError::conflict(message));
    }
    let membership = Membership { members: keys(&members), revoked: keys(&revoke) };
    context.store().rotate_cluster_secret(membership).await?;
    Ok(report(context).await?)
}

/// Only the admin socket may use this, because a revoked node knows the credentials of the admin port.
pub(crate) fn export(context: &AdminContext) -> Result<ExportedSecret, AdminError> {
    let secret = hex(context.store().keychain().current().bytes());
    Ok(ExportedSecret { secret })
}

pub(crate) async fn report(context: &AdminContext) -> Result<ClusterSecretReport, StoreError> {
    context.store().survey_switched(Duration::ZERO).await;
    let mut report = local_report(context);
    if report.generation == 0 {
        return Ok(report);
    }
    let store = context.store();
    let last_revocation = store.keychain().state().history().last_revocation();
    let (encryption_keys, access_keys, tokens) = futures_util::future::try_join3(
        store.outdated_encryption_keys(),
        store.outdated_access_keys(),
        tokens::outdated(context),
    )
    .await?;
    let access_keys = access_keys.into_iter().map(|key| OutdatedCredential {
        id: key.id,
        name: key.name,
        operator: key.is_operator,
        is_exposed: key.generation < last_revocation,
    });
    (report.encryption_keys, report.access_keys, report.tokens) = (encryption_keys, access_keys.collect(), tokens);
    Ok(report)
}

/// The part of the report that needs no other node.
pub(crate) fn local_report(context: &AdminContext) -> ClusterSecretReport {
    let keychain = context.store().keychain();
    let snapshot = context.layouts();
    let state = keychain.state();
    let knowledge = &snapshot.peer.knowledge;
    let history = state.history();
    let is_revoked = |name: &NodeName| history.revoked().contains(&name.key.0);
    // A node that is not among the members has joined with the current secret.
    let is_behind = |name: &NodeName| {
        history.members().contains(&name.key.0)
            && !state.switched.contains(&name.key.0)
            && !context.is_connected(name.key)
    };
    let with_role = knowledge.newest().into_iter().flat_map(|newest| &newest.members);
    ClusterSecretReport {
        generation: history.generation(),
        fingerprint: hex(&keychain.current().fingerprint()),
        is_configured: keychain.is_current_configured(),
        is_pending: !state.secrets.proposals().is_empty(),
        revoked: history.revoked().iter().map(|key| PeerId(*key).to_string()).collect(),
        revoked_with_role: ids(with_role.map(NodeName::of).filter(is_revoked)),
        quorum_loss: quorum_loss(context, &BTreeSet::new()),
        not_switched: if history.is_rotated() {
            ids(active_members(knowledge).into_iter().filter(is_behind))
        } else {
            Vec::new()
        },
        encryption_keys: Vec::new(),
        access_keys: Vec::new(),
        tokens: Vec::new(),
    }
}

/// Checks that a rotation includes every node that the cluster depends on, and leaves the cluster able to finish it.
/// Returns the number of partitions that would have no quorum.
fn check(context: &AdminContext, members: &BTreeSet<NodeName>, revoke: &BTreeSet<NodeName>) -> Result<u64, AdminError> {
    let conflict = |message: String| Err(AdminError::conflict(message));
    let mut revoked = keys(revoke);
    if revoked.contains(&context.name().key.0) {
        return conflict("a node cannot revoke itself; run the command on another node".to_owned());
    }
    revoked.extend(context.store().keychain().state().history().revoked());
    let is_unconfirmed = |name: &NodeName| !members.contains(name) && !revoked.contains(&name.key.0);
    if let Some(name) = required_members(context).into_iter().find(is_unconfirmed) {
        return conflict(format!(
            "node {} belongs to the cluster, but is neither confirmed nor revoked; the layout may have changed since \
             the preview, so run the command again",
            short_id(&name)
        ));
    }
    match context.unavailable_without(&revoked) {
        Some(partitions) => Ok(partitions),
        None if !context.relayed_only_by(&revoked).is_empty() => conflict(
            "the remaining nodes would have no relay, and could not pass on the new secret, so nothing was changed. \
             First forward the peer port at one site, or add another node that all sites can reach \
             (docs/deploy/relays.md)"
                .to_owned(),
        ),
        None => conflict(
            "the partition that stores all buckets and access keys would have no quorum among the remaining nodes, so \
             nothing was changed. Start the offline nodes. If too few nodes remain, first declare the others lost with \
             `trellis layout force` (docs/operate/disaster-recovery.md)"
                .to_owned(),
        ),
    }
}

/// The quorums that are lost without these nodes and those that were revoked earlier.
fn quorum_loss(context: &AdminContext, revoke: &BTreeSet<NodeName>) -> QuorumLoss {
    let mut revoked = keys(revoke);
    revoked.extend(context.store().keychain().state().history().revoked());
    context.quorum_loss_without(&revoked)
}

/// The nodes of all active layouts, except those that were declared lost.
fn active_members(knowledge: &Knowledge) -> BTreeSet<NodeName> {
    let members = in_use(knowledge).flat_map(|layout| &layout.members);
    let members = members.filter(|member| !knowledge.lost().contains(&member.id));
    members.map(NodeName::of).collect_tree()
}

/// The nodes that a rotation must either include or revoke.
fn required_members(context: &AdminContext) -> BTreeSet<NodeName> {
    let mut members = active_members(&context.layouts().peer.knowledge);
    members.insert(context.name());
    members
}

/// Resolves node IDs and their prefixes. A complete ID need not be known.
fn resolve(context: &AdminContext, prefixes: &[String]) -> Result<BTreeSet<NodeName>, AdminError> {
    let snapshot = context.layouts();
    let find = |prefix: &String| {
        let name = prefix.parse::<NodeName>();
        name.or_else(|_| find_node(context, &snapshot.peer.knowledge, prefix))
    };
    prefixes.iter().map(find).collect()
}

fn keys(names: &BTreeSet<NodeName>) -> BTreeSet<NodeKey> {
    names.iter().map(|name| name.key.0).collect_tree()
}

fn ids(names: impl IntoIterator<Item = NodeName>) -> Vec<String> {
    names.into_iter().map(|name| name.to_string()).collect()
}

impl From<RotationError> for AdminError {
    fn from(error: RotationError) -> Self {
        let status = match error {
            RotationError::Failed(RotationFailure::Conflict | RotationFailure::CoordinatorExcluded) => {
                StatusCode::CONFLICT
            }
            RotationError::Failed(RotationFailure::TooFewHolders | RotationFailure::ProposalUnreachable)
            | RotationError::Save(_)
            | RotationError::Store(_)
            | RotationError::EncryptionKeys(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        AdminError::new(status, error.to_string())
    }
}
