//! What who is no operator may ask of the admin API: for the buckets of their own access key.

use bytes::Bytes;
use hyper::{Method, StatusCode};
use trellis_s3api::bucket::{BucketInfo, BucketName};

use super::me::Me;
use super::{buckets, decoded, read, to_json};
use crate::admin::refusal::{Refused, refused};
use crate::admin::status::NewRight;
use crate::admin::status::observer::Observer;
use crate::store::{KeySummary, RightChange};

/// Answers the holder of the access key `me`.
pub(in crate::admin) async fn route(
    observer: &Observer,
    me: KeySummary,
    method: &Method,
    path: &str,
    body: &[u8],
) -> Result<Bytes, Refused> {
    let parts: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    match (method.as_str(), parts.as_slice()) {
        ("GET", ["v1", "me"]) => Ok(to_json(&Me::of_key(observer, me).await?)),
        ("GET", ["v1", "buckets"]) => buckets::list(observer, |bucket| bucket.owner.as_str() == me.id).await,
        ("GET", ["v1", "buckets", name]) => {
            own(observer, &me, name).await?;
            buckets::show(observer, name).await
        }
        ("POST", ["v1", "buckets", name, "keys"]) => {
            let bucket = own(observer, &me, name).await?;
            buckets::create_key(observer, &bucket, read(body)?).await
        }
        ("DELETE", ["v1", "buckets", name, "keys", key]) => {
            let bucket = own(observer, &me, name).await?;
            buckets::delete_key(observer, &bucket, &decoded(key)).await
        }
        ("POST", ["v1", "buckets", name, "rights"]) => {
            let bucket = own(observer, &me, name).await?;
            let new: NewRight = read(body)?;
            if new.change == RightChange::Own {
                return Err(refused(
                    StatusCode::FORBIDDEN,
                    "only an operator gives buckets away".to_owned(),
                ));
            }
            // Names of keys that have nothing to do with the bucket are not to be found out.
            let concerns =
                |key: &KeySummary| key.id == new.key || bucket.grants.iter().any(|grant| grant.key.as_str() == key.id);
            let mut keys = observer.store().list_keys().await?;
            keys.retain(concerns);
            buckets::change_right(observer, &bucket, &new, &keys).await
        }
        _ => Err(no_operator(&me)),
    }
}

async fn own(observer: &Observer, me: &KeySummary, name: &str) -> Result<BucketInfo, Refused> {
    let buckets = observer.store().all_buckets().await?;
    let wanted = BucketName::parse(name).ok();
    let mut mine = buckets.into_iter().filter(|bucket| bucket.owner.as_str() == me.id);
    let found = mine.find(|bucket| wanted.as_ref() == Some(&bucket.name));
    found.ok_or_else(|| {
        let message = format!("the access key {} owns no bucket {name}", me.id);
        refused(StatusCode::FORBIDDEN, message)
    })
}

fn no_operator(me: &KeySummary) -> Refused {
    let message = format!(
        "the access key {0} is no operator's; `trellis key allow {0} --operator` on a node makes it one",
        me.id
    );
    refused(StatusCode::FORBIDDEN, message)
}
