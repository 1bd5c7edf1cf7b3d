//! The parameters of a run. They are drawn first, so that runs differ in their configuration as well as their schedule.
//!
//! The [`Pace`] gives the sizes and timings, and each [`Feature`] then adjusts those that it depends on.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::ValueEnum;
use serde::Deserialize;
use trellis_cluster::Limits;
use trellis_s3api::settings::lifecycle::DAY_MS;

use super::features::{Feature, Features, replicas_min};
use super::forced::Choice;
use super::limits::draw_limits;
use super::profile::FaultProfile;
use super::profile::{Damage, Pace};
use super::setup::{FaultClass, Setup};
use super::sim::SimHandle;
use crate::simulation::sabotage::Sabotage;
use crate::simulation::{busy, disasters, healing, lasting, relays, uplinks};

/// The maximum duration of a flush on fast, ordinary and slow disks.
const FLUSHES_MAX: [Duration; 3] = [Duration::from_millis(3), Duration::from_millis(30), Duration::from_millis(300)];
/// The range of the number of keys in a large bucket.
const PLENTY_KEYS: (u64, u64) = (1_000, 5_000);
/// The number of row partitions, and also of block partitions.
const PARTITIONS: u32 = 16;
/// The default of [`Params::layout_gap_max`].
const LAYOUT_GAP_MAX: Duration = Duration::from_secs(8);
/// The default of [`Params::key_period`].
const KEY_PERIOD: Duration = Duration::from_secs(4);

/// The sizes, timings and node limits of one run.
#[derive(Clone, Debug)]
pub(crate) struct Params {
    pub(crate) pace: Pace,
    pub(crate) features: Features,
    pub(crate) workloads: ObjectWorkloads,
    pub(crate) nodes: usize,
    /// The replication factor of the first layout.
    pub(crate) replicas: u8,
    pub(crate) partitions: u32,
    /// The number of clients of each workload.
    pub(crate) clients: u32,
    /// The number of keys in concurrent use.
    pub(crate) keys: usize,
    /// The number of keys in concurrent use in each bucket with versions or local reads.
    pub(crate) hot_keys: usize,
    /// For how long random faults are injected.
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
    /// How the files of one node are corrupted, if at all.
    pub(crate) damage: Option<Damage>,
    /// The longest that a flush takes.
    pub(crate) flush: Duration,
    /// The classes of faults that are not injected.
    pub(crate) disabled_faults: BTreeSet<FaultClass>,
    /// Whether the disks are [compared](crate::simulation::inspection) with the acknowledged operations at all times.
    /// That is exact only without clock skew, lost data and tombstone purging.
    pub(crate) inspects_disks: bool,
    pub(crate) limits: Limits,
    /// The length of a day in the nodes' own lifecycle workers.
    pub(crate) lifecycle_day_ms: u64,
    /// The settings for reads from a single replica, or `None` if all reads are linearizable.
    pub(crate) local_reads: Option<LocalReads>,
    /// Whether the cluster secret is [rotated](crate::simulation::faults::theft). With at least four nodes, a machine
    /// is also stolen.
    pub(crate) rotates_secret: bool,
    /// The uplink of each node in bytes per second. Empty if bandwidth is unlimited.
    pub(crate) uplinks: Vec<u64>,
    /// The number of [relays], which are the first nodes. It is 0 if all nodes accept connections.
    pub(crate) relays: usize,
    /// Whether the nodes run the worker for [automatic re-replication](healing).
    pub(crate) heals: bool,
    /// The [faults that do not end](lasting), if the run has those instead of random ones.
    pub(crate) lasting: Option<lasting::Plan>,
    /// Whether the run has [disasters] instead of random faults.
    pub(crate) has_disasters: bool,
    /// Whether a [snapshot](crate::simulation::snapshots) includes the node's memory.
    pub(crate) restores_memory: bool,
    /// Whether nodes [lose their connections](crate::simulation::faults::cuts) during requests.
    pub(crate) has_cuts: bool,
    /// Whether the run has the [workload for attributes](crate::simulation::attributes).
    pub(crate) changes_attributes: bool,
    /// The forced rate of a sabotage that triggers randomly.
    pub(crate) sabotage_one_in: Option<u64>,
}

/// The workloads that write objects. Each has its own buckets.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ObjectWorkloads {
    /// The [ordinary clients](crate::simulation::clients).
    pub(crate) ordinary: bool,
    /// The [workload for versions](crate::simulation::versions).
    pub(crate) versions: bool,
    /// The [workload for local reads and searches](crate::simulation::reads).
    pub(crate) reads: bool,
}

/// The parameters of a run with local reads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalReads {
    /// The staleness bound of local reads, in seconds.
    pub(crate) max_stale_s: u32,
    /// For how many seconds a node without a quorum may serve reads, in the buckets that allow that.
    pub(crate) offline_s: u32,
    /// Whether the run starts by cutting off a node for longer than it may serve offline. Random faults rarely last
    /// that long.
    pub(crate) has_outage: bool,
}

/// The magnitude of the errors that any clock can have. [`Feature::WrongClocks`] is separate, because it affects only
/// a minority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ClockSkew {
    None,
    /// Within the skew that a cluster is documented to tolerate.
    Small,
    /// Many minutes.
    Large,
}

impl ObjectWorkloads {
    /// Selects workloads that together use all the features. Both the workload for versions and the one for reads can
    /// combine versioning with local reads and searches, in different ways.
    fn draw(sim: &SimHandle, pace: Pace, features: &Features) -> Self {
        let has = |feature| features.contains(&feature);
        let needs_reads = has(Feature::ReadModes) || has(Feature::Search);
        let versions =
            has(Feature::Locks) || has(Feature::Versions) && (!needs_reads || sim.decide(Choice::VersionsWorkload, 40));
        let reads = needs_reads && (!versions || sim.decide(Choice::ReadsWorkload, 40));
        let mut per_bucket = features.iter().filter(|feature| feature.is_per_bucket());
        let has_only_items = has(Feature::K2v) && per_bucket.all(|feature| *feature == Feature::K2v);
        ObjectWorkloads {
            ordinary: matches!(pace, Pace::Plenty | Pace::Uplinks) || !(versions || reads || has_only_items),
            versions,
            reads,
        }
    }
}

impl Params {
    pub(crate) fn draw(sim: &SimHandle, setup: &Setup) -> Self {
        let filter = setup.profile.filter();
        let paces = filter.paces.iter();
        let paces = paces.flat_map(|(pace, weight)| std::iter::repeat_n(*pace, *weight));
        let pace = sim.choose(Choice::Pace, *sim.pick(&paces.collect::<Vec<_>>()));
        let mut params = Params::with_pace(sim, setup, pace);
        params.force_sizes(sim);
        params.sabotage_one_in = sim.forced(Choice::SabotageOneIn);
        params.rotates_secret = setup.profile == FaultProfile::Rotation;
        params.restores_memory = setup.profile == FaultProfile::Rollbacks;
        params.damage =
            (params.has(Feature::Corruption)).then(|| sim.choose(Choice::Damage, *sim.pick(filter.damages)));
        params.adjust_sizes(sim, setup);
        params.replicas = params.draw_replicas(sim);
        params.clocks = params.draw_clocks(sim);
        params.local_reads = params.has(Feature::ReadModes).then(|| LocalReads {
            max_stale_s: sim.choose(Choice::MaxStaleS, *sim.pick(&[1, 2, 4])),
            offline_s: sim.choose(Choice::OfflineS, *sim.pick(&[3, 6])),
            has_outage: params.workloads.reads && params.injects(FaultClass::Links) && sim.decide(Choice::Outage, 50),
        });
        params.inspects_disks = params.pace == Pace::Storm
            && params.has_only_ordinary_clients()
            && !params.has_victim()
            && !params.has(Feature::WrongClocks);
        // A profile that focuses on something else has these only if the setup forces them.
        let has_everything = matches!(setup.profile, FaultProfile::Any | FaultProfile::Coding);
        let can_cut = params.injects(FaultClass::Links) && params.nodes > 1;
        params.has_cuts = can_cut && sim.choose(Choice::Cuts, has_everything && sim.percent(70));
        params.changes_attributes = sim.choose(Choice::Attributes, has_everything && sim.percent(60));
        params.limits = draw_limits(sim, &params);
        if params.pace == Pace::Uplinks {
            uplinks::adjust(sim, &mut params);
        }
        if setup.profile == FaultProfile::Relays {
            relays::adjust(sim, &mut params);
        }
        if matches!(setup.profile, FaultProfile::Busy | FaultProfile::Idle) {
            busy::adjust(&mut params);
        }
        if setup.profile == FaultProfile::Healing {
            healing::adjust(&mut params);
        }
        if setup.profile == FaultProfile::HealingGuards {
            healing::guards::adjust(&mut params, setup.healing_scenario());
        }
        if setup.profile == FaultProfile::Lasting {
            lasting::adjust(sim, &mut params);
        }
        if setup.profile == FaultProfile::Disasters {
            disasters::adjust(sim, &mut params);
        }
        match setup.sabotage {
            Sabotage::FalseReports => {
                // Frequent anti-entropy repair would fix the rows before any client noticed.
                params.limits.repair_interval_ms = 600_000;
                // A tombstone is only purged if no client overwrites it first.
                params.limits.tombstone_age_s = 1;
                params.key_period = Duration::from_millis(500);
            }
            Sabotage::None | Sabotage::EagerWrites | Sabotage::DirtyReads | Sabotage::FalseRejections => {}
            Sabotage::LostBatches | Sabotage::OldCopies | Sabotage::EmptyPulls => {}
        }
        let limits = setup.forced.override_limits(&params.limits);
        params.limits = limits.expect("the forced limits were validated");
        params
    }

    /// The parameters of a scenario replay, which has no random clients or faults.
    pub(crate) fn for_scenario(nodes: usize, replicas: u8, inspects_disks: bool, limits: Limits) -> Self {
        Params {
            pace: Pace::Varied,
            features: Features::new(),
            workloads: ObjectWorkloads::default(),
            nodes,
            replicas,
            partitions: PARTITIONS,
            clients: 0,
            keys: 0,
            hot_keys: 0,
            fault_time: Duration::ZERO,
            fault_gap: Duration::ZERO,
            layout_gap_max: Duration::ZERO,
            downtime_max: Duration::ZERO,
            key_period: KEY_PERIOD,
            think_time: Duration::ZERO,
            clocks: ClockSkew::None,
            damage: None,
            flush: Duration::ZERO,
            disabled_faults: BTreeSet::new(),
            inspects_disks,
            limits,
            lifecycle_day_ms: DAY_MS,
            local_reads: None,
            rotates_secret: false,
            uplinks: Vec::new(),
            relays: 0,
            heals: false,
            lasting: None,
            has_disasters: false,
            restores_memory: false,
            has_cuts: false,
            changes_attributes: false,
            sabotage_one_in: None,
        }
    }

    fn with_pace(sim: &SimHandle, setup: &Setup, pace: Pace) -> Self {
        let features = setup.features();
        let varied = Params {
            pace,
            workloads: ObjectWorkloads::draw(sim, pace, &features),
            features,
            clients: u32::try_from(sim.between(3, 9)).unwrap_or(3),
            keys: sim.below(6) + 2,
            hot_keys: sim.below(3) + 1,
            fault_time: Duration::from_secs(sim.between(10, 30)),
            fault_gap: Duration::from_millis(sim.between(300, 3_000)),
            layout_gap_max: LAYOUT_GAP_MAX,
            downtime_max: Duration::from_secs(4),
            think_time: Duration::from_millis(sim.between(5, 100)),
            flush: *sim.pick(&FLUSHES_MAX),
            disabled_faults: setup.scale.disabled_faults.clone(),
            ..Params::for_scenario(setup.nodes, 0, false, Limits::default())
        };
        match pace {
            Pace::Varied => varied,
            Pace::Storm => Params {
                partitions: *sim.pick(&[1, 2]),
                clients: u32::try_from(sim.between(6, 10)).unwrap_or(6),
                keys: varied.hot_keys,
                fault_time: Duration::from_millis(sim.between(3_000, 6_000)),
                fault_gap: Duration::from_millis(sim.between(100, 1_000)),
                layout_gap_max: Duration::from_millis(*sim.pick(&[300, 1_000, 3_000])),
                downtime_max: Duration::from_millis(800),
                key_period: Duration::from_millis(sim.between(400, 2_000)),
                think_time: Duration::from_millis(sim.between(2, 40)),
                ..varied
            },
            // One set of keys is used for the entire run. The disks are not slow, so that all are written quickly.
            Pace::Plenty => Params {
                keys: usize::try_from(sim.between(PLENTY_KEYS.0, PLENTY_KEYS.1)).unwrap_or(usize::MAX),
                fault_time: Duration::from_secs(sim.between(4, 10)),
                key_period: Duration::MAX,
                flush: *sim.pick(&FLUSHES_MAX[..2]),
                ..varied
            },
            Pace::Uplinks => Params {
                partitions: 4,
                clients: varied.clients.min(4),
                think_time: Duration::from_millis(sim.between(100, 400)),
                flush: *sim.pick(&FLUSHES_MAX[..2]),
                ..varied
            },
        }
    }

    /// Replaces the sizes and timings that the setup forces. The features and the scale still adjust them afterwards.
    fn force_sizes(&mut self, sim: &SimHandle) {
        self.partitions = sim.choose(Choice::Partitions, self.partitions);
        self.clients = sim.choose(Choice::Clients, self.clients);
        if let Some(keys) = sim.forced(Choice::Keys) {
            (self.keys, self.hot_keys) = (keys, keys);
        }
        for (choice, duration) in [
            (Choice::KeyPeriodMs, &mut self.key_period),
            (Choice::ThinkTimeMs, &mut self.think_time),
            (Choice::FlushMs, &mut self.flush),
            (Choice::FaultGapMs, &mut self.fault_gap),
            (Choice::DowntimeMs, &mut self.downtime_max),
            (Choice::LayoutGapMs, &mut self.layout_gap_max),
        ] {
            *duration = sim.choose_duration(choice, *duration);
        }
    }

    /// Adjusts the sizes and timings to the features and the scale.
    fn adjust_sizes(&mut self, sim: &SimHandle, setup: &Setup) {
        let scale = &setup.scale;
        let ObjectWorkloads { ordinary, versions, reads } = self.workloads;
        let workloads = [ordinary, versions, reads, self.has(Feature::K2v)].map(u32::from);
        let clients = self.clients.min(scale.clients_max);
        self.clients = (clients / workloads.iter().sum::<u32>()).max(2).min(clients);
        self.keys = self.keys.min(scale.keys_max);
        self.hot_keys = self.hot_keys.min(scale.keys_max);
        self.fault_time = self.fault_time.min(scale.fault_time_max());

        // On the slowest disks, clients write little, and one shard move takes most of a run.
        let mut needs_fast_disks = (self.has(Feature::Shards) || reads) && sim.percent(80);
        if self.has(Feature::WrongClocks) || self.has(Feature::Snapshots) {
            // These faults last long, so the load is reduced. Disks are fast, because nodes must notice the faults
            // within a few seconds.
            self.think_time = self.think_time.max(Duration::from_millis(sim.between(60, 300)));
            self.key_period = self.key_period.max(KEY_PERIOD);
            self.partitions = self.partitions.min(4);
            needs_fast_disks = true;
        }
        if self.has(Feature::WrongClocks) {
            self.lifecycle_day_ms = 48_000;
        }
        if self.has(Feature::ReadModes) || versions && self.has(Feature::K2v) {
            self.partitions = self.partitions.min(4);
        }
        if self.has(Feature::Shards) {
            self.partitions = self.partitions.max(4);
            self.layout_gap_max = self.layout_gap_max.min(LAYOUT_GAP_MAX / 2);
        }
        if setup.sabotage == Sabotage::EagerWrites {
            // This bug shows only if nodes crash before their flush ends.
            self.flush = FLUSHES_MAX[2];
        } else if needs_fast_disks {
            self.flush = self.flush.min(FLUSHES_MAX[1]);
        }
    }

    fn draw_replicas(&self, sim: &SimHandle) -> u8 {
        let replicas = match self.pace {
            // With two replicas, a forced layout must do without a majority, and still loses no acknowledged data.
            _ if self.has(Feature::ForcedLayouts) && sim.percent(50) => 2,
            Pace::Storm => *sim.pick(&[1, 2, 3, 3]),
            Pace::Varied | Pace::Plenty | Pace::Uplinks if self.has(Feature::Shards) => 3,
            Pace::Varied | Pace::Plenty | Pace::Uplinks => *sim.pick(&[3, 5]),
        };
        let replicas = sim.choose(Choice::Replicas, replicas);
        u8::try_from(replicas.clamp(self.replicas_min(), self.replicas_max())).unwrap_or(u8::MAX)
    }

    fn draw_clocks(&self, sim: &SimHandle) -> ClockSkew {
        if !self.injects(FaultClass::Clocks) || self.pace == Pace::Storm || self.has(Feature::WrongClocks) {
            return ClockSkew::None;
        }
        // Recovery from large clock errors takes hours, which is too expensive if workers run at short intervals.
        let is_cheap = self.pace == Pace::Varied
            && self.damage != Some(Damage::Decay)
            && !(self.has(Feature::K2v) && (self.workloads.ordinary || self.workloads.versions))
            && !self.workloads.reads
            && !self.rotates_secret
            && [Feature::Shards, Feature::Snapshots, Feature::ForcedLayouts].iter().all(|feature| !self.has(*feature));
        let drawn = match sim.below(100) {
            0..25 => ClockSkew::None,
            25..40 if is_cheap => ClockSkew::Large,
            _ => ClockSkew::Small,
        };
        sim.choose(Choice::ClockSkew, drawn)
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// Whether layouts can have an erasure code or a witness.
    pub(crate) fn has_shares(&self) -> bool {
        self.has(Feature::Coding) || self.has(Feature::Witness)
    }

    /// The number of nodes in the first layout. The others have no role until an operator adds them.
    pub(crate) fn first_members(&self) -> usize {
        if self.has_disasters {
            self.nodes - disasters::SPARE_NODES
        } else {
            self.nodes - self.lasting.map_or(0, lasting::Plan::spare_nodes)
        }
    }

    /// Whether faults of this class are injected.
    pub(crate) fn injects(&self, class: FaultClass) -> bool {
        !self.disabled_faults.contains(&class)
    }

    /// Whether the run injects no faults and keeps its layout.
    pub(crate) fn is_fault_free(&self) -> bool {
        FaultClass::value_variants().iter().all(|class| !self.injects(*class))
    }

    /// Whether [one node](crate::simulation::faults::replacement::VICTIM) can lose data permanently.
    pub(crate) fn has_victim(&self) -> bool {
        self.replicas_min() > 1
    }

    /// Whether the ordinary workload is the only one.
    pub(crate) fn has_only_ordinary_clients(&self) -> bool {
        !(self.workloads.versions || self.workloads.reads || self.has(Feature::K2v))
    }

    /// The lowest replication factor of any layout.
    pub(crate) fn replicas_min(&self) -> usize {
        if self.rotates_secret && self.nodes > 3 { 3 } else { replicas_min(&self.features) }
    }

    /// The highest replication factor without shares. A shard can be split only if there are more nodes than replicas.
    /// [`Pace::Storm`], with its rapid layout changes, has few replicas, so that consecutive layouts share few nodes.
    pub(crate) fn replicas_max(&self) -> usize {
        let nodes = self.nodes - usize::from(self.has(Feature::Shards));
        nodes.min(if self.pace == Pace::Storm { 3 } else { 5 })
    }

    /// Whether the ordinary clients create and delete buckets.
    pub(crate) fn deletes_buckets(&self) -> bool {
        self.workloads.ordinary && matches!(self.pace, Pace::Varied | Pace::Plenty)
    }
}
