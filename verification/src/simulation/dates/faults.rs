//! Sets a minority of the clocks forwards or backwards by years, also while other nodes are down.

use std::time::Duration;

use super::verify_purge_watermarks;
use crate::simulation::config::forced::Choice;
use crate::simulation::records::outages::Impairment;
use crate::simulation::{FaultClass, Feature, World};

const YEAR_US: i64 = 365 * 24 * 3600 * 1_000_000;
/// The errors of a clock. Runs start in 2030, and a real node does not start with a date before 2025.
const ERRORS_YEARS: [i64; 6] = [2, 5, 5, 40, -2, -4];
/// How long clocks stay wrong at least, which is enough for a round of each background worker.
const WRONG_MIN: Duration = Duration::from_secs(3);
/// How much longer they stay wrong at most.
const WRONG_EXTRA_MAX: Duration = Duration::from_secs(6);
/// The longest time for which all clocks are right between two errors.
const RIGHT_MAX: Duration = Duration::from_secs(3);
/// For this long after its correction, peers may still count a clock as wrong. If the next error started sooner, the
/// old and the new wrong clocks could appear to be a majority.
const READING_AGE_MAX: Duration = Duration::from_secs(4);

/// Injects one clock error after another until `until`.
pub(crate) async fn inject(world: &World, until: Duration) {
    while world.sim.now() < until {
        world.sim.sleep_up_to(RIGHT_MAX.min(world.params.fault_time / 2)).await;
        inject_clock_error(world).await;
        if world.cluster.len() > 3 {
            world.sim.sleep(READING_AGE_MAX).await;
        }
    }
}

/// Gives one node a wrong date until the faults end.
pub(crate) fn set_wrong_date(world: &World, node: usize) {
    set_clock(world, node, *world.sim.pick(&ERRORS_YEARS), false);
}

/// Gives a minority of the nodes a wrong date for a while.
async fn inject_clock_error(world: &World) {
    let sim = &world.sim;
    let cluster = &world.cluster;
    let may_crash = world.params.injects(FaultClass::Processes);
    let mut correct: Vec<usize> = (0..cluster.len()).collect();
    // A single node has no minority, and must survive an error of its own clock.
    let count_max = ((cluster.len() - 1) / 2).max(1);
    let count = sim.choose(Choice::WrongDates, 1 + sim.below(count_max)).min(count_max);
    let skewed: Vec<usize> = (0..count).map(|_| correct.remove(sim.below(correct.len()))).collect();
    let down: Vec<usize> = if may_crash && sim.decide(Choice::PeersDown, 70) {
        correct.into_iter().filter(|_| sim.decide(Choice::PeerDown, 50)).collect()
    } else {
        Vec::new()
    };
    if !down.is_empty() {
        world.counters.count("dates: a clock was wrong while another node was down");
        world.journal.log_fault(format!("crash of {down:?}"));
        down.iter().for_each(|&node| cluster.node(node).crash());
    }
    if skewed.len() > 1 {
        world.counters.count("dates: several clocks were wrong");
    }
    let shared_error = sim.percent(60).then(|| *sim.pick(&ERRORS_YEARS));
    for &node in &skewed {
        let years = shared_error.unwrap_or_else(|| *sim.pick(&ERRORS_YEARS));
        let years = sim.choose(Choice::DateErrorYears, years);
        world.counters.count(if years > 0 {
            "dates: a clock was years ahead"
        } else {
            "dates: a clock was years behind"
        });
        let restarts = may_crash && sim.decide(Choice::RestartWithDate, 50);
        set_clock(world, node, years, restarts);
    }
    sim.sleep(WRONG_MIN + sim.up_to(WRONG_EXTRA_MAX.min(world.params.fault_time / 2))).await;
    let start_others = || {
        for &node in down.iter().filter(|node| !cluster.is_up(**node)) {
            world.journal.log_fault(format!("node {node} starts again"));
            cluster.start(node);
        }
    };
    if sim.percent(30) {
        start_others();
        sim.sleep_up_to(WRONG_MIN).await;
    }
    skewed.iter().for_each(|&node| set_clock(world, node, 0, may_crash && sim.percent(30)));
    start_others();
    verify_purge_watermarks(world);
}

fn set_clock(world: &World, node: usize, years: i64, restarts: bool) {
    let action = if restarts { "restarts" } else { "continues" };
    let fault = format!("node {node} {action} with a clock error of {years} years");
    world.journal.log_fault(fault);
    if years == 0 {
        world.cluster.end_impairment(Impairment::Clock(node));
    } else {
        world.journal.record_fault(Feature::WrongClocks);
        world.cluster.outages().begin(Impairment::Clock(node));
    }
    world.cluster.set_clock(node, years * YEAR_US, 0);
    if restarts {
        world.counters.count("dates: a node restarted with another date");
        world.cluster.start(node);
    }
}
