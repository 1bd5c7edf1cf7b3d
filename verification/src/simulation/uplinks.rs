//! Slow uplinks: transfers may take any length of time, but must not fail while the network is healthy.
//!
//! The seed chooses the uplink of each node, and objects have several blocks that each take a large part of the block
//! timeout to send. Transfers first run without faults, then with one node down, and then during a layout change. All
//! of them must succeed, and the repair and the rebalance must finish. Random faults follow.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use md5::{Digest, Md5};
use trellis_cluster::Limits;
use trellis_s3api::object::Etag;

use super::checks::redundancy;
use super::clients::session::{ObjectPath, Session, Size, WaitMode};
use super::config::forced::Choice;
use super::config::params::Params;
use super::config::sim::SimHandle;
use super::faults::relayout;
use super::{FaultClass, Feature, World, relays};
use crate::history::{Condition, Outcome};

/// The seeded bug that this profile must detect.
pub const SEEDED_TRANSFER_BUG: &str = "fixed-block-deadline";

/// The possible uplinks, in bytes per second: 2, 5, 20 and 1,000 Mbit/s.
const UPLINKS: [u64; 6] = [250_000, 250_000, 250_000, 625_000, 2_500_000, 125_000_000];
/// The range of the one-way delay between two nodes.
const DELAY_MS: (u64, u64) = (2, 40);
/// The block size and the block timeout are a third of the defaults for slow links, which saves CPU time and keeps their
/// ratio. The network would treat smaller blocks as short messages rather than as bulk transfers.
const BLOCK_BYTES: usize = 320 << 10;
const BLOCK_TIMEOUT_MS: u64 = 3_000;
/// The range of the number of full blocks in an object.
const OBJECT_BLOCKS: (u64, u64) = (2, 7);
/// The number of the first transfer client, above those of the ordinary clients.
const FIRST_CLIENT: u32 = 100;
/// The longest pause after a failed transfer.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Draws the uplinks, and the limits that suit them.
pub(super) fn adjust(sim: &SimHandle, params: &mut Params) {
    let defaults = Limits::default();
    params.uplinks = (0..params.nodes).map(|_| sim.choose(Choice::Uplink, *sim.pick(&UPLINKS))).collect();
    params.limits = Limits {
        request_deadline_ms: defaults.request_deadline_ms,
        block_deadline_ms: BLOCK_TIMEOUT_MS,
        block_bytes: BLOCK_BYTES,
        upload_window_blocks: defaults.upload_window_blocks,
        download_window_blocks: defaults.download_window_blocks,
        blocks_in_flight_bytes: *sim.pick(&[4, 64]) * BLOCK_BYTES,
        download_ahead_bytes: *sim.pick(&[4, 64]) * BLOCK_BYTES,
        linger_bytes: *sim.pick(&[2, 32]) * BLOCK_BYTES,
        clock_skew_max_ms: defaults.clock_skew_max_ms,
        upload_timeout_min_s: defaults.upload_timeout_min_s,
        upload_timeout_max_s: defaults.upload_timeout_max_s,
        ..params.limits.clone()
    };
}

fn clients(world: &World) -> Vec<Session> {
    let numbers = (FIRST_CLIENT..).take(world.params.clients as usize);
    numbers.map(|number| Session::new(number, world, WaitMode::Forever)).collect()
}

/// Limits the links, and runs the transfers that must all succeed.
pub(super) async fn transfer_before_faults(world: &World) {
    limit_links(world);
    let clients = clients(world);
    let params = &world.params;
    transfer_without_failure(&clients, "first").await;
    if params.replicas >= 3 && params.injects(FaultClass::Processes) && world.sim.decide(Choice::UplinkRepair, 60) {
        Box::pin(repair(world, &clients)).await;
    }
    if params.has(Feature::Layouts) && world.sim.decide(Choice::UplinkRebalance, 60) {
        Box::pin(rebalance(world, &clients)).await;
    }
}

/// Repeats the transfers until `until`. They may fail, because faults are injected meanwhile.
pub(super) async fn transfer_during_faults(world: &World, until: Duration) {
    join_all(clients(world).iter().map(|client| transfer_until(client, until))).await;
}

fn limit_links(world: &World) {
    let cluster = &world.cluster;
    let network = world.cluster.network();
    for (node, bytes_per_second) in world.params.uplinks.iter().enumerate() {
        network.set_uplink(&[cluster.peer(node)], *bytes_per_second);
        for other in 0..node {
            let delay = Duration::from_millis(world.sim.between(DELAY_MS.0, DELAY_MS.1));
            network.set_distance(cluster.peer(node), cluster.peer(other), delay);
        }
    }
}

/// Makes a node miss some objects, and waits until it has fetched them.
async fn repair(world: &World, clients: &[Session]) {
    let offline = world.sim.below(world.cluster.len());
    if relays::is_only_relay(world, offline) {
        return;
    }
    world.journal.log_fault(format!("crash of {offline}"));
    world.cluster.node(offline).crash();
    transfer_without_failure(clients, "missed").await;
    world.journal.log_fault(format!("node {offline} starts again"));
    world.cluster.start(offline);
    redundancy::verify(world).await;
    world.counters.count("uplinks: a node was repaired");
}

/// Changes the layout once, while transfers are in progress.
async fn rebalance(world: &World, clients: &[Session]) {
    let change = async {
        world.sim.sleep_up_to(world.params.layout_gap_max).await;
        relayout::change(world, world.sim.below(world.cluster.len()), 1).await;
    };
    tokio::join!(change, transfer_without_failure(clients, "moved"));
    relayout::await_transitions(world).await;
    world.counters.count("uplinks: a rebalance finished");
}

/// Runs one transfer of each client concurrently, and reports every failure.
async fn transfer_without_failure(clients: &[Session], prefix: &str) {
    let transfers = clients.iter().map(|client| async move {
        let world = &client.world;
        if let Err(problem) = transfer(client, prefix).await {
            let problem = format!("a transfer failed on a slow but healthy network: {problem}");
            world.journal.fail(problem);
        }
    });
    join_all(transfers).await;
}

/// Repeats a client's transfer during the faults, in which it may fail.
async fn transfer_until(client: &Session, until: Duration) {
    let sim = &client.world.sim;
    while sim.now() < until {
        sim.sleep_up_to(BACKOFF_MAX).await;
        _ = transfer(client, "faulty").await;
    }
}

/// Uploads a large object, writes a small one, and downloads the large one, each through a random node. No other client
/// uses these keys.
async fn transfer(client: &Session, prefix: &str) -> Result<(), String> {
    let world = &client.world;
    let path = |name: &str| ObjectPath {
        bucket: world.journal.main_bucket().expect("the run starts by creating it"),
        key: format!("transfers/{prefix}-{}-{name}", client.number),
    };
    let large = path("large");
    let small = path("small");

    let node = world.running_node();
    let start = world.sim.now();
    let outcome = client.put_body(node, &large, body(world), Condition::Always).await;
    require(outcome == Outcome::Done, "upload", node, &outcome)?;
    if world.sim.now() - start > Duration::from_millis(BLOCK_TIMEOUT_MS) {
        world.counters.count("uplinks: an upload outlasted the block timeout");
    }

    let node = world.running_node();
    let outcome = client.put(node, &small, Size::Small, Condition::Always).await;
    require(outcome == Outcome::Done, "small write", node, &outcome)?;

    let node = world.running_node();
    let start = world.sim.now();
    let outcome = client.get(node, &large).await;
    require(matches!(outcome, Outcome::Found { .. }), "download", node, &outcome)?;
    if world.sim.now() - start > Duration::from_millis(BLOCK_TIMEOUT_MS) {
        world.counters.count("uplinks: a download outlasted the block timeout");
    }
    Ok(())
}

fn require(is_expected: bool, request: &str, node: usize, outcome: &Outcome) -> Result<(), String> {
    if is_expected { Ok(()) } else { Err(format!("the {request} through node {node} returned {outcome:?}")) }
}

/// A body that shares no block with any other, and its ETag.
fn body(world: &World) -> (Bytes, String) {
    let mut body = Vec::new();
    for _ in 0..=world.sim.between(OBJECT_BLOCKS.0, OBJECT_BLOCKS.1) {
        let word = world.sim.between(0, u64::MAX).to_le_bytes();
        body.extend_from_slice(&word.repeat(BLOCK_BYTES / word.len()));
    }
    body.truncate(body.len() - world.sim.below(BLOCK_BYTES));
    let body = Bytes::from(body);
    let etag = Etag::of_md5(Md5::digest(&body).into()).as_str().to_owned();
    world.journal.add_body(&etag, &body);
    (body, etag)
}
