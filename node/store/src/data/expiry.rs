//! The functions through which background jobs change and remove objects and uploads.
//!
//! Clients share the underlying functions, which are private to `data`, so that a job cannot call them without a permit.

use trellis_cluster::{Permit, Removal};
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;

use super::commit::{Commit, CommitResult, Committer};
use super::object::Objects;
use super::object::delete::{DeleteResult, VersionDeletion};
use super::uploads::{StoredUpload, Uploads};

impl Committer {
    /// Commits the change of a lifecycle rule, and returns whether it has taken effect.
    pub(crate) async fn commit_due(&self, permit: &Permit, commit: Commit<'_>) -> Result<bool, StoreError> {
        permit.assert_for(Removal::Rows);
        let result = self.commit(commit).await?.finish()?;
        Ok(matches!(result, CommitResult::Done { .. }))
    }
}

impl Objects {
    /// Deletes a version that a lifecycle rule expires, and returns whether this call has removed it.
    pub(crate) async fn delete_due_version(
        &self,
        permit: &Permit,
        bucket: &BucketInfo,
        key: &ObjectKey,
        deletion: VersionDeletion<'_>,
    ) -> Result<bool, StoreError> {
        permit.assert_for(Removal::Rows);
        let result = self.delete_version(bucket, key, deletion).await?;
        Ok(matches!(result, DeleteResult::Version(Some(_))))
    }
}

impl Uploads {
    /// Aborts an upload that is idle, or that a lifecycle rule expires, if its row has not changed since it was read.
    pub(crate) async fn abort_due(&self, permit: &Permit, upload: &StoredUpload) -> Result<(), StoreError> {
        permit.assert_for(Removal::Rows);
        self.abort_stored(upload).await
    }
}
