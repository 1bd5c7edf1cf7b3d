//! Chooses the stamp with which a completion claims its upload.

use std::time::Duration;

use trellis_env::seeded::NodeRules;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::object::ObjectKey;
use trellis_spec::stamp::Stamp;

use super::{StoredUpload, Uploads};
use crate::common::index::BucketIndex;

impl Uploads {
    /// Returns a unique [stamp](trellis_spec::stamp) (the ballot under which the object will be written) for a claim,
    /// and the claim's deadline. `lost_attempt` is the duration of the request's previous claim and write, if any.
    pub(super) async fn claim_stamp(
        &self,
        (bucket, key): (&BucketInfo, &ObjectKey),
        upload: &mut StoredUpload,
        lost_attempt: Option<Duration>,
    ) -> (Stamp, u64) {
        let above = upload.row.last_claim::<NodeRules>();
        let row = BucketIndex::of(bucket).object(key).address;
        let above = match self.coordinator.deadline_extension_us(&row).await {
            0 => above,
            extension_us => above.max(Stamp::new(self.coordinator.latest_us().saturating_add(extension_us), 0)),
        };
        let valid_us = self.coordinator.limits.completion_valid_ms.saturating_mul(1000);
        let mut stamp = self.coordinator.stamp(above);
        if let Some(elapsed) = lost_attempt {
            // If this node's issuer advanced to the stamp, the node's own PUTs would overtake it during the claim.
            let leading = self.coordinator.with_lead(stamp, elapsed, u64::MAX);
            stamp = stamp.max(Stamp::new(leading.time, self.coordinator.env.random_u64()));
        }
        (stamp, upload.row.extend_deadline::<NodeRules>(stamp, valid_us))
    }
}
