//! What who is no operator may ask of the admin API: for the buckets of their own access key.

use bytes::Bytes;
use hyper::{Method, StatusCode};
use trellis_env::boxed;
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_store::{KeySummary, RightChange};

use super::actor::Actor;
use super::me::Me;
use super::{bucket_keys, buckets, consistency, decoded, exposure, read, to_json, versioning};
use crate::refusal::{Refused, refused};
use crate::status::NewRight;
use crate::status::observer::Observer;

/// Answers the holder of the access key `me`.
#[boxed]
pub(crate) async fn route(
    observer: &Observer,
    me: KeySummary,
    method: &Method,
    path: &str,
    body: &[u8],
) -> Result<Bytes, Refused> {
    let parts: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    let actor = Actor::Owner(me.id.clone());
    let own = |name| owned_bucket(observer, &me.id, name);
    match (method.as_str(), parts.as_slice()) {
        ("GET", ["v1", "me"]) => Ok(to_json(&Me::of_key(observer, me.clone()).await?)),
        ("GET", ["v1", "buckets"]) => buckets::list(observer, |bucket| bucket.owner.as_str() == me.id).await,
        ("GET", ["v1", "buckets", name]) => buckets::show(observer, &own(name).await?).await,
        ("GET", ["v1", "buckets", name, "exposure"]) => exposure::show(observer, &own(name).await?).await,
        ("POST" | "DELETE", ["v1", "buckets", name, "public-access-block"]) => {
            exposure::set_block(observer, &own(name).await?, method == Method::POST).await
        }
        ("POST", ["v1", "buckets", name, "consistency"]) => {
            consistency::set(observer, &own(name).await?, read(body)?).await
        }
        ("POST", ["v1", "buckets", name, "versioning"]) => {
            versioning::set(observer, &own(name).await?, read(body)?).await
        }
        ("POST", ["v1", "buckets", name, "object-lock"]) => {
            versioning::set_lock(observer, &own(name).await?, read(body)?).await
        }
        ("POST", ["v1", "buckets", name, "restore"]) => {
            versioning::restore(observer, &own(name).await?, read(body)?).await
        }
        ("POST", ["v1", "buckets", name, "keys"]) => {
            bucket_keys::create(observer, &actor, &own(name).await?, read(body)?).await
        }
        ("DELETE", ["v1", "buckets", name, "keys", key]) => {
            bucket_keys::delete(observer, &actor, &own(name).await?, &decoded(key)).await
        }
        ("POST", ["v1", "buckets", name, "rights"]) => {
            let bucket = own(name).await?;
            let new: NewRight = read(body)?;
            if new.change == RightChange::Own {
                let message = "only an operator can transfer the ownership of a bucket";
                return Err(refused(StatusCode::FORBIDDEN, message.to_owned()));
            }
            bucket_keys::change_right(observer, &actor, &bucket, &new).await
        }
        _ => Err(no_operator(&me)),
    }
}

/// The bucket of that name, if the key owns it now. The error does not reveal whether the bucket exists.
async fn owned_bucket(observer: &Observer, key: &str, name: &str) -> Result<BucketInfo, Refused> {
    let found = match BucketName::parse(name) {
        Ok(name) => observer.store().bucket_now(&name).await?,
        Err(_) => None,
    };
    found.filter(|bucket| bucket.owner.as_str() == key).ok_or_else(|| {
        let message = format!("the access key {key} does not own a bucket named {name}");
        refused(StatusCode::FORBIDDEN, message)
    })
}

fn no_operator(me: &KeySummary) -> Refused {
    let message = format!(
        "the access key {0} is not an operator; to make it one, run `trellis key allow {0} --operator` on a node",
        me.id
    );
    refused(StatusCode::FORBIDDEN, message)
}
