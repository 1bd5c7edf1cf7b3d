//! The worker that [reconciles](trellis_spec::recovery) all buckets after a forced layout, and then searches for lost
//! data.
//!
//! See `docs/concepts/glossary.md` for the terms.

mod audit;
mod damage;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use trellis_cluster::shards::Survey;
use trellis_cluster::{Coordinator, RecoveryRun, RecoveryStage, Runner, poll_audits, recheck_missing_keys};
use trellis_env::boxed;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::hex;
use trellis_spec::layout::LayoutVersion;
use trellis_spec::row::{BucketId, BucketState};

use crate::buckets::Buckets;
use crate::common::support::{CoordinatorExt, system_table};

const CONCURRENT_BUCKETS: usize = 16;
/// The delay before a retry doubles up to this limit.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

/// Reconciles buckets.
pub(crate) struct Reconciler {
    coordinator: Arc<Coordinator>,
    buckets: Arc<Buckets>,
    /// Held while the audit waits, so that its concurrent checks share one rate limit.
    rate_limiter: tokio::sync::Mutex<()>,
}

impl Reconciler {
    pub(crate) fn new(coordinator: Arc<Coordinator>, buckets: Arc<Buckets>) -> Self {
        Reconciler { coordinator, buckets, rate_limiter: tokio::sync::Mutex::default() }
    }

    /// Runs until the node stops.
    #[boxed]
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.recover(), self.watch_missing_keys(), self.buckets.watch_paused_lifecycles());
    }

    /// Removes the records of missing objects once they are restored or deleted, and detects the end of all audits.
    #[boxed]
    async fn watch_missing_keys(&self) {
        let coordinator = &*self.coordinator;
        let mut changes = coordinator.layouts().changes();
        while coordinator.recovery.now().forced == LayoutVersion::default() {
            changes.changed().await;
        }
        let mut runner = Runner::new(coordinator);
        loop {
            runner.after(Duration::from_millis(coordinator.limits.gc_interval_ms.max(1))).await;
            poll_audits(coordinator).await;
            if runner.try_attempt() {
                // Objects can stay missing indefinitely. If some have returned, a restore is probably in progress.
                runner.record(recheck_missing_keys(coordinator).await);
            }
        }
    }

    #[boxed]
    async fn recover(&self) {
        loop {
            let run = self.coordinator.recovery.run();
            tokio::select! {
                biased;
                () = self.until_superseded(run) => {}
                () = self.run_next_stage(run) => {}
            }
            self.coordinator.replica.repairs().recovery.end();
        }
    }

    /// Returns when another forced layout, or an operator's request, has started a new run.
    async fn until_superseded(&self, run: RecoveryRun) {
        let recovery = &self.coordinator.recovery;
        let mut layouts = self.coordinator.layouts().changes();
        let mut requests = recovery.changes();
        while recovery.run() == run {
            tokio::select! {
                biased;
                () = layouts.changed() => {}
                () = requests.changed() => {}
            }
        }
    }

    /// Reconciles the buckets or checks the objects for lost data, whichever is due. Returns only after it has changed
    /// the recorded progress.
    #[boxed]
    async fn run_next_stage(&self, run: RecoveryRun) {
        let coordinator = &*self.coordinator;
        let is_fenced = coordinator.layouts().now().fenced().is_some();
        if run.recovery.is_pending() && !is_fenced {
            self.retry(|| self.reconcile_buckets()).await;
            coordinator.recovery.finish(run, coordinator.until_us(None));
            let layout = run.recovery.forced.0;
            tracing::info!(layout, "reconciled all buckets after a forced layout; automatic deletion resumes");
        } else if coordinator.recovery.needs_audit() && !is_fenced {
            self.audit().await;
            coordinator.recovery.finish_audit(run);
        } else {
            std::future::pending::<()>().await;
        }
    }

    /// Repeats an attempt until it succeeds. The status shows the last error.
    async fn retry<T, F: Future<Output = Result<T, String>>>(&self, attempt: impl Fn() -> F) -> T {
        let mut runner = Runner::new(&self.coordinator);
        let delay = Duration::from_millis(self.coordinator.limits.sync_retry_delay_ms.max(1));
        loop {
            match attempt().await {
                Ok(result) => return result,
                Err(error) => {
                    tracing::info!(error, "the recovery from a forced layout is delayed; retrying");
                    self.coordinator.replica.repairs().recovery.failed(&error);
                }
            }
            runner.retry(delay, RETRY_DELAY_MAX).await;
        }
    }

    /// Reconciles all buckets. A bucket that fails does not keep the others from being reconciled.
    #[boxed]
    async fn reconcile_buckets(&self) -> Result<(), String> {
        let coordinator = &*self.coordinator;
        let progress = &self.coordinator.replica.repairs().recovery;
        let may_be_rolled_back = coordinator.recovery.is_metadata_suspect();
        let survey = if may_be_rolled_back {
            Survey::read(coordinator).await.map_err(|error| error.to_string())?
        } else {
            Survey::default()
        };
        progress.begin(RecoveryStage::Buckets, 0);
        let ids = self.bucket_ids(&survey).await;
        let ids = ids.map_err(|error| format!("cannot list the buckets: {error}"))?;
        progress.begin(RecoveryStage::Buckets, ids.len());
        let survey = &survey;
        let mut result = Ok(());
        let reconcile =
            |id: BucketId| async move { (id, self.buckets.reconcile(id, survey, may_be_rolled_back).await) };
        let mut attempts = stream::iter(ids).map(reconcile).buffer_unordered(CONCURRENT_BUCKETS);
        while let Some((id, outcome)) = attempts.next().await {
            match outcome {
                Ok(()) => progress.step(),
                Err(error) => result = Err(format!("bucket with ID {}: {error}", hex(&id.0))),
            }
        }
        result?;
        let damage_result = damage::record_damage(coordinator).await;
        damage_result.map_err(|error| format!("cannot list the buckets: {error}"))
    }

    /// The buckets that have a row, with or without a name, and those whose own row is lost but whose shards still have
    /// their [fences](trellis_spec::shard::Fence). Deleted buckets are included only if some partition may have lost
    /// the gates that reject writes to them.
    async fn bucket_ids(&self, survey: &Survey) -> Result<BTreeSet<BucketId>, StoreError> {
        let rows = system_table(&self.coordinator, b"b").await?;
        let buckets = rows.iter().filter_map(|(_, row)| row.bucket());
        let may_lack_gates = !self.coordinator.recovery.damaged().is_empty();
        let affected = buckets.filter(|bucket| bucket.state != BucketState::Deleted || may_lack_gates);
        Ok(affected.map(|bucket| bucket.id).chain(survey.split_buckets()).collect())
    }
}
