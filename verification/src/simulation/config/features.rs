//! The features that a seed selects for a run, each independently of the others.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};

use clap::ValueEnum;
use fastrand::Rng;

use super::setup::{FaultClass, Setup};

/// A feature that clients use in a bucket, or an event that affects the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Feature {
    /// Buckets have versioning.
    Versions,
    /// Versions have retention periods and legal holds. Object Lock also enables versioning in its bucket.
    Locks,
    /// Lifecycle rules expire objects or versions.
    Lifecycle,
    /// Clients use K2V items.
    K2v,
    /// Shards are split and merged.
    Shards,
    /// Clients use bounded, session, offline and content-addressed reads.
    ReadModes,
    /// Clients search for objects.
    Search,
    /// Most objects are encrypted.
    Encryption,
    /// The files of one node are corrupted.
    Corruption,
    /// A minority of the clocks is wrong by years.
    WrongClocks,
    /// One node is restored from an old snapshot.
    Snapshots,
    /// The layout changes repeatedly.
    Layouts,
    /// One node is lost permanently, and a layout is forced without it.
    ForcedLayouts,
    /// Some reads of rows are not cached, and wait for the disk.
    ColdDisks,
    /// Layouts have erasure codes, and buckets switch between coded and copies.
    Coding,
    /// Layouts have a witness.
    Witness,
}

/// The features of a run.
pub type Features = BTreeSet<Feature>;

impl Feature {
    /// All features, in order.
    pub fn all() -> impl Iterator<Item = Feature> {
        Feature::value_variants().iter().copied()
    }

    /// Whether the feature concerns single buckets, rather than the whole cluster.
    pub(crate) fn is_per_bucket(self) -> bool {
        self <= Feature::Encryption
    }

    /// The percentage of the seeds that select the feature.
    fn percent(self) -> u32 {
        match self {
            Feature::WrongClocks | Feature::Snapshots | Feature::ColdDisks => 25,
            Feature::Versions | Feature::Locks | Feature::ReadModes | Feature::Search => 30,
            Feature::Corruption | Feature::ForcedLayouts => 30,
            Feature::Lifecycle | Feature::K2v | Feature::Shards | Feature::Encryption => 40,
            Feature::Coding | Feature::Witness => 25,
            Feature::Layouts => 70,
        }
    }

    /// The lowest replication factor with which the feature loses no acknowledged data.
    fn replicas_min(self) -> usize {
        if matches!(self, Feature::Corruption | Feature::Snapshots) {
            3
        } else if self == Feature::ForcedLayouts {
            2
        } else {
            1
        }
    }

    /// Whether a run with this setup can have the feature.
    fn is_possible(self, setup: &Setup) -> bool {
        let scale = &setup.scale;
        let injects = |class| !scale.disabled_faults.contains(&class);
        let is_supported = match self {
            Feature::Versions | Feature::Lifecycle | Feature::K2v => true,
            Feature::ReadModes | Feature::Search | Feature::Encryption => true,
            Feature::Locks => !scale.excluded.contains(&Feature::Versions),
            Feature::Shards => setup.nodes > 1,
            Feature::Corruption | Feature::Snapshots => setup.nodes >= 3 && injects(FaultClass::Disks),
            Feature::Coding | Feature::Witness => setup.nodes >= 3,
            Feature::ColdDisks => injects(FaultClass::Disks),
            Feature::WrongClocks => injects(FaultClass::Clocks),
            Feature::Layouts => setup.nodes > 1 && injects(FaultClass::Layouts),
            Feature::ForcedLayouts => setup.nodes >= 3 && injects(FaultClass::Layouts),
        };
        is_supported && !scale.excluded.contains(&self)
    }
}

/// The lowest replication factor of any layout in a run with these features.
pub(crate) fn replicas_min(features: &Features) -> usize {
    features.iter().map(|feature| feature.replicas_min()).max().unwrap_or(1)
}

impl Setup {
    /// The features of the run. The seed selects each one independently, and the profile and the scale filter them.
    pub fn features(&self) -> Features {
        let filter = self.profile.filter();
        let mut rng = Rng::with_seed(self.seed);
        let is_required =
            |feature: &Feature| filter.required.contains(feature) || self.scale.required.contains(feature);
        let mut features = Features::new();
        for feature in Feature::all() {
            let is_drawn = rng.u32(..100) < feature.percent() && filter.optional.contains(&feature);
            if (is_drawn || is_required(&feature)) && feature.is_possible(self) {
                features.insert(feature);
            }
        }
        // A shard (a range of a bucket's keys) can be split only if there are more nodes than replicas.
        if features.contains(&Feature::Shards) && replicas_min(&features) >= self.nodes {
            if is_required(&Feature::Shards) {
                features.retain(|feature| feature.replicas_min() < self.nodes);
            } else {
                features.remove(&Feature::Shards);
            }
        }
        features
    }
}

impl Display for Feature {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no feature is hidden").get_name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::FaultProfile;

    #[test]
    fn every_pair_of_features_is_drawn_in_all_four_combinations() {
        let runs: Vec<Features> =
            (0..500).map(|seed| Setup::with_profile(FaultProfile::Any, seed, 4).features()).collect();
        for first in Feature::all() {
            for second in Feature::all().filter(|second| first < *second) {
                let combination = |run: &Features| (run.contains(&first), run.contains(&second));
                let combinations: BTreeSet<_> = runs.iter().map(combination).collect();
                assert_eq!(combinations.len(), 4, "{first} and {second}");
            }
        }
    }

    #[test]
    fn a_filter_changes_only_the_features_that_it_names() {
        for seed in 0..100 {
            let mut setup = Setup::with_profile(FaultProfile::Any, seed, 4);
            let mut expected = setup.features();
            setup.scale.required.insert(Feature::K2v);
            setup.scale.excluded.insert(Feature::Search);
            expected.insert(Feature::K2v);
            expected.remove(&Feature::Search);
            assert_eq!(setup.features(), expected);
        }
    }

    #[test]
    fn three_nodes_cannot_have_both_shards_and_corruption() {
        for seed in 0..100 {
            let features = Setup::with_profile(FaultProfile::Shards, seed, 3).features();
            assert!(features.contains(&Feature::Shards) && !features.contains(&Feature::Corruption));
        }
    }
}
