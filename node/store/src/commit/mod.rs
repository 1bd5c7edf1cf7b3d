//! The commit path: every write to the row of an object goes through [`Committer::commit`], and every new version of a
//! versioned bucket through [`Committer::add_version`].
//!
//! A commit obtains a permit for its encryption key, records its event notification, proposes the row, and releases the
//! event once the row is written. The write of the row is the moment at which the change takes effect.

pub(crate) mod version;

use std::sync::Arc;

use trellis_cluster::events::ChangeGuard;
use trellis_cluster::{ClusterError, Coordinator, Replicas, Swapped, Target};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::encryption::EtagKey;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::object::{Etag, ObjectKey};
use trellis_s3api::reads::record_write;
use trellis_spec::local::Token;
use trellis_spec::register::{Accepted, Content, OpId, WriteMode};
use trellis_spec::row::{Address, Condition, Guard, Match, ObjectChange, Row, Swap};
use trellis_spec::stamp::{Incarnation, Stamp};

use crate::buckets::Buckets;
use crate::buckets::gate::BucketStatus;
use crate::common::cause::ChangeCause;
use crate::common::index::BucketIndex;
use crate::common::session::client_token;
use crate::common::support::require_writable;
use crate::encryption::intents::Permit;
use crate::encryption::keyring::EncryptionKeys;
use crate::events::Notifier;
use crate::versions::Versions;
use crate::write_failed;

/// Writes the rows of objects.
pub(crate) struct Committer {
    pub coordinator: Arc<Coordinator>,
    pub buckets: Arc<Buckets>,
    pub encryption_keys: Arc<EncryptionKeys>,
    pub(crate) etags: Arc<EtagKey>,
    pub(crate) notifier: Arc<Notifier>,
    pub versions: Arc<Versions>,
}

/// A change to the row of an object.
pub(crate) struct Commit<'a> {
    pub bucket: &'a BucketInfo,
    pub key: &'a ObjectKey,
    pub op: OpId,
    pub content: Content<Row>,
    pub cause: ChangeCause,
    pub mode: CommitMode<'a>,
}

/// How a commit is ordered against other writes to the row.
#[derive(Clone, Copy)]
pub(crate) enum CommitMode<'a> {
    /// Under a new stamp, no later than `until_us`, if the client's condition holds.
    Request {
        condition: &'a WriteCondition,
        until_us: u64,
    },
    /// Under the stamp of the claim that completes a multipart upload. `first` is the stamp of the request's first
    /// claim.
    Claimed { stamp: Stamp, first: Stamp },
    /// Only if the row is still the one that the operation `current` wrote. The content must keep the version or delete
    /// it.
    Replace { current: OpId },
}

/// The decision on a commit.
pub(crate) enum CommitResult {
    /// The row was written. A retry of a conditional operation gets the row that its first attempt wrote.
    Done(Option<Accepted<Row>>),
    /// The condition failed on an object with this ETag, or on a missing object.
    Rejected(Option<Etag>),
    /// The gates rejected the write, because versioning has been enabled.
    Versioned,
}

/// The result of a proposal, with its event notification unless the row was written.
#[must_use]
pub(crate) struct Outcome {
    pub result: Result<CommitResult, StoreError>,
    /// If this is dropped unsettled, the row is read later to decide whether to deliver the event.
    pub event: ChangeGuard,
}

impl Outcome {
    /// Returns the result, and discards the event of a rejected commit.
    pub(crate) fn finish(self) -> Result<CommitResult, StoreError> {
        if matches!(self.result, Ok(CommitResult::Rejected(_) | CommitResult::Versioned)) {
            self.event.not_made();
        }
        self.result
    }
}

/// A decision, with the stamp of the row if it was written.
type Decision = (CommitResult, Option<Stamp>);

impl Committer {
    /// Writes the row of an object. An error means that nothing was proposed.
    #[boxed]
    pub(crate) async fn commit<'a>(&'a self, commit: Commit<'a>) -> Result<Outcome, StoreError> {
        let Commit {
            bucket,
            key,
            op,
            cause,
            mode,
            ..
        } = commit;
        require_writable(&self.coordinator, bucket).await?;
        let target = BucketIndex::of(bucket).object(key);
        let permit = match mode {
            CommitMode::Request { until_us, .. }
            | CommitMode::Claimed {
                stamp: Stamp { time: until_us, .. },
                ..
            } => {
                let row = || target.address.clone();
                self.encryption_keys.permit(row, &commit.content, until_us).await?
            }
            // A replacement encrypts nothing new.
            CommitMode::Replace { .. } => Permit::without_intent(u64::MAX),
        };
        let incarnation = self.coordinator.incarnation();
        let first = match mode {
            CommitMode::Request { .. } => {
                self.coordinator.note_operation();
                self.coordinator.stamp(Stamp::ZERO)
            }
            // The stamp is far ahead of this node's clock, and the intent does not cover it.
            CommitMode::Claimed { stamp, .. } if permit.until_us < stamp.time => return Err(StoreError::SlowDown),
            CommitMode::Claimed { first, .. } => first,
            CommitMode::Replace { .. } => Stamp::ZERO,
        };
        let mut event = self.notifier.record(bucket, key, op, &commit.content, cause).await?;
        let decided = match mode {
            CommitMode::Request { condition, .. } => {
                let started = (incarnation, first);
                self.write_request(&commit, &target, condition, permit.until_us, started)
                    .await
            }
            CommitMode::Claimed { stamp, .. } => self.write_claimed(&commit, &target, stamp, first).await,
            CommitMode::Replace { current } => {
                let swapped = self.swap(&commit, &target, Guard::MadeBy(current), permit.until_us);
                swapped.await.map_err(write_failed)
            }
        };
        permit.finish(&decided);
        if let Ok((_, Some(stamp))) = decided {
            std::mem::replace(&mut event, ChangeGuard::none()).made(stamp);
            self.announce(bucket, &target.address, stamp);
        }
        let result = decided.map(|(committed, _)| committed);
        Ok(Outcome { result, event })
    }

    /// In a bucket with local reads, confirms a row that a majority has accepted, and gives the client its token.
    fn announce(&self, bucket: &BucketInfo, row: &Address, ballot: Stamp) {
        if self.buckets.allows_local_reads(bucket) {
            self.coordinator.confirm(row, ballot, Replicas::Connected);
            record_write(client_token(row, Token::Ballot(ballot)));
        }
    }

    /// A client's condition as a condition on a version; `None` if there is none.
    pub(crate) fn version_condition(&self, wanted: &WriteCondition) -> Option<ObjectChange> {
        (!wanted.is_none()).then(|| ObjectChange {
            condition: condition(&self.etags, wanted),
            ..ObjectChange::default()
        })
    }

    /// Writes the row for a client's request. If a closed gate rejects the write and the bucket turns out to be active,
    /// retries it. `incarnation` is the coordinator's at the start of the commit, and no attempt has a stamp below
    /// `first`.
    async fn write_request(
        &self,
        commit: &Commit<'_>,
        target: &Target,
        wanted: &WriteCondition,
        until_us: u64,
        (incarnation, first): (Incarnation, Stamp),
    ) -> Result<Decision, StoreError> {
        const GATE_ATTEMPTS: usize = 3;
        for number in 0..GATE_ATTEMPTS {
            let tried = if wanted.is_none() {
                let written = self
                    .coordinator
                    .write(target, commit.op, commit.content.clone(), until_us);
                written.await.map(|stamp| (CommitResult::Done(None), Some(stamp)))
            } else {
                let guard = Guard::Object(condition(&self.etags, wanted));
                self.swap(commit, target, guard, until_us).await
            };
            match tried {
                Ok(decided) => return Ok(decided),
                Err(ClusterError::Gated) => match self.buckets.resolve_closed_gate(commit.bucket).await? {
                    // The stamps of the new incarnation may be lower than `first`.
                    BucketStatus::Deleted if self.coordinator.incarnation() != incarnation => {
                        return Err(StoreError::OutcomeUnknown);
                    }
                    BucketStatus::Deleted => {
                        return Err(self.buckets.deleted_write_error(commit.bucket, target, first).await);
                    }
                    BucketStatus::Active if self.buckets.versioning(commit.bucket).await?.is_some() => {
                        return Ok((CommitResult::Versioned, None));
                    }
                    // A conditional write that may have proposed is not evaluated again.
                    BucketStatus::Active if !wanted.is_none() => return Err(StoreError::ConditionalConflict),
                    BucketStatus::Active if self.coordinator.limits.unconditional_writes == WriteMode::Strict => {
                        return Err(StoreError::OutcomeUnknown);
                    }
                    BucketStatus::Active if self.coordinator.incarnation() != incarnation => {
                        return Err(StoreError::OutcomeUnknown);
                    }
                    BucketStatus::Active => {}
                },
                Err(ClusterError::Unknown) if !wanted.is_none() => return Err(StoreError::ConditionalConflict),
                // An earlier attempt may have left the value on a minority.
                Err(_) if number > 0 => return Err(StoreError::OutcomeUnknown),
                Err(error) => return Err(write_failed(error)),
            }
        }
        Err(StoreError::OutcomeUnknown)
    }

    async fn write_claimed(
        &self,
        commit: &Commit<'_>,
        target: &Target,
        stamp: Stamp,
        first: Stamp,
    ) -> Result<Decision, StoreError> {
        let written = self
            .coordinator
            .write_under(target, commit.op, commit.content.clone(), stamp);
        match written.await {
            Ok(stamp) => Ok((CommitResult::Done(None), Some(stamp))),
            Err(ClusterError::Gated) => match self.buckets.resolve_closed_gate(commit.bucket).await? {
                BucketStatus::Deleted => Err(self.buckets.deleted_write_error(commit.bucket, target, first).await),
                BucketStatus::Active => Err(StoreError::OutcomeUnknown),
            },
            Err(error) => Err(write_failed(error)),
        }
    }

    async fn swap(
        &self,
        commit: &Commit<'_>,
        target: &Target,
        guard: Guard,
        until_us: u64,
    ) -> Result<Decision, ClusterError> {
        let content = commit.content.clone();
        let swapped = self
            .coordinator
            .swap(target, commit.op, Swap { guard, content }, until_us);
        Ok(match swapped.await? {
            Swapped::Written(accepted) => {
                let stamp = accepted.ballot;
                (CommitResult::Done(Some(accepted)), Some(stamp))
            }
            Swapped::Refused(current) => {
                let etag = current.and_then(|current| etag(&self.etags, &current));
                (CommitResult::Rejected(etag), None)
            }
        })
    }
}

fn etag(key: &EtagKey, accepted: &Accepted<Row>) -> Option<Etag> {
    Some(key.decrypt(&accepted.content.live()?.object()?.etag))
}

fn condition(key: &EtagKey, condition: &WriteCondition) -> Condition {
    let wanted = |set: &Option<EtagSet>| {
        set.as_ref().map(|set| match set {
            EtagSet::Any => Match::Any,
            EtagSet::Of(etags) => Match::Etags(etags.iter().flat_map(|etag| key.stored_forms(etag)).collect()),
        })
    };
    Condition {
        if_match: wanted(&condition.if_match),
        if_none_match: wanted(&condition.if_none_match),
    }
}
