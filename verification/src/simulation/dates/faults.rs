//! Sets a minority of the clocks forwards or backwards by years, also while other nodes are down.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{slow_put, verify_purge_watermarks};
use crate::simulation::World;
use crate::simulation::config::setup::FaultClass;

const YEAR_US: i64 = 365 * 24 * 3600 * 1_000_000;
/// The errors of a clock. Runs start in 2030, and a real node does not start with a date before 2025.
const ERRORS_YEARS: [i64; 6] = [2, 5, 5, 40, -2, -4];
/// How long clocks stay wrong at least, which is enough for a round of each worker, and how much longer at most.
const WRONG_MIN: Duration = Duration::from_secs(3);
const WRONG_EXTRA_MAX: Duration = Duration::from_secs(6);
/// The longest time for which all clocks are right between two errors.
const RIGHT_MAX: Duration = Duration::from_secs(3);
/// For this long after its correction, peers may still count a clock as wrong. Together with the next minority, it could
/// form a majority.
const READING_AGE_MAX: Duration = Duration::from_secs(4);

/// Injects one clock error after the other until then. Returns the nodes whose clocks were wrong at some time.
pub(super) async fn inject(world: &World, until: Duration) -> BTreeSet<usize> {
    let mut affected = BTreeSet::new();
    world.sim.sleep(slow_put::HEAD_START).await;
    while world.sim.now() < until && !world.params.spared.contains(&FaultClass::Clocks) {
        world.sim.sleep_up_to(RIGHT_MAX).await;
        affected.extend(episode(world).await);
        if world.cluster.len() > 3 {
            world.sim.sleep(READING_AGE_MAX).await;
        }
    }
    affected
}

async fn episode(world: &World) -> Vec<usize> {
    let (sim, cluster) = (&world.sim, &world.cluster);
    let crashes = |percent| !world.params.spared.contains(&FaultClass::Processes) && sim.percent(percent);
    let mut right: Vec<usize> = (0..cluster.len()).collect();
    // A single node has no minority, and must survive an error of its own clock.
    let count = 1 + sim.below(((cluster.len() - 1) / 2).max(1));
    let wrong: Vec<usize> = (0..count).map(|_| right.remove(sim.below(right.len()))).collect();
    let down: Vec<usize> = match crashes(70) {
        true => right.into_iter().filter(|_| sim.percent(50)).collect(),
        false => Vec::new(),
    };
    if !down.is_empty() {
        world
            .counters
            .count("dates: a clock was wrong while another node was down");
        world.journal.log_fault(format!("crash of {down:?}"));
        down.iter().for_each(|&at| cluster.node(at).crash());
    }
    if wrong.len() > 1 {
        world.counters.count("dates: several clocks were wrong");
    }
    let common = sim.percent(60).then(|| *sim.pick(&ERRORS_YEARS));
    for &at in &wrong {
        let years = common.unwrap_or_else(|| *sim.pick(&ERRORS_YEARS));
        world.counters.count(match years > 0 {
            true => "dates: a clock was years ahead",
            false => "dates: a clock was years behind",
        });
        set_clock(world, at, years, crashes(50));
    }
    sim.sleep(WRONG_MIN + sim.up_to(WRONG_EXTRA_MAX)).await;
    let start_others = || {
        for &at in down.iter().filter(|at| !cluster.is_up(**at)) {
            world.journal.log_fault(format!("node {at} starts again"));
            cluster.start(at);
        }
    };
    if sim.percent(30) {
        start_others();
        sim.sleep_up_to(WRONG_MIN).await;
    }
    wrong.iter().for_each(|&at| set_clock(world, at, 0, crashes(30)));
    start_others();
    verify_purge_watermarks(world);
    wrong
}

fn set_clock(world: &World, at: usize, years: i64, restarts: bool) {
    let how = if restarts { "restarts" } else { "continues" };
    let fault = format!("node {at} {how} with a clock error of {years} years");
    world.journal.log_fault(fault);
    world.cluster.set_clock(at, years * YEAR_US, 0);
    if restarts {
        world.counters.count("dates: a node restarted with another date");
        world.cluster.start(at);
    }
}
