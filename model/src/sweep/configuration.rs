//! The cases of all worlds of a [sweep](super), behind one type.

use std::fmt::{self, Display, Formatter};
use std::sync::LazyLock;

use super::case::{Case, MAX_OPERATIONS, RemovedGuard};
use super::feature::{Feature, Features, Setting, Settings};
use super::scripts::sequences;
use super::worlds::{Scripts, Strategy, SweptWorld, WORLDS, Word};
use crate::claim::{Size, Subject};
use crate::worlds::rows::{Clocks, World};

/// The name of the world whose cases are [`Case`]s.
const REGISTER: &str = "register";
/// Separates a case from the name of its mutant in the title of a saved scenario.
const MUTANT_SEPARATOR: &str = " without a guard: ";

/// The scripts of each of [`WORLDS`]. Worlds borrow their scripts for the life of the process.
static SCRIPTS: LazyLock<Vec<Vec<Script>>> = LazyLock::new(|| WORLDS.iter().map(scripts_of).collect());

/// One case of any world.
#[derive(Clone)]
pub(super) enum Configuration {
    /// A script on one unversioned key, under one layout.
    Register(Case),
    /// A script with up to two options.
    Combined(&'static SweptWorld, &'static Script, Settings),
}

/// A script in the notation of its world.
pub(super) struct Script {
    text: String,
    /// The number of client operations after the prelude; zero in a world without clients.
    operations: usize,
    features: Features,
}

/// The names of all worlds.
pub(super) fn world_names() -> Vec<&'static str> {
    let others = WORLDS.iter().map(|world| world.name);
    [REGISTER].into_iter().chain(others).collect()
}

/// The names of the worlds that are of the same kind as the world of a size.
pub(super) fn worlds_like(size: &Size) -> Vec<&'static str> {
    let is_register = |world: World| world.layouts.len() == 1 && !world.script.has_gate();
    let register = size.world().is_some_and(is_register).then_some(REGISTER);
    let others = WORLDS.iter().filter(|world| (world.is_kind_of)(size));
    register.into_iter().chain(others.map(|world| world.name)).collect()
}

/// Returns the world that a saved scenario of a sweep names.
pub(crate) fn world_named(title: &str) -> Option<Subject> {
    let (title, removed) = match title.split_once(MUTANT_SEPARATOR) {
        Some((title, mutant)) => (title, Some(RemovedGuard::named(mutant).ok()?)),
        None => (title, None),
    };
    let (script, _) = title.split_once(" (")?;
    let mut cases = Configuration::all(&world_names(), MAX_OPERATIONS).into_iter();
    let case = cases.find(|case| case.script() == script && case.to_string() == title)?;
    Some(case.subject(removed))
}

fn scripts_of(world: &SweptWorld) -> Vec<Script> {
    let features = Features::of(world.features);
    let (preludes, words) = match world.scripts {
        Scripts::Clients { preludes, operations } => (preludes, operations),
        Scripts::Listed(list) => {
            let script = |text| Script { text, operations: 0, features };
            return list().into_iter().map(script).collect();
        }
    };
    let mut scripts = Vec::new();
    for operations in 1..=MAX_OPERATIONS {
        for (clients, used) in sequences(&Vec::from_iter(words.iter().map(|word| word.0)), operations) {
            let script = |(prelude, prelude_features): &Word| {
                let used = used.iter().map(|index| Features::of(words[*index].1));
                let separator = if prelude.is_empty() { "" } else { ":" };
                Script {
                    text: format!("{prelude}{separator}{clients}"),
                    operations,
                    features: used.fold(features.with(Features::of(prelude_features)), Features::with),
                }
            };
            scripts.extend(preludes.iter().map(script));
        }
    }
    scripts
}

/// Whether a world can run a script with these options, and they all have an effect.
fn is_supported(world: &SweptWorld, script: &Script, settings: Settings) -> bool {
    // The deletion in this world has a constant ID.
    let repeats_deletion = world.name == "recovery" && script.text.matches("DROP").count() > 1;
    let has_syncs = settings.features().contains(Feature::LayoutChanges);
    !repeats_deletion && (has_syncs || !settings.has(Setting::Digests))
}

impl Configuration {
    /// All cases of these worlds with up to `max_operations` operations.
    pub(super) fn all(names: &[&str], max_operations: usize) -> Vec<Configuration> {
        let register = names.contains(&REGISTER).then(|| Case::all(max_operations));
        let mut cases = Vec::from_iter(register.into_iter().flatten().map(Configuration::Register));
        let worlds = WORLDS.iter().zip(LazyLock::force(&SCRIPTS));
        for (world, scripts) in worlds.filter(|(world, _)| names.contains(&world.name)) {
            let combinations = Settings::combinations(world.options);
            for script in scripts.iter().filter(|script| script.operations <= max_operations) {
                let case = |settings: &Settings| Configuration::Combined(world, script, *settings);
                let supported = (combinations.iter()).filter(|settings| is_supported(world, script, **settings));
                cases.extend(supported.map(case));
            }
        }
        cases
    }

    fn script(&self) -> &str {
        match self {
            Configuration::Register(case) => &case.script,
            Configuration::Combined(_, script, _) => &script.text,
        }
    }

    /// The name of the world, and the number of operations.
    pub(super) fn group(&self) -> (&'static str, usize) {
        match self {
            Configuration::Register(case) => (REGISTER, case.operations()),
            Configuration::Combined(world, script, _) => (world.name, script.operations),
        }
    }

    pub(super) fn strategy(&self) -> Strategy {
        match self {
            Configuration::Register(_) => Strategy::Both,
            Configuration::Combined(world, ..) => world.strategy,
        }
    }

    pub(super) fn features(&self) -> Features {
        match self {
            Configuration::Register(case) => {
                let is_conditional = |operation| !matches!(operation, "W" | "DEL" | "R");
                let conditions = case.script.split([';', '|']).any(is_conditional);
                let mut features = vec![Feature::Purges];
                features.extend(conditions.then_some(Feature::Conditions));
                features.extend((case.clocks == Clocks::AnyOrder).then_some(Feature::WrongClocks));
                Features::of(&features)
            }
            Configuration::Combined(_, script, settings) => script.features.with(settings.features()),
        }
    }

    /// Builds the world, without a guard if one is given.
    pub(super) fn subject(&self, removed: Option<RemovedGuard>) -> Subject {
        match *self {
            Configuration::Register(ref case) => Subject::Rows(Box::new(case.world(removed))),
            Configuration::Combined(world, script, settings) => {
                (world.build)(&script.text, settings, removed.map(|removed| removed.flaw))
            }
        }
    }

    /// Names the world in a saved scenario.
    pub(super) fn title(&self, removed: Option<RemovedGuard>) -> String {
        removed.map_or_else(|| self.to_string(), |removed| format!("{self}{MUTANT_SEPARATOR}{}", removed.name))
    }
}

impl Display for Configuration {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Configuration::Register(case) => Display::fmt(case, f),
            Configuration::Combined(world, script, settings) => {
                let options: String = settings.enabled().map(|option| format!(", {option}")).collect();
                f.pad(&format!("{} ({}{options})", script.text, world.name))
            }
        }
    }
}
