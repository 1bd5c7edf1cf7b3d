//! Follows the progress of the *planner*, the background task that splits a bucket into shards (key ranges) and moves
//! them between nodes (docs/design/sharding.md).
//!
//! The planner's figures decide when the nodes are measured, but do not replace that measurement.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use super::{NODES, TOLERANCE};
use crate::bench::system::BUCKET;
use crate::clock::Clock;
use crate::cluster::Cluster;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The number of planning intervals for which the shards must stay the same. It is not enough that no range is moving,
/// because that is also true between two moves.
const STABLE_INTERVALS: u32 = 2;
/// The message that a node logs when it starts a stage of a move.
const STAGE_MESSAGE: &str = "moving a range between shards";

/// Waits until the bucket stays balanced. Returns when that state began and the number of shards, or else the last
/// state.
pub(super) async fn converge(
    cluster: &Cluster,
    interval: Duration,
    timeout: Duration,
) -> Result<(Duration, usize), String> {
    let clock = Clock::start();
    let mut stable = None;
    loop {
        let report = cluster.query(0, &["bucket", "show", BUCKET]).await;
        let report = report.map_err(|error| error.to_string());
        let now = clock.elapsed();
        match report.and_then(|report| balanced_shards(&report)) {
            Ok(shards) => {
                let unchanged = stable.take().filter(|(_, earlier)| *earlier == shards);
                let since = unchanged.map_or(now, |(since, _)| since);
                if now - since >= interval * STABLE_INTERVALS {
                    return Ok((since, shards.len()));
                }
                stable = Some((since, shards));
            }
            Err(state) if now > timeout => return Err(state),
            Err(_) => stable = None,
        }
        if now > timeout + interval * STABLE_INTERVALS + POLL_INTERVAL {
            return Err("the shards keep changing".to_owned());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The IDs of the shards, if no range is moving and every node stores close to an even share of the bucket.
fn balanced_shards(bucket: &Value) -> Result<Vec<Value>, String> {
    let report = &bucket["sharding"];
    let mut nodes = BTreeMap::<&str, f64>::new();
    let shards = report["shards"].as_array().ok_or("the bucket has not been split")?;
    if !report["move"].is_null() {
        return Err(format!("a move is in progress: {}", report["move"]));
    }
    for shard in shards {
        let bytes = shard["row_bytes"].as_f64();
        let bytes = bytes.ok_or_else(|| format!("a shard has no size: {shard}"))?;
        for node in shard["nodes"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            *nodes.entry(node).or_default() += bytes;
        }
    }
    let share = nodes.values().sum::<f64>() / f64::from(NODES);
    let is_near_share = |bytes: &f64| (bytes - share).abs() <= share * TOLERANCE;
    if nodes.len() != usize::from(NODES) || !nodes.values().all(is_near_share) {
        let sizes: Vec<&f64> = nodes.values().collect();
        return Err(format!("the share is {share:.0} bytes, and the nodes store {sizes:?}"));
    }
    Ok(shards.iter().map(|shard| shard["id"].clone()).collect())
}

/// The estimated size in bytes of each range that has moved, according to the nodes' logs.
pub(super) fn moves(cluster: &Cluster) -> Vec<u64> {
    let logs: String = (0..cluster.len()).map(|member| cluster.log(member)).collect();
    let is_move = |line: &&str| line.contains(STAGE_MESSAGE) && line.contains("stage=Moved");
    let bytes = |line: &str| line.split_whitespace().find_map(|field| field.strip_prefix("bytes=")?.parse().ok());
    logs.lines().filter(is_move).filter_map(bytes).collect()
}
