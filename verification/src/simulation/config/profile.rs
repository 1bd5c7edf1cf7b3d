//! The profiles: named filters of the [features](super::features) and the *paces* (sets of sizes and timings) that a
//! seed can select.

use std::fmt::{self, Display, Formatter};

use clap::ValueEnum;
use serde::Deserialize;

use super::features::Feature::{
    self, Corruption, Encryption, K2v, Layouts, Lifecycle, Locks, ReadModes, Search, Shards, Snapshots, Versions,
    WrongClocks,
};
use super::setup::Scale;

/// A filter of the features and paces that a seed can select.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum FaultProfile {
    /// No filter: any features, at any pace.
    #[default]
    Any,
    /// Ordinary objects, under layout changes and faults of every kind, with pauses.
    Varied,
    /// A few seconds of layout changes in rapid succession, with a different delay on each connection, while all
    /// clients use a few keys.
    Storm,
    /// Like `varied`, with a bucket of thousands of keys: listings have many pages, syncs many rows, and anti-entropy
    /// many leaves.
    Plenty,
    /// Files of one node are permanently corrupted, truncated and lost. Requires at least three nodes.
    Decay,
    /// Versions, Object Lock and lifecycle rules.
    Versions,
    /// K2V items.
    K2v,
    /// Shards, with or without versions.
    Shards,
    /// Read modes and searches, with or without shards and versions.
    Reads,
    /// A minority of the clocks is wrong by years.
    Dates,
    /// One node is restored from an old snapshot. Requires at least three nodes.
    Snapshots,
    /// Large objects, repairs and rebalances on uplinks as slow as 2 Mbit/s. No transfer may fail before the faults of
    /// `varied` start, or after they end.
    Uplinks,
    /// No faults, but 100 ms between sites, a key that is overwritten without pause, and mass deletions. No read,
    /// listing or tag change may fail.
    Busy,
    /// A node dies and returns while the others crash, and is left out and readmitted automatically. Uses at least four
    /// nodes.
    Healing,
    /// No random faults, but one scenario for each guard of automatic re-replication. The seed selects the scenario, and
    /// with it the number of nodes.
    HealingGuards,
    /// The cluster secret is rotated while objects are encrypted, and a stolen machine is revoked.
    Rotation,
    /// Faults that do not end: small disks fill up, a node stays dead, and rows lose every copy. An operator only deletes
    /// data, adds capacity or replaces nodes. Uses at least three nodes.
    Lasting,
    /// Like `snapshots`, but the snapshot includes the node's memory, so the node continues without a restart.
    Rollbacks,
    /// Like `uplinks`, but only one or two nodes accept connections, and relay those between the others.
    Relays,
    /// Erasure codes on up to seven nodes, with any other features.
    Coding,
    /// Faults beyond the tolerance: nodes die and return, and data is destroyed on several nodes. An operator replaces,
    /// forces and adopts. Uses three to seven nodes, and two spare ones.
    Disasters,
    /// No faults, but distant sites, and permissions that are revoked while caches expire.
    Idle,
}

/// The sizes and timings of a run. Each is described at the [`FaultProfile`] of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Pace {
    Varied,
    Storm,
    Plenty,
    Uplinks,
}

/// How the files of a node are corrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Damage {
    /// Bits flip in the log and in blocks. If the node then fails to start, its disk is restored.
    BitRot,
    /// Files are [damaged permanently](crate::simulation::faults::decay). If the node then fails to start, it is
    /// replaced.
    Decay,
}

/// The choices that a profile leaves to the seed.
pub(super) struct Filter {
    /// The features of every run.
    pub(super) required: &'static [Feature],
    /// The features that a seed can add.
    pub(super) optional: &'static [Feature],
    /// The paces, each with its weight.
    pub(super) paces: &'static [(Pace, usize)],
    pub(super) damages: &'static [Damage],
    /// The numbers of nodes that consecutive seeds use by default.
    nodes: &'static [usize],
    /// The most clients, keys and seconds of faults.
    bounds: (u32, usize, u64),
}

/// The defaults of the profiles that focus on one feature.
const FEATURE: Filter = Filter {
    required: &[],
    optional: &[Corruption, Layouts],
    paces: &[(Pace::Varied, 7), (Pace::Storm, 3)],
    damages: &[Damage::BitRot, Damage::Decay],
    nodes: &[3, 4, 3, 5],
    bounds: (9, 7, 30),
};

/// The defaults of the profiles that use only ordinary objects.
const ORDINARY: Filter =
    Filter { required: &[Layouts], optional: &[], paces: &[(Pace::Varied, 1)], nodes: &[3, 1, 3, 5], ..FEATURE };

impl FaultProfile {
    pub(super) fn filter(self) -> Filter {
        match self {
            FaultProfile::Any => Filter {
                optional: Feature::value_variants(),
                paces: &[(Pace::Varied, 15), (Pace::Storm, 8), (Pace::Plenty, 1), (Pace::Uplinks, 1)],
                nodes: &[4, 3, 4, 5, 4, 3, 4, 5, 4, 3, 1],
                bounds: (10, 5_000, 30),
                ..FEATURE
            },
            FaultProfile::Varied => Filter { optional: &[Corruption], damages: &[Damage::BitRot], ..ORDINARY },
            FaultProfile::Storm => {
                Filter { paces: &[(Pace::Storm, 1)], nodes: &[5, 4, 5, 3], bounds: (10, 3, 6), ..ORDINARY }
            }
            FaultProfile::Plenty => Filter { paces: &[(Pace::Plenty, 1)], bounds: (9, 5_000, 10), ..ORDINARY },
            FaultProfile::Uplinks | FaultProfile::Relays => {
                Filter { paces: &[(Pace::Uplinks, 1)], nodes: FEATURE.nodes, bounds: (4, 3, 30), ..ORDINARY }
            }
            FaultProfile::Busy | FaultProfile::Idle | FaultProfile::HealingGuards => {
                Filter { required: &[], nodes: FEATURE.nodes, ..ORDINARY }
            }
            FaultProfile::Healing => Filter {
                required: &[],
                optional: &[
                    Versions,
                    Locks,
                    Lifecycle,
                    K2v,
                    Shards,
                    ReadModes,
                    Search,
                    Encryption,
                    Corruption,
                    Layouts,
                    Feature::ForcedLayouts,
                    Feature::Coding,
                    Feature::Witness,
                ],
                nodes: &[4, 4, 5],
                bounds: (3, 3, 15),
                ..ORDINARY
            },
            FaultProfile::Rotation => Filter {
                required: &[Encryption],
                optional: &[Versions, Locks, K2v, Shards, ReadModes, Layouts],
                paces: &[(Pace::Varied, 1)],
                nodes: &[4, 5, 4, 3, 4, 1],
                bounds: (6, 5, 30),
                ..FEATURE
            },
            FaultProfile::Lasting => Filter {
                required: &[Shards],
                optional: &[Feature::Coding, Feature::Witness],
                nodes: &[3, 4, 3, 5, 3, 4, 6, 5],
                ..ORDINARY
            },
            FaultProfile::Disasters => Filter {
                required: &[],
                optional: &[Shards, Feature::Coding, Feature::Witness],
                nodes: &[3, 4, 3, 5],
                ..ORDINARY
            },
            FaultProfile::Coding => Filter {
                required: &[Feature::Coding],
                optional: Feature::value_variants(),
                nodes: &[3, 4, 6, 3, 5, 4, 7],
                bounds: (6, 5, 30),
                ..FEATURE
            },
            FaultProfile::Decay => {
                Filter { required: &[Corruption], damages: &[Damage::Decay], nodes: &[3, 3, 5, 4], ..ORDINARY }
            }
            FaultProfile::Dates => Filter { required: &[WrongClocks], bounds: (4, 3, 30), ..ORDINARY },
            FaultProfile::Snapshots | FaultProfile::Rollbacks => {
                Filter { required: &[Snapshots], nodes: &[3, 3, 5, 4], bounds: (4, 3, 30), ..ORDINARY }
            }
            FaultProfile::Versions => Filter { required: &[Versions, Locks, Lifecycle], bounds: (9, 3, 30), ..FEATURE },
            FaultProfile::K2v => Filter { required: &[K2v], bounds: (9, 6, 30), ..FEATURE },
            FaultProfile::Shards => Filter {
                required: &[Shards],
                optional: &[Versions, Lifecycle, Corruption, Layouts],
                nodes: &[4, 4, 5, 4],
                ..FEATURE
            },
            FaultProfile::Reads => Filter {
                required: &[ReadModes, Search],
                optional: &[Versions, Shards, Corruption, Layouts],
                nodes: &[3, 4, 4, 5],
                bounds: (9, 3, 20),
                ..FEATURE
            },
        }
    }

    /// The largest parameters that any seed generates with this profile.
    pub fn scale(self) -> Scale {
        let (clients_max, keys_max, fault_time_max_s) = self.filter().bounds;
        Scale {
            clients_max,
            keys_max,
            fault_time_max_s,
            disabled_faults: [].into(),
            required: [].into(),
            excluded: [].into(),
        }
    }

    /// The number of nodes that a seed uses unless another one is requested.
    pub fn nodes(self, seed: u64) -> usize {
        let counts = self.filter().nodes;
        counts[usize::try_from(seed % counts.len() as u64).unwrap_or(0)]
    }
}

impl Display for FaultProfile {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no profile is hidden").get_name())
    }
}
