//! Checks after the faults that all data is readable while any one process is down.
//!
//! Every value that was acknowledged or read is on a majority of replicas, with its blocks. Every read must therefore
//! have a definite outcome without any one process, and be consistent with the history.

use std::collections::BTreeSet;
use std::time::Duration;

use super::experiment::ExperimentError;
use super::items::Items;
use super::{INSPECTOR, Outcome, back_off};
use crate::clock::Clock;
use crate::cluster::Cluster;
use crate::history::{Action, Condition, Operation, Outcome as Response};
use crate::s3client::{Endpoint, Session, Target};

/// The time allowed for reading a key, while the nodes detect which peer is down.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// With fewer processes, stopping one leaves no majority.
const PROCESSES_MIN: usize = 3;

/// Reads all keys with each process down in turn, and checks the extended history.
pub(super) async fn read_with_each_node_down(
    cluster: &mut Cluster,
    outcome: Outcome,
    items: Option<&Items>,
) -> Result<Outcome, ExperimentError> {
    let Some((target, recorder)) = outcome.continuation.clone().filter(|_| cluster.len() >= PROCESSES_MIN) else {
        return Ok(outcome);
    };
    let Outcome { history, mut violations, summary, .. } = outcome;
    let keys = keys(&history);
    recorder.resume(history);
    for offline in 0..cluster.len() {
        let mut session = Session::new(INSPECTOR, &without_endpoint(&target, offline), &recorder);
        cluster.kill(offline).await?;
        for key in &keys {
            if let Err(response) = read(&mut session, key).await {
                violations.push(format!("{key} cannot be read without node {}: {response:?}", offline + 1));
                break;
            }
        }
        if let Some(items) = items {
            items.read_without(offline).await;
        }
        cluster.restart_process(offline)?;
        cluster.wait_until_ready(offline).await?;
    }
    let mut checked = Outcome::check(&recorder, violations, String::new());
    checked.summary = format!("{summary}; {} keys read without each node", keys.len());
    Ok(checked)
}

/// The target without one of its endpoints. Each process has one endpoint.
fn without_endpoint(target: &Target, offline: usize) -> Target {
    let others = target.endpoints.iter().enumerate().filter(|(index, _)| *index != offline);
    let endpoints: Vec<Endpoint> = others.map(|(_, endpoint)| endpoint.clone()).collect();
    Target { endpoints, ..target.clone() }
}

async fn read(session: &mut Session, key: &str) -> Result<(), Response> {
    let clock = Clock::start();
    loop {
        match session.get(key, Condition::Always).await.0 {
            Response::Found { .. } | Response::NotFound => return Ok(()),
            response if clock.elapsed() > READ_TIMEOUT => return Err(response),
            Response::Done
            | Response::Page { .. }
            | Response::Refused
            | Response::Failed { .. }
            | Response::Unknown { .. } => {
                back_off().await;
            }
        }
    }
}

fn keys(history: &[Operation]) -> Vec<String> {
    let named_keys = history.iter().filter_map(|operation| match &operation.action {
        Action::Get { key, .. } | Action::Put { key, .. } | Action::Delete { key, .. } => Some(key.clone()),
        Action::List { .. } => None,
    });
    named_keys.collect::<BTreeSet<String>>().into_iter().collect()
}
