//! Searches for a smaller run that fails in the same way.

use super::setup::{Scale, Setup};
use crate::simulation::{Feature, Run, run};

/// The total number of runs to try.
const RUNS_MAX: usize = 200;
/// The seeds to try at each smaller scale. Reducing the scale changes the random choices of a seed, so the anomaly may
/// appear only with another seed.
const SEEDS_PER_SCALE: u64 = 6;

/// Returns the smallest run found that fails in the same way as `failed`, or `None` if no smaller run does.
pub fn shrink(failed: &Run) -> Option<Run> {
    let mut smallest = None;
    let mut scale = failed.setup.scale.clone();
    let mut runs_left = RUNS_MAX;
    // The other seeds that are tried must have the same features as the failed run. Object Lock needs versioning, which
    // must therefore not be excluded.
    scale.required = failed.setup.features();
    let is_needed = |feature| feature == Feature::Versions && scale.required.contains(&Feature::Locks);
    let unused = Feature::all().filter(|feature| !scale.required.contains(feature) && !is_needed(*feature));
    scale.excluded = unused.collect();
    while let Some(run) = find_smaller(failed, &scale, &mut runs_left) {
        scale = run.setup.scale.clone();
        smallest = Some(run);
    }
    smallest
}

/// Whether `candidate` fails in the same way as `failed`.
fn fails_in_same_way(failed: &Run, candidate: &Run) -> bool {
    let has_same_anomalies =
        failed.kinds.is_empty() == candidate.kinds.is_empty() && failed.kinds.is_superset(&candidate.kinds);
    !candidate.is_good() && candidate.ending == failed.ending && has_same_anomalies
}

fn find_smaller(failed: &Run, scale: &Scale, runs_left: &mut usize) -> Option<Run> {
    for scale in scale.smaller() {
        for number in 0..SEEDS_PER_SCALE {
            *runs_left = runs_left.checked_sub(1)?;
            let seed = failed.setup.seed.wrapping_add(number);
            let scale = scale.clone();
            let candidate = run(Setup { seed, scale, ..failed.setup.clone() });
            if fails_in_same_way(failed, &candidate) {
                return Some(candidate);
            }
        }
    }
    None
}
