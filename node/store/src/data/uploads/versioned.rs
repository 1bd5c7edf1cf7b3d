//! Completes multipart uploads in a versioned bucket.
//!
//! All requests to complete an upload must together create one version. The upload's [attempt
//! log](trellis_spec::version::attempts) is a row that lists their attempts. Each request first determines the outcome
//! of the earlier attempts, and appends to the log only if no other request has done so meanwhile.

use futures_util::future::try_join;
use trellis_cluster::{Contention, KeyCommand, LogUse, LogVerdict, Target};
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::reads::SessionToken;
use trellis_s3api::store::Origin;
use trellis_spec::register::{Accepted, Content, Fetch};
use trellis_spec::row::{self, Completion, Row};
use trellis_spec::version::VersionId;

use super::Uploads;
use crate::common::cause::ChangeCause;
use crate::common::index::BucketIndex;
use crate::common::support::CoordinatorExt;
use crate::data::commit::{Commit, CommitMode, CommitResult, VersionMode};
use crate::data::versions::reservation::take_reserved_stamp;

/// The outcome of all earlier attempts to complete an upload.
pub(super) enum EarlierAttempts {
    /// One of them created this version.
    Stored(VersionId),
    /// No attempt has created a version that still exists, and none can do so later. Holds the log's row, if any.
    Void(Option<Accepted<Row>>),
}

impl Uploads {
    /// Adds the upload's version, unless an earlier attempt has done so.
    pub(super) async fn add_completed_version(
        &self,
        origin: &Origin,
        bucket: &BucketInfo,
        key: &ObjectKey,
        completion: &Completion,
        condition: &WriteCondition,
    ) -> Result<CommitResult, StoreError> {
        let object = completion.object.version;
        // `versions_of_object` relies on no version being older than its object.
        let skew_ms = self.coordinator.limits.clock_skew_max_ms;
        let earliest_ms = completion.object.modified_ms.saturating_sub(skew_ms);
        let reserved_stamp = take_reserved_stamp().filter(|stamp| stamp.time / 1000 >= earliest_ms);
        // A later request reports success for any attempt that it finds stored, even a rejected one. Reading the
        // current version advances this node's logical clock, so that no attempt is older than a version that was
        // acknowledged before this request.
        let read_current = self.committer.versions.run(bucket, key, KeyCommand::Get(Fetch::Metadata));
        let (earlier, _) = try_join(self.earlier_attempts(bucket, key, object), read_current).await?;
        let log = match earlier {
            EarlierAttempts::Stored(id) => {
                let version = Some(id);
                let row = None;
                return Ok(CommitResult::Done { version, row, token: SessionToken::Quorum });
            }
            EarlierAttempts::Void(log) => log,
        };
        let commit = Commit {
            bucket,
            key,
            op: completion.op,
            content: Content::Value(Row::Object(completion.object.clone())),
            trigger: ChangeCause::CompleteUpload.by(origin),
            mode: CommitMode::Version(VersionMode {
                condition: self.committer.version_condition(condition),
                logs: vec![(object, LogUse::Exclusive(log))],
                early_logs: None,
                until_us: completion.until,
                reserved_stamp,
            }),
        };
        self.committer.commit(commit).await?.finish()
    }

    pub(super) async fn earlier_attempts(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        object: row::VersionId,
    ) -> Result<EarlierAttempts, StoreError> {
        let address = BucketIndex::of(bucket).versioned(key).attempt_log(object);
        let found = self.coordinator.read_head(&Target::of(address.clone())).await?;
        let Some(log) = found.live().and_then(Row::attempt_log) else {
            return Ok(EarlierAttempts::Void(found.accepted));
        };
        match self.coordinator.examine_attempts(&address, log, Contention::Expected).await {
            LogVerdict::Stored(version) => Ok(EarlierAttempts::Stored(version.id)),
            LogVerdict::Dead(_) => Ok(EarlierAttempts::Void(found.accepted)),
            LogVerdict::Undecided => Err(StoreError::OutcomeUnknown),
        }
    }
}
