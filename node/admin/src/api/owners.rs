//! The admin routes for access keys that are not operators. They are limited to the buckets that the key owns.

use bytes::Bytes;
use hyper::{Method, StatusCode};
use trellis_env::boxed;
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_store::{KeySummary, RightChange};

use super::actor::Actor;
use super::me::Me;
use super::{bucket_keys, buckets, consistency, exposure, percent_decode, read, to_json, versioning};
use crate::error::{AdminError, admin_error};
use crate::status::NewRight;
use crate::status::context::AdminContext;

/// Dispatches a request that was signed with the access key `me`.
#[boxed]
pub(crate) async fn route(
    context: &AdminContext,
    me: KeySummary,
    method: &Method,
    path: &str,
    body: &[u8],
) -> Result<Bytes, AdminError> {
    let parts: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    let actor = Actor::Owner(me.id.clone());
    let own = |name| owned_bucket(context, &me.id, name);
    match (method.as_str(), parts.as_slice()) {
        ("GET", ["v1", "me"]) => Ok(to_json(&Me::of_key(context, me.clone()).await?)),
        ("GET", ["v1", "buckets"]) => buckets::list(context, |bucket| bucket.owner.as_str() == me.id).await,
        ("GET", ["v1", "buckets", name]) => buckets::show(context, &own(name).await?).await,
        ("GET", ["v1", "buckets", name, "exposure"]) => exposure::show(context, &own(name).await?).await,
        ("POST" | "DELETE", ["v1", "buckets", name, "public-access-block"]) => {
            exposure::set_block(context, &own(name).await?, method == Method::POST).await
        }
        ("POST", ["v1", "buckets", name, "consistency"]) => {
            consistency::set(context, &own(name).await?, read(body)?).await
        }
        ("POST", ["v1", "buckets", name, "versioning"]) => {
            versioning::set(context, &own(name).await?, read(body)?).await
        }
        ("POST", ["v1", "buckets", name, "object-lock"]) => {
            versioning::set_lock(context, &own(name).await?, read(body)?).await
        }
        ("POST", ["v1", "buckets", name, "restore"]) => {
            versioning::restore(context, &own(name).await?, read(body)?).await
        }
        ("POST", ["v1", "buckets", name, "keys"]) => {
            bucket_keys::create(context, &actor, &own(name).await?, read(body)?).await
        }
        ("DELETE", ["v1", "buckets", name, "keys", key]) => {
            bucket_keys::delete(context, &actor, &own(name).await?, &percent_decode(key)).await
        }
        ("POST", ["v1", "buckets", name, "rights"]) => {
            let bucket = own(name).await?;
            let new: NewRight = read(body)?;
            if new.change == RightChange::Own {
                let message = "only an operator can transfer the ownership of a bucket";
                return Err(admin_error(StatusCode::FORBIDDEN, message.to_owned()));
            }
            bucket_keys::change_right(context, &actor, &bucket, &new).await
        }
        _ => Err(not_operator_error(&me)),
    }
}

/// The bucket of that name, if the key owns it now. The error does not reveal whether the bucket exists.
async fn owned_bucket(context: &AdminContext, key: &str, name: &str) -> Result<BucketInfo, AdminError> {
    let found = match BucketName::parse(name) {
        Ok(name) => context.store().bucket_now(&name).await?,
        Err(_) => None,
    };
    found.filter(|bucket| bucket.owner.as_str() == key).ok_or_else(|| {
        let message = format!("the access key {key} does not own a bucket named {name}");
        admin_error(StatusCode::FORBIDDEN, message)
    })
}

fn not_operator_error(me: &KeySummary) -> AdminError {
    let message = format!(
        "the access key {0} is not an operator; to make it one, run `trellis key allow {0} --operator` on a node",
        me.id
    );
    admin_error(StatusCode::FORBIDDEN, message)
}
