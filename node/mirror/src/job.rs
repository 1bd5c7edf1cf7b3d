//! The mirror of one bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use hyper::Method;
use tokio::sync::{OnceCell, Semaphore};
use trellis_locks::Mutex;

use crate::bucket::{Bucket, VERSIONING, Versioning};
use crate::client::Call;
use crate::error::{Error, Result};
use crate::journal::Journal;
use crate::ledger::{Ledger, Subject};
use crate::listing::{KeyVersions, Merge};
use crate::loss::Loss;
use crate::object::grantees::Grantees;
use crate::object::tokens::AclContext;
use crate::options::Options;
use crate::plan::Policy;
use crate::session::Session;
use crate::settings::{Marks, Restriction, is_record_key};
use crate::transfer::Upload;

/// The number of versions, on both sides together, that the keys in progress may have. It limits their memory.
const VERSIONS_IN_PROGRESS_MAX: u32 = 100_000;
/// The run ends once this many keys in a row have exhausted their retries, because a store is then unreachable.
const OUTAGES_MAX: u32 = 16;
/// The key of the uploads that only test the destination, and are never completed.
pub(crate) const PROBE_KEY: &str = ".trellis-mirror-probe";

/// The state that the tasks of one bucket share.
pub(crate) struct Job {
    pub(crate) session: Arc<Session>,
    pub(crate) source: Bucket,
    pub(crate) destination: Bucket,
    /// Whether the destination accepts modification times.
    pub(crate) keeps_times: bool,
    /// Whether the destination may support SSE-S3 and SSE-KMS.
    pub(crate) can_encrypt: bool,
    /// Set once the destination has rejected a conditional write as not implemented.
    pub(crate) rejects_conditions: AtomicBool,
    /// Likewise for a conditional delete, which fewer stores implement.
    pub(crate) rejects_delete_conditions: AtomicBool,
    /// Set once a write has succeeded only without checksums in trailers.
    pub(crate) rejects_trailers: AtomicBool,
    /// Whether the destination's default encryption gives every copy another ETag.
    pub(crate) changes_etags: bool,
    pub(crate) source_marks: Marks,
    pub(crate) destination_marks: Marks,
    /// The digests of the [excused](Job::excuse) keys.
    pub(crate) excused_keys: Mutex<BTreeSet<u64>>,
    pub(crate) ledger: Option<Ledger>,
    /// The journal of a restore.
    pub(crate) journal: Option<Journal>,
    /// Whether the destination had no versioning before this run.
    pub(crate) has_enabled_versioning: bool,
    /// Whether a client has suspended the destination's versioning after it was copied, so that it must stay suspended.
    pub(crate) keeps_suspension: bool,
    /// The uploads in progress that a later run cannot continue. They are aborted if the run ends early.
    pub(crate) uploads: Mutex<BTreeSet<Upload>>,
    /// The values of attributes that the destination has rejected, each with its error.
    pub(crate) rejections: Mutex<BTreeMap<(Loss, String), String>>,
    /// The shapes of writes that the destination has stored faithfully.
    pub(crate) confirmed_shapes: Mutex<BTreeSet<String>>,
    /// The grantees of a restore.
    pub(crate) grantees: Grantees,
    /// Whether the content of existing copies is read, to find those that the destination has lost.
    pub(crate) reads_copies: bool,
    /// Whether the destination of a restore lacks settings that limited the ACLs of the snapshot's objects.
    pub(crate) lacks_restrictions: bool,
    /// Why public grants would give more access in the destination than in the source, if they would.
    pub(crate) missing_restriction: Option<Restriction>,
    /// Whether this is a dry run, and a real one would give the destination the source's public access block.
    pub(crate) previews_block: bool,
    pub(crate) permission_check: OnceCell<()>,
    pub(crate) acl_context: OnceCell<AclContext>,
    /// Set once the suspended versioning of the destination has been enabled.
    pub(crate) resumption: OnceCell<()>,
    /// The number of failures, and of objects that were not copied because of a loss that was not accepted.
    pub(crate) gaps: AtomicU64,
    finished_keys: AtomicU64,
    /// The number of keys in a row that have exhausted their retries.
    outages: AtomicU32,
}

impl Job {
    pub(crate) fn new(source: Bucket, destination: Bucket, keeps_times: bool) -> Job {
        Job {
            session: Arc::clone(&source.client.session),
            source,
            destination,
            keeps_times,
            can_encrypt: true,
            rejects_conditions: AtomicBool::new(false),
            rejects_delete_conditions: AtomicBool::new(false),
            rejects_trailers: AtomicBool::new(false),
            changes_etags: false,
            source_marks: Marks::default(),
            destination_marks: Marks::default(),
            excused_keys: Mutex::default(),
            ledger: None,
            journal: None,
            has_enabled_versioning: false,
            keeps_suspension: false,
            uploads: Mutex::default(),
            rejections: Mutex::default(),
            confirmed_shapes: Mutex::default(),
            grantees: Grantees::default(),
            reads_copies: false,
            lacks_restrictions: false,
            missing_restriction: None,
            previews_block: false,
            permission_check: OnceCell::new(),
            acl_context: OnceCell::new(),
            resumption: OnceCell::new(),
            gaps: AtomicU64::new(0),
            finished_keys: AtomicU64::new(0),
            outages: AtomicU32::new(0),
        }
    }

    pub(crate) fn options(&self) -> &Options {
        &self.session.options
    }

    /// Whether the source is a snapshot.
    pub(crate) fn is_restore(&self) -> bool {
        self.source.client.snapshot.is_some()
    }

    /// Whether this is a restore that must leave every existing object as it is.
    pub(crate) fn keeps_existing(&self) -> bool {
        self.is_restore() && !self.options().overwrite
    }

    pub(crate) fn policy(&self) -> Policy {
        Policy {
            mirrors_history: self.source.is_versioned() && self.destination.is_versioned(),
            keeps_times: self.keeps_times,
            overwrites: self.options().overwrites(),
            deletes: self.options().delete,
            now_ms: self.session.now_ms(),
        }
    }

    pub(crate) fn lose(&self, loss: Loss, key: Option<&str>, detail: String) {
        self.session.lose(loss, &self.source.name, key, detail);
    }

    pub(crate) fn fail(&self, key: Option<&str>, detail: String) {
        self.gaps.fetch_add(1, Ordering::Relaxed);
        if let Some(key) = key {
            self.excuse(key);
        }
        self.session.fail(&self.source.name, key, detail);
    }

    /// Reports a difference between the buckets, if the run verifies and may not resolve it.
    pub(crate) fn fail_verification(&self, difference: &str) {
        if self.options().dry_run && self.options().verify {
            self.session.fail(&self.source.name, None, difference.to_owned());
        }
    }

    /// Sends a write to the destination, unless this is a dry run. Returns the error if the store rejects it.
    pub(crate) async fn try_write(&self, call: Call) -> Result<Option<String>> {
        if self.options().dry_run { Ok(None) } else { self.destination.try_write(call).await }
    }

    /// Enables the destination's suspended versioning before the first write, which would otherwise replace a version.
    pub(crate) async fn resume_versioning(&self) -> Result<()> {
        if self.destination.versioning != Versioning::Suspended || self.keeps_suspension || self.options().dry_run {
            return Ok(());
        }
        let enable = || async {
            let subject = Subject::Setting(VERSIONING.query);
            let destination = &self.destination;
            self.record_attempt(subject, Some(&"Enabled"));
            destination.client.send(destination.put_versioning("Enabled")).await?;
            self.record_copy(subject, Some(&"Enabled"));
            Ok::<(), Error>(())
        };
        self.resumption.get_or_try_init(enable).await.map(drop)
    }

    /// Whether both profiles lead to the same bucket: an upload in the destination is then visible in the source.
    pub(crate) async fn is_same_bucket(&self) -> Result<bool> {
        let create = self.destination.call("CreateMultipartUpload", Method::POST);
        let upload = match self.create_upload(PROBE_KEY, create).await {
            Err(error) if error.is_final_rejection() => return Ok(false),
            upload => upload?,
        };
        let result = self.source.client.send(self.source.call_upload("ListParts", Method::GET, &upload)).await;
        self.abort_upload(&upload).await;
        match result {
            Err(error) if !error.is_final_rejection() => Err(error),
            result => Ok(result.is_ok()),
        }
    }

    /// Mirrors all keys, each in its own task.
    pub(crate) async fn mirror_keys(self: &Arc<Self>, mut keys: Merge) -> Result<()> {
        let permits = Arc::new(Semaphore::new(VERSIONS_IN_PROGRESS_MAX as usize));
        let least_weight = VERSIONS_IN_PROGRESS_MAX / self.options().concurrency.max(1);
        let mut started = 0;
        let mut result = Ok(());
        while !self.session.stop.is_cancelled() {
            let versions = match keys.next_key() {
                Ok(Some(versions)) if is_record_key(&versions.key) => {
                    self.skip_record(&versions);
                    continue;
                }
                Ok(Some(versions)) => versions,
                end => {
                    result = end.map(drop);
                    break;
                }
            };
            let count = u32::try_from(versions.source.len() + versions.destination.len()).unwrap_or(u32::MAX);
            let weight = count.clamp(least_weight, VERSIONS_IN_PROGRESS_MAX);
            let permit = Arc::clone(&permits).acquire_many_owned(weight).await;
            let job = Arc::clone(self);
            let task = async move {
                job.session.stop.run_until_cancelled(job.run_key(versions)).await;
                drop(permit);
            };
            self.session.env.spawner.spawn("mirror a key", Box::pin(task));
            started += 1;
        }
        drop(permits.acquire_many(VERSIONS_IN_PROGRESS_MAX).await);

        let uploads = std::mem::take(&mut *self.uploads.lock());
        futures_util::future::join_all(uploads.iter().map(|upload| self.abort_upload(upload))).await;
        if self.finished_keys.load(Ordering::Relaxed) != started && !self.session.stop.is_cancelled() {
            return Err(Error::Other("a task ended unexpectedly; run the command again".to_owned()));
        }
        result
    }

    async fn run_key(&self, versions: KeyVersions) {
        let key = versions.key.clone();
        match self.mirror_key(versions).await {
            Ok(()) => self.outages.store(0, Ordering::Relaxed),
            Err(error) => {
                self.fail(Some(&key), error.to_string());
                let is_outage = matches!(error, Error::Unavailable(_));
                if is_outage && self.outages.fetch_add(1, Ordering::Relaxed) + 1 >= OUTAGES_MAX {
                    self.session.halt(format!("stopped because a store is unavailable: {error}"));
                }
            }
        }
        self.finished_keys.fetch_add(1, Ordering::Relaxed);
    }
}
