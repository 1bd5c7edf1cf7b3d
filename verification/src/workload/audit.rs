//! The checks after a run with layout changes: full redundancy must return, its report must be true, and a replaced
//! node that restarts must do no damage.
//!
//! The report is then tested once more. A storage node is stopped, objects are written, and the node is restarted. As
//! soon as any node reports that all those objects are fully replicated, all processes are paused and their disks are
//! compared. A premature report is a violation.
//!
//! *Full redundancy* means that every replica is confirmed to hold all acknowledged data. A *departed* node is one that
//! has been replaced.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use serde_json::Value;

use super::experiment::ExperimentError;
use super::operator::Operator;
use super::{Outcome, prepare};
use crate::clock::{self, Clock};
use crate::cluster::{Cluster, ClusterError, Replaced};
use crate::history::{Condition, Outcome as Response};
use crate::s3client::Recorder;

/// The time allowed until full redundancy is restored and reported. It exceeds the default interval of anti-entropy
/// repair, which applies if the run uses an existing directory.
const REDUNDANCY_TIMEOUT: Duration = Duration::from_secs(660);
/// The time allowed for a returning node to learn its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(30);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The number of objects that are written while a node is down.
const OBJECTS: usize = 40;
/// The approximate sizes of those objects.
const OBJECT_BYTES: [usize; 2] = [1_000, 100_000];
/// The most writes that are attempted. Those sent to the node that is down fail.
const ATTEMPTS_MAX: usize = 400;
/// The time limit for those attempts. With two replicas, the partitions of the stopped node accept no writes.
const WRITE_TIME_MAX: Duration = Duration::from_secs(60);
/// Fragments of the error and of the advice that a node prints if it starts with an older copy of its disk.
const REJECTION: &str = "older copy";
const ADVICE: &str = "as a new node with an empty";

/// The cluster under audit.
pub(super) struct Audit<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) operator: &'a Operator,
    pub(super) seed: u64,
}

/// Runs all checks, and adds any violations to the outcome.
pub(super) async fn run(
    mut audit: Audit<'_>,
    replaced: &[Replaced],
    outcome: &mut Outcome,
) -> Result<(), ExperimentError> {
    let clock = Clock::start();
    if !audit.verify_full_redundancy(now_ms(), "after the run", outcome).await? {
        return Ok(());
    }
    outcome.add(&format!("full redundancy restored after {:.1} s", clock.elapsed().as_secs_f64()));
    audit.check_with_one_node_down(outcome).await?;
    if let Some(departed) = replaced.last() {
        audit.check_departed_node(departed, outcome).await?;
    }
    Ok(())
}

impl Audit<'_> {
    /// Waits until a node reports full redundancy for everything written before `since_ms`, and returns whether the
    /// disks confirm that.
    async fn verify_full_redundancy(
        &self,
        since_ms: u64,
        phase: &str,
        outcome: &mut Outcome,
    ) -> Result<bool, ClusterError> {
        let clock = Clock::start();
        let node = loop {
            if let Some(node) = self.first_to_report_full(since_ms).await {
                break node;
            }
            if clock.elapsed() > REDUNDANCY_TIMEOUT {
                let copies = self.status(1).await["copies"]["lacks"].to_string();
                outcome.violations.push(format!("{phase}, no node reports full redundancy: {copies}"));
                return Ok(false);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        let comparison = self.cluster.compare_copies().await?;
        outcome.add(&format!("{phase}: {} rows and {} blocks compared", comparison.rows, comparison.blocks));
        for missing in &comparison.missing {
            outcome
                .violations
                .push(format!("{phase}, node {node} reports full redundancy, but this is missing: {missing}"));
        }
        Ok(comparison.missing.is_empty())
    }

    /// The first node that reports full redundancy up to at least `since_ms`.
    async fn first_to_report_full(&self, since_ms: u64) -> Option<u16> {
        for node in 1..=self.operator.nodes {
            let copies = &self.status(node).await["copies"];
            let until_ms = copies["full_until_ms"].as_u64();
            if copies["state"] == "full" && until_ms.is_some_and(|until_ms| until_ms >= since_ms) {
                return Some(node);
            }
        }
        None
    }

    async fn status(&self, node: u16) -> Value {
        self.operator.status(node).await.unwrap_or_default()
    }

    /// Writes objects while a storage node is down, and checks the reports before and after its restart.
    async fn check_with_one_node_down(&mut self, outcome: &mut Outcome) -> Result<(), ExperimentError> {
        let Some(member) = self.random_storage_node().await else {
            outcome.violations.push("no node has a partition".to_owned());
            return Ok(());
        };
        let recorder = Arc::new(Recorder::start());
        let (mut session, _) = prepare(self.cluster.target(), &recorder).await?;
        self.cluster.kill(member).await?;
        let mut written = 0;
        let mut attempts = 0;
        let clock = Clock::start();
        while written < OBJECTS && attempts < ATTEMPTS_MAX && clock.elapsed() < WRITE_TIME_MAX {
            let body =
                Bytes::from(vec![u8::try_from(attempts % 251).unwrap_or(0); OBJECT_BYTES[attempts % 2] + attempts]);
            let response = session.put(&format!("audit-{attempts:04}"), body, Condition::Always).await;
            written += usize::from(response == Response::Done);
            attempts += 1;
        }
        outcome.add(&format!("{written} objects written while node {} was down", member + 1));
        let since_ms = now_ms();
        // No report of full redundancy is valid now, however old: an unreachable node may have lost the data that it
        // held.
        if let Some(node) = self.first_to_report_full(0).await {
            let violation = format!("node {node} reports full redundancy while node {} is down", member + 1);
            outcome.violations.push(violation);
        }
        self.cluster.restart_process(member)?;
        self.cluster.wait_until_ready(member).await?;
        self.verify_full_redundancy(since_ms, "after its restart", outcome).await?;
        Ok(())
    }

    /// A random node that stores data in the current layout.
    async fn random_storage_node(&self) -> Option<usize> {
        let mut members: Vec<usize> = (0..self.cluster.len()).collect();
        Rng::with_seed(self.seed).shuffle(&mut members);
        for member in members {
            let status = self.status(u16::try_from(member + 1).ok()?).await;
            // The role does not suffice. A storage node that adds no usable capacity receives no partitions, and
            // redundancy is full without it.
            let mut reports = status["copies"]["nodes"].as_array().into_iter().flatten();
            if reports.any(|node| node["id"] == status["id"] && node["evidence"]["partitions"].as_u64() > Some(0)) {
                return Some(member);
            }
        }
        None
    }

    /// Restarts a replaced node twice. With an older copy of its disk, it must be rejected and print advice. With its
    /// latest disk, it must learn that it is no longer in the layout, and the reports of full redundancy must remain
    /// true.
    async fn check_departed_node(&mut self, departed: &Replaced, outcome: &mut Outcome) -> Result<(), ExperimentError> {
        self.check_older_copy(departed, outcome).await?;
        self.check_latest_disk(departed, outcome).await
    }

    async fn check_older_copy(&self, departed: &Replaced, outcome: &mut Outcome) -> Result<(), ExperimentError> {
        let mut departed_node = self.cluster.start_departed(departed, true)?;
        let clock = Clock::start();
        let is_rejected = loop {
            let health = departed_node.health().await;
            if health.is_some_and(|(is_serving, reason)| !is_serving && reason.contains(REJECTION)) {
                break true;
            }
            if clock.elapsed() > STATUS_TIMEOUT {
                break false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        let is_advised = departed_node.log().to_lowercase().contains(ADVICE);
        let violation = match (is_rejected, is_advised) {
            (true, true) => None,
            (true, false) => Some("rejected without advice"),
            (false, _) => Some("not rejected"),
        };
        match violation {
            None => outcome.add("the old disk of a departed node was rejected, with advice"),
            Some(violation) => {
                outcome.violations.push(format!("{}: the old disk of a departed node was {violation}", departed.old_id))
            }
        }
        Ok(departed_node.kill().await?)
    }

    async fn check_latest_disk(&mut self, departed: &Replaced, outcome: &mut Outcome) -> Result<(), ExperimentError> {
        let mut departed_node = self.cluster.start_departed(departed, false)?;
        let newest = self.status(1).await["layout"]["version"].clone();
        let clock = Clock::start();
        let has_learned = loop {
            let status = self.operator.run_with_config(departed_node.config(), &["status", "--json"]).await;
            let status: Value = status.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default();
            let nodes = status["nodes"].as_array().into_iter().flatten();
            let has_role = nodes.into_iter().any(|node| node["id"] == status["id"] && node["role"] != "none");
            if !newest.is_null() && status["layout"]["version"] == newest {
                break !has_role;
            }
            if clock.elapsed() > STATUS_TIMEOUT {
                break false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        if has_learned {
            outcome.add("with its latest disk, it learned that it has no role")
        } else {
            outcome.violations.push(format!("{}: a departed node does not learn of its departure", departed.old_id))
        }
        self.verify_full_redundancy(now_ms(), "with a departed node running", outcome).await?;
        Ok(departed_node.kill().await?)
    }
}

fn now_ms() -> u64 {
    let since_epoch = clock::date() - time::OffsetDateTime::UNIX_EPOCH;
    u64::try_from(since_epoch.whole_milliseconds()).unwrap_or_default()
}
