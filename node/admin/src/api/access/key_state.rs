//! Routes that describe, disable and enable one access key.

use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_store::access::identity::Attachments;
use trellis_store::{Authority, KeyError, KeyReport};

use super::callers;
use super::permissions::{self, KeyPermission};
use crate::api::actor::Actor;
use crate::api::arguments::KeyId;
use crate::api::dispatch::Call;
use crate::context::AdminContext;
use crate::error::AdminError;
use crate::port::PortCall;

/// An access key with everything that it can use or has created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeyDetails {
    #[serde(flatten)]
    pub report: KeyReport,
    /// The permissions of the key, ordered by bucket.
    pub permissions: Vec<KeyPermission>,
    /// The existing access keys that this key created.
    pub created_keys: Vec<KeyReport>,
    /// The access keys that sign as this user. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub access_keys: Vec<KeyReport>,
    /// The names of the policies that belong to this key alone. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inline_policies: Vec<String>,
    /// The document of the policy that must also allow each request of the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<String>,
    /// The roles that the key can assume.
    pub assumable_roles: Vec<KeyReport>,
    /// Describes each `Deny` in the key's policies that cannot match, and a name that another key or user has too.
    pub warnings: Vec<String>,
}

/// The state to which a request changes an access key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyState {
    Disabled,
    Enabled,
}

#[boxed]
pub(crate) async fn show(context: &AdminContext, KeyId(id): KeyId) -> Result<KeyDetails, AdminError> {
    let id = id.as_str();
    let mut keys = context.access_keys().list_effective_keys().await?;
    let report = find(&keys, id)?;
    let (mut principals, directory) = tokio::try_join!(callers::principals(context), callers::directory(context))?;
    let principal = principals.iter().find(|principal| principal.id() == id);
    let warnings = principal.map(|own| [own.warnings(directory), own.namesake_warnings(&principals)].concat());
    principals.retain(|principal| principal.id() == id || principal.assumed_by.iter().any(|key| key == id));
    let mut permissions = permissions::in_all_buckets(context, &principals).await?;
    permissions.retain(|permission| permission.key == id);
    let access_keys = keys.iter().filter(|other| other.key.user.as_deref() == Some(id)).cloned().collect();
    keys.retain(|other| other.key.created_by.as_deref() == Some(id));
    let attachments = context.store().all_attachments().await?;
    let attachments = attachments.into_iter().find(|(other, _)| other == id);
    let Attachments { inline, limit, .. } = attachments.unwrap_or_default().1;
    let roles = principals.into_iter().filter(|principal| principal.id() != id);
    Ok(KeyDetails {
        assumable_roles: roles.map(|role| role.report).collect(),
        warnings: warnings.unwrap_or_default(),
        inline_policies: inline.into_keys().collect(),
        limit,
        report,
        permissions,
        created_keys: keys,
        access_keys,
    })
}

/// Disables or enables the key with this ID. A key cannot disable itself, so the last operator cannot lock all operators
/// out of the console. The admin socket needs no key, and can disable any.
#[boxed]
pub(crate) async fn set(call: &Call<'_>, KeyId(id): KeyId, state: KeyState) -> Result<KeyReport, AdminError> {
    let store = call.context.store();
    let is_caller = matches!(&call.actor, Actor::Operator(caller) | Actor::Owner(caller) if caller.id == id);
    let user_key = call.port.as_ref().and_then(PortCall::user_key);
    let is_signer = is_caller || user_key.is_some_and(|key| key.0 == id);
    let authority = if call.actor.is_operator() { Authority::Operator } else { Authority::Owner };
    match state {
        KeyState::Disabled if is_signer => {
            let message = format!(
                "the access key {id} cannot disable itself; use another operator key, or run `trellis key disable {id}` on a node"
            );
            return Err(AdminError::conflict(message));
        }
        KeyState::Disabled => store.disable_key(&id, authority).await?,
        KeyState::Enabled => {
            if !store.enable_key(&id, authority).await? {
                let message = format!("an operator has disabled the access key {id}; ask an operator to enable it");
                return Err(AdminError::forbidden(message));
            }
        }
    }
    Ok(find(&store.access_keys.list_effective_keys().await?, &id)?)
}

fn find(keys: &[KeyReport], id: &str) -> Result<KeyReport, KeyError> {
    let report = keys.iter().find(|report| report.key.id == id);
    report.cloned().ok_or_else(|| KeyError::NoSuchKey(id.to_owned()))
}
