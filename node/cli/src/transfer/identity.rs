//! Describes access keys, policies, groups, roles and identity providers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde_json::Value;
use trellis_admin::{Client, ClientError, ExportedCredentials, ExportedLabels, GroupReport, check_key_secret, routes};
use trellis_identity::{ProviderReport, ProviderSettings, Role};
use trellis_s3api::bucket::Rate;
use trellis_store::KeyReport;
use trellis_store::access::identity::{Attachments, Labels, Tags};

use super::description::Description;
use crate::declared::{
    DeclaredExpiry, DeclaredGroup, DeclaredKey, DeclaredPolicy, DeclaredProvider, DeclaredRate, DeclaredRole,
    DeclaredState, DocumentSource,
};

const TRUST_NOBODY: &str = r#"{"Statement":{"Effect":"Deny","Principal":{"AWS":"*"},"Action":"sts:AssumeRole"}}"#;

pub(super) fn declare_policy(name: &str, document: &str) -> DeclaredPolicy {
    let document = DocumentSource::Text(document.to_owned());
    DeclaredPolicy { name: name.to_owned(), document, description: None, tags: None }
}

pub(super) fn declare_group(group: GroupReport) -> DeclaredGroup {
    DeclaredGroup { name: group.name, policies: Some(group.policies) }
}

pub(super) fn declare_provider(
    provider: ProviderReport,
    secrets: Option<&ExportedCredentials>,
    description: &mut Description,
) -> DeclaredProvider {
    let name = &provider.name;
    let mut secret_file = |kind: &str, has_secret: bool, values: Option<&BTreeMap<String, String>>| {
        let secret = values.and_then(|values| values.get(name));
        if secret.is_none() && has_secret {
            description.omit(format!("provider {name}: `{kind}_file` is omitted; export with --secrets, or add it"));
        }
        // The ID of a key has no space, so this name is unique.
        secret.map(|secret| description.add_secret(&format!("{name} {kind}"), secret))
    };
    let ProviderSettings {
        issuer,
        audiences,
        ca,
        keys,
        keys_url,
        claims,
        groups_claim,
        groups,
        roles,
        default_role,
        client_id,
        redirect_uris,
        scopes,
    } = provider.settings;
    DeclaredProvider {
        name: name.clone(),
        issuer,
        audiences: Some(audiences),
        ca,
        ca_file: None,
        keys: keys.map(|keys| keys.to_string()),
        keys_file: None,
        keys_url,
        claims: Some(claims),
        groups_claim,
        groups: Some(groups),
        roles: (!roles.is_empty()).then_some(roles),
        default_role,
        client_id,
        redirect_uris: Some(redirect_uris),
        scopes: Some(scopes),
        tags: None,
        client_secret_file: secret_file(
            "client_secret",
            provider.has_client_secret,
            secrets.map(|all| &all.client_secrets),
        ),
        bearer_token_file: secret_file(
            "bearer_token",
            provider.has_bearer_token,
            secrets.map(|all| &all.bearer_tokens),
        ),
    }
}

/// A key of this cluster. `home` is the bucket in whose namespace its name is. Without a secret, `trellis apply` generates one
/// when it creates the key, unless that is a user without one.
pub(super) async fn declare_key(
    node: &mut Client,
    report: &KeyReport,
    home: Option<&str>,
    secret_file: Option<PathBuf>,
) -> Result<DeclaredKey, ClientError> {
    let key = &report.key;
    // The access key of a user has no permissions of its own.
    let is_principal = key.user.is_none();
    let Attachments { policies, groups, inline, inherits_from, limit, user: _ } =
        if is_principal { node.send(routes::GetKeyPolicies { key: &key.id }).await? } else { Attachments::default() };
    let Rate { requests, bytes } = key.rate;
    let is_independent = key.parent.is_none() && is_principal;
    let inline = inline.into_iter().map(|(name, text)| (name, DocumentSource::Text(text)));
    Ok(DeclaredKey {
        is_role: false,
        role_id: None,
        description: None,
        // The name of a key whose bucket was deleted must not become a global name that policies refer to.
        name: key.qualified_name.as_ref().filter(|_| home.is_none()).unwrap_or(&key.name).clone(),
        stored_name: None,
        id: Some(key.id.clone()),
        generate_secret: secret_file.is_none() && key.has_secret,
        secret_file,
        has_secret: (!key.has_secret).then_some(false),
        user: key.user.clone(),
        bucket: home.map(str::to_owned),
        independent: is_independent && home.is_some(),
        expires: key.ends_ms.map(DeclaredExpiry::at),
        rate: (!key.rate.is_unset()).then_some(DeclaredRate { requests, bytes }),
        disabled: report.disabled.then_some(true),
        create_buckets: is_independent.then_some(key.creates_buckets),
        operator: is_independent.then_some(key.operator),
        // Empty lists are included, so that a later export also detaches policies.
        policies: is_principal.then(|| policies.into_iter().collect()),
        groups: is_principal.then(|| groups.into_iter().collect()),
        inline: is_principal.then(|| inline.collect()),
        inherits_from,
        limit: limit.map(DocumentSource::Text),
        tags: None,
    })
}

/// Adds the tags and descriptions. Empty ones are left out, so that the previous release can read the export of a cluster
/// without any.
pub(super) fn add_labels(state: &mut DeclaredState, mut labels: ExportedLabels) {
    fn take(labels: &mut BTreeMap<String, Labels>, holder: Option<&String>) -> (Option<Tags>, Option<String>) {
        let Labels { tags, description } = holder.and_then(|holder| labels.remove(holder)).unwrap_or_default();
        ((!tags.is_empty()).then_some(tags), (!description.is_empty()).then_some(description))
    }
    for key in &mut state.key {
        (key.tags, _) = take(&mut labels.keys, key.id.as_ref());
    }
    for role in &mut state.role {
        (role.tags, role.description) = take(&mut labels.keys, role.id.as_ref());
    }
    for policy in &mut state.policy {
        (policy.tags, policy.description) = take(&mut labels.policies, Some(&policy.name));
    }
    for provider in &mut state.provider {
        (provider.tags, _) = take(&mut labels.providers, Some(&provider.name));
    }
}

/// A key of another store, as yet without permissions. It gets a new secret if Trellis does not accept this one.
pub(super) fn imported_key(name: &str, id: &str, secret: &str, description: &mut Description) -> DeclaredKey {
    let secret_file = match check_key_secret(secret) {
        Ok(_) => Some(description.add_secret(id, secret)),
        Err(problem) => {
            description.omit(format!("key {id} gets a new secret: {problem}"));
            None
        }
    };
    DeclaredKey {
        is_role: false,
        role_id: None,
        description: None,
        name: name.to_owned(),
        stored_name: None,
        id: Some(id.to_owned()),
        generate_secret: secret_file.is_none(),
        secret_file,
        has_secret: None,
        user: None,
        bucket: None,
        independent: false,
        expires: None,
        rate: None,
        disabled: None,
        create_buckets: Some(false),
        operator: Some(false),
        policies: None,
        groups: None,
        inline: None,
        inherits_from: None,
        limit: None,
        tags: None,
    }
}

pub(super) async fn declare_roles(
    node: &mut Client,
    keys: &[KeyReport],
    description: &mut Description,
) -> Result<Vec<DeclaredRole>, ClientError> {
    let roles = node.send(routes::ListRoles).await?;
    let mut declared = Vec::new();
    for report in keys {
        let Some(role) = roles.iter().find(|role| role.id == report.key.id) else {
            continue;
        };
        // A role is an access key that has no bucket and no parent, and that the store never lets inherit.
        let key = declare_key(node, report, None, None).await?;
        declared.push(DeclaredRole {
            name: key.name,
            id: key.id,
            trust_policy: DocumentSource::Text(trust_policy(role, keys, description)),
            max_duration_s: Some(role.max_duration_s),
            create_buckets: key.create_buckets,
            operator: key.operator,
            policies: key.policies,
            groups: key.groups,
            inline: key.inline,
            limit: key.limit,
            expires: key.expires,
            rate: key.rate,
            disabled: key.disabled,
            description: None,
            tags: None,
        });
    }
    Ok(declared)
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
