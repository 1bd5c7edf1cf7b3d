//! Permissions in a bucket, and access keys that are created for one bucket.

use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use trellis_s3api::bucket::{AccessKey, BucketInfo, EVERYONE};
use trellis_s3api::object::hex;
use trellis_store::{KeyReport, KeyRights, KeySummary, RightChange};

use super::key_names;
use super::key_state::{self, KeyState};
use super::keys::KeySecret;
use super::keys::check_key_name;
use crate::api::actor::Actor;
use crate::api::arguments::KeyId;
use crate::api::buckets::BucketSummary;
use crate::api::buckets::{self, exposure};
use crate::api::dispatch::Call;
use crate::context::AdminContext;
use crate::error::AdminError;

/// A change to the permissions of an access key in a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewRight {
    /// The ID or unique name of the access key, or `*` for everyone.
    pub key: String,
    /// The change to apply.
    pub change: RightChange,
}

/// A request to create an access key that can use only one bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewBucketKey {
    /// The name of the access key.
    pub name: String,
    /// Whether the key may write and delete objects, in addition to reading and listing them.
    #[serde(default)]
    pub writes: bool,
}

/// Changes the permissions of a key, or of everyone.
pub(crate) async fn change_permission(
    call: &Call<'_>,
    bucket: &BucketInfo,
    request: NewRight,
) -> Result<BucketSummary, AdminError> {
    let Call { context, actor, .. } = call;
    if request.change == RightChange::Own && matches!(actor, Actor::Owner(_)) {
        return Err(AdminError::forbidden("only an operator can transfer the ownership of a bucket"));
    }
    if request.key == EVERYONE {
        return exposure::change_permission(context, bucket, request.change).await;
    }
    let is_revocation = matches!(request.change, RightChange::DenyWrite | RightChange::DenyAll);
    let id = match resolve_key(context, actor, bucket, &request.key).await {
        Ok(key) => {
            // This includes a revocation, which would appear to succeed while the user keeps its permission.
            key.require_principal()?;
            let stays_in_bucket = key.is_for_bucket(&hex(&bucket.id.0)) && request.change != RightChange::Own;
            if !is_revocation && !stays_in_bucket {
                key.require_independent()?;
            }
            key.id
        }
        // The permissions of a deleted key can be changed too.
        Err(error) if error.status == StatusCode::NOT_FOUND && has_grant(bucket, &request.key) => request.key.clone(),
        Err(error) => return Err(error),
    };
    let store = context.store();
    let updated_bucket = store.buckets.change_permission(&bucket.name, &AccessKey(id), request.change).await?;
    buckets::describe(context, &updated_bucket).await
}

/// Creates a key that can use this bucket and nothing else.
pub(crate) async fn create(
    call: &Call<'_>,
    bucket: &BucketInfo,
    request: NewBucketKey,
) -> Result<KeySecret, AdminError> {
    check_key_name(&request.name)?;
    let permissions = KeyRights { creates_buckets: false, operator: false };
    let store = call.context.store();
    let provenance = call.actor.provenance(Some(bucket));
    let key = store.access_keys.create_key(&request.name, permissions, provenance).await?;
    let change = if request.writes { RightChange::AllowWrite } else { RightChange::AllowRead };
    if let Err(error) = store.buckets.change_permission(&bucket.name, &key.id, change).await {
        // If the deletion fails too, the leftover key is harmless, because its secret is never shown.
        let _ = store.access_keys.delete_key(key.id.as_str()).await;
        return Err(error.into());
    }
    Ok(KeySecret { id: key.id.0, name: request.name, secret: key.secret.0 })
}

/// Deletes a key that can use this bucket and nothing else.
pub(crate) async fn delete(call: &Call<'_>, bucket: &BucketInfo, id_or_name: &str) -> Result<(), AdminError> {
    let store = call.context.store();
    let id = confined_key(call, bucket, id_or_name, "delete").await?;
    store.access_keys.delete_key(id.as_str()).await?;
    store.buckets.change_permission(&bucket.name, &id, RightChange::DenyAll).await?;
    Ok(())
}

/// Disables or enables a key that can use this bucket and nothing else.
pub(crate) async fn set_state(
    call: &Call<'_>,
    bucket: &BucketInfo,
    id_or_name: &str,
    state: KeyState,
) -> Result<KeyReport, AdminError> {
    let command = match state {
        KeyState::Disabled => "disable",
        KeyState::Enabled => "enable",
    };
    let id = confined_key(call, bucket, id_or_name, command).await?;
    key_state::set(call, KeyId(id.0), state).await
}

/// The ID of a key that can use this bucket and nothing else. Only operators may name a key that was not created for this
/// bucket. `command` is the subcommand of `trellis key` that an error suggests.
async fn confined_key(
    call: &Call<'_>,
    bucket: &BucketInfo,
    id_or_name: &str,
    command: &str,
) -> Result<AccessKey, AdminError> {
    let store = call.context.store();
    let bucket_id = hex(&bucket.id.0);
    let mut keys = store.access_keys.list_keys().await?;
    keys.retain(|key| is_related(bucket, &bucket_id, key));
    let key = key_names::find_for_owner(&keys, id_or_name, &bucket_id)?;
    let conflict = |problem: &str| {
        let message = format!(
            "the access key {} {problem}; change its permission in this bucket instead (such as `deny-all`), or have an \
             operator run `trellis key {command}`",
            key.id
        );
        AdminError::conflict(message)
    };
    if !call.actor.is_operator() && !key.is_for_bucket(&bucket_id) {
        return Err(conflict("is not recorded as created for this bucket"));
    }
    let id = AccessKey(key.id.clone());
    let buckets = store.buckets.buckets_of(&id).await?;
    if key.operator || key.creates_buckets || buckets.iter().any(|other| other.id != bucket.id) {
        return Err(conflict("has permissions beyond this bucket"));
    }
    Ok(id)
}

/// The key that a request about `bucket` refers to.
async fn resolve_key(
    context: &AdminContext,
    actor: &Actor,
    bucket: &BucketInfo,
    id_or_name: &str,
) -> Result<KeySummary, AdminError> {
    let mut keys = context.access_keys().list_keys().await?;
    let bucket_id = hex(&bucket.id.0);
    if !matches!(actor, Actor::Owner(_)) {
        return key_names::find(&keys, id_or_name, Some(&bucket_id)).cloned();
    }
    // An owner must not discover unrelated keys by guessing their names.
    keys.retain(|key| key.id == id_or_name || is_related(bucket, &bucket_id, key));
    key_names::find_for_owner(&keys, id_or_name, &bucket_id).cloned()
}

/// Whether the key was created for the bucket, or has a permission in it.
fn is_related(bucket: &BucketInfo, bucket_id: &str, key: &KeySummary) -> bool {
    key.is_for_bucket(bucket_id) || has_grant(bucket, &key.id)
}

fn has_grant(bucket: &BucketInfo, id: &str) -> bool {
    bucket.grants.iter().any(|grant| grant.key.as_str() == id)
}
