//! The properties that a bucket gets at its creation, for a restore that creates buckets through the admin API.

use trellis_s3api::settings::consistency::ContentAddressing;

use super::Restore;
use crate::bucket::BUCKET_ACL;
use crate::xml::Element;

/// A bucket in the scope of a restore.
pub struct RecordedBucket {
    pub name: String,
    /// The ID of the key or role that owned the bucket, if the source has reported it.
    pub owner: Option<String>,
    pub content_addressing: Option<ContentAddressing>,
}

impl Restore {
    /// The buckets in the scope that the backup could read.
    pub fn recorded_buckets(&self) -> Vec<RecordedBucket> {
        let readable = self.details.buckets.iter().filter(|(_, bucket)| bucket.error.is_none());
        let recorded = readable.map(|(name, bucket)| {
            let acl = bucket.settings.get(BUCKET_ACL.query);
            let acl = acl.and_then(|acl| Element::parse(acl.body.as_bytes()));
            let owner = acl.as_ref().and_then(|acl| acl.child("Owner")?.get("ID"));
            let current_id = |id: &str| self.new_ids.get(id).map_or(id, String::as_str).to_owned();
            RecordedBucket {
                name: name.clone(),
                owner: owner.map(current_id),
                content_addressing: bucket
                    .content_addressing
                    .as_deref()
                    .map(|value| ContentAddressing { allow_delete: value == "allow-delete" }),
            }
        });
        recorded.collect()
    }
}
