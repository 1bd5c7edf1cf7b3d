//! The route that sets the read modes of a bucket, which determine whether reads need a quorum
//! (`docs/use/read-modes.md`).

use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::settings::consistency::Consistency;
use trellis_s3api::store::{ObjectStore, Origin};

use crate::api::buckets::{self, BucketReport};
use crate::context::AdminContext;
use crate::error::AdminError;

/// Replaces the entire read mode configuration.
pub(crate) async fn set(
    context: &AdminContext,
    bucket: &BucketInfo,
    consistency: Consistency,
) -> Result<BucketReport, AdminError> {
    consistency.check().map_err(AdminError::invalid)?;
    let store = context.store();
    let origin = Origin::new(bucket.owner.clone());
    let change = consistency.change(&*store.buckets.settings_uncached(bucket).await?);
    store.change_settings(&origin, bucket, change).await?;
    buckets::show(context, bucket).await
}
