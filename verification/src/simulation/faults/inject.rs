//! Injects faults while the clients run, and ends them afterwards.
//!
//! The injectors run concurrently: one each for processes, links, disks and clocks, and one for each feature that is a
//! fault. Each injects one fault at a time and reverts it before the next, so that the cluster can recover after the
//! last one.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join_all};
use serde::Deserialize;
use trellis_link::simulated::Faults;

use super::replacement::{self, VICTIM};
use super::theft::Theft;
use super::{cuts, decay, moment, relayout, storm};
use crate::simulation::config::forced::Choice;
use crate::simulation::config::params::{ClockSkew, Params};
use crate::simulation::config::profile::{Damage, Pace};
use crate::simulation::inspection::pieces::count_damage;
use crate::simulation::records::outages::Impairment;
use crate::simulation::{FaultClass, Feature, World, dates, shards};

/// The longest duration of a network fault.
const BAD_LINKS_MAX: Duration = Duration::from_secs(5);
/// The longest duration of a disk fault.
const BAD_DISK_MAX: Duration = Duration::from_secs(3);
/// A node crashes after a random number of polls up to this limit, or after [`CRASH_WAIT`] at the latest.
const POLLS_BEFORE_CRASH_MAX: u64 = 2_000;
const CRASH_WAIT: Duration = Duration::from_millis(500);
/// The free space on a full disk: none, enough for a commit or two, or part or all of the space that a node reserves
/// for deletes and maintenance.
const FREE_BYTES: [u64; 4] = [0, 20_000, 400_000, 1_000_000];
/// The maximum clock errors. Two clocks with opposite small errors still differ by less than the bound on skew.
const SMALL_SKEW_US: u64 = 4_000_000;
const LARGE_SKEW_US: u64 = 1_200_000_000;
/// The maximum clock drift.
const DRIFT_PPM: u64 = 300;
/// The jitter of links that are slow but reliable.
const SLOW_JITTER: Duration = Duration::from_millis(400);

/// A fault of the network.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum LinkFault {
    Unreliable,
    Slow,
    OneWay,
    Isolation,
}

/// A fault of a disk. Corruption occurs only in runs with [`Damage::BitRot`].
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum DiskFault {
    CorruptLog,
    CorruptBlock,
    Full,
    FailedWrite,
    None,
}

/// Injects faults until `until`. Only crashes, clock errors and lost data outlast this call.
pub(crate) async fn run(world: &World, until: Duration) {
    let params = &world.params;
    let is_storm = world.params.pace == Pace::Storm;
    let has_bad_links = params.injects(FaultClass::Links);
    let is_decaying = params.damage == Some(Damage::Decay);
    let has_bad_disks = params.injects(FaultClass::Disks) && !is_decaying && (!is_storm || params.damage.is_some());
    let injectors: [(bool, LocalBoxFuture<'_, ()>); 10] = [
        (params.injects(FaultClass::Processes), crash_repeatedly(world, until).boxed_local()),
        (has_bad_links && !is_storm, disrupt_links(world, until).boxed_local()),
        (has_bad_links && is_storm, storm::run(world, until).boxed_local()),
        (params.has_cuts, cuts::run(world, until).boxed_local()),
        (has_bad_disks, disrupt_disks(world, until).boxed_local()),
        (is_decaying, decay::run(world, until).boxed_local()),
        (params.clocks != ClockSkew::None, skew_clocks(world, until).boxed_local()),
        (params.has(Feature::WrongClocks), dates::inject(world, until).boxed_local()),
        (params.has(Feature::Layouts), relayout::run(world, until).boxed_local()),
        (params.has(Feature::ForcedLayouts), replacement::lose_machine(world, until).boxed_local()),
    ];
    let enabled = injectors.into_iter().filter(|(is_enabled, _)| *is_enabled);
    join_all(enabled.map(|(_, injector)| injector)).await;
}

/// Ends the faults of links, clocks and full disks, and starts the nodes that are down.
pub(crate) fn heal(world: &World) {
    world.cluster.heal_links();
    // An advance of all clocks stands for time that has passed, so undoing it would be a new fault.
    let offset_us = world.journal.clock_offset_us();
    for node in 0..world.cluster.len() {
        world.cluster.set_clock(node, offset_us, 0);
        world.cluster.end_impairment(Impairment::Clock(node));
        world.cluster.row_disk(node).set_full(false);
        world.cluster.block_disk(node).set_full(false);
        if !world.cluster.is_up(node) {
            world.cluster.start(node);
        }
    }
}

/// Ends all faults, and waits until their direct effects have passed.
pub(crate) async fn end(world: &World, theft: Option<&Theft>) {
    /// The wait after the last fault. It is longer than any message is delayed, any coordinator keeps sending to slow
    /// replicas, and any bucket deletion is considered in progress.
    const QUIET_TIME: Duration = Duration::from_secs(15);
    heal(world);
    world.journal.log_fault("all faults end".to_owned());
    world.sim.sleep(QUIET_TIME).await;
    if let Some(theft) = theft {
        Box::pin(theft.finish(world)).await;
    }
    if world.params.has_victim() {
        replacement::finish(world).await;
    }
}

async fn crash_repeatedly(world: &World, until: Duration) {
    let sim = &world.sim;
    while sim.now() < until {
        sim.sleep_up_to(2 * world.params.fault_gap).await;
        moment::wait(world, Choice::CrashMoment, until).await;
        let all_nodes: Vec<usize> = (0..world.cluster.len()).collect();
        let victims = if sim.decide(Choice::CrashAll, 25) { all_nodes } else { vec![*sim.pick(&all_nodes)] };
        crash(world, &victims).await;
        sim.sleep_up_to(world.params.downtime_max).await;
        for node in victims {
            world.cluster.start(node);
            sim.sleep_up_to(Duration::from_millis(50)).await;
        }
    }
}

async fn crash(world: &World, victims: &[usize]) {
    let sim = &world.sim;
    world.journal.log_fault(format!("crash of {victims:?}"));
    world.counters.count(if victims.len() > 1 { "all nodes crashed" } else { "a node crashed" });
    if sim.decide(Choice::CrashAtPoll, 60) {
        for &node in victims {
            world.cluster.node(node).crash_after_polls(sim.between(0, POLLS_BEFORE_CRASH_MAX));
        }
        sim.sleep(CRASH_WAIT).await;
    }
    if relayout::is_in_transition(world) {
        world.counters.count("a node crashed during a layout transition");
    }
    shards::count_if_moving(world, "shards: a node crashed during a move");
    victims.iter().for_each(|&node| world.cluster.node(node).crash());
}

async fn disrupt_links(world: &World, until: Duration) {
    let sim = &world.sim;
    while sim.now() < until {
        sim.sleep_up_to(world.params.fault_gap).await;
        moment::wait(world, Choice::LinkFaultMoment, until).await;
        let drawn = match sim.below(100) {
            0..40 => LinkFault::Unreliable,
            40..50 => LinkFault::Slow,
            50..75 => LinkFault::OneWay,
            _ => LinkFault::Isolation,
        };
        match sim.choose(Choice::LinkFault, drawn) {
            LinkFault::Unreliable => {
                world.counters.count("links lost, duplicated and delayed messages");
                world.journal.log_fault("links are unreliable".to_owned());
                world.cluster.outages().begin(Impairment::Network);
                world.cluster.network().set_faults(Faults::heavy());
            }
            LinkFault::Slow => {
                world.counters.count("links were slow");
                world.journal.log_fault("links are slow".to_owned());
                world.cluster.outages().begin(Impairment::Network);
                world.cluster.network().set_faults(Faults { jitter_max: SLOW_JITTER, ..Faults::none() });
            }
            LinkFault::OneWay => cut_one_way(world),
            LinkFault::Isolation => isolate(world),
        }
        let duration = sim.choose_duration(Choice::LinkFaultMs, sim.up_to(BAD_LINKS_MAX));
        sim.sleep(duration).await;
        world.cluster.heal_links();
        world.journal.log_fault("links are restored".to_owned());
    }
}

pub(super) fn cut_one_way(world: &World) {
    let from = world.sim.below(world.cluster.len());
    let to = world.sim.below(world.cluster.len());
    if from != to {
        world.counters.count("a link was cut in one direction");
        world.journal.log_fault(format!("the link from {from} to {to} is cut"));
        world.cluster.outages().begin(Impairment::Links(from));
        world.cluster.cut(from, to);
    }
}

pub(super) fn isolate(world: &World) {
    cut_off(world, world.sim.below(world.cluster.len()));
}

pub(crate) fn cut_off(world: &World, isolated: usize) {
    world.counters.count("a node was cut off");
    shards::count_if_moving(world, "shards: a node was cut off during a move");
    world.journal.log_fault(format!("node {isolated} is cut off"));
    for other in (0..world.cluster.len()).filter(|other| *other != isolated) {
        world.cluster.cut(other, isolated);
        let from = world.cluster.peer(isolated);
        let to = world.cluster.peer(other);
        world.cluster.network().cut(from, to);
    }
}

async fn disrupt_disks(world: &World, until: Duration) {
    let sim = &world.sim;
    while sim.now() < until {
        let has_bit_rot = world.params.damage == Some(Damage::BitRot);
        let gaps = if has_bit_rot { 1 } else { 3 };
        sim.sleep_up_to(gaps * world.params.fault_gap).await;
        let node = sim.below(world.cluster.len());
        let drawn = match sim.below(100) {
            0..25 if has_bit_rot => DiskFault::CorruptLog,
            25..50 if has_bit_rot => DiskFault::CorruptBlock,
            0..10 | 25..35 | 50..75 => DiskFault::Full,
            75.. => DiskFault::FailedWrite,
            _ => DiskFault::None,
        };
        match sim.choose(Choice::DiskFault, drawn) {
            DiskFault::CorruptLog if has_bit_rot => corrupt_log(world, VICTIM).await,
            DiskFault::CorruptBlock if has_bit_rot => corrupt_block(world).await,
            DiskFault::Full => fill_disk(world, node).await,
            DiskFault::FailedWrite => break_disk(world, node).await,
            DiskFault::CorruptLog | DiskFault::CorruptBlock | DiskFault::None => {}
        }
    }
}

/// Fills the block disk of a node and, if a number of free bytes is given, its row disk.
pub(crate) fn fill_disks(world: &World, node: usize, free_bytes: Option<u64>) {
    world.cluster.outages().begin(Impairment::Disk(node));
    if let Some(free_bytes) = free_bytes {
        world.cluster.row_disk(node).set_free(free_bytes);
    }
    world.cluster.block_disk(node).set_full(true);
}

async fn fill_disk(world: &World, node: usize) {
    let rows = world.cluster.row_disk(node);
    let blocks = world.cluster.block_disk(node);
    world.counters.count("a disk was full");
    world.journal.log_fault(format!("the disk of node {node} is full"));
    let free_bytes = world.sim.percent(70).then(|| *world.sim.pick(&FREE_BYTES));
    fill_disks(world, node, world.sim.choose(Choice::FreeBytes, free_bytes));
    world.sim.sleep_up_to(BAD_DISK_MAX).await;
    rows.set_full(false);
    blocks.set_full(false);
    end_disk_fault(world, node);
    world.journal.log_fault(format!("the disk of node {node} has free space"));
}

/// Makes a disk write fail, which closes the store until the node is restarted.
async fn break_disk(world: &World, node: usize) {
    world.cluster.outages().begin(Impairment::Disk(node));
    world.counters.count("a disk failed to write");
    world.journal.log_fault(format!("a write fails at node {node}"));
    if world.sim.percent(70) {
        world.cluster.row_disk(node).fail_soon(world.sim.between(0, u64::MAX));
    } else {
        world.cluster.block_disk(node).fail_next_write();
    }
    restart(world, node).await;
}

/// Corrupts commits in the log of the node whose blocks are also corrupted, while layouts change. If the node then
/// fails to start, its disk is restored.
async fn corrupt_log(world: &World, node: usize) {
    /// The number of flipped bits in half of the cases. A starting node reads little of its older segments, and would
    /// rarely encounter a single one.
    const MANY_BITS: u64 = 1_000;
    let seed = world.sim.between(0, u64::MAX);
    let bits = if seed.is_multiple_of(2) { 1 } else { MANY_BITS };
    world.cluster.back_up(node);
    if (0..bits).all(|bit| world.cluster.row_disk(node).flip_bit_in_older_commit(seed ^ bit)) {
        world.journal.record_fault(Feature::Corruption);
        world.cluster.outages().begin(Impairment::Disk(node));
        world.counters.count("a log was corrupted");
        world.journal.log_fault(format!("a commit is corrupted in the log of node {node}"));
        restart(world, node).await;
    }
}

async fn restart(world: &World, node: usize) {
    world.sim.sleep_up_to(BAD_DISK_MAX).await;
    world.cluster.start(node);
    world.journal.log_fault(format!("node {node} starts again"));
    end_disk_fault(world, node);
}

/// Records that a node's disk is healthy again, except on the node whose files are corrupted. Its corrupt rows outlast
/// the fault until they are repaired.
fn end_disk_fault(world: &World, node: usize) {
    if node != VICTIM || world.params.damage.is_none() {
        world.cluster.end_impairment(Impairment::Disk(node));
    }
}

/// Corrupts a copy or a fragment, always on the same node. Every majority can read a block, so no data is lost.
async fn corrupt_block(world: &World) {
    let Some(blocks) = world.cluster.blocks(VICTIM) else {
        return;
    };
    let Ok(names) = blocks.list(None, usize::MAX).await else {
        return;
    };
    let name = (!names.found.is_empty()).then(|| *world.sim.pick(&names.found));
    if let Some(name) = name.filter(|name| world.cluster.corrupt_block(VICTIM, *name)) {
        count_damage(world, VICTIM, name);
        world.journal.record_fault(Feature::Corruption);
        world.counters.count("a block was corrupted");
        world.journal.log_fault(format!("a block is corrupted at node {VICTIM}"));
    }
}

/// The greatest error that the faults of a run can give the clocks of a majority.
pub(crate) fn clock_error_max(params: &Params) -> Duration {
    /// An upper bound on the drift of a clock during a run.
    const DRIFT_US: u64 = 50_000;
    Duration::from_micros(match params.clocks {
        ClockSkew::None => 0,
        ClockSkew::Small => SMALL_SKEW_US + DRIFT_US,
        ClockSkew::Large => LARGE_SKEW_US + DRIFT_US,
    })
}

async fn skew_clocks(world: &World, until: Duration) {
    let sim = &world.sim;
    let max_us = match world.params.clocks {
        ClockSkew::None | ClockSkew::Small => SMALL_SKEW_US,
        ClockSkew::Large => LARGE_SKEW_US,
    };
    while sim.now() < until {
        sim.sleep_up_to(2 * world.params.fault_gap).await;
        let node = sim.below(world.cluster.len());
        let draw_signed = |max: u64| sim.between(0, 2 * max).cast_signed() - max.cast_signed();
        let offset_us = draw_signed(max_us);
        let drift = draw_signed(DRIFT_PPM);
        world.counters.count("a clock jumped");
        world.journal.log_fault(format!("the clock of node {node} is off by {} ms", offset_us / 1000));
        if world.params.clocks == ClockSkew::Large {
            world.cluster.outages().begin(Impairment::Clock(node));
        }
        world.cluster.set_clock(node, offset_us, drift);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::workloads::Workloads;
    use crate::simulation::{FaultProfile, Setup, conclude, run_catching_panics};

    #[test]
    fn healing_keeps_an_advance_of_all_clocks() {
        let setup = Setup::with_profile(FaultProfile::Storm, 1, 3);
        let run = run_catching_panics(setup, async move |setup, simulation, world| {
            let workloads = Box::pin(Workloads::create(&world, &simulation)).await;
            world.advance_clocks();
            let advanced_us = world.cluster.wall_us(0);
            heal(&world);
            assert_eq!(world.cluster.wall_us(0), advanced_us);
            conclude(setup, &simulation, &world, &workloads)
        });
        assert_eq!(run.violations.join("\n"), "");
    }
}
