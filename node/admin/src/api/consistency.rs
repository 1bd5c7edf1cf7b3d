//! The read modes of a bucket.

use bytes::Bytes;
use hyper::StatusCode;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::settings::consistency::Consistency;
use trellis_s3api::store::{ObjectStore, Origin};

use super::buckets;
use crate::refusal::{Refused, refused};
use crate::status::observer::Observer;

/// Replaces the whole configuration.
pub(super) async fn set(observer: &Observer, bucket: &BucketInfo, new: Consistency) -> Result<Bytes, Refused> {
    new.check()
        .map_err(|problem| refused(StatusCode::BAD_REQUEST, problem))?;
    let store = observer.store();
    let origin = Origin {
        caller: bucket.owner.clone(),
        invocation: None,
    };
    let change = new.change(&*store.settings_now(bucket).await?);
    store.change_settings(&origin, bucket, change).await?;
    buckets::show(observer, bucket).await
}
