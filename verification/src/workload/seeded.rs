//! The bugs that can be enabled in a test build, and the runs that must detect them.
//!
//! The names are those of [`crate::defects`]. A bug is enabled in every process of a cluster. The kinds of run that can
//! expose it are then repeated until one reports a violation or the time limit expires.
//!
//! # Add a bug
//!
//! 1. Every `Flaw` of `spec` is already a bug, under its name in kebab case. For a guard in the node, add a `NodeFlaw`
//!    to `node/env/src/seeded.rs` and to [`crate::defects`], and call `has_flaw(NodeFlaw::…)` at the guard.
//! 2. Add it to [`BUGS`], with the kinds of run that can detect it. A bug that only the simulation can detect gets a
//!    test in `tests/simulation` instead. Those of local reads and of lasting faults are listed in `SEEDED_READ_BUGS`
//!    and `SEEDED_LASTING_BUGS`.
//! 3. Run `cargo nemesis seeded --bug NAME`.

use std::fmt::{self, Display, Formatter};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use trellis_model::trace;

use super::experiment::{Experiment, ExperimentError, NO_LAYOUT_CHANGED, WorkloadSpec};
use super::nemesis::{Fault, Schedule, harness};
use super::operator::Operator;
use super::{Outcome, buckets, chain, mixed, race};
use crate::clock::Clock;
use crate::cluster::{Launch, Shape, Traces};

/// The environment variable that selects the bug in a test build.
pub const BUG_VARIABLE: &str = "TRELLIS_SEEDED_BUG";
/// How long the clients of one run are active.
const RUN_TIME: Duration = Duration::from_secs(10);
/// The duration of runs with layout changes, long cuts or clock skew.
const LONG_RUN_TIME: Duration = Duration::from_secs(20);
/// The average pause between two layouts, in ordinary runs and in runs with rapid changes.
const LAYOUT_INTERVAL: Duration = Duration::from_secs(2);
const RAPID_LAYOUT_INTERVAL: Duration = Duration::from_millis(500);
/// The most characters of a violation that the table shows.
const DESCRIPTION_CHARS_MAX: usize = 90;

/// A kind of run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunKind {
    /// The `race` workload, with network and process faults.
    Race,
    /// The `chain` workload, with the same faults.
    Chain,
    /// The `mixed` workload, with the same faults.
    Mixed,
    /// The `mixed` workload, with links cut for long enough that requests and stragglers time out.
    Cuts,
    /// The `mixed` workload on one key, with clock skew. Its traces are replayed.
    Clocks,
    /// Buckets are deleted while clients write to them.
    Buckets,
    /// All nodes are repeatedly killed at once.
    Crashes,
    /// Five nodes with layout changes. All replicas are compared at the end.
    Layouts,
    /// Five nodes, one of which is paused during rapid layout changes.
    Sleepers,
    /// Nodes restart with older copies of their data.
    Copies,
}

/// A seeded bug.
#[derive(Clone, Copy, Debug)]
pub struct Bug {
    /// Its name.
    pub name: &'static str,
    /// The safety check that the bug removes.
    pub guard: &'static str,
    run_kinds: &'static [RunKind],
    detector: Detector,
}

/// The tool that is known to detect a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Detector {
    /// Random runs on real processes, within a minute or two.
    Processes,
    /// Only other tools, because the conditions for the bug rarely coincide in real time.
    Others,
}

use RunKind::{Buckets, Chain, Clocks, Copies, Crashes, Cuts, Layouts, Mixed, Race, Sleepers};

const fn bug(name: &'static str, run_kinds: &'static [RunKind], guard: &'static str) -> Bug {
    Bug { name, guard, run_kinds, detector: Detector::Processes }
}

const fn rare_bug(name: &'static str, run_kinds: &'static [RunKind], guard: &'static str) -> Bug {
    Bug { detector: Detector::Others, ..bug(name, run_kinds, guard) }
}

/// All seeded bugs that runs on real processes search for.
pub const BUGS: [Bug; 32] = [
    bug("write-below-quorum", &[Mixed], "a write is acknowledged by a majority"),
    bug("read-below-quorum", &[Mixed], "a read queries a majority"),
    bug("no-write-back", &[Mixed], "a read writes back a value that is not on a majority"),
    bug("write-back-below-quorum", &[Mixed], "a write-back needs a majority"),
    bug("write-ignores-promise", &[Mixed, Chain], "a write below a promise is rejected"),
    bug("accept-ignores-promise", &[Race, Chain], "a proposal below a promise is rejected"),
    bug("prepare-below-quorum", &[Race, Chain], "a proposal follows promises of a majority"),
    bug("refuses-unsettled", &[Mixed, Race, Chain], "a precondition fails only on a value that is on a majority"),
    bug(
        "forgets-own-proposal",
        &[Chain, Mixed],
        "a conditional write checks for its own value before it re-evaluates its condition",
    ),
    bug("repeats-replaced-proposal", &[Chain, Mixed], "a value that was read and replaced is not proposed again"),
    bug("goes-back", &[Mixed], "a replica never goes back to an older value"),
    bug("listing-from-one", &[Cuts], "a page comes from a majority"),
    bug("gate-unchecked", &[Buckets], "a closed gate rejects writes"),
    rare_bug("no-view-on-requests", &[Sleepers, Layouts], "a request carries its view"),
    rare_bug("serves-older-hi", &[Sleepers, Layouts], "a replica rejects requests under an older layout"),
    rare_bug("quorum-of-newest", &[Sleepers, Layouts], "a phase needs a majority of every active layout"),
    rare_bug("answers-kept-across-views", &[Sleepers, Layouts], "replies under an older view are discarded"),
    rare_bug("sync-from-one", &[Layouts], "a new owner pulls from a majority"),
    rare_bug("retires-early", &[Layouts], "a layout is retired when a majority is synced"),
    rare_bug("drops-early", &[Layouts], "rows are dropped when every node of the newest layout is synced"),
    rare_bug("reference-without-data", &[Cuts, Layouts], "a replica without data does not count for a block"),
    rare_bug("block-synced-without-data", &[Layouts], "a new owner of blocks is synced only with their data"),
    bug("answers-before-durable", &[Crashes], "a reply waits until the state that it reports is durable"),
    bug("promises-forgotten", &[Race, Chain], "a promise is stored"),
    bug("changes-lost", &[Mixed], "every change is stored (one in fifty is not)"),
    bug("stamps-shared", &[Clocks], "every process issues its own stamps"),
    bug("empty-pulls", &[Layouts], "a pull returns all rows"),
    bug("blocks-at-one-node", &[Cuts, Layouts], "a block is on a majority before a row refers to it"),
    bug("unreached-is-absent", &[Cuts], "a row is not reported absent without a quorum"),
    bug("unknown-is-done", &[Cuts], "a write of unknown outcome is not acknowledged"),
    bug("old-copy-unnoticed", &[Copies], "a node that has lost state is rejected"),
    bug("full-unseen", &[Layouts], "full redundancy is reported only with evidence"),
];

/// The result of the search for one bug.
#[derive(Clone, Debug)]
pub struct BugResult {
    bug: Bug,
    /// The kind of run that first reported a violation, and that violation.
    detection: Option<(String, String)>,
    elapsed: Duration,
    runs: u32,
}

/// The configuration of a search for seeded bugs.
#[derive(Clone, Debug)]
pub struct BugSearch {
    /// The test build of the binary.
    pub binary: PathBuf,
    /// The time limit for each bug.
    pub limit: Duration,
    /// The seed of the first run.
    pub seed: u64,
}

/// The header of the Markdown table in which each [`BugResult`] is a row.
pub const TABLE_HEADER: &str = "| guard left out | name | reported by | seconds | runs |\n|---|---|---|---|---|";

impl BugSearch {
    /// Searches for one bug.
    pub async fn run_for(&self, bug: Bug) -> std::io::Result<BugResult> {
        let clock = Clock::start();
        let mut runs = 0;
        let mut detection = None;
        while detection.is_none() && (runs == 0 || clock.elapsed() < self.limit) {
            let environment = vec![(BUG_VARIABLE.to_owned(), bug.name.to_owned())];
            let run_kind = bug.run_kinds[runs as usize % bug.run_kinds.len()];
            let violation = self.run(run_kind, environment, runs).await?;
            detection = violation.map(|description| (format!("{run_kind:?}").to_lowercase(), description));
            runs += 1;
        }
        Ok(BugResult { bug, detection, elapsed: clock.elapsed(), runs })
    }

    /// Runs every kind of run once without a seeded bug, and returns the violations, which no seeded bug can explain.
    pub async fn run_without_bugs(&self) -> std::io::Result<Vec<(RunKind, String)>> {
        let mut violations = Vec::new();
        for run_kind in [Race, Chain, Mixed, Cuts, Clocks, Buckets, Crashes, Layouts, Sleepers, Copies] {
            let violation = self.run(run_kind, Vec::new(), 0).await?;
            violations.extend(violation.map(|description| (run_kind, description)));
        }
        Ok(violations)
    }

    async fn run(
        &self,
        run_kind: RunKind,
        environment: Vec<(String, String)>,
        run: u32,
    ) -> std::io::Result<Option<String>> {
        let directory = tempfile::tempdir()?;
        let seed = self.seed.wrapping_add(run.into());
        let mut experiment = self.experiment(run_kind, directory.path().to_owned(), seed);
        experiment.launch.harness.environment = environment;
        let violation = first_violation(experiment.run().await);
        let (None, Some(traces)) = (&violation, &experiment.launch.trace) else {
            return Ok(violation);
        };
        let files: Vec<_> = trace::read_directory(&traces.directory)?.collect::<Result<_, _>>()?;
        let divergence = trace::replay(files).divergence;
        Ok(divergence.map(|divergence| abbreviate(&format!("the trace diverges in {}", divergence.wrong.machine))))
    }

    fn experiment(&self, run_kind: RunKind, directory: PathBuf, seed: u64) -> Experiment {
        let faults = run_kind.faults();
        let changes_layouts = matches!(run_kind, Layouts | Sleepers);
        let nodes = if changes_layouts { 5 } else { 3 };
        let operator = Operator {
            binary: self.binary.clone(),
            directory: directory.clone(),
            nodes,
            every: if run_kind == Sleepers { RAPID_LAYOUT_INTERVAL } else { LAYOUT_INTERVAL },
            factors: vec![3],
            seed,
            applied_count: Arc::default(),
        };
        let trace = (run_kind == Clocks).then(|| Traces { directory: directory.join("traces"), percent: 100 });
        Experiment {
            work: run_kind.work(seed),
            launch: Launch {
                binary: self.binary.clone(),
                directory,
                nodes,
                shape: if run_kind == Crashes { Shape::Dev } else { Shape::Servers },
                trace,
                harness: harness(&faults),
            },
            schedule: Schedule {
                faults,
                every: Duration::from_millis(700),
                outage_max: run_kind.outage_max(),
                seed,
                operator: changes_layouts.then_some(operator),
            },
        }
    }
}

impl RunKind {
    fn faults(self) -> Vec<Fault> {
        match self {
            Race | Chain | Mixed | Buckets => {
                vec![Fault::Kill, Fault::Pause, Fault::Cut, Fault::CutOneWay, Fault::Delay]
            }
            Cuts => vec![Fault::Cut, Fault::CutOneWay],
            Clocks => vec![Fault::Skew],
            Crashes => vec![Fault::Kill],
            Layouts => vec![Fault::Kill, Fault::Oversleep, Fault::Cut, Fault::CutOneWay, Fault::Delay],
            Sleepers => vec![Fault::Oversleep],
            Copies => vec![Fault::OldCopy],
        }
    }

    /// The longest time for which a process is down or paused. Network faults last six times as long.
    fn outage_max(self) -> Duration {
        match self {
            Race | Chain | Mixed | Buckets | Crashes | Layouts | Sleepers | Copies => Duration::from_millis(500),
            // Requests time out after five seconds, and stragglers after three.
            Cuts | Clocks => Duration::from_secs(2),
        }
    }

    fn work(self, seed: u64) -> WorkloadSpec {
        let mixed = |keys, duration| mixed::Mixed { clients: 16, keys, duration, upload_percent: 0, seed };
        match self {
            Race => WorkloadSpec::Race(race::Race { clients: 32, keys: 100 }),
            Chain => WorkloadSpec::Chain(chain::Chain { clients: 16, duration: RUN_TIME }),
            Buckets => WorkloadSpec::Buckets(buckets::Buckets { clients: 8, duration: RUN_TIME, seed }),
            Mixed | Crashes | Copies => WorkloadSpec::Mixed(mixed(6, RUN_TIME)),
            Clocks => WorkloadSpec::Mixed(mixed(1, LONG_RUN_TIME)),
            Cuts | Layouts | Sleepers => WorkloadSpec::Mixed(mixed(6, LONG_RUN_TIME)),
        }
    }
}

/// A short description of the first violation or error of a run, if any.
fn first_violation(result: Result<Outcome, ExperimentError>) -> Option<String> {
    match result {
        Ok(outcome) => match outcome.anomalies.first() {
            Some(kind) => Some(kind.description().to_owned()),
            None => outcome
                .violations
                .iter()
                .find(|violation| *violation != NO_LAYOUT_CHANGED)
                .map(|violation| abbreviate(violation)),
        },
        Err(error) => Some(abbreviate(&error.to_string())),
    }
}

fn abbreviate(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default().replace('|', "/");
    match line.char_indices().nth(DESCRIPTION_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

impl Bug {
    /// Whether runs on real processes are known to detect the bug.
    pub fn is_expected(&self) -> bool {
        self.detector != Detector::Others
    }
}

impl BugResult {
    /// Whether the bug was detected.
    pub fn is_detected(&self) -> bool {
        self.detection.is_some()
    }

    /// Whether the bug was not detected, although runs on real processes are known to detect it.
    pub fn is_missed(&self) -> bool {
        self.bug.is_expected() && !self.is_detected()
    }
}

impl Display for BugResult {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Bug { name, guard, .. } = self.bug;
        let reported_by = match &self.detection {
            Some((kind, description)) => format!("{kind}: {description}"),
            None => "**not detected**".to_owned(),
        };
        write!(f, "| {guard} | `{name}` | {reported_by} | {} | {} |", self.elapsed.as_secs(), self.runs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn violation_is_abbreviated_for_the_table() {
        let violation = Outcome {
            violations: vec![NO_LAYOUT_CHANGED.to_owned(), format!("{}|\nmore", "x".repeat(99))],
            ..Outcome::default()
        };
        assert_eq!(first_violation(Ok(violation)), Some(format!("{}…", "x".repeat(DESCRIPTION_CHARS_MAX))));
        assert_eq!(first_violation(Ok(Outcome::default())), None);
    }
}
