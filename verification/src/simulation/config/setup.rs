//! The inputs that identify a run: its seed, fault profile, size and injected bug.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use clap::ValueEnum;

use super::features::Features;
use super::forced::{Choice, Forced};
use super::profile::FaultProfile;
use crate::simulation::Sabotage;

/// The inputs of a run. They determine every random choice in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setup {
    /// The seed of the random number generator.
    pub seed: u64,
    /// The number of nodes.
    pub nodes: usize,
    /// The filter of the features and paces (sets of sizes and timings) that the seed can select.
    pub profile: FaultProfile,
    /// The injected bug, if any.
    pub sabotage: Sabotage,
    /// Upper bounds on the size of the run.
    pub scale: Scale,
    /// The random choices that the seed does not make.
    pub forced: Forced,
}

/// Bounds on the parameters that a seed generates, which are lowered to shrink a failing run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scale {
    /// The maximum number of clients.
    pub clients_max: u32,
    /// The maximum number of keys in concurrent use.
    pub keys_max: usize,
    /// The maximum duration of the fault phase, in seconds.
    pub fault_time_max_s: u64,
    /// The classes of faults that are disabled.
    pub disabled_faults: BTreeSet<FaultClass>,
    /// The features that the run has regardless of its seed, if the cluster is large enough for them.
    pub required: Features,
    /// The features that the run does not have, even if its profile requires them.
    pub excluded: Features,
}

/// A class of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum FaultClass {
    /// Nodes crash.
    Processes,
    /// Connections are cut; messages are lost, duplicated and delayed.
    Links,
    /// Disks fill up, fail and corrupt data.
    Disks,
    /// Clocks jump and drift.
    Clocks,
    /// The layout changes repeatedly.
    Layouts,
}

impl Setup {
    /// A full-size run with the `varied` profile and no injected bug.
    pub fn new(seed: u64, nodes: usize) -> Self {
        Setup {
            seed,
            nodes,
            profile: FaultProfile::Varied,
            sabotage: Sabotage::None,
            scale: Scale::default(),
            forced: Forced::default(),
        }
    }

    /// The number that selects the scenario of the profile `healing-guards`.
    pub(crate) fn healing_scenario(&self) -> u64 {
        self.forced.value(Choice::HealingScenario, 0).unwrap_or(self.seed)
    }

    /// A full-size run with this profile.
    pub fn with_profile(profile: FaultProfile, seed: u64, nodes: usize) -> Self {
        Setup { profile, scale: profile.scale(), ..Setup::new(seed, nodes) }
    }
}

impl Default for Scale {
    /// The scale of the `varied` profile.
    fn default() -> Self {
        FaultProfile::Varied.scale()
    }
}

impl Scale {
    /// The scales that reduce this one in a single dimension.
    pub fn smaller(&self) -> Vec<Scale> {
        let mut smaller: Vec<Scale> = FaultClass::value_variants()
            .iter()
            .filter(|class| !self.disabled_faults.contains(class))
            .map(|class| self.without(*class))
            .collect();
        for feature in &self.required {
            let mut scale = self.clone();
            scale.required.remove(feature);
            scale.excluded.insert(*feature);
            smaller.push(scale);
        }
        let clients_max = self.clients_max.div_ceil(2);
        let keys_max = self.keys_max.div_ceil(2);
        let fault_time_max_s = self.fault_time_max_s.div_ceil(2);
        smaller.push(Scale { fault_time_max_s, ..self.clone() });
        smaller.push(Scale { clients_max, ..self.clone() });
        smaller.push(Scale { keys_max, ..self.clone() });
        smaller.retain(|scale| scale != self);
        smaller
    }

    /// The maximum duration of the fault phase.
    pub(crate) fn fault_time_max(&self) -> Duration {
        Duration::from_secs(self.fault_time_max_s)
    }

    fn without(&self, class: FaultClass) -> Scale {
        let mut scale = self.clone();
        scale.disabled_faults.insert(class);
        scale
    }
}

impl Display for FaultClass {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            FaultClass::Processes => "processes",
            FaultClass::Links => "links",
            FaultClass::Disks => "disks",
            FaultClass::Clocks => "clocks",
            FaultClass::Layouts => "layouts",
        })
    }
}

impl Display for Setup {
    /// Formats the arguments of `simulate` that reproduce the run.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let scale = &self.scale;
        let full_scale = self.profile.scale();
        write!(f, "--seed {} --nodes {} --profile {}", self.seed, self.nodes, self.profile)?;
        if self.sabotage != Sabotage::None {
            write!(f, " --sabotage {}", self.sabotage)?;
        }
        if scale.clients_max != full_scale.clients_max {
            write!(f, " --clients-max {}", scale.clients_max)?;
        }
        if scale.keys_max != full_scale.keys_max {
            write!(f, " --keys-max {}", scale.keys_max)?;
        }
        if scale.fault_time_max_s != full_scale.fault_time_max_s {
            write!(f, " --safety-max-s {}", scale.fault_time_max_s)?;
        }
        for (flag, features) in [("with", &scale.required), ("without", &scale.excluded)] {
            if !features.is_empty() {
                let names: Vec<String> = features.iter().map(ToString::to_string).collect();
                write!(f, " --{flag} {}", names.join(","))?;
            }
        }
        for class in &scale.disabled_faults {
            write!(f, " --spare {class}")?;
        }
        self.forced.fmt(f)
    }
}
