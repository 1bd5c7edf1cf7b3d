//! Prints what a [sweep](super) covered.

use std::io::{self, Write};

use super::feature::{Feature, Features};
use super::schedule::{Coverage, Group, Progress};

/// The sums over some cases.
#[derive(Default)]
pub(super) struct Totals {
    cases: usize,
    pub(super) started: usize,
    pub(super) exhaustive: usize,
    states: usize,
    walks: usize,
}

/// For each feature, the features that occur in a case together with it.
struct Pairs(Vec<Features>);

impl Totals {
    pub(super) fn of(groups: &[Group]) -> Self {
        let mut totals = Totals::default();
        for Progress { coverage, .. } in cases(groups) {
            totals.cases += 1;
            totals.started += usize::from(coverage.is_started());
            totals.exhaustive += usize::from(coverage.is_exhausted);
            totals.states += coverage.states;
            totals.walks += coverage.walks;
        }
        totals
    }

    fn print(&self, out: &mut impl Write, group: &str) -> io::Result<()> {
        let partial = self.started - self.exhaustive;
        let not_started = self.cases - self.started;
        writeln!(
            out,
            "{group:<24} {:>7} {:>11} {partial:>8} {not_started:>12} {:>12} {:>10}",
            self.cases, self.exhaustive, self.states, self.walks
        )
    }
}

impl Pairs {
    fn of(cases: impl Iterator<Item = Features>) -> Self {
        let mut partners = vec![Features::default(); Feature::ALL.len()];
        for features in cases {
            for feature in Feature::ALL.iter().filter(|feature| features.contains(**feature)) {
                partners[*feature as usize] = partners[*feature as usize].with(features);
            }
        }
        Pairs(partners)
    }

    fn contains(&self, first: Feature, second: Feature) -> bool {
        self.0[first as usize].contains(second)
    }
}

fn cases(groups: &[Group]) -> impl Iterator<Item = &Progress> {
    groups.iter().flat_map(|group| &group.cases)
}

/// Prints one row for each world and script length.
pub(super) fn summary(out: &mut impl Write, groups: &[Group]) -> io::Result<()> {
    writeln!(
        out,
        "\n{:<24} {:>7} {:>11} {:>8} {:>12} {:>12} {:>10}",
        "world, operations", "cases", "exhaustive", "partial", "not started", "states", "walks"
    )?;
    for group in groups {
        let name = match group.cases[0].case.group() {
            (world, 0) => world.to_owned(),
            (world, operations) => format!("{world}, {operations}"),
        };
        Totals::of(std::slice::from_ref(group)).print(out, &name)?;
    }
    Totals::of(groups).print(out, "total")
}

/// Prints which pairs of features occurred together in a case that was searched. `all_cases` has the features of all
/// cases of the selected worlds, including those outside the slice.
pub(super) fn pairs(
    out: &mut impl Write,
    groups: &[Group],
    all_cases: impl Iterator<Item = Features>,
) -> io::Result<()> {
    let searched = cases(groups).filter(|progress| progress.coverage.is_started());
    let covered = Pairs::of(searched.map(|progress| progress.case.features()));
    let possible = Pairs::of(all_cases);
    let mut features = Feature::ALL.to_vec();
    features.retain(|feature| possible.contains(*feature, *feature));
    writeln!(out, "\npairs of features (x: covered, -: not reached, blank: no case has both)")?;
    let mut covered_count = 0;
    let mut possible_count = 0;
    for (row, feature) in features.iter().enumerate() {
        let mut cells = String::new();
        for other in &features[..row] {
            let is_covered = covered.contains(*feature, *other);
            let is_possible = possible.contains(*feature, *other);
            covered_count += usize::from(is_covered);
            possible_count += usize::from(is_possible);
            cells += match (is_covered, is_possible) {
                (true, _) => "x ",
                (false, true) => "- ",
                (false, false) => "  ",
            };
        }
        // The table is triangular, so the name at the end of a row also serves as the heading of that feature's column.
        writeln!(out, "  {cells}{feature}")?;
    }
    writeln!(out, "covered {covered_count} of {possible_count} pairs")
}

/// Prints one row for each case.
pub(super) fn details(out: &mut impl Write, groups: &[Group]) -> io::Result<()> {
    writeln!(out)?;
    for Progress { case, coverage, .. } in cases(groups) {
        let Coverage { states, walks, .. } = *coverage;
        match (coverage.is_exhausted, states, walks) {
            (true, ..) => writeln!(out, "{case:<68} all {states} states")?,
            (false, 0, 0) => writeln!(out, "{case:<68} not started")?,
            (false, 0, _) => writeln!(out, "{case:<68} {walks} random walks")?,
            (false, ..) => writeln!(out, "{case:<68} nearest {states} states, {walks} random walks")?,
        }
    }
    Ok(())
}
