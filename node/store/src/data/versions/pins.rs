//! Pins versions, and deletes versions that may be [pinned](trellis_spec::version::pin).
//!
//! A lifecycle rule pins the current version before it expires older ones. A client that deletes a pinned version first
//! pins the next older one, which makes the expiry of that version fail.

use std::time::Duration;

use trellis_cluster::{KeyCommand, KeyOptions, KeyOutcome};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_spec::row::{Object, ObjectChange};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::pin::{Clause, DeletionStep, VersionDeletion};
use trellis_spec::version::{Version, VersionId};

use super::{Versions, unexpected};

impl Versions {
    /// Like [`Self::run_with`], for a command that deletes or amends a version.
    pub(crate) async fn run_with_clause(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        command: KeyCommand,
        clause: Clause,
    ) -> Result<(KeyOutcome, Stamp), StoreError> {
        let options = || KeyOptions { clause, ..KeyOptions::default() };
        self.run_with(bucket, key, command, options).await
    }

    /// Pins a version and returns it, unless it no longer exists or a concurrent change leaves the outcome unknown.
    #[boxed]
    pub(crate) async fn pin(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        id: VersionId,
    ) -> Result<Option<Version<Object>>, StoreError> {
        let command = KeyCommand::Amend(id, ObjectChange::default());
        match self.run_with_clause(bucket, key, command, Clause::Pin).await {
            Ok((KeyOutcome::Amended(version), _)) => Ok(Some(version)),
            Ok((KeyOutcome::NoSuchVersion, _)) | Err(StoreError::OutcomeUnknown) => Ok(None),
            Ok(_) => Err(unexpected()),
            Err(error) => Err(error),
        }
    }

    /// Runs a client's command that deletes a version, and first passes the version's pin on if it has one. Lost races
    /// are retried until the request deadline.
    pub(crate) async fn delete_passing_pin(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        command: &KeyCommand,
    ) -> Result<(KeyOutcome, Stamp), StoreError> {
        let clock = &self.coordinator.env.clock;
        let deadline = clock.monotonic() + Duration::from_millis(self.coordinator.limits.request_deadline_ms);
        let mut deletion = VersionDeletion::new::<NodeRules>();
        let mut has_lost_race = false;
        while !has_lost_race || clock.monotonic() < deadline {
            has_lost_race = match deletion.step() {
                DeletionStep::Delete(clause) => {
                    let (outcome, stamp) = self.run_with_clause(bucket, key, command.clone(), clause).await?;
                    if !matches!(&outcome, KeyOutcome::PreconditionFailed(Some(version))
                        if deletion.on_rejected::<_, NodeRules>(version))
                    {
                        return Ok((outcome, stamp));
                    }
                    clause != Clause::IfUnpinned
                }
                DeletionStep::List(window) => {
                    let listing = Box::pin(self.run(bucket, key, KeyCommand::List(window)));
                    let KeyOutcome::Listed(listed) = listing.await? else {
                        return Err(unexpected());
                    };
                    deletion.on_listed(&listed);
                    false
                }
                DeletionStep::Pin(id) => {
                    let pinned = self.pin(bucket, key, id).await?;
                    deletion.on_pinned::<_, NodeRules>(pinned.as_ref());
                    matches!(deletion.step(), DeletionStep::List(_))
                }
            };
        }
        Err(StoreError::SlowDown)
    }
}
