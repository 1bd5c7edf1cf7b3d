//! Discards an object version whose metadata is lost. In a bucket with Object Lock, no S3 request can do that, because
//! the version's lock is unknown.

use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::object::version::VersionId;

use crate::api::buckets;
use crate::context::AdminContext;
use crate::error::AdminError;

/// A request to discard a version whose metadata is lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DiscardVersion {
    /// The name of the bucket.
    pub bucket: String,
    /// The object key.
    pub key: String,
    /// The version ID, or `null` as a string for the null version.
    pub version_id: String,
}

#[boxed]
pub(crate) async fn discard(context: &AdminContext, request: DiscardVersion) -> Result<(), AdminError> {
    let invalid = |field: &str, value: &str| AdminError::invalid(format!("{value:?} is not a valid {field}"));
    let key = ObjectKey::parse(&request.key).map_err(|_| invalid("object key", &request.key))?;
    let id = VersionId::parse(&request.version_id).ok_or_else(|| invalid("version ID", &request.version_id))?;
    let bucket = buckets::find(context, &request.bucket).await?;
    if context.store().discard_version(&bucket, &key, &id).await? {
        tracing::warn!(bucket = %bucket.name, key = request.key, version = %id, "an operator discarded a corrupt version");
        return Ok(());
    }
    let message = format!(
        "version {id} of {:?} was not discarded: this requires that its only replica is online and has lost its metadata; \
         `trellis status` names the corrupt versions",
        request.key
    );
    Err(AdminError::conflict(message))
}
