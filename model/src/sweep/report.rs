//! Prints what a [sweep](super) covered.

use std::collections::BTreeMap;
use std::io::{self, Write};

use super::schedule::{Coverage, Progress};

/// The sums over a group of cases.
#[derive(Default)]
pub(super) struct Totals {
    cases: usize,
    pub(super) exhaustive: usize,
    partial: usize,
    states: usize,
    walks: usize,
}

impl Totals {
    pub(super) fn of<'a>(cases: impl IntoIterator<Item = &'a Progress>) -> Self {
        let mut totals = Totals::default();
        for progress in cases {
            totals.cases += 1;
            match progress.coverage {
                Coverage::NotStarted => {}
                Coverage::Partial { states, walks } => {
                    totals.partial += 1;
                    totals.states += states;
                    totals.walks += walks;
                }
                Coverage::Exhaustive { states } => {
                    totals.exhaustive += 1;
                    totals.states += states;
                }
            }
        }
        totals
    }

    fn print(&self, out: &mut impl Write, group: &str) -> io::Result<()> {
        let not_started = self.cases - self.exhaustive - self.partial;
        writeln!(
            out,
            "{group:<36} {:>6} {:>11} {:>8} {not_started:>12} {:>12} {:>10}",
            self.cases, self.exhaustive, self.partial, self.states, self.walks
        )
    }
}

/// Prints one row for each script length, initial state and assumption about clocks.
pub(super) fn summary(out: &mut impl Write, cases: &[Progress]) -> io::Result<()> {
    let mut groups = BTreeMap::<_, Vec<&Progress>>::new();
    for progress in cases {
        let case = &progress.case;
        let group = (case.operations(), case.initial_state, case.clock_order());
        groups.entry(group).or_default().push(progress);
    }
    writeln!(
        out,
        "\n{:<36} {:>6} {:>11} {:>8} {:>12} {:>12} {:>10}",
        "operations, initial state, clocks", "cases", "exhaustive", "partial", "not started", "states", "walks"
    )?;
    for ((operations, initial_state, clocks), group) in groups {
        Totals::of(group).print(out, &format!("{operations}, {initial_state}, in {clocks}"))?;
    }
    Totals::of(cases).print(out, "total")
}

/// Prints one row for each case.
pub(super) fn details(out: &mut impl Write, cases: &[Progress]) -> io::Result<()> {
    writeln!(out)?;
    for Progress { case, coverage, .. } in cases {
        match coverage {
            Coverage::NotStarted => writeln!(out, "{case:<68} not started")?,
            Coverage::Partial { states, walks } => {
                writeln!(out, "{case:<68} nearest {states} states, {walks} random walks")?;
            }
            Coverage::Exhaustive { states } => writeln!(out, "{case:<68} all {states} states")?,
        }
    }
    Ok(())
}
