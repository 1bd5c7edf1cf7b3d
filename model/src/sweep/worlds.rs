//! The worlds that a [sweep](super) searches: the operations and options of each, and how a case becomes a world.

use trellis_spec::flaw::Flaw;

use super::feature::Feature::{
    self, Annotations, BlockCollection, BucketDeletion, Conditions, Corruption, ForcedLayouts, Items, Lifecycle,
    Listings, Locks, Snapshots, StaleClients, Versions, WrongClocks,
};
use super::feature::{Setting, Settings};
use super::scripts::multisets;
use crate::claim::{Size, Subject, WorldConfig};
use crate::operations::script::Script;
use crate::worlds::annotations::AnnotationWorld;
use crate::worlds::date::DateWorld;
use crate::worlds::derived_rows::DerivedRowWorld;
use crate::worlds::lifecycle_pause::LifecycleWorld;
use crate::worlds::recovery::{self, RecoveryWorld};
use crate::worlds::replica_step::ReplicaStepWorld;
use crate::worlds::rows::search::invariant;
use crate::worlds::rows::{Clocks, Collection, Comparing, DiskLoss, Disks, World};
use crate::worlds::shards::{self, Bucket, LocalReads, Moves, ShardWorld};
use crate::worlds::sole_replica::SoleReplicaWorld;
use crate::worlds::stale_copy::StaleCopyWorld;
use crate::worlds::versions::{self, VersionWorld};

/// A part of a script, and the features that it uses.
pub(super) type Word = (&'static str, &'static [Feature]);

/// A world, with everything that a sweep varies in it.
pub(super) struct SweptWorld {
    /// The name that `--world` accepts.
    pub(super) name: &'static str,
    /// The features of every case.
    pub(super) features: &'static [Feature],
    pub(super) scripts: Scripts,
    pub(super) options: &'static [Setting],
    pub(super) strategy: Strategy,
    /// Whether a size uses this kind of world.
    pub(super) is_kind_of: fn(&Size) -> bool,
    pub(super) build: fn(&'static str, Settings, Option<Flaw>) -> Subject,
}

/// The scripts of a world.
pub(super) enum Scripts {
    /// Every sequence of these operations, divided among clients in every way.
    Clients {
        /// The alternative operations that run before the search starts.
        preludes: &'static [Word],
        operations: &'static [Word],
    },
    /// The world has no clients. Its scripts list events or replicas.
    Listed(fn() -> Vec<String>),
}

/// How the cases of a world are searched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Strategy {
    /// Breadth first, because the cases are small enough to be exhausted.
    BreadthFirst,
    /// Breadth first, and by random walks until a case is exhausted.
    Both,
    /// By random walks, because violations are too deep for a breadth-first search.
    Walks,
}

const NO_PRELUDE: Word = ("", &[]);
/// The null version can be locked only after a reconciliation, so the two count as one operation.
const LOCK_NULL: Word = ("Z;KN", &[Locks]);

const VERSION_OPTIONS: &[Setting] = &[
    Setting::LayoutChange,
    Setting::TwoLayouts,
    Setting::Purges,
    Setting::Crashes,
    Setting::Skew,
    Setting::FastClock,
    Setting::ShortScans,
];
const VERSIONED_SHARD_OPTIONS: &[Setting] = &[
    Setting::Split,
    Setting::Merge,
    Setting::LocalReads,
    Setting::LayoutChange,
    Setting::Purges,
    Setting::Crashes,
    Setting::Skew,
];

pub(super) static WORLDS: &[SweptWorld] = &[
    SweptWorld {
        name: "rows",
        features: &[],
        scripts: Scripts::Clients {
            preludes: &[NO_PRELUDE],
            operations: &[
                ("W", &[]),
                ("DEL", &[]),
                ("R", &[]),
                ("INM", &[Conditions]),
                ("IM", &[Conditions]),
                ("CDEL", &[Conditions]),
                ("LIST", &[Listings]),
                ("DROP", &[BucketDeletion]),
            ],
        },
        options: &[
            Setting::LayoutChange,
            Setting::SingleReplica,
            Setting::Digests,
            Setting::MinorityLost,
            Setting::MajorityLost,
            Setting::MajorityReplaced,
            Setting::Purges,
            Setting::Corruption,
            Setting::Crashes,
            Setting::Skew,
            Setting::InternalWrites,
        ],
        strategy: Strategy::Walks,
        is_kind_of: |size| matches!(size.particulars, WorldConfig::Rows(_)),
        build: row_world,
    },
    SweptWorld {
        name: "versions",
        features: &[Versions],
        scripts: Scripts::Clients {
            preludes: &[("W", &[])],
            operations: &[
                ("W", &[]),
                ("M", &[]),
                ("N", &[]),
                ("R", &[]),
                ("INM", &[Conditions]),
                ("IM0", &[Conditions]),
                ("CM0", &[Conditions]),
                ("L", &[Listings]),
                ("A0", &[]),
                ("D0", &[]),
                ("K0", &[Locks]),
            ],
        },
        options: VERSION_OPTIONS,
        strategy: Strategy::Walks,
        is_kind_of: |size| matches!(size.particulars, WorldConfig::Versions(setup) if !setup.has_gates),
        build: |script, settings, flaw| version_world(script, settings, flaw, false),
    },
    SweptWorld {
        name: "legacy-versions",
        features: &[Versions],
        scripts: Scripts::Clients {
            preludes: &[NO_PRELUDE, LOCK_NULL],
            operations: &[
                ("V", &[StaleClients]),
                ("VMN", &[StaleClients, Conditions]),
                ("Q", &[StaleClients]),
                ("W", &[]),
                ("N", &[]),
                ("R", &[]),
                ("IMN", &[Conditions]),
                ("L", &[Listings]),
                ("DN", &[]),
                LOCK_NULL,
            ],
        },
        options: VERSION_OPTIONS,
        strategy: Strategy::Walks,
        is_kind_of: |size| matches!(size.particulars, WorldConfig::Versions(setup) if setup.has_gates || setup.legacy_replicas > 0),
        build: |script, settings, flaw| version_world(script, settings, flaw, true),
    },
    SweptWorld {
        name: "shards",
        features: &[],
        scripts: Scripts::Clients {
            preludes: &[NO_PRELUDE, ("W", &[])],
            operations: &[
                ("W", &[]),
                ("DEL", &[]),
                ("R", &[]),
                ("INM", &[Conditions]),
                ("IM", &[Conditions]),
                ("LIST", &[Listings]),
                ("DROP", &[BucketDeletion]),
            ],
        },
        options: &[
            Setting::Split,
            Setting::Merge,
            Setting::Moves,
            Setting::LocalReads,
            Setting::LayoutChange,
            Setting::Purges,
            Setting::BlockCollection,
            Setting::Crashes,
            Setting::Skew,
        ],
        strategy: Strategy::Walks,
        is_kind_of: |size| has_bucket(size, Bucket::Unversioned),
        build: |script, settings, flaw| shard_world(script, settings, flaw, Bucket::Unversioned),
    },
    SweptWorld {
        name: "versioned-shards",
        features: &[Versions],
        scripts: Scripts::Clients {
            preludes: &[("W", &[])],
            operations: &[
                ("W", &[]),
                ("M", &[]),
                ("R", &[]),
                ("IM0", &[Conditions]),
                ("L", &[Listings]),
                ("A0", &[]),
                ("D0", &[]),
                ("K0", &[Locks]),
            ],
        },
        options: VERSIONED_SHARD_OPTIONS,
        strategy: Strategy::Walks,
        is_kind_of: |size| has_bucket(size, Bucket::Versioned),
        build: |script, settings, flaw| shard_world(script, settings, flaw, Bucket::Versioned),
    },
    SweptWorld {
        name: "legacy-shards",
        features: &[Versions],
        scripts: Scripts::Clients {
            preludes: &[NO_PRELUDE, LOCK_NULL],
            operations: &[
                ("V", &[StaleClients]),
                ("V!", &[StaleClients]),
                ("Q", &[StaleClients]),
                ("W", &[]),
                ("R", &[]),
                ("IMN", &[Conditions]),
                ("DN", &[]),
                LOCK_NULL,
            ],
        },
        options: VERSIONED_SHARD_OPTIONS,
        strategy: Strategy::Walks,
        is_kind_of: |size| has_bucket(size, Bucket::Legacy),
        build: |script, settings, flaw| shard_world(script, settings, flaw, Bucket::Legacy),
    },
    SweptWorld {
        name: "recovery",
        features: &[ForcedLayouts],
        scripts: Scripts::Clients {
            preludes: &[
                NO_PRELUDE,
                ("W", &[]),
                ("I", &[Items]),
                ("W;ON;W", &[Versions]),
                ("W;ON;OFF;ON;LOCK;K", &[Versions, Locks]),
            ],
            operations: &[
                ("W", &[]),
                ("DEL", &[]),
                ("ON", &[Versions]),
                ("OFF", &[Versions]),
                ("ON;LOCK;K", &[Versions, Locks]),
                ("I", &[Items]),
                ("GC", &[BlockCollection]),
                ("DROP", &[BucketDeletion]),
            ],
        },
        options: &[Setting::Split, Setting::Moves, Setting::SecondForce, Setting::Crashes, Setting::TwoNodes],
        strategy: Strategy::Walks,
        is_kind_of: |size| matches!(size.particulars, WorldConfig::Recovery(_)),
        build: recovery_world,
    },
    SweptWorld {
        name: "annotations",
        features: &[Annotations, Versions, WrongClocks],
        scripts: Scripts::Clients {
            preludes: &[NO_PRELUDE, ("A", &[])],
            operations: &[
                ("G", &[]),
                ("P", &[]),
                ("D", &[]),
                ("B", &[Locks]),
                ("H", &[Locks]),
                ("U", &[Locks]),
                ("V", &[Locks]),
                ("C", &[Locks]),
            ],
        },
        options: &[],
        strategy: Strategy::BreadthFirst,
        is_kind_of: |size| matches!(size.particulars, WorldConfig::Annotations),
        build: |script, _, flaw| Subject::Annotations(AnnotationWorld::new(script, flaw)),
    },
    SweptWorld {
        name: "lifecycle-pause",
        features: &[Lifecycle, ForcedLayouts],
        scripts: Scripts::Listed(|| (1..=6).flat_map(|length| multisets("WRCSF", length)).collect()),
        options: &[],
        strategy: Strategy::BreadthFirst,
        is_kind_of: |size| matches!(size.particulars, WorldConfig::Lifecycle),
        build: |script, _, flaw| Subject::Lifecycle(LifecycleWorld::new(script, flaw)),
    },
    SweptWorld {
        name: "sole-replica",
        features: &[Corruption, Versions],
        scripts: Scripts::Listed(sole_replica_scripts),
        options: &[],
        strategy: Strategy::BreadthFirst,
        is_kind_of: |size| matches!(size.particulars, WorldConfig::SoleReplica),
        build: |script, _, flaw| Subject::SoleReplica(SoleReplicaWorld::new(script, flaw)),
    },
    SweptWorld {
        name: "derived-rows",
        features: &[Corruption],
        scripts: Scripts::Listed(|| {
            (["gate", "ceiling", "watermark", "reference", "version"].map(str::to_owned)).into()
        }),
        options: &[],
        strategy: Strategy::BreadthFirst,
        is_kind_of: |size| matches!(size.particulars, WorldConfig::DerivedRow),
        build: |script, _, flaw| Subject::DerivedRow(DerivedRowWorld::new(script, flaw)),
    },
    SweptWorld {
        name: "replica-step",
        features: &[Versions],
        scripts: Scripts::Listed(|| (["marks", "corruption", "input"].map(str::to_owned)).into()),
        options: &[],
        strategy: Strategy::BreadthFirst,
        is_kind_of: |size| matches!(size.particulars, WorldConfig::ReplicaStep),
        build: |script, _, flaw| Subject::ReplicaStep(ReplicaStepWorld::new(script, flaw)),
    },
    SweptWorld {
        name: "stale-copy",
        features: &[Snapshots, Feature::Crashes],
        scripts: Scripts::Listed(stale_copy_scripts),
        options: &[],
        strategy: Strategy::BreadthFirst,
        is_kind_of: |size| matches!(size.particulars, WorldConfig::StaleCopy),
        build: |script, _, flaw| Subject::StaleCopy(StaleCopyWorld::new(script, flaw, None)),
    },
    SweptWorld {
        name: "date",
        features: &[WrongClocks, Feature::Crashes],
        scripts: Scripts::Listed(|| (1..=5).map(|nodes| "ABCDE"[..nodes].to_owned()).collect()),
        options: &[],
        strategy: Strategy::BreadthFirst,
        is_kind_of: |size| matches!(size.particulars, WorldConfig::Date),
        build: |script, _, flaw| Subject::Date(DateWorld::new(script, flaw)),
    },
];

fn has_bucket(size: &Size, bucket: Bucket) -> bool {
    matches!(size.particulars, WorldConfig::Shards(setup) if setup.bucket == bucket)
}

fn row_world(script: &'static str, settings: Settings, flaw: Option<Flaw>) -> Subject {
    const ABC: &[u8] = &[0, 1, 2];
    let mut world = World::new(Script::parse(script).expect("enumerated scripts are well formed"), 3);
    world.clocks = Clocks::InOrder;
    if !settings.has(Setting::InternalWrites) {
        world.write_once("AB-");
    }
    for option in settings.enabled() {
        match option {
            Setting::LayoutChange => world.set_layouts(&[ABC, &[1, 2, 3]]),
            Setting::SingleReplica => world.set_layouts(&[&[0], &[0, 1]]),
            Setting::Digests => world.comparing = Comparing::First,
            Setting::MinorityLost => world.force(&[ABC, &[0, 1, 3]], 2, &[2]),
            Setting::MajorityLost => world.force(&[ABC, &[0]], 2, &[1, 2]),
            Setting::MajorityReplaced => world.force(&[ABC, &[0, 3, 4]], 2, &[1, 2]),
            Setting::Purges => world.collection = Collection::On,
            Setting::Corruption => world.disk_loss = DiskLoss::CorruptRow,
            Setting::Crashes => world.disks = Disks::Grouped { crashes: 1 },
            Setting::Skew => world.clocks = Clocks::AnyOrder,
            Setting::Split | Setting::Merge | Setting::Moves | Setting::LocalReads | Setting::TwoLayouts => {}
            Setting::SecondForce | Setting::BlockCollection | Setting::FastClock => {}
            Setting::InternalWrites | Setting::ShortScans | Setting::TwoNodes => {}
        }
    }
    // The invariants assume that no replica loses a row, and a sync skips the rows of a deleted bucket.
    let may_lose_rows = world.force.is_some() || world.disk_loss != DiskLoss::Never || world.script.has_gate();
    if world.has_transitions() && !may_lose_rows {
        world.claims = invariant::of_layouts();
        world.claims.push(invariant::of_settling());
    }
    if let Some(flaw) = flaw {
        world.protocol = world.protocol.without_guard(flaw);
    }
    Subject::Rows(Box::new(world))
}

fn version_world(script: &'static str, settings: Settings, flaw: Option<Flaw>, is_legacy: bool) -> Subject {
    let setup = versions::Setup {
        rounds: 30,
        skews_clocks: settings.has(Setting::Skew),
        times_out: true,
        crashes: settings.has(Setting::Crashes),
        purges: settings.has(Setting::Purges),
        changes_view: settings.has(Setting::TwoLayouts),
        syncs: settings.has(Setting::LayoutChange),
        cuts_scans: settings.has(Setting::ShortScans),
        has_gates: is_legacy,
        suspends_last: false,
        has_fast_clock: settings.has(Setting::FastClock),
        has_near_replicas: true,
        has_silent_replica: false,
        hides_null_promise: false,
        legacy_replicas: if is_legacy { 3 } else { 0 },
        only: None,
    };
    Subject::Versions(VersionWorld::new(script, setup, flaw))
}

fn shard_world(script: &'static str, settings: Settings, flaw: Option<Flaw>, bucket: Bucket) -> Subject {
    let moves = [(Setting::Split, Moves::Split), (Setting::Merge, Moves::Merge), (Setting::Moves, Moves::Chain)];
    let moves = moves.into_iter().find(|(option, _)| settings.has(*option));
    let has_faults = settings.has(Setting::Crashes);
    let purges = settings.has(Setting::Purges);
    let setup = shards::Setup {
        replicas: [3, 3],
        moves: moves.map_or(Moves::Fixed, |(_, moves)| moves),
        bucket,
        layouts: [settings.has(Setting::LayoutChange); 2],
        stamps: 16,
        rounds: 30,
        repairs: if purges { 4 } else { 0 },
        skews_clocks: settings.has(Setting::Skew),
        delays: true,
        crashes: has_faults,
        has_near_replicas: true,
        duplicates: has_faults,
        purges,
        local: settings.has(Setting::LocalReads).then_some(LocalReads { comparisons: 8, only: None }),
        opening: "",
    };
    let world = ShardWorld::new(script, setup, flaw);
    Subject::Shards(if settings.has(Setting::BlockCollection) { world.with_collector() } else { world })
}

fn recovery_world(script: &'static str, settings: Settings, flaw: Option<Flaw>) -> Subject {
    let is_split = settings.has(Setting::Split);
    let has_moves = settings.has(Setting::Moves);
    let setup = recovery::Setup {
        keys: if has_moves { 3 } else { 1 + usize::from(is_split) },
        splits: is_split.into(),
        moves: if has_moves { 4 } else { 0 },
        nodes: 1 + usize::from(settings.has(Setting::TwoNodes)),
        forces: 1 + u8::from(settings.has(Setting::SecondForce)),
        faults: settings.has(Setting::Crashes),
    };
    Subject::Recovery(RecoveryWorld::new(script, setup, flaw))
}

/// Up to three replicas, of which a majority received the write. Otherwise the write was not acknowledged, and settling
/// the row may discard it.
fn sole_replica_scripts() -> Vec<String> {
    let scripts = (1..=3).flat_map(|replicas| multisets("IBH-", replicas));
    let was_acknowledged = |script: &String| 2 * script.matches('-').count() < script.len();
    scripts.filter(was_acknowledged).collect()
}

/// A restore with writes and starts, or any other events without a restore. A snapshot is detected only if the history
/// of starts is complete; see `docs/design/stale-copies.md`.
fn stale_copy_scripts() -> Vec<String> {
    let restored = (1..=5).flat_map(|length| multisets("WSF", length));
    let others = (1..=4).flat_map(|length| multisets("WSFUOLP", length));
    restored.map(|events| events + "R").chain(others).collect()
}
