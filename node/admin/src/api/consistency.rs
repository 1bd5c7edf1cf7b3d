//! The read modes of a bucket.

use bytes::Bytes;
use hyper::StatusCode;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::settings::consistency::Consistency;
use trellis_s3api::store::{ObjectStore, Origin};

use super::buckets;
use crate::error::{AdminError, admin_error};
use crate::status::context::AdminContext;

/// Replaces the entire read mode configuration.
pub(super) async fn set(context: &AdminContext, bucket: &BucketInfo, new: Consistency) -> Result<Bytes, AdminError> {
    new.check()
        .map_err(|problem| admin_error(StatusCode::BAD_REQUEST, problem))?;
    let store = context.store();
    let origin = Origin {
        caller: bucket.owner.clone(),
        invocation: None,
    };
    let change = new.change(&*store.settings_now(bucket).await?);
    store.change_settings(&origin, bucket, change).await?;
    buckets::show(context, bucket).await
}
