//! The parameters of a run. They are drawn first, so that runs differ in their configuration as well as their schedule.
//!
//! [`FaultProfile`] describes the profiles, most of which have a constructor of the same name here. The `storm`
//! profile, with its rapid layout changes, has no clock skew, no corrupt blocks and no tombstone purging, so that the
//! disks can be compared with the acknowledged operations at any time ([`crate::simulation::inspection`]).
//!
//! docs/concepts/glossary.md defines *row*, *block*, *partition*, *layout*, *shard* and *tombstone*.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::ValueEnum;
use trellis_node::cluster::Limits;
use trellis_s3api::settings::lifecycle::DAY_MS;

use super::limits::{draw_limits, draw_storm_limits};
use super::setup::{FaultClass, FaultProfile, Setup};
use super::sim::SimHandle;
use crate::simulation::sabotage::Sabotage;
use crate::simulation::uplinks;

/// The maximum duration of a flush on fast, ordinary and slow disks.
const FLUSHES_MAX: [Duration; 3] = [
    Duration::from_millis(3),
    Duration::from_millis(30),
    Duration::from_millis(300),
];

/// The minimum number of keys in the `plenty` profile, which tests large buckets.
const PLENTY_KEYS_MIN: u64 = 1_000;

/// The number of row partitions, and also of block partitions.
const PARTITIONS: u32 = 16;
/// The default of [`Params::layout_gap_max`].
const LAYOUT_GAP_MAX: Duration = Duration::from_secs(8);
/// The default of [`Params::downtime_max`].
const DOWNTIME_MAX: Duration = Duration::from_secs(4);
/// The default of [`Params::key_period`].
const KEY_PERIOD: Duration = Duration::from_secs(4);

/// The sizes, timings and node limits of one run.
#[derive(Clone, Debug)]
pub(crate) struct Params {
    pub(crate) profile: FaultProfile,
    pub(crate) nodes: usize,
    /// The replication factor of the first layout.
    pub(crate) replicas: u8,
    pub(crate) partitions: u32,
    pub(crate) clients: u32,
    /// The number of keys in concurrent use.
    pub(crate) keys: usize,
    /// The duration of the fault phase.
    pub(crate) fault_time: Duration,
    /// The longest pause between two faults. Some classes of faults use a multiple of it.
    pub(crate) fault_gap: Duration,
    /// The longest pause between two layout changes.
    pub(crate) layout_gap_max: Duration,
    /// The longest that a node is down.
    pub(crate) downtime_max: Duration,
    /// How long one set of keys is in use. Keys rotate because a delete with an unknown outcome may take effect at any
    /// later time, after which a missing object proves nothing.
    pub(crate) key_period: Duration,
    /// The longest pause between two requests of a client.
    pub(crate) think_time: Duration,
    pub(crate) clocks: ClockSkew,
    pub(crate) bit_rot: BitRot,
    /// The longest that a flush takes.
    pub(crate) flush: Duration,
    /// The classes of faults that are not injected.
    pub(crate) disabled_faults: BTreeSet<FaultClass>,
    pub(crate) limits: Limits,
    /// The length of a day in lifecycle rules.
    pub(crate) lifecycle_day_ms: u64,
    /// How buckets are split into shards, or `None` if none is split.
    pub(crate) sharding: Option<Sharding>,
    /// The settings for reads from a single replica, or `None` if all reads are linearizable.
    pub(crate) local_reads: Option<LocalReads>,
    /// The uplink of each node in bytes per second. Empty if bandwidth is unlimited.
    pub(crate) uplinks: Vec<u64>,
}

/// The parameters of a run with local reads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalReads {
    /// Whether clients run the workload for versioned buckets.
    pub(crate) is_versioned: bool,
    /// The staleness bound of local reads, in seconds.
    pub(crate) max_stale_s: u32,
    /// For how many seconds a node without a quorum may serve reads, in the buckets that allow that.
    pub(crate) offline_s: u32,
    /// Whether the run starts by cutting off a node for longer than it may serve offline. Random faults rarely last
    /// that long.
    pub(crate) has_outage: bool,
}

/// The parameters of a run in which shards are split and merged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sharding {
    /// Whether clients run the workload for versioned buckets.
    pub(crate) is_versioned: bool,
    /// The longest pause between two of the operator's requests.
    pub(crate) pause_max: Duration,
}

/// The magnitude of the clock errors in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClockSkew {
    /// Within the skew that a cluster is documented to tolerate.
    Small,
    /// Many minutes.
    Large,
}

/// Whether the disk of one node suffers bit rot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BitRot {
    None,
    OneNode,
}

impl Params {
    pub(crate) fn draw(sim: &SimHandle, setup: &Setup) -> Self {
        match setup.profile {
            FaultProfile::Varied => Params::varied(sim, setup),
            FaultProfile::Storm => Params::storm(sim, setup),
            FaultProfile::Plenty => Params::plenty(sim, setup),
            FaultProfile::Decay => Params::decay(sim, setup),
            FaultProfile::Versions => Params::versions(sim, setup),
            FaultProfile::K2v => Params::k2v(sim, setup),
            FaultProfile::Shards => Params::shards(sim, setup),
            FaultProfile::Reads => Params::reads(sim, setup),
            FaultProfile::Dates => Params::dates(sim, setup),
            FaultProfile::Snapshots => Params::for_custom_faults(sim, setup),
            FaultProfile::Uplinks => uplinks::params(sim, setup),
        }
    }

    /// Parameters with the faults of `storm`, `decay` or `varied`, chosen at random. Tombstone ages are short if all
    /// clocks are correct.
    fn with_any_faults(sim: &SimHandle, setup: &Setup) -> Self {
        let mut params = match sim.below(10) {
            0..3 => Params::storm(sim, setup),
            3 => Params::decay(sim, setup),
            _ => Params::varied(sim, setup),
        };
        if sim.percent(30) {
            params.disabled_faults.insert(FaultClass::Clocks);
        }
        let limits = &mut params.limits;
        if params.profile != FaultProfile::Varied || params.disabled_faults.contains(&FaultClass::Clocks) {
            // Nothing is collected until its deadline has passed by this margin.
            (limits.clock_skew_max_ms, limits.tombstone_age_s) = (1_000, *sim.pick(&[1, 5]));
        }
        params
    }

    /// The `k2v` profile. Its tombstone age is short, so that tombstones are purged while the clients run.
    fn k2v(sim: &SimHandle, setup: &Setup) -> Self {
        let mut params = Params::with_any_faults(sim, setup);
        params.limits.tombstone_age_s = params.limits.tombstone_age_s.min(5);
        params
    }

    /// The `versions` profile. Its deadlines and intervals are short, so that garbage collection keeps up with the
    /// clients.
    fn versions(sim: &SimHandle, setup: &Setup) -> Self {
        let mut params = Params::with_any_faults(sim, setup);
        let limits = &mut params.limits;
        (limits.upload_least_s, limits.upload_valid_s) = (5, 20);
        (limits.collect_pause_ms, limits.collect_grace_ms) = (1_000, 1_000);
        params.keys = params.keys.min(sim.below(3) + 1);
        params
    }

    /// The `shards` profile. Partitions have different replicas, and the workers that move shards run often enough to
    /// finish several moves during the faults.
    fn shards(sim: &SimHandle, setup: &Setup) -> Self {
        let is_versioned = setup.seed.is_multiple_of(3);
        let mut params = match sim.below(10) {
            _ if is_versioned => Params::versions(sim, setup),
            0..3 => Params::storm(sim, setup),
            3 => Params::decay(sim, setup),
            _ => Params::varied(sim, setup),
        };
        let pause_max = Duration::from_millis(*sim.pick(&[200, 1_000]));
        params.sharding = Some(Sharding {
            is_versioned,
            pause_max,
        });
        let replicas_max = u8::try_from(params.replicas_max()).unwrap_or(u8::MAX);
        params.replicas = params.replicas.min(3).min(replicas_max);
        if params.replicas < 3 {
            params.bit_rot = BitRot::None;
            params
                .disabled_faults
                .extend((params.profile == FaultProfile::Decay).then_some(FaultClass::Disks));
        }
        params.partitions = params.partitions.max(4);
        params.layout_gap_max = params.layout_gap_max.min(LAYOUT_GAP_MAX / 2);
        // On the slowest disks, one move takes most of a run.
        if setup.sabotage != Sabotage::EagerWrites && sim.percent(70) {
            params.flush = params.flush.min(FLUSHES_MAX[1]);
        }
        let limits = &mut params.limits;
        // Recovery from large clock errors takes hours, which is too expensive with such short intervals.
        if params.clocks == ClockSkew::Large {
            (params.clocks, limits.tombstone_age_s) = (ClockSkew::Small, 1);
        }
        limits.shard_interval_ms = *sim.pick(&[250, 1_000]);
        limits.sync_pause_ms = *sim.pick(&[50, 500]);
        if sim.percent(40) {
            limits.shard_min_imbalance_bytes = *sim.pick(&[512, 2_048]);
        }
        params
    }

    /// The `reads` profile. Its staleness bounds are shorter than most faults, and tombstones are purged while the
    /// clients run.
    fn reads(sim: &SimHandle, setup: &Setup) -> Self {
        let is_versioned = setup.seed.is_multiple_of(3);
        let mut params = match (setup.seed.is_multiple_of(2), is_versioned) {
            (false, _) => Params::shards(sim, setup),
            (true, true) => Params::versions(sim, setup),
            (true, false) => Params::with_any_faults(sim, setup),
        };
        // Local reads do not use wall clocks, and recovery from large clock errors takes hours.
        if params.clocks == ClockSkew::Large {
            (params.clocks, params.limits.tombstone_age_s) = (ClockSkew::Small, 1);
        }
        params.partitions = params.partitions.min(4);
        // On the slowest disks, clients write little.
        if sim.percent(85) {
            params.flush = params.flush.min(FLUSHES_MAX[1]);
        }
        let has_outage = !is_versioned && !params.disabled_faults.contains(&FaultClass::Links) && sim.percent(50);
        if has_outage {
            // Offline reads also need a recent comparison of the system partition, which only this interval triggers.
            params.limits.repair_pause_ms = 2_000;
        }
        params.local_reads = Some(LocalReads {
            is_versioned,
            max_stale_s: *sim.pick(&[1, 2, 4]),
            offline_s: *sim.pick(&[3, 6]),
            has_outage,
        });
        params
    }

    /// The base for profiles that inject their own faults. Clients are slow, because such a run lasts long.
    pub(crate) fn for_custom_faults(sim: &SimHandle, setup: &Setup) -> Self {
        let flush = *sim.pick(&FLUSHES_MAX[..2]);
        Params {
            clocks: ClockSkew::Small,
            bit_rot: BitRot::None,
            think_time: Duration::from_millis(sim.between(100, 400)),
            partitions: 4,
            flush,
            limits: Limits {
                repair_pause_ms: 10_000,
                scrub_pause_s: 10,
                ..draw_limits(sim, flush, ClockSkew::Small)
            },
            ..Params::varied(sim, setup)
        }
    }

    /// The `dates` profile. All workers run every few seconds, but by the correct time nothing expires and no block is
    /// deleted during the run.
    fn dates(sim: &SimHandle, setup: &Setup) -> Self {
        let mut params = Params::for_custom_faults(sim, setup);
        params.lifecycle_day_ms = 48_000;
        let limits = &mut params.limits;
        (limits.upload_least_s, limits.upload_valid_s) = *sim.pick(&[(2, 20), (600, 24 * 3600)]);
        (limits.collect_pause_ms, limits.collect_grace_ms) = (1_000, 24 * 3600 * 1000);
        (limits.clock_skew_max_ms, limits.tombstone_age_s) = (1_000, 64);
        params
    }

    /// The highest replication factor of any layout. A shard can be split only if there are more nodes than replicas.
    pub(crate) fn replicas_max(&self) -> usize {
        let nodes = self.nodes.saturating_sub(usize::from(self.sharding.is_some())).max(1);
        nodes.min(if self.profile == FaultProfile::Storm { 3 } else { 5 })
    }

    /// Whether the clients of a run with shards create and delete buckets.
    pub(crate) fn deletes_buckets(&self) -> bool {
        let is_ordinary = self.local_reads.is_none() && self.sharding.is_some_and(|sharding| !sharding.is_versioned);
        self.profile != FaultProfile::Storm && is_ordinary
    }

    /// Whether the run injects no faults and keeps its layout.
    pub(crate) fn is_fault_free(&self) -> bool {
        FaultClass::value_variants()
            .iter()
            .all(|class| self.disabled_faults.contains(class))
    }

    /// The `varied` profile, which injects faults of every kind. Most other profiles are derived from it.
    fn varied(sim: &SimHandle, setup: &Setup) -> Self {
        let (nodes, scale) = (setup.nodes, &setup.scale);
        let replicas_max = u8::try_from(nodes).unwrap_or(u8::MAX);
        let replicas = if replicas_max > 3 && sim.percent(50) {
            5.min(replicas_max)
        } else {
            3.min(replicas_max)
        };
        let flush = match (setup.sabotage, *sim.pick(&FLUSHES_MAX)) {
            // This bug shows only if nodes crash before their flush ends.
            (Sabotage::EagerWrites, _) => FLUSHES_MAX[2],
            (_, drawn) => drawn,
        };
        let clocks = if sim.percent(20) {
            ClockSkew::Large
        } else {
            ClockSkew::Small
        };
        let mut params = Params {
            profile: FaultProfile::Varied,
            nodes,
            replicas,
            partitions: PARTITIONS,
            clients: u32::try_from(sim.between(3, 9)).unwrap_or(3).min(scale.clients_max),
            keys: (sim.below(6) + 2).min(scale.keys_max),
            fault_time: Duration::from_secs(sim.between(10, 30)).min(scale.fault_time_max()),
            fault_gap: Duration::from_millis(sim.between(300, 3_000)),
            layout_gap_max: LAYOUT_GAP_MAX,
            downtime_max: DOWNTIME_MAX,
            key_period: KEY_PERIOD,
            think_time: Duration::from_millis(sim.between(5, 100)),
            clocks,
            bit_rot: if replicas >= 3 && sim.percent(20) {
                BitRot::OneNode
            } else {
                BitRot::None
            },
            flush,
            disabled_faults: scale.disabled_faults.clone(),
            limits: draw_limits(sim, flush, clocks),
            lifecycle_day_ms: DAY_MS,
            sharding: None,
            local_reads: None,
            uplinks: Vec::new(),
        };
        if setup.sabotage == Sabotage::FalseReports {
            // Frequent anti-entropy repair would fix the rows before any client noticed.
            params.limits.repair_pause_ms = 600_000;
            // A tombstone is only purged if no client overwrites it first.
            params.limits.tombstone_age_s = 1;
            params.key_period = Duration::from_millis(500);
        }
        params
    }

    /// The `plenty` profile, which uses one set of thousands of keys for the entire run. The disks are not slow, so
    /// that all keys are written quickly.
    fn plenty(sim: &SimHandle, setup: &Setup) -> Self {
        let (scale, full_scale) = (&setup.scale, setup.profile.scale());
        let flush = *sim.pick(&FLUSHES_MAX[..2]);
        let keys = sim.between(PLENTY_KEYS_MIN, full_scale.keys_max as u64);
        Params {
            profile: FaultProfile::Plenty,
            keys: usize::try_from(keys).unwrap_or(usize::MAX).min(scale.keys_max),
            fault_time: Duration::from_secs(sim.between(4, full_scale.fault_time_max_s)).min(scale.fault_time_max()),
            key_period: Duration::MAX,
            clocks: ClockSkew::Small,
            bit_rot: BitRot::None,
            flush,
            limits: Limits {
                scan_max_bytes: *sim.pick(&[16 << 10, 512 << 10]),
                scan_max_rows: *sim.pick(&[100, 1_000]),
                ..draw_limits(sim, flush, ClockSkew::Small)
            },
            ..Params::varied(sim, setup)
        }
    }

    /// The `decay` profile, which corrupts the files of one node, unless there are too few replicas to tolerate that.
    fn decay(sim: &SimHandle, setup: &Setup) -> Self {
        let mut params = Params::varied(sim, setup);
        if params.replicas < 3 {
            params.disabled_faults.insert(FaultClass::Disks);
        }
        Params {
            profile: FaultProfile::Decay,
            clocks: ClockSkew::Small,
            limits: draw_limits(sim, params.flush, ClockSkew::Small),
            ..params
        }
    }

    /// The `storm` profile. It has more nodes than replicas, so that consecutive layouts have few replicas in common.
    fn storm(sim: &SimHandle, setup: &Setup) -> Self {
        let (nodes, scale) = (setup.nodes, &setup.scale);
        let replicas_max = u8::try_from(nodes).unwrap_or(u8::MAX).min(3);
        let flush = *sim.pick(&FLUSHES_MAX);
        Params {
            profile: FaultProfile::Storm,
            nodes,
            replicas: *sim.pick(&[1, replicas_max.min(2), replicas_max, replicas_max]),
            partitions: *sim.pick(&[1, 2]),
            clients: u32::try_from(sim.between(6, 10)).unwrap_or(6).min(scale.clients_max),
            keys: (sim.below(3) + 1).min(scale.keys_max),
            fault_time: Duration::from_millis(sim.between(3_000, 6_000)).min(scale.fault_time_max()),
            fault_gap: Duration::from_millis(sim.between(100, 1_000)),
            layout_gap_max: Duration::from_millis(*sim.pick(&[300, 1_000, 3_000])),
            downtime_max: Duration::from_millis(800),
            key_period: Duration::from_millis(sim.between(400, 2_000)),
            think_time: Duration::from_millis(sim.between(2, 40)),
            clocks: ClockSkew::Small,
            bit_rot: BitRot::None,
            flush,
            disabled_faults: scale.disabled_faults.clone(),
            limits: draw_storm_limits(sim, flush),
            lifecycle_day_ms: DAY_MS,
            sharding: None,
            local_reads: None,
            uplinks: Vec::new(),
        }
    }
}

impl Params {
    /// The parameters of a scenario replay, which has no random clients or faults.
    pub(crate) fn for_scenario(nodes: usize, replicas: u8, profile: FaultProfile, limits: Limits) -> Self {
        Params {
            profile,
            nodes,
            replicas,
            partitions: PARTITIONS,
            clients: 0,
            keys: 0,
            fault_time: Duration::ZERO,
            fault_gap: Duration::ZERO,
            layout_gap_max: Duration::ZERO,
            downtime_max: Duration::ZERO,
            key_period: KEY_PERIOD,
            think_time: Duration::ZERO,
            clocks: ClockSkew::Small,
            bit_rot: BitRot::None,
            flush: Duration::ZERO,
            disabled_faults: BTreeSet::new(),
            limits,
            lifecycle_day_ms: DAY_MS,
            sharding: None,
            local_reads: None,
            uplinks: Vec::new(),
        }
    }
}
