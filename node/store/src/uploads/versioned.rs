//! Completes multipart uploads in a versioned bucket.
//!
//! All tries to complete an upload must create one version. Each try therefore decides the earlier attempts in the upload's
//! [attempt log](trellis_spec::version::attempts) first, and appends to the log only if no other try has done so since.

use futures_util::future::try_join;
use trellis_cluster::{Contention, Examined, KeyCommand, LogUse, Target};
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::object::condition::WriteCondition;
use trellis_spec::block::Finding;
use trellis_spec::register::{Accepted, Fetch};
use trellis_spec::row::{self, Address, Completion, Row};
use trellis_spec::version::VersionId;

use super::{Outlived, Uploads};
use crate::commit::version::{Added, VersionCommit};
use crate::common::cause::ChangeCause;
use crate::common::index::BucketIndex;
use crate::read_failed;

/// The result of all earlier tries.
pub(super) enum Earlier {
    /// One of them created this version.
    Stored(VersionId),
    /// None has created a version that still exists, and none can. This is the log, if there is one.
    Void(Option<Accepted<Row>>),
}

impl Uploads {
    /// Adds the upload's version, unless an earlier try has done so.
    pub(super) async fn add_completed_version(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        completion: &Completion,
        condition: &WriteCondition,
    ) -> Result<Added, StoreError> {
        let object = completion.object.version;
        // A later try acknowledges any attempt that it finds stored, even a rejected one. Reading the current version
        // advances this node's clock, so that no attempt is older than a version that was acknowledged before this try.
        let current = self.committer.versions.run(bucket, key, KeyCommand::Get(Fetch::Head));
        let (earlier, _) = try_join(self.earlier_tries(bucket, key, object), current).await?;
        let log = match earlier {
            Earlier::Stored(id) => return Ok(Added::Version(id)),
            Earlier::Void(log) => log,
        };
        let commit = VersionCommit {
            bucket,
            key,
            op: completion.op,
            object: Some(completion.object.clone()),
            cause: ChangeCause::CompleteUpload,
            condition: self.committer.version_condition(condition),
            logs: vec![(object, LogUse::Exclusive(log))],
            until_us: completion.until,
        };
        self.committer.add_version(commit).await
    }

    pub(super) async fn earlier_tries(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        object: row::VersionId,
    ) -> Result<Earlier, StoreError> {
        let address = BucketIndex::of(bucket).versioned(key).attempt_log(object);
        let found = self.coordinator.read(&Target::of(address.clone()), Fetch::Head).await;
        let found = found.map_err(read_failed)?;
        let Some(log) = found.live().and_then(Row::attempt_log) else {
            return Ok(Earlier::Void(found.accepted));
        };
        match self
            .coordinator
            .examine_attempts(&address, log, Contention::Expected)
            .await
        {
            Examined::Stored(version) => Ok(Earlier::Stored(version.id)),
            Examined::Dead(_) => Ok(Earlier::Void(found.accepted)),
            Examined::Undecided => Err(StoreError::OutcomeUnknown),
        }
    }

    /// Ensures that no completion that the attempt log at `address` records, or could record until `until_us`, takes effect later.
    pub(super) async fn outlive_log(
        &self,
        address: &Address,
        object: row::VersionId,
        until_us: u64,
    ) -> Result<Outlived, StoreError> {
        // If the log is live, the first pass removes it and the second one proves that it stays absent.
        for _ in 0..2 {
            let held = match self.coordinator.inquire(address, object, until_us).await {
                Finding::Dead(_) => return Ok(Outlived::Void),
                Finding::Alive(held) => held,
                Finding::Unreached => break,
            };
            let Some(log) = held.content.live().and_then(Row::attempt_log) else {
                break;
            };
            match self
                .coordinator
                .examine_attempts(address, log, Contention::Expected)
                .await
            {
                Examined::Stored(_) => return Ok(Outlived::Written),
                Examined::Dead(proofs) => self.coordinator.remove_attempt_log(address, &held, &proofs).await,
                Examined::Undecided => break,
            };
        }
        Err(StoreError::SlowDown)
    }
}
