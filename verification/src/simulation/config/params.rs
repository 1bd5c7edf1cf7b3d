//! The parameters of a run. They are drawn first, so that runs differ in their configuration as well as their schedule.
//!
//! A storm has no clock skew, no corrupt blocks and no tombstone purging, so that the disks can be compared with the
//! acknowledged operations at any time ([`crate::simulation::inspection`]).

use std::collections::BTreeSet;
use std::time::Duration;

use clap::ValueEnum;
use trellis_node::cluster::Limits;
use trellis_s3api::settings::lifecycle::DAY_MS;
use trellis_spec::register::WriteMode;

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
/// The most flushes that one operation waits for without faults. A read that settles an unacknowledged write takes four
/// rounds, and each can arrive just after a flush has started.
const ROUNDS: u32 = 8;

/// The minimum number of keys in the `plenty` profile.
const PLENTY_KEYS_MIN: u64 = 1_000;

/// The number of row partitions, and also of block partitions.
const PARTITIONS: u32 = 16;
/// The defaults for profiles that do not draw these durations.
const BETWEEN_LAYOUTS_MAX: Duration = Duration::from_secs(8);
const DOWN_MAX: Duration = Duration::from_secs(4);
const EPOCH: Duration = Duration::from_secs(4);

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
    pub(crate) between_layouts: Duration,
    /// The longest that a node is down.
    pub(crate) down: Duration,
    /// How long one set of keys is in use. Keys rotate because a delete with an unknown outcome may take effect at any
    /// later time, after which a missing object proves nothing.
    pub(crate) epoch: Duration,
    /// The longest pause between two requests of a client.
    pub(crate) think_time: Duration,
    pub(crate) clocks: ClockSkew,
    pub(crate) rot: Rot,
    /// The longest that a flush takes.
    pub(crate) flush: Duration,
    pub(crate) spared: BTreeSet<FaultClass>,
    pub(crate) limits: Limits,
    /// The length of a day in lifecycle rules.
    pub(crate) lifecycle_day_ms: u64,
    /// `None` if no bucket is split.
    pub(crate) sharding: Option<Sharding>,
    /// `None` if all reads are linearizable.
    pub(crate) local_reads: Option<LocalReads>,
    /// The uplink of each node in bytes per second. Empty if bandwidth is unlimited.
    pub(crate) uplinks: Vec<u64>,
}

/// The parameters of a run with local reads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalReads {
    /// Whether clients run the workload for versioned buckets.
    pub(crate) is_versioned: bool,
    pub(crate) max_stale_s: u32,
    /// For the buckets that allow offline reads.
    pub(crate) offline_s: u32,
    /// Whether the run starts by cutting off a node for longer than it may serve offline. Random faults rarely last that long.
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
pub(crate) enum Rot {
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
            FaultProfile::Snapshots => Params::quiet(sim, setup),
            FaultProfile::Uplinks => uplinks::params(sim, setup),
        }
    }

    /// The faults of a random other profile, with short tombstone ages if all clocks are correct.
    fn with_any_faults(sim: &SimHandle, setup: &Setup) -> Self {
        let mut params = match sim.below(10) {
            0..3 => Params::storm(sim, setup),
            3 => Params::decay(sim, setup),
            _ => Params::varied(sim, setup),
        };
        if sim.percent(30) {
            params.spared.insert(FaultClass::Clocks);
        }
        let limits = &mut params.limits;
        if params.profile != FaultProfile::Varied || params.spared.contains(&FaultClass::Clocks) {
            // Nothing is collected until its deadline has passed by this margin.
            (limits.clock_skew_max_ms, limits.tombstone_age_s) = (1_000, *sim.pick(&[1, 5]));
        }
        params
    }

    /// Tombstones are purged while the clients run.
    fn k2v(sim: &SimHandle, setup: &Setup) -> Self {
        let mut params = Params::with_any_faults(sim, setup);
        params.limits.tombstone_age_s = params.limits.tombstone_age_s.min(5);
        params
    }

    /// Garbage collection keeps up with the clients.
    fn versions(sim: &SimHandle, setup: &Setup) -> Self {
        let mut params = Params::with_any_faults(sim, setup);
        let limits = &mut params.limits;
        (limits.upload_least_s, limits.upload_valid_s) = (5, 20);
        (limits.collect_pause_ms, limits.collect_grace_ms) = (1_000, 1_000);
        params.keys = params.keys.min(sim.below(3) + 1);
        params
    }

    /// Partitions have different replicas, and the balancers run often enough to finish several moves during the faults.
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
        let most = u8::try_from(params.replicas_max()).unwrap_or(u8::MAX);
        params.replicas = params.replicas.min(3).min(most);
        if params.replicas < 3 {
            params.rot = Rot::None;
            params
                .spared
                .extend((params.profile == FaultProfile::Decay).then_some(FaultClass::Disks));
        }
        params.partitions = params.partitions.max(4);
        params.between_layouts = params.between_layouts.min(BETWEEN_LAYOUTS_MAX / 2);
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

    /// The staleness bounds are shorter than most faults, and tombstones are purged while the clients run.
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
        let has_outage = !is_versioned && !params.spared.contains(&FaultClass::Links) && sim.percent(50);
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

    /// For runs that inject their own faults. Clients are slow, because such a run lasts long.
    pub(crate) fn quiet(sim: &SimHandle, setup: &Setup) -> Self {
        let flush = *sim.pick(&FLUSHES_MAX[..2]);
        Params {
            clocks: ClockSkew::Small,
            rot: Rot::None,
            think_time: Duration::from_millis(sim.between(100, 400)),
            partitions: 4,
            flush,
            limits: Limits {
                repair_pause_ms: 10_000,
                scrub_pause_s: 10,
                ..limits(sim, flush, ClockSkew::Small)
            },
            ..Params::varied(sim, setup)
        }
    }

    /// All workers run every few seconds, but by the correct time nothing expires and no block is deleted during the run.
    fn dates(sim: &SimHandle, setup: &Setup) -> Self {
        let mut params = Params::quiet(sim, setup);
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
            .all(|class| self.spared.contains(class))
    }

    fn varied(sim: &SimHandle, setup: &Setup) -> Self {
        let (nodes, scale) = (setup.nodes, &setup.scale);
        let most = u8::try_from(nodes).unwrap_or(u8::MAX);
        let replicas = if most > 3 && sim.percent(50) {
            5.min(most)
        } else {
            3.min(most)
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
            fault_time: Duration::from_secs(sim.between(10, 30)).min(scale.safety_max()),
            fault_gap: Duration::from_millis(sim.between(300, 3_000)),
            between_layouts: BETWEEN_LAYOUTS_MAX,
            down: DOWN_MAX,
            epoch: EPOCH,
            think_time: Duration::from_millis(sim.between(5, 100)),
            clocks,
            rot: if replicas >= 3 && sim.percent(20) {
                Rot::OneNode
            } else {
                Rot::None
            },
            flush,
            spared: scale.spared.clone(),
            limits: limits(sim, flush, clocks),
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
            params.epoch = Duration::from_millis(500);
        }
        params
    }

    /// One set of keys for the entire run. The disks are not slow, so that all keys are written quickly.
    fn plenty(sim: &SimHandle, setup: &Setup) -> Self {
        let (scale, full) = (&setup.scale, setup.profile.scale());
        let flush = *sim.pick(&FLUSHES_MAX[..2]);
        let keys = sim.between(PLENTY_KEYS_MIN, full.keys_max as u64);
        Params {
            profile: FaultProfile::Plenty,
            keys: usize::try_from(keys).unwrap_or(usize::MAX).min(scale.keys_max),
            fault_time: Duration::from_secs(sim.between(4, full.safety_max_s)).min(scale.safety_max()),
            epoch: Duration::MAX,
            clocks: ClockSkew::Small,
            rot: Rot::None,
            flush,
            limits: Limits {
                scan_max_bytes: *sim.pick(&[16 << 10, 512 << 10]),
                scan_max_rows: *sim.pick(&[100, 1_000]),
                ..limits(sim, flush, ClockSkew::Small)
            },
            ..Params::varied(sim, setup)
        }
    }

    /// Files are not damaged if there are too few replicas to tolerate it.
    fn decay(sim: &SimHandle, setup: &Setup) -> Self {
        let mut params = Params::varied(sim, setup);
        if params.replicas < 3 {
            params.spared.insert(FaultClass::Disks);
        }
        Params {
            profile: FaultProfile::Decay,
            clocks: ClockSkew::Small,
            limits: limits(sim, params.flush, ClockSkew::Small),
            ..params
        }
    }

    /// More nodes than replicas, so that consecutive layouts have few of them in common.
    fn storm(sim: &SimHandle, setup: &Setup) -> Self {
        let (nodes, scale) = (setup.nodes, &setup.scale);
        let most = u8::try_from(nodes).unwrap_or(u8::MAX).min(3);
        let flush = *sim.pick(&FLUSHES_MAX);
        Params {
            profile: FaultProfile::Storm,
            nodes,
            replicas: *sim.pick(&[1, most.min(2), most, most]),
            partitions: *sim.pick(&[1, 2]),
            clients: u32::try_from(sim.between(6, 10)).unwrap_or(6).min(scale.clients_max),
            keys: (sim.below(3) + 1).min(scale.keys_max),
            fault_time: Duration::from_millis(sim.between(3_000, 6_000)).min(scale.safety_max()),
            fault_gap: Duration::from_millis(sim.between(100, 1_000)),
            between_layouts: Duration::from_millis(*sim.pick(&[300, 1_000, 3_000])),
            down: Duration::from_millis(800),
            epoch: Duration::from_millis(sim.between(400, 2_000)),
            think_time: Duration::from_millis(sim.between(2, 40)),
            clocks: ClockSkew::Small,
            rot: Rot::None,
            flush,
            spared: scale.spared.clone(),
            limits: storm_limits(sim, flush),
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
            between_layouts: Duration::ZERO,
            down: Duration::ZERO,
            epoch: EPOCH,
            think_time: Duration::ZERO,
            clocks: ClockSkew::Small,
            rot: Rot::None,
            flush: Duration::ZERO,
            spared: BTreeSet::new(),
            limits,
            lifecycle_day_ms: DAY_MS,
            sharding: None,
            local_reads: None,
            uplinks: Vec::new(),
        }
    }
}

/// Sizes and intervals are smaller than in production, so that a short run covers more events.
fn limits(sim: &SimHandle, flush: Duration, clocks: ClockSkew) -> Limits {
    Limits {
        unconditional_writes: *sim.pick(&[WriteMode::Available, WriteMode::Available, WriteMode::Strict]),
        tombstone_age_s: match clocks {
            ClockSkew::Small => *sim.pick(&[1, 1, 5]),
            // Longer than the skew, because a purge watermark in the future rejects objects with blocks until its time
            // has passed.
            ClockSkew::Large => 24 * 3600,
        },
        request_deadline_ms: sim.between(500, 3_000) + rounds_ms(flush),
        block_deadline_ms: 3_000,
        inline_max_bytes: 256,
        block_bytes: *sim.pick(&[512, 4_096]),
        upload_window_blocks: 3,
        download_window_blocks: 2,
        blocks_in_flight_bytes: 96 << 10,
        download_ahead_bytes: 64 << 10,
        linger_bytes: 64 << 10,
        completion_valid_ms: *sim.pick(&[1_000, 5_000]),
        part_min_bytes: 1,
        scan_max_bytes: *sim.pick(&[2 << 10, 512 << 10]),
        scan_deadline_ms: 3_000,
        scan_max_rows: *sim.pick(&[4, 1_000]),
        control_cache_ms: *sim.pick(&[200, 2_000]),
        deletion_abandoned_ms: *sim.pick(&[1_000, 5_000]),
        repair_pause_ms: *sim.pick(&[2_000, 60_000]),
        scrub_pause_s: *sim.pick(&[2, 60]),
        upload_valid_s: *sim.pick(&[20, 24 * 3600]),
        upload_least_s: *sim.pick(&[10, 600]),
        collect_pause_ms: *sim.pick(&[500, 60_000]),
        collect_grace_ms: *sim.pick(&[1_000, 30_000]),
        collect_steps_per_s: 10_000,
        ..Limits::default()
    }
}

fn rounds_ms(flush: Duration) -> u64 {
    u64::try_from((ROUNDS * flush).as_millis()).unwrap_or(u64::MAX)
}

/// A transition may finish quickly or last for the entire fault phase, and a request may time out before a delayed
/// message arrives.
fn storm_limits(sim: &SimHandle, flush: Duration) -> Limits {
    Limits {
        tombstone_age_s: 24 * 3600,
        block_deadline_ms: *sim.pick(&[400, 1_500, 3_000]) + rounds_ms(flush),
        sync_pause_ms: *sim.pick(&[50, 500]),
        collect_pause_ms: *sim.pick(&[200, 2_000]),
        collect_grace_ms: 1_000,
        ..limits(sim, flush, ClockSkew::Small)
    }
}
