//! The options of `simulate` that describe the [`Setup`] of a run. Tests describe their runs with the same options.

use std::str::FromStr;

use clap::{Args, Command, FromArgMatches};

use super::features::Feature;
use super::forced::Forced;
use super::profile::FaultProfile;
use super::setup::{FaultClass, Scale, Setup};
use crate::simulation::Sabotage;

/// The setups of consecutive seeds.
#[derive(Args, Clone, Debug)]
pub struct SetupOptions {
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// A filter of the features that a seed can select.
    #[arg(long, value_enum, default_value_t)]
    profile: FaultProfile,
    /// Features that every run has, separated by commas.
    #[arg(long = "with", value_enum, value_delimiter = ',')]
    required: Vec<Feature>,
    /// Features that no run has, separated by commas.
    #[arg(long = "without", value_enum, value_delimiter = ',')]
    excluded: Vec<Feature>,
    /// The number of nodes. With 0, the seed selects between 1 and 5, or up to 7 with `--profile coding`.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u16).range(..=7))]
    nodes: u16,
    /// Inject a bug, to verify that it is detected.
    #[arg(long, value_enum, default_value_t)]
    sabotage: Sabotage,
    /// An upper bound on the number of clients that the seed chooses.
    #[arg(long)]
    clients_max: Option<u32>,
    /// An upper bound on the number of concurrently used keys that the seed chooses: thousands with `--profile plenty`.
    #[arg(long, value_parser = at_least_one)]
    keys_max: Option<usize>,
    /// An upper bound on the duration of fault injection that the seed chooses, in seconds.
    #[arg(long = "safety-max-s")]
    fault_time_max_s: Option<u64>,
    /// A class of faults to disable. Can be repeated.
    #[arg(long = "spare", value_enum)]
    disabled_faults: Vec<FaultClass>,
    /// Force random choices, each as CHOICE=VALUE. --help lists the choices.
    #[arg(long = "force", value_name = "CHOICE=VALUE", num_args = 1.., long_help = Forced::help())]
    forced: Vec<String>,
}

impl SetupOptions {
    /// The setup of the seed that is `number` after the first, or an error message if the options are invalid.
    pub fn setup(&self, number: u64) -> Result<Setup, String> {
        let mut setup = self.unforced_setup(number);
        if let Some(message) = self.excessive_bound().or_else(|| self.impossible_feature()) {
            return Err(message);
        }
        for assignment in &self.forced {
            setup.forced.add(assignment)?;
        }
        Ok(setup)
    }

    fn unforced_setup(&self, number: u64) -> Setup {
        let seed = self.seed.wrapping_add(number);
        let full_scale = self.profile.scale();
        let nodes = match self.nodes {
            0 => self.profile.nodes(seed),
            nodes => usize::from(nodes),
        };
        Setup {
            sabotage: self.sabotage,
            scale: Scale {
                clients_max: self.clients_max.unwrap_or(full_scale.clients_max),
                keys_max: self.keys_max.unwrap_or(full_scale.keys_max),
                fault_time_max_s: self.fault_time_max_s.unwrap_or(full_scale.fault_time_max_s),
                disabled_faults: self.disabled_faults.iter().copied().collect(),
                required: self.required.iter().copied().collect(),
                excluded: self.excluded.iter().copied().collect(),
            },
            ..Setup::with_profile(self.profile, seed, nodes)
        }
    }

    /// An error message if a requested upper bound exceeds what any seed chooses, and would therefore have no effect.
    fn excessive_bound(&self) -> Option<String> {
        let scale = self.profile.scale();
        let bounds = [
            ("clients", self.clients_max.map(u64::from), scale.clients_max.into()),
            ("keys", self.keys_max.map(|keys| keys as u64), scale.keys_max as u64),
            ("seconds of faults", self.fault_time_max_s, scale.fault_time_max_s),
        ];
        let (quantity, _, maximum) = bounds
            .into_iter()
            .find(|(_, requested, maximum)| requested.is_some_and(|requested| requested > *maximum))?;
        Some(format!("no seed chooses more than {maximum} {quantity} with this fault profile"))
    }

    /// An error message if the other arguments rule out a feature that `--with` requires.
    fn impossible_feature(&self) -> Option<String> {
        let mut setup = self.unforced_setup(0);
        // The default number of nodes depends on the seed.
        setup.nodes = if self.nodes == 0 { 5 } else { setup.nodes };
        let features = setup.features();
        let feature = self.required.iter().find(|feature| !features.contains(feature))?;
        Some(format!(
            "no run can have {feature} with these arguments; use more --nodes, or remove a --without or --spare"
        ))
    }
}

impl FromStr for SetupOptions {
    type Err = clap::Error;

    /// Parses options that are separated by whitespace.
    fn from_str(options: &str) -> Result<Self, clap::Error> {
        let command = Self::augment_args(Command::new("simulate").no_binary_name(true));
        Self::from_arg_matches(&command.try_get_matches_from(options.split_whitespace())?)
    }
}

fn at_least_one(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(0) => Err("a run needs at least one key".to_owned()),
        Ok(number) => Ok(number),
        Err(error) => Err(format!("not a number: {error}")),
    }
}
