//! Workloads for real processes: clients whose results can be checked while faults are injected into the servers.
//!
//! - [`race`]: many clients create the same object.
//! - [`chain`]: many clients update one object with compare-and-swap.
//! - [`mixed`]: a mix of all operations.
//! - [`buckets`]: buckets are deleted while clients write to them.
//!
//! [`nemesis`] injects faults, [`operator`] changes the layout, and [`experiment`] combines them with a workload. Each
//! run produces an [`Outcome`] with its history and any violations.

mod audit;
mod availability;
pub mod buckets;
pub mod chain;
mod client_errors;
pub mod experiment;
mod inject;
mod items;
pub mod mixed;
pub mod nemesis;
pub mod operator;
pub mod race;
pub mod seeded;

use std::fmt::{self, Display, Formatter};
use std::sync::Arc;
use std::time::Duration;

use crate::clock::Clock;
use crate::history::anomaly::Kind;
use crate::history::report::Report;
use crate::history::{self, Operation};
use crate::s3client::{ClientImpact, Recorder, Session, Target};

/// The number of the client that runs the setup and the final checks. Other clients are numbered from one.
const INSPECTOR: u32 = 0;
/// How long the setup and the final checks wait for the cluster to respond.
const RETRY_TIMEOUT_MS: u64 = 60_000;
/// The delay before a retry, after an error that an immediate retry would probably repeat.
const BACKOFF_MS: u64 = 20;

/// The result of a workload.
#[derive(Debug, Default)]
pub struct Outcome {
    /// All requests and responses.
    pub history: Vec<Operation>,
    /// Descriptions of the violations. Empty if the run passed.
    pub violations: Vec<String>,
    /// A description of the run.
    pub summary: String,
    /// The kinds of the anomalies in the history.
    pub anomalies: Vec<Kind>,
    /// The retries and errors of clients that retry requests on other nodes.
    pub client_impact: ClientImpact,
    /// The target and the recorder, if later checks may extend the history.
    continuation: Option<(Target, Arc<Recorder>)>,
}

impl Outcome {
    /// Takes the recorded history and checks it.
    fn check(recorder: &Recorder, mut violations: Vec<String>, summary: String) -> Self {
        let (history, contradictions) = recorder.take();
        violations.extend(contradictions);
        let verdict = history::check(&history);
        let report = Report { verdict: &verdict, history: &history }.to_string();
        if !verdict.is_good() {
            violations.push(report.clone());
        }
        let last_line = report.lines().last().unwrap_or_default();
        Outcome {
            summary: format!("{summary}; {last_line}"),
            anomalies: verdict.findings.iter().map(|finding| finding.kind).collect(),
            history,
            violations,
            client_impact: recorder.take_client_impact(),
            continuation: None,
        }
    }

    /// Keeps the target and the recorder, so that later checks can extend the history.
    fn with_continuation(self, target: &Target, recorder: &Arc<Recorder>) -> Self {
        Outcome { continuation: Some((target.clone(), recorder.clone())), ..self }
    }

    /// Appends a remark to the summary.
    pub(crate) fn add(&mut self, remark: &str) {
        self.summary.push_str("; ");
        self.summary.push_str(remark);
    }

    /// Whether the run passed.
    pub fn is_good(&self) -> bool {
        self.violations.is_empty()
    }
}

impl Display for Outcome {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for violation in &self.violations {
            writeln!(f, "FAULT {violation}")?;
        }
        write!(f, "{}", self.summary)
    }
}

/// Why a workload could not be run. This implies nothing about the store's correctness.
#[derive(Debug, thiserror::Error)]
pub enum WorkloadError {
    /// A request that the workload depends on did not succeed in time.
    #[error("the cluster did not {action} within {RETRY_TIMEOUT_MS} ms: {last_response}")]
    NotServing {
        /// The action that failed.
        action: &'static str,
        /// The last response.
        last_response: String,
    },
}

/// Creates a bucket with a new random name, with retries.
async fn prepare(target: &Target, recorder: &Arc<Recorder>) -> Result<(Session, Target), WorkloadError> {
    let bucket = format!("{}-{:08x}", target.bucket, fastrand::u32(..));
    let target = Target { bucket, ..target.clone() };
    let clock = Clock::start();
    let mut session = Session::new(INSPECTOR, &target, recorder);
    while let Err(last_response) = session.create_bucket().await {
        if clock.elapsed() > Duration::from_millis(RETRY_TIMEOUT_MS) {
            return Err(WorkloadError::NotServing { action: "create a bucket", last_response });
        }
        back_off().await;
    }
    Ok((session, target))
}

/// Retries a read until it has a definite outcome.
async fn read_with_retries(
    session: &mut Session,
    key: &str,
) -> Result<(history::Outcome, Option<bytes::Bytes>), WorkloadError> {
    let clock = Clock::start();
    loop {
        let result = session.get(key, history::Condition::Always).await;
        match &result.0 {
            history::Outcome::Found { .. } | history::Outcome::NotFound => return Ok(result),
            other if clock.elapsed() > Duration::from_millis(RETRY_TIMEOUT_MS) => {
                return Err(WorkloadError::NotServing {
                    action: "respond to a read",
                    last_response: format!("{other:?}"),
                });
            }
            history::Outcome::Done
            | history::Outcome::Page { .. }
            | history::Outcome::Refused
            | history::Outcome::Failed { .. }
            | history::Outcome::Unknown { .. } => back_off().await,
        }
    }
}

async fn back_off() {
    tokio::time::sleep(Duration::from_millis(BACKOFF_MS)).await;
}
