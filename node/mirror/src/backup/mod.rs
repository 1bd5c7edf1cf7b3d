//! Encrypted, incremental snapshots of a store.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `repository` | The files of a backup: their encryption, checking and pruning. |
//! | `entry` | The contents of a snapshot. |
//! | `create` | Merges the listings of a store with its previous snapshot. |
//! | `contents` | Lists and finds the objects in snapshots. |
//! | `restore` | Mirrors a snapshot into a store, or writes it to a directory. |

mod contents;
mod create;
mod entry;
mod repository;
mod restore;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use trellis_env::{Boxed, Env};

use crate::error::{Error, Result};
pub use crate::journal::{Journal, Mark};
use crate::loss::Loss;
use crate::options::Options;
use crate::profile::{Endpoint, Profile};
use crate::report::{Phase, Progress, Report};
use crate::session::Session;
pub use contents::{Contents, ListedObject};
pub use create::Source;
pub use entry::{Configuration, Recording};
pub use repository::{
    Address, CheckReport, Damage, Destination, InitReport, Key, Problem, PruneReport, Repository, Retention, RunId,
    SnapshotList, Summary, TOP_NAMES, fuzz,
};
pub use restore::{
    ExportedKey, Place, RecordedBucket, Restore, RunStep, Scope, Selector, Stage, Unfinished, run_steps,
};

/// The default limit on the check before a backup to a bucket, because providers charge for downloads.
const BUCKET_CHECK_MAX_BYTES: u64 = 256 << 20;

/// A run of `trellis backup create` or `trellis backup restore`.
pub struct Backup {
    session: Arc<Session>,
    repository: Repository,
    address: Address,
    /// The store and the bucket of the repository, unless it is a directory.
    location: Option<(Endpoint, String)>,
    started: Duration,
}

impl Backup {
    /// Opens a repository. `profile` is the profile that the address names, if any.
    pub async fn open(
        env: Env,
        address: &Address,
        profile: Option<&Profile>,
        key: Key,
        options: Options,
    ) -> Result<Backup> {
        let started = env.clock.monotonic();
        let session = Arc::new(Session::new(env, options));
        let repository = Repository::open(Destination::in_session(&session, address, profile)?, key).await?;
        let location = match address {
            Address::Bucket { bucket, .. } => profile.map(|profile| (profile.s3_endpoint(), bucket.clone())),
            Address::Directory(_) => None,
        };
        Ok(Backup { session, repository, address: address.clone(), location, started })
    }

    /// Checks the repository, and then creates a snapshot, which copies the contents of damaged files again. Neither damage
    /// nor an error of the check stops it. `earlier` is the result of the previous checks.
    pub async fn check_and_create(
        &self,
        source: &Source,
        max_bytes: Option<u64>,
        earlier: Damage,
    ) -> (Result<CheckReport>, Option<Summary>) {
        let mut check = self.check_sample(max_bytes, earlier).await;
        let snapshot = self.create(source).await;
        if let (Ok(report), Some(snapshot)) = (&mut check, &snapshot) {
            Box::pin(self.repository.extend_check(report, snapshot)).await;
        }
        (check, snapshot)
    }

    /// Reads the share of the files that is due at the next run and, after damage, the newest snapshot, up to `max_bytes`.
    pub(crate) async fn check_sample(&self, max_bytes: Option<u64>, earlier: Damage) -> Result<CheckReport> {
        let default = match self.address {
            Address::Directory(_) => u64::MAX,
            Address::Bucket { .. } => BUCKET_CHECK_MAX_BYTES,
        };
        self.session.start_phase("", Phase::Check, 0);
        let check = Box::pin(self.repository.check_due(max_bytes.unwrap_or(default), earlier));
        self.session.unless_stopped(check).await
    }

    /// The progress within the current bucket.
    pub fn progress(&self) -> Progress {
        self.session.progress().clone()
    }

    /// Makes the run save its progress and fail.
    pub fn interrupt(&self) {
        self.session.halt("interrupted; run the same command to continue".to_owned());
    }

    /// Adds a note to the report.
    pub fn note(&self, note: &str) {
        self.session.note(note);
    }

    /// Reports a setting of a bucket that differs from the snapshot, and stays.
    pub fn conflict(&self, bucket: &str, detail: String) {
        self.session.lose(Loss::Conflicts, bucket, None, detail);
    }

    /// Adds a failure to the report, which makes the run incomplete.
    pub fn fail(&self, detail: String) {
        self.session.fail("", None, detail);
    }

    /// The result of the run so far.
    pub fn report(&self) -> Report {
        let mut report = self.session.report().clone();
        report.complete = gaps(&report) == 0;
        report.dry_run = self.session.options.dry_run;
        let duration = self.session.env.clock.monotonic().saturating_sub(self.started);
        report.duration_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        report
    }
}

impl Repository {
    /// Where the newest readable snapshot was recorded, if anywhere.
    pub async fn recording(&self) -> Result<Option<Recording>> {
        Ok(self.newest_details().await?.as_ref().and_then(Recording::from_details))
    }
}

/// The number of failures, and of losses that were not accepted.
fn gaps(report: &Report) -> u64 {
    let losses = report.losses.iter().filter(|loss| !loss.accepted);
    report.failure_count + losses.map(|loss| loss.count).sum::<u64>()
}

/// Runs `work` in a separate task, which is cancelled when the returned future is dropped.
fn spawn<T: Send + 'static>(env: &Env, work: Boxed<'static, Result<T>>) -> Boxed<'static, Result<T>> {
    let (mut sender, receiver) = oneshot::channel();
    let task = async move {
        let result = tokio::select! {
            result = work => result,
            () = sender.closed() => return,
        };
        let _ = sender.send(result);
    };
    env.spawner.spawn("transfer a key", Box::pin(task));
    Box::pin(async move {
        let result = receiver.await;
        result.unwrap_or_else(|_| Err(Error::Other("a task ended unexpectedly; run the command again".to_owned())))
    })
}
