//! Fails a run in which a node logs an error that no injected fault explains.
//!
//! All nodes of a run share one thread, so a subscriber of that thread receives their events, and none of another run.
//!
//! Each pair of an expected message and its fault is an allowance. The check does not require that the fault came
//! first, or that it hit the same node. Replays of scenarios ignore the logs.

use std::collections::BTreeMap;
use std::fmt::{Debug, Write};
use std::sync::{Arc, Once};
use std::time::Duration;

use tracing::dispatcher::{self, DefaultGuard};
use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};
use trellis_env::logging::{self, LogFormat};
use trellis_env::simulation::Simulation;
use trellis_locks::Mutex;

use crate::allowances::Allowance;
use crate::simulation::World;
use crate::simulation::records::outages::Impairment;
use crate::simulation::records::reporter::Reporter;

/// The number of unexpected errors that a run reports. One defect usually causes many.
const REPORTS_MAX: usize = 3;

/// Errors that some faults explain.
struct ExpectedErrors {
    allowance: Allowance,
    /// An error matches if its message or a field contains one of these texts.
    texts: &'static [&'static str],
    has_cause: fn(&World) -> bool,
}

const EXPECTED: [ExpectedErrors; 11] = [
    ExpectedErrors {
        allowance: Allowance::ErrorOfFullDisk,
        texts: &["the disk is full, including its reserve", "free some space, or lower min_free_bytes"],
        has_cause: |world| has_any(world, FULL_DISKS),
    },
    ExpectedErrors {
        allowance: Allowance::ErrorOfClosedStore,
        texts: &["the row store failed", "the row store is closed", "the block store is closed for writing"],
        has_cause: |world| has_any(world, &["a disk failed to write"]) || has_any(world, DAMAGED_FILES),
    },
    ExpectedErrors {
        allowance: Allowance::ErrorOfCorruptRow,
        texts: &[
            "row is corrupt",
            "rows on disk differ from what was written",
            "the row store contains ",
            "no remaining replica has the body of a row",
        ],
        has_cause: |world| has_any(world, DAMAGED_FILES) || has_any(world, DESTROYED_ROWS),
    },
    ExpectedErrors {
        allowance: Allowance::ErrorOfLostRow,
        texts: &["a corrupt row cannot be repaired from the remaining nodes"],
        has_cause: |world| has_any(world, DESTROYED_ROWS),
    },
    ExpectedErrors {
        allowance: Allowance::ErrorOfDamagedBlock,
        texts: &["is corrupt on disk", "corrupt block will be copied from another replica", "blocks are missing in"],
        has_cause: |world| has_any(world, DAMAGED_BLOCKS),
    },
    // A replica stores the reference of a block first, and a scrub waits only a second for the data.
    ExpectedErrors {
        allowance: Allowance::ErrorOfUndeliveredBlock,
        texts: &["blocks are missing in"],
        has_cause: |world| {
            has_had_bad_links(world)
                || !world.params.uplinks.is_empty()
                || has_any(world, FULL_DISKS)
                || has_any(world, FORCES)
                || has_any(world, &[UNMOUNTED, "a disk failed to write", "a node crashed", "all nodes crashed"])
        },
    },
    ExpectedErrors {
        allowance: Allowance::ErrorOfUnmountedDisk,
        texts: &["is out of use; mount its disk"],
        has_cause: |world| has_any(world, &[UNMOUNTED]),
    },
    ExpectedErrors {
        allowance: Allowance::ErrorOfWrongClock,
        texts: &["clock skew detected"],
        has_cause: |world| {
            let is_clock = |impairment| matches!(impairment, Impairment::Clock(_));
            world.cluster.outages().has_had(is_clock)
        },
    },
    ExpectedErrors {
        allowance: Allowance::ErrorOfOlderCopy,
        texts: &[
            "the data directory is an older copy",
            "a peer restarted with an older copy of its data directory",
            "duplicate node: ",
        ],
        has_cause: |world| has_any(world, RESTORES) || has_any(world, DAMAGED_FILES),
    },
    // A greeting of a crashed process can arrive after that of its successor. No running node is rejected for it.
    ExpectedErrors {
        allowance: Allowance::ErrorOfDelayedGreeting,
        texts: &["a peer restarted with an older copy of its data directory"],
        has_cause: has_had_bad_links,
    },
    ExpectedErrors {
        allowance: Allowance::ErrorOfLostNode,
        texts: &["this node was declared lost", "was forced elsewhere", "two different layouts have version"],
        has_cause: |world| has_any(world, FORCES),
    },
];

// The counters of the injected faults. If one is renamed, its errors become unexpected.
const FULL_DISKS: &[&str] = &["a disk was full", "lasting: a disk was small"];
const DAMAGED_FILES: &[&str] = &[
    "a log was corrupted",
    "a bit was flipped in a log",
    "a sector was overwritten in a log",
    "a segment was truncated",
    "a segment was lost",
    "an index file was damaged",
    "the list of segments was damaged",
];
const DESTROYED_ROWS: &[&str] = &[
    "lasting: a body was lost",
    "lasting: metadata was lost",
    "disasters: an inline body was destroyed",
    "disasters: the metadata of a row was destroyed",
    "disasters: a K2V value was destroyed",
];
const DAMAGED_BLOCKS: &[&str] = &[
    "a block was corrupted",
    "a block file was damaged",
    "disasters: a block or a fragment was destroyed",
    "disasters: a block disk was replaced",
];
const UNMOUNTED: &str = "disasters: a block disk was unmounted";
const RESTORES: &[&str] = &["snapshots: a node was restored", "disasters: nodes were restored"];
/// The operator adopts restored nodes with a forced layout.
const FORCES: &[&str] = &["operator: a layout was forced", "disasters: nodes were restored"];

fn has_had_bad_links(world: &World) -> bool {
    let is_local = |impairment| matches!(impairment, Impairment::Start(_) | Impairment::Disk(_) | Impairment::Clock(_));
    world.cluster.outages().has_had(|impairment| !is_local(impairment))
}

fn has_any(world: &World, events: &[&str]) -> bool {
    events.iter().any(|event| world.counters.get(event) > 0)
}

/// The errors that the nodes of a run have logged, each with its first time. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct LoggedErrors(Arc<Mutex<BTreeMap<String, Duration>>>);

impl LoggedErrors {
    /// Records the errors of this thread until the guard is dropped. The logger of the process still gets its events.
    pub(crate) fn watch(&self, simulation: &Simulation) -> DefaultGuard {
        // While `tracing` knows only one subscriber, the first thread that reaches a log statement decides for all
        // threads whether it is enabled. A test without a subscriber could then hide an error from this run, so the
        // process needs a logger, if only a silent one.
        static LOGGER: Once = Once::new();
        LOGGER.call_once(|| logging::start("off", LogFormat::Human).expect("the filter is valid"));
        dispatcher::set_default(&Dispatch::new(Watcher {
            errors: self.clone(),
            simulation: simulation.clone(),
            logger: dispatcher::get_default(Dispatch::clone),
        }))
    }

    /// Counts the expected errors, and describes the first of the others.
    pub(crate) fn violations(&self, world: &World, reporter: &Reporter<'_>) -> Vec<String> {
        let mut unexpected = Vec::new();
        for (line, time) in std::mem::take(&mut *self.0.lock()) {
            let is_match = |expected: &&ExpectedErrors| expected.texts.iter().any(|text| line.contains(text));
            let mut matches = EXPECTED.iter().filter(is_match);
            match matches.find(|expected| (expected.has_cause)(world)) {
                Some(expected) => world.counters.allow(expected.allowance),
                None => unexpected.push((time, line)),
            }
        }
        unexpected.sort();
        let describe = |(time, line)| {
            let faults = reporter.faults_until(time);
            format!("{time:?}: a node logged an unexpected error: {line}\n{faults}")
        };
        unexpected.into_iter().take(REPORTS_MAX).map(describe).collect()
    }
}

/// Records errors, and passes events on to the logger of the process. Simulated nodes have no spans.
struct Watcher {
    errors: LoggedErrors,
    simulation: Simulation,
    logger: Dispatch,
}

impl Subscriber for Watcher {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && (*metadata.level() == Level::ERROR || self.logger.enabled(metadata))
    }

    /// `tracing` uses the most verbose hint of all subscribers, which include the logger.
    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::ERROR)
    }

    fn event(&self, event: &Event<'_>) {
        let metadata = event.metadata();
        if *metadata.level() == Level::ERROR {
            let mut line = format!("{}:", metadata.target());
            event.record(&mut |field: &Field, value: &dyn Debug| {
                _ = match field.name() {
                    "message" => write!(line, " {value:?}"),
                    name => write!(line, " {name}={value:?}"),
                };
            });
            self.errors.0.lock().entry(line).or_insert(self.simulation.now());
        }
        if self.logger.enabled(metadata) {
            self.logger.event(event);
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::workloads::Workloads;
    use crate::simulation::{FaultProfile, Run, Setup, conclude, run_catching_panics};

    /// A run without faults, apart from what `act` does before the nodes get another second.
    fn run_with(act: fn(&World)) -> Run {
        let setup = Setup::with_profile(FaultProfile::Storm, 1, 3);
        run_catching_panics(setup, async move |setup, simulation, world| {
            let workloads = Box::pin(Workloads::create(&world, &simulation)).await;
            act(&world);
            world.sim.sleep(Duration::from_secs(1)).await;
            conclude(setup, &simulation, &world, &workloads)
        })
    }

    /// Gives a node a wrong date, which it learns from its peers after a restart.
    fn set_wrong_date(world: &World) {
        world.cluster.set_clock(0, 1_000_000_000_000, 0);
        world.cluster.start(0);
    }

    #[test]
    fn error_fails_a_run_that_has_not_recorded_its_cause() {
        let run = run_with(set_wrong_date);
        assert!(!run.is_good());
        let is_reported = |violation: &String| violation.contains("unexpected error") && violation.contains("skew");
        assert!(run.violations.iter().all(is_reported), "{:?}", run.violations);
    }

    #[test]
    fn error_of_an_injected_fault_is_counted() {
        let run = run_with(|world| {
            world.cluster.outages().begin(Impairment::Clock(0));
            set_wrong_date(world);
        });
        assert_eq!(run.violations, [""; 0]);
        assert!(!run.counters.unreached_allowances().contains(&Allowance::ErrorOfWrongClock));
    }

    #[test]
    fn run_ignores_warnings_and_the_errors_of_other_threads() {
        let run = run_with(|_| {
            let log = || tracing::error!("a shared statement");
            std::thread::spawn(log).join().unwrap();
            tracing::warn!("a warning");
        });
        assert_eq!(run.violations, [""; 0]);
    }

    #[test]
    fn error_is_recorded_after_another_thread_has_reached_its_statement_first() {
        let run = run_with(|_| {
            let log = || tracing::error!("a shared statement");
            std::thread::spawn(log).join().unwrap();
            log();
        });
        assert!(run.violations.concat().contains("a shared statement"));
    }
}
