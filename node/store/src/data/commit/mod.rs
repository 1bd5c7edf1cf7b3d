//! The commit path: every write to the row of an object, and every new version of a versioned bucket, goes through
//! [`Committer::commit`].
//!
//! A commit obtains a permit for its encryption key, records its event notification, proposes the row, and releases the
//! event once the row is written. The write of the row is the moment at which the change takes effect.

mod version;

pub(crate) use version::VersionMode;

use std::sync::Arc;

use trellis_cluster::events::ChangeGuard;
use trellis_cluster::{ClusterError, Coordinator, Hold, Replicas, Swapped, Target};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::object::{Etag, ObjectKey};
use trellis_s3api::reads::SessionToken;
use trellis_spec::local::Token;
use trellis_spec::register::{Accepted, Content, OpId};
use trellis_spec::row::{Address, Condition, Guard, Match, ObjectChange, Row, Swap};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::VersionId;
use trellis_spec::version::lock::Lock;

use crate::buckets::Buckets;
use crate::buckets::gate::BucketStatus;
use crate::common::cause::Trigger;
use crate::common::index::BucketIndex;
use crate::common::session::client_token;
use crate::common::support::require_writable;
use crate::data::versions::convert::client_id;
use crate::data::versions::{GATE_ATTEMPTS, Versions};
use crate::encryption::etags::EtagKeys;
use crate::encryption::intents::Permit;
use crate::encryption::keyring::EncryptionKeys;
use crate::events::Notifier;
use crate::write_failed;
use version::{detach_lock, object_id};

/// Writes the rows of objects.
pub(crate) struct Committer {
    pub coordinator: Arc<Coordinator>,
    pub buckets: Arc<Buckets>,
    pub encryption_keys: Arc<EncryptionKeys>,
    pub(crate) etags: Arc<EtagKeys>,
    pub(crate) notifier: Arc<Notifier>,
    pub versions: Arc<Versions>,
}

/// A change to an object.
pub(crate) struct Commit<'a> {
    pub bucket: &'a BucketInfo,
    pub key: &'a ObjectKey,
    pub op: OpId,
    pub content: Content<Row>,
    pub trigger: Trigger<'a>,
    pub mode: CommitMode<'a>,
}

/// How a commit is ordered against other writes to the row.
pub(crate) enum CommitMode<'a> {
    /// Under a new stamp, no later than `until_us`, if the client's condition holds.
    Request { condition: &'a WriteCondition, until_us: u64 },
    /// Under the stamp that a CompleteMultipartUpload request chose when it *claimed* the upload, by recording itself
    /// in the upload's row. The commit is [rejected](CommitResult::Rejected) if it needs another stamp.
    Claimed(Stamp),
    /// Only if the row is still the one that the operation `current` wrote. The content must keep the version or delete
    /// it. With a `hold`, replicas delay the row's other writers in favour of this commit.
    Replace { current: OpId, hold: Option<&'a Hold<'a>> },
    /// As a new version of a versioned key, or as its null version while versioning is suspended. The content is a
    /// [`Row::Object`] with the requested lock in its headers, or a tombstone for a delete marker.
    Version(VersionMode),
}

/// The decision on a commit.
pub(crate) enum CommitResult {
    /// The change has taken effect.
    Done {
        /// The ID of the version, for [`CommitMode::Version`].
        version: Option<VersionId>,
        /// The row of a conditional write without versioning. A retry gets the row that its first attempt wrote.
        row: Option<Accepted<Row>>,
        /// The client's session token for the change.
        token: SessionToken,
    },
    /// Nothing was written. If the commit has a condition, it failed on an object with this ETag, or on a missing object.
    Rejected(Option<Etag>),
    /// The gates rejected the write, because versioning has been enabled. No replica holds the value. A commit that adds
    /// a version never has this result.
    Versioned,
}

/// The result of a proposal, with its event notification. If the row was written, the event is already released.
#[must_use]
pub(crate) struct Outcome {
    pub result: Result<CommitResult, StoreError>,
    /// If this is dropped without an outcome, the row is read later to decide whether to deliver the event.
    pub event: ChangeGuard,
}

impl Outcome {
    /// Returns the result, and discards the event of a rejected commit.
    pub(crate) fn finish(self) -> Result<CommitResult, StoreError> {
        if matches!(self.result, Ok(CommitResult::Rejected(_) | CommitResult::Versioned)) {
            self.event.report_aborted();
        }
        self.result
    }
}

/// A decision, with the stamp of the row if it was written.
type Decision = (CommitResult, Option<Stamp>);

/// A write to the row of an object in a bucket without versioning.
struct RowWrite<'a> {
    bucket: &'a BucketInfo,
    target: Target,
    op: OpId,
    content: Content<Row>,
}

impl Committer {
    /// Writes the row of an object, or adds a version. An error means that nothing was proposed.
    #[boxed]
    pub(in crate::data) async fn commit<'a>(&'a self, commit: Commit<'a>) -> Result<Outcome, StoreError> {
        let Commit { bucket, key, op, mut content, trigger, mode } = commit;
        let generation = self.etags.generation();
        let has_client_condition = matches!(mode, CommitMode::Request { .. } | CommitMode::Version(_));
        require_writable(&self.coordinator, bucket).await?;
        let recovery = self.buckets.admit_write(bucket).await?;
        let lock = if matches!(mode, CommitMode::Version(_)) { detach_lock(&mut content) } else { Lock::default() };
        let permit = self.permit(bucket, key, &content, &mode).await?;
        match mode {
            CommitMode::Request { .. } => self.coordinator.record_client_operation(),
            // The stamp is far ahead of this node's clock, and later than the permit for the encryption key allows.
            CommitMode::Claimed(stamp) if permit.until_us < stamp.time => return Err(StoreError::SlowDown),
            CommitMode::Version(_) if trigger.cause.is_from_client() => self.coordinator.record_client_operation(),
            CommitMode::Claimed(_) | CommitMode::Replace { .. } | CommitMode::Version(_) => {}
        }
        let mut event = self.notifier.record(bucket, key, op, &content, trigger).await?;
        let row_write = |content| RowWrite { bucket, target: BucketIndex::of(bucket).object(key), op, content };
        let decision = match mode {
            CommitMode::Request { condition, .. } => {
                self.write_request(&row_write(content), condition, permit.until_us).await
            }
            CommitMode::Claimed(stamp) => Box::pin(self.write_claimed(&row_write(content), stamp)).await,
            CommitMode::Replace { current, hold } => {
                let swap_result =
                    self.swap(&row_write(content), Guard::WrittenBy(current), permit.until_us, hold).await;
                swap_result.map_err(write_failed)
            }
            CommitMode::Version(mode) => {
                Box::pin(self.write_version((bucket, key), op, (content, lock), mode, &permit)).await
            }
        };
        permit.finish(&decision);
        if let Ok((CommitResult::Done { version, .. }, Some(stamp))) = decision {
            let pending_event = std::mem::replace(&mut event, ChangeGuard::none());
            match version {
                Some(id) => pending_event.for_version(client_id(id)).report_committed(stamp),
                None => pending_event.report_committed(stamp),
            }
        }
        let mut result = match decision {
            // The condition lacks the form in which the new cluster secret encrypts its ETags, so it may in fact hold.
            Ok((CommitResult::Rejected(Some(_)), _))
                if has_client_condition && self.etags.generation() != generation =>
            {
                Err(StoreError::ConditionalConflict)
            }
            decision => decision.map(|(commit_result, _)| commit_result),
        };
        if matches!(result, Ok(CommitResult::Done { .. })) {
            result = self.buckets.confirm_write(bucket, recovery).await.and(result);
        }
        Ok(Outcome { result, event })
    }

    /// Obtains permission to use the encryption key of `content`.
    async fn permit(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        content: &Content<Row>,
        mode: &CommitMode<'_>,
    ) -> Result<Permit, StoreError> {
        let until_us = match mode {
            CommitMode::Request { until_us, .. } | CommitMode::Version(VersionMode { until_us, .. }) => *until_us,
            CommitMode::Claimed(stamp) => stamp.time,
            // A replacement encrypts nothing new.
            CommitMode::Replace { .. } => return Ok(Permit::without_intent(u64::MAX)),
        };
        let row = || {
            if matches!(mode, CommitMode::Version(_)) {
                BucketIndex::of(bucket).versioned(key).attempt_log(object_id(content))
            } else {
                BucketIndex::of(bucket).object(key).address
            }
        };
        self.encryption_keys.permit(row, content, until_us).await
    }

    /// Calls `announce` for a row that a majority has accepted under `stamp`, and returns the decision.
    fn finish_write(&self, write: &RowWrite<'_>, stamp: Stamp, row: Option<Accepted<Row>>) -> Decision {
        let token = self.announce(write.bucket, &write.target.address, stamp);
        (CommitResult::Done { version: None, row, token }, Some(stamp))
    }

    /// In a bucket that allows reads from a single replica, tells the replicas that a majority has accepted the row,
    /// and returns a session token for it. In any other bucket, the token is [`SessionToken::Quorum`].
    fn announce(&self, bucket: &BucketInfo, row: &Address, ballot: Stamp) -> SessionToken {
        if !self.buckets.allows_local_reads(bucket) {
            return SessionToken::Quorum;
        }
        self.coordinator.confirm(row, ballot, Replicas::Connected);
        client_token(row, Token::Ballot(ballot))
    }

    /// A client's condition as a condition on a version; `None` if there is none.
    pub(crate) fn version_condition(&self, precondition: &WriteCondition) -> Option<ObjectChange> {
        (!precondition.is_none())
            .then(|| ObjectChange { condition: stored_condition(&self.etags, precondition), ..ObjectChange::default() })
    }

    /// Writes the row for a client's request. If a closed gate rejects the write and the bucket turns out to be active,
    /// retries it, which is safe because no replica holds the value of a gated write.
    async fn write_request(
        &self,
        write: &RowWrite<'_>,
        precondition: &WriteCondition,
        until_us: u64,
    ) -> Result<Decision, StoreError> {
        for _ in 0..GATE_ATTEMPTS {
            let result = if precondition.is_none() {
                let proposal = self.coordinator.write_once(&write.target, write.op, write.content.clone(), until_us);
                proposal.await.map(|stamp| self.finish_write(write, stamp, None))
            } else {
                let guard = Guard::Object(stored_condition(&self.etags, precondition));
                self.swap(write, guard, until_us, None).await
            };
            match result {
                Ok(decision) => return Ok(decision),
                Err(ClusterError::Gated) if self.is_gated_by_versioning(write.bucket).await? => {
                    return Ok((CommitResult::Versioned, None));
                }
                Err(ClusterError::Gated | ClusterError::Unknown) if !precondition.is_none() => {
                    return Err(StoreError::ConditionalConflict);
                }
                Err(ClusterError::Gated) => {}
                Err(error) => return Err(write_failed(error)),
            }
        }
        Err(StoreError::SlowDown)
    }

    async fn write_claimed(&self, write: &RowWrite<'_>, stamp: Stamp) -> Result<Decision, StoreError> {
        let proposal = self.coordinator.write_once_under(&write.target, write.op, write.content.clone(), stamp);
        match proposal.await {
            Ok(true) => Ok(self.finish_write(write, stamp, None)),
            Err(ClusterError::Gated) if self.is_gated_by_versioning(write.bucket).await? => {
                Ok((CommitResult::Versioned, None))
            }
            Ok(false) | Err(ClusterError::Gated) => Ok((CommitResult::Rejected(None), None)),
            Err(error) => Err(write_failed(error)),
        }
    }

    /// After gates have rejected a write, returns whether the bucket now has versioning. Fails if it has been deleted.
    #[boxed]
    async fn is_gated_by_versioning<'a>(&'a self, bucket: &'a BucketInfo) -> Result<bool, StoreError> {
        match self.buckets.resolve_closed_gate(bucket).await? {
            BucketStatus::Deleted => Err(self.buckets.deleted_error(bucket).await),
            BucketStatus::Active => Ok(self.buckets.versioning(bucket).await?.is_some()),
        }
    }

    async fn swap(
        &self,
        write: &RowWrite<'_>,
        guard: Guard,
        until_us: u64,
        hold: Option<&Hold<'_>>,
    ) -> Result<Decision, ClusterError> {
        let content = write.content.clone();
        let coordinator = &self.coordinator;
        let swap = Swap { guard, content };
        let swap_result = match hold {
            Some(hold) => coordinator.swap_row_holding(&write.target, write.op, swap, hold),
            None => coordinator.swap_row(&write.target, write.op, swap, until_us),
        };
        Ok(match swap_result.await? {
            Swapped::Written(accepted) => self.finish_write(write, accepted.ballot, Some(accepted)),
            Swapped::Refused(current) => {
                let etag = current.and_then(|current| etag_of(&self.etags, &current));
                (CommitResult::Rejected(etag), None)
            }
        })
    }
}

fn etag_of(key: &EtagKeys, accepted: &Accepted<Row>) -> Option<Etag> {
    Some(key.decrypt(&accepted.content.live()?.object()?.etag))
}

fn stored_condition(key: &EtagKeys, condition: &WriteCondition) -> Condition {
    let to_match = |set: &Option<EtagSet>| {
        set.as_ref().map(|set| match set {
            EtagSet::Any => Match::Any,
            EtagSet::Of(etags) => Match::Etags(etags.iter().flat_map(|etag| key.stored_forms(etag)).collect()),
        })
    };
    Condition { if_match: to_match(&condition.if_match), if_none_match: to_match(&condition.if_none_match) }
}
