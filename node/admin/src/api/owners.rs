//! The admin routes for access keys that are not operators. They are limited to the buckets that the key owns.

use bytes::Bytes;
use hyper::{Method, StatusCode};
use trellis_env::boxed;
use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_store::{KeySummary, RightChange};

use super::access::bucket_keys;
use super::access::key_state::KeyState;
use super::actor::Actor;
use super::buckets::{self, configuration, consistency, exposure, versioning};
use super::{parse_body, percent_decode};
use crate::error::{AdminError, admin_error};
use crate::status::NewRight;
use crate::status::context::AdminContext;

/// Dispatches a request that was signed with the access key `caller`.
#[boxed]
pub(crate) async fn route(
    context: &AdminContext,
    caller: KeySummary,
    method: &Method,
    path: &str,
    body: &[u8],
) -> Result<Bytes, AdminError> {
    let segments: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    let actor = Actor::Owner(caller.id.clone());
    let owned = |name| owned_bucket(context, &caller.id, name);
    match (method.as_str(), segments.as_slice()) {
        ("GET", ["v1", "buckets"]) => buckets::list(context, |bucket| bucket.owner.as_str() == caller.id).await,
        ("GET", ["v1", "buckets", name]) => buckets::show(context, &owned(name).await?).await,
        ("GET", ["v1", "buckets", name, "configuration"]) => configuration::show(context, &owned(name).await?).await,
        ("GET", ["v1", "buckets", name, "exposure"]) => exposure::show(context, &owned(name).await?).await,
        ("POST", ["v1", "buckets", name, "public-access-block"]) => {
            exposure::set_block(context, &owned(name).await?, PublicAccessBlock::ALL).await
        }
        ("DELETE", ["v1", "buckets", name, "public-access-block"]) => {
            exposure::set_block(context, &owned(name).await?, PublicAccessBlock::NONE).await
        }
        ("POST", ["v1", "buckets", name, "public-access-block", "settings"]) => {
            exposure::set_partial_block(context, &owned(name).await?, parse_body(body)?).await
        }
        ("POST", ["v1", "buckets", name, "consistency"]) => {
            consistency::set(context, &owned(name).await?, parse_body(body)?).await
        }
        ("POST", ["v1", "buckets", name, "versioning"]) => {
            versioning::set(context, &owned(name).await?, parse_body(body)?).await
        }
        ("POST", ["v1", "buckets", name, "object-lock"]) => {
            versioning::set_lock(context, &owned(name).await?, parse_body(body)?).await
        }
        ("POST", ["v1", "buckets", name, "restore"]) => {
            versioning::restore(context, &owned(name).await?, parse_body(body)?).await
        }
        ("POST", ["v1", "buckets", name, "keys"]) => {
            bucket_keys::create(context, &actor, &owned(name).await?, parse_body(body)?).await
        }
        ("DELETE", ["v1", "buckets", name, "keys", key]) => {
            bucket_keys::delete(context, &actor, &owned(name).await?, &percent_decode(key)).await
        }
        ("POST", ["v1", "buckets", name, "keys", key, "disable"]) => {
            bucket_keys::set_state(context, &actor, &owned(name).await?, key, KeyState::Disabled).await
        }
        ("POST", ["v1", "buckets", name, "keys", key, "enable"]) => {
            bucket_keys::set_state(context, &actor, &owned(name).await?, key, KeyState::Enabled).await
        }
        ("POST", ["v1", "buckets", name, "rights"]) => {
            let bucket = owned(name).await?;
            let request: NewRight = parse_body(body)?;
            if request.change == RightChange::Own {
                let message = "only an operator can transfer the ownership of a bucket";
                return Err(admin_error(StatusCode::FORBIDDEN, message.to_owned()));
            }
            bucket_keys::change_permission(context, &actor, &bucket, &request).await
        }
        _ => Err(not_operator_error(&caller)),
    }
}

/// The bucket of that name, if the key owns it now. The error does not reveal whether the bucket exists.
async fn owned_bucket(context: &AdminContext, key: &str, name: &str) -> Result<BucketInfo, AdminError> {
    let found = match BucketName::parse(name) {
        Ok(name) => context.buckets().bucket_uncached(&name).await?,
        Err(_) => None,
    };
    found.filter(|bucket| bucket.owner.as_str() == key).ok_or_else(|| {
        let message = format!("the access key {key} does not own a bucket named {name}");
        admin_error(StatusCode::FORBIDDEN, message)
    })
}

fn not_operator_error(caller: &KeySummary) -> AdminError {
    let message = format!(
        "the access key {0} is not an operator; to make it one, run `trellis key allow {0} --operator` on a node",
        caller.id
    );
    admin_error(StatusCode::FORBIDDEN, message)
}
