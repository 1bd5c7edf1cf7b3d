//! Describes a running cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use trellis_admin::layout::{CodeChoice, LayoutReport, Role, RoleReport};
use trellis_admin::notify::DestinationReport;
use trellis_admin::{BandwidthReport, BucketSummary, Client, ClientError, ExportedCredentials, TokenSummary, routes};
use trellis_store::{KeyReport, KeySummary};

use super::description::Description;
use super::{bucket, identity};
use crate::backup::is_temporary_key;
use crate::declared::{DeclaredEncryptionKey, DeclaredLayout, DeclaredNode, DeclaredState};

/// The encryption key that every cluster has.
const DEFAULT_ENCRYPTION_KEY: &str = "default";

/// The keys and roles that the file declares, by ID.
pub(super) type Keys<'k> = BTreeMap<&'k String, &'k KeyReport>;
/// The buckets, by ID.
type Buckets<'b> = BTreeMap<&'b String, &'b BucketSummary>;

pub(super) async fn describe(
    node: &mut Client,
    with_secrets: bool,
    with_layout: bool,
) -> Result<Description, ClientError> {
    let mut description = Description::default();
    let mut keys = node.send(routes::ExportKeys).await?;
    let mut listed = node.send(routes::ListBuckets).await?;
    let secrets = if with_secrets { Some(node.send(routes::ExportSecrets).await?) } else { None };
    keys.retain(|report| !is_temporary_key(&report.key.id));
    keys.sort_by_cached_key(|KeyReport { key, .. }| (key.user.clone(), key.name.clone(), key.id.clone()));
    listed.sort_by(|a, b| a.summary.name.cmp(&b.summary.name));
    let buckets: Buckets<'_> = listed.iter().map(|bucket| (&bucket.summary.id, &bucket.summary)).collect();
    omit_suspended(&mut keys, &buckets, &mut description);
    let keys_by_id: Keys<'_> = keys.iter().map(|report| (&report.key.id, report)).collect();

    let policies = node.send(routes::ListPolicies).await?;
    let groups = node.send(routes::ListGroups).await?;
    let mut providers = Vec::new();
    for provider in node.send(routes::ListProviders).await? {
        providers.push(identity::declare_provider(provider, secrets.as_ref(), &mut description));
    }
    let roles = identity::declare_roles(node, &keys, &mut description).await?;
    let mut declared_keys = Vec::new();
    for report in keys.iter().filter(|report| !report.role) {
        let secrets = secrets.as_ref().filter(|_| report.key.has_secret);
        let secret_file = secrets.and_then(|secrets| add_secret(&report.key.id, secrets, &mut description));
        let home = home_bucket(&report.key, &buckets).map(|bucket| bucket.name.as_str());
        declared_keys.push(identity::declare_key(node, report, home, secret_file).await?);
    }
    let mut encryption_keys = node.send(routes::ListEncryptionKeys).await?;
    encryption_keys.retain(|key| key.name != DEFAULT_ENCRYPTION_KEY);
    let layout = node.send(routes::GetLayout).await?;
    let has_code = layout.coding.erasure_code.is_some();
    let mut declared_buckets = Vec::new();
    for entry in &listed {
        declared_buckets.extend(bucket::declare(node, entry, &keys_by_id, has_code, &mut description).await?);
    }
    let (layout, nodes) = if with_layout { declare_layout(&layout) } else { (DeclaredLayout::default(), Vec::new()) };
    let mut state = DeclaredState {
        identify_keys_by_id: true,
        encryption_key: encryption_keys.into_iter().map(|key| DeclaredEncryptionKey { name: key.name }).collect(),
        policy: policies.iter().map(|policy| identity::declare_policy(&policy.name, &policy.document)).collect(),
        group: groups.into_iter().map(identity::declare_group).collect(),
        key: declared_keys,
        provider: providers,
        role: roles,
        bucket: declared_buckets,
        layout,
        node: nodes,
    };
    identity::add_labels(&mut state, node.send(routes::ExportLabels).await?);
    description.add_state(&state);
    list_cluster_omissions(node, &mut description).await?;
    Ok(description)
}

/// Removes the keys that have stopped working with a key that they depend on. Users must precede their access keys.
fn omit_suspended(keys: &mut Vec<KeyReport>, buckets: &Buckets<'_>, description: &mut Description) {
    let mut ids: BTreeSet<String> = keys.iter().map(|report| report.key.id.clone()).collect();
    keys.retain(|report| {
        let is_missing = |id: &Option<String>| id.as_ref().is_some_and(|id| !ids.contains(id));
        let cause = if is_missing(&report.inherits_from) {
            "the key that it inherits from was deleted"
        } else if is_missing(&report.key.user) {
            "its user was deleted or is omitted"
        } else if is_orphan(&report.key, buckets) {
            "its parent no longer owns its bucket"
        } else {
            return true;
        };
        description.omit(format!("key {} is omitted, because {cause}", report.key.id));
        ids.remove(&report.key.id);
        false
    });
}

/// Whether the key is a child that has stopped working. Declaring it would make it a child of the present owner.
fn is_orphan(key: &KeySummary, buckets: &Buckets<'_>) -> bool {
    let has_owner = |parent: &String| home_bucket(key, buckets).is_some_and(|bucket| bucket.owner == *parent);
    key.parent.as_ref().is_some_and(|parent| !has_owner(parent))
}

/// The bucket in whose namespace the key's name is, if that still exists.
fn home_bucket<'b>(key: &KeySummary, buckets: &Buckets<'b>) -> Option<&'b BucketSummary> {
    key.qualified_name.as_ref()?;
    buckets.get(key.bucket_id.as_ref()?).copied()
}

/// Adds the secret of a key, and returns the name of its file.
fn add_secret(id: &str, secrets: &ExportedCredentials, description: &mut Description) -> Option<PathBuf> {
    let secret = secrets.keys.get(id);
    if secret.is_none() {
        let cause = if secrets.exposed_keys.iter().any(|exposed| exposed == id) {
            "a revoked node may know it; rotate the key, and export again"
        } else {
            "the key was deleted during the export"
        };
        description.omit(format!("the secret of key {id} is omitted, because {cause}"));
    }
    secret.map(|secret| description.add_secret(id, secret))
}

fn declare_layout(layout: &LayoutReport) -> (DeclaredLayout, Vec<DeclaredNode>) {
    let settings = DeclaredLayout {
        // Declaring a factor that is only limited by the number of nodes would keep it from growing.
        replication_factor: Some(layout.replication_factor)
            .filter(|factor| *factor >= layout.desired_replication_factor),
        zone_redundancy: Some(layout.zone_redundancy),
        erasure_code: layout.coding.erasure_code.map(|code| CodeChoice(Some(code))),
        allow_zone_loss: false,
    };
    let declare_node = |member: &RoleReport| {
        let is_witness =
            matches!(member.role, Role::Storage { .. }) && layout.coding.witness.as_ref() == Some(&member.id);
        DeclaredNode {
            name: member.id.clone(),
            zone: Some(member.zone.clone()),
            capacity: match member.role {
                Role::Storage { capacity_bytes } | Role::Absent { capacity_bytes } => {
                    (!is_witness).then_some(capacity_bytes)
                }
                Role::Gateway => None,
            },
            gateway: member.role == Role::Gateway,
            witness: is_witness.then_some(true),
            tags: Some(member.tags.clone()),
        }
    };
    (settings, layout.roles.iter().map(declare_node).collect())
}

/// Lists the state of the cluster that `trellis apply` cannot declare.
async fn list_cluster_omissions(node: &mut Client, description: &mut Description) -> Result<(), ClientError> {
    for TokenSummary { name, .. } in node.send(routes::ListTokens).await? {
        description.omit(format!("token {name} is omitted; use `trellis token create` in another cluster"));
    }
    for DestinationReport { name, .. } in node.send(routes::ListDestinations).await? {
        description.omit(format!(
            "the notification destination {name} is omitted; use `trellis notify add` in another cluster"
        ));
    }
    let BandwidthReport { limits, .. } = node.send(routes::GetBandwidth).await?;
    if limits.default.is_some() || !limits.zones.is_empty() {
        description.omit("the limits on background traffic are omitted; see `trellis bandwidth show`");
    }
    let status = node.send(routes::GetBriefStatus).await?;
    if status.healing.is_some_and(|healing| healing.after_s.is_some()) {
        description.omit("the period of automatic re-replication is omitted; see `trellis status`");
    }
    Ok(())
}
