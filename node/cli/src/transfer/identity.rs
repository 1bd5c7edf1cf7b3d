//! Describes the policies, groups, roles and identity providers of a running cluster.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use trellis_admin::{Client, ClientError, ExportedCredentials, GroupReport, PolicyReport};
use trellis_identity::Role;
use trellis_store::KeyReport;
use trellis_store::access::identity::Attachments;

use super::description::{Description, Table, format_time};
use crate::credentials::key::url_encode;

const TRUST_NOBODY: &str = r#"{"Statement":{"Effect":"Deny","Principal":{"AWS":"*"},"Action":"sts:AssumeRole"}}"#;

pub(super) fn policy_table(name: &str, document: &str) -> Table {
    let mut table = Table::new("[[policy]]");
    table.set("name", name).set("document", document);
    table
}

pub(super) async fn add_policies_and_groups(
    node: &mut Client,
    description: &mut Description,
) -> Result<(), ClientError> {
    for policy in node.get::<Vec<PolicyReport>>("/v1/policies").await? {
        description.add(policy_table(&policy.name, &policy.document));
    }
    for group in node.get::<Vec<GroupReport>>("/v1/groups").await? {
        let mut table = Table::new("[[group]]");
        table.set("name", group.name).set("policies", group.policies);
        description.add(table);
    }
    Ok(())
}

pub(super) async fn add_providers(
    node: &mut Client,
    secrets: Option<&ExportedCredentials>,
    description: &mut Description,
) -> Result<(), ClientError> {
    for provider in node.get::<Vec<Value>>("/v1/providers").await? {
        let name = provider["name"].as_str().unwrap_or_default();
        let mut table = Table::new("[[provider]]");
        table.set("name", name);
        // The file has the settings under the same names.
        for (field, value) in provider["settings"].as_object().into_iter().flatten() {
            match field.as_str() {
                "keys" => table.set(field, value.to_string()),
                _ => table.set(field, value.clone()),
            };
        }
        for (field, kind, values) in [
            ("client_secret_file", "client_secret", secrets.map(|secrets| &secrets.client_secrets)),
            ("bearer_token_file", "bearer_token", secrets.map(|secrets| &secrets.bearer_tokens)),
        ] {
            match values.and_then(|values| values.get(name)) {
                // The ID of a key has no space, so this name is unique.
                Some(secret) => table.set_secret(field, &format!("{name} {kind}"), secret),
                None if provider[format!("has_{kind}")] == true => {
                    description
                        .omit(format!("provider {name}: `{field}` is omitted; export with --secrets, or add it"));
                }
                None => {}
            }
        }
        description.add(table);
    }
    Ok(())
}

pub(super) async fn add_roles(
    node: &mut Client,
    keys: &[KeyReport],
    description: &mut Description,
) -> Result<(), ClientError> {
    let roles: Vec<Role> = node.get("/v1/roles").await?;
    for report in keys {
        let Some(role) = roles.iter().find(|role| role.id == report.key.id) else {
            continue;
        };
        let mut table = Table::new("[[role]]");
        table.set("name", report.key.name.as_str());
        table.set("id", role.id.as_str());
        table.set("trust_policy", trust_policy(role, keys, description));
        table.set("max_duration_s", role.max_duration_s);
        table.set("create_buckets", report.key.creates_buckets).set("operator", report.key.operator);
        set_state(report, &mut table);
        set_attachments(node, &report.key.id, &mut table).await?;
        description.add(table);
    }
    Ok(())
}

/// The trust policy without the keys that were deleted since it was set.
fn trust_policy(role: &Role, keys: &[KeyReport], description: &mut Description) -> String {
    let is_stale = |(_, id): &(&String, &String)| keys.iter().all(|report| report.key.id != **id);
    let names: BTreeSet<String> = role.trusted_keys.iter().filter(is_stale).map(|(name, _)| name.clone()).collect();
    if names.is_empty() {
        return role.trust_policy.clone();
    }
    for name in &names {
        description.omit(format!(
            "role {}: the principal {name} is omitted from the trust policy, because that key no longer exists",
            role.name
        ));
    }
    without_principals(&role.trust_policy, &names)
}

/// A trust policy that no longer names these keys. Its text is unchanged if it names none of them.
pub(crate) fn without_principals(trust_policy: &str, names: &BTreeSet<String>) -> String {
    let original: Option<Value> = serde_json::from_str(trust_policy).ok();
    let remove = |names: &BTreeSet<String>| trellis_mirror::principals::remove(original.clone()?, names);
    let policy = remove(names);
    if policy.is_some() && policy == remove(&BTreeSet::new()) {
        return trust_policy.to_owned();
    }
    policy.map_or_else(|| TRUST_NOBODY.to_owned(), |policy| policy.to_string())
}

/// Adds the limits of a key or role.
pub(super) fn set_state(report: &KeyReport, table: &mut Table) {
    table.set("rate", (!report.key.rate.is_unset()).then(|| json!(report.key.rate)));
    table.set("expires", report.key.ends_ms.map(format_time));
    table.set("disabled", report.disabled.then_some(true));
}

/// Adds the policies of a key or role. Empty lists are included, so that a later export also detaches policies.
pub(super) async fn set_attachments(node: &mut Client, id: &str, table: &mut Table) -> Result<(), ClientError> {
    let attachments: Attachments = node.get(&format!("/v1/keys/{}/policies", url_encode(id))).await?;
    table
        .set("policies", json!(attachments.policies))
        .set("groups", json!(attachments.groups))
        .set("inline", json!(attachments.inline))
        .set("inherits_from", attachments.inherits_from)
        .set("limit", attachments.limit);
    Ok(())
}
