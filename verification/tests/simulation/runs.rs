//! The runs of a test, described by the options of `simulate`. This module limits the seeds of a default test.

use std::process::{Command, Output};
use std::{env, thread};

use trellis_verification::simulation::{Counters, Ending, Run, Setup, SetupOptions, run};
use trellis_verification::workload::seeded::BUG_VARIABLE;

/// The most seeds of a default test.
const SEEDS_MAX: usize = 3;
/// Replaces the first seed of the forced runs, to check that a test does not depend on its seeds.
const FIRST_SEED_VARIABLE: &str = "SIMULATION_SEED";

/// A text that every violation contains.
pub(crate) const ANY_VIOLATION: &str = "";
/// Forced choices that save CPU time: fast disks, rare background work, and no progress phase.
pub(crate) const CHEAP: &str = "--force flush-ms=3 progress-phase=false limits.repair_interval_ms=60000 \
    limits.scrub_interval_s=60 limits.gc_interval_ms=60000";

/// A sequence of runs, which ends as soon as the test has what it needs.
pub(crate) struct Runs {
    setups: Vec<Setup>,
    /// The number of runs that take place in any case.
    required: usize,
}

impl Runs {
    /// At most three consecutive seeds, which use the sets of options in turn. Each set is used at least once.
    ///
    /// The options must force what the test needs, so that nearly any seed gives it. A change of the node alters the
    /// schedule of every seed, and the spare seeds make up for a rare miss.
    pub(crate) fn forced<const SETS: usize>(options: [&str; SETS]) -> Self {
        const { assert!(SETS <= SEEDS_MAX, "a default test has at most three seeds") };
        let first_seed = env::var(FIRST_SEED_VARIABLE).map_or(1, |seed| seed.parse().unwrap());
        Runs::consecutive(&options, first_seed, SEEDS_MAX)
    }

    /// A search of up to `seeds` seeds, which use the sets of options in turn. A default test must not search.
    pub(crate) fn search(options: &[&str], seeds: usize) -> Self {
        Runs::search_from(1, options, seeds)
    }

    /// Like [`Runs::search`], with another first seed.
    pub(crate) fn search_from(first_seed: u64, options: &[&str], seeds: usize) -> Self {
        // The test harness names each thread after its test.
        let thread = thread::current();
        let mut modules = thread.name().unwrap_or_default().split("::");
        assert!(
            modules.any(|module| matches!(module, "extended" | "deep")),
            "a default test has at most {SEEDS_MAX} seeds; force its faults, or move it to a module named `extended`"
        );
        Runs::consecutive(options, first_seed, seeds)
    }

    /// The one run with this seed.
    pub(crate) fn regression(seed: u64, options: &str) -> Self {
        Runs::consecutive(&[options], seed, 1)
    }

    fn consecutive(options: &[&str], first_seed: u64, seeds: usize) -> Self {
        let setup = |(seed, options): (u64, &&str)| {
            let parsed = format!("--seed {seed} {options}").parse::<SetupOptions>();
            parsed.unwrap_or_else(|error| panic!("{error}")).setup(0).unwrap()
        };
        let setups = (first_seed..).zip(options.iter().cycle()).take(seeds).map(setup);
        Runs { setups: setups.collect(), required: options.len() }
    }

    /// Sets the number of runs that take place even if fewer give the test what it needs.
    pub(crate) fn at_least(self, required: usize) -> Self {
        assert!(required <= self.setups.len());
        Runs { required, ..self }
    }

    /// Keeps only the seeds whose setup satisfies the predicate.
    pub(crate) fn filter(mut self, predicate: impl Fn(&Setup) -> bool) -> Self {
        self.setups.retain(predicate);
        self
    }

    /// The setups of the first seeds.
    pub(crate) fn first<const COUNT: usize>(&self) -> [Setup; COUNT] {
        self.setups.first_chunk().unwrap().clone()
    }

    /// Calls `attempt` with each setup until it succeeds. An error describes what is still missing, and the last one
    /// fails the test.
    #[expect(clippy::print_stdout, reason = "a failed test shows the options that reproduce its runs")]
    pub(crate) fn until<T>(self, mut attempt: impl FnMut(Setup) -> Result<T, String>) -> T {
        let mut result = Err("nothing ran".to_owned());
        for (index, setup) in self.setups.into_iter().enumerate() {
            if index >= self.required && result.is_ok() {
                break;
            }
            println!("cargo simulate {setup}");
            result = result.or(attempt(setup));
        }
        result.unwrap_or_else(|problem| panic!("{problem}"))
    }

    /// Requires that all runs pass, and that together they have all these events. Returns their counters.
    pub(crate) fn assert_pass_with(self, events: &[&str]) -> Counters {
        let counters = Counters::default();
        self.until(|setup| {
            counters.add_all(&passing_run(setup).counters);
            require_events(&counters, events)
        });
        counters
    }

    /// Requires that a run has a violation that contains this text. A panic does not count as detection.
    pub(crate) fn assert_sabotage_detected(self, violation: &str) {
        self.until(|setup| {
            let run = run(setup);
            assert_eq!(run.ending, Ending::Regular, "{}", run.violations.join("\n"));
            let is_detected = run.violations.iter().any(|found| found.contains(violation));
            require(is_detected, &format!("the sabotage was not detected\n{}", run.violations.join("\n")))
        });
    }

    /// Requires that nodes with a seeded bug cause a violation whose first line contains one of these texts. A panic
    /// does not count as detection.
    pub(crate) fn assert_bug_detected(self, bug: &str, violations: &[&str]) {
        self.until(|setup| {
            let output = simulate(bug, format!("--no-shrink {setup}").split(' '));
            let report = String::from_utf8_lossy(&output.stdout);
            let mut faults = report.lines().filter(|line| line.starts_with("FAULT") && !line.contains("PANIC"));
            let is_detected = faults.any(|line| violations.iter().any(|violation| line.contains(violation)));
            let is_detected = is_detected && !output.status.success();
            require(is_detected, &format!("{BUG_VARIABLE}={bug} was not detected:\n{report}"))
        });
    }
}

/// Starts `simulate` with a seeded bug, which applies to a whole process, and waits for its result.
pub(crate) fn simulate<'a>(bug: &str, arguments: impl IntoIterator<Item = &'a str>) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_simulate"));
    let output = command.args(arguments).env(BUG_VARIABLE, bug).output().unwrap();
    assert!(matches!(output.status.code(), Some(0 | 1)), "{output:?}");
    output
}

/// Returns the run of a setup, which must pass.
pub(crate) fn passing_run(setup: Setup) -> Run {
    let run = run(setup);
    assert_good(&run);
    run
}

pub(crate) fn assert_good(run: &Run) {
    assert!(run.is_good(), "{}\n{}", run.setup, run.violations.join("\n"));
}

/// Requires that a seed gives the same run twice, and that the next seed gives another.
pub(crate) fn assert_deterministic(options: &str) {
    let [setup, next_setup] = Runs::forced([options]).first();
    let first = run(setup.clone());
    let second = run(setup);
    let other = run(next_setup);
    assert_eq!(first.digest, second.digest);
    assert_eq!(first.history, second.history);
    assert_eq!(first.faults, second.faults);
    assert_ne!(first.digest, other.digest);
}

/// The result of an attempt for [`Runs::until`].
pub(crate) fn require(is_met: bool, problem: &str) -> Result<(), String> {
    if is_met { Ok(()) } else { Err(problem.to_owned()) }
}

pub(crate) fn require_events(counters: &Counters, events: &[&str]) -> Result<(), String> {
    let missing: Vec<_> = events.iter().filter(|event| counters.get(event) == 0).collect();
    require(missing.is_empty(), &format!("these events never occurred: {missing:?}\n{counters}"))
}

#[test]
#[should_panic(expected = "a default test has at most 3 seeds")]
fn default_test_cannot_search() {
    Runs::search(&[""], 4);
}

#[test]
fn printed_options_give_the_same_setup() {
    let options = "--profile dates --spare disks --force date-error-years=5,-2 crash-all=true limits.tombstone_age_s=7";
    let [setup] = Runs::forced([options]).first();
    assert!(setup.to_string().contains("date-error-years=5,-2"), "{setup}");
    let parsed: SetupOptions = setup.to_string().parse().unwrap();
    assert_eq!(parsed.setup(0), Ok(setup));
}

#[test]
fn invalid_forced_choices_are_rejected() {
    for (assignment, problem) in [
        ("crash-all", "expected CHOICE=VALUE"),
        ("crashes=true", "no such choice"),
        ("crash-all=true,3", "expected a boolean"),
        ("link-fault=cut", "unknown variant"),
        ("fault-gap-ms=0", "nonzero"),
        ("limits.tombstone_age=1", "unknown field"),
    ] {
        let options: SetupOptions = format!("--force {assignment}").parse().unwrap();
        let error = options.setup(0).unwrap_err();
        assert!(error.contains(assignment) && error.contains(problem), "{error}");
    }
}
