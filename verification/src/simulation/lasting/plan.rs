//! The lasting faults that a seed selects, and the limits of the nodes.

use std::time::Duration;

use serde::Deserialize;
use trellis_cluster::Limits;

use crate::simulation::Feature;
use crate::simulation::config::forced::Choice;
use crate::simulation::config::params::{ClockSkew, Params};
use crate::simulation::config::sim::SimHandle;

/// The size of a block, and of the largest inline object. About 70 small objects are as large as a disk's reserve.
pub(super) const BLOCK_BYTES: u64 = 16 << 10;

/// The faults of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub(super) course: Course,
    /// The number of nodes with small disks. With two, writes fail.
    pub(super) small_disks: usize,
    pub(super) remedy: Remedy,
    /// Whether a node is down during the writes, which therefore have only two copies.
    pub(super) has_lagging_node: bool,
    pub(super) has_dead_node: bool,
    /// The number of objects that lose every copy.
    pub(super) lost_rows: usize,
    /// The number of writes while the disks fill up or the node lags.
    pub(super) writes: usize,
    /// Whether the surviving nodes restart once all faults have occurred.
    pub(super) has_restart: bool,
    /// Whether the operator waits before each remedy, while the traffic is measured.
    pub(super) checks_traffic: bool,
}

/// The sequence of faults and remedies. All but the first need the feature `coding`, and a cluster that is short of
/// [space](super::space).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Course {
    /// Any combination of the faults in the plan.
    Faults,
    CodeFullCluster,
    ReplaceBesideFull,
    ForceCoded,
}

/// The operator's response to full disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Remedy {
    /// Deletes the keys that were written while the disks filled up.
    Delete,
    /// Enlarges the disks.
    Grow,
    /// Adds nodes, and lowers the capacity of the full ones in the layout.
    AddNodes,
    /// Replaces the full node with an empty, larger one.
    Replace,
}

/// The part of an object of which no intact copy remains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Loss {
    Body,
    Metadata,
}

impl Plan {
    fn draw(sim: &SimHandle) -> Self {
        let remedies = [Remedy::Delete, Remedy::Delete, Remedy::Grow, Remedy::AddNodes, Remedy::Replace];
        let remedy = sim.choose(Choice::Remedy, *sim.pick(&remedies));
        // Discarding two disks could lose acknowledged writes.
        let small_disks_max = if remedy == Remedy::Replace { 1 } else { 2 };
        let small_disks: usize = sim.choose(Choice::SmallDisks, *sim.pick(&[0, 0, 1, 1, 1, 2]));
        let has_losses = small_disks == 0 || sim.percent(40);
        let writes = if small_disks == 0 { 30 } else { 60 + sim.below(100) };
        Plan {
            course: Course::Faults,
            small_disks: small_disks.min(small_disks_max),
            remedy,
            has_lagging_node: small_disks == 0 && sim.decide(Choice::LaggingNode, 70),
            has_dead_node: sim.decide(Choice::DeadNode, 60),
            lost_rows: sim.choose(Choice::LostRows, usize::from(has_losses) * (1 + sim.below(3))),
            writes: sim.choose(Choice::LastingWrites, writes),
            has_restart: sim.decide(Choice::LastingRestart, 30),
            checks_traffic: sim.decide(Choice::LastingTraffic, 50),
        }
    }

    /// Whether the cluster gets no code or witness before the run, whatever its features.
    pub(crate) fn starts_with_copies(self) -> bool {
        self.course != Course::Faults
    }

    /// The number of nodes that the operator will add.
    pub(crate) fn spare_nodes(self) -> usize {
        self.small_disks * usize::from(self.remedy == Remedy::AddNodes)
    }
}

/// Draws the plan, and gives the cluster three replicas at first, correct clocks and frequent background work.
pub(crate) fn adjust(sim: &SimHandle, params: &mut Params) {
    let mut plan = Plan::draw(sim);
    // A witness stores every row, however many nodes are added. With shares, the layout with a dead node stays active
    // while another owner is full, so that owner cannot be discarded.
    if plan.remedy == Remedy::AddNodes && params.has(Feature::Witness)
        || plan.remedy == Remedy::Replace && plan.has_dead_node && params.has_shares()
    {
        plan.remedy = Remedy::Grow;
    }
    if params.has(Feature::Coding) && !params.has(Feature::Witness) {
        let courses = [Course::CodeFullCluster, Course::ReplaceBesideFull, Course::ForceCoded];
        let drawn = if sim.percent(50) { Course::Faults } else { *sim.pick(&courses) };
        plan.course = sim.choose(Choice::LastingCourse, drawn);
    }
    if plan.course != Course::Faults {
        (plan.small_disks, plan.has_dead_node, plan.remedy) = (1, true, Remedy::Grow);
    }
    if plan.course == Course::ForceCoded {
        params.nodes = 4;
    }
    params.lasting = Some(plan);
    (params.nodes, params.replicas) = (params.nodes.max(3) + plan.spare_nodes(), 3);
    params.partitions = params.partitions.min(4);
    params.clocks = ClockSkew::None;
    params.flush = params.flush.min(Duration::from_millis(10));
    params.limits = Limits {
        inline_max_bytes: BLOCK_BYTES as usize,
        block_bytes: BLOCK_BYTES as usize,
        request_deadline_ms: 2_000,
        block_deadline_ms: 3_000,
        scan_deadline_ms: 3_000,
        scan_max_rows: *sim.pick(&[16, 1_001]),
        clock_skew_max_ms: 1_000,
        tombstone_age_s: *sim.pick(&[10, Limits::default().tombstone_age_s]),
        repair_interval_ms: 30_000,
        // The collector sweeps at this interval too, and its reads would count as traffic.
        scrub_interval_s: if plan.checks_traffic { 86_400 } else { 30 },
        upload_timeout_min_s: 10,
        upload_timeout_max_s: 20,
        gc_interval_ms: 10_000,
        gc_grace_ms: 5_000,
        gc_grace_full_ms: 1_000,
        gc_steps_per_s: 10_000,
        ..Limits::default()
    };
}
