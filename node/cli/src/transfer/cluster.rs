//! Describes a running cluster.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use trellis_admin::layout::{LayoutReport, Role};
use trellis_admin::notify::DestinationReport;
use trellis_admin::{
    BandwidthReport, BucketSummary, Client, ClientError, ExportedCredentials, ListedBucket, Status, TokenSummary,
};
use trellis_store::{KeyReport, KeySummary, SecretSummary};

use super::description::{Description, Table};
use super::{bucket, identity};
use crate::backup::is_temporary_key;

/// The encryption key that every cluster has.
const DEFAULT_ENCRYPTION_KEY: &str = "default";

/// How the file refers to each key and role that it declares, by ID.
pub(super) type References = BTreeMap<String, String>;

pub(super) async fn describe(
    node: &mut Client,
    with_secrets: bool,
    with_layout: bool,
) -> Result<Description, ClientError> {
    let mut description = Description::default();
    let mut keys: Vec<KeyReport> = node.get("/v1/export/keys").await?;
    let mut listed: Vec<ListedBucket> = node.get("/v1/buckets").await?;
    let secrets: Option<ExportedCredentials> =
        if with_secrets { Some(node.post("/v1/export/secrets", &()).await?) } else { None };
    keys.retain(|report| !is_temporary_key(&report.key.id));
    keys.sort_by(|a, b| (&a.key.name, &a.key.id).cmp(&(&b.key.name, &b.key.id)));
    listed.sort_by(|a, b| a.summary.name.cmp(&b.summary.name));
    let buckets: Vec<BucketSummary> = listed.iter().map(|bucket| bucket.summary.clone()).collect();
    let ids: BTreeSet<String> = keys.iter().map(|report| report.key.id.clone()).collect();
    keys.retain(|report| {
        let cause = match &report.inherits_from {
            Some(parent) if !ids.contains(parent) => "the key that it inherits from was deleted",
            _ if is_orphan(&report.key, &buckets) => "its parent no longer owns its bucket",
            Some(_) | None => return true,
        };
        description.omit(format!("key {} is omitted, because {cause}", report.key.id));
        false
    });
    // A role gets a new ID in another cluster.
    let reference = |report: &KeyReport| if report.role { report.key.name.clone() } else { report.key.id.clone() };
    let references: References = keys.iter().map(|report| (report.key.id.clone(), reference(report))).collect();

    identity::add_policies_and_groups(node, &mut description).await?;
    identity::add_providers(node, secrets.as_ref(), &mut description).await?;
    identity::add_roles(node, &keys, &mut description).await?;
    for report in keys.iter().filter(|report| !report.role) {
        let secret = secrets.as_ref().and_then(|secrets| secret_of(&report.key.id, secrets, &mut description));
        let mut table = key_table(report, secret, &buckets);
        identity::set_attachments(node, &report.key.id, &mut table).await?;
        description.add(table);
    }
    let encryption_keys: Vec<SecretSummary> = node.get("/v1/secrets").await?;
    for key in encryption_keys.iter().filter(|key| key.name != DEFAULT_ENCRYPTION_KEY) {
        let mut table = Table::new("[[encryption_key]]");
        table.set("name", key.name.as_str());
        description.add(table);
    }
    for entry in &listed {
        bucket::add(node, entry, &keys, &references, &mut description).await?;
    }
    if with_layout {
        add_layout(&node.get("/v1/layout").await?, &mut description);
    }
    list_cluster_omissions(node, &mut description).await?;
    Ok(description)
}

/// Whether the key is a child that has stopped working. Declaring it would make it a child of the present owner.
fn is_orphan(key: &KeySummary, buckets: &[BucketSummary]) -> bool {
    let has_owner = |parent: &String| home_bucket(key, buckets).is_some_and(|bucket| bucket.owner == *parent);
    key.parent.as_ref().is_some_and(|parent| !has_owner(parent))
}

/// The bucket in whose namespace the key's name is, if that still exists.
fn home_bucket<'b>(key: &KeySummary, buckets: &'b [BucketSummary]) -> Option<&'b BucketSummary> {
    key.qualified_name.as_ref()?;
    buckets.iter().find(|bucket| key.is_for_bucket(&bucket.id))
}

fn secret_of<'s>(id: &str, secrets: &'s ExportedCredentials, description: &mut Description) -> Option<&'s str> {
    let secret = secrets.keys.get(id).map(String::as_str);
    if secret.is_none() {
        let cause = if secrets.exposed_keys.iter().any(|exposed| exposed == id) {
            "a revoked node may know it; rotate the key, and export again"
        } else {
            "the key was deleted during the export"
        };
        description.omit(format!("the secret of key {id} is omitted, because {cause}"));
    }
    secret
}

fn key_table(report: &KeyReport, secret: Option<&str>, buckets: &[BucketSummary]) -> Table {
    let key = &report.key;
    let home = home_bucket(&report.key, buckets);
    // The name of a key whose bucket was deleted must not become a global name that policies refer to.
    let name = key.qualified_name.as_ref().filter(|_| home.is_none()).unwrap_or(&key.name);
    let mut table = Table::key(name, &key.id, secret);
    table.set("bucket", home.map(|bucket| bucket.name.as_str()));
    if key.parent.is_none() {
        table.set("independent", home.map(|_| true));
        table.set("create_buckets", key.creates_buckets).set("operator", key.operator);
    }
    identity::set_state(report, &mut table);
    table
}

fn add_layout(layout: &LayoutReport, description: &mut Description) {
    let mut table = Table::new("[layout]");
    // Declaring a factor that is only limited by the number of nodes would keep it from growing.
    if layout.replication_factor >= layout.desired_replication_factor {
        table.set("replication_factor", layout.replication_factor);
    }
    table.set("zone_redundancy", json!(layout.zone_redundancy));
    table.set("erasure_code", json!(layout.coding.erasure_code));
    description.add(table);
    for member in &layout.roles {
        let mut table = Table::new("[[node]]");
        table.set("name", member.id.as_str()).set("zone", member.zone.as_str());
        match member.role {
            Role::Storage { .. } if layout.coding.witness.as_ref() == Some(&member.id) => table.set("witness", true),
            Role::Storage { capacity_bytes } | Role::Absent { capacity_bytes } => {
                table.set("capacity", format!("{capacity_bytes}B"))
            }
            Role::Gateway => table.set("gateway", true),
        };
        table.set("tags", member.tags.clone());
        description.add(table);
    }
}

/// Lists the state of the cluster that `trellis apply` cannot declare.
async fn list_cluster_omissions(node: &mut Client, description: &mut Description) -> Result<(), ClientError> {
    let tokens: Vec<TokenSummary> = node.get("/v1/tokens").await?;
    for TokenSummary { name, .. } in tokens {
        description.omit(format!("token {name} is omitted; use `trellis token create` in another cluster"));
    }
    let destinations: Vec<DestinationReport> = node.get("/v1/notifications").await?;
    for DestinationReport { name, .. } in destinations {
        description.omit(format!(
            "the notification destination {name} is omitted; use `trellis notify add` in another cluster"
        ));
    }
    let BandwidthReport { limits, .. } = node.get("/v1/bandwidth").await?;
    if limits.default.is_some() || !limits.zones.is_empty() {
        description.omit("the limits on background traffic are omitted; see `trellis bandwidth show`");
    }
    let status: Status = node.get("/v1/status/brief").await?;
    if status.healing.is_some_and(|healing| healing.after_s.is_some()) {
        description.omit("the period of automatic re-replication is omitted; see `trellis status`");
    }
    Ok(())
}
