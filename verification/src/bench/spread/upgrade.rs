//! The rolling upgrade of a cluster whose bucket is due to be split into shards (key ranges).
//!
//! docs/design/sharding.md describes the planner, the shard map and fences.

use std::cmp::Reverse;
use std::error::Error;
use std::time::Duration;

use serde_json::Value;

use super::clients::Clients;
use crate::clock::Clock;
use crate::cluster::Cluster;

/// The number of planning intervals for which only the last node runs the old binary.
const MIXED_INTERVALS: u32 = 3;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Restarts each node with the other binary and these settings. Fails if a split starts before the last restart.
pub(super) async fn upgrade(
    cluster: &mut Cluster,
    clients: &Clients,
    settings: &str,
    interval: Duration,
) -> Result<(), Box<dyn Error>> {
    // The bucket's replicas, which have the longest logs, are upgraded first, so that the task that plans its splits
    // runs the new binary while another node does not.
    let mut nodes = Vec::new();
    for node in 0..cluster.len() {
        nodes.push((Reverse(cluster.log_bytes(node)?), node));
    }
    nodes.sort_unstable();
    let before = formats(cluster)?;
    for (upgraded, (_, node)) in nodes.into_iter().enumerate() {
        if upgraded + 1 == cluster.len() {
            tokio::time::sleep(interval * MIXED_INTERVALS).await;
            // A node raises its data format before it stores any record of a split, so a new format reveals a split.
            let after = formats(cluster)?;
            if after != before {
                return Err(format!("the formats changed from {before:?} to {after:?} before the last upgrade").into());
            }
        }
        let _drained = clients.drain(node).await;
        cluster.add_settings(node, settings)?;
        cluster.switch_binary(node).await?;
        cluster.wait_until_ready(node).await?;
        wait_until_connected(cluster, node).await?;
    }
    Ok(())
}

fn formats(cluster: &Cluster) -> Result<Vec<String>, Box<dyn Error>> {
    let mut formats = Vec::new();
    for node in 0..cluster.len() {
        formats.push(std::fs::read_to_string(cluster.data_directory(node)?.join("format"))?);
    }
    Ok(formats)
}

/// Waits until a node is connected to all its peers. A node serves as soon as it reaches a majority, but the next
/// restart needs it in every quorum.
async fn wait_until_connected(cluster: &Cluster, node: usize) -> Result<(), Box<dyn Error>> {
    let clock = Clock::start();
    loop {
        let status = cluster.query(node, &["status"]).await?;
        let peers: &[Value] = status["nodes"].as_array().map_or(&[], Vec::as_slice);
        if peers.iter().filter(|peer| peer["state"] == "connected").count() + 1 == cluster.len() {
            return Ok(());
        }
        if clock.elapsed() > CONNECT_TIMEOUT {
            return Err(format!("node {} did not reconnect to all peers: {}", node + 1, status["nodes"]).into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
