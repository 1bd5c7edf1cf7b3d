//! Plans identity providers and roles.
//!
//! A role is an access key, so its policies and its permissions for buckets are planned like those of a key.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};

use hyper::StatusCode;
use trellis_admin::{Client, ClientError, routes};
use trellis_identity::{
    ImportedRole, NewProvider, NewRole, ProviderChange, ProviderReport, ProviderSecret, Role, RoleChange, arn,
    trusted_keys,
};
use trellis_store::KeySummary;

use super::inputs::{Inputs, json_object};
use super::open_roles;
use super::plan::{CurrentState, PlanError, check_unique, rejected};
use super::policies::{check_groups, is_same_json};
use crate::credentials::provider::{Overlay, print_warnings, read_secret, read_text};
use crate::credentials::role;
use crate::declared::{DeclaredProvider, DeclaredRole, DeclaredState, DocumentSource};
use crate::terminal::output::note;

/// The files that the declarations refer to, by the name of the provider or role.
#[derive(Debug, Default)]
pub(super) struct FederationInputs {
    providers: BTreeMap<String, Overlay>,
    pub(super) trust_policies: BTreeMap<String, String>,
    /// Whether the declarations are from a backup, and so may have [open roles](super::open_roles).
    pub(super) is_restore: bool,
}

/// The providers and roles of a cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct CurrentFederation {
    pub(super) providers: Vec<ProviderReport>,
    /// The names of the providers whose secrets differ from the declared ones.
    other_secrets: BTreeSet<String>,
    /// The roles to compare with the declared ones. Empty if there are none of those.
    pub(super) roles: Vec<Role>,
    /// All roles, exactly as they are stored.
    pub(super) stored_roles: Vec<Role>,
}

/// One step of a plan. A change lists the properties that differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FederationEdit {
    AddProvider(NewProvider),
    ChangeProvider(String, ProviderChange, Vec<&'static str>),
    CreateRole(NewRole),
    ImportRole { request: ImportedRole, requires_id: bool },
    ChangeRole(String, RoleChange, Vec<&'static str>),
}

fn read_trust_policy(role: &DeclaredRole, directory: &Path) -> Result<String, String> {
    match &role.trust_policy {
        DocumentSource::Inline(table) => Ok(json_object(table).to_string()),
        DocumentSource::Text(text) if text.trim_start().starts_with('{') => Ok(text.clone()),
        DocumentSource::Text(file) => read_text(&directory.join(file)),
    }
}

fn read_provider(provider: &DeclaredProvider, directory: &Path) -> Result<Overlay, String> {
    let file = |file: &Option<PathBuf>, read: fn(&Path) -> Result<String, String>| match file {
        None => Ok(None),
        Some(file) if file.as_os_str().is_empty() => Ok(Some(String::new())),
        Some(file) => read(&directory.join(file)).map(Some),
    };
    let either = |name: &str, text: &Option<String>, path: &Option<PathBuf>| match (text, path) {
        (Some(_), Some(_)) => Err(format!("specify either `{name}` or `{name}_file`")),
        (Some(text), None) => Ok(Some(text.clone())),
        (None, path) => file(path, read_text),
    };
    Ok(Overlay {
        audiences: provider.audiences.clone(),
        ca: either("ca", &provider.ca, &provider.ca_file)?,
        keys: either("keys", &provider.keys, &provider.keys_file)?,
        keys_url: provider.keys_url.clone(),
        claims: provider.claims.clone(),
        groups_claim: provider.groups_claim.clone(),
        groups: provider.groups.clone(),
        roles: provider.roles.clone(),
        default_role: provider.default_role.clone(),
        client_id: provider.client_id.clone(),
        redirect_uris: provider.redirect_uris.clone(),
        scopes: provider.scopes.clone(),
        client_secret: file(&provider.client_secret_file, read_secret)?.map(ProviderSecret),
        bearer_token: file(&provider.bearer_token_file, read_secret)?.map(ProviderSecret),
    })
}

impl FederationInputs {
    /// Reads all files. Relative paths are resolved against `directory`.
    pub(super) fn read(declared: &DeclaredState, directory: &Path) -> Result<FederationInputs, String> {
        let mut inputs = FederationInputs::default();
        for provider in &declared.provider {
            let overlay = read_provider(provider, directory);
            let overlay = overlay.map_err(|problem| format!("provider {}: {problem}", provider.name))?;
            inputs.providers.insert(provider.name.clone(), overlay);
        }
        for role in &declared.role {
            let text = read_trust_policy(role, directory);
            let text = text.map_err(|problem| format!("role {}: {problem}", role.name))?;
            inputs.trust_policies.insert(role.name.clone(), text);
        }
        Ok(inputs)
    }
}

impl CurrentFederation {
    /// Reads the state that the declarations depend on. A file without roles and providers needs none, so it also works
    /// with a node that has no such routes.
    pub(super) async fn read(node: &mut Client, inputs: &FederationInputs) -> Result<CurrentFederation, ClientError> {
        let mut current = CurrentFederation::default();
        if inputs.trust_policies.is_empty() && inputs.providers.is_empty() {
            return Ok(current);
        }
        current.providers = node.send(routes::ListProviders).await?;
        current.stored_roles = node.send(routes::ListRoles).await?;
        if !inputs.trust_policies.is_empty() {
            current.roles.clone_from(&current.stored_roles);
        }
        for ProviderReport { name, settings, .. } in &current.providers {
            let Some(overlay) = inputs.providers.get(name) else {
                continue;
            };
            let secrets = ProviderChange {
                settings: settings.clone(),
                client_secret: overlay.client_secret.clone(),
                bearer_token: overlay.bearer_token.clone(),
                restore: false,
            };
            let is_same = node.call(routes::CheckProvider { provider: name }, &secrets).await?;
            if !is_same {
                current.other_secrets.insert(name.clone());
            }
        }
        Ok(current)
    }
}

/// The edits of providers and roles. They follow those of groups and keys, which they can refer to.
pub(super) fn plan(
    declared: &DeclaredState,
    inputs: &Inputs,
    current: &CurrentState,
) -> Result<Vec<FederationEdit>, PlanError> {
    check_unique("provider", declared.provider.iter().map(|provider| &provider.name))?;
    let arns: Vec<String> = (declared.provider.iter().map(|provider| arn::of_provider(&provider.issuer))).collect();
    check_unique("the provider", arns.iter())?;
    let mut edits = Vec::new();
    for provider in &declared.provider {
        let user = format!("provider {}", provider.name);
        for group in provider.groups.iter().flat_map(BTreeMap::values) {
            check_groups(&user, Some(&group.iter().cloned().collect()), declared, &current.policies)?;
        }
        let overlay = inputs.federation.providers.get(&provider.name).cloned().unwrap_or_default();
        let edit = plan_provider(provider, overlay, &current.federation);
        edits.extend(edit.map_err(|problem| rejected(format!("{user}: {problem}")))?);
    }
    for role in &declared.role {
        let edit = plan_role(role, inputs, declared, current);
        edits.extend(edit.map_err(|problem| rejected(format!("role {}: {problem}", role.name)))?);
    }
    open_roles::review(&mut edits, &current.federation, inputs.federation.is_restore).map_err(rejected)?;
    Ok(edits)
}

fn plan_provider(
    provider: &DeclaredProvider,
    overlay: Overlay,
    current: &CurrentFederation,
) -> Result<Option<FederationEdit>, String> {
    let DeclaredProvider { name, issuer, .. } = provider;
    let arn = arn::of_provider(issuer);
    let mut related = current.providers.iter().filter(|other| other.name == *name || other.arn == arn);
    if let Some(other) = related.clone().find(|other| other.name != *name || other.settings.issuer != *issuer) {
        return Err(format!(
            "the provider {} exists with the issuer {}, and neither can be changed; use both, or remove it with `trellis \
             provider remove`",
            other.name, other.settings.issuer
        ));
    }
    let Some(existing) = related.next() else {
        let request = overlay.new_provider(name.clone(), issuer.clone())?;
        request.validate()?;
        return Ok(Some(FederationEdit::AddProvider(request)));
    };
    let change = overlay.change(existing.settings.clone())?;
    change.clone().with_name(name.clone()).validate()?;
    let differences = selected([
        (change.settings != existing.settings, "settings"),
        (current.other_secrets.contains(name), "secrets"),
    ]);
    Ok((!differences.is_empty()).then(|| FederationEdit::ChangeProvider(name.clone(), change, differences)))
}

fn plan_role(
    role: &DeclaredRole,
    inputs: &Inputs,
    declared: &DeclaredState,
    current: &CurrentState,
) -> Result<Option<FederationEdit>, String> {
    let trust_policy = inputs.federation.trust_policies.get(&role.name).cloned().unwrap_or_default();
    // With another ID, the role would escape a `Deny` that has this one.
    let required_id = role.id.as_ref().filter(|id| inputs.has_id_in_policy(id));
    let mut change = RoleChange {
        trust_policy: Some(trust_policy.clone()),
        max_duration_s: role.max_duration_s,
        creates_buckets: role.create_buckets,
        operator: role.operator,
        ..RoleChange::default()
    };
    let request = role::new_role(role.name.clone(), change.clone());
    request.validate()?;
    let imported = role.id.clone().map(|id| ImportedRole::new(id, request.clone())).transpose()?;
    let keys = resolve_keys(&trust_policy, declared, &current.keys)?;
    let Some(existing) = current.federation.roles.iter().find(|other| other.name == role.name) else {
        return if current.keys.iter().any(|key| key.id == role.name || key.has_global_name(&role.name)) {
            Err("an access key has that name; choose another name".to_owned())
        } else {
            Ok(Some(match imported {
                Some(request) => FederationEdit::ImportRole { request, requires_id: required_id.is_some() },
                None => FederationEdit::CreateRole(request),
            }))
        };
    };
    if let Some(id) = required_id.filter(|id| **id != existing.id) {
        return Err(format!("its ID is {}, but a policy has the declared one; replace {id} everywhere", existing.id));
    }
    // The same text must be set again if a name in it now refers to another key.
    (change.trust_policy).take_if(|text| is_same_json(text, &existing.trust_policy) && keys == existing.trusted_keys);
    change.max_duration_s.take_if(|seconds| *seconds == existing.max_duration_s);
    change.creates_buckets.take_if(|flag| *flag == existing.creates_buckets);
    change.operator.take_if(|flag| *flag == existing.operator);
    let differences = selected([
        (change.trust_policy.is_some(), "trust policy"),
        (change.max_duration_s.is_some(), "maximum duration"),
        (change.creates_buckets == Some(true), "creates buckets: yes"),
        (change.creates_buckets == Some(false), "creates buckets: no"),
        (change.operator == Some(true), "operator: yes"),
        (change.operator == Some(false), "operator: no"),
    ]);
    Ok((!differences.is_empty()).then(|| FederationEdit::ChangeRole(role.name.clone(), change, differences)))
}

/// The ID of each key that a trust policy names. It is empty for a key that the plan creates.
fn resolve_keys(
    policy: &str,
    declared: &DeclaredState,
    keys: &[KeySummary],
) -> Result<BTreeMap<String, String>, String> {
    let resolve = |reference: String| {
        let by_name = || keys.iter().filter(|key| key.has_global_name(&reference)).collect();
        let by_id = keys.iter().find(|key| key.id == reference);
        let found: Vec<&KeySummary> = by_id.map_or_else(by_name, |key| vec![key]);
        match found[..] {
            [key] => Ok((reference, key.id.clone())),
            [] if declared.find_key(&reference).is_some_and(|key| !key.is_role) => Ok((reference, String::new())),
            [] => Err(format!(
                "the trust policy names the access key {reference}, which does not exist; add a [[key]] for it, or correct the name"
            )),
            _ => Err(PlanError::SeveralKeys(reference).to_string()),
        }
    };
    trusted_keys(policy)?.into_iter().map(resolve).collect()
}

fn selected<const N: usize>(items: [(bool, &'static str); N]) -> Vec<&'static str> {
    let items = items.into_iter().filter(|(is_selected, _)| *is_selected);
    items.map(|(_, name)| name).collect()
}

impl FederationEdit {
    pub(super) async fn execute(&self, node: &mut Client) -> Result<(), ClientError> {
        match self {
            FederationEdit::AddProvider(request) => {
                let added = node.call(routes::AddProvider, request).await?;
                print_warnings(node, &added).await;
            }
            FederationEdit::ChangeProvider(name, change, _) => {
                let changed = node.call(routes::ChangeProvider { provider: name }, change).await?;
                print_warnings(node, &changed).await;
            }
            FederationEdit::CreateRole(request) => role::warn(&node.call(routes::CreateRole, request).await?),
            FederationEdit::ImportRole { request, requires_id } => {
                role::warn(&import_role(node, request, *requires_id).await?)
            }
            FederationEdit::ChangeRole(name, change, _) => {
                role::warn(&node.call(routes::ChangeRole { role: name }, change).await?)
            }
        }
        Ok(())
    }
}

/// Creates a role. Unless it `requires_id`, it gets a new ID if the declared one was deleted.
async fn import_role(node: &mut Client, request: &ImportedRole, requires_id: bool) -> Result<Role, ClientError> {
    match node.call(routes::ImportRole, request).await {
        Err(ClientError::Refused(mut error)) if error.status == StatusCode::CONFLICT => {
            if requires_id {
                error.message = format!(
                    "a policy has the role's ID {}, which cannot be reused; replace it everywhere with one that differs in a digit",
                    request.id
                );
                return Err(ClientError::Refused(error));
            }
            let role = node.call(routes::CreateRole, &request.role).await?;
            note(format!("warning: the role {} has the ID {} instead of {}", role.name, role.id, request.id));
            Ok(role)
        }
        result => result,
    }
}

impl fmt::Display for FederationEdit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FederationEdit::AddProvider(new) => write!(f, "+ provider {}, issuer {}", new.name, new.settings.issuer),
            FederationEdit::ChangeProvider(name, _, differences) => {
                write!(f, "~ provider {name}: {}", differences.join(", "))
            }
            FederationEdit::CreateRole(new)
            | FederationEdit::ImportRole { request: ImportedRole { role: new, .. }, .. } => {
                write!(f, "+ role {}{}", new.name, if new.operator { ", operator" } else { "" })
            }
            FederationEdit::ChangeRole(name, _, differences) => write!(f, "~ role {name}: {}", differences.join(", ")),
        }
    }
}
