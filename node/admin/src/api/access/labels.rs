//! Routes for the *labels* of access keys, roles, policies and providers: their tags and descriptions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_store::access::identity::{Holder, Labels, Role, Tags};

use crate::api::arguments::KeyId;
use crate::context::AdminContext;
use crate::error::AdminError;

/// The tags and descriptions of everything that has any.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ExportedLabels {
    /// Those of access keys and roles, by ID.
    pub keys: BTreeMap<String, Labels>,
    /// Those of policies, by name.
    pub policies: BTreeMap<String, Labels>,
    /// Those of identity providers, by name.
    pub providers: BTreeMap<String, Labels>,
}

/// A change to tags and a description. Anything that it omits stays unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct LabelChange {
    /// All tags.
    pub tags: Option<Tags>,
    /// The description of a policy or a role. An empty string removes it.
    pub description: Option<String>,
}

impl LabelChange {
    /// Checks the limits and the characters.
    pub fn validate(&self) -> Result<(), String> {
        let mut labels = Labels::default();
        self.apply(&mut labels);
        labels.validate()
    }

    fn apply(&self, labels: &mut Labels) {
        if let Some(tags) = &self.tags {
            labels.tags.clone_from(tags);
        }
        if let Some(description) = &self.description {
            labels.description.clone_from(description);
        }
    }
}

#[boxed]
pub(crate) async fn export(context: &AdminContext) -> Result<ExportedLabels, AdminError> {
    let store = context.store();
    let mut exported = ExportedLabels::default();
    for (holder, labels) in store.all_labels().await? {
        match holder {
            Holder::Key(id) => exported.keys.insert(id, labels),
            Holder::Policy(name) => exported.policies.insert(name, labels),
            Holder::Provider(name) => exported.providers.insert(name, labels),
        };
    }
    // The description of a role is stored in its row.
    for role in store.roles().await?.into_iter().filter(|role| !role.description.is_empty()) {
        exported.keys.entry(role.key.id).or_default().description = role.description;
    }
    Ok(exported)
}

#[boxed]
pub(crate) async fn set_for_key(
    context: &AdminContext,
    KeyId(id): KeyId,
    request: LabelChange,
) -> Result<(), AdminError> {
    request.validate().map_err(AdminError::invalid)?;
    if let Some(description) = &request.description {
        let store = context.store();
        store.role_with_id(&id).await?.ok_or_else(description_error)?;
        let describe = |role: &mut Role| role.description.clone_from(description);
        store.change_role(&id, &describe).await?;
    }
    set(context, Holder::Key(id), LabelChange { description: None, ..request }).await
}

pub(crate) async fn set_for_policy(context: &AdminContext, name: &str, request: LabelChange) -> Result<(), AdminError> {
    set(context, Holder::Policy(name.to_owned()), request).await
}

pub(crate) async fn set_for_provider(
    context: &AdminContext,
    name: &str,
    request: LabelChange,
) -> Result<(), AdminError> {
    if request.description.is_some() {
        return Err(description_error());
    }
    set(context, Holder::Provider(name.to_owned()), request).await
}

#[boxed]
async fn set(context: &AdminContext, holder: Holder, request: LabelChange) -> Result<(), AdminError> {
    let apply = |labels: &mut Labels| request.apply(labels);
    context.store().change_labels(&holder, &apply).await?;
    Ok(())
}

fn description_error() -> AdminError {
    AdminError::invalid("only a policy or a role can have a description; use a tag instead")
}
