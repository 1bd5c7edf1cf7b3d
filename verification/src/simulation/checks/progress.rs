//! Checks that the cluster makes progress while one node is still faulty.
//!
//! A check that starts by ending all faults cannot notice a step that waits for every node. Here, all faults end except
//! one. Without the faulty node, the others must then complete writes, *shard moves* (transfers of a range of a
//! bucket's keys to another partition), and a change of the *layout* (the assignment of partitions to nodes).

use std::cell::Cell;
use std::time::Duration;

use trellis_spec::layout::{Layout, LayoutVersion};

use crate::allowances::Allowance;
use crate::simulation::config::forced::Choice;
use crate::simulation::config::params::ClockSkew;
use crate::simulation::faults::replacement::VICTIM;
use crate::simulation::faults::{inject, relayout};
use crate::simulation::records::outages::has_majorities;
use crate::simulation::workloads::Workloads;
use crate::simulation::{FaultClass, Feature, World, dates, relays, shards};

/// The percentage of the runs that have this check.
const PERCENT: u32 = 50;
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The most requests for a shard move. A request is rejected if no other partition suits the new shard.
const MOVE_REQUESTS_MAX: usize = 6;

/// The fault that remains.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Down,
    CutOff,
    /// The node's messages arrive, but it receives none.
    ReceivesNothing,
    FullDisk,
    WrongDate,
}

struct Check<'a> {
    world: &'a World,
    faulty: usize,
    fault: Fault,
    /// Whether the current step depends on a transition, which can [wait for the faulty node](Self::is_awaited).
    may_stall: Cell<bool>,
}

pub(crate) async fn verify(world: &World, workloads: &Workloads) {
    let sim = &world.sim;
    let params = &world.params;
    let faults = [
        (Fault::Down, params.injects(FaultClass::Processes)),
        (Fault::CutOff, params.injects(FaultClass::Links)),
        (Fault::ReceivesNothing, params.injects(FaultClass::Links)),
        (Fault::FullDisk, params.injects(FaultClass::Disks)),
        (Fault::WrongDate, params.has(Feature::WrongClocks)),
    ];
    let faults = Vec::from_iter(faults.into_iter().filter(|(_, is_enabled)| *is_enabled));
    // After large clock errors, some steps wait for hours even without a faulty node.
    let has_large_skew = params.clocks == ClockSkew::Large;
    world.counters.allow_if(has_large_skew, Allowance::SlowRecoveryFromSkew);
    if faults.is_empty() || has_large_skew || !sim.decide(Choice::ProgressPhase, PERCENT) {
        return;
    }
    inject::heal(world);
    let check = Check {
        world,
        // A node that may have lost data already counts as faulty.
        faulty: if params.has_victim() { VICTIM } else { sim.below(params.nodes) },
        fault: sim.pick(&faults).0,
        may_stall: Cell::new(false),
    };
    if check.is_minority() && !relays::is_only_relay(world, check.faulty) {
        check.inject();
        check.require_progress(workloads).await;
    }
}

impl Check<'_> {
    fn inject(&self) {
        let world = self.world;
        let faulty = self.faulty;
        let fault = format!("all faults end, except that node {faulty} is {:?}", self.fault);
        world.journal.log_fault(fault);
        match self.fault {
            Fault::Down => world.cluster.node(faulty).crash(),
            Fault::CutOff => inject::cut_off(world, faulty),
            Fault::ReceivesNothing => self.healthy().for_each(|node| world.cluster.cut(node, faulty)),
            Fault::FullDisk => {
                world.counters.count("a disk was full");
                inject::fill_disks(world, faulty, Some(0));
            }
            Fault::WrongDate => dates::set_wrong_date(world, faulty),
        }
    }

    fn healthy(&self) -> impl Iterator<Item = usize> {
        (0..self.world.cluster.len()).filter(|node| *node != self.faulty)
    }

    fn healthy_node(&self) -> usize {
        *self.world.sim.pick(&Vec::from_iter(self.healthy()))
    }

    /// Whether the healthy nodes form every required majority without the faulty one, in all active layouts that any
    /// node knows.
    fn is_minority(&self) -> bool {
        let cluster = &self.world.cluster;
        let is_healthy = |id| cluster.index_of(id).is_some_and(|node| node != self.faulty);
        let mut all_layouts = (0..cluster.len()).filter_map(|node| cluster.layouts(node));
        all_layouts.all(|layouts| has_majorities(&layouts.knowledge(), is_healthy))
    }

    /// Whether a transition to a layout with shares needs the faulty node. Claim C8 excludes that case. The node may be
    /// synced without being able to announce it, so only the knowledge of the others counts.
    fn is_awaited(&self) -> bool {
        let cluster = &self.world.cluster;
        let (newest, _) = relayout::newest_layout(self.world);
        let others = Vec::from_iter(self.healthy().filter_map(|node| Some(cluster.layouts(node)?.knowledge())));
        let is_faulty = |id| cluster.index_of(id).is_none_or(|node| node == self.faulty);
        let waits = |partition| {
            others.iter().all(|knowledge| knowledge.view(partition).lo < newest.version)
                && newest.replicas(partition).into_iter().any(is_faulty)
        };
        let is_awaited = newest.has_shares() && newest.block_partitions().any(waits);
        (self.world.counters).allow_if(is_awaited, Allowance::TransitionAwaitsOwner)
    }

    async fn require_progress(&self, workloads: &Workloads) -> Option<()> {
        let world = self.world;
        let write = async || workloads.write_once(self.healthy_node()).await;
        self.require("writes", "progress: writes succeeded", write).await?;
        if world.params.has(Feature::Shards) {
            for _ in 0..MOVE_REQUESTS_MAX {
                if shards::request_move(world, workloads, self.healthy_node()).await {
                    let has_finished = async || shards::has_no_move(world, self.healthy_node()).await;
                    self.require("shard moves", "progress: a move finished", has_finished).await?;
                    break;
                }
            }
        }
        if world.params.has(Feature::Layouts) {
            let before = relayout::newest_version(world);
            let elect = async || {
                relayout::change(world, self.healthy_node(), 3).await;
                self.healthy().any(|node| self.knows_newer_layout(node, before))
            };
            self.may_stall.set(true);
            self.require("elections", "progress: a layout was elected", elect).await?;
            let has_finished = async || self.healthy().all(|node| self.has_one_layout(node, before));
            self.require("layout changes", "progress: a transition finished", has_finished).await?;
        }
        Some(())
    }

    /// Repeats an attempt until it succeeds, and then counts `event`.
    async fn require(&self, operations: &str, event: &'static str, attempt: impl AsyncFn() -> bool) -> Option<()> {
        let world = self.world;
        let deadline = world.sim.now() + relayout::timeout(&world.params);
        while !attempt().await {
            // Consensus can choose a layout that was proposed earlier, and that has too few replicas to tolerate the
            // faulty node.
            if !self.is_minority() || self.may_stall.get() && self.is_awaited() {
                return None;
            }
            if world.sim.now() > deadline {
                let faulty = self.faulty;
                let fault = self.fault;
                let problem = format!("{operations} do not finish while only node {faulty} is {fault:?}");
                world.journal.fail(problem);
                return None;
            }
            world.sim.sleep(RETRY_DELAY).await;
        }
        world.counters.count(event);
        Some(())
    }

    fn knows_newer_layout(&self, node: usize, version: LayoutVersion) -> bool {
        let layouts = self.world.cluster.layouts(node);
        layouts.is_some_and(|layouts| layouts.now().newest() > version)
    }

    /// Whether a node has retired all layouts but one, which is newer than `version`.
    fn has_one_layout(&self, node: usize, version: LayoutVersion) -> bool {
        self.world.cluster.layouts(node).is_some_and(|layouts| {
            let knowledge = layouts.knowledge();
            let mut partitions = knowledge.newest().into_iter().flat_map(Layout::partitions);
            partitions.all(|partition| {
                let view = knowledge.view(partition);
                view.lo == view.hi && view.lo > version
            })
        })
    }
}
