//! Plans *labels*: the tags of access keys, roles, policies and providers, and the descriptions of policies and roles.

use trellis_admin::{Client, ClientError, ExportedLabels, LabelChange, Route, routes};
use trellis_store::access::identity::Labels;

use super::edit::Edit;
use super::keys::find_existing;
use super::plan::{CurrentState, PlanError, rejected};
use crate::declared::DeclaredState;

/// Reads the labels of the cluster, if the file declares any.
pub(super) async fn read(node: &mut Client, declared: &DeclaredState) -> Result<ExportedLabels, ClientError> {
    let has_labels = declared.key.iter().any(|key| key.tags.is_some() || key.description.is_some())
        || declared.policy.iter().any(|policy| policy.tags.is_some() || policy.description.is_some())
        || declared.provider.iter().any(|provider| provider.tags.is_some());
    if has_labels { node.send(routes::ExportLabels).await } else { Ok(ExportedLabels::default()) }
}

/// The edits of labels. They follow the creation of everything that can have any.
pub(super) fn plan(declared: &DeclaredState, current: &CurrentState) -> Result<Vec<Edit>, PlanError> {
    let labels = &current.labels;
    let mut edits = Vec::new();
    for policy in &declared.policy {
        let name = &policy.name;
        let change = LabelChange { tags: policy.tags.clone(), description: policy.description.clone() };
        let route = routes::SetPolicyLabels { policy: name };
        edits.extend(edit(&format!("policy {name}"), route, change, labels.policies.get(name))?);
    }
    for provider in &declared.provider {
        let name = &provider.name;
        let change = LabelChange { tags: provider.tags.clone(), description: None };
        let route = routes::SetProviderLabels { provider: name };
        edits.extend(edit(&format!("provider {name}"), route, change, labels.providers.get(name))?);
    }
    for key in &declared.key {
        let id = find_existing(key, &current.keys)?.map(|existing| &existing.id);
        let holder = format!("{} {}", if key.is_role { "role" } else { "key" }, key.name);
        let change = LabelChange { tags: key.tags.clone(), description: key.description.clone() };
        let route = routes::SetKeyLabels { key: id.or(key.id.as_ref()).unwrap_or(&key.name) };
        edits.extend(edit(&holder, route, change, id.and_then(|id| labels.keys.get(id)))?);
    }
    Ok(edits)
}

fn edit(
    holder: &str,
    route: impl Route<Body = LabelChange>,
    mut change: LabelChange,
    existing: Option<&Labels>,
) -> Result<Option<Edit>, PlanError> {
    change.validate().map_err(|problem| rejected(format!("{holder}: {problem}")))?;
    let existing = existing.cloned().unwrap_or_default();
    change.tags.take_if(|tags| *tags == existing.tags);
    change.description.take_if(|description| *description == existing.description);
    let differences = match (&change.tags, &change.description) {
        (None, None) => return Ok(None),
        (Some(_), None) => "tags",
        (None, Some(_)) => "description",
        (Some(_), Some(_)) => "tags, description",
    };
    Ok(Some(Edit::call(format!("~ {holder}: {differences}"), route, &change)))
}
