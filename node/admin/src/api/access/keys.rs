//! Routes that list, create, change and delete access keys.

use serde::{Deserialize, Serialize};
use trellis_identity::RoleChange;
use trellis_s3api::bucket::Rate;
use trellis_s3api::error::StoreError;
use trellis_store::{KeyError, KeyReport, KeyRights, KeySummary};

use super::import::KeyExpiry;
use super::key_names;
use crate::api::arguments::KeyId;
use crate::api::dispatch::Call;
use crate::context::AdminContext;
use crate::error::AdminError;

const KEY_NAME_MAX_BYTES: usize = 256;

/// A request to create an access key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "NewKey"))]
#[serde(deny_unknown_fields)]
pub struct NewKeyName {
    /// The name of the access key.
    pub name: String,
    /// Whether the key may create buckets; true if omitted.
    #[serde(default = "default_true")]
    pub creates_buckets: bool,
    /// Whether the key has full access to the admin API; false if omitted.
    #[serde(default)]
    pub operator: bool,
    /// False for a user without a secret of its own; true if omitted.
    #[serde(default = "default_true", skip_serializing_if = "Clone::clone")]
    pub has_secret: bool,
    /// The ID or name of the user as which the key signs. The key then has an empty name, and that user's permissions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
}

fn default_true() -> bool {
    true
}

impl Default for NewKeyName {
    fn default() -> Self {
        NewKeyName { name: String::new(), creates_buckets: true, operator: false, has_secret: true, user: None }
    }
}

impl NewKeyName {
    pub(super) fn rights(&self) -> KeyRights {
        KeyRights { creates_buckets: self.creates_buckets, operator: self.operator }
    }

    /// Validates the request, and returns the ID of the key's user, if it has one.
    pub(super) async fn resolve_user(&self, context: &AdminContext) -> Result<Option<String>, AdminError> {
        check_key_name(&self.name)?;
        let Some(user) = &self.user else {
            return Ok(None);
        };
        if !self.name.is_empty() || self.operator || !self.has_secret {
            let message = "with `user`, `name` must be empty, and `operator` and `has_secret` must be omitted";
            return Err(AdminError::invalid(message));
        }
        key_names::resolve_id(context, user).await.map(Some)
    }
}

/// A change to the global permissions of an access key. At least one field is required.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "KeyRights"))]
#[serde(deny_unknown_fields)]
pub struct NewKeyRights {
    /// Whether the key may create buckets. Unchanged if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub creates_buckets: Option<bool>,
    /// Whether the key has full access to the admin API. Unchanged if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator: Option<bool>,
}

/// The expiry of an access key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "KeyEnd"))]
#[serde(deny_unknown_fields)]
pub struct NewKeyEnd {
    /// The number of seconds from now until the key expires. If null or omitted, the key never expires.
    pub after_s: Option<u64>,
}

/// An access key that was just created or rotated. Its secret is not shown again.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeySecret {
    /// The access key ID.
    pub id: String,
    /// The name of the access key.
    pub name: String,
    /// The secret access key. It is empty for a role, and for a user without a secret of its own.
    pub secret: String,
}

/// Validates the name of an access key.
pub fn check_key_name(name: &str) -> Result<(), AdminError> {
    if name.len() > KEY_NAME_MAX_BYTES || name.chars().any(char::is_control) {
        let message =
            format!("an access key name must have at most {KEY_NAME_MAX_BYTES} bytes and no control characters");
        return Err(AdminError::invalid(message));
    }
    Ok(())
}

pub(crate) async fn list(context: &AdminContext) -> Result<Vec<KeyReport>, StoreError> {
    context.access_keys().list_effective_keys().await
}

pub(crate) async fn create(call: &Call<'_>, request: NewKeyName) -> Result<KeySecret, AdminError> {
    let keys = call.context.access_keys();
    let provenance = call.actor.provenance(None);
    if let Some(user) = request.resolve_user(call.context).await? {
        let (key, secret) = keys.create_user_key(&user, provenance.created_by).await?;
        return Ok(KeySecret { id: key.id, name: key.name, secret: secret.0 });
    }
    if !request.has_secret {
        let id = keys.create_without_secret(&request.name, request.rights(), provenance).await?;
        return Ok(KeySecret { id: id.0, name: request.name, secret: String::new() });
    }
    let key = keys.create_key(&request.name, request.rights(), provenance).await?;
    Ok(KeySecret { id: key.id.0, name: request.name, secret: key.secret.0 })
}

pub(crate) async fn rotate(context: &AdminContext, KeyId(id): KeyId) -> Result<KeySecret, KeyError> {
    let (key, secret) = context.access_keys().rotate_key(&id).await?;
    Ok(KeySecret { id: key.id, name: key.name, secret: secret.0 })
}

pub(crate) async fn delete_secret(context: &AdminContext, KeyId(id): KeyId) -> Result<KeySummary, KeyError> {
    context.access_keys().delete_own_secret(&id).await
}

pub(crate) async fn set_rights(
    context: &AdminContext,
    KeyId(id): KeyId,
    request: NewKeyRights,
) -> Result<KeySummary, AdminError> {
    let store = context.store();
    let mut updated_key = None;
    if request.operator == Some(true) && store.role_with_id(&id).await?.is_some() {
        // Whether a role may become an operator depends on its trust policy.
        let change = RoleChange {
            creates_buckets: request.creates_buckets,
            operator: request.operator,
            ..RoleChange::default()
        };
        context.identity().change_role_with_id(&id, change).await?;
        let role = store.role_with_id(&id).await?;
        return Ok(role.ok_or(KeyError::NoSuchKey(id))?.key);
    }
    if let Some(creates_buckets) = request.creates_buckets {
        updated_key = Some(store.access_keys.set_creates_buckets(&id, creates_buckets).await?);
    }
    if let Some(operator) = request.operator {
        updated_key = Some(store.access_keys.set_operator(&id, operator).await?);
    }
    updated_key.ok_or_else(|| AdminError::invalid("specify `creates_buckets`, `operator`, or both"))
}

pub(crate) async fn set_expiry(
    context: &AdminContext,
    KeyId(id): KeyId,
    end: NewKeyEnd,
) -> Result<KeySummary, KeyError> {
    context.access_keys().set_expiry(&id, end.after_s).await
}

pub(crate) async fn set_expiry_time(
    context: &AdminContext,
    KeyId(id): KeyId,
    expiry: KeyExpiry,
) -> Result<KeySummary, KeyError> {
    context.access_keys().set_expiry_time(&id, expiry.expires_ms).await
}

pub(crate) async fn set_rate(context: &AdminContext, KeyId(id): KeyId, rate: Rate) -> Result<KeySummary, KeyError> {
    context.access_keys().set_rate_limit(&id, rate).await
}

pub(crate) async fn detach(context: &AdminContext, KeyId(id): KeyId) -> Result<KeySummary, KeyError> {
    context.access_keys().detach_key(&id).await
}

pub(crate) async fn delete(context: &AdminContext, KeyId(id): KeyId) -> Result<(), KeyError> {
    context.access_keys().delete_key(&id).await
}
