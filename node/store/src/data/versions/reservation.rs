//! Version IDs that are [reserved](trellis_s3api::store::reservation) for slow copies and multipart completions.
//!
//! A version's ID is the [stamp](trellis_spec::stamp) of the attempt that writes it, so a reservation is a stamp that is
//! issued early. Nothing is stored. If the key is written in the meantime, the replicas reject the attempt as they would
//! reject a delayed message, and the client has to retry.

use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::store::reservation;
use trellis_spec::register::Fetch;
use trellis_spec::stamp::Stamp;
use trellis_spec::version::RowId;

use super::Versions;
use super::convert::{client_id, stored_id};
use crate::common::index::BucketIndex;

/// No ID is reserved for a key that was written within this time, because it is likely to be written again.
const QUIET_US: u64 = 10_000_000;

impl Versions {
    /// Issues the ID of a future version of the key. Returns `None` if replicas would probably reject a write with it.
    #[boxed]
    pub(crate) async fn reserve(&self, bucket: &BucketInfo, key: &ObjectKey) -> Option<VersionId> {
        // The read also advances this node's logical clock beyond the stamp of the current version.
        let current = self.find(bucket, key, None, Fetch::Metadata).await.ok()?;
        let row = BucketIndex::of(bucket).versioned(key).row(RowId::Current);
        let has_future_ballot = self.coordinator.deadline_extension_us(&row).await > 0;
        let stamp = self.coordinator.stamp(Stamp::ZERO);
        let is_quiet = current.is_none_or(|current| current.stamp.time.saturating_add(QUIET_US) < stamp.time);
        (is_quiet && !has_future_ballot).then(|| client_id(trellis_spec::version::VersionId::Stamped(stamp)))
    }
}

/// The stamp that was reserved for the current request, if there is one. It is returned only once.
pub(crate) fn take_reserved_stamp() -> Option<Stamp> {
    stored_id(&reservation::take()?).ok()?.stamp()
}
