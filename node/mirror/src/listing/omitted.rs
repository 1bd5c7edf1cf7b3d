//! The keys that ListObjectsV2 shows and ListObjectVersions omits.
//!
//! SeaweedFS skips `photos-2019/` in a listing of versions if a page ends within `photos/`.

use super::{Merge, Sorter};
use crate::bucket::Bucket;
use crate::error::Result;
use crate::loss::Loss;

impl Bucket {
    /// Completes a listing of versions with the keys in an earlier listing of current objects.
    pub(super) async fn add_omitted(&self, versions: Sorter, current: Sorter) -> Result<Sorter> {
        let has_history = self.is_versioned() || versions.has_version_ids;
        let mut keys = Merge::new(versions, current, Vec::new())?;
        let mut all = Sorter::default();
        let mut omitted = 0_u64;
        while let Some(listed) = keys.next_key()? {
            let mut entries = listed.source;
            if entries.is_empty() && !has_history {
                entries = listed.destination;
            } else if entries.is_empty() {
                entries = self.look_up(&listed.key).await?.0;
                if entries.is_empty() {
                    entries.extend(self.hidden_version(&listed.key).await?);
                }
                omitted += u64::from(!entries.is_empty());
            }
            for entry in entries.into_iter().rev() {
                all.push((listed.key.clone(), entry, false))?;
            }
        }
        if omitted > 0 {
            let profile = &self.client.profile.name;
            let detail = format!(
                "{profile} omits keys from ListObjectVersions; ListObjectsV2 found {omitted}, but cannot find the versions of \
                 deleted keys"
            );
            self.client.session.lose(Loss::UnlistedKeys, &self.name, None, detail);
        }
        Ok(all)
    }
}
