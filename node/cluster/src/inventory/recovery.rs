//! The progress of the reconciliation after a forced layout, for status reports.
//!
//! The *reconciliation* then makes the rows of buckets consistent with the surviving data
//! (`docs/design/forced-layouts.md`).

use std::fmt;

use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::layout::LayoutVersion;

/// A stage of the reconciliation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecoveryStage {
    /// Reading the fences and gates of shards.
    Survey,
    /// Reconciling the rows of buckets.
    Buckets,
    /// Searching for objects with lost data. Deletion has resumed.
    Audit,
}

/// The progress of one stage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryReport {
    pub stage: RecoveryStage,
    done: usize,
    total: usize,
    /// Why the last attempt failed.
    error: Option<String>,
}

/// The progress of the current stage, if there is one.
#[derive(Debug, Default)]
pub struct RecoveryProgress {
    report: Mutex<Option<RecoveryReport>>,
    audited_everywhere: Mutex<LayoutVersion>,
}

impl RecoveryProgress {
    /// The newest forced layout after which the audits of all storage nodes are known to have ended without lost objects.
    pub(crate) fn audited_everywhere(&self) -> LayoutVersion {
        *self.audited_everywhere.lock()
    }

    pub(crate) fn record_audited_everywhere(&self, forced: LayoutVersion) {
        *self.audited_everywhere.lock() = forced;
    }

    /// Starts a stage of `total` steps. The last error stays visible during a retry.
    pub fn begin(&self, stage: RecoveryStage, total: usize) {
        let mut report = self.lock();
        let error = report.take().and_then(|report| report.error);
        *report = Some(RecoveryReport { stage, done: 0, total, error });
    }

    pub fn step(&self) {
        self.lock().iter_mut().for_each(|report| report.done += 1);
    }

    pub fn failed(&self, error: &impl ToString) {
        if let Some(report) = &mut *self.lock() {
            report.error = Some(error.to_string());
        }
    }

    pub fn end(&self) {
        *self.lock() = None;
    }

    pub fn report(&self) -> Option<RecoveryReport> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Option<RecoveryReport>> {
        self.report.lock()
    }
}

impl fmt::Display for RecoveryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const PAUSED: &str = "automatic deletion is paused until the buckets are reconciled";
        let (state, steps) = match self.stage {
            RecoveryStage::Survey => (PAUSED, "partitions read"),
            RecoveryStage::Buckets => (PAUSED, "buckets reconciled"),
            RecoveryStage::Audit => ("`trellis repair lost` is incomplete", "partitions checked for lost data"),
        };
        let done = self.done;
        let total = self.total;
        write!(f, "recovering from a forced layout; {state} ({done} of {total} {steps})")?;
        match &self.error {
            Some(error) => write!(f, "; retrying after an error: {error}"),
            None => Ok(()),
        }
    }
}
