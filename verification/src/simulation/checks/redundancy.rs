//! Checks that full redundancy is reported after the faults, and that the report is true.

use std::time::Duration;

use trellis_node::cluster::Redundancy;

use crate::simulation::config::params::ClockSkew;
use crate::simulation::{World, inspection};

/// The time allowed for anti-entropy repair, scrubbing and copying once the faults have ended.
const TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// The limit after large clock skew. A promise from a clock that was far ahead is certain to be settled only once its
/// time has passed.
const TIMEOUT_AFTER_LARGE_SKEW: Duration = Duration::from_secs(3 * 60 * 60);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Waits for a report of full redundancy based on evidence newer than this call, then compares it with the disks.
pub(crate) async fn verify(world: &World) {
    let (started, nodes) = (world.sim.now(), world.cluster.len());
    let walls: Vec<u64> = (0..nodes).map(|at| world.cluster.wall_us(at)).collect();
    let limit = match world.params.clocks {
        ClockSkew::Small => TIMEOUT,
        ClockSkew::Large => TIMEOUT_AFTER_LARGE_SKEW,
    };
    let mut queried = 0;
    loop {
        queried = (queried + 1) % nodes;
        let redundancy = world.cluster.redundancy(queried).await;
        if let Some(report) = redundancy.as_ref().filter(|report| is_full(world, report, &walls)) {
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
    for at in 0..nodes {
        if world.cluster.lists_corrupt_rows(at) {
            world
                .journal
                .fail(format!("node {at} has corrupt rows, and full redundancy is reported"));
        }
        if let Some(rotten) = world.cluster.block_disk(at).rotten().first() {
            let failure = format!("node {at} has the corrupt block {rotten}, and full redundancy is reported");
            world.journal.fail(failure);
        }
    }
}

/// Whether redundancy is full, and the evidence of every node is no older than that node's wall time in `walls`.
fn is_full(world: &World, report: &Redundancy, walls: &[u64]) -> bool {
    let is_new = |(at, wall): (usize, &u64)| match report.nodes.get(&world.cluster.id(at)) {
        Some(evidence) => {
            let is_compared = evidence.partitions == 0 || evidence.whole_until_us >= *wall;
            is_compared && evidence.scrubbed_us.is_some_and(|scrubbed| scrubbed >= *wall)
        }
        None => false,
    };
    report.full_until_us.is_some() && walls.iter().enumerate().all(is_new)
}
