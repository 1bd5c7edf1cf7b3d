//! Checks that full redundancy is reported after the faults, and that the report is true. *Full redundancy* means that
//! every replica is confirmed to hold all acknowledged data.

use std::time::Duration;

use trellis_cluster::Redundancy;

use crate::simulation::config::params::ClockSkew;
use crate::simulation::{World, inspection};

/// The time allowed for anti-entropy repair, scrubbing and copying once the faults have ended.
const TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// The limit after large clock skew. A Paxos promise with a ballot from a clock that was far ahead is certain to be
/// resolved only once its time has passed.
const TIMEOUT_AFTER_LARGE_SKEW: Duration = Duration::from_secs(3 * 60 * 60);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Waits for a report of full redundancy based on evidence newer than this call, then compares it with the disks.
pub(crate) async fn verify(world: &World) {
    let started = world.sim.now();
    let nodes = world.cluster.len();
    let wall_times_us: Vec<u64> = (0..nodes).map(|node| world.cluster.wall_us(node)).collect();
    let limit = match world.params.clocks {
        ClockSkew::None | ClockSkew::Small => TIMEOUT,
        ClockSkew::Large => TIMEOUT_AFTER_LARGE_SKEW,
    };
    let mut queried = 0;
    loop {
        queried = (queried + 1) % nodes;
        let redundancy = world.cluster.redundancy(queried).await;
        if let Some(report) = redundancy.as_ref().filter(|report| is_full(world, report, &wall_times_us)) {
            inspection::check_redundancy(world, queried, report);
            break;
        }
        if world.sim.now() - started > limit {
            let failure = format!("without faults, no node reports full redundancy: {redundancy:?}");
            return world.journal.fail(failure);
        }
        world.sim.sleep(POLL_INTERVAL).await;
    }
    world.counters.count("full redundancy was reported after the faults");
    for node in 0..nodes {
        if world.cluster.lists_corrupt_rows(node) {
            world.journal.fail(format!("node {node} has corrupt rows, and full redundancy is reported"));
        }
        if let Some(block) = world.cluster.block_disk(node).corrupt_blocks().first() {
            let failure = format!("node {node} has the corrupt block {block}, and full redundancy is reported");
            world.journal.fail(failure);
        }
    }
}

/// Whether redundancy is full, and the evidence of every node is no older than that node's wall time in
/// `wall_times_us`.
fn is_full(world: &World, report: &Redundancy, wall_times_us: &[u64]) -> bool {
    let is_recent = |(node, wall_us): (usize, &u64)| match report.nodes.get(&world.cluster.id(node)) {
        Some(evidence) => {
            let is_repaired = evidence.partitions == 0 || evidence.complete_until_us >= *wall_us;
            is_repaired && evidence.scrubbed_us.is_some_and(|scrubbed| scrubbed >= *wall_us)
        }
        None => false,
    };
    report.full_until_us.is_some() && wall_times_us.iter().enumerate().all(is_recent)
}
