//! Plans identity policies, groups, and their attachment to access keys.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::Value;
use trellis_admin::{AttachmentChange, Client, ClientError, GroupChange, GroupReport, NewPolicy, PolicyReport, routes};
use trellis_s3api::access::identity::IdentityPolicy;
use trellis_store::KeySummary;
use trellis_store::access::identity::{ATTACHED_MAX, Attachments, check_name};

use super::edit::Edit;
use super::inputs::json_object;
use super::keys::find_existing;
use super::plan::{CurrentState, PlanError, check_unique, rejected};
use crate::declared::{DeclaredKey, DeclaredState, DocumentSource};
use crate::terminal::output::note;

/// The policy documents that the file declares, read and validated.
#[derive(Debug, Default)]
pub(super) struct PolicyInputs {
    /// The document of each policy, by name.
    documents: BTreeMap<String, String>,
    /// What each key declares, by the name of the key.
    attachments: BTreeMap<String, AttachmentChange>,
    warnings: Vec<String>,
}

/// The policies and groups of a cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct CurrentPolicies {
    policies: Vec<PolicyReport>,
    groups: Vec<GroupReport>,
    /// The attachments of the existing keys for which the file declares any, by ID.
    attachments: BTreeMap<String, Attachments>,
    /// The IDs of the roles, and of the keys that inherit or are children. No key can inherit from them.
    dependent_keys: BTreeSet<String>,
}

impl PolicyInputs {
    /// The named policies, and the attachments of each key, with its inline policies and its limit, as JSON.
    pub(super) fn texts(&self) -> impl Iterator<Item = String> {
        let attachments = self.attachments.values().flat_map(serde_json::to_string);
        self.documents.values().cloned().chain(attachments)
    }

    /// Reads all documents. Relative paths are resolved against `directory`.
    pub(super) fn read(declared: &DeclaredState, directory: &Path) -> Result<PolicyInputs, String> {
        let mut inputs = PolicyInputs::default();
        for policy in &declared.policy {
            let document = inputs.document(&format!("policy {}", policy.name), &policy.document, directory)?;
            inputs.documents.insert(policy.name.clone(), document);
        }
        for key in &declared.key {
            let change = inputs.attachments_of(key, directory)?;
            if change != AttachmentChange::default() {
                inputs.attachments.insert(key.name.clone(), change);
            }
        }
        Ok(inputs)
    }

    pub(super) fn print_warnings(&self) {
        for warning in &self.warnings {
            note(format!("warning: {warning}"));
        }
    }

    fn attachments_of(&mut self, key: &DeclaredKey, directory: &Path) -> Result<AttachmentChange, String> {
        let mut change = AttachmentChange {
            policies: key.policies.clone().map(BTreeSet::from_iter),
            groups: key.groups.clone().map(BTreeSet::from_iter),
            inherits_from: key.inherits_from.clone(),
            ..AttachmentChange::default()
        };
        change.limit = match &key.limit {
            None => None,
            Some(DocumentSource::Inline(table)) if table.is_empty() => Some(String::new()),
            Some(source) => Some(self.document(&format!("key {}: limit", key.name), source, directory)?),
        };
        if let Some(sources) = &key.inline {
            let inline = change.inline.insert(BTreeMap::new());
            for (name, source) in sources {
                let origin = format!("key {}: inline policy {name}", key.name);
                check_name("policy", name).map_err(|error| format!("{origin}: {error}"))?;
                inline.insert(name.clone(), self.document(&origin, source, directory)?);
            }
        }
        Ok(change)
    }

    fn document(&mut self, origin: &str, source: &DocumentSource, directory: &Path) -> Result<String, String> {
        let text = match source {
            DocumentSource::Inline(table) => json_object(table).to_string(),
            DocumentSource::Text(text) if text.trim_start().starts_with('{') => text.clone(),
            DocumentSource::Text(file) => {
                let path = directory.join(file);
                let in_file = |problem: String| format!("{origin}: {}: {problem}", path.display());
                let bytes = std::fs::read(&path).map_err(|error| in_file(format!("cannot read the file: {error}")))?;
                trellis_text::decode(&bytes).map_err(|error| in_file(error.to_string()))?
            }
        };
        let policy = IdentityPolicy::parse(&text).map_err(|error| format!("{origin}: {error}"))?;
        let warnings = policy.warnings().iter().map(|warning| format!("{origin}: {warning}"));
        self.warnings.extend(warnings);
        Ok(text)
    }
}

impl CurrentPolicies {
    /// Reads the state that the declarations depend on.
    pub(super) async fn read(
        node: &mut Client,
        declared: &DeclaredState,
        inputs: &PolicyInputs,
    ) -> Result<CurrentPolicies, ClientError> {
        let mut current = CurrentPolicies::default();
        // A file without policies also works with a node that has no such routes.
        let has_definitions = !declared.policy.is_empty() || !declared.group.is_empty();
        if !has_definitions && declared.provider.is_empty() && inputs.attachments.is_empty() {
            return Ok(current);
        }
        current.policies = node.send(routes::ListPolicies).await?;
        current.groups = node.send(routes::ListGroups).await?;
        for report in node.send(routes::ListKeys).await? {
            let id = report.key.id;
            if report.role || report.inherits_from.is_some() || report.key.parent.is_some() {
                current.dependent_keys.insert(id.clone());
            }
            if inputs.attachments.contains_key(&report.key.name) || inputs.attachments.contains_key(&id) {
                let attachments = node.send(routes::GetKeyPolicies { key: &id }).await?;
                current.attachments.insert(id, attachments);
            }
        }
        Ok(current)
    }
}

/// The edits of policies and groups, which precede those of keys and roles.
pub(super) fn plan_definitions(
    declared: &DeclaredState,
    inputs: &PolicyInputs,
    current: &CurrentPolicies,
) -> Result<Vec<Edit>, PlanError> {
    check_unique("policy", declared.policy.iter().map(|policy| &policy.name))?;
    check_unique("group", declared.group.iter().map(|group| &group.name))?;
    let mut edits = Vec::new();
    for (name, document) in &inputs.documents {
        check_name("policy", name).map_err(rejected)?;
        let existing = current.policies.iter().find(|policy| policy.name == *name);
        if !existing.is_some_and(|existing| is_same_json(&existing.document, document)) {
            let line = format!("{} policy {name}", sign(existing.is_none()));
            edits.push(Edit::call(line, routes::SetPolicy { policy: name }, &NewPolicy { document: document.clone() }));
        }
    }
    for group in &declared.group {
        check_name("group", &group.name).map_err(rejected)?;
        let policies = group.policies.clone().map(BTreeSet::from_iter);
        check_policies(&format!("group {}", group.name), policies.as_ref(), declared, current)?;
        let existing = current.groups.iter().find(|other| other.name == group.name);
        let is_changed =
            |existing: &GroupReport| policies.as_ref().is_some_and(|policies| !policies.iter().eq(&existing.policies));
        if existing.is_none_or(is_changed) {
            let policies = policies.unwrap_or_default();
            let line = format!("{} group {}: policies {}", sign(existing.is_none()), group.name, list(&policies));
            let change = GroupChange { policies: Some(policies), ..GroupChange::default() };
            edits.push(Edit::call(line, routes::SetGroup { group: &group.name }, &change));
        }
    }
    Ok(edits)
}

/// The edits of attachments. They follow the creation of keys, and precede all grants, so that no key gains access
/// before its `Deny` applies.
pub(super) fn plan_attachments(
    declared: &DeclaredState,
    inputs: &PolicyInputs,
    current: &CurrentState,
) -> Result<Vec<Edit>, PlanError> {
    let mut changes = Vec::new();
    for key in &declared.key {
        let Some(mut change) = inputs.attachments.get(&key.name).cloned() else {
            continue;
        };
        let user = format!("key {}", key.name);
        let state = &current.policies;
        check_policies(&user, change.policies.as_ref(), declared, state)?;
        check_groups(&user, change.groups.as_ref(), declared, state)?;
        if let Some(parent) = change.inherits_from.as_mut().filter(|parent| !parent.is_empty()) {
            *parent = resolve_parent(key, parent, declared, current)?;
        }
        let id = find_existing(key, &current.keys)?.map(|existing| &existing.id);
        let existing = id.and_then(|id| state.attachments.get(id)).cloned().unwrap_or_default();
        change.policies.take_if(|policies| *policies == existing.policies);
        change.groups.take_if(|groups| *groups == existing.groups);
        change.inline.take_if(|inline| *inline == existing.inline);
        (change.inherits_from).take_if(|parent| *parent == existing.inherits_from.as_deref().unwrap_or_default());
        (change.limit).take_if(|limit| is_same_json(limit, existing.limit.as_deref().unwrap_or_default()));
        if change != AttachmentChange::default() {
            changes.push((&key.name, id.or(key.id.as_ref()).unwrap_or(&key.name), change));
        }
    }
    // A key inherits only after its parent has its own policies, and has stopped inheriting.
    changes.sort_by_key(|(_, _, change)| change.inherits_from.as_ref().is_some_and(|id| !id.is_empty()));
    Ok(changes.iter().map(|(name, key, change)| attach(name, key, change)).collect())
}

fn attach(name: &str, key: &str, change: &AttachmentChange) -> Edit {
    let parts = [
        change.policies.as_ref().map(|names| format!("policies {}", list(names))),
        change.groups.as_ref().map(|names| format!("groups {}", list(names))),
        change.inline.as_ref().map(|inline| format!("inline policies {}", list(inline.keys()))),
        change.inherits_from.as_deref().map(|parent| match parent {
            "" => "inherits from no key".to_owned(),
            parent => format!("inherits from {parent}"),
        }),
        change.limit.as_ref().map(|limit| if limit.is_empty() { "no limit" } else { "new limit" }.to_owned()),
    ];
    let line = format!("~ key {name}: {}", parts.into_iter().flatten().collect::<Vec<_>>().join("; "));
    Edit::call(line, routes::ChangeKeyPolicies { key }, change)
}

fn sign(is_new: bool) -> char {
    if is_new { '+' } else { '~' }
}

fn list<'n>(names: impl IntoIterator<Item = &'n String>) -> String {
    let names: Vec<&str> = names.into_iter().map(String::as_str).collect();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

/// The ID of the key that `key` inherits from, or its name if the plan creates it without a declared ID.
fn resolve_parent(
    key: &DeclaredKey,
    reference: &str,
    declared: &DeclaredState,
    current: &CurrentState,
) -> Result<String, PlanError> {
    let invalid = |problem: &str| rejected(format!("key {} cannot inherit from {reference}, {problem}", key.name));
    let declaration = declared.find_key(reference);
    let existing = match declaration {
        Some(parent) => find_existing(parent, &current.keys)?,
        None => {
            let is_match = |key: &&KeySummary| key.id == reference || key.has_global_name(reference);
            match current.keys.iter().filter(is_match).collect::<Vec<_>>()[..] {
                [parent] => Some(parent),
                [] => {
                    return Err(invalid("which does not exist; add a [[key]] for it, or correct the name"));
                }
                _ => return Err(PlanError::SeveralKeys(reference.to_owned())),
            }
        }
    };
    let is_dependent = match declaration.and_then(|parent| parent.inherits_from.as_ref()) {
        Some(grandparent) => !grandparent.is_empty(),
        None => existing.is_some_and(|parent| current.policies.dependent_keys.contains(&parent.id)),
    };
    if is_dependent {
        return Err(invalid("which is a role, a child key or inherits itself; use a group instead"));
    }
    let declared_reference = declaration.map(|parent| parent.id.as_ref().unwrap_or(&parent.name));
    let parent = existing.map(|parent| &parent.id).or(declared_reference);
    Ok(parent.cloned().unwrap_or_default())
}

fn check_policies(
    user: &str,
    names: Option<&BTreeSet<String>>,
    declared: &DeclaredState,
    current: &CurrentPolicies,
) -> Result<(), PlanError> {
    let exists = |name: &String| {
        declared.policy.iter().any(|policy| policy.name == *name)
            || current.policies.iter().any(|policy| policy.name == *name)
    };
    check_references(user, "policy", names, exists)
}

pub(super) fn check_groups(
    user: &str,
    names: Option<&BTreeSet<String>>,
    declared: &DeclaredState,
    current: &CurrentPolicies,
) -> Result<(), PlanError> {
    let exists = |name: &String| {
        declared.group.iter().any(|group| group.name == *name) || current.groups.iter().any(|group| group.name == *name)
    };
    check_references(user, "group", names, exists)
}

fn check_references(
    user: &str,
    kind: &str,
    names: Option<&BTreeSet<String>>,
    exists: impl Fn(&String) -> bool,
) -> Result<(), PlanError> {
    if names.is_some_and(|names| names.len() > ATTACHED_MAX) {
        return Err(rejected(format!("{user}: a {kind} list can have at most {ATTACHED_MAX} entries")));
    }
    match names.into_iter().flatten().find(|name| !exists(name)) {
        Some(name) => Err(rejected(format!(
            "{user} refers to the {kind} {name}, which does not exist; add a [[{kind}]] for it, or correct the name"
        ))),
        None => Ok(()),
    }
}

/// Whether two documents differ at most in their formatting.
pub(super) fn is_same_json(first: &str, second: &str) -> bool {
    let parse = |text| serde_json::from_str::<Value>(text).ok();
    first == second || parse(first).is_some_and(|json| Some(json) == parse(second))
}
