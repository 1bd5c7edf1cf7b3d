//! A complete run on real processes: a cluster, a workload, faults, an operator, and the final checks.
//!
//! The *operator* is a task that changes the layout, the assignment of partitions to nodes, while the workload runs.

use futures_util::future::OptionFuture;
use tokio::sync::oneshot;

use super::audit::{self, Audit};
use super::items::Items;
use super::nemesis::{self, Schedule};
use super::operator::{Changes, Operator, TRANSITION_TIMEOUT};
use super::{Outcome, WorkloadError, availability, buckets, chain, client_errors, mixed, race};
use crate::cluster::{Cluster, ClusterError, Launch};
use crate::s3client::Target;
use crate::s3client::attempts::SDK_DEFAULT_ATTEMPTS;

/// The message for a run that changed no layout. That is a failure of the run itself, rather than of the cluster.
pub(super) const NO_LAYOUT_CHANGED: &str = "no layout was changed, so the run tested no transition";

/// A workload and its parameters.
#[derive(Clone, Copy, Debug)]
pub enum WorkloadSpec {
    /// Many clients create the same objects.
    Race(race::Race),
    /// Many clients update one object.
    Chain(chain::Chain),
    /// A mix of all operations.
    Mixed(mixed::Mixed),
    /// Buckets are created and deleted.
    Buckets(buckets::Buckets),
}

/// The configuration of a run.
#[derive(Clone, Debug)]
pub struct Experiment {
    /// The workload.
    pub work: WorkloadSpec,
    /// The cluster.
    pub launch: Launch,
    /// The faults and the layout changes.
    pub schedule: Schedule,
}

/// Why a run was not completed.
#[derive(Debug, thiserror::Error)]
pub enum ExperimentError {
    /// A process could not be started or controlled.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The initial layout could not be applied, before any fault was injected.
    #[error("the nodes could not be put into zones before the run: `trellis layout apply` failed")]
    Zones,
    /// The cluster did not respond to a request that the workload depends on.
    #[error(transparent)]
    Workload(#[from] WorkloadError),
}

impl WorkloadSpec {
    /// Runs the workload against a target.
    pub async fn run(self, target: &Target) -> Result<Outcome, WorkloadError> {
        match self {
            WorkloadSpec::Race(race) => race::run(target, race).await,
            WorkloadSpec::Chain(chain) => chain::run(target, chain).await,
            WorkloadSpec::Mixed(mixed) => mixed::run(target, mixed).await,
            WorkloadSpec::Buckets(buckets) => buckets::run(target, buckets).await,
        }
    }
}

impl Experiment {
    /// Runs the experiment with S3 clients only.
    pub async fn run(&self) -> Result<Outcome, ExperimentError> {
        self.run_on(Cluster::start(&self.launch).await?, None).await
    }

    /// Runs the experiment, and adds K2V clients to the mixed workload.
    pub async fn run_with_k2v(&self) -> Result<Outcome, ExperimentError> {
        match self.work {
            WorkloadSpec::Mixed(mixed) => {
                let cluster = Cluster::start_with_k2v(&self.launch).await?;
                let items = Items::prepare(cluster.target(), cluster.k2v_endpoints(), mixed).await?;
                let mut outcome = self.run_on(cluster, Some(&items)).await?;
                items.conclude(&mut outcome);
                Ok(outcome)
            }
            WorkloadSpec::Race(_) | WorkloadSpec::Chain(_) | WorkloadSpec::Buckets(_) => self.run().await,
        }
    }

    async fn run_on(&self, mut cluster: Cluster, items: Option<&Items>) -> Result<Outcome, ExperimentError> {
        let mut target = cluster.target().clone();
        if self.schedule.is_planned() {
            target.attempts = SDK_DEFAULT_ATTEMPTS;
        }
        let operator = self.schedule.operator.as_ref();
        if let Some(operator) = operator {
            operator.distribute_over_zones().await.ok_or(ExperimentError::Zones)?;
        }
        let clients = async { tokio::join!(self.work.run(&target), OptionFuture::from(items.map(Items::run))).0 };
        let work = with_operator(operator, clients);
        let faults = nemesis::run_with_faults(&mut cluster, &self.schedule, work);
        let ((outcome, changes), injected) = match items {
            Some(items) => items.with_waiting_polls(faults).await?,
            None => faults.await?,
        };
        let mut outcome = outcome?;
        outcome.add(&injected.to_string());
        outcome.violations.extend(injected.violations);
        if self.schedule.is_planned() {
            client_errors::check(&mut outcome);
        }
        if operator.is_none() && outcome.is_good() {
            outcome = availability::read_with_each_node_down(&mut cluster, outcome, items).await?;
        }
        if let Some(operator) = operator {
            check_changes(changes, &mut outcome);
            // After a violation, comparing the disks would add no information.
            if outcome.is_good() {
                outcome.violations.extend(operator.wait_until_settled(TRANSITION_TIMEOUT).await);
            }
            if outcome.is_good() {
                let audit = Audit { cluster: &mut cluster, operator, seed: self.schedule.seed };
                audit::run(audit, &injected.replaced, &mut outcome).await?;
            }
        }
        if let Some(items) = items.filter(|_| outcome.is_good()) {
            items.verify().await;
        }
        Ok(outcome)
    }
}

fn check_changes(Changes { applied, deferred }: Changes, outcome: &mut Outcome) {
    outcome.add(&format!("{applied} layouts, {deferred} deferred"));
    if applied == 0 {
        outcome.violations.push(NO_LAYOUT_CHANGED.to_owned());
    }
}

/// Runs `work`, concurrently with the operator if there is one.
async fn with_operator<T>(operator: Option<&Operator>, work: impl Future<Output = T>) -> (T, Changes) {
    let (done_sender, done_receiver) = oneshot::channel();
    let work = async {
        let result = work.await;
        // Sending fails only if there is no operator to stop.
        let _ = done_sender.send(());
        result
    };
    match operator {
        Some(operator) => tokio::join!(work, operator.change_repeatedly(done_receiver)),
        None => (work.await, Changes::default()),
    }
}
